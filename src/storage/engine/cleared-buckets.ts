import type { Buffer } from 'node:buffer';

import type { BucketId } from '../../core/common/ids.js';
import type { BucketCounts } from './bucket-counts.js';
import type { Database } from './open.js';
import type { PauseAfter } from './pace.js';
import { RowBatch } from './row-batch.js';
import { RowPages } from './row-pages.js';
import { ALL_RECORDS, ALL_VOID, bucketOf, editionOf } from './rows.js';
import type { ValueFiles } from './value-files.js';
import { sized } from '../test-sizes.js';

/** Rows that are read in one turn of the event loop. */
const ROWS_AT_ONCE = 256;
/** The iterator stops reading ahead when it has this many bytes. */
const BYTES_AT_ONCE = 256 * 1024;
/** Most rows that one step reads. */
const STEP_ROWS = sized('clearedRows', 8192);

export interface ClearingCallbacks {
  readonly onFailure: (error: unknown) => void;
  readonly pauseAfter: PauseAfter;
}

/**
 * Deletes the void rows of cleared buckets, in one pass over the records for all of them. The pass
 * is slow, because a server that has just handed buckets over is busy. A bucket that comes back
 * does not wait for it: its new rows have another edition, and so other row keys.
 *
 * Every batch is flushed. The engine's own way of clearing a range flushes nothing, and the table
 * file that would make it durable blocks every read until it is written.
 */
export class ClearedBuckets {
  /** The marks (`voidKey`) that existed when the pass began. Later ones need another pass. */
  private marks: readonly Buffer[] = [];
  /** The last row that the pass has read. */
  private after = ALL_RECORDS.gte;
  private isAwake = false;
  private timer: NodeJS.Timeout | null = null;
  /** Resolves when the last step has finished. */
  private last: Promise<void> = Promise.resolve();
  private stopped = false;

  constructor(
    private readonly database: Database,
    private readonly values: ValueFiles,
    private readonly countsOf: (bucket: BucketId) => BucketCounts | undefined,
    private readonly callbacks: ClearingCallbacks,
  ) {}

  /** True while void rows are being deleted. */
  get isBusy(): boolean {
    return this.marks.length > 0;
  }

  /** Looks for marks. Call at the start, and when `countsOf` has the edition after a new one. */
  wake(): void {
    this.isAwake = true;
    this.schedule();
  }

  /** Stops deleting. The remaining rows are deleted after the next start. */
  async stop(): Promise<void> {
    this.stopped = true;
    if (this.timer !== null) clearTimeout(this.timer);
    await this.last;
  }

  /** `tookMs`: duration of the step before. */
  private schedule(tookMs = 0): void {
    if (this.timer !== null || this.stopped) return;
    if (!this.isAwake && this.marks.length === 0) return;
    const { onFailure, pauseAfter } = this.callbacks;
    const step = async (): Promise<void> => {
      const beganMs = performance.now();
      await (this.marks.length === 0 ? this.begin() : this.deleteSome());
      this.timer = null;
      this.schedule(performance.now() - beganMs);
    };
    const pauseMs = pauseAfter(tookMs);
    this.timer = setTimeout(() => void (this.last = step().catch(onFailure)), pauseMs).unref();
  }

  private async begin(): Promise<void> {
    this.isAwake = false;
    const marks = await this.database.keys(ALL_VOID).all();
    // A mark is written before `countsOf` changes, and `wake` follows.
    this.marks = marks.filter((mark) => this.isVoid(mark));
    this.after = ALL_RECORDS.gte;
  }

  private isVoid(rowKey: Buffer): boolean {
    return editionOf(rowKey) !== (this.countsOf(bucketOf(rowKey))?.edition ?? 0);
  }

  private async deleteSome(): Promise<void> {
    const batch = new RowBatch(this.database, this.values);
    const rows = new RowPages(this.database, {
      gt: this.after,
      lt: ALL_RECORDS.lt,
      highWaterMarkBytes: BYTES_AT_ONCE,
    });
    let isLast = false;
    for (let read = 0; !isLast && read < STEP_ROWS && !batch.isFull;) {
      const some = await rows.nextv(ROWS_AT_ONCE);
      for (const [key, row] of some) if (this.isVoid(key)) batch.remove(key, row);
      this.after = some.at(-1)?.[0] ?? this.after;
      read += some.length;
      isLast = some.length === 0;
    }
    await rows.close();
    if (isLast) for (const mark of this.marks) batch.put(mark, null, 0, 0);
    await batch.write();
    if (isLast) this.marks = [];
  }
}
