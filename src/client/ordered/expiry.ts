import { randomInt } from 'node:crypto';

import type { Key } from '../../core/common/ids.js';
import { FIRST_PRIVATE_LEASE, type LeaseGrant, type Step } from '../../core/common/ordered.js';
import type { TransactRequest } from '../../core/ordered/evaluate.js';

/**
 * Returns the time to live of one key of an ordered namespace: a lease that is not renewed, and
 * that ends when the key is replaced or deleted.
 */
export function privateLease(ttlMs: number): LeaseGrant {
  return { lease: FIRST_PRIVATE_LEASE + randomInt(2 ** 48 - 1), ttlMs };
}

/** `ttlMs`: 0 if the value does not expire. */
export function putStep(key: Key, value: Uint8Array, ttlMs: number): Step {
  return { type: 'put', key, value, ...(ttlMs > 0 ? privateLease(ttlMs) : { lease: 0 }) };
}

/** `ttlMs`: 0 removes the time to live. The result of the step counts 1 if the key existed. */
export function expireRequest(key: Key, ttlMs: number): TransactRequest {
  const step = { type: 'expire', key, ...(ttlMs > 0 && { grant: privateLease(ttlMs) }) } as const;
  return { type: 'transact', conditions: [], success: [step], failure: [] };
}
