import { crowding, leastCrowded } from '../view/failure-domains.js';
import type { Ordinal } from '../common/ids.js';
import { type PlacementCandidate, type PlacementTable, quotas } from './placement.js';
import { isUniform, Spread } from './spread.js';

/** Most that the member of a separate team may hold, as a multiple of the mean load. */
const MOST_LOAD = 1.1;

/** Servers that hold the same buckets, and no others. */
export interface SeparateTeam {
  readonly members: readonly PlacementCandidate[];
  /** Number of buckets. */
  readonly size: number;
}

export interface Separation {
  readonly teams: readonly SeparateTeam[];
  /** Servers that form teams that overlap. */
  readonly others: readonly PlacementCandidate[];
  /** Number of buckets of the others. */
  readonly othersSize: number;
}

/**
 * Divides servers of equal weight into as many teams without a common server as possible. If a part
 * of a team would be left over, it and one team are the others. Fewer sets of servers with the same
 * buckets make fewer logs, and fewer combinations of failures that lose data (copysets: Cidon et
 * al., USENIX ATC 2013).
 */
export function separate(
  servers: readonly PlacementCandidate[],
  replicas: number,
  bucketCount: number,
  previous: PlacementTable,
): Separation {
  if (servers.length <= replicas) {
    return { teams: [{ members: servers, size: bucketCount }], others: [], othersSize: 0 };
  }
  if (servers.some(({ weight }) => weight !== servers[0]!.weight)) {
    return { teams: [], others: servers, othersSize: bucketCount };
  }
  const spread = new Spread(servers, replicas);
  const former = setsIn(previous, replicas);
  const teams = formTeams(servers, spread, replicas, former);
  const open = new Set(servers);
  for (const server of teams.flat()) open.delete(server);
  const left = (): PlacementCandidate[] => servers.filter((server) => open.has(server));
  // The others may be in too few domains for their share. Then the newest teams are dissolved.
  let weight = weightOf(left(), spread, replicas);
  const isUneven = (): boolean => (teams.length * replicas + weight) * MOST_LOAD < servers.length;
  while (open.size > 0 && teams.length > 0 && (weight === 0 || isUneven())) {
    for (const server of teams.pop()!) open.add(server);
    weight = weightOf(left(), spread, replicas);
  }
  const others = left();
  const parts = [...teams.map(() => replicas), weight].map((part, ordinal) => {
    return { ordinal, weight: part };
  });
  const held = new Map(teams.map((team, at) => [at, former.get(nameOf(team))?.buckets ?? 0]));
  const sizes = quotas(parts, bucketCount, bucketCount, held);
  return {
    teams: teams.map((members, at) => ({ members, size: sizes.get(at) ?? 0 })),
    others,
    othersSize: sizes.get(teams.length) ?? 0,
  };
}

/**
 * Returns the load that overlapping teams of these servers can take, in loads of their fullest
 * server; 0 if their sets cannot be as good as `best`.
 */
function weightOf(servers: readonly PlacementCandidate[], best: Spread, replicas: number): number {
  const spread = new Spread(servers, replicas);
  if (spread.cost > best.cost) return 0;
  return isUniform(servers) ? servers.length : replicas / Math.max(...spread.shares().values());
}

/** Keeps former teams that are spread well, and forms new ones from the servers that are left. */
function formTeams(
  servers: readonly PlacementCandidate[],
  spread: Spread,
  replicas: number,
  former: ReadonlyMap<string, FormerSet>,
): PlacementCandidate[][] {
  const isWhole = servers.length % replicas === 0;
  const wanted = Math.floor(servers.length / replicas) - (isWhole ? 0 : 1);
  const open = new Map(servers.map((server) => [server.ordinal, server]));
  const teams: PlacementCandidate[][] = [];
  const take = (team: PlacementCandidate[]): boolean => {
    if (teams.length === wanted || team.length < replicas || !spread.isBest(team)) return false;
    teams.push(team);
    for (const { ordinal } of team) open.delete(ordinal);
    return true;
  };
  for (const { members } of former.values()) take(members.flatMap((one) => open.get(one) ?? []));
  // Servers of the domains with the most servers go first, so that the last teams are spread, too.
  const free = Array.from(open.values());
  const mates = new Map(free.map((one) => [one, crowding(one, free)]));
  for (;;) {
    const team: PlacementCandidate[] = [];
    while (team.length < replicas && mates.size > 0) {
      const next = leastCrowded([...mates.keys()], team).reduce((best, one) => {
        return mates.get(one)! > mates.get(best)! ? one : best;
      });
      team.push(next);
      mates.delete(next);
      for (const [one, cost] of mates) mates.set(one, cost - crowding(one, [next]));
    }
    if (!take(team)) return teams;
  }
}

interface FormerSet {
  readonly members: readonly Ordinal[];
  buckets: number;
}

/**
 * Sets of that many servers in the table, by their names. First come those without a common server,
 * which stay what they are, then those with the most buckets.
 */
function setsIn(table: PlacementTable, replicas: number): Map<string, FormerSet> {
  const sets = new Map<string, FormerSet>();
  for (const set of table) {
    if (set.length !== replicas) continue;
    const members = set.toSorted((a, b) => a - b);
    sets.getOrInsert(members.join(), { members, buckets: 0 }).buckets += 1;
  }
  const memberships = new Map<Ordinal, number>();
  for (const { members } of sets.values()) {
    for (const one of members) memberships.set(one, (memberships.get(one) ?? 0) + 1);
  }
  const rank = ([, { members, buckets }]: [string, FormerSet]): number => {
    return buckets + (members.every((one) => memberships.get(one) === 1) ? table.length : 0);
  };
  return new Map(Array.from(sets).toSorted((a, b) => rank(b) - rank(a)));
}

function nameOf(team: readonly PlacementCandidate[]): string {
  return team
    .map(({ ordinal }) => ordinal)
    .toSorted((a, b) => a - b)
    .join();
}
