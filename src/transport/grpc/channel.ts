import type { Buffer } from 'node:buffer';

import { clock } from '../../runtime/clock.js';
import type { HeaderField } from '../http2/hpack.js';
import type { Credentials } from '../security/credentials.js';
import { CallError, STATUS } from './call-error.js';

/** Time for the answer to a ping. Computing a large view can keep a view leader busy, ms. */
export const ANSWER_MS = 5000;
export const NO_TLS =
  'the server closed the connection at once, so it may require TLS (see kvss:// and --certs-dir)';

/** A method as the generated code describes it, as far as a caller needs that. */
export interface Callable<Request, Response> {
  readonly path: string;
  readonly requestSerialize: (request: Request) => Buffer;
  readonly responseDeserialize: (bytes: Buffer) => Response;
}

export interface CallOptions {
  /** Default: the call has no deadline. */
  readonly timeoutMs?: number;
  /**
   * The timeout begins again if a part of the answer has arrived, for up to this time in all. Only
   * a `LibraryChannel` sees such parts.
   */
  readonly flowingMs?: number;
  /**
   * The request of a unary call is sent only after a kvs process has accepted the call, which it
   * must do in this time. So a dead route leaves no unknown outcome. Only for a `LibraryChannel`.
   */
  readonly acceptMs?: number;
  /** True if a `LibraryChannel` pings the kvs process within this stream. Do not `end` it. */
  readonly isPinged?: boolean;
  /** The cluster that the server must belong to (I1). Default: any. */
  readonly clusterId?: string;
  readonly fields?: readonly HeaderField[];
}

/**
 * They are called in a later step of the event loop, because a connection would swallow their
 * exceptions.
 */
export interface CallCallbacks<Response> {
  onMessage(message: Response): void;
  /** Called once, at last. Null: the server has closed the call with OK. */
  onEnd(error: CallError | null): void;
}

/** A call that its caller can cancel. */
export interface Cancellable {
  /** Cancels the call with the status CANCELLED. */
  cancel(why?: string): void;
}

/** An open call of any kind of method. */
export interface Call<Request> extends Cancellable {
  /** Sends a message. `written` is called when the system has taken it, unless the call is over. */
  write(request: Request, written?: () => void): void;
  /** Closes the request stream (half-close). */
  end(): void;
}

export interface ChannelOptions {
  readonly credentials?: Credentials;
  /** `HOST:PORT` whose host the certificate must have. Default: the address. */
  readonly name?: string;
  /** A server that is silent for this time is pinged; see `isPinged`. Default: 1000 ms. */
  readonly pingMs?: number;
}

/**
 * One connection for any number of gRPC calls. It connects at once and never again: when it is not
 * usable any more, its owner creates another one, with the certificates of that time. The programs
 * use `GrpcJsChannel`, and the library uses `LibraryChannel` (docs/decisions/0019).
 */
export abstract class Channel {
  /** True when the server has answered, until the connection closes. */
  isReady = false;
  /** Why the channel takes no more calls; '' while it does. */
  protected problem = '';
  private readonly onSettled: (() => void)[] = [];
  private onUnused: (() => void) | null = null;

  constructor(
    readonly address: string,
    /** `Credentials.version` of the connection. */
    readonly version: number,
  ) {}

  /** False if new calls would fail at once. */
  get isUsable(): boolean {
    return this.problem === '';
  }

  /** Calls `done` as soon as connecting has succeeded or failed. */
  whenSettled(done: () => void): void {
    if (this.isReady || !this.isUsable) done();
    else this.onSettled.push(done);
  }

  /** Begins a call whose requests the caller writes. */
  abstract stream<Request, Response>(
    method: Callable<Request, Response>,
    options: CallOptions,
    callbacks: CallCallbacks<Response>,
  ): Call<Request>;

  /** Sends one request. `done` receives the answer, or why there is none. */
  unary<Request, Response>(
    method: Callable<Request, Response>,
    request: Request,
    options: CallOptions,
    done: (outcome: Response | CallError) => void,
  ): Cancellable {
    let answer: Response | undefined;
    const call = this.stream(method, options, {
      onMessage: (message) => void (answer = message),
      onEnd: (error) => done(error ?? answer ?? unanswered()),
    });
    call.write(request);
    call.end();
    return call;
  }

  /** Closes the channel when its calls have finished, and then calls `done`. */
  retire(done: () => void): void {
    this.onUnused = done;
    this.closeIfUnused();
  }

  /** Undoes `retire`. Call it while a call is open, or when that finishes. */
  keep(): void {
    this.onUnused = null;
  }

  /** Cancels all calls, and also an attempt to connect. */
  abstract close(why?: string): void;

  /** True if no call is open. */
  protected abstract get isUnused(): boolean;

  protected settle(): void {
    for (const done of this.onSettled.splice(0)) clock.setImmediate(done);
  }

  protected closeIfUnused(): void {
    if (!this.isUnused || (this.onUnused === null && this.isUsable)) return;
    // After the callbacks of the last call, which may begin the next one or `keep` the channel.
    clock.setImmediate(() => {
      const { onUnused } = this;
      if (!this.isUnused || (onUnused === null && this.isUsable)) return;
      this.close();
      onUnused?.();
    });
  }
}

function unanswered(): CallError {
  const error = new CallError(STATUS.INTERNAL, 'the call was closed without an answer');
  error.isSent = true;
  return error;
}
