// D6 with real processes: after a planned stop, any two of three servers serve.
import { expect, jest, test } from '@jest/globals';

import {
  type Daemon,
  type LocalCluster,
  waitFor,
} from '../../../src/tools/harness/local-cluster.js';
import { clientOf, newCluster, THROUGH_FAULTS_MS } from '../support.js';

jest.setTimeout(180_000);

const THROUGH_FAULT = ['--timeout', `${THROUGH_FAULTS_MS}ms`];

/** Starts three servers. A busy machine takes none of them out of a set. */
async function threeServers(degradeAfter: string): Promise<LocalCluster> {
  const calm = ['--down-after', '10s', '--slow-after', 'off'];
  const cluster = newCluster(undefined, [...calm, '--degrade-after', degradeAfter]);
  await cluster.start(3);
  await cluster.settled(3);
  return cluster;
}

async function untilInSync(cluster: LocalCluster, count: number): Promise<void> {
  await cluster.waitForStatus(`${count} in sync`, 60_000, ({ members }) => {
    return members.filter(({ buckets }) => buckets > 0).length === count;
  });
}

async function start(daemon: Daemon): Promise<void> {
  daemon.spawn(['--listen', daemon.lastPorts!.listen]);
  await daemon.ready();
}

/** Stops the last server and the view leader, and starts all but that server. */
async function restartWithoutLast({ leader, servers }: LocalCluster): Promise<void> {
  await servers[2]!.stop();
  await leader.stop();
  await Promise.all([leader, servers[0]!, servers[1]!].map(start));
}

test('two servers have every write after all three were stopped in turn under load', async () => {
  const cluster = await threeServers('1h');
  const kvs = await clientOf(cluster, THROUGH_FAULTS_MS);
  const written: string[] = [];
  const load = { isOver: false };
  const write = async (writer: number): Promise<void> => {
    for (let at = 0; !load.isOver; at += 1) {
      await kvs.set(`${writer}/${at}`, 'v', { timeoutMs: 60_000 });
      written.push(`${writer}/${at}`);
    }
  };
  await kvs.set('first', 'v');
  const writers = Promise.all([1, 2, 3, 4].map(write));
  await cluster.servers[0]!.stop();
  await cluster.servers[1]!.stop();
  await restartWithoutLast(cluster);
  load.isOver = true;
  await writers;
  expect(await kvs.count()).toBe(written.length + 1);
  await start(cluster.servers[2]!);
  await cluster.settled(3);
});

test('two servers that were killed resume the logs of the last one, which was stopped', async () => {
  const cluster = await threeServers('1h');
  expect((await cluster.client(['set', 'a', '1'])).code).toBe(0);
  for (const at of [0, 1]) {
    await cluster.servers[at]!.kill();
    await untilInSync(cluster, 2 - at);
    expect((await cluster.client(['get', 'a', ...THROUGH_FAULT])).code).toBe(0);
  }
  await restartWithoutLast(cluster);
  expect((await cluster.client(['get', 'a', ...THROUGH_FAULT])).stdout.toString()).toMatch(/^1/);
  expect((await cluster.client(['set', 'a', '2', ...THROUGH_FAULT])).code).toBe(0);
});

test('the last server is needed if it has written alone', async () => {
  const cluster = await threeServers('1s');
  await cluster.servers[0]!.stop();
  await cluster.servers[1]!.stop();
  expect((await cluster.client(['set', 'a', '1', ...THROUGH_FAULT])).code).toBe(0);
  await restartWithoutLast(cluster);
  const { id } = (await cluster.status()).members.find(({ buckets }) => buckets > 0)!.member!;
  const refusal = async (): Promise<string> =>
    (await cluster.client(['server', 'remove', id])).stderr;
  await waitFor('the refusal', 60_000, async () => (await refusal()).includes('DATA_LOSS'));
  expect(await refusal()).toMatch(/only in-sync copy .* nothing was changed; start it again; or/);
  await start(cluster.servers[2]!);
  expect((await cluster.client(['get', 'a', ...THROUGH_FAULT])).stdout.toString()).toMatch(/^1/);
});

/** Writes a key, and stops the three servers one after the other. */
async function stoppedInTurn(): Promise<LocalCluster> {
  const cluster = await threeServers('1h');
  expect((await cluster.client(['set', 'a', '1'])).code).toBe(0);
  for (const server of cluster.servers) await server.stop();
  return cluster;
}

async function expectServing(cluster: LocalCluster): Promise<void> {
  expect((await cluster.client(['get', 'a', ...THROUGH_FAULT])).stdout.toString()).toMatch(/^1/);
  expect((await cluster.client(['set', 'a', '2', ...THROUGH_FAULT])).code).toBe(0);
}

test('the last server and the first one serve without the second', async () => {
  const cluster = await stoppedInTurn();
  await start(cluster.servers[0]!);
  await start(cluster.servers[2]!);
  await expectServing(cluster);
});

test('two servers serve without the last one, although it ran alone once more', async () => {
  const cluster = await stoppedInTurn();
  await start(cluster.servers[2]!);
  expect((await cluster.client(['get', 'a', ...THROUGH_FAULT])).code).toBe(0);
  await restartWithoutLast(cluster);
  await expectServing(cluster);
});
