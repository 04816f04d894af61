import type { BucketId } from '../../core/common/ids.js';
import { sizeOf, type StoredRecord } from '../../core/common/operation.js';
import type { RecordCounts, RecordsByBucket } from '../../core/protocol/outbox.js';
import type { Database, StoredCounts } from './open.js';
import { ByteWriter } from '../codec/bytes.js';
import {
  type CountsRow,
  countsRow,
  encodeBytes,
  EDITIONS,
  LOG_END_KEY,
  recordKey,
  recordKeyOf,
  voidKey,
} from './rows.js';
import { LARGE_BYTES } from './value-entries.js';
import type { ValueFiles } from './value-files.js';
import { RowBatch } from './row-batch.js';
import type { Layer } from './layer.js';
import { ClearedBuckets } from './cleared-buckets.js';
import { Pace } from './pace.js';
import { NOWHERE, type RowPlace } from './place-table.js';
import type { RowMemory } from './row-memory.js';

/** Rows that are encoded before the clock is read again. */
const ROWS_AT_ONCE = 64;
export const NO_COUNTS: RecordCounts = { records: 0, bytes: 0 };

/** Counts of a bucket. Changed in place, because every write changes them. */
export class Counts implements RecordCounts {
  constructor(
    public records = 0,
    public bytes = 0,
  ) {}

  /** Replaces a record of size `before` by one of size `after`; null: there is none. */
  change(before: number | null, after: number | null): void {
    this.records += Number(after !== null) - Number(before !== null);
    this.bytes += (after ?? 0) - (before ?? 0);
  }
}

/** Counts of a bucket's rows in the database. */
class RowCounts extends Counts implements CountsRow {
  constructor(
    readonly edition = 0,
    records = 0,
    bytes = 0,
  ) {
    super(records, bytes);
  }
}

/** The rows of each bucket in the database, after the last batch. */
export class StoredRows {
  private readonly counts = new Map<BucketId, RowCounts>();
  /** Buckets whose counts this process has written. */
  private readonly witnessed = new Set<BucketId>();
  /** Returns how far the log is durable. */
  logEnd: () => number = () => 0;
  /** Rows of buckets that were cleared. */
  private readonly voided: ClearedBuckets;
  /** End of the last load. */
  private lastLoad: Promise<void> = Promise.resolve();

  constructor(
    private readonly database: Database,
    private readonly values: ValueFiles,
    private readonly memory: RowMemory,
    counts: StoredCounts,
    onFailure: (error: unknown) => void,
  ) {
    for (const [bucket, { edition, records, bytes }] of counts) {
      this.counts.set(bucket, new RowCounts(edition, records, bytes));
    }
    const countsOf = (bucket: BucketId): CountsRow | undefined => this.counts.get(bucket);
    this.voided = new ClearedBuckets(database, values, countsOf, onFailure);
    // The last process may have ended before all void rows were deleted.
    this.voided.wake();
  }

  /** Returns the counts of all buckets together. */
  get total(): RecordCounts {
    const sum = new Counts();
    for (const { records, bytes } of this.counts.values()) {
      sum.records += records;
      sum.bytes += bytes;
    }
    return sum;
  }

  /** True while rows of cleared buckets are being deleted. */
  get hasVoidRows(): boolean {
    return this.voided.isBusy;
  }

  /** True if the bucket may have records. */
  has(bucket: BucketId): boolean {
    return (this.counts.get(bucket)?.records ?? 0) > 0;
  }

  /** Returns the edition of the bucket's rows. Those of any other one must be ignored. */
  edition(bucket: BucketId): number {
    return this.counts.get(bucket)?.edition ?? 0;
  }

  /** Stops deleting void rows. */
  async stop(): Promise<void> {
    await this.lastLoad;
    await this.voided.stop();
  }

  /**
   * Writes the rows of the layer durably, as they are in memory by then, in batches of a limited
   * size. Each batch has the counts of its buckets, so that a crash never separates them.
   * `isAwaited`: see `Pace`.
   */
  async drain(layer: Layer, isAwaited: () => boolean): Promise<void> {
    const pace = new Pace(isAwaited);
    await this.voidRows(layer);
    let batch = new RowBatch(this.database, this.values);
    let rows = 0;
    for (const [bucket, { rows: places }] of layer.buckets) {
      if (places.length === 0) continue;
      const counts = this.countsOf(bucket);
      for (const place of places) {
        const isLarge = this.put(batch, bucket, counts, place) >= LARGE_BYTES;
        if ((isLarge || ++rows % ROWS_AT_ONCE === 0) && pace.isOver) await pace.rest();
        if (!batch.isFull) continue;
        this.putCounts(batch, bucket);
        await batch.write();
        batch = new RowBatch(this.database, this.values);
      }
      this.putCounts(batch, bucket);
    }
    await batch.write();
  }

  /**
   * Writes records durably, past the memory for rows: buckets that are copied here would displace
   * all others there. The engine must not have these keys. `isWanted`: false once the bucket was
   * cleared. One call at a time is carried out, because each write that waits for the engine takes
   * a thread that the log may need.
   */
  load(parts: RecordsByBucket, isWanted: (bucket: BucketId) => boolean): Promise<void> {
    const load = this.lastLoad.then(() =>
      this.write([...parts].filter(([bucket, { length }]) => length > 0 && isWanted(bucket))),
    );
    this.lastLoad = load.catch(() => undefined);
    return load;
  }

  private async write(parts: readonly [BucketId, readonly StoredRecord[]][]): Promise<void> {
    if (parts.length === 0) return;
    const batch = new RowBatch(this.database, this.values);
    for (const [bucket, records] of parts) {
      const counts = this.countsOf(bucket);
      for (const record of records) {
        const { key, value, version } = record;
        batch.put(recordKey(bucket, counts.edition, key), value, version, 0);
        counts.change(null, sizeOf([record]));
      }
      this.putCounts(batch, bucket);
    }
    await batch.write();
  }

  /** Adds the present state of a row to the batch. Returns the size of it in bytes. */
  private put(batch: RowBatch, bucket: BucketId, counts: RowCounts, listed: RowPlace): number {
    const { memory } = this;
    const place = memory.placeNow(listed);
    if (place === NOWHERE) return 0;
    const stored = memory.storedSize(place);
    const size = memory.size(place);
    counts.change(stored, size);
    memory.setStoredSize(place, size);
    const value = memory.valueBytes(place);
    if (value === null && stored === null) return 0;
    const rowKey = recordKeyOf(bucket, counts.edition, memory.keyBytes(place));
    batch.put(rowKey, value, memory.version(place), stored ?? 0);
    return rowKey.length + (size ?? 0);
  }

  private putCounts(batch: RowBatch, bucket: BucketId): void {
    batch.putCounts(bucket, this.countsOf(bucket), !this.witnessed.has(bucket));
    this.witnessed.add(bucket);
  }

  private countsOf(bucket: BucketId): RowCounts {
    let counts = this.counts.get(bucket);
    if (counts === undefined) {
      counts = new RowCounts();
      this.counts.set(bucket, counts);
    }
    return counts;
  }

  /** Marks the rows of cleared buckets as void, durably, so that a later start ignores them. */
  private async voidRows({ buckets }: Layer): Promise<void> {
    // A bucket may be cleared because its copy was given up.
    await this.lastLoad;
    const cleared = [...buckets]
      .filter(([bucket, part]) => part.cleared && this.has(bucket))
      .map(([bucket]) => [bucket, new RowCounts((this.edition(bucket) + 1) % EDITIONS)] as const);
    if (cleared.length === 0) return;
    const marks = cleared.flatMap(([bucket, counts]) => {
      const key = voidKey(bucket, this.edition(bucket));
      return [countsRow(bucket, counts), { type: 'put', key, value: key } as const];
    });
    // If the disk lost the end of the log, which records that the buckets were dropped, they would
    // seem to be complete. Storing the end of the log prevents a start in that state.
    const end = new ByteWriter();
    end.number(this.logEnd());
    const value = encodeBytes(LOG_END_KEY, end.written());
    await this.database.batch([...marks, { type: 'put', key: LOG_END_KEY, value }], { sync: true });
    for (const [bucket, counts] of cleared) this.counts.set(bucket, counts);
    this.voided.wake();
  }
}
