// Counts, pages and deletes of large ranges, and what they cost the primary.
import { expect, jest, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import {
  Field,
  type KeyRange,
  newestUpTo,
  only,
  type OrderedRequest,
  PLAIN_READ,
  type ReadOptions,
  type Step,
} from '../../../src/core/common/ordered.js';
import { Row } from '../../../src/core/ordered/rows.js';
import type { Cluster } from '../cluster.js';
import {
  absent,
  ALL,
  asked,
  keysOf,
  ordered,
  PREFIX,
  put,
  settled,
  transaction,
} from './namespace.js';

const MIB = 2 ** 20;

function nameOf(at: number): string {
  return `k${String(at).padStart(6, '0')}`;
}

function filled(keys: number, valueBytes = 1): Cluster {
  const cluster = ordered();
  const most = Math.min(250, Math.floor((2 * MIB) / valueBytes));
  for (let first = 0; first < keys; first += most) {
    const steps = Array.from({ length: Math.min(most, keys - first) }, (_, at) => {
      return put(nameOf(first + at), String((first + at) % 7).repeat(valueBytes));
    });
    expect(settled(cluster, asked(transaction(steps)))?.code).toBe(Code.Ok);
  }
  return cluster;
}

function reading(options: Partial<ReadOptions>, range: KeyRange = ALL) {
  return { type: 'read', range, options: { ...PLAIN_READ, ...options } } as const;
}

function countOf(cluster: Cluster, range: KeyRange = ALL, revision = 0): number | undefined {
  const request = reading({ countOnly: true, revision }, range);
  return settled(cluster, asked(request))?.ordered?.results[0]?.count;
}

/** Returns the rows that the primary requests from its store in pages. */
function scannedBy(cluster: Cluster, work: () => void): number {
  const scans = jest.spyOn(cluster.node(1), 'scan');
  work();
  const rows = scans.mock.calls.reduce((sum, [, { records }]) => sum + records, 0);
  scans.mockRestore();
  return rows;
}

/** Returns the number of large values that the primary reads. */
function valuesReadBy(cluster: Cluster, work: () => void): number {
  const { store } = cluster.node(1);
  const spies = [jest.spyOn(store, 'get'), jest.spyOn(store, 'peek')];
  work();
  const keys = spies.flatMap((spy) => spy.mock.calls.map(([, key]) => key));
  for (const spy of spies) spy.mockRestore();
  return new Set(keys.filter((key) => key.startsWith(PREFIX + Row.value))).size;
}

function paged(steps: readonly Step[]): OrderedRequest {
  return { type: 'transact', conditions: [], success: steps, failure: [], isPaged: true };
}

test('a repeated count reads few rows, and follows the writes', () => {
  const cluster = filled(6000);
  expect(countOf(cluster)).toBe(6000);
  const removed = { type: 'delete', range: { start: nameOf(1000), end: nameOf(1700) } } as const;
  // The key exists before and after.
  const steps = [removed, put(nameOf(1200), 'again'), put(nameOf(5), 'new'), put('z', 'new')];
  const { revision } = settled(cluster, asked(transaction(steps)))!.ordered!;
  expect(countOf(cluster, ALL, revision - 1)).toBe(6000);
  expect(scannedBy(cluster, () => expect(countOf(cluster)).toBe(5302))).toBeLessThan(600);
  const part = { start: nameOf(100), end: nameOf(5900) };
  expect(scannedBy(cluster, () => expect(countOf(cluster, part)).toBe(5101))).toBeLessThan(1500);
});

test('a listing with the total on each page reads each key a few times, also beside writes', () => {
  const keys = 12_000;
  const cluster = filled(keys);
  const rows = scannedBy(cluster, () => {
    let revision = 0;
    for (let at = 0; at < keys; at += 500) {
      const range = { start: at === 0 ? '' : `${nameOf(at - 1)}\0`, end: '' };
      const result = settled(
        cluster,
        asked(reading({ limit: 500, withTotal: true, revision }, range)),
      );
      expect(result?.ordered?.results[0]?.count).toBe(keys - at);
      expect(keysOf(result).at(-1)).toBe(nameOf(at + 499));
      ({ revision } = result!.ordered!);
      const added = Array.from({ length: 60 }, (_, one) => put(`${nameOf(200 * one)} ${at}`, ''));
      settled(cluster, asked(transaction(added)));
    }
  });
  // A count of the rest for each page would read each key 12 times.
  expect(rows / keys).toBeLessThan(7);
});

test('a count sees the keys that are written while its rows are read', () => {
  const cluster = filled(10);
  const node = cluster.node(1);
  node.stuck = true;
  const first = cluster.submit(1, asked(reading({ countOnly: true })));
  settled(
    cluster,
    asked(transaction([put('a', ''), put('b', ''), { type: 'delete', range: only(nameOf(3)) }])),
  );
  node.stuck = false;
  cluster.settle();
  expect(cluster.results.get(first)?.ordered?.results[0]?.count).toBe(10);
  expect(countOf(cluster)).toBe(11);
});

test('counts, filters, orders of revisions and deletes read no large value', () => {
  const cluster = filled(40, MIB / 4);
  const filter = { minCreated: 99, maxCreated: 0, minModified: 0, maxModified: 0 };
  const steps = [
    reading({ countOnly: true }),
    reading({ filter }),
    reading({ sortBy: Field.Created, limit: 1, withTotal: true }),
    { ...put(nameOf(7), 'small'), countOnly: true },
    { type: 'delete', range: ALL, countOnly: true },
  ] as const;
  const read = valuesReadBy(cluster, () => {
    const { results } = settled(cluster, asked(transaction(steps)))!.ordered!;
    expect(results.map(({ count }) => count)).toEqual([40, 0, 40, 1, 40]);
  });
  // The one that is returned.
  expect(read).toBe(1);
  expect(countOf(cluster)).toBe(0);
});

test('an order of large values is read in several turns, and in pages that join', () => {
  const cluster = filled(40, MIB / 2);
  const request = reading({ sortBy: Field.Value, isReverse: true });
  const first = cluster.submit(1, asked(request));
  expect(valuesReadBy(cluster, () => cluster.node(1).finishWork())).toBeLessThan(20);
  cluster.settle();
  let page = cluster.results.get(first)!;
  const keys = keysOf(page);
  while (page.more) {
    const options = { ...request.options, revision: page.ordered!.revision, after: keys.at(-1)! };
    page = settled(cluster, asked({ ...request, options }))!;
    keys.push(...keysOf(page));
  }
  const all = Array.from({ length: 40 }, (_, at) => at);
  expect(keys).toEqual(all.toSorted((one, other) => (other % 7) - (one % 7)).map(nameOf));
});

test('a short result names the revision that has its rest, or the transaction is refused', () => {
  const cluster = filled(8, MIB / 2);
  const [read, write] = [reading({}), put('a', '1')];
  expect(settled(cluster, asked(transaction([write, read])))?.code).toBe(Code.TooLarge);
  expect(countOf(cluster)).toBe(8);
  const between = settled(cluster, asked(paged([write, read, put('k000001', '1')])))!.ordered!;
  expect(between.results[1]).toMatchObject({ hasMore: true, restAt: between.revision - 1 });
  const late = settled(cluster, asked(paged([write, read])))!.ordered!;
  expect(late.results[1]).toMatchObject({ hasMore: true, restAt: late.revision });
  const operation = asked(paged([read, { type: 'delete', range: ALL }]));
  const early = settled(cluster, operation)!.ordered!;
  const short = { hasMore: true, restAt: early.revision - 1 };
  expect(early.results).toMatchObject([short, { ...short, count: 9 }]);
  expect(settled(cluster, operation)!.ordered!.results.map(({ restAt }) => restAt)).toEqual([
    short.restAt,
    short.restAt,
  ]);
});

test('only the branch that runs is read', () => {
  const cluster = filled(8, MIB / 2);
  const request = { ...transaction([put('a', '1')], [absent('a')]), failure: [reading({})] };
  const scanned = scannedBy(cluster, () => {
    expect(settled(cluster, asked(request))?.code).toBe(Code.Ok);
  });
  expect(scanned).toBe(0);
});

test('contenders find the first key of a lock without the store, and without waiting for each other', () => {
  const cluster = ordered();
  const first = reading({ sortBy: Field.Created, limit: 1, withTotal: true });
  const join = (key: string) => asked(transaction([put(key, ''), first], [absent(key)]));
  for (const key of ['z', 'y']) settled(cluster, join(key));
  const scanned = scannedBy(cluster, () => {
    const requests = ['x', 'w', 'v'].map((key) => cluster.submit(1, join(key)));
    cluster.settle();
    const results = requests.map((request) => cluster.results.get(request)?.ordered?.results[1]);
    expect(results).toMatchObject([3, 4, 5].map((count) => ({ count, versions: [{ key: 'z' }] })));
  });
  expect(scanned).toBe(0);
});

test('each refusal of a transaction has a code of its own, and no effect', () => {
  const cluster = filled(1);
  const { revision } = settled(cluster, asked(transaction([put('b', '1')])))!.ordered!;
  settled(cluster, asked({ type: 'compact', revision }));
  const codeOf = (...steps: Step[]) =>
    settled(cluster, asked(transaction([put('a', '1'), ...steps])))?.code;
  const nested = (success: Step[], failure: Step[] = []): Step => {
    return { type: 'transact', conditions: [], success, failure };
  };
  const many = nested(Array.from({ length: 255 }, () => reading({}, only('b'))));
  expect(codeOf(reading({ revision: revision - 1 }))).toBe(Code.Compacted);
  expect(codeOf(reading({ revision: revision + 1 }))).toBe(Code.FutureRevision);
  expect(codeOf({ ...put('c', ''), keepsValue: true } as Step)).toBe(Code.KeyNotFound);
  expect(codeOf(nested([], [put('a', '2')]))).toBe(Code.DuplicateKey);
  expect(codeOf(many, many, many, many)).toBe(Code.TooManySteps);
  expect(codeOf(reading({ sortBy: Field.Value, after: 'b' }, only('c')))).toBe(Code.Invalid);
  expect(countOf(cluster)).toBe(2);
  expect(codeOf(nested([put('c', '1')], [put('c', '2')]))).toBe(Code.Ok);
});

test.each(['read', 'transaction'])(
  '600 contenders that each look for their predecessor in a %s share the reads of the store',
  (form) => {
    const cluster = ordered();
    const created = Array.from({ length: 600 }, (_, at) => {
      return settled(cluster, asked(transaction([put(nameOf(600 - at), '')])))!.ordered!.revision;
    });
    const scan = jest.spyOn(cluster.node(1), 'scan');
    const requests = created.map((revision) => {
      const step = reading(newestUpTo(revision - 1, 1));
      return cluster.submit(1, asked(form === 'read' ? step : transaction([step])));
    });
    cluster.settle();
    const expected = created.map((_, at) => (at === 0 ? [] : [nameOf(601 - at)]));
    expect(requests.map((request) => keysOf(cluster.results.get(request)))).toEqual(expected);
    expect(scan).toHaveBeenCalledTimes(3);
  },
);
