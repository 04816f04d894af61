import { hostname } from 'node:os';
import process from 'node:process';

import { Code } from '../../core/common/codes.js';
import { LIMITS } from '../../core/common/limits.js';
import type { Revision } from '../../core/common/ordered.js';
import { KvsError } from '../../transport/kvs-error.js';
import { checkCount } from '../arguments.js';
import { keyFrom } from '../arguments.js';
import type { Origin } from '../origin.js';
import { isDenied, Lease } from './lease.js';
import type {
  Condition,
  LockOptions,
  OrderedValue,
  Outcome,
  ReadRangeOptions,
  ResumableChange,
  Selection,
  Transaction,
  WatchOptions,
} from './ordered-types.js';
import { untilAborted } from './until.js';
import type { Bytes, Scan } from '../types.js';

const TTL_MS = 10_000;
/** A waiter that gives up waits this long for its key to be deleted, ms. */
const LEAVE_MS = 1000;
/** Longest wait of a request for changes, ms. Its timeout is twice its wait. */
export const QUIET_MS = LIMITS.timeoutMs / 2;
/** All queues have this prefix. A permission for it allows to take and to list locks. */
export const LOCKS = 'lock/';

/** The part of an ordered namespace that locks use. */
export interface Space {
  readonly name: string;
  readonly tokens: Origin;
  lease(ttlMs: number): Promise<Lease>;
  transact(transaction: Transaction): Promise<Outcome>;
  scan(options: ReadRangeOptions): Pick<Scan<OrderedValue>, 'toArray' | 'revision'>;
  watch(
    selection: Selection,
    options: WatchOptions,
    quietMs?: number,
  ): AsyncIterable<ResumableChange>;
}

/** Returns what the keys of a lock's queue begin with: no queue contains another one. */
function queueOf(name: Bytes): Buffer {
  if (name.length === 0) throw KvsError.ofCode(Code.Invalid, 'the name of the lock is empty');
  const escaped = keyFrom(name, 'name').replaceAll('%', '%25').replaceAll('/', '%2F');
  return Buffer.from(`${LOCKS}${escaped}/`, 'latin1');
}

/** Returns a text whose order is that of the revisions. */
function placeOf(revision: Revision): string {
  return String(revision).padStart(16, '0');
}

/** Returns the name of the lock in whose queue the key is. */
export function lockNameIn(key: Buffer): Buffer {
  const [name = ''] = key.toString('latin1').slice(LOCKS.length).split('/');
  return Buffer.from(name.replaceAll('%2F', '/').replaceAll('%25', '%'), 'latin1');
}

/**
 * A lock that this process holds. The queue is in the store: each process that wants the lock has a
 * key there, held by its lease, and the oldest key has the lock. The next one is notified when that
 * key is deleted.
 */
export class Lock {
  private constructor(
    private readonly lease: Lease,
    private readonly key: Buffer,
    /** The ordered namespace that has the lock. A write there can depend on it. */
    readonly namespace: string,
    /** Grows with each holder, so that other systems can refuse a former one. */
    readonly token: Revision,
    /** Tells the namespace from others of that name, in this cluster or another one. */
    readonly origin: Origin,
  ) {}

  /** False when the lock may be lost, also if the event loop was blocked. */
  get held(): boolean {
    return this.lease.held;
  }

  /** Aborted when the lock may be lost, and when it is released. */
  get signal(): AbortSignal {
    return this.lease.signal;
  }

  /** Holds as long as this process has the lock. The store judges it with each write. */
  get condition(): Condition & { readonly key: Bytes } {
    return { key: this.key, created: this.token };
  }

  async release(): Promise<void> {
    checkCount(arguments.length, 0);
    await this.lease.revoke();
  }

  /** Releases the lock. If no server answers, it ends by itself after its time to live. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.lease[Symbol.asyncDispose]();
  }

  /** `value`: what others see of the holder. */
  static async take(
    space: Space,
    name: Bytes,
    options: LockOptions,
    value: Bytes = `${hostname()}/${process.pid}`,
  ): Promise<Lock> {
    const { ttlMs = TTL_MS, waitMs = Infinity, holders = 1, signal } = options;
    const queue = queueOf(name);
    signal?.throwIfAborted();
    const granted = space.lease(ttlMs);
    const waiting = new AbortController();
    const stop = (): void => waiting.abort();
    let timer: NodeJS.Timeout | undefined;
    try {
      const lease = await untilAborted(granted, signal);
      const key = Buffer.concat([queue, Buffer.from(`${placeOf(lease.granted)}/${lease.id}`)]);
      const queued = space.transact({ do: [{ set: key, value, lease: lease.id }] });
      const { revision } = await untilAborted(queued, signal);
      const lock = new Lock(lease, key, space.name, revision, space.tokens);
      if (waitMs < Infinity) timer = setTimeout(stop, waitMs);
      Lease.onEnd(lease, stop);
      if (!lease.held) stop();
      const ends = signal ? AbortSignal.any([waiting.signal, signal]) : waiting.signal;
      const quietMs = Math.min(ttlMs, waitMs, QUIET_MS);
      const turn = lock.waitForTurn(space, queue, holders, quietMs, ends);
      const isFirst = await untilAborted(turn, signal);
      Lease.onEnd(lease, null);
      signal?.throwIfAborted();
      // If the lease has ended meanwhile, others may have the lock.
      if (isFirst && lock.held) return lock;
      throw isDenied(lease.signal.reason) ? lease.signal.reason : notInTime(lock.held);
    } catch (error) {
      await leave(granted);
      signal?.throwIfAborted();
      throw error;
    } finally {
      clearTimeout(timer);
    }
  }

  /**
   * Resolves when fewer than `holders` older keys are in the queue; false: aborted before.
   * `quietMs`: time between the requests of a waiter that is not next. There may be hundreds.
   */
  private async waitForTurn(
    space: Space,
    queue: Buffer,
    holders: number,
    quietMs: number,
    signal: AbortSignal,
  ): Promise<boolean> {
    for (;;) {
      // Leases of later places were granted after this key was created.
      const end = Buffer.concat([queue, Buffer.from(placeOf(this.token))]);
      const scan = space.scan({ start: queue, end, keysOnly: true });
      const older = (await scan.toArray()).filter(({ created }) => created < this.token);
      if (older.length < holders) return true;
      if (signal.aborted) return false;
      // When a key is deleted, only the next two in the queue are notified: one gets the lock, and
      // the other learns that it is the next one.
      const last = older.toSorted((one, other) => other.created - one.created);
      const watched = holders > 1 ? last : last.slice(0, 2);
      const isNext = older.length === holders;
      const isGone = await isAnyGone(space, watched, scan.revision, isNext ? 0 : quietMs, signal);
      // No other key can become an older one.
      if (isGone && isNext) return true;
      // Another scan could take long while no server answers.
      if (signal.aborted) return false;
    }
  }
}

/** Revokes the lease of a waiter, also one that is granted later. Resolves within `LEAVE_MS`. */
async function leave(granted: Promise<Lease>): Promise<void> {
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise((resolve) => (timer = setTimeout(resolve, LEAVE_MS)));
  await Promise.race([granted.then((lease) => lease.revoke()).catch(() => undefined), late]);
  clearTimeout(timer);
}

/** Yields the oldest key of a lock's queue whenever it is another one; null: the queue is empty. */
export async function* holdersOf(
  space: Space,
  name: Bytes,
  options: Pick<WatchOptions, 'signal'>,
): AsyncGenerator<OrderedValue | null> {
  const queue = new Map<string, OrderedValue>();
  let shown: Revision | null = null;
  for await (const { token, changes } of space.watch(
    { prefix: queueOf(name) },
    { ...options, snapshot: true },
  )) {
    for (const change of changes) {
      const key = change.key.toString('latin1');
      if ('deleted' in change) queue.delete(key);
      else queue.set(key, change);
    }
    // The snapshot is not complete yet.
    if (token === '') continue;
    const all = Array.from(queue.values());
    const first = all.reduce<OrderedValue | null>((one, other) => {
      return one !== null && one.created < other.created ? one : other;
    }, null);
    if (shown === (first?.created ?? 0)) continue;
    shown = first?.created ?? 0;
    yield first;
  }
}

/**
 * Resolves to true when one of the keys is deleted after a revision. Resolves to false if that is
 * unknown, or when the signal is aborted.
 */
async function isAnyGone(
  space: Space,
  keys: readonly OrderedValue[],
  after: Revision,
  quietMs: number,
  signal: AbortSignal,
): Promise<boolean> {
  const names = new Set(keys.map(({ key }) => key.toString('latin1')));
  const range = spanOf(keys.map(({ key }) => key));
  try {
    for await (const { changes } of space.watch(range, { after, signal }, quietMs)) {
      for (const change of changes) {
        if ('deleted' in change && names.has(change.key.toString('latin1'))) return true;
      }
    }
  } catch (error) {
    // With a short history, a watch may have to begin anew.
    if (!(error instanceof KvsError && error.code === 'COMPACTED')) throw error;
  }
  return false;
}

/** Returns the smallest range that has all of the keys. */
function spanOf(keys: readonly Buffer[]): Selection {
  const sorted = keys.toSorted((one, other) => one.compare(other));
  return { start: sorted[0]!, end: Buffer.concat([sorted.at(-1)!, Buffer.of(0)]) };
}

function notInTime(isHeld: boolean): KvsError {
  const why = isHeld ? 'the lock was not free in time' : 'the lease ended while waiting';
  const hint = `try again, or ${isHeld ? 'wait longer' : 'choose a longer time to live'}`;
  return new KvsError('LOCK_TIMEOUT', why, hint, 5, true, 'not-done');
}
