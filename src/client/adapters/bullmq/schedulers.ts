// Job schedulers. BullMQ computes the times of cron patterns, and the backend those of intervals.
import type { JobsOptions, RepeatableOptions } from 'bullmq';

import { refusal, Refusal } from './errors.js';
import { checkedSize, emit, enqueue, type Job, readJob } from './jobs.js';
import type { Keys } from './keys.js';
import { discard, remove } from './removal.js';
import type { Transaction } from './transaction.js';

/** BullMQ reads these fields by their names. */
export interface Scheduler extends Omit<RepeatableOptions, 'every' | 'offset'> {
  readonly every?: number | undefined;
  /** The time of the job that it has added last, ms. */
  readonly next: number;
  readonly offset?: number | undefined;
  /** The number of jobs that it has added. */
  readonly ic: number;
  /** The data and the options of its jobs, as JSON. */
  readonly data?: string | undefined;
  readonly opts?: string | undefined;
}

/** Intervals that an upsert skips because a job of that time exists. */
const MOST_SKIPPED = 32;

const jobIdOf = (id: string, ms: number): string => `repeat:${id}:${ms}`;

/** True for the latest job of a scheduler. Removing it would end the series. */
export async function isScheduled(tx: Transaction, keys: Keys, job: Job): Promise<boolean> {
  const { repeatJobKey: id } = job;
  const scheduler = id === undefined ? null : await tx.get<Scheduler>(keys.scheduler(id));
  return scheduler !== null && job.id === jobIdOf(id!, scheduler.next);
}

/** Returns the next time of an interval. Missed times are skipped. */
function nextTime(
  every: number,
  previous: number | undefined,
  { offset = 0, startDate }: Pick<Scheduler, 'offset' | 'startDate'>,
): number {
  const now = Date.now();
  const aligned = now - (now % every) + offset;
  const upcoming = aligned > now ? aligned : aligned + every;
  if (previous !== undefined) return previous + every >= now ? previous + every : upcoming;
  if (startDate) return Math.max(startDate, now);
  return offset > 0 ? upcoming : now;
}

/** Stores a scheduler, and adds its job for the time `next`. Returns the job's id and delay. */
async function schedule(
  tx: Transaction,
  keys: Keys,
  id: string,
  scheduler: Scheduler,
  options: JobsOptions,
): Promise<[string, number]> {
  const { name, next, data = '{}' } = scheduler;
  const [jobId, timestamp] = [jobIdOf(id, next), Date.now()];
  const delay = Math.max(next - timestamp, 0);
  const [opts, priority] = [{ ...options, delay, jobId }, Number(options.priority) || 0];
  const job = { id: jobId, name, data, opts, timestamp, delay, priority, repeatJobKey: id };
  checkedSize(keys, job);
  // As in Redis, every job takes a number.
  await tx.next(keys.counter('id'));
  tx.set(keys.scheduler(id), scheduler);
  await enqueue(tx, keys, job);
  return [jobId, delay];
}

/** Creates or replaces a scheduler. Its former job is replaced unless it has begun. */
export async function upsertScheduler(
  tx: Transaction,
  keys: Keys,
  id: string,
  wanted: Omit<Scheduler, 'ic'>,
  options: JobsOptions,
): Promise<[string, number]> {
  const old = await tx.get<Scheduler>(keys.scheduler(id));
  const former = old && (await readJob(tx, keys, jobIdOf(id, old.next)));
  const isReplaced = former?.state === 'delayed' || former?.state === 'waiting';
  const { every } = wanted;
  let { next, offset } = wanted;
  if (every) {
    const previous = old?.every === every ? old.next : undefined;
    const isKept = isReplaced && previous !== undefined;
    next = isKept ? previous : Math.floor(nextTime(every, previous, wanted));
  }
  if (!isReplaced) offset ||= every ? next % every : 0;
  if (isReplaced) await discard(tx, keys, former);
  for (let skipped = 0; await tx.get(keys.job(jobIdOf(id, next))); skipped += 1) {
    if (!every && !isReplaced)
      throw refusal(Refusal.SchedulerJobIdCollision, id, 'addJobScheduler');
    if (skipped === MOST_SKIPPED)
      throw refusal(Refusal.SchedulerJobSlotsBusy, id, 'addJobScheduler');
    // Redis overwrites the job that a pattern meets, even while it runs. This takes the next id.
    next += every ?? 1;
  }
  const scheduler = { ...wanted, next, offset: offset ?? old?.offset, ic: old?.ic ?? 1 };
  return schedule(tx, keys, id, scheduler, options);
}

/** Adds the job that follows `after`. Returns null if the scheduler has moved on or is gone. */
export async function continueScheduler(
  tx: Transaction,
  keys: Keys,
  id: string,
  after: { readonly jobId: string | undefined; readonly nextMs: number },
  options: JobsOptions,
): Promise<string | null> {
  const old = await tx.get<Scheduler>(keys.scheduler(id));
  if (old === null || after.jobId !== jobIdOf(id, old.next)) return null;
  const next = old.every ? Math.floor(nextTime(old.every, old.next, old)) : after.nextMs;
  if (await tx.guess(keys.job(jobIdOf(id, next)))) {
    emit(tx, keys, 'duplicated', { jobId: jobIdOf(id, next) });
    return null;
  }
  return (await schedule(tx, keys, id, { ...old, next, ic: old.ic + 1 }, options))[0];
}

/** Removes a scheduler with its delayed job. Returns false if it does not exist. */
export async function removeScheduler(tx: Transaction, keys: Keys, id: string): Promise<boolean> {
  const old = await tx.get<Scheduler>(keys.scheduler(id));
  if (old === null) return false;
  const job = await readJob(tx, keys, jobIdOf(id, old.next));
  if (job?.state === 'delayed') await remove(tx, keys, job);
  tx.delete(keys.scheduler(id));
  return true;
}
