import type {
  Bytes,
  ClientOptions,
  Committed,
  Deleted,
  KeysChanged,
  KeyWatchOptions,
  Location,
  RecordRead,
  Scan,
  ScanOptions,
  SetrWrite,
  Sum,
  Value,
  Written,
} from './types.js';
import type { BucketId, Epoch, Key } from '../core/common/ids.js';
import { keyIn, Mode, type Namespace } from '../core/view/namespace.js';
import { type Operation, OperationKind, refused, type Result } from '../core/common/operation.js';
import { fromDecimal, toDecimal } from '../core/common/decimal.js';
import { Code } from '../core/common/codes.js';
import { kindOf, objection } from '../core/view/validate-operation.js';
import type { Follow } from '../core/common/ordered.js';
import { KeyWatch } from './watch/key-watch.js';
import { SELECTION, WATCH_OPTIONS, WATCH_SELECTION } from './ordered/ordered-arguments.js';
import { watchOrdered } from './watch/ordered-key-watch.js';
import { type AskKey, OrderedNamespace, progressFor } from './ordered/ordered-namespace.js';
import { untilAnswered } from './ordered/until.js';
import { type AskSpace, NamespaceHandles } from './ordered/namespace-handles.js';
import { rangeOf } from './ordered/requests.js';
import { writeKeys } from './ordered/write-keys.js';
import type { ReadRangeOptions, Selection, WatchSelection } from './ordered/ordered-types.js';
import { NO_VIEW, type View } from '../core/view/view.js';
import { credentialsOf } from '../transport/security/credentials.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { GetStatusResponse } from '../wire/gen/kvs/v1/leader.js';
import { asBuffer } from '../wire/binary.js';
import { Admin } from './admin.js';
import {
  AMOUNT,
  BUCKETS,
  check,
  checkCount,
  CONNECT_OPTIONS,
  GET_OPTIONS,
  keyFrom,
  KEYS,
  LISTENER,
  NAME,
  SETR_WRITES,
  SNAPSHOT,
  TEXT,
  TTL_MS,
  valueFrom,
} from './arguments.js';
import { CausalSession, contextOf } from './causal-session.js';
import { clearHashed, clearListed, clearOrdered } from './clear.js';
import { expireRequest } from './ordered/expiry.js';
import { PendingResult } from './pending-result.js';
import { conditionalWrite } from './conditions.js';
import { BucketReads, type ExportedRecord } from './bucket-reads.js';
import type { Lock, LockSpace } from './ordered/lock.js';
import { Locks } from './ordered/locks.js';
import { locationOf } from './location.js';
import { LockedWrites } from './locked-writes.js';
import type { LogSnapshot } from './log-snapshot.js';
import type { Numbering } from './numbering.js';
import { OperationFactory } from './operation-factory.js';
import { TokenScope } from './token-scope.js';
import { Paged } from './scan/paged.js';
import { type ResultReceiver, Router } from './router.js';
import { pagesOf, scanOptionsOf } from './scan/open-scan.js';
import { Transactions } from './transactions.js';
import { ViewSource } from './view-source.js';
import {
  ADD_OPTIONS,
  type AddOptions,
  DELETE_OPTIONS,
  type DeleteOptions,
  type LockOption,
  SET_OPTIONS,
  type SetOptions,
  SETR_OPTIONS,
  ttlOfNew,
} from './write-options.js';

/**
 * A typed client. Operations of one turn of the event loop share a frame; each awaits one promise.
 * Errors are `KvsError`: `code`, `outcome` (not-done, unknown), `hint`. Calls with a wrong argument
 * fail with the code `INVALID`, and all calls after `close` with `CLOSED`.
 *
 * @example
 * const kvs = await connect({ leader: '127.0.0.1:7400' });
 * await kvs.set('greeting', 'hello');
 */
export class KvsClient extends Locks {
  /** Operator commands, such as removing servers or steering the rebalance. */
  readonly admin: Admin;
  private readonly numbering: Numbering;
  private readonly factory: OperationFactory;
  private readonly reads: BucketReads;
  private readonly transactions: Transactions;
  private readonly locked: LockedWrites;
  private readonly orderedSpaces: NamespaceHandles;

  constructor(
    private readonly views: ViewSource,
    private readonly router: Router,
    private readonly timeoutMs: number,
    /** Namespace of the keys; null: keys without a namespace. */
    private readonly space: Namespace | null = null,
    orderedSpaces: NamespaceHandles | null = null,
  ) {
    super();
    this.admin = new Admin(views);
    this.numbering = router.numbering;
    const epoch = (): Epoch => views.view?.epoch ?? 0;
    this.factory = new OperationFactory(this.numbering, timeoutMs, (space?.number ?? 0) > 0, epoch);
    this.reads = this.readsWith((request) => request());
    const { factory } = this;
    const outcome = (operation: Operation): Promise<Result> => this.outcome(operation);
    this.transactions = new Transactions(factory, outcome, timeoutMs);
    const keys = {
      read: (key: Key) => this.ask(this.operation(OperationKind.Get, key, null, NOTHING), asItIs),
      locate: (key: Bytes) => this.locate(key),
    };
    this.locked = new LockedWrites(keys, this.transactions, views, timeoutMs);
    const ask: AskSpace = (prefix, ordered) => {
      const leastMs = 'waitMs' in ordered ? 2 * ordered.waitMs : 0;
      const context = factory.viewContext;
      const parts = { context, ordered, timeoutMs: Math.max(timeoutMs, leastMs) };
      return this.ask(this.operation(kindOf(ordered), prefix, null, parts), asItIs);
    };
    const askKey: AskKey = (kind, key, value, read) => {
      return this.ask(this.operation(kind, key, value, { context: factory.viewContext }), read);
    };
    this.orderedSpaces =
      orderedSpaces ?? new NamespaceHandles({ ask, askKey }, timeoutMs, views, this.admin);
  }

  /**
   * Returns a client for the keys of a namespace. In a causal one each operation is independent;
   * use a `session` for related operations. Closing either client closes both.
   */
  async namespace(name: string): Promise<KvsClient> {
    checkCount(arguments.length, 1);
    check('name', name, NAME);
    const { views, router, timeoutMs, orderedSpaces } = this;
    return new KvsClient(views, router, timeoutMs, await this.views.namespace(name), orderedSpaces);
  }

  /** True for the keys of an ordered namespace. Use `ordered` for them. */
  get isOrdered(): boolean {
    return this.space?.history !== undefined;
  }

  /**
   * Linearizable read; null if the key does not exist. With `confirm` every other replica confirms
   * the primary first, so that no clock is trusted. That costs a round trip between servers.
   */
  get(key: Bytes, options: { readonly confirm?: boolean } = NOTHING): Promise<Value | null> {
    try {
      checkCount(arguments.length, 2);
      if (options !== NOTHING) check('options', options, GET_OPTIONS);
      const kind = options.confirm === true ? OperationKind.ConfirmedGet : OperationKind.Get;
      return this.ask(this.operation(kind, this.keyOf(key), null, NOTHING), this.toValue);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  set(key: Bytes, value: Bytes, options: SetOptions = NOTHING): Promise<Written> {
    try {
      checkCount(arguments.length, 3);
      if (options !== NOTHING) check('options', options, SET_OPTIONS);
      const { under } = options;
      if (under !== undefined) {
        // A write without a value would delete the key.
        return this.writeUnder(under, { ...options, key, value: valueFrom(value) });
      }
      const { Set } = OperationKind;
      const operation = this.operation(Set, this.keyOf(key), valueFrom(value), options);
      return this.ask(operation, this.toWritten);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  delete(key: Bytes, options: DeleteOptions = NOTHING): Promise<Deleted> {
    try {
      checkCount(arguments.length, 2);
      if (options !== NOTHING) check('options', options, DELETE_OPTIONS);
      const { under } = options;
      if (under !== undefined) return this.writeUnder(under, { ...options, key });
      const operation = this.operation(OperationKind.Delete, this.keyOf(key), null, options);
      return this.ask(operation, this.toDeleted);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /**
   * Adds a whole number, which may be negative, to the value of a key, and returns the sum. The
   * value is decimal text. A key that does not exist counts as 0.
   */
  async add(key: Bytes, amount = 1, options: AddOptions = NOTHING): Promise<Sum> {
    checkCount(arguments.length, 3);
    check('amount', amount, AMOUNT);
    check('options', options, ADD_OPTIONS);
    const { under } = options;
    const ttlMs = ttlOfNew(options);
    if (this.space?.history !== undefined) {
      const { epoch, bucket, primary: server } = await this.locate(key);
      const sum = await this.orderedSpaces.of(this.space).add(key, amount, options);
      return { value: sum.value, version: sum.revision, ttlMs: sum.ttlMs, epoch, bucket, server };
    }
    if (under !== undefined) {
      return this.locked.add(
        key,
        this.keyOf(key),
        amount,
        ttlMs || (this.space?.ttlMs ?? 0),
        under,
      );
    }
    const { Add } = OperationKind;
    const operation = this.operation(Add, this.keyOf(key), toDecimal(amount), { ttlMs });
    const result = await this.ask(operation, asItIs);
    const { version, epoch, bucket } = result;
    const value = fromDecimal(result.value) ?? 0;
    return { value, version, ttlMs: result.ttlMs, epoch, bucket, server: this.at(result) };
  }

  /** Replaces a key's time to live; 0 removes it. Resolves to false if there is no such key. */
  async expire(key: Bytes, ttlMs: number, options: LockOption = NOTHING): Promise<boolean> {
    checkCount(arguments.length, 3);
    if (ttlMs !== 0) check('ttlMs', ttlMs ?? null, TTL_MS);
    check('options', options, SETR_OPTIONS);
    const { under } = options;
    if (this.space?.history !== undefined) {
      const space = this.orderedSpaces.of(this.space);
      const request = expireRequest(keyFrom(key), ttlMs);
      return (await OrderedNamespace.carryOut(space, request, under)).results[0]?.count === 1;
    }
    if (under !== undefined) return this.locked.expire(this.keyOf(key), ttlMs, under);
    const operation = this.operation(OperationKind.Expire, this.keyOf(key), null, { ttlMs });
    return (await this.ask(operation, asItIs)).found;
  }

  /** Deletes the selected keys in steps, and resolves to their number. */
  async clear(selection: Selection, options: LockOption = NOTHING): Promise<number> {
    checkCount(arguments.length, 2);
    check('selection', selection, SELECTION);
    check('options', options, SETR_OPTIONS);
    const { under } = options;
    const range = rangeOf(selection);
    if (this.space?.history !== undefined) {
      const space = this.orderedSpaces.of(this.space);
      return clearOrdered(range, (request) => OrderedNamespace.carryOut(space, request, under));
    }
    if (under === undefined) return clearHashed(this.reads, range);
    const lock = await this.locked.partOf(under);
    return clearListed(this.storedKeys(selection), async (writes) => {
      return (await this.transactions.commit(writes, lock)).deleted;
    });
  }

  private async *storedKeys(selection: Selection): AsyncGenerator<Key> {
    for await (const { key } of this.scan({ ...selection, keysOnly: true })) yield this.keyOf(key);
  }

  /**
   * Applies all writes or none, on every replica. A conflict with another transaction is retried,
   * with jitter, until the timeout.
   */
  async setr(writes: readonly SetrWrite[], options: LockOption = NOTHING): Promise<Committed> {
    checkCount(arguments.length, 2);
    check('writes', writes, SETR_WRITES);
    check('options', options, SETR_OPTIONS);
    if (this.space?.history !== undefined) {
      const { epoch } = await this.views.current();
      const { revision } = await writeKeys(this.orderedSpaces.of(this.space), writes, options);
      return { txid: String(revision), version: revision, participants: 1, epoch };
    }
    const list = writes.map((write) => conditionalWrite(write, this.keyOf(write.key)));
    const lock = options.under === undefined ? null : await this.locked.partOf(options.under);
    const { deleted: _, ...committed } = await this.transactions.commit(list, lock);
    return committed;
  }

  /**
   * Reads several keys at one instant, so no transaction is seen in part. Returns them in the order
   * of `keys`, with null for a key that did not exist.
   */
  async getr(keys: readonly Bytes[]): Promise<(RecordRead | null)[]> {
    checkCount(arguments.length, 1);
    check('keys', keys, KEYS);
    const names = keys.map((key) => this.keyOf(key));
    const reads = { keys: names, holdMs: 0 };
    const operation = this.operation(OperationKind.GetR, names[0] ?? '', null, { reads });
    const { records } = await this.ask(operation, asItIs);
    const found = new Map(
      records.map(({ key, value, version }) => [key, { value: asBuffer(value), version }]),
    );
    return names.map((name) => found.get(name) ?? null);
  }

  /**
   * Starts a session in a causal namespace. `token`: the `token` of an earlier session that this
   * one continues; without it the session is new.
   */
  async session(namespace: string, token = ''): Promise<CausalSession> {
    checkCount(arguments.length, 2);
    check('namespace', namespace, NAME);
    check('token', token, TEXT);
    const { number, mode } = await this.views.namespace(namespace);
    const view = this.views.view ?? NO_VIEW;
    const told = contextOf(token, view);
    // A server that has not received the namespace yet waits for the view that contains it.
    const context = { ...told, epoch: Math.max(told.epoch, view.epoch) };
    if (mode !== Mode.Causal) {
      throw KvsError.ofCode(Code.Invalid, `namespace ${namespace} is strong: it needs no session`);
    }
    return new CausalSession(
      namespace,
      new TokenScope(view.clusterId, number),
      (kind, key, value, parts) => this.ask(this.operation(kind, key, value, parts), asItIs),
      this.toWritten,
      context,
    );
  }

  /** Returns an ordered namespace. */
  async ordered(namespace: string): Promise<OrderedNamespace> {
    checkCount(arguments.length, 1);
    check('namespace', namespace, NAME);
    return this.orderedSpaces.of(await this.views.namespace(namespace));
  }

  /** Yields every record whose key starts with `prefix`, in no particular order. */
  async *export(prefix: Bytes = ''): AsyncGenerator<ExportedRecord> {
    checkCount(arguments.length, 1);
    const start = this.keyOf(prefix, 'prefix');
    if (prefix.length > 0) this.checkKey(start);
    yield* this.reads.export(start);
  }

  /**
   * Yields the selected records in key order or in reverse. An ordered namespace is read at one
   * revision. In others each record is current when it is read, so together they are no snapshot.
   */
  scan(options?: ReadRangeOptions): Scan<ExportedRecord>;
  /** Yields the records whose key starts with `prefix`. */
  scan(prefix?: Bytes, options?: ScanOptions): Scan<ExportedRecord>;
  scan(first?: Bytes | ReadRangeOptions, second?: ScanOptions): Scan<ExportedRecord> {
    const { reads, timeoutMs, views } = this;
    return new Paged(() => {
      checkCount(arguments.length, 2);
      return pagesOf(reads, scanOptionsOf(first, second), timeoutMs, views.clusterId);
    });
  }

  /**
   * Yields every committed change of the selected keys, in order for each key, also across failures
   * and moves of data. Deletions of expired values are changes, too. Throws `COMPACTED` if no
   * server has the changes after `from` any more; then begin anew with a `snapshot`.
   */
  async *watch(
    selection: WatchSelection = NOTHING,
    options: KeyWatchOptions = NOTHING,
  ): AsyncGenerator<KeysChanged> {
    checkCount(arguments.length, 2);
    check('selection', selection, WATCH_SELECTION);
    check('options', options, WATCH_OPTIONS);
    if (this.space?.history !== undefined) {
      yield* watchOrdered(this.orderedSpaces.of(this.space), selection, options);
      return;
    }
    if (selection.key !== undefined) this.checkKey(this.keyOf(selection.key));
    const cluster = {
      view: () => this.views.current(),
      onView: (call: () => void) => this.views.watch(call),
      ask: (bucket: BucketId, ordered: Follow) =>
        this.ask(
          this.operation(OperationKind.Follow, this.keyOf(''), null, { bucket, ordered }),
          asItIs,
        ),
      reads: (signal: AbortSignal) => {
        return this.readsWith((request) => untilAnswered(request, signal));
      },
      get: (key: Buffer) => this.get(key),
      progressMs: progressFor(this.timeoutMs),
    };
    const watch = new KeyWatch(cluster, this.space?.number ?? 0, rangeOf(selection), options);
    yield* watch.run();
  }

  /** Returns a key's remaining time to live in ms; 0: unlimited; null: there is no such key. */
  async ttl(key: Bytes): Promise<number | null> {
    checkCount(arguments.length, 1);
    const operation = this.operation(OperationKind.Get, this.keyOf(key), null, { keysOnly: true });
    const { found, ttlMs } = await this.ask(operation, asItIs);
    return found ? ttlMs : null;
  }

  /**
   * Keeps a snapshot of the records of all strong namespaces in `buckets`, which share a log: see
   * `View.rows`. A backup reads one such snapshot after the other.
   */
  async keepLog(buckets: readonly BucketId[]): Promise<LogSnapshot> {
    checkCount(arguments.length, 1);
    check('buckets', buckets, BUCKETS);
    return this.reads.keep(buckets);
  }

  /** Returns a snapshot that was kept before: see `LogSnapshot`. */
  async keptLog(buckets: readonly BucketId[], snapshot: number): Promise<LogSnapshot> {
    checkCount(arguments.length, 2);
    check('buckets', buckets, BUCKETS);
    check('snapshot', snapshot, SNAPSHOT);
    await this.views.current();
    return this.reads.kept(buckets, snapshot);
  }

  /** Counts the selected records, without expired and deleted ones. Default: all of them. */
  async count(selection: Selection = NOTHING): Promise<number> {
    checkCount(arguments.length, 1);
    check('selection', selection, SELECTION);
    if (this.space?.history !== undefined)
      return this.orderedSpaces.of(this.space).count(selection);
    const { prefix = '' } = selection;
    if (prefix.length > 0) this.checkKey(this.keyOf(prefix, 'prefix'));
    return this.reads.count(rangeOf(selection));
  }

  /** Returns the view leader's report on the cluster. */
  async status(): Promise<GetStatusResponse> {
    checkCount(arguments.length, 0);
    return this.views.status();
  }

  /** Returns the newest known view, from the view leader or a server. */
  async view(): Promise<View> {
    checkCount(arguments.length, 0);
    return this.views.current();
  }

  /** Calls `onView` with each new view. Returns the function that stops it. */
  watchView(onView: (view: View) => void): () => void {
    checkCount(arguments.length, 1);
    check('onView', onView, LISTENER);
    return this.views.watch(onView);
  }

  async locate(key: Bytes): Promise<Location> {
    checkCount(arguments.length, 1);
    const name = this.keyOf(key);
    this.checkKey(name);
    return locationOf(name, await this.views.current());
  }

  /** Closes the client. Unanswered operations fail with an error that has their `outcome`. */
  close(): void {
    this.router.close();
    this.orderedSpaces.close();
    this.views.close();
  }

  /** Sets a key under a lock, or deletes it if the write has no value. */
  private async writeUnder(under: Lock, write: SetrWrite): Promise<Deleted> {
    const { key, value } = write;
    if (this.space?.history === undefined) {
      return this.locked.write(key, conditionalWrite(write, this.keyOf(key)), under);
    }
    const { epoch, bucket, primary: server } = await this.locate(key);
    const space = this.orderedSpaces.of(this.space);
    const { revision: version, previous } = await writeKeys(space, [write], { under });
    const deleted = value === undefined && previous > 0;
    return { version, previous, deleted, epoch, bucket, server };
  }

  /** `send`: sends each request, perhaps several times. */
  private readsWith(send: (request: () => Promise<Result>) => Promise<Result>): BucketReads {
    return new BucketReads(
      this.space?.number ?? 0,
      () => this.views.current(),
      (kind, key, parts) => send(() => this.ask(this.operation(kind, key, null, parts), asItIs)),
      (result) => this.at(result),
    );
  }

  private readonly operation: OperationFactory['make'] = (...parts) => this.factory.make(...parts);

  private keyOf(key: Bytes, name?: string): Key {
    return keyIn(this.space?.number ?? 0, keyFrom(key, name));
  }

  /** For methods that do not send the key itself: throws the error that a `get` of it would. */
  private checkKey(key: Key): void {
    if (this.isOrdered) return;
    const problem = objection(this.operation(OperationKind.Get, key, null, NOTHING), NO_VIEW);
    if (problem !== null) throw KvsError.ofCode(problem.code, problem.detail);
  }

  /** Locks are in this namespace if it is ordered, and otherwise in `locks`. */
  protected async lockSpace(): Promise<LockSpace> {
    return OrderedNamespace.forLocks(await this.orderedSpaces.forLocks(this.space));
  }

  /** Sends an operation with a single promise. Rejects unless the code is Ok. */
  private ask<T>(operation: Operation, read: (result: Result) => T): Promise<T> {
    return new Promise((resolve, reject) => {
      this.begin(operation, new PendingResult(this.numbering, operation, read, resolve, reject));
    });
  }

  /** Like `ask`, but also resolves with refusals. */
  private outcome(operation: Operation): Promise<Result> {
    return new Promise((resolve) => {
      const done = (result: Result): void => {
        this.numbering.resolve(operation.clientSequence);
        resolve(result);
      };
      this.begin(operation, { done });
    });
  }

  private begin(operation: Operation, outcome: ResultReceiver): void {
    const problem = objection(operation, NO_VIEW);
    if (problem === null) this.router.submit(operation, outcome);
    else outcome.done(refused(problem.code, problem.detail));
  }

  private readonly toValue = (result: Result): Value | null => {
    if (!result.found) return null;
    const { value, version, epoch, bucket } = result;
    return { value: asBuffer(value), version, epoch, bucket, server: this.at(result) };
  };

  private readonly toWritten = (result: Result): Written => {
    const { previous, version, epoch, bucket } = result;
    return { previous, version, epoch, bucket, server: this.at(result) };
  };

  private readonly toDeleted = (result: Result): Deleted => {
    return { deleted: result.found, ...this.toWritten(result) };
  };

  /** Returns the address of the server that answered. */
  private at({ server }: Result): string {
    return this.views.view?.members.get(server)?.address ?? `server ${server}`;
  }
}

const NOTHING = {};

function asItIs(result: Result): Result {
  return result;
}

/** Resolves when a view is known. Rejects with a `KvsError` after the timeout. */
export async function connect(options: ClientOptions): Promise<KvsClient> {
  checkCount(arguments.length, 1);
  check('options', options, CONNECT_OPTIONS);
  const { leader = '', server = '', timeoutMs = 5000 } = options;
  if (options.user !== undefined && options.token !== undefined) {
    const why = 'options.user is given beside token; accepted: one of the two';
    throw KvsError.ofCode(Code.Invalid, why, 'leave out `user`: a token names its user');
  }
  const credentials = credentialsOf(options);
  const views = new ViewSource(leader, server, timeoutMs, credentials);
  try {
    await views.current();
  } catch (error) {
    views.close();
    throw error;
  }
  const router = new Router(views, views.gateways, credentials);
  views.watch((view) => router.onView(view));
  return new KvsClient(views, router, timeoutMs);
}
