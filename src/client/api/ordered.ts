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
import type {
  GetOptions,
  Namespace,
  SetOptions,
  SetrStep,
  Committed,
  WriteOptions,
  Written,
} from './namespace.js';

/** An option of reads in an ordered namespace. */
export interface AtRevision {
  /**
   * Reads the keys as they were at this revision. Fails with `COMPACTED` if the history does not go
   * back that far, and with `FUTURE_REVISION` if it does not exist yet. Default: the newest one.
   */
  readonly at?: number | undefined;
}

/** An option of watches in an ordered namespace. */
export interface AfterRevision {
  /**
   * Begins after this revision, which may be in the future. Unlike a token, it cannot detect a
   * replaced namespace.
   */
  readonly after?: number | undefined;
}

/**
 * Names a lease within its namespace: any signed integer of 64 bits but 0. Results have a number if
 * it is a safe integer, as all ids that the library chooses are, and a bigint otherwise.
 */
export type LeaseId = number | bigint;

/** Options of `OrderedNamespace.lease`. */
export interface LeaseOptions extends CallOptions {
  /** The id of the lease. Fails with `LEASE_EXISTS` if it is in use. Default: a random one. */
  readonly id?: LeaseId | undefined;
}

/** Options of `OrderedNamespace.inspectLease`. */
export interface InspectLeaseOptions extends CallOptions {
  /** Also lists the keys of the lease. Needs the permission to read all of them. */
  readonly withKeys?: boolean | undefined;
}

/** An option of writes in an ordered namespace. */
export interface WithLease {
  /**
   * Deletes the key when this lease expires or is revoked: a `Lease` or its `id`; 0: none. Fails
   * with `LEASE_ENDED` if it no longer exists. It cannot be combined with `ttlMs`. An explicit
   * `undefined` is refused.
   */
  readonly lease?: Lease | LeaseId;
}

/** A time to live for keys, which is renewed in the background while the client is open. */
export interface Lease extends AsyncDisposable {
  /** Names the lease within its namespace, also for other processes. */
  readonly id: LeaseId;
  /** Time in ms from the last renewal until the lease expires. */
  readonly ttlMs: number;
  /** False when revoked, abandoned or possibly expired, also if the event loop was blocked. */
  readonly held: boolean;
  /** Aborted when the lease may have expired, and when it is revoked or abandoned. */
  readonly signal: AbortSignal;
  /** Revokes the lease, and resolves when its keys are deleted. `await using` ignores an outage. */
  revoke(options?: CallOptions): Promise<void>;
  /** Stops the renewals. The lease expires after `ttlMs`, unless a process resumes it. */
  abandon(): void;
}

/** A lease as its server sees it. */
export interface LeaseInfo {
  /** Names the lease within its namespace. */
  readonly id: LeaseId;
  /** Time in ms from the last renewal until the lease expires. */
  readonly ttlMs: number;
  /** Time in ms after which the lease expires if it is not renewed. */
  readonly remainingMs: number;
  /** Number of keys that the lease holds. */
  readonly keys: number;
  /** With the option `withKeys`: these keys in order, with the prefix of the handle. */
  readonly held?: readonly Buffer[];
}

/** What a field must be greater than, less than, or different from. All given ones must hold. */
export interface Bounds<T> {
  /** The field is greater than this. */
  readonly greater?: T;
  /** The field is less than this. */
  readonly less?: T;
  /** The field differs from this. */
  readonly not?: T;
}

/**
 * A condition on every key of a range. An absent key and an empty range have the numbers 0, and no
 * comparison of their value holds. A field that is `undefined` is refused.
 */
export interface Condition<V = Buffer> extends Range {
  /** Whether the range has any key. */
  readonly exists?: boolean;
  /** The value is compared byte by byte. A `json` handle only compares for equality. */
  readonly value?: Input<V> | ([V] extends [Buffer | string] ? Bounds<Input<V>> : never);
  /** The revision that last wrote the key. */
  readonly version?: number | Bounds<number>;
  /** The revision that created the key. */
  readonly created?: number | Bounds<number>;
  /** The number of writes since the key was created. */
  readonly writes?: number | Bounds<number>;
  /** The id of the key's lease; 0: none. */
  readonly lease?: LeaseId | Bounds<LeaseId>;
}

/** Selects the first entries of a range in an order. */
export interface Selection {
  /** Maximum number of entries: 1 to 10,000. Default: all. */
  readonly limit?: number | undefined;
  /**
   * What the entries are sorted by. Equal ones are in key order. Default: `key`. Any other order
   * reads the whole range, also with a `limit`.
   */
  readonly sortBy?: 'key' | 'value' | 'version' | 'created' | 'writes' | undefined;
  /** Sorts in descending order. */
  readonly reverse?: boolean | undefined;
}

/**
 * One step of a transaction. `set` takes a `lease` or a `ttlMs`, as the method does. A write
 * returns the entries that it replaces. With `previous: false` its result is empty, so their size
 * does not matter, and the range of `deleteAll` may have any size. `add` adds `amount`, by
 * default 1, to a counter. If that is impossible, the whole transaction fails with `CANNOT_ADD`.
 * `deleteAll` refuses an empty prefix, as `clear` does.
 */
export type Action<V = Buffer> =
  | { readonly get: Bytes }
  | (Selection & { readonly read: Range })
  | (WithLease & {
      readonly set: Bytes;
      readonly value: Input<V>;
      readonly ttlMs?: number | undefined;
      readonly previous?: boolean | undefined;
    })
  | { readonly add: Bytes; readonly amount?: number | undefined }
  | { readonly delete: Bytes; readonly previous?: boolean | undefined }
  | {
      readonly deleteAll: Range | { readonly all: true };
      readonly previous?: boolean | undefined;
    };

/**
 * At most 256 conditions, and 256 steps in each branch. The steps read and write at most 3 MiB. A
 * `deleteAll` returns at most 10,000 entries.
 */
export interface Transaction<V = Buffer> {
  /** The conditions. Default: none. */
  readonly if?: readonly Condition<V>[];
  /** The steps that run if all conditions hold. Each sees the changes of earlier ones. */
  readonly do: readonly Action<V>[];
  /** The steps that run otherwise. */
  readonly else?: readonly Action<V>[] | undefined;
  /**
   * For a transaction that works data off, but has to write for that. At a quota or on a full disk,
   * it is accepted until this percentage of a reserve is in use. From 0, the default, to 100. While
   * space is short, such transactions also shorten the namespace's history to 5 s.
   */
  readonly reservePercent?: number | undefined;
}

/** An entry with the other fields that conditions compare. */
export interface TransactionEntry<V = Buffer> extends Entry<V> {
  /** The revision that created the key. */
  readonly created: number;
  /** The number of writes since the key was created. */
  readonly writes: number;
  /** The id of the key's lease; 0: none. */
  readonly lease: LeaseId;
}

/** The result of `OrderedNamespace.transact`. */
export interface TransactionResult<V = Buffer> {
  /** True if all conditions held, so `do` ran. */
  readonly succeeded: boolean;
  /** The version of the written keys, or the newest revision if nothing changed. */
  readonly version: number;
  /**
   * For each step that ran, the entries that it read, replaced or deleted. A `value` that the
   * handle cannot decode throws `UNDECODABLE` when it is used.
   */
  readonly results: readonly (readonly TransactionEntry<V>[])[];
}

/**
 * A namespace whose writes are numbered 2, 3, 4, …: its revisions. It keeps a history, and has
 * transactions with conditions, and leases. A time to live is a lease that is not renewed. In other
 * kinds of namespace, the additional methods and options fail with `INVALID`.
 */
export interface OrderedNamespace<V = Buffer> extends Namespace<V> {
  /** As in `Namespace`, with the option `at`. */
  get(key: Bytes, options?: GetOptions & AtRevision): Promise<Entry<V> | null>;
  /** As in `Namespace`, with the option `at`. */
  getr(keys: readonly Bytes[], options?: CallOptions & AtRevision): Promise<(Entry<V> | null)[]>;
  /** As in `Namespace`, with the option `lease`. */
  set(key: Bytes, value: Input<V>, options?: SetOptions & WithLease): Promise<Written>;
  /** As in `Namespace`; each write may have a `lease`. */
  setr(writes: readonly SetrStep<V, WithLease>[], options?: WriteOptions): Promise<Committed>;
  /** As in `Namespace`, with the option `at`. */
  scan(
    range?: Range,
    options?: ScanOptions & AtRevision & { readonly keysOnly?: false | undefined },
  ): Scan<Entry<V>>;
  /** With `keysOnly`, the entries have no values. */
  scan(range: Range | undefined, options: ScanOptions & AtRevision): Scan<KeyEntry<V>>;
  /** As in `Namespace`, with the option `at`. */
  count(range?: Range, options?: CallOptions & AtRevision): Promise<number>;
  /** As in `Namespace`, with the option `after`. Each element is one whole transaction. */
  watch(range?: Range, options?: WatchOptions & AfterRevision): Promise<Watch<V>>;
  /** See `Namespace.json`. */
  json<T = unknown>(prefix?: Bytes): OrderedNamespace<T>;
  /** See `Namespace.text`. */
  text(prefix?: Bytes): OrderedNamespace<string>;
  /** See `Namespace.bytes`. */
  bytes(prefix?: Bytes): OrderedNamespace;

  /**
   * Runs `do` if all conditions hold, and otherwise `else`, atomically. If the lock in `under` is
   * lost, neither branch runs.
   */
  transact(transaction: Transaction<V>, options?: WriteOptions): Promise<TransactionResult<V>>;

  /** Returns the newest revision: the version of the last write; 1 in a new namespace. */
  revision(options?: CallOptions): Promise<number>;

  /**
   * Compacts the history before a revision, unless it is compacted already. Needs the permission to
   * write every key. Fails with `FUTURE_REVISION` if the revision does not exist yet.
   */
  compact(revision: number, options?: CallOptions): Promise<void>;

  /** Grants a lease with a time to live in ms, and renews it in the background. */
  lease(ttlMs: number, options?: LeaseOptions): Promise<Lease>;

  /** Renews a lease of any process from now on. Fails with `LEASE_ENDED` if it no longer exists. */
  resumeLease(id: LeaseId, options?: CallOptions): Promise<Lease>;

  /** Returns the state of a lease without renewing it; null if it has expired or was revoked. */
  inspectLease(id: LeaseId, options?: InspectLeaseOptions): Promise<LeaseInfo | null>;

  /** Yields all leases of the namespace. Needs the permission to write every key. */
  leases(options?: CallOptions): AsyncGenerator<LeaseInfo, void>;
}
