import { randomInt } from 'node:crypto';
import { setMaxListeners } from 'node:events';

import { Code } from '../../core/common/codes.js';
import type { Key } from '../../core/common/ids.js';
import { LIMITS } from '../../core/common/limits.js';
import { LOCK_LOST, OperationKind, type Result } from '../../core/common/operation.js';
import {
  type Change,
  type Comparison,
  Field,
  type KeyRange,
  type KeyVersion,
  type LeaseId,
  only,
  type OrderedAnswer,
  type OrderedRequest,
  Relation,
  type RestorePart,
  type Revision,
  type Step,
} from '../../core/common/ordered.js';
import { justAfter } from '../../core/protocol/scan-pages.js';
import { KvsError } from '../../transport/kvs-error.js';
import { toBinary } from '../../wire/binary.js';
import { type ReceivedRecord, recordsOf } from '../../wire/received-step.js';
import { BYTES, check, keyFrom, valueFrom } from '../arguments.js';
import { valueIn, watchedChange, writtenKey } from './answers.js';
import {
  ended,
  Lease,
  leaseErrorFrom,
  LeaseRenewals,
  LeaseTime,
  type Moment,
  momentNow,
} from './lease.js';
import type { Lock } from './lock.js';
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
} from './ordered-arguments.js';
import type {
  Action,
  Condition,
  ListedLease,
  OrderedValue,
  Outcome,
  ReadRangeOptions,
  Selection,
  Transaction,
  WatchedChange,
  WatchOptions,
  WrittenKey,
} from './ordered-types.js';
import { Paged } from '../paged.js';
import type { Bytes } from '../types.js';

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

/**
 * Writes a key of the namespace while the client has a lock of another one. `value`: null deletes
 * the key. `lease`: 0 for none.
 */
export type WriteUnder = (
  key: Key,
  value: Uint8Array | null,
  lease: LeaseId,
  lock: Lock,
) => Promise<unknown>;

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
  private readonly ask: AskOrdered;
  private readonly progressMs: number;
  private readonly renewals = new LeaseRenewals(async (leases) => {
    return (await this.ask({ type: 'renew', leases })).leases;
  });

  /** `timeoutMs`: longest time that `send` waits. */
  constructor(
    send: AskOrdered,
    private readonly askKey: AskKey,
    timeoutMs: number,
    readonly name = '',
    private readonly writeUnder: WriteUnder = () => Promise.resolve(),
    /** Gets a function to call when the client is closed. */
    whenClosed: (call: () => void) => void = () => undefined,
  ) {
    super();
    whenClosed(() => this.renewals.close());
    this.ask = async (request) => {
      try {
        return await send(request);
      } catch (error) {
        throw leaseErrorFrom(error);
      }
    };
    this.progressMs = progressFor(timeoutMs);
  }

  /** Returns null if the key does not exist. */
  async get(
    key: Bytes,
    options: { readonly at?: Revision } = NOTHING,
  ): Promise<OrderedValue | null> {
    const name = keyFrom(key);
    if (options === NOTHING) {
      return this.askKey(OperationKind.Get, name, null, (result) => valueIn(result, name));
    }
    check('options', options, READ_OPTIONS);
    const { results } = await this.read(only(name), { at: options.at ?? 0, limit: 1 });
    return results.flatMap(recordsOf)[0] ?? null;
  }

  /**
   * `lease`: the key is deleted when this lease ends. `under`: write only while the lock is held;
   * otherwise the error is `LOCK_LOST`. With the lock of another namespace, `revision` and
   * `previous` of the answer are 0.
   */
  async set(
    key: Bytes,
    value: Bytes,
    options: { readonly lease?: LeaseId; readonly under?: Lock } = NOTHING,
  ): Promise<WrittenKey> {
    if (options === NOTHING) {
      return this.askKey(OperationKind.Set, keyFrom(key), valueFrom(value), writtenKey);
    }
    check('key', key, BYTES);
    check('value', value, BYTES);
    check('options', options, PUT_OPTIONS);
    const { lease = 0, under } = options;
    if (this.isFar(under)) return this.writeFar(keyFrom(key), valueFrom(value), lease, under);
    return this.write({ set: key, value, lease }, under);
  }

  async delete(key: Bytes, options: { readonly under?: Lock } = NOTHING): Promise<WrittenKey> {
    if (options === NOTHING) {
      return this.askKey(OperationKind.Delete, keyFrom(key), null, writtenKey);
    }
    check('key', key, BYTES);
    check('options', options, REMOVE_KEY_OPTIONS);
    const { under } = options;
    if (this.isFar(under)) return this.writeFar(keyFrom(key), null, 0, under);
    return this.write({ delete: key }, under);
  }

  /** Carries out `do` if all conditions hold, else `else`, in one step. */
  async transact(transaction: Transaction): Promise<Outcome> {
    check('transaction', transaction, TRANSACTION);
    const { if: conditions = [], do: steps, else: others = [] } = transaction;
    const { succeeded, revision, results } = await this.ask({
      type: 'transact',
      conditions: conditions.flatMap(comparisonsOf),
      success: steps.map(stepOf),
      failure: others.map(stepOf),
    });
    return { succeeded, revision, results: results.map(recordsOf) };
  }

  /** Yields keys in order, all as one transaction left them. */
  scan(options: ReadRangeOptions = {}): AsyncGenerator<OrderedValue> {
    return new Paged(this.pagesOfValues(options));
  }

  async count(selection: Selection = {}): Promise<number> {
    check('selection', selection, SELECTION);
    const { results } = await this.read(rangeOf(selection), { countOnly: true });
    return results[0]?.count ?? 0;
  }

  /** Returns the number of the newest transaction. */
  async revision(): Promise<Revision> {
    return this.newest(only('\0'));
  }

  /**
   * Yields every transaction that changes the selected keys, in order, without gaps, also across
   * failures of servers. Throws `COMPACTED` if the history does not go back to `after` any more;
   * then begin anew with a `snapshot`.
   */
  async *watch(
    selection: Selection = {},
    options: WatchOptions = {},
  ): AsyncGenerator<WatchedChange> {
    check('selection', selection, SELECTION);
    check('options', options, WATCH_OPTIONS);
    const { signal, snapshot = false, previous = false, progressMs = 0 } = options;
    const range = rangeOf(selection);
    const waitMs = progressMs > 0 ? Math.min(progressMs, this.progressMs) : this.progressMs;
    const insist: Send = (request) => untilAnswered(request, signal);
    try {
      let { after } = options;
      if (snapshot) {
        for await (const { records, revision } of this.pages(selection, insist)) {
          yield { revision, changes: records };
          after = revision;
        }
      }
      after ??= await insist(() => this.newest(range));
      for (;;) {
        const request: OrderedRequest = { type: 'changes', range, after, waitMs, previous };
        const { changes, revision }: OrderedAnswer = await insist(() => this.ask(request));
        for (const change of changes) {
          signal?.throwIfAborted();
          yield watchedChange(previous ? await insist(() => this.withPrevious(change)) : change);
        }
        if (changes.length === 0 && progressMs > 0) yield { revision, changes: [] };
        after = revision;
      }
    } catch (error) {
      if (signal?.aborted !== true) throw error;
    }
  }

  /** Grants a lease and renews it in the background. Keys with its id are deleted when it ends. */
  async lease(ttlMs: number): Promise<Lease> {
    check('ttlMs', ttlMs, LEASE_MS);
    const id = randomInt(1, 2 ** 48 - 1);
    const sent = momentNow();
    const { revision } = await this.ask({ type: 'grant', lease: id, ttlMs });
    return this.leaseOf(id, ttlMs, sent, revision);
  }

  /** Continues a lease that this or another process was granted. It is renewed from now on. */
  async resumeLease(id: LeaseId): Promise<Lease> {
    check('id', id, LEASE);
    const sent = momentNow();
    const { leases } = await this.ask({ type: 'renew', leases: [id] });
    const { ttlMs = 0 } = leases[0] ?? {};
    if (ttlMs === 0) throw ended(`lease ${id} has ended, and the keys that it held are deleted`);
    return this.leaseOf(id, ttlMs, sent);
  }

  /** Yields all leases of the namespace. Needs the permission to write every key. */
  async *leases(): AsyncGenerator<ListedLease> {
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
    check('revision', revision, REVISION);
    await this.ask({ type: 'compact', revision });
  }

  /**
   * Sends a part of a backup, as `kvs-client restore` does. Resolves to false, and changes nothing,
   * if the namespace has transactions of its own. Only for administrators.
   */
  async restore(part: RestorePart): Promise<boolean> {
    check('part', part, RESTORE_PART);
    return (await this.ask({ ...part, type: 'restore' })).succeeded;
  }

  protected lockSpace(): Promise<this> {
    return Promise.resolve(this);
  }

  private async write(action: Action, under: Lock | undefined): Promise<WrittenKey> {
    const conditions = under === undefined ? [] : [under.condition];
    const { succeeded, revision, results } = await this.transact({ if: conditions, do: [action] });
    if (!succeeded) throw lockLost();
    return { revision, previous: results[0]?.[0]?.modified ?? 0 };
  }

  /**
   * Writes a key under the lock of another namespace; null deletes it. Nothing is read afterwards:
   * if that failed, a write that took effect would seem to have failed.
   */
  private async writeFar(
    key: Key,
    value: Uint8Array | null,
    lease: LeaseId,
    lock: Lock,
  ): Promise<WrittenKey> {
    const before = value === null ? await this.get(key) : null;
    try {
      await this.writeUnder(key, value, lease, lock);
    } catch (error) {
      throw leaseErrorFrom(error);
    }
    return { revision: 0, previous: before?.modified ?? 0 };
  }

  private isFar(lock: Lock | undefined): lock is Lock {
    return lock !== undefined && lock.namespace !== this.name;
  }

  private async *pagesOfValues(options: ReadRangeOptions): AsyncGenerator<readonly OrderedValue[]> {
    check('options', options, READ_RANGE_OPTIONS);
    for await (const { records } of this.pages(options)) yield records;
  }

  /** Yields pages of keys as one transaction left them. `revision`: 0 before the last page. */
  private async *pages(
    options: ReadRangeOptions,
    send: Send = (request) => request(),
  ): AsyncGenerator<{ readonly records: readonly ReceivedRecord[]; readonly revision: Revision }> {
    const { reverse = false, keysOnly = false } = options;
    let left = options.limit ?? Number.MAX_SAFE_INTEGER;
    let range = rangeOf(options);
    let at = options.at ?? 0;
    while (left > 0) {
      const limit = Math.min(left, LIMITS.scanRecords);
      const from = { range, at };
      const { results, revision, hasMore } = await send(() =>
        this.read(from.range, { at: from.at, limit, reverse, keysOnly }),
      );
      const records = results[0] === undefined ? [] : recordsOf(results[0]);
      const last = records.at(-1);
      const isLast = !hasMore || last === undefined;
      // Converted first, because callers may change the bytes that they get.
      const key = isLast ? '' : toBinary(last.key);
      yield { records, revision: isLast ? revision : 0 };
      if (isLast) return;
      left -= records.length;
      at = revision;
      range = reverse ? { ...range, end: key } : { ...range, start: `${key}\0` };
    }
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
    this.renewals.add(time);
    const end = async (): Promise<void> => {
      this.renewals.remove(time);
      await this.ask({ type: 'revoke', lease: id });
    };
    return new Lease(time, end, granted);
  }

  private read(
    range: KeyRange,
    options: {
      readonly at?: Revision;
      readonly limit?: number;
      readonly reverse?: boolean;
      readonly keysOnly?: boolean;
      readonly countOnly?: boolean;
    },
  ): ReturnType<AskOrdered> {
    const { at = 0, limit = 1, reverse = false, keysOnly = false, countOnly = false } = options;
    const asked = { revision: at, limit, isReverse: reverse, keysOnly, countOnly };
    return this.ask({ type: 'read', range, options: asked });
  }
}

/** Returns the longest time that a watch of a client with this timeout waits for a change, ms. */
export function progressFor(timeoutMs: number): number {
  return Math.max(1, Math.min(PROGRESS_MS, Math.floor(timeoutMs / 2)));
}

/** Repeats a request until it is answered or refused. Rejects when the signal is aborted. */
export async function untilAnswered<T>(
  request: () => Promise<T>,
  signal: AbortSignal | undefined,
): Promise<T> {
  for (;;) {
    signal?.throwIfAborted();
    try {
      return await untilAborted(request(), signal);
    } catch (error) {
      if (!(error instanceof KvsError && error.retryable)) throw error;
    }
  }
}

/** Settles as the promise does, or rejects at once when the signal is aborted. */
function untilAborted<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (signal === undefined) return promise;
  // One signal may end many watches, each with requests to many logs. Node.js warns of eleven.
  setMaxListeners(0, signal);
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(signal.reason);
    if (signal.aborted) abort();
    signal.addEventListener('abort', abort, { once: true });
    const settled = (): void => signal.removeEventListener('abort', abort);
    void promise.then(resolve, reject).then(settled);
  });
}

function lockLost(): KvsError {
  return KvsError.ofCode(Code.LockLost, LOCK_LOST);
}

/** Returns the range of a selection of keys. */
export function rangeOf({ prefix, start = '', end = '' }: Selection): KeyRange {
  if (prefix === undefined) return { start: keyFrom(start), end: keyFrom(end) };
  const first = keyFrom(prefix);
  return { start: first, end: justAfter(first) };
}

function comparisonsOf(condition: Condition): Comparison[] {
  const range = only(keyFrom(condition.key));
  const { exists, value, created, modified, writes } = condition;
  const none = new Uint8Array(0);
  const numbered = (
    field: Field,
    number: number,
    relation: Relation = Relation.Equal,
  ): Comparison => ({ range, field, relation, number, value: none });
  return [
    ...(exists === undefined
      ? []
      : [numbered(Field.Created, 0, exists ? Relation.Greater : Relation.Equal)]),
    ...(value === undefined ? [] : [{ ...numbered(Field.Value, 0), value: valueFrom(value) }]),
    ...(created === undefined ? [] : [numbered(Field.Created, created)]),
    ...(modified === undefined ? [] : [numbered(Field.Modified, modified)]),
    ...(writes === undefined ? [] : [numbered(Field.Writes, writes)]),
  ];
}

function stepOf(action: Action): Step {
  if ('get' in action) return { type: 'read', range: only(keyFrom(action.get)) };
  if ('read' in action) return { type: 'read', range: rangeOf(action.read) };
  if ('delete' in action) return { type: 'delete', range: only(keyFrom(action.delete)) };
  if ('deleteAll' in action) return { type: 'delete', range: rangeOf(action.deleteAll) };
  const { set, value, lease = 0 } = action;
  return { type: 'put', key: keyFrom(set), value: valueFrom(value), lease };
}
