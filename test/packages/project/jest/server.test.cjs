const client = require('@kvsdb/client');
const { open } = require('@kvsdb/server');
const { testCluster } = require('@kvsdb/server/testing');

const scenario = require('../scenario.cjs');

jest.setTimeout(120_000);
jest.useFakeTimers();

test('a test cluster', async () => {
  const cluster = await testCluster();
  try {
    await scenario(client, cluster.url);
    await cluster.reset();
  } finally {
    await cluster.close();
  }
});

test('an embedded store is a client of the installed package', async () => {
  const [store, other] = await Promise.all([open({ dataDir: 'state' }), client.connect()]);
  try {
    await store.set('a', 'b');
    expect(store.constructor).toBe(other.constructor);
  } finally {
    await Promise.all([store.close(), other.close()]);
  }
});
