import type { BucketId } from '../common/ids.js';
import { headerBytesOf, isCausalStore } from '../protocol/causal-record.js';
import { STAMP_BYTES } from './stored-value.js';

/**
 * Returns the head of a stored value: the part before the client's bytes, with the
 * expiry time. The store keeps it beside the key, so that counts, expiry and scans of keys need not
 * read a large value.
 */
export function headOfValue(bucket: BucketId, value: Uint8Array): Uint8Array {
  return value.subarray(0, isCausalStore(bucket) ? headerBytesOf(value) : STAMP_BYTES);
}
