import { Buffer } from 'node:buffer';

import type { BucketId, Key, Version } from '../../core/common/ids.js';
import { type CopiedRecord, isDamageMark, MARK_BYTES } from '../../core/protocol/outbox.js';
import { BufferView } from '../codec/bytes.js';
import { endOfPart, packed, rowAt, startsIn } from './packed-rows.js';
import {
  bucketOf,
  decodeIntact,
  editionOf,
  encodeRecord,
  isRecordRow,
  keyOf,
  RECORD_VALUE_HEADER,
  recordKey,
  setEdition,
} from './rows.js';
import { LARGE_BYTES } from './value-entries.js';

/** The part of a page that has one or more rows. */
interface Span {
  readonly page: Buffer;
  readonly at: number;
  readonly end: number;
}

/** A record that arrived as a stored row. Most are never decoded, because they are loaded. */
class ReceivedRow implements CopiedRecord, Span {
  constructor(
    readonly bucket: BucketId,
    readonly key: Key,
    readonly valueBytes: number,
    readonly page: Buffer,
    readonly at: number,
    readonly end: number,
  ) {}

  get value(): Uint8Array {
    return decodeIntact(...rowAt(this.page, this.at)).value;
  }

  get version(): Version {
    return decodeIntact(...rowAt(this.page, this.at)).version;
  }
}

/** See `ServerStore.recordsIn`. */
export function recordsIn({ buffer, byteOffset, length }: Uint8Array): CopiedRecord[] | null {
  const page = new BufferView(buffer, byteOffset, length);
  const starts = startsIn(page);
  if (starts.at(-1) !== length) return null;
  const records: CopiedRecord[] = [];
  for (let index = 1; index < starts.length; index += 1) {
    const [at, end] = [starts[index - 1]!, starts[index]!];
    const [rowKey, row] = rowAt(page, at);
    const valueBytes = row.length - RECORD_VALUE_HEADER;
    if (valueBytes >= LARGE_BYTES || !isRecordRow(rowKey, row)) return null;
    const record = new ReceivedRow(bucketOf(rowKey), keyOf(rowKey), valueBytes, page, at, end);
    if (valueBytes <= MARK_BYTES && isDamageMark(record)) return null;
    records.push(record);
  }
  return records;
}

/** Returns the packed rows of these records, in the given editions, in memory of their own. */
export function rowsOfCopied(
  records: readonly CopiedRecord[],
  editions: { edition(bucket: BucketId): number },
): Buffer<ArrayBuffer> {
  const spans: { page: Buffer; at: number; end: number }[] = [];
  for (const record of records) {
    const { page, at, end } = spanOf(record, editions.edition(record.bucket));
    const last = spans.at(-1);
    if (last?.page === page && last.end === at) last.end = end;
    else spans.push({ page, at, end });
  }
  const rows = Buffer.allocUnsafeSlow(spans.reduce((sum, { at, end }) => sum + end - at, 0));
  let length = 0;
  for (const { page, at, end } of spans) length += page.copy(rows, length, at, end);
  return rows;
}

function spanOf(record: CopiedRecord, edition: number): Span {
  if (record instanceof ReceivedRow) {
    const { page, at } = record;
    if (editionOf(page, endOfPart(page, at)) !== edition) setEdition(...rowAt(page, at), edition);
    return record;
  }
  const rowKey = recordKey(record.bucket, edition, record.key);
  const page = packed([[rowKey, encodeRecord(rowKey, record.value, record.version)]]);
  return { page, at: 0, end: page.length };
}
