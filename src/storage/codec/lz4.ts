import { Buffer } from 'node:buffer';

/**
 * Compression by the sequences of LZ4 (Collet, "LZ4 Block Format Description"): a token with two
 * lengths, literal bytes, and the distance to earlier bytes that repeat. The last sequence has only
 * literals. The codecs of Node.js take several times as long: see docs/decisions/0028.
 */

const LEAST_MATCH = 4;
const MOST_DISTANCE = 0xffff;
/** A length of this value in a token continues in further bytes. */
const LONG = 15;
const HASH_BITS = 14;
/** The step grows by one for each 64 bytes since the last match, so random bytes cost little. */
const SKIP_BITS = 6;
/** From this length on, a call into the runtime copies faster than a loop. */
const CALL_BYTES = 64;
/** A loop copies words, and may write this number of bytes too many. */
const SPARE_BYTES = 8;

/** The low 16 bits of the last position of each hash. Wrong ones only fail to match. */
const positions = new Uint16Array(2 ** HASH_BITS);

function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
}

/** Hashes five bytes, because matches of four save little, and hide longer ones. */
function hashAt(words: DataView, at: number): number {
  const mixed = Math.imul(words.getInt32(at, true), 0x9e3779b1) + words.getUint8(at + 4);
  return Math.imul(mixed, 0x85ebca6b) >>> (32 - HASH_BITS);
}

/**
 * Compresses `input` into `out`, which must be as long. Returns the length of the result, or 0 if
 * that would not save an eighth.
 */
export function compress(input: Uint8Array, out: Uint8Array): number {
  const words = viewOf(input);
  const { length } = input;
  const mostBytes = length - (length >>> 3) - 2 * SPARE_BYTES;
  let written = 0;
  let literals = 0;
  let matched = 0;
  for (let at = 1; at + SPARE_BYTES < length;) {
    const word = words.getInt32(at, true);
    const hash = hashAt(words, at);
    const distance = (at - positions[hash]!) & MOST_DISTANCE;
    positions[hash] = at;
    if (distance === 0 || distance > at || words.getInt32(at - distance, true) !== word) {
      at += 1 + ((at - matched) >>> SKIP_BITS);
      continue;
    }
    const end = matchEnd(words, at + LEAST_MATCH, distance);
    while (at > literals && at > distance && input[at - 1] === input[at - 1 - distance]) at -= 1;
    if (written + at - literals + (end - literals) / 255 > mostBytes) return 0;
    written = writeLiterals(input, literals, at, end - at - LEAST_MATCH, out, written);
    out[written++] = distance;
    out[written++] = distance >>> 8;
    written = writeLength(end - at - LEAST_MATCH, out, written);
    if (end + SPARE_BYTES < length) {
      positions[hashAt(words, end - 2)] = end - 2;
      positions[hashAt(words, end - 1)] = end - 1;
    }
    // Random text of few letters has short matches, too.
    if (end - at > LEAST_MATCH + 1) matched = end;
    at = literals = end;
  }
  if (written + (length - literals) * (256 / 255) > mostBytes) return 0;
  return writeLiterals(input, literals, length, 0, out, written);
}

/** Returns the first position from `start` on whose byte differs from the one `distance` before. */
function matchEnd(words: DataView, start: number, distance: number): number {
  let at = start;
  for (const last = words.byteLength - 4; at <= last; at += 4) {
    const difference = words.getInt32(at) ^ words.getInt32(at - distance);
    if (difference !== 0) return at + (Math.clz32(difference) >>> 3);
  }
  return at;
}

/** Writes a token and the literals from `start` to `end`. Returns the position after them. */
function writeLiterals(
  input: Uint8Array,
  start: number,
  end: number,
  matchLength: number,
  out: Uint8Array,
  written: number,
): number {
  const length = end - start;
  out[written] = (Math.min(length, LONG) << 4) | Math.min(matchLength, LONG);
  const to = writeLength(length, out, written + 1);
  if (length >= CALL_BYTES) out.set(input.subarray(start, end), to);
  else for (let at = 0; at < length; at += 1) out[to + at] = input[start + at]!;
  return to + length;
}

/** Writes the part of a length that its token lacks. Returns the position after it. */
function writeLength(length: number, out: Uint8Array, written: number): number {
  let at = written;
  for (let left = length - LONG; left >= 0; left -= 255) out[at++] = Math.min(left, 255);
  return at;
}

/** Returns the `length` bytes that were compressed. `input` must be undamaged. */
export function decompress(input: Uint8Array, length: number): Buffer {
  const out = Buffer.allocUnsafe(length + SPARE_BYTES);
  const from = viewOf(input);
  const to = viewOf(out);
  let read = 0;
  for (let at = 0; ;) {
    const token = input[read++]!;
    let count = token >>> 4;
    for (let more = count === LONG ? 255 : 0; more === 255; count += more) more = input[read++]!;
    if (count >= CALL_BYTES || read + count + SPARE_BYTES > input.length) {
      out.set(input.subarray(read, read + count), at);
    } else copyWords(from, read, to, at, count);
    read += count;
    at += count;
    if (read >= input.length) return out.subarray(0, length);
    const start = at - from.getUint16(read, true);
    read += 2;
    count = token & LONG;
    for (let more = count === LONG ? 255 : 0; more === 255; count += more) more = input[read++]!;
    count += LEAST_MATCH;
    if (count < CALL_BYTES && at - start >= 4) copyWords(to, start, to, at, count);
    else repeat(out, start, at, at + count);
    at += count;
  }
}

function copyWords(from: DataView, start: number, to: DataView, at: number, count: number): void {
  let done = 0;
  do {
    to.setInt32(at + done, from.getInt32(start + done, true), true);
    to.setInt32(at + done + 4, from.getInt32(start + done + 4, true), true);
    done += 8;
  } while (done < count);
}

/** Fills the bytes from `first` to `end` with repetitions of those from `start` to `first`. */
function repeat(out: Uint8Array, start: number, first: number, end: number): void {
  for (let at = first; at < end; at += at - start) {
    out.copyWithin(at, start, Math.min(at, start + end - at));
  }
}
