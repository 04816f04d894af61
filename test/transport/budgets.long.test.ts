// What a stream may hold of those who do not read, and what it does with bytes that are nonsense.
import { Buffer } from 'node:buffer';
import { once } from 'node:events';
import { type ClientHttp2Stream, connect } from 'node:http2';
import { Duplex } from 'node:stream';

import { Client, type ServiceError, status } from '@grpc/grpc-js';
import { describe, expect, test } from '@jest/globals';

import { Operation, Result } from '../../src/core/common/operation.js';
import { OperationKind } from '../../src/core/common/operation-kinds.js';
import { channelOptions, insecure } from '../../src/tools/harness/grpc-js.js';
import type { Ended } from '../../src/transport/grpc/method.js';
import { Memory } from '../../src/transport/http2/memory.js';
import { MESSAGE_BYTES, STREAM_LIMITS } from '../../src/transport/limits.js';
import { servePeer } from '../../src/transport/streams/peer-link.js';
import { EXCHANGE, PEER_METHODS, type PeerHandlers, SEND } from '../../src/transport/methods.js';
import { Outflow } from '../../src/transport/streams/outflow.js';
import { ExchangeServer } from '../../src/transport/streams/exchange-server.js';
import { TRUSTED } from '../../src/transport/security/identity.js';
import { type FrameCall } from '../../src/transport/streams/frame-call.js';
import { beginRequest, writeOperation } from '../../src/wire/exchange-codec.js';
import { readResponse } from '../../src/wire/result-codec.js';
import { ProtobufWriter } from '../../src/wire/protobuf-writer.js';
import { ask, clientOf, exchange, get, listen, resultOf, sinkOf, undo, until } from './support.js';

const BIG = Buffer.alloc(1024 * 1024, 7);

function frameOf(count: number, firstId = 1, operation = get('big')): Buffer {
  const out = new ProtobufWriter();
  beginRequest(out, '', 0);
  for (let id = firstId; id < firstId + count; id += 1) writeOperation(out, operation, id, 0, 1000);
  return out.take();
}

/** A client by hand: grpc-js would take in what nobody reads, this one leaves it to HTTP/2. */
function silentClient(address: string): ClientHttp2Stream {
  const session = connect(`http://${address}`);
  undo.push(() => session.destroy());
  session.on('error', () => undefined);
  const stream = session.request({
    ':method': 'POST',
    ':path': EXCHANGE.path,
    'content-type': 'application/grpc',
    te: 'trailers',
  });
  stream.on('error', () => undefined);
  return stream;
}

function send(stream: ClientHttp2Stream, frame: Buffer): void {
  const prefix = Buffer.alloc(5);
  prefix.writeUInt32BE(frame.length, 1);
  stream.write(Buffer.concat([prefix, frame]));
}

/** Reads from now on; the ids of the results, and the length of each frame. */
function listenTo(stream: ClientHttp2Stream): { readonly ids: number[]; readonly sizes: number[] } {
  const heard = { ids: [] as number[], sizes: [] as number[] };
  let gathered = Buffer.alloc(0);
  stream.on('data', (bytes: Buffer) => {
    gathered = Buffer.concat([gathered, bytes]);
    while (gathered.length >= 5 && gathered.length >= 5 + gathered.readUInt32BE(1)) {
      const end = 5 + gathered.readUInt32BE(1);
      readResponse(gathered.subarray(5, end), (_, id) => heard.ids.push(id));
      heard.sizes.push(end);
      gathered = gathered.subarray(end);
    }
  });
  return heard;
}

function upTo(count: number): number[] {
  return Array.from({ length: count }, (_, index) => index + 1);
}

async function turns(count: number): Promise<void> {
  for (let turn = 0; turn < count; turn += 1) await new Promise(setImmediate);
}

describe('a client that does not read', () => {
  test('is cut off at its budget, and others continue', async () => {
    const refusals: Ended[] = [];
    const later: (() => void)[] = [];
    const serve = ({ key }: Operation, answer: (result: Result) => void): void => {
      if (key === 'big') later.push(() => answer(resultOf(1, BIG)));
      else answer(resultOf(1));
    };
    const onCall = (call: FrameCall): unknown => call.on('error', (error) => refusals.push(error));
    const address = await listen(exchange(serve, onCall));
    const other = clientOf(address);
    expect(await ask(other, get('small'))).toBeInstanceOf(Result);
    const within = STREAM_LIMITS.waitingBytes / BIG.length - 1;

    // The answer to a read would be dropped, and read again when there is room.
    const write = Operation.of({ kind: OperationKind.Delete, key: 'big' });
    const silent = silentClient(address);
    send(silent, frameOf(within, 1, write));
    await until(() => later.length === within);
    for (const answer of later.splice(0)) answer();
    await turns(5);
    expect(refusals).toEqual([]);
    expect(await ask(other, get('small'))).toBeInstanceOf(Result);

    const greedy = silentClient(address);
    send(greedy, frameOf(within + 10, 1, write));
    await until(() => later.length === within + 10);
    for (const answer of later.splice(0)) {
      answer();
      await turns(1);
    }
    expect(refusals).toMatchObject([
      {
        code: status.RESOURCE_EXHAUSTED,
        details: 'the client does not read the answers on this stream',
      },
    ]);
    // What it asks now is not carried out any more.
    send(greedy, frameOf(3));
    for (let asked = 0; asked < 20; asked += 1) {
      expect(await ask(other, get('small'))).toBeInstanceOf(Result);
    }
    expect(later).toEqual([]);

    // Once it reads it hears why; the one within its budget gets all that it asked for.
    const trailers = once(greedy, 'trailers');
    const rest = listenTo(greedy);
    expect((await trailers)[0]).toMatchObject({ 'grpc-status': '8' });
    expect(rest.ids).toEqual(upTo(rest.ids.length));
    expect(rest.ids.length).toBeLessThan(10);
    const all = listenTo(silent);
    await until(() => all.ids.length === within);
    expect(all.ids).toEqual(upTo(within));
  });

  test('is not read from either, until it reads again', async () => {
    const frames = 40;
    let served = 0;
    let isPaused = (): boolean => false;
    const address = await listen(
      exchange(
        (_, answer) => answer(resultOf((served += 1), BIG)),
        (call) => (isPaused = () => call.isPaused()),
      ),
    );
    const silent = silentClient(address);
    for (let id = 1; id <= frames; id += 1) send(silent, frameOf(1, id));
    await until(() => isPaused());
    await turns(50);
    expect(isPaused()).toBe(true);
    expect(served * BIG.length).toBeGreaterThan(STREAM_LIMITS.pausedBytes - BIG.length);
    expect(served * BIG.length).toBeLessThan(2 * STREAM_LIMITS.pausedBytes);
    const heard = listenTo(silent);
    await until(() => heard.ids.length === frames);
    expect(heard.ids).toEqual(upTo(frames));
    expect(isPaused()).toBe(false);
  });
});

test('a client that has asked all that it may is still read from: its pings want answers', async () => {
  const later: (() => void)[] = [];
  let isPaused = (): boolean => true;
  const serve = (_: Operation, answer: (result: Result) => void): unknown =>
    later.push(() => answer(resultOf(1)));
  const address = await listen(exchange(serve, (call) => (isPaused = () => call.isPaused())));
  const client = clientOf(address);
  const { outstanding } = STREAM_LIMITS;
  const asked = Array.from({ length: outstanding + 1000 }, () => ask(client, get('k')));
  await until(() => later.length >= outstanding);
  await turns(5);
  expect(isPaused()).toBe(false);
  const answering = setInterval(() => later.splice(0).forEach((answer) => answer()), 1);
  undo.push(() => clearInterval(answering));
  for (const answer of await Promise.all(asked)) expect(answer).toBeInstanceOf(Result);
});

interface Written {
  readonly frame: Buffer;
  readonly done: () => void;
}

/** A stream whose frames are kept, and never written. */
function recorded(): { readonly call: Duplex; readonly written: Written[] } {
  const written: Written[] = [];
  const call = new Duplex({ objectMode: true, read: () => undefined, write: () => undefined });
  const write = (frame: Buffer, done: () => void): boolean => {
    written.push({ frame, done });
    return false;
  };
  const memory = new Memory().share(() => undefined);
  return { call: Object.assign(call, { write, memory, sender: TRUSTED, quota: null }), written };
}

describe('frames', () => {
  test('of answers are never larger than a message may be, however much is asked at once', async () => {
    const address = await listen(exchange((_, answer) => answer(resultOf(1, BIG))));
    const client = clientOf(address);
    const count = 2 * (MESSAGE_BYTES / BIG.length);
    const asked = Array.from({ length: count }, () => ask(client, get('big')));
    for (const answer of await Promise.all(asked)) expect(answer).toMatchObject({ found: true });
  });

  test('are given to the stream two at a time, and what comes meanwhile shares the next', async () => {
    const { call, written } = recorded();
    const answers: (() => void)[] = [];
    const serve = (_: unknown, answer: (result: Result) => void): unknown =>
      answers.push(() => answer(resultOf(1)));
    expect(new ExchangeServer(call as never, sinkOf(serve))).toBeDefined();
    call.push(frameOf(100));
    await until(() => answers.length === 100);
    for (const answer of answers) {
      answer();
      await turns(2);
    }
    expect(written).toHaveLength(STREAM_LIMITS.framesInFlight);
    const counts: number[] = [];
    const ids: number[] = [];
    while (written.length > 0) {
      const { frame, done } = written.shift()!;
      const before = ids.length;
      readResponse(frame, (_, id) => ids.push(id));
      counts.push(ids.length - before);
      done();
      await turns(2);
      expect(written.length).toBeLessThanOrEqual(STREAM_LIMITS.framesInFlight);
    }
    expect(counts).toEqual([1, 1, 98]);
    expect(ids).toEqual(upTo(100));
  });

  const ways = [
    ['at once leave in two halves', true, false, [32, 32]],
    ['later, with others, leave together', false, false, [64]],
    ['later, without others, leave in two halves', false, true, [32, 32]],
  ] as const;

  test.each(ways)('of 64 answers that come %s', async (_, atOnce, alone, expected) => {
    const { call, written } = recorded();
    const later: (() => void)[] = [];
    const serve = (__: unknown, answer: (result: Result) => void): void => {
      if (atOnce) answer(resultOf(1));
      else later.push(() => answer(resultOf(1)));
    };
    expect(new ExchangeServer(call as never, sinkOf(serve, alone))).toBeDefined();
    call.push(frameOf(64));
    await until(() => atOnce || later.length === 64);
    for (const answer of later) answer();
    await until(() => written.length > 0);
    await turns(3);
    const counts = written.map(({ frame }) => {
      let count = 0;
      readResponse(frame, () => (count += 1));
      return count;
    });
    expect(counts).toEqual(expected);
  });

  test('on their way are counted, and there is capacity again when one is written', () => {
    const written: ((error?: Error) => void)[] = [];
    let told = 0;
    const stream = { write: (_: Buffer, done: () => void) => written.push(done) > 0 };
    const outflow = new Outflow(stream, () => (told += 1));
    for (let frame = 1; frame <= STREAM_LIMITS.framesInFlight; frame += 1) {
      expect(outflow.hasCapacity).toBe(true);
      outflow.write(Buffer.alloc(10 * frame));
    }
    expect(outflow.hasCapacity).toBe(false);
    expect(outflow.bytes).toBe(30);
    written[0]?.();
    expect([outflow.hasCapacity, outflow.bytes, told]).toEqual([true, 20, 1]);
    written[1]?.();
    expect([outflow.hasCapacity, outflow.bytes, told]).toEqual([true, 0, 2]);
    outflow.write(Buffer.alloc(10));
    written[2]?.(new Error('the connection broke'));
    expect(told).toBe(2);
  });

  test('stay as they were written until they have left', () => {
    const sent: { frame: Buffer; done: () => void }[] = [];
    const stream = { write: (frame: Buffer, done: () => void) => sent.push({ frame, done }) > 0 };
    const outflow = new Outflow(stream, () => undefined);
    const out = new ProtobufWriter();
    for (let text = 1; text <= 20; text += 1) {
      out.reserve(10);
      out.raw(Buffer.alloc(10, text));
      outflow.writeFrom(out);
      expect(sent.map(({ frame }) => frame[0])).toEqual(sent.length === 1 ? [1] : [text - 1, text]);
      if (sent.length === 2) sent.shift()?.done();
    }
  });

  const nonsense = [
    ['bytes beyond the end', [26, 9, 1], [34, 9, 1]],
    // These are left to the generated code.
    ['an inner message that is cut', [26, 2, 66, 9], [34, 2, 50, 9]],
  ] as const;

  test.each(nonsense)('of nonsense end their stream only: %s', async (_, request, message) => {
    const address = await listen((listener) => {
      exchange((__, answer) => answer(resultOf(1)))(listener);
      const peer: PeerHandlers = {
        send: (call, done) =>
          servePeer(call, done, {
            clusterId: '',
            self: 0,
            streams: new Map(),
            certificateOf: () => '',
            receive: () => undefined,
          }),
      };
      listener.addService(PEER_METHODS, peer);
    });
    const client = new Client(address, insecure(), channelOptions());
    undo.push(() => client.close());
    const ended: number[] = [];
    const requests = client.makeBidiStreamRequest(
      EXCHANGE.path,
      EXCHANGE.requestSerialize,
      EXCHANGE.responseDeserialize,
    );
    requests.on('error', ({ code }: ServiceError) => ended.push(code));
    requests.resume();
    requests.write(Buffer.from(request));
    const messages = client.makeClientStreamRequest(
      SEND.path,
      SEND.requestSerialize,
      SEND.responseDeserialize,
      (error) => ended.push(error?.code ?? 0),
    );
    messages.on('error', () => undefined);
    messages.write(Buffer.from(message));
    await until(() => ended.length === 2);
    expect(ended).toEqual([status.INVALID_ARGUMENT, status.INVALID_ARGUMENT]);
    expect(await ask(clientOf(address), get('k'))).toBeInstanceOf(Result);
  });
});
