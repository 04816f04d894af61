import { Code } from '../../core/common/codes.js';
import type { Key } from '../../core/common/ids.js';
import { LIMITS } from '../../core/common/limits.js';
import type { KeyRange } from '../../core/common/ordered.js';
import { keyIn, storedRange } from '../../core/view/namespace.js';
import { clock } from '../../runtime/clock.js';
import { deferred } from '../../runtime/deferred.js';
import { KvsError } from '../../runtime/kvs-error.js';
import type { CallOptions } from '../api/calls.js';
import type { CallOrder, CallPlace, OrderedCall } from '../call-order.js';
import { untilAborted } from '../signals.js';
import type { Store } from './store.js';

/** The places of calls that take several requests, in the order of a client's calls (D8). */

const LATE = 'no result in time: the call waited for an earlier call of this client on its keys';

/** Gets the options with the time that is left, and a function that lets later calls begin. */
type Work<Options, T> = (store: Store, options: Options, giveWay: () => void) => Promise<T>;

/** Runs work after the earlier calls on a key or a range, and before the later ones. */
export function alone<Options extends CallOptions, T>(
  store: Store,
  keys: Key | KeyRange,
  options: Options,
  work: Work<Options, T>,
): Promise<T> {
  const space = keyIn(store.space.number, '');
  const scope =
    typeof keys === 'string'
      ? { keys: [space + keys], ranges: [] }
      : { keys: [], ranges: [storedRange(space, keys)] };
  return inTurn(store.exempt(), options, (order, onTurn) => order.hold(scope, onTurn), work);
}

/** Runs work after the earlier writes to a range. Later calls do not wait for it. */
export function afterWrites<Options extends CallOptions, T>(
  store: Store,
  range: KeyRange,
  options: Options,
  work: Work<Options, T>,
): Promise<T> {
  const stored = storedRange(keyIn(store.space.number, ''), range);
  return inTurn(store, options, (order, onTurn) => order.afterWrites(stored, onTurn), work);
}

async function inTurn<Options extends CallOptions, T>(
  store: Store,
  options: Options,
  take: (order: CallOrder<OrderedCall>, onTurn: () => void) => CallPlace,
  work: Work<Options, T>,
): Promise<T> {
  const { connection } = store;
  const { order } = connection.router;
  if (!connection.keepsOrder || order === undefined) return work(store, options, () => undefined);
  const turn = deferred<boolean>();
  const place = take(order, () => turn.resolve(true));
  const giveWay = (): void => order.end(place);
  const { signal, timeoutMs = connection.timeoutMs } = options;
  const isPatient = connection.isPatient && options.timeoutMs === undefined;
  let left = options;
  try {
    if (place.isWaiting) {
      const deadlineMs = clock.now() + timeoutMs;
      const waitMs = isPatient ? LIMITS.timeoutMs : timeoutMs;
      const timer = clock.setTimeout(() => turn.resolve(false), waitMs);
      const isTurn = await untilAborted(turn.promise, signal).finally(() => clock.clear(timer));
      const leftMs = Math.floor(deadlineMs - clock.now());
      const isRenewed = isPatient && !place.hasStalled;
      if (!isTurn || (leftMs < 1 && !isRenewed)) throw KvsError.ofCode(Code.Unavailable, LATE);
      if (!isRenewed) left = { ...options, timeoutMs: leftMs };
    }
    const outcome = await work(store, left, giveWay).catch((error: unknown) => {
      place.hasStalled ||= isPatient && error instanceof KvsError && error.retryable;
      throw error;
    });
    place.hasStalled = false;
    return outcome;
  } finally {
    giveWay();
  }
}
