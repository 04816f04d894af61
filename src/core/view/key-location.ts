import { murmur3 } from '../common/hash.js';
import type { BucketId, Key } from '../common/ids.js';
import { sha1Modulo } from '../common/sha1.js';
import {
  FIRST_ORDERED,
  isNamed,
  keyIn,
  liveNamespaces,
  namespaceOf,
  SPACE_BYTES,
} from './namespace.js';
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

/** The settings by which a key is hashed to a bucket. */
export interface Hashing {
  readonly bucketCount: number;
  readonly policy: string;
}

/** A prime above any number of buckets, so its multiples visit all buckets before one repeats. */
const STRIDE = 2_654_435_761;

/**
 * Returns the hash tag of a stored key: the bytes between its first `{` and the next `}`, as in
 * Redis Cluster. '' if there are none. All keys that begin with a tagged key have the same tag.
 */
export function tagOf(key: Key): Key {
  // The number of a namespace may have the byte of a brace.
  const start = key.indexOf('{', isNamed(key) ? SPACE_BYTES : 0) + 1;
  const end = start === 0 ? -1 : key.indexOf('}', start);
  return end < 0 ? '' : key.slice(start, end);
}

/** Returns what is hashed for a stored key: its tag as a key of the same namespace, or the key. */
export function hashedPart(key: Key): Key {
  const tag = tagOf(key);
  if (tag === '') return key;
  return isNamed(key) ? key.slice(0, SPACE_BYTES) + tag : tag;
}

/**
 * Returns the bucket of a stored key within its pool: hash mod `bucketCount`. The policy `modulo`
 * uses SHA-1, all others murmur3. Ordered namespaces take the buckets in turn, by their numbers. So
 * a replica can apply an entry before its view has the namespace.
 */
export function bucketInPool(key: Key, hashing: Hashing): BucketId {
  const turn = namespaceOf(key) - FIRST_ORDERED;
  if (turn >= 0) return (turn * STRIDE) % Math.max(1, hashing.bucketCount);
  return bucketOfHashed(hashedPart(key), hashing);
}

/** Returns the bucket within a pool for these bytes as they are, whatever braces they have. */
export function bucketOfHashed(hashed: Key, { bucketCount, policy }: Hashing): BucketId {
  // Before the first view `bucketCount` is 0, and any bucket will do.
  const count = Math.max(1, bucketCount);
  return policy === 'modulo' ? sha1Modulo(hashed, count) : murmur3(hashed) % count;
}

/** Returns the bucket of each ordered namespace that is not deleted. */
export function orderedBuckets(spaces: Spaces): BucketId[] {
  return liveNamespaces(spaces)
    .filter(({ history }) => history !== undefined)
    .map(({ number }) => bucketOf(keyIn(number, ''), spaces));
}

/** The bucket of a key as it is stored. */
export function bucketOf(key: Key, { parameters, namespaces }: Spaces): BucketId {
  const bucket = bucketInPool(key, parameters);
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
