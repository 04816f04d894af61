// A cluster with certificates: permissions, stolen identities, secrets, and new certificates.
import { cpSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';
import { type ServiceError, status } from '@grpc/grpc-js';

import {
  createCa,
  createClient,
  createNode,
  retireCas,
} from '../../../src/cli/files/certs-directory.js';
import { connect, type KvsClient } from '../../../src/client/index.js';
import { channelCredentials, channelOptions } from '../../../src/tools/harness/grpc-js.js';
import { credentialsOf } from '../../../src/transport/security/credentials.js';
import { KeyValueServiceClient } from '../../../src/wire/gen/kvs/v1/kv.js';
import type { LocalCluster } from '../../../src/tools/harness/local-cluster.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { afterTest, OwnCluster, temporaryDirectory } from '../support.js';
import { clientAt, outcome } from './support.js';

jest.setTimeout(180_000);

const HOST = '127.0.0.1';

/** Starts a cluster with the certificates of `root` and of the other users. */
async function start(servers: number, ...users: string[]): Promise<LocalCluster> {
  const certsDir = join(temporaryDirectory(), 'certs');
  await createCa(certsDir);
  await createNode([HOST], certsDir);
  for (const user of ['root', ...users]) await createClient(user, certsDir);
  const cluster = new OwnCluster({
    directory: temporaryDirectory(),
    certsDir,
    // Secrets must not appear even in the most detailed log.
    leaderOptions: ['--log-level', 'debug'],
    serverOptions: ['--log-level', 'debug'],
  });
  afterTest(() => cluster.killAll());
  await cluster.start(servers);
  return cluster;
}

test('unary calls and frames of every kind need the right permission for their key', async () => {
  const cluster = await start(1, 'reader', 'writer', 'nobody');
  const root = await clientAt(cluster, 0, { user: 'root' });
  await root.set('k', 'v');
  await root.admin.users.grant('reader', { prefix: 'k', read: true });
  await root.admin.users.grant('writer', { prefix: 'k', write: true });
  const { listen } = cluster.servers[0]!;
  const { certsDir = '' } = cluster;
  const key = Buffer.from('k');
  const anonymous = { namespace: '', client: Buffer.alloc(0), clientSequence: 0 };
  const write = {
    key,
    value: key,
    delete: false,
    condition: 0,
    ifVersion: 0,
    ttlMs: 0,
    lease: 0,
  };
  type Done = (error: ServiceError | null) => void;
  const calls: Record<
    string,
    ['read' | 'write', (client: KeyValueServiceClient, done: Done) => unknown]
  > = {
    get: [
      'read',
      (client, done) => client.get({ key, confirm: false, keysOnly: false, namespace: '' }, done),
    ],
    confirmedGet: [
      'read',
      (client, done) => client.get({ key, confirm: true, keysOnly: false, namespace: '' }, done),
    ],
    getR: ['read', (client, done) => client.getR({ keys: [key], namespace: '' }, done)],
    set: ['write', (client, done) => client.set({ ...write, ...anonymous }, done)],
    setR: [
      'write',
      (client, done) => client.setR({ writes: [write], steps: [], ...anonymous }, done),
    ],
    delete: ['write', (client, done) => client.delete({ ...write, ...anonymous }, done)],
  };
  const { PERMISSION_DENIED, OK } = status;
  for (const user of ['reader', 'writer', 'nobody']) {
    const credentials = channelCredentials(credentialsOf({ certsDir, user }), listen);
    const client = new KeyValueServiceClient(listen, credentials, channelOptions());
    afterTest(() => client.close());
    for (const [name, [right, call]] of Object.entries(calls)) {
      const code = await new Promise<status>((resolve) => {
        call(client, (error) => resolve(error === null ? OK : error.code));
      });
      const isGranted = user === (right === 'read' ? 'reader' : 'writer');
      expect([user, name, code]).toEqual([user, name, isGranted ? OK : PERMISSION_DENIED]);
    }
  }
});

test('no user can number the writes of another user', async () => {
  const cluster = await start(1, 'ann', 'eve');
  const root = await clientAt(cluster, 0, { user: 'root' });
  await root.admin.users.grant('ann', { prefix: 'ann', write: true });
  await root.admin.users.grant('eve', { prefix: 'eve', write: true });
  const { listen } = cluster.servers[0]!;
  const { certsDir = '' } = cluster;
  const write = (user: string, key: string, value: string): Promise<number> => {
    const credentials = channelCredentials(credentialsOf({ certsDir, user }), listen);
    const client = new KeyValueServiceClient(listen, credentials, channelOptions());
    afterTest(() => client.close());
    // Both know the client id.
    const numbered = { client: Buffer.from('0123456789abcdef'), clientSequence: 1 };
    const usual = { condition: 0, ifVersion: 0, namespace: '', ttlMs: 0 };
    const request = { key: Buffer.from(key), value: Buffer.from(value), ...usual, ...numbered };
    return new Promise((resolve, reject) => {
      client.set(request, (error, answer) =>
        error === null ? resolve(answer.version) : reject(error),
      );
    });
  };
  const first = await write('eve', 'eve', 'x');
  expect(await write('ann', 'ann', 'y')).toBeGreaterThan(first);
  expect((await root.get('ann'))?.value.toString()).toBe('y');
  // The same user gets the same answer again.
  expect(await write('eve', 'eve', 'z')).toBe(first);
});

test('secrets appear in no log, metric, error or list of processes', async () => {
  const cluster = await start(1);
  const root = await clientAt(cluster, 0, { user: 'root' });
  const token = await root.admin.tokens.create('app');
  await root.admin.users.grant('app', { read: true, write: true });
  const app = await clientAt(cluster, 0, { token });
  const canary = 'canary-5d1f';
  await app.set('key', canary);
  const errors = [
    String(await app.set('key', canary, { ifAbsent: true }).catch((error: Error) => error)),
    String(await clientAt(cluster, 0, { token: `${token}x` }).catch((error: Error) => error)),
  ];
  expect(errors).toEqual([expect.stringMatching(/KvsError/), expect.stringMatching(/token/)]);
  const watching = await app.watch();
  await root.admin.tokens.revoke('app');
  expect(await outcome(clientAt(cluster, 0, { token }))).toBe('UNAUTHENTICATED');
  // Clients that are connected learn it with the next view of their servers.
  await waitFor('the refusal', 20_000, async () => {
    return (await outcome(app.get('key'))) === 'NOT_ALLOWED';
  });
  expect(await outcome(app.set('key', canary))).toBe('NOT_ALLOWED');
  expect(await outcome(watching.next())).toBe('NOT_ALLOWED');
  const { certsDir = '' } = cluster;
  const key = readFileSync(join(certsDir, 'node.key'), 'utf8').split('\n')[1]!;
  const metrics = await cluster.client(['status', '-o', 'json']);
  const seen = [...errors, metrics.stdout.toString()];
  for (const { directory } of cluster.daemons) {
    seen.push(readFileSync(join(directory, 'log'), 'utf8'));
  }
  for (const pid of readdirSync('/proc').filter((name) => /^\d+$/.test(name))) {
    try {
      seen.push(readFileSync(`/proc/${pid}/cmdline`, 'utf8'));
    } catch {
      // The process has ended.
    }
  }
  for (const secret of [canary, token.split('.')[1]!, key]) {
    expect(seen.filter((text) => text.includes(secret))).toEqual([]);
  }
});

test('no other certificate can take over the identity of a server', async () => {
  const cluster = await start(1);
  const { certsDir = '' } = cluster;
  const other = temporaryDirectory();
  await createNode(['localhost', HOST], other, { caDir: certsDir });
  const thief = cluster.servers[0]!;
  await thief.stop();
  const stolen = join(thief.directory, 'stolen');
  cpSync(join(thief.directory, 'data'), stolen, { recursive: true });
  thief.spawn(['--certs-dir', other, '--data-dir', stolen]);
  await waitFor('the refusal', 30_000, () => /WRONG_CERTIFICATE/.test(thief.logTail()));
});

test('all certificates are replaced under load, the CA included, without a failure', async () => {
  const cluster = await start(3);
  const { certsDir = '' } = cluster;
  // Slow machines take long to replace a server.
  const patient = { ...cluster.clientOptions, timeoutMs: 30_000 };
  const failures: unknown[] = [];
  const clients = { isOver: false };
  afterTest(() => {
    clients.isOver = true;
  });
  let done = 0;
  const load = async (): Promise<void> => {
    while (!clients.isOver) {
      try {
        // Each round has connections of its own.
        const client = await connect(patient);
        for (let at = 0; at < 50; at += 1) await client.set(`key${at}`, String(done));
        await client.close();
        done += 1;
      } catch (error) {
        failures.push(error);
      }
    }
  };
  const steady = await connect(patient);
  afterTest(() => steady.close());
  const loads = [load(), load()];
  const rounds = async (count: number): Promise<void> => {
    const wanted = done + count;
    await waitFor('the load to go on', 60_000, () => done >= wanted || failures.length > 0);
    await steady.set('steady', String(done));
  };
  await rounds(2);
  await createCa(certsDir, { force: true });
  // A certificate of the new CA is accepted where the new `ca.crt` is in use.
  const fresh = temporaryDirectory();
  await createClient('root', fresh, { caDir: certsDir });
  const accepts = async (address: string): Promise<boolean> => {
    const options = { addresses: address, tls: { directory: fresh }, timeoutMs: 1000 };
    const client = await connect(options).catch(() => null);
    await client?.close();
    return client !== null;
  };
  for (const { listen } of cluster.daemons) {
    await waitFor('the new CA to be trusted', 30_000, () => accepts(listen));
  }
  await rounds(2);
  await createNode([HOST], certsDir, { force: true });
  await createClient('root', certsDir, { force: true });
  await rounds(2);
  expect(await retireCas(certsDir)).toBe(1);
  await rounds(2);
  const [first] = cluster.servers;
  const { listen } = first!;
  await first!.stop();
  first!.spawn(['--listen', listen]);
  await first!.ready();
  await rounds(2);
  clients.isOver = true;
  await Promise.all(loads);
  expect(failures).toEqual([]);
});

test('the documented steps lock out the thief of a token, a client key, a node key and the CA key', async () => {
  const cluster = await start(1, 'ann');
  const { certsDir = '' } = cluster;
  const leader = cluster.daemons.find((daemon) => !cluster.servers.includes(daemon))!.listen;
  const root = await clientAt(cluster, 0, { user: 'root' });
  const refuses = (client: KvsClient): Promise<unknown> =>
    waitFor('the refusal', 20_000, async () => (await outcome(client.get('k'))) !== 'OK');
  const serves = (client: KvsClient): Promise<unknown> =>
    waitFor('an answer', 20_000, async () => (await outcome(client.get('k'))) === 'OK');

  // An undefined argument must not mean "all keys", "never expires" or "all tokens".
  for (const user of ['app', 'ann']) await root.admin.users.grant(user, { read: true });
  const stolen = await root.admin.tokens.create('app');
  const absent = undefined as never;
  const mistakes = [
    root.admin.users.grant('eve', { prefix: absent, read: true }),
    root.admin.users.grant('eve', { namespace: absent, read: true }),
    root.admin.tokens.create('eve', { ttlMs: absent }),
    root.admin.tokens.revoke('app', { id: absent }),
    root.admin.tokens.revoke('app', { id: '' }),
    root.admin.tokens.revoke('app', absent),
  ].map(outcome);
  expect(new Set(await Promise.all(mistakes))).toEqual(new Set(['INVALID']));
  expect(await outcome(root.admin.users.grant('eve', { admin: true, prefix: 'a' }))).toBe(
    'AMBIGUOUS',
  );

  const fresh = await root.admin.tokens.create('app');
  const options = { addresses: leader, tls: { directory: certsDir }, timeoutMs: 1000 };
  const [former, next, ann] = await Promise.all([
    connect({ ...options, token: stolen }),
    connect({ ...options, token: fresh }),
    connect({ ...options, tls: { directory: certsDir, user: 'ann' } }),
  ]);
  for (const client of [former, next, ann]) {
    afterTest(() => client.close());
    await serves(client);
  }
  const { tokens } = (await root.admin.users.list()).find(({ name }) => name === 'app')!;
  await root.admin.tokens.revoke('app', { id: tokens[0]!.id });
  await refuses(former);
  await root.admin.users.remove('ann');
  await refuses(ann);
  expect(await outcome(next.get('k'))).toBe('OK');

  // The thief uses the key of a node, and leaves a token behind.
  const loot = temporaryDirectory();
  for (const type of ['crt', 'key'])
    cpSync(join(certsDir, `node.${type}`), join(loot, `client.node.${type}`));
  cpSync(join(certsDir, 'ca.crt'), join(loot, 'ca.crt'));
  const thief = await connect({ ...options, tls: { directory: loot } });
  afterTest(() => thief.close());
  const backDoor = await connect({ ...options, token: await thief.admin.tokens.create('root') });
  afterTest(() => backDoor.close());
  await createCa(certsDir, { force: true });
  cpSync(join(certsDir, 'ca.crt'), join(loot, 'ca.crt'));
  await createNode([HOST], certsDir, { force: true });
  for (const user of ['root', 'ann']) await createClient(user, certsDir, { force: true });
  await retireCas(certsDir);
  await waitFor(
    'the refusal',
    20_000,
    async () => (await outcome(thief.admin.users.list())) !== 'OK',
  );
  await refuses(thief);
  await serves(backDoor);
  await waitFor(
    'the revocation',
    20_000,
    async () => (await outcome(root.admin.tokens.revoke('root'))) === 'OK',
  );
  await refuses(backDoor);
  await serves(next);
});
