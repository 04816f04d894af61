/** Below this number of µs each value has its own bucket. Above, each octave has half as many. */
const EXACT = 512;
const PER_OCTAVE = EXACT / 2;
const OCTAVE_BITS = Math.log2(PER_OCTAVE);
const BUCKETS = (32 - OCTAVE_BITS) * PER_OCTAVE;
const MOST = 2 ** 31 - 1;

/** `[bucket, count]` of the buckets that are not empty. Sent between processes as JSON. */
export type LatencyCounts = readonly (readonly [number, number])[];

/**
 * A histogram of latencies with a precision of 1 µs or 0.4 %, whichever is larger. Not the one of
 * `perf_hooks`, because those of several processes, and of one in another language, are summed.
 */
export class Latencies {
  count = 0;
  private readonly counts = new Float64Array(BUCKETS);

  add(ms: number): void {
    this.count += 1;
    this.counts[bucketFor(ms * 1000)]! += 1;
  }

  merge(counts: LatencyCounts): void {
    for (const [bucket, count] of counts) {
      this.count += count;
      this.counts[bucket]! += count;
    }
  }

  toCounts(): LatencyCounts {
    const found: [number, number][] = [];
    for (const [bucket, count] of this.counts.entries()) if (count > 0) found.push([bucket, count]);
    return found;
  }

  /** Returns the latency in ms that `share` of the values do not exceed; NaN if there are none. */
  quantile(share: number): number {
    if (this.count === 0) return Number.NaN;
    let left = Math.max(1, Math.ceil(share * this.count));
    for (let bucket = 0; bucket < BUCKETS; bucket += 1) {
      left -= this.counts[bucket]!;
      if (left <= 0) return middleOf(bucket) / 1000;
    }
    return Number.NaN;
  }
}

function bucketFor(microseconds: number): number {
  const whole = Math.min(MOST, Math.max(0, Math.round(microseconds)));
  if (whole < EXACT) return whole;
  const shift = 31 - Math.clz32(whole) - OCTAVE_BITS;
  return shift * PER_OCTAVE + (whole >>> shift);
}

/** Returns the middle of a bucket in µs. */
function middleOf(bucket: number): number {
  if (bucket < EXACT) return bucket;
  const shift = Math.floor(bucket / PER_OCTAVE) - 1;
  const low = (bucket - shift * PER_OCTAVE) * 2 ** shift;
  return low + (2 ** shift - 1) / 2;
}
