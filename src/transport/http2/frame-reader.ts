import { Buffer } from 'node:buffer';

import {
  ConnectionError,
  DEFAULT_FRAME_BYTES,
  Flag,
  FrameType,
  HEAD_BYTES,
  Reason,
  streamOf,
} from './frame.js';

/** Receives the frames that arrive on a connection. */
export interface FrameSink {
  /** A DATA frame begins; `size` bytes count for flow control. */
  beginData(stream: number, size: number): void;
  /** A part of the content of that frame; `last`: the stream ends with it. */
  data(chunk: Buffer, start: number, end: number, last: boolean): void;
  /** A whole field block; `last`: the stream ends with it. */
  fieldBlock(stream: number, block: Buffer, last: boolean): void;
  /** True if enough was read in this turn of the event loop. */
  isLate(): boolean;
  /** Any other frame that the standard defines. */
  frame(type: number, flags: number, stream: number, payload: Buffer): void;
}

/** Largest field block, all fragments together; our own blocks have a few hundred bytes. */
const BLOCK_BYTES = 64 * 1024;
/** Most fragments of a block, as empty ones cost nothing to send (CVE-2024-27316 and others). */
const BLOCK_PARTS = 16;
/** Length of the priority before the fragment, in HEADERS with the PRIORITY flag. */
const PRIORITY_BYTES = 5;
const EMPTY = Buffer.alloc(0);

/**
 * Reads the frames of one direction of a connection from chunks of any size (RFC 9113, §4 and the
 * formats of §6). Content of DATA is handed on as it arrives and is never copied here. Throws
 * `ConnectionError` for the first frame that breaks a rule.
 */
export class FrameReader {
  private readonly head = Buffer.alloc(HEAD_BYTES);
  private headAt = 0;
  private isStopped = false;
  private isFirst = true;
  private type = 0;
  private flags = 0;
  private stream = 0;
  /** Bytes of the current frame's payload (for DATA: of its content) that have not arrived. */
  private left = 0;
  /** Bytes to skip: padding after the content of DATA, or the payload of an unknown frame. */
  private skipped = 0;
  /** True if the next byte is the length of the padding of DATA. */
  private isPadLengthNext = false;
  /** Gathers the payload of a frame that arrives in several chunks. */
  private payload = EMPTY;
  private payloadAt = 0;
  /** The stream whose field block continues in the next frame; 0 if there is none. */
  private openBlock = 0;
  private isLastBlock = false;
  private parts: Buffer[] = [];
  private partsBytes = 0;

  constructor(
    private readonly sink: FrameSink,
    /** Largest payload of DATA that our settings allow. */
    public maxFrameBytes = DEFAULT_FRAME_BYTES,
  ) {}

  /** Returns where it stopped: at the end, or earlier because the sink is late. */
  read(chunk: Buffer): number {
    for (let at = 0; at < chunk.length && !this.isStopped;) {
      if (this.headAt < HEAD_BYTES) at = this.readHead(chunk, at);
      else if (this.type === FrameType.Data && this.left > 0) at = this.readData(chunk, at);
      else if (this.left > 0) at = this.readPayload(chunk, at);
      else {
        const end = Math.min(chunk.length, at + this.skipped);
        this.skipped -= end - at;
        at = end;
      }
      if (this.headAt < HEAD_BYTES || this.left + this.skipped > 0) continue;
      this.headAt = 0;
      if (this.sink.isLate()) return at;
    }
    return chunk.length;
  }

  /** True if so many further bytes all belong to a DATA frame, and do not complete it. */
  isWithinData(bytes: number): boolean {
    return this.type === FrameType.Data && bytes < this.left;
  }

  /** Returns the streams that the frames in the next chunk reset, without reading it. */
  resetsIn(chunk: Buffer): Set<number> {
    const streams = new Set<number>();
    if (this.headAt % HEAD_BYTES > 0 || this.isPadLengthNext) return streams;
    let at = this.left + this.skipped;
    for (; at + HEAD_BYTES <= chunk.length; at += HEAD_BYTES + chunk.readUIntBE(at, 3)) {
      if (chunk[at + 3] === FrameType.ResetStream) streams.add(streamOf(chunk, at));
    }
    return streams;
  }

  /** Ignores all that follows. */
  stop(): void {
    this.isStopped = true;
  }

  private readHead(chunk: Buffer, start: number): number {
    if (this.headAt === 0 && chunk.length - start >= HEAD_BYTES) {
      this.begin(chunk, start);
      return start + HEAD_BYTES;
    }
    const end = Math.min(chunk.length, start + HEAD_BYTES - this.headAt);
    chunk.copy(this.head, this.headAt, start, end);
    this.headAt += end - start;
    if (this.headAt === HEAD_BYTES) this.begin(this.head, 0);
    return end;
  }

  private begin(head: Buffer, at: number): void {
    const size = head.readUIntBE(at, 3);
    const type = head[at + 3]!;
    const flags = head[at + 4]!;
    const stream = streamOf(head, at);
    this.headAt = HEAD_BYTES;
    this.type = type;
    this.flags = flags;
    this.stream = stream;
    this.left = size;
    if (this.isFirst && (type !== FrameType.Settings || (flags & Flag.Ack) !== 0)) {
      fail(Reason.Protocol, 'the first frame is not SETTINGS');
    }
    this.isFirst = false;
    // Other frames are gathered in memory, and none of them needs to be larger.
    const most = type === FrameType.Data ? this.maxFrameBytes : DEFAULT_FRAME_BYTES;
    if (size > most) fail(Reason.FrameSize, `it has ${size} bytes; the limit is ${most}`);
    const continues = type === FrameType.Continuation;
    if (continues ? stream !== this.openBlock || stream === 0 : this.openBlock !== 0) {
      fail(Reason.Protocol, 'CONTINUATION is missing or unexpected');
    }
    checkHead(type, flags, stream, size);
    if (type === FrameType.Data) {
      this.sink.beginData(stream, size);
      this.isPadLengthNext = (flags & Flag.Padded) !== 0;
      if (size === 0) this.sink.data(EMPTY, 0, 0, (flags & Flag.EndStream) !== 0);
    } else if (type > FrameType.Continuation) {
      this.skipped = size;
      this.left = 0;
    } else if (size === 0) this.end(EMPTY);
  }

  private readData(chunk: Buffer, start: number): number {
    if (this.isPadLengthNext) {
      this.isPadLengthNext = false;
      this.skipped = chunk[start]!;
      this.left -= 1 + this.skipped;
      if (this.left < 0) fail(Reason.Protocol, 'it has more padding than payload');
      if (this.left === 0) this.sink.data(EMPTY, 0, 0, this.isLast);
      return start + 1;
    }
    const end = Math.min(chunk.length, start + this.left);
    this.left -= end - start;
    this.sink.data(chunk, start, end, this.left === 0 && this.isLast);
    return end;
  }

  private get isLast(): boolean {
    return (this.flags & Flag.EndStream) !== 0;
  }

  private readPayload(chunk: Buffer, start: number): number {
    const { left } = this;
    const end = Math.min(chunk.length, start + left);
    this.left -= end - start;
    if (this.payload === EMPTY) {
      if (this.left === 0) {
        this.end(chunk.subarray(start, end));
        return end;
      }
      this.payload = Buffer.allocUnsafe(left);
      this.payloadAt = 0;
    }
    chunk.copy(this.payload, this.payloadAt, start, end);
    this.payloadAt += end - start;
    if (this.left === 0) {
      const { payload } = this;
      this.payload = EMPTY;
      this.end(payload);
    }
    return end;
  }

  private end(payload: Buffer): void {
    const { type, flags, stream } = this;
    if (type === FrameType.Headers) {
      const fragment = unpadded(payload, flags);
      const hasPriority = (flags & Flag.Priority) !== 0;
      if (hasPriority && fragment.length < PRIORITY_BYTES) {
        fail(Reason.FrameSize, 'HEADERS with the PRIORITY flag, but no priority fields');
      }
      this.isLastBlock = this.isLast;
      this.addPart(hasPriority ? fragment.subarray(PRIORITY_BYTES) : fragment);
    } else if (type === FrameType.Continuation) this.addPart(payload);
    else this.sink.frame(type, flags, stream, payload);
  }

  private addPart(fragment: Buffer): void {
    const { stream, parts, isLastBlock } = this;
    const isWhole = (this.flags & Flag.EndHeaders) !== 0;
    if (isWhole && parts.length === 0) {
      this.openBlock = 0;
      this.sink.fieldBlock(stream, fragment, isLastBlock);
      return;
    }
    this.openBlock = stream;
    // Copied, because a part of a chunk would keep the whole chunk in memory.
    parts.push(Buffer.from(fragment));
    this.partsBytes += fragment.length;
    if (parts.length > BLOCK_PARTS || this.partsBytes > BLOCK_BYTES) {
      fail(
        Reason.Calm,
        `its header block has more than ${BLOCK_PARTS} frames or ${BLOCK_BYTES} bytes`,
      );
    }
    if (!isWhole) return;
    this.openBlock = 0;
    this.parts = [];
    this.partsBytes = 0;
    this.sink.fieldBlock(stream, Buffer.concat(parts), isLastBlock);
  }
}

function fail(reason: number, what: string): never {
  throw new ConnectionError(reason, `received an invalid HTTP/2 frame (${what})`);
}

/** Checks which stream a frame names and how long it is, type by type (§6.1 to §6.10). */
function checkHead(type: number, flags: number, stream: number, size: number): void {
  switch (type) {
    case FrameType.Data:
    case FrameType.Headers:
      if (stream === 0) fail(Reason.Protocol, 'DATA or HEADERS on stream 0');
      if ((flags & Flag.Padded) !== 0 && size === 0)
        fail(Reason.FrameSize, 'it is marked as padded, but is empty');
      return;
    case FrameType.Priority:
    case FrameType.PushPromise:
      if (stream === 0) fail(Reason.Protocol, 'PRIORITY or PUSH_PROMISE on stream 0');
      return;
    case FrameType.ResetStream:
      if (stream === 0) fail(Reason.Protocol, 'RST_STREAM on stream 0');
      if (size !== 4) fail(Reason.FrameSize, `RST_STREAM of ${size} bytes`);
      return;
    case FrameType.Settings:
      if (stream !== 0) fail(Reason.Protocol, 'SETTINGS on a stream other than 0');
      if (size % 6 !== 0 || ((flags & Flag.Ack) !== 0 && size !== 0)) {
        fail(Reason.FrameSize, `SETTINGS of ${size} bytes`);
      }
      return;
    case FrameType.Ping:
      if (stream !== 0) fail(Reason.Protocol, 'PING on a stream other than 0');
      if (size !== 8) fail(Reason.FrameSize, `PING of ${size} bytes`);
      return;
    case FrameType.GoAway:
      if (stream !== 0) fail(Reason.Protocol, 'GOAWAY on a stream other than 0');
      if (size < 8) fail(Reason.FrameSize, `GOAWAY of ${size} bytes`);
      return;
    case FrameType.WindowUpdate:
      if (size !== 4) fail(Reason.FrameSize, `WINDOW_UPDATE of ${size} bytes`);
      return;
    default:
  }
}

/** Returns the payload of HEADERS without its padding (§6.2). */
function unpadded(payload: Buffer, flags: number): Buffer {
  if ((flags & Flag.Padded) === 0) return payload;
  const end = payload.length - payload[0]!;
  if (end < 1) fail(Reason.Protocol, 'it has more padding than payload');
  return payload.subarray(1, end);
}
