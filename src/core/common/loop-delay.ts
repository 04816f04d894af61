/** Time over which the longest delay counts, ms. */
const WINDOW_MS = 200;
/** A server that has not worked for a client for this time is quiet, ms. */
const QUIET_MS = 500;
/** Part of a delay that counts on a quiet server, where only the next client could notice it. */
const UNNOTICED = 0.1;

/**
 * How late the event loop is: while data moves, ticks come at a steady pace, so one that comes late
 * shows how long everything else had to wait, too.
 */
export class LoopDelay {
  private tickedMs = Infinity;
  /** The shortest time between two ticks. */
  private paceMs = Infinity;
  /** Longest delays in the present and in the previous window. */
  private longest = 0;
  private before = 0;
  private windowMs = -Infinity;
  private clientMs = -Infinity;
  /** Set it to true when the server works for a client, as a primary or as a secondary. */
  hasClients = false;

  get isQuiet(): boolean {
    return this.tickedMs - this.clientMs >= QUIET_MS;
  }

  /** The longest delay of the last `WINDOW_MS` or more, ms. */
  get ms(): number {
    return Math.max(this.longest, this.before);
  }

  tick(now: number): void {
    const passed = now - this.tickedMs;
    this.tickedMs = now;
    if (this.hasClients) this.clientMs = now;
    this.hasClients = false;
    if (now - this.windowMs >= WINDOW_MS) {
      this.before = this.longest;
      this.longest = 0;
      this.windowMs = now;
    }
    if (!(passed > 0)) return;
    if (passed < this.paceMs) this.paceMs = passed;
    const late = passed - this.paceMs;
    this.longest = Math.max(this.longest, this.isQuiet ? late * UNNOTICED : late);
  }
}
