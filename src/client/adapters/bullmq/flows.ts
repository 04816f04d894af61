// Parents and children. A parent counts its children by status, so the last one can release it.
import type { JobsOptions } from 'bullmq';

import {
  type ChildStatus,
  type Job,
  keysOfJob,
  line,
  patch,
  readJob,
  toDelayed,
  toWaiting,
} from './jobs.js';
import type { Keys } from './keys.js';
import type { Transaction } from './transaction.js';

/** What a parent keeps of a child. */
export interface Dependency {
  readonly queue: string;
  readonly id: string;
  readonly status: ChildStatus;
  /** The result as JSON, or the reason of an ignored failure. */
  readonly value?: string | undefined;
}

export type Child = Pick<Job, 'id' | 'parent'>;

export interface Parent {
  /** The keys of its queue. */
  readonly home: Keys;
  readonly job: Job;
}

export function hasPendingChildren({ children = {} }: Job): boolean {
  return Boolean(children.unprocessed || children.adding);
}

export async function parentOf(tx: Transaction, keys: Keys, child: Child): Promise<Parent | null> {
  if (!child.parent) return null;
  const home = keys.of(child.parent.queueKey);
  const job = await readJob(tx, home, child.parent.id!);
  return job && { home, job };
}

/** Returns the keys that a change of a child reads of its parent. The first is its `Dependency`. */
export function keysOfParent(keys: Keys, { id, parent }: Child): string[] {
  if (!parent) return [];
  const home = keys.of(parent.queueKey);
  return [`${home.children(parent.id!)}${keys.name}:${id}`, ...keysOfJob(home, parent.id!)];
}

/**
 * Sets the status of a child in its parent; null removes it. With `from`, the child must have one
 * of these. Returns the changed parent, or null if nothing was changed.
 */
export async function setStatus(
  tx: Transaction,
  keys: Keys,
  child: Child,
  to: Pick<Dependency, 'status' | 'value'> | null,
  from?: readonly ChildStatus[],
): Promise<Parent | null> {
  const parent = await parentOf(tx, keys, child);
  if (parent === null) return null;
  const key = keysOfParent(keys, child)[0]!;
  const before = await (from ? tx.get<Dependency>(key) : tx.guess<Dependency>(key));
  if (from && !(before && from.includes(before.status))) return null;
  const children = { ...parent.job.children };
  if (before) children[before.status]! -= 1;
  if (to) children[to.status] = (children[to.status] ?? 0) + 1;
  if (to) tx.set(key, { queue: keys.name, id: child.id, ...to });
  else tx.delete(key);
  await patch(tx, parent.home, parent.job.id, { children });
  return { ...parent, job: { ...parent.job, children } };
}

/** Keeps a parent waiting while a bulk operation adds children to it (1), or ends that (-1). */
export async function holdParent(
  tx: Transaction,
  keys: Keys,
  child: Child,
  change: 1 | -1,
): Promise<void> {
  const parent = await parentOf(tx, keys, child);
  if (parent === null) return;
  const { children = {}, id } = parent.job;
  const adding = Math.max((children.adding ?? 0) + change, 0);
  await patch(tx, parent.home, id, { children: { ...children, adding } });
}

export function isReleasable({ job }: Parent): boolean {
  return job.state === 'waiting-children' && !hasPendingChildren(job);
}

/** Lets a parent run if it has no children left to wait for. */
export async function releaseIfDone(tx: Transaction, parent: Parent | null): Promise<void> {
  if (parent && isReleasable(parent)) await release(tx, parent);
}

/**
 * Like `releaseIfDone`, after a child was removed. As in Redis, the parent then runs next, whatever
 * its delay and its priority. `isQuiet`: without an event.
 */
export async function releaseIfLeft(
  tx: Transaction,
  parent: Parent | null,
  { isQuiet = false } = {},
): Promise<void> {
  if (!parent || !isReleasable(parent)) return;
  await (isQuiet ? line : toWaiting)(tx, parent.home, parent.job, 'ahead');
}

async function release(tx: Transaction, { home, job }: Parent): Promise<void> {
  if (job.delay > 0) await toDelayed(tx, home, job, Date.now() + job.delay);
  else await toWaiting(tx, home, job, 'lifo');
}

/** Reports to its parent that a child has completed or failed. */
export async function reportToParent(
  tx: Transaction,
  keys: Keys,
  child: Job,
  state: 'completed' | 'failed',
): Promise<void> {
  const settle = (to: Pick<Dependency, 'status' | 'value'> | null): Promise<Parent | null> =>
    setStatus(tx, keys, child, to, ['unprocessed']);
  const { fpof: fails, cpof: continues, idof: ignores, rdof: removes } = child.parent ?? {};
  const ignored = { status: 'ignored', value: child.failedReason } as const;
  if (state === 'completed') {
    await releaseIfDone(tx, await settle({ status: 'processed', value: child.returnvalue }));
  } else if (fails) {
    const parent = await settle({ status: 'failed' });
    if (parent) await failParent(tx, parent, `child ${keys.name}:${child.id} failed`);
  } else if (continues) {
    const parent = await settle(ignored);
    if (parent?.job.state === 'waiting-children') await release(tx, parent);
  } else if (ignores || removes) await releaseIfDone(tx, await settle(ignores ? ignored : null));
}

/** The worker that claims the parent fails it, so that the usual events and options apply. */
async function failParent(tx: Transaction, parent: Parent, deferredFailure: string): Promise<void> {
  const { home, job } = parent;
  if (job.state === 'waiting-children' || job.state === 'delayed') {
    const delay = job.state === 'delayed' ? 0 : job.delay;
    await release(tx, { home, job: { ...job, delay, deferredFailure } });
  } else if (job.state !== 'failed') await patch(tx, home, job.id, { deferredFailure });
}

/** Makes a finished job wait again, and its parent wait for it. */
export async function retryFinished(
  tx: Transaction,
  keys: Keys,
  job: Job,
  { lifo = false }: Pick<JobsOptions, 'lifo'> = {},
): Promise<void> {
  const result = job.state === 'failed' ? { failedReason: undefined } : { returnvalue: undefined };
  const again = { ...job, ...result, finishedOn: undefined, processedOn: undefined };
  await toWaiting(tx, keys, again, lifo ? 'lifo' : 'last');
  await setStatus(tx, keys, job, { status: 'unprocessed' }, ['processed', 'ignored', 'failed']);
}
