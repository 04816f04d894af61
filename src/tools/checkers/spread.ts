import { candidates, type View } from '../../core/view/view.js';
import type { FailureDomains } from '../../core/view/failure-domains.js';
import type { Violation } from './history.js';

/** Copies in each zone, then on each machine, the fullest first. Less is spread better. */
function profileOf(set: readonly FailureDomains[]): string {
  const counts = (same: (a: FailureDomains, b: FailureDomains) => boolean): string =>
    set
      .map((one) => String(set.filter((other) => same(one, other)).length).padStart(3))
      .toSorted()
      .toReversed()
      .join();
  const inZones = counts((a, b) => a.zone === b.zone);
  return `${inZones}/${counts((a, b) => a.zone === b.zone && a.machine === b.machine)}`;
}

function subsets<Item>(items: readonly Item[], size: number): Item[][] {
  if (size === 0) return [[]];
  return items.flatMap((item, at) => {
    return subsets(items.slice(at + 1), size - 1).map((rest) => [item, ...rest]);
  });
}

/** Returns a test that compares a set with every other set of `size` of these few servers. */
export function bestSpread(
  servers: readonly FailureDomains[],
  size: number,
): (set: readonly FailureDomains[]) => boolean {
  const [best = ''] = subsets(servers, size).map(profileOf).toSorted();
  return (set) => profileOf(set) <= best;
}

/**
 * H3: checks that at rest no set of servers is spread better than the target of a log. Shards have
 * no common servers, so they cannot all have the best.
 */
export function checkSpread(view: View): Violation[] {
  if (view.parameters.policy === 'shards') return [];
  const servers = candidates(Array.from(view.members.values()));
  return Array.from(view.logs.values()).flatMap(({ log, target }): Violation[] => {
    const set = target.flatMap((server) => view.members.get(server) ?? []);
    if (set.length > servers.length || bestSpread(servers, set.length)(set)) return [];
    const what = `log ${log} is on servers ${target.join(', ')}, but others are spread better`;
    return [{ promise: 'H3', what, keys: [] }];
  });
}
