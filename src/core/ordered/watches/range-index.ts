import type { Key } from '../../common/ids.js';
import { isInRange, type KeyRange, onlyKeyOf } from '../../common/ordered.js';

/**
 * Finds the items whose range has a key. Ranges of one key and of one prefix, which are the usual
 * ones, are found without looking at the others.
 */
export class RangeIndex<T extends { readonly range: KeyRange }> {
  private readonly single = new Map<Key, Set<T>>();
  /** By the length of the prefix, then by the prefix. */
  private readonly prefixes = new Map<number, Map<Key, Set<T>>>();
  private readonly others = new Set<T>();

  add(item: T): void {
    const { range } = item;
    const key = onlyKeyOf(range);
    const prefix = prefixOf(range);
    if (key !== null) addTo(this.single, key, item);
    else if (prefix === null) this.others.add(item);
    else {
      const { length } = prefix;
      if (!this.prefixes.has(length)) this.prefixes.set(length, new Map());
      addTo(this.prefixes.get(length)!, prefix, item);
    }
  }

  delete(item: T): void {
    const { range } = item;
    const key = onlyKeyOf(range);
    const prefix = prefixOf(range);
    if (key !== null) removeFrom(this.single, key, item);
    else if (prefix === null) this.others.delete(item);
    else {
      const same = this.prefixes.get(prefix.length);
      if (same === undefined) return;
      removeFrom(same, prefix, item);
      if (same.size === 0) this.prefixes.delete(prefix.length);
    }
  }

  /** Visits the items whose range has the key. */
  find(key: Key, visit: (item: T) => void): void {
    for (const item of this.single.get(key) ?? []) visit(item);
    for (const [length, same] of this.prefixes) {
      if (length > key.length) continue;
      for (const item of same.get(key.slice(0, length)) ?? []) visit(item);
    }
    for (const item of this.others) if (isInRange(key, item.range)) visit(item);
  }
}

/** Returns the prefix if the range has all keys that begin with it, else null. */
export function prefixOf({ start, end }: KeyRange): Key | null {
  if (start === '' || end === '') return start === end ? '' : null;
  const at = start.length - 1;
  const isNext =
    end.length === start.length &&
    start.charCodeAt(at) + 1 === end.charCodeAt(at) &&
    end.startsWith(start.slice(0, at));
  return isNext ? start : null;
}

function addTo<T>(sets: Map<Key, Set<T>>, key: Key, item: T): void {
  const set = sets.get(key);
  if (set === undefined) sets.set(key, new Set([item]));
  else set.add(item);
}

function removeFrom<T>(sets: Map<Key, Set<T>>, key: Key, item: T): void {
  const set = sets.get(key);
  if (set?.delete(item) === true && set.size === 0) sets.delete(key);
}
