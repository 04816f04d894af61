// What the files in adapters/ share. Each of them is bundled with a copy, so this has no state.
import { LIMITS } from '../core/common/limits.js';
import { type ArgumentCheck, check, fields, optional, refuse, refused, TEXT } from './arguments.js';
import type { Namespace } from './index.js';

/** The client, or a handle of a hashed or ordered namespace with any prefix and type of values. */
export type AnyNamespace = Pick<Namespace, 'json' | 'text'>;

const HANDLE: ArgumentCheck = (value) => {
  const isHandle = typeof (value as Partial<AnyNamespace> | null)?.json === 'function';
  return isHandle
    ? null
    : refused(
        value,
        'the client that `await connect()` or `await open()` returns, or `client.namespace(name)`',
      );
};

/** Throws `INVALID` for wrong arguments of an adapter. `kinds`: its options beside `prefix`. */
export function checkAdapter(
  namespace: AnyNamespace,
  options: object,
  kinds: Readonly<Record<string, ArgumentCheck>> = {},
): void {
  check('namespace', namespace, HANDLE);
  check('options', options, fields<object>({ prefix: optional(TEXT), ...kinds }));
}

/** Rounds a time to live up to whole ms, from 1 ms to the longest one. */
export function wholeMs(ttlMs: number): number {
  return Math.min(Math.max(1, Math.ceil(ttlMs)), LIMITS.ttlMs);
}

/**
 * Returns the time to live of a cache in ms, or undefined if it has none: for 0, Infinity, NaN and
 * null. Text stands for its number. Throws `INVALID` for other text, such as `'1h'`.
 */
export function lifeMs(ttl: unknown, unitMs = 1): number | undefined {
  const ms = Number(ttl || 0) * unitMs;
  if (Number.isNaN(ms)) refuse('ttl', refused(ttl, 'a number'));
  return ms === 0 || ms === Infinity ? undefined : ms;
}
