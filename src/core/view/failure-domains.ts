/** The failure domains of a process (H3). A machine is within one zone. */
export interface FailureDomains {
  /** '' is a zone like any other. */
  readonly zone: string;
  readonly machine: string;
}

export const NO_LOCATION: FailureDomains = { zone: '', machine: '' };

/** Begins the name of a machine that changes when the machine boots. */
export const BOOT_PREFIX = 'boot-';

/** Cost of two copies in one zone. It exceeds the number of pairs of copies that a set can have. */
export const SAME_ZONE = 2 ** 20;

/**
 * Returns the cost of a copy at `place` beside the copies at `others`: `SAME_ZONE` for each one in
 * its zone, and 1 more for each one on its machine.
 */
export function crowding(place: FailureDomains, others: readonly FailureDomains[]): number {
  let cost = 0;
  for (const { zone, machine } of others) {
    if (zone === place.zone) cost += machine === place.machine ? SAME_ZONE + 1 : SAME_ZONE;
  }
  return cost;
}

/** Returns the cost of all pairs of copies. A set with a lower cost is spread better. */
export function crowdingOf(set: readonly FailureDomains[]): number {
  return set.reduce((sum, place, at) => sum + crowding(place, set.slice(0, at)), 0);
}

/** Returns the candidates that cost the least beside `others`, in their order. */
export function leastCrowded<Place extends FailureDomains>(
  candidates: readonly Place[],
  others: readonly FailureDomains[],
): Place[] {
  const costs = candidates.map((place) => crowding(place, others));
  const least = Math.min(...costs);
  return candidates.filter((_, at) => costs[at] === least);
}

/** Groups processes by zone or by machine, in the order of their first appearance. */
export function byDomain<Place extends FailureDomains>(
  places: readonly Place[],
  kind: keyof FailureDomains,
): Map<string, Place[]> {
  const domains = new Map<string, Place[]>();
  for (const place of places) domains.getOrInsert(place[kind], []).push(place);
  return domains;
}
