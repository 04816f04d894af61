// A lease never counts as held for longer than at the server, whatever happens to this process.
import { afterEach, beforeEach, expect, jest, test } from '@jest/globals';

import { useFakeClock } from '../../support/fake-clock.js';
import { Lease, LeaseRenewals, LeaseTime, momentNow } from '../../../src/client/ordered/lease.js';
import { Code } from '../../../src/core/common/codes.js';
import { LIMITS } from '../../../src/core/common/limits.js';
import type { LeaseId, LeaseStatus } from '../../../src/core/common/ordered.js';
import { KvsError } from '../../../src/runtime/kvs-error.js';

const TTL_MS = 9000;

type Renew = (leases: LeaseId[]) => Promise<readonly LeaseStatus[]>;

let useRealClock: () => void;
beforeEach(() => void (useRealClock = useFakeClock()));
afterEach(() => useRealClock());

const answers: Renew = (leases) =>
  Promise.resolve(leases.map((lease) => ({ lease, ttlMs: TTL_MS })));
const isAway = (): Promise<never> => Promise.reject(KvsError.ofCode(Code.Unavailable, 'away'));

/** Returns a function that begins leases which are renewed together. */
function leasesWith(
  renew: Renew,
  renewals = new LeaseRenewals(),
): (id?: LeaseId, ttlMs?: number) => Lease {
  return (id = 1, ttlMs = TTL_MS) => {
    const time = new LeaseTime(id, ttlMs, momentNow());
    renewals.add(renew, time);
    return new Lease(time, () => {
      renewals.remove(renew, time);
      return Promise.resolve();
    });
  };
}

test('it is held while the server answers, and leaves no timer behind', async () => {
  const lease = leasesWith(answers)();
  await jest.advanceTimersByTimeAsync(10 * TTL_MS);
  expect(lease.held).toBe(true);
  await lease.revoke();
  expect(lease.signal.aborted).toBe(true);
  expect(jest.getTimerCount()).toBe(0);
});

test('it ends when the server was away for its time to live, counted from the last renewal', async () => {
  let isThere = true;
  const lease = leasesWith((leases) => (isThere ? answers(leases) : isAway()))();
  await jest.advanceTimersByTimeAsync(TTL_MS / 3);
  isThere = false;
  await jest.advanceTimersByTimeAsync(TTL_MS - 1);
  expect(lease.signal.aborted).toBe(false);
  await jest.advanceTimersByTimeAsync(1);
  expect(lease.signal.reason).toMatchObject({ code: 'LEASE_ENDED' });
  expect(jest.getTimerCount()).toBe(0);
  isThere = true;
  await jest.advanceTimersByTimeAsync(TTL_MS);
  expect(lease.held).toBe(false);
});

test('a renewal that is answered too late does not bring it back', async () => {
  let answer = (): void => undefined;
  const lease = leasesWith((leases) => {
    return new Promise((resolve) => (answer = () => resolve(answers(leases))));
  })();
  await jest.advanceTimersByTimeAsync(TTL_MS);
  answer();
  await jest.advanceTimersByTimeAsync(1);
  expect(lease.held).toBe(false);
});

test('it counts the time in which the machine was suspended', () => {
  const lease = leasesWith(answers)();
  // The monotonic clock and all timers stand still meanwhile.
  jest.setSystemTime(Date.now() + TTL_MS);
  expect(lease.held).toBe(false);
  expect(lease.signal.aborted).toBe(true);
});

test('only the leases end whose end the server reports', async () => {
  // The state of the third lease is not known yet.
  const states = [
    { lease: 1, ttlMs: 0 },
    { lease: 2, ttlMs: TTL_MS },
  ];
  const begin = leasesWith(() => Promise.resolve(states));
  const leases = [begin(1), begin(2), begin(3)];
  await jest.advanceTimersByTimeAsync(TTL_MS / 3);
  expect(leases.map(({ signal }) => signal.aborted)).toEqual([true, false, false]);
  await jest.advanceTimersByTimeAsync((TTL_MS * 2) / 3);
  expect(leases.map(({ signal }) => signal.aborted)).toEqual([true, false, true]);
});

test('a forbidden lease ends at its next renewal, also beside an allowed one', async () => {
  const denied = KvsError.ofCode(Code.NotAllowed, 'ann may not use lease 2');
  const begin = leasesWith((ids) => (ids.includes(1) ? answers([1]) : Promise.reject(denied)));
  const leases = [begin(1), begin(2)];
  await jest.advanceTimersByTimeAsync(TTL_MS / 3);
  expect(leases.map(({ signal }) => signal.reason as unknown)).toEqual([undefined, denied]);
});

test('it ends when its namespace is deleted, and can still be revoked', async () => {
  const isGone = KvsError.ofCode(Code.WrongNamespace, 'namespace config was deleted');
  const lease = leasesWith(() => Promise.reject(isGone))();
  await jest.advanceTimersByTimeAsync(TTL_MS / 3);
  expect(lease.signal.aborted).toBe(true);
  const time = new LeaseTime(2, TTL_MS, momentNow());
  await expect(new Lease(time, () => Promise.reject(isGone)).revoke()).resolves.toBeUndefined();
});

test('many leases share a timer and few requests, whenever each began', async () => {
  const requests: number[] = [];
  const begin = leasesWith((leases) => {
    requests.push(leases.length);
    return answers(leases);
  });
  const count = 2 * LIMITS.renewedLeases;
  const leases: Lease[] = [];
  for (let id = 1; id <= count; id += 1) {
    leases.push(begin(id));
    await jest.advanceTimersByTimeAsync(TTL_MS / 3 / count);
  }
  expect(jest.getTimerCount()).toBe(1);
  requests.length = 0;
  await jest.advanceTimersByTimeAsync(10 * TTL_MS);
  expect(leases.every(({ held }) => held)).toBe(true);
  // Each lease is renewed at least three times in its time to live, and at most six times.
  expect(requests.length).toBeLessThanOrEqual(3 * 6 * 10);
  expect(Math.max(...requests)).toBeLessThanOrEqual(LIMITS.renewedLeases);
});

test('a lease with a short time to live does not renew the others each time', async () => {
  const renewed = new Map<LeaseId, number>();
  const begin = leasesWith((leases) => {
    for (const id of leases) renewed.set(id, (renewed.get(id) ?? 0) + 1);
    return answers(leases);
  });
  const all = [begin(1, TTL_MS), begin(2, 100 * TTL_MS)];
  await jest.advanceTimersByTimeAsync(100 * TTL_MS);
  expect(all.every(({ held }) => held)).toBe(true);
  expect(renewed.get(2)).toBeLessThanOrEqual(6);
});

test('the longest time to live fits a timer', async () => {
  let renewals = 0;
  const begin = leasesWith((leases) => {
    renewals += 1;
    return answers(leases);
  });
  const lease = begin(1, 3_650 * 86_400_000);
  await jest.advanceTimersByTimeAsync(60_000);
  expect(renewals).toBe(0);
  await lease.revoke();
});

test('without a server, `await using` ends without an error', async () => {
  const lease = new Lease(new LeaseTime(1, TTL_MS, momentNow()), isAway);
  await lease[Symbol.asyncDispose]();
  expect(lease.held).toBe(false);
});

test('a namespace that does not answer does not delay the renewals of another one', async () => {
  const renewals = new LeaseRenewals();
  const silent = leasesWith(() => new Promise(() => undefined), renewals)();
  const other = leasesWith(answers, renewals)();
  await jest.advanceTimersByTimeAsync(2 * TTL_MS);
  expect([silent.held, other.held]).toEqual([false, true]);
});

test('an abandoned lease is not renewed', async () => {
  const renew = jest.fn(answers);
  leasesWith(renew)().abandon();
  await jest.advanceTimersByTimeAsync(TTL_MS);
  expect(renew).not.toHaveBeenCalled();
});
