import { LIMITS } from '../../core/common/limits.js';
import type { KeyRange, KeyVersion } from '../../core/common/ordered.js';
import { asBuffer, fromBinary, toBinary } from '../../wire/binary.js';
import type { KeyValue } from '../../wire/gen/etcd/mvcc.js';

/** Returns the keys that a request names. An `end` that is not after `key` gives an empty range. */
export function rangeOf(key: Uint8Array, end: Uint8Array): KeyRange {
  const start = boundOf(key);
  if (end.length === 0) return { start, end: `${start}\0` };
  if (end.length === 1 && end[0] === 0) return { start, end: '' };
  const limit = boundOf(end);
  return { start, end: limit > start ? limit : start };
}

/** Cuts a bound after the byte that no key has. It then divides the keys as before. */
function boundOf(bytes: Uint8Array): string {
  return toBinary(bytes.length > LIMITS.keyBytes ? bytes.subarray(0, LIMITS.keyBytes + 1) : bytes);
}

export function keyValueOf(version: KeyVersion): KeyValue {
  return {
    key: fromBinary(version.key),
    createRevision: version.created,
    modRevision: version.modified,
    version: version.writes,
    value: asBuffer(version.value),
    lease: String(version.lease),
  };
}
