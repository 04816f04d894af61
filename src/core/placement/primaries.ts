import type { BucketId, Ordinal } from '../common/ids.js';
import type { Group } from './groups.js';
import { leadersOf, ledBy, overlapsIn } from './overlaps.js';
import {
  loadsIn,
  type PlacementCandidate,
  type PlacementParameters,
  type PlacementTable,
} from './placement.js';

/** Release 0.1 finds a team by the primary of its sets, and would move data if that changed. */
const FEW_PRIMARIES_PROTOCOL = 2;
/** Groups that the search for fewer primaries visits. That is exhaustive for about 15 servers. */
const SEARCH_STEPS = 50_000;

/** True if teams that overlap have common primaries. Otherwise each has its leader. */
export function hasFewPrimaries({ protocol = 0 }: Pick<PlacementParameters, 'protocol'>): boolean {
  return protocol >= FEW_PRIMARIES_PROTOCOL;
}

/**
 * Orders the servers in each of `sets`, primary first. `previous` has the former sets of the same
 * buckets.
 *
 * As few servers as possible are primaries: one for a separate team, two for four servers. Many
 * operations then share a message and a flush. If a server is busy, each member of its team and of
 * the teams that are connected with it leads a part.
 */
export function placePrimaries(
  servers: readonly PlacementCandidate[],
  sets: readonly Ordinal[][],
  previous: PlacementTable | null,
): void {
  // A shard may have lost all of its servers.
  if (servers.length === 0) return;
  const byOrdinal = new Map(servers.map((server) => [server.ordinal, server]));
  const before = previous ?? [];
  for (const groups of overlapsIn(sets)) {
    const members = Array.from(new Set(groups.flatMap(({ target }) => target)))
      .map((one) => byOrdinal.get(one)!)
      .toSorted((a, b) => b.weight - a.weight || a.ordinal - b.ordinal);
    for (const [group, primaries] of choosePrimaries(members, groups, before)) {
      deal(group, primaries, sets, before);
    }
  }
}

/** Returns the primaries of each of the connected groups. `members` has the heaviest first. */
function choosePrimaries(
  members: readonly PlacementCandidate[],
  groups: readonly Group[],
  before: PlacementTable,
): Map<Group, Ordinal[]> {
  const heaviest = members.map(({ ordinal }) => ordinal);
  const heads = groups.flatMap(({ buckets }) => buckets.map((one) => before[one]?.[0] ?? 0));
  const led = loadsIn([heads]);
  const order = heaviest.toSorted((a, b) => (led.get(b) ?? 0) - (led.get(a) ?? 0));
  const found = fewestCovering(groups, heaviest);
  // The present primaries stay if that takes no more of them.
  const kept = withoutSpares(groups, order);
  const few = new Set(kept.length <= found.length ? kept : found);
  const present = groups.flatMap(({ buckets, target }) => {
    const own = buckets.filter((bucket) => target.every((one) => before[bucket]?.includes(one)));
    return own.map((bucket) => before[bucket]![0]);
  });
  const isShared = new Set(present).size > few.size;
  if (!members.some(({ isBusy }) => isBusy ?? isShared)) {
    return spreadOver(
      heaviest.filter((one) => few.has(one)),
      groups,
    );
  }
  const leaders = leadersOf(groups);
  return new Map(
    groups.map((group) => {
      const own = leaders.get(group) ?? group.target.slice(0, 1);
      return [group, order.filter((one) => own.includes(one))];
    }),
  );
}

/** Gives each group the least loaded of its `primaries`. Groups with the least choice go first. */
function spreadOver(
  primaries: readonly Ordinal[],
  groups: readonly Group[],
): Map<Group, Ordinal[]> {
  const loads = new Map(primaries.map((one) => [one, 0]));
  const choices = groups.map((group) => {
    return { group, own: primaries.filter((one) => group.target.includes(one)) };
  });
  choices.sort((a, b) => a.own.length - b.own.length);
  return new Map(
    choices.map(({ group, own }) => {
      const primary = own.reduce((best, one) => (loads.get(one)! < loads.get(best)! ? one : best));
      loads.set(primary, loads.get(primary)! + group.buckets.length);
      return [group, [primary]];
    }),
  );
}

/** Leaves out each server, from the last on, whose groups all have another of those left. */
function withoutSpares(groups: readonly Group[], servers: readonly Ordinal[]): Ordinal[] {
  const left = new Set(servers);
  for (const server of servers.toReversed()) {
    left.delete(server);
    if (!groups.every(({ target }) => target.some((one) => left.has(one)))) left.add(server);
  }
  return Array.from(left);
}

/**
 * Returns few servers of which each group has one: a hitting set, by branch and bound. The first
 * descent is greedy. `servers` has the preferred ones first.
 */
function fewestCovering(groups: readonly Group[], servers: readonly Ordinal[]): Ordinal[] {
  let best: Ordinal[] | null = null;
  let steps = 0;
  const search = (open: PlacementTable, chosen: Ordinal[]): void => {
    if (best !== null && (chosen.length >= best.length || steps > SEARCH_STEPS)) return;
    steps += open.length;
    const [next] = open;
    if (next === undefined) best = chosen;
    const counts = loadsIn(open);
    const members = servers.filter((one) => next?.includes(one));
    for (const server of members.toSorted((a, b) => counts.get(b)! - counts.get(a)!)) {
      const rest = open.filter((set) => !set.includes(server));
      search(rest, [...chosen, server]);
    }
  };
  search(
    groups.map(({ target }) => target),
    [],
  );
  return withoutSpares(groups, best!);
}

/** Gives each primary an equal part of the buckets of the group, if possible those that it has. */
function deal(
  { buckets, target }: Group,
  primaries: readonly Ordinal[],
  sets: readonly Ordinal[][],
  before: PlacementTable,
): void {
  const vacancies = new Map(
    primaries.map((one, at) => [one, Math.ceil((buckets.length - at) / primaries.length)]),
  );
  const give = (bucket: BucketId, primary: Ordinal): boolean => {
    const left = vacancies.get(primary) ?? 0;
    if (left === 0) return false;
    vacancies.set(primary, left - 1);
    sets[bucket]!.splice(0, target.length, ...ledBy(primary, target));
    return true;
  };
  const open = buckets.filter((bucket) => !give(bucket, before[bucket]?.[0] ?? 0));
  for (const bucket of open) primaries.some((primary) => give(bucket, primary));
}
