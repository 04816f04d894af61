// S4: a tenant calls every method and route, and finds nothing of another tenant in the answers.
import { Buffer } from 'node:buffer';
import { createHash, randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { type ClientHttp2Session, connect as connectHttp2, constants } from 'node:http2';
import { join } from 'node:path';

import { BinaryWriter } from '@bufbuild/protobuf/wire';
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';

import { connect, type KvsClient } from '../../../src/client/index.js';
import { internals } from '../../../src/client/internal.js';
import type { CallName, CallRequest } from '../../../src/console/protocol.js';
import { tokenIdOf } from '../../../src/core/view/access.js';
import { keyIn } from '../../../src/core/view/namespace.js';
import { PROBE_PATHS } from '../../../src/server/etcd/json/probes.js';
import { ROUTES } from '../../../src/server/etcd/json/routes.js';
import { ETCD_METHODS } from '../../../src/server/etcd/methods.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { REQUESTS } from '../../../src/wire/gen/fields.js';
import * as kv from '../../../src/wire/gen/kvs/v1/kv.js';
import { SecureCluster, Visitor, WAIT_MS } from '../console/support.js';
import { afterTest } from '../support.js';
import { outcome } from './support.js';

jest.setTimeout(180_000);

/** The other tenant's namespaces. It shares `default` by a prefix. */
const FOREIGN = ['canary-strong', 'canary-causal', 'canary-ordered', 'etcd'];
/** Calls that would wait for good in a store of one's own. */
const WAITING = /\/(?:Lock|Campaign|Observe)$/;
const QUOTA = 3_517_293;
let secure: SecureCluster;
/** `ann` is bound to a namespace of its own, and `guest` has only a prefix of `default`. */
const tokens = { ann: '', guest: '', monitor: '' };
const sessions = new Map<string, ClientHttp2Session>();
let tokenId = '';

beforeAll(async () => {
  secure = new SecureCluster(['--replicas=1', '--policy=shards', '--shards=1']);
  await secure.start('a');
  const { kvs } = secure;
  const { namespaces, users } = kvs.admin;
  await namespaces.create('own', { kind: 'ordered' });
  await users.grant('ann', { namespace: 'own', read: true, write: true });
  await users.bind('ann', 'own');
  await kvs.namespace('own').set('k', 'v');
  tokens.guest = secure.tokens.reader;
  for (const name of ['ann', 'monitor'] as const) tokens[name] = await secure.newToken(name);
  for (const [at, name] of FOREIGN.entries()) {
    await namespaces.create(name, { kind: (['hashed', 'causal'] as const)[at] ?? 'ordered' });
  }
  await namespaces.change(FOREIGN[0]!, { maxBytes: QUOTA });
  // Sizes of four bytes on the wire do not appear by chance. The first is near its quota.
  for (const namespace of [...FOREIGN, 'default']) {
    await users.grant('canary-user', { namespace, prefix: 'canary', write: true });
    for (const key of 'abc') await kvs.namespace(namespace).set(`canary-${key}`, randomBytes(1e6));
  }
  await namespaces.create('canary-deleted');
  await namespaces.delete('canary-deleted');
  tokenId = tokenIdOf(
    createHash('sha256')
      .update(await secure.newToken('canary-user'))
      .digest('hex'),
  );
  await secure.cluster.waitForStatus('the sizes', WAIT_MS, ({ records }) => records >= 16);
});
afterAll(() => secure.stop());

const ca = (): Buffer => readFileSync(join(secure.certsDir, 'ca.crt'));

/** Resolves to the fields and bytes of an answer; of a stream, until `isEnough`. */
async function rawCall(
  address: string,
  token: string,
  path: string,
  {
    message = new Uint8Array() as Uint8Array,
    isEnough = (body: string): boolean => body !== '',
  } = {},
): Promise<{ fields: string; body: string }> {
  if (!sessions.has(address)) {
    // Its streams report the errors.
    const opened = connectHttp2(`https://${address}`, { ca: ca() }).on('error', () => undefined);
    sessions.set(address, opened);
    afterTest(() => sessions.delete(address) && opened.destroy());
  }
  const session = sessions.get(address)!;
  const head = {
    ':method': 'POST',
    ':path': path,
    'content-type': 'application/grpc',
    te: 'trailers',
  };
  const stream = session.request({
    ...head,
    authorization: `Bearer ${token}`,
    'grpc-timeout': '30S',
  });
  const prefix = Buffer.alloc(5);
  prefix.writeUInt32BE(message.length, 1);
  stream.end(Buffer.concat([prefix, message]));
  const answer = { fields: '', body: '' };
  const isStream = /Watch|Observe/.test(path);
  await new Promise<void>((resolve, reject) => {
    for (const event of ['response', 'trailers'])
      stream.on(event, (fields) => (answer.fields += JSON.stringify(fields)));
    stream.on('data', (part: Buffer) => {
      answer.body += part.toString('latin1');
      if (isStream && isEnough(answer.body)) resolve();
    });
    stream.on('close', resolve).on('error', reject);
  }).finally(() => stream.close(constants.NGHTTP2_CANCEL));
  return answer;
}

/** Operations of every kind on the numbers of all namespaces, which a tenant can guess. */
async function guessedOperations(): Promise<Uint8Array[]> {
  const { namespaces } = await internals(secure.kvs).view();
  const kinds = Object.values(kv.OperationKind).filter((kind) => Number(kind) > 0);
  return Array.from(namespaces.keys()).flatMap((number) =>
    kinds.map((kind) => exchangeOf({ kind, key: Buffer.from(keyIn(number, 'k'), 'latin1') })),
  );
}

function exchangeOf(operation: object): Uint8Array {
  const operations = [{ id: 1, timeoutMs: 30_000, clientSequence: 1, context: {}, ...operation }];
  return kv.ExchangeRequest.encode(
    kv.ExchangeRequest.create({ client: randomBytes(16), operations }),
  ).finish();
}

const IN_OWN = { namespace: 'own' };
const OF_KEY = { ...IN_OWN, key: 'k' };
const CONSOLE: { [Name in CallName]: Partial<CallRequest<Name>> } = {
  cluster: {},
  epochs: { after: 0 },
  load: { windowMs: 60_000 },
  clients: {},
  preview: { added: 1, without: [] },
  drain: { id: 'none', undo: true },
  pause: { paused: false },
  keys: { ...IN_OWN, prefix: '', start: '' },
  key: OF_KEY,
  history: { ...OF_KEY, before: 0 },
  set: OF_KEY,
  delete: OF_KEY,
  locks: IN_OWN,
  leases: IN_OWN,
};
/** Requests for the methods that an empty one would leave waiting, or have refused. */
const MESSAGES: Record<string, Uint8Array> = {
  '/kvs.v1.KeyValueService/GetActivity': Uint8Array.of(0x10, 1),
  '/etcdserverpb.Watch/Watch': Uint8Array.of(0x0a, 3, 0x0a, 1, 0x6b),
};

/** Returns each method and route whose answer has a canary, with that canary. */
async function leaksTo(token: string): Promise<string[]> {
  const { leader, servers } = secure.cluster;
  const { namespaces, members } = await secure.cluster.status();
  const sizes = [...namespaces, ...members]
    .map(({ bytes }) => bytes)
    .filter((bytes) => bytes > 1e6);
  const canaries = [QUOTA, ...sizes].flatMap((size) => [
    String(size),
    Buffer.from(new BinaryWriter().uint64(size).finish()).toString('latin1'),
  ]);
  const leaks: string[] = [];
  const search = (where: string, text: string): void => {
    // Fractions of milliseconds have random digits.
    const plain = text.replaceAll(/\d\.\d{7,}/g, '');
    if (plain.includes('canary')) leaks.push(`${where}: name`);
    if (plain.includes(tokenId)) leaks.push(`${where}: token`);
    if (canaries.some((one) => plain.includes(one))) leaks.push(`${where}: size`);
  };
  const paths = [...Object.keys(REQUESTS), ...ETCD_METHODS.map(({ path }) => path)];
  const calls = paths.map((path) => ({ path, message: MESSAGES[path] }));
  const guesses = (await guessedOperations()).map((message) => ({
    path: kv.KeyValueServiceService.exchange.path,
    message,
  }));
  for (const daemon of [leader, servers[0]!]) {
    for (const { path, message = new Uint8Array() } of daemon === leader
      ? calls
      : [...calls, ...guesses]) {
      if (WAITING.test(path) && token !== tokens.guest) continue;
      const { fields, body } = await rawCall(daemon.listen, token, path, { message });
      search(path, fields + body);
    }
    const visitor = secure.visitor(token, daemon);
    for (const path of ['/', '/livez', '/readyz', '/healthz', '/metrics'])
      search(path, (await visitor.send(path)).body);
    for (const [name, request] of Object.entries(CONSOLE)) {
      search(name, (await visitor.send(`/console/api/${name}`, JSON.stringify(request))).body);
    }
  }
  const gateway = new Visitor(servers[0]!.listen, token, { ca: ca() });
  for (const path of [...PROBE_PATHS, '/version', '/metrics'])
    search(path, (await gateway.send(path)).body);
  for (const [route, path] of ROUTES) {
    if ((WAITING.test(path) || route === 'watch') && token !== tokens.guest) continue;
    search(route, (await gateway.send(`/v3/${route}`, '{}')).body);
  }
  return leaks;
}

test.each(['ann', 'guest'] as const)(
  'no answer to %s has a name, size or token id of another',
  async (user) => {
    expect(await leaksTo(tokens[user])).toEqual([]);
  },
);

test('the same search finds them for the user monitor, which reads no key', async () => {
  const leaks = (await leaksTo(tokens.monitor)).map((leak) => leak.split('/').at(-1));
  const named = [
    'GetView',
    'WatchView',
    'GetServerView',
    'Exchange',
    'readyz',
    'metrics',
    'cluster',
  ];
  const sized = ['GetView', 'GetStatus', 'Status', 'status', 'metrics', 'cluster'];
  expect(leaks).toEqual(
    expect.arrayContaining([
      ...named.map((one) => `${one}: name`),
      ...sized.map((one) => `${one}: size`),
      'ListEpochs: token',
    ]),
  );
  expect(await outcome((await clientOf(tokens.monitor)).namespace('own').get('k'))).toBe(
    'NOT_ALLOWED',
  );
});

async function clientOf(token: string, byServer = false): Promise<KvsClient> {
  const { leader, servers } = secure.cluster;
  const way = byServer ? { gateways: servers[0]!.listen } : { addresses: leader.listen };
  const client = await connect({
    ...way,
    tls: { directory: secure.certsDir },
    token,
    timeoutMs: WAIT_MS,
  });
  afterTest(() => client.close());
  return client;
}

test('a tenant sees its own namespaces and counts, and no totals', async () => {
  const { admin } = await clientOf(tokens.ann);
  expect((await admin.namespaces.list()).map(({ name }) => name)).toEqual(['default', 'own']);
  expect(await admin.status()).toMatchObject({
    namespaces: [{ name: 'own' }],
    servers: [{ records: 0, bytes: 0 }],
    problems: [],
    warnings: [],
    events: [],
  });
  expect(await (await clientOf(tokens.guest)).admin.status()).toMatchObject({
    records: 0,
    namespaces: [],
  });
  expect(await outcome(admin.shards.list())).toBe('NOT_ALLOWED');
});

test('the library gives an administrator the problems and the events as values', async () => {
  const { problems, warnings, events } = await secure.kvs.admin.status();
  const namespace = FOREIGN[0]!;
  expect(problems.filter(({ kind }) => kind === 'quota')).toEqual([
    {
      kind: 'quota',
      severity: 'warning',
      servers: [],
      namespace,
      user: null,
      figures: {
        bytes: expect.any(Number),
        maxBytes: QUOTA,
        isFull: expect.any(Number),
        isOrdered: expect.any(Number),
      },
      names: { namespace },
      remedies: [['kvs-client', 'namespace', 'set', namespace, '--max-size', '7MiB']],
      text: expect.stringContaining(namespace),
    },
  ]);
  expect(warnings).toEqual(problems.map(({ text }) => text));
  expect(events).toEqual([
    {
      kind: 'token-created',
      servers: [],
      namespace: null,
      user: 'canary-user',
      figures: {},
      names: { user: 'canary-user', token: expect.any(String) },
    },
  ]);
});

test('the namespace of another is refused like one that does not exist', async () => {
  const client = await clientOf(tokens.ann);
  const { listen } = secure.cluster.servers[0]!;
  const answersFor = async (namespace: string): Promise<string> => {
    const calls = Object.entries(REQUESTS).flatMap(([path, type]) => {
      const codec = (kv as unknown as Record<string, typeof kv.GetRequest>)[type];
      const request = codec?.create({ namespace, key: Buffer.from('k') });
      if (request?.namespace === undefined) return [];
      return rawCall(listen, tokens.ann, path, { message: codec!.encode(request).finish() });
    });
    const answers = await Promise.all([
      ...calls,
      client.namespace(namespace).get('k').catch(String),
      secure.visitor(tokens.ann).call('key', { namespace, key: 'k' }).catch(String),
    ]);
    return JSON.stringify(answers, null, 1).replaceAll(namespace, 'NAME');
  };
  const missing = await answersFor('missing');
  expect(missing).toContain('NOT_ALLOWED');
  for (const name of [...FOREIGN, 'canary-deleted']) expect(await answersFor(name)).toBe(missing);
});

test('a transaction without keys does not show the revision of another', async () => {
  const { namespaces } = await internals(secure.kvs).view();
  const { number } = Array.from(namespaces.values()).find(({ name }) => name === 'etcd')!;
  const message = exchangeOf({
    kind: kv.OperationKind.OPERATION_KIND_ORDERED_READ,
    key: Buffer.from(keyIn(number, ''), 'latin1'),
    ordered: { request: { $case: 'transact', value: {} } },
  });
  const { path } = kv.KeyValueServiceService.exchange;
  expect(
    (await rawCall(secure.cluster.servers[0]!.listen, tokens.ann, path, { message })).body,
  ).toContain('ann may not');
});

test('a binding without a grant does not show the revision of the namespace', async () => {
  const { users } = secure.kvs.admin;
  await users.grant('eve', { namespace: 'own', read: true });
  await users.bind('eve', 'canary-ordered');
  const token = await secure.newToken('eve');
  const { listen } = secure.cluster.servers[0]!;
  const path = '/etcdserverpb.Maintenance/Status';
  const statusOf = async () => (await rawCall(listen, token, path)).body;
  const before = await statusOf();
  await secure.kvs.namespace('canary-ordered').set('next', '');
  expect(await statusOf()).toBe(before);
});

test('connected clients follow grants and revocations, and receive no changes of others', async () => {
  const { namespaces, users } = secure.kvs.admin;
  const clients = [await clientOf(tokens.ann), await clientOf(tokens.ann, true)];
  let hasBegun = false;
  const updates = rawCall(
    secure.cluster.leader.listen,
    tokens.ann,
    '/kvs.v1.LeaderService/WatchView',
    {
      isEnough: (body) => {
        hasBegun = true;
        return body.includes('granted-later');
      },
    },
  );
  await waitFor('the first view', WAIT_MS, () => hasBegun);
  await namespaces.create('canary-new');
  await secure.newToken('canary-user');
  const permission = { namespace: 'granted-later', write: true };
  await namespaces.create(permission.namespace);
  const handles = clients.map((client) => client.namespace(permission.namespace));
  const become = async (code: string): Promise<void> => {
    for (const one of handles)
      await waitFor(code, WAIT_MS, async () => (await outcome(one.set('k', 'v'))) === code);
  };
  const lists = (count: number) =>
    waitFor(
      `${count} namespaces`,
      WAIT_MS,
      async () => (await clients[0]!.admin.namespaces.list()).length === count,
    );
  await become('NOT_ALLOWED');
  await users.grant('ann', permission);
  await become('OK');
  expect((await updates).body).toContain('granted-later');
  expect((await updates).body).not.toContain('canary');
  await users.revoke('ann', permission);
  await become('NOT_ALLOWED');
  await lists(2);
  await users.grant('ann', { admin: true });
  await become('OK');
  await lists((await namespaces.list()).length);
  await users.revoke('ann', { admin: true });
  await lists(2);
});
