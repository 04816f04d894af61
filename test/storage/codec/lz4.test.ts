import { Buffer } from 'node:buffer';
import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';

import { expect, test } from '@jest/globals';
import * as fc from 'fast-check';

import { compress, decompress } from '../../../src/storage/codec/lz4.js';
import { sweep } from '../../support/suite.js';

/** Returns the compressed size, after checking that the bytes come back. */
function sizeOf(input: Buffer): number {
  const out = Buffer.alloc(input.length + 1, 0xaa);
  const length = compress(input, out.subarray(0, -1));
  expect(out.at(-1)).toBe(0xaa);
  if (length === 0) return input.length;
  expect(length).toBeLessThan(input.length);
  expect(decompress(Buffer.from(out.subarray(0, length)), input.length).equals(input)).toBe(true);
  return length;
}

test('any mixture of literals and repetitions comes back', () => {
  // Lengths around those at which the format or the way of copying changes.
  const length = fc
    .tuple(fc.constantFrom(0, 4, 15, 60, 268, 524, 4000, 65_532), fc.nat(8))
    .map(([base, more]) => base + more);
  const part = fc.record({ literals: length, distance: length, repeated: length });
  const parts = fc.array(part, { maxLength: 8 });
  fc.assert(
    fc.property(parts, fc.integer(), (chosen, seed) => {
      const bytes: number[] = [];
      let state = seed;
      for (const { literals, distance, repeated } of chosen) {
        for (let left = literals; left > 0; left -= 1) {
          state = Math.imul(state, 1_103_515_245) + 12_345;
          bytes.push(state >>> 24);
        }
        const back = Math.min(distance + 1, bytes.length);
        for (let left = repeated; left > 0; left -= 1) bytes.push(bytes[bytes.length - back] ?? 0);
      }
      sizeOf(Buffer.from(bytes));
    }),
    { numRuns: sweep(300) },
  );
});

test('text shrinks, and random bytes stay as they are', () => {
  const json = readFileSync('package-lock.json').subarray(0, 65_536);
  expect(sizeOf(json)).toBeLessThan(0.4 * json.length);
  expect(sizeOf(Buffer.alloc(1_500_000))).toBeLessThan(6000);
  for (const length of [0, 1, 4096]) expect(sizeOf(randomBytes(length))).toBe(length);
});
