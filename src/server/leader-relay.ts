import { Code } from '../core/common/codes.js';
import { type Resource, Shares } from '../core/common/shares.js';
import { NOT_LEADER } from '../core/view-leader/registration.js';
import { CallError, LEADER_FIELD } from '../transport/grpc/call-error.js';
import { type Callable, type Cancellable, Channel } from '../transport/grpc/channel.js';
import {
  serviceError,
  preconditionError,
  refusalError,
  unavailableError,
} from '../transport/grpc-errors.js';
import type { Done, ServerCall, ServerStream, ServiceError } from '../transport/grpc/handlers.js';
import { senderOf } from '../transport/grpc/method.js';
import { fieldsFor } from '../transport/security/guard.js';
import { ownerOf } from '../transport/security/identity.js';
import { LeaderServiceService } from '../wire/gen/kvs/v1/leader.js';

/** Methods for servers only, which are not forwarded. */
const DIRECT: ReadonlySet<string> = new Set(['register', 'heartbeat', 'watchView']);
/** Fewer than a connection may have, because the heartbeats use the same one. */
export const RELAYED: Resource = {
  name: 'calls relayed to the view leader',
  bound: 512,
  share: 1 / 2,
};
/**
 * A forwarded call times out this long before its deadline, so that the caller learns the outcome.
 */
const ANSWER_MS = 100;

/**
 * The view leader's service as offered by every server, which forwards the call and returns the
 * answer. A client that reaches any server can therefore change the view or read its status. The
 * view leader learns for which user and which cluster the call is. `leader` returns a refusal while
 * there is no view leader to call. `calls` is given the open calls to the view leader, and `open`
 * counts them by user. `addresses`: the server's `--leader`.
 */
export function leaderRelay(
  leader: () => Channel | Partial<ServiceError> | null,
  clusterId: () => string,
  calls: () => Set<Cancellable> | undefined = () => undefined,
  open = new Shares(RELAYED),
  addresses = '',
): Record<string, unknown> {
  const notLeader = (): Partial<ServiceError> =>
    preconditionError(NOT_LEADER, notLeaderText(addresses));
  const relay: Record<string, unknown> = {};
  for (const [name, method] of Object.entries(LeaderServiceService)) {
    if (method.requestStream || method.responseStream) {
      relay[name] = (call: ServerStream<unknown, unknown>) => call.emit('error', notLeader());
      continue;
    }
    relay[name] = (call: ServerCall<unknown>, done: Done<unknown>) => {
      const channel = leader();
      const owner = ownerOf(senderOf(call));
      if (DIRECT.has(name)) done(notLeader());
      else if (channel === null)
        done(unavailableError('UNAVAILABLE', 'this server is still starting'));
      else if (!(channel instanceof Channel)) done(channel);
      else if (!open.hasCapacity(owner)) done(serviceError(Code.Overloaded, open.refusal(owner)));
      else {
        const fields = fieldsFor(senderOf(call));
        const timeoutMs = Number(call.getDeadline()) - ANSWER_MS - Date.now();
        const forwarded = channel.unary(
          method as Callable<unknown, object>,
          call.request,
          { clusterId: clusterId(), timeoutMs, fields },
          (outcome) => {
            open.add(owner, -1);
            calls()?.delete(forwarded);
            if (outcome instanceof CallError) done(relayed(outcome));
            else done(null, name === 'listLeaders' ? { ...outcome, relayed: true } : outcome);
          },
        );
        open.add(owner, 1);
        calls()?.add(forwarded);
      }
    };
  }
  return relay;
}

/** Returns why a server refuses a call that only a view leader serves. `leader`: '' if unknown. */
export function notLeaderText(leader: string): string {
  return (
    "this is a server, not a view leader; use the view leader's address " +
    `instead${leader && `: --leader ${leader}`}`
  );
}

/** Passes a refusal on. Any other failure gets the code that states whether the call was sent. */
function relayed(error: CallError): Partial<ServiceError> {
  const own = error.mayHaveEffect ? 'OUTCOME_UNKNOWN' : 'UNAVAILABLE';
  const why = `view leader: ${error.refusal === '' ? error.reason : error.details}`;
  const refusal = refusalError(error.status, error.refusal === '' ? own : error.errorCode, why);
  if (error.active !== '') refusal.trailers![LEADER_FIELD] = error.active;
  return refusal;
}
