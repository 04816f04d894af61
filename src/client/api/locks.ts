import type { CallOptions } from './calls.js';

/**
 * A lock that this client holds. It is renewed in the background until it is released, or the
 * client is closed. Pass it as the option `under`, so that writes are refused once it is lost.
 */
export interface Lock extends AsyncDisposable {
  /** The fencing token. It grows with each holder, so other systems can refuse a former one. */
  readonly token: number;
  /** False when the lock is released or may be lost, also if the event loop was blocked. */
  readonly held: boolean;
  /** Aborted when the lock is released or may be lost. Pass it to work that takes long. */
  readonly signal: AbortSignal;
  /**
   * Releases the lock. Releasing it again has no effect. If this fails, the lock expires after its
   * `ttlMs`, which is why `await using` ignores an outage.
   */
  release(options?: CallOptions): Promise<void>;
}

/** The options of `Namespace.lock` and `Namespace.withLock`. */
export interface LockOptions<Value = unknown> extends CallOptions {
  /** Time in ms after which the lock expires if its process has died. Default: 10 000. */
  readonly ttlMs?: number | undefined;
  /**
   * Longest wait for other holders in ms; 0: take the lock only if it is free. Default: the
   * `timeoutMs` of this call if it has one, and otherwise unlimited.
   */
  readonly waitMs?: number | undefined;
  /** Makes it a semaphore with this number of permits. All callers must agree. Default: 1. */
  readonly holders?: number | undefined;
  /** Makes it an election: `observe` yields this value. Default: the text `HOST/PID`. */
  readonly value?: Value | undefined;
}

/** The process that has a lock. With several holders, the oldest one. */
export interface Holder<V = Buffer> {
  /** The `value` of its `LockOptions`. */
  readonly value: V;
  /** The `token` of its `Lock`. */
  readonly token: number;
}
