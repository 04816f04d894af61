// What is removed from ordered namespaces, and how fast.
import { expect, jest, test } from '@jest/globals';

import { Unpacker } from '../../../src/core/records/packing.js';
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
    expect(stored).toBeLessThan(bytes + 2 * valueBytes);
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
    cluster.run(1, asked(read({ start: 'a', end: 'a\0' }, 1)));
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
    const request = { type: 'changes', range, after: 1, waitMs: 20, previous: false } as const;
    const waiting = cluster.submit(1, asked(request));
    cluster.pass(200);
    return cluster.results.get(waiting)?.code;
  };
  cluster.run(1, asked(transaction([put('busy', '1')])));
  expect(['quiet', 'busy'].map(watch)).toEqual([Code.Ok, Code.Ok]);
  for (const value of ['2', '3']) cluster.run(1, asked(transaction([put('busy', value)])));
  cluster.run(1, asked({ type: 'compact', revision: 3 }));
  const codes = ['quiet', 'busy', 'unknown'].map(watch);
  expect(codes).toEqual([Code.Ok, Code.Compacted, Code.Compacted]);
});
