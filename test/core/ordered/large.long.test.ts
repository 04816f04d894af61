// What requests that name large values, or many keys, cost the primary.
import { expect, jest, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { type Comparison, Field, only, Relation } from '../../../src/core/common/ordered.js';
import { ALL, answerOf, asked, ordered, put, transaction } from './namespace.js';
import type { Operation } from '../../../src/core/common/operation.js';
import type { Cluster } from '../cluster.js';

const MIB = 2 ** 20;

function modified(key: string, number: number): Comparison {
  const { Modified: field } = Field;
  return { range: only(key), field, relation: Relation.Equal, number, value: new Uint8Array(0) };
}

test('a retry gets the first answer, also if its conditions name large values', () => {
  const cluster = ordered();
  const keys = ['a', 'b', 'c', 'd'];
  for (const key of keys) cluster.run(1, asked(transaction([put(key, 'x'.repeat(MIB - 8))])));
  const conditions = keys.map((key, at) => modified(key, at + 2));
  const twice = asked(transaction([put('e', '1')], conditions));
  const first = cluster.run(1, twice);
  expect(first?.ordered).toMatchObject({ revision: 6, succeeded: true });
  expect(answerOf(cluster, 1, twice)).toEqual(first);
});

const KEYS = Array.from({ length: 40 }, (_, at) => `k${at}`);

/** Returns the MiB that the primary reads for an operation. */
function readFor(cluster: Cluster, operation: Operation): number {
  const { store } = cluster.node(1);
  const get = store.get.bind(store);
  let bytes = 0;
  // A peek copies nothing.
  store.peek = get;
  store.get = (...parts) => {
    const record = get(...parts);
    bytes += record?.value.length ?? 0;
    return record;
  };
  cluster.run(1, operation);
  return bytes / MIB;
}

test('a transaction reads little if its answer is small', () => {
  const cluster = ordered();
  const value = new Uint8Array(MIB - 8);
  for (const key of KEYS) {
    cluster.run(1, asked(transaction([{ type: 'put', key, value, lease: 0 }])));
  }
  const conditions = KEYS.map((key) => {
    const { Created: field } = Field;
    const { Greater: relation } = Relation;
    return { range: only(key), field, relation, number: 0, value: new Uint8Array(0) };
  });
  const read = { type: 'read', range: only('none') } as const;
  expect(readFor(cluster, asked(transaction([read], conditions)))).toBeLessThan(10);
});

test('a getr that is too large reads little more than it may', () => {
  const cluster = ordered();
  for (const key of KEYS) {
    cluster.run(1, Object.assign(cluster.set(key, ''), { value: new Uint8Array(MIB) }));
  }
  expect(readFor(cluster, cluster.getr(KEYS))).toBeLessThan(10);
});

test('a request for changes reads about as much as its answer can have', () => {
  const cluster = ordered();
  const watch = (after: number) =>
    asked({ type: 'changes', range: ALL, after, waitMs: 1000, previous: false });
  cluster.submit(1, watch(0));
  cluster.run(1, asked(transaction([put('a', '1')])));
  // The watcher has everything. It asks for more later.
  const value = new Uint8Array(MIB - 8);
  for (let at = 0; at < 50; at += 1) {
    const step = { type: 'put', key: `k${at}`, value, lease: 0 } as const;
    cluster.run(1, asked(transaction([step])));
  }
  const { store } = cluster.node(1);
  const get = store.get.bind(store);
  let bytes = 0;
  store.get = (...parts) => {
    const record = get(...parts);
    bytes += record?.value.length ?? 0;
    return record;
  };
  const answer = cluster.run(1, watch(1));
  expect(answer?.ordered?.changes.length).toBe(3);
  expect(bytes / MIB).toBeLessThan(10);
});

test('a transaction that reads many tiny records is refused, because no message holds them', () => {
  const cluster = ordered();
  for (const first of 'abcd') {
    const steps = Array.from({ length: 200 }, (_, at) => put(first + at, ''));
    cluster.run(1, asked(transaction(steps)));
  }
  const reads = (length: number) =>
    asked(transaction(Array.from({ length }, () => ({ type: 'read', range: ALL }))));
  expect(answerOf(cluster, 1, reads(100))?.code).toBe(Code.Ok);
  expect(answerOf(cluster, 1, reads(200))?.code).toBe(Code.TooLarge);
});

test('few reads of the store are under way at once, and those end before others begin (R1)', () => {
  const cluster = ordered();
  const steps = Array.from({ length: 200 }, (_, at) => put(String(at), 'x'));
  cluster.run(1, asked(transaction(steps)));
  const node = cluster.node(1);
  const scans = jest.spyOn(node, 'scan');
  const options = { revision: 0, limit: 200, isReverse: true, keysOnly: false, countOnly: false };
  const requests = Array.from({ length: 100 }, (_, at) => {
    const range = { type: 'read', range: ALL } as const;
    return cluster.submit(
      1,
      asked(at % 2 === 0 ? { ...range, options } : transaction([{ ...range, options }])),
    );
  });
  expect(scans.mock.calls.length).toBe(32);
  // Each read has three pages.
  for (let page = 0; page < 3; page += 1) node.finishWork();
  expect(requests.filter((request) => cluster.results.has(request))).toEqual(requests.slice(0, 32));
  cluster.settle();
  const counts = requests.map(
    (request) => cluster.results.get(request)?.ordered?.results[0]?.count,
  );
  expect(counts).toEqual(requests.map(() => 200));
});
