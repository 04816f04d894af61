// One short run with real processes of each design, of the library and of etcd's API.
// `test/e2e` has the details and the faults.
import { expect, jest, test } from '@jest/globals';

import type { KvsClient } from '../../src/client/index.js';
import { type LocalCluster, waitFor } from '../../src/tools/harness/local-cluster.js';
import { EtcdClient, prefix } from '../e2e/etcd/support.js';
import { clientOf, newCluster, temporaryDirectory, THROUGH_FAULTS_MS } from '../e2e/support.js';

jest.setTimeout(180_000);

const KEYS = Array.from({ length: 100 }, (_, at) => `key-${at}`);

/** Runs `kvs-client`, which must succeed, and returns its output. */
async function command(cluster: LocalCluster, line: string): Promise<string> {
  const { code, stdout, stderr } = await cluster.client(['--timeout', '30s', ...line.split(' ')]);
  expect(code === 0 ? '' : `${line}: ${code} ${stderr}`).toBe('');
  return stdout.toString();
}

/** Starts a cluster in which each of `KEYS` has itself as its value. */
async function filled(servers: number, ...options: string[]): Promise<[LocalCluster, KvsClient]> {
  const cluster = newCluster(temporaryDirectory(), options);
  await cluster.start(servers);
  await cluster.settled(servers);
  const kvs = await clientOf(cluster, THROUGH_FAULTS_MS);
  await Promise.all(KEYS.map((key) => kvs.set(key, key)));
  return [cluster, kvs];
}

async function valuesIn(kvs: KvsClient): Promise<unknown[]> {
  return (await kvs.text().getr(KEYS)).map((found) => found?.value);
}

test('hash partitioning: a view change counts its records, and any server forwards', async () => {
  const [cluster, kvs] = await filled(1, '--policy', 'modulo', '--replicas', '1');
  const joiner = await cluster.addServer();
  const change = JSON.parse(await command(cluster, 'rebalance wait --servers 2 -o json'));
  expect(await valuesIn(kvs)).toEqual(KEYS);
  const places = await Promise.all(KEYS.map((key) => kvs.admin.locate(key)));
  const moved = KEYS.filter((_, at) => places[at]!.primary === joiner.listen);
  expect(change).toMatchObject({ moved: 5040 / 2, records: moved.length });
  const line = `--server ${cluster.servers[0]!.listen} get ${moved[0]} -o json`;
  const found = JSON.parse(await command(cluster, line));
  expect(found).toMatchObject({ value: moved[0], server: joiner.listen });
});

test('the view leader: a two-phase commit and a lock outlast the crash of a primary', async () => {
  const [cluster, kvs] = await filled(4);
  const pairs = KEYS.map((key) => `${key} ${key}!`).join(' ');
  expect(await command(cluster, `setr ${pairs}`)).toContain('by two-phase commit between');
  const lock = await kvs.lock('job', { ttlMs: 60_000 });
  const { primary, epoch } = await kvs.admin.locate(KEYS[0]!);
  await cluster.servers.find(({ listen }) => listen === primary)!.kill();
  expect(await valuesIn(kvs)).toEqual(KEYS.map((key) => `${key}!`));
  expect((await cluster.status()).epoch).toBeGreaterThan(epoch);
  await kvs.set('result', '1', { under: lock });
  await lock.release();
  const late = kvs.set('result', '2', { under: lock });
  await expect(late).rejects.toMatchObject({ code: 'LOCK_LOST' });
});

test('seeded shards: a reshard balances the servers, and keeps every key', async () => {
  const options = ['--policy', 'shards', '--shards', '1', '--shard-spread', 'seeded'];
  const [cluster, kvs] = await filled(4, ...options);
  await command(cluster, 'shards reshard 2');
  await cluster.settled(4);
  expect(await valuesIn(kvs)).toEqual(KEYS);
  const shards = await kvs.admin.shards.list();
  expect(shards.map(({ members }) => members.length)).toEqual([2, 2]);
  const places = await Promise.all(KEYS.map((key) => kvs.admin.locate(key)));
  for (const { shard, records, members } of shards) {
    const own = KEYS.filter((_, at) => places[at]!.shard === shard);
    expect(own).toHaveLength(records);
    expect(await command(cluster, `shards of ${members[0]!.id}`)).toBe(`${shard}\n`);
    expect(await command(cluster, `locate ${own[0]}`)).toContain(`\nshard    ${shard}\n`);
  }
});

test('gossip: causal writes at two replicas converge', async () => {
  const [cluster] = await filled(2);
  await command(cluster, 'namespace create carts --kind causal');
  const atEach = (line: (at: number) => string): Promise<string[]> =>
    Promise.all(
      cluster.servers.map(({ listen }, at) =>
        command(cluster, `--server ${listen} -n carts ${line(at)}`),
      ),
    );
  await atEach((at) => `set anna ${at}`);
  let found: { value: string; server: string }[] = [];
  await waitFor('equal values', THROUGH_FAULTS_MS, async () => {
    found = (await atEach(() => 'get anna -o json')).map((line) => JSON.parse(line));
    return found[0]!.value === found[1]!.value;
  });
  expect(found.map(({ server }) => server)).toEqual(cluster.servers.map(({ listen }) => listen));
});

test("the library and etcd's API share a namespace and its revisions", async () => {
  const [cluster, kvs] = await filled(1);
  const etcd = new EtcdClient(cluster.servers[0]!.listen);
  const { header } = await etcd.put('a', '1');
  const keys = kvs.namespace('etcd').text();
  await keys.set('a', '2', { ifVersion: Number(header!.revision) });
  expect(await keys.add('a', 3)).toMatchObject({ value: 5 });
  expect(await etcd.get('a')).toBe('5');
  expect(await etcd.delete(prefix(''))).toMatchObject({ deleted: 1 });
  expect(await keys.get('a')).toBeNull();
});
