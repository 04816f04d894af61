// Certificates as `kvs-client cert` creates them, in real TLS 1.3 handshakes.
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { copyFile, mkdtemp, readFile, readdir, rm, stat } from 'node:fs/promises';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { connect, createServer } from 'node:tls';

import { afterAll, beforeAll, beforeEach, describe, expect, test } from '@jest/globals';

import { createCa, createClient, createNode } from '../../src/cli/files/certs-directory.js';
import { kvsClient } from './support.js';

const DAY_MS = 86_400_000;

let root: string;
let dir: string;
let directories = 0;

beforeAll(async () => {
  root = await mkdtemp(join(tmpdir(), 'kvs-certs-'));
});
beforeEach(() => {
  dir = join(root, String((directories += 1)));
});
afterAll(() => rm(root, { recursive: true }));

/** Runs `cert` on the directory of the test. */
const cert = (...argv: string[]): ReturnType<typeof kvsClient> =>
  kvsClient(['cert', ...argv, '--certs-dir', dir]);

async function contents(of = dir): Promise<Record<string, string>> {
  const names = await readdir(of);
  const files = names.map(async (name) => [name, await readFile(join(of, name), 'utf8')]);
  return Object.fromEntries(await Promise.all(files)) as Record<string, string>;
}

interface Side {
  readonly dir: string;
  /** Of the files without `.crt` and `.key`. */
  readonly name: string;
}

/** Returns 'accepted', 'client refused', or the code of the error with which the client refuses. */
async function handshake(serving: Side, connecting: Side, servername?: string): Promise<string> {
  const identity = async ({ dir: of, name }: Side): Promise<object> => ({
    ca: await readFile(join(of, 'ca.crt')),
    cert: await readFile(join(of, `${name}.crt`)),
    key: await readFile(join(of, `${name}.key`)),
    minVersion: 'TLSv1.3',
  });
  const mutual = { requestCert: true, rejectUnauthorized: true };
  const server = createServer({ ...(await identity(serving)), ...mutual }, (socket) => {
    socket.on('error', () => undefined);
    socket.end('accepted');
  });
  server.on('tlsClientError', () => undefined);
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  const name = servername === undefined ? {} : { servername };
  const socket = connect({ host: '127.0.0.1', port, ...name, ...(await identity(connecting)) });
  try {
    let answer = '';
    for await (const chunk of socket) answer += String(chunk);
    return answer === '' ? 'client refused' : answer;
  } catch (error) {
    const { code = '' } = error as NodeJS.ErrnoException;
    return code === 'ECONNRESET' ? 'client refused' : code;
  } finally {
    socket.destroy();
    server.close();
  }
}

describe('in a handshake', () => {
  let node: Side;
  let client: Side;

  beforeEach(async () => {
    await createCa(dir);
    await createNode(['db1.example.com', '127.0.0.1', '::1', '*.kvs.svc'], dir);
    await createClient('root', dir);
    node = { dir, name: 'node' };
    client = { dir, name: 'client.root' };
  });

  test('nodes accept clients and each other, by every name of the node', async () => {
    expect(await handshake(node, client)).toBe('accepted');
    expect(await handshake(node, node)).toBe('accepted');
    expect(await handshake(node, client, 'db1.example.com')).toBe('accepted');
    expect(await handshake(node, client, 'kvs-0.kvs.svc')).toBe('accepted');
  });

  test('a node does not pass under another name', async () => {
    expect(await handshake(node, client, 'db2.example.com')).toBe('ERR_TLS_CERT_ALTNAME_INVALID');
  });

  test('a client does not pass as a server', async () => {
    expect(await handshake(client, client)).toBe('INVALID_PURPOSE');
  });

  test('certificates of another CA are refused by both sides', async () => {
    const other = join(dir, 'other');
    await createCa(other);
    await createClient('root', other);
    const stranger = { dir: other, name: 'client.root' };
    expect(await handshake(node, stranger)).toBe('SELF_SIGNED_CERT_IN_CHAIN');
    // The stranger trusts the node, but not the other way round.
    await copyFile(join(dir, 'ca.crt'), join(other, 'ca.crt'));
    expect(await handshake(node, stranger)).toBe('client refused');
  });

  test('a new CA replaces the former one without a refused handshake', async () => {
    const renewed = join(dir, 'renewed');
    await createCa(dir, { force: true });
    await createNode(['127.0.0.1'], renewed, { caDir: dir });
    await createClient('root', renewed, { caDir: dir });
    const newNode = { dir: renewed, name: 'node' };
    const newClient = { dir: renewed, name: 'client.root' };
    for (const server of [node, newNode]) {
      expect(await handshake(server, client)).toBe('accepted');
      expect(await handshake(server, newClient)).toBe('accepted');
    }

    expect(await cert('retire-ca')).toMatchObject({ code: 1, stdout: '' });
    expect(await handshake(newNode, client)).toBe('accepted');
    await createNode(['127.0.0.1'], dir, { force: true });
    await copyFile(join(dir, 'client.root.crt'), join(renewed, 'client.former.crt'));
    await copyFile(join(dir, 'client.root.key'), join(renewed, 'client.former.key'));
    await createClient('root', dir, { force: true });
    expect(await cert('retire-ca')).toMatchObject({ code: 0, stderr: '' });
    expect(await handshake(node, newClient)).toBe('accepted');
    expect(await handshake(node, { dir: renewed, name: 'client.former' })).toBe('client refused');
  });
});

test('the commands write certificates for people and programs', async () => {
  const { code, stdout } = await cert('create-ca');
  expect({ code, stdout }).toMatchObject({ code: 0, stdout: expect.stringContaining('ca.crt') });
  const db1 = join(dir, 'db1');
  const argv = ['create-node', 'db1', '--ca', dir, '--certs-dir', db1, '--expires', '20d'];
  const told = await kvsClient(['-o', 'json', 'cert', ...argv]);
  expect(told).toMatchObject({ code: 0, targets: [] });
  const { file, expires } = JSON.parse(told.stdout) as Record<string, string>;
  expect(file).toBe(join(db1, 'node.crt'));
  expect(Math.abs(Date.parse(expires ?? '') - Date.now() - 20 * DAY_MS)).toBeLessThan(60_000);
  expect(Object.keys(await contents(db1)).toSorted()).toEqual(['ca.crt', 'node.crt', 'node.key']);

  const listed = await kvsClient(['cert', 'list', '--certs-dir', db1]);
  expect(listed.stdout).toMatch(/ca\.crt +kvs CA +ca .*\n.*node\.crt +db1 +node /);
  expect(listed.stderr).toMatch(/node\.crt: the certificate of db1 expires in \d+ days/);
  expect(listed.stderr).not.toContain('ca.crt');
});

test('only the owner may read keys', async () => {
  await createCa(dir);
  await createNode(['db1'], dir);
  await createClient('ann', dir);
  const keys = (await readdir(dir)).filter((name) => name.endsWith('.key'));
  expect(keys).toHaveLength(3);
  for (const name of keys) expect((await stat(join(dir, name))).mode & 0o777).toBe(0o600);
});

test('subjects distinguish nodes from clients', async () => {
  await createCa(dir);
  const subjectOf = async ({ file }: { file: string }): Promise<string> =>
    new X509Certificate(await readFile(file)).subject;
  expect(await subjectOf(await createClient('a_b@c.d-e', dir))).toBe('CN=a_b@c.d-e\nOU=client');
  expect(await subjectOf(await createNode(['db1', 'db2'], dir))).toBe('CN=db1\nOU=node');
});

test('no certificate outlives its CA', async () => {
  const ca = await createCa(dir, { validMs: DAY_MS });
  expect((await createNode(['db1'], dir)).expires).toEqual(ca.expires);
});

test('existing files are replaced only with --force', async () => {
  for (const argv of [['create-ca'], ['create-node', 'db1'], ['create-client', 'ann']]) {
    expect(await cert(...argv)).toMatchObject({ code: 0 });
    const before = await contents();
    const refused = await cert(...argv);
    expect(refused).toMatchObject({ code: 1, stdout: '' });
    expect(refused.stderr).toMatch(/FILE_EXISTS: .*--force/);
    expect(await contents()).toEqual(before);
  }
  const before = await contents();
  expect(await cert('create-client', 'ann', '--force')).toMatchObject({ code: 0 });
  expect((await contents())['client.ann.key']).not.toBe(before['client.ann.key']);
});

test('a CA is not overwritten with the certificate of another one', async () => {
  const other = join(dir, 'other');
  await createCa(dir);
  await createCa(other);
  const before = await contents(other);
  await expect(createNode(['db1'], other, { caDir: dir, force: true })).rejects.toThrow('ca.key');
  expect(await contents(other)).toEqual(before);
});

test('a key that does not belong to the CA signs nothing', async () => {
  await createCa(dir);
  await createNode(['db1'], dir);
  await copyFile(join(dir, 'node.key'), join(dir, 'ca.key'));
  const { code, stderr } = await cert('create-client', 'ann');
  expect(code).toBe(1);
  expect(stderr).toMatch(/BAD_FILE: .*ca\.key is not the/);
});

test.each([
  ['create-client', ''],
  ['create-client', '../root'],
  ['create-client', 'a b'],
  ['create-client', 'a\n'],
  ['create-client', 'é'],
  ['create-client', 'a'.repeat(65)],
  ['create-node', ''],
  ['create-node', 'db1:7400'],
  ['create-node', '[::1]'],
  ['create-node', 'fe80::1%eth0'],
  ['create-node', '10.0.0.300'],
  ['create-node', 'a..b'],
  ['create-node', 'db1,db2'],
])('%s refuses %j', async (command, name) => {
  const { code, stderr } = await cert(command, name);
  expect(code).toBe(2);
  expect(stderr).toContain('USAGE');
});

describe('create-cluster', () => {
  const issuersOf = async (file: string): Promise<string[]> => {
    const read = async (path: string) => new X509Certificate(await readFile(join(dir, path)));
    const issuers = [];
    for (const ca of ['ca', 'etcd-ca']) {
      if ((await read(file)).verify((await read(`${ca}/ca.crt`)).publicKey)) issuers.push(ca);
    }
    return issuers;
  };

  test("gives each machine one directory, and the view's etcd a CA of its own", async () => {
    await cert('create-cluster', 'db1,127.0.0.1', '10.0.0.2');
    const signed = { node: 'ca', 'client.backup': 'ca', etcd: 'etcd-ca', 'etcd-client': 'etcd-ca' };
    const files = Object.keys(signed).flatMap((name) => [`${name}.crt`, `${name}.key`]);
    expect(new Set(await readdir(join(dir, 'db1')))).toEqual(
      new Set([...files, 'ca.crt', 'etcd-ca.crt']),
    );
    for (const [name, ca] of Object.entries({ ...signed, ca: 'ca', 'etcd-ca': 'etcd-ca' })) {
      expect(await issuersOf(`10.0.0.2/${name}.crt`)).toEqual([ca]);
    }
    for (const user of ['root', 'monitor']) {
      const client = { dir: join(dir, user), name: `client.${user}` };
      expect(await handshake({ dir: join(dir, 'db1'), name: 'node' }, client)).toBe('accepted');
    }
  });

  test('adds machines and renews certificates under the same CAs', async () => {
    await cert('create-cluster', 'db1');
    const before = await contents(join(dir, 'db1'));
    await cert('create-cluster', 'db1', 'db2');
    expect(await contents(join(dir, 'db1'))).toEqual(before);
    expect(await issuersOf('db2/node.crt')).toEqual(['ca']);
    await cert('create-cluster', 'db1', '--force');
    const after = await contents(join(dir, 'db1'));
    expect(Object.keys(after).filter((name) => after[name] === before[name])).toEqual([
      'ca.crt',
      'etcd-ca.crt',
    ]);
  });

  test('writes nothing if a CA was moved away, or a name is wrong', async () => {
    await cert('create-cluster', 'db1');
    await rm(join(dir, 'etcd-ca'), { recursive: true });
    expect((await cert('create-cluster', 'db2', '--force')).stderr).toContain('FILE_EXISTS');
    for (const name of ['ca', 'db2', '../up', 'db3,']) {
      expect((await cert('create-cluster', 'db2', name)).stderr).toContain('USAGE');
    }
    expect(await readdir(dir)).toEqual(['ca', 'db1', 'monitor', 'root']);
  });
});
