import { Buffer } from 'node:buffer';
import type { Socket } from 'node:net';

import { runFakeTicks } from '../../runtime/clock.js';
import { Http2Connection } from './connection.js';
import {
  DEFAULT_WINDOW_BYTES,
  FrameType,
  LARGEST_FRAME_BYTES,
  LARGEST_WINDOW_BYTES,
  PREFACE,
  Reason,
  Setting,
  settingsOf,
  windowUpdate,
} from './frame.js';
import type { HeaderFields } from './hpack.js';
import { Memory } from './memory.js';
import { type OnWritten, Stream, type StreamOwner } from './stream.js';

/** Bytes that a server may send on a stream of a shared connection before they are read. */
const SHARED_WINDOW_BYTES = 4 * 1024 * 1024;

function helloOf(windowBytes: number, ...more: [number, number][]): Buffer {
  return Buffer.concat([
    PREFACE,
    settingsOf([
      ...more,
      [Setting.HeaderTableSize, 0],
      [Setting.EnablePush, 0],
      [Setting.InitialWindowSize, windowBytes],
      [Setting.MaxFrameSize, LARGEST_FRAME_BYTES],
    ]),
    windowUpdate(0, LARGEST_WINDOW_BYTES - DEFAULT_WINDOW_BYTES),
  ]);
}

/** First bytes that a client sends. A server that supports `Direct` then accepts large frames. */
const HELLO = {
  direct: helloOf(LARGEST_WINDOW_BYTES, [Setting.Direct, 1]),
  shared: helloOf(SHARED_WINDOW_BYTES),
} as const;
/** Limit of the data that waits because the server does not accept it. */
const UNSENT_BYTES = 256 * 1024 * 1024;

export interface ConnectionCallbacks {
  /** The server's settings have arrived. */
  onBegun(): void;
  /** The server takes no further requests. It still answers those that it has begun. */
  onGoAway?(): void;
  onClosed(why: string): void;
}

/** Receives what a server sends on one stream. */
export interface ClientOwner extends StreamOwner {
  /** The head or the end of the answer has arrived. */
  onFields(fields: HeaderFields, last: boolean): void;
  /** The server has refused the stream before it read the request (§8.7). */
  onRefused?(): void;
}

/** The client's end of a connection. Its socket does not keep the process alive. */
export class ClientConnection extends Http2Connection {
  /** `isDirect`: the connection has one stream, and no flow control but TCP's. */
  constructor(
    socket: Socket,
    isDirect: boolean,
    private readonly callbacks: ConnectionCallbacks,
  ) {
    super(socket, new Memory(UNSENT_BYTES));
    this.isDirect = isDirect;
    // The server reads no more until its answers are read, so each end would wait for the other.
    this.backPressureBytes = Infinity;
    this.reader.maxFrameBytes = LARGEST_FRAME_BYTES;
    runFakeTicks();
    socket.unref();
    socket.write(isDirect ? HELLO.direct : HELLO.shared);
  }

  /** True when all numbers of streams are used, so that a new connection is needed. */
  get isExhausted(): boolean {
    return this.lastId >= 2 ** 31 - 1;
  }

  /** Sends a request; `block`: its encoded fields. */
  begin(block: Buffer, owner: ClientOwner): Stream {
    // Streams of clients have odd numbers.
    this.lastId += this.lastId === 0 ? 1 : 2;
    const windowBytes = this.isDirect ? LARGEST_WINDOW_BYTES : SHARED_WINDOW_BYTES;
    const stream = new Stream(this, this.lastId, this.peerWindow, windowBytes);
    stream.owner = owner;
    this.streams.set(stream.id, stream);
    this.writeFields(stream.id, block, false);
    return stream;
  }

  override writeFrame(frame: Buffer, written?: OnWritten): boolean {
    runFakeTicks();
    return super.writeFrame(frame, written);
  }

  override frame(type: number, flags: number, id: number, payload: Buffer): void {
    if (type === FrameType.GoAway) this.callbacks.onGoAway?.();
    const owner = type === FrameType.ResetStream ? this.ownerOf(id) : undefined;
    if (owner !== undefined && payload.readUInt32BE() === Reason.Refused) owner.onRefused?.();
    super.frame(type, flags, id, payload);
    // `Stream.lose` does not notify an owner that has closed its side and waits for the window.
    owner?.onGone('the peer reset the stream');
  }

  protected override onBegun(): void {
    this.callbacks.onBegun();
  }

  protected onFields(id: number, fields: HeaderFields, last: boolean): void {
    const stream = this.streams.get(id);
    if (stream === undefined) this.checkEnded(id);
    else if (!stream.isReset) {
      stream.isRead = last;
      this.ownerOf(id)?.onFields(fields, last);
    }
  }

  onEnded(): void {}

  protected override onClosed(why: string): void {
    this.callbacks.onClosed(why);
  }

  private ownerOf(id: number): ClientOwner | undefined {
    return this.streams.get(id)?.owner as ClientOwner | undefined;
  }
}
