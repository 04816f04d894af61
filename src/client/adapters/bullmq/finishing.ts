import type { MoveToDelayedOpts, MoveToWaitingChildrenOpts, RetryJobOpts } from 'bullmq';

import { endDeduplication } from './adding.js';
import type { GivenJob } from './changes.js';
import { Claiming, type Found, type Next, NO_TOKEN } from './claiming.js';
import { hasCode, refusal, Refusal, tooLarge } from './errors.js';
import {
  type Child,
  type Dependency,
  hasPendingChildren,
  keysOfParent,
  releaseIfLeft,
  reportToParent,
} from './flows.js';
import {
  emit,
  isLocked,
  type Job,
  keysOfJob,
  moveAt,
  needJob,
  toDelayed,
  toWaiting,
} from './jobs.js';
import { limitedMs, measure } from './limits.js';
import { erase } from './removal.js';
import { type Keep, keepOf, Retention } from './retention.js';
import type { Transaction } from './transaction.js';

type Finished = 'completed' | 'failed';
type KeepOption = boolean | number | Keep | undefined;
type Failure = Pick<Job, 'failedReason' | 'stacktrace'>;

/** How a worker gives up an active job. */
interface Leaving {
  readonly id: string;
  readonly token: string | undefined;
  /** Names the call in errors. */
  readonly command: string;
  /** Claims the next job in the same transaction. */
  readonly fetchNext?: boolean | undefined;
  readonly parent?: Child['parent'];
  /** The delayed jobs that are due begin to wait before this one. */
  readonly promotes?: boolean;
  /** Throws a refusal that precedes those of the lock. */
  readonly check?: (job: Job) => void;
}

interface Ending extends Omit<Leaving, 'command'> {
  readonly state: Finished;
  readonly fields: Partial<Job>;
  readonly keep: Keep;
}

/** The result of an operation that has only prepared its move. */
const AGAIN = 'again';
/** Characters that are kept of a failure, so that it fits beside the largest job. */
const FAILURE = { text: 16_384, traces: 65_536 } as const;

function boundedFailure({ failedReason, stacktrace }: Failure = {}): Failure {
  const reason = failedReason !== undefined && {
    failedReason: String(failedReason).slice(0, FAILURE.text),
  };
  if (stacktrace === undefined) return { ...reason };
  if (stacktrace.length <= FAILURE.traces) return { ...reason, stacktrace };
  const last = (JSON.parse(stacktrace) as unknown[]).slice(-FAILURE.traces / FAILURE.text);
  const traces = last.map((trace) => String(trace).slice(0, FAILURE.text));
  return { ...reason, stacktrace: JSON.stringify(traces) };
}

function checkChildren(job: Job): void {
  if (!hasPendingChildren(job) && !job.children?.failed) return;
  const code = hasPendingChildren(job) ? Refusal.JobPendingChildren : Refusal.JobHasFailedChildren;
  throw refusal(code, job.id, 'moveToFinished');
}

function attempted(job: Job): Job {
  return { ...job, attemptsMade: (job.attemptsMade ?? 0) + 1 };
}

/** The methods that move an active job into another state. */
export class Finishing extends Claiming {
  private readonly retentions: Partial<Record<Finished, Retention>> = {};

  async moveToCompleted(
    { id, parent }: GivenJob & Pick<Child, 'parent'>,
    value: unknown,
    option: KeepOption,
    token: string,
    fetchNext: boolean,
  ): Promise<{ result: Next | undefined; finishedOn: number }> {
    const fields = { returnvalue: JSON.stringify(value) ?? 'null' };
    const keep = keepOf(option ?? this.settings.removeOnComplete);
    try {
      return await this.finish({
        id: id!,
        parent,
        token,
        fetchNext,
        state: 'completed',
        fields,
        keep,
        check: checkChildren,
      });
    } catch (error) {
      if (!hasCode(error, 'TOO_LARGE')) throw error;
      const what = `job ${id} is too large with its result and its data (${error.message})`;
      // By this name BullMQ makes no further attempt, which would repeat work that has succeeded.
      const name = 'UnrecoverableError';
      throw Object.assign(tooLarge(what, 'store the result elsewhere, and return its key'), {
        name,
      });
    }
  }

  async moveToFailed(
    { id, parent }: GivenJob & Pick<Child, 'parent'>,
    failedReason: string,
    option: KeepOption,
    token: string,
    fetchNext: boolean,
    failure?: Failure,
  ): Promise<{ result: Next | undefined; finishedOn: number }> {
    const fields = boundedFailure({ ...failure, failedReason });
    const keep = keepOf(option ?? this.settings.removeOnFail);
    return this.finish({ id: id!, parent, token, fetchNext, state: 'failed', fields, keep });
  }

  async moveToDelayed(
    id: string,
    nowMs: number,
    delay: number,
    token?: string,
    { skipAttempt, fieldsToUpdate, fetchNext }: MoveToDelayedOpts = {},
  ): Promise<Next | []> {
    // A backoff may grow to Infinity, or be text.
    const delayMs = Math.min(Number(delay) || 0, Number.MAX_SAFE_INTEGER);
    const fields = { ...boundedFailure(fieldsToUpdate), delay: delayMs };
    const next = await this.leave({ id, token, command: 'moveToDelayed', fetchNext }, (tx, job) => {
      const delayed = { ...(skipAttempt ? job : attempted(job)), ...fields };
      return toDelayed(tx, this.queue, delayed, nowMs + Math.max(delayMs, 0));
    });
    return next?.[0] ? next : [];
  }

  async retryJob(id: string, lifo: boolean, token?: string, options?: RetryJobOpts): Promise<void> {
    const fields = boundedFailure(options?.fieldsToUpdate);
    await this.leave({ id, token, command: 'retryJob', promotes: true }, (tx, job) =>
      toWaiting(tx, this.queue, { ...attempted(job), ...fields }, lifo ? 'lifo' : 'last'),
    );
  }

  /** Returns the time for which the queue is rate limited, ms. */
  moveJobFromActiveToWait(id: string, token?: string): Promise<number> {
    const command = 'moveJobFromActiveToWait';
    return this.change(id, command, async (tx, job) => {
      await this.checkLock(tx, job, { token, command });
      if (job.state === 'active') await toWaiting(tx, this.queue, job, 'first');
      return limitedMs(tx, this.queue, 1);
    });
  }

  moveToWaitingChildren(
    id: string,
    token: string,
    { child }: MoveToWaitingChildrenOpts = {},
  ): Promise<boolean> {
    const { queue } = this;
    const command = 'moveToWaitingChildren';
    return this.change(id, command, async (tx, job) => {
      if (job.children?.failed) throw refusal(Refusal.JobHasFailedChildren, id, command);
      const key = child && `${queue.children(id)}${child.queue}:${child.id}`;
      const status = key && (await tx.get<Dependency>(key))?.status;
      if (key ? status !== 'unprocessed' : !hasPendingChildren(job)) return false;
      await this.checkActive(tx, job, { token, command });
      moveAt(tx, queue, job, 'waiting-children', Date.now());
      emit(tx, queue, 'waiting-children', { jobId: id, prev: 'active' });
      return true;
    });
  }

  private async finish(ending: Ending): Promise<{ result: Next | undefined; finishedOn: number }> {
    const { queue, head } = this;
    const { state, keep, fetchNext } = ending;
    const finishedOn = Date.now();
    const result = await this.leave({ ...ending, command: 'moveToFinished' }, (tx, job) =>
      this.end(tx, { ...attempted(job), ...ending.fields, finishedOn }, ending),
    );
    // The job has finished, so nothing that follows may fail this call.
    const report = (error: unknown): void => this.report(error);
    const isWaiting = head.dueMs < Infinity || Boolean(result?.[2]) || this.idle?.isBlocked;
    if (head.isDrained && !(fetchNext && isWaiting)) {
      head.isDrained = false;
      this.run((tx) => emit(tx, queue, 'drained')).catch(report);
    }
    const { namespace } = this.store;
    this.retentions[state] ??= new Retention(namespace, queue, state, (all) => this.perform(all));
    const [retention, isBusy] = [this.retentions[state], Boolean(result?.[0])];
    const removal = retention.apply(keep, isBusy)?.catch(report);
    // A removal takes five round trips, for which the next job should not wait.
    if (removal && isBusy && !retention.holdsBack) void this.track(removal);
    else await removal;
    return { result, finishedOn };
  }

  private async end(tx: Transaction, job: Job, { state, keep }: Ending): Promise<void> {
    const { queue } = this;
    const { id: jobId, attemptsMade = 0, returnvalue, failedReason } = job;
    const deferredFailure = state === 'failed' ? undefined : job.deferredFailure;
    await endDeduplication(tx, queue, job);
    await reportToParent(tx, queue, job, state);
    if (keep.count === 0) await releaseIfLeft(tx, await erase(tx, queue, job));
    else moveAt(tx, queue, { ...job, deferredFailure }, state, job.finishedOn!);
    const outcome = state === 'completed' ? { returnvalue } : { failedReason };
    emit(tx, queue, state, { jobId, ...outcome, prev: 'active' });
    if (state === 'failed' && attemptsMade >= (job.opts.attempts ?? 0)) {
      emit(tx, queue, 'retries-exhausted', { jobId, attemptsMade });
    }
    const points = this.settings.metrics?.maxDataPoints;
    if (points) await measure(tx, queue, state, points);
  }

  /** Runs `move` on a job that the caller holds. Returns the next job if that was asked for. */
  private async leave(
    leaving: Leaving,
    move: (tx: Transaction, job: Job) => void | Promise<void>,
  ): Promise<Next | undefined> {
    const { queue } = this;
    const { id, token = NO_TOKEN, command, fetchNext } = leaving;
    const { name } = this.settings;
    const operation = async (tx: Transaction): Promise<Found | typeof AGAIN | undefined> => {
      const promotes = leaving.promotes && !tx.attempts.isContended;
      if (promotes && !(await this.head.promoteDue(tx))) return AGAIN;
      const job = await needJob(tx, queue, id, command);
      leaving.check?.(job);
      await this.checkActive(tx, job, leaving);
      await move(tx, job);
      tx.observe(this.head);
      return fetchNext && !this.closing ? this.claim(tx, token, name) : undefined;
    };
    const keys = [...keysOfJob(queue, id), ...keysOfParent(queue, leaving)];
    let found = await this.run(operation, { keys });
    while (found === AGAIN) found = await this.run(operation, { keys });
    if (found === undefined) return undefined;
    return this.deliver(found, token, name).catch((error: unknown) => void this.report(error));
  }

  private async checkLock(
    tx: Transaction,
    job: Job,
    { token = NO_TOKEN, command }: Pick<Leaving, 'token' | 'command'>,
  ): Promise<void> {
    if (token === NO_TOKEN) return;
    if (!(await isLocked(tx, job))) throw refusal(Refusal.JobLockNotExist, job.id, command);
    if (job.claim!.token !== token) throw refusal(Refusal.JobLockMismatch, job.id, command);
  }

  private async checkActive(
    tx: Transaction,
    job: Job,
    caller: Pick<Leaving, 'token' | 'command'>,
  ): Promise<void> {
    await this.checkLock(tx, job, caller);
    if (job.state !== 'active') throw refusal(Refusal.JobNotInState, job.id, caller.command);
  }
}
