import type { StoredRecord } from './operation.js';

/** A key of 64 bits, as two unsigned 32-bit words. */
export type HashKey = readonly [number, number];

const state = new Int32Array(4);

/**
 * HalfSipHash-2-4 with 64 bits of output (Aumasson and Bernstein 2012) of a message of 32-bit
 * words. Returns the first 52 bits. Without the key, the hash of a new message cannot be predicted.
 */
export function keyedHash([low, high]: HashKey, words: readonly number[]): number {
  begin(low, high);
  for (const word of words) absorb(word);
  return end(words.length);
}

/** Like `keyedHash`, of the key, version and value of a record. `seed` has up to 53 bits. */
export function recordHash(seed: number, { key, version, value }: StoredRecord): number {
  begin(seed, seed / 2 ** 32);
  absorb(version);
  absorb(version / 2 ** 32);
  absorb(key.length);
  absorb(value.length);
  for (let at = 0; at < key.length; at += 1) absorb(key.charCodeAt(at));
  let at = 0;
  for (; at + 4 <= value.length; at += 4) {
    absorb(value[at]! | (value[at + 1]! << 8) | (value[at + 2]! << 16) | (value[at + 3]! << 24));
  }
  for (; at < value.length; at += 1) absorb(value[at]!);
  return end(0);
}

function begin(low: number, high: number): void {
  state[0] = low;
  state[1] = high ^ 0xee;
  state[2] = low ^ 0x6c796765;
  state[3] = high ^ 0x74656462;
}

function end(words: number): number {
  absorb((words * 4) << 24);
  state[2]! ^= 0xee;
  mix(4);
  const first = (state[1]! ^ state[3]!) >>> 0;
  state[1]! ^= 0xdd;
  mix(4);
  return first + ((state[1]! ^ state[3]!) & 0xfffff) * 2 ** 32;
}

function absorb(word: number): void {
  state[3]! ^= word;
  mix(2);
  state[0]! ^= word;
}

function mix(rounds: number): void {
  for (let round = 0; round < rounds; round += 1) {
    step(0, 1, 5, 16);
    step(2, 3, 8, 0);
    step(0, 3, 7, 0);
    step(2, 1, 13, 16);
  }
}

/** Adds word `from` to word `to`, and rotates both. */
function step(to: number, from: number, fromBits: number, toBits: number): void {
  const sum = (state[to]! + state[from]!) | 0;
  state[from] = rotate(state[from]!, fromBits) ^ sum;
  state[to] = rotate(sum, toBits);
}

function rotate(word: number, bits: number): number {
  return (word << bits) | (word >>> (32 - bits));
}
