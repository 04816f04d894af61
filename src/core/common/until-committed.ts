import type { Key, Sequence } from './ids.js';

/** Number of keys in one half. */
const HALF = 64;

/**
 * Values by key, each from a logged entry. They are kept until that entry is committed.
 *
 * The map has two halves. The older one is dropped as a whole when all of it is committed. Deleting
 * single keys would make V8 rebuild the map again and again. V8 links each old table to the next
 * one, so once the first is in the old generation, only a major collection frees them.
 */
export class UntilCommitted<T extends { readonly sequence: Sequence }> {
  private young = new Map<Key, T>();
  private old = new Map<Key, T>();
  /** Highest sequence in each half. */
  private youngLast: Sequence = 0;
  private oldLast: Sequence = 0;

  /** Returns undefined if no entry after the commit point has the key. */
  get(key: Key, commitPoint: Sequence): T | undefined {
    if (this.youngLast <= commitPoint) return undefined;
    let found = this.young.get(key);
    if (found === undefined && this.oldLast > commitPoint) found = this.old.get(key);
    return found !== undefined && found.sequence > commitPoint ? found : undefined;
  }

  set(key: Key, value: T, commitPoint: Sequence): void {
    if (this.young.size >= HALF && this.oldLast <= commitPoint) {
      this.old = this.young;
      this.oldLast = this.youngLast;
      this.young = new Map();
    }
    this.young.set(key, value);
    this.youngLast = value.sequence;
  }

  /** Frees all values if their entries are committed. */
  sweep(commitPoint: Sequence): void {
    if (this.youngLast > 0 && this.youngLast <= commitPoint) this.clear();
  }

  clear(): void {
    this.young = new Map();
    this.old = new Map();
    this.youngLast = 0;
    this.oldLast = 0;
  }
}
