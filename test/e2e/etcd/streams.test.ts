// etcd's services Watch, Lease, Lock and Election, on three servers with certificates.
import { Buffer } from 'node:buffer';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import type { ClientDuplexStream } from '@grpc/grpc-js';
import { afterAll, beforeAll, describe, expect, jest, test } from '@jest/globals';

import { createCa, createClient, createNode } from '../../../src/cli/files/certs-directory.js';
import { connect, type KvsClient } from '../../../src/client/index.js';
import { LocalCluster, waitFor } from '../../../src/tools/harness/local-cluster.js';
import { credentialsOf } from '../../../src/transport/security/credentials.js';
import { ElectionService } from '../../../src/wire/gen/etcd/election.js';
import { LockService } from '../../../src/wire/gen/etcd/lock.js';
import {
  LeaseService,
  WatchCreateRequest,
  type WatchResponse,
  WatchService,
} from '../../../src/wire/gen/etcd/rpc.js';
import { bytes, EtcdClient, failureOf, prefix } from './support.js';

jest.setTimeout(180_000);

const directory = mkdtempSync(join(tmpdir(), 'kvs-etcd-streams-'));
const certsDir = join(directory, 'certs');
const ANNS = { namespace: 'etcd', prefix: 'ann/' };
let cluster: LocalCluster;
let root: KvsClient;

function etcdAt(server: number, user = 'root'): EtcdClient {
  return new EtcdClient(cluster.servers[server]!.listen, credentialsOf({ certsDir, user }));
}

/** Returns the function that takes the next response. */
function readerOf<Response>(stream: ClientDuplexStream<never, Response>): () => Promise<Response> {
  const responses = stream.on('error', () => undefined)[Symbol.asyncIterator]();
  return async () => (await responses.next()).value as Response;
}

function watchAt(etcd: EtcdClient, request: Partial<WatchCreateRequest>) {
  const stream = etcd.stream(WatchService.watch);
  const value = WatchCreateRequest.create(request);
  stream.write({ requestUnion: { $case: 'createRequest', value } });
  const requestProgress = () =>
    stream.write({ requestUnion: { $case: 'progressRequest', value: {} } });
  return { stream, take: readerOf<WatchResponse>(stream), requestProgress };
}

function valuesOf({ events }: WatchResponse): string[] {
  return events.map(({ kv, prevKv }) => `${prevKv?.value ?? ''}>${kv!.value}`);
}

async function leaseOf(etcd: EtcdClient, TTL = 600, ID = '0'): Promise<string> {
  return (await etcd.call(LeaseService.leaseGrant, { ID, TTL })).ID;
}

function untilKeys(etcd: EtcdClient, start: string, count: number): Promise<unknown> {
  return waitFor(`${count} keys`, 60_000, async () => {
    return (await etcd.range(prefix(start))).kvs.length === count;
  });
}

beforeAll(async () => {
  await createCa(certsDir);
  await createNode(['127.0.0.1'], certsDir);
  await createClient('root', certsDir);
  cluster = new LocalCluster({
    directory,
    certsDir,
    serverOptions: ['--etcd-progress-interval', '200ms'],
  });
  await cluster.start(3);
  await cluster.settled(3);
  // Later, because the harness uses the only certificate of a client.
  await createClient('ann', certsDir);
  const tls = { directory: certsDir, user: 'root' };
  root = await connect({ addresses: cluster.leaderAddress, tls, timeoutMs: 60_000 });
  await root.admin.namespaces.create('etcd', { kind: 'ordered' });
  await root.admin.users.grant('ann', { ...ANNS, read: true, write: true });
});

afterAll(async () => {
  await root?.close({ timeoutMs: 0 });
  await cluster?.killAll();
  rmSync(directory, { recursive: true, force: true });
});

describe('Watch', () => {
  test('a progress request on any server covers each write through another one', async () => {
    const writer = etcdAt(0);
    for (const server of [0, 1, 2]) {
      const watch = watchAt(etcdAt(server), prefix('seen/'));
      await watch.take();
      for (let round = 0; round < 10; round += 1) {
        await writer.put('seen/a', `${round}`);
        const { revision } = (await writer.put('unseen', '')).header!;
        watch.requestProgress();
        expect(valuesOf(await watch.take())).toEqual([`>${round}`]);
        expect(await watch.take()).toMatchObject({ watchId: '-1', header: { revision } });
      }
    }
  });

  test('open and finished streams of a connection do not stop its other calls (R3)', async () => {
    const etcd = etcdAt(0);
    const watches = Array.from({ length: 1200 }, () => watchAt(etcd, { key: bytes('wide') }));
    await Promise.all(watches.map(({ take }) => take()));
    const cancel = { requestUnion: { $case: 'cancelRequest', value: { watchId: '0' } } } as const;
    for (const { stream } of watches.slice(1)) stream.end(cancel);
    await Promise.all(watches.slice(1).map(({ take }) => take()));
    await etcd.put('wide', 'v');
    expect(valuesOf(await watches[0]!.take())).toEqual(['>v']);
  });

  test('a large delete is one response', async () => {
    const etcd = etcdAt(1);
    const config = root.namespace('etcd');
    const keys = Array.from({ length: 5000 }, (_, at) => `many/${at}`.padEnd(500, '.'));
    for (let at = 0; at < keys.length; at += 250) {
      await config.setr(keys.slice(at, at + 250).map((key) => ({ key, value: 'v' })));
    }
    const watch = watchAt(etcd, { ...prefix('many/'), prevKv: true });
    const value = WatchCreateRequest.create({ key: bytes('other') });
    watch.stream.write({ requestUnion: { $case: 'createRequest', value } });
    await watch.take();
    await watch.take();
    const own = await config.watch({ prefix: 'many/' });
    const { deleted, header } = await etcd.delete(prefix('many/'));
    await etcd.put('other', '');
    const responses: WatchResponse[] = [];
    const eventsOf = (id: string) =>
      responses.filter(({ watchId }) => watchId === id).flatMap(({ events }) => events);
    while (eventsOf('0').length < keys.length || eventsOf('1').length === 0) {
      responses.push(await watch.take());
    }
    const shape = responses.map(({ watchId, fragment }) => (fragment ? 'f' : watchId)).join('');
    expect([deleted, shape]).toEqual([keys.length, expect.stringMatching(/^(10|01)$/)]);
    expect(
      eventsOf('0').map(({ kv, prevKv }) => `${kv!.key} ${kv!.modRevision} ${prevKv?.value}`),
    ).toEqual(keys.toSorted().map((key) => `${key} ${header!.revision} v`));
    expect((await own.next()).value?.changes).toHaveLength(keys.length);
    await own.close();
  });

  test('a backlog is one response, or fragments of it, with the replaced values', async () => {
    const etcd = etcdAt(1);
    const values = ['1', '2', '3', '4'].map((fill) => Buffer.alloc(1024 * 1024, fill));
    const revisions: number[] = [];
    for (const [at, value] of values.entries()) {
      revisions.push((await etcd.put(`large/${at}`, value)).header!.revision);
    }
    const request = { ...prefix('large/'), startRevision: revisions[0]!, prevKv: true };
    const [whole, split] = [watchAt(etcd, request), watchAt(etcd, { ...request, fragment: true })];
    await Promise.all([whole.take(), split.take()]);
    expect((await whole.take()).events.map(({ kv }) => kv!.modRevision)).toEqual(revisions);
    for (const fragment of [true, true, true, false]) {
      const response = await split.take();
      expect([response.fragment, response.events.length]).toEqual([fragment, 1]);
    }
    await etcd.delete(prefix('large/'));
    const { events } = await whole.take();
    expect(events.map(({ prevKv }, at) => prevKv!.value.equals(values[at]!))).toEqual(
      values.map(() => true),
    );
  });

  test('an idle watcher gets notifications, also after its last request', async () => {
    const etcd = etcdAt(2);
    const watch = watchAt(etcd, { key: bytes('idle'), progressNotify: true });
    watch.stream.end();
    await watch.take();
    const { revision } = (await etcd.put('other', '')).header!;
    await waitFor('the notification', 60_000, async () => {
      const { header, events, watchId } = await watch.take();
      expect([events, watchId]).toEqual([[], '0']);
      return header!.revision === revision;
    });
  });

  test('a user watches only its keys, and only until the permission is revoked (S2)', async () => {
    const ann = etcdAt(1, 'ann');
    await waitFor(
      'the grant',
      60_000,
      async () => (await failureOf(ann.put('ann/a', '1'))) === 'no failure',
    );
    const denied = { canceled: true, cancelReason: expect.stringMatching(/permission denied$/) };
    expect(await watchAt(ann, prefix('an')).take()).toMatchObject({ ...denied, watchId: '-1' });
    const watch = watchAt(ann, { ...prefix('ann/'), prevKv: true });
    await watch.take();
    await ann.put('ann/a', '2');
    expect(valuesOf(await watch.take())).toEqual(['1>2']);
    await root.admin.users.revoke('ann', { ...ANNS, read: true });
    expect(await watch.take()).toMatchObject({ ...denied, watchId: '0' });
  });
});

describe('Lease', () => {
  test.each([0, 1, 2])(
    'leases are granted, renewed, listed and revoked on server %i',
    async (at) => {
      const etcd = etcdAt(at);
      const ids = [await leaseOf(etcd), await leaseOf(etcd), await leaseOf(etcd, 600, '-1')];
      expect(await failureOf(leaseOf(etcd, 600, '-1'))).toBe('9 etcdserver: lease already exists');
      expect(await failureOf(leaseOf(etcd, 9e9 + 1))).toBe('11 etcdserver: too large lease TTL');
      const { leases } = await etcd.call(LeaseService.leaseLeases, {});
      expect(leases.map(({ ID }) => ID)).toEqual(ids);
      await etcd.put('leased', '', { lease: ids[0]! });
      const timeToLive = (ID: string) =>
        etcd.call(LeaseService.leaseTimeToLive, { ID, keys: true });
      expect(await timeToLive(ids[0]!)).toMatchObject({ grantedTTL: 600, keys: [bytes('leased')] });

      const stream = etcd.stream(LeaseService.leaseKeepAlive);
      const named = Array.from({ length: 3000 }, (_, one) => [...ids, '0', '5'][one % 5]!);
      for (const ID of named) stream.write({ ID });
      const responses = (await stream.end().toArray()) as { ID: string; TTL: number }[];
      const wanted = named.map((ID) => `${ID} ${ids.includes(ID) ? 600 : 0}`);
      expect(responses.map(({ ID, TTL }) => `${ID} ${TTL}`)).toEqual(wanted);

      const revoke = (ID: string) => etcd.call(LeaseService.leaseRevoke, { ID });
      for (const ID of ids) await revoke(ID);
      expect(await etcd.get('leased')).toBeUndefined();
      for (const ID of [ids[0]!, '0']) {
        expect((await timeToLive(ID)).TTL).toBe(-1);
        expect(await failureOf(revoke(ID))).toBe('5 etcdserver: requested lease not found');
      }
    },
  );

  test('the time to live is at least 2 s', async () => {
    const { TTL } = await etcdAt(0).call(LeaseService.leaseGrant, { ID: '0', TTL: -1 });
    expect(TTL).toBe(2);
  });
});

describe('Lock and Election', () => {
  const name = bytes('job');

  test('contenders get a lock in their order, except those that have left', async () => {
    const [etcd, other] = [etcdAt(0), etcdAt(1)];
    for (const id of ['10', '11', '12', '13']) await leaseOf(etcd, 600, id);
    const { key } = await etcd.call(LockService.lock, { name, lease: '10' });
    expect(key.toString()).toBe('job/a');
    expect((await other.call(LockService.lock, { name, lease: '10' })).key).toEqual(key);
    const cancelled = other.stream(LockService.lock).on('error', () => undefined);
    cancelled.end({ name, lease: '11' });
    await untilKeys(etcd, 'job/', 2);
    const expired = failureOf(other.call(LockService.lock, { name, lease: '12' }));
    await untilKeys(etcd, 'job/', 3);
    const last = other.call(LockService.lock, { name, lease: '13' });
    await untilKeys(etcd, 'job/', 4);
    cancelled.cancel();
    await untilKeys(etcd, 'job/', 3);
    await etcd.call(LeaseService.leaseRevoke, { ID: '12' });
    const { header } = await etcd.call(LockService.unlock, { key });
    expect(await expired).toBe('2 mutex: session is expired');
    expect(await last).toMatchObject({
      key: bytes('job/d'),
      header: { revision: header!.revision },
    });
  });

  test('an observer sees each leader and each proclamation', async () => {
    const [etcd, election] = [etcdAt(2), bytes('chief')];
    const leaderOf = () => etcd.call(ElectionService.leader, { name: election });
    expect(await failureOf(leaderOf())).toBe('2 election: no leader');
    const campaign = (value: string) =>
      etcd.call(ElectionService.campaign, { name: election, lease: '0', value: bytes(value) });
    const { leader } = await campaign('first');
    const stream = etcdAt(1).stream(ElectionService.observe);
    const take = readerOf(stream.end({ name: election }));
    const observed = async () => (await take()).kv!.value.toString();
    expect(await observed()).toBe('first');
    const second = campaign('second');
    await untilKeys(etcd, 'chief/', 2);
    const proclaim = (value: string) =>
      etcd.call(ElectionService.proclaim, { leader, value: bytes(value) });
    for (const value of ['1', '2']) await proclaim(value);
    await etcd.call(ElectionService.resign, { leader });
    expect([await observed(), await observed(), await observed()]).toEqual(['1', '2', 'second']);
    expect((await leaderOf()).kv!.key).toEqual((await second).leader!.key);
    expect(await failureOf(proclaim('3'))).toBe('2 election: not leader');
  });
});

test('watches, renewals and waits for a lock outlast the death of the primary', async () => {
  await root.namespace('etcd').set('where', '');
  const { origin } = (await root.namespace('etcd').get('where'))!;
  const primary = cluster.servers.findIndex(({ listen }) => listen === origin.server);
  const etcd = etcdAt((primary + 1) % 3);
  const watch = watchAt(etcd, prefix('through/'));
  await watch.take();
  const [name, ID] = [bytes('failover'), await leaseOf(etcd)];
  const { key } = await etcd.call(LockService.lock, { name, lease: await leaseOf(etcd) });
  const waiting = etcd.call(LockService.lock, { name, lease: ID });
  await untilKeys(etcd, 'failover/', 2);
  const renewals = etcd.stream(LeaseService.leaseKeepAlive);
  await etcd.put('through/a', 'before');
  await cluster.servers[primary]!.kill();
  renewals.write({ ID });
  expect((await readerOf(renewals)()).TTL).toBe(600);
  await etcd.put('through/a', 'after');
  expect([await watch.take(), await watch.take()].flatMap(valuesOf)).toEqual(['>before', '>after']);
  await etcd.call(LockService.unlock, { key });
  await waiting;
});
