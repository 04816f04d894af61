import type { BucketId, Ordinal } from '../common/ids.js';
import { type Group, groupsIn } from './groups.js';
import type { PlacementTable } from './placement.js';

/** Smaller differences between two buckets are not worth a view change. */
const LEAST_BYTES = 16 * 2 ** 20;
/** Least ratio of the givers' load to the takers', so that sizes that fluctuate move nothing. */
const LEAST_RATIO = 1.1;

export interface Sizes {
  readonly bucketCount: number;
  /** The buckets of ordered namespaces. Hashing keeps the others of a pool equal. */
  readonly ordered: readonly BucketId[];
  readonly bytesOf: (bucket: BucketId) => number;
}

/**
 * Exchanges the servers of large buckets with those of small buckets on emptier servers. Returns
 * null if no exchange is worth it.
 *
 * Each set of servers keeps its number of buckets. So there are no more logs, copies stay spread,
 * and the policy `ring` leaves the result as it is. Each exchange lowers the sum of bytes² ÷
 * buckets over all servers, so repeated calls terminate.
 */
export function evenBytes(
  before: PlacementTable,
  { bucketCount, ordered, bytesOf }: Sizes,
): PlacementTable | null {
  const largestFirst = (a: BucketId, b: BucketId): number => bytesOf(b) - bytesOf(a);
  const large = ordered.filter((bucket) => bytesOf(bucket) >= LEAST_BYTES).toSorted(largestFirst);
  if (large.length === 0) return null;
  const table = [...before];
  const loads = new Loads(before, bytesOf);
  const groups = groupsIn(before, bucketCount);
  for (const { buckets } of groups) buckets.sort(largestFirst);
  const poolOf = (bucket: BucketId): number => Math.floor(bucket / bucketCount);
  const moved = new Set<BucketId>();
  for (const bucket of large) {
    if (moved.has(bucket)) continue;
    const from = before[bucket]!;
    let best: Group | null = null;
    let most = LEAST_RATIO;
    for (const group of groups) {
      const small = group.buckets.at(-1);
      if (small === undefined || moved.has(small) || poolOf(small) !== poolOf(bucket)) continue;
      const bytes = bytesOf(bucket) - bytesOf(small);
      const ratio = bytes < LEAST_BYTES ? 0 : loads.ratio(from, group.target, bytes);
      if (ratio > most) [best, most] = [group, ratio];
    }
    if (best === null) continue;
    const small = best.buckets.pop()!;
    loads.move(from, best.target, bytesOf(bucket) - bytesOf(small));
    [table[bucket], table[small]] = [best.target, from];
    moved.add(bucket).add(small);
  }
  return moved.size > 0 ? table : null;
}

/** Bytes per bucket of each server. Its number of buckets reflects its weight and its domains. */
class Loads {
  private readonly bytes: number[] = [];
  private readonly buckets: number[] = [];

  constructor(table: PlacementTable, bytesOf: Sizes['bytesOf']) {
    for (const [bucket, set] of table.entries()) {
      for (const server of set) {
        this.bytes[server] = (this.bytes[server] ?? 0) + bytesOf(bucket);
        this.buckets[server] = (this.buckets[server] ?? 0) + 1;
      }
    }
  }

  /** Returns the load of the givers divided by that of the takers, halfway through a move. */
  ratio(from: readonly Ordinal[], to: readonly Ordinal[], bytes: number): number {
    const takers = this.sum(to, from, bytes / 2);
    return takers === 0 ? 0 : this.sum(from, to, -bytes / 2) / takers;
  }

  move(from: readonly Ordinal[], to: readonly Ordinal[], bytes: number): void {
    for (const server of from) this.bytes[server]! -= bytes;
    for (const server of to) this.bytes[server]! += bytes;
  }

  private sum(servers: readonly Ordinal[], except: readonly Ordinal[], added: number): number {
    let sum = 0;
    for (const one of servers) {
      if (!except.includes(one)) sum += (this.bytes[one]! + added) / this.buckets[one]!;
    }
    return sum;
  }
}
