import type { Key } from '../common/ids.js';
import type { StoredRecord } from '../common/operation.js';
import { justBefore } from '../records/scan-pages.js';

/** Gives each key a place. Places ascend in the order of a scan, so one index serves any scan. */
export interface Direction {
  placeOf(key: Key): string;
  /** Returns the record with its place as its key. */
  placed(record: StoredRecord): StoredRecord;
  /** Undoes `placed`. */
  restored(record: StoredRecord): StoredRecord;
  /** Returns a key shortly before `start`, which is a place, perhaps followed by a zero. */
  keyBefore(start: string): Key;
}

export const FORWARD: Direction = {
  placeOf: (key) => key,
  placed: (record) => record,
  restored: (record) => record,
  keyBefore: justBefore,
};

/** Greater than every inverted byte, so that a key comes after all longer keys that it begins. */
const END = '\u0100';

export const REVERSE: Direction = {
  // A scan after '' begins with the last key.
  placeOf: (key) => (key === '' ? '' : inverted(key) + END),
  placed: ({ key, value, version }) => ({ key: inverted(key) + END, value, version }),
  restored: ({ key, value, version }) => ({ key: inverted(key.slice(0, -1)), value, version }),
  keyBefore: (start) =>
    start.endsWith(END) ? `${inverted(start.slice(0, -1))}\0` : inverted(start.slice(0, -2)),
};

function inverted(key: Key): Key {
  const codes: number[] = [];
  for (let at = 0; at < key.length; at += 1) codes.push(0xff - key.charCodeAt(at));
  return String.fromCharCode(...codes);
}
