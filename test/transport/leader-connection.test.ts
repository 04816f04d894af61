import { getEventListeners, once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';

import { expect, test } from '@jest/globals';

import { waitFor } from '../../src/tools/harness/local-cluster.js';
import { Connection } from '../../src/transport/discovery/connection.js';
import { PLAIN } from '../../src/transport/security/credentials.js';

test('a connection to a view leader keeps nothing of its failed attempts', async () => {
  let attempts = 0;
  const server = createServer((socket) => {
    attempts += 1;
    socket.destroy();
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const options = { 'grpc.initial_reconnect_backoff_ms': 1, 'grpc.max_reconnect_backoff_ms': 1 };
  const connection = new Connection(address, address, PLAIN, options);
  try {
    await waitFor('20 attempts', 30_000, () => {
      connection.client.getChannel().getConnectivityState(true);
      return attempts >= 20;
    });
    expect(getEventListeners(connection['aborter'].signal, 'abort').length).toBeLessThan(5);
  } finally {
    connection.close();
    server.close();
  }
});
