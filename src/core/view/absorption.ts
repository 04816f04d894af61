// Keeps version vectors and contexts as short as the cluster is large, however many servers it has
// had (D5). Example: server 3 is removed in epoch 20.
//
// 1. A holder of a bucket has all writes of server 3 that the other holders have reported since
//    then. No further one can arrive, so it has *absorbed* the server: {3: 41, ABSORBED: 20}.
// 2. When all holders report that for all their buckets, the view gets `absorbedEpoch` 20.
// 3. Vectors and contexts then drop the entry of server 3. `ABSORBED` stands for it.
//
// Step 2 lets a holder compare entries until it needs them no more, and lets no session wait for
// an absorption. A learner or an old disk gets `ABSORBED` like any entry, by comparing records.
import type { Epoch, Ordinal } from '../common/ids.js';
import { ABSORBED, covers, serverOf, type Vector } from '../common/version-vector.js';
import { removedBy, type View } from './view.js';

/** Returns the epoch up to which the vector stands for all writes of removed servers. */
export function absorbedIn(vector: Vector): Epoch {
  return vector.get(ABSORBED) ?? 0;
}

/** True if the server of the entry was removed in that epoch or earlier. */
function isRemovedBy(view: View, entry: Ordinal, epoch: Epoch): boolean {
  if (epoch === 0 || entry === ABSORBED) return false;
  const removed = removedBy(view, serverOf(entry));
  return removed > 0 && removed <= epoch;
}

/** True if the vector has the writes of an entry up to `number`, or all that are left of them. */
export function hasWrites(view: View, vector: Vector, entry: Ordinal, number: number): boolean {
  return number <= (vector.get(entry) ?? 0) || isRemovedBy(view, entry, absorbedIn(vector));
}

/** Like `covers`, for vectors of buckets, of which one may have dropped entries. */
export function hasAll(view: View, vector: Vector, other: Vector): boolean {
  if (!vector.has(ABSORBED)) return covers(vector, other);
  for (const [entry, number] of other) if (!hasWrites(view, vector, entry, number)) return false;
  return true;
}

/** True if the view is too old to tell which servers the vector has absorbed. */
export function isAhead(vector: Vector, view: View): boolean {
  return absorbedIn(vector) > view.epoch;
}

/**
 * True if `known` has all writes of the servers removed up to `epoch` that `other` has. The view
 * must not be older than that of the other holder.
 */
export function mayAbsorb(view: View, known: Vector, other: Vector, epoch: Epoch): boolean {
  const own = absorbedIn(known);
  // The other holder may have dropped entries that are needed here.
  if (own < absorbedIn(other) && own < (view.parameters.absorbedEpoch ?? 0)) return false;
  return other.entries().every(([entry, number]) => {
    return !isRemovedBy(view, entry, epoch) || hasWrites(view, known, entry, number);
  });
}

/** Returns the entries of a vector whose servers were removed up to `epoch`. */
export function removedIn(view: View, vector: Vector, epoch: Epoch): Ordinal[] {
  if (epoch === 0) return [];
  return Array.from(vector.keys()).filter((entry) => isRemovedBy(view, entry, epoch));
}

/** Returns what a session has seen, with one entry for all servers removed up to `epoch`. */
export function shortened(
  view: View,
  seen: Vector,
  epoch = view.parameters.absorbedEpoch ?? 0,
): Vector {
  const removed = removedIn(view, seen, epoch);
  if (removed.length === 0) return seen;
  const short = new Map(seen).set(ABSORBED, Math.max(epoch, absorbedIn(seen)));
  for (const entry of removed) short.delete(entry);
  return short;
}
