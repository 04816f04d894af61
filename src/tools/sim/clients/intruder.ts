import type { Prng } from '../../checkers/prng.js';
import { Code } from '../../../core/common/codes.js';
import type { LeaseId, OrderedRequest } from '../../../core/common/ordered.js';
import { changesNamespace } from '../../../core/view/validate-operation.js';
import { ORDERED_CLIENTS } from '../network.js';
import type { OrderedCaller } from './ordered-caller.js';

/** A user that may only use keys that no other client has. */
export const INTRUDER = 'eve';
/** The index of its caller, and its node. */
export const INTRUDER_INDEX = 0;
export const INTRUDER_NODE = ORDERED_CLIENTS + INTRUDER_INDEX;
/** Number of the newest leases that the intruder tries. Older ones have ended. */
const NEWEST = 6;

/** Tries to use the leases of other users until the faults end. Every attempt must fail (S2). */
export function intrude(caller: OrderedCaller, random: Prng): void {
  const { world, history } = caller;
  if (world.clock.now >= world.settings.chaosMs) return;
  world.clock.after(random.between(20, 200), () => intrude(caller, random));
  const leases = history.leases.granted.slice(-NEWEST);
  if (leases.length === 0) return;
  const request = random.pick(usesOf(random.pick(leases)));
  caller.send(request, world.settings.attemptMs, ({ code, ordered }) => {
    const isLive = ordered?.leases.some(({ ttlMs }) => ttlMs > 0) === true;
    if (code !== Code.Ok || !(isLive || changesNamespace(request))) return;
    history.violated('S2', `${INTRUDER} used the lease of another user: ${request.type}`);
  });
}

function usesOf(lease: LeaseId): OrderedRequest[] {
  const put = { type: 'put', key: `${INTRUDER}/key`, value: new Uint8Array(1), lease } as const;
  return [
    { type: 'revoke', lease },
    { type: 'renew', leases: [lease] },
    { type: 'timeToLive', lease, withKeys: false },
    { type: 'transact', conditions: [], success: [put], failure: [] },
  ];
}
