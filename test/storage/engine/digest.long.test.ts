// A pass over all records holds each snapshot only briefly, and still finds vanished rows (D7).
import { Buffer } from 'node:buffer';
import { performance } from 'node:perf_hooks';

import { afterEach, expect, jest, test } from '@jest/globals';

import type { DigestOptions } from '../../../src/core/protocol/outbox.js';
import { DiskReads } from '../../../src/storage/engine/disk-reads.js';
import { DEFAULT_ENGINE_SETTINGS, Engine } from '../../../src/storage/engine/engine.js';
import { recordKey } from '../../../src/storage/engine/rows.js';
import { ClassicLevel } from '../../../src/storage/leveldb.js';
import { Prng } from '../../../src/tools/checkers/prng.js';
import { noFatal, temporaryDirectory, WHOLE } from '../support.js';

const keyOf = (at: number): string => String(10_000 + at);
let engine: Engine;

afterEach(async () => {
  jest.restoreAllMocks();
  await engine.close();
});

/** Opens an engine that has `count` records in bucket 1 on its disk, without the `vanished` one. */
async function stored(count: number, bytes: number, vanished?: number): Promise<void> {
  const directory = await temporaryDirectory();
  const open = () => Engine.open(directory, DEFAULT_ENGINE_SETTINGS, { onFatal: noFatal });
  engine = await open();
  for (let at = 0; at < count; at += 1) {
    engine.put(1, { key: keyOf(at), value: Buffer.alloc(bytes, at), version: 1 });
  }
  for (const key of ['0', '9']) engine.put(2, { key, value: Buffer.alloc(1), version: 1 });
  await engine.close();
  if (vanished !== undefined) {
    const rows = new ClassicLevel<Buffer, Buffer>(directory, { keyEncoding: 'buffer' });
    await rows.del(recordKey(1, 0, keyOf(vanished)));
    await rows.close();
  }
  engine = await open();
}

/** Reads all parts of a pass. `meanwhile` runs during each part, and after it. */
async function pass(bucket: number, limits: Partial<DigestOptions>, meanwhile = () => {}) {
  const found = { parts: 0, records: 0, damage: '' };
  for (let start = ''; found.parts === 0 || start !== ''; found.parts += 1) {
    const reading = engine.digest([bucket], { ...WHOLE, ...limits, start });
    meanwhile();
    const { end, records, damage } = await reading;
    if (end !== '') meanwhile();
    start = end;
    found.records += records;
    found.damage += damage.join();
  }
  return found;
}

/** Returns a function that adds, replaces and deletes records all over the keys of bucket 1. */
function writer(): () => void {
  const random = new Prng(1);
  return () => {
    for (let left = 20; left > 0; left -= 1) {
      // Every second key is new at first.
      const key = keyOf(random.whole(1, 299)) + random.pick(['', '\0']);
      if (random.chance(0.4)) engine.remove(1, key);
      else engine.put(1, { key, value: Buffer.alloc(random.whole(0, 50)), version: 2 });
    }
  };
}

test.each([
  ['one large bucket', 1, 8000, 100],
  ['large values', 1, 600, 20_000],
  ['a small bucket among the rows of another one', 2, 8000, 100],
])('a snapshot ends within a minute on a slow disk, with %s', async (_, bucket, count, bytes) => {
  await stored(count, bytes);
  // Each read takes 10 s.
  let passedMs = 0;
  const now = performance.now.bind(performance);
  jest.spyOn(globalThis.performance, 'now').mockImplementation(() => now() + passedMs);
  jest.spyOn(DiskReads.prototype, 'mayBlock', 'get').mockReturnValue(false);
  const { reads } = engine.values;
  const inPool = reads.inPool.bind(reads);
  let waiting = 0;
  jest.spyOn(reads, 'inPool').mockImplementation((work) => {
    if (waiting++ === 0) passedMs += 10_000;
    return inPool(work).finally(() => (waiting -= 1));
  });
  const found = await pass(bucket, { ms: 30_000 });
  expect(found).toMatchObject({ records: bucket === 1 ? count : 2, damage: '' });
  expect(passedMs).toBeGreaterThan(120_000);
  expect(Math.floor(engine.longestDigestMs / 30_000)).toBe(1);
});

test('the pauses of a busy server do not prolong a snapshot beyond its time', async () => {
  await stored(20_000, 100);
  jest.spyOn(engine.housekeeping, 'pauseAfter').mockReturnValue(3_600_000);
  const { end } = await engine.digest([1], { ...WHOLE, ms: 50 });
  expect(end).not.toBe('');
});

test('the check before a release makes no pauses', async () => {
  await stored(20_000, 100);
  const pauses = jest.spyOn(engine.housekeeping, 'pauseAfter');
  expect(await pass(1, { purpose: 'release' })).toEqual({ parts: 1, records: 20_000, damage: '' });
  expect(pauses).not.toHaveBeenCalled();
});

test('a part ends at the same key whether its records are in memory or on the disk', async () => {
  await stored(100, 100);
  for (let at = 0; at < 100; at += 1) engine.put(3, engine.get(1, keyOf(at))!);
  for (const limits of [{ records: 7 }, { bytes: 700 }, { end: keyOf(27) }]) {
    const options = { ...WHOLE, start: keyOf(20), ...limits };
    const found = await engine.digest([1], options);
    expect(found.records).toBe(7);
    expect(await engine.digest([3], options)).toEqual(found);
  }
});

test('writes before, within and after its parts do not disturb the count of a pass', async () => {
  await stored(300, 10);
  const found = await pass(1, { records: 10 }, writer());
  expect([found.parts > 10, found.damage]).toEqual([true, '']);
});

test('a pass beside writes finds a vanished row, and a recount corrects the counts', async () => {
  await stored(300, 10, 0);
  const write = writer();
  expect((await pass(1, { records: 10 }, write)).damage).toMatch(/holds \d+ records where/);
  await pass(1, { records: 10, purpose: 'recount' }, write);
  const all = { buckets: [1], start: '', end: '', records: Infinity, bytes: Infinity };
  const { records } = await engine.scan({ ...all, records: 10_000 });
  const bytes = records.reduce((sum, { key, value }) => sum + key.length + value.length, 0);
  expect(engine.counts(1)).toEqual({ records: records.length, bytes });
});

test('a repeated part counts once, and a pass with a gap is not counted', async () => {
  await stored(300, 10, 0);
  const damageFrom = async (...starts: string[]): Promise<number> => {
    let found = 0;
    for (const start of starts) {
      found += (await engine.digest([1], { ...WHOLE, start, records: 150 })).damage.length;
    }
    return found;
  };
  expect(await damageFrom('', keyOf(200))).toBe(0);
  await damageFrom('', keyOf(100));
  const { damage } = await engine.digest([1], { ...WHOLE, start: keyOf(120) });
  expect(damage.join()).toMatch('299 records where 300');
});
