import type { Buffer } from 'node:buffer';

import type { BucketId, Key } from '../../core/common/ids.js';
import { ByteReader, ByteWriter } from '../codec/bytes.js';
import type { BucketCounts } from './bucket-counts.js';
import type { Database, DatabaseBatch } from './open.js';
import { Pace, pauseInWriting } from './pace.js';
import {
  bucketOf,
  decodeBytes,
  editionOf,
  encodeBytes,
  isIntact,
  keyOf,
  rowRange,
  tallyKey,
} from './rows.js';

const ROWS_AT_ONCE = 512;

/** The rows of a bucket before `mark`: those that the steps have found, plus later changes. */
export class Tally {
  /** Set while a step counts the rows up to `end`: their change since its snapshot. */
  step: { readonly end: Key; change: number } | null = null;

  constructor(
    readonly edition: number,
    public mark: Key = '',
    public rows = 0,
  ) {}

  /** `rows`: 1 for a new row, -1 for a deleted one. */
  change(key: Key, rows: number): void {
    if (key < this.mark) this.rows += rows;
    else if (this.step !== null && key < this.step.end) this.step.change += rows;
  }
}

/** Numbers of rows of a bucket, at one instant. */
export interface Counted {
  readonly found: number;
  readonly written: number;
}

/**
 * Counts the rows of buckets in steps, so that a read notices vanished rows although writes and
 * restarts come between its steps (M2). Each batch of rows has the tally of their bucket.
 */
export class StepCounts {
  private readonly tallies = new Map<BucketId, Tally>();

  constructor(
    private readonly database: Database,
    private readonly counts: ReadonlyMap<BucketId, BucketCounts>,
    /** Runs the work while no batch of rows is under way. */
    private readonly betweenDrains: <T>(work: () => T | Promise<T>) => Promise<T>,
  ) {
    for (const [bucket, { edition }] of counts) {
      const key = tallyKey(bucket);
      const row = database.getSync(key);
      if (row === undefined) continue;
      // Without its tally, the next step counts from the first key.
      this.tallies.set(bucket, isIntact(key, row) ? decoded(key, row) : new Tally(edition));
    }
  }

  /** Returns the tally of a bucket that is being counted. */
  of(bucket: BucketId): Tally | undefined {
    const tally = this.tallies.get(bucket);
    return tally !== undefined && tally.edition === this.editionOf(bucket) ? tally : undefined;
  }

  /** Adds the tally of the bucket to the batch, if there is one. */
  store(batch: DatabaseBatch, bucket: BucketId): void {
    const tally = this.of(bucket);
    if (tally === undefined) return;
    const out = new ByteWriter();
    out.u32(tally.edition);
    out.number(tally.rows);
    out.binary(tally.mark);
    batch.put(tallyKey(bucket), encodeBytes(tallyKey(bucket), out.written()));
  }

  /**
   * Counts up to the key `end`, durably; '' is the end of all keys, for which it returns the sums.
   * Ignores buckets that have had no first step. Only one call may be under way.
   */
  async step(
    buckets: readonly BucketId[],
    isFirst: boolean,
    end: Key,
  ): Promise<Map<BucketId, Counted>> {
    const { open, snapshot } = await this.betweenDrains(() => {
      for (const bucket of isFirst ? buckets : []) {
        // A start loads only the tallies of buckets that have had rows.
        if (this.counts.has(bucket)) this.tallies.set(bucket, new Tally(this.editionOf(bucket)));
      }
      return { open: this.open(buckets, end), snapshot: this.database.snapshot() };
    });
    await this.count(open, end, snapshot).finally(() => snapshot.close());
    const sums = new Map<BucketId, Counted>();
    await this.betweenDrains(() => {
      const batch = this.database.batch();
      for (const [bucket, { tally, before, rows, written }] of open) {
        const { change } = tally.step!;
        tally.step = null;
        if (this.of(bucket) !== tally) continue;
        // The last step leaves the tally, so that its repetition finds the same lack.
        if (end === '') sums.set(bucket, { found: before + rows, written });
        else Object.assign(tally, { mark: end, rows: tally.rows + rows + change });
        this.store(batch, bucket);
      }
      return this.database.commit(batch);
    });
    return sums;
  }

  /** Call for buckets whose number of rows is known to be right. */
  async end(buckets: readonly BucketId[]): Promise<void> {
    const ended = buckets.filter((bucket) => this.tallies.has(bucket));
    if (ended.length === 0) return;
    await this.betweenDrains(() => {
      const batch = this.database.batch();
      for (const bucket of ended) {
        this.tallies.delete(bucket);
        batch.del(tallyKey(bucket));
      }
      return this.database.commit(batch);
    });
  }

  private open(buckets: readonly BucketId[], end: Key): Map<BucketId, OpenStep> {
    const open = new Map<BucketId, OpenStep>();
    for (const bucket of buckets) {
      const tally = this.of(bucket);
      if (tally === undefined || (end !== '' && end <= tally.mark)) continue;
      tally.step = { end, change: 0 };
      const written = this.counts.get(bucket)?.total.records ?? 0;
      open.set(bucket, { tally, before: tally.rows, written, rows: 0 });
    }
    return open;
  }

  private async count(
    open: ReadonlyMap<BucketId, OpenStep>,
    end: Key,
    snapshot: ReturnType<Database['snapshot']>,
  ): Promise<void> {
    const [first] = open.keys();
    if (first === undefined) return;
    const start = Array.from(open.values(), ({ tally }) => tally.mark).toSorted()[0]!;
    const keys = this.database.keys({ ...rowRange(first, { start, end }), snapshot });
    const pace = new Pace(pauseInWriting);
    try {
      for (let some: Buffer[]; (some = await keys.nextv(ROWS_AT_ONCE)).length > 0;) {
        for (const key of some) {
          const one = open.get(bucketOf(key));
          if (one?.tally.edition === editionOf(key) && keyOf(key) >= one.tally.mark) one.rows += 1;
        }
        if (pace.isOver) await pace.rest();
      }
    } finally {
      await keys.close();
    }
  }

  private editionOf(bucket: BucketId): number {
    return this.counts.get(bucket)?.edition ?? 0;
  }
}

/** One bucket in the snapshot of a step. */
interface OpenStep {
  readonly tally: Tally;
  /** Rows before the mark. */
  readonly before: number;
  /** Rows that the whole bucket should have. */
  readonly written: number;
  /** Rows from the mark to the end of the step. */
  rows: number;
}

function decoded(key: Buffer, row: Buffer): Tally {
  const input = new ByteReader(decodeBytes(key, row));
  const [edition, rows] = [input.u32(), input.number()];
  return new Tally(edition, input.binary(), rows);
}
