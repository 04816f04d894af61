import type { Key, Version } from '../../core/common/ids.js';
import type { Result } from '../../core/common/operation.js';
import type {
  KeyRange,
  KeyVersion,
  LeaseId,
  Lineage,
  Revision,
} from '../../core/common/ordered.js';
import type { Namespace } from '../../core/view/namespace.js';
import type { CallOptions, NamespaceKind } from '../api/calls.js';
import type { Origin, ScanOptions, WatchOptions } from '../api/entries.js';
import type { AddOptions, Expiry, GetOptions, Sum } from '../api/namespace.js';
import type { AfterRevision, AtRevision } from '../api/ordered.js';
import type { AllConditions } from './operation-factory.js';
import type { StoreConnection } from './store-connection.js';
import type { ScanPosition } from '../scan/position.js';
import type { Timed } from '../timeout.js';
import type { TokenScope } from '../token-scope.js';
import { OperationKind } from '../../core/common/operation-kinds.js';

export type AddConditions = Pick<AddOptions, 'ifNotNegative'>;

/**
 * The requests of one connection to one namespace. A handle checks the arguments, and converts keys
 * and values; a store knows the protocol of its kind. Keys are the user's part with the prefix of
 * the handle, one character per byte. Methods may throw instead of rejecting. Those with `read`
 * take a single promise, because a second one would cost a fifth of the whole call.
 */
export interface Store {
  readonly connection: StoreConnection;
  readonly space: Namespace;
  readonly kind: NamespaceKind;
  /** What locks, cursors and tokens of the namespace are bound to (I1). */
  readonly scope: TokenScope;
  /** Returns a store whose requests are exempt from the order of calls: see `alone`. */
  exempt(): Store;
  get<T>(key: Key, options: KeyReadOptions, read: (result: Result) => T): Promise<T>;
  /** Sets a key, or deletes it if `value` is null. */
  write<T>(
    key: Key,
    value: Uint8Array | null,
    options: KeyOptions,
    read: (result: Result) => T,
  ): Promise<T>;
  /** Returns the keys that exist. `keys`: at least one, all different. */
  getr(keys: readonly Key[], options: KeyReadOptions): Promise<FoundKey[]>;
  /** `writes`: at least one that is no check. */
  setr(writes: readonly KeyWrite[], options: Fenced): Promise<Committed>;
  /** `ttlMs`: that of a key that the call creates; 0: the default of the namespace. */
  add(key: Key, amount: number, ttlMs: number, options: Fenced & AddConditions): Promise<Sum>;
  /** `ttlMs`: 0 removes the time to live. */
  expire(key: Key, ttlMs: number, options: Fenced): Promise<boolean>;
  /** Calls `onDeleted` after each step with its number of keys. */
  clear(range: KeyRange, options: Fenced, onDeleted: (count: number) => void): Promise<void>;
  count(range: KeyRange, options: CallOptions & AtRevision): Promise<number>;
  /** `onLost`: see `HashedPages`. A page of an ordered namespace leaves out no key. */
  scan(range: KeyRange, options: ScanOptions & AtRevision, onLost?: (key: Key) => void): Pages;
  /**
   * The first element has no changes, and marks the beginning. Up to then a request that times out
   * fails the watch; later ones are repeated. Throws when the signal is aborted.
   */
  watch(range: KeyRange, options: FollowOptions): AsyncGenerator<ChangeBatch, void>;
}

/** A lock, as a write under it names it. */
export interface Fence {
  readonly scope: TokenScope;
  /** Its key in its ordered namespace. */
  readonly key: Key;
  /** The revision that created the key. */
  readonly token: Revision;
}

export interface Fenced extends Timed {
  readonly under?: Fence;
}

export interface KeyReadOptions extends GetOptions, AtRevision, Timed {
  /** The result has no value. */
  readonly keysOnly?: boolean;
  /** See `Operation.isQueued`. */
  readonly isQueued?: boolean;
  /** See `Operation.ticket`. */
  readonly ticket?: number;
}

/** Returns the kind of operation with which every store reads a key. */
export function kindOfRead({ confirm }: KeyReadOptions): OperationKind {
  return confirm === true ? OperationKind.ConfirmedGet : OperationKind.Get;
}

/** What a write may ask for beside its value. */
interface WriteFields extends AllConditions, Expiry {
  readonly lease?: LeaseId | { readonly id: LeaseId };
  readonly keepTtl?: boolean | undefined;
}

export interface KeyOptions extends Fenced, WriteFields {
  /** The key that the write replaces, whose time to live or lease stays. */
  readonly keeps?: Result;
}

export interface KeyWrite extends WriteFields {
  readonly key: Key;
  /** Null deletes the key, unless the step is an add or a check. */
  readonly value: Uint8Array | null;
  /** The number to add. `ttlMs` then applies to a key that it creates. */
  readonly add?: number | undefined;
  /** The key is not changed. */
  readonly check?: boolean | undefined;
}

export interface Committed extends Pick<Result, 'version' | 'participants' | 'epoch' | 'sums'> {
  readonly txid: string;
}

/** A key that exists. */
export interface FoundKey {
  readonly key: Key;
  readonly value: Uint8Array;
  readonly version: Version;
  readonly origin: Origin;
  /** Remaining time to live, ms; 0: unlimited, or not reported. */
  readonly ttlMs: number;
  /** Null unless the namespace is ordered. */
  readonly lineage: Lineage | null;
}

/** The pages of one scan. */
export interface Pages {
  readonly position: ScanPosition;
  /** Fetches the next page, which may be empty, and advances the position. */
  fetch(): Promise<readonly FoundKey[]>;
  /** Call at the end. Throws DAMAGED if the pages have left out lost keys, before `last`. */
  finish?(last?: Key): void;
}

export interface FollowOptions extends WatchOptions, AfterRevision {
  readonly signal: AbortSignal;
  /** A large delete comes in several batches, to bound the memory: see `ChangeBatch.hasMore`. */
  readonly inParts?: boolean;
}

/** An element of a watch. */
export interface ChangeBatch {
  readonly versions: readonly KeyVersion[];
  /** The versions that they replaced, if the watch asked for them. */
  readonly previous?: readonly KeyVersion[];
  /** '' until a snapshot is complete. */
  readonly token: string;
  /** In an ordered namespace: the revision of the token. */
  readonly revision?: Revision;
  /** True if the next batch has more changes of the same transaction. Then the token is ''. */
  readonly hasMore?: boolean;
}

/** Returns a key of a snapshot as a change. */
export function versionOf({ key, value, version: modified, lineage }: FoundKey): KeyVersion {
  const { created = 0, writes = 0, lease = 0 } = lineage ?? {};
  return { key, value, created, modified, writes, lease };
}
