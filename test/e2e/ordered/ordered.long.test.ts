// Ordered namespaces with failovers, signals, permissions and backups.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, openSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';

import { expect, jest, test } from '@jest/globals';

import { createClient } from '../../../src/cli/files/certs-directory.js';
import { connect, type KvsClient } from '../../../src/client/index.js';
import { type DetailedEntry } from '../../../src/client/internal.js';
import type { LocalCluster } from '../../../src/tools/harness/local-cluster.js';
import { type Daemon, waitFor } from '../../../src/tools/harness/local-cluster.js';
import {
  afterTest,
  clientOf,
  startCluster,
  temporaryDirectory,
  THROUGH_FAULTS_MS,
} from '../support.js';
import { sharedCluster, unique } from '../../support/shared-cluster.js';
import { CLIENT, codeOf, detailed, HISTORY, keysOf, orderedIn } from './support.js';

jest.setTimeout(180_000);

/** Returns the primary of the namespace. */
async function primaryOf(
  cluster: LocalCluster,
  kvs: KvsClient,
  namespace: string,
): Promise<Daemon> {
  const { primary } = await kvs.admin.locate('any', { namespace });
  return cluster.servers.find((server) => server.ports?.listen === primary)!;
}

test('a watch delivers every change once while its primary is killed', async () => {
  const { cluster, kvs, config, namespace } = await orderedIn(
    await startCluster(3),
    THROUGH_FAULTS_MS,
  );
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
    if (at === 100) await (await primaryOf(cluster, kvs, namespace)).kill();
    last = (await config.set('n', String(at))).version;
  }
  expect(last).toBe(301);
  await waitFor('the last change', 20_000, () => seen.length >= 300);
  stop.abort();
  await watching;
  expect(seen).toEqual(Array.from({ length: 300 }, (_, at) => at + 2));
});

test('a process that is ended while it waits for a lock leaves the queue', async () => {
  const { cluster, config, namespace } = await orderedIn(await sharedCluster());
  const lock = await config.lock('job');
  const env = { ...process.env, KVS_LEADER: cluster.leaderAddress, KVS_NAMESPACE: namespace };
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

test('a signal ends `watch --exec` and the shell only after their command, and frees the lock', async () => {
  const { cluster, config, namespace } = await orderedIn(await sharedCluster());
  await config.set('k', 'v');
  const env = { ...process.env, KVS_LEADER: cluster.leaderAddress, KVS_NAMESPACE: namespace };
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
});

test('what ordered and other strong namespaces export can be imported again', async () => {
  const { cluster, kvs, namespace } = await orderedIn(await sharedCluster());
  const hashed = unique('carts');
  await kvs.admin.namespaces.create(hashed);
  for (const name of [namespace, hashed]) {
    const inSpace = (args: string[], input?: Buffer) =>
      cluster.client(['--namespace', name, ...args], input);
    expect(await inSpace(['set', 'k', 'v'])).toMatchObject({ code: 0 });
    const { stdout } = await inSpace(['-o', 'json', 'export']);
    expect(await inSpace(['del', 'k'])).toMatchObject({ code: 0 });
    expect(await inSpace(['import', '-'], stdout)).toMatchObject({ code: 0 });
    expect((await inSpace(['get', 'k'])).stdout.toString()).toBe('v');
  }
});

test('locks need no namespace: the first one creates it', async () => {
  const { cluster, kvs, config, namespace } = await orderedIn(await startCluster(3));
  const lock = await kvs.lock('job', { waitMs: 0 });
  expect(await kvs.namespace('locks').count({ prefix: 'lock/job/' })).toBe(1);
  expect(await codeOf(kvs.lock('job', { waitMs: 0 }))).toBe('LOCK_TIMEOUT');
  const carts = await kvs.admin.namespaces.create('carts').then(() => kvs.namespace('carts'));
  expect(await codeOf(carts.lock('job', { waitMs: 0 }))).toBe('LOCK_TIMEOUT');
  // An ordered namespace has locks of its own.
  const own = await kvs.namespace(namespace).lock('job', { waitMs: 0 });
  expect(await config.count({ prefix: 'lock/job/' })).toBe(1);
  expect(await codeOf(config.set('k', 'v', { under: own }))).toBe('OK');

  const locked = await cluster.clientProcess(['lock', 'other', '--', 'true']);
  expect(locked).toMatchObject({ code: 0, stderr: '' });
  const listed = await cluster.client(['lock', 'list', '-o', 'json']);
  expect(JSON.parse(listed.stdout.toString())).toMatchObject({ name: 'job', waiting: 0 });
  await lock.release();
  const options = { waitMs: 0, holders: 2 };
  const places = [await kvs.lock('pool', options), await kvs.lock('pool', options)];
  expect(await codeOf(kvs.lock('pool', options))).toBe('LOCK_TIMEOUT');
  for (const place of [own, ...places]) await place.release();
});

test('holders and waiters notice when their keys are taken from them', async () => {
  const { kvs, config, namespace } = await orderedIn(await sharedCluster());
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
  await kvs.admin.namespaces.delete(namespace);
  await lost;
  expect(await refused).not.toBe('OK');
});

test('a reader may read and watch its keys, and a writer may write them', async () => {
  const cluster = await sharedCluster('tls');
  const { certsDir = '' } = cluster;
  const [namespace, reading, writing] = [unique('config'), unique('reader'), unique('writer')];
  for (const user of [reading, writing]) await createClient(user, certsDir);
  const as = async (user: string): Promise<KvsClient> => {
    const client = await connect({
      addresses: cluster.leaderAddress,
      tls: { directory: certsDir, user },
    });
    afterTest(() => client.close());
    return client;
  };
  const root = await as('root');
  await root.admin.namespaces.create(namespace, { kind: 'ordered', history: HISTORY });
  // A client without the permission to create the namespace of locks learns who creates it.
  await expect((await as(reading)).lock('job')).rejects.toMatchObject({
    code: 'NOT_ALLOWED',
    hint: expect.stringContaining('kvs-client namespace create locks --kind ordered'),
  });
  const scope = { namespace, prefix: 'web/' };
  await root.admin.users.grant(reading, { ...scope, read: true });
  await root.admin.users.grant(writing, { ...scope, write: true });
  const [all, reader, writer] = await Promise.all(
    ['root', reading, writing].map(async (user) =>
      (await as(user)).namespace(namespace, { kind: 'ordered' }),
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
    'delete everything': () => writer.transact({ do: [{ deleteAll: { all: true } }] }),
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

test('a backup has the history', async () => {
  const { cluster, config, namespace } = await orderedIn(await startCluster(3));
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
  const file = join(temporaryDirectory(), 'all.kvs');
  expect(await cluster.client(['backup', file])).toMatchObject({ code: 0 });
  await lease.revoke();

  const other = await startCluster(1);
  expect(await other.client(['restore', file])).toMatchObject({ code: 0 });
  const restored = (await clientOf(other)).namespace(namespace, { kind: 'ordered' });
  const first = await restored.watch({}, { after: 2 });
  expect((await first.next()).value?.changes).toMatchObject([{ value: Buffer.from('old') }]);
  const replaced = { value: Buffer.from('new'), version: 4 };
  expect((await first.next()).value?.changes).toMatchObject([replaced, {}, {}]);
  const deleted = { key: 'gone', deleted: true };
  expect((await first.next()).value?.changes).toMatchObject([deleted]);
  await first.return?.();
  const { held } = (await restored.inspectLease(lease.id, { withKeys: true }))!;
  expect(held).toEqual([Buffer.from('service')]);
  await (await restored.resumeLease(lease.id)).revoke();
  expect(await restored.revision()).toBeGreaterThan(2 ** 36);
  const found: string[] = [];
  for await (const { key, value } of restored.scan()) found.push(`${key} ${value}`);
  expect(found).toEqual(['a new', 'a\0 z']);
});
