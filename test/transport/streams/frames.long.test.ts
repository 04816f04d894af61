import { EventEmitter, once } from 'node:events';
import { type AddressInfo, createServer, type Socket } from 'node:net';

import { credentials, status } from '@grpc/grpc-js';
import { describe, expect, jest, test } from '@jest/globals';

import { clock } from '../../../src/runtime/clock.js';
import { Inbound } from '../../../src/server/inbound.js';
import type { Driver } from '../../../src/server/driver.js';
import { Operation, Result } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import type { Beacon, PeerMessage } from '../../../src/core/protocol/messages.js';
import { Relay } from '../../../src/tools/harness/relay.js';
import { PeerLink, servePeer } from '../../../src/transport/streams/peer-link.js';
import { PEER_METHODS, type PeerHandlers } from '../../../src/transport/methods.js';
import {
  Flag,
  frameOf,
  FrameType,
  Setting,
  settingsOf,
  windowUpdate,
} from '../../../src/transport/http2/frame.js';
import { ACCEPTED_BLOCK } from '../../../src/transport/grpc/status-fields.js';
import { Pinger } from '../../../src/transport/grpc/signs-of-life.js';
import { Memory } from '../../../src/transport/http2/memory.js';
import { Role } from '../../../src/transport/security/identity.js';
import { Listener } from '../../../src/transport/listener.js';
import { CLIENT_PATIENCE, STREAM_LIMITS } from '../../../src/transport/limits.js';
import { ExchangeClient } from '../../../src/transport/streams/exchange-client.js';
import { type FrameCall } from '../../../src/transport/streams/frame-call.js';
import {
  PeerServiceClient,
  type PeerMessage as PeerMessageOnWire,
  SendRequest,
} from '../../../src/wire/gen/kvs/v1/peer.js';
import { ask, clientOf, exchange, get, listen, resultOf, undo, until } from '../support.js';

const CLIENT = 'a client of 16 b';

function set(key: string, value: Uint8Array, client = CLIENT): Operation {
  const { Set } = OperationKind;
  return Operation.of({ kind: Set, key, value, client, clientSequence: 1, timeoutMs: 1000 });
}

describe('operations', () => {
  test('of one turn share a frame, and each gets its own answer', async () => {
    let frames = 0;
    const later: (() => void)[] = [];
    const serve = (operation: Operation, answer: (result: Result) => void): void => {
      // Answered in another order than asked.
      later.push(() => answer(resultOf(Number(operation.key))));
      if (later.length === 100) for (const say of later.toReversed()) say();
    };
    const onCall = (call: FrameCall): unknown => call.on('data', () => (frames += 1));
    const address = await listen(exchange(serve, onCall));
    const client = clientOf(address);
    const asked = Array.from({ length: 100 }, (_, index) => {
      return ask(client, get(String(index)));
    });
    const answers = await Promise.all(asked);
    expect(answers.map((answer) => (answer instanceof Result ? answer.version : -1))).toEqual(
      Array.from({ length: 100 }, (_, index) => index),
    );
    expect(frames).toBe(1);
  });

  test('of several clients leave together, those of each in a frame and in their order', async () => {
    const frames: string[][] = [];
    const onCall = (call: FrameCall): unknown => call.on('data', () => frames.push([]));
    const serve = ({ client, key }: Operation, answer: (result: Result) => void): void => {
      frames.at(-1)!.push(`${client[0]}${key}`);
      answer(resultOf(1));
    };
    const link = clientOf(await listen(exchange(serve, onCall)));
    const clients = ['a', 'b', 'c', 'd'].map((name) => name.repeat(16));
    const value = Buffer.from('v');
    const asked = ['1', '2', '3'].flatMap((key) =>
      clients.map((client) => ask(link, set(key, value, client))),
    );
    for (const answer of await Promise.all(asked)) expect(answer).toBeInstanceOf(Result);
    expect(frames).toEqual(
      ['a', 'b', 'c', 'd'].map((name) => ['1', '2', '3'].map((key) => name + key)),
    );
  });

  test('of a client that always has more to say leave no other one behind', async () => {
    const serve = (_: Operation, answer: (result: Result) => void): void => answer(resultOf(1));
    const link = clientOf(await listen(exchange(serve)));
    const large = new Uint8Array(500_000);
    const state = { isDone: false };
    const busy = async (): Promise<void> => {
      while (!state.isDone) await ask(link, set('k', large));
    };
    const others = Array.from({ length: 64 }, busy);
    for (let key = 0; key < 3; key += 1) {
      const answer = await ask(link, set(String(key), Buffer.from('v'), 'another client!!'));
      expect(answer).toBeInstanceOf(Result);
    }
    state.isDone = true;
    await Promise.all(others);
  });

  test('without a server end as never sent, or as sent when the link broke after that', async () => {
    const nobody = clientOf('127.0.0.1:1');
    const refused = await ask(nobody, get('k'));
    expect(refused).toEqual({ sent: false, why: expect.stringContaining('ECONNREFUSED') });

    const listener = new Listener([]);
    undo.push(() => listener.cut());
    let arrived = false;
    exchange(() => (arrived = true))(listener);
    const client = clientOf(await listener.listen('127.0.0.1:0'));
    const answer = ask(client, get('k'));
    await until(() => arrived);
    listener.cut();
    expect(await answer).toMatchObject({ sent: true });
  });

  test('that wait for a connection end when their client is closed', async () => {
    // Takes connections and never says a word.
    const silent = createServer();
    await once(silent.listen(0, '127.0.0.1'), 'listening');
    const sockets: Socket[] = [];
    silent.on('connection', (socket) => sockets.push(socket));
    undo.push(() => {
      for (const socket of sockets) socket.destroy();
      silent.close();
    });
    const client = new ExchangeClient(
      `127.0.0.1:${(silent.address() as AddressInfo).port}`,
      CLIENT_PATIENCE,
    );
    const answer = ask(client, get('k'));
    await once(silent, 'connection');
    client.close();
    expect(await answer).toEqual({ sent: false, why: 'the connection to the server was closed' });
  });

  test('continue after the server came back at its address', async () => {
    const first = new Listener([]);
    undo.push(() => first.cut());
    exchange((_, answer) => answer(resultOf(1)))(first);
    const address = await first.listen('127.0.0.1:0');
    const client = clientOf(address);
    expect(await ask(client, get('k'))).toMatchObject({ version: 1 });
    first.cut();
    await ask(client, get('k'));
    await listen(
      exchange((_, answer) => answer(resultOf(2))),
      address,
    );
    let answer = await ask(client, get('k'));
    while (!(answer instanceof Result)) answer = await ask(client, get('k'));
    expect(answer.version).toBe(2);
  });

  test('of any size within the limits fit, and a frame that is nonsense ends its stream only', async () => {
    const sizes: number[] = [];
    const address = await listen(
      exchange((operation, answer) => {
        sizes.push(operation.value?.length ?? 0);
        answer(resultOf(1));
      }),
    );
    const bad = clientOf(address);
    // A client id of the wrong length.
    const broken = ask(bad, set('k', new Uint8Array(1), `${CLIENT}!`));
    expect(await broken).toMatchObject({ sent: true, why: expect.stringMatching(/16 bytes/) });
    const client = clientOf(address);
    const big = new Uint8Array(1024 * 1024);
    const { Set } = OperationKind;
    const id = '0123456789abcdef';
    const whole = Operation.of({
      kind: Set,
      key: 'k',
      value: big,
      client: id,
      clientSequence: 1,
      timeoutMs: 1000,
    });
    const answers = Array.from({ length: 8 }, () => ask(client, whole));
    for (const answer of await Promise.all(answers)) expect(answer).toBeInstanceOf(Result);
    expect(sizes).toEqual(Array.from({ length: 8 }, () => big.length));
  });
});

describe('messages between servers', () => {
  interface Heard {
    readonly from: number;
    readonly message: PeerMessage;
  }

  const SENDER = { clusterId: 'cluster', from: 3, incarnation: 1 };

  function peers(heard: Heard[], clusterId = 'cluster'): (listener: Listener) => void {
    return (listener) => {
      const service: PeerHandlers = {
        send: (call, done) =>
          servePeer(call, done, {
            clusterId,
            self: 5,
            streams: new Map(),
            certificateOf: () => '',
            receive: (from, messages) => {
              for (const message of messages) heard.push({ from, message });
            },
          }),
      };
      listener.addService(PEER_METHODS, service);
    };
  }

  test('are refused if the certificate is that of another server', async () => {
    const refusals: unknown[] = [];
    const heard: unknown[] = [];
    const call = Object.assign(new EventEmitter(), {
      memory: new Memory().share(() => undefined),
      sender: { role: Role.Server, name: 'thief', address: '', problem: '', isOver: () => false },
    });
    const sink = {
      clusterId: 'cluster',
      self: 5,
      streams: new Map(),
      certificateOf: () => 'owner',
      receive: () => void heard.push(1),
    };
    servePeer(call, (error) => refusals.push(error), sink);
    const head = { clusterId: 'cluster', from: 1, to: 5, messages: [] };
    call.emit('data', Buffer.from(SendRequest.encode(SendRequest.fromPartial(head)).finish()));
    expect(refusals).toEqual([expect.objectContaining({ code: status.ABORTED })]);
    expect(heard).toEqual([]);
  });

  test('arrive in order, with the name of their sender', async () => {
    const heard: Heard[] = [];
    const link = new PeerLink(await listen(peers(heard)), SENDER, 5);
    undo.push(() => link.close());
    for (let epoch = 1; epoch <= 2000; epoch += 1)
      link.send({ type: 'beacon', epoch, sentMs: epoch, isLate: false, isProbe: false });
    link.flush();
    await until(() => heard.length === 2000);
    expect(heard.map(({ from, message }) => [from, (message as Beacon).epoch])).toEqual(
      Array.from({ length: 2000 }, (_, index) => [3, index + 1]),
    );
  });

  test('take the pings with them, so that these need no wake-up of their own', async () => {
    const heard: Heard[] = [];
    const now = jest.spyOn(clock, 'now').mockReturnValue(1000);
    const ping = jest.spyOn(Pinger.prototype as unknown as { send(): void }, 'send');
    const link = new PeerLink(await listen(peers(heard)), SENDER, 5);
    undo.push(() => link.close(), ...[now, ping].map((spy) => () => spy.mockRestore()));
    const pingsAt = (ms: number): number => {
      now.mockReturnValue(ms);
      link.send({ type: 'beacon', epoch: 1, sentMs: ms, isLate: false, isProbe: false });
      link.flush();
      return ping.mock.calls.length;
    };
    await until(() => pingsAt(1000) === 0 && heard.length > 0);
    expect([1233, 1466, 1700].map(pingsAt)).toEqual([0, 1, 1]);
  });

  test('arrive over a link that answers later than a connection usually may', async () => {
    const heard: Heard[] = [];
    const relay = await Relay.to(await listen(peers(heard)));
    undo.push(() => relay.close());
    relay.delayMs.down = 1200;
    const link = new PeerLink(relay.address, SENDER, 5);
    undo.push(() => link.close());
    const sender = setInterval(() => {
      link.send({ type: 'beacon', epoch: 1, sentMs: 1, isLate: false, isProbe: false });
      link.flush();
    }, 50);
    undo.push(() => clearInterval(sender));
    await until(() => heard.length > 0);
    expect(heard[0]?.from).toBe(3);
  });

  test('of a process that died are not heard after those of the next one', async () => {
    const heard: number[] = [];
    const inbound = new Inbound(
      () => ({ clusterId: 'cluster', ordinal: 5 }),
      () => undefined,
    );
    const driver: Pick<Driver, 'receive'> = {
      receive: (_, messages) => {
        for (const message of messages) heard.push((message as Beacon).epoch);
      },
    };
    // Without a view, no server is bound to a certificate.
    inbound.open({ ...driver, machine: { view: null } } as unknown as Driver);
    const address = await listen((listener) => {
      const service: PeerHandlers = { send: (call, done) => servePeer(call, done, inbound) };
      listener.addService(PEER_METHODS, service);
    });
    const client = new PeerServiceClient(address, credentials.createInsecure());
    undo.push(() => client.close());
    const beacon = (epoch: number): PeerMessageOnWire => {
      return {
        message: { $case: 'beacon', value: { epoch, sentMs: 0, isLate: false, isProbe: false } },
      };
    };
    let why: string | undefined;
    const old = client.send((error) => (why = error?.details));
    const fresh = client.send(() => undefined);
    for (const stream of [old, fresh]) stream.on('error', () => undefined);
    old.write({ ...SENDER, to: 5, messages: [beacon(1)] });
    await until(() => heard.includes(1));
    fresh.write({ ...SENDER, to: 5, messages: [beacon(2)] });
    await until(() => heard.includes(2));
    old.write({ ...SENDER, to: 5, messages: [beacon(3)] });
    await until(() => why !== undefined);
    expect(why).toBe('the sending server has replaced this stream with a new one');
    fresh.write({ ...SENDER, to: 5, messages: [beacon(4)] });
    await until(() => heard.includes(4));
    expect(heard).toEqual([1, 2, 4]);
  });

  test('of another cluster, or to another server, are refused', async () => {
    const heard: Heard[] = [];
    const address = await listen(peers(heard));
    const client = new PeerServiceClient(address, credentials.createInsecure());
    undo.push(() => client.close());
    const refusalOf = (hello: { clusterId: string; to: number }): Promise<string> =>
      new Promise((resolve) => {
        const stream = client.send((error) => resolve(error?.details ?? 'accepted'));
        stream.on('error', () => undefined);
        stream.write({ ...SENDER, ...hello, messages: [] });
      });
    expect(await refusalOf({ clusterId: 'other', to: 5 })).toMatch(/cluster cluster, not other/);
    // Its place may have been taken by a new server.
    expect(await refusalOf({ clusterId: 'cluster', to: 4 })).toMatch(
      /meant for server 4, but has reached server 5/,
    );
    expect(heard).toEqual([]);
  });

  test('flow again after the peer came back', async () => {
    const before: Heard[] = [];
    const first = new Listener([]);
    undo.push(() => first.cut());
    peers(before)(first);
    const address = await first.listen('127.0.0.1:0');
    const link = new PeerLink(address, SENDER, 5);
    undo.push(() => link.close());
    link.send({ type: 'beacon', epoch: 1, sentMs: 1, isLate: false, isProbe: false });
    link.flush();
    await until(() => before.length > 0);
    first.cut();
    const after: Heard[] = [];
    await listen(peers(after), address);
    let epoch = 1;
    await until(() => {
      link.send({ type: 'beacon', epoch: (epoch += 1), sentMs: 1, isLate: false, isProbe: false });
      link.flush();
      return after.length > 0;
    });
    expect(after[0]).toMatchObject({ from: 3, message: { type: 'beacon' } });
  });
});

describe('a listener', () => {
  test('on a port in use says so and what to do', async () => {
    const address = await listen(() => undefined);
    await expect(new Listener([]).listen(address)).rejects.toMatchObject({
      code: 'ADDRESS_IN_USE',
      exitCode: 1,
      hint: expect.stringMatching(/--listen/),
    });
  });

  test('on nonsense says what an address looks like', async () => {
    await expect(new Listener([]).listen('a:b:c')).rejects.toMatchObject({
      code: 'INVALID',
      exitCode: 2,
    });
  });
});

test('a link that may not send more finds out that its server is dead', async () => {
  const { outstandingBytes } = STREAM_LIMITS;
  let [received, isDead] = [0, false];
  // Answers no operation, but shows that it lives until the test ends that.
  const server = createServer((socket) => {
    undo.push(() => socket.destroy());
    socket.on('error', () => undefined);
    socket.write(settingsOf([[Setting.InitialWindowSize, 4 * outstandingBytes]]));
    socket.write(windowUpdate(0, 4 * outstandingBytes));
    socket.write(frameOf(FrameType.Headers, Flag.EndHeaders, 1, ACCEPTED_BLOCK));
    socket.on('data', (chunk) => {
      received += chunk.length;
      if (!isDead) socket.write(frameOf(FrameType.Data, 0, 1, Buffer.alloc(5)));
    });
  });
  undo.push(() => server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const patience = { connectMs: 20_000, pingMs: 20, answerMs: 3000 };
  const client = new ExchangeClient(
    `127.0.0.1:${(server.address() as AddressInfo).port}`,
    patience,
  );
  const ended = jest.spyOn(clock, 'clear');
  undo.push(() => client.close());
  undo.push(() => ended.mockRestore());
  void ask(client, set('k', new Uint8Array(outstandingBytes)));
  // The pings end, because the server is heard after the last write.
  await until(() => received > outstandingBytes && ended.mock.calls.length > 0);
  isDead = true;
  // A client repeats operations that get no answer.
  const again = setInterval(() => void ask(client, get('k')), 100);
  undo.push(() => clearInterval(again));
  expect(await ask(client, get('k'))).toEqual({ sent: false, why: 'no answer to a ping' });
});

test('a server that accepts every connection late is reached by a later attempt', async () => {
  const patience = { connectMs: 25, pingMs: 20_000, answerMs: 20_000 };
  const head = frameOf(FrameType.Headers, Flag.EndHeaders, 1, ACCEPTED_BLOCK);
  const server = createServer((socket) => {
    undo.push(() => socket.destroy());
    socket.on('error', () => undefined).resume();
    setTimeout(() => socket.write(Buffer.concat([settingsOf([]), head])), 8 * patience.connectMs);
  });
  undo.push(() => server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  const client = new ExchangeClient(`127.0.0.1:${port}`, patience);
  undo.push(() => client.close());
  await until(() => {
    void ask(client, get('k'));
    return client.isOpen;
  });
  expect(client.isOpen).toBe(true);
});
