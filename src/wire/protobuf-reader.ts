import { Buffer } from 'node:buffer';

import type { ClientId } from '../core/common/ids.js';
import { type Int64, readInt64 } from '../core/common/int64.js';
import { CLIENT_ID_BYTES, WireError } from './binary.js';

const EMPTY = Buffer.alloc(0);
/** Node.js allocates smaller buffers from a pool. */
const PIECE_BYTES = 4000;
const INT64_BYTES = 10;
/** Makes a Buffer of existing memory as `subarray` does, in half the time of `Buffer.from`. */
const BufferView = Reflect.get(Buffer, Symbol.species) as new (
  memory: ArrayBufferLike,
  offset: number,
  length: number,
) => Buffer;

/**
 * Reads protobuf by hand: the counterpart of `ProtobufWriter`. Every read is checked against `end`.
 * Throws WireError where the bytes are not protobuf, or hold a number above 2⁵³ - 1.
 */
export class ProtobufReader {
  at = 0;
  end = 0;
  /** Memory of a copied part of the buffer, from which short values are taken. */
  private piece: ArrayBufferLike = EMPTY.buffer;
  /** Difference between a position in `piece` and the same one in the buffer. */
  private shift = 0;
  private pieceStart = 0;
  private pieceEnd = 0;
  /** Kept here, because V8 is slow to return the memory of a view. */
  private readonly memory: ArrayBufferLike;
  private readonly offset: number;

  constructor(
    readonly buffer: Buffer,
    /** If true, returned bytes refer to the buffer, and the caller must not keep them longer. */
    public lends = false,
  ) {
    this.end = buffer.length;
    this.memory = buffer.buffer;
    this.offset = buffer.byteOffset;
  }

  varint(): number {
    const { at } = this;
    const first = at < this.end ? this.buffer[at]! : 0x80;
    if (first >= 0x80) return this.longVarint();
    this.at = at + 1;
    return first;
  }

  /** Apart from `varint`, so that V8 inlines that one everywhere. */
  private longVarint(): number {
    const { buffer, end } = this;
    let value = 0;
    for (let { at } = this, shift = 0; shift < 28 && at < end; shift += 7) {
      const byte = buffer[at++]!;
      value |= (byte & 0x7f) << shift;
      if (byte >= 0x80) continue;
      this.at = at;
      return value;
    }
    this.at += 4;
    for (let factor = 2 ** 28; factor <= LAST_FACTOR; factor *= 128) {
      if (this.at >= end) throw new WireError('the protobuf message is truncated');
      const byte = buffer[this.at++]!;
      value += (byte & 0x7f) * factor;
      if (byte >= 0x80) continue;
      if (value > Number.MAX_SAFE_INTEGER) break;
      return value;
    }
    throw new WireError('a number in the protobuf message is larger than 2^53 - 1');
  }

  int64(): Int64 {
    const { buffer, at: start } = this;
    const end = Math.min(this.end, start + INT64_BYTES);
    while (this.at < end) if (buffer[this.at++]! < 0x80) return readInt64(buffer, start, this.at);
    throw new WireError('a protobuf varint is not terminated');
  }

  /** Reads the length of a field of bytes and returns where the field ends. */
  lengthEnd(): number {
    const length = this.varint();
    const end = this.at + length;
    if (end > this.end) throw new WireError('the protobuf message is truncated');
    return end;
  }

  binary(): string {
    const end = this.lengthEnd();
    const text = this.buffer.toString('latin1', this.at, end);
    this.at = end;
    return text;
  }

  /** Reads a UTF-8 text. */
  text(): string {
    const end = this.lengthEnd();
    const text = this.buffer.toString('utf8', this.at, end);
    this.at = end;
    return text;
  }

  /** Returns a copy unless `lends` is set, so that no value keeps its whole frame in memory. */
  bytes(): Uint8Array {
    const end = this.lengthEnd();
    const start = this.at;
    this.at = end;
    if (!this.lends) return this.copy(start, end);
    return start === end ? EMPTY : new Uint8Array(this.memory, this.offset + start, end - start);
  }

  /** Returns a copy of a part of the buffer. The caller has checked its bounds. */
  copy(start: number, end: number): Buffer {
    if (start === end) return EMPTY;
    if (start < this.pieceStart || end > this.pieceEnd) this.copyPiece(start, end);
    return new BufferView(this.piece, start + this.shift, end - start);
  }

  /**
   * Lets the values up to `end` share the memory of the buffer, if they are at least 1/16 of
   * it. For the many values of one answer, which the receiver keeps or drops together.
   */
  share(): void {
    if (this.lends || (this.end - this.at) * 16 < this.memory.byteLength) return;
    this.piece = this.memory;
    this.shift = this.offset;
    this.pieceStart = this.at;
    this.pieceEnd = this.end;
  }

  /** Copies several consecutive short values at once. They share the memory. */
  private copyPiece(start: number, end: number): void {
    const pieceEnd = Math.max(end, Math.min(start + PIECE_BYTES, this.buffer.length));
    const piece = Buffer.allocUnsafe(pieceEnd - start);
    this.buffer.copy(piece, 0, start, pieceEnd);
    this.piece = piece.buffer;
    this.shift = piece.byteOffset - start;
    this.pieceStart = start;
    this.pieceEnd = pieceEnd;
  }

  /** Reads a client id. Repeated ids share one string, which has its hash cached. */
  client(): ClientId {
    const end = this.lengthEnd();
    const start = this.at;
    this.at = end;
    if (end - start !== CLIENT_ID_BYTES) return this.buffer.toString('latin1', start, end);
    const place = this.buffer[start] ?? 0;
    const known = clients[place];
    if (known !== undefined && this.isAt(known.bytes, start, end)) return known.text;
    const text = this.buffer.toString('latin1', start, end);
    clients[place] = { bytes: Buffer.from(this.buffer.subarray(start, end)), text };
    return text;
  }

  /** Skips a field whose tag was just read. */
  skip(tag: number): void {
    switch (tag & 7) {
      case 0:
        this.varint();
        break;
      case 1:
        this.at += 8;
        break;
      case 2:
        this.at = this.lengthEnd();
        break;
      case 5:
        this.at += 4;
        break;
      default:
        throw new WireError(`a protobuf field has the unknown wire type ${tag & 7}`);
    }
    if (this.at > this.end) throw new WireError('the protobuf message is truncated');
  }

  private isAt(bytes: Buffer, start: number, end: number): boolean {
    if (bytes.length !== end - start) return false;
    for (let index = 0; index < bytes.length; index += 1) {
      if (bytes[index] !== this.buffer[start + index]) return false;
    }
    return true;
  }
}

/** The last client id for each first byte, which is random. */
const clients: ({ readonly bytes: Buffer; readonly text: string } | undefined)[] = Array.from(
  { length: 256 },
  () => undefined,
);
/** Factor of the eighth byte of a varint. With more bytes the number exceeds 2⁵³. */
const LAST_FACTOR = 128 ** 7;
