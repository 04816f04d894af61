/** A key of 64 bits, as two unsigned 32-bit words. */
export type HashKey = readonly [number, number];

const state = new Int32Array(4);

/**
 * HalfSipHash-2-4 with 64 bits of output (Aumasson and Bernstein 2012) of a message of 32-bit
 * words. Returns the first 52 bits. Without the key, the hash of a new message cannot be predicted.
 */
export function keyedHash([low, high]: HashKey, words: readonly number[]): number {
  state[0] = low;
  state[1] = high ^ 0xee;
  state[2] = low ^ 0x6c796765;
  state[3] = high ^ 0x74656462;
  for (const word of words) absorb(word);
  absorb((words.length * 4) << 24);
  state[2] ^= 0xee;
  mix(4);
  const first = (state[1] ^ state[3]) >>> 0;
  state[1] ^= 0xdd;
  mix(4);
  return first + ((state[1] ^ state[3]) & 0xfffff) * 2 ** 32;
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
