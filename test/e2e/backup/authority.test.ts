// A backup decides nothing outside its namespaces, unless it is authenticated or accepted (S3).
import { randomBytes, randomUUID } from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';

import { blocksOf } from '../../../src/cli/backup/blocks.js';
import { verify } from '../../../src/cli/backup/contents.js';
import { Restore } from '../../../src/cli/backup/restore.js';
import { localSink, localSource } from '../../../src/cli/backup/storage.js';
import { EtcdImport } from '../../../src/cli/etcd/import.js';
import type { EtcdSource } from '../../../src/cli/etcd/source.js';
import { internals } from '../../../src/client/internal.js';
import { keyIn, namespaceNamed } from '../../../src/core/view/namespace.js';
import { versionsUntil } from '../../../src/core/common/version-floor.js';
import { type EmbeddedClient, open } from '../../../src/embedded/index.js';
import { KvsError } from '../../../src/runtime/kvs-error.js';
import { BlockWriter } from '../../../src/wire/backup-blocks.js';
import type { BackupBlock } from '../../../src/wire/gen/kvs/v1/backup.js';
import type { User } from '../../../src/wire/gen/kvs/v1/view.js';
import { kvsClient } from '../../cli/support.js';

jest.setTimeout(180_000);

const HUGE = 2 ** 50;
const HOUR_MS = 3_600_000;
const directory = mkdtempSync(join(tmpdir(), 'kvs-e2e-'));
const newPath = (): string => join(directory, randomUUID());
const [plain, encrypted, keyFile] = [newPath(), newPath(), newPath()];
const WITH_KEY = ['--backup-key-file', keyFile];
const stores: EmbeddedClient[] = [];
/** A cluster that is in use. */
let used: EmbeddedClient;

async function newStore(): Promise<EmbeddedClient> {
  stores.push(await open({ dataDir: newPath() }));
  return stores.at(-1)!;
}

beforeAll(async () => {
  const lost = await newStore();
  await lost.admin.namespaces.create('shop', { kind: 'ordered' });
  await lost.namespace('shop').set('a', 'secret', { ttlMs: HOUR_MS });
  await lost.set('a', 'secret');
  await lost.admin.users.grant('ann', { namespace: 'shop', read: true });
  await lost.admin.tokens.create('ann');
  await lost.admin.settings.change({ rebalanceRateBytes: 1e6 });
  await kvsClient(['backup', 'keygen', keyFile]);
  await Promise.all([lost.backup(plain), lost.backup(encrypted, { keyFile })]);
  used = await newStore();
  await used.admin.namespaces.create('payroll');
  await used.namespace('payroll').set('salary', 'own', { ttlMs: HOUR_MS });
  await used.admin.users.grant('bob', { namespace: 'payroll', read: true });
});

afterAll(async () => {
  await Promise.all(stores.map((store) => store.close()));
  rmSync(directory, { recursive: true, force: true });
});

function restore(client: EmbeddedClient, ...args: string[]) {
  return kvsClient(['restore', ...args], { client });
}

/** Returns a copy of the plain backup with changed blocks and valid checksums. */
async function forged(change: (block: BackupBlock) => unknown): Promise<string> {
  const sink = await localSink(newPath());
  const writer = new BlockWriter(sink);
  for await (const { block } of blocksOf(localSource(plain))) {
    await change(block);
    await writer.write(block);
  }
  await sink.commit();
  return sink.name;
}

/** Returns the state of `used` outside of the namespaces of the backup. */
async function outside(): Promise<unknown> {
  const view = await internals(used).wholeView((await used.admin.status()).epoch);
  const { versionFloor = 0, ...parameters } = view.parameters;
  const payroll = used.namespace('payroll');
  const { version } = await payroll.set('next', '');
  return {
    parameters,
    buckets: view.rows.length,
    users: view.users,
    space: namespaceNamed(view, 'payroll'),
    salary: String((await payroll.get('salary'))?.value),
    isAhead: Math.max(version, versionFloor) > versionsUntil(Date.now() + 1),
  };
}

function plantUsers({ header }: BackupBlock): void {
  const users = (header?.view?.users ?? []) as User[];
  for (const name of ['root', 'monitor', 'bob']) {
    const tokens = [{ hash: randomBytes(32), expiresMs: 0 }];
    users.push({ ...users[0]!, name, admin: true, tokens, bound: 'shop' });
  }
}

function set(part: object | undefined, fields: object): unknown {
  return Object.assign(part ?? {}, fields);
}

function raiseRevisions({ history }: BackupBlock): void {
  if (history === undefined) return;
  const keys = [...history.keys, ...history.changes.flatMap(({ versions }) => versions)];
  set(history, { oldest: HUGE, keys, changes: [] });
}

test.each<[what: string, report: string, change: (block: BackupBlock) => unknown]>([
  ['users', 'left out: user root: ADMINISTRATOR, token', plantUsers],
  [
    'cluster id',
    'left out: user ann',
    async ({ header }) =>
      set(header?.view, { clusterId: (await internals(used).view()).clusterId }),
  ],
  [
    'settings',
    'keeps its settings',
    ({ header }) =>
      set(header?.view?.parameters, {
        replicaCount: 2,
        slowAfterMs: 9,
        leaseMs: 1,
        versionFloor: HUGE,
        backupMs: 1,
        rebalancePaused: true,
      }),
  ],
  ['version', 'VERSIONS_AHEAD', ({ header }) => set(header, { version: HUGE })],
  ['age', 'VERSIONS_AHEAD', ({ header }) => set(header, { createdMs: 1 })],
  ['date', 'BAD_BACKUP', ({ header }) => set(header, { createdMs: 9e15 })],
  ['build', 'BAD_BACKUP', ({ header }) => set(header, { build: '1\nauthenticated' })],
  ['binding', 'BAD_BACKUP', ({ header }) => set(header?.view?.users[0], { bound: '\x1b[2J' })],
  [
    'first revision',
    'wrote 2',
    ({ header }) => set(header?.view?.namespaces[0], { firstRevision: HUGE }),
  ],
  ['oldest revision', 'VERSIONS_AHEAD', raiseRevisions],
  [
    'transaction',
    'must come before',
    ({ history }) => {
      set(history?.changes[0], { revision: HUGE });
      set(history?.changes[0]?.versions[0]?.version, { modified: HUGE });
    },
  ],
  ['clock', 'wrote 2', ({ page, history }) => set(page ?? history, { readMs: HUGE })],
  ['lease', 'left_ms', ({ history }) => set(history?.leases[0], { leftMs: HUGE })],
  [
    'key',
    'INVALID',
    ({ page }) => set(page?.records[0], { key: Buffer.from(keyIn(1, 'salary'), 'latin1') }),
  ],
  ['namespace number', 'BAD_BACKUP', ({ page }) => set(page?.records[0], { namespace: 1 })],
])('forged %s: nothing changes outside of the namespaces', async (_, report, change) => {
  const [file, before] = [await forged(change), await outside()];
  const { stdout, stderr } = await restore(used, file, '--existing', 'replace');
  await restore(used, file, '--namespace', 'shop', '--as', 'copy');
  const after = await outside();
  for (const { name, kind } of await used.admin.namespaces.list()) {
    if (kind === 'ordered') await used.admin.namespaces.delete(name);
  }
  expect(after).toEqual(before);
  expect(stdout + stderr).toContain(report);
});

test('a file cannot get other revisions after it was checked', async () => {
  const callbacks = { interrupted: new AbortController().signal, onProgress() {}, note() {} };
  const options = { namespace: 'shop', as: 'swapped' };
  const run = new Restore(used, await verify(localSource(plain)), options, callbacks);
  const swapped = localSource(await forged(raiseRevisions));
  await expect(run.run(swapped)).rejects.toThrow('begin at different revisions');
});

test('a file adds buckets to a cluster in use only if that is accepted', async () => {
  const file = await forged(({ header }) => set(header?.view?.namespaces[0], { replicas: 16 }));
  const [args, before] = [[file, '--namespace', 'shop', '--as', 'wide'], await outside()];
  expect((await restore(used, ...args)).stderr).toContain('permanently add buckets');
  expect((await restore(used, file, '--existing', 'keep')).stderr).toContain(
    'permanently add buckets',
  );
  await used.admin.namespaces.create('wide', { kind: 'ordered' });
  expect((await restore(used, ...args)).code).toBe(0);
  expect(await outside()).toEqual(before);
  const other = await newStore();
  await other.set('own', '');
  expect((await restore(other, file, '--existing', 'keep', '--with-replicas')).code).toBe(0);
  expect((await restore(await newStore(), file)).code).toBe(0);
});

test('a file cannot raise the versions to a few seconds ahead of the clock', async () => {
  const createdMs = Date.now();
  const version = versionsUntil(createdMs + 50_000) - 2 ** 36;
  const file = await forged(({ header }) => set(header, { version, createdMs: createdMs + 1 }));
  const clock = jest.spyOn(Date, 'now').mockReturnValue(createdMs);
  const { stderr } = await restore(used, file, '-n', 'shop', '--as', 'early').finally(() =>
    clock.mockRestore(),
  );
  expect(stderr).toContain('backup would raise the version numbers');
});

test('the clock of the restoring machine alone cannot raise the versions', async () => {
  const before = await outside();
  const clock = jest.spyOn(Date, 'now').mockReturnValue(Date.now() + 1000 * HOUR_MS);
  const { stderr } = await restore(used, plain, '-n', 'shop', '--as', 'late').finally(() =>
    clock.mockRestore(),
  );
  expect(stderr).toContain("ahead of the view leader's clock");
  expect(await outside()).toEqual(before);
});

test('an etcd cannot raise the versions by its revision', async () => {
  const before = await outside();
  const source = { clusterId: '1', revision: HUGE } as EtcdSource;
  const begun = new EtcdImport(source, used, 'imported').begin(() => {});
  await expect(begun).rejects.toMatchObject({ code: 'VERSIONS_AHEAD' });
  expect(await outside()).toEqual(before);
});

test('an etcd cannot raise the versions if the clock of the importing machine is ahead', async () => {
  const revision = versionsUntil(Date.now() + HOUR_MS);
  const run = new EtcdImport({ clusterId: '1', revision } as EtcdSource, used, 'imported');
  const before = await outside();
  const clock = jest.spyOn(Date, 'now').mockReturnValue(Date.now() + 2 * HOUR_MS);
  const begun = run.begin(() => {}).finally(() => clock.mockRestore());
  await expect(begun).rejects.toThrow("ahead of the server's clock");
  expect(await outside()).toEqual(before);
});

test('a key does not suffice for a cluster in use', async () => {
  const before = await outside();
  expect((await restore(used, encrypted, ...WITH_KEY, '--existing', 'replace')).code).toBe(0);
  expect(await outside()).toEqual(before);
});

test('the users of one namespace get nothing else, even if they are accepted', async () => {
  const file = await forged(plantUsers);
  expect((await kvsClient(['backup', 'verify', file])).stdout).toContain('root: ADMINISTRATOR');
  const { stderr } = await restore(used, file, '-n', 'shop', '--as', 'copy', '--with-users');
  expect(stderr).toMatch(/^adding user ann: token \w+, read copy$/m);
  const users = await used.admin.users.list();
  expect(users.filter(({ admin, tokens }) => admin || tokens.length > 0)).toMatchObject([
    { name: 'ann', admin: false },
  ]);
});

test('a new cluster takes users, settings and versions of a plain file only if accepted', async () => {
  const client = await newStore();
  const file = await forged(({ header }) => set(header, { version: HUGE }));
  expect((await restore(client, file)).stderr).toContain('VERSIONS_AHEAD');
  const { stdout } = await restore(client, file, '--with-versions', '-o', 'json');
  expect(JSON.parse(stdout)).toMatchObject({ users: 0, users_left_out: 1 });
  expect(await client.admin.users.list()).toEqual([]);
  expect(await client.admin.settings.get()).not.toMatchObject({ rebalanceRateBytes: 1e6 });
  expect((await client.set('next', '')).version).toBeGreaterThan(HUGE);
});

test('a new cluster takes all from an authenticated backup, also if an answer is lost', async () => {
  const client = await newStore();
  const stdin = readFileSync(encrypted);
  expect([readFileSync(plain).includes('secret'), stdin.includes('secret')]).toEqual([true, false]);
  expect((await restore(client, encrypted)).stderr).toContain('--backup-key-file');
  expect((await restore(client, plain, ...WITH_KEY)).stderr).toContain('is not encrypted');
  // Servers with etcd's API create this namespace by themselves.
  const { create } = client.admin.namespaces;
  await create('etcd', { kind: 'ordered' });
  const spy = jest
    .spyOn(client.admin.namespaces, 'create')
    .mockImplementationOnce(async (...args) => {
      await create(...args);
      throw new KvsError('OUTCOME_UNKNOWN', 'a standby has taken over', '');
    });
  expect(await kvsClient(['restore', '-', ...WITH_KEY], { client, stdin })).toMatchObject({
    code: 0,
  });
  expect(spy).toHaveBeenCalledTimes(2);
  expect(await client.admin.users.list()).toMatchObject([{ name: 'ann', tokens: [{}] }]);
  expect(await client.admin.settings.get()).toMatchObject({ rebalanceRateBytes: 1e6 });
});
