// Watches of hashed keys on real servers: the log is the feed, through failures and moves of data.
import { setTimeout as pause } from 'node:timers/promises';

import { expect, jest, test } from '@jest/globals';

import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { clientOf, startCluster, THROUGH_FAULTS_MS } from '../support.js';
import { Follower } from './support.js';

jest.setTimeout(180_000);

test('a watch delivers each change once while the primary is killed and a server joins', async () => {
  const cluster = await startCluster(3);
  const kvs = await clientOf(cluster, THROUGH_FAULTS_MS);
  const watch = await new Follower(kvs, { prefix: 'n/' }).begun();
  const keys = Array.from({ length: 16 }, (_, at) => `n/${at}`);
  const written = new Map(keys.map((key) => [key, 0]));
  const over = new AbortController();
  let failed = 0;
  const write = async (key: string): Promise<void> => {
    while (!over.signal.aborted) {
      const next = written.get(key)! + 1;
      await kvs.set(key, String(next)).catch(() => (failed += 1));
      written.set(key, next);
      // Leaves the processors to the servers, which have to copy data.
      await pause(5);
    }
  };
  const writers = keys.map(write);
  await waitFor('some writes', 20_000, () => written.get('n/0')! > 20);
  const early = watch.token;

  const { primary } = await kvs.admin.locate('n/0');
  const victim = cluster.servers.find((server) => server.ports?.listen === primary)!;
  await victim.kill();
  const before = written.get('n/0')!;
  await waitFor('writes after the failover', 30_000, () => written.get('n/0')! > before + 20);
  victim.spawn();
  await victim.ready();
  await cluster.addServer();
  await cluster.settled(4);
  const moved = written.get('n/0')!;
  await waitFor('writes after the move', 30_000, () => written.get('n/0')! > moved + 20);
  over.abort();
  await Promise.all(writers);
  expect(failed).toBe(0);

  // Another client continues with a token from before all of that.
  const later = new Follower(
    await clientOf(cluster, THROUGH_FAULTS_MS),
    { prefix: 'n/' },
    { from: early },
  );
  const lastOf = (follower: Follower): boolean =>
    keys.every((key) => follower.seen.includes(`${key}=${written.get(key)}`));
  await waitFor('the last changes', 30_000, () => lastOf(watch) && lastOf(later));
  const seen = await watch.end();
  const again = await later.end();
  for (const key of keys) {
    const own = (all: readonly string[]): number[] =>
      all.flatMap((one) => (one.startsWith(`${key}=`) ? [Number(one.split('=')[1])] : []));
    const all = Array.from({ length: written.get(key)! }, (_, at) => at + 1);
    expect(own(seen)).toEqual(all);
    const rest = own(again);
    expect(rest).toEqual(all.slice(-rest.length));
  }
  expect(again.length).toBeGreaterThan(seen.length / 2);
});
