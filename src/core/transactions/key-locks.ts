import type { Key } from '../common/ids.js';

/** Keys locked by groups of transactions that are not resolved here. */
export class KeyLocks {
  private readonly holders = new Map<Key, string>();

  /** Returns the name of the group that holds the key. */
  holder(key: Key): string | undefined {
    return this.holders.size === 0 ? undefined : this.holders.get(key);
  }

  /** Locks the keys that a group writes or checks. False if another one held any of them. */
  lock(writes: readonly { readonly key: Key }[], group: string): boolean {
    let wereFree = true;
    for (const { key } of writes) {
      wereFree &&= (this.holders.get(key) ?? group) === group;
      this.holders.set(key, group);
    }
    return wereFree;
  }

  /** Returns those of the keys that the group held. */
  release(writes: readonly { readonly key: Key }[], group: string): Key[] {
    const keys: Key[] = [];
    for (const { key } of writes) {
      if (this.holders.get(key) === group && this.holders.delete(key)) keys.push(key);
    }
    return keys;
  }
}
