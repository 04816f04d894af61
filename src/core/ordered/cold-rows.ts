import type { Key } from '../common/ids.js';
import { isWrite, type Operation } from '../common/operation.js';
import {
  conditionsIn,
  Field,
  type LeaseId,
  onlyKeyOf,
  rangeOfStep,
  type Revision,
  type Space,
  stepsIn,
} from '../common/ordered.js';
import type { NeededRow } from '../protocol/outbox.js';
import type { TransactRequest } from './evaluation.js';
import type { FormerVersions } from './former-versions.js';
import { newestRow } from './rows.js';
import type { SpaceRows } from './space-rows.js';
import { leaseNamedBy } from './transactions.js';

/** What an operation may read of one key. */
interface KeyUse {
  /** Null for a range, whose pages fetch their own rows: see `RangeReader`. */
  readonly key: Key | null;
  readonly readsValue: boolean;
  readonly revision?: Revision | undefined;
}

/** Returns the cold rows of the single keys and the leases that an operation names. */
export function coldRowsOf(
  operation: Operation,
  space: Space,
  rows: SpaceRows,
  former: FormerVersions,
): NeededRow[] {
  const writes = isWrite(operation);
  const read = (use: KeyUse | LeaseId): void => {
    if (typeof use !== 'object') {
      if (use !== 0) rows.leaseOf(space, use);
      return;
    }
    const { key, readsValue, revision = 0 } = use;
    if (key === null) return;
    if (revision > 0) former.at(space, key, revision, undefined, !readsValue);
    if (writes) rows.formerOf(space, newestRow(key));
    const version =
      readsValue && revision === 0
        ? rows.peek(space, key, !writes)
        : rows.bareVersionOf(space, key, !writes);
    read(version?.lease ?? 0);
  };
  return rows.coldIn(usesOf(operation, space), read);
}

function usesOf(operation: Operation, { prefix }: Space): readonly (KeyUse | LeaseId)[] {
  const { ordered, key } = operation;
  if (ordered === null) return [{ key: key.slice(prefix.length), readsValue: !isWrite(operation) }];
  if (ordered.type === 'transact') return usesIn(ordered);
  if (ordered.type === 'read') {
    const { keysOnly, countOnly, revision } = ordered.options;
    return [{ key: onlyKeyOf(ordered.range), readsValue: !keysOnly && !countOnly, revision }];
  }
  // A renewal does not queue behind reads, because its lease could expire meanwhile.
  return 'lease' in ordered ? [ordered.lease] : [];
}

function usesIn(transaction: TransactRequest): (KeyUse | LeaseId)[] {
  const uses: (KeyUse | LeaseId)[] = [{ key: transaction.under?.key ?? null, readsValue: false }];
  for (const { range, field } of conditionsIn(transaction)) {
    uses.push({ key: onlyKeyOf(range), readsValue: field === Field.Value });
  }
  for (const step of stepsIn(transaction)) {
    const isBlind =
      (step.type === 'delete' || (step.type === 'put' && !step.keepsValue)) &&
      (step.countOnly === true || transaction.isBare === true);
    const revision = step.type === 'read' ? step.options?.revision : 0;
    uses.push(
      { key: onlyKeyOf(rangeOfStep(step)), readsValue: !isBlind, revision },
      leaseNamedBy(step),
    );
  }
  return uses;
}
