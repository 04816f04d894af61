/**
 * A signed integer of 64 bits. It is a number if it is a safe integer, and a bigint otherwise. So
 * each value has one form, `===` and maps work, and the usual values need no allocation.
 */
export type Int64 = number | bigint;

/** Returns the form that `Int64` requires. Text is decimal. Only the low 64 bits count. */
export function int64Of(value: number | bigint | string): Int64 {
  const number = Number(value);
  // The sum turns -0 into 0.
  if (Number.isSafeInteger(number)) return number + 0;
  const signed = BigInt.asIntN(64, BigInt(value));
  return Number.isSafeInteger(Number(signed)) ? Number(signed) : signed;
}

/** Returns the integer that decimal text names; null for other text, and beyond 64 bits. */
export function parseInt64(text: string): Int64 | null {
  return /^-?\d{1,19}$/.test(text) && fitsInt64(BigInt(text)) ? int64Of(text) : null;
}

export function fitsInt64(value: bigint): boolean {
  return BigInt.asIntN(64, value) === value;
}

/** Writes the two's complement as a varint of protobuf, in at most ten bytes. Returns their end. */
export function writeInt64(bytes: Uint8Array, start: number, value: Int64): number {
  const isNumber = typeof value === 'number';
  let low = isNumber ? value >>> 0 : Number(BigInt.asUintN(32, value));
  let high = isNumber
    ? Math.floor(value / 2 ** 32) >>> 0
    : Number(BigInt.asUintN(32, value >> 32n));
  let at = start;
  while (high > 0 || low > 0x7f) {
    bytes[at++] = (low & 0x7f) | 0x80;
    low = ((low >>> 7) | (high << 25)) >>> 0;
    high >>>= 7;
  }
  bytes[at] = low;
  return at + 1;
}

/** Returns the integer of the varint from `start` to `end`, which has at most ten bytes. */
export function readInt64(bytes: Uint8Array, start: number, end: number): Int64 {
  let low = 0;
  let high = 0;
  for (let at = start, shift = 0; at < end; at += 1, shift += 7) {
    const bits = bytes[at]! & 0x7f;
    if (shift < 32) low |= bits << shift;
    if (shift >= 28) high |= shift === 28 ? bits >>> 4 : bits << (shift - 32);
  }
  const number = high * 2 ** 32 + (low >>> 0);
  return Number.isSafeInteger(number) ? number : (BigInt(high) << 32n) | BigInt(low >>> 0);
}
