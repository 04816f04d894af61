import type { Bytes, CallOptions } from './calls.js';
import type {
  Entry,
  Input,
  KeyEntry,
  Range,
  Scan,
  ScanOptions,
  Watch,
  WatchOptions,
} from './entries.js';
import type { Holder, Lock, LockOptions } from './locks.js';

/** Return this from the function of an `update` to delete the key. */
export const DELETE = Symbol.for('kvs.delete') as symbol & { readonly description: 'kvs.delete' };

/** The options of `Namespace.get`. */
export interface GetOptions extends CallOptions {
  /** Every replica confirms the primary first, so no clock is trusted. Costs a round trip. */
  readonly confirm?: boolean | undefined;
}

/** The options of every write. */
export interface WriteOptions extends CallOptions {
  /**
   * Writes only while this lock is held, and fails with `LOCK_LOST` otherwise. Hashed keys take any
   * lock. An ordered namespace takes only its own, and refuses others with `WRONG_NAMESPACE`. An
   * explicit `undefined` is refused, because the write would not be fenced.
   */
  readonly under?: Lock;
}

/** A write whose condition does not hold fails with `CONDITION_NOT_MET`. */
export interface Conditions {
  /** Writes only if the key does not exist. */
  readonly ifAbsent?: boolean | undefined;
  /**
   * Writes only if the key has this version; 0: if it does not exist. An explicit `undefined` is
   * refused, because the write would have no condition.
   */
  readonly ifVersion?: number;
}

/** The time to live of a value that is written. */
export interface Expiry {
  /** Time in whole ms after which the key is deleted. Default: that of the namespace, or never. */
  readonly ttlMs?: number | undefined;
}

/** Instead of a time to live. */
export interface KeptExpiry {
  /** An existing key keeps its expiry time, or its lease. A new key gets the default. */
  readonly keepTtl?: boolean | undefined;
}

/** The options of `Namespace.set`. */
export interface SetOptions extends WriteOptions, Conditions, Expiry, KeptExpiry {}

/** The options of `Namespace.delete`. */
export interface DeleteOptions extends WriteOptions, Conditions {}

/** The options of `Namespace.update`. */
export interface UpdateOptions extends WriteOptions {
  /** A new time to live in ms. Default: an existing key keeps its expiry time, or its lease. */
  readonly ttlMs?: number | undefined;
}

/** The options of `Namespace.add`. */
export interface AddOptions extends WriteOptions {
  /** Time to live in ms if the call creates the key. An existing key keeps its expiry time. */
  readonly ttlIfNewMs?: number | undefined;
  /** Fails with `CONDITION_NOT_MET`, and changes nothing, if the sum would be below 0. */
  readonly ifNotNegative?: boolean | undefined;
}

/** One key of a `setr`: a value to write, or `delete`. `More`: further fields beside a value. */
export type Write<V = Buffer, More = unknown> = Conditions & { readonly key: Bytes } & (
    | (Expiry &
        KeptExpiry &
        More & { readonly value: Input<V>; readonly delete?: false | undefined })
    | { readonly delete: true; readonly value?: undefined }
  );

/** A step of a `setr` that adds to a counter, as `Namespace.add` does. */
export interface AddStep extends Pick<AddOptions, 'ttlIfNewMs' | 'ifNotNegative'> {
  /** The counter. If it does not exist, it counts as 0. */
  readonly key: Bytes;
  /** The whole number to add. */
  readonly add: number;
}

/** A step of a `setr` that only has a condition. It needs the permission to read its key. */
export interface CheckStep extends Conditions {
  /** The key, which is not changed. */
  readonly key: Bytes;
  /** Must be true. It tells the step from a write whose value is missing. */
  readonly check: boolean;
}

/** One key of a `setr`: a write, an add or a check. */
export type SetrStep<V = Buffer, More = unknown> =
  | (Write<V, More> & Partial<Readonly<Record<'add' | 'check', never>>>)
  | (AddStep & Partial<Readonly<Record<'value' | 'delete' | 'check' | keyof Conditions, never>>>)
  | (CheckStep & Partial<Readonly<Record<'value' | 'delete' | 'add', never>>>);

/** The result of `Namespace.set`. */
export interface Written {
  /** The version that the written keys have now. */
  readonly version: number;
}

/** The result of `Namespace.setr`. */
export interface Committed extends Written {
  /** The sum of each add, in the order of the steps. */
  readonly sums: readonly number[];
}

/** The result of `Namespace.delete`. */
export interface Deleted {
  /** True if the key existed. */
  readonly deleted: boolean;
  /** The position of the delete among the writes of the key. */
  readonly version: number;
}

/** The result of `Namespace.clear`. */
export interface Cleared {
  /** Number of keys that were deleted. */
  readonly deleted: number;
}

/** The result of `Namespace.add`. */
export interface Sum {
  /** The value after the addition. */
  readonly value: number;
  /** The version that the key has now. */
  readonly version: number;
  /** Time in ms until the key expires; 0: never. */
  readonly ttlMs: number;
}

/**
 * The keys of a namespace, with values of type `V`. Reads and writes are linearizable. A key has 1
 * byte to 4 KiB, and a value at most 1.5 MiB (`TOO_LARGE`).
 *
 * A handle costs nothing and needs no closing. It is bound to the namespace that has its name at
 * its first call. Once that one is deleted, calls fail with `WRONG_NAMESPACE`. Every call rejects
 * with a `KvsError`, whose code is `INVALID` for a wrong argument or an unknown option.
 */
export interface Namespace<V = Buffer> {
  /** Returns the entry of a key, or null if it does not exist. */
  get(key: Bytes, options?: GetOptions): Promise<Entry<V> | null>;

  /**
   * Reads up to 256 different keys and 3 MiB at one instant. Returns an entry or null for each
   * element of `keys`. The list may be empty, and may repeat keys.
   */
  getr(keys: readonly Bytes[], options?: CallOptions): Promise<(Entry<V> | null)[]>;

  /** Writes a value, and resolves when it is durable. Replaces the time to live by default. */
  set(key: Bytes, value: Input<V>, options?: SetOptions): Promise<Written>;

  /**
   * Writes, deletes, adds to or checks up to 256 different keys and 3 MiB: all or none. If a step
   * cannot be done, the `key` of the error names it. A list without a change is `INVALID`. It waits
   * in a queue while other transactions hold one of the keys, so concurrent adds do not conflict.
   *
   * @example
   * const { sums } = await shop.setr([
   *   { key: 'stock', add: -1, ifNotNegative: true },
   *   { key: 'price', check: true, ifVersion: price.version },
   *   { key: 'order/7', value: order, ifAbsent: true },
   * ]);
   */
  setr(writes: readonly SetrStep<V>[], options?: WriteOptions): Promise<Committed>;

  /**
   * Reads a value, and writes what `change` returns unless another write intervened. In that case
   * it retries, so `change` may run several times, and must not have side effects. `change` gets
   * `undefined` if the key does not exist. Returns the new entry. Fails with the error of `change`,
   * or with `CONFLICT` if other writes interfere until the timeout. Later calls of this client on
   * the key wait for the update, unless a promise of `change` takes more than 250 ms.
   *
   * @example
   * await visits.update('home', (count = 0) => count + 1);
   */
  update(
    key: Bytes,
    change: (value: V | undefined) => Input<V> | PromiseLike<Input<V>>,
    options?: UpdateOptions,
  ): Promise<Entry<V>>;
  /**
   * `change` may also return `DELETE` to delete the key, or `undefined` to write nothing. The
   * result is the entry that the key has afterwards, or null.
   */
  update(
    key: Bytes,
    change: (value: V | undefined) => Update<V> | PromiseLike<Update<V>>,
    options?: UpdateOptions,
  ): Promise<Entry<V> | null>;
  /**
   * Reads 1 to 256 different keys at one instant, and writes what `change` returns unless one of
   * them has changed, even one that is absent or only read. `change` returns an array with an
   * `Update` for each key, or `undefined` to write nothing. The result has the entry that each key
   * has afterwards, or null. `T`: the types of the values, if they differ.
   *
   * @example
   * await balances.update(['ann', 'bob'], ([ann = 0, bob = 0]) => [ann - 10, bob + 10]);
   */
  update<T extends readonly V[] = V[]>(
    keys: readonly Bytes[],
    change: (values: Values<NoInfer<T>>) => Updates<NoInfer<T>> | PromiseLike<Updates<NoInfer<T>>>,
    options?: UpdateOptions,
  ): Promise<{ -readonly [I in keyof T]: Entry<T[I]> | null }>;

  /** Deletes a key. A key that does not exist is not an error. */
  delete(key: Bytes, options?: DeleteOptions): Promise<Deleted>;

  /**
   * Deletes the keys of a range on the servers, however many they are. It is not atomic: after an
   * error whose outcome is `unknown`, call it again. To delete all keys of the handle, pass
   * `{ all: true }`; a range without bounds is refused.
   */
  clear(range: Range | { readonly all: true }, options?: WriteOptions): Promise<Cleared>;

  /**
   * Adds a whole number, by default 1, to a value that is decimal text, and returns the sum. A key
   * that does not exist counts as 0. Fails with `CANNOT_ADD` if the value is not a whole number.
   */
  add(key: Bytes, amount?: number, options?: AddOptions): Promise<Sum>;

  /**
   * Lets a key expire `ttlMs` from now, or never with null, without sending its value again. The
   * key gets a new version. Returns false, and creates nothing, if the key does not exist.
   */
  expire(key: Bytes, ttlMs: number | null, options?: WriteOptions): Promise<boolean>;

  /** Returns the time in ms until a key expires; 0: never; null: the key does not exist. */
  ttl(key: Bytes, options?: CallOptions): Promise<number | null>;

  /**
   * Yields the entries of a range in key order. An ordered namespace is read at one revision. In
   * others each entry is current when its page is read, so together they are not a snapshot.
   */
  scan(
    range?: Range,
    options?: ScanOptions & { readonly keysOnly?: false | undefined },
  ): Scan<Entry<V>>;
  /** With `keysOnly`, the entries have no values. */
  scan(range: Range | undefined, options: ScanOptions): Scan<KeyEntry<V>>;

  /** Counts the keys of a range on the servers. */
  count(range?: Range, options?: CallOptions): Promise<number>;

  /**
   * Watches a range. Resolves when the watch has begun, so it yields every later write.
   *
   * @example
   * for await (const { changes } of await kvs.watch({ prefix: 'flags/' })) …
   */
  watch(range?: Range, options?: WatchOptions): Promise<Watch<V>>;

  /**
   * Waits for a lock, in the order of arrival. Fails with `LOCK_TIMEOUT` after `waitMs`. An ordered
   * namespace has its own locks, as keys below `lock/`: a scan, count, watch or clear of all its
   * keys includes them. Hashed namespaces share theirs: those are in the namespace `locks`, which
   * the first lock creates if its user is an administrator.
   *
   * @example
   * await using lock = await kvs.lock('reports/daily', { waitMs: 30_000 });
   */
  lock(name: Bytes, options?: LockOptions<Input<V>>): Promise<Lock>;

  /** Runs `work` with a lock, releases the lock, and returns or throws what `work` did. */
  withLock<T>(
    name: Bytes,
    work: (lock: Lock) => T | PromiseLike<T>,
    options?: LockOptions<Input<V>>,
  ): Promise<T>;

  /**
   * Yields the holder of a lock, and then each later one; null while the lock is free. Finishes
   * without an error when the `signal` is aborted or the client is closed.
   */
  observe(name: Bytes, options?: CallOptions): AsyncGenerator<Holder<V> | null, void>;

  /**
   * Returns a handle whose values are JSON. `prefix` is appended to that of this handle. It is put
   * before keys, ranges and names of locks, and removed from returned keys. Reading a value that is
   * not JSON fails with `UNDECODABLE`. The type `T` is not checked.
   */
  json<T = unknown>(prefix?: Bytes): Namespace<T>;

  /** Like `json`, for values that are UTF-8 text. */
  text(prefix?: Bytes): Namespace<string>;

  /** Like `json`, for values that are bytes. */
  bytes(prefix?: Bytes): Namespace;
}

/** What the function of an `update` returns: a value, `DELETE`, or `undefined` for no change. */
export type Update<V> = Input<V> | typeof DELETE | undefined;

/** What the function of an `update` of several keys gets: `undefined` for an absent key. */
export type Values<T extends readonly unknown[]> = { -readonly [I in keyof T]: T[I] | undefined };

/** What the function of an `update` of several keys returns. */
export type Updates<T extends readonly unknown[]> =
  { readonly [I in keyof T]: Update<T[I]> } | undefined;
