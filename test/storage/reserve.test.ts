import { statSync } from 'node:fs';
import { join } from 'node:path';

import { expect, test } from '@jest/globals';

import { releaseReserve, Reserve } from '../../src/storage/reserve.js';
import { temporaryDirectory } from './support.js';

const MiB = 1024 * 1024;

test('the reserve follows the data, and only a start frees its last share', async () => {
  const path = await temporaryDirectory();
  const reserve = new Reserve(path, 8 * MiB);
  const sizeAt = async (free: number, used: number): Promise<number> => {
    await reserve.adjust(free * MiB, used * MiB);
    return statSync(join(path, 'reserve')).size / MiB;
  };
  expect(await sizeAt(100, 0)).toBe(0.75);
  expect(await sizeAt(100, 50)).toBe(6);
  await releaseReserve(path, 8 * MiB);
  expect(await sizeAt(5, 50)).toBe(6);
  expect(await sizeAt(3, 50)).toBe(2);
  expect(await sizeAt(0, 50)).toBe(2);
  expect(await sizeAt(12, 50)).toBe(2);
  await releaseReserve(path, Infinity);
  expect(await sizeAt(2, 50)).toBe(1);
});

test('the reserve does not make a disk count as full', async () => {
  const path = await temporaryDirectory();
  await new Reserve(path, 8 * MiB).adjust(10.5 * MiB, 50 * MiB);
  expect(statSync(join(path, 'reserve')).size).toBe(0.5 * MiB);
});

test('the share for a start grows with the tables, and is not freed for deletes', async () => {
  const path = await temporaryDirectory();
  const reserve = new Reserve(path, 8 * MiB);
  const sizeAt = async (free: number): Promise<number> => {
    await reserve.adjust(free * MiB, 50 * MiB, 20 * MiB);
    return statSync(join(path, 'reserve')).size / MiB;
  };
  expect([await sizeAt(100), await sizeAt(0)]).toEqual([14, 10]);
});
