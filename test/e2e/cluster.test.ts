// Real processes, real sockets, real disks.
import { rmSync } from 'node:fs';
import { join } from 'node:path';

import { afterEach, describe, expect, jest, test } from '@jest/globals';

import { Writers } from './writers.js';
import { type LocalCluster, waitFor } from '../../src/tools/harness/local-cluster.js';
import { MemberState } from '../../src/core/view/view.js';
import { internals } from '../../src/client/internal.js';
import { clientOf, isRefused, newCluster, startCluster, temporaryDirectory } from './support.js';
import { longTest } from '../support/suite.js';

jest.setTimeout(120_000);

const RECORDS = 2000;
const VALUE_BYTES = 128;
const HANDS = 32;

let load: Writers | null = null;

function tails(cluster: LocalCluster): string {
  return cluster.servers.map((server) => server.logTail()).join('\n');
}

afterEach(async () => {
  await load?.stop();
  load = null;
});

describe('kill -9', () => {
  test('of every process at once loses no acknowledged write (D2, V7)', async () => {
    const directory = temporaryDirectory();
    const cluster = newCluster(directory);
    await cluster.start(3);
    await cluster.settled(3);
    const client = await clientOf(cluster);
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
    const reader = await clientOf(again);
    for (const key of acknowledged) {
      const read = await reader.get(key);
      expect(Buffer.from(read?.value ?? []).toString()).toBe(`value of ${key}`);
    }
  });

  longTest(
    'of one server under load: no request fails, every acknowledged write is there',
    async () => {
      const cluster = await startCluster(4);
      const client = await clientOf(cluster);
      load = new Writers(client, RECORDS, VALUE_BYTES);
      await load.fill();
      load.start(HANDS);
      await cluster.servers[1]?.kill();
      await cluster.waitForStatus('the new epoch', 20_000, ({ members }) => {
        return members.some(({ member }) => member?.state === MemberState.Down);
      });
      // Written after the kill, on every bucket: everything answers again.
      const before = load.ended;
      await waitFor('writes to go on', 30_000, () => (load?.ended ?? 0) > before + RECORDS);
      await load.stop();
      expect(load.failures).toEqual([]);
      expect(await load.verify()).toEqual([]);
    },
  );

  longTest(
    'of the view leader: reads and writes continue; it comes back as the same cluster',
    async () => {
      const cluster = await startCluster(3);
      const client = await clientOf(cluster);
      const before = await cluster.status();
      load = new Writers(client, RECORDS, VALUE_BYTES);
      await load.fill();
      load.start(HANDS);
      await cluster.leader.kill();
      const seen = load.ended;
      await waitFor('writes without it', 30_000, () => (load?.ended ?? 0) > seen + RECORDS);
      // A newcomer without the view leader goes through any server (V3).
      const server = cluster.servers[0]?.listen ?? '';
      const set = await cluster.client(['--server', server, 'set', 'k', 'v']);
      expect({ code: set.code, stderr: set.stderr }).toEqual({ code: 0, stderr: '' });
      const get = await cluster.client(['--server', server, 'get', 'k']);
      expect({ code: get.code, stdout: get.stdout.toString() }).toEqual({ code: 0, stdout: 'v' });
      const { listen } = cluster.leader;
      cluster.leader.spawn(['--listen', listen]);
      await cluster.leader.ready();
      const after = await cluster.settled(3);
      await load.stop();
      expect(load.failures).toEqual([]);
      expect(await load.verify()).toEqual([]);
      expect(after.clusterId).toBe(before.clusterId);
      expect(after.epoch).toBeGreaterThanOrEqual(before.epoch);
    },
  );
});

describe('a view leader that lost its disk', () => {
  longTest(
    'founds no rival; --recover brings the cluster back at a higher epoch (V1)',
    async () => {
      const cluster = await startCluster(3);
      const client = await clientOf(cluster);
      const before = await cluster.status();
      load = new Writers(client, RECORDS, VALUE_BYTES);
      await load.fill();
      load.start(HANDS);
      const { leader } = cluster;
      const { listen } = leader;
      await leader.kill();
      rmSync(join(leader.directory, 'data'), { recursive: true });
      // Started as if nothing had happened: the servers refuse it, and serve on.
      leader.spawn(['--listen', listen]);
      await leader.ready();
      await waitFor('the refusal', 30_000, () => /serving on.*--recover/.test(tails(cluster)));
      const added = cluster.spawnServer();
      await waitFor('the new server to wait', 30_000, () => added.logTail().includes('--recover'));
      await added.kill();
      expect(leader.logTail()).toContain('--recover');
      expect((await cluster.client(['status'])).stderr).toContain('--recover');
      // Its empty view must not pass for that of the cluster.
      const known = `${listen},${cluster.servers[0]?.listen}`;
      const status = await cluster.client(['--leader', known, 'status']);
      expect(status.stdout.toString()).toMatch(/last known view[^]*3 up[^]*--recover/);
      const refused = await cluster.client(['--timeout', '2s', 'set', 'k', 'v']);
      expect(refused.stderr).toContain('--recover');
      const seen = load.ended;
      await waitFor('writes to go on', 30_000, () => (load?.ended ?? 0) > seen + RECORDS);
      await leader.kill();
      leader.spawn(['--listen', listen, '--recover']);
      await leader.ready();
      const after = await cluster.settled(3);
      await load.stop();
      expect(load.failures).toEqual([]);
      expect(await load.verify()).toEqual([]);
      expect(after.clusterId).toBe(before.clusterId);
      expect(after.epoch).toBeGreaterThan(before.epoch + 100_000);
      // It has a view now: there is nothing to recover any more.
      await leader.kill();
      leader.spawn(['--listen', listen, '--recover']);
      await expect(leader.ready()).rejects.toThrow(/NOTHING_TO_RECOVER/);
    },
  );
});

describe('a fourth server', () => {
  longTest('joins under load: no request fails, and only its share moves (V4)', async () => {
    const cluster = await startCluster(3);
    const client = await clientOf(cluster);
    load = new Writers(client, RECORDS, VALUE_BYTES);
    await load.fill();
    load.start(HANDS);
    await cluster.addServer();
    const { viewChange, members } = await cluster.settled(4);
    await load.stop();
    expect(load.failures).toEqual([]);
    expect(await load.verify()).toEqual([]);
    expect(viewChange?.replicasLeast).toBe(48);
    expect(viewChange?.replicasMoved).toBeLessThanOrEqual(48 * 1.1);
    expect(members.map(({ buckets }) => buckets)).toEqual([48, 48, 48, 48]);
  });

  longTest('that stops gracefully leaves the write path first: no request fails', async () => {
    const cluster = await startCluster(4);
    const client = await clientOf(cluster);
    load = new Writers(client, RECORDS, VALUE_BYTES);
    await load.fill();
    load.start(HANDS);
    const code = await cluster.servers[3]?.stop();
    await load.stop();
    expect(code).toBe(0);
    expect(load.failures).toEqual([]);
    expect(await load.verify()).toEqual([]);
  });
});

describe('a server whose disk was wiped', () => {
  longTest('is a new one; the old one stays down, and nothing is lost (V7)', async () => {
    const cluster = newCluster(temporaryDirectory(), ['--replace-after', '3s']);
    await cluster.start(3);
    await cluster.settled(3);
    const client = await clientOf(cluster);
    load = new Writers(client, RECORDS, VALUE_BYTES);
    await load.fill();
    const [first] = cluster.servers;
    if (first?.ports === null || first === undefined) throw new Error('there is no server');
    const { id } = first.ports;
    await first.kill();
    rmSync(join(first.directory, 'data'), { recursive: true });
    first.spawn();
    await first.ready();
    expect(first.ports.id).not.toBe(id);
    const status = await cluster.settled(3);
    expect(status.members).toHaveLength(4);
    const gone = status.members.find(({ member }) => member?.id === id);
    expect(gone?.member?.state).not.toBe(MemberState.Up);
    expect(gone?.buckets).toBe(0);
    expect(await load.verify()).toEqual([]);
  });
});

describe('three servers with default settings', () => {
  test('have one primary, which another replaces when it dies; nothing is lost', async () => {
    const cluster = newCluster(temporaryDirectory());
    await cluster.start(3);
    await cluster.settled(3);
    const client = await clientOf(cluster);
    load = new Writers(client, RECORDS, VALUE_BYTES);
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

describe('server remove', () => {
  longTest('gives a dead server up at once, and a live one not', async () => {
    const cluster = await startCluster(4);
    const client = await clientOf(cluster);
    load = new Writers(client, RECORDS, VALUE_BYTES);
    await load.fill();
    const id = cluster.servers[0]?.ports?.id ?? '';
    const early = await cluster.client(['server', 'remove', id]);
    expect(early.code).toBe(1);
    expect(early.stderr).toMatch(/SERVER_IS_UP.*stop it first/);
    await cluster.servers[0]?.kill();
    const removed = await cluster.client([
      '--timeout',
      '15s',
      'server',
      'remove',
      id,
      '-o',
      'json',
    ]);
    expect(removed.stderr).toBe('');
    expect(JSON.parse(removed.stdout.toString())).toMatchObject({ id, buckets_lost: 0 });
    await cluster.settled(3);
    expect(await load.verify()).toEqual([]);
  });

  longTest(
    'with the only copy of data says what would be lost, and needs a word (D6)',
    async () => {
      const directory = temporaryDirectory();
      const cluster = newCluster(directory, ['--min-in-sync', '1', '--replicas', '1']);
      await cluster.start(3);
      await cluster.settled(3);
      const [first] = cluster.servers;
      const id = first?.ports?.id ?? '';
      await first?.kill();
      const refused = await cluster.client(['--timeout', '15s', 'server', 'remove', id]);
      expect(refused.code).toBe(1);
      expect(refused.stderr).toMatch(/DATA_LOSS.*only in-sync copy of 2\d buckets of 64.*--accept/);
      const accepted = await cluster.client(['server', 'remove', id, '--accept-data-loss']);
      expect(accepted.stdout.toString()).toMatch(/2\d buckets are lost entirely/);
      await cluster.settled(2);
      const client = await clientOf(cluster);
      load = new Writers(client, 200, VALUE_BYTES);
      await load.fill();
      // The one that was given up keeps what it has, and is not let in again.
      await isRefused(first, /SERVER_IS_GIVEN_UP.*another data directory/);
      expect(await load.verify()).toEqual([]);
    },
  );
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

longTest(
  'export gives each record with the prefix once, however large the buckets are',
  async () => {
    const cluster = await startCluster(1);
    const client = await clientOf(cluster);
    const value = Buffer.alloc(100_000, 'v');
    const wanted = ['b', 'b\0', 'b\xff', ...Array.from({ length: 400 }, (_, at) => `b${at}`)];
    const others = ['a', 'a\xff', 'a\xff\xff', 'c', ''.padEnd(40, 'a')];
    const sets = [...wanted, ...others].map((key) => client.set(Buffer.from(key, 'latin1'), value));
    await Promise.all(sets);
    const found: string[] = [];
    for await (const { key } of internals(client).export('b'))
      found.push(Buffer.from(key).toString('latin1'));
    expect(found.toSorted()).toEqual(wanted.toSorted());
  },
);
