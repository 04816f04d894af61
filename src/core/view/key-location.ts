import { bucketInPool } from '../common/hash.js';
import type { BucketId, Key } from '../common/ids.js';
import { FIRST_ORDERED, isNamed, keyIn, liveNamespaces, namespaceOf } from './namespace.js';
import type { View } from './view.js';

/**
 * Buckets with the same replica count: `bucketCount` rows of the table, one pool after another. The
 * first pool is the cluster's; the others belong to namespaces with a replica count of their own.
 */
export interface Pool {
  readonly first: BucketId;
  readonly replicaCount: number;
}

export type Spaces = Pick<View, 'parameters' | 'namespaces'>;

/** A prime above any number of buckets, so its multiples visit all buckets before one repeats. */
const STRIDE = 2_654_435_761;

/**
 * Returns the bucket of a stored key within its pool. Ordered namespaces take the buckets in turn,
 * by their numbers. So a replica can apply an entry before its view has the namespace.
 */
export function placeInPool(key: Key, parameters: Parameters<typeof bucketInPool>[1]): BucketId {
  const turn = namespaceOf(key) - FIRST_ORDERED;
  if (turn < 0) return bucketInPool(key, parameters);
  return (turn * STRIDE) % Math.max(1, parameters.bucketCount);
}

/** Returns the bucket of each ordered namespace that is not deleted. */
export function orderedBuckets(spaces: Spaces): BucketId[] {
  return liveNamespaces(spaces)
    .filter(({ history }) => history !== undefined)
    .map(({ number }) => bucketOf(keyIn(number, ''), spaces));
}

/** The bucket of a key as it is stored. */
export function bucketOf(key: Key, { parameters, namespaces }: Spaces): BucketId {
  const bucket = placeInPool(key, parameters);
  if (!isNamed(key)) return bucket;
  return bucket + firstOf(namespaces.get(namespaceOf(key))?.pool ?? 0, parameters.bucketCount);
}

/** The first bucket of a pool. */
export function firstOf(pool: number, bucketCount: number): BucketId {
  return pool * bucketCount;
}

/**
 * All pools, in the order of their buckets. One whose namespaces are all deleted has as many
 * replicas as the cluster's, so that it never lacks more of them.
 */
export function poolsOf({ parameters, namespaces }: Spaces): Pool[] {
  const { bucketCount, replicaCount } = parameters;
  const counts = [replicaCount];
  for (const { pool, replicas, deleted } of namespaces.values()) {
    if (pool > 0) counts[pool] = deleted ? (counts[pool] ?? replicaCount) : replicas;
  }
  return counts.map((count, at) => ({ first: firstOf(at, bucketCount), replicaCount: count }));
}

/** Returns a function for the number of replicas that a bucket should have on `servers` servers. */
export function replicasWanted(spaces: Spaces): (bucket: BucketId, servers: number) => number {
  const { policy, bucketCount } = spaces.parameters;
  if (policy === 'shards') return (_, servers) => servers;
  const pools = poolsOf(spaces);
  return (bucket, servers) =>
    Math.min(pools[Math.floor(bucket / bucketCount)]?.replicaCount ?? 0, servers);
}
