import { murmur3 } from '../core/common/hash.js';
import type { Key } from '../core/common/ids.js';

/** Least number of slots; a power of two. */
const LEAST = 256;

/**
 * Map for keys that are removed soon, with linear probing (Knuth, TAOCP 6.4, algorithms L and R).
 * A `Map` would cost several microseconds for each key: see `UntilCommitted`.
 */
export class KeyTable<T> {
  size = 0;
  private hashes = new Int32Array(LEAST);
  /** '' in a free slot. */
  private keys = filled(LEAST, '');
  private values = filled<T | undefined>(LEAST, undefined);

  get(key: Key): T | undefined {
    return this.size === 0 ? undefined : this.values[this.slotOf(key, murmur3(key) | 0)];
  }

  /** Sets the value of a key, and returns the former one. */
  swap(key: Key, value: T): T | undefined {
    const hash = murmur3(key) | 0;
    const slot = this.slotOf(key, hash);
    const former = this.values[slot];
    this.put(slot, hash, key, value);
    if (former === undefined && ++this.size * 4 > this.keys.length) this.resize(4);
    return former;
  }

  /** Removes the key if it has this value. */
  remove(key: Key, value: T): void {
    const { hashes, keys, values } = this;
    const mask = keys.length - 1;
    let free = this.slotOf(key, murmur3(key) | 0);
    if (values[free] !== value) return;
    for (let slot = (free + 1) & mask; values[slot] !== undefined; slot = (slot + 1) & mask) {
      // An entry must not move to a slot before the one that its hash names.
      if (((slot - hashes[slot]!) & mask) < ((slot - free) & mask)) continue;
      this.put(free, hashes[slot]!, keys[slot]!, values[slot]);
      free = slot;
    }
    this.put(free, 0, '', undefined);
    this.size -= 1;
  }

  /** Returns the entries whose keys are wanted, in no particular order. */
  select(isWanted: (key: Key) => boolean): (readonly [Key, T])[] {
    // Only this method depends on the number of free slots.
    while (this.keys.length > LEAST && this.size * 64 < this.keys.length) this.resize(1 / 4);
    const found: (readonly [Key, T])[] = [];
    for (let slot = 0, left = this.size; left > 0; slot += 1) {
      const value = this.values[slot];
      if (value === undefined) continue;
      left -= 1;
      if (isWanted(this.keys[slot]!)) found.push([this.keys[slot]!, value]);
    }
    return found;
  }

  /** Returns the slot of the key, or the free one where it belongs. */
  private slotOf(key: Key, hash: number): number {
    const { hashes, keys, values } = this;
    const mask = keys.length - 1;
    let slot = hash & mask;
    while (values[slot] !== undefined && (hashes[slot] !== hash || keys[slot] !== key)) {
      slot = (slot + 1) & mask;
    }
    return slot;
  }

  private put(slot: number, hash: number, key: Key, value: T | undefined): void {
    this.hashes[slot] = hash;
    this.keys[slot] = key;
    this.values[slot] = value;
  }

  private resize(factor: number): void {
    const { hashes, keys, values } = this;
    const slots = keys.length * factor;
    this.hashes = new Int32Array(slots);
    this.keys = filled(slots, '');
    this.values = filled<T | undefined>(slots, undefined);
    for (const [slot, value] of values.entries()) {
      const [hash, key] = [hashes[slot]!, keys[slot]!];
      if (value !== undefined) this.put(this.slotOf(key, hash), hash, key, value);
    }
  }
}

function filled<T>(length: number, value: T): T[] {
  return Array.from({ length }, () => value);
}
