import type { StoredRecord } from '../common/operation.js';
import { isNamed } from '../view/namespace.js';

/**
 * Each value of a named strong namespace begins with its expiry time by the log's clock, ms
 * (float64, 0: never).
 */
export const STAMP_BYTES = 8;

/** Returns the stored form of a value in a namespace. */
export function withExpiry(value: Uint8Array, expiresMs: number): Uint8Array {
  const stored = new Uint8Array(STAMP_BYTES + value.length);
  if (expiresMs !== 0) new DataView(stored.buffer).setFloat64(0, expiresMs);
  stored.set(value, STAMP_BYTES);
  return stored;
}

/** Returns the expiry time of a record in a namespace. */
export function expiryOf({ value }: StoredRecord): number {
  return new DataView(value.buffer, value.byteOffset).getFloat64(0);
}

/** The value of a record as its client wrote it. */
export function bare({ key, value }: Pick<StoredRecord, 'key' | 'value'>): Uint8Array {
  return isNamed(key) ? value.subarray(STAMP_BYTES) : value;
}

/** The record without the stored prefix of its value. */
export function unstamped(record: StoredRecord): StoredRecord {
  if (!isNamed(record.key)) return record;
  const { key, version } = record;
  return { key, value: bare(record), version };
}
