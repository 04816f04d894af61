import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { LIMITS } from '../../../src/core/common/limits.js';
import {
  Field,
  type LeaseId,
  type LeaseStatus,
  type OrderedRequest,
  Relation,
} from '../../../src/core/common/ordered.js';
import type { LogRow } from '../../../src/core/view/view.js';
import { Cluster } from '../cluster.js';
import { following, LOG, rowOf, viewOf, withBuckets } from '../views.js';
import { absent, answerOf, asked, keysOf, ordered, put, read, transaction } from './namespace.js';

const LEASE = 7;

function renew(cluster: Cluster, ...leases: LeaseId[]): readonly LeaseStatus[] | undefined {
  return cluster.run(1, asked({ type: 'renew', leases }))?.ordered?.leases;
}

test('the keys of a lease disappear in one step, not before its time is over', () => {
  const cluster = ordered();
  cluster.run(1, asked({ type: 'grant', lease: LEASE, ttlMs: 1000 }));
  cluster.run(1, asked(transaction([put('a', '1', LEASE), put('b', '1')])));
  cluster.run(1, asked(transaction([put('c', '1', LEASE)])));
  cluster.pass(900);
  expect(renew(cluster, LEASE)).toEqual([{ lease: LEASE, ttlMs: 1000 }]);
  cluster.pass(900);
  expect(keysOf(cluster.run(1, asked(read())))).toEqual(['a', 'b', 'c']);
  cluster.pass(300);
  expect(keysOf(cluster.run(1, asked(read())))).toEqual(['b']);
  expect(cluster.run(1, asked(read()))?.ordered?.revision).toBe(4);
  expect(renew(cluster, LEASE)).toEqual([{ lease: LEASE, ttlMs: 0 }]);
});

test('one request renews many leases, and does not wait for one that is being ended', () => {
  const cluster = ordered();
  for (const lease of [1, 2]) cluster.run(1, asked({ type: 'grant', lease, ttlMs: 1000 }));
  renew(cluster, 1, 2);
  cluster.lost = ({ message }) => message.type === 'prepare';
  cluster.submit(1, asked({ type: 'revoke', lease: 1 }));
  expect(renew(cluster, 1, 2, 3)).toEqual([
    { lease: 2, ttlMs: 1000 },
    { lease: 3, ttlMs: 0 },
  ]);
});

test('the end of a lease is reported only when it is committed', () => {
  const cluster = ordered();
  cluster.run(1, asked({ type: 'grant', lease: LEASE, ttlMs: 60_000 }));
  cluster.run(1, asked(transaction([put('a', '1', LEASE)])));
  const isPrepare = (type: string): boolean => type === 'prepare';
  cluster.lost = ({ message }) => isPrepare(message.type);
  const revoked = cluster.submit(1, asked({ type: 'revoke', lease: LEASE }));
  cluster.pass(200);
  const renewed = cluster.submit(1, asked({ type: 'renew', leases: [LEASE] }));
  const written = cluster.submit(1, asked(transaction([put('b', '1', LEASE)])));
  cluster.pass(200);
  const all = [revoked, renewed, written];
  expect(all.map((request) => cluster.results.get(request))).toEqual(all.map(() => undefined));
  cluster.lost = () => false;
  cluster.pass(3000);
  const { Ok, LeaseEnded } = Code;
  const codes = all.map((request) => cluster.results.get(request)?.code);
  expect(codes).toEqual([Ok, Ok, LeaseEnded]);
  expect(cluster.results.get(renewed)?.ordered?.leases).toEqual([{ lease: LEASE, ttlMs: 0 }]);
  expect(keysOf(cluster.run(1, asked(read())))).toEqual([]);
});

test('many leases that are due end soon after each other', () => {
  const cluster = ordered();
  for (let lease = 1; lease <= 100; lease += 1) {
    cluster.run(1, asked({ type: 'grant', lease, ttlMs: 1000 }));
    cluster.run(1, asked(transaction([put(`k${lease}`, '1', lease)])));
  }
  cluster.pass(1300);
  expect(keysOf(cluster.run(1, asked(read())))).toEqual([]);
});

test('a lease holds more keys than one entry can delete', () => {
  const cluster = ordered();
  cluster.run(1, asked({ type: 'grant', lease: LEASE, ttlMs: 60_000 }));
  const long = 'x'.repeat(4000);
  const codes = Array.from({ length: 14 }, (_, round) => {
    const steps = Array.from({ length: 120 }, (__, at) => put(`${long}${round}-${at}`, '', LEASE));
    return cluster.run(1, asked(transaction(steps)))?.code;
  });
  const { Ok } = Code;
  expect(new Set(codes)).toEqual(new Set([Ok]));
  expect(renew(cluster, LEASE)).toEqual([{ lease: LEASE, ttlMs: 60_000 }]);
  const revoked = cluster.submit(1, asked({ type: 'revoke', lease: LEASE }));
  cluster.pass(500);
  expect(cluster.results.get(revoked)?.code).toBe(Ok);
  expect(keysOf(cluster.run(1, asked(read())))).toEqual([]);
});

test('a list has the time that is left and the number of keys', () => {
  const cluster = ordered();
  for (const lease of [300, 2, 1]) {
    cluster.run(1, asked({ type: 'grant', lease, ttlMs: 60_000 }));
    const keys = Array.from({ length: lease % 7 }, (_, at) => put(`${lease}/${at}`, '1', lease));
    cluster.run(1, asked(transaction(keys)));
  }
  cluster.run(1, asked(transaction([put('300/0', '1', 2)])));
  cluster.pass(10_000);
  cluster.run(1, asked({ type: 'renew', leases: [2] }));
  const list = (after: LeaseId): unknown => {
    const answer = answerOf(cluster, 1, asked({ type: 'leases', after }));
    return answer?.ordered?.leases.map((one) => [one.lease, one.remainingMs! < 51_000, one.keys]);
  };
  expect(list(0)).toEqual([
    [1, true, 1],
    [2, false, 3],
    [300, true, 5],
  ]);
  expect(list(2)).toEqual([[300, true, 5]]);
});

test('a query of the time to live does not renew the lease', () => {
  const cluster = ordered();
  const query = () =>
    cluster.run(1, asked({ type: 'timeToLive', lease: LEASE, withKeys: false }))?.ordered?.leases;
  cluster.run(1, asked({ type: 'grant', lease: LEASE, ttlMs: 1000 }));
  cluster.pass(600);
  expect(query()).toEqual([{ lease: LEASE, ttlMs: 1000, remainingMs: 400, keys: 0 }]);
  cluster.pass(600);
  expect(query()).toEqual([{ lease: LEASE, ttlMs: 0 }]);
});

function remainingMs(cluster: Cluster, at: number): number {
  const answer = answerOf(
    cluster,
    at,
    asked({ type: 'timeToLive', lease: LEASE, withKeys: false }),
  );
  return answer!.ordered!.leases[0]!.remainingMs ?? 0;
}

/** Makes another server the primary, and waits until it serves. */
function handOver(cluster: Cluster, to: number): void {
  const { view } = cluster.node(to).machine;
  const epoch = view.epoch + 1;
  const replicas = [to, ...[1, 2, 3].filter((one) => one !== to)];
  const row = { ...view.rows[0]!, epoch, replicas, target: replicas };
  cluster.adopt({ ...view, epoch, rows: [row], logs: new Map([[row.log, row]]) });
  cluster.pass(1500);
}

test.each([0, 1])('the next primary continues a lease that was renewed %d times', (renewals) => {
  const cluster = ordered();
  cluster.run(1, asked({ type: 'grant', lease: LEASE, ttlMs: 60_000 }));
  if (renewals > 0) renew(cluster, LEASE);
  cluster.run(1, asked(transaction([put('a', '1', LEASE)])));
  cluster.pass(20_000);
  handOver(cluster, 2);
  expect(remainingMs(cluster, 2) / 1000).toBeCloseTo(38.5, 0);
});

test.each([0, 1])('a failover gives a short lease its whole time after %d renewals', (renewals) => {
  const cluster = ordered();
  cluster.run(1, asked({ type: 'grant', lease: LEASE, ttlMs: 3000 }));
  if (renewals > 0) renew(cluster, LEASE);
  cluster.pass(2000);
  handOver(cluster, 2);
  expect(remainingMs(cluster, 2)).toBeGreaterThanOrEqual(1500);
});

test('the first renewal of a new lease logs nothing', () => {
  const cluster = ordered();
  cluster.run(1, asked({ type: 'grant', lease: LEASE, ttlMs: 60_000 }));
  cluster.lost = ({ message }) => message.type === 'prepare';
  expect(renew(cluster, LEASE)).toEqual([{ lease: LEASE, ttlMs: 60_000 }]);
});

test('grants, revokes and compactions keep their outcomes at the next primary (D4)', () => {
  const cluster = ordered();
  const lease = -(2n ** 63n);
  const grant = { type: 'grant', lease, ttlMs: LIMITS.leaseTtlMs } as const;
  const revoke = { type: 'revoke', lease } as const;
  const compact = (revision: number) => ({ type: 'compact', revision }) as const;
  const { Ok, LeaseEnded, LeaseExists, Compacted, FutureRevision, TooLarge } = Code;
  const expected: [OrderedRequest, Code, version: number][] = [
    [revoke, LeaseEnded, 0],
    [{ ...grant, ttlMs: LIMITS.leaseTtlMs + 1 }, TooLarge, 0],
    [grant, Ok, 1],
    [grant, LeaseExists, 0],
    [compact(2), FutureRevision, 1],
    [transaction([put('a', '1', lease), put('b', '1', lease)]), Ok, 2],
    [revoke, Ok, 3],
    [revoke, LeaseEnded, 0],
    [compact(1), Ok, 3],
    [compact(1), Compacted, 1],
    [grant, Ok, 3],
  ];
  const operations = expected.map(([request]) => asked(request));
  const outcomes = (at: number): unknown[] =>
    operations.map((one) => {
      const { code, version } = answerOf(cluster, at, one)!;
      return [one.ordered, code, version];
    });
  expect(outcomes(1)).toEqual(expected);
  handOver(cluster, 2);
  expect(outcomes(2)).toEqual(expected);
  expect(outcomes(3)).toEqual(expected);
  // The late copies of the revokes have not ended the new lease.
  const listed = answerOf(cluster, 2, asked({ type: 'leases', after: 0 }));
  expect(listed?.ordered?.leases).toMatchObject([{ lease, ttlMs: LIMITS.leaseTtlMs }]);
});

test('ids have 64 bits, and none of them makes a lease end with its last key', () => {
  const cluster = ordered();
  const ids = [1, 2 ** 52, 2n ** 53n, 2n ** 53n + 1n, 2n ** 63n - 1n, -(2n ** 63n), -(2 ** 40), -1];
  for (const lease of ids) {
    cluster.run(1, asked({ type: 'grant', lease, ttlMs: 60_000 }));
    cluster.run(1, asked(transaction([put('a', '1', lease)])));
    const holding = (relation: Relation): LeaseId[] =>
      ids.filter((number) => {
        const condition = { ...absent('a'), field: Field.Lease, relation, number };
        return cluster.run(1, asked(transaction([], [condition])))?.ordered?.succeeded;
      });
    expect(holding(Relation.Equal)).toEqual([lease]);
    expect(holding(Relation.Less)).toEqual(ids.filter((other) => lease < other));
  }
  handOver(cluster, 2);
  const listed = (after: LeaseId): unknown =>
    answerOf(cluster, 2, asked({ type: 'leases', after }))?.ordered?.leases.map((one) => one.lease);
  expect([listed(0), listed(ids[4]!)]).toEqual([ids, ids.slice(5)]);
});

test('a query lists all keys of a lease, also more than a page', () => {
  const cluster = ordered();
  cluster.run(1, asked({ type: 'grant', lease: LEASE, ttlMs: 60_000 }));
  const held = Array.from({ length: 1250 }, (_, at) => `k${1000 + at}`);
  for (let at = 0; at < held.length; at += 250) {
    cluster.run(1, asked(transaction(held.slice(at, at + 250).map((key) => put(key, '', LEASE)))));
  }
  const query = { type: 'timeToLive', lease: LEASE, withKeys: true } as const;
  const pages = [query, { ...query, after: held[1023]! }].map((one) => {
    const answer = answerOf(cluster, 1, asked(one))!;
    return { ...answer.ordered!.leases[0], more: answer.more };
  });
  expect(pages).toMatchObject([
    { keys: held.length, held: held.slice(0, 1024), more: true },
    { keys: held.length, held: held.slice(1024), more: false },
  ]);
});

test('a restart of all servers costs a lease at most 5 s of its count', () => {
  const cluster = ordered();
  cluster.run(1, asked({ type: 'grant', lease: LEASE, ttlMs: 60_000 }));
  cluster.pass(22_000);
  for (const one of [1, 2, 3]) cluster.restart(one, 2);
  cluster.register();
  handOver(cluster, 1);
  expect(remainingMs(cluster, 1)).toBeGreaterThan(36_000);
  expect(remainingMs(cluster, 1)).toBeLessThan(43_000);
});

test('primaries that change in quick succession do not keep a lease alive', () => {
  const cluster = ordered();
  cluster.run(1, asked({ type: 'grant', lease: LEASE, ttlMs: 10_000 }));
  renew(cluster, LEASE);
  for (const to of [2, 3, 1, 2, 3, 1, 2, 3, 1]) handOver(cluster, to);
  expect(remainingMs(cluster, 1)).toBe(0);
});

test('a renewal waits until its checkpoint is cleared, and the next ones log nothing', () => {
  const cluster = ordered();
  cluster.run(1, asked({ type: 'grant', lease: LEASE, ttlMs: 60_000 }));
  cluster.pass(20_000);
  cluster.lost = ({ message }) => message.type === 'prepare';
  const renewals = [1, 2].map(() => cluster.submit(1, asked({ type: 'renew', leases: [LEASE] })));
  const codes = (): unknown[] => renewals.map((one) => cluster.results.get(one)?.code);
  cluster.pass(200);
  expect(codes()).toEqual([undefined, undefined]);
  cluster.lost = () => false;
  cluster.pass(2000);
  expect(codes()).toEqual([Code.Ok, Code.Ok]);
  const logged = cluster.node(1).log.length;
  expect(renew(cluster, LEASE)).toEqual([{ lease: LEASE, ttlMs: 60_000 }]);
  expect(cluster.node(1).log).toHaveLength(logged);
  handOver(cluster, 2);
  expect(remainingMs(cluster, 2)).toBeGreaterThan(58_000);
});

test('a lease counts its keys exactly, however often they come and go', () => {
  const cluster = ordered();
  cluster.run(1, asked({ type: 'grant', lease: LEASE, ttlMs: 60_000 }));
  const counts = [LEASE, 0, LEASE, 0, LEASE].map((lease) => {
    for (const key of ['a', 'b']) cluster.run(1, asked(transaction([put(key, '1', lease)])));
    const answer = cluster.run(1, asked({ type: 'timeToLive', lease: LEASE, withKeys: false }));
    return answer?.ordered?.leases[0]?.keys;
  });
  expect(counts).toEqual([2, 0, 2, 0, 2]);
});

describe('a lease whose namespace gets another log', () => {
  const SERVERS = [1, 2, 3];
  const HALVES = [0, 1].map((bucket) => withBuckets(rowOf(1, SERVERS), [bucket]));
  const WHOLE = { ...withBuckets(rowOf(1, SERVERS), [0, 1]), log: LOG + 10 };

  /** Grants the lease for a minute, and lets 30 s pass. */
  function granted(rows: readonly LogRow[]): Cluster {
    const cluster = new Cluster(SERVERS);
    const { namespaces } = ordered().node(1).machine.view;
    cluster.adopt({ ...viewOf(2, rows, SERVERS), namespaces });
    cluster.pass(1000);
    cluster.run(1, asked({ type: 'grant', lease: LEASE, ttlMs: 60_000 }));
    cluster.pass(30_000);
    return cluster;
  }

  function change(cluster: Cluster, rows: readonly LogRow[]): void {
    const { epoch: last, namespaces } = cluster.node(1).machine.view;
    const epoch = last + 1;
    const next = rows.map((row) => ({ ...row, epoch }));
    cluster.adopt({ ...viewOf(epoch, next, SERVERS), namespaces });
    cluster.pass(2000);
  }

  test('continues after a division, and on a server that has copied it', () => {
    const cluster = granted([{ ...WHOLE, replicas: [1, 2], target: [1, 2] }]);
    const halves = HALVES.map((row) => ({ ...row, replicas: [1, 2] }));
    change(cluster, following([{ ...WHOLE, target: [1, 2] }], halves));
    change(cluster, halves);
    change(
      cluster,
      HALVES.map((row) => ({ ...row, replicas: [3, 1, 2] })),
    );
    expect(remainingMs(cluster, 3)).toBeGreaterThan(23_800);
    expect(remainingMs(cluster, 3)).toBeLessThan(25_000);
  });

  test('continues after a join, and at the next primary', () => {
    const cluster = granted(HALVES);
    change(cluster, following(HALVES, [WHOLE]));
    change(cluster, [WHOLE]);
    change(cluster, [{ ...WHOLE, replicas: [2, 1, 3] }]);
    expect(remainingMs(cluster, 2)).toBeGreaterThan(23_800);
    expect(remainingMs(cluster, 2)).toBeLessThan(25_000);
  });
});

/** Stops server 1 for `ms`. Returns the keys that the first read after its start finds. */
function keysAfterStop(cluster: Cluster, ms: number, leasesUseWallClock = true): unknown {
  cluster.now += ms;
  cluster.leasesUseWallClock = leasesUseWallClock;
  cluster.restart(1, cluster.starts + 1);
  cluster.register();
  const request = cluster.submit(1, asked(read()));
  while (!cluster.results.has(request)) cluster.pass(10);
  expect(cluster.results.get(request)?.code).toBe(Code.Ok);
  return keysOf(cluster.results.get(request));
}

/** Returns one server with the key `a` under a lease of a minute. */
function leasedAlone(): Cluster {
  const cluster = new Cluster([1]);
  cluster.adopt(viewOf(1, rowOf(1, [1]), [1]));
  keysAfterStop(ordered(undefined, cluster), 0);
  cluster.run(1, asked({ type: 'grant', lease: LEASE, ttlMs: 60_000 }));
  cluster.run(1, asked(transaction([put('a', '1', LEASE)])));
  return cluster;
}

describe('a store that counts its stops (L1)', () => {
  test('ends a lease before the first read, and not early', () => {
    expect(keysAfterStop(leasedAlone(), 58_000)).toEqual(['a']);
    expect(keysAfterStop(leasedAlone(), 60_100)).toEqual([]);
  });

  test('adds up short stops since the last renewal', () => {
    const cluster = leasedAlone();
    keysAfterStop(cluster, 50_000);
    expect(renew(cluster, LEASE)).toEqual([{ lease: LEASE, ttlMs: 60_000 }]);
    expect([1, 2, 3].map(() => keysAfterStop(cluster, 25_000))).toEqual([['a'], ['a'], []]);
  });

  test('does not prolong a lease when its clock is set back', () => {
    const cluster = leasedAlone();
    cluster.wallErrorsMs.set(1, -3_600_000);
    keysAfterStop(cluster, 0);
    cluster.pass(61_000);
    expect(keysOf(cluster.run(1, asked(read())))).toEqual([]);
  });

  test.each([0, 6000])(
    'counts from its start if a cluster has renewed the lease %i ms ago',
    (ms) => {
      const cluster = leasedAlone();
      expect(keysAfterStop(cluster, 100_000, false)).toEqual(['a']);
      renew(cluster, LEASE);
      cluster.pass(ms);
      expect(keysAfterStop(cluster, 0)).toEqual(['a']);
      cluster.pass(100);
      expect(keysAfterStop(cluster, 61_000)).toEqual([]);
    },
  );
});
