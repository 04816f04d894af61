// Damaged records that only the server itself reads (D7).
import { expect, test } from '@jest/globals';

import { blockRow, leaseRow, valueRow } from '../../../src/core/ordered/rows.js';
import type { Cluster } from '../cluster.js';
import { ALL, asked, ordered, PREFIX, put, transaction } from './namespace.js';

function damage(cluster: Cluster, row: string): void {
  cluster.node(1).store.damaged.add(PREFIX + row);
}

function alarms(cluster: Cluster): unknown[] {
  return cluster.node(1).alarms.map(({ kind }) => kind);
}

test('a damaged block of the history is reported', () => {
  const cluster = ordered({ ms: 2000, bytes: 1e9 });
  cluster.run(1, asked(transaction([put('a', '1')])));
  cluster.run(1, asked(transaction([put('a', '2')])));
  damage(cluster, blockRow(1));
  expect(() => cluster.pass(10_000)).not.toThrow();
  expect(alarms(cluster)).toEqual(['damaged']);
});

test('a damaged lease is reported', () => {
  const cluster = ordered();
  cluster.run(1, asked({ type: 'grant', lease: 7, ttlMs: 1000 }));
  damage(cluster, leaseRow(7));
  expect(() => cluster.pass(2000)).not.toThrow();
  expect(alarms(cluster)).toEqual(['damaged']);
});

test('a damaged version that a write replaces, and a watch wants, is reported', () => {
  const cluster = ordered();
  cluster.run(1, asked(transaction([put('a', 'x'.repeat(2000))])));
  cluster.submit(1, asked({ type: 'changes', range: ALL, after: 1, waitMs: 1000, previous: true }));
  cluster.submit(1, asked(transaction([put('a', '2')])));
  damage(cluster, valueRow('a', 1));
  expect(() => cluster.settle()).not.toThrow();
  expect(alarms(cluster)).toEqual(['damaged']);
});
