// The streams of our own clients: real gRPC on the wire, whoever is at the other end.
import { Buffer } from 'node:buffer';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';

import {
  Client,
  credentials,
  Server,
  ServerCredentials,
  status,
  type UntypedServiceImplementation,
} from '@grpc/grpc-js';
import { describe, expect, jest, test } from '@jest/globals';

import { clock } from '../../../src/runtime/clock.js';
import { ClientCall } from '../../../src/transport/grpc/client-call.js';
import { PREFIX_BYTES, writePrefix } from '../../../src/transport/grpc/message-reader.js';
import type { Ended } from '../../../src/transport/grpc/method.js';
import { frameOf, PREFACE } from '../../../src/transport/http2/frame.js';
import { CLIENT_PATIENCE } from '../../../src/transport/limits.js';
import { EXCHANGE, KEY_VALUE_METHODS } from '../../../src/transport/methods.js';
import { Outflow } from '../../../src/transport/streams/outflow.js';
import type { FrameCall } from '../../../src/transport/streams/frame-call.js';
import { ProtobufWriter } from '../../../src/wire/protobuf-writer.js';
import { listen, undo, until } from '../support.js';

/** Gives every message back, and ends when its client does. */
const ECHO = {
  exchange: (call: FrameCall) => {
    call.on('data', (frame) => call.write(frame, () => undefined));
    call.on('end', () => call.end());
  },
};

function open(address: string, path = EXCHANGE.path): { stream: ClientCall; heard: Buffer[] } {
  const stream = new ClientCall(address, path, CLIENT_PATIENCE);
  undo.push(() => stream.cancel());
  const heard: Buffer[] = [];
  stream.on('data', (message: Buffer) => heard.push(Buffer.from(message)));
  return { stream, heard };
}

async function endOf(stream: ClientCall): Promise<Ended> {
  const [ended] = (await once(stream, 'closed')) as [Ended];
  return ended;
}

/** Below and above what HTTP/2 lets pass in one frame, and in one window, unless told otherwise. */
const SIZES = [0, 1, 20_000, 300_000, 3];
const MESSAGES = SIZES.map((size, index) => Buffer.alloc(size, index));

function withPrefix(message: Buffer): Buffer {
  const prefix = Buffer.alloc(PREFIX_BYTES);
  writePrefix(prefix, 0, message.length);
  return Buffer.concat([prefix, message]);
}

async function expectEcho(address: string): Promise<void> {
  const { stream, heard } = open(address);
  await once(stream, 'open');
  for (const message of MESSAGES) stream.write(message);
  stream.writeAll(Buffer.concat(MESSAGES.map(withPrefix)));
  const small = MESSAGES.filter(({ length }) => length < 10);
  stream.writeAll(Buffer.concat(small.map(withPrefix)));
  const sent = [...MESSAGES, ...MESSAGES, ...small];
  await until(() => heard.length === sent.length);
  expect(heard.map((message, index) => message.equals(sent[index]!))).not.toContain(false);
  stream.end();
  expect((await endOf(stream)).code).toBe(status.OK);
}

describe('a direct stream', () => {
  test('is served by our listener, and by any gRPC server', async () => {
    const ours = await listen((listener) => listener.addService(KEY_VALUE_METHODS, ECHO));
    await expectEcho(ours);

    const server = new Server();
    undo.push(() => server.forceShutdown());
    server.addService(KEY_VALUE_METHODS, ECHO as unknown as UntypedServiceImplementation);
    const port = await new Promise<number>((resolve) => {
      const insecure = ServerCredentials.createInsecure();
      server.bindAsync('127.0.0.1:0', insecure, (_, bound) => resolve(bound));
    });
    await expectEcho(`127.0.0.1:${port}`);
  });

  test('sends what a writer holds, whose memory is used again and again', async () => {
    const address = await listen((listener) => listener.addService(KEY_VALUE_METHODS, ECHO));
    const { stream, heard } = open(address);
    await once(stream, 'open');
    const out = new ProtobufWriter();
    const sent: Buffer[] = [];
    const sendMore = (): void => {
      while (sent.length < 100 && outflow.hasCapacity) {
        const message = Buffer.alloc(SIZES[sent.length % SIZES.length]!, sent.length);
        sent.push(message);
        out.reserve(message.length);
        out.raw(message);
        outflow.writeFrom(out);
      }
    };
    const outflow = new Outflow(stream, sendMore);
    sendMore();
    await until(() => heard.length === 100);
    expect(heard.findIndex((message, index) => !message.equals(sent[index]!))).toBe(-1);
  });

  test('shares its port with every other gRPC client', async () => {
    const address = await listen((listener) => listener.addService(KEY_VALUE_METHODS, ECHO));
    const client = new Client(address, credentials.createInsecure());
    undo.push(() => client.close());
    const { path, requestSerialize, responseDeserialize } = EXCHANGE;
    const stream = client.makeBidiStreamRequest(path, requestSerialize, responseDeserialize);
    stream.on('error', () => undefined);
    stream.write(Buffer.from('hello'));
    expect(await once(stream, 'data')).toEqual([Buffer.from('hello')]);
    stream.end();
  });

  test('receives the reason for a refusal', async () => {
    const refuse = (stream: FrameCall): unknown =>
      stream.emit('error', {
        code: status.RESOURCE_EXHAUSTED,
        details: 'zu viel: 100 % für heute',
      });
    const handlers = { exchange: refuse };
    const address = await listen((listener) => listener.addService(KEY_VALUE_METHODS, handlers));
    const ended = { code: status.RESOURCE_EXHAUSTED, details: 'zu viel: 100 % für heute' };
    expect(await endOf(open(address).stream)).toEqual(ended);
    const unknown = await endOf(open(address, '/kvs.v1.KeyValueService/Nothing').stream);
    expect(unknown.code).toBe(status.UNIMPLEMENTED);
  });

  test('ends when its hello or a ping is not answered', async () => {
    const settings = frameOf(4, 0, 0, Buffer.alloc(0));
    for (const [said, why] of [
      [Buffer.alloc(0), 'no answer in time'],
      [settings, 'no answer to a ping'],
      [
        Buffer.from('HTTP/1.1 400 Bad Request\r\n\r\n'),
        'received an invalid HTTP/2 frame (the first frame is not SETTINGS)',
      ],
    ] as const) {
      const silent = createServer((socket) => {
        undo.push(() => socket.destroy());
        socket.on('error', () => undefined).resume();
        socket.write(said);
      });
      undo.push(() => silent.close());
      await once(silent.listen(0, '127.0.0.1'), 'listening');
      const { port } = silent.address() as AddressInfo;
      const patience = { connectMs: 100, pingMs: 10, answerMs: 20 };
      const stream = new ClientCall(`127.0.0.1:${port}`, EXCHANGE.path, patience);
      stream.once('open', () => stream.write(Buffer.alloc(0)));
      expect((await endOf(stream)).details).toBe(why);
    }
  });

  test('has no timer once the server has answered its last write', async () => {
    const address = await listen((listener) => listener.addService(KEY_VALUE_METHODS, ECHO));
    const patience = { connectMs: 20_000, pingMs: 10, answerMs: 20_000 };
    const stream = new ClientCall(address, EXCHANGE.path, patience);
    undo.push(() => stream.cancel());
    await once(stream, 'open');
    const [begun, ended] = [jest.spyOn(clock, 'setInterval'), jest.spyOn(clock, 'clear')];
    undo.push(() => jest.restoreAllMocks());
    stream.write(Buffer.alloc(0));
    const pinger: unknown = begun.mock.results[0]?.value;
    expect(pinger).toBeDefined();
    await until(() => ended.mock.calls.some(([timer]) => timer === pinger));
  });
});

test('a connection that its client closes is closed, whatever was said on it', async () => {
  const address = await listen((listener) => listener.addService(KEY_VALUE_METHODS, ECHO));
  const [host, port] = address.split(':');
  for (const said of ['', 'GET / HTTP/1.1\r\n\r\n', PREFACE]) {
    const socket = connect(Number(port), host);
    await once(socket, 'connect');
    socket.resume().end(said);
    await once(socket, 'close');
  }
});

test('an invalid address counts as one that does not answer', async () => {
  const stream = new ClientCall('fe80::1:99', EXCHANGE.path, CLIENT_PATIENCE);
  expect(await endOf(stream)).toMatchObject({ code: status.UNAVAILABLE });
});
