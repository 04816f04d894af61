import { Buffer } from 'node:buffer';

import { type Int64, writeInt64 } from '../core/common/int64.js';

/** For shorter strings a loop is faster than the call into the runtime. */
const SHORT = 32;
const NO_MEMORY: Buffer = Buffer.alloc(0);
/** Returned memory, shared by all writers of the process. */
const spares: Buffer[] = [];
/** Like `spares`, for large messages only, so that a small one never holds much memory. */
const largeSpares: Buffer[] = [];

/**
 * Writes protobuf by hand, for the few messages that every operation needs. Produces the same bytes
 * as the generated code, in one pass into one reused buffer. Fields are in the declared order, and
 * those with their default value are omitted (protobuf encoding, "Default values").
 */
export class ProtobufWriter {
  /** Allocated by the first `reserve`, so that an idle writer holds no memory. */
  buffer = NO_MEMORY;
  /** Bytes written so far. */
  at = 0;

  /** `isForServers`: it may reuse large buffers, which a client could hold by not reading. */
  constructor(private readonly isForServers = false) {}

  /** Returns a copy of the written bytes and resets the writer. */
  take(): Buffer {
    const copy = Buffer.allocUnsafe(this.at);
    this.buffer.copy(copy, 0, 0, this.at);
    this.at = 0;
    if (this.buffer.length > SMALL_BYTES) {
      keep(this.buffer);
      this.buffer = NO_MEMORY;
    }
    return copy;
  }

  /**
   * Returns the written bytes without a copy, with `HEADROOM` free bytes before them. The writer
   * continues in other memory.
   */
  handOver(): Buffer {
    // An empty message needs the headroom, too.
    if (this.buffer === NO_MEMORY) this.reserve(1);
    const written = this.buffer.subarray(0, this.at);
    this.buffer = NO_MEMORY;
    this.at = 0;
    return written;
  }

  /** Takes back the memory that `handOver` returned, for reuse. */
  takeBack(written: Buffer): void {
    keep(Buffer.from(written.buffer, HEADROOM));
  }

  /** Ensures room for `size` more bytes. Call it before any method below. */
  reserve(size: number): void {
    if (this.at + size <= this.buffer.length) return;
    if (this.buffer === NO_MEMORY) {
      this.buffer = spares.pop() ?? memoryOf(START_BYTES);
      if (size <= this.buffer.length) return;
    }
    const wanted = Math.max(this.buffer.length * 2, this.at + size);
    const isLarge = this.isForServers && wanted > SMALL_BYTES && wanted <= LARGE_BYTES;
    const larger = isLarge ? (largeSpares.pop() ?? memoryOf(LARGE_BYTES)) : memoryOf(wanted);
    this.buffer.copy(larger, 0, 0, this.at);
    // The next large message begins with small memory again.
    if (isLarge) keep(this.buffer);
    this.buffer = larger;
  }

  /** Writes an integer from 0 to 2⁵³ - 1 with its tag, for fields up to 15. Omits 0. */
  number(tag: number, value: number): void {
    if (value === 0) return;
    this.buffer[this.at++] = tag;
    this.varint(value);
  }

  /** Writes an `int64` in at most ten bytes, after its tag of any field. Omits 0. */
  int64(tag: number, value: Int64): void {
    if (value === 0) return;
    this.varint(tag);
    this.at = writeInt64(this.buffer, this.at, value);
  }

  /** Like `number`, for a field above 15, whose tag has two bytes. */
  farNumber(field: number, value: number): void {
    if (value === 0) return;
    this.varint(field * 8);
    this.varint(value);
  }

  /** Writes a packed list of integers, for a field above 15. */
  farNumbers(field: number, values: readonly number[]): void {
    const start = this.beginFar(field, 0);
    for (const value of values) this.varint(value);
    this.end(start, 0);
  }

  /** Writes ASCII text, or a string of bytes, for a field above 15. */
  farAscii(field: number, text: string): void {
    this.varint(field * 8 + 2);
    this.varint(text.length);
    this.at += this.buffer.write(text, this.at, text.length, 'latin1');
  }

  /** Like `bytes`, for a field above 15. */
  farBytes(field: number, bytes: Uint8Array): void {
    if (bytes.length === 0) return;
    this.varint(field * 8 + 2);
    this.varint(bytes.length);
    this.raw(bytes);
  }

  boolean(tag: number, value: boolean): void {
    if (value) this.number(tag, 1);
  }

  /** Writes integers in one packed field, zeros included. */
  packed(tag: number, values: readonly number[]): void {
    if (values.length === 0) return;
    const start = this.begin(tag, values.length);
    for (const value of values) this.varint(value);
    this.end(start, values.length);
  }

  /** Like `packed`, for a field of `sint64`, which is encoded as 0, -1, 1, -2, 2, … */
  packedSigned(tag: number, values: readonly number[]): void {
    const start = this.begin(tag, values.length);
    for (const value of values) {
      // Twice the number may not be exact, so the first byte is made apart.
      const half = value < 0 ? -value - 1 : value;
      this.buffer[this.at++] = 2 * (half % 64) + Number(value < 0) + (half < 64 ? 0 : 0x80);
      if (half >= 64) this.varint(Math.floor(half / 64));
    }
    this.end(start, values.length);
  }

  /** Writes a string of characters 0–255, one byte each. Omits ''. */
  binary(tag: number, text: string): void {
    const { length } = text;
    if (length === 0) return;
    this.buffer[this.at++] = tag;
    this.varint(length);
    if (length <= SHORT) {
      for (let index = 0; index < length; index += 1) {
        this.buffer[this.at + index] = text.charCodeAt(index);
      }
    } else this.buffer.write(text, this.at, length, 'latin1');
    this.at += length;
  }

  /** Writes bytes. Omits empty ones. */
  bytes(tag: number, bytes: Uint8Array): void {
    if (bytes.length === 0) return;
    this.message(tag, bytes);
  }

  /** Writes an encoded message, even an empty one. */
  message(tag: number, bytes: Uint8Array): void {
    this.buffer[this.at++] = tag;
    this.varint(bytes.length);
    this.buffer.set(bytes, this.at);
    this.at += bytes.length;
  }

  /** Writes encoded fields with their tags. */
  raw(bytes: Uint8Array): void {
    this.buffer.set(bytes, this.at);
    this.at += bytes.length;
  }

  /** Begins a message of unknown length and returns its start. A good `guess` avoids moving it. */
  begin(tag: number, guess: number): number {
    this.buffer[this.at++] = tag;
    const start = this.at + varintBytes(guess);
    this.at = start;
    return start;
  }

  /** Like `begin`, for a field above 15. */
  beginFar(field: number, guess: number): number {
    this.varint(field * 8 + 2);
    this.at += varintBytes(guess);
    return this.at;
  }

  /** Ends the message that begins at `start`; `guess` must be the same. */
  end(start: number, guess: number): void {
    const length = this.at - start;
    const had = varintBytes(guess);
    const needed = varintBytes(length);
    if (needed !== had) {
      this.buffer.copyWithin(start + needed - had, start, this.at);
    }
    this.at = start - had;
    this.varint(length);
    this.at += length;
  }

  /** Begins a message of less than 128 bytes, for a field above 15. Returns its start. */
  beginShort(field: number): number {
    this.varint(field * 8 + 2);
    this.at += 1;
    return this.at;
  }

  endShort(start: number): void {
    this.buffer[start - 1] = this.at - start;
  }

  private varint(value: number): void {
    let rest = value;
    while (rest > 0x7fffffff) {
      this.buffer[this.at++] = (rest % 128) + 128;
      rest = Math.floor(rest / 128);
    }
    while (rest > 0x7f) {
      this.buffer[this.at++] = (rest & 0x7f) | 0x80;
      rest >>>= 7;
    }
    this.buffer[this.at++] = rest;
  }
}

/** Free bytes before the written ones, where the sender may put a frame head. */
export const HEADROOM = 16;
const START_BYTES = 16 * 1024;
const SMALL_BYTES = 256 * 1024;
/** Holds a full frame and one more value. Larger buffers are not reused. */
const LARGE_BYTES = 3 * 1024 * 1024;
/** Most spare buffers of the process. */
const SPARES = { small: 64, large: 4 } as const;

function keep(memory: Buffer): void {
  if (memory.length <= SMALL_BYTES && spares.length < SPARES.small) spares.push(memory);
  if (memory.length === LARGE_BYTES && largeSpares.length < SPARES.large) largeSpares.push(memory);
}

function memoryOf(size: number): Buffer {
  return Buffer.allocUnsafeSlow(HEADROOM + size).subarray(HEADROOM);
}

/** Returns the size of a varint for a length below 2²⁸. */
function varintBytes(length: number): number {
  if (length < 0x80) return 1;
  if (length < 0x4000) return 2;
  return length < 0x200000 ? 3 : 4;
}
