import { Buffer } from 'node:buffer';
import { createHash } from 'node:crypto';

import type { BucketId, Key } from '../../core/common/ids.js';
import type { StoredRecord } from '../../core/common/operation.js';
import { BLOCK_BYTES } from '../../core/records/history-block.js';
import { DamagedBucket } from '../../core/protocol/outbox.js';
import type { BlockFiles } from './block-files.js';
import { Pace } from './pace.js';
import { keyOf } from './rows.js';

/** A page of a bucket's records. `more`: there are records after the last one. */
export interface ScanPage {
  readonly records: readonly StoredRecord[];
  readonly more: boolean;
}

/** The rows of the engine and newer writes (null removes), both in key order or in reverse. */
export interface Merging {
  readonly rows: Rows | null;
  readonly newer: readonly (readonly [Key, StoredRecord | null])[];
}

/** The methods of an engine iterator that a scan uses. */
interface RowIterator {
  nextv(size: number): Promise<[Buffer, Buffer][]>;
  close(): Promise<void>;
}

export interface Rows extends RowIterator {
  readonly decode: BlockFiles['decode'];
}

const ROWS_AT_ONCE = 256;

/** Returns the rows of an iterator. `release` is called when they are closed. */
export function rowsOf(
  iterator: RowIterator,
  { decode }: BlockFiles,
  release: () => unknown,
): Rows {
  const close = async (): Promise<void> => {
    await iterator.close();
    await release();
  };
  return { nextv: (size) => iterator.nextv(size), decode, close };
}

/** Merges rows of the engine with newer writes: see `Merging`. */
export async function scanMerged(
  rows: Rows | null,
  newer: readonly (readonly [Key, StoredRecord | null])[],
  limitRecords: number,
  limitBytes: number,
  isReverse = false,
): Promise<ScanPage> {
  const records: StoredRecord[] = [];
  let bytes = 0;
  try {
    const atOnce = Math.min(ROWS_AT_ONCE, limitRecords + 1);
    for await (const page of merged(rows, newer, isReverse, atOnce)) {
      for (const record of page) {
        if (records.length >= limitRecords || (records.length > 0 && bytes >= limitBytes)) {
          return { records, more: true };
        }
        records.push(record);
        bytes += record.key.length + record.value.length;
      }
    }
    return { records, more: false };
  } finally {
    await rows?.close();
  }
}

/** Computes SHA-256 over keys, versions and values. Exactly `expected` records must exist. */
export async function digestMerged(
  bucket: BucketId,
  rows: Rows | null,
  newer: Merging['newer'],
  expected: number,
): Promise<string> {
  const hash = createHash('sha256');
  const head = Buffer.alloc(16);
  const pace = new Pace();
  let found = 0;
  try {
    for await (const page of merged(rows, newer)) {
      if (pace.isOver) await pace.rest();
      for (const { key, value, version } of page) {
        head.writeUInt32BE(key.length);
        head.writeUInt32BE(value.length, 4);
        head.writeDoubleBE(version, 8);
        hash.update(head).update(key, 'latin1').update(value);
        found += 1;
        if (value.length >= BLOCK_BYTES && pace.isOver) await pace.rest();
      }
    }
  } finally {
    await rows?.close();
  }
  if (found === expected) return hash.digest('hex');
  const what = `bucket ${bucket} holds ${found} records where ${expected} were written`;
  throw new DamagedBucket(bucket, what);
}

/** Merges page by page, because a promise for every record costs more. */
async function* merged(
  rows: Rows | null,
  newer: Merging['newer'],
  isReverse = false,
  rowsAtOnce = ROWS_AT_ONCE,
): AsyncGenerator<Iterable<StoredRecord>> {
  const rest = new Newer(newer, isReverse);
  for (;;) {
    const page = (await rows?.nextv(rowsAtOnce)) ?? [];
    if (rows === null || page.length === 0) break;
    yield rest.mergedWith(page, rows);
  }
  yield rest.left();
}

/** Newer writes, merged with the rows of the engine. */
class Newer {
  private at = 0;

  constructor(
    private readonly writes: Merging['newer'],
    private readonly isReverse: boolean,
  ) {}

  *mergedWith(page: readonly [Buffer, Buffer][], { decode }: Rows): Generator<StoredRecord> {
    for (const [rowKey, row] of page) {
      const key = keyOf(rowKey);
      let replaced = false;
      for (let next = this.next; next !== undefined; next = this.next) {
        if (this.isReverse ? next[0] < key : next[0] > key) break;
        this.at += 1;
        if (next[1] !== null) yield next[1];
        if (next[0] === key) replaced = true;
      }
      if (!replaced) yield decode(rowKey, row);
    }
  }

  *left(): Generator<StoredRecord> {
    for (; this.next !== undefined; this.at += 1) if (this.next[1] !== null) yield this.next[1];
  }

  private get next(): readonly [Key, StoredRecord | null] | undefined {
    return this.writes[this.at];
  }
}
