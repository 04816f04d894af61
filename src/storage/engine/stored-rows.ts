import type { BucketId } from '../../core/common/ids.js';
import { sizeOf, type StoredRecord } from '../../core/common/operation.js';
import type { RecordCounts } from '../../core/protocol/outbox.js';
import type { Database, StoredCounts } from './open.js';
import { ByteWriter } from '../codec/bytes.js';
import { countsRow, encodeBytes, LOG_END_KEY, recordKey, recordKeyOf } from './rows.js';
import type { BlockFiles } from './block-files.js';
import { RowBatch } from './row-batch.js';
import type { Layer } from './layer.js';
import { ClearedBuckets } from './cleared-buckets.js';
import { Pace } from './pace.js';
import { NOWHERE, type RowPlace } from './place-table.js';
import type { RowMemory } from './row-memory.js';

/** Size of one batch. The engine copies it twice before it is on the disk. */
const BATCH_BYTES = 1024 * 1024;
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

/** The rows of each bucket in the database, after the last batch. */
export class StoredRows {
  private readonly counts = new Map<BucketId, Counts>();
  /** Returns how far the log is durable. */
  logEnd: () => number = () => 0;
  /** Rows of buckets that were cleared. */
  private readonly voided: ClearedBuckets;
  /** End of the last load. */
  private lastLoad: Promise<void> = Promise.resolve();

  constructor(
    private readonly database: Database,
    private readonly blocks: BlockFiles,
    private readonly memory: RowMemory,
    counts: StoredCounts,
    onFailure: (error: unknown) => void,
  ) {
    this.voided = new ClearedBuckets(database, onFailure, (bucket) => blocks.onEmptied(bucket));
    for (const [bucket, { records, bytes, clearing }] of counts) {
      this.counts.set(bucket, new Counts(records, bytes));
      // The process ended before these rows were deleted.
      if (clearing) this.voided.add(bucket);
    }
  }

  /** True if the bucket may have records. */
  has(bucket: BucketId): boolean {
    return (this.counts.get(bucket)?.records ?? 0) > 0;
  }

  /** True if the bucket's rows must be ignored. */
  isVoid(bucket: BucketId): boolean {
    return this.voided.has(bucket);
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
    let batch = new RowBatch(this.database, this.blocks);
    let bytes = 0;
    let rows = 0;
    for (const [bucket, { rows: places }] of layer.buckets) {
      if (places.length === 0) continue;
      if (this.voided.has(bucket)) await this.voided.empty(bucket);
      const counts = this.countsOf(bucket);
      for (const place of places) {
        bytes += this.put(batch, bucket, counts, place);
        if (++rows % ROWS_AT_ONCE === 0 && pace.isOver) await pace.rest();
        if (bytes < BATCH_BYTES) continue;
        batch.putCounts(bucket, counts);
        await batch.write();
        batch = new RowBatch(this.database, this.blocks);
        bytes = 0;
      }
      batch.putCounts(bucket, counts);
    }
    await batch.write();
  }

  /**
   * Writes records durably, past the memory for rows: a bucket that is copied here would displace
   * all others there. The engine must not have these keys. `isWanted`: false once the bucket was
   * cleared. One call at a time is carried out, because each write that waits for the engine takes
   * a thread that the log may need.
   */
  load(bucket: BucketId, records: readonly StoredRecord[], isWanted: () => boolean): Promise<void> {
    const load = this.loadAfter(this.lastLoad, bucket, records, isWanted);
    this.lastLoad = load.catch(() => undefined);
    return load;
  }

  private async loadAfter(
    last: Promise<void>,
    bucket: BucketId,
    records: readonly StoredRecord[],
    isWanted: () => boolean,
  ): Promise<void> {
    await last;
    if (this.voided.has(bucket)) await this.voided.empty(bucket);
    if (records.length > 0 && isWanted()) await this.write(bucket, records);
  }

  private async write(bucket: BucketId, records: readonly StoredRecord[]): Promise<void> {
    const batch = new RowBatch(this.database, this.blocks);
    const counts = this.countsOf(bucket);
    for (const record of records) {
      const { key, value, version } = record;
      batch.put(recordKey(bucket, key), value, version, 0);
      counts.change(null, sizeOf([record]));
    }
    batch.putCounts(bucket, counts);
    await batch.write();
  }

  /** Adds the present state of a row to the batch. Returns the size of it in bytes. */
  private put(batch: RowBatch, bucket: BucketId, counts: Counts, listed: RowPlace): number {
    const { memory } = this;
    const place = memory.placeNow(listed);
    if (place === NOWHERE) return 0;
    const stored = memory.storedSize(place);
    const size = memory.size(place);
    counts.change(stored, size);
    memory.setStoredSize(place, size);
    const value = memory.valueBytes(place);
    if (value === null && stored === null) return 0;
    const rowKey = recordKeyOf(bucket, memory.keyBytes(place));
    batch.put(rowKey, value, memory.version(place), stored ?? 0);
    return rowKey.length + (size ?? 0);
  }

  private countsOf(bucket: BucketId): Counts {
    let counts = this.counts.get(bucket);
    if (counts === undefined) {
      counts = new Counts();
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
      .map(([bucket]) => bucket);
    if (cleared.length === 0) return;
    const marks = cleared.map((bucket) => countsRow(bucket, NO_COUNTS, true));
    // If the disk lost the end of the log, which records that the buckets were dropped, they would
    // seem to be complete. Storing the end of the log prevents a start in that state.
    const end = new ByteWriter();
    end.number(this.logEnd());
    const value = encodeBytes(LOG_END_KEY, end.written());
    await this.database.batch([...marks, { type: 'put', key: LOG_END_KEY, value }], { sync: true });
    for (const bucket of cleared) {
      this.counts.set(bucket, new Counts());
      this.voided.add(bucket);
    }
  }
}
