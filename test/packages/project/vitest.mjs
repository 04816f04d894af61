import { expect, test, vi } from 'vitest';

import scenario from './scenario.cjs';

test('fake timers before the import, and later clients without them', async () => {
  vi.useFakeTimers();
  const client = await import('@kvsdb/client');
  const { testCluster } = await import('@kvsdb/server/testing');
  const { open } = await import('@kvsdb/server');
  const cluster = await testCluster();
  try {
    await scenario(client, cluster.url);
    await (await open({ dataDir: 'vitest-state' })).close();
    expect(vi.getTimerCount()).toBe(0);
    vi.useRealTimers();
    await scenario(client, cluster.url);
  } finally {
    await cluster.close();
  }
});
