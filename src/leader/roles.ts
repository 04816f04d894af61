import type { ListLeadersRequest, ListLeadersResponse } from '../wire/gen/kvs/v1/leader.js';

/** The view leaders and the store, as one view leader knows them. */
export type LeaderList = Omit<ListLeadersResponse, 'relayed'>;

/** The state of the election, as the service and the HTTP pages show it. */
export interface Roles {
  /** Returns the view leaders that this process knows. Does not call the store. */
  list(): LeaderList;
  /** Called with each probe of a standby. */
  onProbe(probe: ListLeadersRequest): void;
}

/** For a view leader that has no standbys. */
export const ALONE: Roles = {
  list: () => ({ id: '', role: 'active', active: '', leaders: [], store: undefined, takeovers: 0 }),
  onProbe: () => undefined,
};
