import type { BucketId } from '../common/ids.js';

/** Ascending pairs: the first of some consecutive buckets, and the one after the last. */
export type BucketSpans = readonly number[];

/** The list of a log's buckets never changes, and each answer to a watch needs its spans. */
const known = new WeakMap<readonly BucketId[], BucketSpans>();

export function spansOf(buckets: readonly BucketId[]): BucketSpans {
  const cached = known.get(buckets);
  if (cached !== undefined) return cached;
  const spans: number[] = [];
  for (const bucket of buckets.toSorted((a, b) => a - b)) {
    if ((spans.at(-1) ?? -1) >= bucket) spans[spans.length - 1] = bucket + 1;
    else spans.push(bucket, bucket + 1);
  }
  known.set(buckets, spans);
  return spans;
}

export function isInSpans(bucket: BucketId, spans: BucketSpans): boolean {
  return countUpTo(bucket, spans) % 2 === 1;
}

/** Returns how many of the ascending numbers are at most `bucket`. */
export function countUpTo(bucket: BucketId, ascending: readonly number[]): number {
  let [low, high] = [0, ascending.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (ascending[middle]! <= bucket) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** True if the list of a log's buckets has this one. Takes logarithmic time. */
export function hasBucket(buckets: readonly BucketId[], bucket: BucketId): boolean {
  return isInSpans(bucket, spansOf(buckets));
}
