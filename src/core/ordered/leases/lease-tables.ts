import { Code } from '../../common/codes.js';
import type { Key } from '../../common/ids.js';
import type { Operation } from '../../common/operation.js';
import type { LeaseId, Space } from '../../common/ordered.js';
import type { EntryWrite } from '../../protocol/entry.js';
import { meets } from '../../records/range-lists.js';
import { bare } from '../../records/stored-value.js';
import { namespaceOf } from '../../view/namespace.js';
import type { OrderedLog } from '../ordered-log.js';
import { ENDED_LEASE, leaseIn, leaseRow, Row, unpackLease } from '../rows.js';
import type { SpaceWriter } from '../space-writer.js';
import { endsByWall } from './checkpoints.js';
import type { Deadline } from './deadlines.js';
import { rangeWith } from './held-keys.js';
import { KeyExpiry } from './key-expiry.js';
import type { LeaseRecovery } from './lease-recovery.js';
import type { LeaseHost, LeaseTable } from './lease-table.js';
import { LeaseTimers } from './lease-timers.js';
import { OverdueLeases } from './overdue-leases.js';

/**
 * The `LeaseTable` of each namespace of a log, and the requests that wait for a lease's removal.
 */
export class LeaseTables {
  /** Exactly the active tables. */
  private readonly byPrefix = new Map<Key, LeaseTable>();
  /** Namespaces in which requests may wait for the removal of a lease. */
  private readonly awaited = new Set<Key>();

  constructor(
    private readonly spaces: SpaceWriter,
    private readonly log: OrderedLog,
    private readonly host: LeaseHost,
    private readonly recovery: LeaseRecovery,
  ) {}

  get any(): boolean {
    return this.byPrefix.values().some(({ timers, expiry }) => timers.any || expiry.deadlines.any);
  }

  get all(): Iterable<LeaseTable> {
    return this.byPrefix.values();
  }

  /** Returns the table of a namespace, if it has one. */
  get(prefix: Key): LeaseTable | undefined {
    return this.byPrefix.get(prefix);
  }

  /** Returns the table of a namespace. The first call begins to load its leases. */
  of(space: Space): LeaseTable {
    const known = this.byPrefix.get(space.prefix);
    if (known !== undefined) return known;
    const own = { ...space, user: '' };
    const timers = new LeaseTimers(this.host.now, this.host.leaseTimers);
    const table: LeaseTable = {
      space: own,
      isActive: true,
      timers,
      overdue: new OverdueLeases(own, this.spaces.rows, timers),
      expiry: new KeyExpiry(own, this.spaces, this.log, this.host, {
        beginEnd: (deadline) => this.beginEnd(table, deadline),
        awaitEnd: (request, operation, lease) => this.awaitEnd(request, operation, own, lease),
      }),
      unlogged: new LeaseTimers(this.host.now),
      clearedAt: 0,
      ending: new Map(),
      stuck: new Map(),
      unloaded: new Set(),
      stoppedAfter: null,
      isLoaded: false,
      removed: new Set(),
      continuesAt: Infinity,
      owed: 0,
    };
    this.byPrefix.set(space.prefix, table);
    this.recovery.load(table, Row.lease);
    return table;
  }

  /** True if the lease exists and has not expired, also if it is not committed yet. */
  isThere(space: Space, lease: LeaseId): boolean {
    const { timers } = this.of(space);
    if (timers.isOver(lease)) return false;
    const bytes = this.spaces.rows.newest(space, leaseRow(lease));
    if (bytes === null || timers.has(lease)) return bytes !== null;
    const row = unpackLease(bytes);
    return !endsByWall(row, this.host) || this.host.wallMs < row.endMs;
  }

  /** True if the lease is revoked or has expired, and its removal is not committed yet. */
  isEnding(space: Space, lease: LeaseId): boolean {
    return (
      !this.isThere(space, lease) && this.spaces.rows.committed(space, leaseRow(lease)) !== null
    );
  }

  /** True if the row of the lease may still count keys that a range tombstone has deleted. */
  mayHoldHidden(space: Space, lease: LeaseId, isCommitted: boolean): boolean {
    const { rows } = this.spaces;
    const { rangeTombstone } = rows.stateOf(space, isCommitted);
    const name = leaseRow(lease);
    if (rangeTombstone === null) return false;
    const row = isCommitted ? rows.committed(space, name) : rows.newest(space, name);
    const { keys, start } = row === null ? ENDED_LEASE : unpackLease(row);
    const { lease: swept = lease } = rangeTombstone.ranges[0]!;
    return keys > 0 && swept === lease && meets(rangeTombstone.ranges, rangeWith(start));
  }

  /** True while keys of a removed lease are hidden. They would count for a new one with its id. */
  isSwept(space: Space, lease: LeaseId): boolean {
    return this.spaces.rows.stateOf(space, false).rangeTombstone?.ranges[0]!.lease === lease;
  }

  /** Starts the timer of a lease, or starts it again. */
  start(space: Space, lease: LeaseId, ttlMs: number, leftMs = ttlMs): void {
    const { timers } = this.of(space);
    const { owner } = timers.get(lease) ?? this.spaces.rows.leaseOf(space, lease) ?? ENDED_LEASE;
    timers.start(lease, ttlMs, this.host.now - (ttlMs - leftMs), owner);
  }

  /** Follows the rows of leases that a transaction changes or removes. `written`: stored rows. */
  onWritten({ prefix }: Space, written: readonly EntryWrite[]): void {
    const table = this.byPrefix.get(prefix);
    if (table === undefined) return;
    for (const { key, value } of written) {
      if (!key.startsWith(Row.lease, prefix.length)) continue;
      const lease = leaseIn(key.slice(prefix.length));
      if (value === null) this.forget(table, lease);
      else if (!table.timers.get(lease)?.ttlMs) {
        const row = unpackLease(bare({ value }));
        if (endsByWall(row, this.host)) table.expiry.note(lease, row);
      }
    }
  }

  /** Call when the removal of a lease is logged. */
  forget({ timers, unlogged, expiry, overdue, removed, stuck }: LeaseTable, lease: LeaseId): void {
    stuck.delete(lease);
    timers.delete(lease);
    unlogged.delete(lease);
    expiry.onRemoved(lease);
    overdue.onRemoved(lease);
    removed?.add(lease);
  }

  /** Parks a request that needs the removal of a lease, and removes that lease before others. */
  awaitEnd(request: number, operation: Operation, space: Space, lease: LeaseId): void {
    const table = this.of(space);
    if (this.recovery.failsIfStuck(request, operation, table, lease)) return;
    const deadline = table.expiry.deadlines.get(lease);
    if (deadline !== undefined && deadline.endMs <= this.host.wallMs)
      this.beginEnd(table, deadline);
    table.timers.hasten(lease);
    this.park(request, operation, space, `lease ${lease} is expiring or being revoked`);
  }

  /** Parks a request until the next commit in the namespace, or a tick with overdue leases. */
  park(request: number, operation: Operation, { prefix }: Space, why: string): void {
    this.awaited.add(prefix);
    this.host.parking.add(request, operation, this.log.id, Code.Unavailable, why, prefix);
  }

  retryAwaiting(prefix: Key): void {
    if (this.awaited.delete(prefix)) this.host.parking.retry(this.log.id, [prefix]);
  }

  /** Makes a lease due whose deadline has passed. Returns false if it has a timer already. */
  private beginEnd({ timers }: LeaseTable, { lease, owner }: Deadline): boolean {
    if (timers.has(lease)) return false;
    timers.start(lease, 0, -Infinity, owner);
    return true;
  }

  /** Stops the timers of a namespace. Its next use loads them from the store. */
  suspend({ prefix }: Space): void {
    const table = this.byPrefix.get(prefix);
    if (table === undefined) return;
    table.isActive = false;
    table.timers.release();
    table.expiry.deadlines.release();
    this.byPrefix.delete(prefix);
  }

  /** Stops the timers of deleted namespaces. */
  dropDeleted(): void {
    const { namespaces } = this.host.view;
    for (const { space } of this.byPrefix.values()) {
      if (namespaces.get(namespaceOf(space.prefix))?.deleted !== false) this.suspend(space);
    }
  }

  end(): void {
    for (const { space } of this.byPrefix.values()) this.suspend(space);
    this.awaited.clear();
  }
}
