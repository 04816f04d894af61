// Only an operator gives up an acknowledged write (D2), with real processes and default settings.
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';

import { expect, jest, test } from '@jest/globals';

import type { KvsClient } from '../../../src/client/index.js';
import { open } from '../../../src/embedded/index.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { run } from '../backup/support.js';
import { afterTest, clientOf, startCluster, temporaryDirectory } from '../support.js';
import { advisedResume, dataOf, losePower, snapshot, start } from './snapshots.js';

jest.setTimeout(180_000);

const SPACES = ['default', 'ordered', 'causal'];

async function write(kvs: KvsClient, value: string): Promise<void> {
  for (const name of SPACES) await kvs.namespace(name).set('balance', value);
}

async function read(kvs: KvsClient, names = SPACES): Promise<unknown[]> {
  const found = await Promise.all(names.map((name) => kvs.namespace(name).text().get('balance')));
  return found.map((one) => one?.value);
}

/** Three servers acknowledge "new". Two of them have snapshots with "old". */
async function twoSnapshots() {
  const cluster = await startCluster(3);
  const kvs = await clientOf(cluster, 60_000);
  for (const kind of ['ordered', 'causal'] as const) {
    await kvs.admin.namespaces.create(kind, { kind });
  }
  await write(kvs, 'old');
  const [sound, ...others] = cluster.servers;
  const restore = await snapshot(others);
  await cluster.settled(3);
  await write(kvs, 'new');
  return { cluster, kvs, sound: sound!, others, restore };
}

test('two outdated disks wait for the sound one', async () => {
  const { cluster, kvs, sound, others, restore } = await twoSnapshots();
  await losePower(cluster.servers);
  restore();
  await start(...others);
  await advisedResume(cluster);
  await expect(kvs.get('balance', { timeoutMs: 1500 })).rejects.toThrow();
  await start(sound);
  expect(await read(kvs, ['default', 'ordered'])).toEqual(['new', 'new']);
  await cluster.settled(3);
  expect((await cluster.client(['status'])).code).toBe(0);
});

test('an outdated single server waits through any number of starts, until it is resumed', async () => {
  const cluster = await startCluster(1);
  const [server] = cluster.servers;
  const kvs = await clientOf(cluster, 60_000);
  await kvs.set('balance', 'old');
  await server!.stop();
  const restore = await snapshot([server!]);
  await start(server!);
  const { version } = await kvs.set('balance', 'new');
  await server!.stop();
  restore();
  for (let starts = 0; starts < 3; starts += 1) {
    await server!.kill();
    await start(server!);
    await advisedResume(cluster);
  }
  await expect(kvs.get('balance', { timeoutMs: 1500 })).rejects.toThrow();
  const resume = await advisedResume(cluster);
  expect((await cluster.client(resume.slice(0, -1))).stderr).toContain('DATA_LOSS');
  await run(cluster, ...resume);
  expect(await read(kvs, ['default'])).toEqual(['old']);
  expect((await kvs.set('balance', 'next')).version).toBeGreaterThan(version);
});

test('a server keeps the writes that outdated disks have served without', async () => {
  const { cluster, kvs, sound, others, restore } = await twoSnapshots();
  for (const name of SPACES) await kvs.namespace(name).set('added', 'new');
  await losePower(cluster.daemons);
  restore();
  await start(cluster.leader, ...others);
  expect(await read(kvs, ['default'])).toEqual(['old']);
  await kvs.set('later', 'write');
  await start(sound);
  await advisedResume(cluster);

  const kept = join(temporaryDirectory(), 'kept');
  const command = ['bin/kvs-server.js', '--data-dir', dataOf(sound), '--extract', kept];
  const extract = () => promisify(execFile)(process.execPath, command);
  await expect(extract()).rejects.toThrow('IN_USE');
  await sound.stop();
  await extract();
  await expect(extract()).rejects.toThrow('NOT_A_DATA_DIRECTORY');
  const copy = await open({ dataDir: kept, timeoutMs: 60_000 });
  afterTest(() => copy.close());
  expect(await read(copy)).toEqual(['new', 'new', 'new']);
  await copy.backup(`${kept}.kvs`);
  await run(cluster, 'restore', `${kept}.kvs`, '--existing', 'keep', '--timeout', '60s');
  for (const name of SPACES) expect(await kvs.namespace(name).get('added')).not.toBeNull();

  await start(sound);
  await run(cluster, ...(await advisedResume(cluster)));
  await cluster.settled(3);
  await waitFor('health', 60_000, async () => (await cluster.client(['status'])).code === 0);
  expect(await kvs.text().get('later')).toMatchObject({ value: 'write' });
});
