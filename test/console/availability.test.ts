import { expect, test } from '@jest/globals';

import { statusFrom } from '../../src/client/health.js';
import type { ApiClient } from '../../src/console/api-client.js';
import { CLUSTER_CALLS } from '../../src/console/cluster-calls.js';
import { viewOfTwo } from '../core/views.js';

test('a bucket is not available while its replica set has a silent server', async () => {
  const view = viewOfTwo();
  const report = (...silent: number[]) => {
    // The view leader counts only buckets without any live replica.
    const status = async () => ({ ...statusFrom(view, new Set(silent)), unavailable: 0 });
    const client = { view: async () => view, views: { commands: { status } } };
    return CLUSTER_CALLS.cluster.run(client as unknown as ApiClient, {}, '');
  };
  expect((await report()).unavailable).toBe(0);
  const { unavailable, health } = await report(2);
  expect(unavailable).toBe(view.rows.filter(({ replicas }) => replicas.includes(2)).length);
  expect(health.level).toBe('critical');
});
