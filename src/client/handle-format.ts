import { isUtf8 } from 'node:buffer';
import { types } from 'node:util';

import type { Key } from '../core/common/ids.js';
import { LIMITS } from '../core/common/limits.js';
import type { KeyRange, KeyVersion } from '../core/common/ordered.js';
import { justAfter } from '../core/records/scan-pages.js';
import { KvsError } from '../runtime/kvs-error.js';
import { asBuffer, fromBinary } from '../wire/binary.js';
import type { Bytes } from './api/calls.js';
import type { Range } from './api/entries.js';
import type { AddStep, SetrStep } from './api/namespace.js';
import {
  check,
  isAscii,
  isRecord,
  keyFrom,
  refuse,
  refused,
  TEXT,
  typeOf,
  valueFrom,
} from './arguments.js';
import { rangeOfKey } from './ordered/ordered-store.js';
import type { ChangeBatch, FoundKey, KeyWrite } from './store/store.js';

/** The values of a handle. `detailed` is `bytes` for our own tools: see `internal.ts`. */
export type Encoding = 'bytes' | 'text' | 'json' | 'detailed';

/** Converts between the keys and values of a handle and those of its store. */
export class HandleFormat {
  readonly isDetailed: boolean;
  /** True if an object can be a value. */
  readonly hasObjects: boolean;

  constructor(
    private readonly encoding: Encoding,
    private readonly prefix: Key = '',
  ) {
    this.isDetailed = encoding === 'detailed';
    this.hasObjects = encoding === 'json';
  }

  nested(encoding: Encoding, prefix: Bytes): HandleFormat {
    return new HandleFormat(encoding, this.key(prefix, 'prefix'));
  }

  /** Returns the key in the store. Throws for a wrong argument, which is called `name`. */
  key(key: Bytes, name?: string): Key {
    return this.prefix + keyFrom(key, name);
  }

  /** Like `key`, for the keys of an `update`: at least one, and none twice. */
  differentKeys(keys: readonly Bytes[]): Key[] {
    const names = Array.from(keys, (key, at) => this.key(key, `keys[${at}]`));
    if (names.length > 0 && new Set(names).size === names.length) return names;
    const is = names.length === 0 ? 'is empty' : 'has a key twice';
    return refuse('keys', { path: '', is, accepted: 'one or more different keys' });
  }

  /** Converts the checked step of a `setr` that has the index `at`. */
  step(step: SetrStep<unknown>, at: number): KeyWrite {
    // The fields are read by name, because a spread would miss the getters of a class.
    const given: Partial<KeyWrite & Pick<AddStep, 'ttlIfNewMs'>> = step as object;
    const { add, ifAbsent, ifVersion, ifNotNegative, keepTtl, lease, value } = given;
    return {
      key: this.key(step.key),
      value: value === undefined ? null : this.encode(value, `writes[${at}].value`),
      ttlMs: given.ttlMs ?? given.ttlIfNewMs,
      add,
      check: given.check,
      ifAbsent,
      ifNotNegative,
      keepTtl,
      ...(ifVersion !== undefined && { ifVersion }),
      ...(lease !== undefined && { lease }),
    };
  }

  range({ key, prefix, start = '', end = '' }: Range): KeyRange {
    if (key !== undefined) return rangeOfKey(this.key(key));
    const first = this.key(prefix ?? start);
    const open = prefix === undefined ? this.prefix : first;
    const last = end.length === 0 ? justAfter(open) : this.key(end);
    return { start: shortened(first), end: shortened(last) };
  }

  /** Returns a key of the store as the caller gets it. */
  shown(stored: Key): string | Buffer {
    const key = stored.slice(this.prefix.length);
    return this.isDetailed ? fromBinary(key) : textOrBytes(key);
  }

  /** Throws for a wrong argument, which is called `name`. */
  encode(value: unknown, name = 'value'): Uint8Array {
    if (this.encoding === 'json') return Buffer.from(jsonOf(value, name));
    if (this.encoding === 'text') check(name, value, TEXT);
    return valueFrom(value as Bytes, name);
  }

  /** Throws `UNDECODABLE`. The error has no part of the value, which may be secret. */
  decode(value: Uint8Array | null, key: Key): unknown {
    const { encoding } = this;
    const bytes = asBuffer(value);
    if (encoding === 'bytes' || encoding === 'detailed') return bytes;
    if (!isUtf8(bytes)) throw undecodable(key, 'UTF-8 text');
    try {
      return encoding === 'text' ? bytes.toString() : JSON.parse(bytes.toString());
    } catch {
      throw undecodable(key, 'JSON');
    }
  }

  /** Returns the `Entry` of a key. */
  entry(found: FoundKey, keysOnly = false): object {
    const { version, origin } = found;
    const key = this.shown(found.key);
    const entry = keysOnly
      ? { key, version, origin }
      : { key, value: this.decode(found.value, found.key), version, origin };
    return this.isDetailed ? { ...entry, ttlMs: found.ttlMs, ...lineageOf(found.lineage) } : entry;
  }

  /**
   * Returns the `TransactionEntry` of a key. A value that cannot be decoded throws only when it is
   * used, because the caller must learn that its transaction took effect.
   */
  result(found: FoundKey): object {
    try {
      return { ...this.entry(found), ...lineageOf(found.lineage) };
    } catch {
      const get = (): unknown => this.decode(found.value, found.key);
      const rest = { ...this.entry(found, true), ...lineageOf(found.lineage) };
      return Object.defineProperty(rest, 'value', { get });
    }
  }

  /** Returns the `WatchEvent` of a batch. */
  event({ versions, previous = [], token, revision = 0 }: ChangeBatch): object {
    const replaced = new Map(previous.map((one) => [one.key, one]));
    const changes = versions.map((one) => {
      const key = this.shown(one.key);
      const before = replaced.get(one.key);
      const now = one.value === null ? { deleted: true, version: one.modified } : this.state(one);
      return { key, ...now, ...(before && { previous: this.state(before) }) };
    });
    return this.isDetailed ? { changes, token, revision } : { changes, token };
  }

  private state(version: KeyVersion): object {
    const state = { value: this.decode(version.value, version.key), version: version.modified };
    return this.isDetailed ? { ...state, ...lineageOf(version) } : state;
  }
}

/** Returns a bound that fits into a request, and has the same keys before and after it. */
function shortened(bound: Key): Key {
  return bound.length > LIMITS.keyBytes ? `${bound.slice(0, LIMITS.keyBytes)}\0` : bound;
}

/** Returns the fields that a `TransactionEntry` has beside those of an `Entry`. */
function lineageOf(lineage: FoundKey['lineage']): object {
  const { created = 0, writes = 0, lease = 0 } = lineage ?? {};
  return { created, writes, lease };
}

/** Returns a key as a string if its bytes are UTF-8. */
export function textOrBytes(key: Key): string | Buffer {
  if (isAscii(key)) return key;
  const bytes = fromBinary(key);
  return isUtf8(bytes) ? bytes.toString() : bytes;
}

function jsonOf(value: unknown, name: string): string {
  const accepted = 'a value that JSON.stringify can convert';
  let text: string | undefined;
  try {
    text = JSON.stringify(value);
  } catch {
    refuse(name, { path: '', is: 'has a cycle, a bigint, or a toJSON that throws', accepted });
  }
  if (text === undefined) refuse(name, refused(value, accepted));
  const lost = emptiedIn(value);
  if (lost === '') return text;
  const hint = 'convert it first, as with `Object.fromEntries(map)` or `Array.from(set)`';
  const is = `is or contains ${lost}, which JSON would store as {} or null`;
  return refuse(name, { path: '', is, accepted: 'a value that JSON can express', hint });
}

/**
 * Names a part of the value whose content `JSON.stringify` drops; '' if there is none. A replacer
 * could do this, but it would turn off the fast path of V8.
 */
function emptiedIn(given: unknown, key: string | number = ''): string {
  if (typeof given === 'number') return Number.isFinite(given) ? '' : `the number ${given}`;
  if (typeof given !== 'object' || given === null) return '';
  const { toJSON } = given as { toJSON?: unknown };
  if (typeof toJSON !== 'function') return emptiedInside(given);
  if (types.isDate(given)) return Number.isNaN(given.getTime()) ? 'an invalid Date' : '';
  const value: unknown = types.isUint8Array(given) ? '' : toJSON.call(given, String(key));
  return typeof value === 'object' && value !== null ? emptiedInside(value) : '';
}

function emptiedInside(value: object): string {
  let lost = '';
  if (Array.isArray(value)) {
    for (let at = 0; at < value.length && lost === ''; at += 1) lost = emptiedIn(value[at], at);
    return lost;
  }
  if (Object.getPrototypeOf(value) !== Object.prototype && hidesContent(value)) {
    return `an object of type ${typeOf(value)}`;
  }
  for (const name in value) {
    if (Object.hasOwn(value, name)) lost ||= emptiedIn(value[name as keyof object], name);
  }
  return lost;
}

function hidesContent(value: object): boolean {
  if (types.isBoxedPrimitive(value)) return false;
  // The fields that these three may have are not their content.
  if (types.isMap(value) || types.isSet(value) || types.isNativeError(value)) return true;
  if (Object.keys(value).length > 0) return false;
  if (!isRecord(value)) return true;
  // An instance without fields is empty, unless its class has getters, as for private fields.
  const inherited = Object.getOwnPropertyDescriptors<object>(Object.getPrototypeOf(value) ?? {});
  return Object.entries(inherited).some(([name, { get, enumerable }]) => {
    return enumerable === true || (get !== undefined && name !== '__proto__');
  });
}

function undecodable(key: Key, expected: string): KvsError {
  const shown = textOrBytes(key);
  const name = typeof shown === 'string' ? JSON.stringify(shown) : `0x${shown.toString('hex')}`;
  const hint = 'read the value as bytes, overwrite it, or choose a prefix that excludes the key';
  return KvsError.ofProcess('UNDECODABLE', `the value of the key ${name} is not ${expected}`, hint);
}
