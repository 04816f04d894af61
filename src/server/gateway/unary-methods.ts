import type { HashedStore } from '../../client/store/hashed-store.js';
import { SessionStore } from '../../client/store/session-store.js';
import type { Store } from '../../client/store/store.js';
import { Code } from '../../core/common/codes.js';
import type { Result } from '../../core/common/operation.js';
import { KvsError } from '../../runtime/kvs-error.js';
import type { Done } from '../../transport/grpc/handlers.js';
import { asBuffer, toBinary } from '../../wire/binary.js';
import { recordToWire } from '../../wire/convert-operation.js';
import type { KeyValueServiceService } from '../../wire/gen/kvs/v1/kv.js';
import { GatewayCall, type IncomingCall } from './gateway-call.js';
import type { Gateway } from './gateway.js';
import {
  conditionsOf,
  invalid,
  keyRangeOf,
  numberedBy,
  type NumberedRequest,
  serviceErrorOf,
  stepsOf,
} from './requests.js';
import { scanPage } from './scan-page.js';

/** Share of the time until the deadline that is reserved for the answer. */
const ANSWER_SHARE = 0.1;
const MOST_SPARE_MS = 1000;
const NO_OPTIONS = {};

type Service = typeof KeyValueServiceService;
type Name = Exclude<
  keyof Service,
  'exchange' | 'watch' | 'getServerView' | 'getWholeView' | 'getActivity'
>;

/** The fields that are the same in all requests that have them. */
interface Common extends NumberedRequest {
  readonly namespace: string;
  readonly session?: string | undefined;
}

interface UnaryRequest extends IncomingCall {
  readonly request: Common;
  getDeadline(): Date | number;
}

/** What each method does with the store of its namespace. */
const METHODS: {
  readonly [M in Name]: (
    store: Store,
    request: Parameters<Service[M]['requestSerialize']>[0],
  ) => Promise<Parameters<Service[M]['responseSerialize']>[0]>;
} = {
  get: (store, { key, confirm, keysOnly }) =>
    store.get(toBinary(key), { confirm, keysOnly }, (result) => {
      const { found, value, version, epoch, bucket, ttlMs } = result;
      const [server, session] = [serverOf(store, result), sessionOf(store)];
      return { found, value: asBuffer(value), version, epoch, bucket, server, ttlMs, session };
    }),

  set: (store, request) => {
    const options = { ttlMs: request.ttlMs || undefined, ...conditionsOf(request) };
    return store.write(toBinary(request.key), request.value, options, (one) => written(store, one));
  },

  delete: (store, request) =>
    store.write(toBinary(request.key), null, conditionsOf(request), (result) => {
      return { deleted: result.found, ...written(store, result) };
    }),

  add: (store, { key, amount, ttlIfNewMs, ifNotNegative }) =>
    store.add(toBinary(key), amount, ttlIfNewMs, { ifNotNegative }),

  setR: (store, request) => store.setr(stepsOf(request), NO_OPTIONS),

  getR: async (store, { keys }) => {
    const names = [...new Set(keys.map(toBinary))];
    const found = names.length === 0 ? [] : await store.getr(names, NO_OPTIONS);
    return { records: found.map(recordToWire), epoch: store.connection.views.view!.epoch };
  },

  expire: async (store, { key, ttlMs, persist }) => {
    if (persist === ttlMs > 0)
      throw invalid('an expire request must set exactly one of `ttl_ms` (above 0) and `persist`');
    return { found: await store.expire(toBinary(key), ttlMs, NO_OPTIONS) };
  },

  clear: async (store, { range, all }) => {
    const keys = keyRangeOf(range);
    if (all !== (keys.start + keys.end === '')) {
      throw invalid(
        'a clear request must set exactly one of `range` (not empty) and `all` (deletes all keys)',
      );
    }
    let deleted = 0;
    try {
      await store.clear(keys, NO_OPTIONS, (count) => (deleted += count));
    } catch (error) {
      if (deleted === 0 || !(error instanceof KvsError)) throw error;
      const why = `${error.message}; ${deleted} keys were deleted before this error`;
      throw KvsError.ofCode(Code.OutcomeUnknown, why, 'call again to delete the remaining keys');
    }
    return { deleted };
  },

  count: async (store, { range }) => ({ count: await store.count(keyRangeOf(range), NO_OPTIONS) }),

  scan: scanPage,
};

/** Returns the handlers of the unary methods on keys. */
export function unaryHandlers(gateway: Gateway): Record<Name, unknown> {
  const handlers = Object.entries(METHODS).map(([name, method]) => [
    name,
    (call: UnaryRequest, done: Done<unknown>) =>
      serve(gateway, call, done, method as (store: Store, request: object) => Promise<unknown>),
  ]);
  return Object.fromEntries(handlers) as Record<Name, unknown>;
}

async function serve(
  gateway: Gateway,
  call: UnaryRequest,
  done: Done<unknown>,
  method: (store: Store, request: object) => Promise<unknown>,
): Promise<void> {
  const { request } = call;
  const { namespace, session } = request;
  let connection: GatewayCall | undefined;
  let answer: unknown;
  try {
    connection = new GatewayCall(gateway, call, timeLeftFor(call), numberedBy(request));
    const store = connection.storeOf(
      gateway.known(namespace, call.sender) ??
        (await gateway.awaited(namespace, call.sender, connection.timeoutMs)),
    );
    answer = await method(session === undefined ? store : inSession(store, session), request);
  } catch (error) {
    if (!connection?.last) gateway.countRefusal(error);
    done(serviceErrorOf(error));
    return;
  } finally {
    connection?.close();
  }
  done(null, answer);
}

/** Returns the time until the caller's deadline, ms; Infinity if it has none. */
function timeLeftFor(call: UnaryRequest): number {
  const leftMs = Number(call.getDeadline()) - Date.now();
  // Otherwise the caller would not receive why the operation waits.
  return Math.max(1, Math.floor(leftMs - Math.min(MOST_SPARE_MS, leftMs * ANSWER_SHARE)));
}

function inSession(store: Store, token: string): Store {
  if (store.kind === 'causal') return new SessionStore(store as HashedStore, token);
  const why = `namespace ${store.space.name} is ${store.kind}, but only causal ones have sessions`;
  throw invalid(why, 'leave out the field `session`');
}

function sessionOf(store: Store): string {
  return store instanceof SessionStore ? store.token : '';
}

function serverOf({ connection }: Store, { epoch, bucket, server }: Result): string {
  return connection.originOf(epoch, bucket, server).server;
}

function written(store: Store, result: Result) {
  const { version, previous, epoch, bucket } = result;
  const [server, session] = [serverOf(store, result), sessionOf(store)];
  return { version, previous, epoch, bucket, server, session };
}
