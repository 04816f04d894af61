import {
  type Comparison,
  Field,
  type HeldLock,
  type KeyRange,
  only,
  Relation,
  type Step,
} from '../../core/common/ordered.js';
import type { TransactRequest as Request } from '../../core/ordered/evaluate.js';
import { justAfter } from '../../core/records/scan-pages.js';
import { keyFrom, valueFrom } from '../arguments.js';
import type { Bytes } from '../types.js';
import type { Lock } from './lock.js';
import type { Action, Bounds, Condition, WatchSelection, Transaction } from './ordered-types.js';

/** Converts the checked arguments of calls to requests of the protocol. */

const NO_BYTES = new Uint8Array(0);
const FIELDS = [
  ['value', Field.Value],
  ['created', Field.Created],
  ['modified', Field.Modified],
  ['writes', Field.Writes],
  ['lease', Field.Lease],
] as const;
const RELATIONS = [
  ['greater', Relation.Greater],
  ['less', Relation.Less],
  ['not', Relation.NotEqual],
] as const;

/** Returns the range of a selection of keys. */
export function rangeOf({ key, prefix, start = '', end = '' }: WatchSelection): KeyRange {
  if (key !== undefined) return only(keyFrom(key));
  if (prefix === undefined) return { start: keyFrom(start), end: keyFrom(end) };
  const first = keyFrom(prefix);
  return { start: first, end: justAfter(first) };
}

export function requestOf({
  if: conditions = [],
  do: steps,
  else: others = [],
}: Transaction): Request {
  return {
    type: 'transact',
    conditions: conditions.flatMap(comparisonsOf),
    success: steps.map(stepOf),
    failure: others.map(stepOf),
  };
}

/** Returns the lock as a transaction of its namespace names it. */
export function heldLock({ condition, token }: Lock): HeldLock {
  return { key: keyFrom(condition.key), created: token };
}

export function isBounds(value: unknown): value is Bounds<unknown> {
  return Object.prototype.toString.call(value) === '[object Object]';
}

function comparisonsOf(condition: Condition): Comparison[] {
  const { exists } = condition;
  const range = rangeOf(condition);
  const comparisons: Comparison[] = [];
  const compare = (field: Field, relation: Relation, wanted: Bytes | number | undefined): void => {
    if (wanted === undefined) return;
    const [number, value] =
      typeof wanted === 'number' ? [wanted, NO_BYTES] : [0, valueFrom(wanted)];
    comparisons.push({ range, field, relation, number, value });
  };
  if (exists !== undefined) compare(Field.Created, exists ? Relation.Greater : Relation.Equal, 0);
  for (const [name, field] of FIELDS) {
    const wanted = condition[name];
    if (!isBounds(wanted)) compare(field, Relation.Equal, wanted);
    else for (const [bound, relation] of RELATIONS) compare(field, relation, wanted[bound]);
  }
  return comparisons;
}

function stepOf(action: Action): Step {
  if ('get' in action) return { type: 'read', range: only(keyFrom(action.get)) };
  if ('read' in action) return { type: 'read', range: rangeOf(action.read) };
  if ('delete' in action) return { type: 'delete', range: only(keyFrom(action.delete)) };
  if ('deleteAll' in action) return { type: 'delete', range: rangeOf(action.deleteAll) };
  const { set, value, lease = 0 } = action;
  return { type: 'put', key: keyFrom(set), value: valueFrom(value), lease };
}
