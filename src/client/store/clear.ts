import type { BucketId, Key } from '../../core/common/ids.js';
import { LIMITS } from '../../core/common/limits.js';
import { OperationKind } from '../../core/common/operation-kinds.js';
import type { KeyRange, OrderedAnswer } from '../../core/common/ordered.js';
import type { TransactRequest } from '../../core/ordered/evaluation.js';
import { logOf } from '../../core/view/log-layout.js';
import { keyIn, plainKey } from '../../core/view/namespace.js';
import { KvsError } from '../../runtime/kvs-error.js';
import type { BucketReads } from './bucket-reads.js';
import type { Pages } from './store.js';

/**
 * Deletes ranges in bounded steps, each of which is one write with a number of its own. All
 * functions take the user's part of keys. `onDeleted` gets the number of keys of each step.
 */

/** Clears a range of a hashed namespace. The logs go together, so that a server reads once. */
export async function clearHashed(
  reads: BucketReads,
  range: KeyRange,
  onDeleted: (count: number) => void,
): Promise<void> {
  const { start, end } = range;
  /** The first key that may be left in each unfinished bucket. */
  const starts = new Map(reads.buckets(range).map((bucket) => [bucket, start]));
  const clear = async (bucket: BucketId): Promise<void> => {
    for (let from = starts.get(bucket); from !== undefined; from = starts.get(bucket)) {
      const first = keyIn(reads.namespace, from);
      const { count, more, records, log } = await reads.ask(OperationKind.Clear, first, {
        bucket,
        end,
      });
      onDeleted(count);
      const last = records[0]?.key;
      const next = last === undefined ? from : `${plainKey(last)}\0`;
      const isDone = !more || (end !== '' && next >= end);
      // Logs may be split or merged between two steps. The buckets of one log never change.
      const row = reads.view().rows[bucket];
      const covered: readonly BucketId[] = row?.log === log ? row.buckets : [bucket];
      for (const one of covered) {
        const own = starts.get(one);
        if (own === undefined || own < from) continue;
        if (isDone) starts.delete(one);
        else if (own < next) starts.set(one, next);
      }
      // A client that may only write gets no names of keys. So its steps cannot get past many rows
      // of other logs, and the next round begins when those are deleted.
      if (last === undefined && count === 0) return;
    }
  };
  const failures: unknown[] = [];
  const stop = (error: unknown): void => {
    failures.push(error);
    starts.clear();
  };
  for (let logs = reads.logs(range); logs.size > 0;) {
    // The steps that are under way finish first, so that `onDeleted` has all of them.
    await Promise.all(Array.from(logs.values(), (bucket) => clear(bucket).catch(stop)));
    const view = reads.view();
    logs = new Map(Array.from(starts.keys(), (bucket) => [logOf(bucket, view), bucket]));
  }
  if (failures.length > 0) throw failures.find(isUnknown) ?? failures[0];
}

function isUnknown(error: unknown): boolean {
  return error instanceof KvsError && error.outcome === 'unknown';
}

/**
 * Clears hashed keys under a lock. The log of the lock decides each step, so the client names the
 * keys. `remove`: deletes them with a `setr`.
 */
export async function clearListed(
  pages: Pages,
  remove: (keys: readonly Key[]) => Promise<void>,
): Promise<void> {
  const keys: Key[] = [];
  while (!pages.position.isDone) {
    for (const { key } of await pages.fetch()) keys.push(key);
    while (keys.length >= LIMITS.setrWrites) await remove(keys.splice(0, LIMITS.setrWrites));
  }
  if (keys.length > 0) await remove(keys);
  pages.finish?.();
}

/** Clears a range of an ordered namespace. `transact` adds the lock, if there is one. */
export async function clearOrdered(
  range: KeyRange,
  transact: (request: TransactRequest) => Promise<OrderedAnswer>,
  onDeleted: (count: number) => void,
): Promise<void> {
  const { end } = range;
  for (let { start } = range; ;) {
    const step = { type: 'clear', range: { start, end } } as const;
    const { results } = await transact({
      type: 'transact',
      conditions: [],
      success: [step],
      failure: [],
    });
    const { count = 0, versions = [] } = results[0] ?? {};
    onDeleted(count);
    // A client that may only write gets no names of keys.
    const last = versions.at(-1);
    if (last !== undefined) start = `${last.key}\0`;
    if (count < LIMITS.clearedKeys || (end !== '' && start >= end)) return;
  }
}
