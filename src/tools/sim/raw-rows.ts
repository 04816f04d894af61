// The simulator's form of `ScanPage.rows`.
import { Buffer } from 'node:buffer';

import type { BucketId, Key, Version } from '../../core/common/ids.js';
import {
  type CopiedRecord,
  copiedRecord,
  isDamageMark,
  type ScanPage,
} from '../../core/protocol/outbox.js';

/** Null stands for a damaged row. */
type Row = readonly [BucketId, Key, hex: string, Version] | null;

function encoded(rows: readonly Row[]): Uint8Array {
  return Buffer.from(rows.length === 0 ? '' : JSON.stringify(rows));
}

function decoded(bytes: Uint8Array): Row[] {
  return bytes.length === 0 ? [] : JSON.parse(Buffer.from(bytes).toString());
}

/** Returns the page with its records as rows. Like a real one, it does not notice their damage. */
export function rawPage(page: ScanPage, bucketOf: (key: Key) => BucketId): ScanPage {
  const { records, more, passed = records.at(-1)?.key } = page;
  const rows = records.map((record): Row => {
    const { key, value, version } = record;
    if (isDamageMark(record)) return null;
    return [bucketOf(key), key, Buffer.from(value).toString('hex'), version];
  });
  const end = more && passed !== undefined ? { passed } : {};
  return { records: [], rows: { bytes: encoded(rows), count: rows.length }, more, ...end };
}

/** Computes `ServerStore.recordsIn`. */
export function recordsIn(bytes: Uint8Array): CopiedRecord[] | null {
  const rows = decoded(bytes);
  if (!rows.every((row) => row !== null)) return null;
  return rows.map(([bucket, key, hex, version]) => {
    return copiedRecord(bucket, { key, value: Buffer.from(hex, 'hex'), version });
  });
}

export function withoutLastRow(bytes: Uint8Array): Uint8Array {
  return encoded(decoded(bytes).slice(0, -1));
}
