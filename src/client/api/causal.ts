import type { Bytes, CallOptions } from './calls.js';
import type { Entry, Input } from './entries.js';
import type { Deleted, Expiry, Namespace, Written } from './namespace.js';

/** The operations on one key of a causal namespace. They take no conditions and no lock. */
export interface CausalKeys<V = Buffer> {
  /** Returns the entry that one replica has, or null. */
  get(key: Bytes, options?: CallOptions): Promise<Entry<V> | null>;
  /** Resolves when the write is durable on one replica. The others receive it later. */
  set(key: Bytes, value: Input<V>, options?: CallOptions & Expiry): Promise<Written>;
  /** Deletes a key. `deleted` is true if the replica that answered had it. */
  delete(key: Bytes, options?: CallOptions): Promise<Deleted>;
}

/**
 * A namespace in which every replica accepts writes, also during a network partition. The latest
 * write wins. Its calls are independent of each other; a `session` relates them. The other methods
 * of `Namespace` fail with `INVALID`.
 */
export interface CausalNamespace<V = Buffer>
  extends CausalKeys<V>, Pick<Namespace<V>, 'scan' | 'count' | 'ttl'> {
  /**
   * Begins a session, or continues the one with this `token`. The first call refuses the token of
   * another cluster (`WRONG_CLUSTER`) or of a deleted namespace (`WRONG_NAMESPACE`).
   */
  session(token?: string): CausalSession<V>;
  /** See `Namespace.json`. */
  json<T = unknown>(prefix?: Bytes): CausalNamespace<T>;
  /** See `Namespace.text`. */
  text(prefix?: Bytes): CausalNamespace<string>;
  /** See `Namespace.bytes`. */
  bytes(prefix?: Bytes): CausalNamespace;
}

/**
 * A session sees its own writes, never goes backwards, and never sees an effect without its cause,
 * whichever server answers. Await each call before the next one that depends on it.
 */
export interface CausalSession<V = Buffer> extends CausalKeys<V> {
  /** The state of the session, which another process can continue: a few bytes per server. */
  readonly token: string;
  /** Returns a handle of the same session: see `Namespace.json`. */
  json<T = unknown>(prefix?: Bytes): CausalSession<T>;
  /** Returns a handle of the same session: see `Namespace.text`. */
  text(prefix?: Bytes): CausalSession<string>;
  /** Returns a handle of the same session: see `Namespace.bytes`. */
  bytes(prefix?: Bytes): CausalSession;
}
