import type { Key } from '../common/ids.js';

/** Keys locked by transactions that are not resolved here. A key has at most one holder. */
export class KeyLocks {
  private readonly holders = new Map<Key, string>();

  holder(key: Key): string | undefined {
    return this.holders.size === 0 ? undefined : this.holders.get(key);
  }

  /** Locks the keys that a transaction writes. Returns false if another one held any of them. */
  lock(writes: readonly { readonly key: Key }[], transaction: string): boolean {
    let wereFree = true;
    for (const { key } of writes) {
      wereFree &&= (this.holders.get(key) ?? transaction) === transaction;
      this.holders.set(key, transaction);
    }
    return wereFree;
  }

  release(writes: readonly { readonly key: Key }[], transaction: string): void {
    for (const { key } of writes) {
      if (this.holders.get(key) === transaction) this.holders.delete(key);
    }
  }
}
