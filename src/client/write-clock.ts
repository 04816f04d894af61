import { STEPS } from '../core/common/session-context.js';

/**
 * The clock that a client gives its writes in causal namespaces. It follows the client's wall
 * clock; where a server refuses that as too early or too far ahead, it follows the server's.
 */
export class WriteClock {
  private last = 0;
  /** Added to the wall clock, in 1/1024 ms. */
  private offset = 0;

  /** A clock for one write, later than those before and than `seen`, which its session has seen. */
  next(wallMs: number, seen: number): number {
    const now = Math.floor(wallMs * STEPS) + this.offset;
    this.last = Math.max(this.last + 1, seen + 1, now);
    return this.last;
  }

  /** Follows the server that refused a write: it accepts clocks later than `least`. */
  correct(wallMs: number, least: number): void {
    this.offset = least - Math.floor(wallMs * STEPS);
    this.last = least;
  }
}
