// Bytes as the page shows and edits them, without loss.
import { isUtf8 } from 'node:buffer';

import { Code } from '../core/common/codes.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { Excerpt, KeyText, ValueText } from './protocol.js';

/** Characters that are invisible or reorder text, so that one key could pose as another. */
const HIDDEN = /[\p{C}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}]/gu;
/** A text field changes carriage returns, and does not show other control characters. */
const NOT_EDITABLE = /[^\P{Cc}\n\t]/u;

export function keyText(key: Uint8Array | string): KeyText {
  const bytes = Buffer.from(key);
  const isText = isUtf8(bytes);
  const text = bytes.toString(isText ? 'utf8' : 'latin1').replaceAll('\\', '\\\\');
  return text.replaceAll(isText ? HIDDEN : /[^ -~]/g, (character) => {
    const digits = Buffer.from(character, isText ? 'utf8' : 'latin1').toString('hex');
    return digits.replaceAll(/../g, '\\x$&');
  });
}

/** The inverse of `keyText`. A backslash that does not start an escape is literal. */
export function keyBytes(text: KeyText): Buffer {
  const binary = Buffer.from(text)
    .toString('latin1')
    .replaceAll(/\\(?:\\|x([\da-fA-F]{2}))/g, (_, digits?: string) =>
      digits === undefined ? '\\' : String.fromCharCode(parseInt(digits, 16)),
    );
  return Buffer.from(binary, 'latin1');
}

export function valueText(value: Buffer): ValueText {
  const text = isUtf8(value) ? value.toString() : null;
  if (text !== null && !NOT_EDITABLE.test(text)) return { format: 'text', data: text };
  return { format: 'base64', data: value.toString('base64') };
}

/** Throws `INVALID` if the text is not valid in its format. */
export function valueBytes({ format, data }: ValueText): Buffer {
  const text = format === 'text' ? data : data.replaceAll(/\s/g, '');
  const encoding = format === 'text' ? 'utf8' : 'base64';
  const bytes = Buffer.from(text, encoding);
  // Node.js skips or replaces what it cannot convert.
  if (bytes.toString(encoding) === text) return bytes;
  throw KvsError.ofCode(Code.Invalid, `the value is not valid ${format}; nothing was written`);
}

/** Returns at most `mostBytes` of a value. */
export function excerptOf(value: Buffer, mostBytes: number): Excerpt {
  let end = Math.min(value.length, mostBytes);
  // Truncating within a UTF-8 character would make text look binary.
  while (end > mostBytes - 3 && ((value[end] ?? 0) & 0xc0) === 0x80) end -= 1;
  return { ...valueText(value.subarray(0, end)), bytes: value.length, isCut: end < value.length };
}
