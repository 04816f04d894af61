import { type Answered, OrderedStore } from '../../../client/ordered/ordered-store.js';
import { untilAnswered } from '../../../client/signals.js';
import type { KeyRange, OrderedRequest, Revision } from '../../../core/common/ordered.js';
import { KvsError } from '../../../runtime/kvs-error.js';
import { GatewayCall, type IncomingCall } from '../../gateway/gateway-call.js';
import type { EtcdCall } from '../etcd-call.js';

type Store = OrderedStore<GatewayCall>;

/** Sends a request to a namespace. Rejects with a KvsError. */
export type Ask = (request: OrderedRequest, attempt?: { timeoutMs: number }) => Promise<Answered>;

/** An attempt times out after this time, because it may wait at a former primary. */
const ATTEMPT = { timeoutMs: 2000 } as const;

/** Returns the store of a call for requests that are not bound by the call's deadline. */
export function storeFor({ server, served }: EtcdCall, caller: IncomingCall): Store {
  return new OrderedStore(new GatewayCall(server.gateway, caller, Infinity), served.space);
}

/** Makes one attempt of each request. The caller counts the memory of answers that it keeps. */
export function askOnce(store: Store): Ask {
  return (request, attempt = ATTEMPT) =>
    store.ask(request, attempt).finally(() => store.connection.release());
}

/**
 * Repeats each request until it is answered or the call closes, so that the call outlasts a
 * failover. Only for requests that may be carried out twice. `countsPages`: an answer counts as
 * memory of the call until the next one arrives.
 */
export function askPatiently(call: EtcdCall, { countsPages = false } = {}): Ask {
  const { signal } = call;
  const store = storeFor(call, call);
  signal.addEventListener('abort', () => store.connection.close());
  const ask: Ask = countsPages
    ? (request, attempt = ATTEMPT) => store.ask(request, attempt)
    : askOnce(store);
  return (request, attempt) => untilAnswered(() => ask(request, attempt), signal);
}

/** Requests the newest revision, linearizably. Needs the permission to read the range. */
export function askNewest(ask: Ask, range: KeyRange): Promise<Answered> {
  const after = Number.MAX_SAFE_INTEGER;
  return ask({ type: 'changes', range, after, waitMs: 0, previous: false });
}

export async function newestRevision(ask: Ask, range: KeyRange): Promise<Revision> {
  return (await askNewest(ask, range)).ordered.revision;
}

export function isRefusal(error: unknown, code: KvsError['code']): error is KvsError {
  return error instanceof KvsError && error.code === code;
}
