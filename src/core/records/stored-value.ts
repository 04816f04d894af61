import type { StoredRecord } from '../common/operation.js';

/**
 * A value of a strong namespace is stored as it is, or after a stamp: two marker bytes, then its
 * deadline in ms since 1970 (48 bits, big-endian, 0: never). A value has a stamp if it
 * expires, or if it would be mistaken for one with a stamp. So other values are never copied.
 */
export const STAMP_BYTES = 8;
/** Neither byte occurs in UTF-8. */
const FIRST_MARKER = 0xf9;
const SECOND_MARKER = 0xc1;
const MARKER_BYTES = 2;

export function isStamped(value: Uint8Array): boolean {
  return value.length >= STAMP_BYTES && value[0] === FIRST_MARKER && value[1] === SECOND_MARKER;
}

export function writeStamp(into: Uint8Array, at: number, expiresMs: number): void {
  into[at] = FIRST_MARKER;
  into[at + 1] = SECOND_MARKER;
  let left = Math.ceil(expiresMs);
  for (let place = at + STAMP_BYTES - 1; place >= at + MARKER_BYTES; place -= 1) {
    into[place] = left % 256;
    left = Math.floor(left / 256);
  }
}

/** Returns the stored form of a value. `expiresMs`: 0 if it never expires. */
export function withExpiry(value: Uint8Array, expiresMs: number): Uint8Array {
  if (expiresMs === 0 && !isStamped(value)) return value;
  const stored = new Uint8Array(STAMP_BYTES + value.length);
  writeStamp(stored, 0, expiresMs);
  stored.set(value, STAMP_BYTES);
  return stored;
}

/** Returns the expiry time of a record; 0 if it never expires. */
export function expiryOf({ value }: Pick<StoredRecord, 'value'>): number {
  if (!isStamped(value)) return 0;
  let expiresMs = 0;
  for (let at = MARKER_BYTES; at < STAMP_BYTES; at += 1) expiresMs = expiresMs * 256 + value[at]!;
  return expiresMs;
}

/** Returns the value of a record as its client wrote it. */
export function bare({ value }: Pick<StoredRecord, 'value'>): Uint8Array {
  return isStamped(value) ? value.subarray(STAMP_BYTES) : value;
}

/** Returns the record without the stamp of its value. */
export function unstamped(record: StoredRecord): StoredRecord {
  if (!isStamped(record.value)) return record;
  const { key, version } = record;
  return { key, value: bare(record), version };
}
