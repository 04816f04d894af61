// Data directories that come back incomplete, or put together from copies of different times.
import { cpSync, rmSync } from 'node:fs';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import type { Daemon, LocalCluster } from '../../../src/tools/harness/local-cluster.js';
import { clientOf, isRefused, newCluster, startCluster, THROUGH_FAULTS_MS } from '../support.js';

jest.setTimeout(120_000);

const keys = Array.from({ length: 200 }, (_, at) => `key ${at}`);

function partOf(server: Daemon, name: string): string {
  return join(server.directory, 'data', name);
}

/** On a slow machine one server may come later, and get its copies by snapshots. */
async function foundedTogether(): Promise<LocalCluster> {
  for (;;) {
    const cluster = newCluster();
    await cluster.start(3);
    await cluster.settled(3);
    const events = (await cluster.epochs()).flatMap((epoch) => epoch.events);
    if (events.find(({ kind }) => kind === 'founded')!.figures['count'] === 3) return cluster;
    await killAll(cluster);
  }
}

async function killAll(cluster: LocalCluster): Promise<void> {
  await Promise.all(cluster.servers.map((server) => server.kill()));
}

async function startAgain(servers: readonly Daemon[]): Promise<void> {
  for (const server of servers) server.spawn();
  await Promise.all(servers.map((server) => server.ready()));
}

test.each([0, 1])('no record is lost when server %d comes back without its engine', async (at) => {
  const cluster = await foundedTogether();
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  for (const key of keys) await client.set(key, `value of ${key}`);
  await killAll(cluster);
  rmSync(partOf(cluster.servers[at]!, 'engine'), { recursive: true });
  await startAgain(cluster.servers);
  await cluster.settled(3);
  const records = await client.getr(keys);
  expect(records.filter((record) => record === null)).toEqual([]);
});

test('a server does not start without the records that came with a snapshot', async () => {
  const cluster = await startCluster(2);
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  for (const key of keys) await client.set(key, `value of ${key}`);
  const newest = await cluster.addServer();
  await cluster.settled(3);
  await newest.kill();
  rmSync(partOf(newest, 'engine'), { recursive: true });
  for (let time = 0; time < 2; time += 1) {
    await isRefused(newest, /storage engine .* is missing.*--if-damaged replace/);
  }
});

test('a server with a log that is older than its state engine does not start', async () => {
  const cluster = await startCluster(3);
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  const [victim] = cluster.servers;
  if (victim === undefined) throw new Error('there is no server');
  expect(await victim.stop()).toBe(0);
  const old = join(victim.directory, 'old log');
  cpSync(partOf(victim, 'log'), old, { recursive: true });
  await startAgain([victim]);
  for (const key of keys) await client.set(key, `value of ${key}`);
  await cluster.settled(3);
  expect(await victim.stop()).toBe(0);

  rmSync(partOf(victim, 'log'), { recursive: true });
  cpSync(old, partOf(victim, 'log'), { recursive: true });
  await isRefused(victim, /log files are missing.*--if-damaged replace/);

  // What the message says helps.
  victim.spawn(['--if-damaged', 'replace']);
  await victim.ready();
  const records = await client.getr(keys);
  expect(records.filter((record) => record === null)).toEqual([]);
});
