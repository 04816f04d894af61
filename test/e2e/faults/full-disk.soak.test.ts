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

  await events.transact({ do: [{ deleteAll: { prefix: 'e/' }, previous: false }] });
  let leastBytes = Infinity;
  await waitFor('the space to return', 400_000, async () => {
    leastBytes = Math.min(leastBytes, disk.freeBytes);
    return disk.freeBytes > 900 * MiB;
  });
  expect(leastBytes).toBeGreaterThan(128 * MiB);
  await waitFor('writes to be taken', 20_000, isTaken);
  expect(await events.count({ prefix: 'e/' })).toBe(KEYS_AT_ONCE);
});
