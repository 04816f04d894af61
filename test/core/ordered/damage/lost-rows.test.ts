// A row of which every copy is damaged stops nothing but its own key or lease (D7).
import { expect, test } from '@jest/globals';

import { stepOf } from '../../../../src/client/ordered/ordered-store.js';
import { Code } from '../../../../src/core/common/codes.js';
import {
  only,
  type OrderedRequest,
  RAISE,
  type Step,
} from '../../../../src/core/common/ordered.js';
import {
  backupRow,
  blockRow,
  heldRow,
  leaseRow,
  Row,
  spareRow,
  valueRow,
} from '../../../../src/core/ordered/rows.js';
import { DamagedBucket, damageMark } from '../../../../src/core/protocol/outbox.js';
import type { Cluster } from '../../cluster.js';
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

function afterLoss(requests: OrderedRequest[], rows: string[], historyMs = 1e12): Cluster {
  const cluster = ordered({ ...SMALL_BLOCKS, ms: historyMs });
  for (const request of requests) {
    cluster.run(1, asked(request));
    cluster.settle();
  }
  return loseRows(cluster, rows);
}

function rowsOf(cluster: Cluster, kind: string): string[] {
  const names = Array.from(cluster.node(2).store.buckets.get(0)!.keys());
  return names.filter((name) => name.startsWith(PREFIX + kind.slice(0, 3)));
}

test.each<[Step, string[]]>([
  [{ ...put('a', 'new'), countOnly: true } as Step, ['a', 'b']],
  [{ type: 'delete', range: only('a'), countOnly: true }, ['b']],
])('a step that need not return a lost key heals it: %j', (step, keys) => {
  const cluster = afterLoss([transaction([put('a', '1'), put('b', '1')])], ['a']);
  expect(ask(cluster, read())?.detail).toMatch('key "a" of namespace ordered is damaged');
  const returning = { ...step, countOnly: false } as Step;
  expect(ask(cluster, transaction([returning]))?.code).toBe(Code.Damaged);
  expect(ask(cluster, transaction([step]))?.code).toBe(Code.Ok);
  expect(keysOf(ask(cluster, read()))).toEqual(keys);
});

test.each(['a', valueRow('a', 2)])(
  'the library writes with a ttl or in a setr without %j',
  (row) => {
    for (const write of [{ value: Uint8Array.of(1), ttlMs: 1e6 }, { value: null }]) {
      const cluster = afterLoss([transaction([put('a', LARGE)])], [row]);
      const request = { ...transaction([stepOf({ key: 'a', ...write })]), isBare: true };
      expect(ask(cluster, request)?.code).toBe(Code.Ok);
      expect(ask(cluster, read())?.ordered?.results[0]?.count).toBe(write.value === null ? 0 : 1);
    }
  },
);

test.each(['a', valueRow('a', 2), heldRow(7, 'a')])('a lease ends without row %j', (row) => {
  const grant = { type: 'grant', lease: 7, ttlMs: 3000 } as const;
  const cluster = afterLoss([grant, transaction([put('a', LARGE, 7), put('b', '', 7)])], [row]);
  cluster.pass(8000);
  expect(ask(cluster, read())).toMatchObject({ code: Code.Ok, version: 3 });
  expect([...rowsOf(cluster, leaseRow(7)), ...rowsOf(cluster, heldRow(7, ''))]).toEqual([]);
});

test('a lost lease keeps its keys until it is revoked, and other leases end', () => {
  const grants = [7, 8].map((lease) => ({ type: 'grant', lease, ttlMs: 3000 }) as const);
  const puts = transaction([put('a', '', 7), put('b', '', 7), put('c', '', 8)]);
  const cluster = afterLoss([...grants, puts], [leaseRow(7)]);
  cluster.pass(8000);
  expect(keysOf(ask(cluster, read()))).toEqual(['a', 'b']);
  expect(ask(cluster, { type: 'renew', leases: [7] })?.detail).toMatch('lease 7 of namespace');
  ask(cluster, { type: 'grant', lease: 9, ttlMs: 60_000 });
  const { leases } = ask(cluster, { type: 'renew', leases: [7, 9] })!.ordered!;
  expect(leases).toMatchObject([{ lease: 9 }]);
  expect(ask(cluster, transaction([put('a', 'without the lease')]))?.code).toBe(Code.Ok);
  expect(ask(cluster, { type: 'revoke', lease: 7 })?.code).toBe(Code.Ok);
  expect(keysOf(ask(cluster, read()))).toEqual(['a']);
});

// Each large value begins a block.
const THREE_BLOCKS = Array.from('abc').flatMap((key) => [
  transaction([put(key, LARGE)]),
  transaction([put('small', key)]),
]);

test.each([2, 4, 6])('the history is trimmed beyond a lost block %i', (first) => {
  const cluster = afterLoss(THREE_BLOCKS, [blockRow(first)], 5000);
  expect(ask(cluster, transaction([put('d', '')]))?.code).toBe(Code.Ok);
  cluster.pass(20_000);
  expect(keysOf(ask(cluster, read()))).toEqual(['a', 'b', 'c', 'd', 'small']);
  expect(rowsOf(cluster, blockRow(2))).toHaveLength(1);
  expect(cluster.node(2).machine.repair.damaged).toEqual([]);
});

test('a lost block does not shorten the history', () => {
  const cluster = afterLoss(THREE_BLOCKS, [blockRow(2)]);
  cluster.pass(5000);
  expect(cluster.node(2).machine.repair.damaged).toEqual([0]);
  expect(rowsOf(cluster, blockRow(2))).toHaveLength(3);
});

test('without its newest block, a namespace repeats no revision, and watchers read again', () => {
  const cluster = afterLoss(THREE_BLOCKS, [blockRow(6)]);
  expect(ask(cluster, transaction([put('d', '')]))?.ordered?.revision).toBeGreaterThan(8);
  const watch = { type: 'changes', range: ALL, after: 6, waitMs: 0, previous: false } as const;
  expect(ask(cluster, watch)?.code).toBe(Code.Compacted);
});

function damageOf(cluster: Cluster): string[] {
  return Array.from(cluster.nodes.values()).flatMap(({ store }) => Array.from(store.damaged));
}

test('without its state, a namespace keeps its revisions and its history', () => {
  const cluster = afterLoss([...THREE_BLOCKS, { type: 'compact', revision: 4 }], [Row.state]);
  expect(damageOf(cluster)).toEqual([]);
  expect(ask(cluster, transaction([put('d', '')]))?.ordered?.revision).toBe(8);
  expect(keysOf(ask(cluster, read(ALL, 4)))).toEqual(['a', 'b', 'small']);
  expect(ask(cluster, read(ALL, 3))?.code).toBe(Code.Compacted);
});

test('without its state and its newest block, a namespace repeats no revision', () => {
  const cluster = afterLoss(THREE_BLOCKS, [Row.state, blockRow(6)]);
  expect(ask(cluster, transaction([put('d', '')]))?.ordered?.revision).toBeGreaterThan(8);
});

test('without the row of a large delete, its keys do not return', () => {
  const fills = Array.from('abcde', (start) => {
    return transaction(Array.from({ length: 250 }, (_, at) => put(`${start}${at}`, '')));
  });
  const removal = transaction([{ type: 'delete', range: ALL, countOnly: true }]);
  const release = holdSweeps();
  let cluster: Cluster;
  try {
    cluster = afterLoss([...fills, removal, transaction([put('new', '')])], [Row.sweep], 1);
    expect(cluster.node(2).store.get(0, `${PREFIX}e249`)).toBeDefined();
    expect(keysOf(ask(cluster, read()))).toEqual(['new']);
  } finally {
    release();
  }
  cluster.pass(2000);
  expect(cluster.node(2).store.get(0, `${PREFIX}e249`)).toBeUndefined();
  expect(damageOf(cluster)).toEqual([]);
});

test('without its row, a restore stays closed to clients, and can be finished', () => {
  const part = { type: 'restore', ...RAISE, backup: 1 } as const;
  const cluster = afterLoss([{ ...part, isLast: false }], [Row.restore]);
  expect(ask(cluster, read())?.detail).toMatch('being restored');
  expect(ask(cluster, part)?.ordered?.succeeded).toBe(true);
  expect(ask(cluster, read())?.code).toBe(Code.Ok);
  expect(rowsOf(cluster, spareRow(Row.restore))).toEqual([]);
});

test.each(
  [[Row.restore, spareRow(Row.restore)], [backupRow(1)], [leaseRow(7)], ['a']].map((rows) => ({
    rows,
  })),
)('a restore is finished without $rows, but not by another backup', ({ rows }) => {
  const key = { key: 'a', value: Uint8Array.of(1), created: 2, modified: 2, writes: 1, lease: 7 };
  const leases = [{ lease: 7, ttlMs: 1e9, owner: '', endsWithKeys: false }];
  const first = {
    type: 'restore',
    backup: 1,
    oldest: 5,
    keys: [key],
    changes: [],
    leases,
    isLast: false,
  } as const;
  const cluster = afterLoss([first], rows);
  expect(ask(cluster, read())?.detail).toMatch('being restored');
  expect(ask(cluster, { ...first, backup: 2 })?.detail).toMatch('another backup');
  const keys = [key, { ...key, key: 'b' }];
  expect(ask(cluster, { ...first, keys })?.code).toBe(Code.Ok);
  expect(ask(cluster, { ...first, keys: [], leases: [], isLast: true })?.code).toBe(Code.Ok);
  expect(keysOf(ask(cluster, read()))).toEqual(['a', 'b']);
  expect(ask(cluster, { type: 'revoke', lease: 7 })?.code).toBe(Code.Ok);
  expect(keysOf(ask(cluster, read()))).toEqual([]);
  expect(damageOf(cluster)).toEqual([]);
});

const STATES = [Row.state, spareRow(Row.state)];

test('without its state and the spare, a namespace repeats no revision of a restore', () => {
  const restore = { type: 'restore', ...RAISE, backup: 1, oldest: 1e12 } as const;
  const cluster = ordered({ ...SMALL_BLOCKS, ms: 1e12 });
  // A server refuses a revision that is ahead of its clock.
  cluster.suspend(Date.UTC(2027, 0));
  cluster.pass(1000);
  for (const request of [restore, ...THREE_BLOCKS]) {
    cluster.run(1, asked(request));
    cluster.settle();
  }
  loseRows(cluster, STATES);
  expect(ask(cluster, transaction([put('d', '')]))?.ordered?.revision).toBeGreaterThan(1e12 + 7);
  expect(keysOf(ask(cluster, read()))).toEqual(['a', 'b', 'c', 'd', 'small']);
  expect(ask(cluster, read(ALL, 1e12 + 6))?.code).toBe(Code.Compacted);
  expect(rowsOf(cluster, Row.block)).toHaveLength(1);
  expect(damageOf(cluster)).toEqual([]);
});

test('the request that finds the state and its spare lost waits for a new one', () => {
  const cluster = afterLoss(THREE_BLOCKS, []);
  for (const { store } of cluster.nodes.values()) {
    for (const row of STATES) store.damaged.add(PREFIX + row);
  }
  const { namespaces } = cluster.node(1).machine.view;
  cluster.adopt({ ...viewOf(4, rowOf(4, [3, 1, 2]), [1, 2, 3]), namespaces });
  expect(ask(cluster, transaction([put('d', '')]), 3)?.code).toBe(Code.Ok);
});

test('a primary that has the state in memory writes both rows again, and keeps the history', () => {
  const cluster = afterLoss(THREE_BLOCKS, []);
  for (const row of STATES) {
    for (const { store } of cluster.nodes.values()) store.damaged.add(PREFIX + row);
    cluster.node(2).machine.noteDamage(new DamagedBucket(0, 'damaged', PREFIX + row));
  }
  cluster.pass(1000);
  expect(damageOf(cluster)).toEqual([]);
  expect(keysOf(ask(cluster, read(ALL, 2)))).toEqual(['a']);
});

const FIVE = transaction(Array.from('abcde', (key) => put(key, '')));
const DELETE_ALL = transaction([{ type: 'delete', range: ALL, countOnly: true }]);

test('the rows of a large delete that has ended are not needed', () => {
  const before = withSmallPages([FIVE, DELETE_ALL, transaction([put('a', '')])]);
  const cluster = loseRows(before, [Row.sweep]);
  expect(keysOf(ask(cluster, read()))).toEqual(['a']);
  expect(damageOf(cluster)).toEqual([]);
});

test('a sweep leaves a lost key that is newer than it, for a replica that returns with it', () => {
  const release = holdSweeps();
  const before = withSmallPages([FIVE, DELETE_ALL, transaction([put('b', '')])]);
  const cluster = loseRows(before, ['b', 'c']);
  const early = [2, 3].map((revision) => ask(cluster, read(only('c'), revision))?.code);
  release();
  expect(early).toEqual([Code.Damaged, Code.Ok]);
  cluster.pass(2000);
  expect(ask(cluster, read())?.detail).toMatch('key "b"');
  cluster.node(3).store.damaged.clear();
  cluster.pass(6000);
  expect(keysOf(ask(cluster, read()))).toEqual(['b']);
});

test.each<Step>([
  { type: 'clear', range: ALL },
  { type: 'delete', range: ALL, countOnly: true },
  { type: 'delete', range: { start: 'a', end: 'd' }, countOnly: true },
  { type: 'delete', range: only('b'), countOnly: true },
])('the retry of a delete counts its lost key again: %j', (step) => {
  const cluster = loseRows(withSmallPages([FIVE]), ['b']);
  const [first, again] = [1, 2].map(() => {
    const number = cluster.submit(2, asked(transaction([step]), 1e6));
    cluster.pass(1000);
    const { count, versions } = cluster.results.get(number)!.ordered!.results[0]!;
    return [count, versions.map(({ key }) => key)];
  });
  expect(again).toEqual(first);
});

test('a lost spare is written again once it is found', () => {
  const cluster = afterLoss(THREE_BLOCKS, [spareRow(Row.state)]);
  const { machine } = cluster.node(2);
  machine.noteDamage(new DamagedBucket(0, 'damaged', PREFIX + spareRow(Row.state)));
  cluster.pass(1000);
  expect(damageOf(cluster)).toEqual([]);
  expect(ask(cluster, transaction([put('d', '')]))?.ordered?.revision).toBe(8);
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
