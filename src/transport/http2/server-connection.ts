import { Buffer } from 'node:buffer';
import type { Socket } from 'node:net';

import { clock } from '../../runtime/clock.js';
import { scheduler } from '../scheduler.js';
import { Http2Connection } from './connection.js';
import {
  ConnectionError,
  DEFAULT_FRAME_BYTES,
  DEFAULT_WINDOW_BYTES,
  Flag,
  frameOf,
  FrameType,
  LARGEST_FRAME_BYTES,
  LARGEST_WINDOW_BYTES,
  PREFACE,
  Reason,
  resetFrame,
  Setting,
  settingsOf,
  windowUpdate,
} from './frame.js';
import { type HeaderFields, LIST_BYTES } from './hpack.js';
import { FIRST_BYTES, Memory, SMALL_CHUNK_BYTES } from './memory.js';
import { type RequestHead, requestHead } from './request-head.js';
import { Stream, type StreamOwner } from './stream.js';

/** Limits that the server sends to its client in its settings. */
interface Allowance {
  /** Number of streams that are open or whose work is not finished. */
  readonly streams: number;
  /** Bytes that a client may send on one stream before the server takes them. */
  readonly windowBytes: number;
  readonly frameBytes: number;
}

const SHARED: Allowance = {
  // Each call counts its memory until its work has finished, also after a reset, and is refused if
  // there is none. At a limit of their number, clients would wait without an error.
  streams: 2 ** 31 - 1,
  windowBytes: 256 * 1024,
  frameBytes: DEFAULT_FRAME_BYTES,
};

/**
 * For our own clients, whose connections have one stream. The server relies on TCP back-pressure
 * instead of HTTP/2 flow control.
 */
const DIRECT: Allowance = {
  streams: 1,
  windowBytes: LARGEST_WINDOW_BYTES,
  frameBytes: LARGEST_FRAME_BYTES,
};

function helloOf({ streams, windowBytes, frameBytes }: Allowance): Buffer {
  return Buffer.concat([
    settingsOf([
      [Setting.MaxStreams, streams],
      [Setting.InitialWindowSize, windowBytes],
      [Setting.MaxFrameSize, frameBytes],
      [Setting.MaxHeaderListSize, LIST_BYTES],
    ]),
    // The window of the connection is unlimited, because each stream has its own limit.
    windowUpdate(0, LARGEST_WINDOW_BYTES - DEFAULT_WINDOW_BYTES),
  ]);
}

const HELLO = { shared: helloOf(SHARED), direct: helloOf(DIRECT) } as const;

/** A silent client is sent a PING after `askMs` and must answer within `answerMs`. */
const PATIENCE = { askMs: 10_000, answerMs: 5000 } as const;
/** A client that does not close a connection after the server has shut it down is cut off, ms. */
const LINGER_MS = 1000;
/** Shows that the client reads what we send, unlike a flood that writes and closes. */
const ACK = frameOf(FrameType.Settings, Flag.Ack, 0, Buffer.alloc(0));
const EMPTY = Buffer.alloc(0);

/** Returns the owner that serves a request. */
export type Serve = (stream: Stream, head: RequestHead) => StreamOwner;

/** The server's end of an HTTP/2 connection. */
export class ServerConnection extends Http2Connection {
  private prefaceAt = 0;
  private allowance = SHARED;
  private isDraining = false;
  /** True if the last chunk was small, or is from one of our own clients, which pings. */
  private isPrompt = false;
  /** The streams that the frames being read will reset. */
  private givenUp: Set<number> | null = null;
  private lastHead: RequestHead | null = null;

  constructor(
    socket: Socket,
    private readonly serve: Serve,
    memory = new Memory(),
  ) {
    super(socket, memory);
    this.askWhenSilent();
  }

  /** Accepts no more requests. The connection closes when the open ones are answered. */
  drain(): void {
    if (this.isDraining || this.isOver) return;
    this.isDraining = true;
    if (this.isBegun) this.sayGoodbye(Reason.None, '');
    for (const { owner } of Array.from(this.streams.values())) owner?.onDrain?.();
    this.endWhenIdle();
  }

  /** Aborts requests that did not arrive completely in time. */
  endOverdue(now: number): void {
    for (const { owner } of this.streams.values()) owner?.onTime?.(now);
  }

  protected override receive(chunk: Buffer): void {
    let at = 0;
    while (this.prefaceAt < PREFACE.length && at < chunk.length) {
      if (chunk[at] !== PREFACE[this.prefaceAt]) {
        throw new ConnectionError(
          Reason.Protocol,
          'the client did not send the HTTP/2 preface; this port speaks HTTP/2 without TLS',
        );
      }
      at += 1;
      this.prefaceAt += 1;
    }
    super.receive(at === 0 ? chunk : chunk.subarray(at));
  }

  protected override readArrived(chunk: Buffer): void {
    this.memory.onChunk(chunk.length, this.heardMs);
    // A gRPC client sends it together with all calls that have waited for the connection.
    if (this.memory.isNew && this.isBegun && chunk.subarray(0, FIRST_BYTES).includes(ACK)) {
      this.memory.isNew = false;
    }
    this.isPrompt =
      this.isDirect || chunk.length <= (this.lastId === 0 ? FIRST_BYTES : SMALL_CHUNK_BYTES);
    if (this.mustWait(chunk.length)) this.readLater(chunk);
    else if (this.memory.isOfServer) super.readArrived(chunk);
    else {
      try {
        super.readArrived(chunk);
      } finally {
        scheduler.spend(clock.now() - this.heardMs);
      }
    }
  }

  private mustWait(bytes: number): boolean {
    if (this.memory.isOfServer) return scheduler.isAccepting;
    if (this.memory.isNew && !this.isPrompt) return true;
    return scheduler.isUsedUp && !(this.reader.isWithinData(bytes) && scheduler.mayCopy(bytes));
  }

  /**
   * Reads all that has arrived while the connection waited. Calls that the client has given up
   * meanwhile are not begun, because their work would keep an overloaded server overloaded.
   */
  protected override readRest(): void {
    // A paused socket passes its chunks to `receive` as one.
    if (this.rest !== null && this.rest.length <= SMALL_CHUNK_BYTES && !this.isHeld)
      this.socket.read();
    if (!this.isDirect && this.rest !== null) {
      this.isPrompt &&= this.rest.length <= SMALL_CHUNK_BYTES;
      this.givenUp = this.reader.resetsIn(this.rest);
    }
    super.readRest();
    this.givenUp = null;
  }

  protected override later(step: () => void): void {
    if (this.memory.isOfServer) scheduler.runSoon(step);
    else scheduler.run(this.memory, step, this.isPrompt && !this.isOver);
  }

  protected override sayHello(direct: boolean): void {
    if (direct) {
      this.allowance = DIRECT;
      this.isDirect = true;
      this.reader.maxFrameBytes = LARGEST_FRAME_BYTES;
    }
    this.writeFrame(direct ? HELLO.direct : HELLO.shared);
  }

  protected onFields(id: number, fields: HeaderFields, last: boolean): void {
    const stream = this.streams.get(id);
    if (stream !== undefined) this.onTrailers(stream, fields, last);
    else if (id % 2 === 0) {
      throw new ConnectionError(
        Reason.Protocol,
        'the client opened an HTTP/2 stream with an even id, but must use odd stream ids',
      );
    } else if (id > this.lastId) this.begin(id, fields, last);
    else if (!this.wasLeft(id)) {
      this.checkEnded(id);
      throw new ConnectionError(
        Reason.Protocol,
        `the client opened HTTP/2 stream ${id} after stream ${this.lastId}, but stream ids ` +
          'must increase',
      );
    }
  }

  private begin(id: number, fields: HeaderFields, last: boolean): void {
    this.lastId = id;
    const { streams, windowBytes } = this.allowance;
    if (this.isDraining || this.streams.size >= streams) {
      this.refuse(id, Reason.Refused, last);
      return;
    }
    const head = this.headOf(fields);
    if (typeof head === 'string' || (last && head.contentLength > 0)) {
      this.refuse(id, Reason.Protocol, last);
      return;
    }
    const stream = new Stream(this, id, this.peerWindow, windowBytes);
    stream.expected = head.contentLength;
    stream.isRead = last;
    this.streams.set(id, stream);
    const isGivenUp = this.givenUp?.has(id) === true;
    stream.owner = isGivenUp
      ? { onData: () => undefined, onGone: () => stream.finish() }
      : this.serve(stream, head);
    if (last) stream.owner.onData(EMPTY, 0, 0, true);
  }

  /** Returns the head of a request, or why it is refused. */
  private headOf(fields: HeaderFields): RequestHead | string {
    if (this.decoder.problem !== '') return this.decoder.problem;
    if (this.lastHead?.fields === fields) return this.lastHead;
    const head = requestHead(fields);
    if (typeof head !== 'string') this.lastHead = head;
    return head;
  }

  private refuse(id: number, reason: number, wasRead: boolean): void {
    this.writeFrame(resetFrame(id, reason));
    this.remember(id, wasRead);
  }

  /** Ignores the fields after the body, which only end the request (§8.1). */
  private onTrailers(stream: Stream, fields: HeaderFields, last: boolean): void {
    if (stream.isRead) {
      this.refuseLate(stream);
      return;
    }
    if (stream.isReset) return;
    const isMalformed = this.decoder.problem !== '' || fields.some(([name]) => name[0] === ':');
    if (!last || isMalformed || stream.expected > 0) {
      this.resetStream(stream, Reason.Protocol);
      return;
    }
    stream.isRead = true;
    stream.owner?.onData(EMPTY, 0, 0, true);
  }

  onEnded(stream: Stream): void {
    // If the answer is complete before the request is, the client need not send the rest (§8.1).
    if (!stream.isRead) this.writeFrame(resetFrame(stream.id, Reason.None));
    stream.finish();
  }

  protected override onForgotten(): void {
    if (this.isDraining || this.allowance === DIRECT) this.endWhenIdle();
  }

  private endWhenIdle(): void {
    if (this.streams.size > 0 || this.isOver) return;
    this.flush();
    this.socket.end();
    clock
      .setTimeout(() => this.close('the client did not close the connection in time'), LINGER_MS)
      .unref();
  }

  private askWhenSilent(): void {
    const { socket } = this;
    let isAsked = false;
    socket.setTimeout(PATIENCE.askMs);
    socket.on('timeout', () => {
      if (this.isHeld || this.rest !== null) {
        socket.setTimeout(PATIENCE.askMs);
        return;
      }
      if (isAsked || !this.isBegun)
        this.close('the client is silent: it has sent nothing for too long');
      isAsked = true;
      this.writeFrame(frameOf(FrameType.Ping, 0, 0, Buffer.alloc(8)));
      socket.setTimeout(PATIENCE.answerMs);
    });
    socket.on('data', () => {
      if (isAsked) socket.setTimeout(PATIENCE.askMs);
      isAsked = false;
    });
  }
}
