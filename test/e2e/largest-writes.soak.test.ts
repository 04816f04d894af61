// The writes to hashed and causal namespaces that log the most: none stops a log (R1, U3).
import { expect, test } from '@jest/globals';

import { LIMITS } from '../../src/core/common/limits.js';
import { waitFor } from '../../src/tools/harness/local-cluster.js';
import { clientOf, startCluster, THROUGH_FAULTS_MS } from './support.js';

/** More than a message between servers has. Entries carry the values that they replace. */
const STOCK_BYTES = 18 * 1024 * 1024;

test.each([
  [3, LIMITS.setrWrites],
  [4, STOCK_BYTES / LIMITS.valueBytes],
])('on %i servers, with %i keys', async (servers, count) => {
  const client = await clientOf(await startCluster(servers), THROUGH_FAULTS_MS);
  await client.admin.namespaces.create('hashed', { previous: true });
  await client.admin.namespaces.create('causal', { kind: 'causal' });
  const space = client.namespace('hashed');
  const keys = Array.from({ length: count }, (_, at) => `${at}`.padEnd(LIMITS.keyBytes - 16, '.'));
  const stock = Buffer.alloc(STOCK_BYTES / count);
  const value = Buffer.alloc(Math.floor(LIMITS.setrBytes / count) - LIMITS.keyBytes);
  const writes = [
    () => space.setr(keys.map((key) => ({ key, value }))),
    () => space.setr(keys.map((key) => ({ key, delete: true }) as const)),
    () => space.clear({ all: true }),
    async () => {
      await Promise.all(keys.map((key) => space.expire(key, 1)));
      await waitFor(
        'the keys to expire',
        THROUGH_FAULTS_MS,
        async () => (await space.count()) === 0,
      );
    },
    () => Promise.all(keys.map((key) => client.namespace('causal').set(key, stock))),
  ];
  for (const write of writes) {
    await Promise.all(keys.map((key) => space.set(key, stock)));
    const code = await write().then(
      () => 'OK',
      (error: { code: string }) => error.code,
    );
    expect(['OK', 'TOO_LARGE']).toContain(code);
    await space.setr(Array.from('abcdefgh', (key) => ({ key, value: '', ttlMs: 1 })));
  }
});
