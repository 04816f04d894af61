import { MOST_BUCKETS } from '../common/limits.js';
import type { BucketId, Epoch, Key, Ordinal } from '../common/ids.js';
import type { StoredRecord } from '../common/operation.js';
import { type Vector } from '../common/version-vector.js';

/**
 * The last valid clock, in the year 2109. A later one comes from damage or malice and counts as 0,
 * so that any later write replaces such a record.
 */
const LAST_CLOCK = 2 ** 52;

/** Identity and order of one causal write. */
export interface Stamp {
  /**
   * Lamport clock (1978): greater than the clocks of all writes that the session had seen. It
   * follows the wall clock where that is ahead (a hybrid logical clock: Kulkarni et al. 2014), in
   * 1/1024 ms. The client chooses it once, so that every copy of the write has the same (D4).
   */
  readonly clock: number;
  /** Distinguishes writes with equal clocks: a hash of the client and the number of its write. */
  readonly origin: number;
  /** The server that took this copy. */
  readonly writer: Ordinal;
  /** Number among the causal writes of that server. It rises, with a gap at each start. */
  readonly number: number;
}

/** What a key of a causal namespace holds: the write with the highest stamp. */
export interface CausalRecord extends Stamp {
  readonly key: Key;
  /** Null: it was deleted. */
  readonly value: Uint8Array | null;
  /** What its session had seen. A session that sees this write must see that, too. */
  readonly past: Vector;
  /** Newest epoch that its session had seen, or its writer had: see `Context`. */
  readonly epoch: Epoch;
  /** Time of the wall clock from which on it counts as deleted, in 1/1024 ms; 0: never. */
  readonly expires: number;
  /** `Context.ended` of its session. */
  readonly ended: number;
  /** Set if the record stands for a damaged one: see `lostRecord`. */
  readonly loss?: Loss;
}

/** What is known about a damaged record. */
export interface Loss {
  /** Its clock was not later than this one. */
  readonly clock: number;
  /** See `StateStore.fingerprint`. */
  readonly fingerprint: number;
}

type LiveRecord = CausalRecord & { readonly value: Uint8Array };

/** True when the record has a value that can be read at `time`. */
export function isLive(record: CausalRecord | null, time: number): record is LiveRecord {
  if (record === null || record.value === null || isLost(record)) return false;
  return record.expires === 0 || time < record.expires;
}

/** True when both are copies of one write, taken by the same server or by two. */
export function isSameWrite(left: Order, right: Order): boolean {
  return left.clock === right.clock && left.origin === right.origin;
}

/** Last writer wins: by clock, then by origin. False for two copies of one write. */
export function isLater(left: Order, right: Order): boolean {
  if (left.clock !== right.clock) return left.clock > right.clock;
  return left.origin > right.origin;
}

type Order = Pick<Stamp, 'clock' | 'origin'>;

/**
 * True when `left` replaces `right`. Of two copies of one write, every replica keeps the one that
 * expires first, because a session may have seen that it had expired. The tombstone of an expired
 * value replaces that value.
 */
export function replaces(left: CausalRecord, right: CausalRecord): boolean {
  if (!isSameWrite(left, right)) return isLater(left, right);
  if (left.expires !== right.expires) return left.expires < right.expires;
  if (left.writer !== right.writer) return left.writer > right.writer;
  if (left.number !== right.number) return left.number > right.number;
  return left.value === null && right.value !== null;
}

/** Returns the clock, or 0 if it is not valid: see `LAST_CLOCK`. */
export function soundClock(clock: number): number {
  return clock < LAST_CLOCK ? clock : 0;
}

/** True for a record that stands for a damaged one: see `lostRecord`. */
export function isLost({ number }: Pick<Stamp, 'number'>): boolean {
  return number === 0;
}

/** True if an intact record of the state store is a `lostRecord`. */
export function isStoredAsLost(storeId: BucketId, record: StoredRecord): boolean {
  return isCausalStore(storeId) && record.version === 0 && isLost(fromStored(record));
}

export function isCausalStore(bucket: BucketId): boolean {
  return bucket >= CAUSAL_OFFSET;
}

/** Bucket number under which the state store keeps the causal records of a bucket. */
export function causalStore(bucket: BucketId): BucketId {
  return bucket + CAUSAL_OFFSET;
}

const storeIds = new WeakMap<readonly BucketId[], readonly BucketId[]>();

/** Returns the same list for the same list, because the store caches by it. */
export function causalStores(buckets: readonly BucketId[]): readonly BucketId[] {
  if (!storeIds.has(buckets)) storeIds.set(buckets, buckets.map(causalStore));
  return storeIds.get(buckets)!;
}

/** The bucket that a causal store belongs to. */
export function strongStore(storeId: BucketId): BucketId {
  return storeId - CAUSAL_OFFSET;
}

const CAUSAL_OFFSET = MOST_BUCKETS + 1;

const HEADER_BYTES = 51;
const SEEN_BYTES = 12;

/**
 * Encodes a record for the state store. Layout of the value: deleted (1 byte), clock (8),
 * writer (4), number (8), expires (8), epoch (8), servers in `past` (2), origin (4), ended (8), for
 * each server its ordinal (4) and number (8), then the value. A lost record has the clock and the
 * fingerprint of its `Loss` instead of expires and ended.
 */
export function toStored(record: CausalRecord): StoredRecord {
  const { key, value, clock, writer, number, past, epoch, expires, origin, ended, loss } = record;
  const start = HEADER_BYTES + past.size * SEEN_BYTES;
  const bytes = new Uint8Array(start + (value?.length ?? 0));
  const view = new DataView(bytes.buffer);
  view.setUint8(0, value === null ? 1 : 0);
  view.setFloat64(1, clock);
  view.setUint32(9, writer);
  view.setFloat64(13, number);
  view.setFloat64(21, loss?.clock ?? expires);
  view.setFloat64(29, epoch);
  view.setUint16(37, past.size);
  view.setUint32(39, origin);
  view.setFloat64(43, loss?.fingerprint ?? ended);
  let at = HEADER_BYTES;
  for (const [server, seen] of past) {
    view.setUint32(at, server);
    view.setFloat64(at + 4, seen);
    at += SEEN_BYTES;
  }
  if (value !== null) bytes.set(value, start);
  return { key, value: bytes, version: clock };
}

/** Returns the size of a stored value without the client's bytes. */
export function headerBytesOf(bytes: Uint8Array): number {
  return HEADER_BYTES + ((bytes[37]! << 8) | bytes[38]!) * SEEN_BYTES;
}

export function fromStored({ key, value: bytes }: StoredRecord): CausalRecord {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const past = new Map<Ordinal, number>();
  const start = headerBytesOf(bytes);
  for (let at = HEADER_BYTES; at < start; at += SEEN_BYTES) {
    past.set(view.getUint32(at), view.getFloat64(at + 4));
  }
  const record = {
    key,
    value: view.getUint8(0) !== 0 ? null : bytes.subarray(start),
    clock: soundClock(view.getFloat64(1)),
    origin: view.getUint32(39),
    writer: view.getUint32(9),
    number: view.getFloat64(13),
    expires: view.getFloat64(21),
    epoch: view.getFloat64(29),
    past,
    ended: view.getFloat64(43),
  };
  if (!isLost(record)) return record;
  const loss = { clock: view.getFloat64(21), fingerprint: view.getFloat64(43) };
  return { ...record, expires: 0, ended: 0, loss };
}

/** Approximate size of a record on the wire. */
export function recordWireBytes({ key, value, past }: CausalRecord): number {
  return HEADER_BYTES + key.length + (value?.length ?? 0) + past.size * SEEN_BYTES;
}
