// Compiles the storage engine if none loads, before a test cluster starts its daemons. Prints the
// XDG_CACHE_HOME in which they find it, or the error, as JSON.
import { join } from 'node:path';
import process from 'node:process';

import { loadEngine } from '../storage/leveldb.js';
import type { StorageError } from '../storage/storage-error.js';

const answer = await loadEngine(() => undefined).then(
  (path) => ({ cacheHome: join(path, '../..') }),
  ({ code, message }: StorageError) => ({ code, message }),
);
process.stdout.write(JSON.stringify(answer));
