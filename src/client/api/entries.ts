import type { Bytes, CallOptions } from './calls.js';

/** `T` in a handle whose values are bytes, and `never` in one of `text` or `json`. */
export type IfBytes<V, T> = [V] extends [Buffer] ? T : never;

/** A value to write. A handle of bytes also takes text. */
export type Input<V> = V | IfBytes<V, Bytes>;

/**
 * A key as it is returned, without the prefix of the handle: a string if its bytes are UTF-8, and
 * otherwise a Buffer. So it can always be passed back, and `Buffer.from(key)` has its exact bytes.
 * The types of `text` and `json` handles assume that the keys under their prefix are text.
 */
export type Key<V = Buffer> = string | IfBytes<V, Buffer>;

/** Where a key was read. For diagnosis only. */
export interface Origin {
  /** Number of the configuration of the cluster. */
  readonly epoch: number;
  /** The share of the key space that has the key. */
  readonly bucket: number;
  /** `HOST:PORT` of the server. */
  readonly server: string;
}

/** A key with its value. */
export interface Entry<V = Buffer> {
  /** The key, without the prefix of the handle. */
  readonly key: Key<V>;
  /** A Buffer, or the decoded value in a `text` or `json` handle. */
  readonly value: V;
  /**
   * Grows with each write of the key, and is never 0. Pass it as `ifVersion`. In an ordered
   * namespace it is the revision that wrote the value.
   */
  readonly version: number;
  /** Where the key was read. */
  readonly origin: Origin;
}

/** An element of a scan with `keysOnly`. */
export type KeyEntry<V = Buffer> = Omit<Entry<V>, 'value'>;

/**
 * The keys that begin with `prefix`, those from `start` on and before `end`, or one `key`. Keys are
 * compared as bytes. Default: all keys of the handle.
 */
export interface Range {
  /** The beginning of the keys. It cannot be combined with the other fields. */
  readonly prefix?: Bytes | undefined;
  /** Default: from the first key on. */
  readonly start?: Bytes | undefined;
  /** Default, or if empty: up to the last key. A deletion refuses an empty bound. */
  readonly end?: Bytes | undefined;
  /** Exactly this key. It cannot be combined with the other fields. */
  readonly key?: Bytes;
}

/** The options of `Namespace.scan`. */
export interface ScanOptions extends CallOptions {
  /** Maximum number of entries. Default: unlimited. */
  readonly limit?: number | undefined;
  /** From the last key to the first one. */
  readonly reverse?: boolean | undefined;
  /** The servers send no values, and the entries have none. */
  readonly keysOnly?: boolean | undefined;
  /** The `cursor` of a scan with the same range and direction; '' or null: from the beginning. */
  readonly cursor?: string | null | undefined;
}

/** The entries of a range, fetched page by page as they are needed. It needs no closing. */
export interface Scan<T> extends AsyncIterableIterator<T> {
  /**
   * As the option `cursor`, continues after the last entry that was yielded, also in another
   * process or after an error. Null when the scan has found the end of its range.
   */
  readonly cursor: string | null;
  /** The revision that the scan reads, once it has begun; 0 unless the namespace is ordered. */
  readonly revision: number;
  /** Returns all entries that are left, faster than `for await`. An error keeps the `cursor`. */
  toArray(): Promise<T[]>;
}

/** The options of `Namespace.watch`. */
export interface WatchOptions extends CallOptions {
  /** Continues after the element with this `token`. Default: begins now. */
  readonly from?: string | undefined;
  /** Yields the present keys first, and then an element with the first token and no changes. */
  readonly snapshot?: boolean | undefined;
  /** Adds `previous` to changes. A hashed namespace must have been created with `previous`. */
  readonly previous?: boolean | undefined;
  /** Also yields tokens while nothing changes, at least at this interval in ms. */
  readonly progressMs?: number | undefined;
}

/** A key that was written, or one that was deleted or has expired. */
export type Change<V = Buffer> = {
  readonly key: Key<V>;
  readonly version: number;
  /** What the change replaced, if the watch has the option `previous` and the key existed. */
  readonly previous?: { readonly value: V; readonly version: number };
} & (
  | { readonly value: V; readonly deleted?: never }
  | { readonly deleted: true; readonly value?: never }
);

/** Changes that were committed together on one group of servers. */
export interface WatchEvent<V = Buffer> {
  /** Empty if the element only reports progress, or the end of a snapshot. */
  readonly changes: readonly Change<V>[];
  /** A watch that continues `from` here misses nothing. '' until a snapshot is complete. */
  readonly token: string;
}

/**
 * Yields every committed change, in order for each key, also across failures of servers. Changes
 * wait on the servers until they are read. It fails with `COMPACTED` if they are gone by then:
 * begin again with a `snapshot`. Leaving a `for await` loop closes it, and so does an error.
 */
export interface Watch<V = Buffer> extends AsyncIterableIterator<WatchEvent<V>>, AsyncDisposable {
  /** The token of the last element, or that of the beginning. */
  readonly token: string;
  /** Closes the watch. A loop that waits for a change finishes without an error. */
  close(): Promise<void>;
}
