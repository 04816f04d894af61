// What clients, and connections without an identity, leave of a port to others.
import { mkdtempSync, rmSync } from 'node:fs';
import { connect as connectHttp2 } from 'node:http2';
import { get as httpsGet } from 'node:https';
import { connect, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { afterAll, beforeAll, expect, test } from '@jest/globals';

import { createCa, createClient, createNode } from '../../src/cli/files/certs-directory.js';
import { Code } from '../../src/core/common/codes.js';
import { parseAddress } from '../../src/transport/address.js';
import { LibraryChannel } from '../../src/transport/grpc/library-channel.js';
import { HttpListener } from '../../src/transport/http-listener.js';
import { CLIENT_PATIENCE } from '../../src/transport/limits.js';
import { Listener } from '../../src/transport/listener.js';
import { PEER_METHODS, type PeerHandlers } from '../../src/transport/methods.js';
import { CertificateFiles } from '../../src/transport/security/certificate-files.js';
import { credentialsOf, PLAIN } from '../../src/transport/security/credentials.js';
import { TlsGuard } from '../../src/transport/security/guard.js';
import { ExchangeClient } from '../../src/transport/streams/exchange-client.js';
import { PeerLink, type PeerSink, servePeer } from '../../src/transport/streams/peer-link.js';
import { GetStatusResponse, LeaderServiceService } from '../../src/wire/gen/kvs/v1/leader.js';
import { ask, exchange, get, resultOf, undo, until } from './support.js';
import { hashOf, userOf } from './security/support.js';

const certs = mkdtempSync(join(tmpdir(), 'kvs-places-'));
const TOKEN = 'app.c2VjcmV0';
const MOST = 16;

beforeAll(async () => {
  await createCa(certs);
  await createNode(['127.0.0.1'], certs);
  await createClient('bob', certs);
});

afterAll(() => rmSync(certs, { recursive: true }));

function guard(): TlsGuard {
  const users = new Map([userOf('app', hashOf(TOKEN))]);
  return new TlsGuard(
    CertificateFiles.ofNode(certs, () => undefined),
    () => users,
  );
}

async function serve(): Promise<string> {
  const listener = new Listener([], { guard: guard(), maxConnections: MOST });
  undo.push(() => listener.stop(0));
  exchange((_, answer) => answer(resultOf(1)))(listener);
  return listener.listen('127.0.0.1:0');
}

function clientOf(address: string, identity: { user: string } | { token: string }): ExchangeClient {
  const credentials = credentialsOf({ certsDir: certs, ...identity });
  const client = new ExchangeClient(address, CLIENT_PATIENCE, credentials);
  undo.push(() => client.close());
  return client;
}

/** Opens connections that never begin a TLS handshake. */
async function openBare(address: string, count: number): Promise<Socket[]> {
  const [host, port] = parseAddress(address, null);
  const sockets: Socket[] = [];
  for (let index = 0; index < count; index += 1) {
    const socket = connect({ host, port });
    undo.push(() => socket.destroy());
    socket.on('error', () => undefined).resume();
    await new Promise((resolve) => socket.once('connect', resolve).once('close', resolve));
    sockets.push(socket);
  }
  return sockets;
}

/** Opens connections without an identity that each watch the health of the process. */
async function openWatches(address: string, count: number): Promise<void> {
  for (let index = 0; index < count; index += 1) {
    const session = connectHttp2(`https://${address}`, { rejectUnauthorized: false });
    undo.push(() => session.destroy());
    session.on('error', () => undefined);
    const watch = session.request({
      ':method': 'POST',
      ':path': '/grpc.health.v1.Health/Watch',
      'content-type': 'application/grpc',
    });
    watch.on('error', () => undefined).end(Buffer.alloc(5));
    await new Promise((resolve) => watch.once('data', resolve).once('close', resolve));
  }
}

test.each([
  ['in the handshake', openBare],
  ['with a health watch', openWatches],
])('connections without an identity give way to known clients: %s', async (_, open) => {
  const address = await serve();
  const ok = { code: Code.Ok };
  const before = [{ user: 'bob' }, { token: TOKEN }].map((one) => clientOf(address, one));
  for (const client of before) expect(await ask(client, get('k'))).toMatchObject(ok);
  await open(address, 3 * MOST);
  for (const client of before) expect(await ask(client, get('k'))).toMatchObject(ok);
  // Known clients get more places than the others leave free.
  const later = Array.from({ length: MOST - 4 }, () => clientOf(address, { user: 'bob' }));
  for (const client of later) expect(await ask(client, get('k'))).toMatchObject(ok);
  for (const client of before) expect(await ask(client, get('k'))).toMatchObject(ok);
});

test.each([
  ['without certificates', null],
  ['of one user with a certificate', { user: 'bob' }],
  ['of one user with a token', { token: TOKEN }],
])('clients %s leave connections for servers and operators (R2)', async (_, identity) => {
  const listener = new Listener([], { ...(identity && { guard: guard() }), maxConnections: MOST });
  undo.push(() => listener.stop(0));
  exchange((__, answer) => answer(resultOf(1)))(listener);
  const received = new Set<number>();
  const sink: PeerSink = {
    clusterId: 'c',
    self: 99,
    streams: new Map(),
    certificateOf: () => '',
    receive: (from) => void received.add(from),
  };
  const peer: Pick<PeerHandlers, 'send'> = { send: (call, done) => servePeer(call, done, sink) };
  listener.addService(PEER_METHODS, peer);
  listener.addService(LeaderServiceService, {
    getStatus: (__: unknown, done: (error: null, answer: unknown) => void) =>
      done(null, GetStatusResponse.create({ epoch: 7 })),
  });
  const address = await listener.listen('127.0.0.1:0');
  const credentials = identity ? credentialsOf({ certsDir: certs, ...identity }) : PLAIN;
  const crowd = async (): Promise<number> => {
    let served = 0;
    for (let count = 0; count < 2 * MOST; count += 1) {
      const client = new ExchangeClient(address, CLIENT_PATIENCE, credentials);
      undo.push(() => client.close());
      if ('version' in (await ask(client, get('k')))) served += 1;
    }
    return served;
  };
  expect(await crowd()).toBe(MOST - 2);
  // More servers than the reserve has places.
  for (const from of [1, 2, 3, 4]) {
    const sender = { clusterId: 'c', from, incarnation: 1 };
    const link = new PeerLink(address, sender, 99, identity ? guard().credentials : PLAIN);
    undo.push(() => link.close());
    await until(() => {
      link.send({ type: 'pulse', sentMs: 0 });
      link.flush();
      return received.has(from);
    });
  }
  expect(await crowd()).toBe(0);
  expect(sink.streams.size).toBe(4);
  const operator = new LibraryChannel(address, { credentials, pingMs: Infinity });
  undo.push(() => operator.close());
  const status = await new Promise((resolve) => {
    operator.unary(LeaderServiceService.getStatus, {}, { timeoutMs: 10_000 }, resolve);
  });
  expect(status).toMatchObject({ epoch: 7 });
});

test('the connection of an operator outlasts a storm of clients (R2)', async () => {
  const listener = new Listener([], { maxConnections: 4 * MOST });
  undo.push(() => listener.stop(0));
  exchange((_, answer) => answer(resultOf(1)))(listener);
  const answers: (() => void)[] = [];
  listener.addService(LeaderServiceService, {
    getStatus: (_: unknown, done: (error: null, answer: unknown) => void) =>
      answers.push(() => done(null, GetStatusResponse.create({ epoch: 7 }))),
  });
  const address = await listener.listen('127.0.0.1:0');
  const operator = new LibraryChannel(address, { pingMs: Infinity });
  undo.push(() => operator.close());
  await until(() => operator.isReady);
  // The last of these clients takes the place of the operator, who has made no call yet.
  for (let count = 0; count < (4 * MOST * 7) / 8; count += 1) {
    const client = new ExchangeClient(address, CLIENT_PATIENCE);
    undo.push(() => client.close());
    expect(await ask(client, get('k'))).toMatchObject({ code: Code.Ok });
  }
  let status: unknown = null;
  operator.unary(LeaderServiceService.getStatus, {}, {}, (outcome) => (status = outcome));
  await until(() => answers.length > 0 || status !== null);
  const storm = await openBare(address, 4 * MOST);
  await until(() => storm[2 * MOST]!.closed);
  for (const answer of answers) answer();
  await until(() => status !== null);
  expect(status).toMatchObject({ epoch: 7 });
});

test('at most half of the connections have no identity, and the oldest is closed first', async () => {
  const sockets = await openBare(await serve(), MOST);
  await until(() => sockets.filter(({ closed }) => closed).length === MOST / 2);
  expect(sockets.findIndex(({ closed }) => !closed)).toBe(MOST / 2);
});

test('the HTTP port answers while others keep connections open without a request', async () => {
  const pages = new HttpListener(guard(), {
    readiness: () => ({ obstacles: [], limits: [] }),
    metrics: () => Promise.resolve(''),
  });
  undo.push(() => pages.stop());
  const address = await pages.listen('127.0.0.1:0');
  await openBare(address, 130);
  const [host, port] = parseAddress(address, null);
  const code = await new Promise((resolve, reject) => {
    const options = { host, port, path: '/livez', agent: false, rejectUnauthorized: false };
    httpsGet(options, (response) => resolve(response.resume().statusCode)).on('error', reject);
  });
  expect(code).toBe(200);
});

test('a connection that never begins its handshake does not delay the end of a port', async () => {
  const listener = new Listener([], { guard: guard() });
  const pages = new HttpListener(guard(), {
    readiness: () => ({ obstacles: [], limits: [] }),
    metrics: () => Promise.resolve(''),
  });
  undo.push(() => listener.cut());
  await openBare(await listener.listen('127.0.0.1:0'), 1);
  await openBare(await pages.listen('127.0.0.1:0'), 1);
  const sinceMs = performance.now();
  await Promise.all([listener.stop(100), pages.stop()]);
  expect(performance.now() - sinceMs).toBeLessThan(2000);
});

test('a connection that never begins its handshake is closed in time', async () => {
  const hasty = guard();
  Object.assign(hasty, { tls: { ...hasty.tls, handshakeTimeout: 100 } });
  const listener = new Listener([], { guard: hasty });
  undo.push(() => listener.stop(0));
  const [socket] = await openBare(await listener.listen('127.0.0.1:0'), 1);
  await until(() => socket!.destroyed);
});
