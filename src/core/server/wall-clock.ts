import type { Ordinal } from '../common/ids.js';
import { TOLERATED_SKEW_MS } from '../common/limits.js';

/** The clock of another server counts for this time after it was read, ms. */
const READING_MS = 10_000;

/**
 * The time by which values of strong namespaces expire (TTL). It is the machine's wall clock,
 * unless that disagrees with two other clocks. The nearer one of these then takes its place, and
 * the view leader gives the primaries to other servers.
 *
 * The other clocks are those in the answers to beacons. If only one server answers, the second one
 * is this server's own time from before its clock jumped.
 */
export class WallClock {
  /** What is added to the machine's clock, ms. */
  private correctionMs = 0;
  private isConfirmed = false;
  /** The last confirmed time minus the machine's clock, ms. */
  private formerMs = NaN;
  /** How far the clock of each server is at least ahead of the machine's, and when it was read. */
  private readonly readings = new Map<Ordinal, { aheadMs: number; atMs: number }>();

  /** `offsetMs`: the machine's wall clock minus its monotonic clock. */
  constructor(private offsetMs: number) {}

  /** True while the machine's clock is overruled. */
  get isWrong(): boolean {
    return this.correctionMs !== 0;
  }

  /** True while the clocks of further servers are wanted. */
  get isInDoubt(): boolean {
    return !this.isConfirmed || this.isWrong;
  }

  /** False after a start or a jump, until enough of a log's `others` replicas have answered. */
  isComparedWith(others: number): boolean {
    return this.isConfirmed || this.readings.size >= others;
  }

  /** Returns the time in whole ms since 1970. `now` is the monotonic clock. */
  at(now: number): number {
    return Math.round(now + this.offsetMs + this.correctionMs);
  }

  /** Like `at`, by the machine's clock alone. */
  ownAt(now: number): number {
    return Math.round(now + this.offsetMs);
  }

  /** Call with each reading of the machine's clocks. */
  read(wallMs: number, now: number): void {
    const stepMs = wallMs - now - this.offsetMs;
    this.offsetMs = wallMs - now;
    if (Math.abs(stepMs) <= TOLERATED_SKEW_MS) return;
    this.formerMs -= stepMs;
    this.correctionMs = 0;
    this.isConfirmed = false;
    this.readings.clear();
  }

  /**
   * Call with the clock that `other` has read between `sentMs` and `now`, or with 0 if its build
   * sends none.
   */
  compare(other: Ordinal, wallMs: number, sentMs: number, now: number): void {
    const { readings } = this;
    const [leastMs, mostMs] = [wallMs - this.ownAt(now), wallMs - this.ownAt(sentMs)];
    readings.set(other, { aheadMs: wallMs === 0 ? 0 : nearest(leastMs, mostMs), atMs: now });
    let [lowMs, highMs] = [Infinity, -Infinity];
    for (const [server, { aheadMs, atMs }] of readings) {
      if (now - atMs > READING_MS) readings.delete(server);
      else [lowMs, highMs] = [Math.min(lowMs, aheadMs), Math.max(highMs, aheadMs)];
    }
    const errorMs = nearest(lowMs, highMs);
    if (Math.abs(errorMs) <= TOLERATED_SKEW_MS) this.correctionMs = 0;
    else if (readings.size > 1 || Math.abs(errorMs - this.formerMs) <= TOLERATED_SKEW_MS) {
      this.correctionMs = errorMs;
    } else return;
    this.formerMs = this.correctionMs;
    this.isConfirmed = true;
  }
}

/** Returns the number of the range that is nearest to 0. */
function nearest(least: number, most: number): number {
  return Math.min(Math.max(0, least), most);
}
