import { crc32 } from 'node:zlib';

/** Below this number of bytes, the call into the runtime takes longer than the sum itself. */
const SHORT = 192;

/** The polynomial of IEEE 802.3, reflected. */
const POLYNOMIAL = 0xedb88320;

/** CRC-32 of each byte, followed by 0 to 7 zeros ("slicing by 8": Kounavis and Berry, 2005). */
const TABLE = Int32Array.from({ length: 8 * 256 }, (_, at) => {
  let sum = at & 0xff;
  for (let bits = 8 + 8 * (at >>> 8); bits > 0; bits -= 1) {
    sum = (sum & 1) === 0 ? sum >>> 1 : (sum >>> 1) ^ POLYNOMIAL;
  }
  return sum;
});

/** Returns the CRC-32 of `bytes` from `start` on, continued from `seed`; unsigned. */
export function checksum(bytes: Uint8Array, seed = 0, start = 0): number {
  const { length } = bytes;
  if (length >= SHORT) return crc32(start === 0 ? bytes : bytes.subarray(start), seed);
  let sum = ~seed;
  let at = start;
  for (; at + 8 <= length; at += 8) {
    sum =
      TABLE[0x700 + ((sum ^ bytes[at]!) & 0xff)]! ^
      TABLE[0x600 + (((sum >>> 8) ^ bytes[at + 1]!) & 0xff)]! ^
      TABLE[0x500 + (((sum >>> 16) ^ bytes[at + 2]!) & 0xff)]! ^
      TABLE[0x400 + ((sum >>> 24) ^ bytes[at + 3]!)]! ^
      TABLE[0x300 + bytes[at + 4]!]! ^
      TABLE[0x200 + bytes[at + 5]!]! ^
      TABLE[0x100 + bytes[at + 6]!]! ^
      TABLE[bytes[at + 7]!]!;
  }
  for (; at < length; at += 1) sum = TABLE[(sum ^ bytes[at]!) & 0xff]! ^ (sum >>> 8);
  return ~sum >>> 0;
}

/**
 * Mixes four 32-bit numbers into one, unsigned (the finalizer of MurmurHash3). Cheaper than a
 * checksum over 16 bytes.
 */
export function mix(a: number, b: number, c: number, d: number): number {
  let hash = scramble(a);
  hash = scramble(hash ^ b);
  hash = scramble(hash ^ c);
  return scramble(hash ^ d) >>> 0;
}

function scramble(value: number): number {
  let hash = (value + 0x9e3779b9) | 0;
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return hash ^ (hash >>> 16);
}
