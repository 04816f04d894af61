import type { OrderedLog } from '../ordered-log.js';
import type { LeaseRow } from '../rows.js';

type Kind = Pick<LeaseRow, 'endsWithKeys'>;

/**
 * Returns the time of stops that a lease does not count. The time to live of keys counts them
 * (TTL). Other leases do not, so that no wall clock ends a lock (L1).
 */
function uncountedMs(log: OrderedLog, { endsWithKeys }: Kind): number {
  return endsWithKeys ? 0 : log.leaseTime.skippedMs;
}

/** Returns the end of a lease by the clock of the log, rounded up. The clock is rounded, too. */
export function checkpointIn(log: OrderedLog, lease: Kind, leftMs: number): number {
  const endMs = log.expiryIn(Math.ceil(leftMs) + 1, lease.endsWithKeys ? 'ordered key' : 'lease');
  return endMs - uncountedMs(log, lease);
}

/** Returns the time that a stored lease has left. Joining logs may set their clock back. */
export function leftOf(log: OrderedLog, row: LeaseRow): number {
  const { ttlMs, endMs, endsWithKeys } = row;
  if (endMs === 0) return ttlMs;
  // The entry that cleared this checkpoint may be lost, so a loss counts as a renewal (L1).
  const { lossMs } = log.leaseTime;
  const leastMs = endsWithKeys || lossMs === 0 ? 0 : lossMs + ttlMs + 1;
  return Math.min(ttlMs, Math.max(endMs, leastMs) + uncountedMs(log, row) - log.clockMs);
}
