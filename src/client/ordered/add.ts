import type { Key } from '../../core/common/ids.js';
import type { OrderedAnswer } from '../../core/common/ordered.js';
import type { TransactRequest } from '../../core/ordered/evaluate.js';
import { checkedSum } from '../locked-writes.js';
import { privateLease } from './expiry.js';
import type { OrderedSum } from './ordered-types.js';

/** `ttlMs`: time to live of a key that the request creates; 0: unlimited. */
export function addRequest(key: Key, amount: number, ttlMs: number): TransactRequest {
  const leased = ttlMs > 0 && { ifNew: privateLease(ttlMs) };
  const step = { type: 'add', key, amount, ...leased } as const;
  return { type: 'transact', conditions: [], success: [step], failure: [] };
}

/** Converts the answer to `addRequest`. Throws CANNOT_ADD. */
export function sumIn({ revision, results, leases }: OrderedAnswer, amount: number): OrderedSum {
  const { value = null, modified: previous = 0 } = results[0]?.versions[0] ?? {};
  return {
    value: checkedSum(value, amount),
    revision,
    previous,
    ttlMs: leases[0]?.remainingMs ?? 0,
  };
}
