/** The longest commit of each such time is one sample, ms. */
const WINDOW_MS = 200;
/** Commits are late at this multiple of their usual time, plus `SLACK_MS`. */
const LATE_FACTOR = 2;
const SLACK_MS = 5;
/**
 * Weight of a sample in the usual time. While data moves, only late samples count, and little: they
 * stop the throttling if the clients' own load has grown.
 */
const WEIGHT = { atRest: 0.05, late: 0.002 } as const;

/** Compares the time that this server's commits take with the time before data began to move. */
export class CommitLatency {
  /** True if commits were late in the last window. Beacons carry it to the learners. */
  isLate = false;
  private usualMs = SLACK_MS;
  private longestMs = 0;
  private windowMs = -Infinity;

  /** Takes the time from logging an entry to its commit. */
  note(ms: number): void {
    this.longestMs = Math.max(this.longestMs, ms);
  }

  tick(now: number, isMoving: boolean): void {
    if (now - this.windowMs < WINDOW_MS) return;
    const { longestMs, usualMs } = this;
    const lateMs = LATE_FACTOR * usualMs + SLACK_MS;
    this.windowMs = now;
    this.longestMs = 0;
    this.isLate = isMoving && longestMs > lateMs;
    if (longestMs === 0 || (isMoving && !this.isLate)) return;
    // A single stall must not count as usual.
    const sampleMs = Math.min(longestMs, 2 * lateMs);
    this.usualMs += (isMoving ? WEIGHT.late : WEIGHT.atRest) * (sampleMs - usualMs);
  }
}
