import { type CausalRecord, isLive, soundClock } from '../protocol/causal-record.js';
import { type Context, STEPS } from '../common/session-context.js';
import type { Cutoffs } from './cutoffs.js';
import type { ServerClocks } from '../protocol/server-clocks.js';
import { including, joined } from '../common/version-vector.js';

/** How far the clock of a write may be ahead of this server's time. */
const AHEAD = 2000 * STEPS;
/** How far the clock of a session may be ahead, because it has met a server with a wrong clock. */
const AHEAD_HOURS = 24;
const HOUR = 3_600_000 * STEPS;
/** A wall clock that is this far behind the clock of writes is probably wrong. */
const BEHIND = 60_000 * STEPS;

/**
 * Tolerated difference between the times of two servers, in 1/1024 ms. What a session has seen
 * expire stays expired for it on servers within this difference.
 */
export const TIME_ERROR = 5000 * STEPS;

/**
 * The two clocks of a server in causal namespaces, both in 1/1024 ms. Lamport's clock orders writes
 * and never goes back. `time` decides what has expired, and no stamp of a write can change it.
 */
export class CausalClock {
  /** `highest` at the last tick. */
  private ticked = 0;

  constructor(
    private readonly servers: ServerClocks,
    readonly cutoffs: Cutoffs,
    /** Latest clock of any write that this server has received. */
    private highest: number,
  ) {
    this.highest = soundClock(highest);
  }

  /** See `ServerClocks`. */
  get isConfirmed(): boolean {
    return this.servers.isConfirmed;
  }

  get latest(): number {
    return this.highest;
  }

  get time(): number {
    return Math.floor(this.servers.wallMs * STEPS);
  }

  /** Returns the time from which the time to live of a new value counts. */
  startFor(context: Context): number {
    return Math.max(this.timeFor(context), this.lateTime);
  }

  /** Like `time`, but of two clocks that disagree it is the later one. */
  private get lateTime(): number {
    return this.time + Math.ceil(this.servers.doubtMs * STEPS);
  }

  /** True if the session has seen a far later time, whose cutoff may not have arrived here. */
  lacksCutoff({ ended }: Context): boolean {
    return this.soundEnd(ended) !== ended && !this.cutoffs.hasAll;
  }

  /**
   * True if no clock confirms one that ends the value, or that is behind the stored writes, or if
   * the session may have seen the value expire. `context`: as the client has sent it.
   */
  isInDoubt(record: CausalRecord, context: Context): boolean {
    if (record.expires === 0) return false;
    if (this.isConfirmed) {
      if (isLive(record, context.ended) || !this.lacksCutoff(context)) return false;
      return isLive(record, this.timeFor(context, record));
    }
    const certain = Math.max(this.cutoffs.timeOf(record), context.ended);
    if (!isLive(record, certain)) return false;
    return !isLive(record, this.time) || this.time + BEHIND < this.highest;
  }

  /** Returns the clock of a write for which the client chose none. */
  next(seen: number): number {
    return Math.max(this.highest, this.time, seen) + 1;
  }

  see(clock: number): void {
    this.highest = Math.max(this.highest, soundClock(clock));
  }

  tick(): void {
    this.ticked = this.highest;
  }

  /**
   * True if a client may send this clock. Clocks that this server has seen are always accepted, so
   * that writes continue after a server with a wrong clock has pulled them ahead. The margin
   * above them is renewed only by a tick, or a client could add it with each of its writes.
   */
  takes(clock: number): boolean {
    return clock <= Math.max(this.time + AHEAD, this.highest + 1, this.ticked + STEPS);
  }

  /** Returns why an operation with that context is refused, or null. */
  objectionTo({ clock }: Context): string | null {
    if (this.takes(clock) || clock <= this.time + AHEAD_HOURS * HOUR) return null;
    const hours = Math.floor((clock - this.time) / HOUR);
    return (
      `the clock of the session is ${hours} hours ahead of this server, which takes ` +
      `${AHEAD_HOURS}: begin a new session`
    );
  }

  /** Time at which a session sees values, so that what expired for it does not come back. */
  timeFor({ ended }: Context, record: CausalRecord | null = null): number {
    const passed = record !== null && record.expires > 0 ? this.cutoffs.timeOf(record) : 0;
    return Math.max(this.time, this.soundEnd(ended), passed);
  }

  /** Ignores an expiry time far ahead of two clocks, which comes from clocks that were wrong. */
  soundEnd(ended: number): number {
    return ended === 0 || !this.isConfirmed || ended <= this.lateTime + TIME_ERROR ? ended : 0;
  }

  /** Returns the context of a session that has also seen this record, alive or expired. */
  contextWith(context: Context, record: CausalRecord): Context {
    const { writer, number, past, value, expires } = record;
    const hasExpired = value !== null && !isLive(record, this.timeFor(context, record));
    const ended = [context.ended, record.ended, hasExpired ? expires : 0];
    return {
      ...context,
      clock: Math.max(context.clock, record.clock),
      epoch: Math.max(context.epoch, record.epoch),
      seen: including(joined(context.seen, past), writer, number),
      ended: Math.max(...ended.map((end) => this.soundEnd(end))),
    };
  }
}
