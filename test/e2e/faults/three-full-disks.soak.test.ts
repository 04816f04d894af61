// Three disks are filled through each kind of namespace, and emptied by docs/troubleshooting.md.
import { randomBytes } from 'node:crypto';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { SmallDisk } from '../../support/small-disk.js';
import { afterTest, clientOf, newCluster, temporaryDirectory } from '../support.js';

jest.setTimeout(900_000);

const MiB = 1024 * 1024;
/** The least `--min-free` with which the documents promise a start on a filled disk. */
const OPTIONS = ['--min-free', '128MiB', '--memory', '64MiB'];
const AT_ONCE = 200;
/** Small values go into tables, and large ones into value files. */
function valueOf(key: number, kind: string): Buffer {
  // Each causal key needs a delete of its own, so there are fewer.
  return randomBytes(key % 10 > 0 ? 1900 : kind === 'causal' ? 100_000 : 30_000);
}

test.each(['hashed', 'ordered', 'causal'] as const)(
  'no process exits while a %s namespace fills three disks, and is emptied',
  async (kind) => {
    const disks = [0, 1, 2].map(() => new SmallDisk(512 * MiB));
    for (const disk of disks) afterTest(() => disk.remove());
    const cluster = newCluster(temporaryDirectory(), [], OPTIONS);
    await cluster.start(0);
    await Promise.all(
      disks.map((disk) => cluster.addServer(['--data-dir', join(disk.path, 'data')])),
    );
    await cluster.settled(3);
    const client = await clientOf(cluster, 60_000);
    await client.admin.namespaces.create('filled', { kind });
    const space = client.namespace('filled');
    const expectAlive = (): void => {
      const ended = cluster.daemons.filter(({ alive }) => !alive);
      expect(ended.map((daemon) => daemon.logTail())).toEqual([]);
    };
    const restart = async (at: number, signal: NodeJS.Signals, isFilled = false): Promise<void> => {
      expectAlive();
      const server = cluster.servers[at]!;
      const { listen } = server;
      expect(await server.stop(signal)).toBe(signal === 'SIGKILL' ? null : 0);
      if (isFilled) disks[at]!.fill(0);
      server.spawn(['--listen', listen]);
      await server.ready();
    };
    const taken: string[] = [];
    let keys = 0;
    const isTaken = async (): Promise<boolean> => {
      expectAlive();
      const key = (keys += 1);
      try {
        await space.set(`${key}`, valueOf(key, kind));
        taken.push(`${key}`);
        return true;
      } catch (error) {
        expect(error).toMatchObject({ code: 'DISK_FULL' });
        return false;
      }
    };
    const fill = async (mostKeys: number): Promise<void> => {
      const write = async (): Promise<void> => {
        while (taken.length < mostKeys && (await isTaken()));
      };
      await Promise.all(Array.from({ length: AT_ONCE }, write));
    };

    await fill(kind === 'causal' ? 4000 : 10_000);
    await restart(0, 'SIGKILL');
    await fill(Infinity);
    await restart(1, 'SIGTERM');
    await fill(Infinity);
    // Another program takes the rest of one disk, and keeps it until the records are deleted.
    await restart(2, 'SIGKILL', true);
    await restart(0, 'SIGKILL');
    for (const key of taken.filter((_, at) => at % 100 === 0)) {
      await waitFor(`key ${key}`, 60_000, async () => (await space.get(key)) !== null);
    }

    if (kind === 'causal') {
      const remove = async (): Promise<void> => {
        while (taken.length > 0) await space.delete(taken.pop()!);
      };
      await Promise.all(Array.from({ length: AT_ONCE }, remove));
    } else await space.clear({ all: true });
    if (kind === 'ordered') {
      const ordered = client.namespace('filled', { kind });
      await ordered.compact(await ordered.revision());
    }
    disks[2]!.empty();
    await waitFor('the space to return', 200_000, () => {
      expectAlive();
      return disks.every((disk) => disk.freeBytes > 256 * MiB);
    });
    await waitFor('writes to be taken', 60_000, isTaken);
    await cluster.settled(3);
    expectAlive();
  },
);

test('a full server that is not in sync keeps its free space, and returns after deletes', async () => {
  const disk = new SmallDisk(700 * MiB);
  afterTest(() => disk.remove());
  const cluster = newCluster(temporaryDirectory(), [], OPTIONS);
  await cluster.start(2);
  const server = await cluster.addServer(['--data-dir', join(disk.path, 'data')]);
  await cluster.settled(3);
  const client = await clientOf(cluster, 60_000);
  const value = randomBytes(MiB);
  const isTaken = (key: number): Promise<boolean> =>
    client.set(`${key}`, value).then(
      () => true,
      () => false,
    );
  for (let key = 0; key < 150; key += 1) await client.set(`${key}`, value);
  await cluster.settled(3);
  await waitFor('writes to be refused', 60_000, async () => {
    disk.fill(100 * MiB);
    return !(await isTaken(0));
  });
  await server.stop('SIGTERM');
  disk.fill(70 * MiB);
  server.spawn();
  await waitFor('writes to be taken', 60_000, () => isTaken(0));
  for (let key = 150; key < 300; key += 1) await client.set(`${key}`, value);
  expect(server.alive).toBe(true);
  expect(disk.freeBytes).toBeGreaterThan(32 * MiB);
  await client.clear({ all: true });
  await waitFor('the space to return', 200_000, () => disk.freeBytes > 160 * MiB);
  await cluster.settled(3);
});
