import { Code } from '../../core/common/codes.js';
import type { Key } from '../../core/common/ids.js';
import type { KeyRange } from '../../core/common/ordered.js';
import { keyIn, storedRange } from '../../core/view/namespace.js';
import { clock } from '../../runtime/clock.js';
import { KvsError } from '../../runtime/kvs-error.js';
import type { CallOptions } from '../api/calls.js';
import type { CallOrder, CallPlace, OrderedCall } from '../call-order.js';
import { untilAborted } from '../signals.js';
import { Timeout } from '../timeout.js';
import type { Store } from './store.js';

/** The places of calls that take several requests, in the order of a client's calls (D8). */

const LATE = 'no result in time: the call waited for an earlier call of this client on its keys';

/** Gets the options with the running timeout, and a function that lets later calls begin. */
type Work<Options, T> = (store: Store, options: Options, giveWay: () => void) => Promise<T>;

/** Runs work after the earlier calls on keys or a range, and before the later ones. */
export function alone<Options extends CallOptions, T>(
  store: Store,
  keys: readonly Key[] | KeyRange,
  options: Options,
  work: Work<Options, T>,
): Promise<T> {
  const space = keyIn(store.space.number, '');
  const scope =
    'start' in keys
      ? { keys: [], ranges: [storedRange(space, keys)] }
      : { keys: keys.map((key) => space + key), ranges: [] };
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
  const { order } = store.connection;
  if (order === null) return work(store, options, () => undefined);
  const turn = Promise.withResolvers<boolean>();
  const place = take(order, () => turn.resolve(true));
  const giveWay = (): void => order.end(place);
  const timeout = Timeout.of(store.connection, options);
  try {
    if (place.isWaiting) {
      const timer = clock.setTimeout(() => turn.resolve(false), timeout.latestMs - clock.now());
      const isTurn = await untilAborted(turn.promise, options.signal).finally(() =>
        clock.clear(timer),
      );
      if (!place.hasStalled) timeout.progressMs = clock.now();
      if (!isTurn || timeout.deadlineMs() <= clock.now())
        throw KvsError.ofCode(Code.Unavailable, LATE);
    }
    const outcome = await work(store, { ...options, timeout }, giveWay).catch((error: unknown) => {
      place.hasStalled ||= timeout.isExtensible && error instanceof KvsError && error.retryable;
      throw error;
    });
    place.hasStalled = false;
    return outcome;
  } finally {
    giveWay();
  }
}
