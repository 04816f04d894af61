// Keys as the page shows and accepts them, without loss, and the beginnings of values.
import { isUtf8 } from 'node:buffer';

import { type Excerpt, KEY_ESCAPE, type KeyText } from './protocol.js';
import { textIn } from './values.js';

/**
 * Captures characters that are invisible or reorder text, so that one key could pose as another.
 * Within an emoji they have a visible effect. The lookahead spares other text the list of emoji.
 */
const HIDDEN = /(?=\p{Emoji}[^\0-~])\p{RGI_Emoji}|([\p{C}\p{Zl}\p{Zp}\p{DI}])/gv;

export function keyText(key: Uint8Array | string): KeyText {
  const bytes = Buffer.from(key);
  const encoding = isUtf8(bytes) ? 'utf8' : 'latin1';
  return bytes
    .toString(encoding)
    .replaceAll(KEY_ESCAPE, '\\x5cx$1')
    .replaceAll(encoding === 'utf8' ? HIDDEN : /([^ -~])/g, (found, hidden?: string) => {
      if (hidden === undefined) return found;
      return Buffer.from(hidden, encoding).toString('hex').replaceAll(/../g, '\\x$&');
    });
}

/** The inverse of `keyText`. */
export function keyBytes(text: KeyText): Buffer {
  const binary = Buffer.from(text)
    .toString('latin1')
    .replaceAll(KEY_ESCAPE, (_, digits: string) => String.fromCharCode(parseInt(digits, 16)));
  return Buffer.from(binary, 'latin1');
}

/** Returns at most `mostBytes` of a value. */
export function excerptOf(value: Buffer, mostBytes: number): Excerpt {
  let end = Math.min(value.length, mostBytes);
  // Truncating within a UTF-8 character would make text look binary.
  while (end > mostBytes - 3 && ((value[end] ?? 0) & 0xc0) === 0x80) end -= 1;
  const text = textIn(value.subarray(0, end));
  const data = text ?? value.toString('base64', 0, end);
  const format = text === null ? 'base64' : 'text';
  return { format, data, bytes: value.length, isCut: end < value.length };
}
