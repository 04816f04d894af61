import type { Problem } from '../core/reports/problem.js';
import { isLive } from '../transport/discovery/liveness.js';
import type { ListLeadersRequest, ListLeadersResponse } from '../wire/gen/kvs/v1/leader.js';

/** The view leaders and the store, as one view leader knows them. */
export type LeaderList = Omit<ListLeadersResponse, 'relayed'>;

/** The state of the election, as the service and the HTTP pages show it. */
export interface Roles {
  /** Returns the view leaders that this process knows. Does not call the store. */
  list(): LeaderList;
  /** Called with each probe of a standby or a server. */
  onProbe(probe: ListLeadersRequest): void;
}

/** For a view leader that has no standbys. */
export const ALONE: Roles = {
  list: () => ({ id: '', role: 'active', active: '', leaders: [], store: undefined, takeovers: 0 }),
  onProbe: () => undefined,
};

/** Returns the problem of the active view leader if no standby could take over. */
export function standbyProblems({ leaders, store }: LeaderList): Problem[] {
  const standbys = leaders.filter(({ role }) => role !== 'active');
  if (store?.shared !== true || standbys.some(isLive)) return [];
  return [{ kind: 'no-standby', addresses: standbys.map(({ address }) => address) }];
}

/** Returns the lines of `/readyz` that name the role; none if the store is not shared. */
export function roleLines({ role, active, store }: LeaderList): string[] {
  if (store?.shared !== true) return [];
  if (role === 'active') return ['role: active'];
  return [
    'role: standby',
    ...(active === '' ? [] : [`the active view leader is at ${active}`]),
    ...(store.problem === ''
      ? []
      : [`this standby cannot take over without its store (--view-store): ${store.problem}`]),
  ];
}
