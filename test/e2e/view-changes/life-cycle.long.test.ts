import { cpSync } from 'node:fs';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import { type Daemon, waitFor } from '../../../src/tools/harness/local-cluster.js';
import { clientOf, startCluster, temporaryDirectory, THROUGH_FAULTS_MS } from '../support.js';
import { checkWay, Departure, MAIN_WAYS } from './life-cycle.js';

jest.setTimeout(240_000);

test.each([...MAIN_WAYS])('nothing waits for a server that $name', checkWay);

/** Returns a server that runs, and a function that starts a copy of it. */
async function cloned(servers: number): Promise<[Departure, (...options: string[]) => Daemon]> {
  const original = new Departure(await startCluster(servers));
  const copy = join(temporaryDirectory(), 'copy');
  await original.server.stop();
  cpSync(original.data, copy, { recursive: true });
  await original.start();
  await original.until('up');
  return [original, (...options) => original.cluster.spawnServer(['--data-dir', copy, ...options])];
}

async function exitsAsDuplicate(server: Daemon): Promise<void> {
  await waitFor(`${server.name} to exit`, 60_000, () => !server.alive);
  expect(server.logTail()).toMatch(/DUPLICATE_SERVER.*neither copy was changed/);
}

test('a clone of a running server exits before it serves (V7)', async () => {
  const [{ cluster, address }, startClone] = await cloned(1);
  const kvs = await clientOf(cluster, THROUGH_FAULTS_MS);
  await kvs.set('order', 'paid');
  // The first start has the incarnation of the original, and the others have higher ones.
  for (const options of [[], [], ['--listen', '127.0.0.1:0', '--advertise', address]]) {
    const clone = startClone(...options);
    await exitsAsDuplicate(clone);
    expect(clone.logTail()).not.toContain('serving as');
  }
  expect(await kvs.get('order')).not.toBeNull();
});

test('a server exits if a clone has displaced it during a pause (V7)', async () => {
  const [original, startClone] = await cloned(3);
  const { cluster, server } = original;
  const kvs = await clientOf(cluster, THROUGH_FAULTS_MS);
  await kvs.set('order', 'paid');
  server.signal('SIGSTOP');
  await startClone().ready();
  await cluster.settled(3);
  server.signal('SIGCONT');
  await exitsAsDuplicate(server);
  expect(await kvs.get('order')).not.toBeNull();
  await kvs.set('order', 'sent');
});
