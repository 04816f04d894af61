import { clock } from '../runtime/clock.js';
import type { CallOptions } from './api/calls.js';

/** The default of `Timeout.stallMs`, and the time for connecting. */
export const DEFAULT_TIMEOUT_MS = 5000;

export interface Timed extends CallOptions {
  /** The timeout that the request shares with earlier ones of the same call. */
  readonly timeout?: Timeout;
}

/**
 * The one rule for timeouts: a call fails when its servers have made no progress for `stallMs`, and
 * at `latestMs` at the latest. By default these are 5 s and 60 s. A timeout that the caller sets is
 * both, and so a deadline. `Lane.progressMs` defines progress. Times are monotonic ms.
 */
export class Timeout {
  constructor(
    readonly stallMs: number,
    readonly beganMs: number,
    readonly latestMs = beganMs + stallMs,
    /** When the call began, or the last progress that its finished waits have seen. */
    public progressMs = beganMs,
  ) {}

  /** `leastMs`: what a long poll needs. */
  static of(
    usual: { readonly timeoutMs: number; readonly mostMs: number },
    { timeout, timeoutMs }: Timed,
    leastMs = 0,
    now = clock.now(),
  ): Timeout {
    if (timeout !== undefined) return timeout;
    const stallMs = Math.max(leastMs, timeoutMs ?? usual.timeoutMs);
    return new Timeout(stallMs, now, now + Math.max(stallMs, timeoutMs ?? usual.mostMs));
  }

  /** True if progress can still move the deadline. */
  get isExtensible(): boolean {
    return this.latestMs > this.progressMs + this.stallMs;
  }

  /** `progressMs`: that of the lane in which a request of the call is now. */
  deadlineMs(progressMs = this.progressMs): number {
    return Math.min(this.latestMs, Math.max(this.progressMs, progressMs) + this.stallMs);
  }

  /** Returns the timeout of a further request of the call, which gets at least `stallMs`. */
  next(): Timeout {
    const now = clock.now();
    const { stallMs, beganMs, latestMs } = this;
    return new Timeout(stallMs, beganMs, Math.max(latestMs, now + stallMs), now);
  }
}
