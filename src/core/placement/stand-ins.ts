import type { Ordinal } from '../common/ids.js';
import { leastCrowded } from '../view/failure-domains.js';
import { groupsIn } from './groups.js';
import {
  loadsIn,
  type PlacementCandidate,
  type PlacementParameters,
  type PlacementTable,
} from './placement.js';
import { hasFewPrimaries, placePrimaries } from './primaries.js';
import { Spread } from './spread.js';

/** A stand-in takes further buckets of a team up to this times its share, to keep logs few. */
const MOST_LOAD = 1.1;
/** Stand-ins leave the loads within this factor of the shares, rounding aside. */
const UNEVEN = 1.4;

export interface StandInCandidate extends PlacementCandidate {
  readonly isUp: boolean;
}

/**
 * Returns the table `home` with a stand-in for each copy whose server is not among `servers`. No
 * other copy moves (V5), and the stand-ins of the `present` table stay. Returns null if the copies
 * would not be spread as well as possible (H3).
 */
export function withStandIns(
  servers: readonly StandInCandidate[],
  home: PlacementTable,
  present: PlacementTable,
  parameters: PlacementParameters,
): Ordinal[][] | null {
  const replicas = Math.min(home[0]?.length ?? 0, servers.length);
  const spread = new Spread(servers, replicas);
  const byOrdinal = new Map(servers.map((server) => [server.ordinal, server]));
  const serversOf = (set: readonly Ordinal[]): StandInCandidate[] =>
    set.flatMap((one) => byOrdinal.get(one) ?? []);
  const partnersOf = (set: readonly Ordinal[]): StandInCandidate[] => {
    const others = servers.filter(({ ordinal }) => !set.includes(ordinal));
    return leastCrowded(others, serversOf(set));
  };
  const before = present.map((set) => set.filter((one) => byOrdinal.has(one)));
  const sets = home.map((wanted, bucket) => {
    const set = wanted.filter((one) => byOrdinal.has(one));
    while (set.length < replicas) {
      const holder = partnersOf(set).find(({ ordinal }) => before[bucket]?.includes(ordinal));
      if (holder === undefined) break;
      set.push(holder.ordinal);
    }
    return set;
  });
  fill(sets, replicas, spread.shares(), partnersOf);
  for (const set of sets) set.sort((a, b) => a - b);
  const groups = groupsIn(sets, sets.length);
  if (!groups.every(({ target }) => spread.isBest(serversOf(target)))) return null;
  const parts = hasFewPrimaries(parameters) ? [{ buckets: Array.from(sets.keys()) }] : groups;
  for (const { buckets } of parts) {
    placePrimaries(
      servers,
      buckets.map((bucket) => sets[bucket]!),
      buckets.map((bucket) => before[bucket] ?? []),
    );
  }
  return sets;
}

/** True if exactly these servers hold the table, each about as much of it as stand-ins would. */
export function isRoughlyEven(
  servers: readonly PlacementCandidate[],
  table: PlacementTable,
  replicaCount: number,
): boolean {
  const replicas = Math.min(replicaCount, servers.length);
  const loads = loadsIn(table);
  if (loads.size !== servers.length || table.some((set) => set.length !== replicas)) return false;
  return new Spread(servers, replicas)
    .shares()
    .entries()
    .every(([server, share]) => {
      const [load = 0, quota] = [loads.get(server), share * table.length];
      return load > 0 && load >= quota / UNEVEN - 1 && load <= quota * UNEVEN + 1;
    });
}

/** Adds the least loaded partners to the sets that are short, preferring servers that are up. */
function fill(
  sets: readonly Ordinal[][],
  replicas: number,
  shares: ReadonlyMap<Ordinal, number>,
  partnersOf: (set: readonly Ordinal[]) => StandInCandidate[],
): void {
  const loads = loadsIn(sets);
  const fullness = (server: Ordinal): number =>
    ((loads.get(server) ?? 0) + 1) / (shares.get(server)! * sets.length);
  const latest = new Map<string, Ordinal>();
  for (const set of sets) {
    while (set.length < replicas) {
      let standIn = latest.get(set.join());
      if (standIn === undefined || fullness(standIn) > MOST_LOAD) {
        standIn = partnersOf(set).toSorted((a, b) => {
          return Number(b.isUp) - Number(a.isUp) || fullness(a.ordinal) - fullness(b.ordinal);
        })[0]!.ordinal;
        latest.set(set.join(), standIn);
      }
      set.push(standIn);
      loads.set(standIn, (loads.get(standIn) ?? 0) + 1);
    }
  }
}
