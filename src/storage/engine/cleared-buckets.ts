import type { Buffer } from 'node:buffer';

import type { BucketId } from '../../core/common/ids.js';
import type { Database } from './open.js';
import { ALL_RECORDS, ALL_VOID, bucketOf, type CountsRow, editionOf } from './rows.js';

/** Rows that are read in one turn of the event loop. A step ends when it has as many to delete. */
const ROWS_AT_ONCE = 256;
/** Most rows that one step reads. */
const STEP_ROWS = 4096;
/** Pause between two steps, ms. */
const PAUSE_MS = 100;
/** Pause while a bucket takes space twice, because it came back, ms. */
const SHORT_PAUSE_MS = 5;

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
  /** End of the last step. */
  private last: Promise<void> = Promise.resolve();
  private stopped = false;

  constructor(
    private readonly database: Database,
    private readonly countsOf: (bucket: BucketId) => CountsRow | undefined,
    private readonly onFailure: (error: unknown) => void,
    /** Called when the last void row of a bucket is durably deleted. */
    private readonly onEmptied: (bucket: BucketId) => void = () => undefined,
  ) {}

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

  private schedule(): void {
    if (this.timer !== null || this.stopped) return;
    if (!this.isAwake && this.marks.length === 0) return;
    const isBack = this.marks.some((mark) => (this.countsOf(bucketOf(mark))?.records ?? 0) > 0);
    const step = async (): Promise<void> => {
      await (this.marks.length === 0 ? this.begin() : this.deleteSome());
      this.timer = null;
      this.schedule();
    };
    this.timer = setTimeout(
      () => void (this.last = step().catch(this.onFailure)),
      isBack ? SHORT_PAUSE_MS : PAUSE_MS,
    ).unref();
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
    const batch = this.database.batch();
    const rows = this.database.keys({ gt: this.after, lt: ALL_RECORDS.lt });
    let isLast = false;
    for (let read = 0; !isLast && read < STEP_ROWS && batch.length < ROWS_AT_ONCE;) {
      const some = await rows.nextv(ROWS_AT_ONCE);
      for (const row of some) if (this.isVoid(row)) batch.del(row);
      this.after = some.at(-1) ?? this.after;
      read += some.length;
      isLast = some.length === 0;
    }
    await rows.close();
    if (isLast) for (const mark of this.marks) batch.del(mark);
    await batch.write({ sync: true });
    if (!isLast) return;
    for (const mark of this.marks) this.onEmptied(bucketOf(mark));
    this.marks = [];
  }
}
