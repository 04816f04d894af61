import { Buffer } from 'node:buffer';
import { EventEmitter } from 'node:events';
import { isIP, type Socket } from 'node:net';
import { TLSSocket } from 'node:tls';

import { clock, type Timer } from '../../runtime/clock.js';
import { parseAddress } from '../address.js';
import { ClientConnection } from '../http2/client-connection.js';
import { HEAD_BYTES } from '../http2/frame.js';
import { type HeaderField, valueOf } from '../http2/hpack.js';
import type { Stream, OnWritten } from '../http2/stream.js';
import { chainOf, ownEndOf } from '../security/chain.js';
import { type Credentials, PLAIN } from '../security/credentials.js';
import { ACCEPTED_FIELD, STATUS } from './call-error.js';
import { frameFor, withRoom } from './frame-for.js';
import { MessageReader } from './message-reader.js';
import type { Ended } from './method.js';
import { endIn, requestBlock } from './request-fields.js';

const EMPTY = Buffer.alloc(0);
/** Time that a server has to end a stream after the client has ended it. */
const LINGER_MS = 5000;
/** A ping that is delayed by this time while other bytes arrive has waited behind data, ms. */
const QUEUED_MS = 50;
/** Time for which the answer to a ping describes the connection, ms. */
const FRESH_MS = 250;

/** When to ping a server that is silent after a write, and how long to wait for it. */
export interface Patience {
  readonly connectMs: number;
  /** Replaces `connectMs` once the machine has accepted the connection. */
  readonly handshakeMs?: number;
  readonly pingMs: number;
  readonly answerMs: number;
  /** True if an `ExchangeClient` gives operations back while it is slow to connect. */
  readonly givesBack?: boolean;
}

/** Used for an address that cannot be parsed: nothing listens here. */
const NOWHERE = { host: '127.0.0.1', port: 0 } as const;

function targetOf(address: string): { readonly host: string; readonly port: number } {
  try {
    const [host, port] = parseAddress(address, null);
    return { host, port };
  } catch {
    return NOWHERE;
  }
}

/**
 * The client's end of a stream of messages, on a connection of its own (docs/decisions/0019).
 *
 * Events: `open` (a server answers), `data` (a message), `silent` (a ping has had no answer for
 * `pingMs`), and once, at last, `closed` (Ended).
 */
export class ClientCall extends EventEmitter {
  private readonly socket: Socket;
  private readonly connection: ClientConnection;
  private readonly stream: Stream;
  private readonly reader: MessageReader;
  /** True if no process listens at the address, or a firewall rejects connections. */
  isRefused = false;
  /** True if the call ended because the server did not answer in time. */
  hasTimedOut = false;
  /** While this returns true, a server that has been heard since the last write is pinged, too. */
  isPolled: () => boolean = () => false;
  /** If true, `open` waits for the head of the answer, with which a server accepts the call. */
  awaitsHead = false;
  /** Time that the connection took to open, ms. A slow link or server gets more for pings. */
  private openingMs = 0;
  private readonly beganMs = clock.now();
  private isOver = false;
  private wroteMs = 0;
  private pingedMs = 0;
  /** When a ping was last answered, and when one was that had waited behind data. */
  private pongMs = -Infinity;
  private queuedPongMs = -Infinity;
  private isOpen = false;
  private isPaused = false;
  /** Runs until the server is heard after the last write, so an idle client is not woken. */
  private pinger: Timer | null = null;

  constructor(
    address: string,
    path: string,
    private readonly patience: Patience,
    credentials: Credentials = PLAIN,
    /** The cluster that the server must belong to; '': any. */
    clusterId = '',
    more: readonly HeaderField[] = [],
  ) {
    super();
    const target = targetOf(address);
    this.socket = credentials.connect(target.host, target.port);
    this.socket.once('error', (error) => {
      this.isRefused = isRefusal(error);
    });
    const onGone = (why: string): void => this.close(STATUS.UNAVAILABLE, why);
    this.connection = new ClientConnection(this.socket, true, {
      onBegun: () => {
        if (!this.awaitsHead) this.onOpen();
      },
      onPong: (queuedMs) => {
        this.pongMs = clock.now();
        if (queuedMs >= QUEUED_MS + this.openingMs) this.queuedPongMs = this.pongMs;
      },
      onClosed: onGone,
    });
    this.reader = new MessageReader(
      (message, isCompressed) => {
        if (isCompressed) this.close(STATUS.INTERNAL, 'a compressed message');
        else this.emit('data', message);
      },
      (why) => this.close(STATUS.RESOURCE_EXHAUSTED, why),
      this.connection.memory,
    );
    const head = requestBlock({ address, path, clusterId }, credentials, more);
    this.stream = this.connection.begin(head, {
      onFields: (fields, last) => {
        const ended = endIn(fields, last);
        if (ended !== null) this.close(ended.status, ended.details, ended.refusal);
        else if (valueOf(fields, ACCEPTED_FIELD) !== undefined) this.onOpen();
        else if (!this.isOpen) this.close(STATUS.UNIMPLEMENTED, 'the stream is not served here');
      },
      onData: (chunk, start, end, last) => {
        this.reader.read(chunk, start, end);
        if (last) this.close(STATUS.UNKNOWN, 'the server closed the stream');
      },
      onGone,
    });
    // Set after the name is resolved, because that may take longer than an answer may take.
    const wait = (): void => {
      this.socket.setTimeout(patience.connectMs);
    };
    this.socket.once('connect', () => {
      this.socket.setTimeout(patience.handshakeMs ?? patience.connectMs);
    });
    this.socket.on('timeout', () => this.onTimeout());
    if (isIP(target.host) === 0) this.socket.once('lookup', wait);
    else wait();
  }

  /** True until a machine has accepted the connection. */
  get isConnecting(): boolean {
    return this.socket.connecting;
  }

  /** When bytes last arrived, monotonic ms. */
  get heardMs(): number {
    return this.connection.heardMs;
  }

  /**
   * True if messages may be late only because of the bytes ahead of them, in either direction. A
   * ping waits behind the same bytes, so this is false once one has returned promptly, and also if
   * nothing arrives for `pingMs`. Sends a ping if none is recent.
   */
  isBacklogged(now: number): boolean {
    const { pingMs } = this.patience;
    if (now - this.heardMs >= pingMs) return false;
    if (now - this.pongMs >= FRESH_MS) this.ping();
    return this.connection.isPinging || now - this.queuedPongMs < pingMs;
  }

  /** Sends a ping unless one is open. The call ends if the server stays silent. */
  ping(): void {
    if (this.connection.isPinging) return;
    this.expectLife();
    this.connection.ping();
  }

  /** While paused, nothing is read, and the server does not count as silent. */
  setPaused(isPaused: boolean): void {
    if (isPaused === this.isPaused) return;
    this.isPaused = isPaused;
    if (isPaused) this.stream.pause();
    else this.stream.resume();
  }

  /** True if this process has refused the certificate of the server. */
  get hasBadCertificate(): boolean {
    return this.socket instanceof TLSSocket && Boolean(this.socket.authorizationError);
  }

  /** When the server's first certificate ends, ms since 1970; null if it has none. */
  get certificateEndsMs(): number | null {
    const { socket } = this;
    if (!(socket instanceof TLSSocket)) return null;
    const chain = chainOf(socket);
    return chain.length === 0 ? null : ownEndOf(chain);
  }

  /**
   * Sends a message. `written` is called when the system has taken it. `headroom`: number of free
   * bytes before the message; the frame head is written there if it fits.
   */
  write(message: Buffer, written?: OnWritten, headroom = 0): boolean {
    this.expectLife();
    return this.stream.write(frameFor(message, headroom), written ?? ignore);
  }

  /** Like `write`, for several messages that leave at once; each has its prefix (`writePrefix`). */
  writeAll(messages: Buffer, written?: OnWritten, headroom = 0): boolean {
    this.expectLife();
    return this.stream.write(withRoom(messages, HEAD_BYTES, headroom), written ?? ignore);
  }

  /**
   * Pings the server unless it is heard soon. Each write does that. Call it, too, when messages
   * wait for room, because a dead connection would otherwise never be written to again.
   */
  expectLife(): void {
    this.wroteMs = clock.now();
    if (this.socket.destroyed) return;
    this.pinger ??= clock.setInterval(() => this.look(), this.patience.pingMs).unref();
  }

  /**
   * Call before a write if the server sends no messages, and writes are regular. The timer then
   * never fires: pings leave with the writes, at most twice `pingMs` after the last answer.
   */
  pingWithWrite(): void {
    const { heardMs } = this.connection;
    const now = clock.now();
    const silent = (now - heardMs) / this.patience.pingMs;
    // The timer judges an open ping, and sends the next one if no later write does.
    if (heardMs <= this.pingedMs || silent < 1 / 4 || (silent >= 1 && silent < 1.5)) return;
    this.stopPinger();
    if (silent < 1) return;
    this.pingedMs = now;
    this.connection.ping();
  }

  /** Ends the client's side; the server then ends the stream. */
  end(): void {
    this.stream.end(EMPTY);
    clock.setTimeout(() => this.socket.destroy(), LINGER_MS).unref();
  }

  /** Ends the call now, without an event. */
  cancel(): void {
    this.isOver = true;
    this.reader.stop();
    this.connection.close('cancelled');
  }

  private close(code: number, details: string, refusal = ''): void {
    if (this.isOver) return;
    this.cancel();
    this.emit('closed', { code, details, ...(refusal !== '' && { refusal }) } satisfies Ended);
  }

  /** The answer may have arrived already if only the event loop is late. */
  private onTimeout(): void {
    const { socket } = this;
    const { connecting, bytesRead } = socket;
    clock.setImmediate(() => {
      const isAsBefore = socket.connecting === connecting && socket.bytesRead === bytesRead;
      if (isAsBefore) this.timeOut('no answer in time');
    });
  }

  private timeOut(details: string): void {
    this.hasTimedOut = true;
    this.close(STATUS.UNAVAILABLE, details);
  }

  private onOpen(): void {
    if (this.isOpen || this.isOver) return;
    this.isOpen = true;
    this.openingMs = clock.now() - this.beganMs;
    this.socket.setTimeout(0);
    this.socket.once('close', () => this.stopPinger());
    this.emit('open');
  }

  private stopPinger(): void {
    clock.clear(this.pinger);
    this.pinger = null;
  }

  /** Sends pings, because the system does not close a connection that was cut silently. */
  private look(): void {
    const now = clock.now();
    const { pingMs, answerMs } = this.patience;
    const { heardMs } = this.connection;
    // The server would close a connection on which nothing arrives.
    if (this.isPaused) this.connection.ping();
    else if (heardMs <= this.pingedMs) {
      const isOver = now - this.pingedMs >= answerMs + 2 * this.openingMs;
      // The answer may have arrived already if only the event loop is late.
      clock.setImmediate(() => {
        if (this.connection.heardMs >= this.pingedMs) return;
        if (isOver) this.timeOut('no answer to a ping');
        else this.emit('silent');
      });
    } else if (this.isPolled() || (heardMs <= this.wroteMs && now - heardMs >= pingMs)) {
      this.pingedMs = now;
      this.connection.ping();
    } else if (heardMs > this.wroteMs) this.stopPinger();
  }
}

/** A name with several addresses fails with the errors of all. */
function isRefusal({ code, errors }: NodeJS.ErrnoException & { errors?: Error[] }): boolean {
  return errors === undefined ? code === 'ECONNREFUSED' : errors.every(isRefusal);
}

function ignore(): void {}
