import { testCluster } from '../../../src/embedded/testing.js';
import { TIMEOUT_MS } from './stage.js';
import { interfaceSuite } from './suite.js';

interfaceSuite(async () => {
  const cluster = await testCluster({ servers: 3 });
  const kvs = await cluster.connect({ timeoutMs: TIMEOUT_MS });
  return { kvs, url: cluster.url, stop: () => cluster.close() };
});
