// What scripts/leveldb/classic-level.patch changes. Torn batches and the salvage are in
// engine-files.soak.test.ts.
import { execFileSync } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { mkdirSync, readdirSync, readFileSync, rmdirSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';

import { describe, expect, test } from '@jest/globals';

import { ClassicLevel, correctedBlocks } from '../../src/storage/leveldb.js';
import { typedEngineError } from '../../src/storage/storage-error.js';
import { waitFor } from '../../src/tools/harness/local-cluster.js';
import { temporaryDirectory } from './support.js';

type Rows = ClassicLevel<string, Buffer>;

const KEYS = Array.from({ length: 200 }, (_, at) => `key ${1000 + at}`);
const CORRUPTION = { code: 'LEVEL_CORRUPTION' };

const valueOf = (key: string, version: number): Buffer =>
  createHash('shake128', { outputLength: 100 }).update(`${key}/${version}`).digest();
const NEWER = Buffer.concat(KEYS.map((key) => valueOf(key, 2)));
const tablesOf = (rows: Rows): string => rows.getProperty('leveldb.sstables');

async function writeTable(rows: Rows, keys: readonly string[], version: number): Promise<void> {
  await rows.batch(keys.map((key) => ({ type: 'put', key, value: valueOf(key, version) })));
  await rows.compactRange('z', 'z');
}

/** Runs `use` on an open database, in which a newer table hides the rows of an older one. */
async function withTables(
  use: (rows: Rows, flip: (at: number, mask: number) => void, table: Buffer) => Promise<void>,
): Promise<void> {
  const path = await temporaryDirectory();
  const rows: Rows = new ClassicLevel(path, { valueEncoding: 'buffer', cacheSize: 0 });
  for (const version of [1, 2]) await writeTable(rows, KEYS, version);
  const names = readdirSync(path).filter((name) => name.endsWith('.ldb'));
  const newest = join(path, names.toSorted().at(-1)!);
  const table = readFileSync(newest);
  const flip = (at: number, mask: number): void => {
    table[at]! ^= mask;
    writeFileSync(newest, table, { flag: 'r+' });
  };
  await use(rows, flip, table).finally(() => rows.close());
}

const areGetsRight = (rows: Rows): boolean =>
  NEWER.equals(Buffer.concat(KEYS.map((key) => rows.getSync(key)!)));

/** Returns what a module prints that has `gc` and the exports of leveldb.ts. */
function numberFrom(script: string): number {
  const names = `const { ClassicLevel, trimMemory } = await import('./dist/storage/leveldb.js');`;
  const args = ['--expose-gc', '--input-type=module', '-e', names + script];
  return Number.parseInt(execFileSync(process.execPath, args).toString());
}

describe('the patched LevelDB', () => {
  (process.platform === 'linux' ? test : test.skip)('freed memory returns to the system', () => {
    // The buffers that stay keep malloc from shrinking its heap by itself.
    const script = `
      let kept = Array.from({ length: 4096 }, () => Buffer.alloc(32768, 1));
      kept = kept.filter((_, at) => at % 16 === 15);
      gc();
      gc();
      const before = process.memoryUsage.rss();
      await trimMemory();
      console.log(String(before - process.memoryUsage.rss()), kept.length);`;
    expect(numberFrom(script)).toBeGreaterThan(64 * 2 ** 20);
  });

  (process.platform === 'linux' ? test : test.skip)(
    'threads, written batches and closed iterators keep no memory',
    async () => {
      // The batches and iterators stay reachable, as they do until a full garbage collection.
      const script = `
        const rows = new ClassicLevel(${JSON.stringify(await temporaryDirectory())});
        const [kept, value] = [[], 'x'.repeat(12 << 20)];
        await rows.open();
        const before = process.memoryUsage.rss();
        for (let round = 0; round < 12; round += 1) {
          const batch = rows.batch().put('key', value);
          await batch.write();
          const iterator = rows.iterator();
          await iterator.nextv(1);
          await iterator.close();
          kept.push(batch, iterator);
        }
        await rows.close();
        // After an ordinary collection, V8 keeps the pages of a large string for reuse.
        gc({ type: 'major', execution: 'sync', flavor: 'last-resort' });
        await trimMemory();
        console.log(String(process.memoryUsage.rss() - before), kept.length);`;
      expect(numberFrom(script)).toBeLessThan(24 * 2 ** 20);
    },
  );

  test('the manifest and LOG do not grow with the number of compactions', async () => {
    const path = await temporaryDirectory();
    const rows: Rows = new ClassicLevel(path, { valueEncoding: 'buffer', maxFileSize: 2 ** 16 });
    const bytesOf = (start: string): number =>
      readdirSync(path)
        .filter((name) => name.startsWith(start))
        .reduce((sum, name) => sum + statSync(join(path, name)).size, 0);
    const key = 'a long key, which each record and each line has'.repeat(8);
    for (let version = 1; version <= 300; version += 1) {
      await rows.put(key, valueOf(key, version));
      await rows.compactRange(key, key);
    }
    await rows.close();
    expect(bytesOf('MANIFEST')).toBeLessThan(8192);
    expect(bytesOf('LOG')).toBeLessThan(2 ** 18 + 4096);
    await rows.open();
    expect(rows.getSync(key)).toEqual(valueOf(key, 300));
    await rows.close();
  });

  test.each(['MANIFEST-#', '#.dbtmp'])(
    'no row is lost if the file %s of a new manifest cannot be created',
    async (pattern) => {
      const path = await temporaryDirectory();
      const rows: Rows = new ClassicLevel(path, { valueEncoding: 'buffer', maxFileSize: 2 ** 13 });
      await rows.open();
      const obstacles = Array.from({ length: 100 }, (_, at) =>
        join(path, pattern.replace('#', String(at + 4).padStart(6, '0'))),
      );
      for (const obstacle of obstacles) mkdirSync(obstacle);
      let written = 0;
      const writeAll = async (): Promise<void> => {
        for (; written < KEYS.length; written += 1) await writeTable(rows, [KEYS[written]!], 1);
      };
      await expect(writeAll()).rejects.toMatchObject({ code: 'LEVEL_IO_ERROR' });
      await rows.close();
      for (const obstacle of obstacles) rmdirSync(obstacle);
      await rows.open();
      expect(written).toBeGreaterThan(1);
      expect(await rows.keys().all()).toEqual(KEYS.slice(0, written));
      await rows.close();
    },
  );

  test('a row that is flushed during a manual compaction is found afterwards', async () => {
    const options = { valueEncoding: 'buffer', writeBufferSize: 2 ** 16, maxFileSize: 2 ** 26 };
    const rows: Rows = new ClassicLevel(await temporaryDirectory(), options);
    const many = Array.from({ length: 50_000 }, (_, at) => `y${at}`);
    // Levels 1 and 2 each get a table on both sides of the keys that follow.
    for (const keys of [['a'], many, ['a'], many]) await writeTable(rows, keys, 1);
    const state = { isCompacted: false };
    void rows.compactRange('a', 'z').then(() => (state.isCompacted = true));
    const written: string[] = [];
    do {
      written.push(`m${written.length}`);
      await rows.put(written.at(-1)!, Buffer.alloc(2 ** 16));
    } while (!state.isCompacted);
    expect(written.filter((key) => rows.getSync(key) === undefined)).toEqual([]);
    await rows.close();
  });

  test('a manual compaction does not follow the writes into level 0', async () => {
    const options = { valueEncoding: 'buffer', writeBufferSize: 2 ** 16 };
    const rows: Rows = new ClassicLevel(await temporaryDirectory(), options);
    const many = Array.from({ length: 50_000 }, (_, at) => `m${at}`);
    for (const keys of [['a', 'y'], many, ['a', 'y']]) await writeTable(rows, keys, 1);
    const state = { isCompacted: false };
    void rows.compactRange('m', 'n').then(() => (state.isCompacted = true));
    for (let round = 0; round < 100 && !state.isCompacted; round += 1) {
      await rows
        .batch()
        .put('a', Buffer.alloc(2 ** 16))
        .put('y', NEWER)
        .write();
    }
    await rows.close();
    const log = readFileSync(join(rows.location, 'LOG'), 'latin1');
    expect(log.match(/Manual compaction at level-0 .* \.\. 'n'/g)).toHaveLength(1);
  });

  test('D7: a flipped bit anywhere in an open table changes no answer', () =>
    withTables(async (rows, flip, table) => {
      const before = correctedBlocks();
      for (let at = 0; at < table.length; at += 101) {
        flip(at, 1 << (at % 8));
        expect([at, areGetsRight(rows)]).toEqual([at, true]);
        flip(at, 1 << (at % 8));
      }
      expect(correctedBlocks()).toBeGreaterThan(before);
      flip(5, 1);
      expect(Buffer.concat(await rows.values().all())).toEqual(NEWER);
      await rows.compactRange('a', 'z');
      await rows.put('other', NEWER);
      expect(areGetsRight(rows)).toBe(true);
    }));

  test('D7: more damage fails gets, each page, and the write after a compaction', () =>
    withTables(async (rows, flip, table) => {
      flip(table.indexOf(valueOf(KEYS[100]!, 2)), 0b11);
      expect(() => rows.getSync(KEYS[100]!)).toThrow(/^Corruption/);
      await expect(rows.getMany(KEYS)).rejects.toMatchObject(CORRUPTION);
      for (const options of [{ reverse: false }, { reverse: true, packed: true }]) {
        await expect(rows.iterator(options).nextv(110)).rejects.toMatchObject(CORRUPTION);
      }
      const tables = tablesOf(rows);
      await rows.compactRange('a', 'z');
      expect(tablesOf(rows)).toBe(tables);
      const failure = await rows.put('other', NEWER).catch(typedEngineError);
      expect(failure).toMatchObject({ code: 'DAMAGED' });
    }));

  test('a deleted row stays deleted when a snapshot has spread its versions over tables', async () => {
    const options = { valueEncoding: 'buffer', writeBufferSize: 2 ** 24, maxFileSize: 2 ** 22 };
    const rows: Rows = new ClassicLevel(await temporaryDirectory(), options);
    // Two tables in level 2, and one in level 1.
    for (const keys of [['a'], ['y'], ['a', 'y']]) await writeTable(rows, keys, 1);
    const snapshot = rows.snapshot();
    for (let version = 0; version < 60; version += 1) await rows.put('key', randomBytes(100_000));
    await rows.del('key');
    // Four tables in level 0 begin a compaction into level 1.
    for (let table = 0; table < 4; table += 1) await writeTable(rows, ['a', 'y'], 2);
    const isCompacted = (): boolean => rows.getProperty('leveldb.num-files-at-level0') === '0';
    await waitFor('a compaction', 50_000, async () => isCompacted());
    await snapshot.close();
    await rows.compactRange('a', 'y');
    expect(await rows.keys().all()).toEqual(['a', 'y']);
    await rows.close();
  });

  test('a huge size in a footer does not abort the process', () =>
    withTables(async (rows, flip, table) => {
      await rows.close();
      const handles = [0, 0, 0, ...Buffer.alloc(7, 0xff), 1];
      table.set(handles, table.length - 48);
      flip(0, 0);
      await rows.open();
      expect(() => areGetsRight(rows)).toThrow(/^Corruption/);
    }));

  test('gets that pass a table start no compaction, but iterators do', () =>
    withTables(async (rows) => {
      await writeTable(rows, [KEYS[0]!, KEYS.at(-1)!], 3);
      const tables = tablesOf(rows);
      for (let round = 0; round < 20; round += 1) await rows.getMany(KEYS);
      await rows.compactRange('z', 'z');
      expect(tablesOf(rows)).toBe(tables);
      // An iterator counts one pass for each MiB.
      await rows.put(KEYS[1]!, Buffer.alloc(2 ** 21));
      await waitFor('a compaction', 50_000, async () => {
        for (let round = 0; round < 100; round += 1) await rows.keys().all();
        return tablesOf(rows) !== tables;
      });
    }));
});
