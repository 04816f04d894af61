import { Code } from '../../common/codes.js';
import type { Sequence } from '../../common/ids.js';
import type { Operation } from '../../common/operation.js';
import {
  answerAt,
  type LeaseGrant,
  type LeaseId,
  type LeaseStatus,
  type Space,
} from '../../common/ordered.js';
import type { Entry, EntryWrite } from '../../protocol/entry.js';
import type { OrderedLog } from '../ordered-log.js';
import { ENDED_LEASE, type LeaseRow, leaseRow, packLease, packState, Row } from '../rows.js';
import type { SpaceWriter } from '../space-writer.js';
import { endsByWall, withCheckpoint, withDeadline } from './checkpoints.js';
import type { LeaseAccess } from './lease-access.js';
import type { LeaseEndings } from './lease-endings.js';
import type { LeaseRecovery } from './lease-recovery.js';
import type { LeaseHost, LeaseTable } from './lease-table.js';
import type { LeaseTables } from './lease-tables.js';

/** Checkpoints that one entry sets or clears. A row may have a key of the largest size. */
const CHECKPOINTS_AT_ONCE = 256;

type LeaseWithRow = readonly [LeaseId, LeaseRow];

/**
 * Grants and renews leases.
 *
 * A lease that was not granted or renewed for `leaseCheckpointMs` has a checkpoint in the log, from
 * which the next primary continues. A renewal is acknowledged only when the committed state has no
 * checkpoint, so no lease expires early, and frequent renewals are not logged. A lease with a
 * deadline on the wall clock has no checkpoint, and each of its renewals is logged.
 */
export class LeaseGrants {
  /** For renewals that wait for an entry: the leases whose deadlines it moves. */
  private readonly prolonged = new WeakMap<Operation, ReadonlySet<LeaseId>>();

  constructor(
    private readonly spaces: SpaceWriter,
    private readonly log: OrderedLog,
    private readonly host: LeaseHost,
    private readonly tables: LeaseTables,
    private readonly recovery: LeaseRecovery,
    private readonly access: LeaseAccess,
    private readonly endings: Pick<LeaseEndings, 'keepPace'>,
  ) {}

  /** Creates a lease, unless it exists. */
  grant(request: number, operation: Operation, space: Space, lease: LeaseId, ttlMs: number): void {
    const { rows } = this.spaces;
    const hasExpired = this.tables.of(space).timers.hasExpired(lease);
    if (!hasExpired && rows.newest(space, leaseRow(lease)) !== null) {
      this.spaces.logRefusal(request, operation, space);
      return;
    }
    if (hasExpired || rows.committed(space, leaseRow(lease)) !== null) {
      this.tables.awaitEnd(request, operation, space, lease);
      return;
    }
    if (this.tables.isSwept(space, lease)) {
      this.spaces.awaitSweep(request, operation, space);
      return;
    }
    if (this.refusesNew(request, operation)) return;
    const { identity: owner } = operation;
    const { leasesUseWallClock: hasDeadline } = this.host.settings;
    const row = { ...ENDED_LEASE, ttlMs, owner, endsWithKeys: false, hasDeadline };
    const entry = this.create(operation, space, lease, row);
    this.log.awaits(entry.sequence, request, operation, 'written');
    this.endings.keepPace(space, 1);
  }

  /** Refuses a new lease, and returns true, if the user has used up its share (R2). */
  refusesNew(request: number, { identity }: Operation): boolean {
    const { leaseTimers: shares } = this.host;
    if (shares.hasCapacity(identity)) return false;
    this.host.requests.refuse(request, this.log.id, Code.Overloaded, shares.refusal(identity));
    return true;
  }

  /**
   * Grants a lease for the transaction that is logged next. It exists already if an earlier primary
   * failed between the two entries; then its time begins again.
   */
  provide(space: Space, grant: LeaseGrant, owner: string): void {
    const { lease, ttlMs } = grant;
    const row = this.spaces.rows.leaseOf(space, lease) ?? { ...ENDED_LEASE, ttlMs, owner };
    this.create(null, space, lease, row);
  }

  private create(operation: Operation | null, space: Space, lease: LeaseId, row: LeaseRow): Entry {
    const { ttlMs } = row;
    const hasDeadline = endsByWall(row, this.host);
    const table = this.tables.of(space);
    const timed = hasDeadline
      ? withDeadline(row, this.host.wallMs)
      : { ...row, endMs: 0, hasDeadline: false };
    const { revision } = this.spaces.rows.stateOf(space, false);
    const answer = answerAt(revision, { leases: [{ lease, ttlMs }] });
    const entry = this.spaces.logRows(
      operation,
      space,
      this.rowsOf(table, [[lease, timed]]),
      answer,
    );
    table.ending.delete(lease);
    table.overdue.drop(lease);
    if (hasDeadline) return entry;
    // A renewal must wait for the entry that clears a checkpoint.
    if (row.endMs > 0) table.clearedAt = entry.sequence;
    this.tables.start(space, lease, ttlMs);
    this.delayCheckpoint(table, lease);
    return entry;
  }

  /** Returns the writes of leases that are logged next, and notes their deadlines. */
  private rowsOf(
    { space, timers, expiry }: LeaseTable,
    leases: readonly LeaseWithRow[],
  ): EntryWrite[] {
    const state = this.spaces.rows.stateOf(space, false);
    const written = leases.map(([lease, row]) => ({ key: leaseRow(lease), value: packLease(row) }));
    const timed = leases.filter(([, row]) => endsByWall(row, this.host));
    for (const [lease, row] of timed) {
      timers.delete(lease);
      expiry.note(lease, row);
    }
    if (timed.length === 0 || state.hasDeadlines) return written;
    return [{ key: Row.state, value: packState({ ...state, hasDeadlines: true }) }, ...written];
  }

  /**
   * Restarts the times to live of leases. Waits if the state of none of them is known, because they
   * are being granted or removed. The answer leaves out leases that the user may not use.
   */
  renew(request: number, operation: Operation, space: Space, named: readonly LeaseId[]): void {
    const { rows } = this.spaces;
    // A lost lease fails only when the client asks for it alone.
    const intact = named.filter((lease) => !rows.isLost(space, leaseRow(lease)));
    const leases = this.access.admitted(
      request,
      operation,
      space,
      intact.length > 0 ? intact : named,
    );
    if (leases === null) return;
    const table = this.tables.of(space);
    const states = leases.flatMap((lease) => this.renewed(space, lease) ?? []);
    const renewed = states.filter(({ ttlMs }) => ttlMs > 0).map(({ lease }) => lease);
    const byWall = renewed.filter((lease) => !table.timers.has(lease));
    const prolonged = this.prolonged.get(operation);
    this.prolonged.delete(operation);
    if (byWall.length > 0 && prolonged === undefined && this.log.mayAct) {
      const moved = byWall.map((lease): LeaseWithRow => {
        return [lease, withDeadline(rows.leaseOf(space, lease)!, this.host.wallMs)];
      });
      this.log.awaits(this.logLeases(space, moved), request, operation, 'again');
      this.prolonged.set(operation, new Set(byWall));
      return;
    }
    this.clearCheckpoints(
      table,
      renewed.filter((lease) => table.timers.has(lease)),
    );
    if (this.log.mayAct && renewed.some((lease) => this.isClearing(table, lease))) {
      this.log.awaits(table.clearedAt, request, operation, 'again');
      return;
    }
    const known = states.filter(({ lease, ttlMs }) => {
      if (!table.timers.has(lease)) return ttlMs === 0 || prolonged?.has(lease);
      return ttlMs === 0 || (table.unlogged.has(lease) && !this.isClearing(table, lease));
    });
    const [first] = leases;
    if (known.length > 0 || first === undefined) {
      const { revision } = rows.stateOf(space, true);
      this.spaces.answer(request, space, answerAt(revision, { leases: known }));
    } else if (renewed.length > 0) {
      const why =
        `lease ${first} cannot be renewed, because its namespace is temporarily unable to ` +
        'accept writes';
      this.host.parking.add(request, operation, this.log.id, Code.Unavailable, why, space.prefix);
    } else if (rows.committed(space, leaseRow(first)) === null) {
      this.log.awaits(rows.pendingAt(space, leaseRow(first)), request, operation, 'again');
    } else this.tables.awaitEnd(request, operation, space, first);
  }

  /** Renews a lease, if it exists. Returns null while it is being granted or removed. */
  private renewed(space: Space, lease: LeaseId): LeaseStatus | null {
    const { rows } = this.spaces;
    const name = leaseRow(lease);
    const { timers } = this.tables.of(space);
    const { ttlMs: known = 0 } = timers.get(lease) ?? {};
    // Without a pending change, a lease with a timer exists. That saves a look at the store.
    if (known > 0 && !timers.isOver(lease) && rows.pendingAt(space, name) === 0) {
      this.tables.start(space, lease, known);
      return { lease, ttlMs: known };
    }
    const isThere = this.tables.isThere(space, lease);
    const row = rows.committed(space, name);
    timers.hasten(lease);
    if (isThere !== (row !== null)) return null;
    if (row === null) return { lease, ttlMs: 0 };
    const newest = rows.leaseOf(space, lease)!;
    const { ttlMs } = newest;
    if (!endsByWall(newest, this.host)) this.tables.start(space, lease, ttlMs);
    return { lease, ttlMs };
  }

  /** Removes the checkpoints of renewed leases, if the log takes entries, and delays the next. */
  private clearCheckpoints(table: LeaseTable, leases: readonly LeaseId[]): void {
    const { space, unlogged } = table;
    const cleared = new Map<LeaseId, LeaseRow>();
    for (const lease of leases) {
      const row =
        unlogged.has(lease) && !this.host.settings.leasesUseWallClock
          ? null
          : this.spaces.rows.leaseOf(space, lease);
      if (row !== null && row.endMs > 0) {
        if (!this.log.mayAct) continue;
        cleared.set(lease, { ...row, endMs: 0, hasDeadline: false });
      }
      this.delayCheckpoint(table, lease);
    }
    if (cleared.size > 0) table.clearedAt = this.logLeases(space, Array.from(cleared));
  }

  private delayCheckpoint({ unlogged }: LeaseTable, lease: LeaseId): void {
    unlogged.start(lease, this.host.settings.leaseCheckpointMs, this.host.now);
  }

  /** True if the entry that clears the checkpoint of the lease may be uncommitted. */
  private isClearing({ space, clearedAt }: LeaseTable, lease: LeaseId): boolean {
    const { commitPoint } = this.log;
    return clearedAt > commitPoint && this.spaces.rows.pendingAt(space, leaseRow(lease)) > 0;
  }

  /** Logs when the leases expire that were not renewed for `leaseCheckpointMs`. */
  setCheckpoints(table: LeaseTable): void {
    const { space, timers, unlogged } = table;
    const { now, wallMs, settings } = this.host;
    const changed: LeaseWithRow[] = [];
    for (let left = CHECKPOINTS_AT_ONCE; left > 0; left -= 1) {
      const lease = unlogged.due(now);
      // A renewal that waits for its entry must find the lease without a checkpoint.
      if (lease === null || this.isClearing(table, lease)) break;
      const row = this.recovery.unlessLost(space, lease);
      unlogged.delete(lease);
      const leftMs = (timers.get(lease)?.endMs ?? 0) - now;
      if (row === null || leftMs <= 0) continue;
      // With `leasesUseWallClock`, the lease is from a backup or from another kind of server.
      const timed = settings.leasesUseWallClock
        ? withDeadline(row, wallMs, leftMs)
        : withCheckpoint(this.log, row, leftMs);
      changed.push([lease, timed]);
    }
    this.logLeases(space, changed);
  }

  /** Returns the sequence of the last entry, or 0 without leases. */
  private logLeases(space: Space, leases: readonly LeaseWithRow[]): Sequence {
    const answer = answerAt(this.spaces.rows.stateOf(space, false).revision);
    const written = this.rowsOf(this.tables.of(space), leases);
    let last = 0;
    for (let at = 0; at < written.length; at += CHECKPOINTS_AT_ONCE) {
      const part = written.slice(at, at + CHECKPOINTS_AT_ONCE);
      last = this.spaces.logRows(null, space, part, answer).sequence;
    }
    return last;
  }
}
