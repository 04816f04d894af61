// The record of a job, and its moves between the states.
import type { JobJson, JobsOptions, ParentKeys } from 'bullmq';

import { refusal, Refusal, tooLarge } from './errors.js';
import {
  type Indexed,
  type Keys,
  padded,
  POSITION_DIGITS,
  PRIORITY_DIGITS,
  TIME_DIGITS,
} from './keys.js';
import type { Transaction } from './transaction.js';
import { storedForm } from './values.js';

export type ChildStatus = 'unprocessed' | 'processed' | 'ignored' | 'failed';

/**
 * Where a job begins to wait. last, first: among those of its priority · lifo: first, but last if
 * it has a priority · ahead: before all jobs, whatever its priority
 */
export type Turn = 'last' | 'first' | 'lifo' | 'ahead';

/** A worker's claim of a job. It is a key of its own, so claiming need not read the record. */
export interface Claim {
  readonly token: string;
  /** The key that exists while the job is locked. */
  readonly lock?: string | undefined;
  readonly sinceMs: number;
  /** Orders the claims of one process within a millisecond. */
  readonly sequence: number;
  readonly by?: string | undefined;
}

/** BullMQ's fields of a job, and those of this backend. */
export interface Job {
  readonly id: string;
  readonly name: string;
  readonly data: string;
  readonly opts: JobsOptions;
  readonly timestamp: number;
  readonly delay: number;
  readonly priority: number;
  readonly progress?: unknown;
  readonly attemptsMade?: number | undefined;
  readonly attemptsStarted?: number | undefined;
  readonly stalledCounter?: number | undefined;
  readonly processedOn?: number | undefined;
  readonly processedBy?: string | undefined;
  readonly finishedOn?: number | undefined;
  readonly returnvalue?: string | undefined;
  readonly failedReason?: string | undefined;
  readonly stacktrace?: string | undefined;
  readonly deferredFailure?: string | undefined;
  readonly parent?: ParentKeys | undefined;
  readonly parentKey?: string | undefined;
  readonly repeatJobKey?: string | undefined;
  readonly deduplicationId?: string | undefined;

  /** Absent until the job is stored. */
  readonly state?: Indexed | 'active';
  /** Its position in the index of its state. */
  readonly position?: string;
  /** Counts its children. `adding`: bulk operations that have more children to add. */
  readonly children?: Readonly<Partial<Record<ChildStatus | 'adding', number>>>;
  /** Its log has the rows from `first` on and before `next`. */
  readonly log?: { readonly first: number; readonly next: number };
  /** Not stored in the record. */
  readonly claim?: Claim | undefined;
}

/** A value has at most 1.5 MiB. The rest is left for the result or the failure of the job. */
const JOB_BYTES = 1024 * 1024;
/** A key has at most 4 KiB. The rest is left for the prefix of the handle. */
const KEY_BYTES = 3 * 1024;

const SEQUENCES = 10 ** (POSITION_DIGITS - TIME_DIGITS);

let sequence = 0;

/** Returns a number that orders what this process does within a millisecond. */
export function nextSequence(): number {
  return (sequence = (sequence + 1) % SEQUENCES);
}

/** Throws `TOO_LARGE` unless every later change of the job will fit. Returns its size in bytes. */
export function checkedSize(keys: Keys, job: Job): number {
  const { id, parent, deduplicationId = '' } = job;
  const asChild = parent && `${keys.of(parent.queueKey).children(parent.id!)}${keys.name}:${id}`;
  const longest = [keys.logRow(id, 0), keys.deduplication(deduplicationId), asChild ?? ''];
  if (longest.some((key) => Buffer.byteLength(key) > KEY_BYTES || !key.isWellFormed())) {
    const what =
      "the job's id or deduplication id is too long (3 KiB with the queue's name and the " +
      "parent's id), or is not valid Unicode";
    throw tooLarge(what, 'use a hash as the id');
  }
  const bytes = Buffer.byteLength(storedForm(JSON.stringify(job), JOB_BYTES));
  if (bytes <= JOB_BYTES) return bytes;
  const what = `the job has ${bytes} bytes as JSON; the limit is ${JOB_BYTES} (1 MiB)`;
  throw tooLarge(what, 'store the data under a key of its own, and put that key in the job');
}

/** Returns the keys that `readJob` reads. */
export function keysOfJob(keys: Keys, id: string): string[] {
  return [keys.job(id), keys.claim(id)];
}

/** Sorts the oldest claim first. */
export function byAge(one: Claim, other: Claim): number {
  return one.sinceMs - other.sinceMs || one.sequence - other.sequence;
}

export function withClaim(job: Job, claim: Claim | null): Job {
  if (claim === null) return job;
  const attemptsStarted = (job.attemptsStarted ?? 0) + 1;
  const { sinceMs: processedOn, by: processedBy = job.processedBy } = claim;
  return { ...job, state: 'active', claim, attemptsStarted, processedOn, processedBy };
}

/**
 * Returns a job with the types that Redis gives its fields. BullMQ ignores the further fields, and
 * has defaults for the absent ones.
 */
export function asJson(job: Job): JobJson {
  return {
    ...job,
    name: job.name?.toString(),
    repeatJobKey: job.repeatJobKey?.toString(),
    deduplicationId: job.deduplicationId?.toString(),
    delay: Math.trunc(job.delay),
  } as unknown as JobJson;
}

/** True if a job waits behind all ordinary ones. Its priority does not tell: see `Turn`. */
export function isPrioritized({ state, position }: Job): boolean {
  return state === 'waiting' && Number(position!.slice(0, PRIORITY_DIGITS)) > 0;
}

export async function readJob(tx: Transaction, keys: Keys, id: string): Promise<Job | null> {
  await tx.load(keysOfJob(keys, id));
  const job = await tx.get<Job>(keys.job(id));
  return job?.state === 'waiting' ? withClaim(job, await tx.get<Claim>(keys.claim(id))) : job;
}

/** Like `readJob`, but throws if the job does not exist. `command` names the call in the error. */
export async function needJob(
  tx: Transaction,
  keys: Keys,
  id: string,
  command: string,
): Promise<Job> {
  const job = await readJob(tx, keys, id);
  if (job === null) throw refusal(Refusal.JobNotExist, id, command);
  return job;
}

/** Changes fields of a job that exists, without moving it. */
export async function patch(
  tx: Transaction,
  keys: Keys,
  id: string,
  fields: Partial<Job>,
): Promise<void> {
  tx.set(keys.job(id), { ...(await tx.get<Job>(keys.job(id))), ...fields });
}

export async function isLocked(tx: Transaction, { claim }: Pick<Job, 'claim'>): Promise<boolean> {
  return claim?.lock !== undefined && (await tx.get(claim.lock)) !== null;
}

/** Returns the key that gives a job its state: its entry in an index, or its claim. */
export function placeOf(keys: Keys, { id, state, position }: Job): string {
  return state === 'active' ? keys.claim(id) : `${keys.index(state!)}${position}/${id}`;
}

/** Adds an event to the stream of a queue. */
export function emit(tx: Transaction, keys: Keys, event: string, fields: object = {}): void {
  tx.append(keys.events, { event, ...fields });
}

function move(tx: Transaction, keys: Keys, job: Job, state: Indexed, position: string): void {
  if (job.state) tx.delete(placeOf(keys, job));
  const moved = { ...job, state, position, claim: undefined };
  tx.set(keys.job(job.id), moved);
  tx.set(placeOf(keys, moved), 1);
}

function positionAt(ms: number, order: number): string {
  return padded(ms, TIME_DIGITS) + padded(order % SEQUENCES, POSITION_DIGITS - TIME_DIGITS);
}

/** Moves a job into an index by time. */
export function moveAt(tx: Transaction, keys: Keys, job: Job, state: Indexed, ms: number): void {
  move(tx, keys, job, state, positionAt(ms, nextSequence()));
}

/** Gives a job its place among the waiting ones. */
export async function line(tx: Transaction, keys: Keys, job: Job, turn: Turn): Promise<void> {
  const priority = turn === 'ahead' ? 0 : job.priority;
  const order = await tx.next(keys.counter('order'));
  const isLast = turn === 'last' || (turn === 'lifo' && priority > 0);
  // As in Redis, the first jobs of a priority above 0 have one rank, so their ids order them.
  const rank = isLast ? `1${padded(order, 16)}` : padded(priority > 0 ? 0 : 9e15 - order, 17);
  move(tx, keys, job, 'waiting', padded(priority, PRIORITY_DIGITS) + rank);
}

/** Like `line`, with the event. */
export async function toWaiting(
  tx: Transaction,
  keys: Keys,
  job: Job,
  turn: Turn = 'last',
): Promise<void> {
  await line(tx, keys, job, turn);
  emit(tx, keys, 'waiting', { jobId: job.id, prev: job.state });
}

/** The counter orders the jobs that several processes delay until the same time. */
export async function toDelayed(
  tx: Transaction,
  keys: Keys,
  job: Job,
  dueMs: number,
): Promise<void> {
  move(tx, keys, job, 'delayed', positionAt(dueMs, await tx.next(keys.counter('order'))));
  emit(tx, keys, 'delayed', { jobId: job.id, delay: dueMs });
}

/** Stores a new job. */
export async function enqueue(
  tx: Transaction,
  keys: Keys,
  job: Job,
  isParent = false,
): Promise<void> {
  emit(tx, keys, 'added', { jobId: job.id, name: job.name });
  if (isParent) {
    moveAt(tx, keys, job, 'waiting-children', job.timestamp);
    emit(tx, keys, 'waiting-children', { jobId: job.id });
  } else if (job.delay > 0) await toDelayed(tx, keys, job, job.timestamp + job.delay);
  else await toWaiting(tx, keys, job, job.opts.lifo ? 'lifo' : 'last');
}
