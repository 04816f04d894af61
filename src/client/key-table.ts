import { murmur3 } from '../core/common/hash.js';
import type { Key } from '../core/common/ids.js';

/** Least number of cells; a power of two. */
const LEAST = 256;

/**
 * Map for keys that are removed soon, with linear probing (Knuth, TAOCP 6.4, algorithms L and R).
 * A `Map` would cost several microseconds for each key: see `UntilCommitted`.
 */
export class KeyTable<T> {
  size = 0;
  private hashes = new Int32Array(LEAST);
  /** '' in a free cell. */
  private keys = filled(LEAST, '');
  private values = filled<T | undefined>(LEAST, undefined);

  get(key: Key): T | undefined {
    return this.size === 0 ? undefined : this.values[this.cellOf(key, murmur3(key) | 0)];
  }

  /** Sets the value of a key, and returns the former one. */
  swap(key: Key, value: T): T | undefined {
    const hash = murmur3(key) | 0;
    const cell = this.cellOf(key, hash);
    const former = this.values[cell];
    this.put(cell, hash, key, value);
    if (former === undefined && ++this.size * 4 > this.keys.length) this.resize(4);
    return former;
  }

  /** Removes the key if it has this value. */
  remove(key: Key, value: T): void {
    const { hashes, keys, values } = this;
    const mask = keys.length - 1;
    let free = this.cellOf(key, murmur3(key) | 0);
    if (values[free] !== value) return;
    for (let cell = (free + 1) & mask; values[cell] !== undefined; cell = (cell + 1) & mask) {
      // An entry must not move to a cell before the one that its hash names.
      if (((cell - hashes[cell]!) & mask) < ((cell - free) & mask)) continue;
      this.put(free, hashes[cell]!, keys[cell]!, values[cell]);
      free = cell;
    }
    this.put(free, 0, '', undefined);
    this.size -= 1;
  }

  /** Returns the entries whose keys are wanted, in no particular order. */
  select(isWanted: (key: Key) => boolean): (readonly [Key, T])[] {
    // Only this method depends on the number of free cells.
    while (this.keys.length > LEAST && this.size * 64 < this.keys.length) this.resize(1 / 4);
    const found: (readonly [Key, T])[] = [];
    for (let cell = 0, left = this.size; left > 0; cell += 1) {
      const value = this.values[cell];
      if (value === undefined) continue;
      left -= 1;
      if (isWanted(this.keys[cell]!)) found.push([this.keys[cell]!, value]);
    }
    return found;
  }

  /** Returns the cell of the key, or the free one where it belongs. */
  private cellOf(key: Key, hash: number): number {
    const { hashes, keys, values } = this;
    const mask = keys.length - 1;
    let cell = hash & mask;
    while (values[cell] !== undefined && (hashes[cell] !== hash || keys[cell] !== key)) {
      cell = (cell + 1) & mask;
    }
    return cell;
  }

  private put(cell: number, hash: number, key: Key, value: T | undefined): void {
    this.hashes[cell] = hash;
    this.keys[cell] = key;
    this.values[cell] = value;
  }

  private resize(factor: number): void {
    const { hashes, keys, values } = this;
    const cells = keys.length * factor;
    this.hashes = new Int32Array(cells);
    this.keys = filled(cells, '');
    this.values = filled<T | undefined>(cells, undefined);
    for (const [cell, value] of values.entries()) {
      const [hash, key] = [hashes[cell]!, keys[cell]!];
      if (value !== undefined) this.put(this.cellOf(key, hash), hash, key, value);
    }
  }
}

function filled<T>(length: number, value: T): T[] {
  return Array.from({ length }, () => value);
}
