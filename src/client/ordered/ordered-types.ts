import type { LeaseId, Revision } from '../../core/common/ordered.js';
import type { Bytes, KeyWatchOptions } from '../types.js';

/** A key of an ordered namespace as a transaction left it. */
export interface OrderedValue {
  readonly key: Buffer;
  readonly value: Buffer;
  /** The transaction that created the key, and the one that wrote this value. */
  readonly created: Revision;
  readonly modified: Revision;
  /** Number of writes since the key was created. */
  readonly writes: number;
  /** 0: none. */
  readonly lease: LeaseId;
}

/** Keys that begin with `prefix`, or from `start` on and before `end`. Default: all keys. */
export interface Selection {
  readonly prefix?: Bytes;
  readonly start?: Bytes;
  readonly end?: Bytes;
}

/** The keys of a watch: a `Selection`, or one `key`. */
export interface WatchSelection extends Selection {
  readonly key?: Bytes;
}

export interface ReadRangeOptions extends Selection {
  readonly reverse?: boolean;
  readonly limit?: number;
  /** The servers send no values: each `value` is empty. */
  readonly keysOnly?: boolean;
  /** In an ordered namespace: as this transaction left the keys; default: the newest one. */
  readonly at?: Revision;
  /** The `cursor` of a scan with the same selection and direction; '': from the beginning. */
  readonly cursor?: string;
}

/** A lease as its primary sees it. */
export interface ListedLease {
  readonly id: LeaseId;
  readonly ttlMs: number;
  /** Time after which the lease ends if it is not renewed. */
  readonly remainingMs: number;
  /** Number of keys that the lease holds. */
  readonly keys: number;
}

export interface WaitOptions {
  /** Time after which the lock of a process that vanished ends, ms. Default 10 000. */
  readonly ttlMs?: number;
  /** Longest wait, ms; 0: take it only if it is free. Default: unlimited. */
  readonly waitMs?: number;
  /** Ends the wait. */
  readonly signal?: AbortSignal;
}

export interface LockOptions extends WaitOptions {
  /** Number of processes that may have the lock at once; the same for all. Default 1. */
  readonly holders?: number;
}

/** What a field must be greater than, less than, or different from. All given ones must hold. */
export interface Bounds<T> {
  readonly greater?: T;
  readonly less?: T;
  readonly not?: T;
}

/**
 * A condition on a `key`, or on every key of a selection. An absent key and an empty selection have
 * the numbers 0, and no comparison of their value holds.
 */
export interface Condition extends Selection {
  readonly key?: Bytes;
  /** For a selection: whether it has any key. */
  readonly exists?: boolean;
  /** Compared byte by byte. */
  readonly value?: Bytes | Bounds<Bytes>;
  readonly created?: Revision | Bounds<Revision>;
  readonly modified?: Revision | Bounds<Revision>;
  readonly writes?: number | Bounds<number>;
  readonly lease?: LeaseId | Bounds<LeaseId>;
}

/** One step of a transaction. */
export type Action =
  | { readonly get: Bytes }
  | { readonly read: Selection }
  | { readonly set: Bytes; readonly value: Bytes; readonly lease?: LeaseId }
  | { readonly delete: Bytes }
  | { readonly deleteAll: Selection };

export interface Transaction {
  readonly if?: readonly Condition[];
  readonly do: readonly Action[];
  readonly else?: readonly Action[];
}

export interface Outcome {
  /** True if all conditions held, so `do` was carried out. */
  readonly succeeded: boolean;
  readonly revision: Revision;
  /** What each action read or replaced. */
  readonly results: readonly (readonly OrderedValue[])[];
}

/** The result of a write of one key. */
export interface WrittenKey {
  readonly revision: Revision;
  /** The transaction that wrote the replaced value; 0 if the key did not exist. */
  readonly previous: Revision;
}

/** The result of an `add`. */
export interface OrderedSum extends WrittenKey {
  readonly value: number;
  /** Remaining time to live in ms; 0: unlimited. */
  readonly ttlMs: number;
}

/**
 * Changes of one transaction, or progress: no watched key changed up to the revision. A watch that
 * continues after the revision misses nothing. It is 0 until a snapshot is complete.
 */
export interface WatchedChange {
  readonly revision: Revision;
  readonly changes: readonly ChangedValue[];
}

/** An element of a watch. */
export interface ResumableChange extends WatchedChange {
  /** The revision with its cluster and namespace, for `from`. '' until a snapshot is complete. */
  readonly token: string;
}

/** A key that was written or deleted. */
export type ChangedValue = (OrderedValue | { readonly key: Buffer; readonly deleted: true }) & {
  /** What the change replaced, if the watch has the option `previous` and the key existed. */
  readonly previous?: OrderedValue;
};

export type WatchOptions = KeyWatchOptions;
