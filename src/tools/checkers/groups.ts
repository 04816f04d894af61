import { type Entry, EntryKind } from '../../core/protocol/entry.js';
import type { Coverage } from './coverage.js';

const SEVERAL = 'group with several commits';
const REFUSED = 'group with a commit and a refusal';
const LEFT = 'group with a commit and a departure';
const SHARED = 'group whose commits share a key';
export const GROUP_KINDS = [SEVERAL, REFUSED, LEFT, SHARED];
export const MANY_ADDS = 'group with three commits that add';

/** Counts the decisions of groups with several members among the entries of a primary. */
export function countGroups(coverage: Coverage, entries: readonly Entry[]): void {
  for (const { kind, transaction } of entries) {
    if (kind !== EntryKind.Commit || transaction?.group === undefined) continue;
    const { writes, group } = transaction;
    const others = group.members.filter((_, at) => group.versions[at] === 0);
    if (group.members.length - others.length > 1) coverage.count(SEVERAL);
    if (others.some(({ client }) => client !== '')) coverage.count(REFUSED);
    if (others.some(({ client }) => client === '')) coverage.count(LEFT);
    if (group.members.filter(({ sums }) => sums).length >= 3) coverage.count(MANY_ADDS);
    if (new Set(writes.map(({ key }) => key)).size < writes.length) coverage.count(SHARED);
  }
}
