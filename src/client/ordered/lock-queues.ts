import type { DetailedEntry } from '../internal.js';
import { lockNameIn } from './lock.js';

/** A lock with the keys of its contenders, the oldest first. That one holds the lock. */
export interface LockQueue {
  readonly name: Buffer;
  readonly queue: readonly DetailedEntry[];
}

/** Groups the keys below `LOCKS` by their locks. */
export async function queuesIn(
  entries: AsyncIterable<DetailedEntry> | Iterable<DetailedEntry>,
): Promise<LockQueue[]> {
  const queues = new Map<string, DetailedEntry[]>();
  for await (const entry of entries) {
    const name = lockNameIn(entry.key).toString('latin1');
    if (!queues.has(name)) queues.set(name, []);
    queues.get(name)!.push(entry);
  }
  return Array.from(queues, ([name, queue]) => ({
    name: Buffer.from(name, 'latin1'),
    queue: queue.toSorted((one, other) => one.created - other.created),
  }));
}
