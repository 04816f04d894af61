import type { Admin } from './admin.js';
import type { CallOptions, NamespaceKind } from './calls.js';
import type { CausalNamespace } from './causal.js';
import type { KvsError } from './errors.js';
import type { Namespace } from './namespace.js';
import type { OrderedNamespace } from './ordered.js';

/** Either a `directory`, or the certificates themselves. */
export interface TlsOptions {
  /** The certificates in PEM that sign those of the servers. Default: the roots of the system. */
  readonly ca?: string | Uint8Array | undefined;
  /** The certificate of the client in PEM. Not needed with a `token`. */
  readonly cert?: string | Uint8Array | undefined;
  /** The private key of `cert` in PEM. */
  readonly key?: string | Uint8Array | undefined;
  /**
   * A directory with `ca.crt` and, unless there is a `token`, `client.NAME.crt` and
   * `client.NAME.key`. Changed files are read again.
   */
  readonly directory?: string | undefined;
  /** NAME of the certificate in `directory`. Default: the only one. */
  readonly user?: string | undefined;
}

/** The options of `connect`. */
export interface ConnectOptions {
  /**
   * `HOST[:PORT]` of view leaders or servers, as a list or separated by commas; the default port is
   * 7400. One that can be reached is enough, also through a forwarded port or a load balancer. With
   * a server among them, the client can also start while no view leader runs.
   */
  readonly addresses?: string | readonly string[] | undefined;
  /** `HOST:PORT` of servers that forward all requests. The client then contacts no other server. */
  readonly gateways?: string | readonly string[] | undefined;
  /** The namespace of the client's own methods. Default: that of the URL, or `default`. */
  readonly namespace?: string | undefined;
  /** Encrypts all connections. `true` trusts the roots of the system. */
  readonly tls?: boolean | TlsOptions | undefined;
  /** A bearer token, which replaces a certificate of the client. Needs `tls`. */
  readonly token?: string | undefined;
  /**
   * The default `timeoutMs` of calls, and the time for `connect`: 1 to 60 000. Default: 5000, which
   * leaves out the waits that `CallOptions.timeoutMs` names.
   */
  readonly timeoutMs?: number | undefined;
  /** `connect` resolves at once, and connects in the background. Calls wait for the cluster. */
  readonly lazy?: boolean | undefined;
  /**
   * From the event `disconnect` to `connect`, calls on keys fail at once instead of waiting for the
   * cluster: with `UNAVAILABLE`, or with `OUTCOME_UNKNOWN` for a write that was already sent.
   * Watches, leases and locks that have begun continue. Default: that of the URL, or false.
   */
  readonly failFast?: boolean | undefined;
  /**
   * Calls on one key take effect in their order, also if they are not awaited. With `false` they do
   * not wait for each other, which is faster if many callers read and write one key. Default: true.
   */
  readonly callOrder?: boolean | undefined;
  /** Makes `connect` fail with `ABORTED`. It has no effect on the connected client. */
  readonly signal?: AbortSignal | undefined;
}

/** The events of a client, with the arguments of their listeners. */
export interface ClientEvents {
  /** A `lazy` client has reached the cluster, or a server answers again after `disconnect`. */
  connect: [];
  /** No server answers. The client keeps trying, and calls wait unless `failFast` is set. */
  disconnect: [error: KvsError];
  /** The client has closed. */
  close: [];
}

/** What the tracing channel `kvs:call` of `node:diagnostics_channel` publishes for each call. */
export interface TracedCall {
  /** Name of the method, such as `get` or `admin.status`. A scan has a call for each page. */
  readonly method: string;
  /** Name of the namespace; absent for administration. */
  readonly namespace?: string;
  /** The key or the name of the lock with its prefix, if the call has exactly one. */
  readonly key?: string | Buffer;
}

/** A connection to a cluster, and the handle of the namespace `default`. Share one per process. */
export interface KvsClient extends Namespace, AsyncDisposable {
  /** Administration of the cluster. */
  readonly admin: Admin;

  /**
   * Returns the handle of a namespace without a request. Its first call fails with `INVALID` if the
   * namespace does not exist, or is not of this `kind`. Without a `kind`, any kind is accepted.
   */
  namespace(name: string, options: { readonly kind: 'ordered' }): OrderedNamespace;
  /** Returns the handle of a causal namespace. */
  namespace(name: string, options: { readonly kind: 'causal' }): CausalNamespace;
  /** Returns the handle of a hashed namespace, or of one whose kind does not matter. */
  namespace(name: string, options?: { readonly kind?: NamespaceKind | undefined }): Namespace;

  /** Adds a listener. The failure of a single server causes no event. */
  on<E extends keyof ClientEvents>(event: E, listener: (...args: ClientEvents[E]) => void): this;
  /** Removes a listener. */
  off<E extends keyof ClientEvents>(event: E, listener: (...args: ClientEvents[E]) => void): this;

  /** Lets the process exit while no call is under way. Watches, locks and leases do not count. */
  unref(): this;

  /**
   * Closes the client. New calls and waits for locks fail with `CLOSED`, and watches close without
   * an error. Then it waits for the calls under way, releases the locks, and stops renewing leases.
   * The work of a `withLock` has one second to react to the signal of its lock.
   *
   * `timeoutMs`, which may be 0, or `signal` stop the wait: the remaining calls fail with their
   * `outcome`, and locks expire after their `ttlMs`. Closing again is allowed.
   */
  close(options?: CallOptions): Promise<void>;
}
