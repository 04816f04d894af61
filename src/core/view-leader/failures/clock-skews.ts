import type { Ordinal } from '../../common/ids.js';
import { TOLERATED_SKEW_MS } from '../../common/limits.js';
import { dropForgotten, type Member, type View } from '../../view/view.js';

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

/** Names the server whose clock differs most; '' if all are synchronised. */
export function skewWarning(all: readonly { member: Member; skewMs: number }[]): string {
  const [worst, ...others] = all
    .filter(({ skewMs }) => skewMs !== 0)
    .toSorted((left, right) => Math.abs(right.skewMs) - Math.abs(left.skewMs));
  if (worst === undefined) return '';
  const { member, skewMs } = worst;
  const how = `${Math.round(Math.abs(skewMs) / 1000)} s ${skewMs > 0 ? 'ahead of' : 'behind'}`;
  const more = others.length > 0 ? ` (${others.length + 1} servers differ)` : '';
  return (
    `the clock of server ${member.ordinal} (${member.address}) is ${how} the view leader's` +
    `${more}, so values may expire early or late: synchronise the clocks, for example with NTP`
  );
}
