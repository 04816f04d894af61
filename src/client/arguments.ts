import { types } from 'node:util';

import type { SettingsChange } from '../core/view-leader/cluster-settings.js';
import { LIMITS, MOST_BUCKETS } from '../core/common/limits.js';
import type { Key } from '../core/common/ids.js';
import { type HistoryLimits, Mode } from '../core/view/namespace.js';
import { Code, CODES } from '../core/common/codes.js';
import { KvsError } from '../runtime/kvs-error.js';
import type {
  Bytes,
  ClientOptions,
  Permission,
  RebalanceSteering,
  RevokedPermission,
  ScanOptions,
  SetrWrite,
  ValueOptions,
  WriteOptions,
} from './types.js';

/**
 * The arguments that the public methods accept. Types do not protect callers in JavaScript, so each
 * method checks its arguments first. `test/client/arguments.test.ts` fails for a method that does
 * not.
 */

/** Why a value is refused. */
interface Problem {
  /** Position of the wrong part in the argument, such as `[3].key`; '' for the argument itself. */
  readonly path: string;
  readonly is: string;
  readonly accepted: string;
  /** What to do next, if that is more than "correct the request". */
  readonly hint?: string;
}

/** Checks a kind of argument. Returns null for a valid value. */
export type ArgumentCheck = (value: unknown) => Problem | null;

/** Throws INVALID unless `kind` accepts the argument `name`. */
export function check(name: string, value: unknown, kind: ArgumentCheck): void {
  const problem = kind(value);
  if (problem === null) return;
  const { name: code, exitCode, hint: usual } = CODES[Code.Invalid];
  const { path, is, accepted, hint = usual } = problem;
  const message = `${name}${path} ${is}; accepted: ${accepted}`;
  throw new KvsError(code, message, hint, exitCode, false, 'not-done');
}

/** Throws INVALID if a method got more than `most` arguments, because it would ignore the rest. */
export function checkCount(given: number, most: number): void {
  if (given <= most) return;
  const accepted = most === 1 ? '1 argument' : `${most} arguments`;
  throw KvsError.ofCode(Code.Invalid, `argument ${most + 1} is not used; accepted: ${accepted}`);
}

/** Creates a problem without text or bytes of the value, which may be secret. */
export function refused(value: unknown, accepted: string): Problem {
  return { path: '', is: `is of type ${typeOf(value)}`, accepted };
}

/** Returns `string`, `undefined`, `null`, `Array`, `Uint16Array`, … */
function typeOf(value: unknown): string {
  if (value === null || typeof value !== 'object') return value === null ? 'null' : typeof value;
  return Object.prototype.toString.call(value).slice('[object '.length, -1);
}

export const BYTES: ArgumentCheck = (value) => {
  if (typeof value !== 'string') {
    return types.isUint8Array(value) ? null : refused(value, 'a string or a Uint8Array');
  }
  if (value.isWellFormed()) return null;
  const is = 'has half of a surrogate pair, which UTF-8 cannot express';
  return { path: '', is, accepted: 'well-formed text or a Uint8Array' };
};

export const FLAG: ArgumentCheck = (value) =>
  typeof value === 'boolean' ? null : refused(value, 'true or false');

export const TEXT: ArgumentCheck = (value) =>
  typeof value === 'string' ? null : refused(value, 'a string');

/** Name of a server or a namespace. */
export const NAME: ArgumentCheck = (value) => {
  if (value === '') return { path: '', is: 'is an empty string', accepted: 'a name' };
  return TEXT(value);
};

export const LISTENER: ArgumentCheck = (value) =>
  typeof value === 'function' ? null : refused(value, 'a function');

export const MODE: ArgumentCheck = (value) =>
  value === Mode.Strong || value === Mode.Causal
    ? null
    : refused(value, 'Mode.Strong or Mode.Causal');

/** `unit`: the counted unit, such as ` of ms`. */
export function whole(least: number, most: number, unit = ''): ArgumentCheck {
  return (value) => {
    if (Number.isInteger(value) && Number(value) >= least && Number(value) <= most) return null;
    const accepted = `a whole number${unit} from ${least} to ${most}`;
    if (typeof value !== 'number') return refused(value, accepted);
    return { path: '', is: `is the number ${value}`, accepted };
  };
}

export function listOf(kind: ArgumentCheck): ArgumentCheck {
  return (value) => {
    if (!Array.isArray(value)) return refused(value, 'an array');
    for (let at = 0; at < value.length; at += 1) {
      const problem = kind(value[at]);
      if (problem !== null) return { ...problem, path: `[${at}]${problem.path}` };
    }
    return null;
  };
}

/** Also accepts undefined, which means that the option is absent. */
export function optional(kind: ArgumentCheck): ArgumentCheck {
  return (value) => (value === undefined ? null : kind(value));
}

/** Accepts an object with only these fields, because an unknown name is a misspelt one. */
export function fields<T extends object>(kinds: {
  readonly [F in keyof Required<T>]: ArgumentCheck;
}): ArgumentCheck {
  const known = Object.entries<ArgumentCheck>(kinds);
  const names = known.map(([name]) => name).join(', ') || 'no options';
  return (value) => {
    if (typeOf(value) !== 'Object') return refused(value, `an object with ${names}`);
    const given = value as Readonly<Record<string, unknown>>;
    for (const [name, kind] of known) {
      const problem = kind(given[name]);
      if (problem !== null) return { ...problem, path: `.${name}${problem.path}` };
    }
    for (const name in given) {
      if (!Object.hasOwn(kinds, name) && Object.hasOwn(given, name)) {
        const problem = { path: `.${name}`, is: 'is unknown', accepted: names };
        if (!Object.hasOwn(kinds, `${name}Ms`)) return problem;
        return { ...problem, hint: `write \`${name}Ms\`, with a number of milliseconds` };
      }
    }
    return null;
  };
}

export const MS = ' of ms';
export const COUNT = optional(whole(0, Number.MAX_SAFE_INTEGER));
export const IS_SET = optional(FLAG);
export const TTL_MS = optional(whole(1, LIMITS.ttlMs, MS));
const REPLICAS = whole(1, LIMITS.replicas);
export const CONDITIONS = { ifAbsent: IS_SET, ifVersion: COUNT };

/**
 * Refuses a write whose condition is undefined, because it would overwrite any value. `{ ifVersion:
 * old?.version }` has an undefined version if the key did not exist.
 */
export function withCondition(kind: ArgumentCheck): ArgumentCheck {
  return (value) => {
    const problem = kind(value);
    if (problem !== null) return problem;
    const { ifAbsent, ifVersion } = value as WriteOptions;
    if (ifVersion === undefined) {
      if (!('ifVersion' in (value as WriteOptions))) return null;
      const hint =
        'for a key that must not exist use `ifAbsent: true` or `ifVersion: 0`; ' +
        'to write without a condition leave `ifVersion` out';
      return { path: '.ifVersion', is: 'is of type undefined', accepted: 'a version', hint };
    }
    if (ifAbsent !== true) return null;
    return { path: '.ifVersion', is: 'is given beside ifAbsent', accepted: 'one of the two' };
  };
}

/** Refuses fields that are present but undefined, for options whose absence means "unlimited". */
function defined(kind: ArgumentCheck): ArgumentCheck {
  return (value) => {
    const problem = kind(value);
    if (problem !== null) return problem;
    const [name] = Object.entries(value as object).find(([, one]) => one === undefined) ?? [];
    if (name === undefined) return null;
    const hint = `leave \`${name}\` out if that is meant`;
    return { path: `.${name}`, is: 'is of type undefined', accepted: 'a value', hint };
  };
}

const setrWrite = withCondition(
  fields<SetrWrite>({
    ...CONDITIONS,
    key: BYTES,
    value: optional(BYTES),
    delete: IS_SET,
    ttlMs: TTL_MS,
  }),
);

export const CONNECT_OPTIONS = fields<ClientOptions>({
  leader: optional(TEXT),
  server: optional(TEXT),
  certsDir: optional(NAME),
  user: optional(NAME),
  token: optional(NAME),
  timeoutMs: optional(whole(1, LIMITS.timeoutMs, MS)),
});
export const GET_OPTIONS = fields<{ confirm?: boolean }>({ confirm: IS_SET });
export const AMOUNT = whole(-Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);
export const SETR_WRITES = listOf((value) => {
  const problem = setrWrite(value);
  if (problem !== null) return problem;
  const { value: written, delete: deletes = false, ttlMs } = value as SetrWrite;
  if (deletes && ttlMs !== undefined) {
    return { path: '.ttlMs', is: 'is given beside delete', accepted: 'one of the two' };
  }
  if (deletes === (written === undefined)) return null;
  const is = deletes ? 'has both a value and delete' : 'has neither a value nor delete';
  return { path: '', is, accepted: 'one of the two' };
});
export const KEYS = listOf(BYTES);

/** Options of a causal session, which supports no conditions. */
export const SESSION_SET_OPTIONS = fields<Pick<ValueOptions, 'ttlMs'>>({ ttlMs: TTL_MS });
export const NO_OPTIONS = fields<object>({});

export const DRY_RUN = fields<{ dryRun?: boolean }>({ dryRun: IS_SET });
export const REMOVE_OPTIONS = fields<{ acceptDataLoss?: boolean; dryRun?: boolean }>({
  acceptDataLoss: IS_SET,
  dryRun: IS_SET,
});
export const DRAIN_OPTIONS = fields<{ undo?: boolean }>({ undo: IS_SET });
export const NAMESPACE_OPTIONS = fields<{
  ttlMs?: number;
  replicas?: number;
  history?: HistoryLimits;
  previous?: boolean;
}>({
  previous: IS_SET,
  history: optional(
    fields<HistoryLimits>({
      ms: whole(0, Number.MAX_SAFE_INTEGER, MS),
      bytes: whole(0, Number.MAX_SAFE_INTEGER),
    }),
  ),
  ttlMs: optional(whole(0, LIMITS.ttlMs, MS)),
  replicas: optional(whole(0, LIMITS.replicas)),
});
const PERMISSION_FIELDS = {
  namespace: optional(TEXT),
  prefix: optional(BYTES),
  read: IS_SET,
  write: IS_SET,
  admin: IS_SET,
};
export const PERMISSION = defined(fields<Permission>(PERMISSION_FIELDS));
export const REVOKED_PERMISSION = defined(
  fields<RevokedPermission>({ ...PERMISSION_FIELDS, all: IS_SET }),
);
export const TOKEN_OPTIONS = defined(fields<{ ttlMs?: number }>({ ttlMs: TTL_MS }));
export const REVOKED_TOKEN = defined(fields<{ id?: string }>({ id: optional(NAME) }));
export const SETTINGS = fields<SettingsChange>({
  replicas: optional(REPLICAS),
  minInSync: optional(REPLICAS),
  rebalanceRateBytes: COUNT,
  slowAfterMs: COUNT,
});
export const STEERING = fields<RebalanceSteering>({
  paused: IS_SET,
  rateBytes: COUNT,
  cancel: IS_SET,
});
export const NAMES = listOf(NAME);
export const SERVER_COUNT = whole(0, LIMITS.servers);
/** Number of a shard, from 1 on. */
export const SHARD = whole(1, LIMITS.servers);

const BUCKET = whole(0, MOST_BUCKETS);
export const BUCKETS: ArgumentCheck = (value) => {
  if (!Array.isArray(value) || value.length === 0) return refused(value, 'an array of buckets');
  for (const [index, bucket] of value.entries()) {
    const problem = BUCKET(bucket);
    if (problem !== null) return { ...problem, path: `[${index}]${problem.path}` };
  }
  return null;
};
/** Number of a snapshot. */
export const SNAPSHOT = whole(1, Number.MAX_SAFE_INTEGER);
export const SCAN_OPTIONS = fields<ScanOptions>({
  after: optional(BYTES),
  limit: COUNT,
  reverse: IS_SET,
});

/** Returns a key with one character per byte; text is encoded as UTF-8. */
export function keyFrom(key: Bytes, name = 'key'): Key {
  if (typeof key === 'string' && isAscii(key)) return key;
  check(name, key, BYTES);
  return Buffer.from(key).toString('latin1');
}

/** True for most keys. Their UTF-8 has the same characters. */
function isAscii(text: string): boolean {
  for (let index = 0; index < text.length; index += 1) {
    if (text.charCodeAt(index) > 0x7f) return false;
  }
  return true;
}

/** Returns a value as bytes; text is encoded as UTF-8. A Uint8Array is not copied. */
export function valueFrom(value: Bytes): Uint8Array {
  if (typeof value !== 'string') {
    check('value', value, BYTES);
    return value;
  }
  const bytes = Buffer.from(value);
  // Text with as many bytes as characters is ASCII, and therefore well-formed.
  if (bytes.length !== value.length) check('value', value, BYTES);
  return bytes;
}
