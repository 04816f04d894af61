import type { LeaderStatus } from '../core/view-leader/view-leader.js';
import { memberToWire } from '../wire/convert-view.js';
import type { GetStatusResponse, ListLeadersResponse } from '../wire/gen/kvs/v1/leader.js';

export function statusToWire(status: LeaderStatus, roles: ListLeadersResponse): GetStatusResponse {
  return {
    ...status,
    members: status.members.map((row) => ({ ...row, member: memberToWire(row.member) })),
    viewChange: { ...status.viewChange },
    warnings: [...status.warnings],
    leaders: roles.leaders,
    store: roles.store,
    poolReplicas: [...status.poolReplicas],
  };
}
