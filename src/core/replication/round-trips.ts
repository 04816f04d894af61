import type { PulseAnswer } from '../protocol/messages.js';

/** Most pulses that are remembered until their answer, and most round trips of one window. */
const MOST_KEPT = 64;
/** A window with fewer round trips has no median. */
const LEAST_TIMED = 5;
/** Number of windows from which the tail is taken. */
const TAIL_WINDOWS = 8;
/** Limit of a past delay, so that a long stall does not hide slow servers while it fades. */
const MOST_PEAK_MS = 2000;

/** The times in which one server answers pulses: see `PaceMonitor`. All in monotonic ms. */
export class RoundTrips {
  /** Median of the last window; null if it had too few round trips. */
  medianMs: number | null = null;
  /** Median of the longest round trips of the last windows. One outlier does not raise it. */
  tailMs = 0;
  /** True if the server reported a high CPU load in the last window. */
  wasWorking = false;
  /** False until the first answer. */
  hasAnswered = false;
  /** Unanswered pulses, oldest first, with the time that the sender had been awake by then. */
  private readonly open: { readonly sentMs: number; readonly awakeMs: number }[] = [];
  /**
   * The pulse that is timed for the median, and the sender's stalls by then. One is timed at once,
   * so that a single pause gives a single value.
   */
  private timed: { readonly sentMs: number; readonly stalledMs: number } | null = null;
  private window: number[] = [];
  private longestMs = 0;
  private isWorking = false;
  private readonly longest: number[] = [];
  private lastMs = 0;
  private peakMs = 0;
  private peakAtMs = 0;

  /** `stalledMs`: sum of the periods in which the sender may have stood still. */
  sent(sentMs: number, awakeMs: number, stalledMs: number): void {
    this.timed ??= { sentMs, stalledMs };
    // The oldest pulse stays, because the wait counts from it.
    if (this.open.length === MOST_KEPT) this.open.splice(1, 1);
    this.open.push({ sentMs, awakeMs });
  }

  /** Records an answer. Links keep the order, so earlier pulses are answered or lost. */
  answered({ sentMs, isWorking }: PulseAnswer, now: number, stalledMs: number): void {
    const { open, timed } = this;
    if (sentMs > now || sentMs < (open[0]?.sentMs ?? Infinity)) return;
    while (open.length > 0 && open[0]!.sentMs <= sentMs) open.shift();
    this.hasAnswered = true;
    this.isWorking ||= isWorking;
    this.lastMs = now - sentMs;
    this.delayed(this.lastMs, now);
    if (timed === null || sentMs < timed.sentMs) return;
    this.timed = null;
    const tookMs = Math.max(0, this.lastMs - (stalledMs - timed.stalledMs));
    if (this.window.length < MOST_KEPT) this.window.push(tookMs);
  }

  /** Records a delay for the tail. */
  delayed(delayMs: number, now: number): void {
    this.longestMs = Math.max(this.longestMs, delayMs);
    if (delayMs < this.decayedPeakMs(now)) return;
    this.peakMs = Math.min(delayMs, MOST_PEAK_MS);
    this.peakAtMs = now;
  }

  get isWaiting(): boolean {
    return this.open.length > 0;
  }

  /** Age of the oldest unanswered pulse, without the time in which the sender stood still. */
  waitedMs(awakeMs: number): number {
    return awakeMs - (this.open[0]?.awakeMs ?? awakeMs);
  }

  /** The present delay. A long one fades, because servers recover from a common stall in turns. */
  recentMs(now: number): number {
    return Math.max(now - (this.open[0]?.sentMs ?? now), this.lastMs, this.decayedPeakMs(now));
  }

  /** Like `tailMs`, but one long delay raises it at once, until the end of the next window. */
  get worstMs(): number {
    return Math.max(this.tailMs, this.longestMs, this.longest.at(-1) ?? 0);
  }

  /** Ends a window, and computes its median and the tail. */
  endWindow(): void {
    this.medianMs = this.window.length < LEAST_TIMED ? null : medianOf(this.window);
    this.wasWorking = this.isWorking;
    if (this.longest.push(this.longestMs) > TAIL_WINDOWS) this.longest.shift();
    this.tailMs = medianOf(this.longest);
    this.window = [];
    this.longestMs = 0;
    this.isWorking = false;
  }

  private decayedPeakMs(now: number): number {
    return this.peakMs - (now - this.peakAtMs) / 2;
  }
}

/** Returns the lower median; 0 for no values. */
export function medianOf(values: readonly number[]): number {
  return values.toSorted((left, right) => left - right)[(values.length - 1) >> 1] ?? 0;
}
