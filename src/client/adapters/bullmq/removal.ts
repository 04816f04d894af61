import { isReleasable, type Parent, releaseIfDone, setStatus } from './flows.js';
import { emit, type Job, placeOf } from './jobs.js';
import { below, type Keys } from './keys.js';
import type { Transaction } from './transaction.js';

/** Deletes the keys of a job. Returns its parent if that was waiting for it. */
export function erase(tx: Transaction, keys: Keys, job: Job): Promise<Parent | null> {
  tx.delete(placeOf(keys, job));
  tx.delete(keys.job(job.id));
  if (job.log) tx.clear(below(keys.log(job.id)));
  if (job.children) tx.clear(below(keys.children(job.id)));
  return setStatus(tx, keys, job, null, ['unprocessed']);
}

/** Frees a deduplication id, if `jobId` holds it or is undefined. Returns true if it did. */
export async function freeDeduplication(
  tx: Transaction,
  keys: Keys,
  id: string | undefined,
  jobId?: string,
): Promise<boolean> {
  const holder = id === undefined ? null : await tx.get<{ id: string }>(keys.deduplication(id));
  if (holder === null || (jobId !== undefined && holder.id !== jobId)) return false;
  tx.delete(keys.deduplication(id!));
  return true;
}

/** Removes a job with the event `removed`. Its parent no longer waits for it. */
export async function remove(tx: Transaction, keys: Keys, job: Job): Promise<void> {
  await freeDeduplication(tx, keys, job.deduplicationId, job.id);
  await releaseIfDone(tx, await erase(tx, keys, job));
  const waiting = job.priority ? 'prioritized' : 'wait';
  emit(tx, keys, 'removed', { jobId: job.id, prev: job.state === 'waiting' ? waiting : job.state });
}

/**
 * Removes a job as `clean` and `drain` do. Returns the id of its parent if that is in the same
 * queue and has now lost its last child. The caller must discard that one, too.
 */
export async function discard(tx: Transaction, keys: Keys, job: Job): Promise<string | undefined> {
  await freeDeduplication(tx, keys, job.deduplicationId, job.id);
  const parent = await erase(tx, keys, job);
  if (parent?.home === keys && isReleasable(parent)) return parent.job.id;
  await releaseIfDone(tx, parent);
  return undefined;
}
