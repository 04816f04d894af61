import { LIMITS } from '../../core/common/limits.js';
import type { RestorePart } from '../../core/common/ordered.js';
import { loggedBytes } from '../../core/ordered/transaction-writes.js';
import type { SavedSpace } from './saved-space.js';

/** Size of a part by `loggedBytes`, unless one transaction is larger. */
const PART_BYTES = 1024 * 1024;

/** Returns the part that closes a new namespace to clients, and adds nothing to it. */
export function firstPartOf({ oldest }: SavedSpace, backup: number): RestorePart {
  return { backup, oldest, keys: [], changes: [], leases: [], isLast: false };
}

/** Yields the parts that restore an ordered namespace, in the order in which they must be sent. */
export async function* partsOf(saved: SavedSpace, backup: number): AsyncGenerator<RestorePart> {
  const empty = firstPartOf(saved, backup);
  for await (const keys of batchesOf(saved.oldestKeys(), (key) => loggedBytes([key]))) {
    yield { ...empty, keys };
  }
  for await (const changes of batchesOf(saved.changes(), (one) => loggedBytes(one.versions))) {
    yield { ...empty, changes };
  }
  for await (const leases of batchesOf(saved.leases, () => 0)) yield { ...empty, leases };
  yield { ...empty, isLast: true };
}

async function* batchesOf<T>(
  items: AsyncIterable<T> | Iterable<T>,
  bytesOf: (item: T) => number,
): AsyncGenerator<T[]> {
  let batch: T[] = [];
  let bytes = 0;
  for await (const item of items) {
    const own = bytesOf(item);
    if (batch.length === LIMITS.restoredItems || (batch.length > 0 && bytes + own > PART_BYTES)) {
      yield batch;
      batch = [];
      bytes = 0;
    }
    batch.push(item);
    bytes += own;
  }
  if (batch.length > 0) yield batch;
}
