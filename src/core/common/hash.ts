/** In a `vm` context, such as Jest's, each read of a global is a call into Node.js. */
const { imul } = Math;

/**
 * The last text that was hashed without a seed, because one key is hashed several times in a row.
 * The hash is kept as a signed number, since V8 would allocate an object for a number above 2³¹.
 */
let lastText = '';
let lastHash = 0;

/** murmur3 x86 32-bit (Appleby) of a binary string: one byte per character. */
export function murmur3(text: string, seed = 0): number {
  if (seed !== 0) return hashOf(text, seed);
  if (text !== lastText) {
    lastHash = hashOf(text, 0) | 0;
    lastText = text;
  }
  return lastHash >>> 0;
}

function hashOf(text: string, seed: number): number {
  let hash = seed | 0;
  const blocks = text.length & ~3;
  for (let index = 0; index < blocks; index += 4) {
    const block =
      text.charCodeAt(index) |
      (text.charCodeAt(index + 1) << 8) |
      (text.charCodeAt(index + 2) << 16) |
      (text.charCodeAt(index + 3) << 24);
    hash ^= scramble(block);
    hash = imul((hash << 13) | (hash >>> 19), 5) + 0xe6546b64;
  }
  let tail = 0;
  for (let index = text.length - 1; index >= blocks; index -= 1) {
    tail = (tail << 8) | text.charCodeAt(index);
  }
  if (text.length > blocks) hash ^= scramble(tail);
  hash ^= text.length;
  hash = imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}

function scramble(block: number): number {
  const mixed = imul(block, 0xcc9e2d51);
  return imul((mixed << 15) | (mixed >>> 17), 0x1b873593);
}
