import { toDecimal } from '../../core/common/decimal.js';
import type { Key } from '../../core/common/ids.js';
import {
  type HeldLock,
  type LeaseId,
  only,
  type OrderedAnswer,
  type OrderedRequest,
  type Revision,
  type Step,
} from '../../core/common/ordered.js';
import { checkedSum, untilUndisturbed } from '../locked-writes.js';
import { newLeaseId } from './lease.js';
import type { OrderedSum } from './ordered-types.js';

type Add = Extract<Step, { type: 'add' }>;
type Ask = (request: OrderedRequest) => Promise<OrderedAnswer>;

const UNCONDITIONAL = { type: 'transact', conditions: [], failure: [] } as const;

/** `ttlMs`: time to live of a key that the step creates; 0: unlimited. */
export function addStep(key: Key, amount: number, ttlMs: number): Add {
  return { type: 'add', key, amount, ...(ttlMs > 0 && { ifNew: { lease: newLeaseId(), ttlMs } }) };
}

/** Adds with one transaction, which no other write can disturb. */
export async function addAtPrimary(
  ask: Ask,
  step: Add,
  under: HeldLock | undefined,
): Promise<OrderedSum> {
  const { revision, results } = await ask({
    ...UNCONDITIONAL,
    success: [step],
    ...(under && { under }),
  });
  const { value = null, modified: previous = 0 } = results[0]?.versions[0] ?? {};
  return { value: checkedSum(value, step.amount), revision, previous };
}

/**
 * Adds under the lock of another namespace. A two-phase commit carries only fixed writes, so the
 * client reads the value, and `write` stores the sum if the key still has that version.
 */
export function addByCommit(
  ask: Ask,
  { key, amount, ifNew }: Add,
  timeoutMs: number,
  write: (value: Uint8Array, lease: LeaseId, ifVersion: Revision) => Promise<unknown>,
): Promise<OrderedSum> {
  return untilUndisturbed(timeoutMs, async () => {
    const { results } = await ask({
      ...UNCONDITIONAL,
      success: [{ type: 'read', range: only(key) }],
    });
    const before = results[0]?.versions[0];
    const value = checkedSum(before?.value ?? null, amount);
    const previous = before?.modified ?? 0;
    // If the write fails, the lease ends by itself.
    if (before === undefined && ifNew !== undefined) await ask({ type: 'grant', ...ifNew });
    await write(toDecimal(value), (before ?? ifNew)?.lease ?? 0, previous);
    return { value, revision: 0, previous };
  });
}
