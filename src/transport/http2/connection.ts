import { Buffer } from 'node:buffer';
import type { Socket } from 'node:net';

import { clock } from '../../runtime/clock.js';
import { ProtobufWriter } from '../../wire/protobuf-writer.js';
import {
  ConnectionError,
  DEFAULT_FRAME_BYTES,
  DEFAULT_WINDOW_BYTES,
  Flag,
  frameOf,
  FrameType,
  HEAD_BYTES,
  LARGEST_WINDOW_BYTES,
  readSettings,
  Reason,
  resetFrame,
  Setting,
  windowUpdate,
  writeHead,
} from './frame.js';
import { FrameReader, type FrameSink } from './frame-reader.js';
import { type HeaderFields, HpackDecoder } from './hpack.js';
import type { Memory, MemoryShare } from './memory.js';
import type { Stream, OnWritten } from './stream.js';

/** Frames that wait for the end of the turn leave earlier when they reach this size. */
const BATCH_BYTES = 128 * 1024;
/** From this number of streams on, their frames share writes even if the writers wait for that. */
const MANY_STREAMS = 8;
/** DATA waits while this number of bytes was given to the socket and not sent. */
const SENDING_BYTES = 1024 * 1024;
/** Nothing is read while more than this is unsent, so a peer must read answers to be served. */
const BACK_PRESSURE_BYTES = 4 * SENDING_BYTES;
/** The peer's window of the connection is opened again after this number of bytes. */
const CREDIT_BYTES = 256 * 1024;
/** Time that a peer has to read why its connection closes. */
const LINGER_MS = 1000;
/** One connection is read for at most 5 ms at once; the clock is read every 4 frames. */
const SLICE_MS = 5;
const STEPS = 4;
/** Number of streams of a closed connection that are closed in one step. */
const LOST_AT_ONCE = 64;
/** Number of closed streams that are remembered, to distinguish a late frame from a wrong one. */
const ENDED = 64;
/** Sets the size of the header table to 0 (RFC 7541, §6.3), because our blocks do not use it. */
const NO_TABLE = Buffer.of(0x20);
const EMPTY = Buffer.alloc(0);
const UNREAD = new ConnectionError(
  Reason.Calm,
  'the peer does not read the data that this server sends',
);

/**
 * One end of an HTTP/2 connection (RFC 9113): frames, settings, flow control and streams. Small
 * frames of one turn of the event loop leave together.
 *
 * An error that the standard defines closes the stream or the connection with its code. No other
 * connection is affected, whatever arrives (promise R1).
 */
export abstract class Http2Connection implements FrameSink {
  protected readonly reader = new FrameReader(this);
  protected readonly streams = new Map<number, Stream>();
  protected isOver = false;
  private isFailing = false;
  /** When data last arrived, monotonic ms. */
  heardMs = clock.now();
  /** True when the peer's settings have arrived. */
  protected isBegun = false;
  /** The highest stream that the client has begun. */
  protected lastId = 0;
  /** Window that the peer gives each new stream. */
  protected peerWindow = DEFAULT_WINDOW_BYTES;
  private peerFrameBytes = DEFAULT_FRAME_BYTES;
  /** Bytes that the peer still accepts on all streams. */
  private sendWindow = DEFAULT_WINDOW_BYTES;
  /** Bytes received since the peer's window of the connection was last opened. */
  private uncredited = 0;
  protected readonly decoder = new HpackDecoder();
  /** Streams with something to send that the peer or the socket does not accept. */
  private readonly blocked = new Set<Stream>();
  private readonly out = new ProtobufWriter();
  /** The writers that wait for frames in `out`. */
  private waiting: OnWritten[] | null = null;
  private isScheduled = false;
  private isFirstBlock = true;
  /** Memory of requests under way and of answers that the peer has not read. */
  readonly memory: MemoryShare;
  /** True if both ends are ours: one stream, and no flow control but TCP's. */
  protected isDirect = false;
  /** The stream of the DATA frame that is being read; null if its content is dropped. */
  private current: Stream | null = null;
  /** The streams that closed last: twice their number, plus one if the peer had closed them. */
  private readonly ended = new Uint32Array(ENDED);
  private endedAt = 0;
  private isBackPressured = false;
  /** Nothing is read while more than this is unsent. */
  protected backPressureBytes = BACK_PRESSURE_BYTES;
  /** True if the peer has opened the window of the connection. */
  private hasWindow = false;
  /** Data that was not read in this turn of the event loop, and when reading began. */
  protected rest: Buffer | null = null;
  private sinceMs = 0;
  private steps = 0;
  /** True while we do not read, so the peer may seem to be silent. */
  protected isHeld = false;

  constructor(
    protected readonly socket: Socket,
    private readonly allMemory: Memory,
  ) {
    this.memory = allMemory.share(() => this.fail(UNREAD));
    socket.on('data', (chunk: Buffer) => this.guard(() => this.receive(chunk)));
    socket.on('drain', () => this.guard(() => this.onDrain()));
    socket.on('error', (error) => this.close(messageOf(error)));
    for (const event of ['end', 'close']) {
      socket.on(event, () => this.close('the connection was closed'));
    }
  }

  /** No stream is open. */
  get isIdle(): boolean {
    return this.streams.size === 0;
  }

  protected receive(chunk: Buffer): void {
    this.heardMs = clock.now();
    if (this.rest === null) this.readArrived(chunk);
    else this.rest = Buffer.concat([this.rest, chunk]);
  }

  protected readArrived(chunk: Buffer): void {
    this.read(chunk);
  }

  /** Reads for at most `SLICE_MS`. The rest is read after other connections had their turn. */
  private read(chunk: Buffer): void {
    this.sinceMs = clock.now();
    const at = this.reader.read(chunk);
    // Done once for all window updates that arrived together.
    if (this.hasWindow) this.flushBlocked();
    this.hasWindow = false;
    if (at < chunk.length && !this.isOver) this.readLater(chunk.subarray(at));
  }

  protected readLater(rest: Buffer): void {
    this.rest = rest;
    this.socket.pause();
    this.later(() => this.guard(() => this.readRest()));
  }

  /** Runs a step after other connections had their turn. */
  protected later(step: () => void): void {
    clock.setImmediate(step);
  }

  protected readRest(): void {
    const { rest } = this;
    this.rest = null;
    if (rest !== null) this.read(rest);
    if (this.rest === null) this.setHeld(this.isHeld);
  }

  isLate(): boolean {
    this.steps = (this.steps + 1) % STEPS;
    return this.steps === 0 && clock.now() - this.sinceMs > SLICE_MS;
  }

  private flushBlocked(): void {
    for (const stream of this.blocked) stream.flush();
  }

  /** Called when the peer's first settings arrive. `direct`: the peer is one of our own clients. */
  protected sayHello(_direct: boolean): void {}
  /** Called when the peer's first settings are in effect. */
  protected onBegun(): void {}
  /** Called for a field block that belongs to no stream, or to an open one. */
  protected abstract onFields(id: number, fields: HeaderFields, last: boolean): void;
  /** Called when a stream is over. */
  protected onForgotten(): void {}
  protected onClosed(_why: string): void {}

  /** Runs the handler of a socket event. An exception closes this connection only. */
  protected guard(run: () => void): void {
    if (this.isOver) return;
    try {
      run();
    } catch (error) {
      if (error instanceof ConnectionError) this.fail(error);
      else {
        this.socket.destroy(error instanceof Error ? error : new Error(String(error)));
        this.close('the connection was closed after an internal error');
      }
    }
  }

  /** Closes the connection at once. */
  close(why: string): void {
    if (this.isOver) return;
    this.end(why);
    this.socket.destroy();
  }

  /** Sends the peer the reason of an error and closes the connection (§5.4.1). */
  protected fail({ reason, message }: ConnectionError): void {
    // Sending the reason can fail again if the peer does not read.
    if (this.isFailing) return;
    this.isFailing = true;
    if (!this.isBegun) this.sayHello(false);
    this.sayGoodbye(reason, message);
    this.flush();
    this.end(message);
    this.socket.end();
    clock.setTimeout(() => this.socket.destroy(), LINGER_MS).unref();
  }

  private end(why: string): void {
    this.isOver = true;
    this.allMemory.leave(this.memory);
    this.reader.stop();
    this.lose(this.streams.values(), why);
    this.onClosed(why);
  }

  /** Informs the owners of streams in steps, because there may be tens of thousands. */
  private lose(streams: Iterator<Stream>, why: string): void {
    for (let left = LOST_AT_ONCE; left > 0; left -= 1) {
      const { done, value } = streams.next();
      if (done === true) return;
      value.lose(why);
    }
    this.later(() => this.lose(streams, why));
  }

  protected sayGoodbye(reason: number, message: string): void {
    const text = Buffer.from(message);
    const payload = Buffer.alloc(8 + text.length);
    payload.writeUInt32BE(this.lastId);
    payload.writeUInt32BE(reason, 4);
    text.copy(payload, 8);
    this.writeFrame(frameOf(FrameType.GoAway, 0, 0, payload));
  }

  // What streams write: see `Carrier`

  writeFrame(frame: Buffer, written?: OnWritten): boolean {
    if (this.isOver) {
      written?.(new Error('the connection is closed'));
      return false;
    }
    if ((written !== undefined && this.streams.size < MANY_STREAMS) || frame.length > BATCH_BYTES) {
      this.flush();
      return this.give(frame, written);
    }
    if (written !== undefined) (this.waiting ??= []).push(written);
    this.out.reserve(frame.length);
    this.out.raw(frame);
    if (this.out.at > BATCH_BYTES) this.flush();
    else this.flushSoon();
    return true;
  }

  writeData(id: number, bytes: Uint8Array, written?: OnWritten): void {
    const { out } = this;
    if (this.isOver) {
      written?.(new Error('the connection is closed'));
      return;
    }
    out.reserve(HEAD_BYTES + bytes.length);
    writeHead(out.buffer, bytes.length, FrameType.Data, 0, id, out.at);
    out.at += HEAD_BYTES;
    out.raw(bytes);
    if (written !== undefined || out.at > BATCH_BYTES) this.flush(written);
    else this.flushSoon();
  }

  private flushSoon(): void {
    if (this.isScheduled) return;
    this.isScheduled = true;
    clock.setImmediate(() => {
      this.isScheduled = false;
      this.flush();
    });
  }

  protected flush(written?: OnWritten): void {
    const { out, waiting } = this;
    this.waiting = null;
    if (this.isOver) for (const one of waiting ?? []) one(new Error('the connection is closed'));
    if (out.at === 0 || this.isOver) return;
    const batch = out.handOver();
    this.give(batch, (error) => {
      out.takeBack(batch);
      if (waiting !== null) for (const one of waiting) one(error);
      written?.(error);
    });
  }

  /** Gives bytes to the socket, which may send them later. */
  private give(bytes: Buffer, written?: OnWritten): boolean {
    const { memory, socket } = this;
    if (socket.writableEnded) {
      written?.(new Error('the connection is closed'));
      return false;
    }
    memory.add(bytes.length);
    const isFree = socket.write(bytes, (error) => {
      memory.add(-bytes.length);
      written?.(error);
    });
    this.checkBackPressure();
    return isFree;
  }

  private checkBackPressure(): void {
    if (this.socket.writableLength > SENDING_BYTES && !this.memory.hasCapacity(0))
      this.fail(UNREAD);
    const mostBytes = this.memory.isOfStranger
      ? this.socket.writableHighWaterMark
      : this.backPressureBytes;
    if (this.isBackPressured || this.socket.writableLength <= mostBytes) return;
    this.isBackPressured = true;
    this.socket.pause();
  }

  private onDrain(): void {
    this.isBackPressured = false;
    this.setHeld(this.isHeld);
    this.flushBlocked();
  }

  setHeld(isHeld: boolean): void {
    this.isHeld = isHeld && this.isDirect;
    if (this.isHeld || this.isBackPressured || this.rest !== null) this.socket.pause();
    else this.socket.resume();
  }

  writeFields(id: number, block: Buffer, last: boolean): void {
    let flags = last ? Flag.EndStream : 0;
    let type: number = FrameType.Headers;
    let rest = this.isFirstBlock ? Buffer.concat([NO_TABLE, block]) : block;
    this.isFirstBlock = false;
    for (; rest.length > DEFAULT_FRAME_BYTES; rest = rest.subarray(DEFAULT_FRAME_BYTES)) {
      this.writeFrame(frameOf(type, flags, id, rest.subarray(0, DEFAULT_FRAME_BYTES)));
      type = FrameType.Continuation;
      flags = 0;
    }
    this.writeFrame(frameOf(type, flags | Flag.EndHeaders, id, rest));
  }

  spend(stream: Stream, wanted: number, least: number, isPaced: boolean): number {
    const allowed = Math.min(wanted, stream.sendWindow, this.sendWindow, this.peerFrameBytes);
    if (allowed < least || allowed <= 0) return 0;
    if (!isPaced && this.socket.writableLength > SENDING_BYTES) return 0;
    stream.sendWindow -= allowed;
    this.sendWindow -= allowed;
    return allowed;
  }

  hold(bytes: number): void {
    const hasCapacity = bytes <= 0 || this.memory.hasCapacity(bytes);
    this.memory.add(bytes);
    if (!hasCapacity && !this.isOver) this.fail(UNREAD);
  }

  block(stream: Stream): void {
    this.blocked.add(stream);
  }

  unblock(stream: Stream): void {
    this.blocked.delete(stream);
  }

  /** Called when our side of the stream has closed. */
  abstract onEnded(stream: Stream): void;

  forget(stream: Stream): void {
    this.blocked.delete(stream);
    if (!this.streams.delete(stream.id)) return;
    this.remember(stream.id, stream.isRead);
    this.onForgotten();
  }

  protected remember(id: number, wasRead: boolean): void {
    this.ended[this.endedAt % ENDED] = id * 2 + (wasRead ? 1 : 0);
    this.endedAt += 1;
  }

  // What the peer sends

  /** Opens the peer's window of the connection. */
  private credit(size: number): void {
    this.uncredited += size;
    if (this.uncredited <= CREDIT_BYTES) return;
    this.writeFrame(windowUpdate(0, this.uncredited));
    this.uncredited = 0;
  }

  beginData(id: number, size: number): void {
    this.credit(size);
    const stream = this.streams.get(id);
    this.current = null;
    if (stream === undefined) this.checkEnded(id);
    else if (stream.isRead) this.refuseLate(stream);
    else if (stream.isReset) return;
    else if (stream.receive(size)) this.current = stream;
    else this.resetStream(stream, Reason.FlowControl);
  }

  data(chunk: Buffer, start: number, end: number, last: boolean): void {
    const stream = this.current;
    if (stream === null || stream.isReset) return;
    if (stream.expected >= 0) {
      stream.expected -= end - start;
      if (stream.expected < 0 || (last && stream.expected > 0)) {
        this.resetStream(stream, Reason.Protocol);
        return;
      }
    }
    if (last) stream.isRead = true;
    stream.owner?.onData(chunk, start, end, last);
  }

  fieldBlock(id: number, block: Buffer, last: boolean): void {
    this.onFields(id, this.decoder.decode(block), last);
  }

  frame(type: number, flags: number, id: number, payload: Buffer): void {
    const stream = this.streams.get(id);
    if (type === FrameType.Settings) this.onSettings(flags, payload);
    else if (type === FrameType.Ping) {
      if ((flags & Flag.Ack) === 0) this.writeFrame(frameOf(type, Flag.Ack, 0, payload));
    } else if (type === FrameType.WindowUpdate) this.onWindow(id, stream, payload);
    else if (type === FrameType.ResetStream) {
      if (stream === undefined) this.checkBegun(id);
      else {
        stream.isRead = true;
        stream.lose('the peer reset the stream');
      }
    } else if (type === FrameType.PushPromise) {
      throw new ConnectionError(
        Reason.Protocol,
        'received an HTTP/2 PUSH_PROMISE frame, which is not allowed here',
      );
    } else if (type === FrameType.Priority && payload.length !== 5) {
      const error = new ConnectionError(
        Reason.FrameSize,
        `received an invalid HTTP/2 frame (PRIORITY of ${payload.length} bytes instead of 5)`,
      );
      if (stream === undefined) throw error;
      this.resetStream(stream, error.reason);
    }
  }

  private onSettings(flags: number, payload: Buffer): void {
    if ((flags & Flag.Ack) !== 0) {
      // The peer reads what we send, unlike a flood that writes and closes.
      this.memory.isNew = false;
      return;
    }
    let isDirect = false;
    let window = this.peerWindow;
    readSettings(payload, (id, value) => {
      if (id === Setting.InitialWindowSize) window = value;
      else if (id === Setting.MaxFrameSize) this.peerFrameBytes = value;
      else if (id === Setting.Direct) isDirect = true;
    });
    if (!this.isBegun) this.sayHello(isDirect);
    this.writeFrame(frameOf(FrameType.Settings, Flag.Ack, 0, EMPTY));
    this.resizeWindows(window);
    if (!this.isBegun) this.onBegun();
    this.isBegun = true;
  }

  private resizeWindows(window: number): void {
    const more = window - this.peerWindow;
    if (more === 0) return;
    this.peerWindow = window;
    for (const stream of this.streams.values()) {
      stream.sendWindow += more;
      if (stream.sendWindow > LARGEST_WINDOW_BYTES) {
        throw new ConnectionError(
          Reason.FlowControl,
          'received invalid HTTP/2 settings (they make a flow-control window too large)',
        );
      }
    }
    this.hasWindow = true;
  }

  private onWindow(id: number, stream: Stream | undefined, payload: Buffer): void {
    const more = payload.readUInt32BE() % 2 ** 31;
    if (id === 0) {
      this.sendWindow += more;
      if (more === 0)
        throw new ConnectionError(
          Reason.Protocol,
          'received an invalid HTTP/2 frame (WINDOW_UPDATE with an increment of 0)',
        );
      if (this.sendWindow > LARGEST_WINDOW_BYTES) {
        throw new ConnectionError(
          Reason.FlowControl,
          'received an invalid HTTP/2 frame (WINDOW_UPDATE makes the flow-control window too ' +
            'large)',
        );
      }
      this.hasWindow = true;
    } else if (stream === undefined) this.checkBegun(id);
    else if (stream.isReset) return;
    else if (more === 0) this.resetStream(stream, Reason.Protocol);
    else if (stream.sendWindow + more > LARGEST_WINDOW_BYTES) {
      this.resetStream(stream, Reason.FlowControl);
    } else {
      stream.sendWindow += more;
      if (stream.isWaiting) stream.flush();
    }
  }

  /** Handles an error that affects this stream only (§5.4.2). */
  protected resetStream(stream: Stream, reason: number): void {
    this.writeFrame(resetFrame(stream.id, reason));
    stream.lose('the peer violated the HTTP/2 protocol');
  }

  /** Handles a frame of a stream that the peer has already closed or reset. */
  protected refuseLate(stream: Stream): void {
    if (stream.isReset) throw lateFrame(stream.id);
    this.resetStream(stream, Reason.StreamClosed);
  }

  /** Only HEADERS and PRIORITY may name a stream that was not begun (§5.1, "idle"). */
  private checkBegun(id: number): void {
    if (id % 2 === 1 && id <= this.lastId) return;
    throw new ConnectionError(
      Reason.Protocol,
      `received an HTTP/2 frame for stream ${id}, which was not opened`,
    );
  }

  /** DATA of a closed stream is dropped, unless the peer had closed the stream before. */
  protected checkEnded(id: number): void {
    this.checkBegun(id);
    if (this.ended.includes(id * 2 + 1)) throw lateFrame(id);
  }

  /** True if we closed the stream, so the peer may not have received that yet. */
  protected wasLeft(id: number): boolean {
    return this.ended.includes(id * 2);
  }
}

/** A name with several addresses fails with the errors of all, and has no text of its own. */
function messageOf({ message, errors = [] }: Error & { errors?: Error[] }): string {
  return message || (errors.at(-1)?.message ?? 'the connection has failed');
}

function lateFrame(id: number): ConnectionError {
  return new ConnectionError(
    Reason.StreamClosed,
    `received an HTTP/2 frame for stream ${id}, which is closed`,
  );
}
