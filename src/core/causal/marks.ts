import type { BucketId, Epoch, Ordinal } from '../common/ids.js';
import { covers, joined, type Vector } from '../common/version-vector.js';
import type { CausalMark } from '../protocol/causal-messages.js';
import { dropForgotten, type LogRow, type View } from '../view/view.js';
import type { CausalBucket } from './bucket.js';

/** A mark whose writes have all arrived. */
export type Mark = Pick<CausalMark, 'epoch' | 'upTo' | 'isConfirmed'>;

/** Entry of `CausalChange.marked` with the epoch of the mark. */
const EPOCH: Ordinal = 0;

/**
 * The last mark of each other server. One log record has a mark for all buckets, because a server
 * that has failed cannot repeat it after a crash of this one (D5).
 */
export class Marks {
  private readonly marks = new Map<Ordinal, Mark>();

  constructor(private readonly self: Ordinal) {}

  get(server: Ordinal): Mark | undefined {
    return this.marks.get(server);
  }

  /** Returns the `CausalChange.marked` to log, or null if the mark adds nothing. */
  take(server: Ordinal, { epoch, upTo, isConfirmed }: Mark): Vector | null {
    const last = this.marks.get(server);
    this.marks.set(server, { epoch, upTo, isConfirmed });
    const isLogged = last?.isConfirmed === true && last.epoch === epoch && last.upTo === upTo;
    if (isLogged || !isConfirmed || upTo === 0) return null;
    return new Map([[server, upTo]]).set(EPOCH, epoch);
  }

  /** Takes what `take` has returned. */
  replay(marked: Vector): void {
    const epoch = marked.get(EPOCH) ?? 0;
    for (const [server, upTo] of marked) {
      if (server !== EPOCH) this.marks.set(server, { epoch, upTo, isConfirmed: true });
    }
  }

  forgetServers(view: View): void {
    dropForgotten(view, this.marks);
  }

  /**
   * Adds the marks to `CausalBucket.marked`, as far as they count in that view. Call it before the
   * view is replaced, because marks say nothing about a later row, and before a checkpoint.
   */
  keepIn(buckets: ReadonlyMap<BucketId, CausalBucket>, { logs, epoch }: View): void {
    for (const row of logs.values()) {
      const marked = this.under(row, epoch);
      for (const id of marked.size === 0 ? [] : row.buckets) {
        const bucket = buckets.get(id);
        if (bucket === undefined || covers(bucket.marked, marked)) continue;
        bucket.marked = joined(marked, bucket.marked);
        bucket.dirty = true;
      }
    }
  }

  private under(row: LogRow, epoch: Epoch): Vector {
    const marked = new Map<Ordinal, number>();
    // A row keeps its epoch when learners come, so only replicas were counted all the time.
    if (!row.replicas.includes(this.self)) return marked;
    for (const server of row.replicas) {
      const mark = this.marks.get(server);
      if (mark?.isConfirmed !== true || mark.epoch > epoch || row.epoch > mark.epoch) continue;
      marked.set(server, mark.upTo);
    }
    return marked;
  }
}
