import {
  type ClientUnaryCall,
  type ServerDuplexStream,
  type ServerUnaryCall,
  type sendUnaryData,
  type ServiceError,
  type UntypedServiceImplementation,
} from '@grpc/grpc-js';

import { Code, CODES } from '../core/common/codes.js';
import { type Resource, Shares } from '../core/common/shares.js';
import { NOT_LEADER } from '../core/view-leader/registration.js';
import { metadataFor } from '../transport/cluster-id.js';
import { Delivery } from '../transport/grpc/delivery.js';
import {
  serviceError,
  hasCode,
  preconditionError,
  reasonOf,
  refusalError,
  unavailableError,
} from '../transport/grpc-errors.js';
import { senderOf } from '../transport/grpc/method.js';
import { ADDRESS_FIELD, TOKEN_FIELD, USER_FIELD } from '../transport/security/guard.js';
import { ownerOf, Role } from '../transport/security/identity.js';
import { type LeaderServiceClient, LeaderServiceService } from '../wire/gen/kvs/v1/leader.js';

/** Methods for servers only, which are not forwarded. */
const DIRECT: ReadonlySet<string> = new Set(['register', 'heartbeat', 'watchView']);
/** Fewer than a connection may have, because the heartbeats use the same one. */
export const RELAYED: Resource = {
  name: 'calls relayed to the view leader',
  bound: 512,
  share: 1 / 2,
};
/** A forwarded call ends this long before its deadline, so that the caller learns the outcome. */
const ANSWER_MS = 100;

/**
 * The view leader's service as offered by every server, which forwards the call and returns the
 * answer. A client that reaches any server can therefore change the view or read its status. The
 * view leader learns for which user and which cluster the call is. `leader` returns a refusal while
 * there is no view leader to call. `onRelayed` receives each call to the view leader.
 */
export function leaderRelay(
  leader: () => LeaderServiceClient | Partial<ServiceError> | null,
  clusterId: () => string,
  onRelayed: (call: ClientUnaryCall) => void = () => undefined,
): UntypedServiceImplementation {
  const relay: UntypedServiceImplementation = {};
  const open = new Shares(RELAYED);
  for (const [name, method] of Object.entries(LeaderServiceService)) {
    if (method.requestStream || method.responseStream) {
      relay[name] = (call: ServerDuplexStream<unknown, unknown>) => call.emit('error', notLeader());
      continue;
    }
    relay[name] = (call: ServerUnaryCall<unknown, unknown>, done: sendUnaryData<unknown>) => {
      const client = leader();
      const owner = ownerOf(senderOf(call));
      if (DIRECT.has(name)) done(notLeader());
      else if (client === null) done(unavailableError('UNAVAILABLE', 'this server just starts'));
      else if (!('makeUnaryRequest' in client)) done(client);
      else if (!open.hasRoom(owner)) done(serviceError(Code.Overloaded, open.refusal(owner)));
      else {
        const { role, name: user, address, tokenHash } = senderOf(call);
        const metadata = metadataFor(clusterId());
        if (role === Role.User) {
          metadata.set(USER_FIELD, user);
          metadata.set(ADDRESS_FIELD, address);
          if (tokenHash !== undefined) metadata.set(TOKEN_FIELD, tokenHash);
        }
        const delivery = new Delivery(Number(call.getDeadline()) - ANSWER_MS);
        const forwarded = client.makeUnaryRequest(
          method.path,
          method.requestSerialize as (value: unknown) => Buffer,
          method.responseDeserialize,
          call.request,
          metadata,
          delivery.options,
          (error: ServiceError | null, response?: unknown) => {
            open.add(owner, -1);
            if (error !== null) done(relayed(error, delivery));
            else done(null, name === 'listLeaders' ? { ...response!, relayed: true } : response);
          },
        );
        open.add(owner, 1);
        onRelayed(forwarded);
      }
    };
  }
  return relay;
}

/** Returns a server's refusal of a call that only a view leader serves. */
export function notLeader(): Partial<ServiceError> {
  return preconditionError(NOT_LEADER, 'this is a server; name its view leader');
}

/** Passes a refusal on. Any other failure gets the code that states whether the call was sent. */
function relayed(error: ServiceError, delivery: Delivery): Partial<ServiceError> {
  const { code, details, metadata } = error;
  if (hasCode(error)) return { code, details: `view leader: ${details}`, metadata };
  const why = `view leader: ${reasonOf(error)}`;
  const { name } = CODES[delivery.mayHaveEffect(error) ? Code.OutcomeUnknown : Code.Unavailable];
  return refusalError(code, name, why);
}
