import type { Cache, CacheBudget } from '../common/cache-budget.js';
import type { Key } from '../common/ids.js';
import { KeptRun, type RunPart } from '../common/kept-run.js';
import { LIMITS } from '../common/limits.js';
import type { KeyRange } from '../common/ordered.js';

/** A part is split when it has more keys, or more bytes. Two with half as much are merged. */
const MOST_KEYS = 512;
const PART_BYTES = 4 * 1024 * 1024;
/** Approximate memory of a part or a version beside keys and values. */
const OBJECT_BYTES = 300;

/** A record or a version of a key. */
export interface Keyed {
  readonly key: Key;
  readonly value: Uint8Array | null;
}

/** A range of keys that are all in memory. */
interface Part<T> {
  readonly start: Key;
  /** First key after the part; '' if it has all keys from `start` on. */
  readonly end: Key;
  /** In key order. */
  readonly versions: T[];
  bytes: number;
  /** Grows with each use of any part. */
  used: number;
  /** Number of versions that `runs` was asked for since the last change. */
  asked: number;
  /** Made when as many were asked for as the part has, so that encoding all of them pays. */
  run: KeptRun<T> | null;
}

/** Versions of a range. `hasMore`: the limit has truncated them. */
export interface Runs<T> {
  readonly parts: readonly RunPart<T>[];
  readonly hasMore: boolean;
}

/** Returns false to stop a read. */
export type Visit<T> = (version: T) => boolean;

/**
 * Newest committed versions of keys, in key order, for reads of ranges. It has those ranges that
 * were read lately.
 */
export class NewestKeys<T extends Keyed> implements Cache {
  /** In key order. They do not overlap. */
  private parts: Part<T>[] = [];
  bytes = 0;
  private uses = 0;

  constructor(private readonly budget: CacheBudget) {}

  /**
   * Visits the versions of a range in key order until `visit` returns false. Returns null, or the
   * first key from which on versions are missing here.
   */
  read({ start, end }: KeyRange, visit: Visit<T>): Key | null {
    let from = start;
    for (let at = this.partAt(start); ; at += 1) {
      const part = this.parts[at];
      if (part === undefined || part.start > from) return from;
      this.uses += 1;
      part.used = this.uses;
      const { versions } = part;
      for (let index = from === part.start ? 0 : placeOf(versions, from); ; index += 1) {
        const version = versions[index];
        if (version === undefined) break;
        if ((end !== '' && version.key >= end) || !visit(version)) return null;
      }
      if (part.end === '' || (end !== '' && part.end >= end)) return null;
      from = part.end;
    }
  }

  /**
   * Returns up to `limit` versions of a range. Returns null if `read` must be used, because some
   * are missing, were changed lately, or may be too large for one answer.
   */
  runs({ start, end }: KeyRange, limit: number): Runs<T> | null {
    const parts: RunPart<T>[] = [];
    let [next, left, bytes] = [start, limit, 0];
    for (let at = this.partAt(start); ; at += 1) {
      const part = this.parts[at];
      if (part === undefined || part.start > next) return null;
      bytes += part.bytes;
      if (bytes > LIMITS.getrBytes) return null;
      part.used = ++this.uses;
      const { versions } = part;
      const from = next === part.start ? 0 : placeOf(versions, next);
      const last = end === '' ? versions.length : placeOf(versions, end);
      const to = Math.min(last, from + left);
      if (to > from) {
        if (part.run === null) part.asked += to - from;
        if (part.asked <= versions.length) return null;
        if (part.run === null) {
          part.run = new KeptRun(versions.slice());
          this.budget.charge(this, part.bytes);
        }
        parts.push({ run: part.run, from, to });
        left -= to - from;
      }
      const hasMore = to < last;
      if (hasMore || part.end === '' || (end !== '' && part.end >= end)) return { parts, hasMore };
      next = part.end;
    }
  }

  /** Adds all versions of a range, in key order, up to the next one that is here already. */
  add({ start, end }: KeyRange, versions: readonly T[]): void {
    const at = this.partAt(start);
    const next = this.parts[at];
    if (next !== undefined && next.start <= start) return;
    const isFree = next === undefined || (end !== '' && next.start >= end);
    const to = isFree ? end : next.start;
    const own = to === '' ? versions : versions.slice(0, placeOf(versions, to));
    this.uses += 1;
    const part = { ...partOf(start, to, own.slice()), used: this.uses };
    this.parts.splice(at, 0, part);
    this.budget.charge(this, part.bytes);
    this.mergeAround(at);
  }

  /** Notes the committed version of a key; null: the key does not exist any more. */
  change(key: Key, version: T | null): void {
    const at = this.partAt(key);
    const part = this.parts[at];
    if (part === undefined || part.start > key) return;
    const { versions } = part;
    const place = placeOf(versions, key);
    const former = versions[place];
    const isThere = former?.key === key;
    const before = isThere ? memoryOfVersion(former) : 0;
    // A copy, because a short value may be a part of a larger block of memory.
    const kept = version === null ? [] : [{ ...version, value: copyOf(version) }];
    versions.splice(place, Number(isThere), ...kept);
    const grown = (version === null ? 0 : memoryOfVersion(version)) - before;
    const charged = chargeOf(part);
    part.asked = 0;
    part.run = null;
    part.bytes += grown;
    this.budget.charge(this, part.bytes - charged);
    const isLarge = versions.length > 1 && part.bytes > PART_BYTES;
    if (versions.length > MOST_KEYS || isLarge) this.divide(at);
    else if (grown < 0) this.mergeAround(at);
  }

  /** Removes the least recently used parts. */
  shrinkTo(bytes: number): void {
    const removed = new Set<Part<T>>();
    for (const part of this.parts.toSorted((one, other) => one.used - other.used)) {
      if (this.bytes <= bytes) break;
      removed.add(part);
      this.budget.charge(this, -chargeOf(part));
    }
    this.parts = this.parts.filter((part) => !removed.has(part));
  }

  /** Returns the index of the part that has the key, or of the next one. */
  private partAt(key: Key): number {
    const { parts } = this;
    let [low, high] = [0, parts.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      const { end } = parts[middle]!;
      if (end !== '' && end <= key) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /** Divides a part into two. */
  private divide(at: number): void {
    const { start, end, versions, bytes, used } = this.parts[at]!;
    const half = versions.length >>> 1;
    const middle = versions[half]!.key;
    const first = { ...partOf(start, middle, versions.slice(0, half)), used };
    const second = { ...partOf(middle, end, versions.slice(half)), used };
    this.parts.splice(at, 1, first, second);
    this.budget.charge(this, first.bytes + second.bytes - bytes);
  }

  /** Keeps the number of parts in proportion to the keys that exist, not to those that did. */
  private mergeAround(at: number): void {
    this.merge(at);
    if (at > 0) this.merge(at - 1);
  }

  /** Merges a part and the next one, if they are adjacent and small. */
  private merge(at: number): void {
    const [first, second] = [this.parts[at]!, this.parts[at + 1]];
    if (second?.start !== first.end || first.bytes + second.bytes > PART_BYTES / 2) return;
    if (first.versions.length + second.versions.length > MOST_KEYS / 2) return;
    const both = partOf(first.start, second.end, [...first.versions, ...second.versions]);
    both.used = Math.max(first.used, second.used);
    this.parts.splice(at, 2, both);
    this.budget.charge(this, both.bytes - chargeOf(first) - chargeOf(second));
  }
}

/** The encoding of a run counts as a second copy of its part. */
function chargeOf({ bytes, run }: Part<Keyed>): number {
  return run === null ? bytes : 2 * bytes;
}

/** `slice` would not copy the value if it is a Buffer. */
function copyOf({ value }: Keyed): Uint8Array | null {
  return value === null ? null : new Uint8Array(value);
}

function partOf<T extends Keyed>(start: Key, end: Key, versions: T[]): Part<T> {
  const bytes = versions.reduce((sum, version) => sum + memoryOfVersion(version), OBJECT_BYTES);
  return { start, end, versions, bytes, used: 0, asked: 0, run: null };
}

function memoryOfVersion({ key, value }: Keyed): number {
  return OBJECT_BYTES + key.length + (value?.length ?? 0);
}

/** Returns the index of the first version whose key is not before `key`. */
function placeOf(versions: readonly Keyed[], key: Key): number {
  let [low, high] = [0, versions.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (versions[middle]!.key < key) low = middle + 1;
    else high = middle;
  }
  return low;
}
