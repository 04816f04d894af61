import { expect, test } from '@jest/globals';

import { clientOf, newCluster, temporaryDirectory, THROUGH_FAULTS_MS } from '../support.js';

const WAIT_MS = 120_000;

test('a drain waits for a dead holder until it is removed, and then the server may die (D5)', async () => {
  const cluster = newCluster(temporaryDirectory());
  await cluster.start(4);
  await cluster.settled(4);
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  await client.admin.namespaces.create('carts', { kind: 'causal' });
  const [leaving, holder] = [cluster.servers[0]!, cluster.servers[1]!];
  const [id, holderId] = [leaving.ports!.id, holder.ports!.id];
  await holder.kill();
  const session = client.namespace('carts', { kind: 'causal' }).session();
  const keys = Array.from({ length: 100 }, (_, at) => `key ${at}`);
  for (const key of keys) await session.set(key, key);

  await client.admin.servers.drain(id);
  await cluster.waitForStatus('the wait for the holder', WAIT_MS, ({ viewChange }) => {
    return viewChange!.obstacle?.kind === 'awaits-servers';
  });
  const { stdout } = await cluster.client(['server', 'drain', id, '--no-wait']);
  expect(stdout.toString()).toContain('is draining');
  expect(await client.admin.servers.remove(holderId)).toMatchObject({ mayHaveCausalWrites: true });
  await cluster.drained(id, WAIT_MS);
  await leaving.kill();

  for (const key of keys) expect(await session.get(key)).not.toBeNull();
  const { servers } = await client.admin.status();
  expect(servers.filter(({ empty }) => empty)).toMatchObject([{ id }]);
}, 300_000);

test('a drain that is undone before data has moved leaves each key on its servers', async () => {
  const cluster = newCluster(temporaryDirectory());
  await cluster.start(4);
  await cluster.settled(4);
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  const keys = Array.from({ length: 200 }, (_, at) => `key ${at}`);
  await Promise.all(keys.map((key) => client.set(key, key)));
  const places = (): Promise<string[]> =>
    Promise.all(
      keys.map(async (key) => (await client.admin.locate(key)).replicas.toSorted().join()),
    );
  const before = await places();
  const { id } = cluster.servers[3]!.ports!;

  await client.admin.rebalance.steer({ paused: true });
  await client.admin.servers.drain(id);
  await cluster.waitForStatus('the plan', WAIT_MS, (now) => now.viewChange!.replicasPlanned > 0);
  await client.admin.servers.drain(id, { undo: true });
  // The move is still paused, so it ends only if nothing is left to copy.
  await cluster.settled(4);
  expect(await places()).toEqual(before);
}, 300_000);
