import { sumOf, toDecimal } from '../common/decimal.js';
import type { Key } from '../common/ids.js';
import type { Int64 } from '../common/int64.js';
import { LIMITS } from '../common/limits.js';
import {
  type Comparison,
  Field,
  isInRange,
  type KeyRange,
  type KeyVersion,
  type LeaseGrant,
  type LeaseId,
  only,
  type OrderedRequest,
  rangeOfStep,
  Relation,
  type Revision,
  type Step,
  type StepResult,
} from '../common/ordered.js';
import { sizeOfResults } from './page.js';

const NO_BYTES = new Uint8Array(0);

export type TransactRequest = Extract<OrderedRequest, { type: 'transact' }>;

/** The keys of a range in key order, without deleted ones, before the transaction. */
export type Present = (range: KeyRange) => readonly KeyVersion[];

/** What a transaction does, given the state before it. */
export interface Evaluation {
  readonly succeeded: boolean;
  readonly results: readonly StepResult[];
  /** New versions, one for each changed key. */
  readonly changed: ReadonlyMap<Key, KeyVersion>;
  /** The leases that the steps grant for their keys. */
  readonly grants: readonly LeaseGrant[];
}

/** A range that a transaction may read. */
export interface NeededRange extends KeyRange {
  /** Only the numbers of its keys are compared. */
  readonly isBare?: boolean;
  /** Only this number of its first keys is needed. */
  readonly limit?: number;
}

/** Identifies a range. */
export function nameOf({ start, end }: KeyRange): string {
  return `${start.length} ${start}${end}`;
}

function isValue({ field }: Comparison): boolean {
  return field === Field.Value;
}

/** Returns the ranges that the transaction may read, in any case. Those that are bare come last. */
export function rangesOf({ conditions, success, failure }: TransactRequest): NeededRange[] {
  const steps = [...success, ...failure].map((step): NeededRange => {
    if (step.type !== 'clear') return rangeOfStep(step);
    return { ...step.range, isBare: true, limit: LIMITS.clearedKeys };
  });
  const bare = conditions.filter((one) => !isValue(one));
  return [
    ...steps,
    ...conditions.filter(isValue).map(({ range }) => range),
    ...bare.map(({ range }) => ({ ...range, isBare: true })),
  ];
}

/** True if a branch of the transaction changes keys. */
export function mayWrite({ success, failure }: TransactRequest): boolean {
  return [...success, ...failure].some(({ type }) => type !== 'read');
}

/**
 * Returns what the transaction does as `revision`. Each step sees the changes before it. Ends early
 * if the results or the changes are too large. `judged`: like `present`, for conditions.
 */
export function evaluate(
  { conditions, success, failure }: TransactRequest,
  present: Present,
  revision: Revision,
  judged = present,
): Evaluation {
  const succeeded = conditions.every((condition) => holds(condition, judged(condition.range)));
  const changed = new Map<Key, KeyVersion>();
  const grants: LeaseGrant[] = [];
  /** Deleted keys that a step before had written. */
  const ownDeleted = new Set<Key>();
  const now = (range: KeyRange): KeyVersion[] => {
    const others = present(range).filter(({ key }) => !changed.has(key));
    const own = Array.from(changed.values()).filter(({ key }) => isInRange(key, range));
    if (own.length === 0) return others;
    const all = [...others, ...own.filter(({ value }) => value !== null)];
    return all.toSorted((left, right) => (left.key < right.key ? -1 : 1));
  };
  const carryOut = (step: Step): StepResult => {
    const versions = now(rangeOfStep(step));
    if (step.type === 'add') {
      const { key, amount, ifNew } = step;
      const [before] = versions;
      const sum = sumOf(before?.value ?? null, amount);
      const { lease = 0 } = before ?? ifNew ?? {};
      if (before === undefined && ifNew !== undefined) grants.push(ifNew);
      if (typeof sum === 'number') {
        changed.set(key, nextVersion(before, key, toDecimal(sum), lease, revision));
      }
    }
    if (step.type === 'put') {
      const { key, value, lease, ttlMs = 0 } = step;
      if (lease !== 0 && ttlMs > 0) grants.push({ lease, ttlMs });
      changed.set(key, nextVersion(versions[0], key, value, lease, revision));
    }
    if (step.type === 'expire' && versions.length > 0) {
      const { key, grant } = step;
      const before = versions[0]!;
      if (grant !== undefined) grants.push(grant);
      changed.set(key, nextVersion(before, key, before.value!, grant?.lease ?? 0, revision));
    }
    if (step.type === 'delete' || step.type === 'clear') {
      for (const { key, created } of versions) {
        if (created === revision) ownDeleted.add(key);
        changed.set(key, { key, value: null, created: 0, modified: revision, writes: 0, lease: 0 });
      }
    }
    const isBare = step.type === 'expire' || step.type === 'clear';
    const shown = isBare ? versions.map((one) => ({ ...one, value: NO_BYTES })) : versions;
    return { versions: shown, count: versions.length };
  };
  const results: StepResult[] = [];
  let bytes = 0;
  for (const step of succeeded ? success : failure) {
    const result = carryOut(step);
    results.push(result);
    bytes += sizeOfResults([result]);
    if (bytes > LIMITS.getrBytes || changed.size > 2 * LIMITS.orderedKeys) break;
  }
  // A key that the transaction itself created and deleted was never there.
  for (const key of ownDeleted) {
    const isDeleted = changed.get(key)?.value === null;
    if (isDeleted && present(only(key)).length === 0) changed.delete(key);
  }
  return { succeeded, results, changed, grants };
}

function nextVersion(
  before: KeyVersion | undefined,
  key: Key,
  value: Uint8Array,
  lease: LeaseId,
  modified: Revision,
): KeyVersion {
  const { created = modified, writes = 0 } = before ?? {};
  return { key, value, created, modified, writes: writes + 1, lease };
}

/** True if the condition holds for all keys of its range; an absent key has the number 0. */
function holds(condition: Comparison, versions: readonly KeyVersion[]): boolean {
  const { field, relation, number, value } = condition;
  if (field === Field.Value) {
    const isThere = versions.length > 0;
    return isThere && versions.every((one) => isSo(relation, compared(one.value!, value)));
  }
  if (versions.length === 0) return isSo(relation, signOf(0, number));
  return versions.every((one) => isSo(relation, signOf(numberOf(one, field), number)));
}

function signOf(left: Int64, right: Int64): number {
  return Number(left > right) - Number(left < right);
}

function numberOf(version: KeyVersion, field: Field): Int64 {
  const { created, modified, writes, lease } = version;
  if (field === Field.Created) return created;
  if (field === Field.Modified) return modified;
  return field === Field.Writes ? writes : lease;
}

/** `sign`: -1, 0 or 1 for less, equal and greater. */
function isSo(relation: Relation, sign: number): boolean {
  switch (relation) {
    case Relation.Equal:
      return sign === 0;
    case Relation.NotEqual:
      return sign !== 0;
    case Relation.Greater:
      return sign > 0;
    case Relation.Less:
      return sign < 0;
  }
}

function compared(left: Uint8Array, right: Uint8Array): number {
  const length = Math.min(left.length, right.length);
  for (let at = 0; at < length; at += 1) {
    if (left[at] !== right[at]) return left[at]! < right[at]! ? -1 : 1;
  }
  return Math.sign(left.length - right.length);
}
