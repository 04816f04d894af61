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
