import type { Key } from '../common/ids.js';

interface KeyLock {
  /** See `VoteRequest.batch`. */
  readonly batch: string;
  readonly holders: Set<string>;
}

/** Keys locked by transactions that are not resolved here. Only those of a batch share a key. */
export class KeyLocks {
  private readonly locks = new Map<Key, KeyLock>();

  /** Returns the first of the transactions that hold the key. */
  holder(key: Key): string | undefined {
    return this.locks.size === 0 ? undefined : this.locks.get(key)?.holders.values().next().value;
  }

  /** True if a transaction of this batch may lock the key. */
  admits(key: Key, batch: string): boolean {
    return this.holder(key) === undefined || (batch !== '' && this.locks.get(key)!.batch === batch);
  }

  isShared(key: Key): boolean {
    return (this.locks.get(key)?.holders.size ?? 0) > 1;
  }

  /** Locks the keys that a transaction writes. Returns false if another batch held any of them. */
  lock(writes: readonly { readonly key: Key }[], transaction: string, batch = ''): boolean {
    let wereFree = true;
    for (const { key } of writes) {
      const lock = this.locks.get(key);
      if (lock === undefined) this.locks.set(key, { batch, holders: new Set([transaction]) });
      else {
        wereFree &&= lock.holders.has(transaction) || (batch !== '' && lock.batch === batch);
        lock.holders.add(transaction);
      }
    }
    return wereFree;
  }

  release(writes: readonly { readonly key: Key }[], transaction: string): void {
    for (const { key } of writes) {
      const holders = this.locks.get(key)?.holders;
      if (holders?.delete(transaction) === true && holders.size === 0) this.locks.delete(key);
    }
  }
}
