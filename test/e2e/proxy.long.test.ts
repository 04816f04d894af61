import { afterEach, expect, jest, test } from '@jest/globals';

import { clientOf, startCluster } from './support.js';

jest.setTimeout(120_000);

/** A proxy that does not answer, in every variable that a library may read. */
const VARIABLES = ['http_proxy', 'https_proxy', 'grpc_proxy', 'HTTP_PROXY', 'HTTPS_PROXY'];
const EXCEPTIONS = ['no_proxy', 'no_grpc_proxy', 'NO_PROXY'];
const before = { ...process.env };

afterEach(() => {
  for (const name of [...VARIABLES, ...EXCEPTIONS]) {
    delete process.env[name];
    if (before[name] !== undefined) process.env[name] = before[name];
  }
});

test('servers, the library and kvs-client use no proxy within a cluster', async () => {
  for (const name of EXCEPTIONS) delete process.env[name];
  for (const name of VARIABLES) process.env[name] = 'http://127.0.0.1:1';
  const cluster = await startCluster(2);
  const client = await clientOf(cluster);
  await client.set('k', 'v');
  const { stdout, stderr } = await cluster.clientProcess(['get', 'k']);
  expect({ stdout: stdout.toString(), stderr }).toEqual({ stdout: 'v', stderr: '' });
  const [server] = cluster.servers;
  const told = await cluster.clientProcess(['--server', server!.listen, 'members']);
  expect(told.code).toBe(0);
});
