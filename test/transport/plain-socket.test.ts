import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';

import { expect, test } from '@jest/globals';

import { connectPlain } from '../../src/transport/plain-socket.js';

test('chunks stay as they arrived, across short and long reads and pauses', async () => {
  const parts = [1, 5000, 3, 70_000, 2_000_000, 10, 4096, 300_000].map((size) => randomBytes(size));
  // The server sends the next part when the client has the former ones.
  const server = createServer((peer) => {
    const left = [...parts];
    peer.on('data', () => (left.length > 0 ? peer.write(left.shift()!) : peer.end()));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const socket = connectPlain('127.0.0.1', (server.address() as AddressInfo).port);
  const chunks: Buffer[] = [];
  let [part, missing] = [0, parts[0]!.length];
  socket.on('data', (chunk: Buffer) => {
    chunks.push(chunk);
    socket.pause();
    setImmediate(() => socket.resume());
    missing -= chunk.length;
    if (missing > 0) return;
    part += 1;
    missing = parts[part]?.length ?? 0;
    socket.write('.');
  });
  socket.write('.');
  await once(socket, 'close');
  server.close();
  expect(Buffer.concat(chunks).equals(Buffer.concat(parts))).toBe(true);
  expect(Math.max(...chunks.map(({ buffer }) => buffer.byteLength))).toBeLessThan(256 * 1024);
});
