import { type Int64, readInt64, writeInt64 } from '../common/int64.js';
import { STAMP_BYTES, writeStamp } from './stored-value.js';

const NO_BYTES = new Uint8Array(0);
/** The stamp of a value that never expires. */
const NEVER = new Uint8Array(STAMP_BYTES);
writeStamp(NEVER, 0, 0);
/** Largest number that bit operations can take apart. */
const MOST_BITS = 0x7fffffff;
/** Most bytes of a number. */
const NUMBER_BYTES = 8;
const INT64_BYTES = 10;
/** Size of the length of a part. */
const LENGTH_BYTES = 4;
/** Short values share memory of this size, because an allocation costs more than packing them. */
const SHARED_BYTES = 8 * 1024;
/** Memory that is kept between two uses. */
const KEPT_BYTES = 64 * 1024;

/**
 * Writes whole numbers from 0 to 2^53 - 1, seven bits to a byte and the lowest first (as varints of
 * protobuf), texts of one byte for each character, and bytes.
 */
export class Packer {
  private bytes = new Uint8Array(KEPT_BYTES);
  private shared = new ArrayBuffer(SHARED_BYTES);
  private sharedAt = 0;
  /** Number of bytes written. */
  length = 0;

  /** Begins a stored value with an empty stamp: it never expires. */
  stamp(): this {
    this.reserve(STAMP_BYTES);
    for (let at = 0; at < STAMP_BYTES; at += 1) this.bytes[this.length + at] = NEVER[at]!;
    this.length += STAMP_BYTES;
    return this;
  }

  number(number: number): this {
    this.reserve(NUMBER_BYTES);
    const { bytes } = this;
    let at = this.length;
    let left = number;
    while (left > MOST_BITS) {
      bytes[at++] = (left % 128) + 128;
      left = Math.floor(left / 128);
    }
    while (left > 0x7f) {
      bytes[at++] = (left & 0x7f) | 0x80;
      left >>>= 7;
    }
    bytes[at++] = left;
    this.length = at;
    return this;
  }

  int64(value: Int64): this {
    if (value === 0) return this.number(0);
    this.reserve(INT64_BYTES);
    this.length = writeInt64(this.bytes, this.length, value);
    return this;
  }

  /** Writes the length of a text, and the text. */
  text(text: string): this {
    this.number(text.length);
    this.reserve(text.length);
    for (let at = 0; at < text.length; at += 1) this.bytes[this.length + at] = text.charCodeAt(at);
    this.length += text.length;
    return this;
  }

  /** Begins a part whose length is written before it. Pass the result to `end`. */
  begin(): number {
    this.reserve(LENGTH_BYTES);
    this.length += LENGTH_BYTES;
    return this.length;
  }

  end(start: number): this {
    let left = this.length - start;
    for (let at = start - LENGTH_BYTES; at < start; at += 1) {
      this.bytes[at] = left & 0xff;
      left >>>= 8;
    }
    return this;
  }

  /** Replaces a number below 128 that was written before. */
  replace(at: number, number: number): void {
    this.bytes[at] = number;
  }

  add(bytes: Uint8Array): this {
    this.reserve(bytes.length);
    this.bytes.set(bytes, this.length);
    this.length += bytes.length;
    return this;
  }

  /** Returns a copy of what was written, and begins again. */
  take(): Uint8Array {
    const taken = this.allocate(this.length);
    taken.set(this.bytes.subarray(0, this.length));
    if (this.bytes.length > KEPT_BYTES) this.bytes = new Uint8Array(KEPT_BYTES);
    this.length = 0;
    return taken;
  }

  private allocate(length: number): Uint8Array {
    if (length > SHARED_BYTES / 4) return new Uint8Array(length);
    if (this.sharedAt + length > SHARED_BYTES) {
      this.shared = new ArrayBuffer(SHARED_BYTES);
      this.sharedAt = 0;
    }
    this.sharedAt += length;
    return new Uint8Array(this.shared, this.sharedAt - length, length);
  }

  private reserve(bytes: number): void {
    const least = this.length + bytes;
    if (least <= this.bytes.length) return;
    const larger = new Uint8Array(Math.max(least, 2 * this.bytes.length));
    larger.set(this.bytes.subarray(0, this.length));
    this.bytes = larger;
  }
}

const packer = new Packer();

/** Returns numbers, then bytes, as a stored value. */
export function packed(numbers: readonly number[], rest: Uint8Array = NO_BYTES): Uint8Array {
  packer.stamp();
  for (const number of numbers) packer.number(number);
  return packer.add(rest).take();
}

/** Reads what a `Packer` wrote. */
export class Unpacker {
  constructor(
    private readonly bytes: Uint8Array,
    public at = 0,
  ) {}

  get isAtEnd(): boolean {
    return this.at >= this.bytes.length;
  }

  number(): number {
    let number = 0;
    for (let factor = 1; ; factor *= 128) {
      const byte = this.bytes[this.at++] ?? 0;
      number += (byte & 0x7f) * factor;
      if (byte < 0x80) return number;
    }
  }

  int64(): Int64 {
    const { at } = this;
    const number = this.number();
    return number <= Number.MAX_SAFE_INTEGER ? number : readInt64(this.bytes, at, this.at);
  }

  text(): string {
    const length = this.number();
    this.at += length;
    // Spreading the bytes would iterate over them, which is several times slower.
    return Reflect.apply(String.fromCharCode, null, this.bytes.subarray(this.at - length, this.at));
  }

  skipText(): void {
    const length = this.number();
    this.at += length;
  }

  /** Returns the end of the part that begins here, and continues with its first byte. */
  partEnd(): number {
    const { at, bytes } = this;
    this.at += LENGTH_BYTES;
    const length = bytes[at]! + bytes[at + 1]! * 2 ** 8 + bytes[at + 2]! * 2 ** 16;
    return this.at + length + bytes[at + 3]! * 2 ** 24;
  }

  /** Returns a part without a copy. */
  part(): Uint8Array {
    const end = this.partEnd();
    const start = this.at;
    this.at = end;
    return this.bytes.subarray(start, end);
  }

  /** Returns all bytes that are left, without a copy. */
  rest(): Uint8Array {
    return this.bytes.subarray(this.at);
  }
}
