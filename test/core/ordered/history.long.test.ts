// What is removed from ordered namespaces, and how fast.
import { expect, jest, test } from '@jest/globals';

import { BLOCK_BYTES } from '../../../src/core/records/history-block.js';
import { Unpacker } from '../../../src/core/records/packing.js';
import { only } from '../../../src/core/common/ordered.js';
import { Code } from '../../../src/core/common/codes.js';
import type { Cluster } from '../cluster.js';
import {
  ALL,
  answerOf,
  asked,
  keysOf,
  ordered,
  PREFIX,
  put,
  read,
  stateOf,
  transaction,
} from './namespace.js';

function deleteNamespace(cluster: Cluster): void {
  const { view } = cluster.node(1).machine;
  const namespaces = new Map(
    Array.from(view.namespaces, ([number, one]) => [number, { ...one, deleted: true }]),
  );
  cluster.adopt({ ...view, epoch: view.epoch + 1, namespaces });
}

function left(cluster: Cluster): number {
  return cluster.node(1).store.page(0, PREFIX, 1e6).records.length;
}

test('the records of a deleted ordered namespace are removed', () => {
  const cluster = ordered();
  for (let at = 0; at < 20; at += 1) cluster.run(1, asked(transaction([put(`k${at}`, 'v')])));
  answerOf(cluster, 1, asked({ type: 'grant', lease: 7, ttlMs: 60_000 }));
  expect(left(cluster)).toBe(23);
  deleteNamespace(cluster);
  cluster.pass(60_000);
  expect(left(cluster)).toBe(0);
});

test('the sweep of a deleted ordered namespace comes to an end', () => {
  const cluster = ordered();
  for (let round = 0; round < 3; round += 1) {
    const steps = Array.from({ length: 250 }, (_, at) => put(`${round}-${at}`, 'v'));
    cluster.run(1, asked(transaction(steps)));
  }
  deleteNamespace(cluster);
  cluster.pass(10_000);
  const node = cluster.node(1);
  let scans = 0;
  const scan = node.scan.bind(node);
  node.scan = (...parts) => {
    scans += 1;
    scan(...parts);
  };
  cluster.pass(1000);
  expect(scans).toBe(0);
});

/** `REST_TICK_MS` of `src/server/driver.ts`. */
const TICK_MS = 50;
/** In each tick: more than are removed at once when nothing is written. */
const WRITES = 700;

test('the history keeps to its limits while there are many writes', () => {
  const cluster = ordered({ ms: 100, bytes: 1e9 });
  const kept = (): number => {
    const { revision, trimmed } = stateOf(cluster);
    return revision - trimmed;
  };
  const write = (seconds: number): void => {
    for (let tick = 0; tick < (seconds * 1000) / TICK_MS; tick += 1) {
      for (let at = 0; at < WRITES; at += 1) cluster.submit(1, asked(transaction([put('a', '1')])));
      cluster.settle();
      cluster.now += TICK_MS;
      for (const node of cluster.nodes.values()) node.machine.tick(cluster.now, node);
      cluster.settle();
    }
  };
  write(1.5);
  const before = kept();
  write(1);
  expect(kept()).toBeLessThan(2 * before);
});

test.each([500, 5000])('a history of values of %i bytes keeps to its size', (valueBytes) => {
  const bytes = 100_000;
  const cluster = ordered({ ms: 1e12, bytes });
  cluster.run(1, asked(transaction([put('first', '1')])));
  for (let at = 0; at < 300; at += 1) {
    cluster.submit(1, asked(transaction([put('a', 'x'.repeat(valueBytes))])));
  }
  cluster.pass(1200);
  for (const { store } of cluster.nodes.values()) {
    const { records } = store.page(0, PREFIX, Infinity);
    const stored = records.reduce((sum, { value }) => sum + value.length, 0);
    expect(stored).toBeGreaterThan(bytes / 2);
    expect(stored).toBeLessThan(bytes + 2 * valueBytes + BLOCK_BYTES);
  }
  const { compacted } = stateOf(cluster);
  expect(keysOf(cluster.run(1, asked(read(ALL, compacted))))).toEqual(['a', 'first']);
  expect(cluster.run(1, asked(read(ALL, compacted - 1)))?.code).toBe(Code.Compacted);
});

test('reads that follow each other decode a former transaction once, until they pause', () => {
  const cluster = ordered();
  for (const value of ['1', '2']) cluster.run(1, asked(transaction([put('a', value)])));
  const decoded = jest.spyOn(Unpacker.prototype, 'text');
  const counts = [50, 50, 2000, 0].map((pauseMs) => {
    decoded.mockClear();
    cluster.run(1, asked(read({ start: 'a', end: 'a\0' }, 2)));
    const { length } = decoded.mock.calls;
    cluster.pass(pauseMs);
    return length;
  });
  decoded.mockRestore();
  expect(counts).toEqual([1, 0, 0, 1]);
});

test('a watcher is refused only if the removed transactions may have changed its keys', () => {
  const cluster = ordered();
  const watch = (start: string): Code | undefined => {
    const range = { start, end: `${start}\0` };
    const request = { type: 'changes', range, after: 2, waitMs: 20, previous: false } as const;
    const waiting = cluster.submit(1, asked(request));
    cluster.pass(200);
    return cluster.results.get(waiting)?.code;
  };
  cluster.run(1, asked(transaction([put('busy', '1')])));
  expect(['quiet', 'busy'].map(watch)).toEqual([Code.Ok, Code.Ok]);
  for (const value of ['2', '3']) cluster.run(1, asked(transaction([put('busy', value)])));
  cluster.run(1, asked({ type: 'compact', revision: 4 }));
  const codes = ['quiet', 'busy', 'unknown'].map(watch);
  expect(codes).toEqual([Code.Ok, Code.Compacted, Code.Compacted]);
});

function changesAfter(cluster: Cluster, after: number) {
  const request = { type: 'changes', range: ALL, after, waitMs: 20, previous: true } as const;
  return answerOf(cluster, 1, asked(request))!;
}

test.each(['compaction', 'age'])('a watch starts at the revision that %s has left', (cause) => {
  const cluster = ordered({ ms: cause === 'age' ? 100 : 1e12, bytes: 1e12 });
  const large = 'x'.repeat(2000);
  cluster.run(1, asked(transaction([put('a', large), put('b', large)])));
  const gone = { type: 'delete', range: only('b') } as const;
  cluster.run(1, asked(transaction([put('a', `${large}!`), gone, put('c', '1')])));
  if (cause === 'compaction') cluster.run(1, asked({ type: 'compact', revision: 3 }));
  cluster.pass(12_000);
  expect(stateOf(cluster)).toMatchObject({ compacted: 3, trimmed: 3 });
  expect(changesAfter(cluster, 1)).toMatchObject({ code: Code.Compacted, version: 3 });
  const [change] = changesAfter(cluster, 2).ordered!.changes;
  const sizes = change!.versions.map(({ key, value }) => `${key} ${value?.length}`);
  expect(sizes).toEqual(['a 2001', 'b undefined', 'c 1']);
  expect(change!.previous).toMatchObject(['a', 'b'].map((key) => ({ key, value: null })));
  // Two keys, one large value, the state, and the kept block.
  expect(left(cluster)).toBe(5);
});

test('a watch from the future waits for its revision, and hides nothing from others', () => {
  const cluster = ordered();
  expect(changesAfter(cluster, 9).ordered).toMatchObject({ revision: 1, changes: [] });
  const waiting = [3, 0].map((after) =>
    cluster.submit(1, asked({ type: 'changes', range: ALL, after, waitMs: 900, previous: false })),
  );
  for (const value of '1234') cluster.run(1, asked(transaction([put('a', value)])));
  const changes = waiting.map((one) => cluster.results.get(one)?.ordered?.changes);
  expect(changes).toMatchObject([[{ revision: 4 }], [{ revision: 2 }]]);
  expect(cluster.run(1, asked(read(ALL, 6)))).toMatchObject({
    code: Code.FutureRevision,
    version: 5,
  });
});

test('a large compaction proceeds in bounded entries, between which requests are served', () => {
  const cluster = ordered();
  const steps = Array.from({ length: 100 }, (_, at) => put(`k${at}`, 'x'.repeat(1000)));
  for (let at = 0; at < 40; at += 1) cluster.run(1, asked(transaction(steps)));
  cluster.run(1, asked({ type: 'compact', revision: 41 }));
  const trimmed = new Set<number>();
  for (let turn = 0; turn < 1000 && !trimmed.has(41); turn += 1) {
    cluster.pass(1);
    trimmed.add(stateOf(cluster).trimmed);
    expect(cluster.run(1, asked(transaction([put('a', '1')])))?.code).toBe(Code.Ok);
  }
  // The 40 transactions have 8 MB.
  expect([trimmed.has(41), trimmed.size > 6]).toEqual([true, true]);
});
