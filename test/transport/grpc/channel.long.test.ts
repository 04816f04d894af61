// Outgoing calls on both kinds of channel, with a server of grpc-js.
import { once } from 'node:events';
import { createServer as createHttpServer } from 'node:http';
import { createServer as createHttp2Server, type ServerHttp2Stream } from 'node:http2';
import { type AddressInfo, type Server as NetServer, Socket } from 'node:net';

import {
  Metadata,
  type sendUnaryData,
  Server,
  ServerCredentials,
  type ServerDuplexStream,
  type ServerUnaryCall,
  status,
} from '@grpc/grpc-js';
import { describe, expect, jest, test } from '@jest/globals';

import { causeOf } from '../../../src/client/causes.js';
import { clock } from '../../../src/runtime/clock.js';
import { Relay } from '../../../src/tools/harness/relay.js';
import { standbyError } from '../../../src/transport/grpc-errors.js';
import { CallError, STATUS } from '../../../src/transport/grpc/call-error.js';
import type { CallOptions, Channel } from '../../../src/transport/grpc/channel.js';
import { GrpcJsChannel } from '../../../src/transport/grpc/grpc-js-channel.js';
import { LibraryChannel } from '../../../src/transport/grpc/library-channel.js';
import { undo, until } from '../support.js';

const raw = (bytes: Buffer): Buffer => bytes;
const CODECS = {
  requestSerialize: raw,
  requestDeserialize: raw,
  responseSerialize: raw,
  responseDeserialize: raw,
};
const ONE = { ...CODECS, path: '/t/One', requestStream: false, responseStream: false };
const MANY = { ...CODECS, path: '/t/Many', requestStream: true, responseStream: true };

interface Handlers {
  one?: (call: ServerUnaryCall<Buffer, Buffer>, done: sendUnaryData<Buffer>) => void;
  many?: (call: ServerDuplexStream<Buffer, Buffer>) => void;
}

const ECHO: Handlers = { one: ({ request }, done) => done(null, request) };

function serve(handlers: Handlers, server = new Server()): Promise<string> {
  undo.push(() => server.forceShutdown());
  server.addService({ one: ONE, many: MANY }, { ...handlers });
  return new Promise((resolve) => {
    const insecure = ServerCredentials.createInsecure();
    server.bindAsync('127.0.0.1:0', insecure, (_, port) => resolve(`127.0.0.1:${port}`));
  });
}

async function addressOf(server: NetServer): Promise<string> {
  undo.push(() => server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

function ask(channel: Channel, text = '', options: CallOptions = {}): Promise<string | CallError> {
  return new Promise((resolve) => {
    channel.unary(ONE, Buffer.from(text), options, (outcome) => {
      resolve(outcome instanceof CallError ? outcome : outcome.toString());
    });
  });
}

test('the statuses are those of grpc-js', () => {
  expect(status).toMatchObject(STATUS);
});

describe.each([LibraryChannel, GrpcJsChannel])('%p', (Kind) => {
  function channelTo(address: string, pingMs = 1000): Channel {
    const channel = new Kind(address, { pingMs });
    undo.push(() => channel.close());
    return channel;
  }

  test('more calls than a connection may have streams, and large ones, get their own answers', async () => {
    const channel = channelTo(await serve(ECHO));
    const texts = ['x'.repeat(3_000_000), ...Array.from({ length: 1100 }, (_, at) => String(at))];
    const answers = await Promise.all(texts.map((text) => ask(channel, text)));
    expect(answers.every((answer, at) => answer === texts[at])).toBe(true);
  });

  test('a request carries its cluster and its deadline, and a refusal its code', async () => {
    let seen: unknown[] = [];
    const address = await serve({
      one: (call, done) => {
        seen = [call.metadata.get('kvs-cluster'), call.getDeadline() !== Infinity];
        const error = standbyError('other:1');
        done({ ...error, metadata: Metadata.fromHttp2Headers(error.trailers!) });
      },
    });
    const refusal = await ask(channelTo(address), '', { clusterId: 'c', timeoutMs: 50_000 });
    expect(refusal).toMatchObject({ code: 'STANDBY', active: 'other:1', mayHaveEffect: false });
    expect(seen).toEqual([['c'], true]);
  });

  test('a call that was never sent has had no effect, and one without an answer may have', async () => {
    const channel = channelTo('127.0.0.1:1');
    const unsent = { code: 'UNAVAILABLE', mayHaveEffect: false };
    expect([await ask(channel), await ask(channel)]).toMatchObject([unsent, unsent]);
    expect(channel.isUsable).toBe(false);
    const silent = channelTo(await serve({ one: () => undefined }));
    await until(() => silent.isReady);
    const late = await ask(silent, '', { timeoutMs: 0 });
    expect(late).toMatchObject({ code: 'DEADLINE_EXCEEDED', mayHaveEffect: false });
    const server = new Server();
    const dying = channelTo(await serve({ one: () => server.forceShutdown() }, server));
    expect(await ask(dying)).toMatchObject({ mayHaveEffect: true });
  });

  test('after GOAWAY open calls get their answers, and the channel takes no further one', async () => {
    const server = new Server();
    let answer = (): void => undefined;
    const one: Handlers['one'] = ({ request }, done) => {
      answer = () => done(null, request);
      server.tryShutdown(() => undefined);
    };
    const channel = channelTo(await serve({ one }, server), 3_600_000);
    const open = ask(channel, 'first');
    await until(() => !channel.isUsable);
    expect(await ask(channel)).toMatchObject({ mayHaveEffect: false });
    answer();
    expect(await open).toBe('first');
    await until(() => !channel.isReady);
  });

  test('a stream carries more than its window both ways, and its server learns of a cancellation', async () => {
    let isCancelled = false;
    const many: Handlers['many'] = (call) => {
      call.on('data', (message: Buffer) => call.write(message));
      call.on('cancelled', () => (isCancelled = true));
    };
    let bytes = 0;
    let end: CallError | null = null;
    const call = channelTo(await serve({ many })).stream(
      MANY,
      {},
      { onMessage: ({ length }) => void (bytes += length), onEnd: (error) => void (end = error) },
    );
    for (let count = 0; count < 6; count += 1) call.write(Buffer.alloc(1_000_000));
    await until(() => bytes === 6_000_000);
    call.cancel();
    await until(() => isCancelled && end?.code === 'CANCELLED');
  });

  test('a connection that is cut silently ends its streams', async () => {
    const relay = await Relay.to(await serve(ECHO));
    undo.push(() => relay.close());
    const channel = channelTo(relay.address, 4);
    expect(await ask(channel, 'a')).toBe('a');
    relay.stall();
    let nowMs = clock.now();
    const now = jest.spyOn(clock, 'now').mockImplementation(() => (nowMs += 100));
    undo.push(() => now.mockRestore());
    const error = await new Promise((onEnd) => {
      channel
        .stream(MANY, { isPinged: true }, { onMessage: () => undefined, onEnd })
        .write(Buffer.of(1));
    });
    expect(error).toMatchObject({ code: 'UNAVAILABLE', mayHaveEffect: true });
  });

  test.each([
    ['HTTP/1', () => createHttpServer((_, response) => response.end())],
    ['HTTP/2', () => createHttp2Server((_, response) => response.writeHead(404).end('no'))],
  ])('a web server with %s is named as no kvs process', async (_, create) => {
    const { reason } = (await ask(channelTo(await addressOf(create())))) as CallError;
    expect(causeOf(reason, 'it').what).toBe('it is not a kvs process');
  });

  test('a call is unavailable if its server ends the connection with an error', async () => {
    const server = createHttp2Server().on('stream', (stream) => {
      stream.on('error', () => undefined).session!.destroy(new Error('broken'));
    });
    const error = await ask(channelTo(await addressOf(server)));
    expect(error).toMatchObject({ code: 'UNAVAILABLE', mayHaveEffect: true });
  });

  test('a large view needs no round trip for each 64 KiB', async () => {
    const server = createHttp2Server();
    channelTo(await addressOf(server));
    const [session] = await once(server, 'session');
    const [{ initialWindowSize }] = await once(session, 'remoteSettings');
    expect(initialWindowSize).toBeGreaterThanOrEqual(512 * 1024);
  });

  test.each([1e15, NaN])('a timeout of %d ms is none', async (timeoutMs) => {
    expect(await ask(channelTo(await serve(ECHO)), 'a', { timeoutMs })).toBe('a');
  });

  test('an answer that has arrived counts, although the event loop is late', async () => {
    const timeoutMs = 50_000;
    const timers = jest.spyOn(clock, 'setTimeout');
    undo.push(() => timers.mockRestore());
    const server = createHttp2Server().on('stream', (stream: ServerHttp2Stream) => {
      stream.resume().respond({ 'grpc-status': STATUS.NOT_FOUND }, { endStream: true });
      // The timer fires after the answer is written, and before it is read.
      setImmediate(timers.mock.calls.find(([, ms]) => ms === timeoutMs)![0]);
    });
    const error = await ask(channelTo(await addressOf(server)), '', { timeoutMs });
    expect(error).toMatchObject({ code: 'NOT_FOUND' });
  });

  test('a name is looked up, and the failure of a lookup is explained', async () => {
    const address = await serve(ECHO);
    expect(await ask(channelTo(address.replace('127.0.0.1', 'localhost')), 'a')).toBe('a');
    const { reason } = (await ask(channelTo('nowhere.invalid:1'))) as CallError;
    expect(causeOf(reason, 'it').what).toBe('the name in it was not found');
  });

  test('a channel does not connect again', async () => {
    const relay = await Relay.to(await serve(ECHO));
    undo.push(() => relay.close());
    const channel = channelTo(relay.address);
    expect(await ask(channel, 'a')).toBe('a');
    relay.cut();
    await until(() => !channel.isUsable);
    expect(await ask(channel)).toMatchObject({ code: 'UNAVAILABLE', mayHaveEffect: false });
    expect(relay.accepted).toBe(1);
  });

  test('closing a channel destroys its socket, also while that is connecting', async () => {
    const address = await serve(ECHO);
    // The socket gets no further than an attempt whose packets are lost.
    const connect = jest.spyOn(Socket.prototype, 'connect').mockImplementation(function (
      this: Socket,
    ) {
      return Object.assign(this, { connecting: true });
    });
    undo.push(() => connect.mockRestore());
    const channel = channelTo(address);
    const open = ask(channel);
    await until(() => connect.mock.contexts.length > 0);
    channel.close();
    expect(await open).toMatchObject({ code: 'UNAVAILABLE', mayHaveEffect: false });
    await until(() => (connect.mock.contexts[0] as Socket).destroyed);
  });
});

test('metadata that grpc-js rejects fails the call, and the error does not show it', async () => {
  const channel = new GrpcJsChannel(await serve(ECHO));
  undo.push(() => channel.close());
  const error = await ask(channel, '', { fields: [['token', 'secret\n']] });
  expect(error).toMatchObject({ code: 'INVALID_ARGUMENT', isSent: false });
  expect(String(error)).not.toContain('secret');
  expect(await ask(channel, 'a')).toBe('a');
});

test('a channel that has failed opens no socket when the backoff of grpc-js ends', async () => {
  jest.useFakeTimers({ doNotFake: ['nextTick', 'setImmediate'] });
  const connect = jest.spyOn(Socket.prototype, 'connect');
  undo.push(() => jest.useRealTimers() && connect.mockRestore());
  expect(await ask(new GrpcJsChannel('127.0.0.1:1'))).toMatchObject({ code: 'UNAVAILABLE' });
  await jest.advanceTimersByTimeAsync(10_000);
  expect(connect).toHaveBeenCalledTimes(1);
});

test('a connection takes no further call after its last stream', async () => {
  const channel = new LibraryChannel(await serve(ECHO));
  undo.push(() => channel.close());
  expect(await ask(channel, 'first')).toBe('first');
  channel['connection']['lastId'] = 2 ** 31 - 3;
  expect(await ask(channel, 'last')).toBe('last');
  expect(channel.isUsable).toBe(false);
});
