// `waitMs` ends the wait for a lock, also in a process that has taken many and collects garbage.
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

import { expect, test } from '@jest/globals';

import { Origin } from '../../../src/client/origin.js';
import { Lease, LeaseTime, momentNow } from '../../../src/client/ordered/lease.js';
import { Lock, type Space } from '../../../src/client/ordered/lock.js';
import type { OrderedValue } from '../../../src/client/ordered/ordered-types.js';

const older: OrderedValue = {
  key: Buffer.from('lock/a/0000000000000000/1'),
  value: Buffer.alloc(0),
  created: 0,
  modified: 0,
  writes: 1,
  lease: 1,
};

function leaseAt(revision: number): Lease {
  return new Lease(new LeaseTime(2, 3_600_000, momentNow()), () => Promise.resolve(), revision);
}

test('the wait for a lock ends in time after many others were taken', async () => {
  let isFree = true;
  let revision = 1;
  const space: Space = {
    name: 'locks',
    tokens: new Origin('', 1),
    lease: () => Promise.resolve(leaseAt(revision)),
    transact: () => Promise.resolve({ succeeded: true, revision: ++revision, results: [] }),
    scan: () => ({ revision, toArray: () => Promise.resolve(isFree ? [] : [older]) }),
    async *watch(_, { signal }) {
      yield { revision, changes: [older], token: String(revision) };
      await new Promise((resolve) => signal?.addEventListener('abort', resolve));
    },
  };
  for (let count = 0; count < 5000; count += 1) await Lock.take(space, 'a', { waitMs: 1000 });
  isFree = false;
  setFlagsFromString('--expose-gc');
  const collecting = setInterval(runInNewContext('gc') as () => void, 50);
  const late = new Promise((resolve) => setTimeout(() => resolve('still waiting'), 2000).unref());
  const taken = Lock.take(space, 'a', { waitMs: 300 }).catch((error) => error.code);
  const outcome = await Promise.race([taken, late]);
  clearInterval(collecting);
  expect(outcome).toBe('LOCK_TIMEOUT');
});

/** A lock that `ahead` others wait for or hold. Its watches end only by their signal. */
function busySpace(lease: Lease, ahead: number, onWatch: (quietMs?: number) => void): Space {
  const queue = Array.from({ length: ahead }, () => older);
  return {
    name: 'locks',
    tokens: new Origin('', 1),
    lease: () => Promise.resolve(lease),
    transact: () => Promise.resolve({ succeeded: true, revision: 2, results: [] }),
    scan: () => ({ revision: 2, toArray: () => Promise.resolve(queue) }),
    async *watch(_, { signal }, quietMs) {
      const aborted = new Promise((resolve) => signal?.addEventListener('abort', resolve));
      onWatch(quietMs);
      await aborted;
      yield* [];
    },
  };
}

test.each([
  [1, {}, 0],
  [2, {}, 10_000],
  [2, { waitMs: 4000 }, 4000],
  [2, { ttlMs: 3_600_000 }, 30_000],
])('behind %d with %j, a server may be silent for %d ms', async (ahead, options, wantedMs) => {
  const lease = leaseAt(1);
  const seen: unknown[] = [];
  const space = busySpace(lease, ahead, (quietMs) => {
    seen.push(quietMs);
    lease.abandon();
  });
  await expect(Lock.take(space, 'a', options)).rejects.toThrow('the lease ended while waiting');
  expect(seen).toEqual([wantedMs]);
});

test('the signal of a lease is aborted also if it is first read after the end', () => {
  const lease = leaseAt(1);
  lease.abandon();
  expect(lease.signal.reason).toMatchObject({ code: 'LEASE_ENDED' });
});
