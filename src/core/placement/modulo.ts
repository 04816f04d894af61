import { leastCrowded } from '../view/failure-domains.js';
import type { Ordinal } from '../common/ids.js';
import type { PlacementCandidate, PlacementParameters } from './placement.js';
import { Spread } from './spread.js';

/**
 * Places bucket b on server b mod N and on the next ones, or on others if these spread its copies
 * better. A change of N moves nearly all data, so this policy is only here for comparison.
 */
export function placeByModulo(
  servers: readonly PlacementCandidate[],
  { bucketCount, replicaCount }: PlacementParameters,
): Ordinal[][] {
  const order = servers.toSorted((a, b) => a.ordinal - b.ordinal);
  const replicas = Math.min(replicaCount, order.length);
  const walks = order.map((_, at) => [...order.slice(at), ...order.slice(0, at)]);
  const plain = walks.map((walk) => walk.slice(0, replicas));
  const spread = new Spread(order, replicas);
  const sets = plain.every((set) => spread.isBest(set)) ? plain : spreadSets(walks, replicas);
  return Array.from({ length: bucketCount }, (_, bucket) =>
    (sets[bucket % sets.length] ?? []).map(({ ordinal }) => ordinal),
  );
}

/** Begins a set with the first server of each walk, and adds the least crowded and least used. */
function spreadSets(
  walks: readonly (readonly PlacementCandidate[])[],
  replicas: number,
): PlacementCandidate[][] {
  const uses = new Map<PlacementCandidate, number>();
  const usesOf = (server: PlacementCandidate): number => uses.get(server) ?? 0;
  return walks.map((walk) => {
    const set = walk.slice(0, 1);
    while (set.length < replicas) {
      const others = walk.filter((server) => !set.includes(server));
      const next = leastCrowded(others, set).reduce((a, b) => (usesOf(b) < usesOf(a) ? b : a));
      uses.set(next, usesOf(next) + 1);
      set.push(next);
    }
    return set;
  });
}
