// What operators do must not erase data, and there must always be a way out.
import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { describe, expect, jest, test } from '@jest/globals';

import { DEFAULT_BUCKETS } from '../../../src/core/common/limits.js';
import {
  type Daemon,
  type LocalCluster,
  waitFor,
} from '../../../src/tools/harness/local-cluster.js';
import { MemberState } from '../../../src/core/view/view.js';
import { clientOf, newCluster, temporaryDirectory, THROUGH_FAULTS_MS } from '../support.js';

jest.setTimeout(180_000);

const RECORDS = 300;
const WAIT_MS = 60_000;

async function fill(cluster: LocalCluster): Promise<void> {
  const client = await clientOf(cluster);
  const keys = Array.from({ length: RECORDS }, (_, index) => index);
  await Promise.all(keys.map((index) => client.set(`key-${index}`, `value-${index}`)));
  await cluster.settled(cluster.servers.length);
}

/** How many of the records are there, and right. */
async function countRecords(cluster: LocalCluster): Promise<number> {
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  const keys = Array.from({ length: RECORDS }, (_, index) => index);
  const read = await Promise.all(keys.map((index) => client.get(`key-${index}`)));
  const isRight = (index: number): boolean =>
    Buffer.from(read[index]?.value ?? []).toString() === `value-${index}`;
  return keys.filter(isRight).length;
}

function idOf(server: Daemon | undefined): string {
  return server?.ports?.id ?? '';
}

async function untilDown(cluster: LocalCluster, servers: readonly Daemon[]): Promise<void> {
  const ids = servers.map(idOf);
  await cluster.waitForStatus('servers to be down', WAIT_MS, ({ members }) =>
    ids.every((id) =>
      members.some(({ member }) => member?.id === id && member.state === MemberState.Down),
    ),
  );
}

/** Runs the command until it is carried out; what it said. */
async function carriedOut(cluster: LocalCluster, ...args: string[]): Promise<string> {
  let said = '';
  await waitFor(args.join(' '), WAIT_MS, async () => {
    const { code, stdout, stderr } = await cluster.client(args);
    said = code === 0 ? stdout.toString() : stderr;
    return code === 0;
  });
  return said;
}

describe('a server with the only in-sync copies is gone permanently (D6)', () => {
  test('the copies of others are kept', async () => {
    const cluster = newCluster(temporaryDirectory());
    await cluster.start(3);
    await cluster.settled(3);
    await fill(cluster);
    const { members } = await cluster.status();
    const { member } = members.find(({ primaries }) => primaries > 0) ?? {};
    const last = cluster.servers.find((server) => idOf(server) === member?.id);
    const others = cluster.servers.filter((server) => server !== last);
    for (const server of others) {
      server.signal('SIGSTOP');
      await untilDown(cluster, [server]);
    }
    await cluster.waitForStatus('one in-sync copy', WAIT_MS, ({ members: now }) => {
      return now.every(({ member: one, buckets }) => one?.id === idOf(last) || buckets === 0);
    });
    await last?.kill();
    for (const server of others) server.signal('SIGCONT');
    await untilDown(
      cluster,
      cluster.servers.slice().filter((server) => server === last),
    );
    const id = idOf(last);
    const preview = await carriedOut(cluster, 'server', 'remove', id, '--dry-run', '-o', 'json');
    expect(JSON.parse(preview)).toMatchObject({ buckets_lost: 0, buckets_older: DEFAULT_BUCKETS });
    const refused = await cluster.client(['server', 'remove', id]);
    expect(refused.code).toBe(1);
    expect(refused.stderr).toMatch(/DATA_LOSS.*would resume from the copy on server/);
    const removed = await carriedOut(cluster, 'server', 'remove', id, '--accept-data-loss');
    expect(removed).not.toMatch(/lost entirely/);
    expect(await countRecords(cluster)).toBe(RECORDS);
    await cluster.settled(2);
    expect(await countRecords(cluster)).toBe(RECORDS);
  });

  test('buckets with only an unfinished copy begin empty, as the dry run says', async () => {
    const cluster = newCluster(temporaryDirectory(), ['--replicas', '1', '--min-in-sync', '1']);
    await cluster.start(1);
    await cluster.settled(1);
    const [first] = cluster.servers;
    const client = await clientOf(cluster, THROUGH_FAULTS_MS);
    const keys = Array.from({ length: RECORDS }, (_, index) => `key-${index}`);
    await Promise.all(keys.map((key) => client.set(key, randomBytes(16_384))));
    await carriedOut(cluster, 'settings', 'set', 'rebalance-rate=65536');
    await cluster.addServer();
    await cluster.waitForStatus('a part of the copy', WAIT_MS, ({ members }) => {
      return members.length === 2 && members.every(({ records }) => records > 0);
    });
    await first?.kill();
    await untilDown(cluster, [first!]);
    for (const flag of ['--dry-run', '--accept-data-loss']) {
      const said = await carriedOut(cluster, 'server', 'remove', idOf(first), flag);
      expect(said).toMatch('lost entirely: no running server has a complete copy');
      expect(said).not.toMatch('may be older');
    }
    await client.set('new', 'value');
    expect(await client.count()).toBe(1);
  });
});

test('a view leader that starts with other options changes nothing, and says so', async () => {
  const cluster = newCluster(temporaryDirectory(), ['--replicas', '5']);
  await cluster.start(5);
  await cluster.settled(5);
  await cluster.leader.kill();
  const listen = ['--listen', cluster.leaderAddress];
  cluster.leader.spawn([...listen, '--replicas', '3', '--buckets', '32']);
  await cluster.leader.ready();
  // The new server makes it plan anew.
  await cluster.addServer();
  const { members, replicaCount } = await cluster.settled(6);
  expect(replicaCount).toBe(5);
  expect(members.reduce((sum, { buckets }) => sum + buckets, 0)).toBe(5 * DEFAULT_BUCKETS);
  const log = readFileSync(join(cluster.leader.directory, 'log'), 'utf8');
  expect(log).toMatch(/--replicas 3 is ignored.*has 5.*kvs-client settings set replicas=3/);
  expect(log).toMatch(new RegExp(`--buckets 32 is ignored.*has ${DEFAULT_BUCKETS}.*cannot change`));
  const changed = await cluster.client(['settings', 'set', 'replicas=3', '-o', 'json']);
  expect(JSON.parse(changed.stdout.toString())).toMatchObject({
    effects: [expect.stringMatching(/3 instead of 5 replicas/)],
  });
  await cluster.waitForStatus('three replicas', WAIT_MS, (status) => {
    return status.members.reduce((sum, { buckets }) => sum + buckets, 0) === 3 * DEFAULT_BUCKETS;
  });
  const settings = await cluster.client(['settings', '-o', 'json']);
  expect(JSON.parse(settings.stdout.toString())).toMatchObject({ replicas: 3, min_in_sync: 2 });
});

describe('most servers are gone at once', () => {
  test('one of three machines comes back after a power cut: the others can be removed', async () => {
    const directory = temporaryDirectory();
    const cluster = newCluster(directory);
    await cluster.start(3);
    await cluster.settled(3);
    await fill(cluster);
    const [first = '', last = ''] = cluster.servers.slice(1).map(idOf);
    await cluster.killAll();
    const again = newCluster(directory);
    await again.start(1);
    await carriedOut(again, 'server', 'remove', first);
    // The server that is left has no other to compare its log with.
    let refusal = '';
    await waitFor('a refusal that names the loss', WAIT_MS, async () => {
      refusal = (await again.client(['server', 'remove', last])).stderr;
      return refusal.includes('DATA_LOSS');
    });
    expect(refusal).toMatch(/would resume from the copy on server/);
    await carriedOut(again, 'server', 'remove', last, '--accept-data-loss');
    expect(await countRecords(again)).toBe(RECORDS);
    await carriedOut(again, 'settings', 'set', 'min-in-sync=1');
    await carriedOut(again, 'set', 'key-0', 'value-0');
  });

  test('drained servers that stop together do not hold back the others (V6)', async () => {
    const cluster = newCluster();
    await cluster.start(5);
    await cluster.settled(5);
    await fill(cluster);
    const drained = cluster.servers.slice(0, 3);
    for (const server of drained) await carriedOut(cluster, 'server', 'drain', idOf(server));
    await Promise.all(drained.map((server) => server.stop()));
    await cluster.servers[3]?.kill();
    expect(await countRecords(cluster)).toBe(RECORDS);
    const last = idOf(cluster.servers[4]);
    await cluster.waitForStatus('only the last server to be up', WAIT_MS, ({ members }) => {
      const up = members.filter(({ member }) => member?.state === MemberState.Up);
      return up.length === 1 && up[0]?.member?.id === last;
    });
  });
});
