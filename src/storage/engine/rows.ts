import { Buffer } from 'node:buffer';
import { crc32 } from 'node:zlib';

import type { BucketId, Key, Version } from '../../core/common/ids.js';
import type { StoredRecord } from '../../core/common/operation.js';
import type { KeyRange } from '../../core/common/ordered.js';
import { isCausalStore } from '../../core/protocol/causal-record.js';
import type { PlaceId } from '../../core/protocol/server-context.js';
import { DamagedBucket, type RecordCounts } from '../../core/protocol/outbox.js';
import { BufferView, readNumber } from '../codec/bytes.js';
import type { BucketCounts } from './bucket-counts.js';
import { damaged, damageOf } from '../storage-error.js';

/**
 * Rows of the state engine. Every value starts with a CRC-32 over the row's key and the rest of the
 * value, so that neither changed nor misplaced bytes are ever served (D7).
 *
 * The records of all buckets are in one key order (docs/decisions/0027). The key of a record's row
 * is its section (1 byte), the escaped key, a zero, the bucket (2) and its edition (3). Escaping
 * turns the bytes 0 and 1 into 1 1 and 1 2, so the zero sorts a key before all keys that it begins.
 *
 * Servers send each other the rows of small records, so a change of those needs a protocol version.
 */

/** First byte of a row's key. */
const COUNTS = 'c';
const WITNESS = 'k';
const FILE = 'f';
const META = 'm';
const VOID = 'x';
const BATCH = 's';
/** The sections of strong and of causal records, which are never read together. */
const STRONG = 0x64;
const CAUSAL = 0x65;

export const VIEW_KEY = Buffer.from('v');
/** Present while a release waits for reads: see `CopyCheck`. */
export const UNREAD_KEY = Buffer.from('u');
/** Present if the engine belongs to its log, absent if it is new because the old one was lost. */
export const BORN_KEY = Buffer.from('b');
/** Present while the space of many deleted records has yet to be freed: see `Reclaimer`. */
export const SHRUNK_KEY = Buffer.from('g');
/** Position that the log must reach, as it has there that an emptied bucket was dropped. */
export const LOG_END_KEY = Buffer.from('l');
/** The highest number that a link to a value file has had. */
export const LAST_FILE_KEY = Buffer.from('n');
export const REPLAY_KEY = Buffer.from('p');
/** Written by the first batch; see `ChainedLevel`. */
export const CHAIN_KEY = Buffer.from('r');
/** Sorts before all rows. */
export const FIRST_KEY = Buffer.from('a');
/** Sorts after all rows. */
export const LAST_KEY = Buffer.from('z');

/** Number of buckets, limited by the sixteen bits that row keys have for them. */
export const BUCKETS = 65_536;
/** Editions of a bucket, which has the next one whenever its rows become void. */
export const EDITIONS = 2 ** 24;
/** Bytes of a row key after the key of the record. */
const TAIL_BYTES = 6;
const ESCAPE = 1;
/** Bytes of a record's row before its value: the checksum and the version. */
export const RECORD_VALUE_HEADER = 12;

export function recordKey(bucket: BucketId, edition: number, key: Key): Buffer {
  return recordKeyOf(bucket, edition, Buffer.from(key, 'latin1'));
}

/** Like `recordKey`, for a key as bytes. */
export function recordKeyOf(bucket: BucketId, edition: number, key: Uint8Array): Buffer {
  const { length } = key;
  let escapes = 0;
  for (let at = 0; at < length; at += 1) if (key[at]! <= ESCAPE) escapes += 1;
  const rowKey = Buffer.allocUnsafe(1 + length + escapes + TAIL_BYTES);
  rowKey[0] = sectionOf(bucket);
  let to = 1;
  for (let at = 0; at < length; at += 1) {
    const byte = key[at]!;
    if (byte <= ESCAPE) rowKey[to++] = ESCAPE;
    rowKey[to++] = byte <= ESCAPE ? byte + 1 : byte;
  }
  rowKey[to] = 0;
  rowKey[to + 1] = bucket >>> 8;
  rowKey[to + 2] = bucket;
  rowKey[to + 3] = edition >>> 16;
  rowKey[to + 4] = edition >>> 8;
  rowKey[to + 5] = edition;
  return rowKey;
}

/** Returns a key right after the rows of a record's key. It has no zero, so it names no row. */
export function unusedKeyAfter(rowKey: Buffer): Buffer {
  const end = rowKey.indexOf(0);
  return Buffer.concat([end < 0 ? rowKey : rowKey.subarray(0, end), Buffer.of(ESCAPE)]);
}

function sectionOf(bucket: BucketId): number {
  return isCausalStore(bucket) ? CAUSAL : STRONG;
}

/** Returns the key of the counts of a bucket, or of a namespace in it, which sort after those. */
export function countsKey(bucket: BucketId, namespace?: number): Buffer {
  const part = namespace === undefined ? [] : [namespace >>> 8, namespace];
  return Buffer.from([COUNTS.charCodeAt(0), bucket >>> 8, bucket, ...part]);
}

/** Returns the key of a row that is written with the first counts, and shows if they vanish. */
export function witnessKey(bucket: BucketId): Buffer {
  return Buffer.from([WITNESS.charCodeAt(0), bucket >>> 8, bucket]);
}

/** Returns the key of a row that exists until the rows of that edition are deleted. */
export function voidKey(bucket: BucketId, edition: number): Buffer {
  const tail = recordKey(bucket, edition, '').subarray(1);
  return Buffer.concat([Buffer.from(VOID), tail]);
}

/** Returns the key of the row that has the use of a value file. */
export function fileKey(file: number): Buffer {
  const key = Buffer.alloc(7, FILE);
  key.writeUIntBE(file, 1, 6);
  return key;
}

export function fileOf(rowKey: Buffer): number {
  return rowKey.readUIntBE(1, 6);
}

/** Returns the key of the row that exists while this batch is the last one. */
export function batchKey(batch: number): Buffer {
  const key = Buffer.alloc(7, BATCH);
  key.writeUIntBE(batch, 1, 6);
  return key;
}

export function batchOf(rowKey: Buffer): number {
  return rowKey.readUIntBE(1, 6);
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

export interface RowRange {
  readonly gte: Buffer;
  readonly lt: Buffer;
}

/** Returns the rows with these keys, of `bucket` and of all other buckets in its section. */
export function rowRange(bucket: BucketId, { start, end }: KeyRange): RowRange {
  const before = (key: Key): Buffer => recordKey(bucket, 0, key).subarray(0, -TAIL_BYTES);
  return { gte: before(start), lt: end === '' ? Buffer.of(sectionOf(bucket) + 1) : before(end) };
}

/** Ranges of row keys: all rows of one kind. */
export const ALL_COUNTS = rangeOf(COUNTS);
export const ALL_WITNESSES = rangeOf(WITNESS);
export const ALL_FILES = rangeOf(FILE);
export const ALL_METAS = rangeOf(META);
export const ALL_BATCHES = rangeOf(BATCH);
export const ALL_VOID = rangeOf(VOID);
export const ALL_RECORDS: RowRange = { gte: Buffer.of(STRONG), lt: Buffer.of(CAUSAL + 1) };

function rangeOf(prefix: string): RowRange {
  const next = String.fromCharCode(prefix.charCodeAt(0) + 1);
  return { gte: Buffer.from(prefix), lt: Buffer.from(next) };
}

/** Returns the bucket of a record's row, or of a `voidKey`. The key ends at `end`. */
export function bucketOf(rowKey: Buffer, end = rowKey.length): BucketId {
  return (rowKey[end - 5]! << 8) | rowKey[end - 4]!;
}

export function editionOf(rowKey: Buffer, end = rowKey.length): number {
  return (rowKey[end - 3]! << 16) | (rowKey[end - 2]! << 8) | rowKey[end - 1]!;
}

/** Moves an intact row to another edition of its bucket, in place. */
export function setEdition(rowKey: Buffer, row: Buffer, edition: number): void {
  rowKey.writeUIntBE(edition, rowKey.length - 3, 3);
  sealed(rowKey, row);
}

/** True if any bytes are the intact row of a strong record, as `encodeRecord` makes it. */
export function isRecordRow(rowKey: Buffer, row: Buffer): boolean {
  const end = rowKey.length - TAIL_BYTES;
  if (end < 1 || end > unescaped.length || rowKey[end] !== 0) return false;
  if (rowKey[0] !== STRONG || isCausalStore(bucketOf(rowKey))) return false;
  for (let at = 1; at < end; at += 1) {
    if (rowKey[at]! > ESCAPE) continue;
    if (rowKey[at] !== ESCAPE || (rowKey[++at] !== 1 && rowKey[at] !== 2)) return false;
  }
  if (row.length < RECORD_VALUE_HEADER || mayBeLink(row)) return false;
  return Number.isSafeInteger(readNumber(row, 4)) && isIntact(rowKey, row);
}

/** Reused by `keyOf`. */
const unescaped = Buffer.allocUnsafeSlow(64 * 1024);

export function keyOf(rowKey: Buffer): Key {
  const end = rowKey.length - TAIL_BYTES;
  let length = 0;
  for (let at = 1; at < end; at += 1) {
    const byte = rowKey[at]!;
    unescaped[length++] = byte === ESCAPE ? rowKey[++at]! - 1 : byte;
  }
  return unescaped.toString('latin1', 0, length);
}

/** Returns the size of a record's key and value from its row; needs no valid checksum. */
export function recordBytes(rowKey: Buffer, rowValue: Buffer): number {
  const link = linkIn(rowKey, rowValue);
  return keyOf(rowKey).length + (link?.valueBytes ?? rowValue.length - RECORD_VALUE_HEADER);
}

/** Returns the version of the record; 0 if the row is damaged. */
export function recordVersion(rowKey: Buffer, row: Buffer): Version {
  return isIntact(rowKey, row) ? Math.abs(readNumber(row, 4)) : 0;
}

const ENCODED_BYTES = 64 * 1024;
/** Reused, because V8 starts a major collection after some tens of megabytes of new buffers. */
const encoded = new ArrayBuffer(ENCODED_BYTES);

/** Returns a row that is valid until the next call. A chained batch of the engine copies it. */
export function encodeRecord(rowKey: Buffer, value: Uint8Array, version: Version): Buffer {
  const size = RECORD_VALUE_HEADER + value.length;
  const row = size <= ENCODED_BYTES ? new BufferView(encoded, 0, size) : Buffer.allocUnsafe(size);
  row.writeDoubleBE(version, 4);
  row.set(value, RECORD_VALUE_HEADER);
  return sealed(rowKey, row);
}

/**
 * Returns the checksum that a record's row was written with, as it would be in edition 0. A CRC is
 * linear, so the effect of the edition on it does not depend on the content, which may be damaged.
 */
export function writtenChecksum(rowKey: Buffer, row: Buffer): number {
  if (row.length < 4) return 0;
  const neutral = Buffer.from(rowKey).fill(0, rowKey.length - 3);
  return (row.readUInt32BE() ^ rowChecksum(rowKey, row) ^ rowChecksum(neutral, row)) >>> 0;
}

/** What the engine has of a record whose value is in `ValueFiles`. */
export interface Link {
  readonly version: Version;
  readonly file: number;
  /** Place, size and checksum of the entry in that file. */
  readonly offset: number;
  readonly length: number;
  readonly checksum: number;
  /** Size of the value before compression. */
  readonly valueBytes: number;
  /** See `headOfValue`. */
  readonly head: Buffer;
}

const LINK_BYTES = 34;

/** Returns the size that a link has instead of the value. */
export function linkRowBytes({ head }: Link): number {
  return LINK_BYTES - RECORD_VALUE_HEADER + head.length;
}

/** Returns the row of a link. The sign of its version marks it as one. */
export function encodeLink(rowKey: Buffer, link: Link): Buffer {
  const row = Buffer.allocUnsafe(LINK_BYTES + link.head.length);
  row.writeDoubleBE(-link.version, 4);
  row.writeUIntBE(link.file, 12, 6);
  row.writeUInt32BE(link.offset, 18);
  row.writeUInt32BE(link.length, 22);
  row.writeUInt32BE(link.checksum, 26);
  row.writeUInt32BE(link.valueBytes, 30);
  row.set(link.head, LINK_BYTES);
  return sealed(rowKey, row);
}

/** True if the row of a record, which begins at `start`, has the mark of a link. */
export function mayBeLink(row: Buffer, start = 0): boolean {
  return row[start + 4]! >= 0x80;
}

/** Returns null if the row of a record is no link, or damaged. */
export function linkIn(rowKey: Buffer, row: Buffer): Link | null {
  if (row.length < LINK_BYTES || !mayBeLink(row) || !isIntact(rowKey, row)) return null;
  return {
    version: Math.abs(readNumber(row, 4)),
    file: row.readUIntBE(12, 6),
    offset: row.readUInt32BE(18),
    length: row.readUInt32BE(22),
    checksum: row.readUInt32BE(26),
    valueBytes: row.readUInt32BE(30),
    head: row.subarray(LINK_BYTES),
  };
}

export function damagedRecord(rowKey: Buffer): DamagedBucket {
  return new DamagedBucket(bucketOf(rowKey), damageOf(describe(rowKey)), keyOf(rowKey));
}

export function damagedKey(bucket: BucketId, key: Key): DamagedBucket {
  return damagedRecord(recordKey(bucket, 0, key));
}

/** Throws DamagedBucket. */
export function decodeRecord(rowKey: Buffer, row: Buffer): StoredRecord {
  if (!isIntact(rowKey, row)) throw damagedRecord(rowKey);
  return decodeIntact(rowKey, row);
}

export function decodeIntact(rowKey: Buffer, row: Buffer): StoredRecord {
  return {
    key: keyOf(rowKey),
    value: after(row, RECORD_VALUE_HEADER),
    version: readNumber(row, 4),
  };
}

/** Like `subarray`, but faster. */
function after({ buffer, byteOffset, length }: Buffer, start: number): Buffer {
  const skipped = Math.min(start, length);
  return new BufferView(buffer, byteOffset + skipped, length - skipped);
}

/** Stored counts of an edition of a bucket. */
export interface CountsRow extends RecordCounts {
  readonly bucket: BucketId;
  /** Null: the counts are of all namespaces. */
  readonly namespace: number | null;
  readonly edition: number;
}

/** Throws if this is no intact row of counts. */
export function decodeCounts(rowKey: Buffer, row: Buffer): CountsRow {
  verify(rowKey, row);
  const [records, bytes] = [readNumber(row, 4), readNumber(row, 12)];
  const namespace = rowKey.length > 3 ? rowKey.readUInt16BE(3) : null;
  return {
    bucket: rowKey.readUInt16BE(1),
    namespace,
    records,
    bytes,
    edition: row.readUInt32BE(20),
  };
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

export function encodeNumbers(rowKey: Buffer, numbers: readonly number[]): Buffer {
  const row = Buffer.allocUnsafe(4 + 8 * numbers.length);
  for (const [at, number] of numbers.entries()) row.writeDoubleBE(number, 4 + 8 * at);
  return sealed(rowKey, row);
}

export function decodeNumbers(rowKey: Buffer, row: Buffer): number[] {
  const bytes = decodeBytes(rowKey, row);
  return Array.from({ length: bytes.length / 8 }, (_, at) => readNumber(bytes, 8 * at));
}

function sealed(rowKey: Buffer, row: Buffer): Buffer {
  row.writeUInt32BE(rowChecksum(rowKey, row));
  return row;
}

export function isIntact(rowKey: Buffer, row: Buffer): boolean {
  return row.length >= 4 && row.readUInt32BE() === rowChecksum(rowKey, row);
}

/** Throws if a row is damaged that the server cannot start without. */
function verify(rowKey: Buffer, row: Buffer): void {
  if (isIntact(rowKey, row)) return;
  throw damaged(`${damageOf(describe(rowKey))}.`);
}

function rowChecksum(rowKey: Buffer, row: Buffer): number {
  return crc32(after(row, 4), crc32(rowKey));
}

function describe(rowKey: Buffer): string {
  if (rowKey[0] !== STRONG && rowKey[0] !== CAUSAL)
    return `The stored row ${rowKey.toString('hex')}`;
  return `The stored row of key ${JSON.stringify(keyOf(rowKey))} in bucket ${bucketOf(rowKey)}`;
}

interface Put {
  readonly key: Buffer;
  readonly value: Buffer;
}

/** Returns the row with the counts of a bucket, or of one namespace in it. */
export function countsRow(bucket: BucketId, counts: BucketCounts, namespace?: number): Put {
  const { records, bytes } = namespace === undefined ? counts.total : counts.of(namespace);
  const key = countsKey(bucket, namespace);
  const row = Buffer.allocUnsafe(24);
  row.writeDoubleBE(records, 4);
  row.writeDoubleBE(bytes, 12);
  row.writeUInt32BE(counts.edition, 20);
  return { key, value: sealed(key, row) };
}
