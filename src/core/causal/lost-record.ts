import type { Key, Ordinal } from '../common/ids.js';
import { covers, joined, lastOf, serverOf, type Vector } from '../common/version-vector.js';
import {
  type CausalRecord,
  fromStored,
  isLost,
  type Loss,
  replaces,
  toStored,
} from '../protocol/causal-record.js';
import { hasWrites } from '../view/absorption.js';
import type { View } from '../view/view.js';

/**
 * Returns the record that stands for a damaged one (D5, D7). `past` is the version vector of its
 * holder: no write to the key in this vector was later. An intact write takes its place only with a
 * proof that it is not earlier: the fingerprint, a later clock, or a holder for which `hasSeenLoss`
 * is true. Until then the latest intact write is hidden in its value, as it may be the later one.
 */
export function lostRecord(key: Key, writer: Ordinal, past: Vector, loss: Loss): CausalRecord {
  const order = { clock: 0, origin: 0, writer, number: 0 };
  return { key, value: null, ...order, past, epoch: 0, expires: 0, ended: 0, loss };
}

/** Returns the record itself, or the write that a lost record hides. */
export function intactOf(record: CausalRecord): CausalRecord | null {
  const { key, value } = record;
  if (!isLost(record)) return record;
  return value === null ? null : fromStored({ key, value, version: 0 });
}

/** Returns what is sent for a record. A hidden write travels as a record of its own. */
export function partsOf(record: CausalRecord): CausalRecord[] {
  const intact = intactOf(record);
  if (intact === null || intact === record) return [record];
  return [intact, { ...record, value: null }];
}

/** True if a holder with this vector has applied all writes that the lost record may stand for. */
export function hasSeenLoss(view: View, known: Vector, { past }: CausalRecord): boolean {
  return past.entries().every(([entry, number]) => {
    const server = serverOf(entry);
    return (
      hasWrites(view, known, entry, number) || (entry !== server && number <= lastOf(known, server))
    );
  });
}

/** Returns what a key holds after `record` has arrived. At least one of the two is lost. */
export function mergedWithLoss(
  held: CausalRecord,
  record: CausalRecord,
  fingerprintOf: (record: CausalRecord) => number,
): CausalRecord {
  const lost = [held, record].filter(isLost).reduce(bothLosses);
  const intact = [intactOf(held), isLost(record) ? null : record].filter((one) => one !== null);
  if (intact.length === 0) return lost;
  const latest = intact.reduce((left, right) => (replaces(right, left) ? right : left));
  const { clock, fingerprint } = lost.loss!;
  const isFound = fingerprint !== 0 && intact.some((one) => fingerprintOf(one) === fingerprint);
  if (isFound || latest.clock > clock) return latest;
  return { ...lost, value: toStored(latest).value };
}

/** A fingerprint stays only if its record is the later one of the two that are damaged. */
function bothLosses(left: CausalRecord, right: CausalRecord): CausalRecord {
  const [one, other] = [left.loss!, right.loss!];
  const isLeft = one.fingerprint === other.fingerprint || covers(left.past, right.past);
  const later = isLeft ? one : covers(right.past, left.past) ? other : null;
  const loss = { clock: Math.max(one.clock, other.clock), fingerprint: later?.fingerprint ?? 0 };
  return { ...left, past: joined(left.past, right.past), loss };
}
