import { Buffer } from 'node:buffer';

import type { BucketId, Key } from '../../core/common/ids.js';
import type { StoredRecord } from '../../core/common/operation.js';
import {
  DamagedBucket,
  damageMark,
  isDamageMark,
  type PageRequest,
  type ScanPage,
} from '../../core/protocol/outbox.js';
import type { ValueFiles } from './value-files.js';
import type { NewerRecords } from './layer.js';
import type { Database } from './open.js';
import { bucketOf, damagedKey, editionOf, keyOf, linkIn, rowRange } from './rows.js';
import type { KeyedRow } from './packed-rows.js';
import { RowPages } from './row-pages.js';
import type { RowIterator, SharedReads } from './shared-reads.js';
import { sized } from '../test-sizes.js';

/** The records of some buckets at one instant: rows of the engine, and newer writes. */
export interface Source {
  /** The edition of each bucket whose rows are read. */
  readonly editions: ReadonlyMap<BucketId, number>;
  readonly newer: NewerRecords;
  /** Absent: the rows are read as they are when the merge is created. */
  readonly snapshot?: ReturnType<Database['snapshot']>;
  /** True for a forward merge of a snapshot that may take many seconds: see `inSteps`. */
  readonly isLong?: boolean;
  /** Set if other merges may pass the same rows now. Not with a snapshot. */
  readonly shared?: SharedReads;
  /** Called when the rows are no longer read. */
  readonly release: () => unknown;
}

export type RowDecoder = Pick<ValueFiles, 'decode' | 'fetch' | 'reads'>;

const ROWS_AT_ONCE = sized('scanRows', 512);
/** A bulk page begins with a short read, because this many large values may fill it. */
const FIRST_BULK_RECORDS = 64;
/** An iterator stops reading ahead when it has this many bytes. */
const BYTES_AT_ONCE = sized('scanPage', 128 * 1024);
/** A smaller part of the rows of a read is copied, so that it does not keep all in memory. */
const SPARSE = 1 / 5;
/** Large values that a merge reads from a slow disk at a time. */
const FETCHED = { values: 32, bytes: 256 * 1024 } as const;

/** Merges the rows of a source with its newer writes. It skips the rows of other buckets. */
export class Merge {
  /** The bucket of the record that `next` returned last. */
  bucket: BucketId = 0;
  /** Null if no bucket has rows. */
  private readonly iterator: RowIterator | null;
  private isRead: boolean;
  private rows: readonly KeyedRow[] = [];
  private nextRow = 0;
  private nextWrite = 0;
  /** Large values by the index of their rows; undefined if the fetch has failed. */
  private readonly fetched = new Map<number, Buffer | undefined>();
  /** True if `next` has stopped before a large value, because the disk is slow. */
  lacksValue = false;
  /** Number of rows that were read, and of those that belong to the source; both plus 1. */
  seen = 1;
  private own = 1;
  /** Key of the last row that was read. Other editions may have further rows with it. */
  private reached: Key = '';
  /** An earlier key, up to which `next` has returned all records when `read` is due. */
  private passed: Key = '';
  private readonly isReverse: boolean;
  private readonly isHead: boolean;

  constructor(
    database: Database,
    private readonly values: RowDecoder,
    private readonly source: Source,
    request: Pick<PageRequest, 'start' | 'end' | 'isReverse' | 'isHead'>,
  ) {
    const { editions, snapshot, shared } = source;
    const [bucket] = editions.keys();
    this.isReverse = request.isReverse ?? false;
    this.isHead = request.isHead ?? false;
    const options = { reverse: this.isReverse, highWaterMarkBytes: BYTES_AT_ONCE, snapshot };
    const open = (after?: Buffer): RowIterator => {
      const { gte, lt } = rowRange(bucket!, request);
      if (shared !== undefined) return shared.open({ gte, lt, ...options });
      return new RowPages(database, { ...(after ? { gt: after } : { gte }), lt, ...options });
    };
    this.iterator = bucket === undefined ? null : source.isLong === true ? inSteps(open) : open();
    this.isRead = this.iterator === null;
  }

  /** True if the merge has stopped early, because the source lacks later writes. */
  get isCut(): boolean {
    const { writes, isCut } = this.source.newer;
    return isCut && this.nextWrite === writes.length;
  }

  /** Key of the last write that the source has. */
  get lastWritten(): Key {
    return this.source.newer.writes.at(-1)?.key ?? '';
  }

  /** Returns the end of a page with these records when `read` is due; null if it has no end yet. */
  endAfter(records: readonly StoredRecord[]): Pick<ScanPage, 'passed'> | null {
    const { passed } = this;
    const last = records.at(-1)?.key;
    if (passed !== '' && (last === undefined || this.isBefore(last, passed))) return { passed };
    return last === undefined ? null : {};
  }

  private hasReached(key: Key): boolean {
    return this.reached !== '' && this.isBefore(key, this.reached);
  }

  private isBefore(key: Key, other: Key): boolean {
    return this.isReverse ? key > other : key < other;
  }

  /** Returns the next record, which may be a `damageMark`; null if `read` is due. */
  next(): StoredRecord | null {
    while (!this.isCut) {
      const row = this.rows[this.nextRow];
      const write = this.source.newer.writes[this.nextWrite];
      if (row === undefined && !this.isRead && !(write && this.hasReached(write.key))) break;
      if (row !== undefined) {
        const key = write === undefined ? '' : keyOf(row[0]);
        const isReplaced = key === write?.key;
        if (!isReplaced && (write === undefined || key < write.key !== this.isReverse)) {
          this.lacksValue = this.isCold(row);
          if (this.lacksValue) break;
          const entry = this.fetched.get(this.nextRow);
          this.nextRow += 1;
          this.bucket = bucketOf(row[0]);
          return decoded(this.values, row[0], row[1], this.isHead, entry);
        }
        if (isReplaced) this.nextRow += 1;
      }
      if (write === undefined) break;
      this.nextWrite += 1;
      this.bucket = write.bucket;
      if (write.record !== null) return write.record;
    }
    return null;
  }

  private isCold([rowKey, row]: KeyedRow): boolean {
    if (this.isHead || this.values.reads.mayBlock || this.fetched.has(this.nextRow)) return false;
    return linkIn(rowKey, row) !== null;
  }

  private async fetchValues(records: number): Promise<true> {
    const { rows, values, fetched } = this;
    const end = Math.min(rows.length, this.nextRow + Math.max(1, records));
    const reads: Promise<unknown>[] = [];
    for (let at = this.nextRow, bytes = 0; at < end && bytes < FETCHED.bytes; at += 1) {
      const link = linkIn(...rows[at]!);
      if (link === null) continue;
      bytes += link.valueBytes;
      fetched.set(at, undefined);
      const read = values.reads.inPool(async () => fetched.set(at, await values.fetch(link)));
      if (reads.push(read) === FETCHED.values) break;
    }
    await Promise.allSettled(reads);
    this.lacksValue = false;
    return true;
  }

  /** Reads the rows for about `records` records. Resolves to false if the merge has finished. */
  async read(records: number): Promise<boolean> {
    this.fetched.clear();
    if (this.lacksValue) return this.fetchValues(records);
    if (this.isRead || this.isCut) return false;
    const count = Math.min(ROWS_AT_ONCE, Math.ceil((records * this.seen) / this.own));
    const rows = await this.values.reads.inPool(() => this.iterator!.nextv(count));
    const { editions } = this.source;
    this.rows = rows.filter(([key]) => editions.get(bucketOf(key)) === editionOf(key));
    if (this.rows.length < rows.length * SPARSE) {
      this.rows = this.rows.map(([key, row]) => [key, Buffer.from(row)]);
    }
    this.nextRow = 0;
    this.isRead = rows.length === 0;
    for (const [rowKey] of rows.slice(-2)) {
      const key = keyOf(rowKey);
      if (key !== this.reached) [this.passed, this.reached] = [this.reached, key];
    }
    this.seen += rows.length;
    this.own += this.rows.length;
    return true;
  }

  /** Like `read`, for a bulk page. */
  readBulk(records: number): Promise<boolean> {
    return this.read(Math.min(records, FIRST_BULK_RECORDS * this.own));
  }

  async close(): Promise<void> {
    await this.iterator?.close();
    await this.source.release();
  }
}

/**
 * Opens an iterator for each step, because an open one keeps all tables that compactions replace.
 * They would fill the disk, and LevelDB blocks every read while it deletes them, for seconds.
 */
function inSteps(open: (after?: Buffer) => RowIterator): RowIterator {
  let after: Buffer | undefined;
  return {
    async nextv(size) {
      const iterator = open(after);
      const rows = await iterator.nextv(size).finally(() => iterator.close());
      after = rows.at(-1)?.[0] ?? after;
      return rows;
    },
    close: () => Promise.resolve(),
  };
}

/** Returns the record of a row, or a `damageMark`. */
export function decoded(
  values: RowDecoder,
  rowKey: Buffer,
  row: Buffer,
  isHead: boolean,
  fetched?: Buffer,
): StoredRecord {
  try {
    return values.decode(rowKey, row, isHead, fetched);
  } catch (error) {
    if (error instanceof DamagedBucket) return damageMark(keyOf(rowKey));
    throw error;
  }
}

/**
 * Reads a page, and closes the merge. A page of a merge that was cut may be empty with `more`.
 * `turn` is awaited before the rows of each read are decoded.
 */
export async function pageOf(
  merge: Merge,
  limits: Pick<PageRequest, 'records' | 'bytes' | 'rows' | 'isBulk' | 'passesDamage'>,
  turn?: () => Promise<void>,
): Promise<ScanPage> {
  const damage: DamagedBucket[] = [];
  const page = await fill(merge, limits, damage, turn);
  if (damage.length === 0) return page;
  // The next page begins after the last key, and the damage of a record may be in its key.
  const end = page.more ? page.records.findLastIndex((one) => !isDamageMark(one)) + 1 : 0;
  const trailing = end === 0 ? 0 : page.records.length - end;
  if (trailing === 0) return { ...page, damage };
  const rest = { records: page.records.slice(0, end), more: true };
  return trailing < damage.length ? { ...rest, damage: damage.slice(0, -trailing) } : rest;
}

async function fill(
  merge: Merge,
  limits: Parameters<typeof pageOf>[1],
  damage: DamagedBucket[],
  turn?: () => Promise<void>,
): Promise<ScanPage> {
  const records: StoredRecord[] = [];
  let bytes = 0;
  const read = (count: number): Promise<boolean> =>
    limits.isBulk === true ? merge.readBulk(count) : merge.read(count);
  try {
    do {
      if (turn !== undefined) await turn();
      for (let record = merge.next(); record !== null; record = merge.next()) {
        if (records.length > 0 && (records.length >= limits.records || bytes >= limits.bytes)) {
          return { records, more: true };
        }
        if (isDamageMark(record)) {
          const error = damagedKey(merge.bucket, record.key);
          if (limits.passesDamage === true) damage.push(error);
          // The reader may not need the rest.
          else if (records.length > 0) return { records, more: true };
          else throw error;
        }
        records.push(record);
        bytes += record.key.length + record.value.length;
      }
      const isLong = merge.seen > (limits.rows ?? Infinity) && !merge.isCut && !merge.lacksValue;
      const end = isLong ? merge.endAfter(records) : null;
      if (end !== null) return { records, more: true, ...end };
      // One more record tells if there are more.
    } while (await read(Math.max(1, limits.records + 1 - records.length)));
    const mayEnd = merge.isCut && records.length === 0 && limits.rows !== undefined;
    return { records, more: merge.isCut, ...(mayEnd && { passed: merge.lastWritten }) };
  } finally {
    await merge.close();
  }
}
