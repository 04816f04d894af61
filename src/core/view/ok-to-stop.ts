import type { Ordinal } from '../common/ids.js';
import { rowsWith } from './neighbours.js';
import { isUp, type LogRow, MemberState, type View } from './view.js';

/** Returns the servers that are up, except those whose address a newer one has taken. */
export function runningIn({ members }: View): Set<Ordinal> {
  const newest = new Map<string, Ordinal>();
  for (const { ordinal, address, state } of members.values()) {
    if (state === MemberState.Up) newest.set(address, Math.max(ordinal, newest.get(address) ?? 0));
  }
  return new Set(newest.values());
}

/**
 * True if the log does not depend on the servers `stopped`: enough other replicas are `running` for
 * its writes, or these servers are neither replicas nor learners that its writes wait for (M3).
 * Readiness and `server ok-to-stop` both use it.
 */
export function isOkToStop(
  { replicas, target, floor }: LogRow,
  running: ReadonlySet<Ordinal>,
  stopped: readonly Ordinal[],
): boolean {
  const left = replicas.filter((server) => running.has(server) && !stopped.includes(server));
  const isNeeded = (server: Ordinal): boolean =>
    replicas.includes(server) || (target.includes(server) && running.has(server));
  return left.length >= floor || !stopped.some(isNeeded);
}

/** Returns the servers that are up, and follow the primary of some log together with `server`. */
export function otherSecondaries(view: View, server: Ordinal): Ordinal[] {
  const others = new Set<Ordinal>();
  for (const { replicas, target } of rowsWith(view, server)) {
    const [primary] = replicas;
    if (primary === server) continue;
    for (const other of [...replicas, ...target]) if (other !== primary) others.add(other);
  }
  return Array.from(others).filter((other) => other !== server && isUp(view, other));
}

/**
 * Returns two secondaries whose cut link may leave a log with too few in-sync replicas once its
 * primary is among `stopped`, or null (M3). Each cut link takes at most one server out of the set;
 * see `BrokenLinks.without`. `misses`: the first server receives nothing from the second one.
 */
export function neededLink(
  { replicas, floor }: LogRow,
  running: ReadonlySet<Ordinal>,
  stopped: readonly Ordinal[],
  misses: (one: Ordinal, other: Ordinal) => boolean,
): readonly [Ordinal, Ordinal] | null {
  if (!stopped.includes(replicas[0] ?? 0)) return null;
  const left = replicas.filter((server) => running.has(server) && !stopped.includes(server));
  const cut = left.flatMap((one) =>
    left
      .filter((other) => one < other && (misses(one, other) || misses(other, one)))
      .map((other) => [one, other] as const),
  );
  return Math.max(1, left.length - cut.length) < floor ? (cut[0] ?? null) : null;
}
