// A fault matrix on the files of the state engine (D7), after Ganesan et al., "Redundancy Does Not
// Imply Fault Tolerance" (FAST 2017). The records bypass the log, as those of a copy do, so every
// lost batch would show as an old value.
import { createHash } from 'node:crypto';
import { mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';

import { describe, expect, jest, test } from '@jest/globals';

import { DamagedBucket } from '../../src/core/protocol/outbox.js';
import { DEFAULT_ENGINE_SETTINGS } from '../../src/storage/engine/engine.js';
import { suspectTables } from '../../src/storage/engine/table-scrub.js';
import { StorageError, toError, typedEngineError } from '../../src/storage/storage-error.js';
import { DamagedTable, openStorage, Storage } from '../../src/storage/storage.js';
import { logged, meta, noFatal, pageAfter, temporaryDirectory, view } from './support.js';

jest.setTimeout(300_000);

const SETTINGS = {
  log: { segmentBytes: 4096, retainBytes: 0 },
  engine: { ...DEFAULT_ENGINE_SETTINGS, memoryBytes: 2 ** 20 },
};
const KEYS = 300;
const ROUNDS = 6;

/** The files of a data directory by their paths. */
type Image = ReadonlyMap<string, Buffer>;
/** A later entry replaces an earlier one; null: the file is missing. */
type Files = Iterable<readonly [string, Buffer | null]>;

function open(path: string): Promise<Storage> {
  return openStorage(path, SETTINGS, { onFatal: noFatal });
}

/** Opens the storage as if it were too large for a verification of its tables. */
function openLarge(path: string): Promise<Storage> {
  return openStorage(path, { ...SETTINGS, verifiedBytes: 0 }, { onFatal: () => undefined });
}

const isDamaged = (error: unknown): boolean => {
  const typed = typedEngineError(toError(error));
  return typed instanceof StorageError && typed.code === 'DAMAGED';
};

/** Returns a value that does not compress. One in a hundred goes into a value file. */
function valueOf(key: number, round: number): Buffer {
  const outputLength = key % 100 === 0 ? 4096 : 200;
  return createHash('shake128', { outputLength }).update(`${key}/${round}`).digest();
}

/** The first round writes all keys, and each later one another part, so no batch hides another. */
function isWritten(key: number, round: number): boolean {
  return round === 1 || key % ROUNDS === round - 1;
}

/** Returns what a kill would leave. Reads until two results agree, because LevelDB may compact. */
function imageOf(path: string): Image {
  const read = (): Image | null => {
    try {
      const names = readdirSync(path, { recursive: true, encoding: 'utf8' });
      const files = names.filter((name) => statSync(join(path, name)).isFile());
      return new Map(files.map((name) => [name, readFileSync(join(path, name))]));
    } catch {
      return null;
    }
  };
  for (;;) {
    const image = read();
    if (image !== null && isDeepStrictEqual(image, read())) return image;
  }
}

/** Overwrites records in tables and in the write-ahead file. Returns the images along the way. */
async function history(end: string): Promise<{ older: Image[]; last: Image }> {
  const path = await temporaryDirectory();
  const older: Image[] = [];
  let storage = await open(path);
  for (let round = 1; round <= ROUNDS; round += 1) {
    older.push(imageOf(path));
    for (let key = 0; key < KEYS; key += 1) {
      if (!isWritten(key, round)) continue;
      storage.store.put(1, { key: `key${key}`, value: valueOf(key, round), version: round });
    }
    storage.append(logged(1, round));
    if (round < ROUNDS) await storage.checkpoint(new Map([[1, meta(round)]]), view(1));
    else await storage.store.settled();
    if (round === 1) storage = await storage.close().then(() => open(path));
    if (round === 2) await storage.store.compact(() => true, false);
  }
  const killed = imageOf(path);
  await storage.close();
  return { older, last: end === 'a kill' ? killed : imageOf(path) };
}

/** Returns the damaged forms of a file by their descriptions; null: it is missing. */
function faultsOf(name: string, bytes: Buffer, older: Image[]): Map<string, Buffer | null> {
  const faults = new Map<string, Buffer | null>([['missing', null]]);
  const { length } = bytes;
  const spread = [0, 1, 2, 3].map((part) => Math.floor((part * length) / 4));
  // In a table: the footer, the index, and the metaindex or the filter.
  const tail = [1, 47, 60, 150].map((back) => length - back);
  for (const at of [...spread, ...tail].filter((one) => one >= 0 && one < length)) {
    faults.set(`truncated to ${at}`, bytes.subarray(0, at));
    faults.set(`flipped at ${at}`, Buffer.from(bytes).fill(bytes[at]! ^ 1, at, at + 1));
    faults.set(`zeroed at ${at}`, Buffer.from(bytes).fill(0, at, Math.min(length, at + 4096)));
  }
  for (const image of older) {
    const former = image.get(name);
    if (former?.equals(bytes) === false) faults.set(`older, ${former.length} bytes`, former);
  }
  return faults;
}

/** Starts from the directory, and reads every key. */
async function outcomeAt(path: string): Promise<string> {
  let storage: Storage;
  try {
    storage = await open(path);
  } catch (error) {
    return error instanceof StorageError && error.code === 'DAMAGED' ? 'refused' : String(error);
  }
  let outcome = 'right';
  for (let key = 0; key < KEYS && outcome !== 'an old value'; key += 1) {
    try {
      const { value = Buffer.alloc(0) } = storage.store.get(1, `key${key}`) ?? {};
      if (!valueOf(key, (key % ROUNDS) + 1).equals(value)) outcome = 'an old value';
    } catch (error) {
      outcome = error instanceof DamagedBucket ? 'damaged records' : String(error);
    }
  }
  await storage.close();
  return outcome;
}

/** Like `outcomeAt`, with a scan, and without a verification at the start. */
async function outcomeOfLarge(path: string): Promise<string> {
  const storage = await openLarge(path).catch((error: unknown) => toError(error));
  if (!(storage instanceof Storage)) return isDamaged(storage) ? 'refused' : String(storage);
  const { store } = storage;
  const isRight = (key: number, value: Uint8Array = Buffer.alloc(0)): boolean =>
    valueOf(key, (key % ROUNDS) + 1).equals(value);
  const reads = Array.from({ length: KEYS }, (_, key) => async () => {
    return isRight(key, store.get(1, `key${key}`)?.value);
  });
  reads.push(async () => {
    const { records } = await store.scan(pageAfter(1, '', 2 * KEYS, 1e9));
    const areRight = records.every(({ key, value }) => isRight(Number(key.slice(3)), value));
    return areRight && records.length === KEYS;
  });
  let outcome = 'right';
  for (const read of reads) {
    const result = await read().catch((error: unknown) => toError(error));
    if (result === true) continue;
    outcome = result !== false && isDamaged(result) ? 'a failed read' : `wrong: ${String(result)}`;
    if (outcome !== 'a failed read') break;
  }
  await storage.close().catch(() => undefined);
  return outcome;
}

function restore(path: string, files: Files): void {
  for (const [name, bytes] of new Map(files)) {
    mkdirSync(dirname(join(path, name)), { recursive: true });
    if (bytes !== null) writeFileSync(join(path, name), bytes);
  }
}

/** Starts twice, because LevelDB's recovery replaces the damaged files. */
async function outcomeOf(files: Files): Promise<string> {
  const path = await temporaryDirectory();
  restore(path, files);
  const outcomes = new Set([await outcomeAt(path), await outcomeAt(path)]);
  rmSync(path, { recursive: true });
  return Array.from(outcomes).join(', then ');
}

const isOfEngine = ([name]: readonly [string, Buffer]): boolean => name.startsWith('engine/');

describe.each(['a clean stop', 'a kill'])('after %s', (end) => {
  test('damage to any file of the engine gives the right values or a typed error', async () => {
    const { older, last } = await history(end);
    expect(await outcomeOf(last)).toBe('right');
    const wrong: string[] = [];
    for (const [name, bytes] of last) {
      // The file LOG has LevelDB's diagnostics, which are never read.
      if (!/^engine(?!\/LOG)/.test(name)) continue;
      const allowed = name === 'engine.mark' ? ['right'] : ['right', 'refused', 'damaged records'];
      for (const [fault, damaged] of faultsOf(name, bytes, older)) {
        const outcome = await outcomeOf([...last, [name, damaged]]);
        if (!allowed.includes(outcome)) wrong.push(`${name} ${fault}: ${outcome}`);
      }
    }
    expect(wrong).toEqual([]);
  });

  test('damage to a table that no start verifies gives the right values or a typed error', async () => {
    const { older, last } = await history(end);
    const outcomes = new Set<string>();
    for (const [name, bytes] of Array.from(last).filter(([one]) => one.endsWith('.ldb'))) {
      for (const [fault, damaged] of faultsOf(name, bytes, older)) {
        const path = await temporaryDirectory();
        restore(path, [...last, [name, damaged]]);
        const outcome = await outcomeOfLarge(path);
        if (/^(missing|truncated)/.test(fault))
          expect([fault, outcome]).toEqual([fault, 'refused']);
        outcomes.add(outcome);
        if (outcome !== 'a failed read') continue;
        suspectTables(join(path, 'engine'));
        await expect(openLarge(path)).rejects.toBeInstanceOf(DamagedTable);
      }
    }
    expect(outcomes).toEqual(new Set(['right', 'refused', 'a failed read']));
  });

  test('an older directory of the engine is refused', async () => {
    const { older, last } = await history(end);
    const rest = Array.from(last).filter((file) => !isOfEngine(file));
    for (const image of older) {
      expect(await outcomeOf([...rest, ...Array.from(image).filter(isOfEngine)])).toBe('refused');
    }
  });
});

test('a power loss while a batch or its mark is written is no damage', async () => {
  const path = await temporaryDirectory();
  const storage = await open(path);
  const before = imageOf(path);
  for (let key = 0; key < KEYS; key += 1) {
    storage.store.put(1, { key: `key${key}`, value: Buffer.alloc(200), version: 1 });
  }
  await storage.store.settled();
  const [name, whole] = Array.from(imageOf(path)).find(([one]) => /^engine.*\.log$/.test(one))!;
  await storage.close();
  const start = before.get(name)!.length;
  const cut = [3, 100, 40_000, Infinity].map((bytes) => whole.subarray(0, start + bytes));
  // The disk may store the pages of a write in any order.
  const holes = [0, 40_000].map((at) => Buffer.from(whole).fill(0, start + at, start + at + 4096));
  for (const torn of [...cut, ...holes]) {
    const copy = await temporaryDirectory();
    restore(copy, [...before, [name, torn]]);
    const again = await open(copy);
    expect(again.store.counts(1).records).toBe(torn.equals(whole) ? KEYS : 0);
    await again.close();
    await (await open(copy)).close();
  }
});

test('a start is still refused after a compaction has replaced a damaged table', async () => {
  const { last } = await history('a clean stop');
  const [name, bytes] = Array.from(last).find(([one]) => one.endsWith('.ldb'))!;
  const path = await temporaryDirectory();
  restore(path, [...last, [name, Buffer.from(bytes).fill(0, bytes.length - 8)]]);
  expect(await outcomeAt(path)).toBe('refused');
  restore(
    path,
    Array.from(last).filter(([one]) => one === name),
  );
  expect(await outcomeAt(path)).toBe('refused');
});

test('a start without the file CURRENT keeps the tables', async () => {
  const { last } = await history('a clean stop');
  const path = await temporaryDirectory();
  restore(path, [...last, ['engine/CURRENT', null]]);
  expect(await outcomeAt(path)).toBe('refused');
  writeFileSync(join(path, 'engine/CURRENT'), last.get('engine/CURRENT')!);
  expect(await outcomeAt(path)).toBe('right');
});

test('a start that cannot read the write-ahead file keeps it', async () => {
  const { last } = await history('a kill');
  const [name, bytes] = Array.from(last).find(([one]) => /^engine.*\.log$/.test(one))!;
  const path = await temporaryDirectory();
  restore(path, [...last, [name, null]]);
  // A directory can be opened, but not read.
  mkdirSync(join(path, name));
  expect(await outcomeAt(path)).toMatch(/Is a directory/);
  rmSync(join(path, name), { recursive: true });
  restore(path, [[name, bytes]]);
  expect(await outcomeAt(path)).toBe('right');
});

test('the loss of the first batches is noticed', async () => {
  const path = await temporaryDirectory();
  const storage = await open(path);
  for (const round of [1, 2]) {
    for (let key = 0; key < KEYS; key += 1) {
      if (!isWritten(key, round)) continue;
      storage.store.put(round, { key: `key${key}`, value: valueOf(key, round), version: round });
    }
    await storage.store.settled();
  }
  const image = imageOf(path);
  await storage.close();
  Array.from(image).find(([name]) => /^engine.*\.log$/.test(name))![1][0]! ^= 1;
  expect(await outcomeOf(image)).toBe('refused');
});

test('a flipped bit in the key of a row does not uncover an older row', async () => {
  const { last } = await history('a clean stop');
  const value = valueOf(5, ROUNDS);
  const table = Array.from(last.values()).find((bytes) => bytes.includes(value))!;
  // The row's header has 12 bytes, and LevelDB appends 8 to the key.
  table[table.indexOf(value) - 21]! ^= 1;
  expect(await outcomeOf(last)).toBe('right');
});

// A large engine starts with the damage, so a salvage may follow a failed read at once.
test.each([0, 1])('a table is salvaged after %i refusals, and then refused', async (refusals) => {
  const { last } = await history('a clean stop');
  const value = valueOf(5, ROUNDS);
  const table = Array.from(last.values()).find((bytes) => bytes.includes(value))!;
  table.fill(0, table.indexOf(value), table.indexOf(value) + 100);
  const path = await temporaryDirectory();
  restore(path, last);
  if (refusals > 0) expect(await outcomeAt(path)).toBe('refused');
  const storage = await openStorage(
    path,
    { ...SETTINGS, trustsTables: true },
    { onFatal: noFatal },
  );
  expect(() => storage.store.get(1, 'key5')).toThrow(DamagedBucket);
  expect(storage.store.get(1, 'key11')?.value).toEqual(valueOf(11, ROUNDS));
  // A compaction writes the damaged rows with valid checksums.
  await storage.store.compact(() => false, true);
  await storage.close();
  expect(await outcomeAt(path)).toBe('refused');
});

test('a table that is damaged under a running server ends it, and all later starts', async () => {
  const { last } = await history('a clean stop');
  const path = await temporaryDirectory();
  restore(path, last);
  const { promise: failure, resolve: onFatal } = Promise.withResolvers<StorageError>();
  const storage = await openStorage(path, SETTINGS, { onFatal });
  await storage.store.compact(() => false, false);
  const tables = Array.from(imageOf(path)).filter(([name]) => name.endsWith('.ldb'));
  for (const [name] of tables) writeFileSync(join(path, name), Buffer.alloc(100), { flag: 'r+' });
  expect(await failure).toMatchObject({ code: 'DAMAGED' });
  for (const [name, bytes] of tables) writeFileSync(join(path, name), bytes, { flag: 'r+' });
  await storage.close();
  expect(await outcomeAt(path)).toBe('refused');
});
