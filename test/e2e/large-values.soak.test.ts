// Values up to the limit, on every way that a value takes, and in every kind of namespace.
import { createHash, randomBytes } from 'node:crypto';
import { readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';

import { credentials } from '@grpc/grpc-js';
import { expect, jest, test } from '@jest/globals';

import type { KvsClient } from '../../src/client/index.js';
import { type Daemon, type LocalCluster, waitFor } from '../../src/tools/harness/local-cluster.js';
import { KeyValueServiceClient, SetRequest } from '../../src/wire/gen/kvs/v1/kv.js';
import {
  afterTest,
  clientOf,
  newCluster,
  startCluster,
  temporaryDirectory,
  THROUGH_FAULTS_MS,
} from './support.js';

jest.setTimeout(240_000);

const LIMIT = 1.5 * 2 ** 20;
const SPACES = ['default', 'hashed', 'causal', 'ordered'];
const TOO_LARGE = { code: 'TOO_LARGE', message: expect.stringContaining('1.5 MiB') };

function sumOf(value: Uint8Array | null | undefined): string {
  return value ? createHash('sha1').update(value).digest('hex') : 'none';
}

async function createSpaces(client: KvsClient): Promise<void> {
  await client.admin.namespaces.create('hashed', { previous: true });
  await client.admin.namespaces.create('causal', { kind: 'causal' });
  await client.admin.namespaces.create('ordered', { kind: 'ordered' });
}

/** Returns the keys and values of all namespaces as texts. */
async function contentOf(client: KvsClient): Promise<string[]> {
  const found: string[] = [];
  for (const name of SPACES) {
    for await (const { key, value } of client.namespace(name).scan()) {
      found.push(`${name} ${key.toString()} ${sumOf(value)}`);
    }
  }
  return found.toSorted();
}

async function run(cluster: LocalCluster, ...args: string[]): Promise<Buffer> {
  const { code, stdout, stderr } = await cluster.client([...args, '-o', 'json']);
  if (code !== 0) throw new Error(`${args.join(' ')} ended with ${code}: ${stderr}`);
  return stdout;
}

function valueFilesOf({ directory }: Daemon): string[] {
  const path = join(directory, 'data', 'engine', 'values');
  return readdirSync(path).map((name) => join(path, name));
}

function valueBytesOf(server: Daemon): number {
  const files = valueFilesOf(server).map((path) => statSync(path, { throwIfNoEntry: false }));
  return files.reduce((sum, file) => sum + (file?.size ?? 0), 0);
}

async function restart(server: Daemon, listen: string): Promise<void> {
  server.spawn(['--listen', listen]);
  await server.ready();
}

test('a value of 1.5 MiB is taken everywhere, and one more byte nowhere', async () => {
  const cluster = await startCluster(2);
  const client = await clientOf(cluster);
  await createSpaces(client);
  const [first, second, above] = [randomBytes(LIMIT), randomBytes(LIMIT), randomBytes(LIMIT + 1)];
  // The longest key.
  const key = 'k'.repeat(4096);
  for (const name of SPACES) {
    const space = client.namespace(name);
    await space.set(key, first);
    await expect(space.set(key, above)).rejects.toMatchObject(TOO_LARGE);
    expect(sumOf((await space.get(key))?.value)).toBe(sumOf(first));
    if (name === 'causal') continue;
    const previous = name !== 'default';
    const watch = await space.watch({ key }, { previous });
    await expect(space.setr([{ key, value: above }])).rejects.toMatchObject(TOO_LARGE);
    await space.setr([
      { key, value: second },
      { key: 'other', value: 'small' },
    ]);
    const [change] = (await watch.next()).value.changes;
    await watch.close();
    expect(sumOf(change.value)).toBe(sumOf(second));
    if (previous) expect(sumOf(change.previous.value)).toBe(sumOf(first));
    const read = await space.getr([key, 'other']);
    expect(sumOf(read[0]?.value)).toBe(sumOf(second));
  }

  // One of the servers forwards the calls.
  for (const { listen } of cluster.servers) {
    const unary = new KeyValueServiceClient(listen, credentials.createInsecure());
    afterTest(() => unary.close());
    const set = promisify<SetRequest, unknown>(unary.set.bind(unary));
    const request = SetRequest.fromPartial({ key: Buffer.from('unary') });
    await expect(set({ ...request, value: above })).rejects.toThrow('1.5 MiB');
    await set({ ...request, value: first });
  }
  expect(await cluster.client(['set', 'piped', '-'], second)).toMatchObject({ code: 0 });
  expect(sumOf((await client.get('piped'))?.value)).toBe(sumOf(second));

  const content = await contentOf(client);
  const file = join(temporaryDirectory(), 'file');
  for (const name of SPACES) {
    writeFileSync(file, await run(cluster, '--namespace', name, 'export'));
    const imported = await run(cluster, '--namespace', name, 'import', file);
    expect(JSON.parse(imported.toString())).toMatchObject({ skipped: 0, failed: 0 });
  }
  expect(await contentOf(client)).toEqual(content);
});

test('large values survive kill -9, lost files, a move and a restore, and their space comes back', async () => {
  // The scrub has to find the lost files within the test.
  const cluster = newCluster(temporaryDirectory(), [], ['--scrub-interval', '1s']);
  await cluster.start(3);
  await cluster.settled(3);
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  await createSpaces(client);
  const written = new Map<string, string>();
  const write = async (): Promise<void> => {
    for (const name of SPACES) {
      const space = client.namespace(name);
      for (const size of [2048, 4096, 65_536, 500_000, LIMIT]) {
        const value = size === 65_536 ? Buffer.alloc(size, randomBytes(100)) : randomBytes(size);
        await space.set(`${size}`, value);
        written.set(`${name} ${size}`, `${name} ${size} ${sumOf(value)}`);
      }
    }
  };
  await write();
  await write();
  for (const server of cluster.servers) {
    const { listen } = server;
    await server.kill();
    await restart(server, listen);
  }
  await cluster.settled(3);
  await write();
  const content = Array.from(written.values()).toSorted();
  expect(await contentOf(client)).toEqual(content);

  await cluster.settled(3);
  // Only the scrub reads the files of a secondary.
  const { primary } = await client.admin.locate('2048');
  const hurt = cluster.servers.find(({ listen }) => listen !== primary)!;
  const { listen } = hurt;
  expect(await hurt.stop()).toBe(0);
  for (const path of valueFilesOf(hurt)) rmSync(path);
  await restart(hurt, listen);
  await waitFor('the repair', 120_000, () => valueBytesOf(hurt) > 6 * LIMIT + 6 * 500_000);
  await cluster.settled(3);

  const [drained] = cluster.servers;
  await cluster.addServer();
  await run(cluster, 'server', 'drain', drained!.ports!.id);
  await waitFor('the space of the drained server', 120_000, () => valueBytesOf(drained!) === 0);
  // Servers register in any order, and measure their disks at intervals.
  await waitFor('the disk use of a remaining server', 120_000, async () => {
    const { members } = await cluster.status();
    const { disk } = members.find(({ member }) => member?.id === cluster.servers[1]!.ports!.id)!;
    return disk !== undefined && Math.min(disk.dataBytes, disk.logBytes) > 4 * LIMIT;
  });
  expect(await contentOf(client)).toEqual(content);

  const file = join(temporaryDirectory(), 'all.kvs');
  await run(cluster, 'backup', file);
  const target = await startCluster(1);
  await run(target, 'restore', file);
  expect(await contentOf(await clientOf(target, THROUGH_FAULTS_MS))).toEqual(content);
});
