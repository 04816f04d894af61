import fs, { type StatsFs } from 'node:fs';

import { expect, jest, test } from '@jest/globals';

const MIB = 1024 * 1024;
/** As on virtiofs: the counts are in units of 4 KiB, and the best size of a transfer is 1 MiB. */
const DISK = { bsize: MIB, frsize: 4096, blocks: 262_144, bavail: 25_600 } as StatsFs;

jest.unstable_mockModule('node:fs', () => ({ ...fs, statfsSync: () => DISK }));
jest.unstable_mockModule('node:fs/promises', () => ({ ...fs.promises, statfs: async () => DISK }));
const { DiskWatch } = await import('../../src/runtime/disk-watch.js');
const { freeBytesAt } = await import('../../src/storage/disk-space.js');

test('free space is counted in fragments, also where blocks are larger', async () => {
  const { promise: level, resolve } = Promise.withResolvers();
  const watch = new DiskWatch('.', 256 * MIB, resolve);
  expect(await level).toBe('none');
  expect(watch.space).toEqual({ freeBytes: 100 * MIB, sizeBytes: 1024 * MIB });
  expect(await freeBytesAt('.')).toBe(100 * MIB);
});

test.each([
  [50, 100],
  [125, 60],
  [256, 0],
])('with a limit of %d MiB, 100 MiB are %d %% of the reserve', async (limit, percent) => {
  const { promise: level, resolve } = Promise.withResolvers();
  const watch = new DiskWatch('.', limit * MIB, resolve);
  await level;
  expect(watch.freeReservePercent).toBe(percent);
});
