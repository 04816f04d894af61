import { clock, type Timer } from '../../runtime/clock.js';
import { parseAddress } from '../address.js';
import { ClientConnection } from '../http2/client-connection.js';
import { type Credentials, PLAIN } from '../security/credentials.js';
import { CallError, STATUS } from './call-error.js';
import {
  type Callable,
  type CallCallbacks,
  type CallOptions,
  type Cancellable,
  ChannelCall,
} from './channel-call.js';
import { requestBlock } from './request-fields.js';

/** As many as a server allows on one connection. Further calls wait. */
const MOST_STREAMS = 1000;
/** Time for the answer to a ping. Computing a large view can keep a view leader busy, ms. */
const ANSWER_MS = 5000;
const NO_TLS =
  'it closed the connection at once, so it may require TLS (see kvss:// and --certs-dir)';

export interface ChannelOptions {
  readonly credentials?: Credentials;
  /** `HOST:PORT` whose host the certificate must have. Default: the address. */
  readonly name?: string;
  /** While calls are open, a server that is silent for this time is pinged. Default: 1000 ms. */
  readonly pingMs?: number;
}

/** What a channel does with a call. */
interface OpenCall {
  onGone(why: string): void;
}

/**
 * One connection for any number of gRPC calls. It connects at once and never again: when it is not
 * usable any more, its owner creates another one. Neither it nor its calls keep the process alive.
 */
export class Channel {
  /** `Credentials.version` of the connection. */
  readonly version: number;
  /** True when the server has answered, until the connection ends. */
  isReady = false;
  /** Why the channel takes no more calls; '' while it does. */
  private problem = '';
  private readonly connection: ClientConnection;
  private readonly credentials: Credentials;
  private readonly pingMs: number;
  private readonly begun = new Set<OpenCall>();
  /** Calls that were not sent yet, each with the function that sends it. */
  private readonly waiting = new Map<OpenCall, () => void>();
  private readonly onSettled: (() => void)[] = [];
  private onUnused: (() => void) | null = null;
  private watchdog: Timer | null = null;
  private pingedMs = -Infinity;

  /** Throws if the address is not `HOST:PORT`. */
  constructor(
    readonly address: string,
    { credentials = PLAIN, name = address, pingMs = 1000 }: ChannelOptions = {},
  ) {
    this.credentials = credentials;
    this.pingMs = pingMs;
    this.version = credentials.version;
    const socket = credentials.connect(...parseAddress(address, null), parseAddress(name, null)[0]);
    let isAccepted = false;
    socket.once('connect', () => (isAccepted = true));
    this.connection = new ClientConnection(socket, false, {
      onBegun: () => {
        this.isReady = true;
        this.settle();
        this.sendWaiting();
      },
      onGoAway: () => {
        this.refuseCalls('the server takes no more requests');
        this.closeIfUnused();
      },
      onClosed: (why) => {
        // A port with TLS answers with an alert, which is shorter than a frame, or with nothing.
        const isCut = isAccepted && !this.isReady && socket.bytesRead < 9 && credentials === PLAIN;
        this.isReady = false;
        this.refuseCalls(isCut ? NO_TLS : why);
        for (const call of this.begun) call.onGone(why);
        this.stopWatchdog();
        this.settle();
      },
    });
    this.startWatchdog();
  }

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
  stream<Request, Response>(
    method: Callable<Request, Response>,
    options: CallOptions,
    callbacks: CallCallbacks<Response>,
  ): ChannelCall<Request, Response> {
    const { address, connection, credentials } = this;
    const call = new ChannelCall(method, options, callbacks, () => {
      this.waiting.delete(call);
      if (this.begun.delete(call)) this.sendSoon();
      this.closeIfUnused();
    });
    if (!this.isUsable) {
      call.onGone(this.problem);
      return call;
    }
    const target = { address, path: method.path, clusterId: options.clusterId ?? '' };
    this.waiting.set(call, () => {
      call.begin((fields) => connection.begin(requestBlock(target, credentials, fields), call));
    });
    // Later, so that a request that cannot be encoded is never begun.
    this.sendSoon();
    this.startWatchdog();
    return call;
  }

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

  /** Closes the channel when its calls have ended, and then calls `done`. */
  retire(done: () => void): void {
    this.onUnused = done;
    this.closeIfUnused();
  }

  /** Undoes `retire`. Call it while a call is open, or when that ends. */
  keep(): void {
    this.onUnused = null;
  }

  /** Ends all calls, and also an attempt to connect. */
  close(why = 'the connection was closed'): void {
    this.refuseCalls(why);
    this.connection.close(why);
  }

  private sendSoon(): void {
    if (this.isReady && this.waiting.size > 0) clock.setImmediate(() => this.sendWaiting());
  }

  private sendWaiting(): void {
    for (const [call, send] of this.waiting) {
      if (this.begun.size >= MOST_STREAMS) return;
      this.waiting.delete(call);
      this.begun.add(call);
      send();
    }
  }

  private refuseCalls(why: string): void {
    this.problem ||= why;
    for (const call of this.waiting.keys()) call.onGone(this.problem);
  }

  private settle(): void {
    for (const done of this.onSettled.splice(0)) clock.setImmediate(done);
  }

  private get isUnused(): boolean {
    return this.begun.size + this.waiting.size === 0;
  }

  private closeIfUnused(): void {
    if (!this.isUnused || (this.onUnused === null && this.isUsable)) return;
    // After the callbacks of the last call, which may begin the next one or `keep` the channel.
    clock.setImmediate(() => {
      const { onUnused } = this;
      if (!this.isUnused || (onUnused === null && this.isUsable)) return;
      this.close();
      onUnused?.();
    });
  }

  private startWatchdog(): void {
    this.watchdog ??= clock.setInterval(() => this.look(), this.pingMs / 4).unref();
  }

  private stopWatchdog(): void {
    clock.clear(this.watchdog);
    this.watchdog = null;
  }

  /** Sends pings, because the system does not close a connection that was cut silently. */
  private look(): void {
    const now = clock.now();
    const { connection, pingedMs } = this;
    if (!this.isReady) {
      // A pending connection keeps the process alive, and repeats its packets ever more rarely.
      if (this.isUnused && now - connection.heardMs >= ANSWER_MS) this.close('no answer in time');
    } else if (connection.heardMs < pingedMs) {
      if (now - pingedMs < ANSWER_MS) return;
      // The answer may have arrived already if only the event loop is late.
      clock.setImmediate(() => {
        if (connection.heardMs < pingedMs) this.close('no answer to a ping');
      });
    } else if (this.isUnused) this.stopWatchdog();
    else if (now - connection.heardMs >= this.pingMs) {
      this.pingedMs = now;
      connection.ping();
    }
  }
}

function unanswered(): CallError {
  const error = new CallError(STATUS.INTERNAL, 'the call has ended without an answer');
  error.isSent = true;
  return error;
}
