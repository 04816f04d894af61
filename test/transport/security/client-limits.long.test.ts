import { EventEmitter } from 'node:events';
import type { Socket } from 'node:net';

import { Client } from '@grpc/grpc-js';
import { afterEach, describe, expect, jest, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { Operation, Result } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { channelOptions, insecure } from '../../../src/tools/harness/grpc-js.js';
import { type HeaderFields, valueOf } from '../../../src/transport/http2/hpack.js';
import { Listener } from '../../../src/transport/listener.js';
import { KEY_VALUE_METHODS } from '../../../src/transport/methods.js';
import { ClientLimits } from '../../../src/transport/security/client-limits.js';
import { PLAIN } from '../../../src/transport/security/credentials.js';
import { OpenGuard } from '../../../src/transport/security/guard.js';
import { type Identity, userCalled } from '../../../src/transport/security/identity.js';
import { TokenBucket } from '../../../src/transport/security/token-bucket.js';
import { ExchangeClient } from '../../../src/transport/streams/exchange-client.js';
import { GetRequest, GetResponse } from '../../../src/wire/gen/kvs/v1/kv.js';
import { ask, exchange, get, resultOf, undo, until } from '../support.js';
import { array, assert, integer, property, tuple } from '../../support/properties.js';

const UNLIMITED = { operations: 0, bytes: 0, connections: 0 };

describe('a token bucket', () => {
  test('allows a burst of one second, then its rate', () => {
    const bucket = new TokenBucket(10);
    bucket.take(10, 5000);
    expect(bucket.waitMs(5000)).toBe(0);
    bucket.take(5, 5000);
    expect(bucket.waitMs(5000)).toBe(500);
    expect(bucket.waitMs(5500)).toBe(0);
    expect(bucket.isFull(6499)).toBe(false);
    expect(bucket.isFull(6500)).toBe(true);
    // Tokens of a longer pause are lost.
    bucket.take(15, 60_000);
    expect(bucket.waitMs(60_000)).toBe(500);
    const unlimited = new TokenBucket(Infinity);
    unlimited.take(1e9, 0);
    expect(unlimited.waitMs(0)).toBe(0);
  });

  test('never allows more than its rate and one burst, if the client waits as it should', async () => {
    const steps = array(tuple(integer({ min: 0, max: 3000 }), integer({ min: 1, max: 50 })));
    const check = (requests: [number, number][]): void => {
      const bucket = new TokenBucket(20);
      let now = 0;
      let allowed = 0;
      for (const [pauseMs, tokens] of requests) {
        now += pauseMs + bucket.waitMs(now + pauseMs);
        expect(allowed).toBeLessThanOrEqual(20 * (1 + now / 1000) + 1e-6);
        bucket.take(tokens, now);
        allowed += tokens;
      }
    };
    await assert(property(steps, check));
  });
});

/** Clients are called as their field `authorization` says. */
class NamingGuard extends OpenGuard {
  override identityOf(peer: Identity, fields: HeaderFields = []): Identity {
    return userCalled(valueOf(fields, 'authorization') ?? 'unary', peer.address);
  }
}

/** A server that counts the operations of each key. */
async function serve(
  limits: Partial<typeof UNLIMITED>,
  counts = new Map<string, number>(),
): Promise<{ address: string; counts: Map<string, number> }> {
  const guard = new NamingGuard(false);
  const listener = new Listener([], {
    guard,
    limits: new ClientLimits({ ...UNLIMITED, ...limits }),
  });
  undo.push(() => listener.stop(0));
  const count = (key: string): void => void counts.set(key, (counts.get(key) ?? 0) + 1);
  exchange(({ key }, answer) => {
    count(key);
    answer(resultOf(1));
  })(listener);
  const { get: unary } = KEY_VALUE_METHODS;
  listener.addService(
    { get: unary },
    {
      get: (_: unknown, done: (error: null, value: GetResponse) => void) => {
        count('unary');
        done(null, GetResponse.fromPartial({ found: true }));
      },
    },
  );
  return { address: await listener.listen('127.0.0.1:0'), counts };
}

function clientCalled(authorization: string, address: string): ExchangeClient {
  // A client that gets no answer to a ping closes its connection.
  const patience = { connectMs: 5000, pingMs: 50, answerMs: 700 };
  const client = new ExchangeClient(address, patience, {
    ...PLAIN,
    name: authorization,
    authorization,
  });
  undo.push(() => client.close());
  return client;
}

describe('a client that exceeds its rate', () => {
  test('is slowed down on all its connections, and others keep their speed', async () => {
    const { address, counts } = await serve({ operations: 200 });
    const flood = ['alice', 'alice'].map((name) => clientCalled(name, address));
    const answers: unknown[] = [];
    const asked = 20_000;
    for (let index = 0; index < asked; index += 1) {
      void ask(flood[index % 2]!, get('flood')).then((answer) => answers.push(answer));
    }
    const calm = clientCalled('bob', address);
    for (let index = 0; index < 100; index += 1) {
      expect(await ask(calm, get('calm'))).toMatchObject({ code: Code.Ok });
    }
    expect(counts.get('calm')).toBe(100);
    const before = counts.get('flood')!;
    expect(before).toBeLessThan(asked / 2);
    // It is still served, and its connection still works after pauses of more than a second.
    await until(() => counts.get('flood')! > before + 500);
    expect(answers.length).toBeGreaterThan(0);
    expect(answers.every((answer) => answer instanceof Result && answer.code === Code.Ok)).toBe(
      true,
    );
  }, 60_000);

  test('waits for the answers of unary calls, too', async () => {
    const { address, counts } = await serve({ operations: 20 });
    const client = new Client(address, insecure(), channelOptions());
    undo.push(() => client.close());
    const call = (deadlineMs: number): Promise<string> =>
      new Promise((resolve) => {
        client.makeUnaryRequest(
          KEY_VALUE_METHODS.get.path,
          (request: GetRequest) => Buffer.from(GetRequest.encode(request).finish()),
          (bytes) => GetResponse.decode(bytes),
          GetRequest.fromPartial({ key: Buffer.from('k') }),
          { deadline: Date.now() + deadlineMs },
          (error) => resolve(error === null ? 'OK' : error.details),
        );
      });
    const first = await Promise.all(Array.from({ length: 25 }, () => call(30_000)));
    expect(new Set(first)).toEqual(new Set(['OK']));
    const many = Array.from({ length: 500 }, () => call(1500));
    const calm = clientCalled('bob', address);
    for (let index = 0; index < 15; index += 1) await ask(calm, get('calm'));
    expect(counts.get('calm')).toBe(15);
    const refused = (await Promise.all(many)).filter((answer) => answer !== 'OK');
    expect(refused.length).toBeGreaterThan(100);
    // Calls that were too late have used up nothing.
    expect(await call(30_000)).toBe('OK');
    expect(counts.get('unary')).toBeLessThan(250);
  }, 60_000);

  test('gets nothing more from a new connection', async () => {
    const { address, counts } = await serve({ operations: 10 });
    const first = clientCalled('alice', address);
    await Promise.all(Array.from({ length: 250 }, () => ask(first, get('flood'))));
    const again = clientCalled('alice', address);
    void ask(again, get('again'));
    const calm = clientCalled('bob', address);
    for (let index = 0; index < 5; index += 1) await ask(calm, get('calm'));
    expect(counts.get('again')).toBeUndefined();
  });

  test('by bytes of answers is slowed down, too', async () => {
    const { address, counts } = await serve({ bytes: 2000 });
    const client = clientCalled('alice', address);
    for (let index = 0; index < 5000; index += 1) void ask(client, get('flood'));
    const calm = clientCalled('bob', address);
    for (let index = 0; index < 10; index += 1) await ask(calm, get('calm'));
    expect(counts.get('calm')).toBe(10);
    expect(counts.get('flood')).toBeLessThan(2500);
  });
});

test('a server that forwards operations is not limited', async () => {
  const limits = new ClientLimits({ operations: 1, bytes: 1, connections: 1 });
  const listener = new Listener([], { limits });
  undo.push(() => listener.stop(0));
  exchange((_, answer) => answer(resultOf(1)))(listener);
  const address = await listener.listen('127.0.0.1:0');
  const { kind, key } = get('k');
  const forwarded = Operation.of({ kind, key, timeoutMs: 1000, hops: 1 });
  expect(forwarded.kind).toBe(OperationKind.Get);
  for (let index = 0; index < 3; index += 1) {
    const server = clientCalled('', address);
    for (let asked = 0; asked < 50; asked += 1) {
      expect(await ask(server, forwarded)).toMatchObject({ code: Code.Ok });
    }
  }
});

test('a connection beyond the limit is refused with the reason, until another one ends', async () => {
  const { address } = await serve({ connections: 2 });
  const clients = ['alice', 'alice', 'alice', 'bob'].map((name) => clientCalled(name, address));
  const answers: unknown[] = [];
  for (const client of clients) answers.push(await ask(client, get('k')));
  const detail = 'alice has 2 connections to this server, which is the limit';
  const refusal = { code: Code.Overloaded, detail };
  const ok = { code: Code.Ok };
  expect(answers).toMatchObject([ok, ok, refusal, ok]);
  clients[0]!.close();
  let last: unknown;
  do last = await ask(clients[2]!, get('k'));
  while ((last as Result).code !== Code.Ok);
});

describe('the memory of a client', () => {
  afterEach(() => void jest.restoreAllMocks());

  test('is freed when it has no connection and no debt', () => {
    let now = 0;
    jest.spyOn(performance, 'now').mockImplementation(() => now);
    const limits = new ClientLimits({ ...UNLIMITED, operations: 10 });
    const use = (name: string): EventEmitter => {
      const socket = new EventEmitter();
      const quota = limits.quotaOf(userCalled(name, ''), socket as Socket)!;
      expect(quota.admit()).toBeNull();
      quota.take(30, 0);
      return socket;
    };
    const gone = use('gone');
    const connected = use('connected');
    gone.emit('close');
    now = 2500;
    use('another');
    // What it has used beyond its rate is not forgotten when it connects again.
    expect(limits.size).toBe(3);
    now = 10_000;
    use('one more').emit('close');
    expect(limits.size).toBe(3);
    connected.emit('close');
  });
});
