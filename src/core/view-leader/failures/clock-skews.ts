import type { Ordinal } from '../../common/ids.js';
import { TOLERATED_SKEW_MS } from '../../common/limits.js';
import { dropForgotten, type View } from '../../view/view.js';

/** A heartbeat that was delayed looks like a clock that is behind, but not for this long. */
const LASTING_MS = 3000;
/** Delays vary, while the offset of a clock stays within this, ms. */
const STEADY_MS = 250;

/** How far the wall clock of each server is ahead of the view leader's, by its heartbeats (TTL). */
export class ClockSkews {
  /** Only servers beyond the tolerance, with the times of the first and the last such heartbeat. */
  private readonly skews = new Map<Ordinal, { aheadMs: number; firstMs: number; lastMs: number }>();

  /** `mayBeLate`: one of the two processes is short of CPU time, so the heartbeat may be old. */
  note(server: Ordinal, aheadMs: number, now: number, mayBeLate: boolean): void {
    if (Math.abs(aheadMs) <= TOLERATED_SKEW_MS) {
      this.skews.delete(server);
      return;
    }
    // A delay cannot make a clock seem ahead.
    if (aheadMs < 0 && mayBeLate) return;
    const known = this.skews.get(server);
    const isProven = aheadMs > 0 || this.of(server) !== 0;
    const continues = known && (isProven || Math.abs(aheadMs - known.aheadMs) <= STEADY_MS);
    const skew = continues ? known : { aheadMs, firstMs: now };
    this.skews.set(server, { ...skew, ...(isProven && { aheadMs }), lastMs: now });
  }

  forgetServers(view: View): void {
    dropForgotten(view, this.skews);
  }

  /** Returns a lasting skew beyond the tolerance, ms, or 0. It is negative for a clock behind. */
  of(server: Ordinal): number {
    const skew = this.skews.get(server);
    return skew !== undefined && skew.lastMs - skew.firstMs >= LASTING_MS ? skew.aheadMs : 0;
  }
}
