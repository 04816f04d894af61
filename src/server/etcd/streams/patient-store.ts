import { type Answered, OrderedStore } from '../../../client/ordered/ordered-store.js';
import { untilAnswered } from '../../../client/signals.js';
import type { KeyRange, OrderedRequest, Revision } from '../../../core/common/ordered.js';
import type { Namespace } from '../../../core/view/namespace.js';
import { KvsError } from '../../../runtime/kvs-error.js';
import { GatewayCall, type IncomingCall } from '../../gateway/gateway-call.js';
import type { Gateway } from '../../gateway/gateway.js';
import type { EtcdCall } from '../etcd-call.js';

/** Repeats a request until it is answered. Rejects with a KvsError that is not retryable. */
export type Ask = (request: OrderedRequest) => Promise<Answered>;

/** An attempt is repeated after this time, because it may wait at a former primary. */
const ATTEMPT = { timeoutMs: 2000 } as const;

/**
 * Returns the way to a namespace for a call that outlasts any failover. Only for requests that may
 * be carried out twice. The caller counts the memory of the answers that it keeps.
 */
export function patientAsk(
  gateway: Gateway,
  space: Namespace,
  caller: IncomingCall,
  signal: AbortSignal,
): Ask {
  const store = new OrderedStore(new GatewayCall(gateway, caller, Infinity), space);
  const attempt = (request: OrderedRequest): Promise<Answered> =>
    store.ask(request, ATTEMPT).finally(() => store.connection.release());
  return (request) => untilAnswered(() => attempt(request), signal);
}

export function askOf(call: EtcdCall): Ask {
  return patientAsk(call.server.gateway, call.served.space, call, call.signal);
}

/** Returns the newest revision, linearizably. Needs the permission to read the range. */
export async function newestRevision(ask: Ask, range: KeyRange): Promise<Revision> {
  const after = Number.MAX_SAFE_INTEGER;
  const { ordered } = await ask({ type: 'changes', range, after, waitMs: 0, previous: false });
  return ordered.revision;
}

export function isRefusal(error: unknown, code: KvsError['code']): error is KvsError {
  return error instanceof KvsError && error.code === code;
}
