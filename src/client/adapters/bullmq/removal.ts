import { isReleasable, type Parent, releaseIfLeft, setStatus } from './flows.js';
import { emit, isPrioritized, type Job, placeOf } from './jobs.js';
import { below, type Keys } from './keys.js';
import type { Transaction } from './transaction.js';

/** The value of a deduplication id. */
export interface Holder {
  readonly id: string;
  /** True if the key has a time to live. Otherwise it ends when the job finishes. */
  readonly expires?: boolean;
  /** The job that is added when the holder has finished (`keepLastIfActive`). */
  readonly next?: Job;
}

/** Deletes the keys of a job. Returns its parent if that was waiting for it. */
export function erase(tx: Transaction, keys: Keys, job: Job): Promise<Parent | null> {
  tx.delete(placeOf(keys, job));
  tx.delete(keys.job(job.id));
  if (job.log) tx.clear(below(keys.log(job.id)));
  if (job.children) tx.clear(below(keys.children(job.id)));
  return setStatus(tx, keys, job, null, ['unprocessed']);
}

/**
 * Frees a deduplication id, if `jobId` holds it or is undefined. Returns true if it did. A kept job
 * stays.
 */
export async function freeDeduplication(
  tx: Transaction,
  keys: Keys,
  id: string,
  jobId?: string,
): Promise<boolean> {
  const holder = await tx.get<Holder>(keys.deduplication(id));
  if (holder === null || (jobId !== undefined && holder.id !== jobId)) return false;
  tx.delete(keys.deduplication(id));
  if (holder.next) tx.set(keys.kept(id), holder.next);
  return true;
}

/** Frees the deduplication id of a job that is removed, and drops the job that was to follow it. */
async function dropDeduplication(tx: Transaction, keys: Keys, job: Job): Promise<void> {
  const { deduplicationId: id } = job;
  if (id !== undefined && (await freeDeduplication(tx, keys, id, job.id))) tx.delete(keys.kept(id));
}

/** Removes a job with the event `removed`. Its parent no longer waits for it. */
export async function remove(tx: Transaction, keys: Keys, job: Job): Promise<void> {
  await dropDeduplication(tx, keys, job);
  await releaseIfLeft(tx, await erase(tx, keys, job));
  const waiting = isPrioritized(job) ? 'prioritized' : 'wait';
  emit(tx, keys, 'removed', { jobId: job.id, prev: job.state === 'waiting' ? waiting : job.state });
}

/**
 * Removes a job as `clean` and `drain` do. Returns the id of its parent if that is in the same
 * queue and has now lost its last child. The caller must discard that one, too.
 */
export async function discard(tx: Transaction, keys: Keys, job: Job): Promise<string | undefined> {
  await dropDeduplication(tx, keys, job);
  const parent = await erase(tx, keys, job);
  if (parent?.home === keys && isReleasable(parent)) return parent.job.id;
  await releaseIfLeft(tx, parent, { isQuiet: true });
  return undefined;
}
