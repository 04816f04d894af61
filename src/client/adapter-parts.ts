// What the files in adapters/ share. Each of them is bundled with a copy, so this has no state.
import { LIMITS } from '../core/common/limits.js';
import { type ArgumentCheck, check, fields, optional, refused, TEXT } from './arguments.js';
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

/** Rounds a positive time to live up to whole ms, and limits it to the longest one. */
export function wholeMs(ttlMs: number): number {
  return Math.min(Math.ceil(ttlMs), LIMITS.ttlMs);
}

/** Writes a value whose `ttlMs` may be fractional. Deletes the key if that time is over. */
export async function setUnlessExpired<V>(
  values: Namespace<V>,
  key: string,
  value: V,
  ttlMs: number | undefined,
): Promise<void> {
  if (ttlMs === undefined) await values.set(key, value);
  else if (ttlMs <= 0) await values.delete(key);
  else await values.set(key, value, { ttlMs: wholeMs(ttlMs) });
}
