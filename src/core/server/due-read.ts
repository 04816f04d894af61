import type { BucketId, Key, Ordinal } from '../common/ids.js';
import type { Unread } from '../protocol/outbox.js';

/** The logged state of the read of a bucket or causal half that releases wait for. */
export interface DueRead {
  /** The records before this key are read, and none of them is known to be damaged. */
  readonly start: Key;
  /** See `Unread`. */
  readonly isForNewCopy: boolean;
  /** The `start` for each leaving server that has answered for lost keys; null: the end. */
  readonly donors: Map<Ordinal, Key | null>;
}

/** Applies a log record. A running server and the replay of its log both use it. */
export function applyUnread(due: Map<BucketId, DueRead>, unread: Unread): void {
  const { halves, start, isForNewCopy, donor } = unread;
  for (const half of halves) {
    const donors = due.get(half)?.donors ?? new Map<Ordinal, Key | null>();
    if (donor !== undefined) {
      if (start === '') donors.delete(donor);
      else donors.set(donor, start);
    } else if (start === null) due.delete(half);
    else {
      if (start === '') donors.clear();
      due.set(half, { start, isForNewCopy, donors });
    }
  }
}

/** Returns the first key that is to be read before the copy of `donor` is released, or null. */
export function startFor(read: DueRead | undefined, donor: Ordinal): Key | null {
  if (read === undefined) return null;
  const own = read.donors.get(donor);
  return own === null || (own !== undefined && own > read.start) ? own : read.start;
}
