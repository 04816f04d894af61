// Waiters and holders of locks, with a server that fails as each test wants.
import { once } from 'node:events';
import { setImmediate } from 'node:timers/promises';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

import { expect, test } from '@jest/globals';

import type { Lock } from '../../../src/client/index.js';
import { Lease, LeaseTime, momentNow } from '../../../src/client/ordered/lease.js';
import { Code } from '../../../src/core/common/codes.js';
import { KvsError } from '../../../src/runtime/kvs-error.js';
import { FakeQueue } from './fake-queue.js';

test('the wait for a lock ends in time after many others were taken', async () => {
  const queue = new FakeQueue(0);
  const space = queue.namespace();
  for (let count = 0; count < 500; count += 1) {
    await (await space.lock('a', { waitMs: 1000 })).release();
  }
  const holder = await space.lock('a');
  setFlagsFromString('--expose-gc');
  const collecting = setInterval(runInNewContext('gc') as () => void, 50);
  const outcome = await space.lock('a', { waitMs: 300 }).catch((error) => error.code);
  clearInterval(collecting);
  await holder.release();
  expect(outcome).toBe('LOCK_TIMEOUT');
});

test.each([
  [1, {}, 2000],
  [2, {}, 10_000],
  [2, { waitMs: 4000 }, 4000],
  [2, { ttlMs: 3_600_000 }, 30_000],
])('behind %d with %j, a server may be silent for %d ms', async (ahead, options, waitMs) => {
  const queue = new FakeQueue(ahead);
  const end = new AbortController();
  const taken = queue.namespace().lock('a', { ...options, signal: end.signal });
  expect(await once(queue, 'changes')).toMatchObject([{ waitMs }]);
  end.abort(new Error('enough'));
  await expect(taken).rejects.toThrow('enough');
});

test.each([1, 3])(
  '300 contenders for %d places are linear and keep their order',
  async (holders) => {
    const queue = new FakeQueue(0);
    let requests = 0;
    for (const type of ['grant', 'transact', 'read', 'changes', 'revoke']) {
      queue.on(type, () => (requests += 1));
    }
    const space = queue.namespace();
    const ahead: number[] = [];
    const work = async ({ token }: Lock): Promise<void> => {
      await setImmediate();
      ahead.push(queue.keys.filter(({ created }) => created < token).length);
    };
    const options = { holders, ttlMs: 3_600_000 };
    await Promise.all(Array.from({ length: 300 }, () => space.withLock('a', work, options)));
    expect(Math.max(...ahead)).toBeLessThan(holders);
    expect(requests / 300).toBeLessThanOrEqual(7 + 2 * holders);
    expect(queue.sentKeys / 300).toBeLessThanOrEqual((holders + 3) ** 2);
  },
);

test('a waiter reads further pages until it has seen as many keys as there are places', async () => {
  const queue = new FakeQueue(5);
  queue.pageKeys = 2;
  const space = queue.namespace();
  const late = space.lock('a', { holders: 5, waitMs: 0 });
  await expect(late).rejects.toMatchObject({ code: 'LOCK_TIMEOUT' });
  await (await space.lock('a', { holders: 6, waitMs: 0 })).release();
});

test('a waiter queues again after an outage that is longer than its lease', async () => {
  const queue = new FakeQueue();
  const taken = queue.namespace().lock('a', { ttlMs: 500 });
  await once(queue, 'changes');
  queue.refusal = () => KvsError.ofCode(Code.Unavailable, 'away');
  await once(queue, 'revoke');
  queue.refusal = () => null;
  await once(queue, 'changes');
  expect(queue.keys).toHaveLength(2);
  queue.remove(queue.keys.slice(0, 1));
  const lock = await taken;
  expect(lock).toMatchObject({ held: true, token: queue.keys[0]!.created });
  await lock.release();
});

test.each([
  ['LOCK_TIMEOUT', KvsError.ofCode(Code.Unavailable, 'away')],
  ['NOT_ALLOWED', KvsError.ofCode(Code.NotAllowed, 'revoked')],
  ['CLOSED', KvsError.ofProcess('CLOSED', 'closed', '')],
])('a limited wait ends with %s', async (code, error) => {
  const queue = new FakeQueue();
  const taken = queue.namespace().lock('a', { ttlMs: 500, waitMs: 1500 });
  await once(queue, 'changes');
  queue.refusal = () => error;
  await expect(taken).rejects.toMatchObject({ code });
});

test('a time to live that is too short for any wait is reported', async () => {
  const queue = new FakeQueue();
  queue.on('grant', () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5));
  await expect(queue.namespace().lock('a', { ttlMs: 1 })).rejects.toThrow(
    'the lease expired or was revoked while',
  );
});

test('a holder whose watch is refused learns of its loss by reading', async () => {
  const queue = new FakeQueue(0);
  const lock = await queue.namespace().lock('a');
  const gone = KvsError.ofCode(Code.Compacted, 'gone');
  queue.refusal = ({ type }) => (type === 'changes' ? gone : null);
  queue.remove(queue.keys);
  await once(lock.signal, 'abort');
  expect(lock.signal.reason).toMatchObject({ code: 'LOCK_LOST' });
});

test('the signal of a lease is aborted also if it is first read after the end', () => {
  const lease = new Lease(new LeaseTime(2, 3_600_000, momentNow()), () => Promise.resolve());
  lease.abandon();
  expect(lease.signal.reason).toMatchObject({ code: 'LEASE_ENDED' });
});

test('the contenders of one client get the lock in their order', async () => {
  const queue = new FakeQueue(0);
  const space = queue.namespace();
  const order: number[] = [];
  const all = Array.from({ length: 100 }, (_, at) => at);
  const options = { ttlMs: 3_600_000 };
  await Promise.all(all.map((at) => space.withLock('a', () => order.push(at), options)));
  expect(order).toEqual(all);
});
