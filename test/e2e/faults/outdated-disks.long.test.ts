// No timer gives up an acknowledged write (D2). These tests wait for longer than every such timer.
import { expect, jest, test } from '@jest/globals';

import { run } from '../backup/support.js';
import { clientOf, startCluster } from '../support.js';
import { losePower, snapshot, start } from './snapshots.js';

jest.setTimeout(240_000);

const BEYOND_TIMERS = { timeoutMs: 40_000 };

test('an outdated disk does not take a learner as its witness', async () => {
  const cluster = await startCluster(3);
  const [sound, away, restored] = cluster.servers;
  const kvs = await clientOf(cluster, 60_000);
  await kvs.set('balance', 'old');
  const restore = await snapshot([restored!]);
  await cluster.settled(3);
  await away!.stop();
  await kvs.set('balance', 'new');
  await losePower([sound!, restored!]);
  restore();
  await start(away!, restored!);
  await expect(kvs.get('balance', BEYOND_TIMERS)).rejects.toThrow();
  await start(sound!);
  expect(await kvs.text().get('balance')).toMatchObject({ value: 'new' });
});

test('the last of three servers reads, and writes only when the others are removed', async () => {
  const cluster = await startCluster(3);
  const kvs = await clientOf(cluster, 60_000);
  await kvs.set('order', 'open');
  const gone = cluster.servers.slice(0, 2);
  await losePower(gone);
  await expect(kvs.set('other', 'v', BEYOND_TIMERS)).rejects.toThrow();
  expect(await kvs.text().get('order')).toMatchObject({ value: 'open' });
  for (const { lastPorts } of gone) await run(cluster, 'server', 'remove', lastPorts!.id);
  await kvs.set('order', 'paid');
});
