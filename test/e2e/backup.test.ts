// Every record goes into a file and back: binary keys and values, times to live, all namespaces,
// between clusters of different size, also while clients write and a server dies.
import { randomBytes } from 'node:crypto';
import { mkdirSync, readFileSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';

import { expect, jest, test } from '@jest/globals';

import type { LocalCluster } from '../../src/tools/harness/local-cluster.js';
import type { KvsClient, Namespace } from '../../src/client/index.js';
import { internals } from '../../src/client/internal.js';
import { takeLock } from '../../src/storage/lock.js';
import { clientOf, newCluster, startCluster, temporaryDirectory } from './support.js';
import { longTest } from '../support/suite.js';

jest.setTimeout(180_000);

const HOUR_MS = 3_600_000;
const SPACES = ['', 'orders', 'carts'];
/** How `recordsOf` begins the keys that change while a backup is written. */
const PAIR = ` ${Buffer.from('pair ').toString('hex')}`;

function placeOf(name: string): string[] {
  return name === '' ? [] : ['--namespace', name];
}

async function run(cluster: LocalCluster, ...args: string[]): Promise<Record<string, unknown>> {
  const { code, stdout, stderr } = await cluster.client([...args, '-o', 'json']);
  if (code !== 0) throw new Error(`${args.join(' ')} ended with ${code}: ${stderr}`);
  return JSON.parse(stdout.toString()) as Record<string, unknown>;
}

function spaceOf(client: KvsClient, name: string): Namespace {
  return name === '' ? client : client.namespace(name);
}

async function fill(client: KvsClient): Promise<void> {
  await client.admin.namespaces.create('orders', { ttlMs: 100 * HOUR_MS });
  await client.admin.namespaces.create('carts', { kind: 'causal' });
  for (const name of SPACES) {
    const space = spaceOf(client, name);
    const writes = Array.from({ length: 300 }, (_, index) => {
      const key = Buffer.concat([Buffer.from([index % 256]), randomBytes(1 + (index % 40))]);
      const ttl = name !== '' && index % 3 === 0 ? { ttlMs: HOUR_MS } : {};
      return space.set(key, randomBytes(index * 7), ttl);
    });
    await Promise.all(writes);
  }
}

/** Each record as text, with the hours that it still lives, rounded up. */
async function recordsOf(client: KvsClient): Promise<string[]> {
  const found: string[] = [];
  for (const name of SPACES) {
    for await (const { key, value, ttlMs } of internals(spaceOf(client, name)).export()) {
      const hours = Math.ceil(ttlMs / HOUR_MS);
      found.push(
        `${name} ${Buffer.from(key).toString('hex')} ${hours} ${Buffer.from(value).toString('hex')}`,
      );
    }
  }
  return found.toSorted();
}

test('a backup is restored into a cluster of another size, and an export imported', async () => {
  const [source, target] = [await startCluster(4), await startCluster(1)];
  const [from, to] = [await clientOf(source), await clientOf(target)];
  await fill(from);
  const expected = await recordsOf(from);
  expect(expected).toHaveLength(900);

  const file = join(temporaryDirectory(), 'all.kvs');
  expect(await run(source, 'backup', file)).toMatchObject({ records: 900 });
  const restored = await run(target, 'restore', file);
  expect(restored).toMatchObject({ records: 900, kept: 0, expired: 0 });
  expect(await recordsOf(to)).toEqual(expected);

  // Again: nothing is replaced unless that was said.
  const refused = await target.client(['restore', file]);
  expect(refused).toMatchObject({ code: 1 });
  expect(refused.stderr).toContain('NOT_EMPTY');
  const kept = await run(target, 'restore', file, '--existing', 'keep');
  expect(kept).toMatchObject({ records: 0, kept: 900 });

  for (const name of SPACES) {
    const exported = await source.client([...placeOf(name), 'export', '-o', 'json']);
    const lines = join(temporaryDirectory(), 'export');
    writeFileSync(lines, exported.stdout);
    const told = await run(target, 'import', lines);
    expect(told).toMatchObject({ records: 300, replaced: 300, skipped: 0, failed: 0 });
  }
  expect(await recordsOf(to)).toEqual(expected);
});

longTest(
  'what is no backup is left alone, and so is a backup that another process writes',
  async () => {
    const source = await startCluster(1);
    const client = await clientOf(source);
    await client.set('key', 'value');
    const directory = temporaryDirectory();
    const foreign = [
      gzipSync(randomBytes(2000)),
      Buffer.from('abc'),
      Buffer.from('\uFEFFid', 'utf16le'),
    ];
    for (const [index, bytes] of foreign.entries()) {
      const file = join(directory, `${index}`);
      writeFileSync(file, bytes);
      const refused = await source.client(['backup', file]);
      expect(refused).toMatchObject({ code: 1 });
      expect(refused.stderr).toContain('FILE_EXISTS');
      expect(readFileSync(file).equals(bytes)).toBe(true);
    }
    mkdirSync(join(directory, 'own.lock'));
    writeFileSync(join(directory, 'own.lock', 'notes'), 'mine');
    expect((await source.client(['backup', join(directory, 'own')])).stderr).toContain(
      'FILE_EXISTS',
    );
    expect(readFileSync(join(directory, 'own.lock', 'notes'), 'utf8')).toBe('mine');
    const file = join(directory, 'busy.kvs');
    const lock = await takeLock(`${file}.lock`, file);
    expect((await source.client(['backup', file])).stderr).toContain('IN_USE');
    await lock.close();
    expect(await run(source, 'backup', file)).toMatchObject({ records: 1 });
  },
);

longTest('large causal values, and a namespace made after an interruption, come back', async () => {
  const [source, target] = [await startCluster(1), await startCluster(1)];
  const [from, to] = [await clientOf(source), await clientOf(target)];
  await from.admin.namespaces.create('photos', { kind: 'causal' });
  const photos = from.namespace('photos');
  const value = randomBytes(1_000_000);
  for (let index = 0; index < 20; index += 1) await photos.set(`photo ${index}`, value);
  const file = join(temporaryDirectory(), 'all.kvs');
  await run(source, 'backup', file);
  // Only the header is left: its length, its checksum, and the block.
  truncateSync(file, 8 + readFileSync(file).readUInt32LE());
  await from.admin.namespaces.create('later');
  await from.namespace('later').set('key', 'value');
  expect(await run(source, 'backup', file)).toMatchObject({ records: 21 });
  expect(await run(target, 'restore', file)).toMatchObject({ records: 21 });
  const read = await to.namespace('photos').get('photo 19');
  expect(Buffer.from(read?.value ?? []).equals(value)).toBe(true);
  expect(await to.namespace('later').get('key')).not.toBeNull();
});

longTest('a backup has one instant while clients write and a server dies', async () => {
  // Three servers have one log.
  const source = newCluster(temporaryDirectory());
  await source.start(3);
  await source.settled(3);
  const target = await startCluster(1);
  const [from, to] = [await clientOf(source), await clientOf(target)];
  await fill(from);
  const records = await recordsOf(from);
  const names = Array.from({ length: 2000 }, (_, index) => `pair ${index}`);
  const write = (name: string, round: number) =>
    from.setr([
      { key: `${name} a`, value: `${round}` },
      { key: `${name} b`, value: `${round}` },
    ]);
  await Promise.all(names.map((name) => write(name, 0)));
  const clients = { isOver: false };
  const writing = (async () => {
    for (let round = 1; !clients.isOver; round += 1) {
      await Promise.all(names.slice(0, 200).map((name) => write(name, round)));
    }
  })();
  const file = join(temporaryDirectory(), 'all.kvs');
  const backup = run(source, 'backup', file);
  const [victim] = source.servers;
  await victim?.kill();
  expect(await backup).toMatchObject({ records: 4900 });
  const exports = await Promise.all(
    SPACES.map((name) => source.client([...placeOf(name), 'export', '-o', 'json'])),
  );
  clients.isOver = true;
  await writing;
  await run(target, 'restore', file);
  const others = async (client: KvsClient): Promise<string[]> =>
    (await recordsOf(client)).filter((record) => !record.startsWith(PAIR));
  expect(await others(to)).toEqual(records);
  const halves = await Promise.all(
    names.map(async (name) => {
      const pair = await Promise.all([to.get(`${name} a`), to.get(`${name} b`)]);
      return pair.map((half) => Buffer.from(half?.value ?? []).toString());
    }),
  );
  // Both were written together.
  expect(halves.filter(([a, b]) => a !== b || a === '')).toEqual([]);

  const imported = await startCluster(2);
  const client = await clientOf(imported);
  await client.admin.namespaces.create('orders', { ttlMs: 100 * HOUR_MS });
  await client.admin.namespaces.create('carts', { kind: 'causal' });
  for (const { stdout } of exports) {
    const lines = join(temporaryDirectory(), 'export');
    writeFileSync(lines, stdout);
    expect(await run(imported, 'import', lines)).toMatchObject({ skipped: 0, failed: 0 });
  }
  expect(await others(client)).toEqual(records);
});

longTest(
  'an interrupted backup goes on, and a damaged or incomplete one is not restored',
  async () => {
    const source = await startCluster(1);
    const client = await clientOf(source);
    const writes = Array.from({ length: 5000 }, (_, index) =>
      client.set(`key ${index}`, 'x'.repeat(400)),
    );
    await Promise.all(writes);
    const file = join(temporaryDirectory(), 'all.kvs');
    const whole = await run(source, 'backup', file);
    const bytes = readFileSync(file);

    // As if it had been killed in the middle of a block.
    truncateSync(file, Math.floor(bytes.length / 2));
    const incomplete = await source.client(['restore', file]);
    expect(incomplete.stderr).toMatch(/BAD_BACKUP: .*run the same `kvs-client backup` to resume/);
    // Written later: it must not come into what was read at the instant of the first part.
    await client.set('key 0', 'later');
    await client.set('later', 'later');
    expect(await run(source, 'backup', file)).toMatchObject({ records: whole['records'] });
    expect(readFileSync(file).includes('later')).toBe(false);

    bytes[Math.floor(bytes.length / 2)]! ^= 1;
    writeFileSync(file, bytes);
    const damaged = await source.client(['restore', file, '--existing', 'replace']);
    expect(damaged.stderr).toMatch(
      /BAD_BACKUP: the file is damaged at byte \d+; nothing was written/,
    );
    expect(Buffer.from((await client.get('key 0'))?.value ?? []).toString()).toBe('later');
  },
);
