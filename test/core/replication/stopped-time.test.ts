// Time in which all servers were stopped or suspended, with at most one wrong clock (TTL).
import { describe, expect, jest, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import type { Ordinal } from '../../../src/core/common/ids.js';
import type { Operation } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { only } from '../../../src/core/common/ordered.js';
import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import { RangeReader } from '../../../src/core/ordered/range-reader.js';
import { Row } from '../../../src/core/ordered/rows.js';
import { VIEW_LEADER } from '../../../src/core/protocol/server-clocks.js';
import {
  joinedAnchor,
  packAnchor,
  unpackAnchor,
} from '../../../src/core/replication/time-anchor.js';
import { keyIn, Mode } from '../../../src/core/view/namespace.js';
import { toBytes } from '../../../src/tools/checkers/history.js';
import { Carts, Session } from '../causal/carts.js';
import { Cluster, threeServers } from '../cluster.js';
import { asked, keysOf, ordered, PREFIX, put, read, transaction } from '../ordered/namespace.js';
import { as } from '../users.js';
import { rowOf, viewOf, withBuckets } from '../views.js';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

/** `machines`: one letter for the view leader, then one for each server. */
function clusterOn(machines: string, replicas?: readonly Ordinal[]): Cluster {
  const servers = Array.from(machines.slice(1), (_, at) => at + 1);
  const cluster = new Cluster(servers);
  for (const [process, name] of Array.from(machines).entries()) cluster.machines.set(process, name);
  for (const server of servers) cluster.restart(server, 1);
  const view = viewOf(1, rowOf(1, replicas ?? servers), servers);
  const members = Array.from(view.members, ([ordinal, member]) => {
    return [ordinal, { ...member, machine: machines[ordinal]! }] as const;
  });
  cluster.adopt({ ...view, members: new Map(members) });
  cluster.pass(1000);
  return cluster;
}

function write(cluster: Cluster, key: string, ttlMs: number): void {
  expect(cluster.run(1, as('', cluster.set(key, 'v'), { ttlMs }))?.code).toBe(Code.Ok);
}

/** Returns the minutes that each key has left, or null. The reads are sent before time passes. */
function minutesLeft(cluster: Cluster, keys: readonly string[], server = 1): (number | null)[] {
  const fields = { timeoutMs: 10_000, context: { ...NO_CONTEXT, epoch: 1 } };
  const requests = keys.map((key) => cluster.submit(server, as('', cluster.get(key), fields)));
  for (let left = 500; left > 0 && !requests.every((one) => cluster.results.has(one)); left -= 1) {
    cluster.pass(20);
  }
  return requests.map((request) => {
    const { code, found, ttlMs } = cluster.results.get(request)!;
    expect(code).toBe(Code.Ok);
    return found ? Math.round(ttlMs / 60_000) : null;
  });
}

function leaseLeftMs(cluster: Cluster, server: Ordinal): number {
  const result = cluster.run(server, asked({ type: 'timeToLive', lease: 1, withKeys: false }));
  return result?.ordered?.leases[0]?.remainingMs ?? 0;
}

function stop(cluster: Cluster, ms: number): void {
  cluster.now += ms;
  for (const server of cluster.nodes.keys()) cluster.restart(server, cluster.starts);
  cluster.register();
}

function sleep(cluster: Cluster, ms: number): void {
  cluster.suspend(ms);
}

const BRIEF = { key: 'k', value: toBytes('v'), lease: 7, ttlMs: HOUR_MS / 2 };
const TTL = { ttlMs: BRIEF.ttlMs };
/** Each way to assign a time to live, with the key that gets it. */
const ASSIGNING: Record<string, [string, (cluster: Cluster) => Operation]> = {
  set: ['k', (cluster) => as('', cluster.set('k', 'v'), TTL)],
  add: ['n', (cluster) => as('', cluster.add('n', 1), TTL)],
  expire: ['k', (cluster) => as('', cluster.delete('k'), { ...TTL, kind: OperationKind.Expire })],
  setr: ['k', (cluster) => cluster.setr([{ ...BRIEF, condition: 0, ifVersion: 0 }])],
  'an ordered put': [`${PREFIX}k`, () => asked(transaction([{ type: 'put', ...BRIEF }]), 101)],
  'an ordered expire': [
    `${PREFIX}k`,
    () => asked(transaction([{ type: 'expire', key: 'k', grant: BRIEF }]), 101),
  ],
};

/** `a` is on server 1, and `b` with three hours on server 2. Only the view leader is elsewhere. */
function twoLogs(): Cluster {
  const cluster = new Cluster([1, 2]);
  cluster.machines.set(VIEW_LEADER, 'other');
  cluster.adopt(viewOf(1, [rowOf(1, [1]), withBuckets(rowOf(1, [2]), [1])], [1, 2]));
  cluster.pass(1000);
  write(cluster, 'b', 3 * HOUR_MS);
  return cluster;
}

function commit(cluster: Cluster, ...keys: string[]): Operation {
  return cluster.setr(keys.map((key) => ({ ...BRIEF, key, condition: 0, ifVersion: 0 })));
}

test.each([0, 1, 2])('a sleep counts that begins in step %d of a commit', (steps) => {
  const cluster = twoLogs();
  write(cluster, 'old', 3 * HOUR_MS);
  const request = cluster.submit(1, commit(cluster, 'a', 'b'));
  for (let left = steps; left > 0; left -= 1) cluster.step();
  sleep(cluster, HOUR_MS);
  cluster.settle();
  cluster.pass(1000);
  expect(cluster.results.has(request)).toBe(true);
  expect(minutesLeft(cluster, ['old'])).toEqual([120]);
});

test('a sleep counts although the lease of a key was renewed before it', () => {
  const cluster = ordered(undefined, clusterOn('ab'));
  write(cluster, 'old', 3 * HOUR_MS);
  cluster.run(1, asked(transaction([{ type: 'put', ...BRIEF, ttlMs: 60_000 }]), 100));
  expect(cluster.run(1, asked({ type: 'renew', leases: [BRIEF.lease] }))?.code).toBe(Code.Ok);
  cluster.isLeaderDown = true;
  sleep(cluster, HOUR_MS);
  cluster.pass(40_000);
  cluster.isLeaderDown = false;
  cluster.pass(500);
  expect(minutesLeft(cluster, ['old'])).toEqual([119]);
});

describe.each([stop, sleep])('%p', (interrupt) => {
  function afterAnHour(cluster: Cluster, errorsMs: readonly number[] = []): (number | null)[] {
    write(cluster, 'short', HOUR_MS / 2);
    write(cluster, 'long', 3 * HOUR_MS);
    for (const [process, errorMs] of errorsMs.entries()) cluster.wallErrorsMs.set(process, errorMs);
    interrupt(cluster, HOUR_MS);
    return minutesLeft(cluster, ['short', 'long']);
  }

  test.each(['aa', 'ab', 'aaa', 'aab', 'aaaa', 'abcd'])('counts at once on machines %s', (on) => {
    expect(afterAnHour(clusterOn(on))).toEqual([null, 120]);
  });

  test.each(['aaa', 'abc', 'aaaa', 'abcd'])('counts despite any wrong clock of %s', (on) => {
    for (const wrong of Array.from(on).keys()) {
      for (const errorMs of [DAY_MS, -DAY_MS, (-2 * HOUR_MS) / 3]) {
        const errorsMs = Array.from(on, (_, process) => (process === wrong ? errorMs : 0));
        expect(afterAnHour(clusterOn(on), errorsMs)).toEqual([null, 120]);
      }
    }
  });

  test.each<[string, number[]]>([
    ['aa', [DAY_MS, 0]],
    ['aa', [0, DAY_MS]],
    ['aab', [DAY_MS, DAY_MS, 0]],
    ['aaab', [DAY_MS, DAY_MS, DAY_MS, 0]],
  ])('of two clocks on %s, the one that is ahead ends nothing', (on, errorsMs) => {
    expect(afterAnHour(clusterOn(on), errorsMs)).toEqual([null, 120]);
  });

  test('counts for a log with one replica, by the clocks of other machines', () => {
    expect(afterAnHour(clusterOn('aaaab', [1]))).toEqual([null, 120]);
  });

  test('counts while the view leader is down', () => {
    const cluster = threeServers();
    cluster.isLeaderDown = true;
    expect(afterAnHour(cluster)).toEqual([null, 120]);
  });

  test('does not count by two servers of one machine, if the view leader has another', () => {
    const cluster = clusterOn('baa');
    cluster.isLeaderDown = true;
    expect(afterAnHour(cluster, [0, DAY_MS, DAY_MS])).toEqual([30, 180]);
    cluster.isLeaderDown = false;
    cluster.pass(500);
    expect(minutesLeft(cluster, ['short', 'long'])).toEqual([null, 120]);
  });

  test('counts once a second clock confirms it, and ends nothing before', () => {
    const cluster = clusterOn('ab');
    write(cluster, 'k', 3 * HOUR_MS);
    cluster.isLeaderDown = true;
    interrupt(cluster, HOUR_MS);
    expect(minutesLeft(cluster, ['k'])).toEqual([180]);
    cluster.isLeaderDown = false;
    cluster.pass(500);
    expect(minutesLeft(cluster, ['k'])).toEqual([120]);
  });

  function alone(errorMs = 0): Cluster {
    const cluster = ordered(undefined, clusterOn('ab'));
    write(cluster, 'old', 3 * HOUR_MS);
    cluster.run(1, cluster.set('k', 'v'));
    cluster.run(1, asked(transaction([put('k', 'v')]), 100));
    cluster.isLeaderDown = true;
    cluster.wallErrorsMs.set(1, errorMs);
    interrupt(cluster, HOUR_MS);
    cluster.pass(5000);
    return cluster;
  }

  test.each(Object.entries(ASSIGNING))('makes %s wait until it is confirmed', (_, [key, make]) => {
    const cluster = alone();
    const request = cluster.submit(1, make(cluster));
    cluster.pass(100);
    expect(cluster.results.get(request)).toBeUndefined();
    cluster.isLeaderDown = false;
    cluster.pass(500);
    expect(cluster.results.get(request)?.code).toBe(Code.Ok);
    expect(minutesLeft(cluster, ['old', key])).toEqual([120, 30]);
  });

  test.each([0, -DAY_MS])(
    'delays only a time to live, and says why: clock off by %d',
    (errorMs) => {
      const cluster = alone(errorMs);
      const request = cluster.submit(1, as('', cluster.set('new', 'v'), { ttlMs: 1 }));
      const grant = asked({ type: 'grant', lease: 1, ttlMs: 60_000 }, 101);
      const locked = asked(transaction([put('lock', 'v', 1)]), 102);
      for (const other of [cluster.set('k', 'w'), cluster.delete('k'), grant, locked]) {
        expect(cluster.run(1, other)?.code).toBe(Code.Ok);
      }
      cluster.pass(10_000);
      const detail = expect.stringContaining('no second clock');
      expect(cluster.results.get(request)).toMatchObject({ code: Code.Unavailable, detail });
    },
  );

  test('makes a write wait that gets the time to live of its namespace', () => {
    const cluster = alone();
    const { view } = cluster.node(1).machine;
    const [other] = view.namespaces.values();
    const codes = { ...other!, ...TTL, number: 1, name: 'codes', mode: Mode.Strong };
    const namespaces = new Map(view.namespaces).set(1, codes);
    cluster.adopt({ ...view, epoch: view.epoch + 1, namespaces });
    const key = keyIn(1, 'k');
    expect(cluster.run(1, as('', cluster.set(key, 'v'), { context: NO_CONTEXT }))).toBeUndefined();
    cluster.isLeaderDown = false;
    cluster.pass(500);
    expect(minutesLeft(cluster, ['old', key])).toEqual([120, 30]);
  });

  test('makes a participant refuse a time to live until it is confirmed', () => {
    const cluster = twoLogs();
    cluster.isLeaderDown = true;
    interrupt(cluster, HOUR_MS);
    cluster.pass(5000);
    // Only the log of `b` has an anchor, so the coordinator has no doubt.
    expect(cluster.run(1, commit(cluster, 'a', 'b'))?.detail).toContain('no second clock');
    cluster.isLeaderDown = false;
    cluster.pass(500);
    expect(minutesLeft(cluster, ['a', 'b'])).toEqual([null, 120]);
    expect(cluster.run(1, commit(cluster, 'a', 'b'))?.code).toBe(Code.Ok);
    expect(minutesLeft(cluster, ['a', 'b'])).toEqual([30, 30]);
  });

  test('answers the waiting writes when the only clock is set, and shows no stop any more', () => {
    const cluster = alone();
    const request = cluster.submit(1, as('', cluster.add('k', 1), TTL));
    cluster.wallErrorsMs.set(1, -HOUR_MS);
    cluster.suspend(0);
    cluster.pass(100);
    expect(cluster.results.get(request)?.code).toBe(Code.CannotAdd);
  });

  test('counts when the machine that did not return is removed', () => {
    const cluster = clusterOn('aab', [1]);
    write(cluster, 'old', 3 * HOUR_MS);
    cluster.nodes.delete(2);
    interrupt(cluster, HOUR_MS);
    cluster.pass(5000);
    const request = cluster.submit(1, as('', cluster.set('new', 'v'), { ttlMs: HOUR_MS / 2 }));
    cluster.pass(100);
    expect(cluster.results.get(request)).toBeUndefined();
    const { view } = cluster.node(1).machine;
    const epoch = view.epoch + 1;
    const members = new Map(view.members).set(2, { ...view.members.get(2)!, givenUp: epoch });
    cluster.adopt({ ...view, epoch, members });
    cluster.pass(200);
    expect(minutesLeft(cluster, ['old', 'new'])).toEqual([120, 30]);
  });

  test('brings no value back when all clocks are set back, and later stops count', () => {
    const cluster = clusterOn('aa');
    expect(afterAnHour(cluster)).toEqual([null, 120]);
    for (const process of [VIEW_LEADER, 1]) cluster.wallErrorsMs.set(process, -HOUR_MS);
    interrupt(cluster, 0);
    expect(minutesLeft(cluster, ['short', 'long'])).toEqual([null, 120]);
    interrupt(cluster, HOUR_MS);
    expect(minutesLeft(cluster, ['long'])).toEqual([60]);
  });

  test('ends the keys of an ordered namespace before any read, but no other lease (L1)', () => {
    const cluster = ordered();
    const value = toBytes('v');
    const brief = (key: string, lease: number, ttlMs: number) => {
      return asked(transaction([{ type: 'put', key, value, lease, ttlMs }]));
    };
    // More than end in one step, and than one page of leases has.
    for (let lease = 1; lease <= 1100; lease += 1)
      cluster.submit(1, brief(`k${lease}`, lease, 60_000));
    cluster.run(1, brief('long', 2000, 3 * HOUR_MS));
    cluster.run(1, asked({ type: 'grant', lease: 3000, ttlMs: 60_000 }));
    cluster.run(1, asked(transaction([put('lock', 'v', 3000)])));
    cluster.pass(6000);
    interrupt(cluster, HOUR_MS);
    const range = cluster.submit(1, asked(read()));
    const single = cluster.submit(1, asked(read(only('k1'))));
    expect(
      minutesLeft(
        cluster,
        ['k1100', 'long', 'lock'].map((key) => PREFIX + key),
      ),
    ).toEqual([null, 120, 1]);
    cluster.pass(200);
    expect(keysOf(cluster.results.get(range))).toEqual(['lock', 'long']);
    expect(keysOf(cluster.results.get(single))).toEqual([]);
  });

  test('ends a causal value, but not by the only clock that a server knows', () => {
    const carts = new Carts([1, 2, 3]);
    const { cluster } = carts;
    const anna = new Session(carts, 'anna');
    anna.set(1, 'short', 'A', HOUR_MS / 2);
    anna.set(1, 'long', 'A', 3 * HOUR_MS);
    cluster.pass(300);
    carts.cut(1);
    cluster.isLeaderDown = true;
    cluster.wallErrorsMs.set(1, DAY_MS);
    interrupt(cluster, HOUR_MS);
    cluster.pass(1100);
    const early = cluster.submit(1, new Session(carts, 'ben').read('long'));
    cluster.pass(100);
    expect(cluster.results.has(early)).toBe(false);
    carts.reconnect(1);
    cluster.pass(400);
    expect(cluster.results.get(early)?.found).toBe(true);
    expect([...carts.held('short'), ...carts.held('long')]).toEqual([
      null,
      null,
      null,
      'A',
      'A',
      'A',
    ]);
  });
});

test('runs that are shorter than any interval add up, and so do the stops between them', () => {
  const cluster = clusterOn('aa');
  write(cluster, 'k', HOUR_MS);
  for (let left = 60; left > 0; left -= 2) {
    expect(minutesLeft(cluster, ['k'])).toEqual([left]);
    stop(cluster, 119_000);
  }
});

test('a secondary that takes over after a stop counts it', () => {
  const cluster = clusterOn('abcd');
  write(cluster, 'k', 3 * HOUR_MS);
  cluster.suspend(HOUR_MS);
  const { members } = cluster.node(1).machine.view;
  cluster.nodes.delete(1);
  cluster.adopt({ ...viewOf(2, rowOf(2, [2, 3]), [1, 2, 3]), members });
  expect(minutesLeft(cluster, ['k'], 2)).toEqual([120]);
});

test('a lease that gets a checkpoint does not give up a stop that is not confirmed yet', () => {
  const cluster = clusterOn('ab');
  ordered(undefined, cluster);
  write(cluster, 'k', 3 * HOUR_MS);
  cluster.run(1, asked({ type: 'grant', lease: 1, ttlMs: 60_000 }));
  cluster.isLeaderDown = true;
  stop(cluster, HOUR_MS);
  cluster.pass(5000);
  cluster.isLeaderDown = false;
  cluster.pass(500);
  expect(minutesLeft(cluster, ['k'])).toEqual([120]);
  expect(leaseLeftMs(cluster, 1)).toBeGreaterThan(50_000);
});

test('a replica that lacks the entry of a skipped stop does not take its time (L1)', () => {
  const cluster = ordered();
  cluster.run(1, asked({ type: 'grant', lease: 1, ttlMs: 60_000 }));
  cluster.pass(6000);
  cluster.lost = ({ message }) => message.type === 'prepare';
  sleep(cluster, HOUR_MS);
  cluster.pass(300);
  cluster.restart(2, 2);
  cluster.register();
  cluster.pass(300);
  const { members, namespaces } = cluster.node(1).machine.view;
  cluster.nodes.delete(1);
  cluster.lost = () => false;
  cluster.adopt({ ...viewOf(3, rowOf(3, [2, 3]), [1, 2, 3]), members, namespaces });
  cluster.pass(2000);
  expect(leaseLeftMs(cluster, 2)).toBeGreaterThan(40_000);
});

describe('while a new primary loads the leases', () => {
  const value = toBytes('v');
  const brief = (key: string, lease: number) => {
    return asked(transaction([{ type: 'put', key, value, lease, ttlMs: HOUR_MS }]));
  };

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

  test('only ranges wait, and a lease that ends meanwhile gets no timer', () => {
    const cluster = ordered();
    cluster.run(1, brief('k', 1));
    const release = holdLeases(cluster);
    const range = cluster.submit(1, asked(read()));
    expect(cluster.run(1, brief('k', 2))?.code).toBe(Code.Ok);
    expect(cluster.results.has(range)).toBe(false);
    release();
    cluster.pass(100);
    expect(keysOf(cluster.results.get(range))).toEqual(['k']);
    const renewed = cluster.run(1, asked({ type: 'renew', leases: [1] }));
    expect(renewed?.ordered?.leases).toEqual([{ lease: 1, ttlMs: 0 }]);
  });
});

test('clocks that are set one after the other do not look like a stop', () => {
  const cluster = clusterOn('abcd');
  write(cluster, 'k', HOUR_MS);
  for (const process of [2, 1, 3, VIEW_LEADER]) {
    cluster.wallErrorsMs.set(process, DAY_MS);
    cluster.suspend(0);
    cluster.pass(6000);
  }
  stop(cluster, 0);
  expect(minutesLeft(cluster, ['k'])).toEqual([60]);
});

test('a joined log advances no further than any former one, and any bytes are an anchor', () => {
  const one = {
    isOneMachine: true,
    skippedMs: 7,
    lossMs: 3,
    hasKeys: false,
    offsetsMs: new Map([
      [0, -5],
      [1, 10],
      [2, 10],
    ]),
  };
  const other = {
    isOneMachine: false,
    skippedMs: 9,
    lossMs: 4,
    hasKeys: true,
    offsetsMs: new Map([
      [0, -8],
      [1, 20],
    ]),
  };
  const joined = {
    ...other,
    offsetsMs: new Map([
      [0, -5],
      [1, 20],
    ]),
  };
  expect(unpackAnchor(packAnchor(joinedAnchor([one, other])))).toEqual(joined);
  for (const length of [0, 7, 17, 40]) {
    expect(unpackAnchor(new Uint8Array(length).fill(255)).skippedMs).toBe(0);
  }
});
