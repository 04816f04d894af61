import type { Buffer } from 'node:buffer';

import {
  Flag,
  frameOf,
  FrameType,
  HEAD_BYTES,
  resetFrame,
  windowUpdate,
  writeHead,
} from './frame.js';
import { OBJECT_BYTES } from '../limits.js';
import type { MemoryShare } from './memory.js';
import type { RequestHead } from './request-head.js';

/** Called once when the system has taken the bytes, or with an error if it never will. */
export type OnWritten = (error?: Error | null) => void;

/** Serves a stream, or waits for its answer. */
export interface StreamOwner {
  /** Receives a part of the body; `last`: the final one. The owner must copy what it keeps. */
  onData(chunk: Buffer, start: number, end: number, last: boolean): void;
  /** The peer reset the stream or is gone, so nothing that is written arrives any more. */
  onGone(why: string): void;
  /** Everything that was written has left. */
  onCapacity?(): void;
  /** Called every few seconds. */
  onTime?(now: number): void;
  /** The server is about to stop: a request that never finishes by itself should close now. */
  onDrain?(): void;
}

/** What a call uses of its stream. A request of HTTP/1.1 and a gateway provide the same. */
export type CallStream = Pick<
  Stream,
  'id' | 'memory' | 'head' | 'write' | 'writePart' | 'end' | 'pause' | 'resume' | 'finish'
>;

/** Returns the owner that serves a request. */
export type ServeCall = (stream: CallStream, head: RequestHead) => StreamOwner;

/** A DATA frame that waits for the peer's windows. `at`: number of its bytes that have left. */
interface Waiting {
  readonly frame: Uint8Array;
  at: number;
  readonly written: OnWritten | undefined;
  /** False if the writer counts its memory. */
  readonly isHeld: boolean;
}

/** Window updates are sent after this number of bytes, or half a window if that is less. */
const CREDIT_BYTES = 256 * 1024;

/** The connection of a stream, as far as the stream uses it. */
interface Carrier {
  readonly memory: MemoryShare;
  /** Writes encoded fields; `last`: our side of the stream ends with them. */
  writeFields(id: number, block: Buffer, last: boolean): void;
  /** With `written` and few streams, the frame leaves now. Otherwise it leaves with others. */
  writeFrame(frame: Buffer, written?: OnWritten): boolean;
  /** Copies the bytes into a DATA frame. With `written` it leaves now. */
  writeData(id: number, bytes: Uint8Array, written?: OnWritten): void;
  /**
   * Takes up to `wanted` bytes from the windows, for one frame; 0 when there are not `least`.
   * `isPaced`: the stream waits for its frames to be written, and has few on their way.
   */
  spend(stream: Stream, wanted: number, least: number, isPaced: boolean): number;
  /** Counts what waits for the peer's windows, in bytes. */
  hold(bytes: number): void;
  /** Stops or resumes reading from a stream, by its window or by not reading the connection. */
  setHeld(isHeld: boolean): void;
  /** Registers the stream to try again when there is room. */
  block(stream: Stream): void;
  unblock(stream: Stream): void;
  onEnded(stream: Stream): void;
  forget(stream: Stream): void;
}

/** One stream of a connection: its states (RFC 9113, §5.1) and its flow control (§6.9). */
export class Stream {
  owner: StreamOwner | null = null;
  /** True if the peer closed its side or reset the stream, so nothing more may arrive. */
  isRead = false;
  /** True if either end reset the stream, so nothing more may be sent. */
  isReset = false;
  /** Bytes that the peer still accepts. */
  sendWindow: number;
  /** Bytes of the body that are still to come; -1 if unknown. */
  expected = -1;
  /** Bytes received since the peer's window was last opened. */
  private uncredited = 0;
  private isPaused = false;
  private waiting: Waiting[] = [];
  /** Index of the next frame in `waiting`. */
  private next = 0;
  /** Field block that closes our side when all is written; empty if only the end is sent. */
  private trailers: Buffer | null = null;
  private isEnded = false;

  constructor(
    private readonly connection: Carrier,
    readonly id: number,
    sendWindow: number,
    private readonly receiveWindow: number,
  ) {
    this.sendWindow = sendWindow;
  }

  /** Sends encoded header fields; the body follows. */
  head(block: Buffer): void {
    if (!this.isReset) this.connection.writeFields(this.id, block, false);
  }

  /**
   * Writes a part of the body. `frame` begins with `HEAD_BYTES` free bytes. With `written` it
   * leaves at once and in its own memory, otherwise with other frames of this turn of the loop.
   */
  write(frame: Buffer, written?: OnWritten): boolean {
    const { connection, id } = this;
    const size = frame.length - HEAD_BYTES;
    if (this.isReset) {
      written?.(new Error('the HTTP/2 stream is closed'));
      return false;
    }
    const isPaced = written !== undefined;
    if (!this.isWaiting && connection.spend(this, size, size, isPaced) === size) {
      writeHead(frame, size, FrameType.Data, 0, id);
      return connection.writeFrame(frame, written);
    }
    this.waiting.push({ frame, at: HEAD_BYTES, written, isHeld: true });
    this.hold(size + OBJECT_BYTES, written);
    this.flush();
    return false;
  }

  /** Like `write`, for bytes that have no room before them, and whose memory the caller counts. */
  writePart(bytes: Uint8Array, written: OnWritten): void {
    if (this.isReset) {
      written(new Error('the HTTP/2 stream is closed'));
      return;
    }
    this.waiting.push({ frame: bytes, at: 0, written, isHeld: false });
    this.flush();
  }

  /** Closes our side after everything that was written; `trailers`: encoded fields, or empty. */
  end(trailers: Buffer): void {
    this.trailers = trailers;
    if (this.isReset) this.finish();
    else this.flush();
  }

  /** Closes the stream at once, in both directions. */
  reset(reason: number): void {
    if (!this.isReset) this.connection.writeFrame(resetFrame(this.id, reason));
    this.finish();
  }

  /** The memory share that counts what is kept for this stream. */
  get memory(): MemoryShare {
    return this.connection.memory;
  }

  /** True if a frame waits for the peer's window. */
  get isWaiting(): boolean {
    return this.next < this.waiting.length;
  }

  /**
   * Stops opening the peer's window until `resume`. `isHeld`: the connection is not read either, if
   * it has no flow control but TCP's. Pings are not answered then.
   */
  pause(isHeld = true): void {
    this.isPaused = true;
    this.connection.setHeld(isHeld);
  }

  resume(): void {
    this.isPaused = false;
    this.connection.setHeld(false);
    this.credit();
  }

  /** Counts a DATA frame. Returns false if it exceeds the window. */
  receive(size: number): boolean {
    this.uncredited += size;
    if (this.uncredited > this.receiveWindow) return false;
    if (!this.isPaused) this.credit();
    return true;
  }

  private credit(): void {
    if (this.isRead || this.isReset) return;
    if (this.uncredited < Math.min(this.receiveWindow / 2, CREDIT_BYTES)) return;
    this.connection.writeFrame(windowUpdate(this.id, this.uncredited));
    this.uncredited = 0;
  }

  /** Sends waiting frames, as far as the peer's windows allow. */
  flush(): void {
    const { connection } = this;
    while (this.isWaiting && !this.isReset) {
      const next = this.waiting[this.next]!;
      const size = connection.spend(this, next.frame.length - next.at, 1, false);
      if (size === 0 && next.at < next.frame.length) {
        connection.block(this);
        return;
      }
      const part = next.frame.subarray(next.at, next.at + size);
      next.at += size;
      const isWhole = next.at === next.frame.length;
      if (next.isHeld) this.hold(isWhole ? -size - OBJECT_BYTES : -size, next.written);
      if (isWhole) this.forgetNext();
      connection.writeData(this.id, part, isWhole ? next.written : undefined);
    }
    if (this.isReset) return;
    connection.unblock(this);
    const { trailers } = this;
    if (trailers === null || this.isEnded) {
      this.owner?.onCapacity?.();
      return;
    }
    this.isEnded = true;
    if (trailers.length > 0) connection.writeFields(this.id, trailers, true);
    else connection.writeFrame(frameOf(FrameType.Data, Flag.EndStream, this.id, trailers));
    connection.onEnded(this);
  }

  /** Marks the stream as lost. The owner must still call `finish` or close the stream. */
  lose(why: string): void {
    if (this.isReset) return;
    this.isReset = true;
    this.dropWaiting();
    if (this.trailers === null || this.isEnded) this.owner?.onGone(why);
    else this.finish();
  }

  /** Closes the stream, and the connection forgets it. */
  finish(): void {
    this.isReset = true;
    this.dropWaiting();
    this.connection.forget(this);
  }

  private hold(bytes: number, written: OnWritten | undefined): void {
    if (written === undefined) this.memory.unsentBytes += bytes;
    this.connection.hold(bytes);
  }

  /** Advances an index, because `shift` copies a long list each time. */
  private forgetNext(): void {
    this.next += 1;
    if (this.next < this.waiting.length / 2) return;
    this.waiting = this.waiting.slice(this.next);
    this.next = 0;
  }

  private dropWaiting(): void {
    const waiting = this.waiting.slice(this.next);
    this.waiting = [];
    this.next = 0;
    for (const { frame, at, written, isHeld } of waiting) {
      if (isHeld) this.hold(at - frame.length - OBJECT_BYTES, written);
      written?.(new Error('the HTTP/2 stream is closed'));
    }
  }
}
