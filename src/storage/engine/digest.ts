import { Buffer } from 'node:buffer';
import { createHash, type Hash } from 'node:crypto';

import type { BucketId, Key } from '../../core/common/ids.js';
import type { StoredRecord } from '../../core/common/operation.js';
import { isStoredAsLost } from '../../core/protocol/causal-record.js';
import {
  type DamagedBucket,
  type DigestOptions,
  isDamageMark,
  MOST_DAMAGED,
} from '../../core/protocol/outbox.js';
import { earlierEnd } from '../../core/records/range-lists.js';
import { Pace, type PauseAfter } from './pace.js';
import { damagedKey } from './rows.js';
import type { Merge } from './scan.js';
import type { Tallies, Tally } from './tally.js';

/** A part ends early when the changes that wait for its end have this size: see `Tally`. */
const WAITING_BYTES = 16 * 1024 * 1024;
/** The digest of intact records that are not compared. */
const INTACT = 'intact';

/** What a digest has found in one bucket. */
interface Sum {
  /** SHA-256 over the keys, versions and values. */
  readonly hash: Hash | null;
  /** Null if the part continues no pass. */
  readonly tally: Tally | null;
  isIntact: boolean;
}

/** The read of the first part of a range, as of one instant: see `DigestOptions`. */
export class Digest {
  readonly beganMs = performance.now();
  readonly pace: Pace;
  readonly sums = new Map<BucketId, Sum>();
  readonly damage: DamagedBucket[] = [];
  records = 0;
  /** See `Tally.begin`. */
  waitingBytes = 0;
  private bytes = 0;
  private readonly head = Buffer.alloc(16);

  constructor(
    buckets: readonly BucketId[],
    private readonly options: DigestOptions,
    tallies: Tallies,
    pauseAfter: PauseAfter,
  ) {
    const { purpose, start } = options;
    // No pause reaches beyond the time limit.
    this.pace = new Pace((tookMs) =>
      this.leftMs > 0 ? Math.min(pauseAfter(tookMs), this.leftMs) : 0,
    );
    for (const bucket of buckets) {
      const tally = tallies.of(bucket, purpose, start);
      this.sums.set(bucket, {
        hash: purpose === 'scrub' ? createHash('sha256') : null,
        tally: tally?.begin(start, this) === true ? tally : null,
        isIntact: true,
      });
    }
  }

  private get leftMs(): number {
    return Math.max(0, this.beganMs + this.options.ms - performance.now());
  }

  /** Reads the part, and closes the merge. Resolves to the end of the part. */
  async read(merge: Merge): Promise<Key> {
    const { options, pace } = this;
    const { start, end } = options;
    let last: Key | null = null;
    const reached = (): Key => (last === null ? '' : `${last}\0`);
    const isOver = (): boolean => this.leftMs === 0 || this.waitingBytes > WAITING_BYTES;
    try {
      do {
        for (let record = merge.next(); record !== null; record = merge.next()) {
          this.add(merge.bucket, record);
          // A damaged key may be out of order.
          if (record.key >= start) last = record.key;
          const isFull = this.records >= options.records || this.bytes >= options.bytes;
          if (!isFull && !pace.isOver) continue;
          if (last !== null && (isFull || isOver())) return earlierEnd(reached(), end);
          await pace.rest();
        }
        // Rows of other buckets may follow for gigabytes.
        const upTo = merge.lacksValue ? undefined : merge.endAfter([])?.passed;
        const passed = upTo === undefined || upTo < reached() ? reached() : `${upTo}\0`;
        if (passed > start && isOver()) return earlierEnd(passed, end);
        if (pace.isOver) await pace.rest();
      } while (await merge.read(Infinity));
      return end;
    } finally {
      await merge.close();
    }
  }

  digestOf(bucket: BucketId): string {
    const { hash, isIntact } = this.sums.get(bucket)!;
    return isIntact ? (hash?.digest('hex') ?? INTACT) : '';
  }

  private add(bucket: BucketId, record: StoredRecord): void {
    const { key, value, version } = record;
    const { head, damage } = this;
    const sum = this.sums.get(bucket)!;
    if (sum.hash !== null) {
      head.writeUInt32BE(key.length);
      head.writeUInt32BE(value.length, 4);
      head.writeDoubleBE(version, 8);
      sum.hash.update(head).update(key, 'latin1').update(value);
    }
    this.records += 1;
    this.bytes += key.length + value.length;
    sum.tally?.onRead(key, key.length + value.length);
    const isStrict = this.options.purpose === 'release';
    if (!isDamageMark(record) && !(isStrict && isStoredAsLost(bucket, record))) return;
    sum.isIntact = false;
    if (sum.tally !== null) sum.tally.isIntact = false;
    if (damage.length < MOST_DAMAGED) damage.push(damagedKey(bucket, key));
  }
}
