import type { BucketId, Key, Version } from '../core/common/ids.js';

export interface ClientOptions {
  /**
   * `HOST[:PORT]` of the view leader, or several separated by commas. They may include servers,
   * with which a client can start while the view leader is down.
   */
  readonly leader?: string;
  /** `HOST:PORT` of a server that forwards all requests. Works without the view leader. */
  readonly server?: string;
  /**
   * Directory with `ca.crt` and, unless there is a token, `client.NAME.crt` and `client.NAME.key`.
   * Connections are then encrypted. Changed files are read again.
   */
  readonly certsDir?: string;
  /** NAME of the certificate. Default: the only one in `certsDir`. */
  readonly user?: string;
  /** Bearer token instead of a certificate. Needs `certsDir` for `ca.crt`. */
  readonly token?: string;
  /** Total time for an operation, in ms. Default 5000, at most 60 000. */
  readonly timeoutMs?: number;
}

/**
 * A string is encoded as UTF-8. A `Uint8Array` that is written as a value is not copied. Do not
 * change it before the promise settles, nor after an error whose outcome is `unknown`.
 */
export type Bytes = string | Uint8Array;

/** A value as read. */
export interface Value {
  readonly value: Buffer;
  /** Version of the value in commit order; usable as a condition. */
  readonly version: Version;
  /** Epoch of the view under which it was read. */
  readonly epoch: number;
  readonly bucket: BucketId;
  /** Address of the server that holds the key. */
  readonly server: string;
}

/** One of several values read together. */
export type RecordRead = Pick<Value, 'value' | 'version'>;

/** The result of a write. */
export interface Written {
  readonly version: Version;
  /**
   * Version that was replaced; 0 if there was none, if a retry was recognised, or if a `set` under
   * a lock had a hashed key and no condition. In a causal namespace: the version on the replica
   * that answered.
   */
  readonly previous: Version;
  readonly epoch: number;
  readonly bucket: BucketId;
  readonly server: string;
}

export interface Deleted extends Written {
  /** True if the key existed. */
  readonly deleted: boolean;
}

export interface WriteOptions {
  /** Write only if the key does not exist. */
  readonly ifAbsent?: boolean;
  /**
   * Write only if the key has this version; 0 means absent. An explicit `undefined` is refused,
   * because the write would have no condition.
   */
  readonly ifVersion?: Version;
}

export interface ValueOptions extends WriteOptions {
  /** In a namespace: time to live of the value in ms; the namespace's default if absent. */
  readonly ttlMs?: number;
}

/** The result of an add. */
export interface Sum {
  readonly value: number;
  /** Remaining time to live in ms; 0: unlimited. */
  readonly ttlMs: number;
  readonly version: Version;
  readonly epoch: number;
  readonly bucket: BucketId;
  readonly server: string;
}

/** One key of a `setr`: a value to write, or `delete`. */
export interface SetrWrite extends ValueOptions {
  readonly key: Bytes;
  readonly value?: Bytes;
  readonly delete?: boolean;
}

export interface Committed {
  readonly txid: string;
  /** Version of every written key; 0 in an ordered namespace. */
  readonly version: Version;
  /** Number of replicated logs that took part. */
  readonly participants: number;
  readonly epoch: number;
}

/** The records of a scan. */
export interface Scan<T> extends AsyncGenerator<T, undefined> {
  /**
   * As the option `cursor`, continues after the last record that was yielded, also in another
   * process. Null when the scan has found the end of its range. It is computed from the `key` of
   * that record, so read it before you change those bytes.
   */
  readonly cursor: string | null;
  /** Revision that the scan reads, once `next` has resolved; 0 unless the namespace is ordered. */
  readonly revision: number;
  /** Returns all elements that are left. Faster than `for await`, which awaits each of them. */
  toArray(): Promise<T[]>;
}

export interface ScanOptions {
  /** Only keys after this one; with `reverse` only keys before it. */
  readonly after?: Bytes;
  readonly limit?: number;
  /** From the last key to the first one. */
  readonly reverse?: boolean;
}

/** A change of a key. In an ordered namespace, versions are revisions. */
export type KeyChange = (
  | { readonly key: Buffer; readonly value: Buffer; readonly version: Version }
  | { readonly key: Buffer; readonly deleted: true; readonly version: Version }
) & {
  /** What the change replaced, if the watch has the option `previous` and the key existed. */
  readonly previous?: RecordRead;
};

/**
 * Changes that were committed together in one log. The first element with a token has no changes:
 * the watch has begun.
 */
export interface KeysChanged {
  readonly changes: readonly KeyChange[];
  /** A watch that continues `from` here misses nothing. '' until a snapshot is complete. */
  readonly token: string;
}

export interface KeyWatchOptions {
  /** Continues after the element with this token; default: now. */
  readonly from?: string;
  /** Continues after this revision of an ordered namespace. */
  readonly after?: number;
  /** Each change also has the value that it replaced. A hashed namespace must log these. */
  readonly previous?: boolean;
  /** Yields the present keys first. */
  readonly snapshot?: boolean;
  /** Ends the watch. */
  readonly signal?: AbortSignal;
  /** Also yields progress without changes, at least this often, ms. */
  readonly progressMs?: number;
}

/** Bucket and servers of a key. */
export interface Location {
  readonly key: Uint8Array;
  /** The hashed text, one character per byte: the namespace, and the key unless it is ordered. */
  readonly hashed: Key;
  readonly bucket: BucketId;
  /** Bucket epoch. */
  readonly epoch: number;
  readonly primary: string;
  readonly replicas: readonly string[];
}

/** What a client may do: read or write the keys of a namespace, or everything. */
export interface Permission {
  /** Name of the namespace; if absent, keys without one. */
  readonly namespace?: string;
  /** Beginning of the keys, at most 256 bytes; if absent, all keys of the namespace. */
  readonly prefix?: Bytes;
  readonly read?: boolean;
  /** Does not include `read`. */
  readonly write?: boolean;
  /** Do everything. The other fields are not used then. */
  readonly admin?: boolean;
}

export interface RevokedPermission extends Permission {
  /** Remove the user with all permissions and its token. The other fields are not used then. */
  readonly all?: boolean;
}

/** Changes to a running rebalance. Absent fields stay as they are. */
export interface RebalanceSteering {
  readonly paused?: boolean;
  /** Bytes per second that one server may send to others; 0 is unlimited. */
  readonly rateBytes?: number;
  /** Return to the table before the running view change. Moved data moves back. */
  readonly cancel?: boolean;
}
