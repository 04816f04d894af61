// Carries out a list of tasks entirely or not at all, also if it exceeds a transaction.
//
// A short list is one transaction. A longer one is first stored in chunks, which has no effect on
// any queue. One write then commits it. From then on the tasks are carried out in their order, each
// once, by the caller or, if that dies, by the stalled check of any worker. The keys below staged/:
//
//   plan/ID       the number of chunks, and whether they are committed
//   owner/ID      has a time to live, which each step renews
//   tasks/ID/N    a chunk, until it is done
//   done/ID/N     the results of its tasks so far
import { randomBytes } from 'node:crypto';

import { Code } from '../../../core/common/codes.js';
import { KvsError } from '../../../runtime/kvs-error.js';
import { type Operation, Reserve } from './batcher.js';
import { isOutOfSpace, isOversized } from './errors.js';
import { below, type Keys } from './keys.js';
import type { Store } from './store.js';
import {
  advance,
  isDone,
  isRemoval,
  keysOfTasks,
  type Progress,
  type Task,
  type TaskResult,
} from './tasks.js';
import type { Transaction } from './transaction.js';

export interface BulkOptions {
  /** Throws to refuse all tasks. For a long list it runs before the commit. */
  readonly check?: (tx: Transaction, task: Task) => Promise<void>;
  /** Further changes, which the commit makes. */
  readonly atCommit?: (tx: Transaction) => void;
}

interface Plan {
  readonly chunks: number;
  readonly isCommitted: boolean;
  /** True if all tasks remove jobs. */
  readonly removes?: boolean;
}

/** More tasks than this seldom fit into one transaction. */
const MOST_AT_ONCE = 120;
const CHECKED_AT_ONCE = 50;
const CHUNK = { tasks: 1000, bytes: 256 * 1024 } as const;
/** A worker takes over after the owner has made no step for this time, ms. */
const OWNER_TTL_MS = 10_000;
/** Time for which results wait for an owner that was only slow, ms. */
const RESULTS_TTL_MS = 3_600_000;

const ignore = (): void => undefined;

/** Carries out all tasks in one transaction. */
export async function performAtOnce(
  tx: Transaction,
  keys: Keys,
  tasks: readonly Task[],
  { check, atCommit }: BulkOptions = {},
): Promise<TaskResult[]> {
  const progress: Progress = { results: [] };
  atCommit?.(tx);
  while (!isDone(tasks, progress)) {
    if (!progress.orphan) await check?.(tx, tasks[progress.results.length]!);
    await advance(tx, keys, tasks, progress);
  }
  return progress.results;
}

/** One bulk operation. */
export class Bulk {
  private chunk: Task[] = [];
  private bytes = 0;
  private chunks = 0;
  private count = 0;
  private removes = true;

  constructor(
    private readonly store: Store,
    private readonly keys: Keys,
    /** Once the operation is committed, it waits through outages until this is aborted. */
    private readonly patience: AbortSignal,
    private readonly id = randomBytes(12).toString('base64url'),
  ) {}

  /** Completes the committed operations whose owner has died, and deletes the uncommitted ones. */
  static async recover(store: Store, keys: Keys, stop: AbortSignal): Promise<void> {
    const prefix = `${store.root}staged/plan/`;
    const plans = await store.namespace.scan({ prefix }, { keysOnly: true }).toArray();
    const errors: unknown[] = [];
    for (const { key } of plans) {
      const bulk = new Bulk(store, keys, stop, key.slice(prefix.length));
      await bulk.takeOver().catch((error: unknown) => errors.push(error));
    }
    if (errors.length > 0) throw errors[0];
  }

  /** Returns a result for each task. */
  async perform(
    tasks: readonly Task[] | AsyncIterable<Task>,
    options: BulkOptions = {},
  ): Promise<TaskResult[]> {
    try {
      const results = await this.commit(tasks, options);
      if (results) return results;
    } catch (error) {
      // The stored chunks must not take the space that is needed to remove jobs.
      if (isOutOfSpace(error) && this.chunks > 0) {
        await this.tidy((tx) => this.forget(tx)).catch(ignore);
      }
      throw error;
    }
    return this.complete().catch((error: Error) => {
      const why =
        `kvs has saved all ${this.count} changes to jobs, but this call failed while ` +
        'applying them';
      const hint = 'do not repeat the call; a worker will carry out the rest';
      throw new KvsError('OUTCOME_UNKNOWN', `${why}: ${error.message}`, hint, { retryable: false });
    });
  }

  /** Returns the results if one transaction has carried out all tasks. Otherwise stores them. */
  private async commit(
    tasks: readonly Task[] | AsyncIterable<Task>,
    options: BulkOptions,
  ): Promise<TaskResult[] | null> {
    const { producers } = this.store;
    // A short array reaches the batcher without a wait, so it keeps its order among other calls.
    if (Symbol.asyncIterator in tasks)
      for await (const task of tasks) await this.add(task, options);
    else {
      for (const task of tasks) {
        const storing = this.add(task, options);
        if (storing) await storing;
      }
    }
    const { chunk, bytes, reserve } = this;
    if (this.chunks === 0 && chunk.length <= MOST_AT_ONCE) {
      try {
        const needs = { bytes, reserve, keys: keysOfTasks(this.keys, chunk) };
        return await producers.run((tx) => performAtOnce(tx, this.keys, chunk, options), needs);
      } catch (error) {
        if (!isOversized(error)) throw error;
      }
    }
    await this.storeChunk(chunk, bytes, options);
    const operation = async (tx: Transaction): Promise<void> => {
      await this.setPlan(tx, { chunks: this.chunks, isCommitted: true, removes: this.removes });
      options.atCommit?.(tx);
    };
    await producers.run(operation, { reserve });
    return null;
  }

  private get reserve(): Reserve {
    return this.removes ? Reserve.Removal : Reserve.None;
  }

  /** Runs an operation that adds no data. */
  private tidy<T>(operation: Operation<T>): Promise<T> {
    return this.store.producers.run(operation, { reserve: Reserve.Removal });
  }

  private key(kind: 'plan' | 'owner' | 'tasks' | 'done', chunk?: number | ''): string {
    return `${this.store.root}staged/${kind}/${this.id}${chunk === undefined ? '' : `/${chunk}`}`;
  }

  /** Adds a task to the chunk. Returns a promise if the chunk was full, and is being stored. */
  private add(task: Task, options: BulkOptions): Promise<void> | undefined {
    const { chunk, bytes } = this;
    const size = Buffer.byteLength(JSON.stringify(task));
    const isFull = chunk.length === CHUNK.tasks || (bytes > 0 && bytes + size > CHUNK.bytes);
    if (isFull) [this.chunk, this.bytes] = [[], 0];
    this.chunk.push(task);
    this.bytes += size;
    this.count += 1;
    this.removes &&= isRemoval(task);
    return isFull ? this.storeChunk(chunk, bytes, options) : undefined;
  }

  private async storeChunk(chunk: Task[], bytes: number, { check }: BulkOptions): Promise<void> {
    const { producers } = this.store;
    const parts = check ? Math.ceil(chunk.length / CHECKED_AT_ONCE) : 0;
    const checks = Array.from({ length: parts }, (_, part) =>
      producers.run(async (tx) => {
        const tasks = chunk.slice(part * CHECKED_AT_ONCE, (part + 1) * CHECKED_AT_ONCE);
        await tx.load(keysOfTasks(this.keys, tasks));
        for (const task of tasks) await check!(tx, task);
      }),
    );
    await Promise.all(checks);
    const write = async (tx: Transaction): Promise<void> => {
      await this.setPlan(tx, { chunks: this.chunks + 1, isCommitted: false });
      tx.set(this.key('tasks', this.chunks), chunk);
    };
    // Chunks add data, so they leave space for the steps.
    await producers.run(write, { bytes, reserve: this.removes ? Reserve.Work : Reserve.None });
    this.chunks += 1;
  }

  private async setPlan(tx: Transaction, plan: Plan): Promise<void> {
    if (this.chunks > 0 && (await tx.get(this.key('plan'))) === null) {
      const why =
        `the bulk operation on jobs was cancelled, because it stalled for ` +
        `${OWNER_TTL_MS / 1000} s; nothing was changed`;
      throw KvsError.ofCode(Code.Conflict, why, 'call again');
    }
    tx.set(this.key('plan'), plan);
    tx.set(this.key('owner'), 1, OWNER_TTL_MS);
  }

  /** Carries out the committed tasks as their owner. */
  private async complete(): Promise<TaskResult[]> {
    const results: TaskResult[] = [];
    for (let chunk = 0; chunk < this.chunks;) {
      const done = await this.step(chunk);
      results.push(...(done ?? []));
      if (done) chunk += 1;
    }
    if (results.length < this.count)
      throw new Error('the results of the bulk operation expired before this call read them');
    // After a failure, a worker deletes what is left.
    await this.tidy((tx) => {
      this.forget(tx);
      tx.clear(below(this.key('done', '')));
    }).catch(ignore);
    return results;
  }

  private async takeOver(): Promise<void> {
    const plan = await this.tidy(async (tx) => {
      const found = await tx.get<Plan>(this.key('plan'));
      if (found === null || (await tx.get(this.key('owner')))) return null;
      if (found.isCommitted) tx.set(this.key('owner'), 1, OWNER_TTL_MS);
      else this.forget(tx);
      return found;
    });
    if (!plan?.isCommitted) return;
    this.removes = plan.removes === true;
    for (let chunk = 0; chunk < plan.chunks;) {
      if (this.patience.aborted) return;
      if (await this.step(chunk)) chunk += 1;
    }
    await this.tidy((tx) => this.forget(tx));
  }

  /** Carries out as many tasks of a chunk as fit. Returns its results once it is done. */
  private step(chunk: number): Promise<TaskResult[] | null> {
    const [tasksKey, doneKey] = [this.key('tasks', chunk), this.key('done', chunk)];
    const operation = async (tx: Transaction): Promise<TaskResult[] | null> => {
      const tasks = await tx.get<Task[]>(tasksKey);
      const progress = (await tx.get<Progress>(doneKey)) ?? { results: [] };
      if (tasks === null) return progress.results;
      const { length } = progress.results;
      await tx.load(keysOfTasks(this.keys, tasks.slice(length, length + MOST_AT_ONCE)));
      while (!isDone(tasks, progress)) {
        await advance(tx, this.keys, tasks, progress);
        if (tx.isFull || tx.attempts.isCareful) break;
      }
      const isLast = isDone(tasks, progress);
      if (isLast) tx.delete(tasksKey);
      tx.set(doneKey, progress, isLast ? RESULTS_TTL_MS : undefined);
      tx.set(this.key('owner'), 1, OWNER_TTL_MS);
      return isLast ? progress.results : null;
    };
    const { patience, reserve } = this;
    return this.store.producers.run(operation, { patience, reserve, keys: [tasksKey, doneKey] });
  }

  private forget(tx: Transaction): void {
    tx.delete(this.key('plan'));
    tx.delete(this.key('owner'));
    tx.clear(below(this.key('tasks', '')));
  }
}
