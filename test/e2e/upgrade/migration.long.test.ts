// Stores of builds without hash tags are refused and migrated. Those of later builds just open (C1).
import { cpSync, readFileSync } from 'node:fs';
import { join, relative } from 'node:path';

import { afterEach, expect, jest, test } from '@jest/globals';

import { isCausalStore } from '../../../src/core/protocol/causal-record.js';
import { Entry, EntryKind } from '../../../src/core/protocol/entry.js';
import { EntryRun } from '../../../src/core/protocol/entry-run.js';
import { bucketOf, bucketOfHashed } from '../../../src/core/view/key-location.js';
import { DataDirectory } from '../../../src/storage/data-directory.js';
import { NO_WRITES } from '../../../src/storage/migration/former-replay.js';
import { migrate } from '../../../src/storage/migration/migrate.js';
import { needsMigration } from '../../../src/storage/migration/placement-check.js';
import { StoppedServer } from '../../../src/storage/migration/stopped-server.js';
import { DEFAULT_STORAGE_SETTINGS, openStorage, Storage } from '../../../src/storage/storage.js';
import { noFatal } from '../../storage/support.js';
import { program, start } from '../embedded/support.js';
import {
  clientOf,
  newCluster,
  startCluster,
  temporaryDirectory,
  THROUGH_FAULTS_MS,
} from '../support.js';
import {
  expectContent,
  expectKeys,
  FIXTURES,
  identityIn,
  refusalOf,
  sha256,
  unpack,
} from './fixtures.js';

jest.setTimeout(480_000);
afterEach(() => void jest.restoreAllMocks());

const SETTLE_MS = 180_000;
const silent = (): void => undefined;

async function withStorage<T>(path: string, use: (storage: Storage) => Promise<T>): Promise<T> {
  const storage = await openStorage(path, DEFAULT_STORAGE_SETTINGS, { onFatal: noFatal });
  return use(storage).finally(() => storage.close());
}

/**
 * Returns the records in a server's engine, and the position and version of its replicas. Causal
 * version vectors are left out: after a repeated run some are lower, until gossip raises them.
 */
function contentOf(path: string): Promise<string[]> {
  return withStorage(path, async ({ store, metas }) => {
    const lines = Array.from(metas, ([place, meta]) => `${place} ${meta.sequence} ${meta.version}`);
    for await (const rows of store.storedKeys()) {
      for (const { bucket, key } of rows) {
        const { value, version } = store.get(bucket, key)!;
        const kind = isCausalStore(bucket) ? 'causal' : 'strong';
        lines.push(`${kind} ${bucket} ${key} ${version} ${sha256(value)}`);
      }
    }
    return lines;
  });
}

async function served(directory: string, servers: number) {
  const cluster = newCluster(directory);
  await cluster.start(servers);
  await cluster.settled(servers, SETTLE_MS);
  return { cluster, client: await clientOf(cluster, THROUGH_FAULTS_MS) };
}

test.each(['516481ae-3', '516481ae-4', '516481ae-e6106958-1', '516481ae-e6106958-4'])(
  'each server of %s is refused, and all keys are there after the migration',
  async (fixture) => {
    const { directory, paths } = await unpack(fixture);
    for (const path of paths) expect(await refusalOf(path)).toHaveLength(2 + paths.length);
    expect(await start(program('kvs-server', '--migrate', ...paths)).ended).toMatchObject({
      code: 0,
    });
    // A build without hash tags must not open them again.
    for (const path of paths) expect(identityIn(path)).toMatchObject({ format: 21 });
    const { client } = await served(directory, paths.length);
    for (const { name } of await client.admin.namespaces.list()) {
      expect([name, await client.namespace(name).get('{deleted}later on')]).toEqual([name, null]);
    }
    await expectContent(client, fixture);
  },
);

test('a server that joins after the migration gets all keys', async () => {
  const { directory, paths } = await unpack('516481ae-1');
  await migrate(paths, silent);
  const { cluster, client } = await served(directory, 1);
  await cluster.addServer();
  const { id } = cluster.servers[0]!.ports!;
  expect(await cluster.client(['server', 'drain', id])).toMatchObject({ code: 0 });
  await cluster.drained(id, SETTLE_MS);
  await cluster.servers[0]!.stop();
  await expectKeys(client, '516481ae-1');
});

test('a migration that ends between any two servers is refused, and can be repeated', async () => {
  const { directory, paths } = await unpack('516481ae-4');
  const crashes: string[][] = [];
  let steps = 0;
  /** Copies the files as a crash leaves them, when two of the four servers have done a step. */
  const onStep = (): void => {
    if (steps++ % paths.length !== 2) return;
    const copy = temporaryDirectory();
    cpSync(directory, copy, { recursive: true });
    crashes.push(paths.map((path) => join(copy, relative(directory, path))));
  };
  const [{ replaceLog }, { setPlacement }] = [Storage.prototype, DataDirectory.prototype];
  jest.spyOn(Storage.prototype, 'replaceLog').mockImplementation(function (this: Storage, ...args) {
    onStep();
    return replaceLog.apply(this, args);
  });
  const marks = jest.spyOn(DataDirectory.prototype, 'setPlacement');
  marks.mockImplementation(function (this: DataDirectory, placement) {
    onStep();
    setPlacement.call(this, placement);
  });
  await migrate(paths, silent);
  jest.restoreAllMocks();
  const whole = await Promise.all(paths.map(contentOf));
  expect(crashes).toHaveLength(5);
  for (const crashed of crashes) {
    expect(await withStorage(crashed.at(-1)!, needsMigration)).toBe(true);
    await migrate(crashed, silent);
    expect(await Promise.all(crashed.map(contentOf))).toEqual(whole);
  }
});

test('the migration makes the replicas equal, also one that was behind', async () => {
  const { paths } = await unpack('516481ae-3');
  await migrate(paths, silent);
  const all = await Promise.all(paths.map(contentOf));
  const [behind, ...others] = all.map((lines) => lines.filter((one) => one.startsWith('strong')));
  expect(others).toEqual([behind, behind]);
});

test('a transaction in doubt is committed if it has a decision, and otherwise aborted', async () => {
  const { directory, paths } = await unpack('516481ae-1');
  await withStorage(paths[0]!, async (storage) => {
    const { view, logs } = (await StoppedServer.replayed(storage, NO_WRITES)).state;
    const { id: log, last, newestBallot: ballot, version } = logs.get(view!.rows[0]!.log)!;
    const member = { client: '', clientSequence: 0, resolvedBelow: 0, home: 0, deleted: 0 };
    const entryOf = (kind: EntryKind, at: number, name: string): Entry => {
      const isIntent = kind === EntryKind.Intent;
      const writes = isIntent ? [{ key: `{doubt}${name}`, value: Buffer.from(name) }] : [];
      const members = [{ ...member, writes: writes.length }];
      const group = { name, members, versions: isIntent ? [] : [version + 1] };
      const rest = { coordinatorBucket: 0, participants: [0], commit: !isIntent, detail: '' };
      return Entry.of({
        kind,
        sequence: last + at,
        ballot,
        transaction: { ...rest, writes, group },
      });
    };
    const run = EntryRun.of([
      entryOf(EntryKind.Intent, 1, 'decided'),
      entryOf(EntryKind.Intent, 2, 'open'),
      entryOf(EntryKind.Decision, 3, 'decided'),
    ]);
    storage.append({ type: 'entries', log, run, commitPoint: last });
    expect(bucketOf('{doubt}decided', view!)).not.toBe(
      bucketOfHashed('{doubt}decided', view!.parameters),
    );
  });
  await migrate(paths, silent);
  const kvs = (await served(directory, 1)).client.text();
  expect((await kvs.get('{doubt}decided'))?.value).toBe('decided');
  expect(await kvs.get('{doubt}open')).toBeNull();
});

test('a server without a misplaced key is refused if other servers may have one for it', async () => {
  const { paths } = await unpack('516481ae-4');
  await migrate(paths, silent);
  const isRefused = await withStorage(paths[1]!, (storage) => {
    storage.directory.setPlacement('unknown');
    return needsMigration(storage);
  });
  expect(isRefused).toBe(true);
});

test('the migration needs the directories of all servers of one cluster', async () => {
  const [{ directory, paths }, other] = [await unpack('516481ae-4'), await unpack('516481ae-1')];
  const refused = { code: 'NOT_MIGRATED' };
  await expect(migrate(paths.slice(1), silent)).rejects.toMatchObject(refused);
  await expect(migrate([...paths, ...other.paths], silent)).rejects.toMatchObject(refused);
  await expect(migrate([directory], silent)).rejects.toMatchObject({
    code: 'NOT_A_DATA_DIRECTORY',
  });
  for (const path of paths) expect(identityIn(path)).toMatchObject({ format: 20 });
});

test.each(['e6106958-1', 'e6106958-4'])(
  '%s needs no command, is checked once, and keeps its format until `finalize`',
  async (fixture) => {
    const { directory, paths } = await unpack(fixture);
    await migrate(paths, silent);
    const { cluster, client } = await served(directory, paths.length);
    await expectContent(client, fixture);
    for (const path of paths) {
      expect(identityIn(path)).toMatchObject({ format: 20, hash_tags: true, protocol: 1 });
    }
    expect(await cluster.client(['upgrade', 'finalize'])).toMatchObject({ code: 0 });
    await cluster.waitForStatus('the new format', SETTLE_MS, () =>
      paths.every((path) => identityIn(path)['format'] === 21),
    );
    await cluster.killAll();
    await withStorage(paths[0]!, async (storage) => {
      const scans = jest.spyOn(storage.store, 'storedKeys');
      expect(await needsMigration(storage)).toBe(false);
      expect(scans).not.toHaveBeenCalled();
    });
  },
);

test.each(['516481ae-1', 'e6106958-1'])('the backup of %s is restored', async (fixture) => {
  const cluster = await startCluster(1);
  const backup = readFileSync(join(FIXTURES, fixture, 'backup.kvs'));
  expect(await cluster.client(['restore', '-', '--with-users'], backup)).toMatchObject({ code: 0 });
  await expectContent(await clientOf(cluster, THROUGH_FAULTS_MS), fixture, true);
});
