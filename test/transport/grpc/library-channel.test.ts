import { once } from 'node:events';
import { type AddressInfo, createServer, type Socket } from 'node:net';

import { expect, jest, test } from '@jest/globals';

import { clock } from '../../../src/runtime/clock.js';
import { LibraryChannel } from '../../../src/transport/grpc/library-channel.js';
import { KeyValueServiceService } from '../../../src/wire/gen/kvs/v1/kv.js';

test('a channel that is in use gives up a server that has accepted it, and stays silent', async () => {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const intervals = jest.spyOn(clock, 'setInterval');
  const channel = new LibraryChannel(`127.0.0.1:${(server.address() as AddressInfo).port}`);
  channel.unary(KeyValueServiceService.getServerView, {}, { timeoutMs: 60_000 }, () => undefined);
  const [socket] = (await once(server, 'connection')) as [Socket];
  await once(socket, 'data');
  try {
    const [look] = intervals.mock.calls[0]!;
    look();
    expect(channel.isUsable).toBe(true);
    const laterMs = clock.now() + 10_000;
    jest.spyOn(clock, 'now').mockReturnValue(laterMs);
    look();
    expect(channel.isUsable).toBe(false);
  } finally {
    jest.restoreAllMocks();
    channel.close();
    socket.destroy();
    server.close();
  }
});
