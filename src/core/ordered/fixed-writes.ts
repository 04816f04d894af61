import type { Key } from '../common/ids.js';
import { type ConditionalWrite, ConditionKind } from '../common/operation.js';
import { type KeyRange, onlyKeyOf, type OrderedAnswer } from '../common/ordered.js';
import {
  evaluate,
  type Evaluation,
  nameOf,
  type Present,
  rangesOf,
  type TransactRequest,
} from './evaluate.js';

/**
 * Converts a transaction to the fixed writes that a two-phase commit carries, with optimistic
 * concurrency control (Kung & Robinson, 1981): the client reads, evaluates the transaction, and
 * commits its changes on condition that what it has used is unchanged.
 */

export interface FixedWrites extends Evaluation {
  /** The parts of a `setr`, with the user's keys. Empty if the transaction changes nothing. */
  readonly writes: readonly ConditionalWrite[];
}

/** Returns a request that reads, at one revision, all that the transaction may use. */
export function readsFor(transaction: TransactRequest): TransactRequest {
  const success = distinctRanges(transaction).map((range) => ({ type: 'read' as const, range }));
  return { type: 'transact', conditions: [], success, failure: [] };
}

/**
 * Evaluates the transaction on the answer to `readsFor`. Its own revision is not known yet, and is
 * 0 in the results.
 */
export function fixedWritesOf(transaction: TransactRequest, read: OrderedAnswer): FixedWrites {
  const found = new Map(
    distinctRanges(transaction).map((range, at) => [nameOf(range), read.results[at]!.versions]),
  );
  /** Revisions of the used keys. The empty key stands for the whole namespace. */
  const used = new Map<Key, number>();
  const present: Present = (range) => {
    const versions = found.get(nameOf(range))!;
    // A condition on the keys that a range has would miss the keys that it gets.
    const key = onlyKeyOf(range) ?? '';
    used.set(key, key === '' ? read.revision : (versions[0]?.modified ?? 0));
    return versions;
  };
  const evaluation = evaluate(transaction, present, 0);
  const { changed } = evaluation;
  if (changed.size === 0) return { ...evaluation, writes: [] };
  const { IfUnchanged, IfVersion, IfVersionAnew, None } = ConditionKind;
  const writes = Array.from(
    changed.values(),
    ({ key, value, created, lease }): ConditionalWrite => {
      const ifVersion = used.get(key);
      // The key is deleted as part of a range.
      if (ifVersion === undefined) return { key, value, condition: None, ifVersion: 0 };
      const isAnew = value !== null && created === 0 && ifVersion > 0;
      return { key, value, condition: isAnew ? IfVersionAnew : IfVersion, ifVersion, lease };
    },
  );
  for (const [key, ifVersion] of used) {
    const isCovered = changed.has(key) || (key !== '' && used.has(''));
    if (!isCovered) writes.push({ key, value: null, condition: IfUnchanged, ifVersion });
  }
  return { ...evaluation, writes };
}

function distinctRanges(transaction: TransactRequest): KeyRange[] {
  const ranges = rangesOf(transaction).map(({ start, end }) => ({ start, end }));
  return Array.from(new Map(ranges.map((range) => [nameOf(range), range])).values());
}
