/** The log, as far as its clock uses it. */
interface Log {
  /** The time that the last entry carries, ms. */
  readonly clockMs: number;
}

/**
 * The clock of a log, in whole ms. Leases and the results of requests age by it. Entries carry it.
 *
 * The monotonic clock of the primary drives it. Every other replica counts on from the last entry
 * that it received, on its own monotonic clock. So a new primary continues from the present moment,
 * and a lease never expires early: each replica has its checkpoint, and counts only time that has
 * passed since. The clock stands still while no replica runs.
 */
export class LogClock {
  /** Clock of the log minus this server's monotonic clock. Unused while `heardMs` is set. */
  private offsetMs = 0;
  /** When the last entry was received, on this server's clock; null if `offsetMs` counts. */
  private heardMs: number | null = null;

  constructor(private readonly log: Log) {}

  /** Clock of the log, never behind the last entry. `now` is this server's monotonic clock. */
  at(now: number): number {
    const { clockMs } = this.log;
    if (this.heardMs !== null) this.set(clockMs, this.heardMs);
    return Math.max(clockMs, Math.round(now + this.offsetMs));
  }

  /**
   * Call when an entry was received. Its time is read later, because a secondary decodes entries
   * only when it applies them.
   */
  hear(now: number): void {
    this.heardMs = now;
  }

  set(clockMs: number, now: number): void {
    this.offsetMs = clockMs - now;
    this.heardMs = null;
  }
}
