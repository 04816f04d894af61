import type { JobProgress, JobsOptions, RepeatableOptions, RetryOptions } from 'bullmq';

import { Code } from '../../../core/common/codes.js';
import { KvsError } from '../../../runtime/kvs-error.js';
import { checkFinite, checkOptions, needNumber, numberIn, priorityIn } from './arguments.js';
import { refusal, Refusal } from './errors.js';
import { parentOf, releaseIfLeft, retryFinished, setStatus } from './flows.js';
import {
  checkedSize,
  emit,
  type Job,
  keysOfJob,
  line,
  needJob,
  patch,
  readJob,
  toDelayed,
  toWaiting,
} from './jobs.js';
import { openWindow } from './limits.js';
import { asTexts, Queries } from './queries.js';
import { freeDeduplication } from './removal.js';
import { continueScheduler, removeScheduler, upsertScheduler } from './schedulers.js';
import { OWN_WRITES, type Transaction } from './transaction.js';

/** The job of BullMQ that a method gets. */
export interface GivenJob {
  readonly id?: string;
}

const unlessEmpty = (json: string): string | undefined => (json === '{}' ? undefined : json);

const rowsIn = (keep: unknown): number => Math.max(Math.ceil(numberIn(keep) ?? 0), 0);

/** The methods that change one job, one scheduler, or the settings of the queue. */
export class Changes extends Queries {
  promote(id: string): Promise<void> {
    return this.changeIn('delayed', id, 'promote', (tx, job) =>
      toWaiting(tx, this.queue, { ...job, delay: 0 }),
    );
  }

  async changeDelay(id: string, given: number): Promise<void> {
    const delay = Number(given);
    checkFinite('delay', delay);
    return this.changeIn('delayed', id, 'changeDelay', (tx, job) =>
      toDelayed(tx, this.queue, { ...job, delay }, Date.now() + Math.max(delay, 0)),
    );
  }

  async changePriority(id: string, given?: number, lifo = false): Promise<void> {
    const priority = priorityIn(given);
    return this.change(id, 'changePriority', (tx, job) =>
      job.state === 'waiting'
        ? line(tx, this.queue, { ...job, priority }, lifo ? 'first' : 'last')
        : patch(tx, this.queue, id, { priority }),
    );
  }

  retryFinishedJob({ id }: GivenJob, state: string, options: RetryOptions = {}): Promise<void> {
    const reset = {
      ...(options.resetAttemptsMade && { attemptsMade: 0 }),
      ...(options.resetAttemptsStarted && { attemptsStarted: 0 }),
    };
    return this.changeIn(state, id!, 'reprocessJob', (tx, job) =>
      retryFinished(tx, this.queue, { ...job, ...reset }, job.opts),
    );
  }

  async updateData({ id }: GivenJob, data: unknown): Promise<void> {
    await this.update(id!, 'updateData', { data: JSON.stringify(data) ?? '{}' });
  }

  async updateProgress(id: string, progress: JobProgress): Promise<void> {
    const event = { jobId: id, data: JSON.stringify(progress ?? null) };
    await this.update(id, 'updateProgress', { progress }, (tx) =>
      emit(tx, this.queue, 'progress', event),
    );
  }

  async addLog(id: string, row: string, keep?: number): Promise<number> {
    const text = String(row);
    const append = (tx: Transaction, job: Job): Promise<number> => {
      const { first = 0, next = 0 } = job.log ?? {};
      tx.set(this.queue.logRow(id, next), text);
      return this.truncateLog(tx, id, { first, next: next + 1 }, rowsIn(keep) || Infinity);
    };
    return this.change(id, 'addLog', append, text.length);
  }

  async clearLogs(id: string, keep?: number): Promise<void> {
    const rows = rowsIn(needNumber('keepLogs', keep || 0));
    return this.runInReserve(async (tx) => {
      const { log } = (await readJob(tx, this.queue, id)) ?? {};
      if (log) await this.truncateLog(tx, id, log, rows);
    });
  }

  removeChildDependency(id: string, parentKey: string): Promise<boolean> {
    const command = 'removeChildDependency';
    return this.change(id, command, async (tx, job) => {
      const { prefix, queueName, id: parentId } = this.parseNodeKey(parentKey ?? '');
      const child = {
        id,
        parent: job.parent ?? { id: parentId, queueKey: `${prefix}:${queueName}` },
      };
      if ((await parentOf(tx, this.queue, child)) === null) {
        throw refusal(Refusal.ParentJobNotExist, id, command, { parentKey });
      }
      const parent = await setStatus(tx, this.queue, child, null, ['unprocessed']);
      if (parent === null) return false;
      await releaseIfLeft(tx, parent);
      await patch(tx, this.queue, id, { parent: undefined, parentKey: undefined });
      return true;
    });
  }

  async removeDeduplicationKey(id: string, jobId?: string): Promise<number> {
    return Number(await this.run((tx) => freeDeduplication(tx, this.queue, id, jobId)));
  }

  deleteDeduplicationKey(id: string): Promise<number> {
    return this.removeDeduplicationKey(id);
  }

  async addJobScheduler(
    id: string,
    next: number,
    data: string,
    template: JobsOptions,
    repeat: RepeatableOptions,
    options: JobsOptions,
  ): Promise<[string, number]> {
    if (OWN_WRITES in template) {
      const why = 'the jobs of a scheduler cannot have `withTransaction`; nothing was changed';
      throw KvsError.ofCode(Code.Invalid, why, 'let the job make these writes');
    }
    checkOptions(template);
    checkFinite('repeat', repeat);
    priorityIn(template.priority);
    // Redis also takes numbers as text, and `+` would join those.
    const every = needNumber('repeat.every', repeat.every || 0) || undefined;
    const offset = needNumber('repeat.offset', repeat.offset || 0) || undefined;
    const opts = unlessEmpty(JSON.stringify(template, (_, value: unknown) => value ?? undefined));
    const wanted = { ...repeat, next, every, offset, data: unlessEmpty(data), opts };
    const bytes = data.length;
    return this.run((tx) => upsertScheduler(tx, this.queue, id, wanted, options), { bytes });
  }

  updateJobSchedulerNextMillis(
    id: string,
    nextMs: number,
    _data: string,
    options: JobsOptions,
    jobId?: string,
  ): Promise<string | null> {
    return this.run((tx) => continueScheduler(tx, this.queue, id, { jobId, nextMs }, options));
  }

  /** Returns 0 if the scheduler existed. */
  async removeJobScheduler(id: string): Promise<number> {
    return (await this.runInReserve((tx) => removeScheduler(tx, this.queue, id))) ? 0 : 1;
  }

  async pause(isPaused: boolean): Promise<void> {
    await this.configure({ paused: isPaused ? '1' : undefined }, isPaused ? 'paused' : 'resumed');
  }

  async setQueueMeta(values: Record<string, string | number>): Promise<number> {
    for (const name of ['concurrency', 'max', 'duration']) {
      if (name in values) needNumber(name, values[name]);
    }
    return this.configure(asTexts(values));
  }

  removeQueueMetaFields(names: string[]): Promise<number> {
    return this.configure(Object.fromEntries(names.map((name) => [name, undefined])));
  }

  async setRateLimit(given: number): Promise<void> {
    const ms = needNumber('expireTimeMs', given);
    return this.run((tx) => openWindow(tx, this.queue, ms, 2 ** 52));
  }

  removeRateLimitKey(): Promise<number> {
    return this.runInReserve(async (tx) => {
      const key = this.queue.limit('window');
      if ((await tx.get(key)) === null) return 0;
      tx.delete(key);
      return 1;
    });
  }

  /** Runs `work` on a job, which must exist. `command` names the call in errors. */
  protected change<T>(
    id: string,
    command: string,
    work: (tx: Transaction, job: Job) => T | Promise<T>,
    bytes = 0,
  ): Promise<T> {
    const options = { keys: keysOfJob(this.queue, id), bytes };
    return this.run(async (tx) => work(tx, await needJob(tx, this.queue, id, command)), options);
  }

  private changeIn(
    state: string,
    id: string,
    command: string,
    work: (tx: Transaction, job: Job) => void | Promise<void>,
  ): Promise<void> {
    return this.change(id, command, (tx, job) => {
      if (job.state !== state) throw refusal(Refusal.JobNotInState, id, command, { state });
      return work(tx, job);
    });
  }

  private update(
    id: string,
    command: string,
    fields: Partial<Job>,
    also?: (tx: Transaction) => void,
  ): Promise<void> {
    const work = async (tx: Transaction, job: Job): Promise<void> => {
      checkedSize(this.queue, { ...job, ...fields });
      await patch(tx, this.queue, id, fields);
      also?.(tx);
    };
    return this.change(id, command, work, JSON.stringify(fields).length);
  }

  /** Keeps the last `keep` rows of a log, and returns their number. */
  private async truncateLog(
    tx: Transaction,
    id: string,
    log: NonNullable<Job['log']>,
    keep: number,
  ): Promise<number> {
    const { queue } = this;
    const first = Math.max(log.first, log.next - keep);
    if (first > log.first) {
      tx.clear({ start: queue.logRow(id, log.first), end: queue.logRow(id, first) });
    }
    await patch(tx, queue, id, { log: { ...log, first } });
    return log.next - first;
  }

  /** Sets fields, or removes those that are undefined. Returns how many are new or gone. */
  private configure(fields: Record<string, string | undefined>, event?: string): Promise<number> {
    return this.runInReserve(async (tx) => {
      const old = (await tx.get<Record<string, string>>(this.queue.config)) ?? {};
      const changed = Object.keys(fields).filter((name) => old[name] !== fields[name]);
      if (changed.length > 0) tx.set(this.queue.config, { ...old, ...fields });
      if (event) emit(tx, this.queue, event);
      return changed.filter((name) => old[name] === undefined || fields[name] === undefined).length;
    });
  }
}
