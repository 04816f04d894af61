import type { Key } from '../common/ids.js';
import type { Change, KeyRange, KeyVersion, Revision } from '../common/ordered.js';
import type { Packer, Unpacker } from './packing.js';

/** Ranges in key order, of which none is empty and no two overlap. */
export type RangeList = readonly KeyRange[];

export const NO_RANGES: RangeList = [];

/** Returns the index of the range that has the key, or of the next one. */
function indexOf(list: RangeList, key: Key): number {
  let [low, high] = [0, list.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    const { end } = list[middle]!;
    if (end !== '' && end <= key) low = middle + 1;
    else high = middle;
  }
  return low;
}

function isBefore(key: Key, end: Key): boolean {
  return end === '' || key < end;
}

export function covers(list: RangeList, key: Key): boolean {
  const next = list[indexOf(list, key)];
  return next !== undefined && next.start <= key;
}

/** True if the list has a key of the range. */
export function meets(list: RangeList, { start, end }: KeyRange): boolean {
  const next = list[indexOf(list, start)];
  return next !== undefined && isBefore(next.start, end) && isBefore(start, end);
}

/** Returns the parts of the list that are inside the range. */
export function inside(list: RangeList, range: KeyRange): KeyRange[] {
  const parts: KeyRange[] = [];
  for (let at = indexOf(list, range.start); at < list.length; at += 1) {
    const one = list[at]!;
    const start = one.start > range.start ? one.start : range.start;
    if (!isBefore(start, range.end)) break;
    parts.push({
      start,
      end: one.end !== '' && isBefore(one.end, range.end) ? one.end : range.end,
    });
  }
  return parts;
}

/** Returns the parts of the range that are outside the list, in key order. */
export function outside(list: RangeList, range: KeyRange): KeyRange[] {
  const parts: KeyRange[] = [];
  let { start } = range;
  for (const one of inside(list, range)) {
    if (start < one.start) parts.push({ start, end: one.start });
    if (one.end === range.end) return parts;
    start = one.end;
  }
  parts.push({ start, end: range.end });
  return parts;
}

/** Returns the list with the keys of a range that is not empty. */
export function including(list: RangeList, range: KeyRange): RangeList {
  return [...list, ...outside(list, range)].toSorted((one, other) => {
    return one.start < other.start ? -1 : 1;
  });
}

/** Returns about the memory of the ranges, which is more than their size in a message. */
export function bytesOfRanges(list: RangeList = NO_RANGES): number {
  return list.reduce((sum, { start, end }) => sum + 64 + start.length + end.length, 0);
}

export function packRanges(into: Packer, list: RangeList): Packer {
  into.number(list.length);
  for (const { start, end } of list) into.text(start).text(end);
  return into;
}

export function unpackRanges(from: Unpacker): RangeList {
  return Array.from({ length: from.number() }, () => ({ start: from.text(), end: from.text() }));
}

export function deletionOf(key: Key, modified: Revision): KeyVersion {
  return { key, value: null, created: 0, modified, writes: 0, lease: 0 };
}

/** Returns what a transaction made of a key that existed before it; undefined if nothing. */
export function changeOf(change: Change, key: Key): KeyVersion | undefined {
  const { versions, revision, deleted = NO_RANGES } = change;
  const listed = versions.findLast((one) => one.key === key);
  return listed ?? (covers(deleted, key) ? deletionOf(key, revision) : undefined);
}
