// A disk without room takes no more data, and loses none.
import { Buffer } from 'node:buffer';
import { randomBytes } from 'node:crypto';
import { statSync } from 'node:fs';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import { DEFAULT_BUCKETS } from '../../../src/core/common/limits.js';
import { type LocalCluster, waitFor } from '../../../src/tools/harness/local-cluster.js';
import { ANY, membersOf, patternOf, reported } from '../../support/reports.js';
import { SmallDisk } from '../../support/small-disk.js';
import {
  afterTest,
  clientOf,
  newCluster,
  says,
  temporaryDirectory,
  THROUGH_FAULTS_MS,
} from '../support.js';

jest.setTimeout(120_000);

const MiB = 1024 * 1024;
/** Only root may mount a disk. */
const testIfPossible = SmallDisk.isPossible() || process.env['CI'] ? test : test.skip;

testIfPossible(
  'a full disk: reads and deletes continue, and writes when it has free space',
  async () => {
    const disk = new SmallDisk(900 * MiB);
    afterTest(() => disk.remove());
    const cluster = newCluster(disk.path, [], ['--min-free', '100MiB']);
    await cluster.start(3);
    await cluster.settled(3);
    const client = await clientOf(cluster, THROUGH_FAULTS_MS);
    for (const key of ['kept', 'deleted']) await client.set(key, 'before');

    disk.fill(80 * MiB);
    const told = await cluster.waitForStatus('three warnings', 20_000, (now) => {
      return now.problems.length === 3 && reported(now, 'disk-full').length === 3;
    });
    expect(told.problems[0]?.facts?.figures).toEqual({ buckets: DEFAULT_BUCKETS });
    const primary = told.members.find(({ primaries }) => primaries > 0)?.member?.address;
    const facts = { name: 'disk_full', buckets: ANY, led: ANY, servers: [1, 2, 3] } as const;
    const limit = patternOf({ kind: 'led-buckets-unserved', ...facts }, membersOf(told));
    await says(
      cluster.servers.find(({ listen }) => listen === primary),
      new RegExp(`^200 ready\n${limit}`),
    );
    const refused = client.set('kept', 'after');
    await expect(refused).rejects.toMatchObject({ code: 'DISK_FULL', outcome: 'not-done' });
    const { code, stderr } = await cluster.client(['set', 'kept', 'after']);
    expect(code).toBe(5);
    expect(stderr).toContain('delete records, or free up space on the full disk');
    const read = async (key: string): Promise<string | undefined> => {
      const found = await client.get(key);
      return found === null ? undefined : Buffer.from(found.value).toString();
    };
    expect(await read('kept')).toBe('before');
    await client.delete('deleted');
    expect(await read('deleted')).toBeUndefined();

    disk.empty();
    await waitFor('writes to be taken', 20_000, async () => {
      return client.set('kept', 'after').then(
        () => true,
        () => false,
      );
    });
    expect(await read('kept')).toBe('after');
  },
);

testIfPossible(
  'a disk that large values have filled takes writes again after deletes',
  async () => {
    const disk = new SmallDisk(400 * MiB);
    afterTest(() => disk.remove());
    const cluster = newCluster(disk.path, [], ['--min-free', '128MiB']);
    await cluster.start(1);
    await cluster.settled(1);
    const client = await clientOf(cluster, THROUGH_FAULTS_MS);
    const value = randomBytes(MiB / 4);
    const isTaken = (key: number): Promise<boolean> =>
      client.set(`${key}`, value).then(
        () => true,
        (error: unknown) => {
          expect(error).toMatchObject({ code: 'DISK_FULL' });
          return false;
        },
      );
    let keys = 0;
    while (await isTaken(keys)) keys += 1;
    disk.fill(64 * MiB);
    // No file becomes empty, so the space comes back only by copies.
    for (let key = 0; key < keys; key += 1) if (key % 8 > 0) await client.delete(`${key}`);
    await waitFor('writes to be taken', 90_000, () => isTaken(keys));
    for (let key = 0; key < keys; key += 8) {
      expect(value.equals((await client.get(`${key}`))!.value)).toBe(true);
    }
  },
);

testIfPossible('writes leave the space for a compaction, however low --min-free is', async () => {
  const disk = new SmallDisk(180 * MiB);
  afterTest(() => disk.remove());
  const cluster = newCluster(temporaryDirectory(), [], ['--min-free', '24MiB']);
  await cluster.start(0);
  const server = await cluster.addServer(['--data-dir', join(disk.path, 'data')]);
  await cluster.settled(1);
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  let exitCode: number | null = null;
  afterTest(() => {
    if (exitCode !== 0) throw new Error(`${disk.freeBytes} bytes are free\n${server.logTail()}`);
  });
  const keys: string[] = [];
  const write = async (): Promise<never> => {
    for (;;) {
      // Random keys and small values, so that all tables overlap.
      const key = randomBytes(8).toString('hex');
      await client.set(key, randomBytes(1900));
      keys.push(key);
    }
  };
  for (const end of await Promise.allSettled(Array.from({ length: 100 }, write))) {
    expect(end).toMatchObject({ reason: { code: 'DISK_FULL' } });
  }
  // The start adds a table, and reads begin compactions, too.
  await server.stop('SIGKILL');
  server.spawn();
  await server.ready();
  for (const key of keys.slice(0, 2000)) expect(await client.get(key)).not.toBeNull();
  await client.clear({ all: true });
  exitCode = await server.stop('SIGTERM');
  expect(exitCode).toBe(0);
});

testIfPossible(
  "a view leader's full disk: commands are refused, and nothing of them is done",
  async () => {
    const disk = new SmallDisk(200 * MiB);
    afterTest(() => disk.remove());
    const cluster = newCluster(temporaryDirectory(), ['--data-dir', join(disk.path, 'view')]);
    await cluster.start(3);
    await cluster.settled(3);
    const client = await clientOf(cluster, THROUGH_FAULTS_MS);
    await client.admin.namespaces.create('carts', { kind: 'causal' });
    const carts = client.namespace('carts');

    disk.fill(8 * MiB);
    await cluster.waitForStatus('a warning', 20_000, (now) => {
      return reported(now, 'leader-disk-nearly-full').length > 0;
    });
    const removal = client.admin.namespaces.delete('carts');
    await expect(removal).rejects.toMatchObject({ code: 'DISK_FULL', outcome: 'not-done' });
    expect(await client.admin.servers.remove(idOf(cluster), { dryRun: true })).toBeDefined();

    // The little room that is left is for failures.
    await cluster.servers[0]?.kill();
    await client.set('key', 'value');
    await carts.set('key', 'value');

    disk.empty();
    await cluster.waitForStatus('no warning about the disk', 20_000, ({ problems }) => {
      return problems.every(({ facts }) => !/disk|space|irreparable|displaced/.test(facts!.kind));
    });
    expect(await carts.get('key')).not.toBeNull();
    await client.admin.namespaces.delete('carts');
  },
);

testIfPossible(
  'a server starts and deletes on a disk without a free byte, also a second time',
  async () => {
    const disk = new SmallDisk(200 * MiB);
    afterTest(() => disk.remove());
    const cluster = newCluster(temporaryDirectory(), [], ['--min-free', '32MiB']);
    await cluster.start(0);
    const server = await cluster.addServer(['--data-dir', join(disk.path, 'data')]);
    await cluster.settled(1);
    const client = await clientOf(cluster, THROUGH_FAULTS_MS);
    const value = randomBytes(1000);
    await Promise.all(Array.from({ length: 1000 }, (_, key) => client.set(`${key}`, value)));
    const reserve = (): number =>
      statSync(join(disk.path, 'data', 'reserve'), { throwIfNoEntry: false })?.size ?? 0;
    await waitFor('the reserve', 30_000, () => reserve() >= 6 * MiB);

    for (const [round, signal] of (['SIGKILL', 'SIGTERM'] as const).entries()) {
      await server.stop(signal);
      disk.fill(0);
      expect(disk.freeBytes).toBe(0);
      server.spawn();
      await server.ready();
      await expect(client.set('new', value)).rejects.toMatchObject({ code: 'DISK_FULL' });
      await client.delete(`${round}`);
      expect(await client.get(`${round}`)).toBeNull();
      expect(value.equals((await client.get('999'))!.value)).toBe(true);
      await waitFor('the reserve for the next start', 30_000, () => reserve() >= MiB / 4);
    }
    expect(server.alive).toBe(true);
  },
);

function idOf(cluster: LocalCluster): string {
  return cluster.servers[1]?.ports?.id ?? '';
}
