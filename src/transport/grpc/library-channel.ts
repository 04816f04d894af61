import { NO_ANSWER } from './call-error.js';
import { clock } from '../../runtime/clock.js';
import { parseAddress } from '../address.js';
import { ClientConnection } from '../http2/client-connection.js';
import { type Credentials, PLAIN } from '../security/credentials.js';
import {
  ANSWER_MS,
  type Call,
  type Callable,
  type CallCallbacks,
  type CallOptions,
  Channel,
  type ChannelOptions,
  NO_TLS,
} from './channel.js';
import { LibraryCall } from './library-call.js';
import { requestBlock } from './request-fields.js';

/** As many as a server allows on one connection. Further calls wait. */
const MOST_STREAMS = 1000;
/** Longest wait for the greeting of a server, ms. Its machine may have failed after accepting. */
const OPENING_MS = 10_000;

/** What a channel does with a call. */
interface OpenCall {
  onGone(why: string): void;
}

/**
 * A channel on our own HTTP/2, because the library has no dependencies. Neither it nor its calls
 * keep the process alive.
 */
export class LibraryChannel extends Channel {
  private readonly connection: ClientConnection;
  private readonly credentials: Credentials;
  private readonly pingMs: number;
  private readonly begun = new Set<OpenCall>();
  /** Calls that were not sent yet, each with the function that sends it. */
  private readonly waiting = new Map<OpenCall, () => void>();
  private openingMs = 0;
  /** When the first call began since any answer arrived; Infinity if none did. */
  private askedMs = Infinity;

  /** Throws if the address is not `HOST:PORT`. */
  constructor(
    address: string,
    { credentials = PLAIN, name = address, pingMs = 1000 }: ChannelOptions = {},
  ) {
    super(address, credentials.version);
    this.credentials = credentials;
    this.pingMs = pingMs;
    const socket = credentials.connect(...parseAddress(address, null), parseAddress(name, null)[0]);
    let isAccepted = false;
    socket.once('connect', () => (isAccepted = true));
    const beganMs = clock.now();
    // A pending connection keeps the process alive, and repeats its packets ever more rarely.
    const look = (): void => {
      const isLost = isAccepted && clock.now() - beganMs >= OPENING_MS;
      if ((this.isUnused || isLost) && !this.isReady) this.close(NO_ANSWER);
    };
    const pending = clock.setInterval(look, ANSWER_MS).unref();
    this.whenSettled(() => clock.clear(pending));
    this.connection = new ClientConnection(socket, false, {
      onBegun: () => {
        this.isReady = true;
        this.openingMs = clock.now() - beganMs;
        this.settle();
        this.sendWaiting();
      },
      onGoAway: () => {
        this.refuseCalls('the server takes no more requests on this connection');
        this.closeIfUnused();
      },
      onClosed: (why) => {
        // A port with TLS answers with an alert, which is shorter than a frame, or with nothing.
        const isCut = isAccepted && !this.isReady && socket.bytesRead < 9 && credentials === PLAIN;
        this.isReady = false;
        this.refuseCalls(isCut ? NO_TLS : why);
        for (const call of this.begun) call.onGone(why);
        this.settle();
      },
    });
  }

  stream<Request, Response>(
    method: Callable<Request, Response>,
    options: CallOptions,
    callbacks: CallCallbacks<Response>,
  ): Call<Request> {
    const { address, connection, credentials } = this;
    const call = new LibraryCall(method, options, callbacks, ({ isSilent }) => {
      // Open calls continue, because a proxy may have given them to other processes.
      if (isSilent || clock.now() - this.askedMs >= ANSWER_MS) this.problem ||= NO_ANSWER;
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
      this.askedMs = Math.min(this.askedMs, clock.now());
      call.begin({
        pingMs: this.pingMs,
        openingMs: this.openingMs,
        open: (fields) => connection.begin(requestBlock(target, credentials, fields), call),
        onHeard: () => (this.askedMs = Infinity),
      });
    });
    // Later, so that a request that cannot be encoded is never begun.
    this.sendSoon();
    return call;
  }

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
      if (this.connection.isExhausted)
        this.refuseCalls('the connection has used up its HTTP/2 stream ids');
    }
  }

  private refuseCalls(why: string): void {
    this.problem ||= why;
    for (const call of this.waiting.keys()) call.onGone(this.problem);
  }

  protected get isUnused(): boolean {
    return this.begun.size + this.waiting.size === 0;
  }
}
