import type { Ordinal } from '../common/ids.js';
import { overlapsIn } from './overlaps.js';
import { loadsIn, type PlacementCandidate, type PlacementTable } from './placement.js';
import type { Separation } from './separate-teams.js';
import { Spread } from './spread.js';

/** Fitting stops early. One more round may change a team by this part of its members' load. */
const UNFITTED = 0.005;
/** Buckets by which rounding may change the load of a server. */
const ROUNDED = 2;

/**
 * True if a plan for the servers of the separation could have made the table. The table does not
 * show which server leads which team, and other leaders would give other teams that are no better.
 */
export function isSettled(
  table: PlacementTable,
  { teams, others, othersSize }: Separation,
  replicas: number,
): boolean {
  const groups = overlapsIn(table).flat();
  const sizes = new Map(groups.map(({ target, buckets }) => [target.join(), buckets.length]));
  const sizeOf = (members: readonly PlacementCandidate[]): number => {
    const target = members.map(({ ordinal }) => ordinal).toSorted((a, b) => a - b);
    return sizes.get(target.join()) ?? 0;
  };
  if (others.length === 0 || teams.some(({ members, size }) => sizeOf(members) !== size)) {
    return false;
  }
  const spread = new Spread(others, replicas);
  const byOrdinal = new Map(others.map((server) => [server.ordinal, server]));
  const own = groups.filter(({ target }) => {
    const members = target.flatMap((one) => byOrdinal.get(one) ?? []);
    return target.length === replicas && members.length === replicas && spread.isBest(members);
  });
  const sets = own.flatMap(({ buckets, target }) => buckets.map(() => target));
  return sets.length === othersSize && own.length <= others.length && isFitted(sets, spread);
}

/** True if another round of fitting (see `teams.ts`) would leave the size of each team as it is. */
function isFitted(sets: PlacementTable, spread: Spread): boolean {
  const loads = loadsIn(sets);
  const lacks = new Map<Ordinal, number>();
  for (const [server, share] of spread.shares()) {
    const [quota, load] = [share * sets.length, loads.get(server)];
    if (load !== undefined) lacks.set(server, Math.log(quota / load));
    else if (quota >= ROUNDED) return false;
  }
  const lackOf = (set: readonly Ordinal[]): number => meanOf(set.map((one) => lacks.get(one)!));
  const mean = meanOf(sets.map(lackOf));
  return overlapsIn(sets)
    .flat()
    .every(({ target, buckets }) => {
      const growth = lackOf(target) - mean;
      const held = target.map((one) => loads.get(one)!);
      const rounding = meanOf(held.map((load) => ROUNDED / load));
      return Math.abs(growth) <= rounding + (UNFITTED * meanOf(held)) / buckets.length;
    });
}

function meanOf(numbers: readonly number[]): number {
  return numbers.reduce((sum, one) => sum + one, 0) / numbers.length;
}
