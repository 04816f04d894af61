// The stored form of values. It is JSON, unless that exceeds the limit of a value.
//
// BullMQ's data and results are JSON already, so a record escapes their quotes and backslashes a
// second time. Format 2 begins with `#2`, and has one control character for each such escape.
import { LIMITS } from '../../../core/common/limits.js';

const FORMAT_2 = '#2';
/** JSON has no raw control characters. */
const [QUOTE, BACKSLASH] = ['\x01', '\x02'];
/** UTF-8 needs at most this number of bytes for a code unit. */
const UNIT_BYTES = 3;

/** Returns the form of some lines of JSON that has at most `mostBytes`, or the shorter one. */
export function storedForm(json: string, mostBytes: number = LIMITS.valueBytes): string {
  if (json.length * UNIT_BYTES <= mostBytes || Buffer.byteLength(json) <= mostBytes) return json;
  return FORMAT_2 + json.replaceAll(/\\["\\]/g, (escape) => (escape === '\\"' ? QUOTE : BACKSLASH));
}

export function jsonIn(stored: string): string {
  if (!stored.startsWith(FORMAT_2)) return stored;
  return stored.slice(FORMAT_2.length).replaceAll(QUOTE, '\\"').replaceAll(BACKSLASH, '\\\\');
}

export function parsed<T>(stored: string): T {
  return JSON.parse(jsonIn(stored)) as T;
}
