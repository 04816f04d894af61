import { backoffMs } from '../../runtime/backoff.js';
import { clock, sleep, type Timer } from '../../runtime/clock.js';
import { Code } from '../../core/common/codes.js';
import { LIMITS } from '../../core/common/limits.js';
import type { Key } from '../../core/common/ids.js';
import {
  type Comparison,
  Field,
  type KeyRange,
  type KeyVersion,
  newestUpTo,
  only,
  Relation,
  type Revision,
} from '../../core/common/ordered.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { perProcess } from '../../runtime/this-process.js';
import { justAfter } from '../../core/records/scan-pages.js';
import type { CallOptions } from '../api/calls.js';
import type { LockOptions, Lock as PublicLock } from '../api/locks.js';
import { CALL_OPTIONS, check, checkCount, NONE } from '../arguments.js';
import type { Connection } from '../connection.js';
import { hasCode } from '../store/retries.js';
import {
  assertNotAborted,
  briefly,
  onAbort,
  untilAborted,
  untilAnswered,
  closedError,
} from '../signals.js';
import type { Fence } from '../store/store.js';
import type { TokenScope } from '../token-scope.js';
import { isOutage, Lease } from './lease.js';
import type { OrderedStore } from './ordered-store.js';
import { SpareLeases } from './spare-leases.js';
import { changeOf } from '../../core/records/range-lists.js';

const TTL_MS = 10_000;
/**
 * Longest time that a server may hold a request for changes, ms. It is half the largest allowed
 * timeout, because such a request has a timeout of twice its wait.
 */
const QUIET_MS = LIMITS.timeoutMs / 2;
/**
 * A lock's holder starts to watch its own key after this time, ms, so a briefly held lock needs no
 * watch.
 */
const UNWATCHED_MS = 20;
/** Pause after a failed request, before the keys are read again, ms. */
const AGAIN_MS = { least: 250, most: 250 } as const;
/**
 * Taking a lock fails after this many attempts whose lease expired before the client could even
 * read the queue of waiters, because the TTL is then too short.
 */
const FIRST_TRIES = 3;
/** Key prefix of all lock queues. A permission for it allows a user to take and to list locks. */
export const LOCKS = 'lock/';

/**
 * Returns the key prefix of a lock's queue. Escapes `/` in the name, so that the keys of the lock
 * `a/b` are not under the prefix of the lock `a`.
 */
function queueOf(name: Key): Key {
  return `${LOCKS}${name.replaceAll('%', '%25').replaceAll('/', '%2F')}/`;
}

/** Returns the revision padded with zeros, so that keys sort in the order of revisions. */
function placeOf(revision: Revision): string {
  return String(revision).padStart(16, '0');
}

const arrivals = perProcess(() => ({ last: 0 }));

/**
 * Returns a timestamp for a waiter's key, so that keys sort in order of arrival even if their
 * leases were granted at the same revision. A waiter watches the key range from its predecessors to
 * its own key, so with keys in random order each release would wake many waiters. A wrong clock
 * costs only speed.
 */
function nextArrival(): string {
  const own = arrivals();
  own.last = Math.max(own.last + 1, Math.floor(clock.wallMs() * 1000));
  return placeOf(own.last);
}

/** Returns the condition that no key is in a lock's queue. */
function isEmpty(queue: Key): Comparison {
  const range = { start: queue, end: justAfter(queue) };
  return {
    range,
    field: Field.Created,
    relation: Relation.Equal,
    number: 0,
    value: new Uint8Array(),
  };
}

/** Returns the name of the lock whose queue contains the key. */
export function lockNameIn(key: Buffer): Buffer {
  const [name = ''] = key.toString('latin1').slice(LOCKS.length).split('/');
  return Buffer.from(name.replaceAll('%2F', '/').replaceAll('%25', '%'), 'latin1');
}

/**
 * A lock that this process holds. Each contender writes a key with a lease under the prefix of the
 * lock, and the oldest key holds the lock. A waiter watches the keys ahead of its own. Each
 * contender also watches its own key, because any client may delete it.
 */
export class Lock implements PublicLock, Fence {
  readonly #store: OrderedStore;
  readonly #lease: Lease;
  readonly #ownKey: Key;
  /** The result of the `withLock` callback. A closing client waits briefly for it. */
  #work: unknown = null;
  /** True if another client has overwritten the key, so revoking the lease does not delete it. */
  #isDetached = false;
  #isRevoked = false;
  #isReleased = false;

  private constructor(
    store: OrderedStore,
    lease: Lease,
    ownKey: Key,
    readonly token: Revision,
  ) {
    this.#store = store;
    this.#lease = lease;
    this.#ownKey = ownKey;
  }

  get scope(): TokenScope {
    return this.#store.scope;
  }

  get key(): Key {
    return this.#ownKey;
  }

  get held(): boolean {
    return this.#lease.held;
  }

  get signal(): AbortSignal {
    return this.#lease.signal;
  }

  async release(options: CallOptions = NONE): Promise<void> {
    checkCount(arguments.length, 1);
    check('options', options, CALL_OPTIONS);
    if (this.#isReleased) return;
    const deleteKey = async (): Promise<Revision> => {
      const success = [{ type: 'delete', range: only(this.key) } as const];
      return (await this.#store.transact({ success }, { ...options, under: this })).ordered
        .revision;
    };
    try {
      if (this.held) {
        this.#lease.abandon();
        const revision = await deleteKey();
        // The revoke of a concurrent release would end the next lock.
        if (!this.#isRevoked) SpareLeases.of(this.#store).keep(this.#lease, revision);
      } else {
        this.#isRevoked = true;
        await this.#lease.revoke(options);
        if (this.#isDetached) await deleteKey();
      }
    } catch (error) {
      // Neither error is a failure: the lock is already lost, or the closing client has released it
      // or left it to expire.
      if (!hasCode(error, 'CLOSED', 'LOCK_LOST')) throw error;
    }
    this.#isReleased = true;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    try {
      await this.release();
    } catch (error) {
      if (!isOutage(error)) throw error;
    }
  }

  /** Runs `work`, and releases the lock. */
  static async during(lock: Lock, work: (lock: Lock) => unknown): Promise<unknown> {
    try {
      return await (lock.#work = work(lock));
    } finally {
      // Ignores a failed release, because its error would replace the result or error of `work`.
      // The lock then expires by itself.
      await lock.release().catch(() => undefined);
    }
  }

  /**
   * Waits for the lock. A waiter that loses its lease or its key rejoins the queue at the back.
   * `value` is stored in the key, where other clients can read it.
   */
  static async take(
    store: OrderedStore,
    name: Key,
    value: Uint8Array,
    options: LockOptions,
  ): Promise<Lock> {
    const { ttlMs = TTL_MS, timeoutMs, waitMs = timeoutMs ?? Infinity, holders = 1 } = options;
    const queue = queueOf(name);
    const wait = new Wait(store.connection, waitMs, options);
    const quietMs = Math.min(ttlMs, QUIET_MS);
    let leave: (() => Promise<void>) | null = null;
    try {
      for (let tries = 1; wait.hasBegun || tries <= FIRST_TRIES; tries += 1) {
        wait.assertWanted();
        // Deletes the key of the previous attempt, which would otherwise stay in the queue until
        // its lease expires.
        if (leave !== null) await untilAnswered(leave, wait.nextAttempt());
        try {
          const spare = tries === 1 ? SpareLeases.of(store).take(ttlMs) : null;
          const granted = Promise.resolve(spare ?? store.lease(ttlMs, { timeoutMs }));
          leave = async () => (await granted.catch(() => null))?.revoke();
          const lease = await untilAborted(granted, wait.attempt);
          const key = `${queue}${placeOf(Lease.grantedAt(lease))}/${nextArrival()}-${lease.id}`;
          // Both branches write the key. The condition spares a free lock the read of its queue.
          const put = [{ type: 'put', key, value, lease: lease.id } as const];
          const parts = { conditions: [isEmpty(queue)], success: put, failure: put };
          const queued = store.exempt().transact(parts, { timeoutMs });
          const { revision, succeeded } = (await untilAborted(queued, wait.attempt)).ordered;
          const lock = new Lock(store, lease, key, revision);
          leave = () => {
            // A waiter that gives up revokes its lease.
            lease.abandon();
            return lock.release();
          };
          const seen = succeeded
            ? revision
            : await lock.#waitForTurn(queue, holders, Math.min(quietMs, waitMs), wait);
          wait.assertWanted();
          // If the lease has expired meanwhile, another client may hold the lock.
          if (!lock.held) continue;
          lock.#releaseOnClose();
          clock.setTimeout(() => void lock.#guard(seen, quietMs), UNWATCHED_MS).unref();
          return lock;
        } catch (error) {
          const isEnded = wait.attempt.aborted || hasCode(error, 'LEASE_ENDED');
          if (!isEnded && !(wait.hasBegun && isPassing(error))) throw error;
          // Backs off, because with the client option `failFast` the next request may fail at once,
          // too.
          if (isOutage(error)) await sleep(backoffMs(0, AGAIN_MS));
        }
      }
      throw notInTime(
        'the lease expired or was revoked while the call waited for the lock',
        'give the lock a longer time to live (`ttlMs`)',
      );
    } catch (error) {
      if (leave !== null) await briefly(leave());
      wait.assertWanted();
      throw wait.isLate
        ? notInTime('the lock did not become free in time', 'allow a longer wait for the lock')
        : error;
    } finally {
      wait.end();
    }
  }

  #releaseOnClose(): void {
    const { onIdle } = this.#store.connection;
    const close = async (): Promise<void> => {
      // Aborts the lock's signal, so that the work can stop before the next holder starts.
      this.#lease.abandon();
      await briefly(this.#work);
      await briefly(this.release());
    };
    onIdle.add(close);
    Lease.onEnd(this.#lease, () => onIdle.delete(close));
  }

  /**
   * Waits until fewer than `holders` older keys are in the lock's queue, and returns the revision
   * at which that was true. Returns 0 if this waiter loses its lease or key. A waiter that is not
   * next in line lets each long poll wait for `quietMs`, because hundreds may be polling.
   */
  async #waitForTurn(queue: Key, holders: number, quietMs: number, wait: Wait): Promise<Revision> {
    const { attempt } = wait;
    const { timeoutMs } = wait.options;
    // Keys from `end` on are newer, because their leases were granted after this key was created.
    const end = queue + placeOf(this.token);
    // A waiter watches only the `holders + 1` keys directly ahead of its own, so that a release
    // wakes few waiters. That suffices, because its turn cannot come while they all exist.
    const read = (): Promise<Read> =>
      this.#read({ start: queue, end }, holders + 1, { signal: attempt, timeoutMs });
    Lease.onEnd(this.#lease, wait.endAttempt);
    try {
      while (this.held) {
        const { older, revision } = await (wait.hasBegun
          ? untilAnswered(read, attempt)
          : untilAborted(read(), attempt));
        if (older.length < holders) return revision;
        wait.begin();
        const isNext = older.length === holders;
        const gone = await this.#untilGone(older, revision, isNext ? 0 : quietMs, attempt);
        // The last key that blocked this waiter is gone, so it holds the lock. The queue need not
        // be read again, because newer keys are behind its own.
        if (gone !== null && isNext) return gone;
      }
      return 0;
    } finally {
      Lease.onEnd(this.#lease, null);
    }
  }

  /**
   * Watches this lock's key for changes after the revision `after`, to notice if another client
   * deletes or overwrites it. Ends when the lock is lost or released.
   */
  async #guard(after: Revision, quietMs: number): Promise<void> {
    let seen: Revision | null = after;
    while (this.held) {
      try {
        seen ??= (await this.#read(only(this.key), 0, { signal: this.signal })).revision;
        seen = await this.#untilGone([], seen, quietMs);
      } catch (error) {
        if (isPassing(error)) await sleep(backoffMs(0, AGAIN_MS), { ref: false });
        else Lease.lose(this.#lease, error);
      }
    }
  }

  /**
   * Checks that this lock's key still exists, and returns up to `count` keys directly ahead of it
   * in the queue.
   */
  async #read(range: KeyRange, count: number, call: CallOptions): Promise<Read> {
    const keys: KeyVersion[] = [];
    const left = (): number => Math.min(count + 1 - keys.length, LIMITS.rangeKeys);
    let options = newestUpTo(this.token, left());
    // Reads in a loop, because the keys may not fit into one answer.
    for (let hasMore = true; hasMore;) {
      const { ordered, more } = await this.#store.ask({ type: 'read', range, options }, call);
      keys.push(...ordered.results[0]!.versions);
      const limit = left();
      hasMore = more && limit > 0;
      options = { ...options, revision: ordered.revision, limit, after: keys.at(-1)?.key ?? '' };
    }
    this.#verify(keys.find(({ key }) => key === this.key));
    const older = keys.filter(({ created }) => created < this.token).map(({ key }) => key);
    return { older, revision: options.revision };
  }

  /** Marks the lock as lost if its key was deleted or overwritten. A deletion has `created` 0. */
  #verify(own: Pick<KeyVersion, 'created' | 'lease'> | undefined): void {
    this.#isDetached = own?.created === this.token && own.lease !== this.#lease.id;
    if (own?.created === this.token && !this.#isDetached) return;
    const why = `the key of the lock was ${this.#isDetached ? 'overwritten' : 'deleted'}`;
    if (this.held) Lease.lose(this.#lease, KvsError.ofCode(Code.LockLost, why));
  }

  /**
   * Waits until one of the keys `others` is deleted, and returns the revision up to which changes
   * were seen. Returns null if this lock's own key is lost, or the caller must read the queue
   * again.
   */
  async #untilGone(
    others: readonly Key[],
    from: Revision,
    quietMs: number,
    signal?: AbortSignal,
  ): Promise<Revision | null> {
    const own = this.key;
    const names = new Set(others);
    const sorted = [own, ...names].toSorted();
    const range = { start: sorted[0]!, end: `${sorted.at(-1)}\0` };
    try {
      for (let after = from; this.held;) {
        const answer = await untilAborted(
          this.#store.changes(range, after, quietMs, signal),
          signal,
        );
        // When a lease with many keys is revoked, the change does not list the deleted keys.
        // Returning null makes the caller read the queue again.
        if (answer.changes.some(({ deleted }) => deleted?.[0]?.lease !== undefined)) return null;
        const versions = answer.changes.flatMap((change) => {
          if (change.deleted === undefined) return change.versions;
          return sorted.flatMap((key) => changeOf(change, key, 0) ?? []);
        });
        for (const version of versions) if (version.key === own) this.#verify(version);
        after = answer.revision;
        if (versions.some(({ key, value }) => value === null && names.has(key))) return after;
      }
    } catch (error) {
      if (!(error instanceof KvsError) || signal?.aborted === true) throw error;
      // Ignores the error, because the caller now reads the queue, and a lasting error is thrown
      // there. The pause keeps the process alive only while it waits for the lock, not while it
      // holds it.
      const pauseMs = error.code === 'COMPACTED' ? 0 : backoffMs(0, AGAIN_MS);
      await sleep(pauseMs, { signal, ref: signal !== undefined });
    }
    return null;
  }
}

interface Read {
  readonly older: readonly Key[];
  readonly revision: Revision;
}

/** One call that waits for a lock. It consists of attempts, each with its own lease and key. */
class Wait {
  /**
   * True once the call has seen that another client holds the lock. From then on, transient errors
   * are retried.
   */
  hasBegun = false;
  isLate = false;
  private present = new AbortController();
  private timer: Timer | undefined;
  private isClosed = false;
  private readonly stopListening: () => void;

  constructor(
    private readonly connection: Connection,
    private readonly waitMs: number,
    readonly options: CallOptions,
  ) {
    connection.assertOpen();
    connection.onClosing.add(this.onClosing);
    this.stopListening = onAbort(options.signal, this.endAttempt);
  }

  /** Throws if the caller has aborted the wait, or is closing the client. */
  assertWanted(): void {
    assertNotAborted(this.options.signal);
    if (this.isClosed) throw closedError();
  }

  /** Aborted when the current attempt or the whole wait is cancelled or times out. */
  get attempt(): AbortSignal {
    return this.present.signal;
  }

  readonly endAttempt = (): void => this.present.abort();

  private readonly onClosing = (): void => {
    this.isClosed = true;
    this.endAttempt();
  };

  /** Returns the signal of the next attempt. It is already aborted if the wait is over. */
  nextAttempt(): AbortSignal {
    const isOver = this.isLate || this.isClosed || this.options.signal?.aborted === true;
    if (this.attempt.aborted && !isOver) this.present = new AbortController();
    return this.attempt;
  }

  /**
   * Call when the lock is found to be taken. Starts the timer that ends the wait after `waitMs`.
   */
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
    this.stopListening();
    this.connection.onClosing.delete(this.onClosing);
  }
}

/** Yields the oldest key of a lock's queue whenever it changes; null: the queue is empty. */
export async function* holdersOf(
  store: OrderedStore,
  name: Key,
  options: CallOptions & { readonly signal: AbortSignal },
): AsyncGenerator<KeyVersion | null, void> {
  const start = queueOf(name);
  const range = { start, end: justAfter(start) };
  let shown: number | undefined;
  for (;;) {
    const queue = new Map<Key, KeyVersion>();
    try {
      for await (const { token, versions } of store.watch(range, { ...options, snapshot: true })) {
        for (const version of versions) {
          if (version.value === null) queue.delete(version.key);
          else queue.set(version.key, version);
        }
        // A batch without a resume token belongs to the initial snapshot, which is not complete
        // yet.
        if (token === '') continue;
        let first: KeyVersion | null = null;
        for (const one of queue.values())
          if (one.created < (first?.created ?? Infinity)) first = one;
        if (shown === (first?.modified ?? 0)) continue;
        shown = first?.modified ?? 0;
        yield first;
      }
    } catch (error) {
      // The history was compacted, so start again from a new snapshot.
      if (hasCode(error, 'COMPACTED')) continue;
      // Once a holder (or null) has been yielded, transient errors are retried, as in a watch.
      if (shown === undefined || !isPassing(error)) throw error;
      await untilAborted(sleep(backoffMs(0, AGAIN_MS), { ref: false }), options.signal);
    }
  }
}

/** True for a transient error, after which the same request may succeed. */
function isPassing(error: unknown): boolean {
  return error instanceof KvsError && (error.retryable || error.code === 'COMPACTED');
}

function notInTime(why: string, advice: string): KvsError {
  return new KvsError('LOCK_TIMEOUT', why, `try again, or ${advice}`);
}
