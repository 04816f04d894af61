import { execFile } from 'node:child_process';
import { readdir, rename, rm, symlink, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';

import { describe, expect, test } from '@jest/globals';

import { remedyFor } from '../../src/storage/storage-error.js';
import { temporaryDirectory } from './support.js';

const BUILT = new URL('../../dist/', import.meta.url).href;

/** The stores: the folder of their LevelDB files, and a program that opens them at `path`. */
const STORES = [
  {
    name: 'the storage of a server',
    folder: 'engine',
    program: `const { openStorage, DEFAULT_STORAGE_SETTINGS: settings } =
        await import('${BUILT}storage/storage.js');
      await (await openStorage(path, settings, {})).close();`,
  },
  {
    name: 'the view store',
    folder: '',
    program: `const { LocalViewStore } = await import('${BUILT}viewstore/local.js');
      await (await LocalViewStore.open(path)).close();`,
  },
];

describe.each(STORES)('$name', ({ folder, program }) => {
  /** Opens the store in another process, after a command of the shell. Returns the error's code. */
  async function opened(path: string, before = ':'): Promise<string> {
    const script = `const path = process.argv[1];
      try { ${program} } catch (error) { process.stdout.write(String(error.code)); }`;
    const shell = `${before}; exec "$0" --input-type=module -e "$1" "$2"`;
    const words = ['-c', shell, process.execPath, script, path];
    return (await promisify(execFile)('sh', words)).stdout;
  }

  async function created(): Promise<{ readonly path: string; readonly files: string }> {
    const path = await temporaryDirectory();
    expect(await opened(path)).toBe('');
    return { path, files: join(path, folder) };
  }

  test('keeps a write-ahead file that it cannot read, and does not start (D2)', async () => {
    const { path, files } = await created();
    const name = (await readdir(files)).find((one) => one.endsWith('.log'))!;
    const [file, aside] = [join(files, name), join(await temporaryDirectory(), name)];
    await rename(file, aside);
    // Not even root can read a link to itself.
    await symlink(name, file);
    expect(await opened(path)).toMatch(/^(FAILED|NO_ACCESS)$/);
    await rm(file);
    await rename(aside, file);
    expect(await opened(path)).toBe('');
  });

  test('does not call other failures of the system damage (U1)', async () => {
    const { path, files } = await created();
    expect(await opened(path, "trap '' XFSZ; ulimit -f 0")).toMatch(/^(FAILED|NO_ACCESS)$/);
    expect(await opened(path)).toBe('');
    const block = `rm "${files}/LOCK"; mkdir "${files}/LOCK"`;
    expect(await opened(path, block)).toMatch(/^(FAILED|NO_ACCESS)$/);
  });

  test('calls changed bytes damage (D7)', async () => {
    const { path, files } = await created();
    await writeFile(join(files, 'CURRENT'), 'changed');
    expect(await opened(path)).toBe('DAMAGED');
  });
});

test('the remedy fits the failure, and names the disk if the cause is unknown', () => {
  expect(remedyFor(new Error("EMFILE: too many open files, open 'x'"))).toContain('ulimit -n');
  expect(remedyFor(new Error('EIO: i/o error, write'))).toContain('Check the disk');
});
