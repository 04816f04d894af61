import type { Buffer } from 'node:buffer';
import { crc32 } from 'node:zlib';

import type { Version } from '../../core/common/ids.js';
import type { StoredRecord } from '../../core/common/operation.js';
import { fingerprintIn, isDamageMark } from '../../core/protocol/outbox.js';
import { mix } from '../codec/mix.js';
import { decodeRecord, encodeRecord, isIntact, linkIn, writtenChecksum } from './rows.js';
import { LARGE_BYTES } from './value-entries.js';

/** Computes `StateStore.fingerprint` of a record in memory. */
export function fingerprintOf(rowKey: Buffer, record: StoredRecord | undefined): number {
  if (record === undefined) return 0;
  if (isDamageMark(record)) return fingerprintIn(record);
  const { value, version } = record;
  if (value.length >= LARGE_BYTES) return ofLarge(rowKey, version, value.length);
  return writtenChecksum(rowKey, encodeRecord(rowKey, value, version));
}

/** Computes `StateStore.fingerprint` of a stored row, which may be damaged. */
export function fingerprintOfRow(rowKey: Buffer, row: Buffer | undefined): number {
  if (row === undefined) return 0;
  if (!isIntact(rowKey, row)) return writtenChecksum(rowKey, row);
  const link = linkIn(rowKey, row);
  if (link !== null) return ofLarge(rowKey, link.version, link.valueBytes);
  return fingerprintOf(rowKey, decodeRecord(rowKey, row));
}

/** The size counts, because a block of history with a gap has the version of the complete one. */
function ofLarge(rowKey: Buffer, version: Version, bytes: number): number {
  return mix(crc32(rowKey.subarray(0, -3)), version, version / 2 ** 32, bytes);
}
