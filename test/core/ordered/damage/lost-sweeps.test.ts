// An unfinished large delete or restore loses the rows that describe it (D7).
import { afterEach, describe, expect, jest, test } from '@jest/globals';

import { Code } from '../../../../src/core/common/codes.js';
import { Operation } from '../../../../src/core/common/operation.js';
import { OperationKind } from '../../../../src/core/common/operation-kinds.js';
import {
  only,
  type OrderedRequest,
  PLAIN_READ,
  type Step,
} from '../../../../src/core/common/ordered.js';
import { HistoryTrimmer } from '../../../../src/core/ordered/history-trimmer.js';
import { RangeReader } from '../../../../src/core/ordered/range-reader.js';
import {
  blockRow,
  leaseRow,
  Row,
  spareRow,
  sweepRows,
  unpackLease,
} from '../../../../src/core/ordered/rows.js';
import { bare } from '../../../../src/core/records/stored-value.js';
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
const healing = (key: string, lease = 0) => ({ ...put(key, '', lease), countOnly: true }) as Step;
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
/** Like `HISTORY`, but revision 3 ends a lease with the keys a to m. */
const REVOKED = HISTORY.toSpliced(
  1,
  2,
  transaction([...Array.from('abcdefghijklm', (key) => put(key, '', 7)), put('y', '')]),
  { type: 'revoke', lease: 7 },
);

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
    asked(transaction([healing('c')])),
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

describe('while the only replica that has the delete is away', () => {
  afterEach(() => void jest.restoreAllMocks());
  const LOST = [...TOMBSTONE, blockRow(2)];
  const countOf = (cluster: Cluster) => ask(cluster, counting()).ordered?.results[0]?.count;

  function damage(cluster: Cluster, servers: number[], rows: readonly string[]): void {
    for (const server of servers) {
      for (const row of rows) cluster.node(server).store.damaged.add(PREFIX + row);
    }
  }

  function suspended(history = HISTORY): Cluster {
    return during(history, (cluster) => {
      cluster.pass(300);
      damage(cluster, [2, 3], LOST);
      cluster.lost = ({ from, to }) => from === 1 || to === 1;
      failOver(cluster, 3, [2, 3], [2, 3, 1]);
      cluster.pass(5000);
      return cluster;
    });
  }

  function bringBack(cluster: Cluster): void {
    cluster.lost = () => false;
    cluster.pass(8000);
    failOver(cluster, 6, [2, 3, 1]);
    cluster.pass(3000);
  }

  test('only older keys fail, also after a failover', () => {
    const cluster = suspended();
    expect(keysOf(ask(cluster, read(NEW)))).toHaveLength(10);
    const write = asked(transaction([put('z', '')]));
    const { ordered } = ask(cluster, write);
    failOver(cluster, 4, [3, 2], [3, 2, 1]);
    cluster.pass(5000);
    expect(ask(cluster, write, 3)).toMatchObject({ code: Code.Ok, ordered });
    expect(keysOf(ask(cluster, read(NEW), 3))).toHaveLength(11);
    for (const key of 'bg') expect(ask(cluster, read(only(key)), 3).code).toBe(Code.Damaged);
    bringBack(cluster);
    expect(keysOf(ask(cluster, read(OLD)))).toEqual(Array.from('fghi'));
  });

  test.each([[[]], [TOMBSTONE], [[Row.sweep, blockRow(2)]]])(
    'writes heal keys, and its return without %j shows no deleted version',
    (lost) => {
      const cluster = suspended();
      const writes = [
        plain(OperationKind.Set, 'b'),
        plain(OperationKind.Set, 'bb'),
        plain(OperationKind.Delete, 'g'),
        asked(deleting({ start: 'c', end: 'e' })),
      ];
      const results = writes.map((write) => ask(cluster, write));
      damage(cluster, [1], lost);
      bringBack(cluster);
      expect(keysOf(ask(cluster, read(OLD)))).toEqual(['b', 'bb', 'f', 'h', 'i']);
      expect(countOf(cluster)).toBe(15);
      for (const [at, { found, previous, ordered }] of results.entries()) {
        expect(ask(cluster, writes[at]!)).toMatchObject({
          code: Code.Ok,
          found,
          previous,
          ordered,
        });
      }
      for (const revision of [3, 13]) {
        for (const countOnly of [false, true]) {
          for (const range of [only('b'), { start: 'b', end: 'c' }]) {
            const options = { ...PLAIN_READ, revision, countOnly };
            expect(ask(cluster, { type: 'read', range, options }).code).toBe(Code.Damaged);
          }
        }
      }
    },
  );

  test('later large deletes work, and their retries change no count', () => {
    const cluster = suspended();
    const range = { start: 'd', end: 'p' };
    const removal = asked(deleting(range));
    const { ordered } = ask(cluster, removal);
    expect(ask(cluster, deleting({ start: 'p', end: 'v' })).code).toBe(Code.Ok);
    expect(keysOf(ask(cluster, read({ start: 'd', end: '' })))).toEqual(['v', 'w']);
    bringBack(cluster);
    expect(keysOf(ask(cluster, read()))).toEqual(['v', 'w']);
    expect(ask(cluster, removal)).toMatchObject({ code: Code.Ok, ordered });
    const options = { ...PLAIN_READ, revision: 13, countOnly: true };
    expect(ask(cluster, { type: 'read', range, options }).code).toBe(Code.Damaged);
  });

  test('a large lease expires (TTL)', () => {
    const cluster = suspended();
    ask(cluster, { type: 'grant', lease: 8, ttlMs: 2000 });
    ask(cluster, transaction(Array.from('abcdefghijklm', (key) => put(`z${key}`, '', 8))));
    expect(keysOf(ask(cluster, read(NEW)))).toHaveLength(23);
    cluster.pass(2000);
    expect(keysOf(ask(cluster, read(NEW)))).toHaveLength(10);
  });

  test('a later delete can be suspended, too', () => {
    const cluster = suspended();
    const release = holdSweeps();
    ask(cluster, deleting({ start: 'n', end: 'v' }));
    ask(cluster, transaction([put('z', LARGE)]));
    damage(cluster, [2, 3], [...sweepRows(1), blockRow(13)]);
    failOver(cluster, 4, [3, 2], [3, 2, 1]);
    cluster.pass(20_000);
    release();
    expect(ask(cluster, read(only('p')), 3).code).toBe(Code.Damaged);
    expect(keysOf(ask(cluster, read(only('z')), 3))).toEqual(['z']);
    cluster.node(2).store.damaged.delete(PREFIX + blockRow(13));
    bringBack(cluster);
    expect(keysOf(ask(cluster, read()))).toEqual(Array.from('fghivwz'));
  });

  test('a resumed delete shows newer keys, and is not taken for a later one if lost again', () => {
    const cluster = suspended();
    ask(cluster, deleting(NEW));
    ask(cluster, plain(OperationKind.Set, 'bb'));
    const release = holdSweeps();
    bringBack(cluster);
    const keys = ['bb', ...Array.from('fghi')];
    expect(keysOf(ask(cluster, read()))).toEqual(keys);
    damage(cluster, [1, 2, 3], TOMBSTONE);
    failOver(cluster, 7, [3, 1, 2]);
    cluster.pass(1500);
    release();
    cluster.pass(1500);
    expect(keysOf(ask(cluster, read(), 3))).toEqual(keys);
  });

  test.each([3, HISTORY.length])('its block outlasts a compaction after %i requests', (length) => {
    const cluster = suspended(HISTORY.slice(0, length));
    const { version } = ask(cluster, transaction([put('z', LARGE)]));
    expect(ask(cluster, { type: 'compact', revision: version }).code).toBe(Code.Ok);
    cluster.pass(10_000);
    damage(cluster, [1], TOMBSTONE);
    bringBack(cluster);
    expect(keysOf(ask(cluster, read(OLD)))).toEqual(Array.from('fghi'));
    for (const row of [blockRow(2), Row.doubt, ...sweepRows(1)]) {
      expect(cluster.node(2).store.get(0, PREFIX + row)).toBeUndefined();
    }
  });

  test('all keys come into doubt if the doubt is lost, too', () => {
    const cluster = suspended();
    ask(cluster, plain(OperationKind.Set, 'bb'));
    damage(cluster, [2, 3], [Row.doubt, spareRow(Row.doubt)]);
    failOver(cluster, 4, [3, 2], [3, 2, 1]);
    cluster.pass(20_000);
    bringBack(cluster);
    expect(ask(cluster, read({ start: 'bb', end: 'c' })).code).toBe(Code.Damaged);
    expect(ask(cluster, read(only('c'))).code).toBe(Code.Damaged);
  });

  test('older keys stay in doubt if it has lost the delete, too', () => {
    const cluster = suspended();
    damage(cluster, [1], LOST);
    bringBack(cluster);
    expect(ask(cluster, deleting(NEW)).code).toBe(Code.Ok);
    expect(ask(cluster, read(only('b'))).code).toBe(Code.Damaged);
  });

  test('a key that is lost counts as deleted only if it is older', () => {
    const cluster = suspended();
    ask(cluster, plain(OperationKind.Set, 'bb'));
    const release = holdSweeps();
    bringBack(cluster);
    damage(cluster, [1, 2, 3], ['bb', 'c']);
    release();
    cluster.pass(3000);
    expect(ask(cluster, read(only('bb'))).code).toBe(Code.Damaged);
    expect(ask(cluster, read(only('c'))).ordered?.results).toMatchObject([{ count: 0 }]);
  });

  test.each<OrderedRequest>([
    read({ start: 'b', end: 'd' }),
    deleting({ start: 'b', end: 'd' }),
    { type: 'timeToLive', lease: 7, withKeys: true },
  ])('$type sees no deleted key in a page from before the return', (request) => {
    const keys = transaction(Array.from('abcdefghi', (key) => put(key, '', 7)));
    const cluster = suspended(HISTORY.with(1, keys));
    const { names } = RangeReader.prototype;
    let deliver: (() => void) | undefined;
    const spy = jest.spyOn(RangeReader.prototype, 'names');
    spy.mockImplementation(function (this: RangeReader, space, after, done, ...rest) {
      spy.mockRestore();
      names.call(this, space, after, (...page) => (deliver = () => done(...page)), ...rest);
    });
    const operation = Operation.of({ ...asked(request), timeoutMs: 30_000 });
    const number = cluster.submit(2, operation);
    cluster.lost = () => false;
    cluster.pass(8000);
    expect(cluster.node(2).store.get(0, `${PREFIX}b`)).toBeUndefined();
    deliver!();
    cluster.pass(600);
    expect(cluster.results.has(number)).toBe(true);
    expect(keysOf(cluster.results.get(number))).toEqual([]);
    expect(cluster.results.get(number)?.ordered?.leases[0]?.held ?? []).not.toContain('b');
    expect(countOf(cluster)).toBe(14);
  });

  test.each([0, 7])('a lease counts its keys after one in doubt gets lease %i', (lease) => {
    const cluster = suspended();
    ask(cluster, transaction([healing('i', lease)]));
    bringBack(cluster);
    const { ordered } = ask(cluster, { type: 'timeToLive', lease: 7, withKeys: false });
    expect(ordered?.leases).toMatchObject([{ keys: lease === 7 ? 1 : 0 }]);
  });

  test('the end of a lease does not delete a lost key that has left it', () => {
    const cluster = suspended();
    ask(cluster, plain(OperationKind.Set, 'i'));
    bringBack(cluster);
    damage(cluster, [1, 2, 3], ['i']);
    expect(ask(cluster, read(only('i'))).code).toBe(Code.Damaged);
    expect(ask(cluster, { type: 'revoke', lease: 7 }).code).toBe(Code.Ok);
    expect(ask(cluster, read(only('i'))).code).toBe(Code.Damaged);
  });

  test('retries get their first answers during the resumed sweep (D4)', () => {
    const cluster = suspended();
    const writes = [plain(OperationKind.Delete, 'b'), asked(deleting({ start: 'd', end: 'p' }))];
    const answers = () =>
      writes.map((write) => {
        const { code, found, ordered } = ask(cluster, write);
        return { code, found, ordered };
      });
    const first = answers();
    holdSweeps();
    bringBack(cluster);
    expect(answers()).toEqual(first);
  });

  test('on a full disk, the parts of a later delete do not stop the resumed sweep', () => {
    const cluster = suspended();
    ask(cluster, deleting(NEW));
    const release = holdSweeps();
    bringBack(cluster);
    cluster.node(3).machine.room.note(3, true);
    cluster.pass(1200);
    const { onPart } = HistoryTrimmer.prototype;
    const spy = jest.spyOn(HistoryTrimmer.prototype, 'onPart');
    spy.mockImplementation(function (this: HistoryTrimmer, space) {
      onPart.call(this, space, 2 ** 24);
    });
    release();
    cluster.pass(5000);
    expect(cluster.node(2).store.get(0, PREFIX + Row.openSweep)).toBeUndefined();
  });

  test('the resumed end of a lease spares a lost key of a new one with its id', () => {
    const cluster = suspended(REVOKED);
    ask(cluster, HISTORY[0]!);
    const release = holdSweeps();
    bringBack(cluster);
    expect(ask(cluster, transaction([put('y', '', 7)])).code).toBe(Code.Ok);
    damage(cluster, [1, 2, 3], ['y']);
    release();
    cluster.pass(3000);
    expect(ask(cluster, read(only('y'))).code).toBe(Code.Damaged);
  });

  test('the keys of an ended lease do not count for a new one with its id', () => {
    const [grant, , revoke] = REVOKED;
    const cluster = suspended(REVOKED);
    const held = transaction([put('z', '', 7), healing('d', 7)]);
    expect(ask(cluster, read(only('c'))).code).toBe(Code.Damaged);
    for (const write of [grant!, held, plain(OperationKind.Set, 'b')]) {
      expect(ask(cluster, write).code).toBe(Code.Ok);
    }
    bringBack(cluster);
    const row = cluster.node(2).store.get(0, PREFIX + leaseRow(7))!;
    expect(unpackLease(bare(row)).keys).toBe(2);
    expect(ask(cluster, revoke!).code).toBe(Code.Ok);
    expect(keysOf(ask(cluster, read()))).toEqual(Array.from('bnopqrstuvwy'));
  });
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
