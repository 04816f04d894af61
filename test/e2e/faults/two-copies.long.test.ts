// Sets of two copies: writes wait for a second copy, or continue at once with `--min-in-sync 1`.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import type { LocalCluster } from '../../../src/tools/harness/local-cluster.js';
import { newCluster, THROUGH_FAULTS_MS } from '../support.js';

jest.setTimeout(120_000);

const THROUGH_FAULT = ['--timeout', `${THROUGH_FAULTS_MS}ms`];

/** Starts one shard of two servers, and kills one. The floor does not fall during the test. */
async function withOneLeft(...options: string[]): Promise<LocalCluster> {
  const shard = ['--policy', 'shards', '--shards', '1', '--degrade-after', '1h'];
  const cluster = newCluster(undefined, [...shard, ...options]);
  await cluster.start(2);
  await cluster.settled(2);
  expect((await cluster.client(['set', 'a', '1'])).code).toBe(0);
  await cluster.servers[1]!.kill();
  await cluster.waitForStatus('one copy', 60_000, ({ underReplicated }) => underReplicated > 0);
  return cluster;
}

/** Returns the `min-in-sync` that the logged epoch of the founding explains, and its words. */
async function foundingOf(cluster: LocalCluster): Promise<{ minInSync: unknown; reason: string }> {
  const { events, reason } = (await cluster.epochs()).find((epoch) =>
    epoch.events.some(({ kind }) => kind === 'founded'),
  )!;
  expect(readFileSync(join(cluster.leader.directory, 'log'), 'utf8')).toContain(reason);
  return {
    minInSync: events.find(({ kind }) => kind === 'two-copies')?.figures['minInSync'],
    reason,
  };
}

test('by default, reads continue and writes wait for a second copy', async () => {
  const cluster = await withOneLeft();
  expect(await foundingOf(cluster)).toEqual({
    minInSync: 2,
    reason: expect.stringContaining('settings set min-in-sync=1'),
  });
  expect((await cluster.client(['get', 'a', ...THROUGH_FAULT])).stdout.toString()).toMatch(/^1/);
  expect((await cluster.client(['set', 'a', '2', '--timeout', '1s'])).code).not.toBe(0);
  await cluster.addServer();
  expect((await cluster.client(['set', 'a', '3', ...THROUGH_FAULT])).code).toBe(0);
});

test('with --min-in-sync 1, writes continue on one copy', async () => {
  const cluster = await withOneLeft('--min-in-sync', '1');
  expect(await foundingOf(cluster)).toMatchObject({ minInSync: 1 });
  expect((await cluster.client(['set', 'a', '2', ...THROUGH_FAULT])).code).toBe(0);
  expect((await cluster.client(['get', 'a'])).stdout.toString()).toMatch(/^2/);
});
