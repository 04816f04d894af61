import type { FailureDomains } from '../view/failure-domains.js';
import type { Ordinal } from '../common/ids.js';

/** A server as a placement policy sees it. */
export interface PlacementCandidate extends FailureDomains {
  readonly ordinal: Ordinal;
  readonly id: string;
  readonly weight: number;
  /** True if the server has no processor time left; undefined if that is not known. */
  readonly isBusy?: boolean | undefined;
}

/** Per bucket: the servers that should hold it, primary first. */
export type PlacementTable = readonly (readonly Ordinal[])[];

export interface PlacementParameters {
  readonly bucketCount: number;
  readonly replicaCount: number;
  /** The active protocol version; if absent, the first. */
  readonly protocol?: number;
}

/**
 * Splits `total` over servers by weight, in whole parts of at most `most`. What rounding leaves
 * over goes to the largest remainders, then to servers that hold more already, which moves less.
 */
export function quotas(
  servers: readonly Pick<PlacementCandidate, 'ordinal' | 'weight'>[],
  total: number,
  most: number,
  held: ReadonlyMap<Ordinal, number>,
): Map<Ordinal, number> {
  const result = new Map<Ordinal, number>();
  let open = [...servers];
  let left = total;
  for (;;) {
    const weights = open.reduce((sum, { weight }) => sum + weight, 0);
    const full = open.filter(({ weight }) => (left * weight) / weights >= most);
    if (full.length === 0) {
      spread(open, left, weights, held, result);
      return result;
    }
    for (const { ordinal } of full) result.set(ordinal, most);
    left -= most * full.length;
    open = open.filter((server) => !full.includes(server));
    if (open.length === 0) return result;
  }
}

function spread(
  servers: readonly Pick<PlacementCandidate, 'ordinal' | 'weight'>[],
  total: number,
  weights: number,
  held: ReadonlyMap<Ordinal, number>,
  result: Map<Ordinal, number>,
): void {
  const shares = servers.map(({ ordinal, weight }) => {
    const exact = (total * weight) / weights;
    return { ordinal, whole: Math.floor(exact), rest: exact - Math.floor(exact) };
  });
  let over = total - shares.reduce((sum, { whole }) => sum + whole, 0);
  shares.sort(
    (a, b) =>
      b.rest - a.rest ||
      (held.get(b.ordinal) ?? 0) - (held.get(a.ordinal) ?? 0) ||
      a.ordinal - b.ordinal,
  );
  for (const { ordinal, whole } of shares) {
    result.set(ordinal, whole + (over > 0 ? 1 : 0));
    over -= 1;
  }
}

/** True if the tables differ at most in their primaries, so that no data has to move. */
export function holdsSame(table: PlacementTable, other: PlacementTable): boolean {
  return table.every((set, bucket) => {
    const before = other[bucket] ?? [];
    return set.length === before.length && set.every((server) => before.includes(server));
  });
}

/** Returns the number of sets that each server is in. */
export function loadsIn(table: PlacementTable): Map<Ordinal, number> {
  const loads = new Map<Ordinal, number>();
  for (const set of table) for (const one of set) loads.set(one, (loads.get(one) ?? 0) + 1);
  return loads;
}
