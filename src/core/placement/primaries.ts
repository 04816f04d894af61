import type { Ordinal } from '../common/ids.js';
import type { PlacementCandidate, PlacementTable } from './placement.js';

/**
 * Orders the servers of one team in the sets of its buckets, primary first. `previous` has the
 * former sets of the same buckets.
 *
 * One server is the primary of all buckets: the one that leads most of them already, or has the
 * most weight. They then share a log, in which many operations cost little more than one. If a
 * member has no processor time left, each of them leads an equal part.
 */
export function placePrimaries(
  servers: readonly PlacementCandidate[],
  sets: readonly Ordinal[][],
  previous: PlacementTable | null,
): void {
  // A shard may have lost all of its servers.
  if (servers.length === 0) return;
  const led = new Map<Ordinal, number>();
  for (const [head = 0] of previous ?? []) led.set(head, (led.get(head) ?? 0) + 1);
  const ledBy = ({ ordinal }: PlacementCandidate): number => led.get(ordinal) ?? 0;
  const order = servers.toSorted(
    (a, b) => ledBy(b) - ledBy(a) || b.weight - a.weight || a.ordinal - b.ordinal,
  );
  const own = (previous ?? []).filter((set) => servers.every((one) => set.includes(one.ordinal)));
  const isShared = new Set(own.map(([head]) => head)).size > 1;
  const isBusy = servers.some((server) => server.isBusy ?? isShared);
  const leaders = (isBusy ? order : order.slice(0, 1)).map(({ ordinal }) => ordinal);
  const vacancies = new Map(
    leaders.map((leader, at) => {
      return [leader, Math.ceil((sets.length - at) / leaders.length)] as const;
    }),
  );
  const give = (set: Ordinal[], leader: Ordinal): void => {
    vacancies.set(leader, vacancies.get(leader)! - 1);
    const others = servers.map(({ ordinal }) => ordinal).filter((one) => one !== leader);
    set.splice(0, set.length, leader, ...others.toSorted((a, b) => a - b));
  };
  const open = sets.filter((set, at) => {
    const [leader = 0] = previous?.[at] ?? [];
    if ((vacancies.get(leader) ?? 0) === 0) return true;
    give(set, leader);
    return false;
  });
  for (const set of open)
    give(
      set,
      leaders.find((leader) => vacancies.get(leader)! > 0)!,
    );
}
