import type { Ordinal } from '../common/ids.js';
import {
  ENOUGH_CLOCKS,
  lowerMedian,
  SKEW_MS,
  VIEW_LEADER,
  votesOf,
} from '../protocol/server-clocks.js';
import type { ServerContext } from '../protocol/server-context.js';
import { hasLeft, isUp } from '../view/view.js';
import type { ReplicaState } from './replica-state.js';
import {
  type Expiring,
  type StopTotals,
  NO_STOPS,
  packAnchor,
  type TimeAnchor,
  unpackAnchor,
} from './time-anchor.js';

/** Clocks that measure the same time within this agree, and no request waits for a shorter stop. */
const AGREE_MS = 100;
/** A wall clock that has lost more than this since the anchor was set back, and may hide a stop. */
const SET_BACK_MS = 1000;
/** Longest wait for the clocks that must confirm a stop. */
const WAIT_MS = 3000;
/** Interval at which the anchor is compared with clocks that drift. */
const REVIEW_MS = 5000;
/** Added to each offset, because all clocks are rounded. */
const ROUNDING_MS = 3;
/** An anchor has the clocks of this many processes at most. */
const MOST_CLOCKS = 16;

/** The primary, as far as the time of stops uses it. */
interface TimeCallbacks {
  logAnchor(value: Uint8Array): void;
  /** The clock of the log has skipped this time, which is more than `AGREE_MS`. */
  onSkipped(ms: number): void;
}

/**
 * Adds to the clock of a log the time that no monotonic clock has counted, because the replicas
 * were stopped or suspended (TTL, docs/decisions/0010).
 *
 * Before the first value with a time to live, the primary logs a `TimeAnchor`. After a takeover or
 * a sleep, each wall clock shows a *gap*: how far it has advanced beyond the clock of the log since
 * the anchor. The log skips the lower median of the gaps, if two independent clocks are known.
 *
 * Invariant: when an expiry time is assigned, no clock in the newest anchor has a positive gap. So
 * a right clock later shows only time that has passed since, and the median is at most its gap.
 */
export class StoppedTime {
  /**
   * True while the only known clock shows a stop, or was set back. No key may get a time to live
   * then, because the log could no longer count the stop without ending that key early.
   */
  isInDoubt = false;
  /** The newest logged anchor. Null if the log never had a value that expires. */
  private anchor: TimeAnchor | null = null;
  /** True while the anchor may still show a stop, so that only a new value replaces it. */
  private isOpen = true;
  /** Start of the wait for clocks, monotonic ms; null before the first `count`. */
  private sinceMs: number | null = null;
  private reviewedMs = -Infinity;

  constructor(
    private readonly state: ReplicaState,
    private readonly host: Pick<ServerContext, 'clocks' | 'now' | 'self' | 'view'>,
    private readonly callbacks: TimeCallbacks,
  ) {}

  get leaseTime(): StopTotals {
    return this.anchor ?? NO_STOPS;
  }

  /** Returns the anchor for the first entry after an accepted loss, which renews all leases. */
  afterLoss(): Uint8Array | null {
    const { state, host } = this;
    if (state.newestAnchor === null) return null;
    const anchor = unpackAnchor(state.newestAnchor);
    return packAnchor({ ...anchor, lossMs: state.clock.at(host.now) - anchor.skippedMs });
  }

  /** Call when the clock of the log may be behind: the machine slept, or another primary ran. */
  reopen(): void {
    this.isOpen = true;
    this.sinceMs = null;
  }

  /**
   * Advances the clock, and replaces an anchor that does not fit. Returns false while requests must
   * wait. Call it also when a clock was set, or a second such step would look like a stop.
   */
  count(): boolean {
    const { state, host } = this;
    this.reviewedMs = host.now;
    this.isInDoubt = false;
    if (this.sinceMs === null) {
      this.sinceMs = host.now;
      const bytes = state.newestAnchor;
      this.anchor = bytes && unpackAnchor(bytes);
    }
    if (state.ended) return true;
    const { anchor } = this;
    if (anchor === null) this.followWall();
    else if (this.isOpen) return this.countBy(anchor) || host.now - this.sinceMs >= WAIT_MS;
    else if (!fits(anchor, this.present())) this.log();
    return true;
  }

  /** Without values that expire any time is safe, and logs that are joined need similar clocks. */
  private followWall(): void {
    const { clocks, now } = this.host;
    const [clockMs, wallMs] = [this.state.clock.at(now), Math.floor(clocks.wallMs)];
    const isUnset = clockMs < wallMs / 2;
    if (wallMs <= clockMs || !(isUnset || clocks.isConfirmed)) return;
    this.state.clock.set(wallMs, now);
    if (wallMs - clockMs > AGREE_MS) this.callbacks.onSkipped(wallMs - clockMs);
  }

  /** Returns false if a clock that is not read yet may change the result. */
  private countBy(anchor: TimeAnchor): boolean {
    const { clocks, view, self } = this.host;
    const isOneMachine = anchor.isOneMachine || clocks.isOneMachine;
    const known = clocks.all();
    const clockMs = this.state.clock.at(this.host.now);
    const offsetsMs = new Map(anchor.offsetsMs);
    // The store may have stopped before its first reading of the view leader's clock.
    if (anchor.isOneMachine && offsetsMs.size === 1 && offsetsMs.has(self)) {
      offsetsMs.set(VIEW_LEADER, offsetsMs.get(self)!);
    }
    const gaps: { machine: number; ms: number }[] = [];
    const unread: Ordinal[] = [];
    for (const [process, offsetMs] of offsetsMs) {
      const one = known.get(process);
      if (one !== undefined) gaps.push({ ...one, ms: one.leastMs - offsetMs - clockMs });
      else if (!hasLeft(view.members.get(process))) unread.push(process);
    }
    const votes = votesOf(gaps, isOneMachine);
    const skipMs = votes.length > 1 ? Math.max(0, Math.floor(lowerMedian(votes))) : 0;
    if (skipMs > 0) this.state.clock.set(clockMs + skipMs, this.host.now);
    this.anchor = { ...anchor, skippedMs: anchor.skippedMs + skipMs };
    const isCalm = gaps.every(({ ms }) => ms <= AGREE_MS && ms >= -SET_BACK_MS);
    const isAgreed = votes.length > 1 && votes[1]! - votes[0]! <= AGREE_MS;
    const isDecided = isAgreed || votes.length >= ENOUGH_CLOCKS || unread.length === 0;
    this.isInDoubt = !clocks.isConfirmed && votes.length === 1 && Math.abs(votes[0]!) > SKEW_MS;
    if (isDecided || (isCalm && clocks.isConfirmed)) this.log();
    else if (skipMs > 0) this.callbacks.logAnchor(packAnchor(this.anchor));
    if (skipMs > AGREE_MS) this.callbacks.onSkipped(skipMs);
    return isDecided || isCalm || unread.every((one) => one !== VIEW_LEADER && !isUp(view, one));
  }

  /** Call before an end is assigned. Unless it is that of a lease, an open stop is given up. */
  beforeExpiry(of: Expiring): void {
    if (this.sinceMs === null) this.count();
    const isFirstKey = of === 'ordered key' && !this.leaseTime.hasKeys;
    if (this.anchor === null || isFirstKey || (this.isOpen && of !== 'lease')) this.log(isFirstKey);
    else this.keep();
  }

  /** Call while values wait to expire. */
  keep(): void {
    if (this.host.now - this.reviewedMs >= REVIEW_MS) this.count();
  }

  private log(isFirstKey = false): void {
    this.anchor = { ...this.present(), ...(isFirstKey && { hasKeys: true }) };
    this.isOpen = this.isInDoubt = false;
    this.reviewedMs = this.host.now;
    this.callbacks.logAnchor(packAnchor(this.anchor));
  }

  private present(): TimeAnchor {
    const { clocks, now } = this.host;
    const clockMs = this.state.clock.at(now);
    const all = Array.from(clocks.all()).slice(0, MOST_CLOCKS);
    const offsets = all.map(([process, { mostMs }]) => {
      return [process, Math.ceil(mostMs) + ROUNDING_MS - clockMs] as const;
    });
    return {
      ...(this.anchor ?? NO_STOPS),
      isOneMachine:
        clocks.isOneMachine || (clocks.mayBeOneMachine && this.anchor?.isOneMachine !== false),
      offsetsMs: new Map(offsets),
    };
  }
}

/** True if the anchor has every clock, and each offset is nearly the present one. */
function fits(anchor: TimeAnchor, present: TimeAnchor): boolean {
  if (anchor.isOneMachine !== present.isOneMachine) return false;
  return Array.from(present.offsetsMs).every(([process, offsetMs]) => {
    const gapMs = offsetMs - (anchor.offsetsMs.get(process) ?? Infinity);
    return gapMs <= ROUNDING_MS && gapMs >= -AGREE_MS;
  });
}
