import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';

import { expect, test } from '@jest/globals';

import type { ConnectFailure } from '../../src/core/view-leader/outbox.js';
import { Connector } from '../../src/leader/connector.js';
import { PLAIN } from '../../src/transport/security/credentials.js';

function failureAt(port: number): Promise<ConnectFailure> {
  return new Promise((resolve) => {
    const connector = new Connector(PLAIN, (_server, _address, _why, failure) => resolve(failure));
    connector.connect(1, `127.0.0.1:${port}`, 'cluster');
  });
}

test('only a port without a process counts as refused, not a connection that is reset', async () => {
  const server = createServer((socket) => socket.resetAndDestroy());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  expect(await failureAt(port)).toBe('other');
  await once(server.close(), 'close');
  expect(await failureAt(port)).toBe('refused');
});
