import { Code } from '../../core/common/codes.js';
import type { LeaseId } from '../../core/common/ordered.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { keyFrom } from '../arguments.js';
import type { SetrWrite } from '../types.js';
import type { LockOption } from '../write-options.js';
import type { OrderedNamespace } from './ordered-namespace.js';
import type { Action, Condition, WrittenKey } from './ordered-types.js';

/**
 * Carries out the writes of a `setr` as one transaction of an ordered namespace. `previous` of the
 * answer belongs to the first key. Throws CONDITION_NOT_MET.
 */
export async function writeKeys(
  space: OrderedNamespace,
  writes: readonly SetrWrite[],
  { under, lease = 0 }: LockOption & { readonly lease?: LeaseId },
): Promise<WrittenKey> {
  const why = objectionTo(writes);
  if (why !== '') throw KvsError.ofCode(Code.Invalid, why);
  const actions = writes.map(({ key, value }): Action => {
    return value === undefined ? { delete: key } : { set: key, value, lease };
  });
  const { succeeded, revision, results } = await space.transact(
    { if: writes.flatMap(conditionsOf), do: actions },
    under === undefined ? {} : { under },
  );
  if (succeeded) return { revision, previous: results[0]?.[0]?.modified ?? 0 };
  const which = writes.length === 1 ? 'the key' : 'a key';
  throw KvsError.ofCode(Code.ConditionNotMet, `${which} has another version`);
}

/** Returns why a `setr` is invalid although its transaction would be accepted, or ''. */
function objectionTo(writes: readonly SetrWrite[]): string {
  const keys = new Set(writes.map(({ key }) => keyFrom(key)));
  if (keys.size === 0) return 'a setr needs at least one key';
  if (keys.has('')) return 'the key is empty';
  if (keys.size < writes.length) return 'a key appears twice in the setr';
  const expires = writes.some(({ ttlMs = 0 }) => ttlMs > 0);
  return expires ? 'an ordered namespace has leases instead of times to live' : '';
}

function conditionsOf({ key, ifAbsent = false, ifVersion }: SetrWrite): Condition[] {
  if (ifAbsent || ifVersion === 0) return [{ key, exists: false }];
  return ifVersion === undefined ? [] : [{ key, modified: ifVersion }];
}
