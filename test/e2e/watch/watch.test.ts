// Watches of hashed keys on real servers.

import { expect, jest, test } from '@jest/globals';

import type { KvsError, Namespace } from '../../../src/client/index.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { clientOf } from '../support.js';
import { sharedCluster, unique } from '../../support/shared-cluster.js';
import { Follower } from './support.js';

jest.setTimeout(180_000);

test('expired values, transactions, prefixes and snapshots', async () => {
  const cluster = await sharedCluster();
  const [name, other] = [unique('cache'), unique('both')];
  const kvs = await clientOf(cluster);
  await kvs.admin.namespaces.create(name);
  const cache = kvs.namespace(name);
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
  await kvs.admin.namespaces.delete(name);
  await kvs.admin.namespaces.create(name);
  const again = kvs.namespace(name);
  expect(await begin(again, watch.token)).toMatchObject({ code: 'WRONG_NAMESPACE' });

  // One key, previous values and tokens are the same in both kinds of namespaces.
  for (const settings of [{ previous: true }, { kind: 'ordered' } as const]) {
    await kvs.admin.namespaces.create(other, settings);
    const both = kvs.namespace(other);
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
    await kvs.admin.namespaces.delete(other);
    await kvs.admin.namespaces.create(other, settings);
    const refusal = await begin(kvs.namespace(other), first.token);
    expect(String(refusal)).toContain('a deleted one with this name');
    await kvs.admin.namespaces.delete(other);
  }
});
