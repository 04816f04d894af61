import type { BucketId, LogId, Ordinal } from '../common/ids.js';
import { type LogRow, type Member, MemberState, NO_CHANGE, tableOf, type View } from './view.js';

/** A complete copy of a log. `ended`: it has the last entry before a split or merge. */
export type LoneCopy = Pick<LogRow, 'log' | 'buckets'> & { readonly ended: boolean };

/**
 * Returns the view of a new cluster in which the server `self` of `view` serves its copies alone.
 * The other buckets are empty.
 */
export function loneView(
  view: View,
  self: Ordinal,
  copies: readonly LoneCopy[],
  clusterId: string,
): View {
  const epoch = view.epoch + 1;
  const target = [self];
  const sets = { epoch, replicas: target, target, floor: 1, before: [] };
  let lastLog: LogId = Math.max(...view.logs.keys(), ...copies.map(({ log }) => log));
  const rows = copies.map(({ log, buckets, ended }): LogRow => {
    if (!ended) return { ...sets, log, buckets, founded: 0, ending: null };
    return { ...sets, log: ++lastLog, buckets, founded: 0, ending: [{ log, buckets, target }] };
  });
  const held = new Set(copies.flatMap(({ buckets }) => buckets));
  const isEmpty = (bucket: BucketId): boolean => !held.has(bucket);
  // One log for each of the former ones, because a log must not span pools.
  for (const row of view.logs.values()) {
    const buckets = row.buckets.filter(isEmpty);
    if (buckets.length > 0)
      rows.push({ ...sets, log: ++lastLog, buckets, founded: epoch, ending: null });
  }
  const memberOf = (former: Member): Member => {
    const { keptBuckets: _, ...member } = former;
    const free = { ...member, drained: false, shard: 0, pinned: false, certificate: '' };
    if (member.ordinal === self) return { ...free, emptied: undefined, givenUp: 0 };
    return { ...free, state: MemberState.Replaced, givenUp: member.givenUp || epoch };
  };
  // The policy `modulo` also determines the bucket of a key.
  const policy = view.parameters.policy === 'modulo' ? 'modulo' : 'ring';
  return {
    ...view,
    ...tableOf(rows)!,
    clusterId,
    epoch,
    parameters: { ...view.parameters, replicaCount: 1, minInSync: 1, policy, shardCount: 0 },
    members: new Map(Array.from(view.members, ([ordinal, one]) => [ordinal, memberOf(one)])),
    users: new Map(),
    change: NO_CHANGE,
    reason: `the copies of server ${self} are extracted`,
  };
}
