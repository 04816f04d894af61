// The JSON gateway on a real port, in front of handlers that the tests play.
import { Buffer } from 'node:buffer';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { connect as connectHttp2 } from 'node:http2';
import { connect, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { setTimeout as pause } from 'node:timers/promises';
import { connect as connectTls } from 'node:tls';

import { afterAll, beforeAll, describe, expect, jest, test } from '@jest/globals';

import { createCa, createClient, createNode } from '../../../src/cli/files/certs-directory.js';
import { jsonGateway } from '../../../src/server/etcd/json/gateway.js';
import { JSON_LIMITS } from '../../../src/server/etcd/json/reader.js';
import { ROUTES } from '../../../src/server/etcd/json/routes.js';
import { parseAddress } from '../../../src/transport/address.js';
import type { Handler } from '../../../src/transport/grpc/method.js';
import type { StreamCall } from '../../../src/transport/grpc/stream-call.js';
import type { UnaryCall } from '../../../src/transport/grpc/unary-call.js';
import { HTTP1_TIMES, MOST_PIPELINED } from '../../../src/transport/http1-connection.js';
import { Memory } from '../../../src/transport/http2/memory.js';
import { Listener, type ListenerOptions } from '../../../src/transport/listener.js';
import { CertificateFiles } from '../../../src/transport/security/certificate-files.js';
import { ClientLimits } from '../../../src/transport/security/client-limits.js';
import { TlsGuard } from '../../../src/transport/security/guard.js';
import { ElectionService } from '../../../src/wire/gen/etcd/election.js';
import { LockService } from '../../../src/wire/gen/etcd/lock.js';
import * as rpc from '../../../src/wire/gen/etcd/rpc.js';
import { isForeignHost } from '../../../src/transport/security/host-header.js';
import { hashOf, userOf } from '../../transport/security/support.js';
import { undo } from '../../transport/support.js';

const MiB = 1024 * 1024;
type Done = Parameters<Handler>[1];

/** Starts a port. Put echoes its request, Range answers `port.range`, and a watch is left open. */
async function open(options: Partial<ListenerOptions> = {}, mostCalls = 0) {
  const faults: Error[] = [];
  const { memory = new Memory() } = options;
  const gateway = jsonGateway({
    checks: { obstacles: () => [], hasLeader: () => Promise.resolve(false) },
    acceptsHost: (header) => !isForeignHost(header, ['db1']),
    mostCalls,
  });
  const onFault = (error: Error): void => void faults.push(error);
  const listener = new Listener([], { gateway, memory, onFault, ...options });
  const port = {
    listener,
    memory,
    address: await listener.listen('127.0.0.1:0'),
    range: rpc.RangeResponse.create(),
    puts: [] as UnaryCall[],
    watches: [] as StreamCall[],
  };
  listener.addService(rpc.KVService, {
    range: (_: UnaryCall, done: Done) => done(null, port.range),
    put: (call: UnaryCall, done: Done) => {
      port.puts.push(call);
      done(null, rpc.PutResponse.create({ prevKv: call.request as rpc.PutRequest }));
    },
    txn: (_: UnaryCall, done: Done) => {
      done(
        null,
        rpc.TxnResponse.create({
          succeeded: true,
          responses: [{ response: { $case: 'responseRange', value: port.range } }],
        }),
      );
    },
    compact: (_: UnaryCall, done: Done) => done({ code: 11, details: 'too "old" 100 %' }),
  });
  listener.addService(rpc.WatchService, { watch: (call: StreamCall) => port.watches.push(call) });
  listener.addService(rpc.LeaseService, {
    leaseKeepAlive: (call: StreamCall) => {
      call.on('data', ({ ID }: rpc.LeaseKeepAliveRequest) => {
        if (ID === '13') call.emit('error', { code: 14, details: 'no leader' });
        else call.write(rpc.LeaseKeepAliveResponse.create({ ID }));
      });
      call.on('end', () => call.end());
    },
  });
  undo.push(async () => {
    await listener.stop(0);
    await until(() => memory.used === 0);
    expect(faults).toEqual([]);
  });
  return port;
}

async function until(condition: () => boolean): Promise<void> {
  while (!condition()) await pause(5);
}

function requestOf(path: string, body: string, ...fields: string[]): string {
  const length = `content-length: ${Buffer.byteLength(body)}`;
  return [`POST ${path} HTTP/1.1`, length, ...fields, '', body].join('\r\n');
}

function socketTo(address: string): Socket {
  const [host, port] = parseAddress(address, null);
  const socket = connect(port, host).on('error', () => undefined);
  undo.push(() => socket.destroy());
  return socket;
}

/** Resolves to everything that arrives until the server closes the connection. */
async function said(socket: Socket, request = ''): Promise<string> {
  let all = '';
  socket.on('data', (chunk) => (all += chunk)).write(request);
  await new Promise((resolve) => socket.once('close', resolve));
  return all;
}

/** Each resolves to the status and the body, such as `200 {}`. */
const CLIENTS = {
  'HTTP/1.1': async (address: string, path: string, body?: string, headers = {}) => {
    const request = body === undefined ? { headers } : { method: 'POST', body, headers };
    const response = await fetch(`http://${address}${path}`, request);
    return `${response.status} ${await response.text()}`;
  },
  'HTTP/2': async (address: string, path: string, body?: string, headers = {}) => {
    const session = connectHttp2(`http://${address}`, { maxSessionMemory: 100 });
    undo.push(() => session.destroy());
    const method = body === undefined ? 'GET' : 'POST';
    const stream = session.request({ ':method': method, ':path': path, ...headers }).end(body);
    let answer = '';
    stream.on('data', (chunk) => (answer += chunk)).on('error', () => undefined);
    const [[head]] = await Promise.all([once(stream, 'response'), once(stream, 'end')]);
    return `${head[':status']} ${answer}`;
  },
};

test('every method of etcd has a path', () => {
  const { KVService, WatchService, LeaseService, ClusterService, MaintenanceService } = rpc;
  const services = [KVService, WatchService, LeaseService, ClusterService, MaintenanceService];
  const paths = [...services, rpc.AuthService, LockService, ElectionService].flatMap((service) =>
    Object.values(service).map(({ path }) => path),
  );
  expect(new Set(ROUTES.values())).toEqual(new Set(paths));
});

describe.each(Object.entries(CLIENTS))('over %s', (_, ask) => {
  test('requests and answers have the JSON form of etcd', async () => {
    const { address, puts } = await open();
    const echo = '200 {"prev_kv":{"key":"YQ==","lease":"9223372036854775807"}}';
    for (const [path, body] of [
      ['/v3/kv/put', '{"key":"YQ==","lease":9223372036854775807,"other":{"a":[1]}}'],
      ['/v3beta/kv/put', '{"key":"YQ","lease":"9223372036854775807","value":null} ignored'],
      ['/v3alpha/kv/put?a', ' {"key":"YQ==","lease":"9223372036854775807","prevKv":true}{}'],
    ] as const) {
      expect(await ask(address, path, body)).toBe(echo);
    }
    expect(puts.at(-1)!.request).toMatchObject({ prevKv: true });
    const metadata = { 'grpc-metadata-hasleader': 'true', 'grpc-timeout': '5S' };
    expect(await ask(address, '/v3/kv/put', '', metadata)).toBe('200 {"prev_kv":{}}');
    expect(puts).toHaveLength(4);
    expect([puts[3]!.needsLeader, puts[3]!.getDeadline()]).toEqual([true, expect.any(Date)]);
    expect(await ask(address, '/v3/kv/compaction', '{}')).toBe(
      '400 {"error":"too \\"old\\" 100 %","message":"too \\"old\\" 100 %","code":11}',
    );
    expect(await ask(address, '/version')).toMatch(/^200 .*"3\.5\.\d+","etcdcluster":"3\.5\.0"\}$/);
    expect(await ask(address, '/health')).toBe('503 {"health":"false","reason":"RAFT NO LEADER"}');
    expect(await ask(address, '/health?serializable=true')).toBe(
      '200 {"health":"true","reason":""}',
    );
    expect(await ask(address, '/v3/kv/put')).toMatch(/^501 .*"code":12/);
    expect(await ask(address, '/kvs.v1.KeyValueService/Get', '{}')).toMatch(/^404 .*"code":5/);
  });

  test('/livez and /readyz name their checks as etcd does', async () => {
    const { address } = await open();
    const local = '[+]data_corruption ok\n[+]serializable_read ok\n';
    const failed = '[-]linearizable_read failed: RAFT NO LEADER\n\n';
    const answers = {
      '/livez': '200 ok\n',
      '/livez?verbose': '200 [+]serializable_read ok\nok\n',
      '/livez/serializable_read': '200 ok\n',
      '/readyz': `503 ${local}${failed}`,
      '/readyz?exclude=linearizable_read': '200 ok\n',
      '/readyz?verbose&exclude=other&exclude=linearizable_read': `200 ${local}ok\n`,
      '/readyz/data_corruption?verbose': '200 [+]data_corruption ok\nok\n',
      '/readyz/linearizable_read?exclude=linearizable_read': `503 ${failed}`,
    };
    for (const [path, answer] of Object.entries(answers)) {
      expect(await ask(address, path)).toBe(answer);
    }
    expect(await ask(address, '/livez/linearizable_read')).toMatch(/^404 /);
    expect(await ask(address, '/readyz', '{}')).toMatch(/^405 /);
  });

  test('a stream has a line for each answer, and one for its failure', async () => {
    const { address } = await open();
    const renew = (body: string): Promise<string> => ask(address, '/v3/lease/keepalive', body);
    const lines = Array.from({ length: 500 }, (_none, at) => `{"result":{"ID":"${at + 20}"}}\n`);
    const requests = lines.map((_line, at) => `{"ID":${at + 20}}${at % 2 === 0 ? '' : '\n'}`);
    expect(await renew(requests.join(''))).toBe(`200 ${lines.join('')}`);
    const failure =
      '{"error":{"grpc_code":14,"http_code":503,"message":"no leader",' +
      '"http_status":"Service Unavailable","code":14}}\n';
    expect(await renew('{"ID":20}{"ID":13}')).toBe(`200 ${lines[0]}${failure}`);
    expect(await renew('{"ID":13}')).toBe(`503 ${failure}`);
    expect(await renew('')).toBe('200 ');
    expect(await ask(address, '/v3/watch', '{}', { 'grpc-timeout': '1m' })).toMatch(/^504 /);
    expect(await renew('{"ID":')).toMatch(/^400 \{"error":\{"grpc_code":3,/);
  });

  test('invalid and oversized requests are refused, and have no effect', async () => {
    const { address, puts } = await open();
    const invalid = ['{', '[]', 'null', '3', 'x', '{"key":"!"}', '{"key":"a', '{"prev_kv":"true"}'];
    const numbers = ['9223372036854775808', '1.5', '9'.repeat(MiB), `"${'9'.repeat(MiB)}"`];
    for (const body of [...invalid, ...numbers.map((number) => `{"lease":${number}}`)]) {
      expect(await ask(address, '/v3/kv/put', body)).toMatch(
        /^400 .{0,400}"message":.*"code":3\}$/,
      );
    }
    const { bytes, tokens, depth } = JSON_LIMITS;
    for (const [value, limit] of [
      [`"${'a'.repeat(bytes)}"`, `${bytes} bytes`],
      [`[${'0,'.repeat(tokens)}0]`, `${tokens} tokens`],
      [`${'['.repeat(depth + 1)}${']'.repeat(depth + 1)}`, `${depth} levels`],
    ]) {
      expect(await ask(address, '/v3/kv/put', `{"a":${value}}`)).toMatch(RegExp(`^429 .*${limit}`));
    }
    expect(puts).toEqual([]);
  });

  test('a large answer, which is converted in pieces, has the form of a small one', async () => {
    const port = await open();
    const values = [0, 3, 20_000, 1, 4 * MiB, 20_000].map((size) => Buffer.alloc(size, size));
    const kvs = values.map((value) => ({ key: Buffer.from('a'), value, modRevision: 7 }));
    port.range = rpc.RangeResponse.create({ header: { revision: 9 }, kvs, more: true, count: 8 });
    const range = {
      header: { revision: '9' },
      kvs: values.map((value) => ({
        key: 'YQ==',
        mod_revision: '7',
        value: value.toString('base64') || undefined,
      })),
      more: true,
      count: '8',
    };
    const answer = await ask(port.address, '/v3/kv/txn', '{}');
    expect(JSON.parse(answer.slice(4))).toEqual({
      succeeded: true,
      responses: [{ response_range: range }],
    });
  });

  test('a request of a web page is refused', async () => {
    const { address, puts } = await open();
    for (const origin of ['null', `http://${address}`, 'https://example.com']) {
      expect(await ask(address, '/v3/kv/put', '{}', { origin })).toMatch(/^403 .*web pages/);
    }
    expect(puts).toEqual([]);
  });
});

describe('a connection of HTTP/1.1', () => {
  const CLOSE = 'connection: close';
  const put = (key: number, ...fields: string[]): string =>
    requestOf('/v3/kv/put', `{"lease":${key}}`, ...fields);

  test('must name an address or an accepted host', async () => {
    const { address } = await open();
    const statusFor = async (host: string): Promise<string> =>
      (await said(socketTo(address), put(1, `host: ${host}`, CLOSE))).slice(9, 12);
    const hosts = ['localhost:1', '[::1]:1', '10.0.0.1', 'DB1:2', 'example.com', '10.0.0.1.a.b:1'];
    expect((await Promise.all(hosts.map(statusFor))).join()).toBe('200,200,200,200,403,403');
  });

  test('may send its bytes one by one, wait for 100 Continue, and offer an upgrade', async () => {
    const { address } = await open();
    const socket = socketTo(address).setNoDelay();
    const answer = said(socket);
    const first = put(1, 'expect: 100-continue');
    for (const character of first + put(2, 'connection: upgrade, close', 'upgrade: h2c')) {
      socket.write(character);
      await pause(1);
    }
    expect((await answer).match(/ \d00 |"\d"/g)).toEqual([' 100 ', ' 200 ', '"1"', ' 200 ', '"2"']);
  });

  test('is served in order, and closed after too many pipelined requests', async () => {
    const { address, puts } = await open();
    const numbers = Array.from({ length: 100 }, (_, at) => at + 1);
    const answers = await said(socketTo(address), numbers.map((key) => put(key)).join(''));
    const served = numbers.slice(0, MOST_PIPELINED).map(String);
    expect(answers.match(/(?<="lease":")\d+/g)).toEqual(served);
    expect(puts.map(({ request }) => (request as rpc.PutRequest).lease)).toEqual(served);
  });

  test('is closed after a malformed or oversized header', async () => {
    const { address } = await open();
    expect(await said(socketTo(address), 'GET / x\r\n\r\n')).toMatch(/^HTTP\/1.1 400 /);
    expect(await said(socketTo(address), put(1, `a: ${'b'.repeat(20_000)}`))).toMatch(/ 431 /);
  });

  test('is closed when it is silent, slow or idle, but not during a watch', async () => {
    const { address, watches } = await open();
    const [silent, head, body, idle, watch] = [
      '',
      put(1) + 'POST /v3/kv',
      put(1).slice(0, -1),
      put(1),
      requestOf('/v3/watch', '{}'),
    ].map((request) => said(socketTo(address), request));
    await until(() => watches.length === 1);
    const now = performance.now.bind(performance);
    let aheadMs = 0;
    const spy = jest.spyOn(performance, 'now').mockImplementation(() => now() + aheadMs);
    const hurry = setInterval(() => (aheadMs += HTTP1_TIMES.idleMs), 100);
    undo.push(
      () => spy.mockRestore(),
      () => clearInterval(hurry),
    );
    expect([await silent, await head, await body, await idle]).toEqual([
      '',
      expect.stringContaining(' 200 '),
      expect.stringContaining(' 504 '),
      expect.stringContaining(' 200 '),
    ]);
    expect(await Promise.race([watch, pause(0, 'open')])).toBe('open');
  });

  test('holds back a watch whose reader is slow, and cancels it when it closes', async () => {
    const { address, watches, memory } = await open();
    const socket = socketTo(address);
    socket.write(requestOf('/v3/watch', '{"create_request":{"key":"YQ=="}}'));
    await until(() => watches.length === 1);
    const [watch] = watches as [StreamCall];
    const response = rpc.WatchResponse.create({ events: [{ kv: { value: Buffer.alloc(MiB) } }] });
    let sent = 0;
    const send = (error?: Error | null): void => {
      sent += 1;
      if (!error) watch.write(response, send);
    };
    send();
    for (let before = 0; sent > before; await pause(200)) before = sent;
    expect(sent).toBeLessThan(30);
    expect(memory.used).toBeLessThan(4 * MiB);
    socket.resume();
    await until(() => sent > 40);
    socket.destroy();
    await until(() => watch.cancelled);
  });

  test('ends a stream whose unread answers exceed its memory', async () => {
    const { address, watches, memory } = await open({ memory: new Memory(4 * MiB) });
    const answer = CLIENTS['HTTP/1.1'](address, '/v3/watch', '{}');
    await until(() => watches.length === 1);
    const response = rpc.WatchResponse.create({ events: [{ kv: { value: Buffer.alloc(MiB) } }] });
    while (!watches[0]!.cancelled) watches[0]!.write(response);
    expect(memory.used).toBeLessThan(7 * MiB);
    expect(await answer).toMatch(/\n\{"error":.*no memory left for the answer.*\n$/);
  });

  test('is not read while its handler takes no requests', async () => {
    const { address, watches, memory } = await open();
    const socket = socketTo(address);
    socket.write('POST /v3/watch HTTP/1.1\r\ncontent-length: 999999999\r\n\r\n');
    await until(() => watches.length === 1);
    watches[0]!.pause();
    socket.write('{}'.repeat(16 * MiB));
    for (let before = 0; memory.used !== before; await pause(200)) before = memory.used;
    expect(memory.used).toBeLessThan(MiB);
  });

  test('gets the answer that it waits for when the server stops', async () => {
    const { address, listener, watches } = await open();
    const [idle, busy] = [socketTo(address), socketTo(address)];
    const answers = [said(idle, put(1)), said(busy, requestOf('/v3/watch', '{}'))];
    await Promise.all([once(idle, 'data'), until(() => watches.length === 1)]);
    const stopped = listener.stop(60_000);
    await answers[0];
    watches[0]!.write(rpc.WatchResponse.create({ canceled: true }));
    watches[0]!.end();
    expect(await answers[1]).toMatch(/Connection: close[^]*\{"result":\{"canceled":true\}\}/);
    await stopped;
  });

  test('counts for the limits of its client and of the port', async () => {
    const limits = new ClientLimits({ operations: 0, bytes: 0, connections: 1 });
    const { address } = await open({ limits, maxConnections: 2 });
    const [first, second] = [socketTo(address), socketTo(address)];
    const closed = said(first, put(1));
    await once(first, 'data');
    second.write(put(2));
    expect(String(await once(second, 'data'))).toMatch(
      / 429 [^]*grpc-metadata-kvs-code: OVERLOADED/,
    );
    socketTo(address);
    expect(await closed).toMatch(/ 200 /);
  });
});

describe('with certificates', () => {
  const certs = mkdtempSync(join(tmpdir(), 'kvs-json-'));
  const file = (name: string): Buffer => readFileSync(join(certs, name));
  const TOKEN = 'app.c2VjcmV0';

  beforeAll(async () => {
    await createCa(certs);
    await createNode(['127.0.0.1'], certs);
    await createClient('ann', certs);
  });
  afterAll(() => rmSync(certs, { recursive: true }));

  async function openSecure(options: Partial<ListenerOptions> = {}, mostCalls = 0) {
    const users = new Map([userOf('app', hashOf(TOKEN))]);
    const files = CertificateFiles.ofNode(certs, () => undefined);
    const port = await open({ guard: new TlsGuard(files, () => users), ...options }, mostCalls);
    const [host, number] = parseAddress(port.address, null);
    const secure = (more: object = {}): Socket => {
      const socket = connectTls({ host, port: number, ca: file('ca.crt'), ...more });
      undo.push(() => socket.destroy());
      return socket.on('error', () => undefined);
    };
    const ann = { cert: file('client.ann.crt'), key: file('client.ann.key') };
    return { ...port, users, secure, ann };
  }

  test('the sender is the user of the certificate or the token, with and without ALPN', async () => {
    const { secure, ann, puts, address } = await openSecure();
    const statusOf = async (socket: Socket, ...fields: string[]): Promise<string> =>
      (await said(socket, requestOf('/v3/kv/put', '{}', 'connection: close', ...fields))).slice(
        9,
        12,
      );
    expect([
      await statusOf(secure(ann), 'grpc-metadata-kvs-user: root'),
      await statusOf(secure({ ALPNProtocols: ['http/1.1'] }), `authorization: Bearer ${TOKEN}`),
      await statusOf(secure(), `authorization: ${TOKEN}`),
      await statusOf(secure()),
      await statusOf(secure(ann), 'authorization: app.wrong'),
      await statusOf(secure(ann), 'origin: https://example.com'),
    ]).toEqual(['200', '200', '200', '401', '401', '403']);
    const session = connectHttp2(`https://${address}`, {
      createConnection: () => secure({ ...ann, ALPNProtocols: ['h2', 'http/1.1'] }),
    });
    const stream = session.request({ ':method': 'POST', ':path': '/v3/kv/put' }).end('{}');
    expect(await text(stream)).toBe('{"prev_kv":{}}');
    session.close();
    expect(puts.map(({ sender }) => sender.name)).toEqual(['ann', 'app', 'app', 'ann']);
  });

  test('calls beyond the limit of a user wait, and those of another user do not', async () => {
    const { secure, ann, puts, watches } = await openSecure({}, 1);
    const put = (...fields: string[]): string =>
      requestOf('/v3/kv/put', '{}', 'connection: close', ...fields);
    secure(ann).write(requestOf('/v3/watch', '{}'));
    await until(() => watches.length === 1);
    const waiting = said(secure(ann), put());
    expect(await said(secure(ann), put('grpc-timeout: 200m'))).toMatch(/ 504 /);
    expect(await said(secure(), put(`authorization: ${TOKEN}`))).toMatch(/ 200 /);
    watches[0]!.end();
    expect(await waiting).toMatch(/ 200 /);
    expect(puts.map(({ sender }) => sender.name)).toEqual(['app', 'ann']);
  });

  test('an idle watch ends when its token is revoked', async () => {
    const { secure, users, watches } = await openSecure();
    const fields = ['connection: close', `authorization: ${TOKEN}`];
    const answer = said(secure(), requestOf('/v3/watch', '{}', ...fields));
    await until(() => watches.length === 1);
    users.clear();
    expect(await answer).toMatch(/\{"error":.*not accepted any more/);
  });

  test('the unfinished requests of one user leave memory for another', async () => {
    const { secure, ann, memory } = await openSecure({ memory: new Memory(8 * MiB) });
    const request = requestOf('/v3/kv/put', `{"value":"${'a'.repeat(MiB)}"}`, 'connection: close');
    const greedy = Array.from({ length: 10 }, () => said(secure(ann), request.slice(0, -1)));
    expect(await Promise.race(greedy)).toMatch(/ 429 /);
    expect(memory.accounts.get('ann')!.used).toBeLessThan(6.5 * MiB);
    const other = request.replace('\r\n', `\r\nauthorization: ${TOKEN}\r\n`);
    expect((await said(secure(), other)).slice(9, 12)).toBe('200');
  });
});
