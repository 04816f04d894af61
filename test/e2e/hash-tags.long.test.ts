// Hash tags on four servers, whose keys are in several logs, and while a fifth server joins.
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { Client, credentials } from '@grpc/grpc-js';
import { loadSync, type ServiceDefinition } from '@grpc/proto-loader';
import { expect, jest, test } from '@jest/globals';

import { internals } from '../../src/client/internal.js';
import { PASSED_ROWS } from '../../src/core/records/scan-pages.js';
import { type LocalCluster, waitFor } from '../../src/tools/harness/local-cluster.js';
import {
  afterTest,
  clientOf,
  startCluster,
  temporaryDirectory,
  THROUGH_FAULTS_MS,
  untilLogs,
} from './support.js';

jest.setTimeout(300_000);

const includeDirs = [fileURLToPath(new URL('../../proto', import.meta.url))];
const loaded = loadSync('kvs/v1/kv.proto', { includeDirs, longs: Number, defaults: true });
const SERVICE = loaded['kvs.v1.KeyValueService'] as ServiceDefinition;
const NAMES = Array.from({ length: 20 }, (_, at) => String(at).padStart(2, '0'));

/** Resolves to the result of `work`, and the number of such requests that the servers counted. */
async function counted<T>(cluster: LocalCluster, operation: string, work: () => Promise<T>) {
  const line = RegExp(`^kvs_requests_total\\{operation="${operation}".* (\\d+)$`, 'gm');
  const total = async (): Promise<number> => {
    const pages = cluster.servers.map(async ({ ports }) => {
      return (await fetch(`http://${ports?.http}/metrics`)).text();
    });
    const lines = (await Promise.all(pages)).join('').matchAll(line);
    return Array.from(lines).reduce((sum, [, count]) => sum + Number(count), 0);
  };
  const before = await total();
  const result = await work();
  return [result, (await total()) - before];
}

function call(cluster: LocalCluster, method: string, namespace: string, prefix: string) {
  const stub = new Client(cluster.servers[0]!.listen, credentials.createInsecure());
  afterTest(() => stub.close());
  const { path, requestSerialize, responseDeserialize } = SERVICE[method]!;
  const request = { namespace, range: { prefix: Buffer.from(prefix) } };
  return new Promise<{ count: number; records: unknown[] }>((resolve, reject) => {
    stub.makeUnaryRequest(path, requestSerialize, responseDeserialize, request, (error, answer) =>
      error ? reject(error) : resolve(answer as never),
    );
  });
}

test('a range within a hash tag takes one request, with the library and with plain gRPC', async () => {
  const cluster = await startCluster(4);
  await untilLogs(cluster, 4);
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  await client.admin.namespaces.create('carts', { kind: 'causal' });
  for (const name of ['default', 'carts']) {
    const space = client.namespace(name);
    for (const [prefix, logs] of Object.entries({ 'a{ann}': 1, 'b{}{ann}': 4 })) {
      await Promise.all(NAMES.map((one) => space.set(prefix + one, 'value')));
      if (name === 'carts') {
        await waitFor('gossip', THROUGH_FAULTS_MS, async () => {
          const counts = cluster.servers.map(() => space.count({ prefix }));
          const { count } = await call(cluster, 'Count', name, prefix);
          return [count, ...(await Promise.all(counts))].every((one) => one === NAMES.length);
        });
      }
      const scan = async () => (await space.scan({ prefix }).toArray()).length;
      const plainScan = async () => (await call(cluster, 'Scan', name, prefix)).records.length;
      const plainCount = async () => (await call(cluster, 'Count', name, prefix)).count;
      const wanted = [NAMES.length, logs];
      expect(await counted(cluster, 'scan', scan)).toEqual(wanted);
      expect(await counted(cluster, 'scan', plainScan)).toEqual(wanted);
      expect(await counted(cluster, 'count', () => space.count({ prefix }))).toEqual(wanted);
      expect(await counted(cluster, 'count', plainCount)).toEqual(wanted);
      if (name === 'carts') continue;
      const clear = async () => (await space.clear({ prefix })).deleted;
      expect(await counted(cluster, 'clear', clear)).toEqual(wanted);
    }
  }
  const { bucket } = await client.admin.locate('ann');
  expect(await client.admin.locate('a{ann}1')).toMatchObject({ tag: 'ann', bucket });
  const { stdout } = await cluster.client(['locate', 'a{ann}1']);
  expect(stdout.toString()).toMatch(RegExp(`^tag +ann\\n.*\\nbucket +${bucket} `, 'm'));
});

test('keys with one hash tag commit in one log, and keep their cursors and watches, during a join', async () => {
  const cluster = await startCluster(4);
  await untilLogs(cluster, 4);
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  const tags = await Promise.all(
    NAMES.map(async (tag) => {
      const prefix = `{${tag}}`;
      const keys = ['a', 'b', 'c'].map((key) => prefix + key);
      await client.setr(keys.map((key) => ({ key, value: '' })));
      const scan = client.scan({ prefix }, { limit: 1 });
      await scan.toArray();
      const { replicas } = await client.admin.locate(prefix);
      return {
        prefix,
        keys,
        cursor: scan.cursor!,
        watch: await client.text().watch({ prefix }),
        replicas,
      };
    }),
  );
  const joined = new AbortController();
  const logs = new Set<number>();
  const written = tags.map(async ({ keys }) => {
    const versions: number[] = [];
    while (!joined.signal.aborted) {
      const writes = keys.map((key) => ({ key, value: '' }));
      const { participants, version } = await internals(client).detailed.setr(writes);
      logs.add(participants);
      versions.push(version);
    }
    return versions;
  });
  await cluster.addServer();
  await cluster.settled(5).finally(() => joined.abort());
  let moved = 0;
  for (const [at, { prefix, keys, cursor, watch, replicas }] of tags.entries()) {
    const [versions, seen] = [await written[at]!, [] as number[]];
    for await (const { changes } of watch) {
      seen.push(...changes.filter(({ key }) => key === keys[0]).map(({ version }) => version));
      if (seen.length >= versions.length) break;
    }
    expect(seen).toEqual(versions);
    const rest = await client.text().scan({ prefix }, { cursor }).toArray();
    expect(rest.map(({ key }) => key)).toEqual(keys.slice(1));
    if ((await client.admin.locate(prefix)).replicas.join() !== replicas.join()) moved += 1;
  }
  expect([[...logs], moved > 0]).toEqual([[1], true]);
});

test('scans, counts, backups and clears are complete beside a tag of more rows than a page passes', async () => {
  const cluster = await startCluster(4);
  await untilLogs(cluster, 4);
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  const large = Array.from({ length: 2 * PASSED_ROWS }, (_, at) => `{large}${1e6 + at}`);
  const keys = [...NAMES.map((tag) => `{a${tag}}`), ...large, ...NAMES.map((tag) => `{z${tag}}`)];
  for (let at = 0; at < keys.length; at += 256) {
    await client.setr(keys.slice(at, at + 256).map((key) => ({ key, value: '' })));
  }
  const file = join(temporaryDirectory(), 'backup.kvs');
  const { stdout } = await cluster.client(['backup', file, '-o', 'json']);
  expect(JSON.parse(stdout.toString())).toMatchObject({ records: keys.length });
  for (const reverse of [false, true]) {
    const found = await client.text().scan({}, { reverse }).toArray();
    const wanted = reverse ? keys.toReversed() : keys;
    expect([found.length, found.every(({ key }, at) => key === wanted[at])]).toEqual([
      keys.length,
      true,
    ]);
  }
  expect(await client.count({})).toBe(keys.length);
  expect(await client.clear({ all: true })).toMatchObject({ deleted: keys.length });
});
