import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { buffer } from 'node:stream/consumers';

import { afterEach, expect, test } from '@jest/globals';

import { faultAt, Relay } from '../../../src/tools/harness/relay.js';

const opened: { close(): unknown }[] = [];
afterEach(() => {
  for (const one of opened.splice(0)) one.close();
});

async function relayTo(serve: (socket: Socket) => unknown): Promise<Relay> {
  const server = createServer((socket) => serve(socket.on('error', () => undefined)));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const relay = await Relay.to(`127.0.0.1:${(server.address() as AddressInfo).port}`);
  opened.push(server, relay);
  return relay;
}

const dial = (relay: Relay): Socket => connect(relay.port, '127.0.0.1');

test('delayed and limited bytes arrive in order, before the connection ends', async () => {
  const bytes = randomBytes(8_000_000);
  const relay = await relayTo((socket) => socket.end(bytes));
  relay.delayMs.down = 20;
  relay.bytesPerSecond.down = 50_000_000;
  expect((await buffer(dial(relay))).equals(bytes)).toBe(true);
});

test('a cut resets one connection, and the next one works', async () => {
  const relay = await relayTo((socket) => socket.end('answer'));
  relay.fault = faultAt('down', 'cut', 1);
  await expect(buffer(dial(relay))).rejects.toMatchObject({ code: 'ECONNRESET' });
  expect(String(await buffer(dial(relay)))).toBe('answer');
  expect([relay.hits, relay.accepted]).toEqual([1, 2]);
});

test('a stalled connection passes neither the bytes nor the end of its target', async () => {
  let onClose = (): void => undefined;
  const relay = await relayTo((socket) => socket.end('answer').resume().on('close', onClose));
  relay.fault = () => 'stall';
  const received = buffer(dial(relay));
  await new Promise<void>((resolve) => (onClose = resolve));
  expect(relay.stalledCount).toBe(1);
  relay.close();
  expect(await received).toHaveLength(0);
});
