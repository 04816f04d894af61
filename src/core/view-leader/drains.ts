import type { NextView } from './next-view.js';
import type { Ordinal } from '../common/ids.js';
import type { Heartbeat } from '../protocol/messages.js';
import { hasCausal } from '../view/namespace.js';
import { isDraining, learnersOf, type Member, MemberState, type View } from '../view/view.js';

/**
 * Ends the drains that wait for nothing (D5, M2). The view records that as `Member.emptied`, so no
 * later view leader and no holder needs an answer of the server, which may be gone by then.
 */
export function endDrains(draft: NextView, reports: ReadonlyMap<Ordinal, Heartbeat>): void {
  for (const member of draft.view.members.values()) {
    const { ordinal } = member;
    if (!isDraining(member) || draft.member(ordinal) !== member) continue;
    const report = reports.get(ordinal);
    if (drainObstacle(draft.view, member, report) !== '' || draft.holders().has(ordinal)) continue;
    const emptied = { lastWrite: report?.lastCausalWrite ?? 0 };
    draft.setMember({ ...member, emptied }, `server ${ordinal} is empty and can be stopped`);
  }
}

/** Returns what the drain of the server waits for, or ''. `report`: its last heartbeat. */
export function drainObstacle(view: View, member: Member, report: Heartbeat | undefined): string {
  const { ordinal, state } = member;
  const who = `server ${ordinal}`;
  const rows = Array.from(view.logs.values());
  if (rows.some(({ replicas, target }) => replicas.includes(ordinal) || target.includes(ordinal))) {
    return `${who} still holds buckets`;
  }
  if (state !== MemberState.Up) {
    if (mayHaveCausalWrites(view, member)) {
      return (
        `${who} is down, and may have causal writes that no other server has: start it; if it ` +
        `is gone for good: kvs-client server remove ${ordinal} --accept-data-loss`
      );
    }
    const isWhole = rows.every((row) => learnersOf(row).length === 0);
    return isWhole ? '' : `${who} is down, and copies on other servers are incomplete`;
  }
  // Under an older view it may still accept writes, or not know all holders.
  if (report?.epoch !== view.epoch) return `${who} has not reported under the present view`;
  if (report.handsOverTo.length > 0) {
    return `${who} hands its causal writes over to server ${report.handsOverTo.join(', ')}`;
  }
  const isKept = report.copies.length + report.unreleased.length > 0;
  return isKept ? `${who} keeps its copies until their successors are complete and intact` : '';
}

/** True if sessions may wait for writes that only this server has. */
export function mayHaveCausalWrites(view: View, { emptied, givenUp }: Member): boolean {
  return hasCausal(view) && emptied === undefined && givenUp === 0;
}
