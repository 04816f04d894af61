import { Buffer } from 'node:buffer';
import type { Socket } from 'node:net';

import { Http2Connection } from './connection.js';
import {
  ConnectionError,
  DEFAULT_WINDOW_BYTES,
  frameOf,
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
import { Stream, type StreamOwner } from './stream.js';

/** First bytes that a client sends. A server that supports `Direct` then accepts large frames. */
const HELLO = Buffer.concat([
  PREFACE,
  settingsOf([
    [Setting.Direct, 1],
    [Setting.HeaderTableSize, 0],
    [Setting.EnablePush, 0],
    [Setting.InitialWindowSize, LARGEST_WINDOW_BYTES],
    [Setting.MaxFrameSize, LARGEST_FRAME_BYTES],
  ]),
  windowUpdate(0, LARGEST_WINDOW_BYTES - DEFAULT_WINDOW_BYTES),
]);
/** Limit of the data that waits because the server does not accept it. */
const UNSENT_BYTES = 256 * 1024 * 1024;
/** The only stream of a connection; streams of clients have odd numbers. */
const STREAM = 1;

/** Receives what a server sends on the only stream. */
export interface ClientOwner extends StreamOwner {
  /** The server's settings have arrived. Nothing that was written before has left. */
  onBegun(): void;
  /** The head or the end of the answer has arrived. */
  onFields(fields: HeaderFields, last: boolean): void;
}

/** The client's end of a connection with one stream. */
export class ClientConnection extends Http2Connection {
  constructor(
    socket: Socket,
    private readonly owner: ClientOwner,
  ) {
    super(socket, new Memory(UNSENT_BYTES));
    this.isDirect = true;
    // The server reads no more until its answers are read, so each end would wait for the other.
    this.cloggedBytes = Infinity;
    this.reader.maxFrameBytes = LARGEST_FRAME_BYTES;
    socket.write(HELLO);
  }

  /** Sends the request; `block`: its encoded fields. */
  begin(block: Buffer): Stream {
    this.lastId = STREAM;
    const stream = new Stream(this, STREAM, this.peerWindow, LARGEST_WINDOW_BYTES);
    stream.owner = this.owner;
    this.streams.set(STREAM, stream);
    this.writeFields(STREAM, block, false);
    return stream;
  }

  ping(): void {
    this.writeFrame(frameOf(FrameType.Ping, 0, 0, Buffer.alloc(8)));
  }

  protected override onBegun(): void {
    this.owner.onBegun();
  }

  protected onFields(id: number, fields: HeaderFields, last: boolean): void {
    if (id !== STREAM) throw new ConnectionError(Reason.Protocol, `fields of stream ${id}`);
    const stream = this.streams.get(id);
    if (stream === undefined || stream.isReset) return;
    stream.isRead = last;
    this.owner.onFields(fields, last);
  }

  onEnded(): void {}

  protected override onClosed(why: string): void {
    this.owner.onGone(why);
  }
}
