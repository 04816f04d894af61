import type { Key } from '../../core/common/ids.js';
import type { Violation } from './history.js';

/** A value whose write was acknowledged. Its key is written only once. Times in ms. */
export interface Lifetime {
  readonly ttlMs: number;
  readonly sentMs: number;
  readonly acknowledgedMs: number;
  /** Most that the clocks by which it expires differ, although they are right. */
  readonly skewMs: number;
  /** True if each replica judges it by its own clock, so that it may return within the skew. */
  readonly isCausal: boolean;
}

/** One answer about a value. */
export interface Sighting {
  readonly sentMs: number;
  readonly answeredMs: number;
  readonly isFound: boolean;
  /** The time left that the answer reports, if it does. */
  readonly leftMs?: number;
}

/** Checks that values end neither early nor late by the true time, and do not return (TTL). */
export class Lifetimes {
  readonly violations: Violation[] = [];
  private readonly values = new Map<Key, Lifetime>();
  /** When each value was first seen to have expired. */
  private readonly goneMs = new Map<Key, number>();

  get keys(): Key[] {
    return Array.from(this.values.keys());
  }

  written(key: Key, lifetime: Lifetime): void {
    this.values.set(key, lifetime);
  }

  seen(key: Key, { sentMs, answeredMs, isFound, leftMs = 0 }: Sighting): void {
    const value = this.values.get(key);
    if (value === undefined || sentMs < value.acknowledgedMs) return;
    const { ttlMs, skewMs } = value;
    const earlyMs = value.sentMs + ttlMs - skewMs - (answeredMs + leftMs);
    const lateMs = sentMs + leftMs - (value.acknowledgedMs + ttlMs + skewMs);
    const goneMs = this.goneMs.get(key) ?? Infinity;
    if (!isFound) this.goneMs.set(key, Math.min(goneMs, answeredMs));
    // Clocks are rounded to whole ms.
    if (earlyMs > 1 && (!isFound || leftMs > 0)) this.violated(key, `ends ${earlyMs} ms early`);
    if (isFound && lateMs > 1) this.violated(key, `ends ${lateMs} ms late`);
    if (isFound && sentMs > goneMs + (value.isCausal ? skewMs : 0))
      this.violated(key, 'came back after it had expired');
  }

  private violated(key: Key, what: string): void {
    if (this.violations.length > 0) return;
    this.violations.push({ promise: 'TTL', what: `${JSON.stringify(key)} ${what}`, keys: [] });
  }
}
