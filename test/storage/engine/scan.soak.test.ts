// One key order across buckets: the engine, and the simulator's store that stands in for it.
import { setImmediate as turn } from 'node:timers/promises';

import { expect, jest, test } from '@jest/globals';

import { LIMITS } from '../../../src/core/common/limits.js';
import type { StoredRecord } from '../../../src/core/common/operation.js';
import { endOfPage, type PageRequest, type ScanPage } from '../../../src/core/protocol/outbox.js';
import { countStep, restOf, walk, WALK_PAGE } from '../../../src/core/records/scan-pages.js';
import { DEFAULT_ENGINE_SETTINGS, Engine } from '../../../src/storage/engine/engine.js';
import { inKeyOrder } from '../../../src/storage/engine/layer.js';
import { Pace } from '../../../src/storage/engine/pace.js';
import { RowMemory } from '../../../src/storage/engine/row-memory.js';
import { RowPages } from '../../../src/storage/engine/row-pages.js';
import { bucketOf, editionOf, keyOf, recordKey } from '../../../src/storage/engine/rows.js';
import { ClassicLevel } from '../../../src/storage/leveldb.js';
import { Prng } from '../../../src/tools/checkers/prng.js';
import { SimulatedStore } from '../../../src/tools/sim/store.js';
import { sweep } from '../../support/suite.js';
import { bytes, keptAfter, noFatal, temporaryDirectory, WHOLE } from '../support.js';
import * as fc from '../../support/properties.js';

const BUCKETS = [0, 1, 2, 300];
const ALL = { buckets: BUCKETS, start: '', end: '', records: 100, bytes: 1e9 };

function open(directory: string): Promise<Engine> {
  return Engine.open(directory, DEFAULT_ENGINE_SETTINGS, { onFatal: noFatal });
}

function bucketFor(key: string): number {
  return BUCKETS[Buffer.from(key, 'latin1').reduce((sum, byte) => sum + byte + 1, 0) % 4]!;
}

function record(key: string, version = 1): StoredRecord {
  return { key, value: bytes(`value ${version}`), version };
}

function plain({ records, more }: ScanPage): unknown {
  return [records.map(({ key, value, version }) => [key, value.join(), version]), more];
}

/** Reads a range to its end. Each page begins after the key that the last one has passed. */
async function pagesOf(engine: Engine, request: PageRequest): Promise<(readonly StoredRecord[])[]> {
  const { records, more, passed = records.at(-1)?.key } = await engine.scan(request);
  if (!more) return [records];
  const rest = restOf(request, passed!, request.isReverse);
  return [records, ...(await pagesOf(engine, { ...request, ...rest }))];
}

/** Keys that begin each other, with the bytes that row keys escape. */
const key = fc.string({
  unit: fc.constantFrom('\0', '\x01', '\x02', '\xff'),
  minLength: 1,
  maxLength: 3,
});
const bound = fc.option(key, { nil: '' });
const buckets = fc.subarray(BUCKETS, { minLength: 1 });
const page = fc.record({
  buckets,
  start: bound,
  end: bound,
  isReverse: fc.boolean(),
  records: fc.integer({ min: 1, max: 20 }),
  bytes: fc.constant(1e9),
});
const step = fc.record({
  action: fc.constantFrom('put', 'put', 'put', 'remove', 'clear', 'settle', 'reopen'),
  keys: fc.uniqueArray(key, { maxLength: 20 }),
  buckets,
  pages: fc.array(page, { minLength: 2, maxLength: 4 }),
});

test('row keys have the order of their keys, whatever the bucket and its edition', async () => {
  const row = fc.tuple(fc.nat(2 ** 15 - 1), fc.nat(2 ** 24 - 1), key);
  await fc.assert(
    fc.property(row, row, (left, right) => {
      const rowKey = recordKey(...left);
      expect([bucketOf(rowKey), editionOf(rowKey), keyOf(rowKey)]).toEqual(left);
      if (left[2] < right[2]) expect(rowKey.compare(recordKey(...right))).toBe(-1);
    }),
  );
});

test('the engine and the simulated store return the same pages', async () => {
  const property = fc.property(fc.array(step, { minLength: 10, maxLength: 30 }), async (steps) => {
    const directory = await temporaryDirectory();
    let engine = await open(directory);
    const store = new SimulatedStore(new Prng(1));
    for (const [version, { action, keys, buckets: some, pages }] of steps.entries()) {
      const records = keys.map((name) => record(name, version + 1));
      for (const each of [engine, store]) {
        if (action === 'put') for (const one of records) each.put(bucketFor(one.key), one);
        if (action === 'remove') for (const name of keys) each.remove(bucketFor(name), name);
        if (action === 'clear') each.clear(some[0]!);
      }
      if (action === 'settle') await engine.settled();
      if (action === 'reopen') engine = await engine.close().then(() => open(directory));
      for (const request of pages) {
        expect(plain(await engine.scan(request))).toEqual(plain(store.scan(request)));
        const paged = (await pagesOf(engine, { ...request, rows: 1 })).flat();
        const all = store.scan({ ...request, records: 1000 });
        expect(plain({ records: paged, more: false })).toEqual(plain(all));
      }
      for (const bucket of BUCKETS)
        expect({ ...engine.counts(bucket) }).toEqual(store.counts(bucket));
    }
    // A digest of a bucket does not depend on the buckets that are read with it.
    const alone = await Promise.all(BUCKETS.map((bucket) => engine.digest([bucket], WHOLE)));
    expect((await engine.digest(BUCKETS, WHOLE)).digests).toEqual(
      alone.flatMap(({ digests }) => digests),
    );
    await engine.close();
  });
  await fc.assert(property, { numRuns: sweep(10) });
});

const MANY = Array.from({ length: 5000 }, (_, at) => `key ${String(at).padStart(4, '0')}`);

async function filled(directory: string): Promise<Engine> {
  const engine = await open(directory);
  for (const name of MANY) engine.put(bucketFor(name), record(name));
  await engine.settled();
  return engine;
}

async function keysIn(engine: Engine, request: Partial<PageRequest>): Promise<string[]> {
  return (await engine.scan({ ...ALL, ...request })).records.map((one) => one.key);
}

/** Returns a function that resolves to the number of rows of each read from LevelDB until then. */
function countRows(): () => Promise<number[]> {
  const reads = jest.spyOn(RowPages.prototype, 'nextv');
  return () => {
    const pages = reads.mock.results.map(({ value }) => value as Promise<unknown[]>);
    reads.mockRestore();
    return Promise.all(pages.map(async (rows) => (await rows).length));
  };
}

test('the few records of one bucket do not keep the rows of all others in memory', async () => {
  const engine = await filled(await temporaryDirectory());
  const rare = MANY.filter((_, at) => at % 200 === 0).map((name) => `${name}+`);
  for (const name of rare) engine.put(7, record(name));
  await engine.settled();
  const { records } = await engine.scan({ ...ALL, buckets: [7] });
  await engine.close();
  expect(records.map((one) => one.key)).toEqual(rare);
  const blocks = Array.from(new Set(records.map(({ value }) => value.buffer)));
  const heldBytes = blocks.reduce((sum, { byteLength }) => sum + byteLength, 0);
  expect(heldBytes).toBeLessThanOrEqual(2 * Buffer.poolSize);
});

test('a page of all buckets needs one read, of one row more than the page', async () => {
  const engine = await filled(await temporaryDirectory());
  const counted = countRows();
  expect(await keysIn(engine, { start: MANY[2000]! })).toEqual(MANY.slice(2000, 2100));
  expect(await counted()).toEqual([101]);
  await engine.close();
});

test.each([
  ['count', { ...WALK_PAGE, isBulk: true, isHead: true }],
  ['clear', { records: LIMITS.clearedKeys, isHead: true }],
  ['scan', { records: 35 }],
  ['reverse scan', { records: 35, isReverse: true }],
])('a %s of three logs reads the rows from LevelDB about once', async (_, size) => {
  const engine = await filled(await temporaryDirectory());
  const counted = countRows();
  const isReverse = 'isReverse' in size;
  const walks = [[0, 1], [2], [300]].map((own) => {
    return { own, keys: [] as string[], range: { start: '', end: '' }, more: true };
  });
  const read = async (one: (typeof walks)[number]): Promise<void> => {
    const { records, more } = await engine.scan({
      ...ALL,
      ...size,
      ...one.range,
      buckets: one.own,
    });
    one.keys.push(...records.map((found) => found.key));
    Object.assign(one, { more, range: restOf(one.range, one.keys.at(-1)!, isReverse) });
  };
  // Like a client that merges the logs, the test continues those that are behind.
  for (let left = walks; left.length > 0; left = walks.filter(({ more }) => more)) {
    const places = left.map(({ keys }) => keys.at(-1) ?? '').toSorted();
    const nearest = isReverse ? places.at(-1) : places[0];
    await Promise.all(left.filter(({ keys }) => (keys.at(-1) ?? '') === nearest).map(read));
  }
  const rows = await counted();
  await engine.close();
  for (const { own, keys } of walks) {
    const expected = MANY.filter((name) => own.includes(bucketFor(name)));
    expect(keys).toEqual(isReverse ? expected.toReversed() : expected);
  }
  expect(rows.length).toBeGreaterThan(walks.length);
  expect(rows.reduce((sum, one) => sum + one)).toBeLessThan(1.2 * MANY.length);
});

test('scans that share their reads have the records of their call, while batches are written', async () => {
  const engine = await filled(await temporaryDirectory());
  const store = new SimulatedStore(new Prng(1));
  for (const name of MANY) store.put(bucketFor(name), record(name));
  const random = new Prng(2);
  const checks: Promise<unknown>[] = [];
  for (let version = 2; version < 600; version += 1) {
    const name = MANY[random.whole(0, 300)]!;
    const isRemoved = random.whole(0, 2) === 0;
    for (const each of [engine, store]) {
      if (isRemoved) each.remove(bucketFor(name), name);
      else each.put(bucketFor(name), record(name, version));
    }
    if (version % 10 === 0) checks.push(engine.settled());
    const range = { start: MANY[random.whole(0, 20)]!, end: MANY[300]! };
    const size = { records: random.whole(1, 200), isReverse: version % 3 === 0 };
    const request = { ...ALL, ...range, ...size, buckets: [random.pick(BUCKETS)] };
    const expected = plain(store.scan(request));
    checks.push(engine.scan(request).then((found) => expect(plain(found)).toEqual(expected)));
    await turn();
    if (version % 50 === 0) await Promise.all(checks.splice(0));
  }
  await Promise.all(checks);
  await engine.close();
});

/** Returns the most calls that a spy gets in one turn of the event loop, until `work` ends. */
async function mostInOneTurn(
  spy: { mock: { calls: unknown[] }; mockClear(): unknown },
  work: Promise<unknown>,
): Promise<number> {
  const ended = work.then(() => true);
  for (let most = 0; ;) {
    const isOver = await Promise.race([ended, turn(false)]);
    most = Math.max(most, spy.mock.calls.length);
    spy.mockClear();
    if (isOver) return most;
  }
}

test('the newest writes are sorted in short turns, and a scan has those that came meanwhile', async () => {
  const engine = await open(await temporaryDirectory());
  for (const name of MANY.slice(1)) engine.put(bucketFor(name), record(name));
  const sorted = jest.spyOn(RowMemory.prototype, 'key');
  const both = Promise.all([engine.sortForScan(BUCKETS), engine.sortForScan(BUCKETS)]);
  expect(await mostInOneTurn(sorted, both)).toBe(2048);
  engine.put(bucketFor(MANY[0]!), record(MANY[0]!));
  expect(engine.sortForScan(BUCKETS)).toBeNull();
  expect(await keysIn(engine, { records: Infinity })).toEqual(MANY);
  expect(sorted).toHaveBeenCalledTimes(1);
  sorted.mockRestore();
  await engine.close();
});

test.each<[string, (engine: Engine) => Promise<unknown>]>([
  ['a digest', async (engine) => (await engine.digest(BUCKETS, WHOLE)).digests],
  [
    'a snapshot',
    async (engine) => {
      engine.keep('kept', BUCKETS);
      const request = { ...ALL, records: Infinity, snapshot: 'kept', bucket: 0, keys: [] };
      const found = await engine.scanKept(request);
      engine.release('kept');
      return plain(found!);
    },
  ],
])('%s sorts the newest writes in short turns, and has them as they were', async (_, read) => {
  const engine = await open(await temporaryDirectory());
  const fill = (version: number): void => {
    for (const name of MANY) engine.put(bucketFor(name), record(name, version));
    engine.remove(bucketFor(MANY[7]!), MANY[7]!);
    engine.put(bucketFor('long'), { key: 'long', value: bytes('x'.repeat(999)), version });
  };
  fill(1);
  await engine.settled();
  const ofTables = await read(engine);
  fill(2);
  fill(1);
  const decoded = jest.spyOn(Buffer.prototype as Buffer, 'toString');
  const reading = read(engine);
  expect(decoded.mock.calls.length).toBeLessThanOrEqual(2048);
  decoded.mockRestore();
  fill(3);
  engine.clear(BUCKETS[1]!);
  await engine.settled();
  expect(await reading).toEqual(ofTables);
  await engine.close();
});

test('writes of many lists are sorted from a key on, and the first source wins', async () => {
  const keyAt = (at: number): string => String((at * 7919) % 30_000).padStart(5, '0');
  const writes = (bucket: number, length: number) =>
    Array.from({ length }, (_, at) => ({ key: keyAt(at), bucket, record: null }));
  const [first, second] = [writes(1, 3000), writes(2, 60_000)];
  const sorted = await inKeyOrder([first, second], '00100', new Pace(() => 0));
  const winners = new Map([...second, ...first].map((one) => [one.key, one.bucket]));
  const expected = Array.from(winners, (pair) => pair.join()).toSorted();
  expect(sorted.map((one) => `${one.key},${one.bucket}`)).toEqual(expected.slice(100));
});

/** Returns the host of one walk at a time. Its clock is so fast that a step has one page. */
function hostOf(engine: Engine): Parameters<typeof countStep>[0] {
  let complete: (completion: unknown) => unknown;
  let now = 0;
  const scan = (_: number, request: PageRequest): unknown =>
    engine.scan(request).then((found) => complete({ type: 'scanned', ...found }));
  return {
    outbox: { scan },
    expect: (done: never) => (complete = done),
    integrity: { firstRepairable: () => null },
    get now() {
      return (now += 1000);
    },
  } as never;
}

test('many walks together decode the rows of one read in each turn of the event loop', async () => {
  const engine = await filled(await temporaryDirectory());
  const counted = (): Promise<number> =>
    new Promise((resolve) => {
      let count = 0;
      const add = ({ length }: readonly unknown[]): boolean => (count += length) > 0;
      walk(hostOf(engine), BUCKETS, ALL, add, () => resolve(count));
    });
  const decoded = jest.spyOn(engine.values, 'decode');
  const counts = Promise.all(Array.from({ length: 8 }, counted));
  expect(await mostInOneTurn(decoded, counts)).toBeLessThanOrEqual(512);
  expect(new Set(await counts)).toEqual(new Set([MANY.length]));
  await engine.close();
});

test('a scan finds the records behind more deletes than it copies at first', async () => {
  const engine = await filled(await temporaryDirectory());
  for (const name of MANY.slice(1, -1)) engine.remove(bucketFor(name), name);
  const first = await engine.scan({ ...ALL, mayWait: true });
  expect(plain(first)).toEqual(plain({ records: [record(MANY[0]!)], more: true }));
  for (const mayWait of [true, false]) {
    expect(await keysIn(engine, { start: MANY[1]!, mayWait })).toEqual([MANY.at(-1)]);
    const back = { end: MANY.at(-1)!, isReverse: true, mayWait };
    expect(await keysIn(engine, back)).toEqual([MANY[0]]);
  }
  await engine.close();
});

test.each([{}, { rows: 1e6 }])(
  'a scan behind many deletes has no later write: %j',
  async (more) => {
    const engine = await filled(await temporaryDirectory());
    for (const name of MANY.slice(0, -1)) engine.remove(bucketFor(name), name);
    const read = engine.scan({ ...ALL, ...more });
    engine.put(bucketFor(MANY[0]!), record(MANY[0]!, 2));
    expect((await read).records.map(({ version }) => version)).not.toContain(2);
    await engine.close();
  },
);

test('a count ends a step among many deleted keys, and the engine then stores the deletes', async () => {
  const engine = await open(await temporaryDirectory());
  const names = Array.from({ length: 10_000 }, (_, at) => `key ${String(at).padStart(5, '0')}`);
  for (const name of names) engine.put(0, record(name));
  await engine.settled();
  for (const name of names.slice(0, -1)) engine.remove(0, name);
  const host = hostOf(engine);
  const stepFrom = (start: string): Promise<unknown> =>
    new Promise((resolve) => {
      countStep(host, [0], { key: start, end: '' } as never, { isCounted: () => true }, resolve);
    });
  expect(await stepFrom('')).toMatchObject({
    count: 0,
    more: true,
    records: [{ key: names[4095] }],
  });
  while (engine.overlayBytes > 0) await turn();
  expect(await stepFrom(`${names[4095]}\0`)).toMatchObject({ count: 1, more: false });
  await engine.close();
});

test('a snapshot can be read past a damaged record', async () => {
  const directory = await temporaryDirectory();
  await (await filled(directory)).close();
  const rows = new ClassicLevel<Buffer, string>(directory, { keyEncoding: 'buffer' });
  const bucket = bucketFor(MANY[7]!);
  await rows.put(recordKey(bucket, 0, MANY[7]!), 'damaged');
  await rows.close();
  const engine = await open(directory);
  engine.keep('1', BUCKETS);
  // A page ends before the damaged record, and the next one fails.
  const first = await engine.scanKept(keptAfter('1', BUCKETS[0]!, '', 10));
  expect(first).toMatchObject({ records: { length: 7 }, more: true });
  await expect(engine.scanKept(keptAfter('1', BUCKETS[0]!, MANY[6]!, 10))).rejects.toMatchObject({
    bucket,
  });
  const rest = await engine.scanKept({
    ...keptAfter('1', BUCKETS[0]!, '', 10),
    passesDamage: true,
  });
  expect(rest?.records.map((one) => one.key)).toEqual(MANY.slice(0, 10));
  expect(rest?.records.filter(({ version }) => version === 0)).toMatchObject([{ key: MANY[7] }]);
  expect(rest?.damage).toMatchObject([{ bucket, key: MANY[7] }]);
  // No page ends with a damaged key, because the next one would begin after it.
  const cut = await engine.scanKept({ ...keptAfter('1', BUCKETS[0]!, '', 8), passesDamage: true });
  expect(cut).toEqual(first);
  await engine.close();
});

test('pages that pass a limited number of rows have each record once, with the newest writes', async () => {
  const engine = await filled(await temporaryDirectory());
  const own = MANY.filter((_, at) => at % 1500 === 11).map((name) => `${name}!`);
  engine.put(9, record(own[1]!));
  await engine.settled();
  for (const name of own) if (name !== own[1]) engine.put(9, record(name));
  const pages: string[][] = [];
  let start = '';
  do {
    const request = { ...ALL, buckets: [9], start, rows: 100 };
    const found = await engine.scan(request);
    pages.push(found.records.map((one) => one.key));
    start = endOfPage(found, request);
  } while (start !== '');
  await engine.close();
  expect(pages.flat()).toEqual(own);
  expect(pages).toContainEqual([]);
});

test.each([false, true])(
  'pages end among the rows of a large tag of another bucket, in reverse: %s',
  async (isReverse) => {
    const engine = await open(await temporaryDirectory());
    for (const name of MANY) engine.put(1, record(`{large}${name}`));
    for (const name of ['a', '~']) engine.put(0, record(name));
    await engine.settled();
    const pages = await pagesOf(engine, { ...ALL, buckets: [0], isReverse, rows: 100 });
    await engine.close();
    expect(pages.flat().map((one) => one.key)).toEqual(isReverse ? ['~', 'a'] : ['a', '~']);
    expect(pages.length).toBeGreaterThanOrEqual(MANY.length / 1000);
  },
);

test('bulk pages end early where the layers have many writes, and lose none of them', async () => {
  const engine = await filled(await temporaryDirectory());
  for (const [at, name] of MANY.slice(1000, 1500).entries()) {
    if (at % 3 === 0) engine.remove(bucketFor(name), name);
    else engine.put(bucketFor(name), record(name, 2));
  }
  const pages: StoredRecord[][] = [];
  let start = '';
  do {
    const request = { ...ALL, start, isBulk: true };
    const found = await engine.scan(request);
    pages.push([...found.records]);
    start = endOfPage(found, request);
  } while (start !== '');
  const whole = await engine.scan({ ...ALL, records: MANY.length });
  await engine.close();
  expect(plain({ records: pages.flat(), more: false })).toEqual(plain(whole));
  const lengths = pages.slice(0, -1).map(({ length }) => length);
  expect([Math.min(...lengths) < ALL.records, lengths.at(-1)]).toEqual([true, ALL.records]);
});

test('a digest has no iterator open while it pauses, and reads the rows of one instant', async () => {
  const engine = await filled(await temporaryDirectory());
  const { digests } = await engine.digest(BUCKETS, WHOLE);
  const iterators = jest.spyOn(ClassicLevel.prototype, 'iterator');
  const isOver = jest.spyOn(Pace.prototype, 'isOver', 'get').mockReturnValue(true);
  const lasting: unknown[] = [];
  const rest = jest.spyOn(Pace.prototype, 'rest').mockImplementation(async () => {
    const last = iterators.mock.results.at(-1)?.value as { next(): Promise<unknown> } | undefined;
    // A closed iterator refuses to read.
    await last?.next().then(
      (row) => lasting.push(row),
      () => undefined,
    );
  });
  const digesting = engine.digest(BUCKETS, WHOLE);
  engine.put(bucketFor(MANY.at(-1)!), record(MANY.at(-1)!, 2));
  await engine.settled();
  expect((await digesting).digests).toEqual(digests);
  expect(lasting).toEqual([]);
  for (const spy of [iterators, isOver, rest]) spy.mockRestore();
  await engine.close();
});

test('a page advances by one record, however small its limits are', async () => {
  const engine = await open(await temporaryDirectory());
  for (const name of ['a', 'b']) engine.put(0, record(name));
  await engine.settled();
  const found = await engine.scan({ ...ALL, records: 0, bytes: 0 });
  expect(plain(found)).toEqual(plain({ records: [record('a')], more: true }));
  await engine.close();
});
