// The space of deleted records comes back without further writes.
import { randomBytes } from 'node:crypto';
import { readdirSync, statSync } from 'node:fs';
import { rename } from 'node:fs/promises';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import type { Engine } from '../../src/storage/engine/engine.js';
import { ChainedLevel } from '../../src/storage/engine/chained-level.js';
import { compactRows, removeReplacedTables, tableBytesOf } from '../../src/storage/engine/open.js';
import { FIRST_KEY, LAST_KEY, recordKey } from '../../src/storage/engine/rows.js';
import { bytesIn } from '../../src/storage/disk-space.js';
import { Reclaimer } from '../../src/storage/reclaimer.js';
import { Reserve } from '../../src/storage/reserve.js';
import { DEFAULT_STORAGE_SETTINGS, openStorage, type Storage } from '../../src/storage/storage.js';
import { waitFor } from '../../src/tools/harness/local-cluster.js';
import { logged, meta, noFatal, temporaryDirectory, view } from './support.js';

const KEYS = Array.from({ length: 6000 }, (_, at) => `key ${at}`);

function open(path: string): Promise<Storage> {
  return openStorage(path, DEFAULT_STORAGE_SETTINGS, { onFatal: noFatal });
}

/** Writes 6 MB of small values, and as much of large ones. */
async function fill(store: Engine): Promise<void> {
  for (const [at, key] of KEYS.entries()) {
    store.put(1, { key, value: randomBytes(at % 20 === 0 ? 20_000 : 1000), version: 1 });
  }
  await store.settled();
}

function engineBytes(path: string): number {
  const names = readdirSync(join(path, 'engine'), { recursive: true, encoding: 'utf8' });
  const files = names.map((name) =>
    statSync(join(path, 'engine', name), { throwIfNoEntry: false }),
  );
  return files.reduce((sum, file) => sum + (file?.size ?? 0), 0);
}

test.each([
  ['deletes', false, (store: Engine) => KEYS.forEach((key) => store.remove(1, key))],
  ['deletes and a restart', true, (store: Engine) => KEYS.forEach((key) => store.remove(1, key))],
  ['a move and a restart', true, (store: Engine) => store.clear(1)],
])('less than 5 %% of the peak stays after %s', async (_, restarts, empty) => {
  const path = await temporaryDirectory();
  let storage = await open(path);
  await fill(storage.store);
  const peak = engineBytes(path);
  empty(storage.store);
  await storage.store.settled();
  if (restarts) {
    await storage.close();
    storage = await open(path);
  }
  await waitFor('the space', 50_000, () => engineBytes(path) < 0.05 * peak);
  await storage.close();
});

test.each([
  ['a move', false, (store: Engine) => store.clear(0)],
  ['a move and a restart', true, (store: Engine) => store.clear(0)],
  ['deletes', false, (store: Engine) => KEYS.forEach((key) => store.remove(0, key))],
])(
  '80 %% of the space of a fifth of the records is freed after %s',
  async (_, restarts, shrink) => {
    const path = await temporaryDirectory();
    let storage = await open(path);
    for (const [at, key] of KEYS.entries()) {
      // Half of each value compresses, so the tables are smaller than their live records.
      const bytes = at % 21 === 0 ? 20_000 : 1000;
      const value = Buffer.concat([randomBytes(bytes / 2)], bytes);
      storage.store.put(at % 5, { key, value, version: 1 });
    }
    await storage.close();
    storage = await open(path);
    const peak = engineBytes(path);
    shrink(storage.store);
    if (restarts) {
      await waitFor('the note', 50_000, () => storage.store.saved.hasShrunk);
      await storage.close();
      storage = await open(path);
    }
    await waitFor('the space', 50_000, () => engineBytes(path) < (1 - 0.8 / 5) * peak);
    await waitFor('the end', 50_000, () => !storage.store.saved.hasShrunk);
    const kept = KEYS.filter((key, at) => storage.store.get(at % 5, key) !== undefined);
    expect(kept).toEqual(KEYS.filter((_key, at) => at % 5 > 0));
    await storage.close();
  },
);

test('the measured use is that of the files, and data without garbage is not compacted', async () => {
  const path = await temporaryDirectory();
  let storage = await open(path);
  await fill(storage.store);
  await storage.close();
  storage = await open(path);
  await waitFor('the measurement', 20_000, () => storage.use !== null);
  expect(storage.use!.dataBytes / engineBytes(path)).toBeCloseTo(1, 1);
  expect(Math.min(storage.use!.logBytes, storage.use!.freeBytes)).toBeGreaterThan(0);
  const { tableBytes, neededBytes } = await storage.store.space();
  expect(neededBytes / tableBytes).toBeCloseTo(1, 1);
  await storage.close();
});

test('tables that a scan was reading at the end of their compaction are deleted', async () => {
  const database = new ChainedLevel(await temporaryDirectory());
  await database.open();
  const write = async (): Promise<void> => {
    for (const key of KEYS.slice(0, 500))
      await database.put(recordKey(1, 0, key), randomBytes(2000));
  };
  await write();
  await database.compactRange(FIRST_KEY, LAST_KEY);
  const needed = await bytesIn(database.location, '.ldb');
  await write();
  const scan = database.iterator();
  await database.compactRange(FIRST_KEY, LAST_KEY);
  await scan.close();
  expect(await bytesIn(database.location, '.ldb')).toBeGreaterThan(1.9 * needed);
  await removeReplacedTables(database);
  await waitFor(
    'the space',
    20_000,
    async () => (await bytesIn(database.location, '.ldb')) < 1.1 * needed,
  );
  await database.close();
});

test('a thorough compaction frees the rows that a snapshot kept in the lowest tables', async () => {
  const database = new ChainedLevel(await temporaryDirectory(), undefined, {
    maxFileSize: 2 ** 20,
  });
  await database.open();
  const keys = KEYS.map((key) => recordKey(1, 0, key)).toSorted((a, b) => a.compare(b));
  for (const key of keys) await database.put(key, randomBytes(5000));
  const snapshot = database.snapshot();
  await database.batch(keys.slice(1).map((key) => ({ type: 'del', key })));
  await database.compactRange(FIRST_KEY, LAST_KEY);
  await snapshot.close();
  const peak = await tableBytesOf(database);
  await compactRows(database, () => false, false);
  expect(await tableBytesOf(database)).toBeGreaterThan(0.5 * peak);
  await compactRows(database, () => false, true);
  expect(await tableBytesOf(database)).toBeLessThan(0.05 * peak);
  expect(await database.keys().all()).toEqual(keys.slice(0, 1));
  await database.close();
});

test('garbage that stays on a short disk is compacted thoroughly, at growing intervals', async () => {
  const compact = jest.fn<Engine['compact']>().mockResolvedValue(true);
  const engine = {
    values: { collect: () => undefined },
    saved: { hasShrunk: false },
    space: () => Promise.resolve({ tableBytes: 1e9, neededBytes: 0, valueBytes: 0 }),
    removeReplacedTables: () => Promise.resolve(),
    layeredBytes: 0,
    recordBytes: 0,
    compact,
  };
  const directory = await temporaryDirectory();
  const reclaimer = new Reclaimer(
    engine as unknown as Engine,
    directory,
    new Reserve(directory, 0),
  );
  let nowMs = 0;
  const clock = jest.spyOn(performance, 'now').mockImplementation(() => nowMs);
  reclaimer.start();
  reclaimer.save(true);
  await waitFor('the first compaction', 20_000, () => compact.mock.calls.length > 0);
  for (; nowMs <= 100_000; nowMs += 5000) await reclaimer['look']();
  await reclaimer.stop();
  clock.mockRestore();
  expect(compact.mock.calls.map(([, isThorough]) => isThorough)).toEqual([false, true, true, true]);
});

test('a refused start keeps the value files of an engine whose tables are missing', async () => {
  const [path, aside] = [await temporaryDirectory(), await temporaryDirectory()];
  const storage = await open(path);
  await fill(storage.store);
  storage.append({ type: 'installed', log: 1, meta: meta(9) });
  storage.append(logged(1, 10));
  await storage.checkpoint(new Map([[1, meta(10)]]), view(1));
  await storage.close();
  const [engine, values] = [join(path, 'engine'), join(path, 'engine', 'values')];
  const names = readdirSync(values);
  for (const name of readdirSync(engine)) {
    if (name !== 'values') await rename(join(engine, name), join(aside, name));
  }
  await expect(open(path)).rejects.toMatchObject({ code: 'DAMAGED' });
  expect(readdirSync(values)).toEqual(names);
});
