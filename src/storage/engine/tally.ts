import type { BucketId, Key } from '../../core/common/ids.js';
import type { DigestPurpose } from '../../core/protocol/outbox.js';
import { BucketCounts } from './bucket-counts.js';

/** Memory of a waiting change, beside its key. */
const CHANGE_BYTES = 96;

type Change = Parameters<BucketCounts['change']>;

/**
 * Counts the records of a bucket during a pass that reads each part of the keys at another instant.
 *
 * Invariant: between two parts, `counts` has the records that are before `passed` now, as far as
 * their rows exist. So it ends with the bucket's counts, unless rows have vanished.
 */
export class Tally {
  readonly counts = new BucketCounts();
  /** False if a record was damaged, so that its size is unknown. */
  isIntact = true;
  passed: Key = '';
  /** While a part is read: the changes from `passed` on, because its end is not known yet. */
  private waiting: Change[] | null = null;
  private part = { waitingBytes: 0 };

  /** Call at the instant of a part. Returns false if the part does not continue the pass. */
  begin(start: Key, part: { waitingBytes: number }): boolean {
    if (this.waiting !== null || start > this.passed) return false;
    this.waiting = [];
    this.part = part;
    return true;
  }

  /** Counts a record of the part, unless an earlier part has reached beyond its key. */
  onRead(key: Key, size: number): void {
    if (key >= this.passed) this.counts.change(key, null, size);
  }

  onWritten(key: Key, before: number | null, after: number | null): void {
    if (key < this.passed) this.counts.change(key, before, after);
    else if (this.waiting !== null) {
      this.waiting.push([key, before, after]);
      this.part.waitingBytes += CHANGE_BYTES + key.length;
    }
  }

  /** `end`: of the part; '' is after all keys. */
  finish(end: Key): void {
    for (const change of this.waiting!) {
      if (end === '' || change[0] < end) this.counts.change(...change);
    }
    this.waiting = null;
    if (end > this.passed) this.passed = end;
  }
}

/** The tallies of the passes that have not finished: at most one for each bucket and purpose. */
export class Tallies {
  private readonly byBucket = new Map<BucketId, Map<DigestPurpose, Tally>>();

  /** Returns the tally of the pass; a new one if it begins here. */
  of(bucket: BucketId, purpose: DigestPurpose, start: Key): Tally | undefined {
    const all = this.byBucket.get(bucket) ?? new Map<DigestPurpose, Tally>();
    if (start === '') this.byBucket.set(bucket, all.set(purpose, new Tally()));
    return all.get(purpose);
  }

  /** Finishes a pass. Returns false if the bucket was cleared, or another pass has begun. */
  remove(bucket: BucketId, purpose: DigestPurpose, tally: Tally): boolean {
    const all = this.byBucket.get(bucket);
    if (all?.get(purpose) !== tally) return false;
    all.delete(purpose);
    if (all.size === 0) this.byBucket.delete(bucket);
    return true;
  }

  /** Call for each write. The sizes are null where there is no record. */
  onWritten(bucket: BucketId, key: Key, before: number | null, after: number | null): void {
    const all = before === after ? undefined : this.byBucket.get(bucket);
    if (all !== undefined) for (const tally of all.values()) tally.onWritten(key, before, after);
  }

  onCleared(bucket: BucketId): void {
    this.byBucket.delete(bucket);
  }
}
