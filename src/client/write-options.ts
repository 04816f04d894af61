import { CONDITIONS, fields, optional, TTL_MS, withCondition } from './arguments.js';
import type { Lock } from './ordered/lock.js';
import { defined, either, HELD, WITHOUT_LOCK } from './ordered/ordered-arguments.js';
import type { ValueOptions, WriteOptions } from './types.js';

/** For a `setr` or a transaction. */
export interface LockOption {
  /**
   * Write only while this lock is held; otherwise the error is `LOCK_LOST`. Hashed keys take any
   * lock, and an ordered namespace only its own. A `delete` of a hashed key also reads the key, to
   * answer whether it existed.
   */
  readonly under?: Lock;
}

export interface SetOptions extends ValueOptions, LockOption {}

export interface AddOptions extends LockOption {
  /**
   * In a namespace: time to live in ms of a value that the add creates; the namespace's default if
   * absent. An existing value keeps its end.
   */
  readonly ttlIfNewMs?: number;
  /** Another name for `ttlIfNewMs`, as on the command line. */
  readonly ttlIfNew?: number;
}

/** Returns the time to live of a value that an add creates, ms; 0: none was given. */
export function ttlOfNew({ ttlIfNewMs, ttlIfNew }: AddOptions): number {
  return ttlIfNewMs ?? ttlIfNew ?? 0;
}

export interface DeleteOptions extends WriteOptions, LockOption {}

const under = optional(HELD);
const NAMES = ['under'];
export const SETR_OPTIONS = defined(fields<LockOption>({ under }), WITHOUT_LOCK);
export const DELETE_OPTIONS = defined(
  withCondition(fields<DeleteOptions>({ ...CONDITIONS, under })),
  WITHOUT_LOCK,
  NAMES,
);
export const SET_OPTIONS = defined(
  withCondition(fields<SetOptions>({ ...CONDITIONS, ttlMs: TTL_MS, under })),
  WITHOUT_LOCK,
  NAMES,
);
export const ADD_OPTIONS = defined(
  either(fields<AddOptions>({ ttlIfNewMs: TTL_MS, ttlIfNew: TTL_MS, under }), 'ttlIfNew', [
    'ttlIfNewMs',
  ]),
  WITHOUT_LOCK,
  NAMES,
);
