// Clients that reach a real cluster at one forwarded address, or not at all.
import { once } from 'node:events';
import { createServer, type ServerHttp2Stream } from 'node:http2';
import { type AddressInfo, connect as connectTcp } from 'node:net';
import { join } from 'node:path';

import { afterEach, describe, expect, jest, test } from '@jest/globals';

import { connect, type ConnectOptions, type KvsClient } from '../../src/client/index.js';
import { Links } from '../../src/client/links.js';
import { ServerRoutes } from '../../src/client/server-routes.js';
import { ViewSource } from '../../src/client/view-source.js';
import { Operation } from '../../src/core/common/operation.js';
import { OperationKind } from '../../src/core/common/operation-kinds.js';
import { waitFor } from '../../src/embedded/daemon.js';
import { Relay } from '../../src/tools/harness/relay.js';
import { Listener } from '../../src/transport/listener.js';
import { KEY_VALUE_METHODS } from '../../src/transport/methods.js';
import { PLAIN, TlsCredentials } from '../../src/transport/security/credentials.js';
import { afterTest, temporaryDirectory } from '../e2e/support.js';
import { runClient } from '../support/command-line.js';
import { type SharedCluster, sharedCluster, unique } from '../support/shared-cluster.js';

/** Longer than a test may take. */
const PATIENT = { timeoutMs: 60_000 };

afterEach(() => void jest.restoreAllMocks());

async function relayTo(target: Parameters<typeof Relay.to>[0]): Promise<Relay> {
  const relay = await Relay.to(target);
  afterTest(() => relay.close());
  return relay;
}

/** Bytes of request bodies that other programs have received. */
let leakedBytes = 0;

/** What an advertised address may lead to from the client's machine. Each returns its port. */
const STRANGERS = {
  refuse: async () => 1,
  'are silent': async () => (await relayTo(() => 'stall')).port,
  'lead to another cluster': async () => {
    const listener = new Listener([], { cluster: () => ({ id: 'another', obstacle: '' }) });
    const reached = (): void => void (leakedBytes += 1);
    const names = Object.keys(KEY_VALUE_METHODS);
    listener.addService(KEY_VALUE_METHODS, Object.fromEntries(names.map((one) => [one, reached])));
    afterTest(() => listener.cut());
    return Number((await listener.listen('127.0.0.1:0')).split(':')[1]);
  },
  'lead to another program': async () => {
    const server = createServer().on('stream', (stream, { ':path': path }) => {
      (stream as ServerHttp2Stream)
        .on('error', () => undefined)
        .respond({ ':status': 200, 'content-type': 'application/grpc' });
      if (path!.endsWith('/Exchange')) stream.on('data', ({ length }) => (leakedBytes += length));
    });
    afterTest(() => void server.close());
    await once(server.listen(0, '127.0.0.1'), 'listening');
    return (server.address() as AddressInfo).port;
  },
} as const;

/** Sends this process's connections to the cluster's own addresses to `port`, while it is not 0. */
function hide({ leader, servers }: SharedCluster, port: number): { port: number } {
  const hidden = new Set([leader, ...servers].map(({ listen }) => Number(listen.split(':')[1])));
  const state = { port };
  const to = (wanted: number): number => (hidden.has(wanted) && state.port) || wanted;
  const [plain, tls] = [PLAIN, TlsCredentials.prototype].map((one) => Reflect.get(one, 'connect'));
  jest.spyOn(PLAIN, 'connect').mockImplementation((host, wanted) => plain!(host, to(wanted)));
  jest.spyOn(TlsCredentials.prototype, 'connect').mockImplementation(function (
    this: TlsCredentials,
    host,
    wanted,
    name,
  ) {
    return tls!.call(this, host, to(wanted), name);
  });
  return state;
}

const ENTRIES = {
  'the view leader': ({ leader }: SharedCluster) => relayTo(leader.listen),
  'a server': ({ servers }: SharedCluster) => relayTo(servers[0]!.listen),
  'a load balancer': ({ servers }: SharedCluster) =>
    relayTo((count) => servers[count % servers.length]!.listen),
} as const;

async function opened(url: string, options: ConnectOptions = {}): Promise<KvsClient> {
  const kvs = await connect(url, { timeoutMs: 20_000, ...options });
  afterTest(() => kvs.close({ timeoutMs: 0 }));
  return kvs;
}

/** Uses keys of all servers, a watch, a scan and a lock. */
async function useAll(kvs: KvsClient): Promise<void> {
  const keys = kvs.text(`${unique('far')}/`);
  const watch = await keys.watch();
  const names = Array.from({ length: 12 }, (_, at) => `key-${at}`).toSorted();
  await Promise.all(names.map((name) => keys.set(name, name)));
  const seen = new Set<string>();
  for await (const { changes } of watch) {
    for (const { key } of changes) seen.add(key);
    if (seen.size === names.length) break;
  }
  const found = [];
  for await (const { value } of keys.scan()) found.push(value);
  expect(found.toSorted()).toEqual(names);
  expect(await keys.withLock('lock', async () => 'held')).toBe('held');
}

describe.each(Object.entries(ENTRIES))('through the forwarded port of %s', (_, entryOf) => {
  test.each(Object.entries(STRANGERS))('calls work if other addresses %s', async (__, portOf) => {
    const cluster = await sharedCluster();
    const entry = await entryOf(cluster);
    hide(cluster, await portOf());
    const kvs = await opened(`kvs://${entry.address}`);
    await useAll(kvs);
    expect((await kvs.admin.status()).servers).toHaveLength(3);
    entry.cut();
    await useAll(kvs);
    expect(leakedBytes).toBe(0);
  });

  test('the command line works', async () => {
    const cluster = await sharedCluster();
    const far = { leaderAddress: (await entryOf(cluster)).address, certsDir: undefined };
    hide(cluster, await STRANGERS['lead to another cluster']());
    const name = unique('far');
    for (const command of [
      ['namespace', 'create', name],
      ['--namespace', name, 'set', 'key', 'value'],
      ['--namespace', name, 'get', 'key'],
      ['status'],
      ['backup', join(temporaryDirectory(), 'backup')],
    ]) {
      const { code, stderr } = await runClient(far, command);
      expect([command, code === 0 ? '' : stderr]).toEqual([command, '']);
    }
    expect(leakedBytes).toBe(0);
  });

  test('a token has the permissions of its user, until it is revoked', async () => {
    const cluster = await sharedCluster('tls');
    const [directory, user] = [cluster.certsDir!, unique('far')];
    const entry = await entryOf(cluster);
    hide(cluster, await STRANGERS.refuse());
    const root = await opened(`kvss://${entry.address}`, { tls: { directory, user: 'root' } });
    await root.admin.users.grant(user, { prefix: user, read: true, write: true });
    const token = await root.admin.tokens.create(user);
    const kvs = await opened(`kvss://${entry.address}`, { tls: { directory }, token });
    await kvs.set(user, 'own');
    await expect(kvs.set('other', '')).rejects.toMatchObject({ code: 'NOT_ALLOWED' });
    await root.admin.tokens.revoke(user);
    await waitFor('the refusal', 20_000, () =>
      kvs.get(user).then(
        () => false,
        ({ code }) => code === 'NOT_ALLOWED',
      ),
    );
  });
});

test('a client uses the servers directly as soon as it reaches them', async () => {
  const cluster = await sharedCluster();
  const entry = await ENTRIES['the view leader'](cluster);
  const hidden = hide(cluster, await STRANGERS.refuse());
  const kvs = await opened(`kvs://${entry.address}`);
  const key = unique('near');
  let isRelayed = false;
  entry.fault = (_, bytes) => ((isRelayed ||= bytes.includes(key)), null);
  const isDirect = async (): Promise<boolean> => {
    isRelayed = false;
    await kvs.get(key);
    return !isRelayed;
  };
  expect(await isDirect()).toBe(false);
  hidden.port = 0;
  await waitFor('a direct call', 20_000, isDirect);
});

test('advertised names whose lookups hang take one thread of the resolver', async () => {
  const { address } = await ENTRIES['a server'](await sharedCluster());
  const views = new ViewSource(address, '', 20_000);
  afterTest(() => views.close());
  const real = await views.current();
  const members = new Map(
    Array.from(real.members, ([at, one]) => [at, { ...one, address: `kvs-${at}.test:7411` }]),
  );
  let lookups = 0;
  const lookup = (): void => void (lookups += 1);
  const links = new Links({
    ...PLAIN,
    name: unique('names'),
    connect: (host, port) => connectTcp({ host, port, lookup }),
  });
  afterTest(() => links.close());
  const routes = new ServerRoutes(links, { view: { ...real, members }, entries: [address] }, []);
  const send = (wanted: string): Promise<boolean> =>
    new Promise((resolve) => {
      const to = routes['wayTo'](wanted, '');
      const operation = Operation.of({ kind: OperationKind.Get, key: 'k', timeoutMs: 5000 });
      links.to(to, real.clusterId).submit({
        operation,
        bucketEpoch: 0,
        timeoutMs: 5000,
        onResult: () => resolve(true),
        onBroken: () => resolve(false),
      });
    });
  await waitFor('answers', 20_000, async () => {
    const sent = Array.from(members.values(), (one) => send(one.address));
    return (await Promise.all(sent)).every(Boolean);
  });
  await waitFor('a search', 20_000, () => routes.isAnswered(() => true));
  expect(lookups).toBe(1);
});

test('the view leader passes on more than it buffers, in both directions', async () => {
  const cluster = await sharedCluster();
  const entry = await ENTRIES['the view leader'](cluster);
  hide(cluster, await STRANGERS.refuse());
  const kvs = await opened(`kvs://${entry.address}`);
  const [key, value] = [unique('large'), Buffer.alloc(2 ** 20, 7)];
  await Promise.all(Array.from({ length: 8 }, () => kvs.set(key, value)));
  entry.bytesPerSecond.down = 32 * 2 ** 20;
  const read = await Promise.all(Array.from({ length: 24 }, () => kvs.get(key)));
  expect(read.every((one) => one!.value.equals(value))).toBe(true);
  await kvs.delete(key);
});

describe('with failFast', () => {
  const NOT_DONE = { code: 'UNAVAILABLE', outcome: 'not-done' };
  const next = (kvs: KvsClient, event: 'connect' | 'disconnect'): Promise<unknown> =>
    new Promise((resolve) => kvs.on(event, () => resolve(null)));

  async function start(entryOf: (cluster: SharedCluster) => Promise<Relay>) {
    const cluster = await sharedCluster();
    hide(cluster, await STRANGERS.refuse());
    const entry = await entryOf(cluster);
    return { entry, url: `kvs://${entry.address}?failFast=true`, key: unique('fast') };
  }

  test('calls fail while no server answers, and work again afterwards, as does a watch', async () => {
    const { entry, url, key } = await start(ENTRIES['the view leader']);
    const kvs = await opened(url);
    const watch = await kvs.text(key).watch();
    entry.close();
    await expect(kvs.get(key, PATIENT)).rejects.toMatchObject(NOT_DONE);
    await expect(kvs.set(key, 'lost', PATIENT)).rejects.toMatchObject(NOT_DONE);
    await expect(kvs.update(key, () => 'lost', PATIENT)).rejects.toMatchObject(NOT_DONE);
    await expect(kvs.lock(key, PATIENT)).rejects.toMatchObject(NOT_DONE);
    await Promise.all([next(kvs, 'connect'), entry.listen()]);
    await kvs.set(key, 'kept');
    const { value } = await watch[Symbol.asyncIterator]().next();
    expect(value).toMatchObject({ changes: [{ value: 'kept' }] });
  });

  test('a write that was sent has an unknown outcome, and the read behind it none', async () => {
    const { entry, url, key } = await start(ENTRIES['a server']);
    const kvs = await opened(url);
    await kvs.get(key);
    entry.fault = () => 'stall';
    const ended = await Promise.allSettled([kvs.set(key, '', PATIENT), kvs.get(key, PATIENT)]);
    expect(ended).toMatchObject([{ reason: { outcome: 'unknown' } }, { reason: NOT_DONE }]);
  });

  test('no call fails when a load balancer loses one server', async () => {
    const { entry, url, key } = await start(({ servers }) =>
      relayTo((count) => (count % 3 === 2 ? 'cut' : servers[count % 3]!.listen)),
    );
    const kvs = await opened(url);
    for (let count = 1; count <= 4; count += 1) {
      expect((await kvs.add(key, 1)).value).toBe(count);
      entry.cut();
    }
  });

  test('a lazy client fails its calls until it has connected', async () => {
    const { entry, url, key } = await start(ENTRIES['a server']);
    entry.close();
    const kvs = await opened(url, { lazy: true });
    for (const _ of [1, 2]) await expect(kvs.set(key, '', PATIENT)).rejects.toMatchObject(NOT_DONE);
    await Promise.all([next(kvs, 'connect'), entry.listen()]);
    expect(await kvs.get(key)).toBeNull();
  });
});
