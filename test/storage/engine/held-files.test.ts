// LevelDB's files stay open, so that their space is freed outside of its mutex.
import { readdirSync, readlinkSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';

import { expect, test } from '@jest/globals';

import { HeldFiles } from '../../../src/storage/engine/held-files.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { temporaryDirectory } from '../support.js';

const onLinux = process.platform === 'linux' ? test : test.skip;

/** Returns the names of the files of a directory that this process has open. */
function openIn(directory: string): string[] {
  const paths = readdirSync('/proc/self/fd').flatMap((descriptor) => {
    try {
      return readlinkSync(`/proc/self/fd/${descriptor}`);
    } catch {
      return [];
    }
  });
  const own = paths.filter((path) => dirname(path) === realpathSync(directory));
  return own.map((path) => basename(path)).toSorted();
}

onLinux('the newest files are held until they are deleted, or space is short (H2)', async () => {
  const directory = await temporaryDirectory();
  const names = Array.from({ length: 130 }, (_, at) => `${1000 + at}.${at % 2 ? 'ldb' : 'log'}`);
  for (const name of [...names, 'LOCK']) writeFileSync(join(directory, name), '');
  let freeBytes = Infinity;
  const files = new HeldFiles(directory, () => Promise.resolve(freeBytes));
  const holds = (wanted: string[]): Promise<unknown> => {
    files.onWrite();
    return waitFor('the open files', 30_000, () => String(openIn(directory)) === String(wanted));
  };
  await holds(names.slice(2));
  rmSync(join(directory, names.pop()!));
  await holds(names.slice(1));
  freeBytes = 2 ** 30;
  await holds([]);
  freeBytes = Infinity;
  await holds(names.slice(1));
  await files.close();
  expect(openIn(directory)).toEqual([]);
});
