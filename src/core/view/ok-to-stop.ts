import type { Ordinal } from '../common/ids.js';
import { type LogRow, MemberState, type View } from './view.js';

/** Returns the servers that are up, except those whose address a newer one has taken. */
export function runningIn({ members }: View): Set<Ordinal> {
  const newest = new Map<string, Ordinal>();
  for (const { ordinal, address, state } of members.values()) {
    if (state === MemberState.Up) newest.set(address, Math.max(ordinal, newest.get(address) ?? 0));
  }
  return new Set(newest.values());
}

/**
 * True if the log does not depend on the servers `stopped`: they have no in-sync replica of it, or
 * enough others are `running` for its writes (M3). Readiness and `server ok-to-stop` both use it.
 */
export function isOkToStop(
  { replicas, floor }: LogRow,
  running: ReadonlySet<Ordinal>,
  stopped: readonly Ordinal[],
): boolean {
  const others = replicas.filter((server) => !stopped.includes(server));
  if (others.length === replicas.length) return true;
  return others.filter((server) => running.has(server)).length >= floor;
}
