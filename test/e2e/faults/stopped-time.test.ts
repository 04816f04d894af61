// Values expire while a store is closed, a cluster is stopped, or a backup waits in a file (TTL).
import { renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import type { ClusterProblem } from '../../../src/client/api/admin.js';
import type { KvsClient } from '../../../src/client/index.js';
import { open } from '../../../src/embedded/index.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { kvsClient } from '../../cli/support.js';
import { run } from '../backup/support.js';
import {
  afterTest,
  clientOf,
  OwnCluster,
  startCluster,
  temporaryDirectory,
  THROUGH_FAULTS_MS,
} from '../support.js';

jest.setTimeout(120_000);

const HOUR_MS = 3_600_000;
const SHIFTED = new URL('shifted-clock.js', import.meta.url).href;

function spacesOf(kvs: KvsClient) {
  return [kvs, kvs.namespace('ordered'), kvs.namespace('causal')];
}

async function fill(kvs: KvsClient, ttlsMs: Record<string, number>): Promise<void> {
  for (const kind of ['ordered', 'causal'] as const) {
    await kvs.admin.namespaces.create(kind, { kind });
  }
  for (const [key, ttlMs] of Object.entries(ttlsMs)) {
    for (const space of spacesOf(kvs)) await space.set(key, 'v', { ttlMs });
  }
}

/** Returns, for each kind of namespace, the hours that each key has left, and the number of keys. */
function hoursLeft(kvs: KvsClient, keys: readonly string[]): Promise<(number | null)[][]> {
  return Promise.all(
    spacesOf(kvs).map(async (space) => {
      const [count, ...leftMs] = await Promise.all([
        space.count(),
        ...keys.map((key) => space.ttl(key)),
      ]);
      return [...leftMs.map((ms) => ms && Math.round(ms / HOUR_MS)), count];
    }),
  );
}

function inEach(expected: readonly (number | null)[]): unknown[] {
  return [expected, expected, expected];
}

async function untilOver(ttlMs: number): Promise<void> {
  const endMs = Date.now() + ttlMs;
  await waitFor('the time to live to pass', 2 * ttlMs + 10_000, () => Date.now() > endMs + 200);
}

test('the first read of an embedded store does not find what expired while it was closed', async () => {
  const dataDir = join(temporaryDirectory(), 'state');
  const first = await open({ dataDir, timeoutMs: THROUGH_FAULTS_MS });
  await fill(first, { long: HOUR_MS, code: 2000 }).finally(() => first.close());
  await untilOver(2000);
  const kvs = await open({ dataDir, timeoutMs: THROUGH_FAULTS_MS });
  afterTest(() => kvs.close());
  expect(await hoursLeft(kvs, ['code', 'long'])).toEqual(inEach([null, 1, 1]));
});

test('the time in a backup file counts', async () => {
  const [lost, fresh] = await Promise.all([startCluster(1), startCluster(1)]);
  const file = join(temporaryDirectory(), 'backup');
  await fill(await clientOf(lost, THROUGH_FAULTS_MS), { long: HOUR_MS, code: 2000 });
  const over = untilOver(2000);
  await run(lost, 'backup', file);
  await over;
  await run(fresh, 'restore', file);
  const kvs = await clientOf(fresh, THROUGH_FAULTS_MS);
  expect(await hoursLeft(kvs, ['code', 'long'])).toEqual(inEach([null, 1, 1]));
});

/** Starts a cluster in which `shift` sets the wall clock of one process ahead. */
async function shiftedCluster(servers: number) {
  const directory = temporaryDirectory();
  const fileOf = (name: string): string => join(directory, `${name}.shift`);
  const shift = (name: string, hours: number): void => {
    writeFileSync(fileOf('next'), String(hours * HOUR_MS));
    renameSync(fileOf('next'), fileOf(name));
  };
  const cluster = new OwnCluster({
    directory,
    place(name) {
      shift(name, 0);
      const prefix = ['env', `SHIFT_FILE=${fileOf(name)}`, `NODE_OPTIONS=--import ${SHIFTED}`];
      return { prefix, host: '127.0.0.1' };
    },
  });
  afterTest(() => cluster.killAll());
  await cluster.start(servers);
  await cluster.settled(servers);
  return { cluster, shift };
}

test('a cluster counts a sleep and a stop, except for its leases', async () => {
  const { cluster, shift } = await shiftedCluster(3);
  const kvs = await clientOf(cluster, THROUGH_FAULTS_MS);
  await fill(kvs, { a: HOUR_MS, b: 3 * HOUR_MS, c: 10 * HOUR_MS });
  const keys = ['a', 'b', 'c'];
  const ordered = kvs.namespace('ordered', { kind: 'ordered' });
  const { id } = await ordered.lease(HOUR_MS);

  for (const daemon of cluster.daemons) daemon.signal('SIGSTOP');
  for (const { name } of cluster.daemons) shift(name, 2);
  const first = hoursLeft(kvs, keys);
  for (const daemon of cluster.daemons) daemon.signal('SIGCONT');
  expect(await first).toEqual(inEach([null, 1, 8, 2]));

  await cluster.killAll();
  for (const { name } of cluster.daemons) shift(name, 4);
  await cluster.restartLeader(cluster.leader);
  const second = hoursLeft(kvs, keys);
  for (const server of cluster.servers) server.spawn();
  expect(await second).toEqual(inEach([null, null, 6, 1]));
  expect(await ordered.inspectLease(id)).not.toBeNull();
});

test('status warns of a server whose clock differs, until it is set', async () => {
  const { cluster, shift } = await shiftedCluster(1);
  const isAhead = async (): Promise<boolean> => {
    const { stdout } = await cluster.client(['status', '-o', 'json']);
    const { problems = [] }: { problems?: ClusterProblem[] } = JSON.parse(String(stdout) || '{}');
    return problems.some(({ kind, figures }) => kind === 'clock-skew' && figures['aheadMs']! > 0);
  };
  shift('server-1', 1);
  await waitFor('the warning', 60_000, isAhead);
  shift('server-1', 0);
  await waitFor('its end', 60_000, async () => !(await isAhead()));
});

test('one wrong clock ends no value and no history, and gives no wrong deadline', async () => {
  const { cluster, shift } = await shiftedCluster(3);
  const kvs = await clientOf(cluster, THROUGH_FAULTS_MS);
  await kvs.admin.namespaces.create('ordered', { kind: 'ordered' });
  const ordered = kvs.namespace('ordered', { kind: 'ordered' });
  const { version } = await ordered.set('port', '80');
  await ordered.set('port', '8080');
  const spaces = [kvs, ordered];
  for (const space of spaces) await space.set('before', 'v', { ttlMs: 8 * HOUR_MS });
  const { primary } = await kvs.admin.locate('before');
  const { name } = cluster.servers.find(({ listen }) => listen === primary)!;

  shift(name, 24);
  for (const space of spaces) await space.set('during', 'v', { ttlMs: 8 * HOUR_MS });
  await waitFor('the hand-over', 60_000, async () => {
    return (await kvs.admin.locate('before')).primary !== primary;
  });
  shift(name, 0);
  const leftMs = spaces.flatMap((space) => [space.ttl('before'), space.ttl('during')]);
  expect((await Promise.all(leftMs)).map((ms) => Math.round(ms! / HOUR_MS))).toEqual([8, 8, 8, 8]);
  expect(await ordered.text().get('port', { at: version })).toMatchObject({ value: '80' });
});

test('a stop counts after the values have moved to other logs and servers', async () => {
  const { cluster, shift } = await shiftedCluster(2);
  const kvs = await clientOf(cluster, THROUGH_FAULTS_MS);
  await fill(kvs, { a: HOUR_MS, c: 10 * HOUR_MS });
  const { id } = await kvs.namespace('ordered', { kind: 'ordered' }).lease(HOUR_MS);
  const many = Array.from({ length: 200 }, (_, at) => `many/${at}`);
  await Promise.all(many.map((key) => kvs.set(key, 'v', { ttlMs: HOUR_MS })));
  for (let servers = 2; servers < 5; servers += 1) await cluster.addServer();
  await cluster.settled(5);
  expect(await kvs.count()).toBe(202);

  await cluster.killAll();
  for (const { name } of cluster.daemons) shift(name, 2);
  await cluster.restartLeader(cluster.leader);
  for (const server of cluster.servers) server.spawn();
  expect(await hoursLeft(kvs, ['a', 'c'])).toEqual(inEach([null, 8, 1]));
  expect(await kvs.namespace('ordered', { kind: 'ordered' }).inspectLease(id)).not.toBeNull();
});

test('the first read after a restore finds no ordered key that has expired in the file', async () => {
  const file = join(temporaryDirectory(), 'backup');
  const client = await open({ dataDir: join(temporaryDirectory(), 'state') });
  afterTest(() => client.close());
  await client.admin.namespaces.create('saved', { kind: 'ordered' });
  await client.namespace('saved').set('code', 'v', { ttlMs: 2000 });
  await client.backup(file);
  await untilOver(2000);
  const found = [];
  for (let round = 0; round < 30; round += 1) {
    const args = ['restore', file, '--namespace', 'saved', '--as', `copy${round}`];
    expect(await kvsClient(args, { client })).toMatchObject({ code: 0 });
    found.push(await client.namespace(`copy${round}`).ttl('code'));
  }
  expect(found.filter((leftMs) => leftMs !== null)).toEqual([]);
});
