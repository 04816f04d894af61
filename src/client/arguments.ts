import { types } from 'node:util';

import { Code } from '../core/common/codes.js';
import type { Key } from '../core/common/ids.js';
import { LIMITS } from '../core/common/limits.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { Bytes, CallOptions } from './api/calls.js';

/**
 * Checks of arguments. Types do not protect callers in JavaScript, so each public method checks its
 * arguments first. `test/client/arguments.long.test.ts` fails for a method that does not.
 */

const USE_JSON = 'write other values as JSON: `kvs.json().set(key, value)`';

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
  if (problem !== null) refuse(name, problem);
}

/** Throws INVALID for the argument `name`. */
export function refuse(name: string, { path, is, accepted, hint }: Problem): never {
  throw KvsError.ofCode(Code.Invalid, `${name}${path} ${is}; accepted: ${accepted}`, hint);
}

/** Throws INVALID if a method got more than `most` arguments, because it would ignore the rest. */
export function checkCount(given: number, most: number): void {
  if (given <= most) return;
  const accepted = most === 1 ? '1 argument' : `${most} arguments`;
  throw KvsError.ofCode(
    Code.Invalid,
    `argument ${most + 1} is one too many; accepted: ${accepted}`,
  );
}

/** Creates a problem without text or bytes of the value, which may be secret. */
export function refused(value: unknown, accepted: string): Problem {
  return { path: '', is: `is of type ${typeOf(value)}`, accepted };
}

/** Returns `string`, `undefined`, `null`, `Array`, `Uint16Array`, … */
export function typeOf(value: unknown): string {
  if (value === null || typeof value !== 'object') return value === null ? 'null' : typeof value;
  return Object.prototype.toString.call(value).slice('[object '.length, -1);
}

/** The default of options, which needs no check. */
export const NONE = Object.freeze({});

/** True for a plain object, also of another realm. */
export function isRecord(value: unknown): value is Readonly<Record<string, unknown>> {
  return Object.prototype.toString.call(value) === '[object Object]';
}

/**
 * Copies the bytes, arrays and plain objects of an argument that is read after the call has
 * returned, because the caller may reuse them. Locks, leases and signals keep their identity.
 */
export function taken<T>(given: T, depth = 3): T {
  if (typeof given !== 'object' || given === null || given === NONE || depth === 0) return given;
  if (types.isUint8Array(given)) return Buffer.from(given) as T;
  if (Array.isArray(given)) return given.map((one) => taken(one, depth - 1)) as T;
  const isPlain = Object.getPrototypeOf(Object.getPrototypeOf(given) ?? given) === null;
  if (!isPlain) return given;
  const copy = { ...given };
  for (const name in copy) if (name !== 'signal') copy[name] = taken(copy[name], depth - 1);
  return copy;
}

/** Accepts everything. The format of a handle checks values when it encodes them. */
export const ANY: ArgumentCheck = () => null;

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

export const FUNCTION: ArgumentCheck = (value) =>
  typeof value === 'function' ? null : refused(value, 'a function');

export function oneOf(...words: readonly string[]): ArgumentCheck {
  const accepted = words.map((word) => `'${word}'`).join(', ');
  return (value) => {
    if (typeof value !== 'string') return refused(value, accepted);
    return words.includes(value)
      ? null
      : { path: '', is: 'is not one of the known strings', accepted };
  };
}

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
    if (!isRecord(value)) return refused(value, `an object with ${names}`);
    for (const [name, kind] of known) {
      const problem = kind(value[name]);
      if (problem !== null) return { ...problem, path: `.${name}${problem.path}` };
    }
    for (const name in value) {
      if (!Object.hasOwn(kinds, name) && Object.hasOwn(value, name)) {
        const problem = { path: `.${name}`, is: 'is unknown', accepted: names };
        const [meant] = known.find(([one]) => one.endsWith('Ms') && isLike(name, one)) ?? [];
        if (meant === undefined) return problem;
        return { ...problem, hint: `write \`${meant}\`, with a number of milliseconds` };
      }
    }
    return null;
  };
}

/** True if `name` is a shorter name of a duration, such as `ttl` or `ttlMs` of `ttlIfNewMs`. */
function isLike(name: string, duration: string): boolean {
  return duration.startsWith(name.replace(/Ms$/, ''));
}

/** Refuses a field beside any of `others`. A field that is false counts as absent. */
export function either(kind: ArgumentCheck, one: string, others: readonly string[]): ArgumentCheck {
  return (value) => {
    const problem = kind(value);
    if (problem !== null) return problem;
    const given = value as Readonly<Record<string, unknown>>;
    if ((given[one] ?? false) === false) return null;
    const other = others.find((name) => (given[name] ?? false) !== false);
    if (other === undefined) return null;
    return { path: `.${one}`, is: `is given together with ${other}`, accepted: 'one of the two' };
  };
}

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
    const given = value as Readonly<Record<string, unknown>>;
    const name = (names ?? Object.keys(given)).find(
      (one) => given[one] === undefined && one in given,
    );
    if (name === undefined) return null;
    return { path: `.${name}`, is: 'is of type undefined', accepted: 'a value', hint };
  };
}

export const MS = ' of ms';
export const COUNT = optional(whole(0, Number.MAX_SAFE_INTEGER));
export const IS_SET = optional(FLAG);
export const TTL_MS = optional(whole(1, LIMITS.ttlMs, MS));
export const KIND = optional(oneOf('hashed', 'ordered', 'causal'));

/** Not `instanceof`, because test environments such as jsdom have signals of their own. */
const SIGNAL: ArgumentCheck = (value) => {
  const { aborted, addEventListener } = (value ?? {}) as Partial<AbortSignal>;
  const isSignal = typeof aborted === 'boolean' && typeof addEventListener === 'function';
  return isSignal ? null : refused(value, 'an AbortSignal');
};

/** The fields of `CallOptions`. */
export const CALL = {
  signal: optional(SIGNAL),
  timeoutMs: optional(whole(1, LIMITS.timeoutMs, MS)),
};
export const CALL_OPTIONS = fields<CallOptions>(CALL);

/** Returns a key with one character per byte; text is encoded as UTF-8. */
export function keyFrom(key: Bytes, name = 'key'): Key {
  if (typeof key === 'string' && isAscii(key)) return key;
  check(name, key, BYTES);
  return Buffer.from(key).toString('latin1');
}

/** True for most keys. Their UTF-8 has the same characters. */
export function isAscii(text: string): boolean {
  for (let index = 0; index < text.length; index += 1) {
    if (text.charCodeAt(index) > 0x7f) return false;
  }
  return true;
}

/** Returns a value as bytes; text is encoded as UTF-8. The caller may reuse its Uint8Array. */
export function valueFrom(value: Bytes, name = 'value'): Uint8Array {
  if (typeof value !== 'string') {
    const problem = BYTES(value);
    if (problem !== null) refuse(name, { ...problem, hint: USE_JSON });
    return Buffer.from(value);
  }
  const bytes = Buffer.from(value);
  // Text with as many bytes as characters is ASCII, and therefore well-formed.
  if (bytes.length !== value.length) check(name, value, BYTES);
  return bytes;
}
