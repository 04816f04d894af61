import { Buffer } from 'node:buffer';

import type { BucketId, Key, Version } from '../../core/common/ids.js';
import type { StoredRecord } from '../../core/common/operation.js';
import type { PlaceId } from '../../core/protocol/server-context.js';
import { DamagedBucket, type RecordCounts } from '../../core/protocol/outbox.js';
import { readNumber } from '../codec/bytes.js';
import { checksum } from '../codec/checksum.js';
import { damageOf, StorageError } from '../storage-error.js';

/**
 * Rows of the state engine. Every value starts with a CRC-32 over the row's key and the rest of the
 * value, so that neither changed nor misplaced bytes are ever served (D7).
 */

/** First byte of a row's key. */
const RECORD = 'd';
const META = 'm';
const RECORD_PREFIX = RECORD.charCodeAt(0);

export const VIEW_KEY = Buffer.from('v');
/** Present if the engine belongs to its log, absent if it is new because the old one was lost. */
export const BORN_KEY = Buffer.from('b');
/** Position that the log must reach, as it has there that an emptied bucket was dropped. */
export const LOG_END_KEY = Buffer.from('l');
export const REPLAY_KEY = Buffer.from('p');
/** Present while the engine is open; see `engine/open.ts`. */
export const OPEN_KEY = Buffer.from('o');
/** Sorts after all rows. */
export const LAST_KEY = Buffer.from('z');

/** Number of buckets, limited by the sixteen bits that row keys have for them. */
export const BUCKETS = 65_536;
const RECORD_KEY_HEADER = 3;
const RECORD_VALUE_HEADER = 12;

function bucketKey(prefix: string, bucket: BucketId, extra = ''): Buffer {
  const key = Buffer.allocUnsafe(RECORD_KEY_HEADER + extra.length);
  key[0] = prefix.charCodeAt(0);
  key.writeUInt16BE(bucket, 1);
  if (extra !== '') key.write(extra, RECORD_KEY_HEADER, 'latin1');
  return key;
}

export function recordKey(bucket: BucketId, key: Key): Buffer {
  return bucketKey(RECORD, bucket, key);
}

/** Like `recordKey`, for a key as bytes. */
export function recordKeyOf(bucket: BucketId, key: Buffer): Buffer {
  const rowKey = Buffer.allocUnsafe(RECORD_KEY_HEADER + key.length);
  rowKey[0] = RECORD_PREFIX;
  rowKey[1] = bucket >>> 8;
  rowKey[2] = bucket & 0xff;
  rowKey.set(key, RECORD_KEY_HEADER);
  return rowKey;
}

/**
 * Returns the key of a bucket's counts, which is before all of its records. As every batch has
 * them, a table file with the records of a few buckets then overlaps no file with those of others,
 * and need not be merged with them.
 */
export function countsKey(bucket: BucketId): Buffer {
  return bucketKey(RECORD, bucket);
}

export function isCounts(rowKey: Buffer): boolean {
  return rowKey.length === RECORD_KEY_HEADER;
}

export function metaKey(place: PlaceId): Buffer {
  const key = Buffer.allocUnsafe(5);
  key[0] = META.charCodeAt(0);
  key.writeUInt32BE(place, 1);
  return key;
}

export function placeOf(rowKey: Buffer): PlaceId {
  return rowKey.readUInt32BE(1);
}

/** Returns the range of row keys of a bucket's records. */
export function recordRange(bucket: BucketId): { gt: Buffer; lt: Buffer } {
  const lt = recordKey(bucket, '');
  // Increments the bucket's number. For the last bucket the carry reaches the prefix.
  for (let at = lt.length - 1; at >= 0; at--) {
    lt[at] = ((lt[at] ?? 0) + 1) % 256;
    if (lt[at] !== 0) break;
  }
  return { gt: countsKey(bucket), lt };
}

interface IteratorRange {
  readonly gt: Buffer;
  readonly lt: Buffer;
  readonly reverse: boolean;
  /** Bytes that the iterator reads ahead. */
  readonly highWaterMarkBytes: number;
}

/**
 * Returns the range of a bucket's records after a key, for an iterator. In reverse these are the
 * records before the key, or all of them if it is ''.
 */
export function rangeAfter(bucket: BucketId, after: Key, isReverse = false): IteratorRange {
  const { gt: first, lt: end } = recordRange(bucket);
  const start = recordKey(bucket, after);
  const range = isReverse ? { gt: first, lt: after === '' ? end : start } : { gt: start, lt: end };
  return { ...range, reverse: isReverse, highWaterMarkBytes: 65_536 };
}

/** Ranges of row keys: all rows of one kind. */
export const ALL_METAS = rangeOf(META);
export const ALL_RECORDS = rangeOf(RECORD);

function rangeOf(prefix: string): { gte: Buffer; lt: Buffer } {
  const next = String.fromCharCode(prefix.charCodeAt(0) + 1);
  return { gte: Buffer.from(prefix), lt: Buffer.from(next) };
}

export function bucketOf(rowKey: Buffer): BucketId {
  return rowKey.readUInt16BE(1);
}

export function keyOf(rowKey: Buffer): Key {
  return rowKey.toString('latin1', RECORD_KEY_HEADER);
}

/** Returns the size of a record's key and value from its row; needs no valid checksum. */
export function recordBytes(rowKey: Buffer, rowValue: Buffer): number {
  const { length } = linkIn(rowKey, rowValue) ?? rowValue;
  return rowKey.length - RECORD_KEY_HEADER + length - RECORD_VALUE_HEADER;
}

/** Returns the version of the record; 0 if the row is damaged. */
export function recordVersion(rowKey: Buffer, row: Buffer): Version {
  return isIntact(rowKey, row) ? Math.abs(readNumber(row, 4)) : 0;
}

/** Reused, because V8 starts a major collection after some tens of megabytes of new buffers. */
const encoded = Buffer.allocUnsafeSlow(64 * 1024);

/** Returns a row that is valid until the next call. A chained batch of the engine copies it. */
export function encodeRecord(rowKey: Buffer, value: Uint8Array, version: Version): Buffer {
  const size = RECORD_VALUE_HEADER + value.length;
  const row = size <= encoded.length ? encoded.subarray(0, size) : Buffer.allocUnsafe(size);
  row.writeDoubleBE(version, 4);
  row.set(value, RECORD_VALUE_HEADER);
  return sealed(rowKey, row);
}

/** Place of a row in `BlockFiles`. */
export interface Link {
  readonly file: number;
  readonly offset: number;
  readonly length: number;
}

const LINK_BYTES = 28;

/** Returns the row that stands for one in a file. The sign of its version marks it as a link. */
export function encodeLink(rowKey: Buffer, link: Link, version: Version): Buffer {
  const row = Buffer.allocUnsafe(LINK_BYTES);
  row.writeDoubleBE(-version, 4);
  row.writeDoubleBE(link.file, 12);
  row.writeUInt32BE(link.offset, 20);
  row.writeUInt32BE(link.length, 24);
  return sealed(rowKey, row);
}

/** Returns null if the row of a record is no link, or damaged. */
export function linkIn(rowKey: Buffer, row: Buffer): Link | null {
  if (row.length !== LINK_BYTES || row[4]! < 0x80 || !isIntact(rowKey, row)) return null;
  return { file: readNumber(row, 12), offset: row.readUInt32BE(20), length: row.readUInt32BE(24) };
}

/** Throws DamagedBucket. */
export function decodeRecord(rowKey: Buffer, row: Buffer): StoredRecord {
  if (!isIntact(rowKey, row)) {
    throw new DamagedBucket(bucketOf(rowKey), damageOf(describe(rowKey)), keyOf(rowKey));
  }
  return {
    key: keyOf(rowKey),
    value: row.subarray(RECORD_VALUE_HEADER),
    version: readNumber(row, 4),
  };
}

/** Stored counts of a bucket. `clearing`: its records are being deleted and do not count. */
export interface CountsRow extends RecordCounts {
  readonly clearing: boolean;
}

export function encodeCounts(rowKey: Buffer, counts: CountsRow): Buffer {
  const row = Buffer.allocUnsafe(21);
  row.writeDoubleBE(counts.records, 4);
  row.writeDoubleBE(counts.bytes, 12);
  row[20] = counts.clearing ? 1 : 0;
  return sealed(rowKey, row);
}

/** Throws if this is no intact row of counts. */
export function decodeCounts(rowKey: Buffer, row: Buffer): CountsRow {
  verify(rowKey, isCounts(rowKey) ? row : NO_ROW);
  return { records: readNumber(row, 4), bytes: readNumber(row, 12), clearing: row[20] !== 0 };
}

export function encodeBytes(rowKey: Buffer, bytes: Uint8Array): Buffer {
  const row = Buffer.allocUnsafe(4 + bytes.length);
  row.set(bytes, 4);
  return sealed(rowKey, row);
}

export function decodeBytes(rowKey: Buffer, row: Buffer): Buffer {
  verify(rowKey, row);
  return row.subarray(4);
}

const NO_ROW = Buffer.alloc(0);

function sealed(rowKey: Buffer, row: Buffer): Buffer {
  row.writeUInt32BE(rowChecksum(rowKey, row));
  return row;
}

function isIntact(rowKey: Buffer, row: Buffer): boolean {
  return row.length >= 4 && row.readUInt32BE() === rowChecksum(rowKey, row);
}

/** Throws if a row is damaged that the server cannot start without. */
function verify(rowKey: Buffer, row: Buffer): void {
  if (isIntact(rowKey, row)) return;
  const hint = 'Empty the data directory and start the server again: it copies from its replicas.';
  throw new StorageError('DAMAGED', `${damageOf(describe(rowKey))}. ${hint}`);
}

function rowChecksum(rowKey: Buffer, row: Buffer): number {
  return checksum(row.subarray(4), checksum(rowKey));
}

function describe(rowKey: Buffer): string {
  if (rowKey[0] !== RECORD_PREFIX || isCounts(rowKey))
    return `The stored row ${rowKey.toString('hex')}`;
  return `The stored row of key ${JSON.stringify(keyOf(rowKey))} in bucket ${bucketOf(rowKey)}`;
}

interface Put {
  readonly type: 'put';
  readonly key: Buffer;
  readonly value: Buffer;
}

export function countsRow(bucket: BucketId, counts: RecordCounts, clearing: boolean): Put {
  const key = countsKey(bucket);
  return { type: 'put', key, value: encodeCounts(key, { ...counts, clearing }) };
}
