// A server whose storage engine is slower than its write-ahead log.
import { randomBytes } from 'node:crypto';

import { expect, jest, test } from '@jest/globals';

import type { Daemon } from '../../../src/tools/harness/local-cluster.js';
import { afterTest, clientOf, OwnCluster, temporaryDirectory } from '../support.js';

jest.setTimeout(600_000);

const MiB = 1024 * 1024;
const VALUE = randomBytes(MiB / 8);
/** 500 MiB. */
const KEYS = 4000;

async function stallableCluster(): Promise<OwnCluster> {
  const serverNodeOptions = ['--import', new URL('stalled-engine.js', import.meta.url).href];
  const cluster = new OwnCluster({ directory: temporaryDirectory(), serverNodeOptions });
  afterTest(() => cluster.killAll());
  await cluster.start(3);
  return cluster;
}

async function expectBoundedBacklog(server: Daemon): Promise<void> {
  const metrics = await (await fetch(`http://${server.ports!.http}/metrics`)).text();
  const pendingBytes = Number(/^kvs_engine_pending_bytes (.*)/m.exec(metrics)![1]);
  expect(pendingBytes).toBeGreaterThan(128 * MiB);
  expect(pendingBytes).toBeLessThan(300 * MiB);
}

test('a secondary with a stalled engine has bounded memory, and catches up later (R1)', async () => {
  const cluster = await stallableCluster();
  const client = await clientOf(cluster, 60_000);
  await client.admin.namespaces.create('filled', { kind: 'ordered' });
  const filled = client.namespace('filled');
  await filled.set('0', VALUE);
  const { primary } = await client.admin.locate('0', { namespace: 'filled' });
  const slow = cluster.servers.find(({ listen }) => listen !== primary)!;
  slow.signal('SIGUSR2');
  let next = 0;
  const write = async (): Promise<void> => {
    while (next < KEYS) await filled.set(`${next++}`, VALUE);
  };
  await Promise.all(Array.from({ length: 8 }, write));

  await expectBoundedBacklog(slow);
  slow.signal('SIGUSR2');
  await cluster.waitForStatus('three copies', 300_000, ({ members, underReplicated }) => {
    return underReplicated === 0 && members.every(({ records }) => records >= KEYS);
  });
});

test('a participant of transactions with a stalled engine has bounded memory (R1)', async () => {
  const cluster = await stallableCluster();
  await cluster.settled(3);
  const client = await clientOf(cluster, 60_000);
  // With one copy, no other server waits for the slow one, so it stays primary.
  await client.admin.namespaces.create('single', { replicas: 1 });
  const single = client.namespace('single');
  const slow = cluster.servers[0]!;
  // The primary of the first key coordinates.
  const [firsts, seconds]: [string[], string[]] = [[], []];
  for (let key = 0; seconds.length < KEYS; key += 1) {
    const { primary } = await client.admin.locate(`${key}`, { namespace: 'single' });
    (primary === slow.listen ? seconds : firsts).push(`${key}`);
  }
  const commit = (at: number, timeoutMs: number): Promise<unknown> => {
    const first = { key: firsts[at % firsts.length]!, value: `${at}` };
    return single.setr([first, { key: seconds[at]!, value: VALUE }], { timeoutMs });
  };
  slow.signal('SIGUSR2');
  let next = 0;
  const failed: number[] = [];
  const write = async (): Promise<void> => {
    while (next < KEYS && failed.length === 0) {
      const at = next++;
      await commit(at, 20_000).catch(() => failed.push(at));
    }
  };
  await Promise.all(Array.from({ length: 8 }, write));

  await expectBoundedBacklog(slow);
  slow.signal('SIGUSR2');
  for (const at of failed) await commit(at, 60_000);
  expect(await single.count()).toBe(2 * next);
});
