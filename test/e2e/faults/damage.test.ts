// Disks that do not keep what was written on them (D7).
import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';

import { credentials } from '@grpc/grpc-js';
import { expect, jest, test } from '@jest/globals';

import { internals } from '../../../src/client/internal.js';
import { DEFAULT_BUCKETS } from '../../../src/core/common/limits.js';
import { problemText } from '../../../src/core/reports/problem-texts.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { bucketInPool } from '../../../src/core/view/key-location.js';
import { blockRow, Row } from '../../../src/core/ordered/rows.js';
import { causalStore } from '../../../src/core/protocol/causal-record.js';
import { FIRST_ORDERED, keyIn } from '../../../src/core/view/namespace.js';
import {
  countsKey,
  decodeCounts,
  encodeRecord,
  recordKey,
} from '../../../src/storage/engine/rows.js';
import { ClassicLevel } from '../../../src/storage/leveldb.js';
import {
  KeyValueServiceClient,
  type ScanRequest,
  type ScanResponse,
} from '../../../src/wire/gen/kvs/v1/kv.js';
import type { Facts } from '../../../src/wire/gen/kvs/v1/leader.js';
import { membersOf, reported } from '../../support/reports.js';
import {
  clientOf,
  isRefused,
  newCluster,
  startCluster,
  temporaryDirectory,
  THROUGH_FAULTS_MS,
} from '../support.js';

jest.setTimeout(120_000);

const PARAMETERS = { bucketCount: DEFAULT_BUCKETS, policy: 'ring' };
const keys = Array.from({ length: 300 }, (_, at) => `key ${at}`);

type Rows = ClassicLevel<Buffer, Buffer>;

function rowOf(rows: Rows, key: string, bucket = bucketInPool(key, PARAMETERS)): Buffer {
  const { edition } = decodeCounts(countsKey(bucket), rows.getSync(countsKey(bucket))!);
  return recordKey(bucket, edition, key);
}

async function withRows<T>(directory: string, use: (rows: Rows) => Promise<T>): Promise<T> {
  const encoding = { keyEncoding: 'buffer', valueEncoding: 'buffer' } as const;
  const rows: Rows = new ClassicLevel(join(directory, 'data', 'engine'), encoding);
  await rows.open();
  try {
    return await use(rows);
  } finally {
    await rows.close();
  }
}

/** Damages a large value in its file. */
function flipBitIn(directory: string, value: Buffer): void {
  const engine = join(directory, 'data', 'engine');
  const names = readdirSync(engine, { recursive: true, encoding: 'utf8' });
  const files = names.filter((name) => /values.\d+$/.test(name)).map((name) => join(engine, name));
  const part = value.subarray(100, 132);
  const file = files.find((one) => readFileSync(one).includes(part))!;
  const bytes = readFileSync(file);
  bytes[bytes.indexOf(part)]! ^= 1;
  writeFileSync(file, bytes);
}

/** Requests pages from a server until the cursor is empty, or a request fails. */
async function scanByGateway(address: string, namespace: string, limit: number, reverse: boolean) {
  const gateway = new KeyValueServiceClient(address, credentials.createInsecure());
  const scan = promisify<ScanRequest, ScanResponse>(gateway.scan.bind(gateway));
  const seen = { listed: [] as string[], lost: [] as string[], error: '' };
  let cursor = '';
  try {
    do {
      const page = await scan({
        namespace,
        range: undefined,
        limit,
        reverse,
        keysOnly: false,
        cursor,
      });
      seen.listed.push(...page.records.map(({ key }) => String(key)));
      seen.lost.push(...page.lostKeys.map(String));
      ({ cursor } = page);
    } while (cursor !== '');
  } catch (error) {
    seen.error = String(error);
  }
  gateway.close();
  return seen;
}

test('with damage on every replica, only a key without an intact copy fails, also after a move', async () => {
  const cluster = newCluster(temporaryDirectory());
  await cluster.start(3);
  await cluster.settled(3);
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  const kinds = ['hashed', 'ordered', 'causal'] as const;
  const values = new Map<string, Buffer>();
  for (const kind of kinds) {
    await client.admin.namespaces.create(kind, { kind });
    for (const key of ['k0', 'k1', 'k2', 'lost', 'z']) {
      values.set(`${kind} ${key}`, randomBytes(4096));
      await client.namespace(kind).set(key, values.get(`${kind} ${key}`)!);
    }
  }
  const servers = [...cluster.servers];
  const addresses = servers.map(({ listen }) => listen);
  // A replica that stops does not wait for causal writes that are still on their way to it.
  for (const address of addresses) {
    await waitFor(`the causal writes on ${address}`, THROUGH_FAULTS_MS, async () => {
      return (await scanByGateway(address, 'causal', 10, false)).listed.length === 5;
    });
  }
  await Promise.all(servers.map((server) => server.stop()));
  for (const [at, server] of servers.entries()) {
    for (const kind of kinds) {
      for (const key of [`k${at}`, `k${(at + 1) % 3}`, 'lost']) {
        flipBitIn(server.directory, values.get(`${kind} ${key}`)!);
      }
    }
    server.spawn(['--listen', addresses[at]!]);
  }
  await Promise.all(servers.map((server) => server.ready()));
  await cluster.settled(3);

  const check = async (kind: (typeof kinds)[number]): Promise<void> => {
    const space = client.namespace(kind);
    for (const key of ['k0', 'k1', 'k2', 'z']) {
      expect((await space.get(key))?.value).toEqual(values.get(`${kind} ${key}`));
    }
    await expect(space.get('lost')).rejects.toMatchObject({
      code: 'DAMAGED',
      message: expect.stringContaining(`key "lost" of namespace ${kind}`),
    });
    // A page of an ordered namespace is of one revision, so it cannot leave a key out.
    if (kind === 'ordered') return;
    const found: string[] = [];
    const scan = async (): Promise<void> => {
      for await (const { key } of space.scan()) found.push(String(key));
    };
    await expect(scan()).rejects.toThrow(/left out damaged keys .*"lost"/);
    expect(found).toEqual(['k0', 'k1', 'k2', 'z']);
    const leaveAt = async (last: string): Promise<void> => {
      for await (const { key } of space.scan()) if (String(key) === last) break;
    };
    await leaveAt('k2');
    await expect(leaveAt('z')).rejects.toMatchObject({ code: 'DAMAGED' });
    for (const limit of [0, 1, 3]) {
      for (const reverse of [false, true]) {
        const { listed, lost, error } = await scanByGateway(addresses[0]!, kind, limit, reverse);
        expect([listed, lost]).toEqual([reverse ? found.toReversed() : found, ['lost']]);
        expect(error).toMatch(/left out damaged keys .*: "lost"(?! and)/);
      }
    }
  };
  await Promise.all(kinds.map(check));
  await cluster.addServer();
  await cluster.settled(4);
  await Promise.all(kinds.map(check));

  for (const kind of kinds) {
    await client.namespace(kind).set('lost', 'new');
    expect(await client.namespace(kind).scan().toArray()).toHaveLength(5);
  }
});

test('damaged and lost rows are fetched from another replica; other differences alarm', async () => {
  const cluster = newCluster(temporaryDirectory(), [], ['--scrub-interval', '50ms']);
  await cluster.start(3);
  await cluster.settled(3);
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  await Promise.all(keys.map((key) => client.set(key, `value of ${key}`)));
  await client.admin.namespaces.create('config', { kind: 'ordered' });
  const config = client.namespace('config', { kind: 'ordered' });
  // The large value begins a second block. So only the scrub of a secondary reads the first one.
  for (const value of ['former value', 'x'.repeat(2000)]) await config.set('a', value);
  // A secondary applies a write when it learns of the commit, at the latest with the next write.
  await client.set('next', 'write');
  const { bucket, primary } = await client.admin.locate('a', { namespace: 'config' });
  const block = (rows: Rows): Buffer => rowOf(rows, keyIn(FIRST_ORDERED, blockRow(2)), bucket);
  const victim = cluster.servers.find((server) => server.listen !== primary);
  if (victim === undefined) throw new Error('there is no second server');
  const { listen } = victim;
  expect(await victim.stop()).toBe(0);

  const [hurt = '', lost = '', forged = ''] = keys;
  const history = await withRows(victim.directory, (rows) => rows.get(block(rows)));
  expect(history?.toString('latin1')).toMatch('former value');
  await withRows(victim.directory, async (rows) => {
    for (const name of [rowOf(rows, hurt), block(rows)]) {
      const row = (await rows.get(name)) ?? Buffer.alloc(0);
      row[row.length - 1] = (row.at(-1) ?? 0) ^ 1;
      await rows.put(name, row);
    }
    await rows.del(rowOf(rows, lost));
  });
  victim.spawn(['--listen', listen]);
  await victim.ready();

  await waitFor('the three repairs', 60_000, () => {
    const log = readFileSync(join(victim.directory, 'log'), 'utf8');
    const told = log.match(/resolved: the damaged records are replaced/g);
    return (told?.length ?? 0) >= 3;
  });

  await cluster.settled(3);
  expect(await victim.stop()).toBe(0);
  await withRows(victim.directory, async (rows) => {
    const version = (await client.get(forged))?.version ?? 0;
    const value = Buffer.from('forged');
    await rows.put(rowOf(rows, forged), encodeRecord(rowOf(rows, forged), value, version));
  });
  victim.spawn(['--listen', listen]);
  await victim.ready();
  const isForged = ({ figures }: Facts): boolean =>
    figures['bucket'] === bucketInPool(forged, PARAMETERS);
  const status = await cluster.waitForStatus('the alarm', 60_000, (now) =>
    reported(now, 'replicas-differ').some(isForged),
  );
  expect(reported(status, 'replicas-differ').find(isForged)).toMatchObject({
    servers: [expect.any(Number), expect.any(Number)],
    figures: { sequence: expect.any(Number) },
  });
  await cluster.settled(3);
  // Nobody was ever told anything wrong, the two rows least of all.
  const records = await client.getr(keys.filter((key) => key !== forged).slice(0, 200));
  expect(records.every((record) => record !== null)).toBe(true);

  expect(await victim.stop()).toBe(0);
  await withRows(victim.directory, async (rows) => {
    expect(await rows.get(block(rows))).toEqual(history);
    for (const key of [hurt, lost]) {
      expect((await rows.get(rowOf(rows, key)))?.toString('latin1')).toMatch(`value of ${key}`);
    }
  });
});

test("a server does not start after a bit has flipped in its engine's write-ahead file", async () => {
  const cluster = newCluster(temporaryDirectory());
  await cluster.start(3);
  await cluster.settled(3);
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  const { primary } = await client.admin.locate('key 0');
  const victim = cluster.servers.find((server) => server.listen === primary)!;
  const engine = join(victim.directory, 'data', 'engine');
  const fileWith = (text: string): string | undefined =>
    readdirSync(engine)
      .filter((name) => name.endsWith('.log'))
      .map((name) => join(engine, name))
      .find((file) => readFileSync(file).includes(text));
  // Other writes cause a checkpoint, after which a restart does not replay the earlier ones.
  const untilCheckpoint = (isDone: () => boolean): Promise<void> =>
    waitFor('a checkpoint', 60_000, async () => {
      await client.set('other', Buffer.alloc(1_000_000));
      return isDone();
    });
  for (const age of ['old', 'new']) {
    await Promise.all(keys.map((key) => client.set(key, `${age} ${key}.`.padEnd(500))));
    await untilCheckpoint(() => fileWith(`${age} key 0.`) !== undefined);
  }
  // The batch is in the file before its flush ends. Until the mark covers it, its loss is harmless.
  const mark = readFileSync(`${engine}.mark`);
  await untilCheckpoint(() => !mark.equals(readFileSync(`${engine}.mark`)));
  await victim.kill();
  const file = fileWith('new key 0.')!;
  const bytes = readFileSync(file);
  bytes[bytes.indexOf('new key 0.')]! ^= 1;
  writeFileSync(file, bytes);
  // The first start replaces the damaged file.
  for (let start = 0; start < 2; start += 1) {
    await isRefused(victim, /DAMAGED.*has lost batch \d+.*--if-damaged replace/);
  }

  victim.spawn(['--if-damaged', 'replace']);
  await victim.ready();
  const records = await client.getr(keys.slice(0, 200));
  expect(records.filter((record) => !String(record?.value).startsWith('new'))).toEqual([]);
});

test('a backup lacks only the damaged records of the only copy, and names them', async () => {
  const [cluster, fresh] = await Promise.all([startCluster(1), startCluster(1)]);
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  const hurt = keys[100]!;
  const large = randomBytes(3000);
  const names = ['default', 'small', 'large', 'causal'];
  const buckets: number[] = [];
  for (const namespace of names) {
    const isOrdered = namespace === 'small' || namespace === 'large';
    const kind = isOrdered ? 'ordered' : 'causal';
    if (namespace !== 'default') await client.admin.namespaces.create(namespace, { kind });
    const all = client.namespace(namespace);
    await Promise.all(keys.map((key) => all.set(key, key)));
    // The damaged key is that of the oldest transaction in the history.
    const { version } = await all.set(hurt, namespace === 'large' ? large : 'small');
    if (isOrdered) await client.namespace(namespace, { kind: 'ordered' }).compact(version);
    buckets.push((await client.admin.locate(hurt, { namespace })).bucket);
  }
  const small = await internals(client.namespace('small')).space();
  const causal = await internals(client.namespace('causal')).space();
  const intact = join(temporaryDirectory(), 'intact.kvs');
  expect(await cluster.client(['backup', intact, '--timeout', '30s'])).toMatchObject({ code: 0 });
  const server = cluster.servers[0]!;
  const { listen } = server;
  expect(await server.stop()).toBe(0);
  await withRows(server.directory, async (rows) => {
    await rows.put(rowOf(rows, hurt), Buffer.from('damaged'));
    await rows.put(rowOf(rows, keyIn(small.number, hurt), buckets[1]), Buffer.from('damaged'));
    await rows.put(rowOf(rows, keyIn(small.number, Row.state), buckets[1]), Buffer.from('damaged'));
    const storeId = causalStore(buckets[3]!);
    await rows.put(rowOf(rows, keyIn(causal.number, hurt), storeId), Buffer.from('damaged'));
  });
  flipBitIn(server.directory, large);
  server.spawn(['--listen', listen]);
  await server.ready();

  const file = join(temporaryDirectory(), 'all.kvs');
  const { code, stderr } = await cluster.client(['backup', file, '--timeout', '30s']);
  for (const name of names) expect(stderr).toContain(`key ${hurt} of namespace ${name}`);
  expect(code).toBe(1);
  expect(await fresh.client(['restore', file])).toMatchObject({ code: 0 });
  const restored = await clientOf(fresh);
  for (const name of names) {
    const found: string[] = [];
    for await (const { value } of restored.namespace(name).scan()) found.push(String(value));
    expect(found.toSorted()).toEqual(keys.filter((key) => key !== hurt).toSorted());
  }

  // An ordered namespace is restored as a whole.
  await expect(client.namespace('small').set(hurt, '')).rejects.toMatchObject({ code: 'DAMAGED' });
  for (const command of [
    ['namespace', 'list'],
    ['namespace', 'delete', 'small'],
    ['restore', file, '--namespace', 'small', '--with-users'],
  ]) {
    expect(await cluster.client(command)).toMatchObject({ code: 0 });
  }
  const later = await clientOf(cluster, THROUGH_FAULTS_MS);
  expect(await cluster.client(['restore', intact, '--existing', 'keep'])).toMatchObject({
    code: 0,
  });
  for (const name of names) {
    const { value } = (await later.namespace(name).get(hurt))!;
    expect(value).toEqual(name === 'large' ? large : Buffer.from('small'));
  }
});

test('the scrub of an only copy finds damage that no read meets, in every step', async () => {
  const cluster = await startCluster(1);
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  await client.admin.namespaces.create('one', { kind: 'ordered' });
  // More than one step of the scrub reads, in one bucket.
  const filler = Array.from({ length: 9000 }, (_, at) => `filler ${at}`);
  await Promise.all(filler.map((key) => client.namespace('one').set(key, '')));
  await client.namespace('one').set('last', 'small');
  const { bucket } = await client.admin.locate('last', { namespace: 'one' });
  const { number } = await internals(client.namespace('one')).space();
  const large = randomBytes(3000);
  await Promise.all([client.set('large', large), client.set('vanished', 'small')]);
  const server = cluster.servers[0]!;
  const { listen } = server;
  expect(await server.stop()).toBe(0);
  await withRows(server.directory, async (rows) => {
    await rows.put(rowOf(rows, keyIn(number, 'last'), bucket), Buffer.from('damaged'));
    await rows.del(rowOf(rows, 'vanished'));
  });
  flipBitIn(server.directory, large);
  server.spawn(['--listen', listen, '--scrub-interval', '100ms']);
  await server.ready();

  const buckets = [bucket, ...['large', 'vanished'].map((key) => bucketInPool(key, PARAMETERS))];
  const status = await cluster.waitForStatus('the three warnings', 60_000, (now) => {
    const damaged = reported(now, 'records-damaged').map(({ figures }) => figures['bucket']);
    return buckets.every((one) => damaged.includes(one));
  });
  // Only the words have the flag.
  const alone = { kind: 'records-damaged', server: 1, bucket, isAlone: true } as const;
  expect(status.warnings).toContain(problemText(alone, membersOf(status)));
  const page = await (await fetch(`http://${server.ports!.http}/metrics`)).text();
  expect(Number(/^kvs_scrub_snapshot_seconds_max (.*)$/m.exec(page)?.[1])).toBeGreaterThan(0);
});
