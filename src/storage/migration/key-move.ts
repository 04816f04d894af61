import type { BucketId } from '../../core/common/ids.js';
import { bucketInPool, bucketOfHashed, type Hashing, tagOf } from '../../core/view/key-location.js';
import { causalStore, isCausalStore, strongStore } from '../../core/protocol/causal-record.js';
import { isOrdered } from '../../core/view/namespace.js';
import type { StoredKey } from '../engine/stored-rows.js';

/** Every key with a hash tag has this byte. */
export const OPENING_BRACE = 0x7b;

/** The buckets or causal stores of a key without and with hash tags. They differ. */
export interface KeyMove {
  readonly from: BucketId;
  readonly to: BucketId;
}

/** Returns null if hash tags do not change the key's bucket. `bucket` only selects the pool. */
export function moveOf({ bucket, key }: StoredKey, hashing: Hashing): KeyMove | null {
  if (tagOf(key) === '' || isOrdered(key)) return null;
  const strong = isCausalStore(bucket) ? strongStore(bucket) : bucket;
  const pool = strong - (strong % hashing.bucketCount);
  const first = isCausalStore(bucket) ? causalStore(pool) : pool;
  const [from, to] = [first + bucketOfHashed(key, hashing), first + bucketInPool(key, hashing)];
  return from === to ? null : { from, to };
}
