import { tracingChannel } from 'node:diagnostics_channel';

import { Code } from '../core/common/codes.js';
import type { BucketId, ClientId, Epoch, Ordinal } from '../core/common/ids.js';
import { type Operation, refused, type Result } from '../core/common/operation.js';
import { objection } from '../core/view/validate-operation.js';
import { NO_VIEW } from '../core/view/view.js';
import { clock } from '../runtime/clock.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { CallOptions } from './api/calls.js';
import type { TracedCall } from './api/client.js';
import type { Origin } from './api/entries.js';
import type { ResultReceiver } from './call.js';
import { ConnectionEvents } from './connection-events.js';
import { failsFast, type Router } from './router.js';
import { abortedError, closedError, onAbort } from './signals.js';
import { type Timed, Timeout } from './timeout.js';
import type { ViewSource } from './view-source.js';

const CALLS = tracingChannel<TracedCall>('kvs:call');

/** What all handles of a client share: the calls under way, and their shutdown. */
export class Connection {
  readonly events: ConnectionEvents;
  readonly clientId: ClientId;
  /** Null if calls do not wait for earlier ones on their keys (D8). */
  readonly order: Router['order'] | null;
  /** Called when `close` begins. Each cancels a watch or a wait. */
  readonly onClosing = new Set<() => void>();
  /** Called when the calls under way have finished. Each releases a lock, and does not reject. */
  readonly onIdle = new Set<() => Promise<void>>();
  /** Called when the connection has closed. */
  readonly onClosed = new Set<() => void>();
  private isClosing = false;
  private isEnded = false;
  private isUnref = false;
  /** Why the store has failed permanently: see `fail`. */
  private failure: KvsError | null = null;
  /** Number of calls and requests that `close` waits for. */
  private pending = 0;
  private whenIdle: (() => void) | null = null;
  private readonly ended = Promise.withResolvers<void>();
  /** By bucket, so that a read allocates none. */
  private origins: ({ readonly server: Ordinal; readonly origin: Origin } | undefined)[] = [];

  constructor(
    readonly views: ViewSource,
    readonly router: Router,
    /** The default timeout of calls. */
    readonly timeoutMs: number,
    keepsOrder = true,
    /** The most time of a call whose servers make progress: see `Timeout`. */
    readonly mostMs = timeoutMs,
  ) {
    this.events = new ConnectionEvents(views, router);
    this.clientId = router.numbering.id;
    this.order = keepsOrder ? router.order : null;
    views.watch((view) => {
      this.origins = [];
      router.onView(view);
    });
  }

  /** True if a call that is one request needs no `call` around it. */
  get isDirect(): boolean {
    return !this.isClosing && !CALLS.hasSubscribers;
  }

  /** Throws `CLOSED` once `close` was called. */
  assertOpen(): void {
    if (this.isClosing) throw this.explained(closedError());
  }

  /** Runs a public call: `close` waits for it, it is traced, and its error gets a stack. */
  async call<T>(trace: () => TracedCall, work: () => Promise<T>): Promise<T> {
    this.assertOpen();
    this.enter();
    try {
      return await (CALLS.hasSubscribers ? CALLS.tracePromise(work, trace()) : work());
    } catch (error) {
      // Work that fails at once does so before its callers await it.
      return await failing(() =>
        withCaller(error instanceof KvsError ? this.explained(error) : error),
      );
    } finally {
      this.leave();
    }
  }

  /**
   * Sends an operation with a single promise. Rejects unless the code of the result is Ok. `order`:
   * false exempts it from the order of calls; a function is `ResultReceiver.onConflict`.
   */
  send<T>(
    operation: Operation,
    options: Timed,
    read: (result: Result) => T,
    order: boolean | ResultReceiver['onConflict'] = true,
  ): Promise<T> {
    return new Promise((resolve) => {
      if (this.isEnded) throw this.explained(closedError());
      const { signal } = options;
      const now = clock.now();
      const timeout = Timeout.of(this, options, operation.timeoutMs, now);
      const request = new Request(this, operation, timeout, signal, read, resolve);
      const problem = objection(operation, NO_VIEW);
      if (problem !== null) request.done(refused(problem.code, problem.detail));
      else if (signal?.aborted === true) request.done(refused(Code.Unavailable, ''));
      else if (this.events.outage !== null && failsFast(operation)) {
        const code = this.views.replaced === undefined ? Code.Unavailable : Code.WrongCluster;
        const refusal = refused(code, this.views.replaced ?? this.events.outage.message);
        // A caller that retries in a loop must not keep the client from reconnecting.
        clock.setImmediate(() => request.done(refusal));
      } else {
        if (typeof order === 'function') request.onConflict = order;
        const number = this.router.submit(operation, request, !!(this.order && order), now);
        if (signal !== undefined) request.stop = onAbort(signal, () => this.router.abort(number));
      }
    });
  }

  enter(): void {
    if (this.pending++ === 0 && this.isUnref) this.views.keepAlive.ref();
  }

  leave(): void {
    if (--this.pending > 0) return;
    if (this.isUnref) this.views.keepAlive.unref();
    this.whenIdle?.();
  }

  originOf(epoch: Epoch, bucket: BucketId, server: Ordinal): Origin {
    const known = this.origins[bucket];
    if (known?.server === server && known.origin.epoch === epoch) return known.origin;
    const address = this.views.view?.members.get(server)?.address ?? `server ${server}`;
    const origin = Object.freeze({ epoch, bucket, server: address });
    this.origins[bucket] = { server, origin };
    return origin;
  }

  unref(): void {
    this.isUnref = true;
    this.router.unref();
    if (this.pending === 0) this.views.keepAlive.unref();
  }

  /** See `KvsClient.close`. */
  async close({ timeoutMs, signal }: CallOptions): Promise<void> {
    const end = (): void => this.end();
    if (!this.isClosing) void this.shutDown();
    if (timeoutMs === 0 || signal?.aborted === true) end();
    const timer = timeoutMs === undefined ? null : clock.setTimeout(end, timeoutMs);
    await this.ended.promise.finally(onAbort(signal, end));
    clock.clear(timer);
  }

  /** Closes the connection to an embedded store that has failed. All calls report that failure. */
  fail(failure: KvsError): void {
    this.failure = failure;
    this.isClosing = true;
    this.events.stop();
    this.end();
  }

  /** Returns the error of a call, with the code and the text of the store's failure, if any. */
  explained(error: KvsError): KvsError {
    if (this.failure === null) return error;
    const { code, message, hint, exitCode } = this.failure;
    const traits = { exitCode, retryable: false, outcome: error.outcome, cause: this.failure };
    return new KvsError(code, message, hint, traits);
  }

  private async shutDown(): Promise<void> {
    this.isClosing = true;
    this.events.stop();
    for (const call of this.onClosing) call();
    if (this.pending > 0) await new Promise<void>((resolve) => (this.whenIdle = resolve));
    if (this.onIdle.size > 0) await Promise.all(Array.from(this.onIdle, (call) => call()));
    this.end();
  }

  private end(): void {
    if (this.isEnded) return;
    this.isEnded = true;
    this.router.close();
    this.views.close();
    this.ended.resolve();
    for (const call of this.onClosed) call();
    this.events.emit('close');
  }
}

/** The promise of one operation. */
class Request<T> implements ResultReceiver {
  /** Stops listening to the signal. */
  stop: (() => void) | null = null;
  onConflict: ResultReceiver['onConflict'] = undefined;
  /** False for the requests that watches, locks and leases make in the background. */
  private readonly isAwaited: boolean;

  constructor(
    private readonly connection: Connection,
    { ordered }: Operation,
    readonly timeout: Timeout,
    private readonly signal: AbortSignal | undefined,
    private readonly read: (result: Result) => T,
    private readonly resolve: (value: T | Promise<never>) => void,
  ) {
    this.isAwaited = ordered === null || !(ordered.type === 'renew' || 'waitMs' in ordered);
    if (this.isAwaited) connection.enter();
  }

  done(result: Result): void {
    const { connection } = this;
    this.stop?.();
    try {
      this.resolve(result.code === Code.Ok ? this.read(result) : this.refusal(result));
    } catch (error) {
      this.resolve(failing(() => withCaller(error)));
    }
    if (this.isAwaited) connection.leave();
  }

  private refusal(result: Result): Promise<never> {
    const { signal } = this;
    const isUnknown = result.code === Code.OutcomeUnknown;
    if (signal?.aborted === true) return failing(() => abortedError(signal, isUnknown));
    if (isUnknown || result.code === Code.Unavailable) this.connection.events.check();
    return failing(() => this.connection.explained(KvsError.ofResult(result)));
  }
}

/**
 * Returns a promise that rejects with a new error. V8 adds the functions that await a promise to
 * the stack of an error that a reaction to it creates, so no successful call pays for a stack. The
 * first reaction leaves time for the promise of the call to adopt this one.
 */
function failing(create: () => unknown): Promise<never> {
  return Promise.resolve()
    .then(() => undefined)
    .then(() => {
      throw create();
    });
}

/** Gives an error of the library the stack of the present function, with those that await it. */
export function withCaller(error: unknown): unknown {
  if (error instanceof KvsError) Error.captureStackTrace(error, withCaller);
  return error;
}
