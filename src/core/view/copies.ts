// How many copies the buckets have and should have, for every figure that people see.
import type { BucketId, Ordinal } from '../common/ids.js';
import { poolsOf } from './key-location.js';
import type { LogRow, View } from './view.js';

/** The fewest and the most copies that the buckets of a pool have. */
export interface Copies {
  readonly least: number;
  readonly most: number;
}

/** Returns the shard of a bucket, from 1 on. Each shard has a range of consecutive buckets. */
export function shardOfBucket({ parameters }: View, bucket: BucketId): number {
  return 1 + Math.floor((bucket * parameters.shardCount) / parameters.bucketCount);
}

/**
 * Returns the copies that a log should have. A shard wants one on each of its servers, and a second
 * server unless one replica was asked for.
 */
export function copiesWanted(view: View): (row: LogRow) => number {
  const { policy, replicaCount, bucketCount } = view.parameters;
  if (policy === 'shards')
    return ({ target }) => Math.max(target.length, Math.min(2, replicaCount));
  const pools = poolsOf(view);
  return ({ buckets: [first = 0] }) => pools[Math.floor(first / bucketCount)]?.replicaCount ?? 0;
}

/** Returns the copies that every bucket of the namespace `default` should have at least. */
export function replicasOf(view: View): number {
  const { policy, replicaCount } = view.parameters;
  if (policy !== 'shards' || view.logs.size === 0) return replicaCount;
  return Math.min(...Array.from(view.logs.values(), copiesWanted(view)));
}

/** Returns the in-sync copies on servers that run, for each pool. */
export function copiesOf(view: View, runs: (server: Ordinal) => boolean): Copies[] {
  const counts = poolsOf(view).map(() => new Set<number>());
  for (const { buckets, replicas } of view.logs.values()) {
    const pool = Math.floor((buckets[0] ?? 0) / view.parameters.bucketCount);
    counts[pool]?.add(replicas.filter(runs).length);
  }
  return counts.map((all) => {
    return { least: all.size === 0 ? 0 : Math.min(...all), most: Math.max(0, ...all) };
  });
}
