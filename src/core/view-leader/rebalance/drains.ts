// The last steps of servers that leave: the end of a drain, and what the view keeps of them.
import type { Problem } from '../../reports/problem.js';
import { LIMITS } from '../../common/limits.js';
import type { NextView } from '../next-view.js';
import type { Ordinal } from '../../common/ids.js';
import { type Heartbeat } from '../../protocol/messages.js';
import { hasCausal } from '../../view/namespace.js';
import {
  hasLeft,
  isDraining,
  learnersOf,
  mayHaveForgotten,
  type Member,
  MemberState,
  stageOf,
  type View,
} from '../../view/view.js';

/**
 * Finishes the drains that wait for nothing (D5, M2). The view records that as `Member.emptied`, so
 * no later view leader and no holder needs an answer of the server, which may be gone by then.
 */
export function endDrains(draft: NextView, reports: ReadonlyMap<Ordinal, Heartbeat>): void {
  for (const member of draft.view.members.values()) {
    const { ordinal } = member;
    if (!isDraining(member) || draft.member(ordinal) !== member) continue;
    const report = reports.get(ordinal);
    if (drainObstacle(draft.view, member, report) !== null || draft.holders().has(ordinal))
      continue;
    const emptied = { lastWrite: report?.lastCausalWrite ?? 0 };
    draft.setMember({ ...member, emptied }, { kind: 'server-emptied', server: ordinal });
  }
}

/** Raises `absorbedEpoch` when all holders have reported it under the present view. */
export function noteAbsorbed(draft: NextView, reports: ReadonlyMap<Ordinal, Heartbeat>): void {
  const { view, parameters } = draft;
  const { absorbedEpoch: before = 0 } = parameters;
  let epoch = 0;
  for (const { givenUp } of view.members.values()) epoch = Math.max(epoch, givenUp);
  if (epoch <= before || draft.changesRows) return;
  // Without causal namespaces, it is needed only to forget servers.
  if (hasCausal(view) || hasCausal(draft)) {
    for (const holder of draft.holders()) {
      const report = reports.get(holder);
      epoch = Math.min(epoch, report?.epoch === view.epoch ? report.absorbedEpoch : 0);
    }
  } else if (!mayHaveForgotten(view)) return;
  if (epoch <= before) return;
  draft.setParameters({ ...parameters, absorbedEpoch: epoch }, { kind: 'writes-absorbed' });
}

/**
 * Records in the view that a server keeps writes that the replicas lack, so that `status` fails
 * also while it is down. After a start it reports none until it has compared its copies again.
 */
export function noteKept(
  draft: NextView,
  { ordinal, epoch, keptBuckets, copies }: Heartbeat,
): void {
  const { keptBuckets: before = 0, ...member } = draft.member(ordinal)!;
  if (epoch < (member.resumedIn ?? 0)) return;
  if (keptBuckets > before) {
    draft.setMember({ ...member, keptBuckets }, { kind: 'writes-kept', server: ordinal });
  } else if (before > 0 && keptBuckets + copies.length === 0) {
    draft.setMember(member, { kind: 'writes-released', server: ordinal });
  }
}

/** Removes the oldest retired server while more have retired than a cluster could take back. */
export function limitRetired(draft: NextView): void {
  if (draft.view.members.size <= LIMITS.servers) return;
  const holders = draft.holders();
  const retired = draft
    .members()
    .filter((one) => stageOf(one) === 'retired' && !holders.has(one.ordinal));
  if (retired.length <= LIMITS.servers) return;
  const oldest = retired.reduce((left, right) => (left.ordinal < right.ordinal ? left : right));
  draft.removeMember(oldest, { kind: 'server-forgotten', server: oldest.ordinal });
}

/** Returns what the drain of the server waits for, or null. `report`: its last heartbeat. */
export function drainObstacle(view: View, member: Member, report?: Heartbeat): Problem | null {
  const { ordinal: server, state } = member;
  const rows = Array.from(view.logs.values());
  if (rows.some(({ replicas, target }) => replicas.includes(server) || target.includes(server))) {
    return { kind: 'drain-holds-buckets', server };
  }
  if (state !== MemberState.Up) {
    if (mayHaveCausalWrites(view, member)) return { kind: 'drained-has-writes', server };
    if (report?.keptForDamage.length) return { kind: 'drained-has-records', server };
    const isWhole = rows.every((row) => learnersOf(row).length === 0);
    return isWhole ? null : { kind: 'drained-has-copies', server };
  }
  // Under an older view it may still accept writes, or not know all holders.
  if (report?.epoch !== view.epoch) return { kind: 'drain-unconfirmed', server };
  const { handsOverTo: servers, copies, unreleased } = report;
  if (servers.length > 0) return { kind: 'drain-hands-over', server, servers };
  return copies.length + unreleased.length > 0 ? { kind: 'drain-keeps-copies', server } : null;
}

/** True if sessions may wait for writes that only this server has. */
export function mayHaveCausalWrites(view: View, member: Member): boolean {
  return hasCausal(view) && member.emptied === undefined && !hasLeft(member);
}
