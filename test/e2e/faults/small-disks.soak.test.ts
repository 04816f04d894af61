// Moves on disks that have no space for them (M4).
import { randomBytes } from 'node:crypto';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import type { KvsClient } from '../../../src/client/index.js';
import { explain } from '../../../src/core/reports/problem-texts.js';
import { patternFrom, reported } from '../../support/reports.js';
import { SmallDisk } from '../../support/small-disk.js';
import {
  afterTest,
  clientOf,
  newCluster,
  type OwnCluster,
  temporaryDirectory,
} from '../support.js';

jest.setTimeout(600_000);

const MiB = 1024 * 1024;
const WAIT_MS = 120_000;
const VALUE = randomBytes(MiB / 8);
/** 400 MiB: 300 on each of four servers, or 400 on each of three. */
const KEYS = 3200;

async function addServer(cluster: OwnCluster): Promise<SmallDisk> {
  const disk = new SmallDisk(1400 * MiB);
  afterTest(() => disk.remove());
  await cluster.addServer(['--data-dir', join(disk.path, 'data')]);
  return disk;
}

async function filled(servers: number, kind: 'hashed' | 'causal') {
  const options = ['--min-free', '128MiB', '--memory', '64MiB'];
  const cluster = newCluster(temporaryDirectory(), ['--replace-after', '10s'], options);
  await cluster.start(0);
  const disks: SmallDisk[] = [];
  for (let left = servers; left > 0; left -= 1) disks.push(await addServer(cluster));
  await cluster.settled(servers);
  const client = await clientOf(cluster, 60_000);
  await client.admin.namespaces.create('filled', { kind });
  let next = 0;
  const write = async (): Promise<void> => {
    while (next < KEYS) await client.namespace('filled').set(`${next++}`, VALUE);
  };
  await Promise.all(Array.from({ length: 8 }, write));
  return { cluster, client, disks };
}

/** Writes to all logs until the status is as wanted. A refused write fails the test. */
async function writeUntil(
  client: KvsClient,
  cluster: OwnCluster,
  ...[what, isReached]: [string, Parameters<OwnCluster['waitForStatus']>[2]]
): Promise<void> {
  let isOver = false;
  const waiting = cluster.waitForStatus(what, WAIT_MS, isReached).finally(() => (isOver = true));
  const write = async (): Promise<void> => {
    // oxlint-disable-next-line no-unmodified-loop-condition -- `waiting` sets it
    for (let at = 0; !isOver; at += 1) await client.set(`probe ${at % 100}`, 'x');
  };
  await Promise.all([waiting, write()]);
}

test('a drain and a repair that do not fit leave the cluster writable', async () => {
  const { cluster, client, disks } = await filled(4, 'hashed');
  const { id } = cluster.servers[3]!.ports!;
  for (const disk of disks) disk.fill(220 * MiB);
  await cluster.waitForStatus('short logs', WAIT_MS, ({ members }) => {
    return members.every(({ disk }) => disk!.logBytes <= 128 * MiB);
  });
  for (const disk of disks) disk.fill(200 * MiB);
  await cluster.waitForStatus('the warning', WAIT_MS, (now) => {
    return reported(now, 'loss-irreparable').length > 0;
  });
  const { stdout } = await cluster.client(['server', 'drain', id, '--dry-run']);
  const shortage = patternFrom((any) => {
    const facts = { replicas: any, bytes: 1.01 * any * MiB, disks: [] };
    return explain({ kind: 'copies-do-not-fit', ...facts }, new Map()).summary;
  });
  expect(stdout.toString()).toMatch(new RegExp(`^warning +${shortage}`, 'm'));
  await expect(client.admin.servers.drain(id)).rejects.toMatchObject({ code: 'NO_SPACE' });

  await cluster.servers[3]!.kill();
  await writeUntil(client, cluster, 'the report of what is left', ({ viewChange }) => {
    return viewChange!.phase === 'blocked' && viewChange!.obstacle?.kind === 'copies-do-not-fit';
  });
  for (const disk of disks) disk.empty();
  await writeUntil(client, cluster, 'the repair', (status) => status.underReplicated === 0);
});

test.each(['hashed', 'causal'] as const)(
  'a new server stops copying a %s namespace when another program takes its space',
  async (kind) => {
    const { cluster, client } = await filled(3, kind);
    await client.admin.settings.change({ rebalanceRateBytes: 20 * MiB });
    const disk = await addServer(cluster);
    await cluster.waitForStatus('the plan', WAIT_MS, (now) => now.viewChange!.phase === 'moving');
    disk.fill(280 * MiB);
    await writeUntil(client, cluster, 'the end of the copy', (now) => {
      expect(reported(now, 'disk-full')).toEqual([]);
      expect(reported(now, 'leader-disk-nearly-full')).toEqual([]);
      return now.members.length === 4 && reported(now, 'share-displaced').length > 0;
    });
    disk.empty();
    await writeUntil(client, cluster, 'the whole share', ({ warnings, members, viewChange }) => {
      return warnings.length === 0 && viewChange!.phase === 'idle' && members[3]!.buckets > 0;
    });
  },
);
