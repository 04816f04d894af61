// Large values and blocks of history are in files beside the engine, and behave like all others.
import { Buffer } from 'node:buffer';
import { createHash } from 'node:crypto';
import { cpSync, readdirSync, statSync } from 'node:fs';
import { appendFile, cp, readFile, rm, truncate, writeFile } from 'node:fs/promises';
import { join } from 'node:path';

import { afterEach, describe, expect, jest, test } from '@jest/globals';

import { sizeOf, type StoredRecord } from '../../../src/core/common/operation.js';
import { blockRow } from '../../../src/core/ordered/rows.js';
import { DamagedBucket } from '../../../src/core/protocol/outbox.js';
import { BLOCK_BYTES } from '../../../src/core/records/history-block.js';
import { STAMP_BYTES } from '../../../src/core/records/stored-value.js';
import { keyIn } from '../../../src/core/view/namespace.js';
import { DEFAULT_ENGINE_SETTINGS, Engine } from '../../../src/storage/engine/engine.js';
import { ChainedLevel } from '../../../src/storage/engine/chained-level.js';
import type { Database } from '../../../src/storage/engine/open.js';
import { RowMemory } from '../../../src/storage/engine/row-memory.js';
import { fileKey, recordKey } from '../../../src/storage/engine/rows.js';
import { OPEN_VALUE_FILES, ValueDirectory } from '../../../src/storage/engine/value-directory.js';
import { LARGE_BYTES } from '../../../src/storage/engine/value-entries.js';
import { Prng } from '../../../src/tools/checkers/prng.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { sweep } from '../../support/suite.js';
import { keptAfter, noFatal, refill, pageAfter, temporaryDirectory, WHOLE } from '../support.js';
import * as fc from '../../support/properties.js';

const BUCKET = 3;
const SIZE = 4096;
/** Without memory for rows, nearly every read goes to the files. */
const SETTINGS = { ...DEFAULT_ENGINE_SETTINGS, memoryBytes: 0, valueFileBytes: 4 * SIZE };
const ALL = pageAfter(BUCKET, '', 10_000, 1e9);

afterEach(() => void jest.restoreAllMocks());

function open(directory: string, onFatal: (error: Error) => void = noFatal): Promise<Engine> {
  return Engine.open(directory, SETTINGS, { onFatal });
}

/** Returns a record whose value does not compress. */
function large(key: string | number, version = 1, outputLength = SIZE): StoredRecord {
  const value = createHash('shake128', { outputLength }).update(`${key}/${version}`).digest();
  return { key: String(key), value, version };
}

function block(first: number): StoredRecord {
  const value = Buffer.alloc(BLOCK_BYTES + first, first);
  return { key: keyIn(0x8000, blockRow(first)), value, version: first };
}

function textOf({ key, value, version }: StoredRecord): string {
  return `${key} ${version} ${value.length} ${createHash('sha1').update(value).digest('hex')}`;
}

function plain(records: Iterable<StoredRecord>): string[] {
  return Array.from(records, textOf).toSorted();
}

async function all(engine: Engine): Promise<string[]> {
  return plain((await engine.scan(ALL)).records);
}

function filesOf(directory: string): string[] {
  return readdirSync(join(directory, 'values')).map((name) => join(directory, 'values', name));
}

function bytesOf(directory: string): number {
  return filesOf(directory).reduce((sum, path) => sum + statSync(path).size, 0);
}

async function write(engine: Engine, ...records: StoredRecord[]): Promise<void> {
  for (const record of records) engine.put(BUCKET, record);
  await engine.settled();
}

/** Removes records, and then the garbage. */
async function remove(engine: Engine, ...keys: (string | number)[]): Promise<void> {
  for (const key of keys) engine.remove(BUCKET, String(key));
  await engine.settled();
  await engine.values.collect();
}

/** Returns the directory of a closed engine that has a file for each list of records. */
async function stored(...files: StoredRecord[][]): Promise<string> {
  const directory = await temporaryDirectory();
  for (const records of files) {
    const engine = await open(directory);
    await write(engine, ...records);
    await engine.close();
  }
  return directory;
}

function four(first: number): StoredRecord[] {
  return [0, 1, 2, 3].map((at) => large(first + at));
}

async function change(directory: string, work: (rows: Database) => Promise<void>): Promise<void> {
  const rows = new ChainedLevel(directory);
  await work(rows);
  await rows.close();
}

describe('values in files', () => {
  test('are read, counted and compared like those in memory', async () => {
    const edges = [LARGE_BYTES - 1, LARGE_BYTES].map((size) => large(size, 1, size));
    const records = [...edges, large('a', 0), block(1), block(2)];
    const directory = await stored(records);
    const engine = await open(directory);
    expect(await all(engine)).toEqual(plain(records));
    for (const record of records) engine.put(4, record);
    await refill(engine, 5, records);
    const digests = await Promise.all(
      [BUCKET, 4, 5].map((bucket) => engine.digest([bucket], WHOLE)),
    );
    expect(new Set(digests.flatMap((one) => one.digests)).size).toBe(1);
    // A replay appends what the block has already.
    engine.append(BUCKET, block(2));
    engine.remove(BUCKET, block(1).key);
    const bytes = sizeOf(records) - sizeOf([block(1)]);
    expect(engine.counts(BUCKET)).toEqual({ records: 4, bytes });
    await engine.close();
  });

  test('are compressed', async () => {
    const record = { key: 'a', value: Buffer.from('{"ready":true},'.repeat(5000)), version: 1 };
    const directory = await stored([record]);
    expect(bytesOf(directory)).toBeLessThan(record.value.length / 16);
    const engine = await open(directory);
    expect(await all(engine)).toEqual(plain([record]));
    await engine.close();
  });

  test('are not read for their heads, nor to be replaced', async () => {
    const engine = await open(await stored(four(0)));
    const read = jest.spyOn(ValueDirectory.prototype, 'read');
    const heads = four(0).map((one) => ({ ...one, value: one.value.subarray(0, STAMP_BYTES) }));
    expect(plain([engine.peek(BUCKET, '1', true)!])).toEqual(plain([heads[1]!]));
    expect(engine.put(BUCKET, large(2))).toBe(1);
    expect(plain((await engine.scan({ ...ALL, isHead: true })).records)).toEqual(plain(heads));
    await engine.settled();
    expect(read).not.toHaveBeenCalled();
    expect(plain([engine.peek(BUCKET, '1')!])).toEqual(plain([large(1)]));
    await engine.close();
  });

  test('need a bounded number of descriptors', async () => {
    const engine = await open(await temporaryDirectory());
    for (let key = 0; key < 2 * OPEN_VALUE_FILES; key += 1) {
      await write(engine, large(key, 1, SETTINGS.valueFileBytes));
    }
    const before = readdirSync('/dev/fd').length;
    expect(await all(engine)).toHaveLength(2 * OPEN_VALUE_FILES);
    expect(readdirSync('/dev/fd').length - before).toBeLessThanOrEqual(OPEN_VALUE_FILES);
    await engine.close();
  });
});

describe('garbage collection', () => {
  test('keeps less than twice the live bytes, and copies less than half of the written ones', async () => {
    const directory = await temporaryDirectory();
    const settings = { ...SETTINGS, valueFileBytes: 64 * SIZE };
    const engine = await Engine.open(directory, settings, { onFatal: noFatal });
    const append = jest.spyOn(ValueDirectory.prototype, 'append');
    const random = new Prng(1);
    const keys = 1024;
    for (let at = 0; at < 6 * keys; at += 1) {
      engine.put(BUCKET, large(at < keys ? at : random.whole(0, keys - 1), at));
      if (at % 64 < 63) continue;
      await engine.settled();
      await engine.values.collect();
      expect(bytesOf(directory)).toBeLessThan(1.9 * keys * SIZE);
    }
    const written = append.mock.calls.reduce((sum, [bytes]) => sum + bytes.length, 0);
    expect(written).toBeLessThan(1.4 * 6 * keys * SIZE);
    await remove(engine, ...Array.from({ length: keys }, (_, key) => key));
    expect(filesOf(directory)).toEqual([]);
    await engine.close();
  });

  test('keeps less garbage on a disk that is short of space', async () => {
    const directory = await stored(four(0));
    const engine = await open(directory);
    await remove(engine, 0);
    expect(bytesOf(directory)).toBeGreaterThan(4 * SIZE);
    engine.values.isShort = true;
    await engine.values.collect();
    expect(bytesOf(directory)).toBeLessThan(4 * SIZE);
    await engine.close();
  });

  test('removes the files of a cleared bucket, also after a restart', async () => {
    const directory = await stored(four(0), [block(1)]);
    let engine = await open(directory);
    engine.clear(BUCKET);
    await engine.close();
    engine = await open(directory);
    await engine.values.collect();
    await waitFor('the files to go', 20_000, () => filesOf(directory).length === 0);
    await engine.close();
  });

  test('leaves a snapshot its files until it is released, but no later ones', async () => {
    const directory = await stored(four(0));
    const engine = await open(directory);
    engine.keep('1', [BUCKET]);
    await remove(engine, 0, 1, 2);
    await remove(engine, 3);
    expect(filesOf(directory)).toHaveLength(1);
    const kept = await engine.scanKept(keptAfter('1', BUCKET, '', 100));
    expect(plain(kept!.records)).toEqual(plain(four(0)));
    // Four newer snapshots displace it, and do not need the file.
    for (let snapshot = 2; snapshot <= 5; snapshot += 1) engine.keep(`${snapshot}`, [BUCKET]);
    await waitFor('the file to go', 20_000, () => filesOf(directory).length === 0);
    await engine.close();
  });

  test('copies the files that a snapshot does not need, also while scans overlap', async () => {
    const directory = await stored(...[0, 1, 2, 3].map((key) => [large(key)]));
    const engine = await open(directory);
    engine.keep('1', [BUCKET]);
    await remove(engine, 0, 1, 2, 3);
    await write(engine, ...four(4));
    const path = filesOf(directory).at(-1)!;
    const endScan = engine.values.hold();
    await remove(engine, 4, 5, 6);
    const endNext = engine.values.hold();
    endScan();
    await engine.values.collect();
    expect(filesOf(directory)).not.toContain(path);
    endNext();
    await engine.close();
  });

  test('does not replace a write that comes while a value is copied', async () => {
    const directory = await stored(four(0));
    let engine = await open(directory);
    const { append } = ValueDirectory.prototype;
    let newer: Promise<void> | undefined;
    jest.spyOn(ValueDirectory.prototype, 'append').mockImplementationOnce(async function (
      this: ValueDirectory,
      ...what
    ) {
      const turn = jest.spyOn(engine.values, 'write');
      newer = write(engine, large(3, 2, 10));
      await waitFor('the batch', 20_000, () => turn.mock.calls.length > 0);
      return append.apply(this, what);
    });
    await remove(engine, 0, 1, 2);
    await newer!;
    await engine.close();
    engine = await open(directory);
    expect(await all(engine)).toEqual(plain([large(3, 2, 10)]));
    await engine.close();
  });

  test.each(['create', 'append', 'readAll', 'remove'] as const)(
    'continues later if %s fails, and the engine continues at once',
    async (step) => {
      const directory = await stored(four(0));
      const engine = await open(directory);
      const failing = jest.spyOn(ValueDirectory.prototype, step);
      failing.mockRejectedValue(new Error('no space left on device'));
      await remove(engine, 0, 1, 2);
      expect(failing).toHaveBeenCalled();
      failing.mockRestore();
      await write(engine, large(4));
      await engine.values.collect();
      expect(await all(engine)).toEqual(plain([large(3), large(4)]));
      expect(bytesOf(directory)).toBeLessThan(3 * SIZE);
      await engine.close();
    },
  );
});

describe('a crash', () => {
  test('at any step of writes and garbage collection leaves each key its old or its new value', async () => {
    const [directory, images] = [await temporaryDirectory(), await temporaryDirectory()];
    const crashes: { path: string; allowed: string[]; needed: string[] }[] = [];
    let [before, after] = [new Map<string, StoredRecord>(), new Map<string, StoredRecord>()];
    const crash = (): void => {
      const path = join(images, String(crashes.length));
      cpSync(directory, path, { recursive: true });
      const needed = Array.from(before.keys()).filter((key) => after.has(key));
      crashes.push({ path, allowed: plain([...before.values(), ...after.values()]), needed });
    };
    const engine = await open(directory);
    const steps = new Set<string>();
    // The engine writes its batch between two of these steps.
    for (const step of ['create', 'append', 'readAll', 'remove'] as const) {
      const original = ValueDirectory.prototype[step];
      jest.spyOn(ValueDirectory.prototype, step).mockImplementation(async function (
        this: ValueDirectory,
        ...what: unknown[]
      ) {
        steps.add(step);
        crash();
        const result: unknown = await Reflect.apply(original, this, what);
        crash();
        return result;
      } as never);
    }
    const random = new Prng(2);
    for (let version = 1; version <= 8; version += 1) {
      after = new Map(before);
      for (let left = 5; left > 0; left -= 1) {
        const record = large(random.whole(0, 6), version, left === 5 ? 10 : SIZE);
        if (left === 4) after.delete(record.key);
        else after.set(record.key, record);
      }
      for (const key of before.keys()) if (!after.has(key)) engine.remove(BUCKET, key);
      await write(engine, ...Array.from(after.values()).filter((one) => one.version === version));
      before = after;
      await engine.values.collect();
    }
    await engine.close();
    jest.restoreAllMocks();
    expect(steps.size).toBe(4);

    for (const { path, allowed, needed } of crashes) {
      // A loss of power may leave a part of an entry.
      for (const file of filesOf(path)) await appendFile(file, large('torn', 1, 100).value);
      const again = await open(path);
      await again.values.collect();
      const { records } = await again.scan(ALL);
      const keys = records.map(({ key }) => key);
      expect(allowed).toEqual(expect.arrayContaining(plain(records)));
      expect(keys).toEqual(expect.arrayContaining(needed));
      await write(again, large('new'));
      await remove(again, ...keys, 'new');
      expect(filesOf(path)).toEqual([]);
      await again.close();
    }
  });

  test.each(['create', 'append'] as const)(
    'in %s stops the engine without a link',
    async (step) => {
      const directory = await stored([large(0)]);
      const failing = await open(directory, () => undefined);
      jest.spyOn(ValueDirectory.prototype, step).mockRejectedValueOnce(new Error('no disk'));
      failing.put(BUCKET, large(0, 2));
      await expect(failing.close()).rejects.toThrow('no disk');
      const engine = await open(directory);
      await engine.values.collect();
      expect(filesOf(directory)).toHaveLength(1);
      expect(await all(engine)).toEqual(plain([large(0)]));
      await engine.close();
    },
  );
});

describe('damage (D7)', () => {
  const flip = (at: number) => async (path: string) => {
    const bytes = await readFile(path);
    bytes[at]! ^= 1;
    await writeFile(path, bytes);
  };

  test.each<[string, (path: string, other: string) => Promise<void>]>([
    ['is missing', (path) => rm(path)],
    ['is short', (path) => truncate(path, 1000)],
    ['has a changed value', flip(500)],
    ['has a changed length', flip(6)],
    ['has a changed key', flip(11)],
    ['is misplaced', (path, other) => cp(other, path)],
  ])('is reported if a file %s, also after garbage collection', async (_, damage) => {
    const directory = await stored(four(0), four(4));
    const [path, other] = filesOf(directory);
    await damage(path!, other!);
    const engine = await open(directory);
    await remove(engine, 1, 2, 3, 4, 5);
    expect(() => engine.get(BUCKET, '0')).toThrow(DamagedBucket);
    expect((await engine.digest([BUCKET], WHOLE)).damage[0]).toBeInstanceOf(DamagedBucket);
    await write(engine, large(0, 2));
    await engine.values.collect();
    expect(await all(engine)).toEqual(plain([large(0, 2), large(6), large(7)]));
    expect(filesOf(directory)).not.toContain(path);
    await engine.close();
  });

  test('to a dead entry does not lose the live ones that it hides', async () => {
    const directory = await stored(four(0));
    await flip(6)(filesOf(directory)[0]!);
    const engine = await open(directory);
    await remove(engine, 0, 1, 2);
    expect(await all(engine)).toEqual(plain([large(3)]));
    await engine.close();
  });

  test('to the row of a file does not lose its values', async () => {
    const directory = await stored(four(0));
    await change(directory, (rows) => rows.del(fileKey(1)));
    const engine = await open(directory);
    await remove(engine, 0);
    expect(await all(engine)).toEqual(plain(four(0).slice(1)));
    await engine.close();
  });

  test('to a link does not keep its file', async () => {
    const directory = await stored(four(0));
    await change(directory, (rows) => rows.put(recordKey(BUCKET, 0, '0'), Buffer.alloc(42, 0xff)));
    const engine = await open(directory);
    expect(() => engine.get(BUCKET, '0')).toThrow(DamagedBucket);
    await remove(engine, 0, 1, 2, 3);
    expect(filesOf(directory)).toEqual([]);
    await engine.close();
  });
});

test('any sequence of steps leaves the records of a model, and exact counts of the files', async () => {
  const writes = ['put', 'put', 'put', 'put', 'append', 'remove', 'settle', 'settle', 'drain'];
  const step = fc.record({
    does: fc.constantFrom(...writes, ...writes, 'keep', 'reopen', 'copy', 'turns'),
    key: fc.nat(7).map(String),
    size: fc.constantFrom(0, LARGE_BYTES - 1, LARGE_BYTES, SIZE, 3 * SIZE),
    compresses: fc.boolean(),
  });
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 120, size: 'max' }), async (steps) => {
      const directory = await temporaryDirectory();
      let engine = await open(directory);
      const model = new Map<string, StoredRecord>();
      let kept: { number: number; records: string[] } | null = null;
      for (const [at, { does, key, size, compresses }] of steps.entries()) {
        void engine.values.collect();
        const version = at + 1;
        const value = compresses ? Buffer.alloc(size, at) : large(key, version, size + 1).value;
        if (does === 'put') {
          engine.put(BUCKET, { key, value, version });
          model.set(key, { key, value, version });
        } else if (does === 'append') {
          engine.append(BUCKET, { key, value, version });
          const whole = Buffer.concat([model.get(key)?.value ?? Buffer.alloc(0), value]);
          model.set(key, { key, value: whole, version });
        } else if (does === 'remove') {
          engine.remove(BUCKET, key);
          model.delete(key);
        } else if (does === 'settle') await engine.settled();
        else if (does === 'drain') void engine.settled();
        else if (does === 'keep') {
          engine.keep(`${version}`, [BUCKET]);
          kept = { number: version, records: plain(model.values()) };
        } else if (does === 'reopen') {
          await engine.close();
          [engine, kept] = [await open(directory), null];
        } else if (does === 'copy') {
          await refill(engine, BUCKET, Array.from(model.values()));
        } else expect(await all(engine)).toEqual(plain(model.values()));
        const found = engine.get(BUCKET, key);
        expect(found && textOf(found)).toBe(model.has(key) ? textOf(model.get(key)!) : undefined);
      }
      const snapshot =
        kept && (await engine.scanKept(keptAfter(`${kept.number}`, BUCKET, '', 100)));
      expect(snapshot && plain(snapshot.records)).toEqual(kept && kept.records);
      await engine.close();
      engine = await open(directory);
      expect(await all(engine)).toEqual(plain(model.values()));
      // Without garbage collection, only exact counts come to zero.
      for (const key of model.keys()) engine.remove(BUCKET, key);
      await engine.settled();
      await waitFor('no live bytes', 20_000, () => engine.values.use.liveBytes === 0);
      await engine.values.collect();
      expect(filesOf(directory)).toEqual([]);
      await engine.close();
    }),
    { numRuns: sweep(25) },
  );
});

describe('blocks of history', () => {
  const roomy = async (): Promise<Engine> =>
    Engine.open(await temporaryDirectory(), DEFAULT_ENGINE_SETTINGS, { onFatal: noFatal });

  test('count with the memory that they take if they end early', async () => {
    const engine = await roomy();
    const value = Buffer.alloc(450);
    for (let version = 1; version <= 10; version += 1) {
      engine.append(BUCKET, { key: block(1).key, value, version });
    }
    const { overlayBytes } = engine;
    await engine.close();
    expect(overlayBytes).toBeGreaterThan(BLOCK_BYTES);
    expect(overlayBytes).toBeLessThan(1.25 * BLOCK_BYTES);
  });

  test('are copied from memory only as far as a page needs them', async () => {
    const engine = await roomy();
    for (let first = 1; first <= 100; first += 1) engine.put(BUCKET, block(first));
    const copy = jest.spyOn(RowMemory.prototype, 'record');
    const { records, more } = await engine.scan(pageAfter(BUCKET, '', 1000, 2 * BLOCK_BYTES));
    const copies = copy.mock.calls.length;
    await engine.close();
    expect([records.length, more, copies]).toEqual([2, true, 3]);
  });
});
