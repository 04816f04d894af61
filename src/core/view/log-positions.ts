import {
  type BucketId,
  type Epoch,
  type Key,
  type Sequence,
  type Version,
  MAX_EPOCH,
} from '../common/ids.js';
import type { Change, Follow, KeyVersion, OrderedAnswer } from '../common/ordered.js';

/** An answer to a `follow`, with the position that was asked for. */
export interface Followed {
  readonly after: Sequence;
  /** Epoch of the answer. */
  readonly epoch: Epoch;
  readonly answer: OrderedAnswer;
}

interface Position {
  readonly sequence: Sequence;
  readonly epoch: Epoch;
}

const NO_POSITION: Position = { sequence: 0, epoch: 0 };
const RUN = /^(\d{1,5})-(\d{1,16})-(\d{1,10})$/;

/**
 * The progress of a watch of hashed keys: for each bucket, everything up to a sequence was seen.
 * The sequences of a bucket grow also when it gets another log, so the position outlives that.
 */
export class LogPositions {
  private readonly all: Position[];

  constructor(
    /** First bucket of the pool. */
    private readonly first: BucketId,
    count: number,
  ) {
    this.all = Array.from({ length: count }, () => NO_POSITION);
  }

  /** Reads the positions from a token; null if it is not one of this pool. */
  static read(token: string, first: BucketId, count: number): LogPositions | null {
    const [start, ...runs] = token.split('.');
    const positions = new LogPositions(first, 0);
    for (const run of runs) {
      const [length = 0, sequence = 0, epoch = 0] = (RUN.exec(run) ?? []).slice(1).map(Number);
      const left = count - positions.all.length;
      if (length === 0 || length > left || epoch === 0 || epoch > MAX_EPOCH) return null;
      if (!Number.isSafeInteger(sequence)) return null;
      for (let at = 0; at < length; at += 1) positions.all.push({ sequence, epoch });
    }
    return start === String(first) && positions.all.length === count ? positions : null;
  }

  /** The positions as text. Buckets with the same position are one part of it. */
  get token(): string {
    const runs: string[] = [];
    let from = 0;
    for (let at = 1; at <= this.all.length; at += 1) {
      const { sequence, epoch } = this.all[from]!;
      if (this.all[at]?.sequence === sequence && this.all[at]?.epoch === epoch) continue;
      runs.push(`${at - from}-${sequence}-${epoch}`);
      from = at;
    }
    return [this.first, ...runs].join('.');
  }

  sequenceOf(bucket: BucketId): Sequence {
    return this.all[bucket - this.first]?.sequence ?? 0;
  }

  /** Returns the bucket that is furthest behind, and its position. */
  next(buckets: readonly BucketId[]): Pick<Follow, 'after' | 'epoch'> & { bucket: BucketId } {
    let [bucket = this.first] = buckets;
    for (const one of buckets) if (this.sequenceOf(one) < this.sequenceOf(bucket)) bucket = one;
    const { sequence: after, epoch } = this.all[bucket - this.first] ?? NO_POSITION;
    return { bucket, after, epoch };
  }

  /**
   * Yields the changes that were not seen yet, and moves on with each. An answer may repeat what
   * another one had, because it may cover buckets that got another log meanwhile.
   */
  *take(
    { after, epoch, answer }: Followed,
    bucketOf: (key: Key) => BucketId,
  ): Generator<Change, void> {
    const covered = new Set(answer.buckets.filter((one) => this.sequenceOf(one) >= after));
    for (const { revision, versions, previous = [] } of answer.changes) {
      const fresh = versions.filter(({ key }) => {
        const bucket = bucketOf(key);
        return covered.has(bucket) && this.sequenceOf(bucket) < revision;
      });
      this.advance(covered, { sequence: revision, epoch });
      if (fresh.length > 0) yield { revision, versions: fresh, previous };
    }
    this.advance(covered, { sequence: answer.revision, epoch });
  }

  private advance(buckets: Iterable<BucketId>, position: Position): void {
    for (const bucket of buckets) {
      const at = bucket - this.first;
      const before = this.all[at];
      if (before !== undefined && before.sequence <= position.sequence) this.all[at] = position;
    }
  }
}

/**
 * Joins the records that were read at the start of a watch with the changes made meanwhile: a
 * change is skipped if the record that was read has it already.
 */
export class SnapshotFilter {
  /** Versions of the records that may have been written since the watch began. */
  private readonly read = new Map<Key, Version>();
  private readonly oldest = new Map<BucketId, Version>();

  /** `oldest`: changes of these buckets after the start have this version or a later one. */
  begin(buckets: readonly BucketId[], oldest: Version): void {
    for (const bucket of buckets) this.oldest.set(bucket, oldest);
  }

  noteRead(key: Key, bucket: BucketId, version: Version): void {
    if (version >= (this.oldest.get(bucket) ?? 0)) this.read.set(key, version);
  }

  isNew({ key, modified }: KeyVersion): boolean {
    return modified > (this.read.get(key) ?? 0);
  }
}
