// What must not grow with the stored data: the reads of a restart, and the memory of open tables.
import { randomBytes } from 'node:crypto';
import { cpSync, existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';

import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';

import { ChainedLevel } from '../../src/storage/engine/chained-level.js';
import { DEFAULT_ENGINE_SETTINGS } from '../../src/storage/engine/engine.js';
import { flushRows } from '../../src/storage/engine/open.js';
import {
  CHECKPOINT_ROWS,
  mostLayerRows,
  SMALL_BYTES,
} from '../../src/storage/engine/restart-reads.js';
import { suspectTables } from '../../src/storage/engine/table-scrub.js';
import { openStorage, type Storage } from '../../src/storage/storage.js';
import { waitFor } from '../../src/tools/harness/local-cluster.js';
import { logged, noFatal, temporaryDirectory } from './support.js';

jest.setTimeout(120_000);

const RECORDS = Math.round((1.5 * SMALL_BYTES) / 1000);
const keyAt = (at: number): string => `key ${(at * 7919) % RECORDS}`;
const onLinux = process.platform === 'linux' ? test : test.skip;
let original: string;

function open(path: string, openTableBytes = 2 ** 20): Promise<Storage> {
  const engine = { ...DEFAULT_ENGINE_SETTINGS, memoryBytes: 2 ** 20, openTableBytes };
  const log = { segmentBytes: 2 ** 20, retainBytes: 0 };
  return openStorage(path, { log, engine }, { onFatal: noFatal });
}

beforeAll(async () => {
  original = mkdtempSync(join(tmpdir(), 'kvs-large-'));
  const storage = await open(original);
  for (let at = 0; at < RECORDS; at += 1) {
    storage.store.put(1, { key: keyAt(at), value: randomBytes(1000), version: 1 });
    if (at % 4000 === 0) await storage.store.settled();
  }
  await storage.store.compact(() => false, false);
  await storage.close();
});
afterAll(() => rmSync(original, { recursive: true }));

async function copy(): Promise<string> {
  const path = await temporaryDirectory();
  cpSync(original, path, { recursive: true });
  return path;
}

async function bytesReadBy(work: () => Promise<unknown>): Promise<number> {
  const read = () => Number(/^rchar: (\d+)/m.exec(readFileSync('/proc/self/io', 'utf8'))![1]);
  const before = read();
  await work();
  return read() - before;
}

onLinux('a start reads the tables of a large engine only once after a failed read', async () => {
  const path = await copy();
  const start = async (): Promise<void> => {
    const storage = await open(path);
    expect(storage.store.isStarting).toBe(true);
    await storage.close();
  };
  expect(await bytesReadBy(start)).toBeLessThan(SMALL_BYTES / 8);
  suspectTables(join(path, 'engine'));
  expect(await bytesReadBy(start)).toBeGreaterThan(SMALL_BYTES);
  expect(existsSync(join(path, 'engine/SUSPECT'))).toBe(false);
});

test('compactions wait after a start, but not if writes would stop', async () => {
  const database = new ChainedLevel(await temporaryDirectory(), undefined, {
    defersCompactions: true,
  });
  await database.open();
  const addTables = async (tables: number): Promise<void> => {
    for (let table = 0; table < tables; table += 1) {
      await database.put(Buffer.from('key'), randomBytes(10));
      await flushRows(database);
    }
  };
  // The first two go into lower levels.
  await addTables(2 + 11);
  expect(database.countNewTables()).toBe(11);
  await addTables(1);
  await waitFor('a compaction', 50_000, () => database.countNewTables() === 0);
  await addTables(5);
  expect(database.countNewTables()).toBe(5);
  database.resumeCompactions();
  await waitFor('a compaction', 50_000, () => database.countNewTables() === 0);
  await database.close();
});

/** Writes small records. Those of a backfill are not `isLogged`. */
async function write(storage: Storage, rows: number, isLogged: boolean): Promise<void> {
  for (let at = 1; at <= rows; at += 1) {
    if (isLogged) storage.append(logged(1, at));
  }
  await new Promise<void>((resolve) => storage.whenDurable(resolve));
  for (let at = 1; at <= rows; at += 1) {
    storage.store.put(1, { key: keyAt(at), value: Buffer.alloc(8), version: 2 });
  }
}

test.each([true, false])(
  'a checkpoint limits the lookups of a replay: logged %s',
  async (isLogged) => {
    const storage = await open(await copy());
    await waitFor('the measurement', 50_000, () => storage.use !== null);
    await write(storage, CHECKPOINT_ROWS, isLogged);
    expect(storage.checkpointDue).toBe(isLogged);
    await storage.close();
  },
);

test.each([true, false])('a huge engine gets few rows at a time: logged %s', async (isLogged) => {
  const storage = await open(await copy());
  const { store } = storage;
  await waitFor('the measurement', 50_000, () => storage.use !== null);
  expect(store['mostRows']).toBe(Infinity);
  // As with 100 GB in values of 1 KiB.
  store['mostRows'] = mostLayerRows(1e8, 1e11, 25_000);
  store.space = () => Promise.reject(new Error('the sizes stay'));
  await write(storage, 500, isLogged);
  expect(store['writing']).toBe(isLogged);
  await storage.close();
});

test('open tables keep to their memory, and those beyond it are closed', async () => {
  const [descriptors, bytes] = [[] as number[], [] as number[]];
  for (const limit of [2 ** 20, 2 ** 16]) {
    const storage = await open(await copy(), limit);
    for (let at = 0; at < 1000; at += 1) expect(storage.store.get(1, keyAt(at))).toBeDefined();
    bytes.push(storage.store.openTableBytes);
    descriptors.push(readdirSync('/dev/fd').length);
    await storage.close();
  }
  // About 8 MiB for each GB.
  expect(bytes[0]! / RECORDS).toBeGreaterThan(6);
  expect(bytes[0]! / RECORDS).toBeLessThan(9);
  expect(bytes[1]).toBeLessThanOrEqual(2 ** 16);
  expect(descriptors[0]! - descriptors[1]!).toBeGreaterThan(5);
});
