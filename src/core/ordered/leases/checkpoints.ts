import type { Environment } from '../../protocol/server-context.js';
import type { OrderedLog } from '../ordered-log.js';
import type { LeaseRow } from '../rows.js';

/**
 * Returns the lease with its expiry time on the log's clock, rounded up, as that clock is rounded.
 */
export function withCheckpoint(log: OrderedLog, row: LeaseRow, leftMs: number): LeaseRow {
  return { ...row, endMs: log.clockMs + Math.ceil(leftMs) + 1, founded: log.founded };
}

/** An accepted loss voids a checkpoint, because the entry that cleared it may be lost (L1). */
export function hasCheckpoint(log: OrderedLog, { endMs, founded }: LeaseRow): boolean {
  return endMs > 0 && founded >= log.founded;
}

/** Returns the lease with an expiry time on the wall clock. */
export function withDeadline(row: LeaseRow, wallMs: number, leftMs = row.ttlMs): LeaseRow {
  return { ...row, endMs: wallMs + Math.ceil(leftMs), hasDeadline: true };
}

/** A cluster ignores the deadline of a lease that the store of `open` has left. */
export function endsByWall(row: LeaseRow, { settings }: Environment): boolean {
  return row.hasDeadline && (row.endsWithKeys || settings.leasesUseWallClock);
}

/** Returns the time that a stored lease has left. Joining logs may set their clock back. */
export function leftOf(log: OrderedLog, row: LeaseRow, host: Environment): number {
  if (row.hasDeadline) return endsByWall(row, host) ? row.endMs - host.wallMs : row.ttlMs;
  return hasCheckpoint(log, row) ? Math.min(row.ttlMs, row.endMs - log.clockMs) : row.ttlMs;
}
