// Real processes, real sockets, real disks.

import { describe, expect, jest, test } from '@jest/globals';

import { Writers } from '../writers.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { internals } from '../../../src/client/internal.js';
import {
  clientOf,
  newCluster,
  startCluster,
  temporaryDirectory,
  THROUGH_FAULTS_MS,
} from '../support.js';
import { HANDS, RECORDS, VALUE_BYTES } from './support.js';

jest.setTimeout(120_000);

describe('kill -9', () => {
  test('of every process at once loses no acknowledged write (D2, V7)', async () => {
    const directory = temporaryDirectory();
    const cluster = newCluster(directory);
    await cluster.start(3);
    await cluster.settled(3);
    const client = await clientOf(cluster, THROUGH_FAULTS_MS);
    const acknowledged = new Set<string>();
    const writers = Array.from({ length: HANDS }, async (_, writer) => {
      for (let index = 0; ; index += 1) {
        const key = `${writer}-${index}`;
        try {
          await client.set(key, `value of ${key}`);
        } catch {
          return;
        }
        acknowledged.add(key);
      }
    });
    await waitFor('some writes', 30_000, () => acknowledged.size > RECORDS);
    await cluster.killAll();
    await client.close();
    await Promise.all(writers);
    // The same directories, new addresses.
    const again = newCluster(directory);
    await again.start(3);
    const reader = await clientOf(again, THROUGH_FAULTS_MS);
    const keys = Array.from(acknowledged);
    const read = await Promise.all(keys.map((key) => reader.get(key)));
    expect(read.map((one) => one?.value.toString())).toEqual(keys.map((key) => `value of ${key}`));
  });
});

describe('three servers with default settings', () => {
  test('have one primary, which another replaces when it dies; nothing is lost', async () => {
    const cluster = newCluster(temporaryDirectory());
    await cluster.start(3);
    await cluster.settled(3);
    const client = await clientOf(cluster, THROUGH_FAULTS_MS);
    const load = new Writers(client, RECORDS, VALUE_BYTES);
    await load.fill();
    const primary = async (): Promise<string[]> => {
      const { rows, members } = await internals(client).view();
      const led = new Set(rows.map(({ replicas }) => replicas[0] ?? 0));
      return Array.from(led, (ordinal) => members.get(ordinal)?.address ?? '');
    };
    const before = await primary();
    expect(before).toHaveLength(1);
    load.start(HANDS);
    await cluster.servers.find(({ listen }) => listen === before[0])?.kill();
    await waitFor('one other primary', 20_000, async () => {
      const after = await primary();
      return after.length === 1 && after[0] !== before[0];
    });
    await load.stop();
    expect(load.failures).toEqual([]);
    expect(await load.verify()).toEqual([]);
  });
});

describe('setr', () => {
  test('writes keys of different servers, all or none (D3)', async () => {
    // More servers than replicas, so there are several logs.
    const cluster = await startCluster(5);
    const client = await clientOf(cluster);
    const keys = Array.from({ length: 20 }, (_, index) => `account ${index}`);
    const { version, participants } = await internals(client).detailed.setr(
      keys.map((key) => ({ key, value: '100', ifAbsent: true })),
    );
    expect(participants).toBeGreaterThan(2);
    await expect(
      client.setr([
        ...keys.map((key) => ({ key, value: '0' })),
        { key: keys[3] ?? '', value: '1' },
      ]),
    ).rejects.toMatchObject({ code: 'INVALID' });
    await expect(
      client.setr([
        { key: 'account 1', value: '0', ifVersion: version },
        { key: 'account 2', value: '0', ifVersion: version - 1 },
      ]),
    ).rejects.toMatchObject({ code: 'CONDITION_NOT_MET', outcome: 'not-done' });
    const together = await client.getr([...keys, 'no such key']);
    expect(together.map((record) => record?.version ?? 0)).toEqual([...keys.map(() => version), 0]);
    for (const key of keys) {
      const read = await client.get(key);
      expect(read).toMatchObject({ version });
      expect(Buffer.from(read?.value ?? []).toString()).toBe('100');
    }
  });
});
