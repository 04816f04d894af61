// Every record goes into a file and back: binary keys and values, times to live, all namespaces,
// between clusters of different size, with settings and users, also while a server dies (B1).
import { execFileSync, spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { expect, jest, test } from '@jest/globals';

import { BUILD } from '../../src/core/common/build.js';
import { VIEW_FIELDS } from '../../src/cli/backup/view-fields.js';
import type { KvsClient, Namespace } from '../../src/client/index.js';
import { internals } from '../../src/client/internal.js';
import { FORMATS } from '../../src/core/common/formats.js';
import { liveNamespaces } from '../../src/core/view/namespace.js';
import type { View } from '../../src/core/view/view.js';
import { backUpBanks } from '../../src/tools/chaos/bank.js';
import type { LocalCluster } from '../../src/tools/harness/local-cluster.js';
import { withClusters } from '../../src/tools/harness/temporary-clusters.js';
import { pageOf } from './monitoring/support.js';
import { clientOf, startCluster, temporaryDirectory } from './support.js';
import { longTest } from '../support/suite.js';

jest.setTimeout(180_000);

const CLIENT = fileURLToPath(new URL('../../bin/kvs-client.js', import.meta.url));
const HOUR_MS = 3_600_000;
const SPACES = ['', 'orders', 'carts'];

function placeOf(name: string): string[] {
  return name === '' ? [] : ['--namespace', name];
}

async function run(cluster: LocalCluster, ...args: string[]): Promise<Record<string, unknown>> {
  const { code, stdout, stderr } = await cluster.client([...args, '-o', 'json']);
  if (code !== 0) throw new Error(`${args.join(' ')} ended with ${code}: ${stderr}`);
  return JSON.parse(stdout.toString()) as Record<string, unknown>;
}

function spaceOf(client: KvsClient, name: string): Namespace {
  return name === '' ? client : client.namespace(name);
}

async function fill(client: KvsClient): Promise<void> {
  await client.admin.namespaces.create('orders', { ttlMs: 100 * HOUR_MS });
  await client.admin.namespaces.create('carts', { kind: 'causal' });
  for (const name of SPACES) {
    const space = spaceOf(client, name);
    const writes = Array.from({ length: 300 }, (_, index) => {
      const key = Buffer.concat([Buffer.from([index % 256]), randomBytes(1 + (index % 40))]);
      const ttl = name !== '' && index % 3 === 0 ? { ttlMs: HOUR_MS } : {};
      return space.set(key, randomBytes(index * 7), ttl);
    });
    await Promise.all(writes);
  }
}

/** Each record as text, with the hours that it still lives, rounded up. */
async function recordsOf(client: KvsClient): Promise<string[]> {
  const found: string[] = [];
  for (const name of SPACES) {
    for await (const { key, value, ttlMs } of internals(spaceOf(client, name)).export()) {
      const hours = Math.ceil(ttlMs / HOUR_MS);
      found.push(
        `${name} ${Buffer.from(key).toString('hex')} ${hours} ${Buffer.from(value).toString('hex')}`,
      );
    }
  }
  return found.toSorted();
}

test('a backup is restored into a cluster of another size, and an export imported', async () => {
  const [source, target] = [await startCluster(4), await startCluster(1)];
  const [from, to] = [await clientOf(source), await clientOf(target)];
  await fill(from);
  const expected = await recordsOf(from);
  expect(expected).toHaveLength(900);

  const file = join(temporaryDirectory(), 'all.kvs');
  expect(await run(source, 'backup', file)).toMatchObject({ records: 900 });
  const restored = await run(target, 'restore', file);
  expect(restored).toMatchObject({ records: 900, kept: 0, expired: 0 });
  expect(await recordsOf(to)).toEqual(expected);

  // Again: nothing is replaced unless that was said.
  const refused = await target.client(['restore', file]);
  expect(refused).toMatchObject({ code: 1 });
  expect(refused.stderr).toContain('NOT_EMPTY');
  const kept = await run(target, 'restore', file, '--existing', 'keep');
  expect(kept).toMatchObject({ records: 0, kept: 900 });

  for (const name of SPACES) {
    const exported = await source.client([...placeOf(name), 'export', '-o', 'json']);
    const lines = join(temporaryDirectory(), 'export');
    writeFileSync(lines, exported.stdout);
    const told = await run(target, 'import', lines);
    expect(told).toMatchObject({ records: 300, replaced: 300, skipped: 0, failed: 0 });
  }
  expect(await recordsOf(to)).toEqual(expected);
});

/** Returns the fields that a restore brings back, each with its values in the view. */
function restoredIn(view: View): Map<string, unknown[]> {
  const spaces = liveNamespaces(view)
    .slice(1)
    .toSorted((one, other) => one.name.localeCompare(other.name));
  const users = Array.from(view.users.values());
  const parts: Record<Exclude<keyof typeof VIEW_FIELDS, 'view'>, readonly object[]> = {
    parameters: [view.parameters],
    namespace: spaces,
    history: spaces.flatMap(({ history }) => history ?? []),
    user: users.map((user) => {
      const names = user.grants.map(({ namespace }) => view.namespaces.get(namespace)?.name);
      return { ...user, grants: names };
    }),
    grant: users.flatMap(({ grants }) => grants),
    token: users.flatMap(({ tokens }) => tokens),
  };
  const found = new Map<string, unknown[]>();
  for (const [part, objects] of Object.entries(parts)) {
    for (const [field, fate] of Object.entries(VIEW_FIELDS[part as keyof typeof parts])) {
      if (fate === 'restored')
        found.set(
          `${part}.${field}`,
          objects.map((one) => Reflect.get(one, field)),
        );
    }
  }
  return found;
}

async function wholeViewOf(cluster: LocalCluster, client: KvsClient): Promise<View> {
  return internals(client).wholeView((await cluster.status()).epoch);
}

test('namespaces, settings and users come back, and versions continue above the lost ones', async () => {
  const [source, target] = await Promise.all([startCluster(1), startCluster(1)]);
  const [from, to] = [await clientOf(source), await clientOf(target)];
  const { namespaces, users, tokens, settings } = from.admin;
  await namespaces.create('gone');
  await namespaces.delete('gone');
  await namespaces.create('orders', { ttlMs: HOUR_MS, replicas: 2, previous: true, maxBytes: 1e9 });
  await namespaces.create('config', { kind: 'ordered', history: { ms: 1e7, bytes: 1e8 } });
  await namespaces.change('default', { maxBytes: 2e9 });
  await settings.change({ replicas: 2, minInSync: 1, rebalanceRateBytes: 1e6, slowAfterMs: 9000 });
  await users.grant('ann', { admin: true });
  await users.grant('shop', { namespace: 'orders', prefix: 'a/', read: true, write: true });
  await run(source, 'user', 'bind', 'shop', 'config');
  await tokens.create('shop', { ttlMs: HOUR_MS });
  await from.namespace('orders').set('a/1', 'stays');
  await from.namespace('orders').expire('a/1', null);
  const config = from.namespace('config', { kind: 'ordered' });
  await config.set('a', 'saved');
  const saved = restoredIn(await wholeViewOf(source, from));
  const fresh = restoredIn(await wholeViewOf(target, to));
  for (const [field, values] of saved) {
    const isOwn = values.some((value) => value && !fresh.get(field)!.includes(value));
    expect([field, isOwn]).toEqual([field, true]);
  }

  // A backup needs no view leader.
  await source.leader.kill();
  const file = join(temporaryDirectory(), 'all.kvs');
  await run(source, 'backup', file, '--server', source.servers[0]!.listen);
  const lost = await config.set('a', 'lost');
  const { version } = await from.set('later', '');
  await source.killAll();
  expect(await run(target, 'backup', 'verify', file, '--leader', '127.0.0.1:1')).toMatchObject({
    format: FORMATS.backup,
    build: BUILD.name,
    records: 2,
    users: 2,
    namespaces: [{ name: 'default' }, { name: 'orders', records: 1 }, { kind: 'ordered' }],
  });

  expect(await run(target, 'restore', file)).toMatchObject({ records: 2, users: 2 });
  expect(restoredIn(await wholeViewOf(target, to))).toEqual(saved);
  expect(await to.namespace('orders').ttl('a/1')).toBe(0);
  expect((await to.set('later', '')).version).toBeGreaterThan(version + 2 ** 32);
  const restored = to.namespace('config', { kind: 'ordered' });
  expect((await restored.set('b', '')).version).toBeGreaterThan(lost.version + 2 ** 32);
  const misled = restored.watch({}, { after: lost.version }).then((watch) => watch.next());
  await expect(misled).rejects.toMatchObject({ code: 'COMPACTED' });
  const lock = await to.lock('first');
  expect(lock.token).toBeGreaterThan(2 ** 32);
  await lock.release();

  const one = ['restore', file, '--namespace', 'orders', '--as', 'copy'];
  expect(await run(target, ...one)).toMatchObject({ records: 1, users: 1 });
  expect(String((await to.namespace('copy').get('a/1'))?.value)).toBe('stays');
  const shop = (await to.admin.users.list()).find(({ name }) => name === 'shop');
  expect(shop?.grants).toMatchObject([{ namespace: 'orders' }, { namespace: 'copy', write: true }]);
  expect((await target.client(one)).stderr).toContain('NOT_EMPTY');
  expect(await run(target, ...one, '--existing', 'keep')).toMatchObject({ records: 0, kept: 1 });
});

longTest('large values pass through pipes, and a bad file changes nothing', async () => {
  const [source, target] = await Promise.all([startCluster(1), startCluster(1)]);
  const [from, to] = [await clientOf(source), await clientOf(target)];
  const value = randomBytes(1_000_000);
  const kinds = ['causal', 'ordered'] as const;
  for (const kind of kinds) {
    await from.admin.namespaces.create(kind, { kind });
    for (let index = 0; index < 20; index += 1) await from.namespace(kind).set(`${index}`, value);
  }
  const directory = temporaryDirectory();
  const [pipe, file] = [join(directory, 'pipe'), join(directory, 'file')];
  execFileSync('mkfifo', [pipe]);
  const [bytes] = await Promise.all([readFile(pipe), run(source, 'backup', pipe)]);
  expect(bytes.length).toBeLessThan(41_000_000);

  const half = bytes.subarray(0, bytes.length >> 1);
  writeFileSync(file, half);
  expect((await source.client(['backup', file])).stderr).toContain('FILE_EXISTS');
  expect(readFileSync(file).equals(half)).toBe(true);
  for (const command of [['restore'], ['backup', 'verify']]) {
    const refused = await target.client([...command, file]);
    expect(refused).toMatchObject({ code: 1, stderr: expect.stringContaining('BAD_BACKUP') });
  }
  expect(await to.admin.namespaces.list()).toHaveLength(1);

  const [told] = await Promise.all([run(target, 'restore', pipe), writeFile(pipe, bytes)]);
  expect(told).toMatchObject({ records: 40 });
  for (const kind of kinds)
    expect((await to.namespace(kind).get('19'))?.value.equals(value)).toBe(true);
  // A namespace that is in use keeps its revisions.
  await to.namespace('ordered').delete('19');
  writeFileSync(file, bytes);
  expect(await run(target, 'restore', file, '--existing', 'keep')).toMatchObject({
    records: 1,
    kept: 39,
  });

  await source.killAll();
  const failed = await target.client([
    'backup',
    `${file}2`,
    '--leader',
    '127.0.0.1:1',
    '--timeout',
    '100ms',
  ]);
  expect(failed.code).toBe(5);
  expect(readdirSync(directory).toSorted()).toEqual(['file', 'pipe']);
});

test('`-` is a pipe, and a reader that closes it makes the backup fail', async () => {
  const cluster = await startCluster(1);
  const client = await clientOf(cluster);
  await client.set('large', randomBytes(1_000_000));
  const argv = [CLIENT, '--leader', cluster.leaderAddress, '--timeout', '20s', 'backup', '-'];
  const pipeline = ['-o', 'pipefail', '-c', '"$@" | head -c 1', '-', process.execPath, ...argv];
  const closed = spawnSync('bash', pipeline, { encoding: 'utf8' });
  expect(closed).toMatchObject({ status: 1, stderr: expect.stringContaining('OUTPUT') });
  expect((await cluster.status()).backupMs).toBe(0);
  const script = '"${@:1:6}" backup /dev/stdout | "${@:1:2}" backup verify -';
  const byName = spawnSync('bash', ['-c', script, '-', process.execPath, ...argv]);
  expect(String(byName.stdout)).toContain('is complete: 1 record');

  const { code, stdout, stderr } = await cluster.client(['backup', '-', '-o', 'json']);
  expect(code).toBe(0);
  expect(JSON.parse(stderr.trim().split('\n').at(-1)!)).toMatchObject({ bytes: stdout.length });
  await client.delete('large');
  expect((await cluster.client(['restore', '-'], stdout.subarray(0, -1))).code).toBe(1);
  expect(await client.get('large')).toBeNull();
  expect((await cluster.client(['restore', '-'], stdout)).code).toBe(0);
  expect((await client.get('large'))?.value).toHaveLength(1_000_000);
});

test('the command of the timer keeps the newest backups, and their age survives a restart', async () => {
  const cluster = await startCluster(1);
  const directory = temporaryDirectory();
  const unit = readFileSync(new URL('../../deploy/systemd/kvs-backup.service', import.meta.url));
  const args = /^ExecStart=kvs-client (.*)$/m.exec(String(unit))![1]!.split(' ');
  const values: Record<string, string> = { '${BACKUP_TO}': directory, '${BACKUP_KEEP}': '2' };
  expect(await pageOf(cluster.leader)).not.toMatch(/^kvs_backup_age_seconds/m);
  const files = [];
  for (let turn = 0; turn < 3; turn += 1) {
    files.push((await run(cluster, ...args.map((arg) => values[arg] ?? arg)))['file']);
  }
  const kept = readdirSync(directory).map((file) => join(directory, file));
  expect(kept.toSorted()).toEqual(files.slice(1));
  expect(await run(cluster, 'backup', 'verify', directory)).toMatchObject({ file: files[2] });

  const { backupMs } = await cluster.status();
  expect(backupMs).toBeGreaterThan(0);
  await cluster.leader.kill();
  await cluster.restartLeader(cluster.leader);
  expect(await cluster.settled(1)).toMatchObject({ backupMs });
  expect(await pageOf(cluster.leader)).toMatch(/^kvs_backup_age_seconds \d/m);
});

longTest('a bank keeps its total and its token while a server dies and another joins', async () => {
  const lines: string[] = [];
  await withClusters((create, directory) =>
    backUpBanks(create, directory, { servers: [4], times: 4 }, (line) => lines.push(line)),
  );
  expect(lines).toHaveLength(1);
});
