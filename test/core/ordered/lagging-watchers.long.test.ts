// Watchers whose changes are only in the store (W1).
import { expect, jest, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { isInRange, type KeyRange, only } from '../../../src/core/common/ordered.js';
import { Row } from '../../../src/core/ordered/rows.js';
import { SpaceRows } from '../../../src/core/ordered/space-rows.js';
import { Cohort } from '../../../src/core/watches/cohort.js';
import type { Cluster } from '../cluster.js';
import { ALL, asked, ordered, put, transaction } from './namespace.js';

const KEYS = 50;

function keysAt(revision: number): string[] {
  return [`a${revision % KEYS}`, `b${revision % 7}`];
}

/** Each transaction has 4 KB, so a block has about eight. */
function written(newest: number): Cluster {
  const cluster = ordered();
  for (let revision = 2; revision <= newest; revision += 1) {
    const steps = keysAt(revision).map((key) => put(key, 'x'.repeat(1000)));
    cluster.run(1, asked(transaction(steps)));
  }
  return cluster;
}

function watch(cluster: Cluster, range: KeyRange, after: number): number {
  return cluster.submit(1, asked({ type: 'changes', range, after, waitMs: 100, previous: false }));
}

test('watchers at different positions share the reads, and each gets exactly its changes', () => {
  const newest = 300;
  const cluster = written(newest);
  const scans = jest.spyOn(cluster.node(1), 'scan');
  const watchers = Array.from({ length: 200 }, (_, at) => {
    const range = at % 20 === 0 ? ALL : only(`a${at % KEYS}`);
    const start = 1 + ((at * 37 + 150) % newest);
    return { range, start, after: start, seen: [] as string[] };
  });
  for (let round = 0; round < 10; round += 1) {
    const behind = watchers.filter(({ after }) => after < newest);
    const requests = behind.map(({ range, after }) => watch(cluster, range, after));
    cluster.settle();
    cluster.pass(200);
    for (const [at, watcher] of behind.entries()) {
      const { revision, changes } = cluster.results.get(requests[at]!)!.ordered!;
      watcher.after = revision;
      for (const change of changes) {
        watcher.seen.push(`${change.revision} ${change.versions.map(({ key }) => key).join()}`);
      }
    }
  }
  for (const { range, start, seen } of watchers) {
    const wanted = Array.from({ length: newest - start }, (_, at) => {
      const keys = keysAt(start + at + 1).filter((key) => isInRange(key, range));
      return keys.length === 0 ? [] : [`${start + at + 1} ${keys.join()}`];
    });
    expect(seen).toEqual(wanted.flat());
  }
  // A read for each watcher takes more than 1,000.
  expect(scans.mock.calls.length).toBeLessThan(100);
});

test('only the large values that a watcher gets are read, also between its ranges', () => {
  const cluster = ordered();
  for (const key of 'abcdabcd') cluster.run(1, asked(transaction([put(key, 'x'.repeat(100_000))])));
  const reads = jest.spyOn(SpaceRows.prototype, 'committed');
  const within = [only('a'), only('d')];
  const request = { type: 'changes', range: ALL, within, after: 1, waitMs: 0 } as const;
  const id = cluster.submit(1, asked({ ...request, previous: false }));
  cluster.settle();
  const { changes } = cluster.results.get(id)!.ordered!;
  const got = changes.flatMap(({ versions }) => versions).map((one) => one.key + one.value!.length);
  expect(got).toEqual(['a100000', 'd100000', 'a100000', 'd100000']);
  expect(reads.mock.calls.filter(([, name]) => name.startsWith(Row.value))).toHaveLength(4);
  reads.mockRestore();
});

test('replaced values that an answer has no room for are not read', () => {
  const cluster = ordered();
  const keys = Array.from('abcdefgh');
  for (const key of keys) cluster.run(1, asked(transaction([put(key, 'x'.repeat(1_100_000))])));
  cluster.run(
    1,
    asked({
      type: 'transact',
      conditions: [],
      success: keys.map((key) => put(key, 'y')),
      failure: [],
      isBare: true,
    }),
  );
  const reads = jest.spyOn(SpaceRows.prototype, 'committed');
  const request = { type: 'changes', range: ALL, after: 9, waitMs: 0, previous: true } as const;
  const id = cluster.submit(1, asked(request));
  cluster.settle();
  const { previous } = cluster.results.get(id)!.ordered!.changes[0]!;
  expect(previous!.map(({ key, value }) => (value ? key : '-')).join('')).toBe('ab------');
  expect(reads.mock.calls.filter(([, name]) => name.startsWith(Row.value))).toHaveLength(3);
  reads.mockRestore();
});

test('a watcher that waits for the read of another one gets progress', () => {
  const cluster = written(20);
  jest.spyOn(cluster.node(1), 'scan').mockImplementation(() => undefined);
  const [first, second] = [watch(cluster, ALL, 10), watch(cluster, ALL, 5)];
  cluster.pass(1000);
  expect(cluster.results.has(first)).toBe(false);
  expect(cluster.results.get(second)?.ordered).toMatchObject({ revision: 5, changes: [] });
});

test('a slow read ends in time for its watchers, so that they keep what it has found', () => {
  const cluster = written(600);
  const node = cluster.node(1);
  const scan = node.scan.bind(node);
  const held: Parameters<typeof scan>[] = [];
  jest.spyOn(node, 'scan').mockImplementation((...call) => void held.push(call));
  const requests = [watch(cluster, only('a2'), 0), watch(cluster, only('a3'), 0)];
  // Each page takes 100 ms, and the whole history about 2 s.
  for (let page = 0; page < 10; page += 1) {
    cluster.pass(100);
    for (const call of held.splice(0)) scan(...call);
  }
  const found = requests.map((one) => cluster.results.get(one)?.ordered?.changes[0]?.revision);
  expect(found).toEqual([2, 3]);
});

test('a compaction during the read refuses only the watchers before it', () => {
  const cluster = written(20);
  const node = cluster.node(1);
  const scans = jest.spyOn(node, 'scan').mockImplementation(() => undefined);
  const [early, late] = [watch(cluster, ALL, 2), watch(cluster, ALL, 18)];
  cluster.run(1, asked({ type: 'compact', revision: 15 }));
  const held = scans.mock.calls.slice();
  scans.mockRestore();
  for (const call of held) node.scan(...call);
  cluster.settle();
  expect(cluster.results.get(early)?.code).toBe(Code.Compacted);
  const { changes } = cluster.results.get(late)!.ordered!;
  expect(changes.map(({ revision }) => revision)).toEqual([19, 20]);
});

test('a cohort is full sooner if more watchers get each change', () => {
  const numbers = { created: 1, modified: 1, writes: 1, lease: 0 };
  const versions = [{ key: 'a', value: new Uint8Array(1023), ...numbers }];
  const lengths = [1, 1023].map((watchers) => {
    const cohort = new Cohort(0);
    for (let at = 0; at < watchers; at += 1) cohort.join({ range: ALL, after: 0 });
    while (!cohort.isFull) cohort.add({ revision: cohort.upTo + 1, versions });
    return cohort.upTo;
  });
  expect(lengths).toEqual([1536, 3]);
});
