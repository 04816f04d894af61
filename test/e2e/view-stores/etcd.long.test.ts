import { randomUUID } from 'node:crypto';
import { cpSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';

import { makeCertificates } from '../../../src/tools/harness/certificates.js';
import { EtcdCluster } from '../../../src/tools/harness/etcd-cluster.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import type { EtcdOptions } from '../../../src/viewstore/etcd-connection.js';
import { bytesOf, inTime, readWhenBack, shown, testContract } from '../../viewstore/contract.js';
import { afterTest, newCluster, temporaryDirectory } from '../support.js';
import { describeWith, expectProblem, open, relayTo, testNetwork } from './shared.js';

jest.setTimeout(120_000);

const describeEtcd = describeWith('etcd', 'etcdctl');
let directory: string;

beforeAll(() => {
  directory = mkdtempSync(join(tmpdir(), 'kvs-etcd-'));
});
afterAll(() => rmSync(directory, { recursive: true, force: true }));

async function startAlone(...flags: string[]): Promise<EtcdCluster> {
  const etcd = await EtcdCluster.start({ directory: temporaryDirectory(), members: 1, flags });
  afterTest(() => etcd.stop());
  return etcd;
}

// One member, because a stall of the machine can start an election among three, which fails writes.
describeEtcd('the contract', () => {
  let etcd: EtcdCluster;
  beforeAll(async () => {
    etcd = await EtcdCluster.start({ directory: join(directory, 'plain'), members: 1 });
  });
  afterAll(() => etcd.stop());

  testContract({
    open: (handles) => {
      const url = etcd.url(randomUUID());
      return Promise.all(Array.from({ length: handles }, () => open(url)));
    },
    restart: async (store) => {
      await etcd.stop();
      await expectProblem(store.read(inTime()), 'UNAVAILABLE');
      etcd.members[0]!.start();
      return store;
    },
  });

  testNetwork(async () => {
    const [name, relay] = [randomUUID(), await relayTo(etcd.members[0]!.address)];
    const relayed = await open(`etcd://${relay.address}/${name}`);
    return { relay, relayed, direct: await open(etcd.url(name)) };
  });

  test('a user is accepted before authentication is enabled', async () => {
    const store = await open(etcd.url('early'), { env: { ETCDCTL_USER: 'kvs:secret' } });
    expect(await store.read(inTime())).toBeNull();
  });

  test('a failover does not lead to another etcd cluster', async () => {
    const [first, second] = [(await startAlone()).members[0]!, etcd.members[0]!];
    const store = await open(`etcd://${first.address},${second.address}/mixed`);
    await second.kill();
    await store.read(inTime()).finally(() => second.start());
    await Promise.all([first.kill(), etcd.leader()]);
    await expectProblem(store.read(inTime()), 'FOREIGN');
  });

  test('a full etcd is named as the cause, and can still be read', async () => {
    const store = await open((await startAlone('--quota-backend-bytes=500000')).url());
    const version = await store.write(null, bytesOf('a'), inTime());
    await expectProblem(store.write(version, new Uint8Array(600_000), inTime()), 'FULL');
    expect(shown(await store.read(inTime()))).toEqual([version, 'a']);
  });
});

describeEtcd('three members', () => {
  test('reads outlast the silence or death of any member; a minority answers none', async () => {
    const etcd = await EtcdCluster.start({ directory: temporaryDirectory() });
    afterTest(() => etcd.stop());
    const store = await open(etcd.url());
    await waitFor('a value', 30_000, async () => {
      await store.write(null, bytesOf('a'), inTime()).catch(() => null);
      return (await readWhenBack(store)) !== null;
    });
    for (const member of etcd.members) {
      member.signal('SIGSTOP');
      expect(shown(await readWhenBack(store))?.[1]).toBe('a');
      member.signal('SIGCONT');
      await etcd.leader();
    }
    await (await etcd.leader()).kill();
    expect(shown(await readWhenBack(store))?.[1]).toBe('a');
    await (await etcd.leader()).kill();
    await expectProblem(store.read(AbortSignal.timeout(500)), 'UNAVAILABLE');
  });
});

describeEtcd('TLS and users', () => {
  let etcd: EtcdCluster;
  let [certs, foreign] = ['', ''];
  const filesIn = (folder: string, name = 'client.root'): EtcdOptions => ({
    cacert: join(folder, 'ca.crt'),
    cert: join(folder, `${name}.crt`),
    key: join(folder, `${name}.key`),
  });

  beforeAll(async () => {
    certs = makeCertificates(join(directory, 'certs'));
    foreign = makeCertificates(join(directory, 'foreign'));
    const [own, flags] = [join(directory, 'secure'), ['--bcrypt-cost=4']];
    etcd = await EtcdCluster.start({ directory: own, members: 1, certsDir: certs, flags });
    for (const command of [
      'user add root --no-password',
      'user grant-role root root',
      'user add kvs:secret',
      'role add kvs',
      'role grant-permission kvs readwrite /kvs/own --prefix',
      'user grant-role kvs kvs',
      'auth enable',
    ]) {
      await etcd.control(...command.split(' '));
    }
  });
  afterAll(() => etcd.stop());

  test('the name in a client certificate is the user, with the variables of etcdctl', async () => {
    const { cacert, cert, key } = filesIn(certs);
    const env = { ETCDCTL_CACERT: cacert, ETCDCTL_CERT: cert, ETCDCTL_KEY: key };
    const store = await open(etcd.url('any'), { env });
    expect(await store.write(null, bytesOf('a'), inTime())).not.toBeNull();
  });

  test('a certificate that either side refuses is named, and its renewal is picked up', async () => {
    const folder = temporaryDirectory();
    cpSync(foreign, folder, { recursive: true });
    const store = await open(etcd.url(), { etcd: filesIn(folder) });
    await expectProblem(store.read(inTime()), 'CERTIFICATE');
    cpSync(join(certs, 'ca.crt'), join(folder, 'ca.crt'));
    // The reset of the connection can overtake the alert, so only the hint is certain.
    await expect(store.read(inTime())).rejects.toMatchObject({
      hint: expect.stringContaining('--etcd-cert'),
    });
    cpSync(certs, folder, { recursive: true });
    expect(await readWhenBack(store)).toBeNull();
  });

  test('a password is read again, and gives only the permissions of its user', async () => {
    const passwordFile = join(temporaryDirectory(), 'password');
    writeFileSync(passwordFile, 'mistaken\n');
    const options = { etcd: { ...filesIn(certs, 'node'), user: 'kvs', passwordFile } };
    const store = await open(etcd.url('own'), options);
    await expectProblem(store.read(inTime()), 'LOGIN');
    writeFileSync(passwordFile, 'secret\n');
    expect(await store.read(inTime())).toBeNull();
    await expectProblem((await open(etcd.url('other'), options)).read(inTime()), 'DENIED');
  });

  test('a view leader takes its credentials from its options', async () => {
    const passwordFile = join(temporaryDirectory(), 'password');
    writeFileSync(passwordFile, 'secret');
    const given = { ...filesIn(certs, 'node'), user: 'kvs', 'password-file': passwordFile };
    const flags = Object.entries(given).map(([name, value]) => `--etcd-${name}=${value}`);
    const url = etcd.url('own-view');
    await newCluster(undefined, ['--view-store', url, '--replicas=1', ...flags]).start(1);
    const store = await open(url, { etcd: filesIn(certs) });
    expect(await store.read(inTime())).not.toBeNull();
  });

  test('a token that etcd has withdrawn is replaced within the call', async () => {
    const env = { ETCDCTL_USER: 'kvs', ETCDCTL_PASSWORD: 'secret' };
    const store = await open(etcd.url('own'), { etcd: filesIn(certs, 'node'), env });
    const version = await store.write(null, bytesOf('a'), inTime());
    await etcd.control('auth', 'disable');
    await etcd.control('auth', 'enable');
    const next = await store.write(version, bytesOf('b'), inTime());
    await etcd.stop();
    etcd.members[0]!.start();
    expect(shown(await readWhenBack(store))).toEqual([next, 'b']);
  });
});
