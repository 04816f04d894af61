// What operators are told about clocks in docs/production.md.
import { expect, jest, test } from '@jest/globals';

import { LocalCluster, waitFor } from '../../../src/tools/harness/local-cluster.js';
import { connect, type KvsClient } from '../../../src/client/index.js';
import {
  afterTest,
  clientOf,
  startCluster,
  temporaryDirectory,
  THROUGH_FAULTS_MS,
} from '../support.js';

jest.setTimeout(120_000);

const SUSPENDABLE = new URL('suspendable.js', import.meta.url).href;

async function textOf(
  client: KvsClient,
  options: { confirm?: boolean } = {},
): Promise<string | null> {
  const found = await client.get('key', options);
  return found === null ? null : Buffer.from(found.value).toString();
}

/**
 * What a primary reads that was stopped while another one took a newer value. It finds the request
 * when it wakes, before it has heard of the new primary.
 */
async function readAfterSleep(
  preload: string,
  options: { confirm?: boolean },
): Promise<string | null> {
  const directory = temporaryDirectory();
  const cluster = new LocalCluster({
    directory,
    serverNodeOptions: ['--import', preload],
  });
  afterTest(() => cluster.killAll());
  await cluster.start(3);
  await cluster.settled(3);
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  await client.set('key', 'old');
  const address = (await client.get('key'))?.origin.server;
  const primary = cluster.servers.find(({ listen }) => listen === address);
  const direct = await connect({ gateways: primary?.listen ?? '', timeoutMs: 30_000 });
  afterTest(() => direct.close());
  expect(await textOf(direct)).toBe('old');
  primary?.signal('SIGSTOP');
  await client.set('key', 'new');
  const read = textOf(direct, options);
  primary?.signal('SIGCONT');
  return read;
}

test('a primary whose machine was suspended reads nothing that is out of date', async () => {
  expect(await readAfterSleep(SUSPENDABLE, {})).toBe('new');
});

test('a confirmed read is right even when no clock of a paused machine advanced', async () => {
  expect(await readAfterSleep(`${SUSPENDABLE}?paused`, { confirm: true })).toBe('new');
});

test('a value ends in time although its primary restarts', async () => {
  const cluster = await startCluster(3);
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  await client.admin.namespaces.create('sessions');
  const sessions = client.namespace('sessions');
  // The time to live begins before the answer arrives.
  const writtenMs = performance.now();
  await sessions.set('key', 'value', { ttlMs: 8000 });
  while (performance.now() - writtenMs < 6000) {
    const address = (await sessions.get('key'))?.origin.server;
    const primary = cluster.servers.find(({ listen }) => listen === address);
    await primary?.kill();
    primary?.spawn();
    await primary?.ready();
  }
  await waitFor('the value to expire', 8000, async () => (await sessions.get('key')) === null);
  expect(performance.now() - writtenMs).toBeGreaterThan(8000);
});
