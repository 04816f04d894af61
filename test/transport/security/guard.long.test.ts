// Connections with and without certificates, to a real port.
import { execSync, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { copyFileSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { type ClientHttp2Session, connect as connectHttp2 } from 'node:http2';
import { get as httpsGet } from 'node:https';
import { connect as connectPlain } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { connect as connectTls } from 'node:tls';

import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';
import { Client, type ServiceError, status } from '@grpc/grpc-js';

import type { PemOptions } from '../../../src/transport/security/given-certificates.js';
import type { CallError } from '../../../src/transport/grpc/call-error.js';
import type { Channel } from '../../../src/transport/grpc/channel.js';
import { GrpcJsChannel } from '../../../src/transport/grpc/grpc-js-channel.js';
import { LibraryChannel } from '../../../src/transport/grpc/library-channel.js';
import {
  createCa,
  createClient,
  createNode,
  retireCas,
} from '../../../src/cli/files/certs-directory.js';
import { Code, CODES } from '../../../src/core/common/codes.js';
import type { Result } from '../../../src/core/common/operation.js';
import type { Users } from '../../../src/core/view/access.js';
import { ETCD_METHODS } from '../../../src/server/etcd/methods.js';
import { parseAddress } from '../../../src/transport/address.js';
import { channelCredentials, channelOptions } from '../../../src/tools/harness/grpc-js.js';
import { ClientCall } from '../../../src/transport/grpc/client-call.js';
import { CLIENT_PATIENCE } from '../../../src/transport/limits.js';
import { HttpListener } from '../../../src/transport/http-listener.js';
import { Listener } from '../../../src/transport/listener.js';
import { KEY_VALUE_METHODS, PEER_METHODS } from '../../../src/transport/methods.js';
import { CertificateFiles } from '../../../src/transport/security/certificate-files.js';
import {
  type Credentials,
  type ClientIdentity,
  credentialsOf,
  TlsCredentials,
} from '../../../src/transport/security/credentials.js';
import {
  OpenGuard,
  TlsGuard,
  TOKEN_FIELD,
  USER_FIELD,
} from '../../../src/transport/security/guard.js';
import { ExchangeClient } from '../../../src/transport/streams/exchange-client.js';
import { REQUESTS } from '../../../src/wire/gen/fields.js';
import { HealthService } from '../../../src/wire/gen/grpc/health/v1/health.js';
import { LeaderServiceService } from '../../../src/wire/gen/kvs/v1/leader.js';
import { temporaryDirectory } from '../../e2e/support.js';
import { hashOf, userOf } from './support.js';
import { exchange as serving, get, resultOf, undo, until } from '../support.js';

const all = mkdtempSync(join(tmpdir(), 'kvs-certs-'));
const [certs, foreign, expired] = ['own', 'foreign', 'expired'].map((name) => join(all, name)) as [
  string,
  string,
  string,
];
const SECRET = 'app.c2VjcmV0';
const users: Users = new Map([
  userOf('ann', '', 0, true),
  userOf('app', hashOf(SECRET)),
  userOf('old', hashOf('old.b2xk'), 1),
]);

beforeAll(async () => {
  await createCa(certs);
  await createNode(['127.0.0.1'], certs);
  for (const name of ['root', 'ann', 'bob']) await createClient(name, certs);
  await createCa(foreign);
  await createClient('root', foreign);
  copyFileSync(join(certs, 'ca.crt'), join(foreign, 'ca.crt'));
  await createClient('root', expired, { caDir: certs, validMs: 1 });
});

afterAll(() => rmSync(all, { recursive: true }));

function guardIn(directory: string, known = users): TlsGuard {
  return new TlsGuard(
    CertificateFiles.ofNode(directory, () => undefined),
    () => known,
  );
}

async function listener(known = users, directory = certs): Promise<string> {
  const listening = new Listener([], { guard: guardIn(directory, known) });
  undo.push(() => listening.stop(0));
  // Every method answers, so a refusal comes from its rule.
  const etcd = Object.fromEntries(ETCD_METHODS.map((method) => [method.path, method]));
  for (const service of [KEY_VALUE_METHODS, PEER_METHODS, LeaderServiceService, etcd]) {
    const handlers = Object.keys(service).map((name) => [name, answer] as const);
    listening.addService(service as never, Object.fromEntries(handlers));
  }
  return listening.listen('127.0.0.1:0');
}

/** Refuses each call with a status that no rule uses. */
function answer(served: unknown, done?: (error: Partial<ServiceError>) => void): void {
  const error = { code: status.DATA_LOSS, details: 'served' };
  if (done === undefined)
    (served as { emit(name: string, error: unknown): void }).emit('error', error);
  else done(error);
}

/** Credentials of a client that does not look whether its certificate is valid. */
function unchecked(directory: string): Credentials {
  const files = CertificateFiles.ofClient(directory, '', true);
  const [cert, key] = ['crt', 'key'].map((type) => {
    return readFileSync(join(directory, `client.root.${type}`), 'utf8');
  });
  const content = { ...files.content, cert, key };
  return new TlsCredentials(Object.create(files, { content: { value: content } }));
}

/** Credentials of a client that knows only the CA. */
function withoutIdentity(): Credentials {
  return new TlsCredentials(CertificateFiles.ofClient(certs, '', true));
}

function clientOf(address: string, credentials: Credentials): Client {
  const client = new Client(address, channelCredentials(credentials, address), channelOptions());
  undo.push(() => client.close());
  return client;
}

/**
 * Calls a method with an empty request; resolves to its status. A request that was read is served,
 * also if its fields are out of range.
 */
function call(
  address: string,
  credentials: Credentials,
  path: string,
  client = clientOf(address, credentials),
): Promise<status> {
  return new Promise((resolve) => {
    const nothing = (): Buffer => Buffer.alloc(0);
    const stream = client.makeBidiStreamRequest(path, nothing, nothing);
    stream.on('error', ({ code }: ServiceError) =>
      resolve(code === status.INVALID_ARGUMENT ? SERVED : code),
    );
    stream.on('data', () => undefined);
    stream.on('end', () => resolve(status.OK));
    stream.end({});
  });
}

const SERVED = status.DATA_LOSS;
const { UNAUTHENTICATED: NOBODY, PERMISSION_DENIED: DENIED } = status;

interface Expected {
  readonly user: status;
  readonly admin: status;
  readonly server: status;
}

/** Written out, so that a changed rule fails here; `Exchange` ends with its stream. */
const OF_USERS = { user: SERVED, admin: SERVED, server: SERVED };
const OF_ADMINS = { user: DENIED, admin: SERVED, server: SERVED };
const OF_SERVERS = { user: DENIED, admin: DENIED, server: SERVED };
const EXPECTED: Readonly<Record<string, Expected>> = {
  ...Object.fromEntries(
    'Exchange Get Set Delete Add SetR GetR Expire Clear Count Scan Watch GetServerView GetActivity'
      .split(' ')
      .map((name) => [`/kvs.v1.KeyValueService/${name}`, OF_USERS]),
  ),
  ...Object.fromEntries(
    ['GetView', 'WatchView', 'GetStatus', 'ListEpochs', 'ListLeaders'].map((name) => [
      `/kvs.v1.LeaderService/${name}`,
      OF_USERS,
    ]),
  ),
  '/kvs.v1.LeaderService/Register': OF_SERVERS,
  '/kvs.v1.LeaderService/Heartbeat': OF_SERVERS,
  '/kvs.v1.PeerService/Send': OF_SERVERS,
  '/kvs.v1.PeerService/Identify': OF_SERVERS,
};

describe('every method serves exactly the identities of its rule', () => {
  const identities: readonly (readonly [string, () => Credentials, keyof Expected | null])[] = [
    ['the root certificate', () => credentialsOf({ certsDir: certs, user: 'root' }), 'admin'],
    ['an administrator', () => credentialsOf({ certsDir: certs, user: 'ann' }), 'admin'],
    [
      'a certificate without permissions',
      () => credentialsOf({ certsDir: certs, user: 'bob' }),
      'user',
    ],
    ['a token', () => credentialsOf({ certsDir: certs, token: SECRET }), 'user'],
    ['a wrong token', () => credentialsOf({ certsDir: certs, token: 'app.d3Jvbmc' }), null],
    ['an expired token', () => credentialsOf({ certsDir: certs, token: 'old.b2xk' }), null],
    ['no certificate and no token', withoutIdentity, null],
    ['the token of nobody', () => credentialsOf({ certsDir: certs, token: '.' }), null],
    ['a certificate of another CA', () => unchecked(foreign), null],
    ['an expired certificate', () => unchecked(expired), null],
    [
      'a server',
      () =>
        new TlsGuard(
          CertificateFiles.ofNode(certs, () => undefined),
          () => users,
        ).credentials,
      'server',
    ],
  ];
  test.each(identities)('%s', async (_, credentials, column) => {
    const address = await listener();
    const identity = credentials();
    for (const path of Object.keys(REQUESTS)) {
      const expected = column === null ? NOBODY : (EXPECTED[path] ?? OF_ADMINS)[column];
      expect([path, await call(address, identity, path)]).toEqual([path, expected]);
    }
    const client = clientOf(address, identity);
    for (const { path } of ETCD_METHODS) {
      const rule = /\/(?:MoveLeader|Snapshot)$/.test(path) ? OF_ADMINS : OF_USERS;
      const expected = path.endsWith('/Authenticate') ? SERVED : column ? rule[column] : NOBODY;
      expect([path, await call(address, identity, path, client)]).toEqual([path, expected]);
    }
    const health = await call(address, identity, HealthService.check.path);
    expect(health).toBe(status.OK);
  });
});

test('a method without a rule is for servers only', async () => {
  const guard = new TlsGuard(
    CertificateFiles.ofNode(certs, () => undefined),
    () => users,
  );
  const listening = new Listener([], { guard });
  undo.push(() => listening.stop(0));
  const path = '/kvs.v1.New/Method';
  const definition = { ...KEY_VALUE_METHODS.get, path };
  listening.addService({ method: definition } as never, { method: answer });
  const address = await listening.listen('127.0.0.1:0');
  expect(await call(address, credentialsOf({ certsDir: certs, user: 'root' }), path)).toBe(DENIED);
});

test('HTTP pages have rules, too', async () => {
  const refusals: string[] = [];
  const guard = new TlsGuard(
    CertificateFiles.ofNode(certs, () => undefined),
    () => users,
    (_, page) => void refusals.push(page),
  );
  const pages = new HttpListener(guard, {
    readiness: () => ({ obstacles: [], limits: [] }),
    metrics: () => Promise.resolve('kvs_epoch 1\n'),
  });
  undo.push(() => pages.stop());
  const [host, port] = parseAddress(await pages.listen('127.0.0.1:0'), null);
  const { ca } = CertificateFiles.ofClient(certs, 'bob', true).content;
  const read = (path: string, more: object): Promise<number | undefined> =>
    new Promise((resolve, reject) => {
      httpsGet({ host, port, path, ca, agent: false, ...more }, (response) => {
        response.resume();
        resolve(response.statusCode);
      }).on('error', reject);
    });
  const certificate = CertificateFiles.ofClient(certs, 'bob', false).content;
  const token = { headers: { authorization: `Bearer ${SECRET}` } };
  for (const path of ['/livez', '/readyz', '/healthz']) expect(await read(path, {})).toBe(200);
  for (const path of ['/metrics', '/secret']) expect(await read(path, {})).toBe(401);
  // Clients invent pages, which must not fill the audit log.
  expect(refusals).toEqual(['/metrics', '*']);
  expect(await read('/metrics', certificate)).toBe(403);
  expect(await read('/metrics', token)).toBe(403);
  expect(await read('/metrics', { headers: { authorization: 'Bearer x' } })).toBe(401);
});

test('only TLS 1.3 is spoken', async () => {
  const [host, port] = parseAddress(await listener(), null);
  const { ca } = CertificateFiles.ofClient(certs, 'bob', true).content;
  const older = connectTls({ host, port, ca, maxVersion: 'TLSv1.2', ALPNProtocols: ['h2'] });
  const error = await new Promise<Error>((resolve) => older.once('error', resolve));
  expect(error.message).toMatch(/protocol version/);
  const plain = connectPlain({ host, port });
  plain.write('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');
  plain.on('data', () => undefined);
  plain.on('error', () => undefined);
  await new Promise((resolve) => plain.once('close', resolve));
});

test('changed certificates are used for new connections, and broken ones are not', async () => {
  const own = temporaryDirectory();
  await createCa(own);
  await createNode(['127.0.0.1'], own);
  await createClient('root', own);
  const problems: string[] = [];
  const guard = new TlsGuard(
    CertificateFiles.ofNode(own, (why) => void problems.push(why)),
    () => users,
  );
  const listening = new Listener([], { guard });
  undo.push(() => listening.stop(0));
  const address = await listening.listen('127.0.0.1:0');
  const [host, port] = parseAddress(address, null);
  const serial = (): Promise<string> =>
    new Promise((resolve, reject) => {
      const socket = connectTls({ host, port, rejectUnauthorized: false, ALPNProtocols: ['h2'] });
      socket.once('secureConnect', () => {
        resolve(socket.getPeerCertificate().serialNumber);
        socket.destroy();
      });
      socket.once('error', reject);
    });
  const first = await serial();
  // The key of another certificate.
  copyFileSync(join(own, 'client.root.key'), join(own, 'node.key'));
  while (problems.length === 0) await new Promise((resolve) => setTimeout(resolve, 50));
  expect(problems[0]).toMatch(/cannot be used.*stay in use/);
  expect(await serial()).toBe(first);
  await createNode(['127.0.0.1'], own, { force: true });
  while ((await serial()) === first) await new Promise((resolve) => setTimeout(resolve, 50));
});

test('without certificates only loopback addresses are bound, unless that is accepted', async () => {
  const safe = new Listener([]);
  await expect(safe.listen('0.0.0.0:0')).rejects.toMatchObject({
    code: 'INSECURE',
    hint: expect.stringMatching(/--certs-dir.*--insecure/),
  });
  const warnings: string[] = [];
  const guard = new OpenGuard(true, (what) => void warnings.push(what));
  const open = new Listener([], { guard });
  undo.push(() => open.stop(0));
  await open.listen('0.0.0.0:0');
  expect(warnings).toEqual([expect.stringMatching(/read, change and delete all data/)]);
});

test('a stream ends when its token is revoked', async () => {
  const changing = new Map(users);
  const guard = new TlsGuard(
    CertificateFiles.ofNode(certs, () => undefined),
    () => changing,
  );
  const listening = new Listener([], { guard });
  undo.push(() => listening.stop(0));
  const { promise: opened, resolve: open } = Promise.withResolvers<void>();
  listening.addService(KEY_VALUE_METHODS, { exchange: () => open() });
  const address = await listening.listen('127.0.0.1:0');
  const identity = credentialsOf({ certsDir: certs, token: SECRET });
  const ended = call(address, identity, KEY_VALUE_METHODS.exchange.path);
  await opened;
  changing.delete('app');
  expect(await ended).toBe(status.ABORTED);
  expect(await call(address, identity, KEY_VALUE_METHODS.exchange.path)).toBe(NOBODY);
});

/** Returns a connection with these certificates, which are not checked at this end. */
function sessionTo(address: string, pem: object): ClientHttp2Session {
  const session = connectHttp2(`https://${address}`, { ...pem, rejectUnauthorized: false });
  undo.push(() => session.destroy());
  return session.on('error', () => undefined);
}

/** Sends the fields of a call. The returned function sends an empty message and awaits the status. */
function begin(session: ClientHttp2Session, path: string, more = {}): () => Promise<status> {
  const fields = { ':method': 'POST', ':path': path, 'content-type': 'application/grpc', ...more };
  const stream = session.request(fields).on('error', () => undefined);
  const response = once(stream, 'response');
  return async () => {
    stream.end(Buffer.alloc(5));
    const code = Number(((await response)[0] as Record<string, string>)['grpc-status'] ?? 0);
    return code === status.INVALID_ARGUMENT ? SERVED : code;
  };
}

test.each(['directly', 'through a server'])(
  'no method is served whose message arrives after a revocation: %s',
  async (way) => {
    const changing = new Map([userOf('app', hashOf(SECRET), 0, true)]);
    const address = await listener(changing);
    const isRelayed = way !== 'directly';
    const session = sessionTo(
      address,
      isRelayed ? CertificateFiles.ofNode(certs, () => undefined).content : {},
    );
    const fields = isRelayed
      ? { [USER_FIELD]: 'app', [TOKEN_FIELD]: hashOf(SECRET) }
      : { authorization: `Bearer ${SECRET}` };
    const { exchange } = KEY_VALUE_METHODS;
    // The handler of a stream of requests begins with the fields.
    const paths = Object.keys(REQUESTS).filter(
      (path) => path !== exchange.path && EXPECTED[path] !== OF_SERVERS,
    );
    const ofAdmins = paths.filter((path) => !(path in EXPECTED));
    const early = ofAdmins.map((path) => begin(session, path, fields));
    const late = paths.map((path) => begin(session, path, fields));
    expect(await begin(session, LeaderServiceService.listUsers.path, fields)()).toBe(SERVED);
    changing.set(...userOf('app', hashOf(SECRET)));
    for (const finish of early) expect(await finish()).toBe(DENIED);
    changing.set(...userOf('app', hashOf('app.another'), 0, true));
    for (const finish of late) expect([NOBODY, DENIED, status.ABORTED]).toContain(await finish());
  },
);

test('an answer is not delivered after the token of its call was revoked', async () => {
  const changing = new Map(users);
  const listening = new Listener([], { guard: guardIn(certs, changing) });
  undo.push(() => listening.stop(0));
  listening.addService(KEY_VALUE_METHODS, {
    getServerView: (_: unknown, done: (error: null, value: object) => void) => {
      changing.delete('app');
      done(null, {});
    },
  });
  const identity = credentialsOf({ certsDir: certs, token: SECRET });
  const { path } = KEY_VALUE_METHODS.getServerView;
  expect(await call(await listening.listen('127.0.0.1:0'), identity, path)).toBe(
    CODES[Code.OutcomeUnknown].grpcStatus,
  );
});

const KEY = '-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes';

const withOpenssl =
  process.env['CI'] || !spawnSync('openssl', ['version']).error ? test : test.skip;

withOpenssl(
  'a retired CA loses its open connections, although its successor has the same name',
  async () => {
    const own = temporaryDirectory();
    await createCa(own);
    await createNode(['127.0.0.1'], own);
    // Without key identifiers, only the signature shows which CA has issued it.
    execSync(
      `printf 'authorityKeyIdentifier=none\\nsubjectKeyIdentifier=none\\nextendedKeyUsage=clientAuth' > ext &&
     openssl req -new ${KEY} -subj /CN=root -keyout client.root.key -out csr &&
     openssl x509 -req -in csr -CA ca.crt -CAkey ca.key -set_serial 7 -extfile ext -out client.root.crt`,
      { cwd: own, stdio: 'ignore' },
    );
    const thief = sessionTo(
      await listener(users, own),
      CertificateFiles.ofClient(own, 'root', false).content,
    );
    const { path } = LeaderServiceService.listUsers;
    expect(await begin(thief, path)()).toBe(SERVED);
    // A server that keeps its certificate of the former CA.
    const stolen = temporaryDirectory();
    await createNode(['127.0.0.1'], stolen, { caDir: own });
    const address = await listener(users, stolen);
    const { credentials } = guardIn(own);
    const socket = credentials.connect(...parseAddress(address, null)).on('error', () => undefined);
    undo.push(() => socket.destroy());
    const channel = new GrpcJsChannel(address, { credentials });
    undo.push(() => channel.close());
    let isWatching = false;
    const ended = new Promise((onEnd) => {
      const onMessage = (): void => void (isWatching = true);
      const watching = channel.stream(HealthService.watch, {}, { onMessage, onEnd });
      watching.write({ service: '' });
      watching.end();
    });
    await until(() => isWatching);

    await createCa(own, { force: true });
    rmSync(join(own, 'client.root.crt'));
    await createNode(['127.0.0.1'], own, { force: true });
    await retireCas(own);
    expect(await ended).toBeInstanceOf(Error);
    await until(() => socket.destroyed);
    expect(socket.errored?.message).toMatch(/not accepted any more/);
    while ((await begin(thief, path)()) === SERVED)
      await new Promise((resolve) => setTimeout(resolve, 50));
    expect(await begin(thief, path)()).toBe(NOBODY);
  },
);

withOpenssl(
  'chains with an intermediate CA are accepted, and end when the first of their certificates does',
  async () => {
    const own = temporaryDirectory();
    const make = (name: string, subject: string, more: string): string =>
      `openssl req -x509 ${KEY} -keyout ${name}.key -out ${name}.crt -subj ${subject} ${more}`;
    const leaf = '-days 90 -CA issuing.crt -CAkey issuing.key -addext basicConstraints=CA:FALSE';
    const steps = [
      make('ca', '/CN=Top', '-days 90'),
      make('issuing', '/CN=Issuing', '-days 10 -CA ca.crt -CAkey ca.key'),
      make('node', '/OU=node/CN=127.0.0.1', `${leaf} -addext subjectAltName=IP:127.0.0.1`),
      make('client.root', '/CN=root', leaf),
      make('client.bare', '/CN=bare', leaf),
      'cat issuing.crt >> node.crt && cat issuing.crt >> client.root.crt',
    ];
    execSync(steps.join(' && '), { cwd: own, stdio: 'ignore' });
    const address = await listener(users, own);
    const root = credentialsOf({ certsDir: own, user: 'root' });
    expect(await call(address, root, LeaderServiceService.listUsers.path)).toBe(SERVED);
    const daysLeft = (endsMs: number): number => Math.round((endsMs - Date.now()) / 86_400_000);
    expect(guardIn(own).validity.map(({ endsMs }) => daysLeft(endsMs))).toEqual([90, 10]);
    const direct = new ClientCall(address, HealthService.watch.path, CLIENT_PATIENCE, root);
    undo.push(() => direct.cancel());
    await once(direct, 'open');
    expect(daysLeft(direct.certificateEndsMs!)).toBe(10);
    expect(() => credentialsOf({ certsDir: own, user: 'bare' })).toThrow(/not in ca.crt/);
  },
);

test('the timeout of an operation ends with its token or certificate', async () => {
  const validMs = 30_000;
  const brief = temporaryDirectory();
  await createClient('ann', brief, { caDir: certs, validMs });
  const known = new Map([userOf('app', hashOf(SECRET), Date.now() + validMs)]);
  const listening = new Listener([], { guard: guardIn(certs, known) });
  undo.push(() => listening.stop(0));
  serving(({ timeoutMs }, done) => done(resultOf(timeoutMs)))(listening);
  const address = await listening.listen('127.0.0.1:0');
  for (const options of [
    { certsDir: certs, token: SECRET },
    { certsDir: brief, user: 'ann' },
  ]) {
    const client = new ExchangeClient(address, CLIENT_PATIENCE, credentialsOf(options));
    undo.push(() => client.close());
    const { version: timeoutMs } = await new Promise<Result>((onResult, onBroken) => {
      client.submit({ operation: get('a'), bucketEpoch: 0, timeoutMs: 60_000, onResult, onBroken });
    });
    expect(timeoutMs).toBeLessThanOrEqual(validMs);
    expect(timeoutMs).toBeGreaterThan(1);
  }
});

describe('certificates that the application passes', () => {
  const file = (name: string, directory = certs): Buffer => readFileSync(join(directory, name));
  const root = (): PemOptions => {
    return { ca: file('ca.crt'), cert: file('client.root.crt'), key: file('client.root.key') };
  };

  test.each<[string, () => ClientIdentity, string]>([
    ['Buffers', () => ({ tls: root() }), 'DATA_LOSS'],
    [
      'text and a token',
      () => ({ tls: { ca: String(file('ca.crt')) }, token: SECRET }),
      'DATA_LOSS',
    ],
    ['no identity', () => ({ tls: { ca: file('ca.crt') } }), 'UNAUTHENTICATED'],
    ['the roots of the system', () => ({ tls: {} }), 'another CA'],
    ['no TLS', () => ({}), 'may require TLS'],
  ])('a call with %s', async (_, identity, expected) => {
    const address = await listener();
    for (const Kind of [LibraryChannel, GrpcJsChannel]) {
      const channel: Channel = new Kind(address, { credentials: credentialsOf(identity()) });
      undo.push(() => channel.close());
      const { code, reason } = (await new Promise<object>((resolve) => {
        channel.unary(LeaderServiceService.getView, {}, {}, resolve);
      })) as CallError;
      expect(`${code} ${reason}`).toContain(expected);
    }
  });

  test.each<[string, () => PemOptions]>([
    ['tls.ca is not PEM text', () => ({ ca: 'certs/ca.crt' })],
    ['tls.ca has no valid certificate', () => ({ ca: file('client.root.key') })],
    ['tls.cert is given without tls.key', () => ({ ...root(), key: undefined })],
    ['tls.key cannot be used', () => ({ ...root(), key: file('client.root.key', foreign) })],
  ])('are refused if %s', (why, tls) => {
    expect(() => credentialsOf({ tls: tls() })).toThrow(why);
  });
});
