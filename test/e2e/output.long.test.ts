// Exit code 0 means that the output and the files of a command are complete.
import { spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';

import { beforeAll, expect, jest, test } from '@jest/globals';

import { LIMITS } from '../../src/core/common/limits.js';
import { BIN } from '../../src/embedded/programs.js';
import { type SharedCluster, sharedCluster, unique } from '../support/shared-cluster.js';
import { clientOf, startCluster, temporaryDirectory } from './support.js';

jest.setTimeout(300_000);

/** Lets a file take only the first 1,024 bytes, as a disk does that becomes full. */
const SMALL_FILES = 'ulimit -f 1;';
const NO_SPACE = 'ulimit -f 0;';
const key = unique('large');
let cluster: SharedCluster;

beforeAll(async () => {
  cluster = await sharedCluster();
  expect((await cluster.client(['set', key, 'x'.repeat(500_000)])).code).toBe(0);
});

function bash(script: string, cwd = temporaryDirectory(), leader = cluster.leaderAddress) {
  const programs = ['kvs-client', 'kvs-server', 'kvs-viewleader'].map(
    (name) => `${name}() { "${process.execPath}" "${join(BIN, name)}.js" "$@"; };`,
  );
  const env = { PATH: process.env['PATH'], KVS_LEADER: leader, KVS_TIMEOUT: '60s' };
  const options = { cwd, env, encoding: 'utf8' } as const;
  return spawnSync('bash', ['--norc', '-o', 'pipefail', '-c', programs.join('') + script], options);
}

const LARGE = [
  ...['get', 'getr', 'scan', 'export', 'watch --snapshot --limit 1'].map(
    (name) => `${name} ${key}`,
  ),
  `shell <<< 'get ${key}'`,
].map((command) => `kvs-client ${command}`);

test.each([
  ...LARGE,
  'kvs-client completion bash',
  'kvs-client --help',
  'kvs-server --help',
  'kvs-viewleader --help',
])('`%s` fails if its file takes only a part of the output', (command) => {
  const stderr = expect.stringContaining('OUTPUT: the output is not complete');
  expect(bash(`${SMALL_FILES} ${command} > file`)).toMatchObject({ status: 6, stderr });
});

test.each([
  `kvs-client export ${key}`,
  `kvs-client count ${key}`,
  'kvs-server --version',
  'kvs-viewleader --check-config',
])('`%s` fails on a full disk', (command) => {
  expect(bash(`${command} > /dev/full`).status).toBe(6);
});

test.each(LARGE)('`%s` exits with 141 and no message if the pipe is closed', (command) => {
  expect(bash(`${command} | head -c 1`)).toMatchObject({ status: 141, stderr: '' });
});

test.each(['backup keygen key', 'cert create-ca --certs-dir .', 'token create ann --file token'])(
  '`%s` leaves no file on a full disk',
  (command) => {
    const directory = temporaryDirectory();
    const stderr = expect.stringContaining('DISK_FULL');
    const ran = bash(`${NO_SPACE} kvs-client ${command}`, directory);
    expect(ran).toMatchObject({ status: 1, stderr });
    expect(readdirSync(directory)).toEqual([]);
  },
);

test('a CA keeps its key if the certificate of its successor does not fit on the disk', () => {
  const directory = temporaryDirectory();
  const create = 'kvs-client cert create-ca --force --certs-dir .';
  const files = () => readdirSync(directory).map((name) => readFileSync(join(directory, name)));
  expect(bash(create, directory).status).toBe(0);
  const before = files();
  expect(bash(SMALL_FILES + create, directory).status).toBe(1);
  expect(files()).toEqual(before);
});

test.each(['crt', 'key'])('`cert create-cluster` does not accept a cut node.%s', (extension) => {
  const directory = temporaryDirectory();
  const create = 'kvs-client cert create-cluster db1 --certs-dir .';
  expect(bash(create, directory).status).toBe(0);
  truncateSync(join(directory, `db1/node.${extension}`), 100);
  const stderr = expect.stringContaining('BAD_FILE');
  expect(bash(create, directory)).toMatchObject({ status: 1, stderr });
});

test('a backup or a session that does not fit on the disk leaves nothing', async () => {
  const own = await startCluster(1);
  const kvs = await clientOf(own);
  await kvs.admin.namespaces.create('carts', { kind: 'causal' });
  await kvs.set('large', randomBytes(10_000));
  const directory = temporaryDirectory();
  for (const script of [
    `${SMALL_FILES} kvs-client backup file`,
    `${NO_SPACE} kvs-client -n carts set a 1 --session file`,
  ]) {
    const stderr = expect.stringContaining('DISK_FULL');
    expect(bash(script, directory, own.leaderAddress)).toMatchObject({ status: 1, stderr });
  }
  expect(readdirSync(directory)).toEqual([]);
  expect(await kvs.namespace('carts').get('a')).toBeNull();
});

test.each(['hashed', 'ordered', 'causal'] as const)(
  'an export of a namespace of the kind %s returns with its bytes and its times to live',
  async (kind) => {
    const own = await startCluster(1);
    const kvs = await clientOf(own, 60_000);
    await kvs.admin.namespaces.create('saved', { kind });
    const space = kvs.namespace('saved');
    const values = new Map([
      [Buffer.from('user 1'), Buffer.from('{"name":"Ann","plan":"free"}')],
      [Buffer.from([0xff, 0, 10]), randomBytes(LIMITS.valueBytes)],
      [Buffer.from('controls'), Buffer.alloc(LIMITS.valueBytes, 1)],
      [Buffer.from('empty'), Buffer.alloc(0)],
    ]);
    for (const [name, value] of values) await space.set(name, value);
    await space.set('expiring', 'soon', { ttlMs: 3_600_000 });
    const lines = [
      '-n saved export > file',
      'namespace delete saved',
      `namespace create saved --kind ${kind}`,
      'import file',
    ];
    const script = lines.map((line) => `kvs-client ${line}`).join(' && ');
    expect(bash(script, undefined, own.leaderAddress)).toMatchObject({ status: 0 });
    const again = (await clientOf(own, 60_000)).namespace('saved');
    expect(await again.count()).toBe(values.size + 1);
    for (const [name, value] of values) {
      expect((await again.get(name))?.value.equals(value)).toBe(true);
    }
    expect(await again.ttl('expiring')).toBeGreaterThan(0);
    expect(await again.ttl('empty')).toBe(0);
  },
);

test('a key that does not expire stays so in a namespace with a time to live', async () => {
  const kvs = await clientOf(cluster, 60_000);
  const name = unique('cache');
  await kvs.admin.namespaces.create(name, { ttlMs: 3_600_000 });
  const cache = kvs.namespace(name);
  await cache.set('kept', 'always');
  await cache.expire('kept', null);
  const { stdout } = await cluster.client(['-n', name, 'export']);
  expect((await cluster.client(['import', '-'], stdout)).code).toBe(0);
  expect(await cache.ttl('kept')).toBe(0);
});
