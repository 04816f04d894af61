// Complete blocks of history are in files beside the engine, and behave like all other records.
import { cp, readdir, readFile, rm, truncate, writeFile } from 'node:fs/promises';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import { sizeOf, type StoredRecord } from '../../../src/core/common/operation.js';
import { blockRow } from '../../../src/core/ordered/rows.js';
import { BLOCK_BYTES } from '../../../src/core/records/history-block.js';
import { DamagedBucket } from '../../../src/core/protocol/outbox.js';
import { keyIn } from '../../../src/core/view/namespace.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { DEFAULT_ENGINE_SETTINGS, Engine } from '../../../src/storage/engine/engine.js';
import { RowMemory } from '../../../src/storage/engine/row-memory.js';
import { realFiles } from '../../../src/storage/log/files.js';
import { keptAfter, pageAfter, noFatal, temporaryDirectory } from '../support.js';

const BUCKET = 3;

function open(directory: string, onFatal: (error: Error) => void = noFatal): Promise<Engine> {
  return Engine.open(directory, DEFAULT_ENGINE_SETTINGS, { onFatal });
}

function block(first: number, namespace = 0x8000): StoredRecord {
  const value = Buffer.alloc(BLOCK_BYTES + first, first);
  return { key: keyIn(namespace, blockRow(first)), value, version: first };
}

function plain(records: readonly StoredRecord[]): unknown[] {
  return records.map((one) => ({ ...one, value: Buffer.from(one.value).toString('latin1') }));
}

async function all(engine: Engine): Promise<unknown[]> {
  return plain((await engine.scan(pageAfter(BUCKET, '', 100, 1e9))).records);
}

async function filesOf(directory: string): Promise<string[]> {
  const names = await readdir(join(directory, 'blocks'));
  return names.map((name) => join(directory, 'blocks', name));
}

function untilFiles(directory: string, count: number): Promise<void> {
  return waitFor(`${count} files`, 20_000, async () => (await filesOf(directory)).length === count);
}

/** Returns the directory of a closed engine that has these records. */
async function stored(...records: StoredRecord[]): Promise<string> {
  const directory = await temporaryDirectory();
  const engine = await open(directory);
  for (const record of records) engine.put(BUCKET, record);
  await engine.close();
  return directory;
}

test('blocks in files are read, counted and compared like those in memory', async () => {
  const records = [block(1), block(2), block(1, 0x8001)];
  const directory = await stored(...records);
  expect(await filesOf(directory)).toHaveLength(2);
  const engine = await open(directory);
  expect(await all(engine)).toEqual(plain(records));
  for (const record of records) engine.put(4, record);
  await engine.ingest(new Map([[5, records]]), true);
  const digests = await Promise.all(
    [BUCKET, 4, 5].map(async (bucket) => (await engine.digest([bucket]))[0]),
  );
  expect(new Set(digests).size).toBe(1);
  // A replay appends what the block has already.
  engine.append(BUCKET, block(2));
  engine.remove(BUCKET, block(1).key);
  expect(engine.counts(BUCKET)).toEqual({ records: 2, bytes: sizeOf(records.slice(1)) });
  await engine.close();
});

test('a file is removed with its last block, or with its bucket', async () => {
  const directory = await stored(block(1), block(2), block(1, 0x8001));
  const engine = await open(directory);
  engine.remove(BUCKET, block(1).key);
  engine.remove(BUCKET, block(1, 0x8001).key);
  await engine.settled();
  await untilFiles(directory, 1);
  expect(await all(engine)).toEqual(plain([block(2)]));
  engine.clear(BUCKET);
  await engine.settled();
  await untilFiles(directory, 0);
  await engine.close();
});

test('a snapshot keeps the files of removed blocks until it is released', async () => {
  const directory = await stored(block(1));
  const engine = await open(directory);
  engine.keep(1, [BUCKET]);
  engine.remove(BUCKET, block(1).key);
  for (let first = 2; first <= 4; first += 1) {
    engine.put(BUCKET, block(first));
    await engine.settled();
  }
  const kept = await engine.scanKept(keptAfter(1, '', 100));
  expect(plain(kept!.records)).toEqual(plain([block(1)]));
  // Four newer snapshots displace it, and do not need the file.
  for (let snapshot = 2; snapshot <= 5; snapshot += 1) engine.keep(snapshot, [BUCKET]);
  await untilFiles(directory, 3);
  await engine.close();
});

test('no link is written before its file is durable, and the next start removes the file', async () => {
  const directory = await stored(block(1));
  const failing = await open(directory, () => undefined);
  const sync = jest.spyOn(realFiles, 'syncDirectory').mockRejectedValueOnce(new Error('no disk'));
  failing.put(BUCKET, block(2));
  await expect(failing.close()).rejects.toThrow('no disk');
  sync.mockRestore();
  expect(await filesOf(directory)).toHaveLength(2);
  const engine = await open(directory);
  await untilFiles(directory, 1);
  expect(await all(engine)).toEqual(plain([block(1)]));
  await engine.close();
});

test.each<[string, (path: string, other: string) => Promise<void>]>([
  ['missing', (path) => rm(path)],
  ['short', (path) => truncate(path, 1000)],
  ['changed', async (path) => writeFile(path, (await readFile(path)).fill(7, 500, 501))],
  ['misplaced', (path, other) => cp(other, path)],
])('a %s file is reported as damage (D7)', async (_, damage) => {
  const directory = await stored(block(1), block(1, 0x8001));
  const [path, other] = await filesOf(directory);
  await damage(path!, other!);
  const engine = await open(directory);
  expect(() => engine.get(BUCKET, block(1).key)).toThrow(DamagedBucket);
  await expect(engine.digest([BUCKET])).rejects.toThrow(DamagedBucket);
  await engine.close();
});

test('a snapshot keeps no file that was written after it', async () => {
  const directory = await stored(block(1));
  const engine = await open(directory);
  engine.keep(1, [BUCKET]);
  for (let first = 2; first <= 4; first += 1) {
    engine.remove(BUCKET, block(first - 1).key);
    engine.put(BUCKET, block(first));
    await engine.settled();
  }
  await untilFiles(directory, 2);
  const kept = await engine.scanKept(keptAfter(1, '', 100));
  expect(plain(kept!.records)).toEqual(plain([block(1)]));
  await engine.close();
});

test('blocks that end early count with the memory that they take', async () => {
  const engine = await open(await temporaryDirectory());
  const value = Buffer.alloc(450);
  for (let version = 1; version <= 10; version += 1) {
    engine.append(BUCKET, { key: block(1).key, value, version });
  }
  const { overlayBytes } = engine;
  await engine.close();
  expect(overlayBytes).toBeGreaterThan(BLOCK_BYTES);
  expect(overlayBytes).toBeLessThan(1.25 * BLOCK_BYTES);
});

test('a scan copies only the blocks in memory that its page needs', async () => {
  const engine = await open(await temporaryDirectory());
  for (let first = 1; first <= 100; first += 1) engine.put(BUCKET, block(first));
  const copy = jest.spyOn(RowMemory.prototype, 'record');
  const { records, more } = await engine.scan(pageAfter(BUCKET, '', 1000, 2 * BLOCK_BYTES));
  const copies = copy.mock.calls.length;
  copy.mockRestore();
  await engine.close();
  expect([records.length, more, copies]).toEqual([2, true, 3]);
});
