import { setMaxListeners } from 'node:events';
import { hostname } from 'node:os';
import process from 'node:process';

import { clock, sleep, type Timer } from '../../runtime/clock.js';
import { Code } from '../../core/common/codes.js';
import { LIMITS } from '../../core/common/limits.js';
import type { KeyRange, KeyVersion, OrderedAnswer, Revision } from '../../core/common/ordered.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { checkCount, keyFrom } from '../arguments.js';
import type { TokenScope } from '../token-scope.js';
import { Lease } from './lease.js';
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
import { untilAborted, untilAnswered } from './until.js';
import type { Bytes, Scan } from '../types.js';

const TTL_MS = 10_000;
/** A waiter that gives up waits this long for its key to be deleted, ms. */
const LEAVE_MS = 1000;
/** Longest wait of a request for changes, ms. Its timeout is twice its wait. */
const QUIET_MS = LIMITS.timeoutMs / 2;
/** A holder begins to watch its key after this time, so a brief lock needs no request, ms. */
const UNWATCHED_MS = 20;
/** Pause after a failed request for changes, before the keys are read again, ms. */
const AGAIN_MS = 250;
/** Leases that may end before the caller has ever waited. Then their time to live is too short. */
const FIRST_TRIES = 3;
/** All queues have this prefix. A permission for it allows to take and to list locks. */
export const LOCKS = 'lock/';

/** The part of an ordered namespace that locks use. */
export interface LockSpace {
  readonly name: string;
  readonly tokens: TokenScope;
  lease(ttlMs: number): Promise<Lease>;
  transact(transaction: Transaction): Promise<Outcome>;
  scan(options: ReadRangeOptions): Pick<Scan<OrderedValue>, 'toArray' | 'revision'>;
  watch(selection: Selection, options: WatchOptions): AsyncIterable<ResumableChange>;
  /** Sends one request for changes. `quietMs`: the server may stay silent for that long. */
  changes(range: KeyRange, after: Revision, quietMs: number): Promise<OrderedAnswer>;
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
 * key is deleted. Each process also watches its own key, because any client may delete it.
 */
export class Lock {
  /** The ordered namespace that has the lock. Writes there and to hashed keys can depend on it. */
  readonly namespace: string;
  /** Tells the namespace from others of that name, in this cluster or another one. */
  readonly origin: TokenScope;
  /** True if another client has overwritten the key, so the end of the lease does not delete it. */
  private isDetached = false;

  private constructor(
    private readonly space: LockSpace,
    private readonly lease: Lease,
    private readonly key: Buffer,
    /** Grows with each holder, so that other systems can refuse a former one. */
    readonly token: Revision,
  ) {
    this.namespace = space.name;
    this.origin = space.tokens;
  }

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
    if (!this.isDetached) return;
    await this.space.transact({ if: [this.condition], do: [{ delete: this.key }] });
  }

  /** Releases the lock. If no server answers, it ends by itself after its time to live. */
  async [Symbol.asyncDispose](): Promise<void> {
    try {
      await this.release();
    } catch (error) {
      if (!(error instanceof KvsError && error.retryable)) throw error;
    }
  }

  /**
   * Waits for the lock. A waiter that loses its lease or its key queues again, at the end. `value`:
   * what others see of the holder.
   */
  static async take(
    space: LockSpace,
    name: Bytes,
    options: LockOptions,
    value: Bytes = `${hostname()}/${process.pid}`,
  ): Promise<Lock> {
    const { ttlMs = TTL_MS, waitMs = Infinity, holders = 1, signal } = options;
    const queue = queueOf(name);
    const wait = new Wait(waitMs, signal);
    const quietMs = Math.min(ttlMs, QUIET_MS);
    let leave: (() => Promise<void>) | null = null;
    try {
      for (let tries = 1; wait.hasBegun || tries <= FIRST_TRIES; tries += 1) {
        // A former key would keep its place in the queue until its lease ends.
        if (leave !== null) await untilAnswered(leave, wait.nextAttempt());
        const granted = space.lease(ttlMs);
        leave = async () => (await granted.catch(() => null))?.revoke();
        try {
          const lease = await untilAborted(granted, wait.attempt);
          const key = Buffer.concat([queue, Buffer.from(`${placeOf(lease.granted)}/${lease.id}`)]);
          const queued = space.transact({ do: [{ set: key, value, lease: lease.id }] });
          const { revision } = await untilAborted(queued, wait.attempt);
          const lock = new Lock(space, lease, key, revision);
          leave = () => lock.release();
          const seen = await lock.waitForTurn(queue, holders, Math.min(quietMs, waitMs), wait);
          signal?.throwIfAborted();
          // If the lease has ended meanwhile, others may have the lock.
          if (!lock.held) continue;
          clock.setTimeout(() => void lock.guard(seen, quietMs), UNWATCHED_MS).unref();
          return lock;
        } catch (error) {
          const isEnded = wait.attempt.aborted || hasCode(error, 'LEASE_ENDED');
          if (!isEnded && !(wait.hasBegun && isPassing(error))) throw error;
        }
      }
      throw notInTime('the lease ended while waiting', 'choose a longer time to live');
    } catch (error) {
      if (leave !== null) await briefly(leave());
      signal?.throwIfAborted();
      throw wait.isLate ? notInTime('the lock was not free in time', 'wait longer') : error;
    } finally {
      wait.end();
    }
  }

  /**
   * Resolves to a revision at which fewer than `holders` older keys are in the queue, unless the
   * lock is not `held` any more. `quietMs`: time between the requests of a waiter that is not next.
   * There may be hundreds.
   */
  private async waitForTurn(
    queue: Buffer,
    holders: number,
    quietMs: number,
    wait: Wait,
  ): Promise<Revision> {
    const { attempt } = wait;
    // Leases of later places were granted after this key was created.
    const end = Buffer.concat([queue, Buffer.from(placeOf(this.token))]);
    const read = (): Promise<Read> => this.read({ start: queue, end });
    Lease.onEnd(this.lease, wait.endAttempt);
    try {
      while (this.held) {
        const { keys, revision } = await (wait.hasBegun
          ? untilAnswered(read, attempt)
          : untilAborted(read(), attempt));
        const older = keys.filter(({ created }) => created < this.token);
        if (older.length < holders) return revision;
        wait.begin();
        // When a key is deleted, only the next two in the queue are notified: one gets the lock,
        // and the other learns that it is the next one.
        const last = older.toSorted((one, other) => other.created - one.created);
        const watched = (holders > 1 ? last : last.slice(0, 2)).map(({ key }) => key);
        const isNext = older.length === holders;
        const gone = await this.untilGone(watched, revision, isNext ? 0 : quietMs, attempt);
        // No other key can become an older one.
        if (gone !== null && isNext) return gone;
      }
      return 0;
    } finally {
      Lease.onEnd(this.lease, null);
    }
  }

  /** Watches the key of a holder from a revision on, until the lock is lost or released. */
  private async guard(after: Revision, quietMs: number): Promise<void> {
    let seen: Revision | null = after;
    while (this.held) {
      try {
        seen ??= (await this.read({ prefix: this.key })).revision;
        seen = await this.untilGone([], seen, quietMs);
      } catch (error) {
        // The lock of a closed client ends after its time to live.
        if (hasCode(error, 'CLOSED')) return;
        if (isPassing(error)) await sleep(AGAIN_MS);
        else Lease.lose(this.lease, error);
      }
    }
  }

  /** Reads keys of the queue, among which the own one must be. */
  private async read(selection: Selection): Promise<Read> {
    const scan = this.space.scan({ ...selection, keysOnly: true });
    const keys = await scan.toArray();
    this.verify(keys.find(({ key }) => key.equals(this.key)));
    return { keys, revision: scan.revision };
  }

  /** Loses the lock unless this is its key as it was queued. A deletion has the numbers 0. */
  private verify(own: Pick<KeyVersion, 'created' | 'lease'> | undefined): void {
    this.isDetached = own?.created === this.token && own.lease !== this.lease.id;
    if (own?.created === this.token && !this.isDetached) return;
    const why = `the key of the lock was ${this.isDetached ? 'overwritten' : 'deleted'}`;
    if (this.held) Lease.lose(this.lease, KvsError.ofCode(Code.LockLost, why));
  }

  /**
   * Watches other keys and the own one. Resolves to the revision that was reached when another key
   * was deleted, or to null if the lock is lost or the keys must be read again.
   */
  private async untilGone(
    others: readonly Buffer[],
    from: Revision,
    quietMs: number,
    signal?: AbortSignal,
  ): Promise<Revision | null> {
    const own = this.key.toString('latin1');
    const names = new Set(others.map((key) => key.toString('latin1')));
    const sorted = [own, ...names].toSorted();
    const range = { start: sorted[0]!, end: `${sorted.at(-1)}\0` };
    try {
      for (let after = from; this.held;) {
        const answer = await untilAborted(this.space.changes(range, after, quietMs), signal);
        const versions = answer.changes.flatMap((change) => change.versions);
        for (const version of versions) if (version.key === own) this.verify(version);
        after = answer.revision;
        if (versions.some(({ key, value }) => value === null && names.has(key))) return after;
      }
    } catch (error) {
      if (!(error instanceof KvsError)) throw error;
      // The next read reports a failure that lasts. Only a waiter keeps the process running.
      const pauseMs = error.code === 'COMPACTED' ? 0 : AGAIN_MS;
      await sleep(pauseMs, { signal, ref: signal !== undefined });
    }
    return null;
  }
}

interface Read {
  readonly keys: readonly OrderedValue[];
  readonly revision: Revision;
}

/** One call that waits for a lock. It consists of attempts, each with its own lease and key. */
class Wait {
  /** True once the lock was seen to be taken. From then on, failures do not end the wait. */
  hasBegun = false;
  isLate = false;
  private present = new AbortController();
  private timer: Timer | undefined;

  constructor(
    private readonly waitMs: number,
    private readonly signal: AbortSignal | undefined,
  ) {
    signal?.throwIfAborted();
    // One signal may end many waits. Node.js warns of eleven.
    if (signal !== undefined) setMaxListeners(0, signal);
    signal?.addEventListener('abort', this.endAttempt);
  }

  /** Aborted when the attempt or the whole wait is over. */
  get attempt(): AbortSignal {
    return this.present.signal;
  }

  readonly endAttempt = (): void => this.present.abort();

  /** Returns the signal of the next attempt, which is aborted if the wait is over. */
  nextAttempt(): AbortSignal {
    const isOver = this.isLate || this.signal?.aborted === true;
    if (this.attempt.aborted && !isOver) this.present = new AbortController();
    return this.attempt;
  }

  /** Starts counting `waitMs`. */
  begin(): void {
    if (this.hasBegun) return;
    this.hasBegun = true;
    if (this.waitMs === Infinity) return;
    this.timer = clock.setTimeout(() => {
      this.isLate = true;
      this.endAttempt();
    }, this.waitMs);
  }

  end(): void {
    clock.clear(this.timer);
    this.signal?.removeEventListener('abort', this.endAttempt);
  }
}

/** Resolves when the promise is settled, or after `LEAVE_MS`. */
async function briefly(leaving: Promise<void>): Promise<void> {
  let timer: Timer | undefined;
  const late = new Promise<void>((resolve) => (timer = clock.setTimeout(resolve, LEAVE_MS)));
  await Promise.race([leaving.catch(() => undefined), late]);
  clock.clear(timer);
}

/** Yields the oldest key of a lock's queue whenever it changes; null: the queue is empty. */
export async function* holdersOf(
  space: LockSpace,
  name: Bytes,
  options: Pick<WatchOptions, 'signal'>,
): AsyncGenerator<OrderedValue | null> {
  let shown: string | null = null;
  for await (const queue of queuesOf(space, name, options)) {
    const first = queue.reduce<OrderedValue | null>((one, other) => {
      return one !== null && one.created < other.created ? one : other;
    }, null);
    const version = `${first?.created} ${first?.modified}`;
    if (shown === version) continue;
    shown = version;
    yield first;
  }
}

/** Yields the keys of a queue after each change. Skips changes whose history is gone. */
async function* queuesOf(
  space: LockSpace,
  name: Bytes,
  options: Pick<WatchOptions, 'signal'>,
): AsyncGenerator<OrderedValue[]> {
  for (;;) {
    const queue = new Map<string, OrderedValue>();
    const watch = space.watch({ prefix: queueOf(name) }, { ...options, snapshot: true });
    try {
      for await (const { token, changes } of watch) {
        for (const change of changes) {
          const key = change.key.toString('latin1');
          if ('deleted' in change) queue.delete(key);
          else queue.set(key, change);
        }
        // Without a token, the snapshot is not complete yet.
        if (token !== '') yield Array.from(queue.values());
      }
      return;
    } catch (error) {
      if (!hasCode(error, 'COMPACTED')) throw error;
    }
  }
}

function hasCode(error: unknown, code: string): boolean {
  return error instanceof KvsError && error.code === code;
}

/** True for a failure after which the same request may succeed. */
function isPassing(error: unknown): boolean {
  return error instanceof KvsError && (error.retryable || error.code === 'COMPACTED');
}

function notInTime(why: string, advice: string): KvsError {
  return new KvsError('LOCK_TIMEOUT', why, `try again, or ${advice}`, 5, true, 'not-done');
}
