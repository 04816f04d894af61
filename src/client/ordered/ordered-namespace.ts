import { Code } from '../../core/common/codes.js';
import type { Key } from '../../core/common/ids.js';
import { OperationKind, type Result } from '../../core/common/operation.js';
import {
  type Change,
  type KeyRange,
  type KeyVersion,
  type LeaseId,
  only,
  type OrderedAnswer,
  type OrderedRequest,
  type RestorePart,
  type Revision,
} from '../../core/common/ordered.js';
import type { TransactRequest as Request } from '../../core/ordered/evaluate.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { AMOUNT, BYTES, check, checkCount, keyFrom, valueFrom } from '../arguments.js';
import { addRequest, sumIn } from './add.js';
import { recordsOf } from '../../wire/received-step.js';
import { valueIn, watchedChange, writtenKey } from './answers.js';
import {
  ended,
  Lease,
  LeaseTime,
  type Moment,
  momentNow,
  newLeaseId,
  PROCESS_RENEWALS,
  type Renewer,
} from './lease.js';
import type { Lock, LockSpace } from './lock.js';
import { Locks } from './locks.js';
import {
  LEASE,
  LEASE_MS,
  PUT_OPTIONS,
  READ_OPTIONS,
  READ_RANGE_OPTIONS,
  REMOVE_KEY_OPTIONS,
  RESTORE_PART,
  REVISION,
  SELECTION,
  TRANSACTION,
  WATCH_OPTIONS,
  WATCH_SELECTION,
} from './ordered-arguments.js';
import type {
  Action,
  ListedLease,
  OrderedSum,
  OrderedValue,
  Outcome,
  ReadRangeOptions,
  ResumableChange,
  Selection,
  Transaction,
  WatchOptions,
  WatchSelection,
  WrittenKey,
} from './ordered-types.js';
import { heldLock, rangeOf, requestOf } from './requests.js';
import {
  ADD_OPTIONS,
  type AddOptions,
  type LockOption,
  SETR_OPTIONS,
  ttlOfNew,
} from '../write-options.js';
import { OrderedPages } from '../scan/ordered-pages.js';
import { Paged } from '../scan/paged.js';
import { ScanPosition } from '../scan/position.js';
import type { Bytes, Scan } from '../types.js';
import { untilAnswered } from './until.js';
import { WatchTokens } from '../watch/watch-tokens.js';

/** Carries out a request to the namespace. */
export type AskOrdered = (
  ordered: OrderedRequest,
) => Promise<OrderedAnswer & { readonly hasMore: boolean }>;

/** Carries out a get, set or delete of a key. Rejects unless the code of the result is Ok. */
export type AskKey = <T>(
  kind: OperationKind,
  key: Key,
  value: Uint8Array | null,
  read: (result: Result) => T,
) => Promise<T>;

/** Sends a request, perhaps several times. */
type Send = <T>(request: () => Promise<T>) => Promise<T>;

const NOTHING = {};
/** Longest time in which a server reports progress, ms. */
const PROGRESS_MS = 2000;

/**
 * An ordered namespace: its transactions are numbered, its keys are in order, and its history can
 * be read and watched (promises O1, W1, L1). One server at a time is its primary.
 *
 * @example
 * const config = await kvs.ordered('config');
 * const { revision } = await config.set('port', '80');
 * for await (const { changes } of config.watch({ prefix: '' }, { after: revision })) …
 */
export class OrderedNamespace extends Locks {
  private readonly progressMs: number;
  private readonly renewer: Renewer = async (leases) => {
    return (await this.ask({ type: 'renew', leases })).leases;
  };

  /** `timeoutMs`: longest time that `ask` waits. */
  constructor(
    private readonly ask: AskOrdered,
    private readonly askKey: AskKey,
    timeoutMs: number,
    readonly name = '',
    /** Gets a function to call when the client is closed. */
    whenClosed: (call: () => void) => void = () => undefined,
    /** The origin of locks and cursors. Converts between revisions and the tokens of watches. */
    readonly tokens = new WatchTokens('', 0),
  ) {
    super();
    whenClosed(() => PROCESS_RENEWALS.close(this.renewer));
    this.progressMs = progressFor(timeoutMs);
  }

  /** Reports the leases and locks of this client as lost, because the namespace is gone. */
  static endLeases({ renewer }: OrderedNamespace): void {
    PROCESS_RENEWALS.end(renewer);
  }

  /** Returns null if the key does not exist. */
  get(key: Bytes, options: { readonly at?: Revision } = NOTHING): Promise<OrderedValue | null> {
    // Not async, because a second promise would cost a fifth of the whole read.
    try {
      checkCount(arguments.length, 2);
      const name = keyFrom(key);
      if (options === NOTHING) {
        return this.askKey(OperationKind.Get, name, null, (result) => valueIn(result, name));
      }
      check('options', options, READ_OPTIONS);
      const read = this.read(only(name), { at: options.at ?? 0, limit: 1 });
      return read.then(({ results }) => results.flatMap(recordsOf)[0] ?? null);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /**
   * `lease`: the key is deleted when this lease ends. `under`: write only while this lock of the
   * namespace is held; otherwise the error is `LOCK_LOST`.
   */
  async set(
    key: Bytes,
    value: Bytes,
    options: { readonly lease?: LeaseId; readonly under?: Lock } = NOTHING,
  ): Promise<WrittenKey> {
    checkCount(arguments.length, 3);
    if (options === NOTHING) {
      return this.askKey(OperationKind.Set, keyFrom(key), valueFrom(value), writtenKey);
    }
    check('key', key, BYTES);
    check('value', value, BYTES);
    check('options', options, PUT_OPTIONS);
    const { lease = 0, under } = options;
    return this.write({ set: key, value, lease }, under);
  }

  async delete(key: Bytes, options: { readonly under?: Lock } = NOTHING): Promise<WrittenKey> {
    checkCount(arguments.length, 2);
    if (options === NOTHING) {
      return this.askKey(OperationKind.Delete, keyFrom(key), null, writtenKey);
    }
    check('key', key, BYTES);
    check('options', options, REMOVE_KEY_OPTIONS);
    return this.write({ delete: key }, options.under);
  }

  /**
   * Adds a whole number to the decimal value of a key, and returns the sum. A key that does not
   * exist counts as 0, and with `ttlIfNewMs` it gets a lease that is not renewed. An existing key
   * keeps its lease. `under`: as for `set`. Throws `CANNOT_ADD` if the value is no whole number.
   */
  async add(key: Bytes, amount = 1, options: AddOptions = NOTHING): Promise<OrderedSum> {
    checkCount(arguments.length, 3);
    const name = keyFrom(key);
    check('amount', amount, AMOUNT);
    check('options', options, ADD_OPTIONS);
    const request = addRequest(name, amount, ttlOfNew(options));
    return sumIn(await this.carryOut(request, options.under), amount);
  }

  /**
   * Carries out `do` if all conditions hold, else `else`, in one step. `under`: if this lock of the
   * namespace is lost, neither branch runs and the error is `LOCK_LOST`.
   */
  async transact(transaction: Transaction, options: LockOption = NOTHING): Promise<Outcome> {
    checkCount(arguments.length, 2);
    check('transaction', transaction, TRANSACTION);
    if (options !== NOTHING) check('options', options, SETR_OPTIONS);
    const { succeeded, revision, results } = await this.carryOut(
      requestOf(transaction),
      options.under,
    );
    return { succeeded, revision, results: results.map(recordsOf) };
  }

  /** Yields keys in order, all as one transaction left them. */
  scan(options: ReadRangeOptions = NOTHING): Scan<OrderedValue> {
    return new Paged(() => {
      checkCount(arguments.length, 1);
      return this.pages(options);
    });
  }

  async count(selection: Selection = {}): Promise<number> {
    checkCount(arguments.length, 1);
    check('selection', selection, SELECTION);
    const { results } = await this.read(rangeOf(selection), { countOnly: true });
    return results[0]?.count ?? 0;
  }

  /** Returns the number of the newest transaction. `readable`: keys that the client may read. */
  async revision(readable: WatchSelection = { key: '\0' }): Promise<Revision> {
    checkCount(arguments.length, 1);
    check('readable', readable, WATCH_SELECTION);
    return this.newest(rangeOf(readable));
  }

  /**
   * Yields every transaction that changes the selected keys, in order, without gaps, also across
   * failures of servers. Throws `COMPACTED` if the history does not go back to `after` any more;
   * then begin anew with a `snapshot`.
   */
  async *watch(
    selection: WatchSelection = {},
    options: WatchOptions = {},
  ): AsyncGenerator<ResumableChange> {
    checkCount(arguments.length, 2);
    check('selection', selection, WATCH_SELECTION);
    check('options', options, WATCH_OPTIONS);
    if (selection.key?.length === 0) throw KvsError.ofCode(Code.Invalid, 'the key is empty');
    const { tokens } = this;
    const { from, signal, snapshot = false, previous = false, progressMs = 0 } = options;
    const range = rangeOf(selection);
    const waitMs = Math.min(progressMs || Infinity, this.progressMs);
    const insist: Send = (request) => untilAnswered(request, signal);
    try {
      let after = from === undefined ? options.after : tokens.revisionIn(from);
      if (snapshot) {
        const pages = new OrderedPages(this.ask, new ScanPosition(range, NOTHING, true, tokens));
        while (pages.position.hasMore) {
          const changes = await insist(() => pages.fetch());
          after = pages.position.revision;
          const { isDone } = pages.position;
          yield { revision: isDone ? after : 0, changes, token: isDone ? tokens.at(after) : '' };
        }
      }
      after ??= await insist(() => this.newest(range));
      for (;;) {
        const request: OrderedRequest = { type: 'changes', range, after, waitMs, previous };
        const { changes, revision }: OrderedAnswer = await insist(() => this.ask(request));
        for (const change of changes) {
          signal?.throwIfAborted();
          const whole = previous ? await insist(() => this.withPrevious(change)) : change;
          yield watchedChange(whole, tokens.at(change.revision));
        }
        if (changes.length === 0 && progressMs > 0) {
          yield { revision, changes: [], token: tokens.at(revision) };
        }
        after = revision;
      }
    } catch (error) {
      if (signal?.aborted !== true) throw error;
    }
  }

  /** Grants a lease and renews it in the background. Keys with its id are deleted when it ends. */
  async lease(ttlMs: number): Promise<Lease> {
    checkCount(arguments.length, 1);
    check('ttlMs', ttlMs, LEASE_MS);
    const id = newLeaseId();
    const sent = momentNow();
    const { revision } = await this.ask({ type: 'grant', lease: id, ttlMs });
    return this.leaseOf(id, ttlMs, sent, revision);
  }

  /** Continues a lease that this or another process was granted. It is renewed from now on. */
  async resumeLease(id: LeaseId): Promise<Lease> {
    checkCount(arguments.length, 1);
    check('id', id, LEASE);
    const sent = momentNow();
    const { leases } = await this.ask({ type: 'renew', leases: [id] });
    const { ttlMs = 0 } = leases[0] ?? {};
    if (ttlMs === 0) throw ended(`lease ${id} has ended with its keys, or never existed`);
    return this.leaseOf(id, ttlMs, sent);
  }

  /** Returns the state of a lease without renewing it; null if it has ended. */
  async timeToLive(id: LeaseId): Promise<ListedLease | null> {
    checkCount(arguments.length, 1);
    check('id', id, LEASE);
    const { leases } = await this.ask({ type: 'timeToLive', lease: id });
    const { ttlMs = 0, remainingMs = 0, keys = 0 } = leases[0] ?? {};
    return ttlMs === 0 ? null : { id, ttlMs, remainingMs, keys };
  }

  /** Yields all leases of the namespace. Needs the permission to write every key. */
  async *leases(): AsyncGenerator<ListedLease> {
    checkCount(arguments.length, 0);
    for (let after = 0; ;) {
      const { leases, hasMore } = await this.ask({ type: 'leases', after });
      for (const { lease: id, ttlMs, remainingMs = 0, keys = 0 } of leases) {
        yield { id, ttlMs, remainingMs, keys };
        after = id;
      }
      if (!hasMore) return;
    }
  }

  /** Refuses reads before a revision from now on, and removes what only they need. */
  async compact(revision: Revision): Promise<void> {
    checkCount(arguments.length, 1);
    check('revision', revision, REVISION);
    await this.ask({ type: 'compact', revision });
  }

  /**
   * Sends a part of a backup, as `kvs-client restore` does. Resolves to false, and changes nothing,
   * if the namespace has transactions of its own. Only for administrators.
   */
  async restore(part: RestorePart): Promise<boolean> {
    checkCount(arguments.length, 1);
    check('part', part, RESTORE_PART);
    return (await this.ask({ ...part, type: 'restore' })).succeeded;
  }

  /** Returns what locks use of a namespace. */
  static forLocks(space: OrderedNamespace): LockSpace {
    return {
      name: space.name,
      tokens: space.tokens,
      lease: (ttlMs) => space.lease(ttlMs),
      transact: (transaction) => space.transact(transaction),
      scan: (options) => space.scan(options),
      watch: (selection, options) => space.watch(selection, options),
      changes: (range, after, quietMs) => {
        const waitMs = Math.max(quietMs, space.progressMs);
        return space.ask({ type: 'changes', range, after, waitMs, previous: false });
      },
    };
  }

  protected lockSpace(): Promise<LockSpace> {
    return Promise.resolve(OrderedNamespace.forLocks(this));
  }

  /** Sends a transaction of the protocol, perhaps under a lock of this namespace. */
  static carryOut(space: OrderedNamespace, request: Request, lock?: Lock): Promise<OrderedAnswer> {
    return space.carryOut(request, lock);
  }

  private carryOut(request: Request, lock: Lock | undefined): Promise<OrderedAnswer> {
    if (lock === undefined) return this.ask(request);
    // Only this primary can check a lock of its namespace in the same step as the write.
    const hint = `take a lock of this namespace: (await kvs.ordered('${this.name}')).lock(name)`;
    lock.origin.assertEquals(this.tokens, 'the lock', hint);
    return this.ask({ ...request, under: heldLock(lock) });
  }

  private async write(action: Action, under: Lock | undefined): Promise<WrittenKey> {
    const { revision, results } = await this.carryOut(requestOf({ do: [action] }), under);
    return { revision, previous: results[0]?.versions[0]?.modified ?? 0 };
  }

  private pages(options: ReadRangeOptions): OrderedPages {
    check('options', options, READ_RANGE_OPTIONS);
    return new OrderedPages(
      this.ask,
      new ScanPosition(rangeOf(options), options, true, this.tokens),
    );
  }

  /** Reads the replaced values that were too large for the answer to a watch. */
  private async withPrevious(change: Change): Promise<Change> {
    const previous: KeyVersion[] = [];
    for (const version of change.previous ?? []) {
      if (version.value !== null) previous.push(version);
      else {
        const { results } = await this.read(only(version.key), { at: change.revision - 1 });
        previous.push(...(results[0]?.versions ?? []));
      }
    }
    return { ...change, previous };
  }

  /** Returns the newest revision. Needs the permission to read the range. */
  private async newest(range: KeyRange): Promise<Revision> {
    const { revision } = await this.read(range, { limit: 1, keysOnly: true });
    return revision;
  }

  private leaseOf(id: LeaseId, ttlMs: number, sent: Moment, granted?: Revision): Lease {
    const time = new LeaseTime(id, ttlMs, sent);
    PROCESS_RENEWALS.add(this.renewer, time);
    const end = async (): Promise<void> => {
      await this.ask({ type: 'revoke', lease: id });
    };
    return new Lease(time, end, granted, () => PROCESS_RENEWALS.remove(this.renewer, time));
  }

  private read(
    range: KeyRange,
    options: {
      readonly at?: Revision;
      readonly limit?: number;
      readonly keysOnly?: boolean;
      readonly countOnly?: boolean;
    },
  ): ReturnType<AskOrdered> {
    const { at = 0, limit = 1, keysOnly = false, countOnly = false } = options;
    const asked = { revision: at, limit, isReverse: false, keysOnly, countOnly };
    return this.ask({ type: 'read', range, options: asked });
  }
}

/** Returns the longest time that a watch of a client with this timeout waits for a change, ms. */
export function progressFor(timeoutMs: number): number {
  return Math.max(1, Math.min(PROGRESS_MS, Math.floor(timeoutMs / 2)));
}
