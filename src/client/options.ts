import { fitsInt64 } from '../core/common/int64.js';
import { LIMITS } from '../core/common/limits.js';
import type { CallOptions } from './api/calls.js';
import type { Range, ScanOptions, WatchOptions } from './api/entries.js';
import type { LockOptions } from './api/locks.js';
import type {
  AddOptions,
  AddStep,
  CheckStep,
  DeleteOptions,
  GetOptions,
  SetOptions,
  SetrStep,
  UpdateOptions,
  WriteOptions,
} from './api/namespace.js';
import type {
  AfterRevision,
  AtRevision,
  Bounds,
  Condition,
  InspectLeaseOptions,
  LeaseOptions,
  Transaction,
  WithLease,
} from './api/ordered.js';
import {
  ANY,
  type ArgumentCheck,
  BYTES,
  CALL,
  COUNT,
  defined,
  either,
  fields,
  FLAG,
  IS_SET,
  isRecord,
  listOf,
  MS,
  oneOf,
  optional,
  refused,
  TEXT,
  TTL_MS,
  whole,
} from './arguments.js';
import { Lease } from './ordered/lease.js';
import { Lock } from './ordered/lock.js';

/** What the methods of a handle accept: see `arguments.ts`. */

const MOST = Number.MAX_SAFE_INTEGER;
/** Longest delay of a timer, ms. */
const TIMER_MS = 2 ** 31 - 1;

export const KEYS = listOf(BYTES);
export const AMOUNT = whole(-MOST, MOST);
export const REVISION = whole(0, MOST);
const INT64: ArgumentCheck = (value) => {
  if (typeof value !== 'bigint') return AMOUNT(value);
  return fitsInt64(value)
    ? null
    : { path: '', is: `is ${value}n`, accepted: 'a bigint of 64 bits' };
};
export const LEASE_ID: ArgumentCheck = (value) =>
  value === 0 || value === 0n
    ? { path: '', is: 'is 0', accepted: 'the id of a lease' }
    : INT64(value);
export const LIFE_MS = whole(1, LIMITS.ttlMs, MS);
export const LEASE_MS = whole(1, LIMITS.leaseTtlMs, MS);
export const LEASE_OPTIONS = fields<LeaseOptions>({ ...CALL, id: optional(LEASE_ID) });
export const INSPECT_OPTIONS = fields<InspectLeaseOptions>({ ...CALL, withKeys: IS_SET });
export const LOCK_NAME: ArgumentCheck = (value) =>
  BYTES(value) ?? (isEmpty(value) ? { path: '', is: 'is empty', accepted: 'a name' } : null);

const at = optional(whole(1, MOST));
const lease = optional((value) => (value instanceof Lease ? null : INT64(value)));
const under = optional((value) => (value instanceof Lock ? null : refused(value, 'a Lock')));
const WRITE = { ...CALL, under };
const CONDITIONS = { ifAbsent: IS_SET, ifVersion: COUNT };
const LIFE = { ttlMs: TTL_MS, keepTtl: IS_SET, lease };
const ADD = { ttlIfNewMs: TTL_MS, ifNotNegative: IS_SET };

function keeping(kind: ArgumentCheck): ArgumentCheck {
  return either(kind, 'keepTtl', ['ttlMs', 'lease']);
}

/** Refuses a write whose lock or lease is undefined. */
function fenced(kind: ArgumentCheck): ArgumentCheck {
  const hint = 'to write without a lock or a lease, leave the field out';
  return either(defined(kind, hint, ['under', 'lease']), 'lease', ['ttlMs']);
}

/** `{ ifVersion: old?.version }` has an undefined version if the key did not exist. */
function conditional(kind: ArgumentCheck): ArgumentCheck {
  const hint =
    'for a key that must not exist use `ifAbsent: true` or `ifVersion: 0`; ' +
    'to write without a condition leave `ifVersion` out';
  return either(defined(fenced(kind), hint, ['ifVersion']), 'ifVersion', ['ifAbsent']);
}

export const GET_OPTIONS = either(
  fields<GetOptions & AtRevision>({ ...CALL, confirm: IS_SET, at }),
  'confirm',
  ['at'],
);
export const READ_OPTIONS = fields<CallOptions & AtRevision>({ ...CALL, at });
export const WRITE_OPTIONS = fenced(fields<WriteOptions>(WRITE));
export const SET_OPTIONS = conditional(
  keeping(fields<SetOptions & WithLease>({ ...WRITE, ...CONDITIONS, ...LIFE })),
);
export const DELETE_OPTIONS = conditional(fields<DeleteOptions>({ ...WRITE, ...CONDITIONS }));
export const UPDATE_OPTIONS = fenced(fields<UpdateOptions>({ ...WRITE, ttlMs: TTL_MS }));
export const ADD_OPTIONS = fenced(fields<AddOptions>({ ...WRITE, ...ADD }));

const writeFields = { ...CONDITIONS, ...LIFE, key: BYTES, value: ANY, delete: IS_SET };
const write = either(
  conditional(keeping(fields<object>(writeFields))),
  'delete',
  Object.keys(LIFE),
);
const addStep = fields<AddStep>({ key: BYTES, add: AMOUNT, ...ADD });
const checkStep = conditional(fields<CheckStep>({ key: BYTES, check: FLAG, ...CONDITIONS }));
const steps = listOf((value) => {
  if (isRecord(value) && 'add' in value) return addStep(value);
  const isCheck = isRecord(value) && 'check' in value;
  const problem = isCheck ? checkStep(value) : write(value);
  if (problem !== null) return problem;
  const { value: written, delete: deletes = false, check, ifAbsent, ifVersion } = value as SetrStep;
  if (isCheck) {
    if (check === true && (ifAbsent === true || ifVersion !== undefined)) return null;
    const accepted = '`check: true` with `ifVersion` or `ifAbsent: true`';
    return { path: '', is: 'checks nothing', accepted };
  }
  if (deletes === (written === undefined)) return null;
  const is = deletes ? 'has both a value and delete' : 'has neither a value nor delete';
  return { path: '', is, accepted: 'one of `value`, `delete`, `add` and `check`' };
});
/** A list without a write would have no version. */
export const WRITES: ArgumentCheck = (value) => {
  const problem = steps(value);
  const list = value as readonly SetrStep[];
  if (problem !== null || list.some(({ check }) => check !== true)) return problem;
  const is = list.length === 0 ? 'is empty' : 'has only checks';
  return { path: '', is, accepted: 'at least one write' };
};

const bytes = optional(BYTES);
const PLACE = { prefix: bytes, start: bytes, end: bytes, key: bytes };

/** Refuses the fields of a `Range` that exclude each other. */
function ranged(kind: ArgumentCheck): ArgumentCheck {
  const ends = ['start', 'end'];
  const exclusive = either(either(kind, 'prefix', ends), 'key', ['prefix', ...ends]);
  return defined(exclusive, 'for all keys, leave the field out', ['key']);
}

const range = ranged(fields<Range>(PLACE));
export const RANGE: ArgumentCheck = (value) => {
  const problem = range(value);
  const hint = 'pass a range such as `{ prefix }`, and options such as `limit` after it';
  return problem === null || problem.path.slice(1) in PLACE ? problem : { ...problem, hint };
};

const FOR_ALL = 'to delete all keys, pass `{ all: true }`';
const cleared = defined(
  either(ranged(fields<object>({ ...PLACE, all: IS_SET })), 'all', Object.keys(PLACE)),
  FOR_ALL,
);
/** `{ prefix: tenant }` and `{ start, end }` lose a bound if a variable is empty. */
export const CLEARED: ArgumentCheck = (value) => {
  const problem = cleared(value);
  if (problem !== null) return problem;
  const { all = false, ...bounds } = value as { readonly all?: boolean };
  if (all) return null;
  if (Object.values(bounds).every(isEmpty)) {
    const accepted = 'a prefix, a start or an end';
    return { path: '', is: 'would cover all keys', accepted, hint: FOR_ALL };
  }
  const [name] = Object.entries(bounds).find(([, bound]) => isEmpty(bound)) ?? [];
  if (name === undefined) return null;
  const hint = 'to delete without this bound, leave the field out';
  return { path: `.${name}`, is: 'is empty', accepted: 'a key', hint };
};

export const SCAN_OPTIONS = fields<ScanOptions & AtRevision>({
  ...CALL,
  limit: COUNT,
  reverse: IS_SET,
  keysOnly: IS_SET,
  cursor: (value) => (value === null ? null : optional(TEXT)(value)),
  at,
});
const watch = fields<WatchOptions & AfterRevision>({
  ...CALL,
  from: optional(TEXT),
  after: COUNT,
  snapshot: IS_SET,
  previous: IS_SET,
  progressMs: COUNT,
});
export const WATCH_OPTIONS = either(either(watch, 'snapshot', ['after', 'from']), 'from', [
  'after',
]);
export const LOCK_OPTIONS = fields<LockOptions>({
  ...CALL,
  ttlMs: TTL_MS,
  waitMs: optional(whole(0, TIMER_MS, MS)),
  holders: optional(whole(1, MOST)),
  value: ANY,
});

/** Accepts what a field must be equal to, or its bounds. */
function compared(kind: ArgumentCheck): ArgumentCheck {
  const one = optional(kind);
  const bounds = defined(
    fields<Bounds<unknown>>({ greater: one, less: one, not: one }),
    'leave out the bound that does not apply',
  );
  return (value) => {
    if (!isRecord(value)) return one(value);
    if (Object.keys(value).length > 0) return bounds(value);
    return {
      path: '',
      is: 'compares nothing',
      accepted: 'an object with `greater`, `less` or `not`',
    };
  };
}

/** `compare`: checks the field `value`. */
function conditionWith(compare: ArgumentCheck): ArgumentCheck {
  const number = compared(REVISION);
  const numbers = { version: number, created: number, writes: number, lease: compared(INT64) };
  // `{ version: old?.version }` has an undefined field if the key did not exist.
  const condition = defined(
    ranged(fields<Condition>({ ...PLACE, ...numbers, exists: IS_SET, value: compare })),
    'for a key that must not exist use `exists: false`',
  );
  return (value) => {
    const problem = condition(value);
    if (problem !== null) return problem;
    const names = Object.keys(value as Condition);
    if (!names.some((name) => name in PLACE)) {
      return { path: '.key', is: 'is missing', accepted: 'a key, a prefix, or a start and an end' };
    }
    if (!names.every((name) => name in PLACE)) return null;
    return {
      path: '',
      is: 'compares nothing',
      accepted: 'a key and a comparison, such as `{ key, exists: true }`',
    };
  };
}

/** The fields of each action, by the one that names it. */
const ACTIONS = Object.entries({
  get: { get: BYTES },
  read: {
    read: range,
    limit: optional(whole(1, LIMITS.rangeKeys)),
    sortBy: optional(oneOf('key', 'value', 'version', 'created', 'writes')),
    reverse: IS_SET,
  },
  set: { set: BYTES, value: ANY, lease, ttlMs: TTL_MS, previous: IS_SET },
  add: { add: BYTES, amount: optional(AMOUNT) },
  delete: { delete: BYTES, previous: IS_SET },
  deleteAll: { deleteAll: CLEARED, previous: IS_SET },
}).map(([name, kinds]) => [name, fenced(fields<object>(kinds))] as const);

const ACTION: ArgumentCheck = (value) => {
  const [, kind] = ACTIONS.find(([name]) => isRecord(value) && name in value) ?? [];
  const names = ACTIONS.map(([name]) => name).join(', ');
  return kind === undefined ? refused(value, `an object with one of ${names}`) : kind(value);
};

function transactionWith(compare: ArgumentCheck): ArgumentCheck {
  const conditions = optional(listOf(conditionWith(compare)));
  return defined(
    fields<Transaction>({
      if: conditions,
      do: listOf(ACTION),
      else: optional(listOf(ACTION)),
      reservePercent: optional(whole(0, 100)),
    }),
    'to write without conditions, leave the field out',
    ['if'],
  );
}

export const TRANSACTION = transactionWith(compared(ANY));
/** In JSON an object is a value, not `Bounds`. */
export const JSON_TRANSACTION = transactionWith(ANY);

function isEmpty(given: unknown): boolean {
  return (given as ArrayLike<unknown>).length === 0;
}
