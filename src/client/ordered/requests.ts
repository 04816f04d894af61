import { type Int64, int64Of } from '../../core/common/int64.js';
import {
  type Comparison,
  Field,
  PLAIN_READ,
  Relation,
  type Step,
} from '../../core/common/ordered.js';
import type { TransactRequest } from '../../core/ordered/evaluation.js';
import type { Range } from '../api/entries.js';
import type { Action, Bounds, Condition, Transaction } from '../api/ordered.js';
import { isRecord } from '../arguments.js';
import type { HandleFormat } from '../handle-format.js';
import { rangeOfKey, stepOf } from './ordered-store.js';

const NO_BYTES = new Uint8Array(0);
const NUMBERS = [
  ['version', Field.Modified],
  ['created', Field.Created],
  ['writes', Field.Writes],
  ['lease', Field.Lease],
] as const;
const FIELDS = new Map<string, Field>([...NUMBERS, ['value', Field.Value]]);
const RELATIONS = [
  ['greater', Relation.Greater],
  ['less', Relation.Less],
  ['not', Relation.NotEqual],
] as const;

/** Converts a checked transaction to a request of the protocol. Throws for a wrong value. */
export function requestOf(
  transaction: Transaction<unknown>,
  format: HandleFormat,
): TransactRequest {
  const stepsOf = (branch: 'do' | 'else'): Step[] =>
    (transaction[branch] ?? []).map((action, at) => {
      return actionStep(action, format, `transaction.${branch}[${at}].value`);
    });
  const conditions = (transaction.if ?? []).flatMap((condition, at) => {
    return comparisonsOf(condition, format, `transaction.if[${at}].value`);
  });
  const { reservePercent = 0 } = transaction;
  const [success, failure] = [stepsOf('do'), stepsOf('else')];
  return {
    type: 'transact',
    conditions,
    success,
    failure,
    ...(reservePercent > 0 && { reservePercent }),
  };
}

/** `name`: that of the value in an error. */
function comparisonsOf(
  condition: Condition<unknown>,
  format: HandleFormat,
  name: string,
): Comparison[] {
  const { exists, value: wanted } = condition;
  const range = format.range(condition);
  const all: Comparison[] = [];
  const compare = (field: Field, relation: Relation, number: Int64, value: Uint8Array = NO_BYTES) =>
    all.push({ range, field, relation, number, value });
  if (exists !== undefined) compare(Field.Created, exists ? Relation.Greater : Relation.Equal, 0);
  for (const [relation, value, path] of relationsOf(wanted, format.hasObjects)) {
    compare(Field.Value, relation, 0, format.encode(value, name + path));
  }
  for (const [own, field] of NUMBERS) {
    for (const [relation, number] of relationsOf(condition[own])) {
      compare(field, relation, int64Of(number as Int64));
    }
  }
  return all;
}

/** Returns what a field is compared with. `isValue`: an object is a value, not `Bounds`. */
function relationsOf(wanted: unknown, isValue = false): [Relation, unknown, path: string][] {
  if (wanted === undefined) return [];
  if (isValue || !isRecord(wanted)) return [[Relation.Equal, wanted, '']];
  const bounds: Bounds<unknown> = wanted;
  const given = RELATIONS.filter(([bound]) => bound in bounds);
  return given.map(([bound, relation]) => [relation, bounds[bound], `.${bound}`]);
}

function actionStep(action: Action<unknown>, format: HandleFormat, name: string): Step {
  if ('get' in action) return { type: 'read', range: rangeOfKey(format.key(action.get)) };
  if ('read' in action) {
    const { limit = 0, reverse: isReverse = false } = action;
    const sortBy = FIELDS.get(action.sortBy ?? 'key');
    const options = { ...PLAIN_READ, limit, isReverse, ...(sortBy && { sortBy }) };
    return { type: 'read', range: format.range(action.read), options };
  }
  if ('add' in action) {
    return { type: 'add', key: format.key(action.add), amount: action.amount ?? 1 };
  }
  const countOnly = action.previous === false;
  if ('deleteAll' in action) {
    return { type: 'delete', range: format.range(action.deleteAll as Range), countOnly };
  }
  const write =
    'delete' in action
      ? { key: format.key(action.delete), value: null }
      : { ...action, key: format.key(action.set), value: format.encode(action.value, name) };
  return { ...stepOf(write), ...(countOnly && { countOnly }) };
}
