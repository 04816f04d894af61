import { expect, jest, test } from '@jest/globals';

import { testCluster } from '../../../src/embedded/testing.js';
import { afterTest } from '../support.js';

jest.setTimeout(120_000);

test('one server under fake timers: reset empties every namespace and frees locks', async () => {
  jest.useFakeTimers();
  afterTest(() => void jest.useRealTimers());
  const cluster = await testCluster({ servers: 1 });
  afterTest(() => cluster.close());
  const kvs = await cluster.connect({ timeoutMs: 30_000 });
  const kinds = ['hashed', 'ordered', 'causal'] as const;
  for (const kind of kinds) await kvs.admin.namespaces.create(kind, { kind });
  const spaces = [kvs, ...kinds.map((kind) => kvs.namespace(kind))];
  for (const space of spaces) await space.set(Buffer.from([0xfe, 0]), 'value', { ttlMs: 600_000 });
  const under = await kvs.lock('job');

  await cluster.reset();
  for (const space of spaces) expect(await space.count()).toBe(0);
  await expect(kvs.set('a', 'b', { under })).rejects.toMatchObject({ code: 'LOCK_LOST' });
  await (await kvs.lock('job', { waitMs: 0 })).release();

  await kvs.set('key', 'kept');
  await cluster.restart(await cluster.primaryOf('key'));
  expect(await kvs.get('key')).not.toBeNull();
  await expect(cluster.kill(1)).rejects.toMatchObject({ code: 'INVALID' });
  await cluster.close();
  await expect(kvs.get('key')).rejects.toMatchObject({ code: 'CLOSED' });
  await expect(cluster.restart(0)).rejects.toMatchObject({ code: 'CLOSED' });
});
