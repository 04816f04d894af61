import { byDomain, crowdingOf, type FailureDomains, SAME_ZONE } from '../view/failure-domains.js';
import type { Ordinal } from '../common/ids.js';
import type { PlacementCandidate } from './placement.js';

/** Range of the binary logarithm of copies per weight, and the steps of the search in it. */
const LEVELS = { least: -64, most: 64, steps: 50 } as const;

/** A zone, a machine or a server, with the copies of one bucket that it may hold. */
interface Domain {
  readonly least: number;
  readonly most: number;
  readonly parts: readonly Domain[];
  readonly server?: PlacementCandidate;
}

/** True if all sets of the same size are spread equally well over these servers. */
export function isUniform(servers: readonly FailureDomains[]): boolean {
  const zones = byDomain(servers, 'zone').size;
  const machines = byDomain(servers, 'machine').size;
  return zones === servers.length || (zones === 1 && [1, servers.length].includes(machines));
}

/**
 * The sets of `replicas` servers that are spread best: over zones first, then over machines (H3).
 *
 * The cost of a set is convex in the copies of each domain. So a set that grows by the least
 * crowded server becomes one of the best, whichever server it begins with, and a set that no
 * exchange of one server improves is one of the best (Murota, Discrete Convex Analysis, ch. 6).
 */
export class Spread {
  /** Cost of the best sets: see `crowdingOf`. */
  readonly cost: number;
  private readonly zones: readonly Domain[];

  constructor(
    servers: readonly PlacementCandidate[],
    private readonly replicas: number,
  ) {
    const zones = Array.from(byDomain(servers, 'zone').values(), (zone) => {
      const machines = Array.from(byDomain(zone, 'machine').values());
      const mates = ascending(machines.flatMap((machine) => machine.map((_, at) => at)));
      return { machines, mates, costs: mates.map((count, at) => at * SAME_ZONE + count) };
    });
    const paid = ascending(zones.flatMap(({ costs }) => costs)).slice(0, replicas);
    const dearest = paid.at(-1) ?? 0;
    this.cost = paid.reduce((sum, cost) => sum + cost, 0);
    this.zones = zones.map(({ machines, mates, costs }) => {
      const most = costs.filter((cost) => cost <= dearest).length;
      const mostMates = mates[most - 1] ?? 0;
      const parts = machines.map((machine) => ({
        least: Math.min(machine.length, mostMates),
        most: Math.min(machine.length, mostMates + 1),
        parts: machine.map((server) => ({ least: 0, most: 1, parts: [], server })),
      }));
      return { least: costs.filter((cost) => cost < dearest).length, most, parts };
    });
  }

  isBest(set: readonly FailureDomains[]): boolean {
    return crowdingOf(set) <= this.cost;
  }

  /** Returns the part of all buckets that each server holds: by weight, as far as best sets can. */
  shares(): Map<Ordinal, number> {
    return new Map(divide(this.zones, this.replicas));
  }
}

/** Raises the copies per weight in all domains until they hold `copies` (water filling). */
function divide(domains: readonly Domain[], copies: number): [Ordinal, number][] {
  let [low, high]: [number, number] = [LEVELS.least, LEVELS.most];
  for (let step = 0; step < LEVELS.steps; step += 1) {
    const middle = (low + high) / 2;
    if (heldByAll(domains, 2 ** middle) < copies) low = middle;
    else high = middle;
  }
  return domains.flatMap((domain): [Ordinal, number][] => {
    const held = heldBy(domain, 2 ** high);
    const { server, parts } = domain;
    return server === undefined ? divide(parts, held) : [[server.ordinal, held]];
  });
}

function heldBy({ least, most, parts, server }: Domain, level: number): number {
  const wanted = server === undefined ? heldByAll(parts, level) : server.weight * level;
  return Math.min(most, Math.max(least, wanted));
}

function heldByAll(domains: readonly Domain[], level: number): number {
  return domains.reduce((sum, domain) => sum + heldBy(domain, level), 0);
}

function ascending(numbers: readonly number[]): number[] {
  return numbers.toSorted((a, b) => a - b);
}
