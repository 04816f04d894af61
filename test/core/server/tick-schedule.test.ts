// A server does not rest while a late tick would delay something.
import { expect, test } from '@jest/globals';

import { type Cluster, threeServers } from '../cluster.js';
import { ALL, asked, ordered, put, transaction } from '../ordered/namespace.js';
import { rowOf, viewOf } from '../views.js';

function restsAfter(cluster: Cluster, ms: number): boolean {
  cluster.pass(ms);
  return cluster.node(1).machine.ticks.isResting;
}

test('an operation ends a rest at once, and prevents the next one until it is answered', () => {
  const cluster = threeServers();
  const { ticks } = cluster.node(1).machine;
  expect(restsAfter(cluster, 1000)).toBe(true);
  cluster.lost = ({ message }) => message.type === 'prepare';
  cluster.submit(1, cluster.set('a', '1'));
  expect(ticks.dueMs).toBeLessThanOrEqual(cluster.now + 50);
  expect(restsAfter(cluster, 2000)).toBe(false);
  cluster.lost = () => false;
  expect(restsAfter(cluster, 4000)).toBe(true);
});

test('a lease prevents a rest, but an ordered namespace with a watch does not', () => {
  const cluster = ordered();
  const watch = { type: 'changes', range: ALL, after: 1, waitMs: 4000, previous: false } as const;
  const request = cluster.submit(1, asked(watch));
  expect(restsAfter(cluster, 1500)).toBe(true);
  expect(cluster.results.has(request)).toBe(false);
  cluster.run(1, asked({ type: 'grant', lease: 7, ttlMs: 2000 }));
  expect(restsAfter(cluster, 1900)).toBe(false);
  expect(restsAfter(cluster, 2500)).toBe(true);
});

test('a rest ends before a value expires', () => {
  const cluster = threeServers();
  cluster.run(1, Object.assign(cluster.set('a', '1'), { ttlMs: 3000 }));
  expect(restsAfter(cluster, 2000)).toBe(true);
  expect(restsAfter(cluster, 800)).toBe(false);
});

test('a watch ends the rest of the scrubs only if it reads the store (D7)', () => {
  const cluster = ordered();
  const { revision } = cluster.run(1, asked(transaction([put('a', '1')])))!.ordered!;
  // A new primary has no changes in memory.
  const { namespaces } = cluster.node(1).machine.view;
  cluster.adopt({ ...viewOf(3, rowOf(3, [2, 3, 1]), [1, 2, 3]), namespaces });
  cluster.pass(3000);
  const { scrub } = cluster.node(2).machine.integrity;
  const usesOfWatch = (after: number): number => {
    const { uses } = scrub;
    cluster.submit(2, asked({ type: 'changes', range: ALL, after, waitMs: 0, previous: false }));
    cluster.settle();
    return scrub.uses - uses;
  };
  expect(usesOfWatch(revision)).toBe(0);
  expect(usesOfWatch(revision - 1)).toBeGreaterThan(0);
});
