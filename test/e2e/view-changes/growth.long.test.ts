// Three servers hold everything in one log. Then the cluster grows, and shrinks again.
import { expect, jest, test } from '@jest/globals';

import { Writers } from '../writers.js';
import {
  clientOf,
  newCluster,
  temporaryDirectory,
  THROUGH_FAULTS_MS,
  untilLogs,
} from '../support.js';

jest.setTimeout(120_000);

const RECORDS = 3000;

test('a fourth server joins under load, all are killed, and one is drained: nothing is lost', async () => {
  const cluster = newCluster(temporaryDirectory());
  await cluster.start(3);
  await cluster.settled(3);
  await untilLogs(cluster, 1);
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  const load = new Writers(client, RECORDS, 128);
  await load.fill();
  load.start(16);
  await cluster.addServer();
  await cluster.settled(4);
  await untilLogs(cluster, 4);
  await load.stop();
  expect(load.failures).toEqual([]);
  // No checkpoint was due yet: the servers' logs tell how the buckets came to have other ones.
  await Promise.all(cluster.servers.map((server) => server.kill()));
  for (const server of cluster.servers) server.spawn();
  await Promise.all(cluster.servers.map((server) => server.ready()));
  await cluster.settled(4);
  expect(await load.verify()).toEqual([]);
  load.start(16);
  const drained = await cluster.client(['server', 'drain', cluster.servers[0]?.ports?.id ?? '']);
  expect(drained.code).toBe(0);
  await untilLogs(cluster, 1);
  await load.stop();
  expect(load.failures).toEqual([]);
  expect(await load.verify()).toEqual([]);
});
