import { Buffer } from 'node:buffer';
import { readdirSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';

import { afterEach, expect, jest, test } from '@jest/globals';

import { DamagedBucket } from '../../../src/core/protocol/outbox.js';
import { DiskReads } from '../../../src/storage/engine/disk-reads.js';
import { DEFAULT_ENGINE_SETTINGS, Engine } from '../../../src/storage/engine/engine.js';
import { noFatal, pageAfter, temporaryDirectory } from '../support.js';

const KEYS = Array.from({ length: 100 }, (_, at) => String(100 + at));
const row = (key: string, isHead = false) => ({ bucket: 0, key, isHead });
/** Even keys have large values. */
const record = (key: string, version = 1) => ({
  key,
  version,
  value: Buffer.alloc(Number(key) % 2 === 0 ? 4096 : 100, key),
});
let engine: Engine | undefined;

afterEach(async () => {
  jest.restoreAllMocks();
  jest.useRealTimers();
  await engine?.close();
  engine = undefined;
});

/** Returns an engine with records that are not in memory, and with a disk that stays slow. */
async function cold(memoryBytes = 64 * 1024) {
  const directory = await temporaryDirectory();
  const open = () =>
    Engine.open(directory, { ...DEFAULT_ENGINE_SETTINGS, memoryBytes }, { onFatal: noFatal });
  const first = await open();
  for (const key of KEYS) first.put(0, record(key));
  await first.close();
  engine = await open();
  engine.values.reads.isSlow = true;
  jest.spyOn(DiskReads.prototype, 'mayBlock', 'get').mockReturnValue(false);
  const blocked = jest.spyOn(DiskReads.prototype, 'onBlocked').mockReturnValue();
  return { store: engine, directory, blocked };
}

test('fetched rows are read and replaced without a blocking read', async () => {
  const { store, blocked } = await cold();
  expect(store.warm(row('100'))).toBe(false);
  await store.fetch([row('100'), row('101'), row('102', true), row('absent')], false);
  for (const key of ['100', '101']) expect(store.get(0, key)).toEqual(record(key));
  expect(store.get(0, 'absent')).toBeUndefined();
  expect(store.warm(row('102'))).toBe(false);
  const { bytes } = store.counts(0);
  expect(store.put(0, record('102', 2))).toBe(1);
  expect(store.counts(0).bytes).toBe(bytes);
  await store.settled();
  expect(blocked).not.toHaveBeenCalled();
});

test('a scan fetches its large values, and its limit of rows skips none', async () => {
  const { store, blocked } = await cold();
  const { records } = await store.scan({ ...pageAfter(0, '', 1000, 1e9), rows: 10 });
  expect(records.map(({ value }) => Buffer.from(value).toString())).toEqual(
    KEYS.map((key) => record(key).value.toString()),
  );
  expect(blocked).not.toHaveBeenCalled();
});

test('a write voids a fetch and a fetched head, also if it is stored and evicted meanwhile', async () => {
  const { store } = await cold();
  await store.fetch([row('100', true)], false);
  const fetch = store.values.fetch.bind(store.values);
  jest.spyOn(store.values, 'fetch').mockImplementationOnce(async (link) => {
    const entry = await fetch(link);
    store.put(0, record('100', 2));
    await store.settled();
    for (const key of [...KEYS.slice(1), ...KEYS.slice(1)]) store.get(0, key);
    return entry;
  });
  await store.fetch([row('100')], false);
  expect(store.warm(row('100', true))).toBe(false);
  expect(store.get(0, '100')?.version).toBe(2);
});

test('a fetch leaves damage to the reader of the row', async () => {
  const { store, directory } = await cold();
  for (const name of readdirSync(join(directory, 'values')))
    truncateSync(join(directory, 'values', name));
  await store.fetch([row('100')], false);
  expect(() => store.get(0, '100')).toThrow(DamagedBucket);
  await expect(store.scan(pageAfter(0, '', 10, 1e9))).rejects.toThrow(DamagedBucket);
});

test('a disk is slow after several slow reads, and fast when a measurement shows that', () => {
  const now = jest.spyOn(performance, 'now').mockReturnValue(0);
  const reads = new DiskReads();
  reads.onBlocked(-500);
  expect(reads.isSlow).toBe(false);
  for (let at = 0; at < 20; at += 1) reads.onBlocked(-1);
  expect([reads.isSlow, reads.mayBlock]).toEqual([true, false]);
  now.mockReturnValue(1000);
  for (let at = 0; at < 250 && reads.mayBlock; at += 1) reads.onBlocked(1000 - 0.02);
  expect(reads.isSlow).toBe(false);
});

test('a disk that is no longer read counts as fast, until the next slow read', () => {
  jest.useFakeTimers();
  jest.spyOn(performance, 'now').mockReturnValue(0);
  const reads = new DiskReads();
  for (let at = 0; at < 30; at += 1) reads.onBlocked(-1);
  jest.advanceTimersByTime(10_000);
  expect(reads.isSlow).toBe(false);
  reads.onBlocked(-2);
  expect(reads.isSlow).toBe(true);
});

test('a clear voids a fetch, and a close ends the waiting ones', async () => {
  const { store } = await cold();
  const fetching = store.fetch([row('101')], false);
  store.clear(0);
  await fetching;
  expect(store.get(0, '101')).toBeUndefined();
  await store.close();
  const { store: closing } = await cold();
  engine = undefined;
  await Promise.all([...KEYS.map((key) => closing.fetch([row(key)], false)), closing.close()]);
});

test('reads take only their threads, and urgent ones come first', async () => {
  const reads = new DiskReads(2);
  const begun: number[] = [];
  const all = [0, 1, 2, 3].map((at) =>
    reads.inPool(() => Promise.resolve(begun.push(at)), at === 3),
  );
  expect(begun).toEqual([0, 1]);
  await Promise.all(all);
  expect(begun).toEqual([0, 1, 3, 2]);
});
