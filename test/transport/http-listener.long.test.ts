import { once } from 'node:events';
import { connect } from 'node:net';
import { setTimeout as pause } from 'node:timers/promises';

import { expect, test } from '@jest/globals';

import { parseAddress } from '../../src/transport/address.js';
import { HttpListener } from '../../src/transport/http-listener.js';
import { OpenGuard } from '../../src/transport/security/guard.js';
import { undo } from './support.js';

test('the HTTP port closes a connection whose answer is not read', async () => {
  const pages = new HttpListener(new OpenGuard(false), {
    readiness: () => ({ obstacles: [], limits: [] }),
    metrics: () => Promise.resolve('x'.repeat(2 ** 25)),
  });
  undo.push(() => pages.stop());
  const [host, port] = parseAddress(await pages.listen('127.0.0.1:0'), null);
  const socket = connect({ host, port });
  undo.push(() => socket.destroy());
  socket.on('error', () => undefined).write('GET /metrics HTTP/1.1\r\nhost: localhost\r\n\r\n');
  await pause(11_000);
  // What had arrived is read before the end.
  const closed = once(socket, 'close').then(() => true);
  let bytes = 0;
  socket.on('data', (chunk: Buffer) => (bytes += chunk.length));
  expect(await Promise.race([closed, pause(3000)])).toBe(true);
  expect(bytes).toBeLessThan(2 ** 25);
}, 20_000);
