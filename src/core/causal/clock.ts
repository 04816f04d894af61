import { type CausalRecord, isLive, soundClock } from '../protocol/causal-record.js';
import { type Context, STEPS } from '../common/session-context.js';
import { including, joined } from '../common/version-vector.js';

/** How far the clock of a write may be ahead of this server's time. */
const AHEAD = 2000 * STEPS;
/** How far the clock of a session may be ahead, because it has met a server with a wrong clock. */
const AHEAD_HOURS = 24;
const HOUR = 3_600_000 * STEPS;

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
    private readonly host: { readonly ownWallMs: number },
    /** Latest clock of any write that this server has received. */
    private highest: number,
  ) {
    this.highest = soundClock(highest);
  }

  get latest(): number {
    return this.highest;
  }

  get time(): number {
    return this.host.ownWallMs * STEPS;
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
      `the session token has a timestamp ${hours} hours ahead of this server's clock, and the ` +
      `limit is ${AHEAD_HOURS} hours; begin a new session`
    );
  }

  /** Time at which a session sees values, so that what expired for it does not come back. */
  timeFor({ ended }: Context): number {
    return Math.max(this.time, this.soundEnd(ended));
  }

  /** Ignores an expiry time far ahead of this server, which comes from a wrong clock. */
  soundEnd(ended: number): number {
    return ended <= this.time + TIME_ERROR ? ended : 0;
  }

  /** Returns the context of a session that has also seen this record, alive or expired. */
  contextWith(context: Context, record: CausalRecord): Context {
    const { writer, number, past, value, expires } = record;
    const hasExpired = value !== null && !isLive(record, this.timeFor(context));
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
