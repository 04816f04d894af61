// Every record goes into a file and back, with namespaces, settings and users (B1).
import { randomBytes } from 'node:crypto';
import { readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import { BUILD } from '../../../src/core/common/build.js';
import { VIEW_FIELDS } from './view-fields.js';
import type { KvsClient, Namespace } from '../../../src/client/index.js';
import { internals } from '../../../src/client/internal.js';
import { PROBE } from '../../../src/core/common/ordered.js';
import { FORMATS } from '../../../src/core/common/formats.js';
import { liveNamespaces } from '../../../src/core/view/namespace.js';
import type { View } from '../../../src/core/view/view.js';
import type { LocalCluster } from '../../../src/tools/harness/local-cluster.js';
import { clientOf, startCluster, temporaryDirectory, THROUGH_FAULTS_MS } from '../support.js';
import { run } from './support.js';

jest.setTimeout(180_000);

const HOUR_MS = 3_600_000;
const SPACES = ['', 'orders', 'carts'];

function placeOf(name: string): string[] {
  return name === '' ? [] : ['--namespace', name];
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
  const [source, target] = await Promise.all([startCluster(4), startCluster(1)]);
  const [from, to] = [await clientOf(source, THROUGH_FAULTS_MS), await clientOf(target)];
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
  const [from, to] = [await clientOf(source, THROUGH_FAULTS_MS), await clientOf(target)];
  const { namespaces, users, tokens, settings } = from.admin;
  await namespaces.create('gone');
  await namespaces.delete('gone');
  await namespaces.create('orders', { ttlMs: HOUR_MS, replicas: 2, previous: true, maxBytes: 1e9 });
  await namespaces.create('config', { kind: 'ordered', history: { ms: 1e7, bytes: 1e8 } });
  await namespaces.change('default', { maxBytes: 2e9 });
  await settings.change({ replicas: 4, minInSync: 3, rebalanceRateBytes: 1e6, slowAfterMs: 9000 });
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

  expect(await run(target, 'restore', file, '--with-users')).toMatchObject({
    records: 2,
    users: 2,
  });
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

  const one = ['restore', file, '--namespace', 'orders', '--as', 'copy', '--with-users'];
  expect(await run(target, ...one)).toMatchObject({ records: 1, users: 1 });
  expect(String((await to.namespace('copy').get('a/1'))?.value)).toBe('stays');
  const shop = (await to.admin.users.list()).find(({ name }) => name === 'shop');
  expect(shop?.grants).toMatchObject([{ namespace: 'orders' }, { namespace: 'copy', write: true }]);
  expect((await target.client(one)).stderr).toContain('NOT_EMPTY');
  expect(await run(target, ...one, '--existing', 'keep')).toMatchObject({ records: 0, kept: 1 });
});

test('the backup of a store with one copy lowers no protection of a new cluster', async () => {
  const [source, target] = await Promise.all([startCluster(1), startCluster(1)]);
  const [from, to] = [await clientOf(source), await clientOf(target)];
  await from.admin.settings.change({ replicas: 1, minInSync: 1, slowAfterMs: 9000 });
  const file = join(temporaryDirectory(), 'one.kvs');
  await run(source, 'backup', file);
  const { code, stderr } = await target.client(['restore', file, '--with-users']);
  expect([code, stderr]).toEqual([0, expect.stringContaining('set replicas=1 min-in-sync=1')]);
  const settings = { replicas: 3, minInSync: 2, slowAfterMs: 9000 };
  expect(await to.admin.settings.get()).toMatchObject(settings);
});

test('a backup that leaves out a namespace exits with 1, and deletes no older one', async () => {
  const cluster = await startCluster(1);
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  const folder = temporaryDirectory();
  await run(cluster, 'backup', folder);
  await client.admin.namespaces.create('config', { kind: 'ordered' });
  await internals(client.namespace('config')).restore({ ...PROBE, backup: 1 });
  const { code, stderr } = await cluster.client(['backup', folder, '--keep', '1']);
  expect(stderr).toContain('namespace config is left out');
  const [, incomplete, ...marks] = readdirSync(folder).toSorted();
  expect([code, marks]).toEqual([1, [`${incomplete}.incomplete`]]);
  expect((await cluster.client(['backup', 'verify', folder])).stderr).toContain('AMBIGUOUS');
  const verified = await cluster.client(['backup', 'verify', join(folder, incomplete!)]);
  expect([verified.code, String(verified.stdout)]).toEqual([
    1,
    expect.stringContaining('is incomplete'),
  ]);
});
