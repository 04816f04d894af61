/** Longest pause between two probes or queries for a group, in multiples of `resendMs`. */
export const MOST_RESENDS = 4;
/** The pause grows by `resendMs` for each such number of open groups. */
const PER_RESEND = 32;

/**
 * Returns the least pause before a log with `open` groups probes or queries again, ms. With many,
 * an answer is late because it waits behind others, and repeats would delay it further (retry
 * amplification).
 */
export function resendPauseMs(open: number, resendMs: number): number {
  return resendMs * Math.min(MOST_RESENDS, Math.ceil(open / PER_RESEND));
}
