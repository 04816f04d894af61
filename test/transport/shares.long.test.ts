// One user fills a resource of a port, while another one works without an error (promise R2).
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect as connectHttp2 } from 'node:http2';
import { get as httpsGet } from 'node:https';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { connect as connectTls } from 'node:tls';

import { type ServiceError, status } from '@grpc/grpc-js';
import { afterAll, beforeAll, expect, test } from '@jest/globals';

import { createCa, createClient, createNode } from '../../src/cli/files/certs-directory.js';
import { Code } from '../../src/core/common/codes.js';
import { Operation, type Result } from '../../src/core/common/operation.js';
import { OperationKind } from '../../src/core/common/operation-kinds.js';
import type { View } from '../../src/core/view/view.js';
import { leaderRelay, RELAYED } from '../../src/server/leader-relay.js';
import { Channel } from '../../src/transport/grpc/channel.js';
import { ClientCall } from '../../src/transport/grpc/client-call.js';
import { PeerNetwork } from '../../src/server/peer-network.js';
import { parseAddress } from '../../src/transport/address.js';
import { HttpListener } from '../../src/transport/http-listener.js';
import { Flag } from '../../src/transport/http2/frame.js';
import { Memory } from '../../src/transport/http2/memory.js';
import { CALL_BYTES, CLIENT_PATIENCE, STREAM_LIMITS } from '../../src/transport/limits.js';
import { Listener, type ListenerOptions } from '../../src/transport/listener.js';
import { EXCHANGE, KEY_VALUE_METHODS } from '../../src/transport/methods.js';
import { CertificateFiles } from '../../src/transport/security/certificate-files.js';
import { ClientLimits } from '../../src/transport/security/client-limits.js';
import { credentialsOf } from '../../src/transport/security/credentials.js';
import { fieldsFor, TlsGuard } from '../../src/transport/security/guard.js';
import { type Identity, STRANGERS, userCalled } from '../../src/transport/security/identity.js';
import { ExchangeClient } from '../../src/transport/streams/exchange-client.js';
import type { FrameCall } from '../../src/transport/streams/frame-call.js';
import { ScanQueue } from '../../src/transport/streams/scan-queue.js';
import { KVService } from '../../src/wire/gen/etcd/rpc.js';
import { data, headers, message, rawClient, requestFields, reset } from './raw-client.js';
import { ask, exchange, get, resultOf, sinkOf, undo, until } from './support.js';

const MiB = 1024 * 1024;
const OK = { code: Code.Ok };
const certs = mkdtempSync(join(tmpdir(), 'kvs-shares-'));

beforeAll(async () => {
  await createCa(certs);
  await createNode(['127.0.0.1'], certs);
  for (const user of ['ann', 'eve', 'monitor', 'root']) await createClient(user, certs);
});

afterAll(() => rmSync(certs, { recursive: true }));

function guard(): TlsGuard {
  return new TlsGuard(
    CertificateFiles.ofNode(certs, () => undefined),
    () => new Map(),
  );
}

/** Starts a port that answers everything but writes. */
async function serve(options: Partial<ListenerOptions>): Promise<[string, Listener]> {
  const listener = new Listener([], { guard: guard(), ...options });
  undo.push(() => listener.stop(0));
  exchange(({ kind }, answer) => {
    if (kind !== OperationKind.Set) answer(resultOf(1));
  })(listener);
  return [await listener.listen('127.0.0.1:0'), listener];
}

function clientOf(address: string, user: string): ExchangeClient {
  const client = new ExchangeClient(
    address,
    CLIENT_PATIENCE,
    credentialsOf({ certsDir: certs, user }),
  );
  undo.push(() => client.close());
  return client;
}

function operationOf(kind: OperationKind, value: Buffer | null = null): Operation {
  return Operation.of({ kind, key: 'k', value, clientSequence: 1, timeoutMs: 60_000 });
}

test('memory: the writes of one user on many connections leave capacity for a scan', async () => {
  const memory = new Memory(16 * MiB);
  const [address, listener] = await serve({ memory });
  const write = operationOf(OperationKind.Set, Buffer.alloc(100_000));
  const eves = Array.from({ length: 16 }, () => clientOf(address, 'eve'));
  for (const eve of eves) expect(await ask(eve, get('k'))).toMatchObject(OK);
  await Promise.race(eves.flatMap((eve) => Array.from({ length: 30 }, () => ask(eve, write))));
  await until(() => listener.usages().some(({ user }) => user === 'eve'));
  expect(await ask(clientOf(address, 'ann'), operationOf(OperationKind.ScanLog))).toMatchObject(OK);
  expect(memory.used).toBeLessThan(13 * MiB);
});

test.each([
  ['announce a large message', Buffer.of(0, 0, 16, 0, 0)],
  ['send nothing', Buffer.alloc(0)],
])('memory: the health watches of strangers that %s have a small share', async (_, start) => {
  const memory = new Memory(16 * MiB);
  const [address] = await serve({ memory });
  const session = connectHttp2(`https://${address}`, { rejectUnauthorized: false });
  undo.push(() => session.destroy());
  const fields = {
    ':method': 'POST',
    ':path': '/grpc.health.v1.Health/Watch',
    'content-type': 'application/grpc',
  };
  const responses = Array.from({ length: 200 }, () => {
    const watch = session.request(fields).on('error', () => undefined);
    watch.write(start);
    return new Promise((resolve) => watch.once('response', resolve));
  });
  expect(await responses.at(-1)).toMatchObject({ 'grpc-status': `${status.RESOURCE_EXHAUSTED}` });
  expect(memory.accounts.get(STRANGERS)?.used).toBeLessThan(MiB / 2);
  expect(await ask(clientOf(address, 'ann'), operationOf(OperationKind.ScanLog))).toMatchObject(OK);
});

test('memory: idle watchers hold none, and their changes wait until there is capacity', async () => {
  const memory = new Memory(8 * MiB);
  const waiting: ((result: Result) => void)[] = [];
  let unreadBytes = 0;
  const queue = new ScanQueue(
    memory.share(() => undefined),
    sinkOf((_, answer) => void waiting.push(answer)),
    () => unreadBytes,
  );
  undo.push(() => queue.close());
  const answered: number[] = [];
  const answers = { answer: (id: number): void => void answered.push(id) };
  for (let id = 0; id < 5000; id += 1) queue.add(operationOf(OperationKind.Follow), id, answers);
  queue.begin();
  expect([waiting.length, memory.used]).toEqual([5000, 0]);
  const changes = [{ versions: [{ key: 'k', value: null }] }];
  const changed = Object.assign(resultOf(1), { ordered: { results: [], changes } });
  waiting[0]!(changed);
  unreadBytes = 64 * MiB;
  waiting[1]!(changed);
  expect(answered).toEqual([0]);
  unreadBytes = 0;
  await until(() => waiting.length === 5001);
  waiting[5000]!(changed);
  expect([answered, memory.used]).toEqual([[0, 1], 0]);
});

test('connections: the user with the most gives up busy ones, and takes none of others', async () => {
  const [address, listener] = await serve({ maxConnections: 16 });
  const fill = async (): Promise<void> => {
    for (let count = 0; count < 16; count += 1) await ask(clientOf(address, 'eve'), get('k'));
  };
  await fill();
  expect(listener.usages()).toContainEqual({
    resource: 'connections of a port',
    user: 'eve',
    percent: 100,
  });
  const anns = Array.from({ length: 7 }, () => clientOf(address, 'ann'));
  const lost: unknown[] = [];
  for (const ann of anns) {
    void ask(ann, operationOf(OperationKind.Set, Buffer.of(1))).then((why) => lost.push(why));
    expect(await ask(ann, get('k'))).toMatchObject(OK);
  }
  await fill();
  expect(lost).toEqual([]);
});

test('a stream that a view leader relays counts for its user, and ends with its certificate', async () => {
  const memory = new Memory(16 * MiB);
  const listener = new Listener([], { guard: guard(), memory });
  undo.push(() => listener.stop(0));
  const senders: Identity[] = [];
  listener.addService(KEY_VALUE_METHODS, {
    exchange: (call: FrameCall) => void senders.push(call.sender),
  });
  const address = await listener.listen('127.0.0.1:0');
  const fields = fieldsFor({ ...userCalled('eve', '10.0.0.1'), endsMs: 12_345 });
  const { credentials } = guard();
  const call = new ClientCall(address, EXCHANGE.path, CLIENT_PATIENCE, credentials, '', fields);
  undo.push(() => call.cancel());
  await until(() => senders.length > 0);
  expect(memory.accounts.get('eve')?.connections).toBe(1);
  expect(listener.usages(0)).toContainEqual(
    expect.objectContaining({ resource: 'connections of a port', user: 'eve' }),
  );
  expect(senders).toMatchObject([{ name: 'eve', endsMs: 12_345 }]);
});

test('forwarding: a user that fills its stream to another server delays no other user or connection', async () => {
  const memory = new Memory();
  const [address] = await serve({ memory });
  const view = { members: new Map([[2, { address }]]) } as unknown as View;
  const sender = { clusterId: '', from: 1, incarnation: 1 };
  const network = new PeerNetwork(
    sender,
    () => view,
    () => undefined,
    guard().credentials,
  );
  undo.push(() => network.close());
  const forward = (operation: Operation, identity: string, from?: object): Promise<Result | null> =>
    new Promise((resolve) =>
      network.forward(2, Object.assign(operation, { identity, hops: 1 }), resolve, from),
    );
  for (let count = 0; count < 20; count += 1) {
    void forward(operationOf(OperationKind.Set, Buffer.alloc(MiB)), 'eve');
  }
  await until(() => (memory.accounts.get('eve')?.used ?? 0) >= STREAM_LIMITS.outstandingBytes);
  expect(await forward(get('k'), 'ann')).toMatchObject(OK);
  expect(await forward(get('k'), 'eve', {})).toMatchObject(OK);
});

test('memory: lasting state of one connection leaves room for requests and other connections', () => {
  const memory = new Memory(MiB);
  const [greedy, modest] = [memory.share(() => undefined), memory.share(() => undefined)];
  while (greedy.takeLasting(1024));
  expect(memory.used).toBe(MiB / 2);
  expect([greedy.take(1024), modest.takeLasting(1024)]).toEqual([true, true]);
});

test('memory: calls that were reset count until their work has ended, and further ones are refused', async () => {
  const memory = new Memory(MiB);
  const listener = new Listener([], { memory });
  undo.push(() => listener.stop(0));
  const unanswered: ((error: object) => void)[] = [];
  listener.addService(KVService, { put: (_: unknown, done: () => void) => unanswered.push(done) });
  const client = await rawClient(await listener.listen('127.0.0.1:0'));
  const fields = requestFields(KVService.put.path);
  const request = message(Buffer.alloc(0));
  for (let id = 1; id < 2000; id += 2) {
    client.send(headers(id, fields, Flag.EndHeaders), data(id, request, Flag.EndStream));
  }
  // A call that is reset while it waits is not begun at all.
  await client.find(({ stream }) => stream === 1999);
  for (let id = 1; id < 2000; id += 2) client.send(reset(id));
  client.send(headers(2001, fields, Flag.EndHeaders));
  const refusal = await client.find(({ stream }) => stream === 2001);
  expect(refusal!.payload.toString()).toContain('OVERLOADED');
  expect(unanswered.length).toBeLessThanOrEqual(MiB / CALL_BYTES + 1);
  for (const done of unanswered) done({ code: status.ABORTED });
  await until(() => memory.used === 0);
});

test('audit log: only the user whose lines are behind is refused', async () => {
  const limits = new ClientLimits(
    { operations: 0, bytes: 0, connections: 0 },
    (user) => user === 'eve',
  );
  const [address] = await serve({ limits });
  expect(await ask(clientOf(address, 'eve'), get('k'))).toMatchObject({ code: Code.Overloaded });
  expect(await ask(clientOf(address, 'ann'), get('k'))).toMatchObject(OK);
});

test('relayed calls: one user has half of them', () => {
  let relayed = 0;
  const leader: Channel = Object.create(Channel.prototype, {
    unary: { value: () => (relayed += 1) },
  });
  const getStatus = leaderRelay(
    () => leader,
    () => '',
  )['getStatus'] as (call: object, done: (error: ServiceError) => void) => void;
  const refused: string[] = [];
  for (const user of [...Array<string>(RELAYED.bound).fill('eve'), 'ann']) {
    getStatus({ sender: userCalled(user, 'a'), getDeadline: () => Infinity }, () =>
      refused.push(user),
    );
  }
  expect(relayed).toBe(RELAYED.bound / 2 + 1);
  expect(refused).not.toContain('ann');
});

test('HTTP: a connection with many pipelined requests is closed before they are served', async () => {
  let gathered = 0;
  const pages = new HttpListener(guard(), {
    readiness: () => ({ obstacles: [], limits: [] }),
    metrics: () => Promise.resolve(`${(gathered += 1)}`),
  });
  undo.push(() => pages.stop());
  const [host, port] = parseAddress(await pages.listen('127.0.0.1:0'), null);
  const to = (user: string): object => ({
    host,
    port,
    ...CertificateFiles.ofClient(certs, user, false).content,
  });
  const request = 'GET /metrics HTTP/1.1\r\nhost: localhost\r\n\r\n';
  const socket = connectTls(to('monitor'))
    .on('error', () => undefined)
    .resume();
  socket.write(request.repeat(10));
  await until(() => gathered === 10);
  socket.write(request.repeat(2000));
  await until(() => socket.destroyed);
  expect(gathered).toBeLessThan(100);
  const [response] = await once(
    httpsGet({ ...to('root'), path: '/metrics', agent: false }),
    'response',
  );
  expect(response).toMatchObject({ statusCode: 200 });
});
