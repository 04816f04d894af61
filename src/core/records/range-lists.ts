import type { Key } from '../common/ids.js';
import type {
  Change,
  DeletedRange,
  KeyRange,
  KeyVersion,
  LeaseId,
  Revision,
} from '../common/ordered.js';
import type { Packer, Unpacker } from './packing.js';

/** Ranges in key order, of which none is empty and no two overlap. */
export type RangeList = readonly DeletedRange[];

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

export function isBefore(key: Key, end: Key): boolean {
  return end === '' || key < end;
}

/** Returns the first of two ends of ranges. */
export function earlierEnd(one: Key, other: Key): Key {
  return one !== '' && isBefore(one, other) ? one : other;
}

export function covers(list: RangeList, key: Key): boolean {
  const next = list[indexOf(list, key)];
  return next !== undefined && next.start <= key;
}

/** True if the deleted ranges have the key, and apply to its lease. */
export function deletes(list: RangeList, key: Key, lease: LeaseId): boolean {
  const next = list[indexOf(list, key)];
  return next !== undefined && next.start <= key && (next.lease ?? lease) === lease;
}

/** True if the list has a key of the range. */
export function meets(list: RangeList, { start, end }: KeyRange): boolean {
  const next = list[indexOf(list, start)];
  return next !== undefined && isBefore(next.start, end) && isBefore(start, end);
}

/** Returns the parts of the list that are inside the range. */
export function inside(list: RangeList, range: KeyRange): DeletedRange[] {
  const parts: DeletedRange[] = [];
  for (let at = indexOf(list, range.start); at < list.length; at += 1) {
    const one = list[at]!;
    const start = one.start > range.start ? one.start : range.start;
    if (!isBefore(start, range.end)) break;
    parts.push({
      ...one,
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

/** Returns the keys of all ranges. */
export function unionOf(ranges: readonly KeyRange[]): RangeList {
  const list: KeyRange[] = [];
  for (const { start, end } of ranges.toSorted((one, other) =>
    one.start < other.start ? -1 : 1,
  )) {
    const last = list.at(-1);
    if (!isBefore(start, end)) continue;
    if (last === undefined || !isBefore(start, last.end)) list.push({ start, end });
    else if (last.end !== '' && isBefore(last.end, end)) list[list.length - 1] = { ...last, end };
  }
  return list;
}

/** Returns about the memory of the ranges, which is more than their size in a message. */
export function bytesOfRanges(list: RangeList = NO_RANGES): number {
  return list.reduce((sum, { start, end }) => sum + 64 + start.length + end.length, 0);
}

export function packRanges(into: Packer, list: RangeList): Packer {
  into.number(list.length);
  for (const { start, end, lease = 0 } of list) into.text(start).text(end).int64(lease);
  return into;
}

export function unpackRanges(from: Unpacker): RangeList {
  return Array.from({ length: from.number() }, () => {
    const [start, end, lease] = [from.text(), from.text(), from.int64()];
    return lease === 0 ? { start, end } : { start, end, lease };
  });
}

export function deletionOf(key: Key, modified: Revision): KeyVersion {
  return { key, value: null, created: 0, modified, writes: 0, lease: 0 };
}

/** Returns what a transaction made of a key that existed with this lease; undefined if nothing. */
export function changeOf(change: Change, key: Key, lease: LeaseId): KeyVersion | undefined {
  const { versions, revision, deleted = NO_RANGES } = change;
  const listed = versions.findLast((one) => one.key === key);
  return listed ?? (deletes(deleted, key, lease) ? deletionOf(key, revision) : undefined);
}
