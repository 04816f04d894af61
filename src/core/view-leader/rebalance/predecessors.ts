import type { NextView } from '../next-view.js';
import type { Ordinal } from '../../common/ids.js';
import type { Heartbeat } from '../../protocol/messages.js';
import { candidates, isSuccessor, type Member, MemberState } from '../../view/view.js';

/**
 * Replaces each dead member at whose address an empty server runs, without waiting for
 * `--replace-after` (M3). Call right before a plan, which gives its share to that server. Like any
 * replaced member it keeps the buckets that only it has (D6), and may return.
 *
 * Returns false, and changes nothing, while such a member is neither down nor has reported since
 * the empty server registered. The plan should wait for that.
 */
export function replacePredecessors(
  draft: NextView,
  reports: ReadonlyMap<Ordinal, Heartbeat>,
): boolean {
  const holders = draft.holders();
  const all = candidates(draft.members());
  const empty = draft.candidates().filter(({ ordinal }) => {
    return draft.isUp(ordinal) && !holders.has(ordinal);
  });
  const pairs = empty.flatMap((successor) => {
    return all
      .filter((one) => isSuccessor(successor, one))
      .map((former) => ({ former, successor }));
  });
  const isUnreported = ({ ordinal }: Member): boolean =>
    draft.isUp(ordinal) && !reports.has(ordinal);
  if (pairs.some(({ former }) => isUnreported(former))) return false;
  for (const { former, successor } of pairs) {
    if (former.state !== MemberState.Down) continue;
    const reason = {
      kind: 'server-succeeds',
      server: successor.ordinal,
      peer: former.ordinal,
    } as const;
    draft.setMember({ ...former, state: MemberState.Replaced }, reason);
    if (former.shard > 0) {
      draft.setMember({ ...successor, shard: former.shard, pinned: former.pinned });
    }
  }
  return true;
}
