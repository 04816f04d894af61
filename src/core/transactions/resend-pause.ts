/** Longest pause before a message of a transaction is repeated, in multiples of `resendMs`. */
export const MOST_RESENDS = 4;
/** The pause grows by `resendMs` for each such number of open transactions. */
const PER_RESEND = 32;

/**
 * Returns the least pause before a log with `open` transactions repeats a message, ms. With many,
 * an answer is late because it waits behind others, and repeats would delay it further (retry
 * amplification).
 */
export function resendPauseMs(open: number, resendMs: number): number {
  return resendMs * Math.min(MOST_RESENDS, Math.ceil(open / PER_RESEND));
}
