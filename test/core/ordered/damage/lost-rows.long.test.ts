// A row of an ordered namespace of which every copy is damaged (D7).
import { expect, test } from '@jest/globals';

import { Code } from '../../../../src/core/common/codes.js';
import type { OrderedRequest, Step } from '../../../../src/core/common/ordered.js';
import { blockRow, leaseRow, Row, valueRow } from '../../../../src/core/ordered/rows.js';
import { damageMark } from '../../../../src/core/protocol/outbox.js';
import { FIRST_ORDERED } from '../../../../src/core/view/namespace.js';
import { type Cluster, Node, text } from '../../cluster.js';
import { rowOf, viewOf } from '../../views.js';
import {
  ALL,
  asked,
  holdSweeps,
  keysOf,
  loseRows,
  ordered,
  PREFIX,
  put,
  read,
  SMALL_BLOCKS,
  transaction,
  withSmallPages,
} from '../namespace.js';

const LARGE = 'x'.repeat(2000);

function ask(cluster: Cluster, request: OrderedRequest, at = 2) {
  const number = cluster.submit(at, asked(request));
  cluster.pass(2000);
  return cluster.results.get(number);
}

function afterLoss(requests: OrderedRequest[], rows: string[]): Cluster {
  const cluster = ordered({ ...SMALL_BLOCKS, ms: 1e12 });
  for (const request of requests) {
    cluster.run(1, asked(request));
    cluster.settle();
  }
  return loseRows(cluster, rows);
}

/** A replica turns out to have the rows. */
function repair(cluster: Cluster): void {
  cluster.node(3).store.damaged.clear();
  cluster.pass(8000);
}

const FIVE = transaction(Array.from('abcde', (key) => put(key, '')));
const DELETE_ALL = transaction([{ type: 'delete', range: ALL, countOnly: true }]);
const NEEDED = ['a', Row.state, blockRow(2)];

test.each(NEEDED)('writes that need %j fail without an effect, until it is repaired', (row) => {
  const cluster = afterLoss([FIVE], [row]);
  const write = transaction([{ ...put('a', 'new'), countOnly: true } as Step]);
  for (const one of [read(), write, DELETE_ALL]) expect(ask(cluster, one)?.code).toBe(Code.Damaged);
  repair(cluster);
  expect(ask(cluster, write)?.ordered?.revision).toBe(3);
});

test.each(NEEDED)('without %j, other namespaces, a move and the deletion work', (row) => {
  const cluster = afterLoss([FIVE], [row]);
  const { namespaces } = cluster.node(1).machine.view;
  const servers = [1, 2, 3, 4];
  expect(cluster.run(2, cluster.set('other', 'v'))?.code).toBe(Code.Ok);
  cluster.nodes.set(4, new Node(cluster, 4, 1));
  for (const node of cluster.nodes.values()) node.forgets = true;
  cluster.adopt({ ...viewOf(4, rowOf(4, [2, 3, 1], [4, 2, 3]), servers), namespaces });
  cluster.pass(3000);
  expect(cluster.node(2).toLeaderMessages).toContainEqual(expect.objectContaining({ admit: 4 }));
  const moved = viewOf(5, rowOf(5, [4, 2, 3]), servers);
  cluster.adopt({ ...moved, namespaces });
  cluster.pass(3000);
  expect(ask(cluster, read(), 4)?.code).toBe(Code.Damaged);
  expect(text(cluster.run(4, cluster.get('other')))).toBe('v');

  const deleted = { ...namespaces.get(FIRST_ORDERED)!, deleted: true };
  cluster.adopt({ ...moved, epoch: 6, namespaces: new Map([[FIRST_ORDERED, deleted]]) });
  cluster.pass(15_000);
  expect(servers.map((one) => cluster.node(one).store.counts(0).records)).toEqual([0, 1, 1, 1]);
  expect(servers.flatMap((one) => cluster.node(one).machine.integrity.damaged)).toEqual([]);
});

test.each([
  ['a', 'a'],
  ['a', 'ab'],
  [leaseRow(7), 'ab'],
])('a lease that needs %j (keys: %s) holds up no other, and ends after a repair', (row, keys) => {
  const grants = [7, 8].map((lease) => ({ type: 'grant', lease, ttlMs: 500 * lease }) as const);
  const puts = transaction([...Array.from(keys, (key) => put(key, '', 7)), put('c', '', 8)]);
  const cluster = afterLoss([...grants, puts], [row]);
  cluster.pass(8000);
  const others = ask(cluster, read({ start: 'c', end: '' }));
  expect([others?.code, keysOf(others)]).toEqual([Code.Ok, []]);
  expect(ask(cluster, read())?.code).toBe(row === 'a' ? Code.Damaged : Code.Ok);
  expect(ask(cluster, { type: 'renew', leases: [7] })?.code).toBe(Code.Damaged);
  expect(ask(cluster, { type: 'revoke', lease: 7 })?.code).toBe(Code.Damaged);
  ask(cluster, { type: 'grant', lease: 9, ttlMs: 60_000 });
  const { leases } = ask(cluster, { type: 'renew', leases: [7, 9] })!.ordered!;
  expect(leases).toMatchObject([{ lease: 9 }]);
  repair(cluster);
  cluster.pass(4000);
  expect(ask(cluster, read())).toMatchObject({ code: Code.Ok, version: 4 });
});

test('a sweep stops at a lost key, and the next large delete fails until the repair', () => {
  const release = holdSweeps();
  const later = transaction(Array.from('vwxyz', (key) => put(key, '')));
  const cluster = loseRows(withSmallPages([FIVE, DELETE_ALL, later]), ['c']);
  release();
  expect(keysOf(ask(cluster, read())).join('')).toBe('vwxyz');
  expect(ask(cluster, DELETE_ALL)?.detail).toMatch('key "c" of namespace ordered is damaged');
  repair(cluster);
  expect(ask(cluster, DELETE_ALL)?.ordered?.results[0]?.count).toBe(5);
});

test('a lost row before the keys does not stop a read in reverse', () => {
  const puts = [LARGE, 'small'].map((value) => transaction([put('a', value)]));
  const cluster = afterLoss(puts, [valueRow('a', 2)]);
  const options = { revision: 2, limit: 9, isReverse: true, keysOnly: true, countOnly: false };
  expect(keysOf(ask(cluster, { type: 'read', range: ALL, options }))).toEqual(['a']);
});

test('a lost row after the leases does not stop their list', () => {
  const grant = { type: 'grant', lease: 7, ttlMs: 60_000 } as const;
  const cluster = afterLoss([grant], []);
  // The first row after the leases is a part of the history.
  for (const { store } of cluster.nodes.values()) store.put(0, damageMark(PREFIX + blockRow(-1)));
  const listed = ask(cluster, { type: 'leases', after: 0 });
  expect(listed).toMatchObject({ more: false, ordered: { leases: [{ lease: 7 }] } });
});
