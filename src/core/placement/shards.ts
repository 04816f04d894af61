import { crowding, type FailureDomains } from '../view/failure-domains.js';
import { murmur3 } from '../common/hash.js';
import type { Ordinal } from '../common/ids.js';
import type { PlacementCandidate, PlacementTable } from './placement.js';
import { placePrimaries } from './primaries.js';
import { isUniform } from './spread.js';

/** Servers that a shard should have. It may have fewer, but then has no copy to spare. */
export const WANTED_MEMBERS = 2;

/** Seeds to try. If none fits, the servers are too few to be spread by chance. */
const MOST_SEEDS = 100_000;

/** Server → shard, from 1 on. */
export type ShardTable = ReadonlyMap<Ordinal, number>;

/** A server as the `shards` policy sees it; shard 0: not assigned. */
export interface ShardCandidate extends PlacementCandidate {
  readonly shard: number;
}

/**
 * Every server of a shard holds all its buckets, which are consecutive, so that the tokens of
 * watches stay short. Each shard needs a member. One of them is the primary of the shard, or each
 * leads a part: see `placePrimaries`.
 */
export function placeByShards(
  servers: readonly ShardCandidate[],
  parameters: { readonly bucketCount: number; readonly shardCount: number },
  previous: PlacementTable | null,
): Ordinal[][] {
  const { bucketCount, shardCount } = parameters;
  const sets = Array.from({ length: bucketCount }, (): Ordinal[] => []);
  const endOf = (shard: number): number => Math.ceil((shard * bucketCount) / shardCount);
  for (let shard = 1; shard <= shardCount; shard += 1) {
    const members = servers.filter((server) => server.shard === shard);
    const [start, end] = [endOf(shard - 1), endOf(shard)];
    const own = sets.slice(start, end);
    for (const set of own) set.push(...members.map(({ ordinal }) => ordinal));
    placePrimaries(members, own, previous?.slice(start, end) ?? null);
  }
  return sets;
}

/** Contiguous groups of equal size, in the order given; the last one takes what is left over. */
export function evenSplit(servers: readonly PlacementCandidate[], shardCount: number): ShardTable {
  const size = Math.max(1, Math.floor(servers.length / shardCount));
  return new Map(
    servers.map(({ ordinal }, at) => [ordinal, Math.min(shardCount, 1 + Math.floor(at / size))]),
  );
}

/**
 * Hash of the server's identity mod shard count, under the first seed from 0 on that gives every
 * shard at least two servers, or one if there are too few; null when none of `MOST_SEEDS` does.
 */
export function seededSplit(
  servers: readonly PlacementCandidate[],
  shardCount: number,
): ShardTable | null {
  const least = Math.min(WANTED_MEMBERS, Math.floor(servers.length / shardCount));
  for (let seed = 0; seed < MOST_SEEDS; seed += 1) {
    const table = new Map(
      servers.map(({ ordinal, id }) => [ordinal, 1 + (murmur3(id, seed) % shardCount)]),
    );
    const sizes = Array.from({ length: shardCount }, () => 0);
    for (const shard of table.values()) sizes[shard - 1]! += 1;
    if (sizes.every((size) => size >= least)) return table;
  }
  return null;
}

/** Returns the shard that a new server crowds least, and of those the smallest. */
export function shardFor(
  newcomer: FailureDomains,
  servers: readonly ShardCandidate[],
  shardCount: number,
): number {
  const [best] = Array.from({ length: shardCount }, (_, at) => {
    const members = servers.filter(({ shard }) => shard === at + 1);
    return { shard: at + 1, cost: crowding(newcomer, members), size: members.length };
  }).toSorted((a, b) => a.cost - b.cost || a.size - b.size);
  return best?.shard ?? 0;
}

/**
 * Lets servers of different shards change places while that spreads the copies better (H3). Where
 * no exchange helps, a server that shares a domain may go to a shard without that domain and with
 * at least two servers less. Returns the new shards of the servers that have moved.
 */
export function spreadShards<Server extends ShardCandidate>(
  servers: readonly Server[],
  mayMove: (server: Server) => boolean,
): ShardTable {
  if (isUniform(servers)) return new Map();
  const shards = new Map(servers.map((server) => [server, server.shard]));
  const members: Server[][] = [];
  for (const server of servers) (members[server.shard] ??= []).push(server);
  const matesOf = (server: Server): Server[] =>
    members[shards.get(server)!]!.filter((other) => other !== server);
  // The newest servers come first, because they have the least data.
  const movable = servers.filter((server) => server.shard > 0 && mayMove(server)).toReversed();
  const swap = (one: Server): boolean => {
    const mates = matesOf(one);
    const cost = crowding(one, mates);
    if (cost === 0) return false;
    const gains = movable.map((other) => {
      if (shards.get(other) === shards.get(one)) return 0;
      const theirs = matesOf(other);
      return cost + crowding(other, theirs) - crowding(one, theirs) - crowding(other, mates);
    });
    const most = Math.max(...gains);
    if (most <= 0) return false;
    const other = movable[gains.indexOf(most)]!;
    const [from, to] = [shards.get(one)!, shards.get(other)!];
    [members[from], members[to]] = [
      [...mates, other],
      [...matesOf(other), one],
    ];
    shards.set(one, to).set(other, from);
    return true;
  };
  const move = (one: Server): boolean => {
    const mates = matesOf(one);
    const shares = (others: readonly Server[], kind: keyof FailureDomains): boolean =>
      others.some((other) => other[kind] === one[kind]);
    const isBetter = (theirs: readonly Server[]): boolean =>
      crowding(one, theirs) < crowding(one, mates) &&
      (!shares(theirs, 'zone') || (shares(mates, 'machine') && !shares(theirs, 'machine')));
    const to = members.findIndex((theirs: Server[] | undefined, shard) => {
      return shard > 0 && theirs !== undefined && theirs.length < mates.length && isBetter(theirs);
    });
    if (to < 0) return false;
    members[shards.get(one)!] = mates;
    members[to]!.push(one);
    shards.set(one, to);
    return true;
  };
  // Each step lowers the sum of the costs, so this terminates.
  while (movable.filter(swap).length > 0 || movable.some(move));
  const moved = servers.filter((server) => shards.get(server) !== server.shard);
  return new Map(moved.map((server) => [server.ordinal, shards.get(server)!]));
}
