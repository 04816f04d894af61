// Clients, handles and tokens that meet another cluster or a recreated namespace (I1).
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { join } from 'node:path';

import { credentials, Metadata } from '@grpc/grpc-js';
import { expect, test } from '@jest/globals';

import { connect, type KvsClient } from '../../src/client/index.js';
import { internals } from '../../src/client/internal.js';
import { type Daemon, type LocalCluster, waitFor } from '../../src/tools/harness/local-cluster.js';
import { KeyValueServiceClient } from '../../src/wire/gen/kvs/v1/kv.js';
import { afterTest, clientOf, startCluster } from './support.js';

/** Longer than any test, so that only a notification can end a lease or a wait. */
const HOUR = { ttlMs: 3_600_000 };

function codeOf(call: Promise<unknown>): Promise<string> {
  return call.then(
    () => 'OK',
    (error: { code: string }) => error.code,
  );
}

async function drain(elements: AsyncIterable<unknown>): Promise<void> {
  for await (const _ of elements);
}

async function createSpaces({ admin }: KvsClient): Promise<void> {
  await admin.namespaces.create('hashed');
  await admin.namespaces.create('ordered', { kind: 'ordered' });
  await admin.namespaces.create('causal', { kind: 'causal' });
}

/** Opens everything that names a namespace or a cluster, for each kind of namespace. */
async function openAll(kvs: KvsClient) {
  await createSpaces(kvs);
  const session = kvs.namespace('causal', { kind: 'causal' }).session();
  await session.set('a', '1');
  const strong = await Promise.all(
    ['hashed', 'ordered'].map(async (name) => {
      const space = kvs.namespace(name);
      await space.set('a', '1');
      await space.set('b', '2');
      const scan = space.scan({}, { limit: 1 });
      await scan.toArray();
      const watch = await space.watch({ prefix: 'quiet' });
      const { token } = watch;
      return { name, space, cursor: scan.cursor!, token, watched: codeOf(drain(watch)) };
    }),
  );
  const ordered = kvs.namespace('ordered', { kind: 'ordered' });
  const lock = await ordered.lock('job', HOUR);
  const lease = await ordered.lease(HOUR.ttlMs);
  const waiter = codeOf(ordered.lock('job', HOUR));
  await waitFor('the waiter', 20_000, async () => (await ordered.count({ prefix: 'lock/' })) === 2);
  const lost = Promise.all([lock, lease].map(({ signal }) => once(signal, 'abort')));
  return { session, strong, lock, waiter, lost };
}

/** Expects the code from all that `openAll` returned, also where `fresh` gets a token of it. */
async function expectRefused(
  { session, strong, lock, waiter, lost }: Awaited<ReturnType<typeof openAll>>,
  fresh: KvsClient,
  code: string,
): Promise<void> {
  await lost;
  const calls: Record<string, Promise<string>> = {
    waiter,
    'causal get': codeOf(session.get('a')),
    'causal set': codeOf(session.set('a', 'late')),
    'causal token': codeOf(
      fresh.namespace('causal', { kind: 'causal' }).session(session.token).get('a'),
    ),
    'lock of a write': codeOf(fresh.set('a', 'late', { under: lock })),
    'lock of an ordered write': codeOf(
      fresh.namespace('ordered', { kind: 'ordered' }).set('a', '', { under: lock }),
    ),
  };
  for (const { name, space, cursor, token, watched } of strong) {
    const again = fresh.namespace(name);
    Object.assign(calls, {
      [`${name} watch`]: watched,
      [`${name} get`]: codeOf(space.get('a')),
      [`${name} set`]: codeOf(space.set('a', 'late')),
      [`${name} setr`]: codeOf(space.setr([{ key: 'a', value: 'late' }])),
      [`${name} scan`]: codeOf(space.scan().toArray()),
      [`${name} cursor`]: codeOf(again.scan({}, { cursor }).toArray()),
      [`${name} token`]: codeOf(again.watch({ prefix: 'quiet' }, { from: token })),
    });
  }
  const codes = await Promise.all(
    Object.entries(calls).map(async ([what, call]) => [what, await call]),
  );
  expect(codes.filter(([, found]) => found !== code)).toEqual([]);
  for (const { name } of strong) expect(await fresh.namespace(name).get('a')).toBeNull();
  expect(await fresh.get('a')).toBeNull();
}

/** Starts a daemon that was killed with an empty directory. */
async function startEmpty(daemon: Daemon, options: readonly string[]): Promise<void> {
  rmSync(join(daemon.directory, 'data'), { recursive: true });
  daemon.spawn(options);
  await daemon.ready();
}

async function rebuild(cluster: LocalCluster, keepsServerPort: boolean): Promise<void> {
  const { leader, servers } = cluster;
  await cluster.killAll();
  await startEmpty(leader, ['--listen', leader.listen]);
  await startEmpty(servers[0]!, keepsServerPort ? ['--listen', servers[0]!.listen] : []);
  await cluster.settled(1);
}

test('nothing of a deleted namespace works in a new one with its name', async () => {
  const kvs = await clientOf(await startCluster(1));
  const opened = await openAll(kvs);
  for (const name of ['hashed', 'ordered', 'causal']) await kvs.admin.namespaces.delete(name);
  await createSpaces(kvs);
  await expectRefused(opened, kvs, 'WRONG_NAMESPACE');
});

test.each([
  ['all addresses', true],
  ['the address of the view leader', false],
])('a client fails when another cluster takes %s', async (_, keepsServerPort) => {
  const cluster = await startCluster(1);
  const kvs = await clientOf(cluster);
  const forwarded = await connect({ gateways: cluster.servers[0]!.listen, timeoutMs: 30_000 });
  afterTest(() => forwarded.close());
  const opened = await openAll(kvs);
  await rebuild(cluster, keepsServerPort);
  // In this process, so it must not share the streams of the former clients.
  const fresh = await clientOf(cluster);
  await createSpaces(fresh);
  await expectRefused(opened, fresh, 'WRONG_CLUSTER');
  for (const client of keepsServerPort ? [kvs, forwarded] : [kvs]) {
    const refusal = { code: 'WRONG_CLUSTER', retryable: false, outcome: 'not-done' };
    await expect(client.set('a', 'late')).rejects.toMatchObject(refusal);
    await expect(client.admin.namespaces.delete('hashed')).rejects.toMatchObject(refusal);
    await expect(internals(client).status()).rejects.toMatchObject(refusal);
  }
});

test('addresses of two clusters are refused, and so is a gRPC call for the other one', async () => {
  const [one, other] = await Promise.all([startCluster(1), startCluster(1)]);
  const { listen } = other.servers[0]!;
  for (const command of [['set', 'a', '1'], ['status'], ['members']]) {
    const mixed = await one.client(['--leader', `${one.leaderAddress},${listen}`, ...command]);
    expect(mixed).toMatchObject({ code: 1, stderr: expect.stringContaining('WRONG_CLUSTER') });
  }
  const client = new KeyValueServiceClient(listen, credentials.createInsecure());
  afterTest(() => client.close());
  const get = async (cluster: LocalCluster | null): Promise<unknown> => {
    const metadata = new Metadata();
    if (cluster !== null) metadata.set('kvs-cluster', (await cluster.status()).clusterId);
    return new Promise((resolve) => {
      client.get(
        { key: Buffer.from('a'), confirm: false, keysOnly: false, namespace: '' },
        metadata,
        (error) => {
          resolve(error?.metadata.get('kvs-code')[0] ?? 'OK');
        },
      );
    });
  };
  expect(await Promise.all([null, other, one].map(get))).toEqual(['OK', 'OK', 'WRONG_CLUSTER']);
});
