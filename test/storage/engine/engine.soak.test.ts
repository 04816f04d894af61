import { cp, readdir, truncate } from 'node:fs/promises';
import { join } from 'node:path';

import { describe, expect, test } from '@jest/globals';

import type { StoredRecord } from '../../../src/core/common/operation.js';
import { DamagedBucket, damageMark } from '../../../src/core/protocol/outbox.js';
import { countsKey, countsRow, recordKey } from '../../../src/storage/engine/rows.js';
import { FIRST_ORDERED, keyIn } from '../../../src/core/view/namespace.js';
import { countsIn } from '../../../src/tools/sim/store.js';
import { BatchMark } from '../../../src/storage/engine/batch-mark.js';
import { BucketCounts } from '../../../src/storage/engine/bucket-counts.js';
import { DEFAULT_ENGINE_SETTINGS, Engine } from '../../../src/storage/engine/engine.js';
import { ClassicLevel } from '../../../src/storage/leveldb.js';

import {
  pageAfter,
  Child,
  bytes,
  meta,
  noFatal,
  refill,
  temporaryDirectory,
  view,
  WHOLE,
} from '../support.js';
import { sweep } from '../../support/suite.js';
import * as fc from '../../support/properties.js';

function open(directory: string): Promise<Engine> {
  return Engine.open(directory, DEFAULT_ENGINE_SETTINGS, { onFatal: noFatal });
}

/** The rows themselves, while no engine has them open. */
async function raw<T>(
  directory: string,
  use: (rows: ClassicLevel<Buffer, Buffer>) => Promise<T>,
): Promise<T> {
  const rows = new ClassicLevel<Buffer, Buffer>(directory, {
    keyEncoding: 'buffer',
    valueEncoding: 'buffer',
  });
  await rows.open();
  try {
    return await use(rows);
  } finally {
    await rows.close();
  }
}

function record(key: string, text: string, version = 1): StoredRecord {
  return { key, value: bytes(text), version };
}

/** As plain values, whatever kind of byte array the engine uses. */
function plain({ key, value, version }: StoredRecord): string {
  return JSON.stringify([key, Buffer.from(value).toString('latin1'), version]);
}

async function everything(engine: Engine, bucket: number, page = 1e6): Promise<StoredRecord[]> {
  const all: StoredRecord[] = [];
  for (let after = ''; ; after = all.at(-1)?.key ?? '') {
    const { records, more } = await engine.scan(pageAfter(bucket, after, page, 1e9));
    all.push(...records);
    if (!more) return all;
  }
}

async function expectExactCounts(engine: Engine, buckets: readonly number[]): Promise<number> {
  let sum = 0;
  for (const bucket of buckets) {
    const records = await everything(engine, bucket);
    const size = records.reduce((total, { key, value }) => total + key.length + value.length, 0);
    expect(engine.counts(bucket)).toEqual({ records: records.length, bytes: size });
    for (const namespace of [0, 1, FIRST_ORDERED]) {
      expect(engine.countsIn(bucket, namespace)).toEqual(countsIn(records, namespace));
    }
    sum += records.length;
  }
  return sum;
}

const BUCKETS = [0, 1, 65_535];
const NAMED = [keyIn(1, 'a'), keyIn(FIRST_ORDERED, 'a'), keyIn(FIRST_ORDERED, '\0\0s')];
const KEYS = ['a', 'ab', '\0', '\xff', '\xff\xff', 'b\0c', ...NAMED];

type Step =
  | { readonly do: 'put' | 'append'; bucket: number; key: string; text: string }
  | { readonly do: 'remove'; readonly bucket: number; readonly key: string }
  | { readonly do: 'clear' | 'settle' | 'turn' | 'reopen'; readonly bucket: number }
  | { readonly do: 'ingest'; readonly bucket: number; readonly keys: string[] }
  | {
      readonly do: 'scan';
      readonly bucket: number;
      readonly after: string;
      readonly limit: number;
      readonly isReverse: boolean;
    };

const bucket = fc.constantFrom(...BUCKETS);
const key = fc.constantFrom(...KEYS);
const step: fc.Arbitrary<Step> = fc.oneof(
  {
    weight: 6,
    arbitrary: fc.record({
      do: fc.constantFrom('put' as const, 'append' as const),
      bucket,
      key,
      text: fc.string(),
    }),
  },
  { weight: 3, arbitrary: fc.record({ do: fc.constant('remove' as const), bucket, key }) },
  {
    weight: 4,
    arbitrary: fc.record({
      do: fc.constantFrom('clear' as const, 'settle' as const, 'turn' as const, 'reopen' as const),
      bucket,
    }),
  },
  {
    weight: 1,
    arbitrary: fc.record({ do: fc.constant('ingest' as const), bucket, keys: fc.uniqueArray(key) }),
  },
  {
    weight: 3,
    arbitrary: fc.record({
      do: fc.constant('scan' as const),
      bucket,
      after: fc.constantFrom('', ...KEYS),
      limit: fc.integer({ min: 1, max: 4 }),
      isReverse: fc.boolean(),
    }),
  },
);

class Model {
  readonly buckets = new Map(BUCKETS.map((id) => [id, new Map<string, StoredRecord>()]));

  of(id: number): Map<string, StoredRecord> {
    return this.buckets.get(id) ?? new Map();
  }

  after(id: number, start: string, isReverse = false): string[] {
    const all = [...this.of(id).values()].toSorted((a, b) => (a.key < b.key ? -1 : 1));
    if (!isReverse) return all.filter((each) => each.key > start).map(plain);
    const before = all.filter((each) => start === '' || each.key < start);
    return before.toReversed().map(plain);
  }
}

async function take(engine: Engine, model: Model, each: Step, version: number): Promise<void> {
  const held = model.of(each.bucket);
  switch (each.do) {
    case 'put': {
      const made = record(each.key, each.text, version);
      const replaced = held.get(each.key)?.version ?? 0;
      expect(engine.put(each.bucket, made)).toBe(replaced);
      held.set(each.key, made);
      break;
    }
    case 'append': {
      const before = held.get(each.key)?.value ?? bytes('');
      const added = record(each.key, each.text, version);
      // The second time it is there already.
      for (let time = 1; time <= 2; time += 1) engine.append(each.bucket, added);
      held.set(each.key, { ...added, value: Buffer.concat([before, added.value]) });
      break;
    }
    case 'remove':
      engine.remove(each.bucket, each.key);
      held.delete(each.key);
      break;
    case 'clear':
      engine.clear(each.bucket);
      held.clear();
      break;
    case 'ingest': {
      const made = each.keys.map((name) => record(name, `ingested ${version}`, version));
      await refill(engine, each.bucket, made);
      held.clear();
      for (const one of made) held.set(one.key, one);
      break;
    }
    case 'scan': {
      const { isReverse } = each;
      const expected = model.after(each.bucket, each.after, isReverse);
      const forward = pageAfter(each.bucket, each.after, each.limit, 1e9);
      const backward = { ...forward, start: '', end: each.after, isReverse };
      const page = engine.scan(isReverse ? backward : forward);
      // The page is as of the call, whatever is written next.
      const later = record('ab', 'later', version);
      engine.put(each.bucket, later);
      held.set('ab', later);
      const { records, more } = await page;
      expect(records.map(plain)).toEqual(expected.slice(0, each.limit));
      expect(more).toBe(expected.length > each.limit);
      break;
    }
    case 'turn':
      await new Promise(setImmediate);
      break;
    case 'settle':
      await engine.settled();
      break;
    case 'reopen':
      break;
  }
}

describe('the engine', () => {
  test('is a map of records for each bucket', async () => {
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 60 }), async (steps) => {
        const directory = await temporaryDirectory();
        let engine = await open(directory);
        const model = new Model();
        for (const [index, each] of steps.entries()) {
          await take(engine, model, each, index + 1);
          if (each.do === 'reopen') {
            await engine.close();
            engine = await open(directory);
          }
          for (const name of KEYS) {
            const got = engine.get(each.bucket, name);
            const want = model.of(each.bucket).get(name);
            expect(got && plain(got)).toEqual(want && plain(want));
          }
          expect(engine.counts(each.bucket).records).toBe(model.of(each.bucket).size);
        }
        await expectExactCounts(engine, BUCKETS);
        await engine.close();
      }),
      { numRuns: sweep(30) },
    );
  });

  test('kill -9: the counts equal the contents, and no batch seems lost', async () => {
    const directory = join(await temporaryDirectory(), 'engine');
    for (let round = 1; round <= sweep(4); round++) {
      const child = new Child('engine', directory, String(round));
      await child.printed(80 * round);
      await child.kill();
      const mark = await BatchMark.open(directory);
      expect(mark.number).toBeGreaterThan(0);
      const ports = { onFatal: noFatal, mark };
      const engine = await Engine.open(directory, DEFAULT_ENGINE_SETTINGS, ports);
      expect(await expectExactCounts(engine, [0, 1, 2, 3])).toBeGreaterThan(0);
      await engine.close();
      await mark.close();
    }
  });

  test('what waits goes in as several batches, each with its counts', async () => {
    const directory = await temporaryDirectory();
    const engine = await open(directory);
    const buckets = [0, 1, 2, 3, 4];
    for (const each of buckets) {
      for (const name of ['a', 'b', 'c']) engine.put(each, record(name, 'x'.repeat(1.5e6)));
    }
    const { overlayBytes } = engine;
    expect(overlayBytes).toBeGreaterThan(20e6);
    await engine.settled();
    expect(engine.overlayBytes).toBe(0);
    expect(await expectExactCounts(engine, buckets)).toBe(15);
    await engine.close();
    const again = await open(directory);
    expect(await expectExactCounts(again, buckets)).toBe(15);
    await again.close();
  });

  test('clears buckets of many rows, and nothing beside them', async () => {
    const directory = await temporaryDirectory();
    const engine = await open(directory);
    const many = Array.from({ length: 1300 }, (_, index) => record(`key-${index}`, 'value'));
    for (const each of [0, 1, 2]) await refill(engine, each, many);
    engine.clear(1);
    engine.put(1, record('later', 'kept'));
    await engine.settled();
    await engine.close();
    const again = await open(directory);
    expect((await everything(again, 1)).map((each) => each.key)).toEqual(['later']);
    expect(again.counts(0).records).toBe(1300);
    expect(again.counts(1)).toEqual({ records: 1, bytes: 9 });
    expect(again.counts(2).records).toBe(1300);
    expect(again.get(2, 'key-1299')?.value).toEqual(Buffer.from('value'));
    await again.close();
  });

  test('rows of cleared buckets are void at once, and after every start until they are gone', async () => {
    const directory = await temporaryDirectory();
    const many = Array.from({ length: 1300 }, (_, index) => record(`key-${index}`, 'value'));
    const engine = await open(directory);
    for (const each of [0, 1, 2]) await refill(engine, each, many);
    engine.clear(0);
    engine.clear(1);
    await engine.settled();
    const check = async (of: Engine): Promise<void> => {
      expect(of.counts(1)).toEqual({ records: 0, bytes: 0 });
      expect(of.get(1, 'key-7')).toBeUndefined();
      expect(await everything(of, 1)).toEqual([]);
      expect(of.counts(2).records).toBe(1300);
    };
    await check(engine);
    // As after a crash: an engine that was stopped leaves the rest for later.
    const copy = await temporaryDirectory();
    await cp(directory, copy, { recursive: true });
    await engine.close();
    for (const place of [directory, copy]) {
      const again = await open(place);
      await check(again);
      again.put(1, record('new', 'one'));
      await again.settled();
      expect((await everything(again, 1)).map((each) => each.key)).toEqual(['new']);
      expect(again.counts(1)).toEqual({ records: 1, bytes: 6 });
      await again.close();
    }
  });

  test('does not take a bucket for empty whose counts have vanished', async () => {
    const directory = await temporaryDirectory();
    const engine = await open(directory);
    await refill(engine, 1, [record('a', 'one')]);
    await engine.close();
    await raw(directory, (rows) => rows.del(countsKey(1)));
    await expect(open(directory)).rejects.toMatchObject({ code: 'DAMAGED' });
  });

  test('what is void does not count after a start', async () => {
    const directory = await temporaryDirectory();
    const engine = await open(directory);
    await refill(engine, 1, [record('a', 'one'), record('b', 'two')]);
    await engine.close();
    await raw(directory, async (rows) => {
      const { key: name, value } = countsRow(1, new BucketCounts(1));
      await rows.put(name, value);
    });
    const again = await open(directory);
    expect(again.counts(1)).toEqual({ records: 0, bytes: 0 });
    expect(again.get(1, 'b')).toBeUndefined();
    await again.close();
  });

  test('the counts show vanished rows also after a crash (D7)', async () => {
    const [directory, copy] = [await temporaryDirectory(), await temporaryDirectory()];
    const engine = await open(directory);
    await refill(engine, 1, [record('a', 'one'), record('b', 'two')]);
    await engine.settled();
    await cp(directory, copy, { recursive: true });
    await engine.close();
    await raw(copy, (rows) => rows.del(recordKey(1, 0, 'a')));
    const again = await open(copy);
    expect((await again.digest([1], WHOLE)).damage.join()).toMatch(/1 records where 2/);
    await again.close();
  });

  test('what a scan and a digest read stays as it was, whatever is written meanwhile', async () => {
    const engine = await open(await temporaryDirectory());
    const names = Array.from({ length: 1000 }, (_, at) => `key${String(at).padStart(3, '0')}`);
    const write = (text: string, version: number): void => {
      for (const name of names) engine.put(1, record(name, text, version));
    };
    write('old', 1);
    const digest = await engine.digest([1], WHOLE);
    const scanning = engine.scan(pageAfter(1, '', 1e6, 1e9));
    write('new', 2);
    const digesting = engine.digest([1], WHOLE);
    write('won', 3);
    expect((await scanning).records.map(plain)).toEqual(
      names.map((name) => plain(record(name, 'old', 1))),
    );
    // Two digests of one state are equal: what came between did not reach the first.
    write('new', 2);
    expect(await digesting).toEqual(await engine.digest([1], WHOLE));
    write('old', 1);
    expect(await engine.digest([1], WHOLE)).toEqual(digest);
    await engine.close();
  });

  test('pages end at the limit of bytes, with one record at least', async () => {
    const engine = await open(await temporaryDirectory());
    for (const name of ['a', 'b', 'c', 'd']) engine.put(1, record(name, 'x'.repeat(99)));
    const two = await engine.scan(pageAfter(1, 'a', 100, 150));
    expect(two.records.map((each) => each.key)).toEqual(['b', 'c']);
    expect(two.more).toBe(true);
    expect((await engine.scan(pageAfter(1, 'b', 100, 1))).records).toHaveLength(1);
    expect(await engine.scan(pageAfter(1, 'd', 100, 1))).toEqual({ records: [], more: false });
    await engine.close();
  });

  test('reports damaged rows and never serves them', async () => {
    const directory = await temporaryDirectory();
    const engine = await open(directory);
    await refill(engine, 1, [record('good', 'value'), record('hurt', 'value')]);
    await engine.close();
    await raw(directory, async (rows) => {
      const hurt = (await rows.get(recordKey(1, 0, 'hurt'))) ?? Buffer.alloc(0);
      hurt[hurt.length - 1] = (hurt.at(-1) ?? 0) ^ 1;
      await rows.put(recordKey(1, 0, 'hurt'), hurt);
      // A whole row under another key is damage too.
      await rows.put(recordKey(1, 0, 'lost'), (await rows.get(recordKey(1, 0, 'good'))) ?? hurt);
    });
    const again = await open(directory);
    expect(plain(again.get(1, 'good') ?? record('', ''))).toBe(plain(record('good', 'value')));
    expect(() => again.get(1, 'hurt')).toThrow(DamagedBucket);
    expect(() => again.get(1, 'lost')).toThrow(DamagedBucket);
    const { digests, damage } = await again.digest([1], WHOLE);
    expect(digests).toEqual(['']);
    expect(damage.map((one) => one.key)).toEqual(['hurt', 'lost', undefined]);
    await expect(again.scan(pageAfter(1, 'good', 10, 1e6))).rejects.toThrow(
      /"hurt" in bucket 1.*not served/s,
    );
    // What is written over it is sound again; which version it had nobody knows.
    expect(again.put(1, record('hurt', 'mended', 2))).toBe(0);
    expect(plain(again.get(1, 'hurt') ?? record('', ''))).toBe(plain(record('hurt', 'mended', 2)));
    await again.close();
  });

  test('digests distinguish equal records from others, and miss none', async () => {
    const directory = await temporaryDirectory();
    const engine = await open(directory);
    const records = Array.from({ length: 1000 }, (_, at) => record(`key${at}`, `value${at}`, at));
    await refill(engine, 1, records);
    for (const one of records.toReversed()) engine.put(2, one);
    expect(await engine.digest([2], WHOLE)).toEqual(await engine.digest([1], WHOLE));
    const before = engine.digest([2], WHOLE);
    engine.put(2, record('key7', 'other', 7));
    expect(await before).toEqual(await engine.digest([1], WHOLE));
    expect(await engine.digest([2], WHOLE)).not.toEqual(await engine.digest([1], WHOLE));
    engine.put(2, record('key7', 'value7', 8));
    expect(await engine.digest([2], WHOLE)).not.toEqual(await engine.digest([1], WHOLE));
    await engine.close();
    await raw(directory, (rows) => rows.del(recordKey(1, 0, 'key500')));
    const again = await open(directory);
    expect((await again.digest([1], WHOLE)).damage.join()).toMatch(/999 records where 1000/);
    // A repair counts the record a second time.
    again.put(1, records[500]!);
    await again.digest([1], { ...WHOLE, purpose: 'recount' });
    await again.close();
    const repaired = await open(directory);
    expect(await repaired.digest([1], WHOLE)).toMatchObject({ records: 1000, damage: [] });
    const size = records.reduce((sum, one) => sum + one.key.length + one.value.length, 0);
    expect(repaired.countsIn(1, 0)).toEqual({ records: 1000, bytes: size });
    await repaired.close();
  });

  test('a record that was copied as damaged stays so until it is written', async () => {
    const directory = await temporaryDirectory();
    let engine = await open(directory);
    engine.put(1, damageMark('key'));
    for (let start = 0; start < 2; start += 1) {
      expect(() => engine.get(1, 'key')).toThrow(DamagedBucket);
      expect(() => engine.append(1, record('key', 'more', 5))).toThrow(DamagedBucket);
      await expect(engine.scan(pageAfter(1, '', 10, 1e6))).rejects.toThrow(DamagedBucket);
      await engine.close();
      engine = await open(directory);
    }
    engine.put(1, record('key', 'value', 6));
    expect(engine.get(1, 'key')?.version).toBe(6);
    await engine.close();
  });

  test('a fingerprint is the same in memory, on disk, in any edition and after damage', async () => {
    const directory = await temporaryDirectory();
    let engine = await open(directory);
    const records = [record('large', 'v'.repeat(100_000), 2), record('small', 'value', 3)];
    const prints = (): number[] => records.map((one) => engine.fingerprint(1, one.key));
    for (const one of records) engine.put(1, { ...one, version: 1 });
    const older = prints();
    for (const one of records) engine.put(1, one);
    const written = prints();
    expect(new Set([0, ...older, ...written]).size).toBe(5);
    await engine.settled();
    await refill(engine, 1, records);
    engine.put(1, damageMark('copied', 2 ** 32 - 2));
    await engine.close();
    await raw(directory, async (rows) => {
      const rowKey = recordKey(1, 1, 'small');
      await rows.put(rowKey, (await rows.get(rowKey))!.fill(7, 4));
    });
    engine = await open(directory);
    expect(() => engine.get(1, 'small')).toThrow(DamagedBucket);
    expect(prints()).toEqual(written);
    expect(['copied', 'absent'].map((name) => engine.fingerprint(1, name))).toEqual([
      2 ** 32 - 2,
      0,
    ]);
    await engine.close();
  });

  test('a checkpoint is durable without the write-ahead file', async () => {
    const directory = await temporaryDirectory();
    const engine = await open(directory);
    for (let at = 0; at < 1000; at++) engine.put(2, record(`key${at}`, 'value'));
    await engine.checkpoint(
      new Map([
        [2, meta(1000)],
        [3, null],
      ]),
      view(4),
      12_345,
      12_345,
    );
    const copy = join(await temporaryDirectory(), 'copy');
    await cp(directory, copy, { recursive: true });
    await engine.close();

    const again = await open(copy);
    expect(await again.saved.loadMetas()).toEqual(new Map([[2, meta(1000)]]));
    expect(again.saved.loadView()).toEqual(view(4));
    expect(again.saved.loadReplayFrom()).toBe(12_345);
    await again.close();

    // The rows stand in table files: they need no flush of the write-ahead file at all.
    await cp(directory, copy, { recursive: true, force: true });
    for (const name of await readdir(copy)) {
      if (name.endsWith('.log')) await truncate(join(copy, name));
    }
    const rowsOnly = await open(copy);
    expect(await everything(rowsOnly, 2, 300)).toHaveLength(1000);
    await rowsOnly.close();
  });

  test('what waits in memory is known, and gone when it is written', async () => {
    const engine = await open(await temporaryDirectory());
    for (let at = 0; at < 10; at++) engine.put(1, record(`key${at}`, 'x'.repeat(1000)));
    expect(engine.overlayBytes).toBeGreaterThan(10_000);
    await engine.settled();
    expect(engine.overlayBytes).toBe(0);
    await engine.close();
  });
});
