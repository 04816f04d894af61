// Ordered namespaces on real servers: transactions, watches, leases, locks, history, permissions.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, openSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

import { expect, jest, test } from '@jest/globals';

import { createCa, createClient, createNode } from '../../src/cli/files/certs-directory.js';
import {
  type Condition,
  connect,
  type KvsClient,
  type KvsError,
  type Lock,
  type OrderedNamespace,
  type Namespace,
} from '../../src/client/index.js';
import {
  type DetailedEntry,
  type DetailedNamespace,
  internals,
} from '../../src/client/internal.js';
import { type Daemon, LocalCluster, waitFor } from '../../src/tools/harness/local-cluster.js';
import { afterTest, clientOf, PATIENT, startCluster, temporaryDirectory } from './support.js';
import { longTest } from '../support/suite.js';

jest.setTimeout(180_000);

const CLIENT = fileURLToPath(new URL('../../bin/kvs-client.js', import.meta.url));
const HISTORY = { ms: 3_600_000, bytes: 2 ** 30 };

async function start(): Promise<{
  readonly cluster: LocalCluster;
  readonly kvs: KvsClient;
  readonly config: OrderedNamespace;
}> {
  const cluster = await startCluster(3);
  const kvs = await clientOf(cluster);
  await kvs.admin.namespaces.create('config', { kind: 'ordered', history: HISTORY });
  return { cluster, kvs, config: kvs.namespace('config', { kind: 'ordered' }) };
}

/** Returns the primary of the namespace. */
async function primaryOf(cluster: LocalCluster, kvs: KvsClient): Promise<Daemon> {
  const { primary } = await kvs.admin.locate('any', { namespace: 'config' });
  return cluster.servers.find((server) => server.ports?.listen === primary)!;
}

function detailed(space: Namespace): DetailedNamespace {
  return internals(space).detailed;
}

async function codeOf(operation: Promise<unknown>): Promise<string> {
  try {
    await operation;
    return 'OK';
  } catch (error) {
    return (error as KvsError).code;
  }
}

async function keysOf(found: AsyncIterable<{ readonly key: string | Buffer }>): Promise<string[]> {
  const keys: string[] = [];
  for await (const { key } of found) keys.push(key.toString());
  return keys;
}

test('transactions are numbered, conditional, as large as allowed, and stay in the history', async () => {
  const { config } = await start();
  expect(await config.revision()).toBe(1);
  const future = await config.watch({ key: 'a' }, { after: 2 });
  expect(await config.set('a', '1')).toMatchObject({ version: 2 });
  const both = await config.transact({
    if: [
      { key: 'a', version: 2 },
      { key: 'b', exists: false },
    ],
    do: [{ set: 'b', value: '2' }, { delete: 'a' }, { get: 'b' }],
  });
  expect(both).toMatchObject({ succeeded: true, version: 3 });
  expect(both.results[2]?.[0]?.value.toString()).toBe('2');
  expect((await future.next()).value?.changes).toMatchObject([{ deleted: true, version: 3 }]);
  await future.return?.();
  const conditions: [Condition, boolean][] = [
    [{ prefix: '', exists: true }, true],
    [{ prefix: 'a', exists: true }, false],
    [{ start: 'a', end: 'b', exists: false }, true],
    [{ prefix: '', version: { greater: 2, less: 4 } }, true],
    [{ prefix: '', version: { greater: 2, less: 3 } }, false],
    [{ key: 'b', value: { greater: '10' }, lease: 0 }, true],
    [{ key: 'b', lease: { not: 0 } }, false],
  ];
  for (const [condition, holds] of conditions) {
    const { succeeded } = await config.transact({ if: [condition], do: [] });
    expect([condition, succeeded]).toEqual([condition, holds]);
  }
  const unmet = { if: [{ key: 'a', exists: true }], do: [{ delete: 'b' }], else: [{ get: 'b' }] };
  expect(await config.transact(unmet)).toMatchObject({ succeeded: false, version: 3 });
  expect(await keysOf(config.scan({}, { at: 2 }))).toEqual(['a']);
  expect(await keysOf(config.scan())).toEqual(['b']);

  // The rows of these are longer, and more, than the keys of other namespaces.
  const many = Array.from({ length: 256 }, (_, at) => ({ set: `many/${at}`, value: 'v' }));
  await config.transact({ do: many });
  await config.set(Buffer.alloc(4096), 'v');
  await config.set('big', Buffer.alloc(2 ** 20));
  expect(await config.count({ prefix: 'many/' })).toBe(256);
  const { results } = await config.transact({
    do: [
      { read: {}, sortBy: 'created', reverse: true, limit: 1 },
      { deleteAll: { prefix: 'many/' }, previous: false },
    ],
  });
  expect(results.map((entries) => entries.map(({ key }) => String(key)))).toEqual([['big'], []]);
  expect(await config.count()).toBe(3);

  // The removal of all these versions does not hold up the log.
  const { version: revision } = await config.set('c', '3');
  await config.compact(revision);
  await config.compact(revision);
  expect(await codeOf(config.compact(revision + 1))).toBe('FUTURE_REVISION');
  const compacted = { code: 'COMPACTED', oldestRevision: revision };
  await expect(config.get('a', { at: 1 })).rejects.toMatchObject(compacted);
  await expect((await config.watch({}, { after: 1 })).next()).rejects.toMatchObject(compacted);
  expect((await config.get('c', { at: revision }))?.value.toString()).toBe('3');
  await new Promise((resolve) => setTimeout(resolve, 3000));
  const oldest = await config.watch({}, { after: revision - 1 });
  expect((await oldest.next()).value?.changes).toMatchObject([{ version: revision }]);
  await oldest.return?.();
  expect(await config.set('c', '4')).toMatchObject({ version: revision + 1 });
});

longTest('a watch delivers every change once while its primary is killed', async () => {
  const { cluster, kvs, config } = await start();
  const seen: number[] = [];
  const stop = new AbortController();
  const watching = (async () => {
    for await (const { revision, changes } of await detailed(config).watch(
      {},
      { after: 0, signal: stop.signal },
    )) {
      expect(changes).toMatchObject([{ key: Buffer.from('n'), version: revision }]);
      seen.push(revision);
    }
  })();
  let last = 0;
  for (let at = 1; at <= 300; at += 1) {
    if (at === 100) await (await primaryOf(cluster, kvs)).kill();
    last = (await config.set('n', String(at))).version;
  }
  expect(last).toBe(301);
  await waitFor('the last change', 20_000, () => seen.length >= 300);
  stop.abort();
  await watching;
  expect(seen).toEqual(Array.from({ length: 300 }, (_, at) => at + 2));
});

test('a lock fences all hashed keys and its own ordered namespace', async () => {
  const { kvs, config } = await start();
  await kvs.admin.namespaces.create('reports');
  const spaces = [kvs, kvs.namespace('reports'), kvs.namespace('config')];
  const lock = await config.lock('nightly');
  for (const keys of spaces) {
    expect(await detailed(keys).set('last', '1', { under: lock })).toMatchObject({ previous: 0 });
    const written = await keys.set('last', '2', { under: lock });
    const { value, version } = (await keys.get('last'))!;
    expect([value.toString(), written.version]).toEqual(['2', version]);
    const old = { ifVersion: version - 1, under: lock };
    expect(await codeOf(keys.set('last', '3', old))).toBe('CONDITION_NOT_MET');
    const writes = [
      { key: 'a', value: '1' },
      { key: 'b', value: '1' },
    ];
    const committed = await keys.setr(writes, { under: lock });
    expect(await keys.get('b')).toMatchObject({ version: committed.version });
    expect(await codeOf(keys.setr([...writes, { key: 'a', delete: true }]))).toBe('INVALID');
    // As many keys as without a lock.
    const many = Array.from({ length: 256 }, (_, at) => ({ key: `many/${at}`, value: '1' }));
    await keys.setr(many, { under: lock });
    const deleted = await keys.delete('last', { under: lock });
    expect(deleted).toMatchObject({ deleted: true });
    expect(deleted.version).toBeGreaterThan(version);
    expect(await keys.delete('last', { under: lock })).toMatchObject({ deleted: false });
  }
  for (const keys of spaces) {
    expect(await keys.add('sum', 2, { under: lock })).toMatchObject({ value: 2 });
    expect(await keys.add('sum', 3, { under: lock })).toMatchObject({ value: 5 });
    expect(await codeOf(keys.add('many/0', 2 ** 53 - 1, { under: lock }))).toBe('CANNOT_ADD');
  }
  // A value keeps its end when something is added, also under a lock.
  const [, reports, ordered] = spaces as [Namespace, Namespace, Namespace];
  await reports.set('brief', '1', { ttlMs: 600_000, under: lock });
  await reports.add('brief', 1, { ttlIfNewMs: 1_200_000, under: lock });
  await reports.add('long', 1, { ttlIfNewMs: 1_200_000, under: lock });
  await reports.setr([{ key: 'part', value: '1', ttlMs: 600_000 }]);
  const ends = await Promise.all(['brief', 'part', 'long', 'sum'].map((key) => reports.ttl(key)));
  const minutes = ends.map((ms) => Math.ceil((ms ?? 0) / 60_000));
  expect(minutes).toEqual([10, 10, 20, 0]);
  await ordered.set('brief', '2', { ttlMs: 600_000, under: lock });
  expect(await ordered.ttl('brief')).toBeGreaterThan(0);
  const { version: revision } = await config.set('b', '2', { under: lock });
  expect(await detailed(config).get('b')).toMatchObject({ version: revision, writes: 2 });
  expect(await detailed(config).delete('b', { under: lock })).toMatchObject({
    version: revision + 1,
    previous: revision,
  });
  const lease = await config.lease(60_000);
  const leased = { under: lock, lease: lease.id };
  await config.set('b', '3', leased);
  expect(await detailed(config).get('b')).toMatchObject({ lease: lease.id });
  await lease.revoke();
  expect(await config.get('b')).toBeNull();
  expect(await codeOf(config.set('b', '4', leased))).toBe('LEASE_ENDED');
  expect(await config.inspectLease(lease.id)).toBeNull();
  for (const [key, options] of Object.entries({ free: {}, locked: { under: lock } })) {
    const add = () => config.add(key, -1, { ...options, ttlIfNewMs: 60_000 });
    const sums = await Promise.all([add(), add(), add()]);
    expect(new Set(sums.map(({ value }) => value))).toEqual(new Set([-1, -2, -3]));
    const { lease: id } = (await detailed(config).get(key))!;
    expect(await config.inspectLease(id)).toMatchObject({ id, ttlMs: 60_000, keys: 1 });
  }
  expect(await codeOf(config.add('a', 2 ** 53 - 1))).toBe('CANNOT_ADD');
  const either = { if: [{ key: 'a', exists: false }], do: [], else: [{ delete: 'free' }] };
  expect(await config.transact(either, { under: lock })).toMatchObject({ succeeded: false });
  // A lock of the namespace `locks` fences hashed keys, and no other ordered namespace.
  const foreign = { under: await kvs.lock('nightly') };
  await reports.set('other', '1', foreign);
  const before = await config.revision();
  const refusals = await Promise.all([
    codeOf(config.set('a', '2', foreign)),
    codeOf(ordered.set('a', '2', foreign)),
    codeOf(ordered.delete('a', foreign)),
    codeOf(ordered.add('a', 1, foreign)),
    codeOf(ordered.setr([{ key: 'a', delete: true }], foreign)),
  ]);
  expect(new Set(refusals)).toEqual(new Set(['WRONG_NAMESPACE']));
  expect(await config.revision()).toBe(before);
  await lock.release();
  expect(await codeOf(config.transact(either, { under: lock }))).toBe('LOCK_LOST');
  expect(await codeOf(config.set('b', 'late', { under: lock }))).toBe('LOCK_LOST');
  expect(await config.get('b')).toBeNull();
  for (const keys of spaces) {
    expect(await codeOf(keys.set('last', 'late', { under: lock }))).toBe('LOCK_LOST');
    expect(await codeOf(keys.add('sum', 1, { under: lock }))).toBe('LOCK_LOST');
    expect(await codeOf(keys.delete('a', { under: lock }))).toBe('LOCK_LOST');
    expect(await codeOf(keys.setr([{ key: 'a', delete: true }], { under: lock }))).toBe(
      'LOCK_LOST',
    );
    expect(await keys.get('last')).toBeNull();
    expect((await keys.get('a'))?.value.toString()).toBe('1');
  }
});

test('a lock passes on when its holder is killed, in the order of arrival', async () => {
  const { cluster, config } = await start();
  const env = { ...process.env, KVS_LEADER: cluster.leaderAddress, KVS_NAMESPACE: 'config' };
  const argv = [CLIENT, 'lock', 'job', '--ttl', '2s', '--', 'sleep', '3'];
  const holder = spawn(process.execPath, argv, { env, stdio: 'ignore' });
  const queue = { prefix: 'lock/job/' };
  await waitFor('the first holder', 20_000, async () => (await config.count(queue)) === 1);
  const order: string[] = [];
  const arrived = (name: string) => (lock: Lock) => {
    order.push(name);
    return lock;
  };
  const second = config.lock('job').then(arrived('second'));
  await waitFor('the second in the queue', 20_000, async () => (await config.count(queue)) === 2);
  const third = config.lock('job').then(arrived('third'));
  await waitFor('the third in the queue', 20_000, async () => (await config.count(queue)) === 3);
  expect(await codeOf(config.lock('job', { waitMs: 0 }))).toBe('LOCK_TIMEOUT');
  // A lock whose name begins with this one is another one.
  await (await config.lock('job/part', { waitMs: 0 })).release();

  holder.kill('SIGKILL');
  await once(holder, 'exit');
  const lock = await second;
  expect(order).toEqual(['second']);
  await config.set('report', '1', { under: lock });
  await lock.release();
  const next = await third;
  expect(next.token).toBeGreaterThan(lock.token);
  expect(await codeOf(config.set('report', '2', { under: lock }))).toBe('LOCK_LOST');
  await next.release();
  expect((await config.get('report'))?.value.toString()).toBe('1');
});

longTest('a process that is ended while it waits for a lock leaves the queue', async () => {
  const { cluster, config } = await start();
  const lock = await config.lock('job');
  const env = { ...process.env, KVS_LEADER: cluster.leaderAddress, KVS_NAMESPACE: 'config' };
  const argv = [CLIENT, 'lock', 'job', '--ttl', '1h', '--', 'true'];
  const waiting = spawn(process.execPath, argv, { env, stdio: 'ignore' });
  const queue = { prefix: 'lock/job/' };
  await waitFor('the second in the queue', 20_000, async () => (await config.count(queue)) === 2);
  waiting.kill('SIGTERM');
  const [, signal] = (await once(waiting, 'exit')) as [number | null, string | null];
  expect(signal).toBe('SIGTERM');
  expect(await config.count(queue)).toBe(1);
  await lock.release();
});

longTest(
  'a signal ends `watch --exec` and the shell only after their command, and frees the lock',
  async () => {
    const { cluster, config } = await start();
    await config.set('k', 'v');
    const env = { ...process.env, KVS_LEADER: cluster.leaderAddress, KVS_NAMESPACE: 'config' };
    const script =
      'trap "sleep 0.2; echo stopped; exit" TERM INT; echo running; while :; do sleep 0.1; done';
    const watch = ['watch', '--key', 'k', '--snapshot', '--exec', script];
    const lines = `lock job --ttl 1h -- sh -c '${script}'\nset next line\n`;
    for (const [argv, name, end] of [
      [watch, 'SIGTERM', [null, 'SIGTERM']],
      [watch, 'SIGINT', [130, null]],
      [['shell'], 'SIGTERM', [null, 'SIGTERM']],
    ] as const) {
      const file = join(temporaryDirectory(), 'output');
      const output = openSync(file, 'w');
      const child = spawn(process.execPath, [CLIENT, ...argv], {
        env,
        stdio: ['pipe', output, 'ignore'],
      });
      closeSync(output);
      afterTest(() => void child.kill());
      child.stdin?.end(lines);
      await waitFor('the command', 20_000, () => readFileSync(file, 'utf8').includes('running'));
      child.kill(name);
      expect(await once(child, 'exit')).toEqual(end);
      expect(readFileSync(file, 'utf8')).toContain('stopped');
    }
    expect(await keysOf(config.scan())).toEqual(['k']);
  },
);

longTest('what ordered and other strong namespaces export can be imported again', async () => {
  const { cluster, kvs } = await start();
  await kvs.admin.namespaces.create('carts');
  for (const name of ['config', 'carts']) {
    const inSpace = (args: string[], input?: Buffer) =>
      cluster.client(['--namespace', name, ...args], input);
    expect(await inSpace(['set', 'k', 'v'])).toMatchObject({ code: 0 });
    const { stdout } = await inSpace(['-o', 'json', 'export']);
    expect(await inSpace(['del', 'k'])).toMatchObject({ code: 0 });
    expect(await inSpace(['import', '-'], stdout)).toMatchObject({ code: 0 });
    expect((await inSpace(['get', 'k'])).stdout.toString()).toBe('v');
  }
});

longTest('locks need no namespace: the first one creates it', async () => {
  const { cluster, kvs, config } = await start();
  const lock = await kvs.lock('job', { waitMs: 0 });
  expect(await kvs.namespace('locks').count({ prefix: 'lock/job/' })).toBe(1);
  expect(await codeOf(kvs.lock('job', { waitMs: 0 }))).toBe('LOCK_TIMEOUT');
  const carts = await kvs.admin.namespaces.create('carts').then(() => kvs.namespace('carts'));
  expect(await codeOf(carts.lock('job', { waitMs: 0 }))).toBe('LOCK_TIMEOUT');
  // An ordered namespace has locks of its own.
  const own = await kvs.namespace('config').lock('job', { waitMs: 0 });
  expect(await config.count({ prefix: 'lock/job/' })).toBe(1);
  expect(await codeOf(config.set('k', 'v', { under: own }))).toBe('OK');

  const locked = await cluster.client(['lock', 'other', '--', 'true']);
  expect(locked).toMatchObject({ code: 0, stderr: '' });
  const listed = await cluster.client(['lock', 'list', '-o', 'json']);
  expect(JSON.parse(listed.stdout.toString())).toMatchObject({ name: 'job', waiting: 0 });
  await lock.release();
  const options = { waitMs: 0, holders: 2 };
  const places = [await kvs.lock('pool', options), await kvs.lock('pool', options)];
  expect(await codeOf(kvs.lock('pool', options))).toBe('LOCK_TIMEOUT');
  for (const place of [own, ...places]) await place.release();
});

longTest('holders and waiters notice when their keys are taken from them', async () => {
  const { kvs, config } = await start();
  const queue = { prefix: 'lock/job/' };
  // Renewals are too rare to reveal anything.
  const options = { ttlMs: 3_600_000 };
  const ways: ((own: DetailedEntry) => Promise<unknown>)[] = [
    ({ key }) => config.delete(key),
    ({ key }) => config.set(key, 'without a lease'),
    async ({ lease }) => (await config.resumeLease(lease)).revoke(),
    () => config.transact({ do: [{ deleteAll: queue }] }),
  ];
  let holder = await config.lock('job', options);
  for (const breakLock of ways) {
    const next = config.lock('job', options);
    await waitFor('the waiter', 20_000, async () => (await config.count(queue)) === 2);
    const lost = once(holder.signal, 'abort');
    await breakLock(
      (await detailed(config).scan(queue).toArray()).find(
        ({ created }) => created === holder.token,
      )!,
    );
    await lost;
    expect(holder).toMatchObject({ held: false, signal: { reason: { code: 'LOCK_LOST' } } });
    await holder.release();
    holder = await next;
    expect(await codeOf(config.set('k', 'v', { under: holder }))).toBe('OK');
  }
  const refused = codeOf(config.lock('job', options));
  await waitFor('the waiter', 20_000, async () => (await config.count(queue)) === 2);
  const lost = once(holder.signal, 'abort');
  await kvs.admin.namespaces.delete('config');
  await lost;
  expect(await refused).not.toBe('OK');
});

test('the keys of a lease disappear together when it is not renewed', async () => {
  const { cluster, config } = await start();
  const client = async (...args: string[]): Promise<string> => {
    const ran = await cluster.client(['--namespace', 'config', ...args]);
    expect(ran).toMatchObject({ code: 0, stderr: '' });
    return ran.stdout.toString().trim();
  };
  const startMs = performance.now();
  const id = await client('lease', 'grant', '3s');
  const ids = { lease: Number(id) };
  await config.transact({ do: ['a', 'b'].map((set) => ({ set, value: '', ...ids })) });
  const kept = await config.lease(1000);
  await config.set('kept', '', { lease: kept.id });
  const listed = await client('lease', 'list', '-o', 'json');
  const [first, second] = listed.split('\n').map((line) => JSON.parse(line) as { id: string });
  expect([first, second].find((one) => one?.id === id)).toMatchObject({ ttl_ms: 3000, keys: 2 });
  const { value: change } = await (
    await detailed(config).watch({ end: 'k' }, { after: 3, previous: true })
  ).next();
  expect(change?.changes[0]?.previous).toMatchObject({ lease: Number(id) });
  expect(performance.now() - startMs).toBeGreaterThan(3000);
  expect(change?.changes.map(({ key }: { key: Buffer }) => key.toString())).toEqual(['a', 'b']);
  expect(await codeOf(config.resumeLease(Number(id)))).toBe('LEASE_ENDED');
  expect(await keysOf(config.scan())).toEqual(['kept']);
  await kept.revoke();
  expect(await config.count()).toBe(0);
});

longTest('a reader may read and watch its keys, and a writer may write them', async () => {
  const certsDir = join(temporaryDirectory(), 'certs');
  await createCa(certsDir);
  await createNode(['127.0.0.1'], certsDir);
  for (const user of ['root', 'reader', 'writer']) await createClient(user, certsDir);
  const cluster = new LocalCluster({
    directory: temporaryDirectory(),
    certsDir,
    leaderOptions: PATIENT,
  });
  afterTest(() => cluster.killAll());
  await cluster.start(3);
  const as = async (user: string): Promise<KvsClient> => {
    const client = await connect({
      addresses: cluster.leaderAddress,
      tls: { directory: certsDir, user },
    });
    afterTest(() => client.close());
    return client;
  };
  const root = await as('root');
  await root.admin.namespaces.create('config', { kind: 'ordered', history: HISTORY });
  // A client without the permission to create the namespace of locks learns who creates it.
  await expect((await as('reader')).lock('job')).rejects.toMatchObject({
    code: 'NOT_ALLOWED',
    hint: expect.stringContaining('kvs-client namespace create locks --kind ordered'),
  });
  const scope = { namespace: 'config', prefix: 'web/' };
  await root.admin.users.grant('reader', { ...scope, read: true });
  await root.admin.users.grant('writer', { ...scope, write: true });
  const [all, reader, writer] = await Promise.all(
    ['root', 'reader', 'writer'].map(async (user) =>
      (await as(user)).namespace('config', { kind: 'ordered' }),
    ),
  );
  if (all === undefined || reader === undefined || writer === undefined) throw new Error('none');
  await waitFor('the permissions', 20_000, async () => {
    return (await codeOf(writer.set('web/port', '80'))) === 'OK';
  });
  await all.set('db/password', 'secret');

  expect(await keysOf(reader.scan({ prefix: 'web/' }))).toEqual(['web/port']);
  const change = (await reader.watch({ prefix: 'web/' }, { snapshot: true })).next();
  expect((await change).value?.changes).toHaveLength(1);
  const lease = await writer.lease(10_000);
  expect(await writer.inspectLease(lease.id)).toMatchObject({ ttlMs: 10_000 });
  const under = await all.lock('job');
  const refused: Record<string, () => Promise<unknown>> = {
    'read another key': () => reader.get('db/password'),
    'read everything': () => reader.scan().next(),
    'watch everything': () => reader.watch(),
    'watch everything from a revision': async () => (await reader.watch({}, { after: 0 })).next(),
    'compare another key': () =>
      reader.transact({
        if: [{ key: 'db/password', value: 'secret' }],
        do: [{ get: 'web/port' }],
      }),
    write: () => reader.set('web/port', '81'),
    'write in a branch that is not taken': () =>
      reader.transact({
        do: [{ get: 'web/port' }],
        else: [{ delete: 'web/port' }],
      }),
    'list leases': () => reader.leases().next(),
    'list leases as the writer of a part': () => writer.leases().next(),
    'add as a reader': () => reader.add('web/port'),
    'add as a writer': () => writer.add('web/port'),
    'query a lease': () => reader.inspectLease(lease.id),
    'depend on a lock': () => writer.transact({ do: [] }, { under }),
    'grant a lease': () => reader.lease(1000),
    compact: () => reader.compact(1),
    'write another key': () => writer.set('db/password', ''),
    'delete everything': () => writer.transact({ do: [{ deleteAll: {} }] }),
    'read as a writer': () => writer.get('web/port'),
    'compact as the writer of a part': () => writer.compact(1),
  };
  const codes: Record<string, string> = {};
  for (const [what, operation] of Object.entries(refused)) codes[what] = await codeOf(operation());
  const allowed = Object.entries(codes).filter(([, code]) => code !== 'NOT_ALLOWED');
  expect(allowed).toEqual([]);
  await lease.revoke();
  // The former value is not for those who may only write.
  const { results } = await writer.transact({ do: [{ set: 'web/port', value: '82' }] });
  expect(results).toMatchObject([[{ version: 2, value: Buffer.alloc(0) }]]);
});

longTest('a backup and an export have the history', async () => {
  const { cluster, config } = await start();
  const lease = await config.lease(60_000, { id: -(2n ** 63n) });
  expect(await codeOf(config.lease(1000, { id: lease.id }))).toBe('LEASE_EXISTS');
  await config.set('service', 'up', { lease: lease.id });
  await config.set('a', 'old');
  await config.transact({
    do: [
      { set: 'a', value: 'new' },
      { set: 'a\0', value: 'z' },
      { set: 'gone', value: '' },
    ],
  });
  await config.delete('gone');
  await config.compact(3);
  const exporting = ['--namespace', 'config', 'export', '--history', '-o', 'json'];
  const { stdout } = await cluster.client(exporting);
  const lines = String(stdout).trimEnd().split('\n');
  const a = { key: 'a', value: 'new', previous: 'old', created: '3', writes: '2' };
  expect(lines.map((line) => JSON.parse(line) as unknown)).toMatchObject([
    { kind: 'change', version: '4', changes: [a, {}, {}] },
    { kind: 'change', version: '5', changes: [{ type: 'delete', key: 'gone' }] },
    { kind: 'unchanged', version: '2', changes: [{ key: 'service', lease: String(lease.id) }] },
  ]);
  const file = join(temporaryDirectory(), 'all.kvs');
  expect(await cluster.client(['backup', file])).toMatchObject({ code: 0 });
  await lease.revoke();

  const other = await startCluster(1);
  expect(await other.client(['restore', file])).toMatchObject({ code: 0 });
  expect(await other.client(exporting)).toMatchObject({ code: 0, stdout });
  const restored = (await clientOf(other)).namespace('config', { kind: 'ordered' });
  const first = await restored.watch({}, { after: 2 });
  expect((await first.next()).value?.changes).toMatchObject([{ value: Buffer.from('old') }]);
  await first.return?.();
  const { held } = (await restored.inspectLease(lease.id, { withKeys: true }))!;
  expect(held).toEqual([Buffer.from('service')]);
  await (await restored.resumeLease(lease.id)).revoke();
  expect(await restored.revision()).toBeGreaterThan(2 ** 36);
  const found: string[] = [];
  for await (const { key, value } of restored.scan()) found.push(`${key} ${value}`);
  expect(found).toEqual(['a new', 'a\0 z']);
});
