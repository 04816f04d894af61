import { Buffer } from 'node:buffer';
import { readdir } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';

import type { BucketId } from '../../core/common/ids.js';
import {
  ALL_COUNTS,
  ALL_RECORDS,
  ALL_WITNESSES,
  FIRST_KEY,
  LAST_KEY,
  decodeCounts,
  unusedKeyAfter,
} from './rows.js';
import { BucketCounts } from './bucket-counts.js';
import type { ChainedLevel } from './chained-level.js';
import { bytesIn, freeBytesAt } from '../disk-space.js';
import { damaged, isDamage, remedyFor, StorageError, toError } from '../storage-error.js';

/** Largest size of a new table. Every compaction of any range merges all new tables. */
const NEW_TABLE_BYTES = 16 * 1024 * 1024;
/** LevelDB begins a compaction at this number of new tables. */
const COMPACTED_NEW_TABLES = 4;
/** Most tables that a compaction below level 0 merges: LevelDB's limit of 25 with 4 MiB each. */
const MERGED_BYTES = 100 * 2 ** 20;
/** Tables whose keys one step of a compaction covers. */
const TABLES_AT_ONCE = 8;
/** Interval at which a step checks whether LevelDB's own compactions have finished. */
const IDLE_MS = 20;

export type Database = ChainedLevel;
export type DatabaseBatch = ReturnType<Database['batch']>;

/** Counts of the rows in the engine by bucket. */
export type StoredCounts = ReadonlyMap<BucketId, BucketCounts>;

/**
 * Opens the engine and returns the stored counts of its buckets. A batch is atomic and has its
 * counts, so they are right after any crash. They are never taken from the rows, because they must
 * show those that have vanished (D7). Throws StorageError.
 */
export async function openDatabase(database: Database, directory: string): Promise<StoredCounts> {
  try {
    await database.open();
    const loss = await database.findLoss();
    if (loss !== null) throw damaged(`The storage engine in ${directory} has lost ${loss}.`);
    const counts = await loadCounts(database);
    // A crash may have left the mark behind the last batch.
    await database.commitEmpty();
    return counts;
  } catch (error) {
    await database.close();
    throw error instanceof StorageError ? error : explained(error, directory);
  }
}

function explained(error: unknown, directory: string): StorageError {
  const cause = toError(toError(error).cause ?? error);
  if ('code' in cause && cause.code === 'LEVEL_LOCKED') {
    const message =
      `${directory} is in use by another process. Nothing was changed. ` +
      'Stop that process first.';
    return new StorageError('IN_USE', message, { cause });
  }
  const failure =
    `The storage engine in ${directory} cannot be opened: ${cause.message}. ` +
    'Nothing was changed.';
  if (isDamage(cause)) return damaged(failure, cause);
  return new StorageError('FAILED', `${failure} ${remedyFor(cause)}`, { cause });
}

/**
 * Compacts an empty range, which writes all rows in memory durably into table files. The next start
 * then has no write-ahead file to replay. Errors are reported by the next write.
 */
export async function flushRows(database: Database): Promise<void> {
  await database.compactRange(LAST_KEY, LAST_KEY);
}

/** Returns the number and the size of each table in use. */
export function tablesOf(database: Database): [number, number][] {
  const lines = database.getProperty('leveldb.sstables').matchAll(/^ (\d+):(\d+)\[/gm);
  return Array.from(lines, ([, number, bytes]) => [Number(number), Number(bytes)]);
}

/** Returns the number and size of all tables, and the size that a compaction of level 0 merges. */
export function levelsOf(database: Database) {
  // Each line has a level, its number of tables, and their size, rounded to MiB.
  const lines = database.getProperty('leveldb.stats').matchAll(/^ +(\d+) +(\d+) +(\d+) /gm);
  let [tables, upperBytes, allBytes] = [0, 0, 0];
  for (const [, level, count, size] of lines) {
    tables += Number(count);
    const bytes = (Number(size) + 0.5) * 2 ** 20;
    allBytes += bytes;
    if (Number(level) <= 1) upperBytes += bytes;
  }
  return { tables, allBytes, upperBytes };
}

/** Returns the most space that a flush and the next compaction take before they free any. */
async function compactionBytes(database: Database): Promise<number> {
  const rowBytes = await bytesIn(database.location, '.log');
  const { allBytes, upperBytes } = levelsOf(database);
  const mergedBytes = Math.max(upperBytes, Math.min(allBytes, MERGED_BYTES));
  return mergedBytes + Math.min(rowBytes, NEW_TABLE_BYTES);
}

/**
 * Returns the most space that LevelDB takes beyond its present files, if it gets `comingBytes` of
 * rows and no more. It begins compactions by itself, and accepts no write after one has failed.
 * `writtenBytes`: at least the size of the rows that it got since it was opened.
 *
 * Two compactions count, because the tables that one has replaced may stay until the next has
 * finished: see `removeReplacedTables`. Only one of the two can be a large one of level 0, because
 * that leaves level 1 too large, which is then compacted first.
 */
export function growthBytes(database: Database, comingBytes: number, writtenBytes: number): number {
  const { allBytes, upperBytes } = levelsOf(database);
  // Has the rows that are only in write-ahead files.
  const memoryBytes = Number(database.getProperty('leveldb.approximate-memory-usage'));
  const newBytes = comingBytes + Math.min(memoryBytes, writtenBytes);
  const mostBytes = Math.max(upperBytes + newBytes, MERGED_BYTES) + MERGED_BYTES + NEW_TABLE_BYTES;
  // No row has more than two additional copies at a time.
  return comingBytes + Math.min(mostBytes, 2 * (allBytes + newBytes));
}

/**
 * Deletes the tables that a compaction has replaced. If a scan was reading when it finished,
 * LevelDB keeps them until the next flush or compaction has finished, and a compaction may need
 * their space.
 */
export async function removeReplacedTables(database: Database): Promise<void> {
  const { location } = database;
  const names = await readdir(location);
  const used = new Set(tablesOf(database).map(([number]) => number));
  const newest = used.values().reduce((most, number) => Math.max(most, number), 0);
  const numbers = names
    .filter((name) => name.endsWith('.ldb'))
    .map((name) => Number.parseInt(name, 10));
  // A running compaction writes tables with higher numbers.
  if (!numbers.some((number) => !used.has(number) && number < newest)) return;
  // The flush adds a new table, which must not begin a compaction.
  if (database.countNewTables() + 1 >= COMPACTED_NEW_TABLES) return;
  const neededBytes = 2 * (await bytesIn(location, '.log'));
  if ((await freeBytesAt(location)) > neededBytes) await flushRows(database);
}

/**
 * Rewrites one range of records after the other until `isDone`, which frees the space of
 * deleted and replaced rows. Returns false if the engine had too little free space to do so.
 * `isThorough`: also rewrites the tables without newer rows above them. These have garbage if a
 * snapshot was open when they were written.
 */
export async function compactRows(
  database: Database,
  isDone: () => boolean,
  isThorough: boolean,
): Promise<boolean> {
  const hasSpace = async (): Promise<boolean> => {
    await removeReplacedTables(database);
    const tables = database.countNewTables() + 2;
    const mostBytes = await compactionBytes(database);
    // Level 1 of a large engine exceeds the two further tables.
    const firstBytes = levelsOf(database).upperBytes + NEW_TABLE_BYTES;
    const neededBytes = Math.min(mostBytes, Math.max(firstBytes, tables * NEW_TABLE_BYTES));
    return (await freeBytesAt(database.location)) >= neededBytes;
  };
  if (!(await hasSpace())) return false;
  await flushRows(database);
  // The engine rewrites a table of its lowest level only to merge another one into it.
  const starts = tableStarts(database);
  const unused = [FIRST_KEY, ...(isThorough ? starts.map(unusedKeyAfter) : []), LAST_KEY];
  const deletes = unused.map((key) => ({ type: 'del', key }) as const);
  // These keys name no rows, so the batch needs no number.
  await database.batch(deletes, { sync: true });
  const ends = starts.filter((_, at) => (at + 1) % TABLES_AT_ONCE === 0);
  let start: Buffer = FIRST_KEY;
  for (const end of [...ends, LAST_KEY]) {
    // A step takes precedence over LevelDB's own compactions, and adds level 0 to level 1. Beside
    // writes, steps without a pause would let level 1 grow until all writes wait for it.
    while (!isDone() && database.getProperty('leveldb.is-compacting') === '1') await sleep(IDLE_MS);
    if (isDone()) return true;
    if (!(await hasSpace())) return false;
    await database.compactRange(start, end);
    start = end;
  }
  return true;
}

/** Returns the size of the engine's tables and write-ahead files. */
export async function tableBytesOf(database: Database): Promise<number> {
  const tables = await database.approximateSize(FIRST_KEY, Buffer.concat([LAST_KEY, LAST_KEY]));
  return tables + (await bytesIn(database.location, '.log'));
}

/**
 * Returns about the first key of each table of records, in order. An iterator cannot divide the
 * rows, because it skips the deleted ones.
 */
function tableStarts(database: Pick<Database, 'getProperty'>): Buffer[] {
  const tables = database.getProperty('leveldb.sstables').matchAll(/^ \d+:\d+\['(.*?)' @ /gm);
  const keys = Array.from(tables, ([, text = '']) => {
    const key = text.replaceAll(/\\x([0-9a-f]{2})/g, (_, hex: string) =>
      String.fromCharCode(Number.parseInt(hex, 16)),
    );
    return Buffer.from(key, 'latin1');
  });
  return keys
    .filter((key) => key.compare(ALL_RECORDS.gte) > 0 && key.compare(ALL_RECORDS.lt) < 0)
    .toSorted((left, right) => left.compare(right));
}

async function loadCounts(database: Database): Promise<StoredCounts> {
  const counts = new Map<BucketId, BucketCounts>();
  for (const [key, row] of await database.iterator(ALL_COUNTS).all()) {
    const { bucket, namespace, edition, records, bytes } = decodeCounts(key, row);
    if (namespace === null) counts.set(bucket, new BucketCounts(edition));
    const sum = counts.get(bucket);
    if (sum?.edition !== edition) continue;
    Object.assign(namespace === null ? sum.total : sum.of(namespace), { records, bytes });
  }
  // A bucket without its counts would seem to be empty.
  for (const key of await database.keys(ALL_WITNESSES).all()) {
    if (!counts.has(key.readUInt16BE(1))) decodeCounts(key, Buffer.alloc(0));
  }
  return counts;
}
