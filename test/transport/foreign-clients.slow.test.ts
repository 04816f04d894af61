// What gRPC clients that are not ours meet: every kind of call on one port.
import { Buffer } from 'node:buffer';
import { once } from 'node:events';

import {
  Client,
  compressionAlgorithms,
  credentials,
  Metadata,
  type ServiceError,
  status,
} from '@grpc/grpc-js';
import { describe, expect, test } from '@jest/globals';

import { Code } from '../../src/core/common/codes.js';
import { KEY_VALUE_METHODS } from '../../src/transport/methods.js';
import { Listener } from '../../src/transport/listener.js';
import { serviceError } from '../../src/transport/grpc-errors.js';
import type { FrameCall } from '../../src/transport/streams/frame-call.js';
import { HealthClient } from '../../src/wire/gen/grpc/health/v1/health.js';
import {
  type GetRequest,
  GetResponse,
  KeyValueServiceClient,
} from '../../src/wire/gen/kvs/v1/kv.js';
import { listen, undo, until } from './support.js';

type GetHandler = (
  call: { readonly request: GetRequest; getDeadline(): Date | number },
  done: (error: Partial<ServiceError> | null, value?: GetResponse) => void,
) => void;

function found(value: Buffer): GetResponse {
  return GetResponse.fromPartial({ found: true, value });
}

/** `exchange` gives every message back. */
function serves(get: GetHandler): (listener: Listener) => void {
  const exchange = (call: FrameCall): void => {
    call.on('data', (frame) => call.write(frame, () => undefined));
    call.on('end', () => call.end());
  };
  const handlers = { get, exchange };
  return (listener) => listener.addService(KEY_VALUE_METHODS, handlers);
}

const same = (bytes: Buffer): Buffer => bytes;

/** Gives requests of any size back. */
const ECHO = {
  path: '/test/Echo',
  requestStream: false,
  responseStream: false,
  requestSerialize: same,
  requestDeserialize: same,
  responseSerialize: same,
  responseDeserialize: same,
};

function echo(client: Client, bytes: Buffer): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    client.makeUnaryRequest(ECHO.path, same, same, bytes, (error, value) =>
      error === null ? resolve(value!) : reject(error),
    );
  });
}

function echoes(listener: Listener): void {
  type Done = (error: null, value: Buffer) => void;
  const handler = ({ request }: { request: Buffer }, done: Done): void =>
    done(null, Buffer.from(request));
  listener.addService({ echo: ECHO }, { echo: handler });
}

/** Answers with the key as the value. */
const MIRROR = serves(({ request }, done) => done(null, found(Buffer.from(request.key))));

function clientOf(address: string, options = {}): KeyValueServiceClient {
  const client = new KeyValueServiceClient(address, credentials.createInsecure(), options);
  undo.push(() => client.close());
  return client;
}

function ask(client: KeyValueServiceClient, key: Buffer): Promise<GetResponse> {
  return new Promise((resolve, reject) => {
    client.get({ key, confirm: false, keysOnly: false, namespace: '' }, (error, value) =>
      error === null ? resolve(value) : reject(error),
    );
  });
}

describe('a foreign client', () => {
  test('has its calls answered, many at once, small ones and such as need many windows', async () => {
    const address = await listen(echoes);
    const large = { 'grpc.max_receive_message_length': -1 };
    const client = clientOf(address, large);
    const sizes = [0, 1, 20_000, 300_000, 5_000_000, ...Array.from({ length: 300 }, (_, at) => at)];
    const requests = sizes.map((size, at) => Buffer.alloc(size, at));
    const answers = await Promise.all(requests.map((request) => echo(client, request)));
    expect(answers.map((answer, at) => requests[at]!.equals(answer))).not.toContain(false);
  });

  test('is refused with a status, a text and metadata', async () => {
    const why = 'zu groß: 100 %';
    const client = clientOf(
      await listen(serves((_, done) => done(serviceError(Code.Invalid, why)))),
    );
    const refusal = (await ask(client, Buffer.from('k')).catch((error) => error)) as ServiceError;
    expect(refusal.code).toBe(status.INVALID_ARGUMENT);
    expect(refusal.details).toContain(why);
    expect(refusal.metadata.get('kvs-code')).toEqual(['INVALID']);
  });

  test('is heard about its deadline, and when its message is none', async () => {
    const deadlines: (Date | number)[] = [];
    const address = await listen(
      serves((call, done) => {
        deadlines.push(call.getDeadline());
        done(null, found(Buffer.alloc(0)));
      }),
    );
    const client = clientOf(address);
    await ask(client, Buffer.from('k'));
    const soon = new Date(Date.now() + 60_000);
    const request = { key: Buffer.from('k'), confirm: false, keysOnly: false, namespace: '' };
    await new Promise((resolve) =>
      client.get(request, new Metadata(), { deadline: soon }, resolve),
    );
    expect(deadlines[0]).toBe(Infinity);
    expect(Math.abs(Number(deadlines[1]) - Number(soon))).toBeLessThan(30_000);

    const raw = new Client(address, credentials.createInsecure());
    undo.push(() => raw.close());
    const { path } = KEY_VALUE_METHODS.get;
    const error = await new Promise<ServiceError | null>((resolve) => {
      raw.makeUnaryRequest(path, same, same, Buffer.from([0xff]), resolve);
    });
    expect(error?.code).toBe(status.INVALID_ARGUMENT);
  });

  test('finds on the same connection what only the library serves', async () => {
    const address = await listen(MIRROR);
    const client = clientOf(address);
    await ask(client, Buffer.from('k'));
    const stream = client.makeBidiStreamRequest(
      KEY_VALUE_METHODS.exchange.path,
      (bytes: Buffer) => bytes,
      (bytes) => bytes,
    );
    const messages = [0, 1, 300_000, 3].map((size) => Buffer.alloc(size, size));
    const heard: Buffer[] = [];
    stream.on('data', (message: Buffer) => heard.push(message));
    for (const message of messages) stream.write(message);
    await until(() => heard.length === messages.length);
    expect(heard.map((message, at) => message.equals(messages[at]!))).not.toContain(false);
    stream.end();
    const [ended] = (await once(stream, 'status')) as [{ code: status }];
    expect(ended.code).toBe(status.OK);

    const many = Array.from({ length: 10 }, async () => {
      const one = client.makeBidiStreamRequest(
        KEY_VALUE_METHODS.exchange.path,
        (bytes: Buffer) => bytes,
        (bytes) => bytes,
      );
      one.end(messages[2]!);
      const [answer] = (await once(one, 'data')) as [Buffer];
      return answer.length;
    });
    expect(await Promise.all(many)).toEqual(many.map(() => 300_000));

    const health = new HealthClient(address, credentials.createInsecure());
    undo.push(() => health.close());
    const error = await new Promise<ServiceError | null>((resolve) => {
      health.check({ service: 'nothing' }, resolve);
    });
    expect(error?.code).toBe(status.NOT_FOUND);
    const unknown = await new Promise<ServiceError | null>((resolve) => {
      client.makeUnaryRequest('/x/y', () => Buffer.alloc(0), String, {}, resolve);
    });
    expect(unknown?.code).toBe(status.UNIMPLEMENTED);
  });

  test('may compress what it says', async () => {
    const gzip = { 'grpc.default_compression_algorithm': compressionAlgorithms.gzip };
    const client = clientOf(await listen(echoes), gzip);
    const request = Buffer.alloc(5000, 'k');
    expect(request.equals(await echo(client, request))).toBe(true);
  });

  test('does not keep a server from stopping with a stream that has no end', async () => {
    const listener = new Listener([]);
    let begun = 0;
    listener.addService(KEY_VALUE_METHODS, {
      exchange: (call: FrameCall) => {
        begun += 1;
        call.on('end', () => call.end());
      },
    });
    const client = clientOf(await listener.listen('127.0.0.1:0'));
    const stream = client.exchange();
    stream.on('error', () => undefined).resume();
    const ended = once(stream, 'end');
    await until(() => begun > 0);
    // Longer than the test may take.
    await listener.stop(600_000);
    await ended;
  });

  test('has its call finished by a server that stops', async () => {
    const listener = new Listener([]);
    let answer = (): void => undefined;
    serves((_, done) => {
      answer = () => done(null, found(Buffer.from('v')));
    })(listener);
    const address = await listener.listen('127.0.0.1:0');
    const asked = ask(clientOf(address), Buffer.from('k'));
    const before = answer;
    await until(() => answer !== before);
    const stopped = listener.stop(60_000);
    answer();
    expect((await asked).found).toBe(true);
    await stopped;
  });
});
