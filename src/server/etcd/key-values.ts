// Encodes etcd's `KeyValue` and `Event` by hand, with one copy of each value. Each function for a
// size returns exactly the number of bytes that its `write…` function writes, tag and length
// included, so that the length of a message is known before its values are read.
import { Buffer } from 'node:buffer';

import { type Int64, writeInt64 } from '../../core/common/int64.js';
import type { KeyVersion } from '../../core/common/ordered.js';

/** Tags of the fields that hold a `KeyValue` or an `Event`. */
export const TAGS = {
  rangeKvs: 0x12,
  putPrevKv: 0x12,
  deletePrevKvs: 0x1a,
  watchEvents: 0x5a,
} as const;

/** Returns the size of a varint, for an integer from 0 to 2⁵³ - 1. */
export function varintBytes(value: number): number {
  let bytes = 1;
  for (let least = 0x80; value >= least; least *= 0x80) bytes += 1;
  return bytes;
}

/** Returns the size of a field up to 15 with `length` bytes of content. */
export function fieldBytes(length: number): number {
  return 1 + varintBytes(length) + length;
}

/** Writes the tag and the length of such a field. Returns where its content begins. */
export function writeFieldHead(out: Buffer, at: number, tag: number, length: number): number {
  out[at] = tag;
  return writeInt64(out, at + 1, length);
}

/** Returns the tag and the length of such a field. */
export function fieldHead(tag: number, length: number): Buffer {
  const head = Buffer.allocUnsafe(1 + varintBytes(length));
  writeFieldHead(head, 0, tag, length);
  return head;
}

const SCRATCH = new Uint8Array(10);

function numberBytes(value: Int64): number {
  if (value === 0) return 0;
  return (
    1 +
    (typeof value === 'number' && value > 0 ? varintBytes(value) : writeInt64(SCRATCH, 0, value))
  );
}

function writeNumber(out: Buffer, at: number, tag: number, value: Int64): number {
  if (value === 0) return at;
  out[at] = tag;
  return writeInt64(out, at + 1, value);
}

function lengthOf({ value }: KeyVersion): number {
  return value === null ? 0 : value.length;
}

function contentBytes(version: KeyVersion, valueBytes: number): number {
  const { key, created, modified, writes, lease } = version;
  const numbers = numberBytes(created) + numberBytes(modified) + numberBytes(writes);
  const value = valueBytes === 0 ? 0 : fieldBytes(valueBytes);
  return fieldBytes(key.length) + numbers + value + numberBytes(lease);
}

/** `valueBytes`: the length of the value, if the version was read without it. */
export function keyValueBytes(version: KeyVersion, valueBytes = lengthOf(version)): number {
  return fieldBytes(contentBytes(version, valueBytes));
}

/** Writes a version as a field with this tag. Returns its end. */
export function writeKeyValue(
  out: Buffer,
  start: number,
  tag: number,
  version: KeyVersion,
): number {
  const { key, value } = version;
  let at = writeFieldHead(out, start, tag, contentBytes(version, lengthOf(version)));
  at = writeFieldHead(out, at, 0x0a, key.length);
  at += out.write(key, at, key.length, 'latin1');
  at = writeNumber(out, at, 0x10, version.created);
  at = writeNumber(out, at, 0x18, version.modified);
  at = writeNumber(out, at, 0x20, version.writes);
  if (value !== null && value.length > 0) {
    at = writeFieldHead(out, at, 0x2a, value.length);
    out.set(value, at);
    at += value.length;
  }
  return writeNumber(out, at, 0x30, version.lease);
}

/** Returns the versions as the elements of a list with this tag. */
export function encodeKeyValues(tag: number, versions: readonly KeyVersion[]): Buffer {
  let bytes = 0;
  for (const version of versions) bytes += keyValueBytes(version);
  const out = Buffer.allocUnsafe(bytes);
  let at = 0;
  for (const version of versions) at = writeKeyValue(out, at, tag, version);
  return out;
}

/** The `KeyValue` of a delete has only the key and the revision. */
function deletionOf({ key, modified }: KeyVersion): KeyVersion {
  return { key, value: null, modified, created: 0, writes: 0, lease: 0 };
}

function eventContentBytes(
  version: KeyVersion,
  previous?: KeyVersion,
  previousBytes?: number,
): number {
  const own =
    version.value === null ? 2 + keyValueBytes(deletionOf(version)) : keyValueBytes(version);
  return previous === undefined ? own : own + keyValueBytes(previous, previousBytes);
}

/**
 * Returns the size of an event in a `WatchResponse`. A version whose value is null is a delete.
 * `previousBytes`: the length of the previous value, if `previous` was read without it.
 */
export function eventBytes(
  version: KeyVersion,
  previous?: KeyVersion,
  previousBytes?: number,
): number {
  return fieldBytes(eventContentBytes(version, previous, previousBytes));
}

/** Writes an event as an element of `WatchResponse.events`. Returns its end. */
export function writeEvent(
  out: Buffer,
  start: number,
  version: KeyVersion,
  previous?: KeyVersion,
): number {
  let at = writeFieldHead(out, start, TAGS.watchEvents, eventContentBytes(version, previous));
  const isDelete = version.value === null;
  if (isDelete) at = writeNumber(out, at, 0x08, 1);
  at = writeKeyValue(out, at, 0x12, isDelete ? deletionOf(version) : version);
  return previous === undefined ? at : writeKeyValue(out, at, 0x1a, previous);
}
