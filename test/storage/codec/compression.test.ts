import { Buffer } from 'node:buffer';
import { randomBytes } from 'node:crypto';

import { expect, test } from '@jest/globals';

import { compress, decompress } from '../../../src/storage/codec/compression.js';

const USERS = Array.from({ length: 2000 }, (_, id) => ({ id, email: `user-${id}@example.com` }));
const TEXT = Buffer.from(JSON.stringify(USERS, null, 2)).subarray(1, 65_536);

test.each([
  ['a short text', TEXT.subarray(0, 2048), 0.7],
  ['a long text', TEXT, 0.5],
  ['zeros', new Uint8Array(1_500_000), 0.05],
  ['a text before random bytes', Buffer.concat([TEXT, randomBytes(100_000)]), 0.875],
  ['a text after random bytes', Buffer.concat([randomBytes(100_000), TEXT]), 0.875],
])('%s shrinks and comes back', (_, value, part) => {
  const compressed = compress(value)!;
  expect(compressed.length).toBeLessThan(part * value.length);
  expect(decompress(compressed).equals(value)).toBe(true);
});

test('random bytes stay as they are', () => {
  for (const length of [2048, 8193, 65_536]) expect(compress(randomBytes(length))).toBeNull();
});
