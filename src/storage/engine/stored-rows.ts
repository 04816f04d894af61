import type { BucketId, Key } from '../../core/common/ids.js';
import type { RecordCounts } from '../../core/protocol/outbox.js';
import { SPACE_BYTES } from '../../core/view/namespace.js';
import type { Database, StoredCounts } from './open.js';
import { BucketCounts, Counts } from './bucket-counts.js';
import { ByteWriter } from '../codec/bytes.js';
import {
  ALL_RECORDS,
  bucketOf,
  countsKey,
  countsRow,
  editionOf,
  EDITIONS,
  encodeBytes,
  keyOf,
  LOG_END_KEY,
  recordKeyOf,
  voidKey,
} from './rows.js';
import { LARGE_BYTES } from './value-entries.js';
import type { ValueFiles } from './value-files.js';
import { RowBatch } from './row-batch.js';
import { RowPages } from './row-pages.js';
import type { Layer } from './layer.js';
import type { LoadedRows } from './loaded-rows.js';
import { ClearedBuckets, type ClearingCallbacks } from './cleared-buckets.js';
import { Pace, pauseInWriting } from './pace.js';
import { NOWHERE, type RowPlace } from './place-table.js';
import type { RowMemory } from './row-memory.js';

/** Rows that are encoded before the clock is read again. */
const ROWS_AT_ONCE = 64;
/** Limits of one page of `StoredRows.keys`. */
const KEY_PAGE = { rows: 1024, bytes: 256 * 1024 } as const;

/** The key of a record, and the bucket or causal store that its row names. */
export interface StoredKey {
  readonly bucket: BucketId;
  readonly key: Key;
}

/** The rows of each bucket in the database, after the last batch. */
export class StoredRows {
  private readonly counts: Map<BucketId, BucketCounts>;
  /** Buckets whose counts this process has written. */
  private readonly witnessed = new Set<BucketId>();
  private readonly corrected = new Set<BucketId>();
  /** Returns how far the log is durable. */
  logEnd: () => number = () => 0;
  /** Rows of buckets that were cleared. */
  private readonly voided: ClearedBuckets;
  /** True if the next rows belong to a partial copy, which an older log would take as complete. */
  needsLogEnd = false;

  constructor(
    private readonly database: Database,
    private readonly values: ValueFiles,
    private readonly memory: RowMemory,
    counts: StoredCounts,
    callbacks: ClearingCallbacks,
  ) {
    this.counts = new Map(counts);
    const countsOf = (bucket: BucketId): BucketCounts | undefined => this.counts.get(bucket);
    this.voided = new ClearedBuckets(database, values, countsOf, callbacks);
  }

  /** Deletes the void rows that the last process has left. */
  resume(): void {
    this.voided.wake();
  }

  /** Returns the counts of all buckets together. */
  get total(): RecordCounts {
    const sum = new Counts();
    for (const { total } of this.counts.values()) {
      sum.records += total.records;
      sum.bytes += total.bytes;
    }
    return sum;
  }

  /** True while rows of cleared buckets are being deleted. */
  get hasVoidRows(): boolean {
    return this.voided.isBusy;
  }

  /** True if the bucket may have records. */
  has(bucket: BucketId): boolean {
    return (this.counts.get(bucket)?.total.records ?? 0) > 0;
  }

  /** Returns the edition of the bucket's rows. Those of any other one must be ignored. */
  edition(bucket: BucketId): number {
    return this.counts.get(bucket)?.edition ?? 0;
  }

  /** Yields the keys of all buckets in pages. `byte`: skips most keys that do not contain it. */
  async *keys(byte?: number): AsyncGenerator<StoredKey[]> {
    const pages = new RowPages(this.database, {
      ...ALL_RECORDS,
      highWaterMarkBytes: KEY_PAGE.bytes,
    });
    try {
      for (let rows; (rows = await pages.nextv(KEY_PAGE.rows)).length > 0;) {
        yield rows
          .filter(([key]) => byte === undefined || key.includes(byte))
          .filter(([key]) => editionOf(key) === this.edition(bucketOf(key)))
          .map(([key]) => ({ bucket: bucketOf(key), key: keyOf(key) }));
      }
    } finally {
      await pages.close();
    }
  }

  /** Returns the counts for a correction, which the next batch of the bucket stores. */
  countsToCorrect(bucket: BucketId): BucketCounts {
    this.corrected.add(bucket);
    return this.countsOf(bucket);
  }

  /** Stops deleting void rows. */
  async stop(): Promise<void> {
    await this.voided.stop();
  }

  /**
   * Writes the rows of the layer durably, as they are in memory by then, in batches of a limited
   * size. Each batch has the counts of its buckets, so that a crash never separates them.
   * `isAwaited`: true while it shall continue without pauses.
   */
  async drain(layer: Layer, isAwaited: () => boolean): Promise<void> {
    const pace = new Pace((tookMs) => (isAwaited() ? 0 : pauseInWriting(tookMs)));
    // A bucket gets no loaded rows after it was cleared in the same layer, so these come first.
    if (layer.loaded !== null) await this.load(layer.loaded);
    await this.voidRows(Array.from(layer.buckets.keys()).filter((one) => layer.isCleared(one)));
    let batch = new RowBatch(this.database, this.values);
    let rows = 0;
    for (const [bucket, { rows: places }] of layer.buckets) {
      if (places.length === 0) continue;
      const counts = this.countsOf(bucket);
      const changed = new Set<number>();
      for (const place of places) {
        const isLarge = this.put(batch, bucket, counts, place, changed) >= LARGE_BYTES;
        if ((isLarge || ++rows % ROWS_AT_ONCE === 0) && pace.isOver) await pace.rest();
        if (!batch.isFull) continue;
        this.putCounts(batch, bucket, changed);
        changed.clear();
        await batch.write();
        batch = new RowBatch(this.database, this.values);
      }
      this.putCounts(batch, bucket, changed);
    }
    await batch.write();
  }

  /** Installs the tables of these rows, together with the counts of their buckets. */
  private async load(loaded: LoadedRows): Promise<void> {
    await this.voidRows([]);
    const batch = new RowBatch(this.database, this.values);
    for (const [bucket, added] of loaded.counts) {
      this.countsOf(bucket).correct(new BucketCounts(), added, true);
      this.putCounts(batch, bucket, added.spaces.keys());
    }
    await this.database.commit(batch.batch, loaded.pages);
  }

  /**
   * Adds the present state of a row to the batch, and its namespace to `changed`. Returns the size
   * of the row in bytes.
   */
  private put(
    batch: RowBatch,
    bucket: BucketId,
    counts: BucketCounts,
    listed: RowPlace,
    changed: Set<number>,
  ): number {
    const { memory } = this;
    const place = memory.placeNow(listed);
    if (place === NOWHERE) return 0;
    const stored = memory.storedSize(place);
    const size = memory.size(place);
    const key = memory.keyBytes(place);
    // Counts depend only on the beginning of a key, and most keys are of `default`.
    const head = key[0] === 0xff ? key.toString('latin1', 0, SPACE_BYTES + 2) : '';
    changed.add(counts.change(head, stored, size));
    memory.setStoredSize(place, size);
    const value = memory.valueBytes(place);
    if (value === null && stored === null) return 0;
    const rowKey = recordKeyOf(bucket, counts.edition, key);
    batch.put(rowKey, value, memory.version(place), stored ?? 0);
    return rowKey.length + (size ?? 0);
  }

  private putCounts(batch: RowBatch, bucket: BucketId, namespaces: Iterable<number>): void {
    const counts = this.countsOf(bucket);
    const corrected = this.corrected.delete(bucket) ? counts.spaces.keys() : [];
    batch.putCounts(bucket, counts, [...namespaces, ...corrected], !this.witnessed.has(bucket));
    this.witnessed.add(bucket);
  }

  private countsOf(bucket: BucketId): BucketCounts {
    let counts = this.counts.get(bucket);
    if (counts === undefined) {
      counts = new BucketCounts();
      this.counts.set(bucket, counts);
    }
    return counts;
  }

  /**
   * Marks the rows of cleared buckets as void, durably, so that a later start ignores them. A
   * bucket whose records were all deleted gets a new edition, too, because `NewKeys` needs one
   * without tombstones.
   */
  private async voidRows(buckets: readonly BucketId[]): Promise<void> {
    const cleared = buckets
      .filter((bucket) => this.counts.has(bucket))
      .map((bucket) => [bucket, new BucketCounts((this.edition(bucket) + 1) % EDITIONS)] as const);
    if (cleared.length === 0 && !this.needsLogEnd) return;
    this.needsLogEnd = false;
    const marks = cleared.flatMap(([bucket, counts]) => {
      const key = voidKey(bucket, this.edition(bucket));
      return [countsRow(bucket, counts), ...(this.has(bucket) ? [{ key, value: key }] : [])];
    });
    // If the disk lost the end of the log, which records that the buckets were dropped, they would
    // seem to be complete. Storing the end of the log prevents a start in that state.
    const end = new ByteWriter();
    end.number(this.logEnd());
    const batch = this.database.batch().put(LOG_END_KEY, encodeBytes(LOG_END_KEY, end.written()));
    for (const { key, value } of marks) batch.put(key, value);
    for (const [bucket] of cleared) {
      for (const space of this.countsOf(bucket).spaces.keys()) batch.del(countsKey(bucket, space));
    }
    await this.database.commit(batch);
    for (const [bucket, counts] of cleared) this.counts.set(bucket, counts);
    this.voided.wake();
  }
}
