// Damaged records that only the server itself reads (D7).
import { expect, test } from '@jest/globals';

import { Code } from '../../../../src/core/common/codes.js';
import { only, type OrderedRequest } from '../../../../src/core/common/ordered.js';
import { blockRow, leaseRow, valueRow } from '../../../../src/core/ordered/rows.js';
import type { Cluster } from '../../cluster.js';
import {
  ALL,
  answerOf,
  asked,
  ordered,
  PREFIX,
  put,
  read,
  SMALL_BLOCKS,
  transaction,
} from '../namespace.js';

function damage(cluster: Cluster, row: string): void {
  cluster.node(1).store.damaged.add(PREFIX + row);
}

function alarms(cluster: Cluster): unknown[] {
  return cluster.node(1).alarms.flatMap(({ kind }) => (kind === 'repaired' ? [] : kind));
}

test('a damaged block of the history is reported', () => {
  const cluster = ordered({ ms: 2000, bytes: 1e9 });
  cluster.run(1, asked(transaction([put('a', '1')])));
  cluster.run(1, asked(transaction([put('a', '2')])));
  damage(cluster, blockRow(2));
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
  cluster.submit(1, asked({ type: 'changes', range: ALL, after: 2, waitMs: 1000, previous: true }));
  cluster.submit(1, asked(transaction([put('a', '2')])));
  damage(cluster, valueRow('a', 2));
  expect(() => cluster.settle()).not.toThrow();
  expect(alarms(cluster)).toEqual(['damaged']);
});

test.each<[string, OrderedRequest]>([
  ['read', read(only('a'), 2)],
  ['watch', { type: 'changes', range: ALL, after: 2, waitMs: 1000, previous: false }],
])('a %s waits for a block that the store has lost, and gives the right answer', (_, request) => {
  const cluster = ordered(SMALL_BLOCKS);
  // Each large value begins a block.
  for (const text of 'xyz') cluster.run(1, asked(transaction([put('a', text.repeat(2000))])));
  cluster.node(1).store.remove(0, PREFIX + blockRow(3));
  const { code, ordered: answer } = answerOf(cluster, 1, asked(request))!;
  expect(code).toBe(Code.Ok);
  const parts = [...answer!.results, ...answer!.changes];
  const texts = parts.map(({ versions }) => String.fromCharCode(versions[0]!.value![0]!));
  expect(texts.join('')).toMatch(request.type === 'changes' ? /^yz?$/ : /^x$/);
  expect(alarms(cluster)).toEqual(['damaged']);
});

test('a watch from the store waits for the repair of a previous version', () => {
  const cluster = ordered();
  cluster.run(1, asked(transaction([put('a', 'x'.repeat(2000))])));
  cluster.run(1, asked(transaction([put('a', '2')])));
  damage(cluster, valueRow('a', 2));
  const watch = asked({ type: 'changes', range: ALL, after: 2, waitMs: 1000, previous: true });
  const request = cluster.submit(1, watch);
  cluster.pass(6000);
  expect(alarms(cluster)).toEqual(['damaged']);
  expect(cluster.results.get(request)?.code).toBe(Code.Ok);
});
