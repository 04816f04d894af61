import { types } from 'node:util';

import { LIMITS } from '../../core/common/limits.js';
import type { LeaseId, RestoredLease, RestorePart, Revision } from '../../core/common/ordered.js';
import {
  BYTES,
  COUNT,
  fields,
  FLAG,
  IS_SET,
  type ArgumentCheck,
  listOf,
  MS,
  optional,
  refused,
  TEXT,
  whole,
} from '../arguments.js';
import { Lock } from './lock.js';
import { isBounds } from './requests.js';
import type {
  Action,
  Bounds,
  Condition,
  LockOptions,
  ReadRangeOptions,
  Selection,
  Transaction,
  WaitOptions,
  WatchOptions,
  WatchSelection,
} from './ordered-types.js';

/** The arguments that the methods of ordered namespaces accept; see `arguments.ts`. */

/** Longest delay of a timer, ms. */
const TIMER_MS = 2 ** 31 - 1;
const MOST = Number.MAX_SAFE_INTEGER;

export const REVISION = whole(0, MOST);
export const LEASE = whole(1, MOST);
export const LEASE_MS = whole(1, LIMITS.ttlMs, MS);

const SIGNAL: ArgumentCheck = (value) =>
  value instanceof AbortSignal ? null : refused(value, 'an AbortSignal');
export const HELD: ArgumentCheck = (value) =>
  value instanceof Lock ? null : refused(value, 'a Lock');

/** Refuses fields that exclude each other. */
export function either(kind: ArgumentCheck, one: string, others: readonly string[]): ArgumentCheck {
  return (value) => {
    const problem = kind(value);
    if (problem !== null) return problem;
    const given = value as Readonly<Record<string, unknown>>;
    const other = others.find((name) => given[name] !== undefined);
    if ((given[one] ?? false) === false || other === undefined) return null;
    return { path: `.${one}`, is: `is given beside ${other}`, accepted: 'one of the two' };
  };
}

const RANGE = { prefix: optional(BYTES), start: optional(BYTES), end: optional(BYTES) };
const ENDS = ['start', 'end'];
export const SELECTION = either(fields<Selection>(RANGE), 'prefix', ENDS);
/** Revision of a read. 0 stands for no transaction. */
const AT = optional(whole(1, MOST));
export const READ_OPTIONS = fields<{ at?: Revision }>({ at: AT });
export const READ_RANGE_OPTIONS = either(
  fields<ReadRangeOptions>({
    ...RANGE,
    at: AT,
    limit: COUNT,
    reverse: IS_SET,
    keysOnly: IS_SET,
    cursor: optional(TEXT),
  }),
  'prefix',
  ENDS,
);
/**
 * Refuses a field that is there and undefined, because without it the call does more. `names`: the
 * fields that matter; default: all.
 */
export function defined(
  kind: ArgumentCheck,
  hint: string,
  names?: readonly string[],
): ArgumentCheck {
  return (value) => {
    const problem = kind(value);
    if (problem !== null) return problem;
    const [name] =
      Object.entries(value as object).find(([field, one]) => {
        return one === undefined && (names?.includes(field) ?? true);
      }) ?? [];
    if (name === undefined) return null;
    return { path: `.${name}`, is: 'is of type undefined', accepted: 'a value', hint };
  };
}

export const WITHOUT_LOCK = 'to write without a lock or a lease, leave the field out';
export const PUT_OPTIONS = defined(
  fields<{ lease?: LeaseId; under?: Lock }>({ lease: COUNT, under: optional(HELD) }),
  WITHOUT_LOCK,
);
export const REMOVE_KEY_OPTIONS = defined(
  fields<{ under?: Lock }>({ under: optional(HELD) }),
  WITHOUT_LOCK,
);
const WATCHED = fields<WatchSelection>({ ...RANGE, key: optional(BYTES) });
export const WATCH_SELECTION = defined(
  either(either(WATCHED, 'prefix', ENDS), 'key', ['prefix', ...ENDS]),
  'to watch all keys, leave the field out',
  ['key'],
);
const WATCH = fields<WatchOptions>({
  from: optional(TEXT),
  after: COUNT,
  snapshot: IS_SET,
  previous: IS_SET,
  signal: optional(SIGNAL),
  progressMs: COUNT,
});
export const WATCH_OPTIONS = either(either(WATCH, 'snapshot', ['after', 'from']), 'from', [
  'after',
]);
export const OBSERVE_OPTIONS = fields<{ signal?: AbortSignal }>({ signal: optional(SIGNAL) });
export const HOLDERS = whole(1, MOST);
const WAIT = {
  ttlMs: optional(LEASE_MS),
  waitMs: optional(whole(0, TIMER_MS, MS)),
  signal: optional(SIGNAL),
};
export const SEMAPHORE_OPTIONS = fields<WaitOptions>(WAIT);
export const LOCK_OPTIONS = fields<LockOptions>({ ...WAIT, holders: optional(HOLDERS) });

/** Accepts what a field must be equal to, or its bounds. */
function compared(kind: ArgumentCheck): ArgumentCheck {
  const one = optional(kind);
  const bounds = defined(
    fields<Bounds<unknown>>({ greater: one, less: one, not: one }),
    'leave out the bound that does not apply',
  );
  return (value) => {
    if (!isBounds(value)) return one(value);
    if (Object.keys(value).length > 0) return bounds(value);
    return { path: '', is: 'compares nothing', accepted: 'greater, less or not' };
  };
}

const PLACE = { key: optional(BYTES), ...RANGE };
const NUMBER = compared(whole(0, MOST));
const conditionFields = fields<Condition>({
  ...PLACE,
  exists: IS_SET,
  value: compared(BYTES),
  created: NUMBER,
  modified: NUMBER,
  writes: NUMBER,
  lease: NUMBER,
});
const condition = either(either(conditionFields, 'prefix', ENDS), 'key', Object.keys(RANGE));
/** `{ modified: old?.modified }` has an undefined field if the key did not exist. */
const wholeCondition = defined(condition, 'for a key that must not exist use `exists: false`');
const CONDITION: ArgumentCheck = (value) => {
  const problem = wholeCondition(value);
  if (problem !== null) return problem;
  const names = Object.keys(value as Condition);
  if (!names.some((name) => name in PLACE)) {
    return { path: '.key', is: 'is missing', accepted: 'a key, a prefix, or a start and an end' };
  }
  if (!names.every((name) => name in PLACE)) return null;
  return { path: '', is: 'compares nothing', accepted: 'a key with what it must have' };
};

type Fields<T> = T extends unknown ? { readonly [F in keyof Required<T>]: ArgumentCheck } : never;

/** The fields of each action, by the one that names it. */
const ACTIONS: readonly (readonly [string, ArgumentCheck])[] = Object.entries({
  get: { get: BYTES },
  read: { read: SELECTION },
  set: { set: BYTES, value: BYTES, lease: COUNT },
  delete: { delete: BYTES },
  deleteAll: { deleteAll: defined(SELECTION, 'to delete all keys, use an empty object') },
} satisfies Record<string, Fields<Action>>).map(([name, kinds]) => {
  return [name, defined(fields<object>(kinds), WITHOUT_LOCK, ['lease'])];
});

const ACTION: ArgumentCheck = (value) => {
  const isObject = typeof value === 'object' && value !== null;
  const [, kind] = ACTIONS.find(([name]) => isObject && name in value) ?? [];
  const names = ACTIONS.map(([name]) => name).join(', ');
  return kind === undefined ? refused(value, `an object with one of ${names}`) : kind(value);
};

export const TRANSACTION = defined(
  fields<Transaction>({
    if: optional(listOf(CONDITION)),
    do: listOf(ACTION),
    else: optional(listOf(ACTION)),
  }),
  'to write without conditions, leave the field out',
  ['if'],
);

const STORED_NUMBER = whole(0, MOST);
const VERSIONS = listOf(
  fields({
    key: TEXT,
    value: (value: unknown) =>
      value === null || types.isUint8Array(value) ? null : refused(value, 'a Uint8Array or null'),
    created: REVISION,
    modified: REVISION,
    writes: STORED_NUMBER,
    lease: STORED_NUMBER,
  }),
);
export const RESTORE_PART = fields<RestorePart>({
  backup: whole(1, MOST),
  oldest: REVISION,
  keys: VERSIONS,
  changes: listOf(fields({ revision: REVISION, versions: VERSIONS })),
  leases: listOf(fields<RestoredLease>({ lease: LEASE, ttlMs: LEASE_MS, owner: TEXT })),
  isLast: FLAG,
});
