// What all connections together may keep in memory (promise R1).
import { Buffer } from 'node:buffer';

import { credentials, type ServiceError, status } from '@grpc/grpc-js';
import { expect, jest, test } from '@jest/globals';

import { clock } from '../../src/runtime/clock.js';
import { Operation, type Result } from '../../src/core/common/operation.js';
import { OperationKind } from '../../src/core/common/operation-kinds.js';
import { Code } from '../../src/core/common/codes.js';
import { codeOf } from '../../src/tools/harness/grpc-js.js';
import { Flag, Setting, settingsOf } from '../../src/transport/http2/frame.js';
import { Memory } from '../../src/transport/http2/memory.js';
import { EXCHANGE, KEY_VALUE_METHODS } from '../../src/transport/methods.js';
import { Listener } from '../../src/transport/listener.js';
import { KeyValueServiceClient, type SetRequest } from '../../src/wire/gen/kvs/v1/kv.js';
import { beginRequest, writeOperation } from '../../src/wire/exchange-codec.js';
import { ProtobufWriter } from '../../src/wire/protobuf-writer.js';
import { data, headers, message, rawClient, requestFields } from './raw-client.js';
import { ask, clientOf, exchange, get, resultOf, undo, until } from './support.js';

const MiB = 1024 * 1024;

async function listenWith(memory: Memory, prepare: (listener: Listener) => void): Promise<string> {
  const listener = new Listener([], { memory });
  undo.push(() => listener.stop(0));
  prepare(listener);
  return listener.listen('127.0.0.1:0');
}

function set(bytes: number): Operation {
  const value = Buffer.alloc(bytes);
  return Operation.of({
    kind: OperationKind.Set,
    key: 'k',
    value,
    clientSequence: 1,
    timeoutMs: 60_000,
  });
}

test('unanswered operations fill it up; others are refused, small ones continue', async () => {
  // A quarter of it has room for a frame of each client that has begun to arrive.
  const memory = new Memory(56 * MiB);
  const held: (() => void)[] = [];
  const serve = (operation: Operation, answer: (result: Result) => void): void => {
    if (operation.kind === OperationKind.Set) held.push(() => answer(resultOf(1)));
    else answer(resultOf(2));
  };
  const address = await listenWith(memory, exchange(serve));
  const greedy = Array.from({ length: 8 }, () => clientOf(address));
  for (const client of greedy) expect(await ask(client, get('k'))).toMatchObject({ code: Code.Ok });
  const outcomes: (Code | string)[] = [];
  let sent = 0;
  /** Each client sends 12 MB. Resolves when each operation is held or has ended. */
  const send = (clients: typeof greedy): Promise<void> => {
    for (const client of clients) {
      for (let count = 0; count < 120; count += 1) {
        sent += 1;
        void ask(client, set(100_000)).then((answer) =>
          outcomes.push('code' in answer ? answer.code : answer.why),
        );
      }
    }
    return until(() => outcomes.length + held.length >= sent);
  };
  await send(greedy.slice(0, 5));
  expect(new Set(outcomes)).toEqual(new Set([Code.Overloaded]));
  // Late clients get their equal parts beyond the limit. That must not end the other streams.
  await send(greedy.slice(5));
  await send(greedy);
  expect(new Set(outcomes)).toEqual(new Set([Code.Overloaded]));
  expect(memory.used).toBeGreaterThan(1.25 * memory.bytes);
  // At least four clients have filled it.
  expect(memory.used).toBeLessThanOrEqual((1 + 4 / 8) * memory.bytes);

  const small = clientOf(address);
  expect(await ask(small, get('k'))).toMatchObject({ code: Code.Ok });

  for (const answer of held) answer();
  await until(() => outcomes.length === sent);
  expect(new Set(outcomes)).toEqual(new Set([Code.Ok, Code.Overloaded]));
  await until(() => memory.used === 0);
});

test('a unary call that it has no capacity for is refused, and nothing of it is kept', async () => {
  const memory = new Memory(MiB);
  const later: (() => void)[] = [];
  const address = await listenWith(memory, (listener) =>
    listener.addService(KEY_VALUE_METHODS, {
      set: (_: unknown, done: (error: null, value: object) => void) => {
        later.push(() =>
          done(null, { version: 1, previous: 0, epoch: 1, bucket: 0, server: '', session: '' }),
        );
      },
    }),
  );
  const client = new KeyValueServiceClient(address, credentials.createInsecure());
  undo.push(() => client.close());
  const request = { key: Buffer.from('k'), value: Buffer.alloc(400_000) } as unknown as SetRequest;
  const outcome = (): Promise<ServiceError | null> =>
    new Promise((resolve) => void client.set({ ...EMPTY, ...request }, resolve));
  const first = [outcome(), outcome()];
  await until(() => later.length === 2);
  const refused = await outcome();
  expect(refused).toMatchObject({ code: status.RESOURCE_EXHAUSTED });
  expect(codeOf(refused!)).toBe('OVERLOADED');
  for (const answer of later) answer();
  expect(await Promise.all(first)).toEqual([null, null]);
  await until(() => memory.used === 0);
});

const EMPTY = {
  condition: 0,
  ifVersion: 0,
  client: Buffer.alloc(0),
  clientSequence: 0,
  namespace: '',
  ttlMs: 0,
};

test('messages that never end take no more than there is, and go with their connection', async () => {
  const memory = new Memory(2 * MiB);
  const address = await listenWith(
    memory,
    exchange(() => undefined),
  );
  const clients = await Promise.all(Array.from({ length: 50 }, () => rawClient(address)));
  const start = Buffer.concat([Buffer.of(0, 0, 0xff, 0xff, 0xff), Buffer.alloc(16_000)]);
  for (const client of clients) {
    client.send(headers(1, requestFields(EXCHANGE.path), Flag.EndHeaders), data(1, start));
  }
  await until(() => memory.used > 1.75 * MiB);
  const isRefused = (flags: number): boolean => (flags & Flag.EndStream) !== 0;
  await until(() => clients.some(({ frames }) => frames.some(({ flags }) => isRefused(flags))));
  expect(memory.used).toBeLessThanOrEqual(2.5 * MiB);
  for (const { socket } of clients) socket.destroy();
  await until(() => memory.used === 0);
});

test('unread answers are counted, and the stream ends when there is no capacity', async () => {
  const memory = new Memory(24 * MiB);
  const value = Buffer.alloc(MiB);
  const serve = (_: Operation, answer: (result: Result) => void): void => {
    setImmediate(() => answer(resultOf(1, value)));
  };
  const address = await listenWith(memory, exchange(serve));
  const client = await rawClient(address, settingsOf([[Setting.InitialWindowSize, 0]]));
  const out = new ProtobufWriter();
  for (let id = 1; id <= 100; id += 1) {
    if (id === 1) beginRequest(out, '', 0);
    writeOperation(out, get('k'), id, 0, 1000);
  }
  const frame = message(out.take());
  client.send(headers(1, requestFields(EXCHANGE.path), Flag.EndHeaders), data(1, frame));
  await until(() => memory.used > 16 * MiB || client.isClosed);
  await until(() => memory.used < 2 * MiB);
  expect(await ask(clientOf(address), get('k'))).toMatchObject({ code: Code.Ok });
});

test('a connection that keeps its memory for longer than any request takes is closed', () => {
  const now = jest.spyOn(clock, 'now').mockReturnValue(0);
  undo.push(() => now.mockRestore());
  const memory = new Memory(1000);
  const closed: string[] = [];
  const shares = ['stuck', 'busy', 'small'].map((name) => memory.share(() => closed.push(name)));
  const [stuck, busy, small] = shares;
  expect([stuck!.take(450), busy!.take(450), small!.take(100)]).toEqual([true, true, true]);
  expect(stuck!.take(1)).toBe(false);
  now.mockReturnValue(60_000);
  busy!.add(-10);
  expect(busy!.take(500)).toBe(false);
  expect(closed).toEqual([]);
  now.mockReturnValue(70_000);
  expect(busy!.take(500)).toBe(false);
  expect(closed).toEqual(['stuck']);
});
