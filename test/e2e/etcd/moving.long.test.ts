// Data moves in and out: `make-mirror` and `snapshot save` of etcdctl, and `import-etcd`.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import { EtcdImport } from '../../../src/cli/etcd/import.js';
import { EtcdSource } from '../../../src/cli/etcd/source.js';
import { connect, type KvsClient } from '../../../src/client/index.js';
import { makeCertificates } from '../../../src/tools/harness/certificates.js';
import { EtcdCluster, type EtcdOptions } from '../../../src/tools/harness/etcd-cluster.js';
import { freePort } from '../../../src/tools/harness/free-port.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { output, spawnLogged } from '../../../src/tools/harness/spawned.js';
import { credentialsOf } from '../../../src/transport/security/credentials.js';
import {
  LeaseService,
  WatchCreateRequest,
  type WatchResponse,
  WatchService,
} from '../../../src/wire/gen/etcd/rpc.js';
import {
  afterTest,
  clientOf,
  OwnCluster,
  startCluster,
  temporaryDirectory,
  THROUGH_FAULTS_MS,
} from '../support.js';
import { describeWith } from '../view-stores/shared.js';
import { bytes, EtcdClient, prefix } from './support.js';

jest.setTimeout(240_000);

const describeEtcd = describeWith('etcd', 'etcdctl');
const [HELD, EMPTY, REVOKED] = ['9223372036854775807', '-5', '77'];

async function startEtcd(options: Partial<EtcdOptions> = {}) {
  const real = await EtcdCluster.start({ directory: temporaryDirectory(), members: 1, ...options });
  afterTest(() => real.stop());
  return { real, address: real.members[0]!.address };
}

/** Writes `count` keys, 100 in each transaction. */
async function fill(store: EtcdClient, start: string, count: number): Promise<void> {
  for (let done = 0; done < count; done += 100) {
    const success = Array.from({ length: 100 }, (_, at) => {
      const value = { key: bytes(`${start}${done + at}`), value: bytes(`value ${at}`) };
      return { request: { $case: 'requestPut', value } } as const;
    });
    await store.txn({ success });
  }
}

/** Returns a line for each key, because Jest compares buffers slowly. */
async function contents(store: EtcdClient, start = '', revision = 0): Promise<string[]> {
  const { kvs } = await store.range({ ...prefix(start), revision });
  return kvs.map(({ key, value, ...numbers }) => {
    return `${key.toString('latin1')} ${value.toString('latin1')}\n${Object.values(numbers)}`;
  });
}

/** Begins an import in this process, so that the test can act before it reads the keys. */
async function begun(address: string, client: KvsClient, namespace = 'etcd') {
  const source = await EtcdSource.open([address], {}, 30_000);
  afterTest(() => source.close());
  const run = new EtcdImport(source, client, namespace);
  await run.begin(() => undefined);
  return (parts = Infinity): Promise<boolean> => {
    const interrupt = new AbortController();
    return run.copy(() => void (--parts === 0 && interrupt.abort()), interrupt.signal);
  };
}

describeEtcd('etcdctl', () => {
  test('make-mirror copies and follows in both directions', async () => {
    const [{ address }, cluster] = await Promise.all([startEtcd(), startCluster(1)]);
    const { listen } = cluster.servers[0]!;
    for (const [from, to, start] of [
      [address, listen, 'in/'],
      [listen, address, 'out/'],
    ] as const) {
      const [source, target] = [new EtcdClient(from), new EtcdClient(to)];
      const values = async (store: EtcdClient): Promise<string> =>
        (await contents(store, start)).map((line) => line.split('\n')[0]).join();
      const isEqual = async (): Promise<boolean> =>
        (await values(target)) === (await values(source));
      // A page of make-mirror has 1,000 keys.
      await fill(source, start, 1100);
      const command = ['etcdctl', `--endpoints=${from}`, '--dial-timeout=30s', 'make-mirror'];
      const log = join(temporaryDirectory(), 'log');
      const mirror = spawnLogged([...command, `--prefix=${start}`, to], log);
      afterTest(() => mirror.stop('SIGKILL'));
      await waitFor(
        'the copy',
        90_000,
        async () => (await target.get(`${start}999`)) !== undefined,
      );
      await source.delete(prefix(`${start}25`));
      await source.put(`${start}1`, 'changed');
      await fill(source, `${start}new`, 100);
      await waitFor('the changes', 30_000, isEqual);
      await mirror.stop('SIGKILL');
    }
  });

  test('snapshot save gives a backup of the namespace, with revisions and leases', async () => {
    const [from, to] = await Promise.all([startCluster(1), startCluster(1)]);
    const { listen } = from.servers[0]!;
    const [source, target] = [new EtcdClient(listen), new EtcdClient(to.servers[0]!.listen)];
    await (await clientOf(from)).admin.namespaces.create('other', { kind: 'ordered' });
    for (const ID of [HELD, EMPTY]) await source.call(LeaseService.leaseGrant, { ID, TTL: 1000 });
    await fill(source, 'many/', 2500);
    await source.put('held', 'x', { lease: HELD });
    for (const key of ['\0', 'x', '\xff']) await source.put(key, Buffer.alloc(1_400_000, 'large'));
    const { revision } = (await source.delete(prefix('many/249'))).header!;

    const file = join(temporaryDirectory(), 'file');
    const saving = [`--endpoints=${listen}`, '--dial-timeout=30s', 'snapshot', 'save', file];
    await output('etcdctl', saving);
    const { code, stderr } = await to.client(['restore', file]);
    expect(`${code} ${stderr}`).toMatch(/^0 /);
    expect(await contents(target)).toEqual(await contents(source));
    const { leases } = await target.call(LeaseService.leaseLeases, {});
    expect(new Set(leases.map(({ ID }) => ID))).toEqual(new Set([HELD, EMPTY]));
    expect((await target.put('new', '')).header!.revision).toBeGreaterThan(revision + 1);
    const names = (await (await clientOf(to)).admin.namespaces.list()).map(({ name }) => name);
    expect(names).not.toContain('other');
  });
});

describeEtcd('import-etcd', () => {
  test('keeps keys, revisions and leases as they were at one revision', async () => {
    const [{ address, real }, cluster] = await Promise.all([startEtcd(), startCluster(1)]);
    const [etcd, kvs] = [new EtcdClient(address), new EtcdClient(cluster.servers[0]!.listen)];
    const client = await clientOf(cluster, THROUGH_FAULTS_MS);
    const timeOf = (store: EtcdClient, ID: string) =>
      store.call(LeaseService.leaseTimeToLive, { ID, keys: true });
    for (const ID of [HELD, EMPTY, REVOKED]) {
      await etcd.call(LeaseService.leaseGrant, { ID, TTL: 1000 });
    }
    await fill(etcd, 'many/', 2500);
    for (const value of ['first', 'second', '']) await etcd.put('\0\xff', value);
    await etcd.put('\xff\xff', Buffer.alloc(1_400_000, 'large'));
    await etcd.put('held', 'x', { lease: HELD });
    const { revision } = (await etcd.delete(prefix('many/249'))).header!;
    const expected = await contents(etcd);

    const copy = await begun(address, client);
    await etcd.put('many/999', 'too late');
    await waitFor('time to pass', 30_000, async () => (await timeOf(etcd, HELD)).TTL < 997);
    expect(await copy()).toBe(true);
    expect(await contents(kvs)).toEqual(expected);
    const [there, here] = [await timeOf(etcd, HELD), await timeOf(kvs, HELD)];
    expect(here).toMatchObject({ grantedTTL: 1000, keys: there.keys });
    expect([here.TTL > 700, here.TTL < 998]).toEqual([true, true]);
    expect(await timeOf(kvs, EMPTY)).toMatchObject({ grantedTTL: 1000, keys: [] });

    const watch = kvs.stream(WatchService.watch);
    const value = WatchCreateRequest.create({ ...prefix(''), startRevision: revision });
    watch.write({ requestUnion: { $case: 'createRequest', value } });
    for await (const { created, events } of watch as AsyncIterable<WatchResponse>) {
      if (created) continue;
      expect(events).toHaveLength(11);
      break;
    }
    expect((await kvs.put('next', '')).header!.revision).toBe(revision + 1);

    const again = await cluster.client(['import-etcd', address]);
    expect(again).toMatchObject({ code: 1, stderr: expect.stringContaining('NOT_EMPTY') });
    expect(await kvs.get('many/999')).toBe('value 99');

    // A lease that ends during the import takes its keys along.
    await etcd.put('revoked', 'x', { lease: REVOKED });
    const other = await begun(address, client, 'other');
    await etcd.call(LeaseService.leaseRevoke, { ID: REVOKED });
    await other();
    const isGone = async (): Promise<boolean> =>
      (await cluster.client(['-n', 'other', 'get', 'revoked'])).code === 3;
    await waitFor('the end of the lease', 30_000, isGone);

    const late = await begun(address, client, 'late');
    await real.control('compaction', String((await etcd.put('a', '')).header!.revision));
    await expect(late()).rejects.toMatchObject({ code: 'ETCD_COMPACTED' });
  });

  test('can be repeated after an interruption, but not with another etcd', async () => {
    const [one, other, cluster] = await Promise.all([startEtcd(), startEtcd(), startCluster(1)]);
    const [etcd, kvs] = [new EtcdClient(one.address), new EtcdClient(cluster.servers[0]!.listen)];
    await fill(etcd, 'key ', 3000);
    expect(await (await begun(one.address, await clientOf(cluster)))(2)).toBe(false);
    const foreign = await cluster.client(['import-etcd', other.address]);
    expect(foreign).toMatchObject({ code: 1, stderr: expect.stringContaining('another import') });
    const away = await cluster.client(['import-etcd', `127.0.0.1:${await freePort()}`]);
    expect(away).toMatchObject({ code: 5, stderr: expect.stringContaining('ETCD_UNAVAILABLE') });
    const hashed = await cluster.client(['import-etcd', one.address, '-n', 'default']);
    expect(hashed).toMatchObject({ code: 1, stderr: expect.stringContaining('is not ordered') });

    const endpoints = `http://127.0.0.1:${await freePort()},http://${one.address}`;
    const { code, stdout, stderr } = await cluster.client(['import-etcd', endpoints, '-o', 'json']);
    expect([code, stderr.includes('starting over')]).toEqual([0, false]);
    expect(JSON.parse(String(stdout))).toMatchObject({ records: 3000, revision: '31' });
    expect(await contents(kvs)).toEqual(await contents(etcd));
    expect(await cluster.client(['import-etcd', other.address, '-n', 'empty'])).toMatchObject({
      code: 0,
    });
  });

  test('with TLS and a password; it starts over if etcd has changed', async () => {
    const certsDir = makeCertificates(join(temporaryDirectory(), 'certs'));
    const { real, address } = await startEtcd({ certsDir, flags: ['--bcrypt-cost=4'] });
    for (const command of [
      'user add root:secret',
      'user grant-role root root',
      'user add guest:secret',
      'auth enable',
    ]) {
      await real.control(...command.split(' '));
    }
    const cluster = new OwnCluster({
      directory: temporaryDirectory(),
      certsDir,
    });
    afterTest(() => cluster.killAll());
    await cluster.start(1);
    const client = await connect({ ...cluster.clientOptions, timeoutMs: 30_000 });
    afterTest(() => client.close({ timeoutMs: 0 }));
    const { namespaces, users } = client.admin;
    await namespaces.create('etcd', { kind: 'ordered', history: { ms: 7e6 }, maxBytes: 1e9 });
    await users.grant('app', { namespace: 'etcd', prefix: 'key', read: true });
    const settings = () => Promise.all([namespaces.list(), users.list()]);
    const before = await settings();

    const as = (at: string) => new EtcdClient(at, credentialsOf({ certsDir, user: 'root' }));
    const [etcd, kvs] = [as(address), as(cluster.servers[0]!.listen)];
    await fill(etcd, 'key ', 2000);
    await etcd.put('z'.repeat(5000), '');
    const password = join(temporaryDirectory(), 'password');
    writeFileSync(password, 'secret\n');
    const files = Object.entries({ cacert: 'ca.crt', cert: 'node.crt', key: 'node.key' });
    const flags = files.map(([name, file]) => `--etcd-${name}=${join(certsDir, file)}`);
    const importAs = async (user: string): Promise<string> => {
      const login = [`--etcd-user=${user}`, `--etcd-password-file=${password}`];
      const ran = await cluster.client(['import-etcd', `https://${address}`, ...flags, ...login]);
      return `${ran.code} ${ran.stderr}`;
    };
    expect(await importAs('guest')).toMatch(/^7 .*ETCD_DENIED/s);
    expect(await importAs('root')).toMatch(/^6 .*has 5000 bytes/s);

    await etcd.delete(prefix('z'));
    await etcd.delete(prefix('key 1'));
    expect(await importAs('root')).toMatch(/^0 .*starting over/s);
    expect(await contents(kvs)).toEqual(await contents(etcd));
    expect(await settings()).toEqual(before);
  });
});
