import { hostname } from 'node:os';
import process from 'node:process';

import { Code } from '../core/common/codes.js';
import type { Key } from '../core/common/ids.js';
import type { Result } from '../core/common/operation.js';
import { int64Of } from '../core/common/int64.js';
import type { LeaseId, LeaseStatus } from '../core/common/ordered.js';
import { KvsError, refusedKeyOf } from '../runtime/kvs-error.js';
import { asBuffer } from '../wire/binary.js';
import type { Bytes, CallOptions } from './api/calls.js';
import type { CausalNamespace, CausalSession } from './api/causal.js';
import type { Range, ScanOptions, WatchOptions } from './api/entries.js';
import type { Holder, LockOptions } from './api/locks.js';
import type { AddOptions, Cleared, SetrStep, Sum } from './api/namespace.js';
import type {
  AfterRevision,
  AtRevision,
  InspectLeaseOptions,
  LeaseInfo,
  LeaseOptions,
  OrderedNamespace,
  Transaction,
} from './api/ordered.js';
import {
  type ArgumentCheck,
  CALL_OPTIONS,
  check,
  checkCount,
  FUNCTION,
  NONE,
  taken,
  TEXT,
} from './arguments.js';
import { Binding } from './store/binding.js';
import type { Connection } from './connection.js';
import { type HandleFormat, textOrBytes } from './handle-format.js';
import { type HandleParts, PARTS } from './internal.js';
import * as accepted from './options.js';
import type { Lease } from './ordered/lease.js';
import { holdersOf, Lock } from './ordered/lock.js';
import { lockStoreOf } from './ordered/lock-space.js';
import { OrderedStore } from './ordered/ordered-store.js';
import { requestOf } from './ordered/requests.js';
import { Paged } from './scan/paged.js';
import { assertNotAborted } from './signals.js';
import type {
  ChangeBatch,
  Fenced,
  FoundKey,
  KeyOptions,
  KeyReadOptions,
  Store,
} from './store/store.js';
import { afterWrites, alone } from './store/turns.js';
import { type Change, Update } from './update.js';
import { OpenWatch } from './watch/open-watch.js';

type Method = keyof OrderedNamespace | keyof CausalNamespace | keyof CausalSession;

const OF_CAUSAL: ReadonlySet<Method> = new Set(['get', 'set', 'delete', 'scan', 'count', 'ttl']);
const ONLY_ORDERED = ['at', 'after', 'lease'] as const;

/**
 * The object on which users call `get`, `set` and so on, for every kind of namespace; `api/`
 * documents its methods. Each checks its arguments, encodes keys and values, and calls the store.
 * `get`, `set` and `delete` are not `async`, because the extra promise would cost a fifth of a
 * call.
 */
export class Handle implements Record<Method, unknown> {
  // These are `#` fields, so that logging a handle cannot print the credentials in the connection.
  readonly #binding: Binding;
  readonly #format: HandleFormat;
  readonly #connection: Connection;

  constructor(binding: Binding, format: HandleFormat) {
    this.#binding = binding;
    this.#format = format;
    this.#connection = binding.stores.connection;
  }

  get [PARTS](): HandleParts {
    return { binding: this.#binding, format: this.#format, derived: (one) => this.#derived(one) };
  }

  get(key: Bytes, options: KeyReadOptions = NONE): Promise<object | null> {
    try {
      const name = this.#format.key(key);
      checkLast(arguments.length, 2, options, accepted.GET_OPTIONS);
      const read = (result: Result): object | null => this.#entryOf(name, result);
      const store = this.#direct(options);
      if (store !== null) return store.get(name, options, read);
      return this.#call('get', name, taken(options), (found, left) => found.get(name, left, read));
    } catch (error) {
      return Promise.reject(error);
    }
  }

  set(key: Bytes, value: unknown, options: KeyOptions = NONE): Promise<object> {
    try {
      const name = this.#format.key(key);
      const bytes = this.#format.encode(value);
      checkLast(arguments.length, 3, options, accepted.SET_OPTIONS);
      return this.#write('set', name, bytes, options);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  delete(key: Bytes, options: KeyOptions = NONE): Promise<object> {
    try {
      const name = this.#format.key(key);
      checkLast(arguments.length, 2, options, accepted.DELETE_OPTIONS);
      return this.#write('delete', name, null, options);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  async getr(keys: readonly Bytes[], options: KeyReadOptions = NONE): Promise<(object | null)[]> {
    check('keys', keys, accepted.KEYS);
    options = takeLast(arguments.length, 2, options, accepted.READ_OPTIONS);
    const format = this.#format;
    const names = keys.map((key) => format.key(key));
    return this.#call('getr', null, options, async (store, left) => {
      const found = names.length === 0 ? [] : await store.getr([...new Set(names)], left);
      const byKey = new Map(found.map((one) => [one.key, one]));
      return names.map((name) => (byKey.has(name) ? format.entry(byKey.get(name)!) : null));
    });
  }

  async setr(steps: readonly SetrStep<unknown>[], options: Fenced = NONE): Promise<object> {
    check('writes', steps, accepted.WRITES);
    options = takeLast(arguments.length, 2, options, accepted.WRITE_OPTIONS);
    const format = this.#format;
    const list = steps.map((step, at) => format.step(step, at));
    return this.#call('setr', null, options, async (store, left) => {
      if (list.some(({ lease }) => lease !== undefined)) ordered(store, 'the option `lease`');
      try {
        const committed = await store.setr(list, left);
        return format.isDetailed ? committed : { version: committed.version, sums: committed.sums };
      } catch (error) {
        const key = refusedKeyOf(error);
        throw key === undefined ? error : Object.assign(error!, { key: format.shown(key) });
      }
    });
  }

  async update(
    key: Bytes | readonly Bytes[],
    change: Change,
    options: KeyOptions = NONE,
  ): Promise<object | null> {
    const format = this.#format;
    const names = Array.isArray(key) ? format.differentKeys(key) : format.key(key as Bytes);
    check('change', change, FUNCTION);
    options = takeLast(arguments.length, 3, options, accepted.UPDATE_OPTIONS);
    return this.#call('update', Array.isArray(names) ? null : names, options, (store, left) => {
      const update = new Update(format, change, left);
      return Array.isArray(names)
        ? update.ofKeys(store, names)
        : update.ofKey(store, names, (result) => this.#foundOf(names, result));
    });
  }

  async clear(range: Range | { readonly all: true }, options: Fenced = NONE): Promise<Cleared> {
    check('range', range, accepted.CLEARED);
    options = takeLast(arguments.length, 2, options, accepted.WRITE_OPTIONS);
    const keys = this.#format.range(range as Range);
    return this.#call('clear', null, options, async (store, left) => {
      let deleted = 0;
      try {
        await alone(store, keys, left, (own) =>
          own.clear(keys, options, (count) => (deleted += count)),
        );
      } catch (error) {
        if (deleted === 0 || !(error instanceof KvsError)) throw error;
        const { code, message, hint, exitCode, retryable, cause } = error;
        const why = `${message}; ${deleted} keys were deleted before this error`;
        throw new KvsError(code, why, hint, { exitCode, retryable, outcome: 'unknown', cause });
      }
      return { deleted };
    });
  }

  async add(key: Bytes, amount = 1, options: Fenced & AddOptions = NONE): Promise<Sum> {
    const name = this.#format.key(key);
    check('amount', amount, accepted.AMOUNT);
    options = takeLast(arguments.length, 3, options, accepted.ADD_OPTIONS);
    const { ttlIfNewMs = 0 } = options;
    return this.#call('add', name, options, (store, left) =>
      store.add(name, amount, ttlIfNewMs, left),
    );
  }

  async expire(key: Bytes, ttlMs: number | null, options: Fenced = NONE): Promise<boolean> {
    const name = this.#format.key(key);
    if (ttlMs !== null) check('ttlMs', ttlMs, accepted.LIFE_MS);
    options = takeLast(arguments.length, 3, options, accepted.WRITE_OPTIONS);
    return this.#call('expire', name, options, (store, left) =>
      store.expire(name, ttlMs ?? 0, left),
    );
  }

  async ttl(key: Bytes, options: CallOptions = NONE): Promise<number | null> {
    const name = this.#format.key(key);
    options = takeLast(arguments.length, 2, options, CALL_OPTIONS);
    return this.#call('ttl', name, options, (store, left) => {
      return store.get(name, { ...left, keysOnly: true }, (one) => (one.found ? one.ttlMs : null));
    });
  }

  scan(range: Range = NONE, options: ScanOptions & AtRevision = NONE): Paged<object> {
    const format = this.#format;
    try {
      check('range', range, accepted.RANGE);
      const own = takeLast(arguments.length, 2, options, accepted.SCAN_OPTIONS);
      const keys = format.range(range);
      let calls = 0;
      return new Paged(
        (work) =>
          this.#call('scan', null, own, (store, left) => {
            const read = () => work(() => store.scan(keys, own));
            return ++calls === 1 ? afterWrites(store, keys, left, read) : read();
          }),
        (found) => format.entry(found, own.keysOnly),
        own.cursor ?? '',
      );
    } catch (error) {
      return new Paged(() => Promise.reject(error), Object, '');
    }
  }

  async count(range: Range = NONE, options: KeyReadOptions = NONE): Promise<number> {
    check('range', range, accepted.RANGE);
    options = takeLast(arguments.length, 2, options, accepted.READ_OPTIONS);
    const keys = this.#format.range(range);
    return this.#call('count', null, options, (store, left) => {
      return afterWrites(store, keys, left, (_, rest) => store.count(keys, rest));
    });
  }

  async watch(range: Range = NONE, options: WatchOptions & AfterRevision = NONE): Promise<object> {
    check('range', range, accepted.RANGE);
    options = takeLast(arguments.length, 2, options, accepted.WATCH_OPTIONS);
    const keys = this.#format.range(range);
    return this.#call('watch', null, options, async (store) => {
      const open = (signal: AbortSignal) => store.watch(keys, { ...options, signal });
      const convert = (batch: ChangeBatch): object => {
        const event = this.#format.event(batch);
        watch.token = batch.token;
        return event;
      };
      const elements = new OpenWatch(this.#connection, options.signal, open, convert);
      const watch = Object.assign(elements, { token: '' });
      await watch.begin();
      return watch;
    });
  }

  async lock(name: Bytes, options: LockOptions = NONE): Promise<Lock> {
    check('name', name, accepted.LOCK_NAME);
    options = takeLast(arguments.length, 2, options, accepted.LOCK_OPTIONS);
    return this.#take('lock', name, options);
  }

  async withLock(
    name: Bytes,
    work: (lock: Lock) => unknown,
    options: LockOptions = NONE,
  ): Promise<unknown> {
    check('name', name, accepted.LOCK_NAME);
    check('work', work, FUNCTION);
    options = takeLast(arguments.length, 3, options, accepted.LOCK_OPTIONS);
    return Lock.during(await this.#take('withLock', name, options), work);
  }

  observe(name: Bytes, options: CallOptions = NONE): AsyncGenerator<Holder<unknown> | null> {
    return this.#observe(taken(name), taken(options), arguments.length);
  }

  async *#observe(
    name: Bytes,
    options: CallOptions,
    given: number,
  ): AsyncGenerator<Holder<unknown> | null> {
    check('name', name, accepted.LOCK_NAME);
    checkLast(given, 2, options, CALL_OPTIONS);
    const binding = this.#binding;
    const connection = this.#connection;
    const format = this.#format;
    const key = format.key(name);
    yield* await this.#call('observe', key, options, async (store) => {
      const locks = await lockStoreOf(store, binding.stores, options);
      return new OpenWatch(
        connection,
        options.signal,
        (signal) => holdersOf(locks, key, { ...options, signal }),
        (first) => first && { value: format.decode(first.value, first.key), token: first.created },
      );
    });
  }

  json(prefix: Bytes = ''): Handle {
    checkCount(arguments.length, 1);
    return this.#derived(this.#format.nested('json', prefix));
  }

  text(prefix: Bytes = ''): Handle {
    checkCount(arguments.length, 1);
    return this.#derived(this.#format.nested('text', prefix));
  }

  bytes(prefix: Bytes = ''): Handle {
    checkCount(arguments.length, 1);
    return this.#derived(this.#format.nested('bytes', prefix));
  }

  session(token = ''): Handle {
    checkCount(arguments.length, 1);
    check('token', token, TEXT);
    const parent = this.#binding;
    const format = this.#format;
    return new Handle(new Binding(parent.stores, parent.name, 'causal', { parent, token }), format);
  }

  get token(): string | undefined {
    return this.#binding.token;
  }

  async transact(transaction: Transaction<unknown>, options: Fenced = NONE): Promise<object> {
    const format = this.#format;
    const shape = format.hasObjects ? accepted.JSON_TRANSACTION : accepted.TRANSACTION;
    check('transaction', transaction, shape);
    options = takeLast(arguments.length, 2, options, accepted.WRITE_OPTIONS);
    const request = requestOf(transaction, format);
    return this.#callOrdered('transact', options, async (store, left) => {
      const result = await store.transact(request, left);
      const { succeeded, revision: version } = result.ordered;
      const results = store.foundIn(result).map((all) => all.map((one) => format.result(one)));
      if (!format.isDetailed) return { succeeded, version, results };
      return {
        succeeded,
        version,
        results,
        counts: result.ordered.results.map((one) => one.count),
      };
    });
  }

  async revision(options: CallOptions = NONE): Promise<number> {
    options = takeLast(arguments.length, 1, options, CALL_OPTIONS);
    return this.#callOrdered('revision', options, async (store, left) => {
      // Gets the revision from an empty transaction, because a read would need permission for a
      // key.
      return (await store.transact({ success: [] }, left)).ordered.revision;
    });
  }

  async compact(revision: number, options: CallOptions = NONE): Promise<void> {
    check('revision', revision, accepted.REVISION);
    options = takeLast(arguments.length, 2, options, CALL_OPTIONS);
    await this.#callOrdered('compact', options, (store, left) => store.compact(revision, left));
  }

  async lease(ttlMs: number, options: LeaseOptions = NONE): Promise<Lease> {
    check('ttlMs', ttlMs, accepted.LEASE_MS);
    options = takeLast(arguments.length, 2, options, accepted.LEASE_OPTIONS);
    return this.#callOrdered('lease', options, (store, left) => store.lease(ttlMs, left));
  }

  async resumeLease(id: LeaseId, options: CallOptions = NONE): Promise<Lease> {
    check('id', id, accepted.LEASE_ID);
    options = takeLast(arguments.length, 2, options, CALL_OPTIONS);
    return this.#callOrdered('resumeLease', options, (store, left) =>
      store.resumeLease(int64Of(id), left),
    );
  }

  async inspectLease(id: LeaseId, options: InspectLeaseOptions = NONE): Promise<LeaseInfo | null> {
    check('id', id, accepted.LEASE_ID);
    options = takeLast(arguments.length, 2, options, accepted.INSPECT_OPTIONS);
    const { withKeys = false } = options;
    const request = { type: 'timeToLive', lease: int64Of(id), withKeys } as const;
    const held: Buffer[] = [];
    for (let after: string | undefined; ;) {
      const page = after === undefined ? request : { ...request, after };
      const answer = await this.#callOrdered('inspectLease', options, (store, left) =>
        store.ask(page, left),
      );
      const [state] = answer.ordered.leases;
      if (state === undefined || state.ttlMs === 0) return null;
      for (const key of state.held ?? []) held.push(Buffer.from(key, 'latin1'));
      if (!answer.more) return { ...infoOf(state), ...(withKeys && { keys: held.length, held }) };
      after = state.held!.at(-1);
    }
  }

  leases(options: CallOptions = NONE): AsyncGenerator<LeaseInfo, void> {
    return this.#leases(taken(options), arguments.length);
  }

  async *#leases(options: CallOptions, given: number): AsyncGenerator<LeaseInfo, void> {
    checkLast(given, 1, options, CALL_OPTIONS);
    for (let after = 0 as LeaseId, hasMore = true; hasMore;) {
      const request = { type: 'leases', after } as const;
      const result = await this.#callOrdered('leases', options, (one, left) =>
        one.ask(request, left),
      );
      yield* result.ordered.leases.map(infoOf);
      after = result.ordered.leases.at(-1)?.lease ?? after;
      hasMore = result.more;
    }
  }

  /** Returns a handle of the same namespace with another format. */
  #derived(format: HandleFormat): Handle {
    return new Handle(this.#binding, format);
  }

  /**
   * Runs `work` with the namespace's store. Refuses methods and options that this kind of namespace
   * does not support.
   */
  #call<Options extends CallOptions, T>(
    method: Method,
    key: Key | null,
    options: Options,
    work: (store: Store, options: Options) => Promise<T>,
  ): Promise<T> {
    const binding = this.#binding;
    const trace = () => {
      return { method, namespace: binding.name, ...(key !== null && { key: textOrBytes(key) }) };
    };
    return this.#connection.call(trace, async () =>
      binding.use(options, (store, left) => {
        if (store.kind === 'causal' && !OF_CAUSAL.has(method)) {
          const why = `namespace ${binding.name} is causal, so it does not support \`${method}\``;
          const hint = 'use a hashed or an ordered namespace, such as `default`';
          throw KvsError.ofCode(Code.Invalid, why, hint);
        }
        checkOptions(store, options);
        // The abort signal is checked here, because some calls send no request, such as a `getr` of
        // no keys.
        assertNotAborted(options.signal);
        return work(store, left);
      }),
    );
  }

  #callOrdered<Options extends CallOptions, T>(
    method: Method,
    options: Options,
    work: (store: OrderedStore, options: Options) => Promise<T>,
  ): Promise<T> {
    return this.#call(method, null, options, (one, left) =>
      work(ordered(one, `\`${method}\``), left),
    );
  }

  /**
   * Returns the store if `get`, `set` or `delete` may call it directly, which is faster than
   * `#call`. Otherwise returns null.
   */
  #direct(options: KeyOptions): Store | null {
    const store = this.#connection.isDirect ? this.#binding.known() : null;
    if (store === null || options === NONE) return store;
    checkOptions(store, options);
    // A write that is conditional on a lock (`under`), or keeps a time to live, may take several
    // requests, so it has no fast path.
    return options.under === undefined && options.keepTtl !== true ? store : null;
  }

  #write(
    method: 'set' | 'delete',
    key: Key,
    value: Uint8Array | null,
    options: KeyOptions,
  ): Promise<object> {
    const usual = value === null ? deletedIn : writtenIn;
    const read = this.#format.isDetailed ? this.#withDetails(usual) : usual;
    const store = this.#direct(options);
    if (store !== null) return store.write(key, value, options, read);
    const own = taken(options);
    return this.#call(method, key, own, (found, left) => found.write(key, value, left, read));
  }

  #withDetails(read: (result: Result) => object): (result: Result) => object {
    return (result) => {
      return {
        ...read(result),
        previous: result.previous,
        origin: this.#foundOf('', result).origin,
      };
    };
  }

  #entryOf(key: Key, result: Result): object | null {
    return result.found ? this.#format.entry(this.#foundOf(key, result)) : null;
  }

  #foundOf(key: Key, result: Result): FoundKey {
    const { value, version, epoch, bucket, server, ttlMs, lineage } = result;
    const origin = this.#connection.originOf(epoch, bucket, server);
    return { key, value: asBuffer(value), version, origin, ttlMs, lineage };
  }

  #take(method: Method, name: Bytes, options: LockOptions): Promise<Lock> {
    const binding = this.#binding;
    const format = this.#format;
    const key = format.key(name);
    const { value = `${hostname()}/${process.pid}` } = options;
    const bytes = format.encode(value, 'options.value');
    return this.#call(method, key, options, async (store) => {
      return Lock.take(await lockStoreOf(store, binding.stores, options), key, bytes, options);
    });
  }
}

/** Throws if a method got more than `most` arguments, or if its `options` are invalid. */
function checkLast(given: number, most: number, options: unknown, kind: ArgumentCheck): void {
  checkCount(given, most);
  if (options !== NONE) check('options', options, kind);
}

/** Like `checkLast`, for options that are read later. Returns a copy of them. */
function takeLast<T>(given: number, most: number, options: T, kind: ArgumentCheck): T {
  checkLast(given, most, options, kind);
  return taken(options, 1);
}

/** Throws if an option of ordered namespaces is used in another kind of namespace. */
function checkOptions(store: Store, options: object): void {
  if (options === NONE || store.kind === 'ordered') return;
  const given: Partial<Record<(typeof ONLY_ORDERED)[number], unknown>> = options;
  for (const name of ONLY_ORDERED) if (given[name] !== undefined) ordered(store, `options.${name}`);
}

/** Returns the store if it is ordered, or throws. `what` names the method or option used. */
function ordered(store: Store, what: string): OrderedStore {
  if (store instanceof OrderedStore) return store;
  const why = `${what} needs an ordered namespace, but ${store.space.name} is ${store.kind}`;
  const hint = "create one with `admin.namespaces.create(name, { kind: 'ordered' })`";
  throw KvsError.ofCode(Code.Invalid, why, hint);
}

function writtenIn({ version }: Result): object {
  return { version };
}

function deletedIn({ found: deleted, version }: Result): object {
  return { deleted, version };
}

function infoOf({ lease: id, ttlMs, remainingMs = 0, keys = 0 }: LeaseStatus): LeaseInfo {
  return { id, ttlMs, remainingMs, keys };
}
