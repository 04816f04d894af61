import { chmod, mkdir, readFile, readdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';

import { describe, expect, test } from '@jest/globals';

import { BUILD } from '../../src/core/common/build.js';
import { FORMATS } from '../../src/core/common/formats.js';
import { MAX_INCARNATION } from '../../src/core/common/ids.js';
import { DataDirectory, setAside } from '../../src/storage/data-directory.js';
import type { StorageError } from '../../src/storage/storage-error.js';
import { Child, temporaryDirectory } from './support.js';

async function refusal(path: string): Promise<StorageError> {
  try {
    const directory = await DataDirectory.open(path);
    await directory.close();
  } catch (error) {
    return error as StorageError;
  }
  throw new Error('it was opened');
}

async function withIdentity(fields: unknown): Promise<string> {
  const path = await temporaryDirectory();
  const text = typeof fields === 'string' ? fields : JSON.stringify(fields);
  await writeFile(join(path, 'identity'), text);
  return path;
}

const WHOLE = {
  format: FORMATS['data directory'],
  id: '5ba0b4a7-55a5-4c8a-8f8d-0f6b4fd2a1d1',
  cluster_id: 'c',
  ordinal: 3,
  incarnation: 8,
};

describe('a data directory', () => {
  test('an empty one is a new server; each opening is a new incarnation', async () => {
    const path = join(await temporaryDirectory(), 'deeper', 'data');
    const first = await DataDirectory.open(path);
    const { id } = first.identity;
    expect(first.identity).toEqual({ id, clusterId: '', ordinal: 0, incarnation: 1 });
    expect(id).toMatch(/^[0-9a-f-]{36}$/);
    await first.join('cluster', 7);
    await first.close();
    const second = await DataDirectory.open(path);
    expect(second.identity).toEqual({ id, clusterId: 'cluster', ordinal: 7, incarnation: 2 });
    await second.close();
  });

  test('that a newer build has opened waits for a registration, also after a restart', async () => {
    const later = BUILD.newestProtocol + 1;
    const path = await withIdentity({ ...WHOLE, build: '9.0.0', newest_protocol: later });
    await (await DataDirectory.open(path)).close();
    const directory = await DataDirectory.open(path);
    expect(directory.hasGoneBack).toBe(true);
    await directory.join(WHOLE.cluster_id, WHOLE.ordinal);
    expect(directory.hasGoneBack).toBe(false);
    expect(() => directory.useProtocol(later)).toThrow(`has protocol version ${later}`);
    await directory.close();
  });

  test('a start that was interrupted before there was an identity is repeated', async () => {
    const path = await temporaryDirectory();
    await mkdir(join(path, 'lock'));
    await writeFile(join(path, 'identity.new'), '{"form');
    const directory = await DataDirectory.open(path);
    expect(directory.identity.incarnation).toBe(1);
    await directory.close();
  });

  test('is refused while another process has it; kill -9 frees it', async () => {
    const path = await temporaryDirectory();
    const child = new Child('directory', path);
    await child.printed(1);
    const before = await readFile(join(path, 'identity'), 'utf8');
    const error = await refusal(path);
    expect(error.code).toBe('IN_USE');
    expect(error.message).toMatch(/in use.*Nothing was changed.*Stop that process/);
    expect(await readFile(join(path, 'identity'), 'utf8')).toBe(before);
    expect(await child.kill()).toEqual(['1']);
    const directory = await DataDirectory.open(path);
    expect(directory.identity.incarnation).toBe(2);
    await expect(refusal(path)).resolves.toMatchObject({ code: 'IN_USE' });
    await directory.close();
  });

  test.each([
    ['no JSON', '{"format": 1', 'DAMAGED'],
    ['an empty file', '', 'DAMAGED'],
    ['no object', 'null', 'DAMAGED'],
    ['no format', { ...WHOLE, format: undefined }, 'DAMAGED'],
    ['no id', { ...WHOLE, id: '' }, 'DAMAGED'],
    ['no cluster', { ...WHOLE, cluster_id: undefined }, 'DAMAGED'],
    ['no ordinal', { ...WHOLE, ordinal: -1 }, 'DAMAGED'],
    ['no incarnation', { ...WHOLE, incarnation: '8' }, 'DAMAGED'],
    ['a malformed protocol version', { ...WHOLE, protocol: '1' }, 'DAMAGED'],
    ['a later protocol version', { ...WHOLE, protocol: 99, format: 99 }, 'INCOMPATIBLE_BUILD'],
    ['too many openings', { ...WHOLE, incarnation: MAX_INCARNATION }, 'EXHAUSTED'],
  ])('an identity with %s is refused and kept', async (_, fields, code) => {
    const path = await withIdentity(fields);
    const before = await readFile(join(path, 'identity'), 'utf8');
    const error = await refusal(path);
    expect(error.code).toBe(code);
    expect(error.message).toContain(path);
    expect(await readFile(join(path, 'identity'), 'utf8')).toBe(before);
    // The refusal leaves no lock behind.
    await expect(refusal(path)).resolves.toMatchObject({ code });
  });

  test('whose identity has a changed digit is refused', async () => {
    const path = await withIdentity(WHOLE);
    await (await DataDirectory.open(path)).close();
    const file = join(path, 'identity');
    await writeFile(file, (await readFile(file, 'utf8')).replace('"ordinal": ', '"ordinal": 1'));
    expect(await refusal(path)).toMatchObject({ code: 'DAMAGED' });
  });

  test('whose lock has damaged files is opened and locked', async () => {
    const path = await withIdentity(WHOLE);
    await (await DataDirectory.open(path)).close();
    await writeFile(join(path, 'lock', 'CURRENT'), 'damaged');
    const directory = await DataDirectory.open(path);
    expect(await refusal(path)).toMatchObject({ code: 'IN_USE' });
    await directory.close();
  });

  test('without its identity is refused; set aside, it keeps its files and is a new server', async () => {
    const path = await withIdentity(WHOLE);
    await (await DataDirectory.open(path)).close();
    await mkdir(join(path, 'log'));
    expect((await readdir(await setAside(path))).toSorted()).toEqual(['identity', 'log']);
    // As if that had been interrupted.
    await mkdir(join(path, 'engine'));
    expect(await refusal(path)).toMatchObject({ code: 'DAMAGED' });
    expect(await readdir(await setAside(path))).toEqual(['engine']);
    await writeFile(join(path, 'audit.log'), '');
    const directory = await DataDirectory.open(path);
    expect(directory.identity).toMatchObject({ clusterId: '', incarnation: 1 });
    await expect(setAside(path)).rejects.toMatchObject({ code: 'IN_USE' });
    await directory.close();
  });

  test('a file, and a directory of something else, are refused and not touched', async () => {
    const path = await temporaryDirectory();
    await writeFile(join(path, 'thesis.txt'), 'mine');
    expect(await refusal(path)).toMatchObject({ code: 'NOT_A_DATA_DIRECTORY' });
    expect(await readdir(path)).toEqual(['thesis.txt']);
    expect(await refusal(join(path, 'thesis.txt'))).toMatchObject({ code: 'NOT_A_DATA_DIRECTORY' });
    expect(await refusal(join(path, 'thesis.txt', 'below'))).toMatchObject({
      code: 'NOT_A_DATA_DIRECTORY',
    });
  });

  const isRoot = process.getuid?.() === 0;
  (isRoot ? test.skip : test)('one without permission is refused', async () => {
    const path = await temporaryDirectory();
    await chmod(path, 0o500);
    expect(await refusal(path)).toMatchObject({ code: 'NO_ACCESS' });
    await chmod(path, 0o700);
  });
});
