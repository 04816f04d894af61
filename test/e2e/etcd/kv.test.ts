// The services KV, Cluster and Maintenance, on real servers. The namespace `etcd` of the shared
// cluster belongs to this file.
import { Buffer } from 'node:buffer';

import { expect, jest, test } from '@jest/globals';

import { createWatcher } from '../../../src/tools/harness/etcd-requests.js';
import { type Daemon, waitFor } from '../../../src/tools/harness/local-cluster.js';
import {
  AlarmRequest,
  AlarmType,
  AuthService,
  ClusterService,
  Compare_CompareResult as Result,
  Compare_CompareTarget as Target,
  type DeepPartial,
  KVService,
  MaintenanceService,
  type PutRequest,
  type RangeRequest,
  RangeRequest_SortOrder as Order,
  RangeRequest_SortTarget as By,
  type RangeResponse,
  type RequestOp,
  type TxnRequest,
  type WatchResponse,
  WatchService,
} from '../../../src/wire/gen/etcd/rpc.js';
import { sumOf } from '../monitoring/support.js';
import { clientOf, newCluster, startCluster, temporaryDirectory } from '../support.js';
import { bytes, EtcdClient, failureOf, prefix, throughSecondary } from './support.js';
import { sharedCluster } from '../../support/shared-cluster.js';

jest.setTimeout(180_000);

type Op = DeepPartial<RequestOp>;
const put = (key: string, more: DeepPartial<PutRequest> = {}): Op => ({
  request: { $case: 'requestPut', value: { key: bytes(key), ...more } },
});
const read = (value: DeepPartial<RangeRequest>): Op => ({
  request: { $case: 'requestRange', value },
});
const remove = (start: string, prevKv = false): Op => ({
  request: { $case: 'requestDeleteRange', value: { ...prefix(start), prevKv } },
});
const nested = (value: DeepPartial<TxnRequest>): Op => ({
  request: { $case: 'requestTxn', value },
});
const keysOf = ({ kvs }: RangeResponse): string => kvs.map(({ key }) => key).join('');

const COMPACTED = '11 etcdserver: mvcc: required revision has been compacted';
const FUTURE = '11 etcdserver: mvcc: required revision is a future revision';
const DUPLICATE = '3 etcdserver: duplicate key given in txn request';
const TOO_MANY = '3 etcdserver: too many operations in txn request';
/** 2^63 - 1 and -2^63 as varints. */
const EXTREMES = ['ffffffffffffffff7f', '80808080808080808001'];

test('keys have the revisions, options and errors of etcd, also through a secondary', async () => {
  const cluster = await sharedCluster();
  const etcd = await throughSecondary(cluster);
  const all = prefix('');
  expect((await etcd.range(all)).header?.revision).toBe(1);
  for (const key of 'cabc') await etcd.put(key, `${key}!`);
  const { prevKv, header } = await etcd.put('a', '', { prevKv: true, ignoreValue: true });
  expect([prevKv?.modRevision, header?.revision]).toEqual([3, 6]);
  const kvs = await clientOf(cluster);
  expect((await kvs.namespace('etcd').text().get('a'))?.value).toBe('a!');

  const first = await etcd.range({ ...all, limit: 2 });
  expect([keysOf(first), first.count, first.more]).toEqual(['ab', 3, true]);
  expect(first.kvs[0]).toMatchObject({ createRevision: 3, modRevision: 6, version: 2, lease: '0' });
  const former = await etcd.range({ ...all, revision: 3 });
  expect([keysOf(former), former.header?.revision]).toEqual(['ac', 6]);
  expect(await etcd.range({ ...all, countOnly: true })).toMatchObject({ kvs: [], count: 3 });
  const orders: [DeepPartial<RangeRequest>, string][] = [
    [{ sortOrder: Order.DESCEND }, 'cba'],
    [{ sortTarget: By.CREATE }, 'cab'],
    [{ sortTarget: By.MOD, sortOrder: Order.DESCEND, limit: 2 }, 'ac'],
    [{ minModRevision: 5, maxCreateRevision: 2 }, 'c'],
    [{ maxModRevision: -1 }, ''],
    [{ limit: -1, revision: -1, minModRevision: -1 }, 'abc'],
    [{ key: bytes('c'), rangeEnd: bytes('a') }, ''],
  ];
  for (const [options, keys] of orders) {
    expect([options, keysOf(await etcd.range({ ...all, ...options }))]).toEqual([options, keys]);
  }

  const isNew = { key: bytes('d'), target: Target.CREATE };
  const isLater = { ...all, target: Target.MOD, result: Result.GREATER };
  const inner = nested({ compare: [isNew], success: [read(all)], failure: [put('e')] });
  const answer = await etcd.txn({
    compare: [{ ...isLater, targetUnion: { $case: 'modRevision', value: -1 } }],
    success: [put('d'), inner, remove('b', true)],
  });
  const within = [{ response: { value: { count: 4 } } }];
  expect(answer).toMatchObject({
    succeeded: true,
    header: { revision: 7 },
    responses: [
      { response: { $case: 'responsePut' } },
      { response: { value: { succeeded: true, responses: within } } },
      { response: { value: { deleted: 1, prevKvs: [{ value: bytes('b!') }] } } },
    ],
  });
  expect(await etcd.delete({ key: bytes('c') })).toMatchObject({ deleted: 1, prevKvs: [] });

  const compact = (revision: number) => etcd.call(KVService.compact, { revision, physical: true });
  await compact(4);
  const many = Array.from({ length: 65 }, (_, at) => put(`k${at}`));
  const refusals: [Promise<unknown>, string][] = [
    [etcd.put('', '1'), '3 etcdserver: key is not provided'],
    [etcd.put('x', '', { ignoreLease: true }), '3 etcdserver: key not found'],
    [etcd.put('a', '1', { ignoreValue: true }), '3 etcdserver: value is provided'],
    [
      etcd.put('a', '', { lease: '-9223372036854775808' }),
      '5 etcdserver: requested lease not found',
    ],
    [etcd.put('a', Buffer.alloc(1.5 * 2 ** 20)), '3 etcdserver: request is too large'],
    [etcd.range({ ...all, revision: 3 }), COMPACTED],
    [etcd.range({ ...all, sortTarget: 9 as By }), '3 etcdserver: invalid sort option'],
    [compact(4), COMPACTED],
    [compact(-1), COMPACTED],
    [compact(99), FUTURE],
    [etcd.txn({ success: [put('x'), read({ ...all, revision: 99 })] }), FUTURE],
    [etcd.txn({ failure: [put('x'), nested({ failure: [put('x')] })] }), DUPLICATE],
    [etcd.txn({ success: [put('xy'), remove('x')] }), DUPLICATE],
    [etcd.txn({ success: [...many, nested({ success: many })] }), TOO_MANY],
    [etcd.txn({ success: [{}] }), '3 etcdserver: key not found'],
  ];
  const failures = await Promise.all(refusals.map(([call]) => failureOf(call)));
  expect(failures).toEqual(refusals.map(([, expected]) => expected));

  const raw = (path: string, hex: string): Promise<string> => {
    const method = { path, requestSerialize: (same: Buffer) => same, responseDeserialize: String };
    return failureOf(etcd.call(method, Buffer.from(hex, 'hex')));
  };
  // The key `a`, then `revision`, or `limit` and the four filters.
  expect(await raw(KVService.range.path, `0a016120${EXTREMES[0]}`)).toBe(FUTURE);
  for (const number of EXTREMES) {
    const fields = ['18', '50', '58', '60', '68'].map((tag) => tag + number).join('');
    expect(await raw(KVService.range.path, `0a0161${fields}`)).toBe('no failure');
    // A comparison of the key's `mod_revision`.
    const size = Buffer.of(6 + number.length / 2).toString('hex');
    expect(await raw(KVService.txn.path, `0a${size}10021a016130${number}`)).toBe('no failure');
  }
  expect(await raw(KVService.txn.path, '1200'.repeat(500_000))).toBe(TOO_MANY);
  expect(await raw(KVService.put.path, '0a05')).toMatch(/^3 kvs: the request is not valid/);
  const last = await etcd.range(all);
  expect([keysOf(last), last.header?.revision]).toEqual(['ad', 8]);
});

test('answers of more than one page are whole, also those of transactions', async () => {
  const cluster = await sharedCluster();
  const etcd = new EtcdClient(cluster.servers[0]!.listen);
  const keys = Array.from({ length: 10_240 }, (_, at) => `k${String(at).padStart(5, '0')}`);
  for (let at = 0; at < keys.length; at += 128) {
    await etcd.txn({ success: keys.slice(at, at + 128).map((key) => put(key)) });
  }
  const whole = await etcd.range(prefix('k'));
  expect([keysOf(whole), whole.count, whole.more]).toEqual([keys.join(''), keys.length, false]);
  const most = await etcd.range({ ...prefix('k'), limit: 10_100, sortOrder: Order.DESCEND });
  const expected = keys.toReversed().slice(0, 10_100).join('');
  expect([keysOf(most), most.count, most.more]).toEqual([expected, keys.length, true]);

  const value = Buffer.alloc(1_400_000, 'v');
  for (const key of ['v1', 'v2', 'v3', 'v4']) await etcd.put(key, value);
  const three = await etcd.range({ ...prefix('v'), limit: 3 });
  expect([keysOf(three), three.count, three.more]).toEqual(['v1v2v3', 4, true]);
  const { responses } = await etcd.txn({ success: [read(prefix('v')), remove('v', true)] });
  const lists = responses.map(({ response }) => {
    const { kvs, prevKvs } = { kvs: undefined, prevKvs: undefined, ...response!.value };
    return (kvs ?? prevKvs)!.map((one) => one.value.equals(value));
  });
  expect(lists).toEqual([Array(4).fill(true), Array(4).fill(true)]);
});

test('members, status and hashes agree, and a replaced namespace is another cluster', async () => {
  const cluster = newCluster(temporaryDirectory(), [], ['--etcd-max-request', '1KiB']);
  await cluster.start(2);
  const clients = cluster.servers.map(({ listen }) => new EtcdClient(listen));
  const [etcd] = clients as [EtcdClient];
  await Promise.all(clients.map((one) => one.put('a', '1')));
  // No server has answered before both had a copy.
  expect((await (await clientOf(cluster)).admin.locate('a')).replicas).toHaveLength(2);
  expect(await failureOf(etcd.put('a', Buffer.alloc(1024)))).toMatch(/request is too large/);

  const states = await Promise.all(clients.map((one) => one.call(MaintenanceService.status, {})));
  const { members } = await etcd.call(ClusterService.memberList, { linearizable: true });
  expect(Object.fromEntries(members.map(({ ID, clientURLs }) => [ID, clientURLs]))).toEqual(
    Object.fromEntries(
      states.map(({ header }, at) => [header!.memberId, [`http://${cluster.servers[at]!.listen}`]]),
    ),
  );
  const { leader, header } = states[0]!;
  expect(members.map(({ ID }) => ID)).toContain(leader);
  const common = { clusterId: header!.clusterId, revision: 3 };
  expect(states[1]).toMatchObject({ leader, errors: [], header: common });

  const hash = (one: EtcdClient, revision = 0) => one.call(MaintenanceService.hashKv, { revision });
  const before = await hash(etcd);
  await etcd.put('a', '2');
  await etcd.call(KVService.compact, { revision: 3, physical: false });
  expect(await hash(clients[1]!, 3)).toMatchObject({ hash: before.hash, compactRevision: 3 });
  expect((await hash(etcd)).hash).not.toBe(before.hash);
  expect((await etcd.call(MaintenanceService.alarm, AlarmRequest.create())).alarms).toEqual([]);
  const refused = await Promise.all([
    failureOf(etcd.call(ClusterService.memberRemove, { ID: leader })),
    failureOf(etcd.call(AuthService.roleAdd, { name: 'reader' })),
    failureOf(etcd.call(AuthService.authenticate, { name: 'root', password: 'secret' })),
  ]);
  expect(refused).toEqual([
    expect.stringMatching(/^12 .*kvs-client server drain/),
    expect.stringMatching(/^12 .*kvs-client user grant/),
    '9 etcdserver: authentication is not enabled',
  ]);

  const { namespaces } = (await clientOf(cluster)).admin;
  const { ended } = await etcd.watching('a');
  await namespaces.delete('etcd');
  expect(await ended).toMatch(/^9 kvs: .*was deleted/);
  const isGone = async () => /^9 .*was deleted; run/.test(await failureOf(etcd.get('a')));
  await waitFor('the refusal', 20_000, isGone);
  await namespaces.create('etcd', { kind: 'ordered' });
  await waitFor('the new namespace', 20_000, async () => !(await isGone()));
  const again = await etcd.range({ key: bytes('a') });
  expect(again).toMatchObject({ kvs: [], header: { revision: 1, memberId: header!.memberId } });
  expect(again.header!.clusterId).not.toBe(header!.clusterId);
});

test('a full disk is the alarm NOSPACE', async () => {
  const [server] = (await startCluster(1)).servers as [Daemon];
  await new EtcdClient(server.listen).put('a', '1');
  await server.kill();
  server.spawn(['--min-free', '1000000GiB']);
  await server.ready();
  const etcd = new EtcdClient(server.listen);
  const alarms = async () =>
    (await etcd.call(MaintenanceService.alarm, AlarmRequest.create())).alarms;
  await waitFor('the alarm', 20_000, async () => (await alarms()).length > 0);
  expect(await alarms()).toMatchObject([{ alarm: AlarmType.NOSPACE }]);
  expect(await failureOf(etcd.put('a', '1'))).toBe('8 etcdserver: mvcc: database space exceeded');
});

test('a reached quota is the alarm NOSPACE, which a compaction ends (Q1)', async () => {
  const cluster = await startCluster(1);
  const etcd = new EtcdClient(cluster.servers[0]!.listen);
  const value = 'v'.repeat(10_000);
  await etcd.put('a', value);
  await (await clientOf(cluster)).admin.namespaces.change('etcd', { maxBytes: 50_000 });
  const alarms = async () =>
    (await etcd.call(MaintenanceService.alarm, AlarmRequest.create())).alarms;
  await waitFor('the alarm', 20_000, async () => {
    await etcd.put('a', value).catch(() => undefined);
    return (await alarms()).length > 0;
  });
  expect(await alarms()).toMatchObject([{ alarm: AlarmType.NOSPACE }]);
  expect(await failureOf(etcd.put('b', '1'))).toBe('8 etcdserver: mvcc: database space exceeded');
  const { revision } = (await etcd.range({ key: bytes('a') })).header!;
  await etcd.call(KVService.compact, { revision, physical: false });
  await waitFor('the end of the alarm', 20_000, async () => (await alarms()).length === 0);
  await etcd.put('b', '1');
});

test('200 watchers that resume together share their requests to the primary', async () => {
  const cluster = await startCluster(1);
  const etcd = new EtcdClient(cluster.servers[0]!.listen);
  const keys = Array.from({ length: 200 }, (_, at) => `resumed/${at}`);
  const { header } = await etcd.put('other', '');
  const value = Buffer.alloc(16_384);
  await Promise.all(keys.flatMap((key) => [etcd.put('other', value), etcd.put(key, 'v')]));
  const stream = etcd.stream(WatchService.watch);
  const startRevision = header!.revision;
  for (const key of keys) stream.write(createWatcher({ key: bytes(key), startRevision }));
  const seen: string[] = [];
  stream.on('data', ({ events }: WatchResponse) => {
    seen.push(...events.map(({ kv }) => String(kv!.key)));
  });
  await waitFor('all events', 60_000, () => seen.length >= keys.length);
  expect(seen.toSorted()).toEqual(keys.toSorted());
  const requests = await sumOf(cluster.servers, 'kvs_requests_total', { operation: 'watch' });
  expect([requests > 0, requests < 60]).toEqual([true, true]);
});
