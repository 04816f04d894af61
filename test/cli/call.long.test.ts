// `kvs-client call` against a listener of this process: it learns everything by reflection.
import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';

import { Code } from '../../src/core/common/codes.js';
import { serviceError } from '../../src/transport/grpc-errors.js';
import { Listener } from '../../src/transport/listener.js';
import { GetActivityResponse } from '../../src/wire/gen/kvs/v1/activity.js';
import { KeyValueServiceService } from '../../src/wire/gen/kvs/v1/kv.js';
import { LeaderServiceService } from '../../src/wire/gen/kvs/v1/leader.js';
import { HealthService } from '../../src/wire/gen/grpc/health/v1/health.js';
import { kvsClient, type Told } from './support.js';

type Done = (error: unknown, response?: unknown) => void;

const listener = new Listener(['kvs.v1.KeyValueService', 'kvs.v1.LeaderService']);
let address = '';

beforeAll(async () => {
  listener.addService(KeyValueServiceService, {
    getActivity: (_: unknown, done: Done) => {
      done(null, GetActivityResponse.create({ latencyBoundsMs: [1, Infinity] }));
    },
    get: ({ request }: { request: { key: Buffer } }, done: Done) => {
      const key = request.key.toString();
      if (key === 'refused') done(serviceError(Code.NotEnoughReplicas, 'one replica'));
      else if (key === 'forbidden') done(serviceError(Code.NotAllowed, 'not yours'));
      else if (key !== 'silent') {
        const place = { epoch: 3, bucket: 12, server: 's' };
        done(null, {
          found: true,
          value: request.key,
          version: 2 ** 40,
          ...place,
          ttlMs: 0,
          session: '',
        });
      }
    },
  });
  listener.addService(LeaderServiceService, {
    watchView: (stream: { write(response: unknown): void; end(): void }) => {
      stream.write({});
      stream.write({});
      stream.end();
    },
  });
  address = await listener.listen('127.0.0.1:0');
});
afterAll(() => listener.stop(0));

function call(argv: string[], fakes = {}): Promise<Told> {
  return kvsClient(['--server', address, 'call', ...argv], fakes);
}

function base64(text: string): string {
  return JSON.stringify({ key: Buffer.from(text).toString('base64') });
}

test('lists methods, those of one service, and the fields of a request', async () => {
  const all = await call([]);
  expect(all.stdout).toContain('kvs.v1.KeyValueService/Get (GetRequest) → GetResponse\n');
  expect(all.stdout).toContain('grpc.health.v1.Health/Check ');
  const some = await call(['Health', '-o', 'json']);
  expect(some.stdout.trimEnd().split('\n')).toHaveLength(Object.keys(HealthService).length);
  const fields = await call(['KeyValueService/SetR', '--describe']);
  expect(fields.stdout).toMatch(/^writes\[\]\.key +bytes as base64 text$/m);
  expect(fields.stdout).toMatch(/^writes\[\]\.condition +CONDITION_KIND_UNSPECIFIED, /m);
});

test('answers are JSON: bytes as base64, 64-bit numbers as text', async () => {
  const told = await call(['kvs.v1.KeyValueService/Get', base64('a'), '-o', 'json']);
  const place = { epoch: '3', bucket: 12, server: 's' };
  const answer = {
    found: true,
    value: 'YQ==',
    version: String(2 ** 40),
    ...place,
    ttl_ms: '0',
    session: '',
  };
  expect(told).toMatchObject({ code: 0, stdout: `${JSON.stringify(answer)}\n`, stderr: '' });
  const read = await call(['KeyValueService/Get', '-'], { stdin: base64('a') });
  expect(JSON.parse(read.stdout)).toEqual(answer);
});

test('a map is an object, and a number that JSON lacks is text', async () => {
  const health = JSON.parse((await call(['Health/List'])).stdout) as unknown;
  expect(health).toMatchObject({ statuses: { '': { status: expect.any(String) } } });
  const activity = JSON.parse((await call(['KeyValueService/GetActivity'])).stdout) as unknown;
  expect(activity).toMatchObject({ latency_bounds_ms: [1, 'Infinity'] });
});

test('a stream of answers is an object a line; requests are read from lines', async () => {
  const views = await call(['LeaderService/WatchView']);
  expect(views).toMatchObject({ code: 0, stdout: '{}\n{}\n' });
  const stdin = '{"list_services": ""}\n\n{"fileByFilename": "none"}\n';
  const told = await call(['ServerReflection/ServerReflectionInfo'], { stdin });
  const answers = told.stdout.trimEnd().split('\n');
  expect(answers.map((line) => JSON.parse(line) as unknown)).toEqual([
    expect.objectContaining({ list_services_response: expect.anything() }),
    expect.objectContaining({ error_response: expect.objectContaining({ error_code: 5 }) }),
  ]);
});

describe('refuses', () => {
  test.each([
    ['KeyValueService/Get', '{"kye": ""}', 'there is no field kye; accepted: key, confirm'],
    ['KeyValueService/Get', '{"key": 7}', 'key has an invalid value; accepted: bytes as'],
    ['KeyValueService/Get', '{"key": "secret"', 'the request is not JSON'],
    ['KeyValueService/Get', '[]', 'the request is not an object; accepted: key, confirm'],
    ['KeyValueService/SetR', '{"writes": [{}, {"a": 1}]}', 'there is no field writes[1].a; '],
    [
      'KeyValueService/SetR',
      '{"writes": [{"condition": "X"}]}',
      'writes[0].condition has an invalid value',
    ],
    ['KeyValueService/SetR', '{"writes": {}}', 'writes has an invalid value; accepted: list'],
    ['KeyValueService/SetR', '{"client_sequence": 9007199254740993}', 'client_sequence is too'],
    ['KeyValueService/Frob', '{}', 'KeyValueService has no such method; accepted: '],
    [
      'Frob/Get',
      '{}',
      'has the named gRPC service; write SERVICE/METHOD; services: KeyValueService, ',
    ],
  ])('%s %s', async (method, json, problem) => {
    const { code, stderr } = await call([method, json]);
    expect({ code, stderr }).toEqual({ code: 2, stderr: expect.stringContaining(problem) });
    expect(stderr).not.toContain('secret');
  });
});

test('errors of the call have the exit codes of other commands', async () => {
  const refused = await call(['KeyValueService/Get', base64('refused')]);
  expect(refused).toMatchObject({ code: 5 });
  // The hint is part of the gRPC error, too, but is shown once.
  expect(refused.stderr).toMatch(
    /: one replica; start [^;]+; `kvs-client status --server \S+` names them\n$/,
  );
  const forbidden = await call(['KeyValueService/Get', base64('forbidden')]);
  expect(forbidden.code).toBe(7);
  expect(forbidden.stderr).toMatch(/: NOT_ALLOWED: not yours; ask an [^;]+\n$/);
  const late = await call(['KeyValueService/Get', base64('silent'), '--timeout', '300ms']);
  expect(late).toMatchObject({ code: 6, stderr: expect.stringContaining('OUTCOME_UNKNOWN') });
  const nobody = await kvsClient(['--server', '127.0.0.1:1', 'call']);
  expect(nobody).toMatchObject({ code: 5, stderr: expect.stringContaining('connection refused') });
});

test('--namespace is refused, because the call would use keys outside of it', async () => {
  const told = await call(['KeyValueService/Get', base64('a'), '--namespace', 'config']);
  expect(told).toMatchObject({ code: 2, stderr: expect.stringContaining('leave out --namespace') });
});
