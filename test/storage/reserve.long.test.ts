import { randomBytes } from 'node:crypto';
import { statSync } from 'node:fs';
import { join } from 'node:path';

import { expect, test } from '@jest/globals';

import { bytesIn } from '../../src/storage/disk-space.js';
import { FIRST_KEY, LAST_KEY } from '../../src/storage/engine/rows.js';
import { releaseReserve, Reserve, shrinkReserve } from '../../src/storage/reserve.js';
import { DEFAULT_STORAGE_SETTINGS, openStorage } from '../../src/storage/storage.js';
import { noFatal, temporaryDirectory } from './support.js';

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

test('a newer measurement ends the growth of the reserve', async () => {
  const path = await temporaryDirectory();
  const reserve = new Reserve(path, 8 * MiB);
  await Promise.all([reserve.adjust(100 * MiB, 50 * MiB), reserve.adjust(9 * MiB, 50 * MiB)]);
  expect(statSync(join(path, 'reserve')).size).toBe(MiB);
});

test('a start takes only what it lacks from the reserve', async () => {
  const path = await temporaryDirectory();
  await new Reserve(path, 8 * MiB).adjust(100 * MiB, 50 * MiB);
  const sizeWithout = async (lacking: number): Promise<number> => {
    await shrinkReserve(path, lacking * MiB);
    return statSync(join(path, 'reserve')).size / MiB;
  };
  expect([await sizeWithout(-1), await sizeWithout(2), await sizeWithout(9)]).toEqual([6, 4, 0]);
});

// Values just below and above the size from which they go into value files.
test.each([
  [2040, 2.9],
  [2048, 0],
])('the space kept free holds rows of %i bytes and two compactions', async (size, leastCopies) => {
  const path = await temporaryDirectory();
  const storage = await openStorage(path, DEFAULT_STORAGE_SETTINGS, { onFatal: noFatal });
  const { store } = storage;
  const rows = 5000;
  for (let at = 0; at < rows; at += 1) {
    store.put(1, { key: `${at}`, value: randomBytes(size), version: 1 });
  }
  const keptBytes = storage.extraFreeBytes(0, 0);
  await store.settled();
  const database = store['database'];
  const compact = async (): Promise<void> => {
    await database.batch([FIRST_KEY, LAST_KEY].map((key) => ({ type: 'del', key })));
    await database.compactRange(FIRST_KEY, LAST_KEY);
  };
  await compact();
  // Each scan keeps the tables that the next compaction replaces.
  const scans = [database.iterator()];
  await compact();
  scans.push(database.iterator());
  await compact();
  const engine = join(path, 'engine');
  const takenBytes = (await bytesIn(engine)) + (await bytesIn(join(engine, 'values')));
  for (const scan of scans) await scan.close();
  await storage.checkpoint(new Map(), null);
  const laterBytes = storage.extraFreeBytes(0, 0);
  await storage.close();
  expect(takenBytes).toBeGreaterThan(leastCopies * rows * size);
  expect(keptBytes).toBeGreaterThan(takenBytes);
  expect(keptBytes).toBeLessThan(1.3 * takenBytes);
  expect(laterBytes).toBeLessThan(keptBytes);
});
