// New jobs, duplicates and deduplication.
import type { JobJson } from 'bullmq';

import { wholeMs } from '../../adapter-parts.js';
import { checkFinite, checkOptions, needNumber, priorityIn } from './arguments.js';
import { Refusal } from './errors.js';
import { holdParent, parentOf, releaseIfDone, releaseIfLeft, setStatus } from './flows.js';
import { emit, enqueue, type Job, patch, readJob, toDelayed } from './jobs.js';
import type { Keys } from './keys.js';
import { erase, freeDeduplication, type Holder } from './removal.js';
import type { Transaction } from './transaction.js';

export interface Addition {
  /** Its id is empty unless the application has chosen one. */
  readonly job: Job;
  /** True if the job begins by waiting for its children. */
  readonly isParent?: boolean | undefined;
  /** 1 for the first and -1 for the last of several children that a call adds to one parent. */
  readonly hold?: 1 | -1 | undefined;
}

/** The id of the job that stands for a new one, or BullMQ's code of a refusal. */
export type Added = { readonly id: string; readonly isNew: boolean } | { readonly code: number };

/** Throws `INVALID` for options that cannot be stored or obeyed. */
export function newJob(json: JobJson, id: string | undefined): Job {
  const { name, data, opts, timestamp, parent, parentKey, repeatJobKey, deduplicationId } = json;
  // Redis also takes numbers as text, and `+` would join those.
  const numbers = {
    timestamp: Number(timestamp),
    delay: needNumber('opts.delay', (json.delay ?? opts.delay) || 0),
    priority: priorityIn(opts.priority),
  };
  checkOptions(opts);
  checkFinite('opts', numbers);
  const links = { parent, parentKey, repeatJobKey, deduplicationId };
  return { id: id ?? '', name, data, opts, ...numbers, ...links };
}

/** Returns the code with which BullMQ refuses a job because of its parent, or 0. */
export async function objectionTo(tx: Transaction, keys: Keys, job: Job): Promise<number> {
  if (!job.parent) return 0;
  if ((await parentOf(tx, keys, job)) === null) return Refusal.ParentJobNotExist;
  const old = job.id ? await tx.guess<Job>(keys.job(job.id)) : null;
  const hasOther = old && old.parentKey !== job.parentKey && (await parentOf(tx, keys, old));
  return hasOther ? Refusal.ParentJobCannotBeReplaced : 0;
}

export async function add(tx: Transaction, keys: Keys, addition: Addition): Promise<Added> {
  const { job, hold } = addition;
  if (hold) await holdParent(tx, keys, job, hold);
  const code = await objectionTo(tx, keys, job);
  // Redis takes a number before it finds that the job exists.
  if (code === Refusal.ParentJobCannotBeReplaced) await tx.next(keys.counter('id'));
  if (code !== 0) return { code };
  const added = await insert(tx, keys, addition);
  // All children may be duplicates that have completed before.
  await releaseIfDone(tx, await parentOf(tx, keys, job));
  return added;
}

async function insert(tx: Transaction, keys: Keys, addition: Addition): Promise<Added> {
  // As in Redis, every job takes a number. After `obliterate`, a reserved one may be in use.
  let number = String(await tx.next(keys.counter('id')));
  while (!addition.job.id && (await tx.guess(keys.job(number)))) {
    number = String(await tx.next(keys.counter('id')));
  }
  const job = { ...addition.job, id: addition.job.id || number };
  const old = await tx.guess<Job>(keys.job(job.id));
  if (old) {
    if (job.parent) {
      await patch(tx, keys, job.id, { parent: job.parent, parentKey: job.parentKey });
      const processed = { status: 'processed', value: old.returnvalue } as const;
      const isDone = old.state === 'completed';
      await setStatus(tx, keys, job, isDone ? processed : { status: 'unprocessed' });
    }
    emit(tx, keys, 'duplicated', { jobId: job.id });
    return { id: job.id, isNew: false };
  }
  const other = job.opts.deduplication?.id
    ? await deduplicate(tx, keys, { ...addition, job })
    : null;
  if (other !== null) return { id: other, isNew: false };
  await enqueue(tx, keys, job, addition.isParent);
  await setStatus(tx, keys, job, { status: 'unprocessed' });
  return { id: job.id, isNew: true };
}

/** Returns the id of the job that makes this one needless. Otherwise this one is the holder. */
async function deduplicate(
  tx: Transaction,
  keys: Keys,
  addition: Addition,
): Promise<string | null> {
  const { job, isParent } = addition;
  const { id, ttl = 0, extend, keepLastIfActive, ...forDelayed } = job.opts.deduplication!;
  // As in Redis, a parent neither replaces nor reschedules a job.
  const { replace = false, reschedule = false } = isParent ? {} : forDelayed;
  const key = keys.deduplication(id);
  const ttlMs = ttl > 0 && !keepLastIfActive ? wholeMs(ttl) : 0;
  const hold = (jobId: string, ms = ttlMs): null => {
    tx.set(key, { id: jobId, expires: ms > 0 }, ms || undefined);
    return null;
  };
  const report = (jobId: string, deduplicatedJobId: string): void =>
    emit(tx, keys, 'deduplicated', { jobId, deduplicationId: id, deduplicatedJobId });

  const holder = await tx.guess<Holder>(key);
  if (holder === null) return hold(job.id);
  // Otherwise the id of a job that the retention has removed could be held for ever.
  if (!holder.expires && (await tx.get(keys.job(holder.id))) === null) {
    tx.delete(keys.kept(id));
    return hold(job.id);
  }
  const needsState = replace || reschedule || keepLastIfActive;
  const former = needsState ? await readJob(tx, keys, holder.id) : null;
  if (replace && former?.state === 'delayed') {
    await releaseIfLeft(tx, await erase(tx, keys, former));
    tx.delete(keys.kept(id));
    emit(tx, keys, 'removed', { jobId: former.id, prev: 'delayed' });
    report(job.id, former.id);
    if (ttlMs === 0 || extend) return hold(job.id);
    return hold(job.id, holder.expires ? await tx.ttl(key) : 0);
  }
  if (keepLastIfActive && former?.state === 'active') {
    tx.set(key, { id: holder.id, next: job });
    tx.delete(keys.kept(id));
  } else if (replace) return holder.id;
  else if (extend && ttl > 0) {
    await freeDeduplication(tx, keys, id);
    hold(holder.id);
  }
  report(holder.id, job.id);
  if (reschedule && former?.state === 'delayed') {
    const dueMs = job.timestamp + Math.max(job.delay, 0);
    await toDelayed(tx, keys, { ...former, delay: job.delay }, dueMs);
  }
  return holder.id;
}

/** Frees the deduplication id of a job that has finished, or passes it to the job that was kept. */
export async function endDeduplication(tx: Transaction, keys: Keys, job: Job): Promise<void> {
  const { deduplicationId: id } = job;
  if (id === undefined) return;
  const holder = await tx.get<Holder>(keys.deduplication(id));
  const next = holder?.next ?? (await tx.guess<Job>(keys.kept(id)));
  if (next || (holder?.id === job.id && !holder.expires)) tx.delete(keys.deduplication(id));
  if (!next) return;
  tx.delete(keys.kept(id));
  await add(tx, keys, { job: { ...next, timestamp: Date.now() } });
}
