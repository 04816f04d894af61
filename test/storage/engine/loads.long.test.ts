// Copied rows that go into LevelDB as whole tables.
import { randomBytes } from 'node:crypto';

import { expect, test } from '@jest/globals';

import { type CopiedRecord, copiedRecord } from '../../../src/core/protocol/outbox.js';
import { keyIn } from '../../../src/core/view/namespace.js';
import { bytesIn } from '../../../src/storage/disk-space.js';
import { ChainedLevel } from '../../../src/storage/engine/chained-level.js';
import { DEFAULT_ENGINE_SETTINGS, Engine } from '../../../src/storage/engine/engine.js';
import { recordsIn } from '../../../src/storage/engine/received-rows.js';
import { flushRows } from '../../../src/storage/engine/open.js';
import { packed } from '../../../src/storage/engine/packed-rows.js';
import { encodeRecord, recordKey } from '../../../src/storage/engine/rows.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import * as fc from '../../support/properties.js';
import { bytes, keptAfter, noFatal, temporaryDirectory, WHOLE } from '../support.js';

const ALL = { buckets: [1], start: '', end: '', records: 10_000, bytes: 1e9 };
const RAW = { ...ALL, isRaw: true, isBulk: true, passesDamage: true };

function open(path: string): Promise<Engine> {
  return Engine.open(path, DEFAULT_ENGINE_SETTINGS, { onFatal: noFatal });
}

function copied(key: string, version = 5, value = bytes(`${key}@${version}`)): CopiedRecord {
  return copiedRecord(1, { key, value, version });
}

async function contentOf(engine: Engine): Promise<string[]> {
  return (await engine.scan(ALL)).records.map(({ key, version }) => `${key}@${version}`);
}

/** Returns the number of tables in each level. */
function levelsOf(database: ChainedLevel): number[] {
  return [0, 1, 2, 3, 4].map((at) =>
    Number(database.getProperty(`leveldb.num-files-at-level${at}`)),
  );
}

test('a copy bypasses the cache and the write-ahead file, in every namespace', async () => {
  const path = await temporaryDirectory();
  let engine = await open(path);
  const keys = [0, 1].flatMap((space) =>
    Array.from({ length: 1000 }, (_, at) => keyIn(space, `key ${1000 + at}`)),
  );
  const records = keys.map((key) => copied(key, 5, randomBytes(100)));
  engine.beginCopy([1]);
  expect(engine.load(7, records.slice(0, 1500)) + engine.load(7, records.slice(1500))).toBe(2000);
  await engine.settled();
  expect(await bytesIn(path, '.log')).toBeLessThan(1000);
  expect(levelsOf(engine['database'])).toEqual([1, 0, 0, 1, 0]);
  expect(engine.get(1, keys[0]!)?.value).toEqual(records[0]!.value);
  expect(engine.cacheMisses).toBe(1);
  await engine.close();
  engine = await open(path);
  expect([0, 1].map((space) => engine.countsIn(1, space).records)).toEqual([1000, 1000]);
  expect((await engine.digest([1], WHOLE)).damage).toEqual([]);
  await engine.close();
});

const stored = (engine: Engine) => engine.settled();

test.each<[string, (engine: Engine) => unknown, number]>([
  ['nothing', () => undefined, 3],
  ['a read', (engine) => engine.get(1, 'b'), 2],
  ['a write', (engine) => engine.put(1, copied('b', 1)), 2],
  ['a load', (engine) => engine.load(7, [copied('b', 1)]), 1],
  [
    'a stored delete',
    async (engine) => {
      engine.put(1, copied('b', 1));
      await stored(engine);
      engine.remove(1, 'b');
      await stored(engine);
    },
    2,
  ],
  [
    'a delete before the copy',
    async (engine) => {
      engine.put(1, copied('b', 1));
      await stored(engine);
      engine.remove(1, 'b');
      await stored(engine);
      engine.beginCopy([1]);
      await stored(engine);
    },
    3,
  ],
  [
    'a cancelled copy',
    async (engine) => {
      engine.load(7, [copied('b', 1), copied('d', 1)]);
      engine.clear(1);
      engine.beginCopy([1]);
      await stored(engine);
    },
    3,
  ],
  [
    'a copy that was cancelled just now',
    (engine) => {
      engine.load(7, [copied('b', 1), copied('d', 1)]);
      engine.clear(1);
      engine.beginCopy([1]);
    },
    0,
  ],
  ['the end of the copy', (engine) => engine.endCopy([1]), 0],
])('a copied record replaces what %s has left', async (_, before, loaded) => {
  const path = await temporaryDirectory();
  let engine = await open(path);
  engine.beginCopy([1]);
  await before(engine);
  expect(engine.load(7, [copied('a'), copied('b'), copied('c')])).toBe(loaded);
  expect(engine.get(1, 'b')?.version).toBe(5);
  await engine.close();
  engine = await open(path);
  expect(engine.get(1, 'b')?.version).toBe(5);
  expect(await contentOf(engine)).toEqual(['a@5', 'b@5', 'c@5']);
  expect(engine.counts(1)).toMatchObject({ records: 3, bytes: 12 });
  await engine.close();
});

test.each([false, true])('later writes hide loaded rows: stored %s', async (isStored) => {
  const path = await temporaryDirectory();
  let engine = await open(path);
  engine.beginCopy([1]);
  engine.put(1, copied('0', 1));
  await engine.settled();
  engine.keep('before', [1], []);
  engine.load(7, [copied('a'), copied('b'), copied('c')]);
  if (isStored) await engine.settled();
  expect(engine.put(1, copied('a', 6))).toBe(5);
  engine.remove(1, 'b');
  const wanted = ['0@1', 'a@6', 'c@5'];
  expect(await contentOf(engine)).toEqual(wanted);
  await engine.compact(() => false, true);
  expect((await engine.scanKept(keptAfter('before', 1, '', 10)))?.records).toHaveLength(1);
  await engine.close();
  engine = await open(path);
  expect([await contentOf(engine), engine.counts(1).records]).toEqual([wanted, 3]);
  await engine.close();
});

test('a raw page has stored rows, and records for newer writes and large values', async () => {
  const engine = await open(await temporaryDirectory());
  for (const key of ['a', 'b', 'c', 'd', 'z']) engine.put(1, copied(key));
  engine.put(1, copied('large', 5, randomBytes(3000)));
  engine.put(2, copied('of another bucket'));
  await engine.settled();
  engine.put(1, copied('b', 6));
  engine.remove(1, 'c');
  const { rows, records, passed } = await engine.scan(RAW);
  expect(recordsIn(rows!.bytes)?.map(({ key }) => key)).toEqual(['a', 'd']);
  expect(records.map(({ key, value }) => `${key} ${value.length}`)).toEqual(['large 3000', 'b 3']);
  const rest = await engine.scan({ ...RAW, start: `${passed}\0` });
  expect([rest.rows?.count, rest.records, rest.more]).toEqual([1, [], false]);
  await engine.close();
});

function rowsOf(...rowKeys: Buffer[]): Buffer {
  return packed(rowKeys.map((key) => [key, Buffer.from(encodeRecord(key, bytes('value'), 5))]));
}

test('no changed or cut row is trusted', () => {
  const page = rowsOf(recordKey(1, 0, 'a\0'), recordKey(2, 3, 'b'));
  expect(recordsIn(page)).toMatchObject([{ key: 'a\0' }, { bucket: 2, version: 5 }]);
  for (let bit = 0; bit < 8 * page.length; bit += 1) {
    const changed = Buffer.from(page);
    changed[bit >> 3]! ^= 1 << (bit & 7);
    expect(recordsIn(changed)).toBeNull();
    expect(recordsIn(page.subarray(0, bit >> 3))?.length ?? 0).toBeLessThan(2);
  }
});

test('a row with a valid checksum is trusted only if it is the row of its record', async () => {
  const key = fc.array(fc.constantFrom(0, 0, 1, 2, 3, 0x64, 0xff), { maxLength: 9 });
  await fc.assert(
    fc.property(fc.constantFrom(0x63, 0x64, 0x64), key, (section, rest) => {
      const rowKey = Buffer.of(section, ...rest);
      const [record] = recordsIn(rowsOf(rowKey)) ?? [];
      if (record === undefined) return;
      const edition = rowKey.readUIntBE(rowKey.length - 3, 3);
      expect(recordKey(record.bucket, edition, record.key)).toEqual(rowKey);
    }),
    { numRuns: 2000 },
  );
});

async function smallTables(): Promise<ChainedLevel> {
  const database = new ChainedLevel(await temporaryDirectory(), undefined, { maxFileSize: 8192 });
  await database.open();
  return database;
}

function loadKey(database: ChainedLevel, ...keys: string[]): Promise<void> {
  const page = packed(keys.map((key) => [Buffer.from(key), randomBytes(20_000)]));
  return database.commit(database.batch().put(Buffer.from('z'), Buffer.of(1)), [[page]]);
}

test('LevelDB refuses rows that are out of order, and then every write', async () => {
  const database = await smallTables();
  await expect(loadKey(database, 'e', 'd')).rejects.toBeDefined();
  await expect(database.put(Buffer.from('k'), Buffer.of(1))).rejects.toBeDefined();
  await database.close();
});

test('rows without a gap add no table to level 0, and are in the write-ahead file', async () => {
  const database = await smallTables();
  await loadKey(database, 'd', 'h');
  await loadKey(database, 'e', 'g');
  expect(levelsOf(database)).toEqual([2, 0, 1, 1, 0]);
  await loadKey(database, 'f');
  expect(levelsOf(database)).toEqual([2, 0, 1, 1, 0]);
  expect(await bytesIn(database.location, '.log')).toBeGreaterThan(20_000);
  expect(await database.get(Buffer.from('f'))).toHaveLength(20_000);
  await database.close();
});

test('a table above many loaded ones is cut, so that no compaction merges them all', async () => {
  const database = await smallTables();
  const keys = Array.from({ length: 60 }, (_, at) => `d${100 + at}`);
  for (const key of keys) await database.put(Buffer.from(`${key} live`), Buffer.of(1));
  await flushRows(database);
  expect(levelsOf(database)).toEqual([0, 0, 1, 0, 0]);
  const isIdle = () => database.getProperty('leveldb.is-compacting') === '0';
  for (const key of keys.slice(0, 30)) {
    await loadKey(database, key);
    await waitFor('the compactions', 10_000, isIdle);
  }
  const [, , above = 0, loaded] = levelsOf(database);
  expect(loaded).toBe(30);
  // Each may overlap 20 times the size of a table, which is 8 loaded ones.
  expect(above).toBeGreaterThan(30 / 8);
  expect(await database.keys({ lt: Buffer.from('e') }).all()).toHaveLength(90);
  await database.close();
});
