import type { LeaderStatus } from '../core/view-leader/view-leader.js';
import { memberToWire } from '../wire/convert-view.js';
import type { GetStatusResponse } from '../wire/gen/kvs/v1/leader.js';
import type { LeaderList } from './roles.js';

export function statusToWire(status: LeaderStatus, roles: LeaderList): GetStatusResponse {
  return {
    ...status,
    members: status.members.map((row) => {
      return { ...row, member: memberToWire(row.member), disk: row.disk ?? undefined };
    }),
    viewChange: { ...status.viewChange },
    warnings: [...status.warnings],
    leaders: roles.leaders,
    store: roles.store,
    namespaces: [...status.namespaces],
    poolReplicas: [...status.poolReplicas],
  };
}
