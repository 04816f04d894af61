// A range delete copies values into the history. It must not use up a disk that is nearly full.
import { randomBytes } from 'node:crypto';

import { expect, jest, test } from '@jest/globals';

import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { SmallDisk } from '../../support/small-disk.js';
import { afterTest, clientOf, newCluster } from '../support.js';

jest.setTimeout(600_000);

const MiB = 1024 * 1024;
const VALUE_BYTES = 1000;
const KEYS_AT_ONCE = 200;

test('a disk that an ordered namespace has filled takes writes again after one delete', async () => {
  const disk = new SmallDisk(1280 * MiB);
  afterTest(() => disk.remove());
  // With the default memory, the values would not have to be on the disk.
  const cluster = newCluster(disk.path, [], ['--memory', '128MiB']);
  await cluster.start(1);
  await cluster.settled(1);
  const client = await clientOf(cluster, 60_000);
  await client.admin.namespaces.create('events', { kind: 'ordered' });
  const events = client.namespace('events', { kind: 'ordered' });
  let keys = 0;
  const isTaken = (): Promise<boolean> => {
    const writes = Array.from({ length: KEYS_AT_ONCE }, () => {
      return { key: `e/${String((keys += 1)).padStart(8, '0')}`, value: randomBytes(VALUE_BYTES) };
    });
    return events.setr(writes).then(
      () => true,
      (error: unknown) => {
        expect(error).toMatchObject({ code: 'DISK_FULL' });
        return false;
      },
    );
  };
  while (await isTaken());

  let leastBytes = Infinity;
  const watch = setInterval(() => (leastBytes = Math.min(leastBytes, disk.freeBytes)), 50);
  afterTest(() => clearInterval(watch));
  const removal = { deleteAll: { prefix: 'e/' }, previous: false } as const;
  const { version } = await events.transact({ do: [removal] });
  await waitFor('writes to be taken', 200_000, isTaken);
  // If the disk had room again before the history had to give way, that still has the values.
  await events.compact(version + 1);
  await waitFor('the space to return', 200_000, async () => disk.freeBytes > 900 * MiB);
  expect(leastBytes).toBeGreaterThan(128 * MiB);
  expect(await events.count({ prefix: 'e/' })).toBe(KEYS_AT_ONCE);
});
