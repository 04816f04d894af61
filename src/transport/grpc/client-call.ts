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
import { demoteRecord } from '../names.js';
import { chainOf, ownEndOf } from '../security/chain.js';
import { type Credentials, PLAIN } from '../security/credentials.js';
import { NO_ANSWER, NOT_SERVED, ACCEPTED_FIELD, STATUS } from './call-error.js';
import { frameFor, withHeadroom } from './frame-for.js';
import { MessageReader } from './message-reader.js';
import type { Ended } from './method.js';
import { endIn, requestBlock } from './request-fields.js';
import { Pinger, type PingTimes, WANTS_SIGNS } from './signs-of-life.js';

const EMPTY = Buffer.alloc(0);
/** Time that a server has to close a stream after the client has closed it. */
const LINGER_MS = 5000;

/** How long to wait for a server. */
export interface Patience extends PingTimes {
  readonly connectMs: number;
  /** Replaces `connectMs` once the machine has accepted the connection. */
  readonly handshakeMs?: number;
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
  readonly pinger: Pinger;
  private readonly host: string;
  private readonly socket: Socket;
  private readonly connection: ClientConnection;
  private readonly stream: Stream;
  private readonly reader: MessageReader;
  /** True if no process listens at the address, or a firewall rejects connections. */
  isRefused = false;
  /** True if the call failed because the server did not answer in time. */
  hasTimedOut = false;
  /** See `PingerCallbacks`. */
  isPolled: () => boolean = () => false;
  /** True while the system looks up the name of the host. */
  isLookingUp = false;
  /** If true, `open` waits for the head of the answer, with which a server accepts the call. */
  awaitsHead = false;
  readonly beganMs = clock.now();
  isOver = false;
  private isOpen = false;
  private isEnded = false;
  /** Runs from the start of HTTP/2 until the head of the answer, whatever else a proxy sends. */
  private headTimer: Timer | null = null;

  constructor(
    address: string,
    path: string,
    patience: Patience,
    credentials: Credentials = PLAIN,
    /** The cluster that the server must belong to; '': any. */
    clusterId = '',
    more: readonly HeaderField[] = [],
  ) {
    super();
    const target = targetOf(address);
    const { connectMs, handshakeMs = connectMs } = patience;
    this.host = target.host;
    this.pinger = new Pinger(patience, {
      send: (ping) => void (this.isEnded || this.stream.write(frameFor(ping, 0))),
      isPolled: () => this.isPolled(),
      onSilent: () => this.emit('silent'),
      onDead: (why) => this.timeOut(why),
    });
    this.socket = credentials.connect(target.host, target.port);
    this.socket.once('error', (error) => {
      this.isRefused = isRefusal(error);
    });
    const onGone = (why: string): void => this.close(STATUS.UNAVAILABLE, why);
    this.connection = new ClientConnection(this.socket, true, {
      onBegun: () => {
        if (this.awaitsHead) this.awaitHead(handshakeMs);
        else this.onOpen();
      },
      onClosed: onGone,
    });
    this.reader = new MessageReader(
      (message, isCompressed) => {
        if (isCompressed)
          this.close(
            STATUS.INTERNAL,
            'the server sent a compressed message, which this client does not accept',
          );
        else if (!this.pinger.takes(message)) this.emit('data', message);
      },
      (why) => this.close(STATUS.RESOURCE_EXHAUSTED, why),
      this.connection.memory,
    );
    const head = requestBlock({ address, path, clusterId }, credentials, [WANTS_SIGNS, ...more]);
    this.stream = this.connection.begin(head, {
      onFields: (fields, last) => {
        const ended = endIn(fields, last);
        if (ended !== null) this.close(ended.status, ended.details, ended.refusal);
        else if (valueOf(fields, ACCEPTED_FIELD) !== undefined) this.onOpen();
        else if (!this.isOpen) this.close(STATUS.UNIMPLEMENTED, NOT_SERVED);
      },
      onData: (chunk, start, end, last) => {
        this.pinger.hear(end - start, this.connection.heardMs);
        this.reader.read(chunk, start, end);
        if (last) this.close(STATUS.UNKNOWN, 'the server closed the stream');
      },
      onGone,
    });
    // Set after the name is resolved, because that may take longer than an answer may take.
    const wait = (): void => {
      this.isLookingUp = false;
      this.socket.setTimeout(connectMs);
    };
    this.socket.once('connect', () => this.socket.setTimeout(handshakeMs));
    this.socket.on('timeout', () => this.onTimeout());
    this.isLookingUp = isIP(target.host) === 0;
    if (this.isLookingUp) this.socket.once('lookup', wait);
    else wait();
  }

  /** True until a machine has accepted the connection. */
  get isConnecting(): boolean {
    return this.socket.connecting;
  }

  /** Lets the next connection prefer another DNS record than this one has used. */
  demote(): void {
    demoteRecord(this.host, this.socket.remoteAddress);
  }

  /** While paused, nothing is read, and the server does not count as silent. */
  setPaused(isPaused: boolean): void {
    if (isPaused === this.pinger.isPaused) return;
    this.pinger.isPaused = isPaused;
    if (isPaused) this.stream.pause();
    else this.stream.resume();
  }

  /** True if this process has refused the certificate of the server. */
  get hasBadCertificate(): boolean {
    return this.socket instanceof TLSSocket && Boolean(this.socket.authorizationError);
  }

  /** When the server's first certificate expires, ms since 1970; null if it has none. */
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
    this.pinger.expectLife();
    return this.stream.write(frameFor(message, headroom), written ?? ignore);
  }

  /** Like `write`, for several messages that leave at once; each has its prefix (`writePrefix`). */
  writeAll(messages: Buffer, written?: OnWritten, headroom = 0): boolean {
    this.pinger.expectLife();
    return this.stream.write(withHeadroom(messages, HEAD_BYTES, headroom), written ?? ignore);
  }

  /** Closes the client's side; the server then closes the stream. */
  end(): void {
    this.isEnded = true;
    this.stream.end(EMPTY);
    clock.setTimeout(() => this.socket.destroy(), LINGER_MS).unref();
  }

  /** Cancels the call now, without an event. */
  cancel(): void {
    this.isOver = true;
    clock.clear(this.headTimer);
    this.pinger.stop();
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
      if (isAsBefore) this.timeOut(NO_ANSWER);
    });
  }

  private awaitHead(waitMs: number): void {
    const look = (): void => {
      if (!this.isOpen && !this.isOver) this.timeOut(NO_ANSWER);
    };
    this.headTimer = clock.setTimeout(() => clock.setImmediate(look), waitMs).unref();
  }

  private timeOut(details: string): void {
    this.demote();
    this.hasTimedOut = true;
    this.close(STATUS.UNAVAILABLE, details);
  }

  private onOpen(): void {
    if (this.isOpen || this.isOver) return;
    this.isOpen = true;
    this.pinger.hear(0, clock.now());
    this.pinger.openingMs = clock.now() - this.beganMs;
    this.socket.setTimeout(0);
    clock.clear(this.headTimer);
    this.emit('open');
  }
}

/** A name with several addresses fails with the errors of all. */
function isRefusal({ code, errors }: NodeJS.ErrnoException & { errors?: Error[] }): boolean {
  return errors === undefined ? code === 'ECONNREFUSED' : errors.every(isRefusal);
}

function ignore(): void {}
