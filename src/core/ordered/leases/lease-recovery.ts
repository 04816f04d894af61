import { Code } from '../../common/codes.js';
import type { Operation } from '../../common/operation.js';
import { type KeyRange, type LeaseId, onlyKeyOf, type Space } from '../../common/ordered.js';
import { Damage } from '../../protocol/integrity.js';
import type { OrderedLog } from '../ordered-log.js';
import type { RangeReader } from '../range-reader.js';
import { leaseIn, type LeaseRow, leaseRow, newestRow, Row, unpackLease } from '../rows.js';
import type { SpaceWriter } from '../space-writer.js';
import { endsByWall, hasCheckpoint, leftOf } from './checkpoints.js';
import type { LeaseHost, LeaseTable } from './lease-table.js';

/** Interval at which the removal of a lease that has met a lost row is tried again, ms. */
const STUCK_MS = 1000;

/**
 * Loads the leases that earlier primaries granted, and confines damage to the leases that need the
 * lost rows (D7).
 */
export class LeaseRecovery {
  constructor(
    private readonly spaces: SpaceWriter,
    private readonly log: OrderedLog,
    private readonly host: LeaseHost,
    private readonly reader: RangeReader,
  ) {}

  /** Starts the timers of the stored leases after this row, page by page. */
  load(table: LeaseTable, after: string): void {
    const { space } = table;
    table.stoppedAfter = null;
    this.reader.names(space, after, (page, hasMore) => {
      if (!table.isActive) return;
      table.stoppedAfter = after;
      const rows = page instanceof Damage ? null : page;
      const leases = (rows ?? []).filter(({ name }) => name.startsWith(Row.lease));
      for (const { name, bytes, damage } of leases) {
        const lease = leaseIn(name);
        if (damage !== undefined) table.unloaded.add(lease);
        const isNewest = table.removed?.has(lease) === false && !damage;
        this.resume(table, lease, isNewest ? unpackLease(bytes) : undefined);
      }
      if (hasMore && leases.length > 0 && leases.length === rows?.length) {
        this.load(table, leases.at(-1)!.name);
        return;
      }
      table.removed = null;
      table.isLoaded = rows !== null;
      if (!table.isLoaded) return;
      table.stoppedAfter = null;
      this.host.parking.retry(this.log.id, [space.prefix]);
    });
  }

  /** Resumes the leases whose rows were lost when they were loaded, and are repaired now. */
  resumeRepaired(table: LeaseTable): void {
    for (const lease of table.unloaded) {
      if (this.spaces.rows.isLost(table.space, leaseRow(lease))) continue;
      this.resume(table, lease);
      table.unloaded.delete(lease);
    }
  }

  /** Loads the deadlines that a request needs for its ranges. Returns true if the request waits. */
  awaitsDeadlines(
    request: number,
    operation: Operation,
    table: LeaseTable,
    ranges: readonly KeyRange[],
  ): boolean {
    if (table.isLoaded && table.unloaded.size === 0) return false;
    const { space } = table;
    const { rows } = this.spaces;
    for (const key of ranges.map(onlyKeyOf)) {
      if (key === null && !table.isLoaded) {
        const why = 'the new primary is still loading the expiry times of the keys';
        this.host.parking.add(request, operation, this.log.id, Code.Unavailable, why, space.prefix);
        return true;
      }
      const met = key === null ? table.unloaded : [rows.formerOf(space, newestRow(key))?.lease];
      // Throws if a lease is lost, because its keys may have expired.
      for (const lease of met) if (lease) this.resume(table, lease, rows.leaseOf(space, lease));
    }
    return false;
  }

  /** `row`: null if the lease is removed or lost. */
  private resume(
    { space, timers, unlogged, expiry }: LeaseTable,
    lease: LeaseId,
    row = this.unlessLost(space, lease),
  ): void {
    if (row === null || expiry.deadlines.get(lease) !== undefined) return;
    if (endsByWall(row, this.host)) expiry.note(lease, row);
    if (endsByWall(row, this.host) || timers.has(lease)) return;
    const { now, settings } = this.host;
    timers.start(lease, row.ttlMs, now - row.ttlMs + leftOf(this.log, row, this.host), row.owner);
    // The next renewal removes the deadline.
    if (row.hasDeadline) return;
    // At once, so that primaries that fail in quick succession do not prolong the lease.
    if (!hasCheckpoint(this.log, row) || settings.leasesUseWallClock) unlogged.start(lease, 0, now);
  }

  /**
   * Runs a step of the removal of a lease. One that needs a lost row must not hold up the others.
   */
  tryToEnd<T>(table: LeaseTable, lease: LeaseId, step: () => T): T | undefined {
    try {
      return step();
    } catch (error) {
      if (this.host.integrity.note(error).outlook !== 'lost') throw error;
      table.stuck.set(lease, error);
      table.overdue.drop(lease);
      table.ending.delete(lease);
      table.timers.setAside(lease, this.host.now + STUCK_MS);
      return undefined;
    }
  }

  /** Refuses a request, and returns true, while the removal of the lease needs a lost row (D7). */
  failsIfStuck(request: number, operation: Operation, table: LeaseTable, lease: LeaseId): boolean {
    const error = table.stuck.get(lease);
    const damage = error === undefined ? null : this.host.integrity.note(error);
    if (damage?.outlook !== 'lost') return false;
    this.host.integrity.onDamaged(damage, request, operation, this.log.id);
    return true;
  }

  /** Returns the newest row of a lease; null if it is removed or lost. */
  unlessLost(space: Space, lease: LeaseId): LeaseRow | null {
    const { rows } = this.spaces;
    return rows.isLost(space, leaseRow(lease)) ? null : rows.leaseOf(space, lease);
  }
}
