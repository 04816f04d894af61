import type { BucketId, Key } from '../core/common/ids.js';
import { LIMITS } from '../core/common/limits.js';
import { type ConditionalWrite, ConditionKind, OperationKind } from '../core/common/operation.js';
import type { KeyRange, OrderedAnswer } from '../core/common/ordered.js';
import type { TransactRequest } from '../core/ordered/evaluate.js';
import { keyIn, plainKey } from '../core/view/namespace.js';
import type { BucketReads } from './bucket-reads.js';

/**
 * Deletes ranges in bounded steps, each of which is one write with a number of its own. All
 * functions take the user's part of keys, and resolve to the number of keys that they deleted.
 */

/** Clears a range of a hashed namespace, one log after the other. */
export async function clearHashed(reads: BucketReads, { start, end }: KeyRange): Promise<number> {
  /** The first key that may be left in each unfinished bucket. */
  const starts = new Map((await reads.buckets()).map((bucket) => [bucket, start]));
  let deleted = 0;
  for (const bucket of starts.keys()) {
    for (let from = starts.get(bucket); from !== undefined; from = starts.get(bucket)) {
      const first = keyIn(reads.namespace, from);
      const { count, more, records, log } = await reads.ask(OperationKind.Clear, first, {
        bucket,
        end,
      });
      deleted += count;
      const last = records[0]?.key;
      const next = last === undefined ? from : `${plainKey(last)}\0`;
      const isDone = !more || (end !== '' && next >= end);
      // Logs may be split or merged between two steps. The buckets of one log never change.
      const row = (await reads.view()).rows[bucket];
      const covered: readonly BucketId[] = row?.log === log ? row.buckets : [bucket];
      for (const one of covered) {
        const own = starts.get(one);
        if (own === undefined || own < from) continue;
        if (isDone) starts.delete(one);
        else if (own < next) starts.set(one, next);
      }
    }
  }
  return deleted;
}

/**
 * Clears hashed keys under a lock. The log of the lock decides each step, so the client names the
 * keys. `keys`: stored keys from a scan. `commit`: sends a `setr`, and resolves to its count.
 */
export async function clearListed(
  keys: AsyncIterable<Key>,
  commit: (writes: readonly ConditionalWrite[]) => Promise<number>,
): Promise<number> {
  const writes: ConditionalWrite[] = [];
  let deleted = 0;
  for await (const key of keys) {
    writes.push({ key, value: null, condition: ConditionKind.None, ifVersion: 0 });
    if (writes.length === LIMITS.setrWrites) deleted += await commit(writes.splice(0));
  }
  return writes.length === 0 ? deleted : deleted + (await commit(writes));
}

/** Clears a range of an ordered namespace. `transact` adds the lock, if there is one. */
export async function clearOrdered(
  range: KeyRange,
  transact: (request: TransactRequest) => Promise<OrderedAnswer>,
): Promise<number> {
  const { end } = range;
  for (let { start } = range, deleted = 0; ;) {
    const step = { type: 'clear', range: { start, end } } as const;
    const { results } = await transact({
      type: 'transact',
      conditions: [],
      success: [step],
      failure: [],
    });
    const { count = 0, versions = [] } = results[0] ?? {};
    deleted += count;
    // A client that may only write gets no names of keys.
    const last = versions.at(-1);
    if (last !== undefined) start = `${last.key}\0`;
    if (count < LIMITS.clearedKeys || (end !== '' && start >= end)) return deleted;
  }
}
