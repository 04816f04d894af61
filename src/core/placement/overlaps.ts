// The teams of a table, as far as they follow from the members of its sets. Nothing here depends on
// the order within a set, so a change of primaries changes none of the results.
import type { Ordinal } from '../common/ids.js';
import { type Group, groupsIn } from './groups.js';
import { loadsIn, type PlacementTable } from './placement.js';

/**
 * Groups the buckets by their servers, and those groups into the connected components of groups
 * with a common server. A separate team is a component of one group. Each `target` is ascending.
 */
export function overlapsIn(table: PlacementTable): Group[][] {
  const sets = table.map((set) => set.toSorted((a, b) => a - b));
  // By their members, so that an exchange of buckets (`evenBytes`) changes no primary.
  const open = new Set(
    groupsIn(sets, sets.length).toSorted((a, b) => (a.target.join() < b.target.join() ? -1 : 1)),
  );
  const groupsOf = new Map<Ordinal, Group[]>();
  for (const group of open) {
    for (const server of group.target) groupsOf.getOrInsert(server, []).push(group);
  }
  return Array.from(open.values(), (first) => {
    const component = new Set([first]);
    for (const group of component) {
      open.delete(group);
      for (const other of group.target.flatMap((one) => groupsOf.get(one)!)) component.add(other);
    }
    return Array.from(component);
  });
}

/**
 * Makes each server a leader of one of its groups. Each group gets a leader if possible, and larger
 * groups get the further ones. This is a bipartite matching by augmenting paths. There are many,
 * and each `variant` prefers other members.
 */
export function leadersOf(groups: readonly Group[], variant = 0): Map<Group, Ordinal[]> {
  const loads = loadsIn(groups.flatMap(({ buckets, target }) => buckets.map(() => target)));
  const led = new Map<Ordinal, Group>();
  const match = (group: Group, seen: Set<Ordinal>): boolean => {
    const fullest = group.target.toSorted((a, b) => loads.get(b)! - loads.get(a)!);
    const members = fullest.map((_, at) => fullest[(at + variant) % fullest.length]!);
    const leader =
      members.find((one) => !led.has(one)) ??
      members.find((one) => !seen.has(one) && match(led.get(one)!, seen.add(one)));
    if (leader !== undefined) led.set(leader, group);
    return leader !== undefined;
  };
  const seats = groups.flatMap((group) => {
    return group.target.map((_, at) => ({ group, at, size: group.buckets.length / (at + 1) }));
  });
  seats.sort((a, b) => Math.sign(a.at) - Math.sign(b.at) || b.size - a.size);
  for (const { group } of seats) if (led.size < loads.size) match(group, new Set());
  const leaders = new Map<Group, Ordinal[]>();
  for (const [leader, group] of led) leaders.getOrInsert(group, []).push(leader);
  return leaders;
}

/**
 * Returns the table with the leader of its team first in each set, as `teamsOf` reads it. All
 * members of a separate team lead it in the first `variant`, and one of them in each other.
 */
export function withLeadersFirst(table: PlacementTable, variant = 0): Ordinal[][] {
  const sets = table.map((): Ordinal[] => []);
  for (const groups of overlapsIn(table)) {
    const leaders = leadersOf(groups, variant);
    for (const group of groups) {
      const all = leaders.get(group) ?? group.target.slice(0, 1);
      const own = groups.length === 1 && variant > 0 ? [all.at(-variant % all.length)!] : all;
      for (const [at, bucket] of group.buckets.entries()) {
        sets[bucket] = ledBy(own[at % own.length]!, group.target);
      }
    }
  }
  return sets;
}

/** Returns the members with `leader` first. */
export function ledBy(leader: Ordinal, members: readonly Ordinal[]): Ordinal[] {
  return members.toSorted((a, b) => Number(b === leader) - Number(a === leader));
}
