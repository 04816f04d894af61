// The parts of a bulk operation. They are data, so that another process can carry them out.
import { add, type Added, type Addition } from './adding.js';
import {
  type Child,
  isReleasable,
  keysOfParent,
  parentOf,
  releaseIfLeft,
  retryFinished,
  setStatus,
} from './flows.js';
import { isLocked, type Job, keysOfJob, placeOf, readJob, toWaiting } from './jobs.js';
import type { Keys } from './keys.js';
import { discard, erase, remove } from './removal.js';
import { isScheduled } from './schedulers.js';
import type { Transaction } from './transaction.js';

/** Tasks for a job that still has the place at which it was found. `expire`: retention. */
export type PlaceTaskType = 'discard' | 'expire' | 'retry' | 'promote';

export interface RemoveTask {
  readonly type: 'remove';
  readonly id: string;
  /** Skips the job if its parent exists, because an earlier task was to remove that. */
  readonly isDescendant: boolean;
  /** Skips the job if it runs or has failed. */
  readonly isGentle: boolean;
}

/** `queue` is a qualified name. `detach` reports an obliterated child to its parent. */
export type Task = { readonly queue: string } & (
  | ({ readonly type: 'add' } & Addition)
  | { readonly type: PlaceTaskType; readonly place: string }
  | RemoveTask
  | { readonly type: 'detach'; readonly child: Child }
);

/** That of an `add`, the id of a job that a task with a place has changed, or null. */
export type TaskResult = Added | string | null;

/** How far a list of tasks has come. */
export interface Progress {
  readonly results: TaskResult[];
  /** A parent that has lost its last child to a `discard`, and is discarded next. */
  orphan?: { readonly queue: string; readonly id: string } | undefined;
}

/** Returns the keys that the tasks will read, so that few requests can load them. */
export function keysOfTasks(root: Keys, tasks: readonly Task[]): string[] {
  const keysOf = (task: Task): string[] => {
    const keys = root.of(task.queue);
    if (task.type === 'add') return [];
    if (task.type === 'detach') return [keys.job(task.child.id), ...keysOfParent(keys, task.child)];
    return keysOfJob(keys, task.type === 'remove' ? task.id : keys.idIn(task.place));
  };
  return tasks.flatMap(keysOf);
}

export function isRemoval({ type }: Task): boolean {
  return type !== 'add' && type !== 'retry' && type !== 'promote';
}

export function isDone(tasks: readonly Task[], { results, orphan }: Progress): boolean {
  return results.length === tasks.length && !orphan;
}

/** Takes one step, which changes one job and its parent, and notes it in `progress`. */
export async function advance(
  tx: Transaction,
  root: Keys,
  tasks: readonly Task[],
  progress: Progress,
): Promise<void> {
  const { results, orphan } = progress;
  const task = tasks[results.length]!;
  const keys = root.of((orphan ?? task).queue);
  const drop = async (job: Job): Promise<void> => {
    const id = await discard(tx, keys, job);
    progress.orphan = id === undefined ? undefined : { queue: keys.name, id };
  };
  if (orphan) {
    progress.orphan = undefined;
    const job = await readJob(tx, keys, orphan.id);
    if (job && isReleasable({ home: keys, job })) await drop(job);
  } else if (task.type === 'add') results.push(await add(tx, keys, task));
  else if (task.type === 'remove') results.push(await removeUnlessSkipped(tx, keys, task));
  else if (task.type === 'detach') results.push(await detach(tx, keys, task.child));
  else {
    const job = await readJob(tx, keys, keys.idIn(task.place));
    const isThere = job !== null && placeOf(keys, job) === task.place;
    const applies = isThere && (task.type !== 'discard' || (await mayDiscard(tx, keys, job)));
    results.push(applies ? job.id : null);
    if (!applies) return;
    if (task.type === 'discard') await drop(job);
    else if (task.type === 'expire') await releaseIfLeft(tx, await erase(tx, keys, job));
    else if (task.type === 'retry') await retryFinished(tx, keys, job);
    else await toWaiting(tx, keys, job);
  }
}

/** False for a job that `clean` and `drain` leave alone. */
export async function mayDiscard(tx: Transaction, keys: Keys, job: Job): Promise<boolean> {
  if (job.state === 'completed' || job.state === 'failed') return true;
  return !(await isLocked(tx, job)) && !(await isScheduled(tx, keys, job));
}

async function removeUnlessSkipped(tx: Transaction, keys: Keys, task: RemoveTask): Promise<null> {
  const job = await readJob(tx, keys, task.id);
  if (job === null || (task.isDescendant && (await parentOf(tx, keys, job)))) return null;
  if (task.isGentle && (job.state === 'failed' || (await isLocked(tx, job)))) return null;
  await remove(tx, keys, job);
  return null;
}

async function detach(tx: Transaction, keys: Keys, child: Child): Promise<null> {
  if (await tx.get(keys.job(child.id))) return null;
  const parent = await setStatus(tx, keys, child, null, ['unprocessed']);
  await releaseIfLeft(tx, parent, { isQuiet: true });
  return null;
}
