// Strong values end at a deadline on the wall clock, and leases by running time (TTL, L1).
import { afterEach, describe, expect, jest, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { ConditionKind, type Operation, type Result } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { only, PLAIN_READ } from '../../../src/core/common/ordered.js';
import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import { boundsFor } from '../../../src/core/common/shares.js';
import { Expiry } from '../../../src/core/hashed/expiry.js';
import type { TransactRequest } from '../../../src/core/ordered/evaluation.js';
import { KeyExpiry } from '../../../src/core/ordered/leases/key-expiry.js';
import { RangeReader } from '../../../src/core/ordered/range-reader.js';
import { Row } from '../../../src/core/ordered/rows.js';
import { PrimaryScheduler } from '../../../src/core/server/primary-scheduler.js';
import { FIRST_ORDERED, keyIn } from '../../../src/core/view/namespace.js';
import { toBytes } from '../../../src/tools/checkers/history.js';
import { Cluster } from '../cluster.js';
import {
  absent,
  ALL,
  answerOf,
  asked,
  holdSweeps,
  keysOf,
  ordered,
  PREFIX,
  put,
  read,
  settled,
  transaction,
  withSmallPages,
} from '../ordered/namespace.js';
import { as } from '../users.js';
import { rowOf, viewOf } from '../views.js';

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
const NAMED = { context: NO_CONTEXT };

afterEach(() => void jest.restoreAllMocks());

function oneServer(bounds = {}): Cluster {
  const cluster = new Cluster([1], bounds);
  cluster.adopt(viewOf(1, rowOf(1, [1]), [1]));
  return ordered(undefined, cluster);
}

let leases = 1000;

/** Returns the write of an ordered key with a time to live. */
function brief(key: string, ttlMs: number, lease = (leases += 1)): Operation {
  return asked(transaction([{ type: 'put', key, value: toBytes('v'), lease, ttlMs }]));
}

function writeBoth(cluster: Cluster, key: string, ttlMs: number): void {
  cluster.run(1, as('', cluster.set(key, 'v'), { ttlMs, client: 'test-client-0002' }));
  cluster.run(1, brief(key, ttlMs));
}

/** Returns the minutes that each key has left, or null. The reads are sent before time passes. */
function minutesLeft(cluster: Cluster, ...keys: string[]): (number | null)[] {
  const requests = keys.map((key) => cluster.submit(1, as('', cluster.get(key), NAMED)));
  cluster.pass(1500);
  return requests.map((request) => {
    const { code, found, ttlMs } = cluster.results.get(request)!;
    expect(code).toBe(Code.Ok);
    return found ? Math.round(ttlMs / MINUTE_MS) : null;
  });
}

function stop(cluster: Cluster, ms: number): void {
  cluster.now += ms;
  for (const server of cluster.nodes.keys()) cluster.restart(server, cluster.starts);
  cluster.register();
}

function sleep(cluster: Cluster, ms: number): void {
  cluster.suspend(ms);
}

function withoutCleanup(): void {
  jest.spyOn(Expiry.prototype, 'sweep').mockReturnValue(false);
  jest.spyOn(KeyExpiry.prototype, 'sweep').mockReturnValue(false);
}

function timersOf(cluster: Cluster): number {
  return cluster.node(1).machine.leaseTimers.total;
}

test.each([stop, sleep])('a %p counts for values, but not for a lease', (interrupt) => {
  const cluster = ordered();
  writeBoth(cluster, 'short', HOUR_MS / 2);
  writeBoth(cluster, 'long', 3 * HOUR_MS);
  cluster.run(1, asked({ type: 'grant', lease: 1, ttlMs: MINUTE_MS }));
  cluster.run(1, asked(transaction([put('lock', 'v', 1)])));
  cluster.pass(6000);
  interrupt(cluster, HOUR_MS);
  const range = cluster.submit(1, asked(read()));
  const keys = ['short', 'long', ...['short', 'long', 'lock'].map((key) => PREFIX + key)];
  expect(minutesLeft(cluster, ...keys)).toEqual([null, 120, null, 120, 1]);
  expect(keysOf(cluster.results.get(range))).toEqual(['lock', 'long']);
});

const COUNT = { ...PLAIN_READ, countOnly: true };
const isFound = ({ found }: Result) => found;
const hasRecords = ({ records }: Result) => records.length > 0;
const hasKeys = (result: Result) => result.ordered!.results[0]!.count > 0;
const hasVersion = ({ version }: Result) => version > 0;

/** Each way to see whether `k` exists, without changing it. */
const LOOKS: [string, (cluster: Cluster) => Operation, (result: Result) => boolean][] = [
  ['get', (cluster) => cluster.get('k'), isFound],
  ['getr', (cluster) => cluster.getr(['k']), hasRecords],
  ['scan', (cluster) => cluster.scan(0), hasRecords],
  [
    'count',
    (cluster) => as('', cluster.get(''), { kind: OperationKind.Count }),
    ({ count }) => count > 0,
  ],
  ['condition', (cluster) => cluster.setIf('k', 'w', 999), hasVersion],
  ['ordered get', (cluster) => as('', cluster.get(`${PREFIX}k`), NAMED), isFound],
  [
    'ordered condition',
    (cluster) => as('', cluster.setIf(`${PREFIX}k`, 'w', 999), NAMED),
    hasVersion,
  ],
  ['ordered range', () => asked(read()), hasKeys],
  ['ordered count', () => asked({ type: 'read', range: ALL, options: COUNT }), hasKeys],
  ['ordered getr', () => asked(transaction([{ type: 'read', range: only('k') }])), hasKeys],
  [
    'ordered comparison of a range',
    () => asked(transaction([put('a', 'v')], [{ ...absent('k'), range: { start: 'b', end: '' } }])),
    (result) => !result.ordered!.succeeded,
  ],
  [
    'look at its lease',
    () => asked({ type: 'timeToLive', lease: leases, withKeys: false }),
    (result) => result.ordered!.leases[0]!.ttlMs > 0,
  ],
];

test.each(LOOKS)('without cleanup, a value ends on time and for good: %s', (_, look, exists) => {
  withoutCleanup();
  const cluster = oneServer();
  const isThere = (): boolean => exists(answerOf(cluster, 1, look(cluster))!);
  writeBoth(cluster, 'k', 5000);
  cluster.now += 4900;
  expect([isThere(), isThere()]).toEqual([true, false]);
  cluster.wallErrorsMs.set(1, -5000);
  stop(cluster, 0);
  cluster.pass(1000);
  expect(isThere()).toBe(false);
});

test('a read does not get an expired key whose next version is not committed', () => {
  const cluster = oneServer();
  cluster.run(1, brief('k', 100));
  cluster.submit(1, asked(transaction([put('k', 'new')])));
  cluster.now += 100;
  expect(cluster.run(1, as('', cluster.get(`${PREFIX}k`), NAMED))?.value).toEqual(toBytes('new'));
});

test('a read gets the time to live of its value while the next version is not committed', () => {
  const cluster = oneServer();
  cluster.run(1, brief('k', HOUR_MS));
  cluster.submit(1, brief('k', 2 * HOUR_MS));
  expect(minutesLeft(cluster, `${PREFIX}k`)).toEqual([60]);
});

test('keys that share a time to live end together, after its last renewal', () => {
  withoutCleanup();
  const cluster = oneServer();
  cluster.run(1, brief('ka', HOUR_MS, 1));
  cluster.run(1, asked(transaction([put('kb', 'v', 1)])));
  sleep(cluster, HOUR_MS / 2);
  const renewed = cluster.run(1, asked({ type: 'renew', leases: [1] }));
  expect(renewed?.ordered?.leases).toEqual([{ lease: 1, ttlMs: HOUR_MS }]);
  stop(cluster, HOUR_MS / 2);
  expect(minutesLeft(cluster, `${PREFIX}kb`)).toEqual([30]);
  sleep(cluster, HOUR_MS / 2);
  expect([minutesLeft(cluster, `${PREFIX}kb`), timersOf(cluster)]).toEqual([[null], 0]);
});

test('a key that a large delete hides is not deleted a second time', () => {
  holdSweeps();
  const cluster = withSmallPages(Array.from('abcdef', (key) => brief(key, 100).ordered!));
  const { version } = settled(cluster, asked(transaction([{ type: 'delete', range: ALL }])))!;
  cluster.pass(200);
  expect([settled(cluster, asked(read()))?.version, timersOf(cluster)]).toEqual([version, 0]);
});

describe('when many ordered keys expire together', () => {
  const KEYS = 800;

  function expired(): Cluster {
    const cluster = oneServer();
    for (let at = 0; at < KEYS; at += 1) cluster.submit(1, brief(`k${at}`, 100));
    cluster.run(1, asked({ type: 'grant', lease: 1, ttlMs: 150 }));
    cluster.run(1, asked(transaction([put('lock', 'v', 1)])));
    cluster.now += 200;
    return cluster;
  }

  test('a request deletes only those of its range', () => {
    const cluster = expired();
    const found = settled(cluster, asked(read({ start: 'k3', end: 'k6' })));
    expect([found?.code, keysOf(found), timersOf(cluster)]).toEqual([Code.Ok, [], KEYS + 1 - 333]);
  });

  test('the first tick ends a lease, and the cleanup needs no further one', () => {
    const cluster = expired();
    const node = cluster.node(1);
    node.machine.tick(cluster.now, node);
    expect(node.deletions.map(({ lease }) => lease)).toContain(1);
    cluster.settle();
    expect([node.deletions.length, timersOf(cluster)]).toEqual([KEYS + 1, 0]);
  });

  test('new keys do not outrun the cleanup while the disk is slow', () => {
    const cluster = expired();
    cluster.node(1).stuck = true;
    cluster.pass(20);
    for (let at = 0; at < KEYS / 2; at += 1) cluster.submit(1, brief(`n${at}`, 100));
    expect(timersOf(cluster)).toBe(KEYS / 2);
  });
});

describe('when many leases expire together', () => {
  const LAST = 400;

  /** The cleanup has taken one step. The last lease holds the keys. */
  function expired(keys: readonly string[]): Cluster {
    const cluster = oneServer();
    const grant = (lease: number) => asked({ type: 'grant', lease, ttlMs: 5000 });
    for (let lease = 1; lease <= LAST; lease += 1) cluster.submit(1, grant(lease));
    const { version } = settled(
      cluster,
      asked(transaction(keys.map((key) => put(key, 'v', LAST)))),
    )!;
    [leases, token] = [LAST, version];
    cluster.now += 5100;
    cluster.node(1).machine.tick(cluster.now, cluster.node(1));
    return cluster;
  }

  let token = 0;
  const isOk = ({ code }: Result) => code === Code.Ok;
  const hasLease = (result: Result) => result.ordered!.leases.some(({ ttlMs }) => ttlMs > 0);
  const setrUnder = (cluster: Cluster): Operation => {
    const lock = {
      key: `${PREFIX}k`,
      value: null,
      condition: ConditionKind.IfHeld,
      ifVersion: token,
    };
    const write = { key: 'a', value: null, condition: ConditionKind.None, ifVersion: 0 };
    return as('', cluster.setr([lock, write]), { ...NAMED, client: 'test-client-0002' });
  };
  const USES: typeof LOOKS = [
    ...LOOKS.filter(([name]) => /ordered|lease/.test(name)),
    ['renewal', () => asked({ type: 'renew', leases: [LAST] }), hasLease],
    ['list', () => asked({ type: 'leases', after: LAST - 1 }), hasLease],
    ['revoke', () => asked({ type: 'revoke', lease: LAST }), isOk],
    ['grant', () => asked({ type: 'grant', lease: LAST, ttlMs: 5000 }), (result) => !isOk(result)],
    ['new key', () => asked(transaction([put('a', 'v', LAST)])), isOk],
    ['setr under it', setrUnder, ({ code }) => code !== Code.LockLost],
    [
      'transaction under it',
      () =>
        asked({
          ...(transaction([put('a', 'v')]) as TransactRequest),
          under: { key: 'k', created: token },
        }),
      ({ code }) => code !== Code.LockLost,
    ],
  ];

  test.each(USES)(
    'a request waits for the end of its own, which goes first: %s',
    (_, use, exists) => {
      const cluster = expired(['k']);
      const request = cluster.submit(1, use(cluster));
      expect(cluster.results.has(request)).toBe(false);
      const ended = jest.spyOn(KeyExpiry.prototype, 'onRemoved');
      cluster.pass(100);
      expect(exists(cluster.results.get(request)!)).toBe(false);
      expect(ended.mock.calls.flat().indexOf(LAST)).toBeLessThan(LAST / 2);
    },
  );

  test.each([['ka', 'kc'], ['k'.repeat(300)]].map((keys) => ({ keys })))(
    'a range finds a lease by a prefix, and other keys do not wait: %#',
    ({ keys }) => {
      const cluster = expired(keys);
      const other = cluster.submit(1, as('', cluster.get(`${PREFIX}kb`), NAMED));
      expect(cluster.results.get(other)?.code).toBe(Code.Ok);
      expect(hasKeys(answerOf(cluster, 1, asked(read({ start: keys.at(-1)!, end: 'l' })))!)).toBe(
        false,
      );
    },
  );

  test('a read waits until the end is durable', () => {
    const cluster = oneServer();
    cluster.run(1, asked({ type: 'grant', lease: 1, ttlMs: 100 }));
    cluster.run(1, asked(transaction([put('k', 'v', 1)])));
    cluster.node(1).stuck = true;
    cluster.pass(200);
    expect(answerOf(cluster, 1, as('', cluster.get(`${PREFIX}k`), NAMED))).toBeUndefined();
  });
});

test('the bound of leases follows the memory of the server', () => {
  expect([2 ** 26, 2 ** 33].map((bytes) => boundsFor(bytes).leases)).toEqual([131_072, 2_097_152]);
});

test('hashed values do not outrun their cleanup', () => {
  const cluster = oneServer();
  const write = (prefix: string, ttlMs: number): void => {
    for (let at = 0; at < 1000; at += 1)
      cluster.submit(1, as('', cluster.set(prefix + at, 'v'), { ttlMs }));
    cluster.pass(20);
  };
  jest.spyOn(PrimaryScheduler.prototype, 'sweep').mockReturnValue();
  write('old', 1);
  for (const { serving } of cluster.node(1).machine.primaries) serving.records.sweep();
  cluster.settle();
  write('new', HOUR_MS);
  expect(cluster.node(1).store.counts(0).records).toBe(1000);
});

test('the namespaces of a server share one bound of leases, and a deleted one frees its part', () => {
  const cluster = oneServer({ leases: 2 });
  const { view } = cluster.node(1).machine;
  const first = view.namespaces.get(FIRST_ORDERED)!;
  const number = FIRST_ORDERED + 1;
  const namespaces = new Map(view.namespaces).set(number, { ...first, number, name: 'other' });
  cluster.adopt({ ...view, epoch: 3, namespaces });
  cluster.run(1, brief('k', HOUR_MS));
  cluster.run(1, asked({ type: 'grant', lease: 1, ttlMs: HOUR_MS }));
  const inOther = () => cluster.run(1, as('', brief('k', HOUR_MS), { key: keyIn(number, '') }));
  expect(inOther()?.code).toBe(Code.Overloaded);
  cluster.adopt({
    ...view,
    epoch: 4,
    namespaces: new Map(namespaces).set(FIRST_ORDERED, { ...first, deleted: true }),
  });
  cluster.pass(20);
  expect([inOther()?.code, timersOf(cluster)]).toEqual([Code.Ok, 1]);
  cluster.adopt({ ...viewOf(5, rowOf(5, [2, 1]), [1, 2]), namespaces });
  expect(timersOf(cluster)).toBe(0);
});

describe('while a new primary loads the leases', () => {
  /** Restarts all servers. The pages of leases are read, but arrive only with the returned call. */
  function holdLeases(cluster: Cluster): () => void {
    const held: (() => void)[] = [];
    const { names } = RangeReader.prototype;
    const spy = jest.spyOn(RangeReader.prototype, 'names');
    spy.mockImplementation(function (this: RangeReader, space, after, done, ...rest) {
      const hold: typeof done = (...page) => held.push(() => done(...page));
      names.call(this, space, after, after === Row.lease ? hold : done, ...rest);
    });
    stop(cluster, 1000);
    cluster.pass(2000);
    spy.mockRestore();
    expect(held).toHaveLength(1);
    return held[0]!;
  }

  test('no request waits if no key ever had a time to live', () => {
    const cluster = ordered();
    cluster.run(1, asked({ type: 'grant', lease: 1, ttlMs: 60_000 }));
    cluster.run(1, asked(transaction([put('k', 'v', 1)])));
    cluster.pass(6000);
    holdLeases(cluster);
    expect(keysOf(cluster.run(1, asked(read())))).toEqual(['k']);
  });

  test('a value is intact although the row of its lease displaces it from memory', () => {
    const cluster = ordered();
    cluster.run(1, asked({ type: 'grant', lease: 1, ttlMs: 60_000 }));
    cluster.run(1, asked(transaction([put('k', 'v', 1)])));
    holdLeases(cluster);
    const { store } = cluster.node(1);
    const get = store.get.bind(store);
    let lent = new Uint8Array(0);
    store.get = (bucket, key) => {
      lent.fill(0);
      return get(bucket, key);
    };
    store.peek = (bucket, key) => {
      const record = store.get(bucket, key);
      return record && { ...record, value: (lent = Uint8Array.from(record.value)) };
    };
    const request = cluster.submit(1, as('', cluster.get(`${PREFIX}k`), NAMED));
    expect(cluster.results.get(request)?.value).toEqual(toBytes('v'));
  });

  test('only ranges wait, and a lease that ends meanwhile gets no timer', () => {
    const cluster = ordered();
    cluster.run(1, brief('k', HOUR_MS, 1));
    const release = holdLeases(cluster);
    const range = cluster.submit(1, asked(read()));
    expect(cluster.run(1, brief('k', HOUR_MS, 2))?.code).toBe(Code.Ok);
    expect(cluster.results.has(range)).toBe(false);
    release();
    cluster.pass(100);
    expect(keysOf(cluster.results.get(range))).toEqual(['k']);
    const renewed = cluster.run(1, asked({ type: 'renew', leases: [1] }));
    expect(renewed?.ordered?.leases).toEqual([{ lease: 1, ttlMs: 0 }]);
  });
});
