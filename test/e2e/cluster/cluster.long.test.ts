// Servers and view leaders that die, join, leave and lose their disks.
import { rmSync } from 'node:fs';
import { join } from 'node:path';

import { describe, expect, jest, test } from '@jest/globals';

import { DEFAULT_BUCKETS } from '../../../src/core/common/limits.js';
import { Writers } from '../writers.js';
import { type LocalCluster, waitFor } from '../../../src/tools/harness/local-cluster.js';
import { MemberState } from '../../../src/core/view/view.js';
import { internals } from '../../../src/client/internal.js';
import {
  clientOf,
  isRefused,
  newCluster,
  startCluster,
  temporaryDirectory,
  THROUGH_FAULTS_MS,
} from '../support.js';
import { HANDS, RECORDS, VALUE_BYTES } from './support.js';

jest.setTimeout(120_000);

function tails(cluster: LocalCluster): string {
  return cluster.servers.map((server) => server.logTail()).join('\n');
}

describe('kill -9', () => {
  test('of one server under load: no request fails, every acknowledged write is there', async () => {
    const cluster = await startCluster(4);
    const client = await clientOf(cluster, THROUGH_FAULTS_MS);
    const load = new Writers(client, RECORDS, VALUE_BYTES);
    await load.fill();
    load.start(HANDS);
    await cluster.servers[1]?.kill();
    await cluster.waitForStatus('the new epoch', 20_000, ({ members }) => {
      return members.some(({ member }) => member?.state === MemberState.Down);
    });
    // Written after the kill, on every bucket: everything answers again.
    const before = load.ended;
    await waitFor('writes to go on', 30_000, () => load.ended > before + RECORDS);
    await load.stop();
    expect(load.failures).toEqual([]);
    expect(await load.verify()).toEqual([]);
  });

  test('of the view leader: reads and writes continue; it comes back as the same cluster', async () => {
    const cluster = await startCluster(3);
    const client = await clientOf(cluster, THROUGH_FAULTS_MS);
    const before = await cluster.status();
    const load = new Writers(client, RECORDS, VALUE_BYTES);
    await load.fill();
    load.start(HANDS);
    await cluster.leader.kill();
    const seen = load.ended;
    await waitFor('writes without it', 30_000, () => load.ended > seen + RECORDS);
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
  });
});

describe('a view leader that lost its disk', () => {
  test('founds no rival; --recover brings the cluster back at a higher epoch (V1)', async () => {
    const cluster = await startCluster(3);
    const client = await clientOf(cluster, THROUGH_FAULTS_MS);
    const before = await cluster.status();
    const load = new Writers(client, RECORDS, VALUE_BYTES);
    await load.fill();
    load.start(HANDS);
    const { leader } = cluster;
    const { listen } = leader;
    await leader.kill();
    rmSync(join(leader.directory, 'data'), { recursive: true });
    // Started as if nothing had happened: the servers refuse it, and serve on.
    leader.spawn(['--listen', listen]);
    await leader.ready();
    await waitFor('the refusal', 30_000, () =>
      /continuing to serve.*--recover/.test(tails(cluster)),
    );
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
    await waitFor('writes to go on', 30_000, () => load.ended > seen + RECORDS);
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
  });
});

describe('a fourth server', () => {
  test('joins under load: no request fails, and only its share moves (V4)', async () => {
    const cluster = newCluster();
    await cluster.start(3);
    await cluster.settled(3);
    const client = await clientOf(cluster, THROUGH_FAULTS_MS);
    const load = new Writers(client, RECORDS, VALUE_BYTES);
    await load.fill();
    load.start(HANDS);
    await cluster.addServer();
    const { viewChange, members } = await cluster.settled(4);
    await load.stop();
    expect(load.failures).toEqual([]);
    expect(await load.verify()).toEqual([]);
    const share = (3 * DEFAULT_BUCKETS) / 4;
    expect(viewChange?.replicasLeast).toBe(share);
    expect(viewChange?.replicasMoved).toBeLessThanOrEqual(share * 1.1);
    expect(members.map(({ buckets }) => buckets)).toEqual([share, share, share, share]);
  });

  test('that stops gracefully leaves the write path first: no request fails', async () => {
    const cluster = await startCluster(4);
    const client = await clientOf(cluster, THROUGH_FAULTS_MS);
    const load = new Writers(client, RECORDS, VALUE_BYTES);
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
  test('is a new one; the old one stays down, and nothing is lost (V7)', async () => {
    // The test awaits the replacement, which takes 5 minutes by default.
    const cluster = newCluster(temporaryDirectory(), ['--replace-after', '3s']);
    await cluster.start(3);
    await cluster.settled(3);
    const client = await clientOf(cluster, THROUGH_FAULTS_MS);
    const load = new Writers(client, RECORDS, VALUE_BYTES);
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

describe('server remove', () => {
  test('gives a dead server up at once, and a live one not', async () => {
    const cluster = await startCluster(4);
    const client = await clientOf(cluster, THROUGH_FAULTS_MS);
    const load = new Writers(client, RECORDS, VALUE_BYTES);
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

  test('with the only copy of data says what would be lost, and needs a word (D6)', async () => {
    const directory = temporaryDirectory();
    const cluster = newCluster(directory, ['--min-in-sync', '1', '--replicas', '1']);
    await cluster.start(3);
    await cluster.settled(3);
    const [first] = cluster.servers;
    const id = first?.ports?.id ?? '';
    await first?.kill();
    const refused = await cluster.client(['--timeout', '15s', 'server', 'remove', id]);
    expect(refused.code).toBe(1);
    const [, lost, all] =
      /DATA_LOSS.*only in-sync copy of (\d+) buckets of (\d+).*--accept/.exec(refused.stderr) ?? [];
    expect(Number(all)).toBe(DEFAULT_BUCKETS);
    expect(Number(lost) / DEFAULT_BUCKETS).toBeCloseTo(1 / 3, 1);
    const accepted = await cluster.client(['server', 'remove', id, '--accept-data-loss']);
    expect(accepted.stdout.toString()).toMatch(`${lost} buckets are lost entirely`);
    await cluster.settled(2);
    const client = await clientOf(cluster, THROUGH_FAULTS_MS);
    const load = new Writers(client, 200, VALUE_BYTES);
    await load.fill();
    // The one that was given up keeps what it has, and is not let in again.
    await isRefused(first, /SERVER_IS_GIVEN_UP.*a new data directory/);
    expect(await load.verify()).toEqual([]);
  });
});

test('export gives each record with the prefix once, however large the buckets are', async () => {
  const cluster = await startCluster(1);
  // All 40 MB are sent at once.
  const client = await clientOf(cluster, 30_000);
  const value = Buffer.alloc(100_000, 'v');
  const wanted = ['b', 'b\0', 'b\xff', ...Array.from({ length: 400 }, (_, at) => `b${at}`)];
  const others = ['a', 'a\xff', 'a\xff\xff', 'c', ''.padEnd(40, 'a')];
  const sets = [...wanted, ...others].map((key) => client.set(Buffer.from(key, 'latin1'), value));
  await Promise.all(sets);
  const found: string[] = [];
  for await (const { key } of internals(client).export('b'))
    found.push(Buffer.from(key).toString('latin1'));
  expect(found.toSorted()).toEqual(wanted.toSorted());
});
