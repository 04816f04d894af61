// Certificates, passwords and bound namespaces in etcd's API.
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import { createCa, createClient, createNode } from '../../../src/cli/files/certs-directory.js';
import { connect } from '../../../src/client/index.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { credentialsOf } from '../../../src/transport/security/credentials.js';
import { ElectionService } from '../../../src/wire/gen/etcd/election.js';
import { LockService } from '../../../src/wire/gen/etcd/lock.js';
import {
  AuthService,
  ClusterService,
  LeaseService,
  MaintenanceService,
} from '../../../src/wire/gen/etcd/rpc.js';
import { afterTest, OwnCluster, temporaryDirectory } from '../support.js';
import { describeWith } from '../view-stores/shared.js';
import { bytes, EtcdClient, failureOf, prefix } from './support.js';

jest.setTimeout(180_000);

const DENIED = '7 etcdserver: permission denied';
const WRONG = '3 etcdserver: authentication failed, invalid user ID or password';

async function start(...users: string[]) {
  const certsDir = join(temporaryDirectory(), 'certs');
  await createCa(certsDir);
  await createNode(['127.0.0.1'], certsDir);
  for (const user of ['root', ...users]) await createClient(user, certsDir);
  const audit = join(temporaryDirectory(), 'audit.log');
  const cluster = new OwnCluster({
    directory: temporaryDirectory(),
    certsDir,
    serverOptions: ['--audit-log', audit],
  });
  afterTest(() => cluster.killAll());
  await cluster.start(1);
  const tls = { directory: certsDir, user: 'root' };
  const kvs = await connect({ addresses: cluster.leaderAddress, tls, timeoutMs: 30_000 });
  afterTest(() => kvs.close({ timeoutMs: 0 }));
  const { listen } = cluster.servers[0]!;
  const ca = readFileSync(join(certsDir, 'ca.crt'), 'utf8');
  /** Without a user, the client has no certificate. */
  const as = (user?: string): EtcdClient =>
    new EtcdClient(listen, credentialsOf(user ? { certsDir, user } : { tls: { ca } }));
  return { cluster, admin: kvs.admin, as, audited: () => readFileSync(audit, 'utf8') };
}

/** Waits until a change of the view has reached the server. */
function until(expected: string, call: () => Promise<unknown>): Promise<void> {
  return waitFor(expected, 20_000, async () => (await failureOf(call())).startsWith(expected));
}

test('each bound user sees a store of its own, with its own permissions', async () => {
  const { cluster, admin, as } = await start('ann', 'bob');
  const [root, ann, bob] = [as('root'), as('ann'), as('bob')];
  expect(await failureOf(ann.get('a'))).toBe(DENIED);
  expect(await admin.namespaces.list()).toHaveLength(1);
  const ids = new Set([(await root.put('a', 'root')).header!.clusterId]);
  for (const [name, etcd] of Object.entries({ ann, bob })) {
    await admin.namespaces.create(`of-${name}`, { kind: 'ordered' });
    await admin.users.grant(name, { namespace: `of-${name}`, prefix: 'a', read: true });
    await admin.users.grant(name, { namespace: `of-${name}`, write: true });
    expect((await cluster.client(['user', 'bind', name, `of-${name}`])).code).toBe(0);
    await until('no failure', () => etcd.put('a', name));
    ids.add((await etcd.put('b', 'secret')).header!.clusterId);
  }
  const values = await Promise.all([root, ann, bob].map((etcd) => etcd.get('a')));
  expect([values, ids.size]).toEqual([['root', 'ann', 'bob'], 3]);
  expect((await admin.users.list()).map(({ bound }) => bound)).toEqual(['of-ann', 'of-bob']);
  const { members } = await ann.call(ClusterService.memberList, { linearizable: false });
  expect(members[0]!.clientURLs).toEqual([`https://${cluster.servers[0]!.listen}`]);
  const forbidden = [
    ann.get('b'),
    ann.put('b', '', { prevKv: true }),
    ann.delete({ key: bytes('b'), prevKv: true }),
    ann.call(MaintenanceService.hash, {}),
    ann.call(MaintenanceService.moveLeader, { targetID: '1' }),
  ];
  expect(await Promise.all(forbidden.map(failureOf))).toEqual(forbidden.map(() => DENIED));

  // An administrator may use every namespace, and still must not end up in another one.
  await admin.users.grant('bob', { admin: true });
  await admin.namespaces.delete('of-bob');
  await until('9 kvs: namespace of-bob was deleted', () => bob.get('a'));
  await admin.users.unbind('bob');
  await until('no failure', () => bob.get('a'));
  expect(await bob.get('a')).toBe('root');
});

test('a token is a password, until it is revoked', async () => {
  const { admin, as, audited } = await start();
  await admin.namespaces.create('etcd', { kind: 'ordered' });
  await admin.users.grant('app', { namespace: 'etcd', read: true, write: true });
  const password = await admin.tokens.create('app');
  const etcd = as();
  const logIn = (name: string, secret: string) =>
    etcd.call(AuthService.authenticate, { name, password: secret });
  expect(await failureOf(etcd.get('a'))).toBe('3 etcdserver: user name is empty');
  await until('no failure', () => logIn('app', password));
  expect(await failureOf(logIn('root', password))).toBe(WRONG);
  expect(await failureOf(logIn('app', `${password}x`))).toBe(WRONG);
  etcd.metadata.set('token', (await logIn('app', password)).token);
  await etcd.put('a', '1');
  expect((await etcd.call(AuthService.authStatus, {})).enabled).toBe(true);

  const next = await admin.tokens.create('app');
  const [{ id }] = (await admin.users.list())[0]!.tokens as [{ id: string; expiresMs: number }];
  await admin.tokens.revoke('app', { id });
  await until('16 etcdserver: invalid auth token', () => etcd.get('a'));
  expect(await failureOf(logIn('app', password))).toBe(WRONG);
  // Clients send their former token along.
  etcd.metadata.set('token', (await logIn('app', next)).token);
  expect(await etcd.get('a')).toBe('1');

  const lines = [/Authenticate.*UNAUTHENTICATED/, /"app".*"namespace":"etcd","keys":\["a"\]/];
  await waitFor('the audit lines', 20_000, () => lines.every((line) => line.test(audited())));
  expect(audited()).not.toContain(password);
});

test('users of one store cannot use the leases, locks and elections of each other', async () => {
  const { admin, as } = await start('ann', 'bob');
  for (const name of ['etcd', 'other']) await admin.namespaces.create(name, { kind: 'ordered' });
  for (const user of ['bob', 'ann']) {
    await admin.users.grant(user, {
      namespace: 'etcd',
      prefix: `${user}/`,
      read: true,
      write: true,
    });
  }
  const [ann, bob, name, value] = [as('ann'), as('bob'), bytes('ann/job'), bytes('')];
  await until('no failure', () => ann.put('ann/a', ''));
  const { ID } = await ann.call(LeaseService.leaseGrant, { ID: '0', TTL: 600 });
  const { leader } = await ann.call(ElectionService.campaign, { name, lease: ID, value });
  const forbidden = [
    bob.range({ ...prefix(''), countOnly: true }),
    bob.txn({ compare: [{ key: leader!.key }] }),
    bob.put('bob/a', '', { lease: ID }),
    bob.call(LeaseService.leaseRevoke, { ID }),
    bob.call(LeaseService.leaseKeepAlive, { ID }),
    bob.call(LeaseService.leaseTimeToLive, { ID, keys: true }),
    bob.call(LeaseService.leaseLeases, {}),
    bob.call(LockService.lock, { name, lease: '0' }),
    bob.call(LockService.lock, { name: bytes('bob/job'), lease: ID }),
    bob.call(LockService.unlock, { key: leader!.key }),
    bob.call(ElectionService.proclaim, { leader, value }),
    bob.call(ElectionService.resign, { leader }),
    bob.call(ElectionService.leader, { name }),
    bob.call(ElectionService.observe, { name }),
  ];
  expect(await Promise.all(forbidden.map(failureOf))).toEqual(forbidden.map(() => DENIED));
  const { ended } = await bob.watching('bob/a');
  await admin.users.bind('bob', 'other');
  expect(await ended).toMatch(/^9 kvs: the user is not bound/);
});

describeWith('etcdctl')('etcdctl', () => {
  test('a user with a certificate and one with a password see only their stores', async () => {
    const { cluster, admin, as } = await start('ann');
    const password = await admin.tokens.create('bob');
    for (const user of ['bob', 'ann']) {
      await admin.namespaces.create(`of-${user}`, { kind: 'ordered' });
      await admin.users.grant(user, { namespace: `of-${user}`, read: true, write: true });
      await admin.users.bind(user, `of-${user}`);
    }
    await until('no failure', () => as('ann').get('a'));
    const file = (name: string): string => join(cluster.certsDir!, name);
    const common = [
      `--endpoints=https://${cluster.servers[0]!.listen}`,
      `--cacert=${file('ca.crt')}`,
      '--dial-timeout=60s',
      '--command-timeout=60s',
    ];
    /** Resolves to the output and the errors. */
    const etcdctl = (identity: string[]) => (command: string) =>
      new Promise<string>((resolve) => {
        const args = [...common, ...identity, ...command.split(' ')];
        execFile('etcdctl', args, (error, out, errors) => resolve(error ? errors : out));
      });
    const ann = etcdctl([`--cert=${file('client.ann.crt')}`, `--key=${file('client.ann.key')}`]);
    const bob = etcdctl(['--user=bob', `--password=${password}`]);
    const [, lease] = (await ann('lease grant 600')).split(' ');
    expect(await ann(`put both ann --lease=${lease}`)).toBe('OK\n');
    for (const key of ['both', 'own']) expect(await bob(`put ${key} bob`)).toBe('OK\n');
    expect(await bob('get  --prefix')).toBe('both\nbob\nown\nbob\n');
    expect(await bob('lease list')).toBe('found 0 leases\n');
    expect(await bob(`lease revoke ${lease}`)).toMatch(/lease not found/);
    expect(await bob('del  --prefix')).toBe('2\n');
    expect(await ann('get  --prefix')).toBe('both\nann\n');
    expect(await etcdctl([])('get both')).toMatch(/user name is empty/);
    const wrong = etcdctl(['--user=ann', `--password=${password}`]);
    expect(await wrong('get both')).toMatch(/authentication failed/);
  });
});
