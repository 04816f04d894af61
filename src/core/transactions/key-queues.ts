import type { Key } from '../common/ids.js';

/** A transaction or another request that needs several keys at once. */
export interface Waiter {
  readonly keys: readonly Key[];
  /** When it began, by the monotonic clock of this server, ms. */
  readonly sinceMs: number;
}

/**
 * A queue for each key of a log, oldest first (T1). A waiter is in the queues of all its keys, and
 * any two waiters have the same order in each of them. So the oldest one waits for no other.
 */
export class KeyQueues<T extends Waiter> {
  private readonly queues = new Map<Key, T[]>();

  add(waiter: T): void {
    for (const key of waiter.keys) {
      const queue = this.queues.get(key);
      if (queue === undefined) this.queues.set(key, [waiter]);
      else queue.splice(queue.findLastIndex((one) => one.sinceMs <= waiter.sinceMs) + 1, 0, waiter);
    }
  }

  delete(waiter: T): void {
    for (const key of waiter.keys) {
      const queue = this.queues.get(key)!;
      if (queue.length === 1) this.queues.delete(key);
      else queue.splice(queue.indexOf(waiter), 1);
    }
  }

  /** True if no other one is ahead of the waiter, which need not be in the queues. */
  isFirst(waiter: T): boolean {
    if (this.queues.size === 0) return true;
    return waiter.keys.every((key) => {
      const first = this.queues.get(key)?.[0] ?? waiter;
      return first === waiter || waiter.sinceMs < first.sinceMs;
    });
  }

  /** Returns a waiter that directly precedes the given time in the queue of one of the keys. */
  lastBefore(keys: readonly Key[], sinceMs: number): T | undefined {
    for (const key of keys) {
      const ahead = this.queues.get(key)?.findLast((one) => one.sinceMs < sinceMs);
      if (ahead !== undefined) return ahead;
    }
    return undefined;
  }

  /** Returns the first waiter of each key. */
  firstOf(keys: readonly Key[]): Set<T> {
    return new Set(keys.flatMap((key) => this.queues.get(key)?.[0] ?? []));
  }
}
