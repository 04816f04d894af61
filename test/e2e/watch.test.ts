// Watches of hashed keys on real servers: the log is the feed, through failures and moves of data.
import { setTimeout as pause } from 'node:timers/promises';

import { expect, jest, test } from '@jest/globals';

import type { KvsError, Namespace, Range, Watch, WatchOptions } from '../../src/client/index.js';
import { waitFor } from '../../src/tools/harness/local-cluster.js';
import { clientOf, startCluster } from './support.js';
import { longTest } from '../support/suite.js';

jest.setTimeout(180_000);

/** Follows a watch in the background. */
class Follower {
  /** `key=value` or `key deleted`, in the order of arrival. */
  readonly seen: string[] = [];
  token = '';
  private readonly stop = new AbortController();
  private readonly running: Promise<void>;

  constructor(kvs: Namespace, selection: Range = {}, options: WatchOptions = {}) {
    const { signal } = this.stop;
    this.running = this.follow(kvs.watch(selection, { progressMs: 50, ...options, signal }));
  }

  /** Resolves when the watch has begun. */
  async begun(): Promise<this> {
    await waitFor('the first token', 20_000, () => this.token !== '');
    return this;
  }

  async end(): Promise<string[]> {
    this.stop.abort();
    await this.running;
    return this.seen;
  }

  private async follow(opening: Promise<Watch>): Promise<void> {
    const elements = await opening;
    this.token = elements.token;
    for await (const { changes, token } of elements) {
      for (const change of changes) {
        const key = change.key.toString();
        this.seen.push('deleted' in change ? `${key} deleted` : `${key}=${String(change.value)}`);
      }
      this.token = token;
    }
  }
}

longTest(
  'a watch delivers each change once while the primary is killed and a server joins',
  async () => {
    const cluster = await startCluster(3);
    const kvs = await clientOf(cluster);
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
    const later = new Follower(await clientOf(cluster), { prefix: 'n/' }, { from: early });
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
  },
);

test('expired values, transactions, prefixes and snapshots', async () => {
  const cluster = await startCluster(3);
  const kvs = await clientOf(cluster);
  await kvs.admin.namespaces.create('cache');
  const cache = kvs.namespace('cache');
  await cache.set('a/1', 'old');
  await cache.set('b', 'other');
  const watch = await new Follower(cache, { prefix: 'a/' }, { snapshot: true }).begun();
  await kvs.set('a/1', 'without a namespace');
  await cache.set('a/2', 'brief', { ttlMs: 300 });
  await cache.setr([
    { key: 'a/3', value: 'both' },
    { key: 'b', value: 'both' },
    { key: 'a/1', delete: true },
  ]);
  await cache.delete('a/none');
  await waitFor('the end of the brief value', 20_000, () => watch.seen.includes('a/2 deleted'));
  expect(await watch.end()).toEqual([
    'a/1=old',
    'a/2=brief',
    'a/3=both',
    'a/1 deleted',
    'a/2 deleted',
  ]);

  const begin = (space: Namespace, from: string): Promise<unknown> =>
    space.watch({}, { from }).catch((error: KvsError) => error);
  const [, ...positions] = watch.token.split(':');
  const foreign = ['00000000-0000-0000-0000-000000000000', ...positions].join(':');
  expect(await begin(cache, foreign)).toMatchObject({ code: 'WRONG_CLUSTER' });
  // The deletions of the former keys would be missing.
  await kvs.admin.namespaces.delete('cache');
  await kvs.admin.namespaces.create('cache');
  const again = kvs.namespace('cache');
  expect(await begin(again, watch.token)).toMatchObject({ code: 'WRONG_NAMESPACE' });

  // One key, previous values and tokens are the same in both kinds of namespaces.
  for (const settings of [{ previous: true }, { kind: 'ordered' } as const]) {
    await kvs.admin.namespaces.create('both', settings);
    const both = kvs.namespace('both');
    const { version } = await both.set('k', '1');
    await both.set('k2', 'other');
    const first = await new Follower(both, { key: 'k' }, { snapshot: true }).begun();
    expect(await first.end()).toEqual(['k=1']);
    await both.setr(['k', 'k2'].map((key) => ({ key, value: '2' })));
    const next = await both.watch({ key: 'k' }, { from: first.token, previous: true });
    expect(next.token).toBe(first.token);
    expect((await next.next()).value.changes).toMatchObject([
      { value: Buffer.from('2'), previous: { value: Buffer.from('1'), version } },
    ]);
    await next.close();
    await kvs.admin.namespaces.delete('both');
    await kvs.admin.namespaces.create('both', settings);
    const refusal = await begin(kvs.namespace('both'), first.token);
    expect(String(refusal)).toContain('a deleted one with this name');
    await kvs.admin.namespaces.delete('both');
  }
});
