import { Buffer } from 'node:buffer';

import type { Key } from '../../core/common/ids.js';
import type { StoredRecord } from '../../core/common/operation.js';
import {
  type DamagedBucket,
  isDamageMark,
  type PageRequest,
  type RecordCounts,
  type ScanPage,
} from '../../core/protocol/outbox.js';
import type { Database } from './open.js';
import { compareKeyAt, endOfPart, LENGTH_BYTES, rowAt, startsIn } from './packed-rows.js';
import { RowPages } from './row-pages.js';
import {
  bucketOf,
  damagedKey,
  damagedRecord,
  editionOf,
  isIntact,
  keyOf,
  type Link,
  linkIn,
  mayBeLink,
  recordKey,
  rowRange,
} from './rows.js';
import { decoded, type RowDecoder, type Source } from './scan.js';
import { LARGE_BYTES } from './value-entries.js';

/**
 * A raw page reads at most `rowsPerRecord` rows of any bucket for each record that would fill it.
 * The size of records is estimated from `sampledBuckets`.
 */
const RAW = { rowsPerRecord: 4, sampledBuckets: 64 } as const;

/** Rows of all buckets that were read in one piece. */
interface Stretch {
  readonly page: Buffer;
  /** Offsets of the rows that count, and then the end of the last one. */
  readonly starts: readonly number[];
  /** These are all rows up to and with this key. Absent: they are all rows of the range. */
  readonly passed?: Key;
}

/** Returns how many rows a raw page of such buckets reads; 0 if it would gain nothing. */
export function rawRowsOf(request: PageRequest, counts: IteratorObject<RecordCounts>): number {
  let [records, bytes] = [0, 0];
  for (const one of counts.take(RAW.sampledBuckets)) {
    records += one.records;
    bytes += one.bytes;
  }
  if (bytes >= LARGE_BYTES * records) return 0;
  const rows = Math.ceil((RAW.rowsPerRecord * request.bytes * records) / bytes);
  return Math.min(rows, request.rows ?? Infinity);
}

/**
 * Reads a page for `PageRequest.isRaw`. It neither decodes nor verifies the rows that it keeps.
 * Newer writes and large values are not stored as such rows, so they become records.
 */
export async function rawPageOf(
  database: Database,
  values: RowDecoder,
  { editions, newer, release }: Source,
  request: PageRequest & { readonly rows: number },
): Promise<ScanPage> {
  const lastWritten = newer.isCut ? newer.writes.at(-1)!.key : undefined;
  const end = lastWritten === undefined ? request.end : `${lastWritten}\0`;
  const range = rowRange(request.buckets[0]!, { start: request.start, end });
  const pages = new RowPages(database, { ...range, highWaterMarkBytes: request.bytes });
  try {
    const stretch = await values.reads.inPool(() => readStretch(pages, request.rows));
    const { page, starts } = stretch;
    const replaced = newer.writes.map(({ bucket, key }) =>
      recordKey(bucket, editions.get(bucket) ?? 0, key),
    );
    const records: StoredRecord[] = [];
    const damage: DamagedBucket[] = [];
    let passed = stretch.passed ?? lastWritten;
    // The kept rows move to the front. Those from `from` on have not moved yet.
    let [from, length, count, write, valueBytes, index] = [0, 0, 0, 0, 0, 0];
    for (; index + 1 < starts.length && valueBytes < request.bytes; index += 1) {
      const at = starts[index]!;
      const keyEnd = endOfPart(page, at);
      let isWanted = editions.get(bucketOf(page, keyEnd)) === editionOf(page, keyEnd);
      for (; isWanted && write < replaced.length; write += 1) {
        const order = compareKeyAt(page, at, replaced[write]!);
        if (order < 0) break;
        isWanted = order > 0;
      }
      const link = isWanted && mayBeLink(page, keyEnd + LENGTH_BYTES) && linkIn(...rowAt(page, at));
      if (link) {
        const [rowKey, row] = rowAt(page, at);
        const entry = values.reads.mayBlock ? undefined : await fetched(values, link);
        const record = decoded(values, rowKey, row, false, entry);
        if (isDamageMark(record)) damage.push(damagedRecord(rowKey));
        records.push(record);
        valueBytes += link.valueBytes;
        if (valueBytes >= request.bytes) passed = record.key;
      } else if (isWanted) {
        count += 1;
        continue;
      }
      page.copyWithin(length, from, at);
      length += at - from;
      from = starts[index + 1]!;
    }
    page.copyWithin(length, from, starts[index]);
    const rows = { bytes: page.subarray(0, length + starts[index]! - from), count };
    for (const { bucket, key, record } of newer.writes) {
      if (record === null || (passed !== undefined && key > passed)) continue;
      if (isDamageMark(record)) damage.push(damagedKey(bucket, key));
      records.push(record);
    }
    const rest = passed === undefined ? { more: false } : { more: true, passed };
    return { rows, records, ...rest, ...(damage.length > 0 && { damage }) };
  } finally {
    await pages.close();
    await release();
  }
}

function fetched(values: RowDecoder, link: Link): Promise<Buffer | undefined> {
  return values.reads.inPool(() => values.fetch(link)).catch(() => undefined);
}

/**
 * Reads about `rows` rows. Those with the last key do not count, because further editions of it
 * may follow. Nor does the stretch end with a damaged row, whose key may be out of order.
 */
async function readStretch(pages: RowPages, rows: number): Promise<Stretch> {
  for (let page = await pages.nextPage(rows); ;) {
    const starts = startsIn(page);
    const keyAt = (at: number): Key => keyOf(rowAt(page, at)[0]);
    const last = starts
      .slice(0, -2)
      .findLastIndex((at) => keyAt(at) !== keyAt(starts.at(-2)!) && isIntact(...rowAt(page, at)));
    if (last >= 0) return { page, starts: starts.slice(0, last + 2), passed: keyAt(starts[last]!) };
    const further = await pages.nextPage(rows);
    if (further.length === 0) return { page, starts };
    page = Buffer.concat([page, further]);
  }
}
