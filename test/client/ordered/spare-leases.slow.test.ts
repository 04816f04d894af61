// A lock takes the lease of one that has just been released.
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';

import { expect, test } from '@jest/globals';

import { FakeQueue } from './fake-queue.js';

/** `sent` returns the types of the requests since its last call. */
function freeLock() {
  const queue = new FakeQueue(0);
  const types: string[] = [];
  for (const type of ['grant', 'transact', 'read', 'revoke'])
    queue.on(type, () => types.push(type));
  return { queue, space: queue.namespace(), sent: () => types.splice(0).join(' ') };
}

test('a free lock takes two requests, and its lease is revoked when it is not needed', async () => {
  const { queue, space, sent } = freeLock();
  const first = await space.lock('a');
  await first.release();
  expect(sent()).toBe('grant transact transact');
  const held = await space.withLock('a', (second) => [first.held, second.held]);
  expect([held, sent(), queue.keys]).toEqual([[false, true], 'transact transact', []]);
  await once(queue, 'revoke');
});

test('a lease with another time to live, or whose renewal is due, is not taken', async () => {
  const { space, sent } = freeLock();
  await space.withLock('a', () => undefined);
  await space.withLock('a', () => undefined, { ttlMs: 900 });
  await sleep(310);
  await space.withLock('a', () => undefined, { ttlMs: 900 });
  expect(sent().match(/grant/g)).toHaveLength(3);
});

test('a lease that a second release revokes is not taken', async () => {
  const { space, sent } = freeLock();
  const lock = await space.lock('a');
  await Promise.all([lock.release(), lock.release()]);
  expect(sent()).toContain('revoke');
  await space.withLock('a', () => undefined);
  expect(sent()).toMatch(/^grant/);
});
