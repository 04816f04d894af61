import { expect, test } from '@jest/globals';

import { divideMemory } from '../../../src/core/common/cache-budget.js';
import { Code } from '../../../src/core/common/codes.js';
import type { Operation } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { only } from '../../../src/core/common/ordered.js';
import { Cluster } from '../cluster.js';
import { ALL, answerOf, asked, ordered, put, read, transaction } from '../ordered/namespace.js';
import { rowOf, viewOf } from '../views.js';

const MIB = 2 ** 20;
const LIMIT_BYTES = 30_000;
const KEYS = Array.from({ length: 40 }, (_, at) => `key ${at}`);

test('the shares of the caches add up to the memory of the server', () => {
  const shares = [64, 1000, 8192].map((memory) => divideMemory(memory * MIB));
  expect(shares.map((parts) => Object.values(parts).map((bytes) => bytes / MIB))).toEqual([
    [36, 4, 8, 16],
    [593, 32, 125, 250],
    [6880, 32, 1024, 256],
  ]);
});

/** Uses each kind of cache. Returns the answers, and the memory of all caches after each kind. */
function useCaches(cacheBytes: number) {
  const cluster = new Cluster([1, 2, 3], {}, cacheBytes);
  cluster.adopt(ordered().node(1).machine.view);
  cluster.pass(2000);
  const { caches, view } = cluster.node(1).machine;
  const ask = (operation: Operation) => {
    const { code, records, ordered: answer } = answerOf(cluster, 1, operation)!;
    expect(code).toBe(Code.Ok);
    expect(caches.bytes).toBeLessThanOrEqual(cacheBytes);
    const versions = [...(answer?.results ?? []), ...(answer?.changes ?? [])].flatMap(
      (part) => part.versions,
    );
    return [...records, ...versions].map(({ key, value }) => `${key} ${value?.[0]}`);
  };
  const hashed = (parts: Partial<Operation>): Operation => Object.assign(cluster.get(''), parts);
  // The numbers of these requests differ from those of `asked`, which has the same client.
  let number = 1000;
  const write = (letter: string): void => {
    const value = letter.repeat(300);
    ask(asked(transaction(KEYS.map((key) => put(key, value)))));
    for (const key of KEYS) cluster.run(1, cluster.set(key, value, (number += 1)));
  };
  const waits = { range: ALL, waitMs: 10, previous: false };
  const follow = (after: number, epoch: number): Operation => {
    const request = { type: 'follow', ...waits, after, epoch, log: 0, server: 0 } as const;
    return hashed({ kind: OperationKind.Follow, ordered: request });
  };
  write('a');
  const start = cluster.run(1, follow(0, 0))!.ordered!.revision;
  const uses = [
    () => {
      ask(asked({ type: 'changes', ...waits, after: 2 }));
      ask(follow(start, view.epoch));
      write('b');
      return ask(follow(start, view.epoch));
    },
    () => ask(asked(read())),
    () =>
      KEYS.flatMap((key) => ask(asked({ type: 'changes', ...waits, range: only(key), after: 2 }))),
    // Last, because former versions are dropped after a few ticks.
    () => ask(asked(read(ALL, 2))),
    () => ask(asked({ type: 'changes', ...waits, after: 2, previous: true })),
  ].map((use) => ({ answer: use(), bytes: caches.bytes }));
  return {
    cluster,
    answers: uses.map(({ answer }) => answer),
    bytes: uses.map(({ bytes }) => bytes),
  };
}

test('all caches of a server together stay within one budget, with the same answers', () => {
  const ample = useCaches(1000 * MIB);
  expect(ample.answers.map(({ length }) => length)).toEqual(ample.answers.map(() => KEYS.length));
  // Each kind of cache is charged, and together they need several times the limit.
  expect(ample.bytes.filter((bytes, at) => bytes <= (ample.bytes[at - 1] ?? 0))).toEqual([]);
  expect(ample.bytes.at(-1)).toBeGreaterThan(3 * LIMIT_BYTES);
  expect(useCaches(LIMIT_BYTES).answers).toEqual(ample.answers);
});

test('a primary frees its caches when its role ends', () => {
  const { cluster } = useCaches(1000 * MIB);
  const { caches, view } = cluster.node(1).machine;
  cluster.adopt({ ...viewOf(3, rowOf(3, [2, 3, 1]), [1, 2, 3]), namespaces: view.namespaces });
  cluster.pass(100);
  // Every replica keeps the counts of ordered keys, which are one segment here.
  expect(caches.bytes).toBe(400);
});
