import type { Buffer } from 'node:buffer';

import type { BucketId } from '../../core/common/ids.js';
import type { Database } from './open.js';
import { countsKey, encodeCounts, recordRange } from './rows.js';

/** Rows of one batch, which is encoded in one turn of the event loop. */
const DELETES_AT_ONCE = 256;
/** Pause between two batches in the background, ms. */
const PAUSE_MS = 100;

/**
 * Buckets whose rows are void, as their counts record durably. The rows are deleted slowly in the
 * background, because a server that has just handed buckets over is busy. A write to such a bucket
 * first waits until the bucket is empty.
 *
 * Every batch is flushed. The engine's own way of clearing a range flushes nothing, and the table
 * file that would make it durable blocks every read until it is written.
 */
export class ClearedBuckets {
  /** Maps a bucket to the row that was deleted last, or to the start of the bucket. */
  private readonly buckets = new Map<BucketId, Buffer>();
  private timer: NodeJS.Timeout | null = null;
  /** End of the last batch, because batches run one at a time. */
  private last: Promise<void> = Promise.resolve();
  private stopped = false;

  constructor(
    private readonly database: Database,
    private readonly onFailure: (error: unknown) => void,
    /** Called when the last row of a bucket is durably deleted. */
    private readonly onEmptied: (bucket: BucketId) => void = () => undefined,
  ) {}

  /** True if the engine's rows of the bucket must be ignored. */
  has(bucket: BucketId): boolean {
    return this.buckets.has(bucket);
  }

  add(bucket: BucketId): void {
    this.buckets.set(bucket, recordRange(bucket).gt);
    this.schedule();
  }

  /** Resolves when the bucket is empty and its counts record that durably. */
  empty(bucket: BucketId): Promise<void> {
    return this.inTurn(async () => {
      while (this.has(bucket)) await this.deleteSome(bucket);
    });
  }

  /** Stops deleting. The remaining rows are deleted after the next start. */
  async stop(): Promise<void> {
    this.stopped = true;
    if (this.timer !== null) clearTimeout(this.timer);
    await this.last;
  }

  private schedule(): void {
    if (this.timer !== null || this.stopped) return;
    this.timer = setTimeout(() => {
      this.inTurn(async () => {
        this.timer = null;
        const [bucket] = this.buckets.keys();
        if (bucket === undefined) return;
        await this.deleteSome(bucket);
        this.schedule();
      }).catch(this.onFailure);
    }, PAUSE_MS);
  }

  private inTurn(work: () => Promise<void>): Promise<void> {
    const turn = this.last.then(work);
    this.last = turn.catch(() => undefined);
    return turn;
  }

  private async deleteSome(bucket: BucketId): Promise<void> {
    const { lt } = recordRange(bucket);
    const gt = this.buckets.get(bucket)!;
    const rows = await this.database.keys({ gt, lt, limit: DELETES_AT_ONCE }).all();
    const batch = this.database.batch();
    for (const row of rows) batch.del(row);
    const isLast = rows.length < DELETES_AT_ONCE;
    if (isLast) {
      const key = countsKey(bucket);
      batch.put(key, encodeCounts(key, { records: 0, bytes: 0, clearing: false }));
    }
    await batch.write({ sync: true });
    if (isLast) {
      this.buckets.delete(bucket);
      this.onEmptied(bucket);
    } else this.buckets.set(bucket, rows.at(-1)!);
  }
}
