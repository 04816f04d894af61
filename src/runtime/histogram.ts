/** Upper bounds of the buckets of all histograms, ms. */
export const BOUNDS_MS: readonly number[] = [
  0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000,
];

/** Counts durations without allocating. */
export class Histogram {
  /** Durations up to each bound and above the one before it, then those above the last bound. */
  readonly counts = new Float64Array(BOUNDS_MS.length + 1);
  sumMs = 0;

  observe(ms: number): void {
    let at = 0;
    while (at < BOUNDS_MS.length && ms > BOUNDS_MS[at]!) at += 1;
    this.counts[at]! += 1;
    this.sumMs += ms;
  }
}
