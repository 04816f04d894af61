// Promise R1: no input ends a process, grows its memory without bound or disturbs others.
import { Buffer } from 'node:buffer';
import { once } from 'node:events';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

import { credentials, type ServiceError, status } from '@grpc/grpc-js';
import { describe, expect, test } from '@jest/globals';

import {
  Flag,
  frameOf,
  FrameType,
  Reason,
  Setting,
  settingsOf,
} from '../../src/transport/http2/frame.js';
import { Memory } from '../../src/transport/http2/memory.js';
import { EXCHANGE, KEY_VALUE_METHODS } from '../../src/transport/methods.js';
import { Listener } from '../../src/transport/listener.js';
import { HealthClient } from '../../src/wire/gen/grpc/health/v1/health.js';
import { beginRequest, writeOperation } from '../../src/wire/exchange-codec.js';
import { readResponse } from '../../src/wire/result-codec.js';
import { ProtobufWriter } from '../../src/wire/protobuf-writer.js';
import { data, headers, message, rawClient, requestFields, reset } from './raw-client.js';
import { exchange, get, listen, resultOf, undo, until } from './support.js';

/** Fails unless the server answers another client. */
async function expectHealthy(address: string): Promise<void> {
  const client = new HealthClient(address, credentials.createInsecure());
  undo.push(() => client.close());
  const error = await new Promise<ServiceError | null>((resolve) => {
    client.check({ service: '' }, resolve);
  });
  expect(error).toBe(null);
}

describe('a listener without services of its own, as any other,', () => {
  test('survives refused requests that are reset at once', async () => {
    const address = await listen(() => undefined);
    const health = '/grpc.health.v1.Health/Check';
    const refused = [requestFields('/a/b'), requestFields(health, 'text/html'), [[':path', '/']]];
    for (const fields of refused as ReturnType<typeof requestFields>[]) {
      for (const flags of [Flag.EndHeaders, Flag.EndHeaders | Flag.EndStream]) {
        const client = await rawClient(address);
        client.send(headers(1, fields, flags), reset(1), frameOf(FrameType.Ping, 0, 0, PING));
        expect(await client.find(({ type }) => type === FrameType.Ping)).not.toBe(null);
        await expectHealthy(address);
      }
    }
  });

  test('does little for settings, windows and fields, however many there are', async () => {
    const address = await listen(() => undefined);
    const client = await rawClient(address);
    const watch = requestFields('/grpc.health.v1.Health/Watch');
    client.send(headers(1, watch, Flag.EndHeaders), headers(131_001, watch, Flag.EndHeaders));
    const window = Buffer.of(0, 0, 0, 1);
    for (let count = 0; count < 30_000; count += 1) {
      client.send(settingsOf([[4, count]]), frameOf(FrameType.WindowUpdate, 0, 0, window));
    }
    const fields = Array.from({ length: 1500 }, () => ['x', ''] as const);
    for (let stream = 131_003; stream < 131_203; stream += 2) {
      client.send(headers(stream, [...watch, ...fields]), reset(stream));
    }
    client.send(frameOf(FrameType.Ping, 0, 0, PING));
    expect(await client.find(({ type }) => type === FrameType.Ping)).not.toBe(null);
  });

  test('closes a connection that uses the numbers of the server', async () => {
    const client = await rawClient(await listen(() => undefined));
    client.send(headers(2, requestFields('/a/b')));
    const goodbye = await client.find(({ type }) => type === FrameType.GoAway);
    expect(goodbye?.payload.readUInt32BE(4)).toBe(Reason.Protocol);
    await until(() => client.isClosed);
  });

  test('accepts no more connections than it may', async () => {
    const listener = new Listener([], { maxConnections: 2 });
    undo.push(() => listener.stop(0));
    const address = await listener.listen('127.0.0.1:0');
    const watch = headers(1, requestFields('/grpc.health.v1.Health/Watch'), Flag.EndHeaders);
    const idle = await rawClient(address);
    await idle.find(({ type }) => type === FrameType.Settings);
    // One that wants nothing gives way.
    const busy = await rawClient(address);
    busy.send(watch);
    busy.send(frameOf(FrameType.Ping, 0, 0, PING));
    await busy.find(({ type }) => type === FrameType.Ping);
    // The last place goes to the newest connection.
    const third = await rawClient(address);
    await until(() => idle.isClosed);
    third.send(watch);
    third.send(frameOf(FrameType.Ping, 0, 0, PING));
    await third.find(({ type }) => type === FrameType.Ping);
    const fourth = await rawClient(address);
    await until(() => third.isClosed);
    expect([busy.isClosed, fourth.isClosed]).toEqual([false, false]);
    busy.socket.destroy();
    await until(() => busy.isClosed);
    await expectHealthy(address);
  });

  test('closes the connection of a client that reads nothing, and lives on', async () => {
    const memory = new Memory(8 * 1024 * 1024);
    const listener = new Listener([], { memory });
    undo.push(() => listener.stop(0));
    const value = Buffer.alloc(1024 * 1024);
    listener.addService(KEY_VALUE_METHODS, {
      get: (_: unknown, done: (error: null, value: object) => void) =>
        done(null, {
          found: true,
          value,
          version: 1,
          epoch: 1,
          bucket: 0,
          server: '',
          ttlMs: 0,
          session: '',
        }),
    });
    const address = await listener.listen('127.0.0.1:0');
    const client = await rawClient(address, settingsOf([[4, 2 ** 31 - 1]]));
    client.socket.pause();
    const window = Buffer.alloc(4);
    window.writeUInt32BE(2 ** 31 - 65_536);
    const requests = Array.from({ length: 100 }, (_, at) => [
      headers(2 * at + 1, requestFields(KEY_VALUE_METHODS.get.path), Flag.EndHeaders),
      data(2 * at + 1, message(Buffer.of(10, 1, 65)), Flag.EndStream),
    ]);
    client.send(frameOf(FrameType.WindowUpdate, 0, 0, window), ...requests.flat());
    await until(() => memory.used > 0);
    await expectHealthy(address);
    await until(() => memory.used === 0);
  });

  test('keeps no names of services that are longer than any', async () => {
    const client = new HealthClient(await listen(() => undefined), credentials.createInsecure());
    undo.push(() => client.close());
    const error = await new Promise<ServiceError | null>((resolve) => {
      client.check({ service: 'x'.repeat(2000) }, resolve);
    });
    expect(error?.code).toBe(status.INVALID_ARGUMENT);
  });

  test('says no more than a refusal may have, whatever it is about', async () => {
    const client = await rawClient(await listen(() => undefined));
    client.send(headers(1, requestFields(`/${'\xe9'.repeat(6000)}`), Flag.EndHeaders));
    const answer = await client.find(({ type }) => type === FrameType.Headers);
    const text = answer?.payload.toString('latin1') ?? '';
    expect(text.length).toBeLessThan(4300);
    expect(text).toMatch(/\/(%C3%A9)+$/);
  });

  test('gathers no large frames but those of DATA, whatever identity the client claims', async () => {
    const client = await rawClient(
      await listen(() => undefined),
      settingsOf([[Setting.Direct, 1]]),
    );
    const head = Buffer.alloc(9);
    head.writeUIntBE(20_000, 0, 3);
    head[3] = FrameType.GoAway;
    client.send(head);
    const goodbye = await client.find(({ type }) => type === FrameType.GoAway);
    expect(goodbye?.payload.readUInt32BE(4)).toBe(Reason.FrameSize);
  });
});

const PING = Buffer.alloc(8);

test('a client that ends its side of a stream of frames gets every answer', async () => {
  const later: (() => void)[] = [];
  const address = await listen(
    exchange((_, answer) => {
      later.push(() => answer(resultOf(later.length)));
    }),
  );
  const out = new ProtobufWriter();
  beginRequest(out, '', 0);
  for (let id = 1; id <= 3; id += 1) writeOperation(out, get('k'), id, 0, 1000);
  const client = await rawClient(address);
  client.send(headers(1, requestFields(EXCHANGE.path), Flag.EndHeaders));
  client.send(data(1, message(out.take()), Flag.EndStream));
  await until(() => later.length === 3);
  for (const answer of later) {
    answer();
    await new Promise(setImmediate);
  }
  const isLast = (flags: number): boolean => (flags & Flag.EndStream) !== 0;
  const last = await client.find(({ type, flags }) => type === FrameType.Headers && isLast(flags));
  expect(last?.payload.toString('latin1')).toContain('grpc-status\x010');
  const ids: number[] = [];
  for (const { type, payload } of client.frames) {
    if (type === FrameType.Data) readResponse(payload.subarray(5), (_, id) => ids.push(id));
  }
  expect(ids).toEqual([1, 2, 3]);
});

test('small parts of a request do not keep the chunks that they came in', async () => {
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc') as () => void;
  const handlers = { get: () => undefined };
  const address = await listen((listener) => listener.addService(KEY_VALUE_METHODS, handlers));
  const client = await rawClient(address);
  client.send(headers(1, requestFields(KEY_VALUE_METHODS.get.path), Flag.EndHeaders));
  const unknown = frameOf(0xbb, 0, 0, Buffer.alloc(16_000));
  const chunk = Buffer.concat([data(1, Buffer.of(0)), unknown, unknown, unknown, unknown]);
  collect();
  const before = process.memoryUsage().arrayBuffers;
  for (let count = 1; count <= 1000; count += 1) {
    if (!client.socket.write(chunk)) await once(client.socket, 'drain');
  }
  client.send(frameOf(FrameType.Ping, 0, 0, PING));
  expect(await client.find(({ type }) => type === FrameType.Ping)).not.toBe(null);
  // All chunks together have 64 MB.
  await until(() => {
    collect();
    return process.memoryUsage().arrayBuffers - before < 16_000_000;
  });
});
