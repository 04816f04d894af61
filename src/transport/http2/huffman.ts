import { Buffer } from 'node:buffer';

import { HpackError } from './hpack-error.js';

/**
 * Length of each character's code in bits, one digit of base 36 each (RFC 7541, Appendix B). The
 * lengths define the codes, which are numbered by length, then by character.
 */
const CODE_BITS =
  'dnsssssssoussussssssssusssssssss6aacd68baa8b8666555666666678f6ca' +
  'd67777777777777777777777878djde6f56565666577666567655677777fbeds' +
  'kmkkmmmnmnnnnnonoomnonnnnlmnmnnomlkmmnnlnmmolmnnllmlnmnnkmmmnmmn' +
  'qqkjmnmpqqqrrqopjlqrrqrollqqsrrrkoklmllnmmppooqnqrqqrrrrrsrrrrrq';
const LONGEST_CODE = 30;

/** Characters in the order of their codes. The end-of-string code is last and has none. */
const CHARACTERS = Buffer.alloc(256);
/** First code of each length, and the index of its character. */
const FIRST_CODE = new Uint32Array(LONGEST_CODE + 2);
const FIRST_AT = new Uint16Array(LONGEST_CODE + 2);

function numberCodes(): void {
  let code = 0;
  let at = 0;
  for (let bits = 1; bits <= LONGEST_CODE; bits += 1) {
    FIRST_CODE[bits] = code;
    FIRST_AT[bits] = at;
    for (let character = 0; character < CHARACTERS.length; character += 1) {
      if (Number.parseInt(CODE_BITS[character]!, 36) !== bits) continue;
      CHARACTERS[at] = character;
      at += 1;
      code += 1;
    }
    code *= 2;
  }
  FIRST_AT[LONGEST_CODE + 1] = at;
}
numberCodes();

/** Decodes a text (§5.2), which is padded with ones to a whole byte. Throws HpackError. */
export function unpack(bytes: Buffer): string {
  // No code has fewer than five bits.
  const out = Buffer.allocUnsafe(Math.ceil((bytes.length * 8) / 5));
  let size = 0;
  let code = 0;
  let bits = 0;
  for (const byte of bytes) {
    for (let mask = 0x80; mask > 0; mask >>= 1) {
      code = code * 2 + ((byte & mask) === 0 ? 0 : 1);
      bits += 1;
      const at = FIRST_AT[bits]! + code - FIRST_CODE[bits]!;
      if (at < FIRST_AT[bits + 1]!) {
        out[size++] = CHARACTERS[at]!;
        code = 0;
        bits = 0;
      } else if (bits === LONGEST_CODE)
        throw new HpackError('a header has an invalid Huffman code');
    }
  }
  if (bits > 7 || code !== 2 ** bits - 1)
    throw new HpackError('a header has a Huffman string with invalid padding');
  return out.toString('latin1', 0, size);
}
