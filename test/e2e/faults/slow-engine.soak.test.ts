// A secondary whose storage engine is slower than its write-ahead log.
import { randomBytes } from 'node:crypto';

import { expect, jest, test } from '@jest/globals';

import { afterTest, clientOf, OwnCluster, temporaryDirectory } from '../support.js';

jest.setTimeout(600_000);

const MiB = 1024 * 1024;
const VALUE = randomBytes(MiB / 8);
/** 500 MiB. */
const KEYS = 4000;

test('a secondary with a stalled engine has bounded memory, and catches up later (R1)', async () => {
  const serverNodeOptions = ['--import', new URL('stalled-engine.js', import.meta.url).href];
  const cluster = new OwnCluster({ directory: temporaryDirectory(), serverNodeOptions });
  afterTest(() => cluster.killAll());
  await cluster.start(3);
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

  const metrics = await (await fetch(`http://${slow.ports!.http}/metrics`)).text();
  const pendingBytes = Number(/^kvs_engine_pending_bytes (.*)/m.exec(metrics)![1]);
  expect(pendingBytes).toBeGreaterThan(128 * MiB);
  expect(pendingBytes).toBeLessThan(300 * MiB);
  slow.signal('SIGUSR2');
  await cluster.waitForStatus('three copies', 300_000, ({ members, underReplicated }) => {
    return underReplicated === 0 && members.every(({ records }) => records >= KEYS);
  });
});
