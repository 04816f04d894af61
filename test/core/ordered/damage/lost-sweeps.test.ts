// An unfinished large delete or restore loses the rows that describe it (D7).
import { expect, test } from '@jest/globals';

import { Code } from '../../../../src/core/common/codes.js';
import { Operation } from '../../../../src/core/common/operation.js';
import { OperationKind } from '../../../../src/core/common/operation-kinds.js';
import {
  only,
  type OrderedRequest,
  PLAIN_READ,
  type Step,
} from '../../../../src/core/common/ordered.js';
import { blockRow, Row, spareRow } from '../../../../src/core/ordered/rows.js';
import type { Cluster } from '../../cluster.js';
import { rowOf, viewOf } from '../../views.js';
import {
  ALL,
  asked,
  holdSweeps,
  keysOf,
  loseRows,
  PREFIX,
  put,
  read,
  transaction,
  withSmallPages,
} from '../namespace.js';

const LARGE = 'x'.repeat(2000);
const TOMBSTONE = [Row.sweep, Row.openSweep];
const STATES = [Row.state, spareRow(Row.state)];
const OLD = { start: '', end: 'n' };
const NEW = { start: 'n', end: '' };
const deleting = (range = ALL) => transaction([{ type: 'delete', range, countOnly: true }]);
const counting = (range = ALL): OrderedRequest => {
  return { type: 'read', range, options: { ...PLAIN_READ, countOnly: true } };
};
const plain = (kind: OperationKind, key: string): Operation =>
  Operation.of({ ...asked(deleting()), kind, key: PREFIX + key, ordered: null });

/** Revision 3 deletes the keys a to e, in block 2. Each later one begins a block. */
const HISTORY: OrderedRequest[] = [
  { type: 'grant', lease: 7, ttlMs: 1e9 },
  transaction([...Array.from('abcdefgh', (key) => put(key, '')), put('i', '', 7)]),
  deleting({ start: 'a', end: 'f' }),
  ...Array.from('nopqrstuvw', (key) => transaction([put(key, LARGE)])),
];

function ask(cluster: Cluster, request: OrderedRequest | Operation, at = 2) {
  const number = cluster.submit(at, request instanceof Operation ? request : asked(request));
  cluster.pass(600);
  return cluster.results.get(number)!;
}

/** `lose` is called while the sweep is open. */
function during(requests: readonly OrderedRequest[], lose: (cluster: Cluster) => Cluster): Cluster {
  const release = holdSweeps();
  try {
    return lose(withSmallPages(requests));
  } finally {
    release();
  }
}

const inDoubt = () => during(HISTORY, (one) => loseRows(one, [...TOMBSTONE, blockRow(2)]));

function failOver(cluster: Cluster, epoch: number, replicas: number[], target = replicas): void {
  const { namespaces } = cluster.node(1).machine.view;
  const row = { ...rowOf(epoch, replicas), target };
  cluster.adopt({ ...viewOf(epoch, row, [1, 2, 3]), namespaces });
}

test.each([{ more: [] }, { more: STATES }])(
  'the history has the delete, without $more',
  ({ more }) => {
    const cluster = during(HISTORY, (one) => loseRows(one, [...TOMBSTONE, ...more]));
    expect(keysOf(ask(cluster, read(OLD)))).toEqual(Array.from('fghi'));
    expect(cluster.node(2).store.get(0, `${PREFIX}e`)).toBeUndefined();
    expect(Array.from(cluster.node(2).store.damaged)).toEqual([]);
  },
);

test('the request that finds the delete lost waits for the search', () => {
  during(HISTORY, (cluster) => {
    cluster.pass(300);
    for (const { store } of cluster.nodes.values()) {
      for (const row of TOMBSTONE) store.damaged.add(PREFIX + row);
    }
    failOver(cluster, 3, [2, 3, 1]);
    const number = cluster.submit(2, asked(read(OLD)));
    cluster.pass(2000);
    expect(keysOf(cluster.results.get(number))).toEqual(Array.from('fghi'));
    return cluster;
  });
});

test.each([
  { why: 'lost', last: [], lost: [blockRow(2)] },
  { why: 'trimmed', last: [{ type: 'compact', revision: 5 } as const], lost: [] },
])('if its block is $why, only older keys fail, also after a failover', ({ last, lost }) => {
  const cluster = during([...HISTORY, ...last], (one) => {
    one.pass(1500);
    return loseRows(one, [...TOMBSTONE, ...lost]);
  });
  failOver(cluster, 4, [3, 1, 2]);
  cluster.pass(1500);
  expect(keysOf(ask(cluster, read(NEW), 3))).toHaveLength(10);
  expect(ask(cluster, counting(NEW), 3).ordered?.results).toMatchObject([{ count: 10 }]);
  const get = Operation.of({ ...plain(OperationKind.Get, 'b'), clientSequence: 0 });
  const ttl = { type: 'timeToLive', lease: 7, withKeys: true } as const;
  const adding = transaction([{ type: 'add', key: 'b', amount: 1 }]);
  const failing = [get, read(), read(only('b')), read(ALL, 6), counting(), counting(only('b'))];
  for (const request of [...failing, ttl, adding]) {
    const { code, detail } = ask(cluster, request, 3);
    expect([code, detail]).toEqual([Code.Damaged, expect.stringMatching(/key "[bi]".*deleted/)]);
  }
});

test('writes, deletes and the end of a lease heal keys that are in doubt', () => {
  const cluster = inDoubt();
  const writes = [
    plain(OperationKind.Set, 'b'),
    plain(OperationKind.Delete, 'e'),
    asked(transaction([{ ...put('c', ''), countOnly: true } as Step])),
    asked({ type: 'revoke', lease: 7 }),
    asked(deleting({ start: 'd', end: 'n' })),
  ];
  for (const write of writes) {
    const { code, found, previous, ordered } = ask(cluster, write);
    expect(code).toBe(Code.Ok);
    expect(ask(cluster, write)).toMatchObject({ code, found, previous, ordered });
  }
  expect(keysOf(ask(cluster, read(OLD)))).toEqual(['b', 'c']);
  expect(ask(cluster, counting()).ordered?.results).toMatchObject([{ count: 12 }]);
  expect(ask(cluster, read(only('b'), 13)).code).toBe(Code.Damaged);
  const watch = { type: 'changes', range: ALL, after: 13, waitMs: 0, previous: true } as const;
  expect(ask(cluster, watch).ordered?.changes[0]?.previous).toMatchObject([{ value: null }]);
});

test.each([
  { lost: [Row.doubt], code: Code.Ok },
  { lost: STATES, code: Code.Ok },
  { lost: [Row.doubt, spareRow(Row.doubt)], code: Code.Damaged },
])('keys stay in doubt without $lost', ({ lost, code }) => {
  const cluster = inDoubt();
  for (const { store } of cluster.nodes.values()) {
    for (const row of lost) store.damaged.add(PREFIX + row);
  }
  failOver(cluster, 4, [3, 1, 2]);
  cluster.pass(1500);
  expect(ask(cluster, read(only('b')), 3).code).toBe(Code.Damaged);
  expect(ask(cluster, read(NEW), 3).code).toBe(code);
  expect(ask(cluster, transaction([put('z', '')]), 3).code).toBe(Code.Ok);
  expect(keysOf(ask(cluster, read(only('z')), 3))).toEqual(['z']);
});

test('no key comes into doubt while a replica is away that has the delete', () => {
  const cluster = during(HISTORY, (one) => {
    one.pass(300);
    for (const { store } of one.nodes.values()) {
      for (const row of [...TOMBSTONE, blockRow(2)]) store.damaged.add(PREFIX + row);
    }
    failOver(one, 3, [2, 3], [2, 3, 4]);
    one.pass(1500);
    return one;
  });
  expect(ask(cluster, read(OLD)).detail).toMatch('the last large delete');
  cluster.node(3).store.damaged.clear();
  cluster.pass(6000);
  expect(keysOf(ask(cluster, read(OLD)))).toEqual(Array.from('fghi'));
});

test.each([{ lost: STATES }, { lost: [blockRow(6)] }])(
  'a restore without $lost must start over, and stays closed',
  ({ lost }) => {
    const key = { key: 'a', value: Uint8Array.of(1), created: 6, modified: 6, writes: 1, lease: 0 };
    const changes = [{ revision: 6, versions: [key] }];
    const part = { backup: 1, oldest: 5, keys: [], changes, leases: [], isLast: false };
    const cluster = loseRows(withSmallPages([{ type: 'restore', ...part }]), lost);
    expect(ask(cluster, read()).detail).toMatch('being restored');
    expect(ask(cluster, { type: 'restore', ...part, backup: 2 }).detail).toMatch('another backup');
    const { code, detail, version } = ask(cluster, {
      type: 'restore',
      ...part,
      changes: [],
      isLast: true,
    });
    expect([code, detail]).toEqual([Code.Compacted, expect.stringMatching('starts the namespace')]);
    const moved = { ...part, oldest: version, changes: [] };
    expect(ask(cluster, { type: 'restore', ...moved }).code).toBe(Code.Compacted);
  },
);
