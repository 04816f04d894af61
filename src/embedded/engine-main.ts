// Compiles the storage engine if none loads, before a test cluster starts its daemons. Prints the
// variables with which they find it, or the error, as JSON.
import { dirname } from 'node:path';
import process from 'node:process';

import { cacheFolders } from '../storage/leveldb-cache.js';
import { loadEngine } from '../storage/leveldb.js';
import type { StorageError } from '../storage/storage-error.js';

export async function main(): Promise<void> {
  const answer = await loadEngine(() => undefined).then(
    (path) => {
      const folder = cacheFolders().find((one) => one === dirname(path));
      return { variables: folder === undefined ? {} : { XDG_CACHE_HOME: dirname(folder) } };
    },
    ({ code, message }: StorageError) => ({ code, message }),
  );
  process.stdout.write(JSON.stringify(answer));
}
