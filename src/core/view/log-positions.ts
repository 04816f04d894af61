import { type BucketSpans, countUpTo, isInSpans, spansOf } from './bucket-spans.js';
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
  /** The buckets from `bounds[at]` to before `bounds[at + 1]` are a run, and are at `all[at]`. */
  private readonly bounds: BucketId[];
  private readonly all: Position[];

  constructor(
    /** First bucket of the pool. */
    private readonly first: BucketId,
    count: number,
  ) {
    this.bounds = count > 0 ? [first, first + count] : [first];
    this.all = count > 0 ? [NO_POSITION] : [];
  }

  /** Reads the positions from a token; null if it is not one of this pool. */
  static read(token: string, first: BucketId, count: number): LogPositions | null {
    const [start, ...runs] = token.split('.');
    const positions = new LogPositions(first, 0);
    let left = count;
    for (const run of runs) {
      const [length = 0, sequence = 0, epoch = 0] = (RUN.exec(run) ?? []).slice(1).map(Number);
      if (length === 0 || length > left || epoch === 0 || epoch > MAX_EPOCH) return null;
      if (!Number.isSafeInteger(sequence)) return null;
      left -= length;
      positions.all.push({ sequence, epoch });
      positions.bounds.push(first + count - left);
    }
    return start === String(first) && left === 0 ? positions : null;
  }

  /** The positions as text. Buckets with the same position are one part of it. */
  get token(): string {
    const runs: string[] = [];
    let from = 0;
    for (let at = 1; at <= this.all.length; at += 1) {
      const { sequence, epoch } = this.all[from]!;
      if (this.all[at]?.sequence === sequence && this.all[at]?.epoch === epoch) continue;
      runs.push(`${this.bounds[at]! - this.bounds[from]!}-${sequence}-${epoch}`);
      from = at;
    }
    return [this.first, ...runs].join('.');
  }

  sequenceOf(bucket: BucketId): Sequence {
    return this.all[this.runOf(bucket)]?.sequence ?? 0;
  }

  /** Returns the bucket that is furthest behind, and its position. */
  next(buckets: readonly BucketId[]): Pick<Follow, 'after' | 'epoch'> & { bucket: BucketId } {
    const runs = this.runsIn(spansOf(buckets));
    let [last = 0] = runs;
    for (const run of runs) if (this.all[run]!.sequence < this.all[last]!.sequence) last = run;
    const { sequence: after, epoch } = this.all[last] ?? NO_POSITION;
    return { bucket: this.bounds[last]!, after, epoch };
  }

  /**
   * Yields the changes that were not seen yet, and moves on with each. An answer may repeat what
   * another one had, because it may cover buckets that got another log meanwhile.
   */
  *take(
    { after, epoch, answer }: Followed,
    bucketOf: (key: Key) => BucketId,
  ): Generator<Change, void> {
    const covered = new Set(
      this.runsIn(answer.buckets).filter((run) => this.all[run]!.sequence >= after),
    );
    for (const { revision, versions, previous = [] } of answer.changes) {
      const fresh = versions.filter(({ key }) => {
        const run = this.runOf(bucketOf(key));
        return covered.has(run) && this.all[run]!.sequence < revision;
      });
      this.advance(covered, { sequence: revision, epoch });
      if (fresh.length > 0) yield { revision, versions: fresh, previous };
    }
    this.advance(covered, { sequence: answer.revision, epoch });
  }

  private advance(runs: Iterable<number>, position: Position): void {
    for (const run of runs)
      if (this.all[run]!.sequence <= position.sequence) this.all[run] = position;
  }

  private runOf(bucket: BucketId): number {
    return countUpTo(bucket, this.bounds) - 1;
  }

  /** Splits the runs that are partly in the spans, and returns those that are in them. */
  private runsIn(spans: BucketSpans): number[] {
    const { bounds, all } = this;
    for (const bound of spans) {
      const run = this.runOf(bound);
      if (all[run] === undefined || bounds[run] === bound) continue;
      bounds.splice(run + 1, 0, bound);
      all.splice(run + 1, 0, all[run]);
    }
    return Array.from(all.keys()).filter((run) => isInSpans(bounds[run]!, spans));
  }
}

/**
 * Joins the records that were read at the start of a watch with the changes made meanwhile: a
 * change is skipped if the record that was read has it already.
 */
export class SnapshotFilter {
  /** Versions of the records that may have been written since the watch began. */
  private readonly read = new Map<Key, Version>();
  private readonly starts: { readonly buckets: BucketSpans; readonly oldest: Version }[] = [];

  /** `oldest`: changes of these buckets after the start have this version or a later one. */
  begin(buckets: BucketSpans, oldest: Version): void {
    this.starts.push({ buckets, oldest });
  }

  noteRead(key: Key, bucket: BucketId, version: Version): void {
    const start = this.starts.findLast(({ buckets }) => isInSpans(bucket, buckets));
    if (version >= (start?.oldest ?? 0)) this.read.set(key, version);
  }

  isNew({ key, modified }: KeyVersion): boolean {
    return modified > (this.read.get(key) ?? 0);
  }
}
