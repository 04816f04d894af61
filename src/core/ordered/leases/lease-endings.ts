import { assert } from '../../common/assert.js';
import type { Key } from '../../common/ids.js';
import { LIMITS } from '../../common/limits.js';
import type { Operation } from '../../common/operation.js';
import { answerAt, type KeyVersion, type LeaseId, only, type Space } from '../../common/ordered.js';
import { deletionOf } from '../../records/range-lists.js';
import { justAfter } from '../../records/scan-pages.js';
import type { OrderedLog } from '../ordered-log.js';
import type { RangeReader } from '../range-reader.js';
import { ENDED_LEASE, type LeaseRow, leaseRow } from '../rows.js';
import type { SpaceWriter } from '../space-writer.js';
import { keysShownBy, loggedBytes } from '../transaction-writes.js';
import { endsByWall, leftOf } from './checkpoints.js';
import { rangeWith, walkHeld } from './held-keys.js';
import type { LeaseAccess } from './lease-access.js';
import type { LeaseRecovery } from './lease-recovery.js';
import {
  ENDED_AT_ONCE,
  type Ending,
  type FoundKeys,
  type LeaseHost,
  type LeaseTable,
} from './lease-table.js';
import type { LeaseTables } from './lease-tables.js';
import type { LeaseTimers, Revoker } from './lease-timers.js';

/**
 * The removal of a lease lists at most this many times `deletedAtOnce` keys: see `RangeTombstone`.
 */
const LISTED = 4;
/** Interval at which a large lease checks whether the sweep of another one has finished, ms. */
const SWEEP_WAIT_MS = 100;

/**
 * Removes expired and revoked leases. One entry removes a lease and deletes its keys.
 *
 *   at most one key   `endDue` → `finish`                            the row shows the key
 *   several keys      `endDue` → `readKeys` → `endWith` → `finish`   the entry lists them
 *   `isLarge`         likewise, but `finishLarge`                    a range tombstone hides them
 */
export class LeaseEndings {
  constructor(
    private readonly spaces: SpaceWriter,
    private readonly log: OrderedLog,
    private readonly host: LeaseHost,
    private readonly tables: LeaseTables,
    private readonly recovery: LeaseRecovery,
    private readonly access: LeaseAccess,
    private readonly reader: RangeReader,
  ) {}

  /**
   * Revokes a lease. The entry that deletes its keys is logged under the request's number. The
   * request waits for that, and is then answered like a retry (D4).
   */
  revoke(request: number, operation: Operation, space: Space, lease: LeaseId): void {
    if (this.access.admitted(request, operation, space, [lease]) === null) return;
    const { rows } = this.spaces;
    const name = leaseRow(lease);
    const table = this.tables.of(space);
    if (this.recovery.failsIfStuck(request, operation, table, lease)) return;
    if (rows.newest(space, name) === null) {
      this.spaces.logRefusal(request, operation, space);
    } else if (rows.committed(space, name) === null) {
      this.log.awaits(rows.pendingAt(space, name), request, operation, 'again');
    } else if (table.timers.hasExpired(lease)) {
      this.tables.awaitEnd(request, operation, space, lease);
    } else {
      table.timers.revoke(lease, { operation, users: this.host.view.users });
      this.endNext(space, table);
      this.host.requests.markUncertain(request, operation);
      this.tables.awaitEnd(request, operation, space, lease);
    }
  }

  /** Call after leases were granted. Removes twice as many if they are due, so no backlog grows. */
  keepPace(space: Space, granted: number): void {
    const table = this.tables.of(space);
    if (table.continuesAt === Infinity) return;
    for (table.owed += 2 * granted; table.owed >= ENDED_AT_ONCE; table.owed -= ENDED_AT_ONCE) {
      this.host.integrity.guarded(() => this.step(table));
    }
  }

  /** Removes some leases and deletes some expired keys, so neither delays the other. */
  step(table: LeaseTable): void {
    const { space, timers, expiry } = table;
    table.continuesAt = Infinity;
    if (!this.log.mayAct) return;
    const hasMore = expiry.sweep();
    this.endNext(space, table);
    if (hasMore || timers.due(this.log.servedMs) !== null) {
      table.continuesAt = this.spaces.rows.pendingIn(space) || Infinity;
    }
  }

  /** Call when a reservation of the namespace may have been released. */
  onFree(space: Space): void {
    const table = this.tables.get(space.prefix);
    if (table !== undefined) this.host.integrity.guarded(() => this.endNext(space, table));
  }

  /** Call when an entry of the namespace is committed. */
  onCommitted(table: LeaseTable): void {
    if (table.continuesAt <= this.log.commitPoint) this.step(table);
    // The next removal may have waited for this entry.
    else if (table.ending.size > 0) this.endNext(table.space, table);
  }

  private endNext(space: Space, table: LeaseTable): void {
    const { ending, timers } = table;
    for (const [lease, { found }] of ending) {
      // It may have been removed with its last key.
      if (timers.get(lease)?.ttlMs !== 0) ending.delete(lease);
      else if (found !== null && this.log.mayAct) {
        this.recovery.tryToEnd(table, lease, () => this.endWith(table, lease, found));
      }
    }
    for (let left = ENDED_AT_ONCE; left > 0; left -= 1) {
      const lease = this.log.mayAct ? timers.due(this.log.servedMs) : null;
      if (lease === null) break;
      if (this.recovery.tryToEnd(table, lease, () => this.endDue(space, table, lease)) === false)
        break;
    }
    for (const [lease, one] of ending) {
      if (one.sequence <= this.log.commitPoint) {
        this.recovery.tryToEnd(table, lease, () => this.readKeys(table, lease, one));
      }
    }
  }

  /**
   * Removes a lease with at most one key, or begins the removal of another. False if it has to
   * wait.
   */
  private endDue(space: Space, { timers, ending, overdue }: LeaseTable, lease: LeaseId): boolean {
    overdue.note(lease);
    const { rows } = this.spaces;
    const row = rows.leaseOf(space, lease);
    const keys = keysShownBy(row ?? ENDED_LEASE);
    if (ending.has(lease)) timers.setAside(lease);
    else if (keys !== null) {
      if (this.spaces.readSets.isReserved(space, 0, () => keys.map(only))) return false;
      this.finish(space, timers, lease, keys);
    } else if (row && this.isLarge(row) && rows.stateOf(space, false).rangeTombstone !== null) {
      timers.setAside(lease, this.host.now + SWEEP_WAIT_MS);
    } else if (ending.size < ENDED_AT_ONCE) {
      timers.setAside(lease);
      ending.set(lease, { sequence: rows.pendingIn(space), found: null });
    } else return false;
    return true;
  }

  private isLarge({ keys, heldBytes }: Pick<LeaseRow, 'keys' | 'heldBytes'>): boolean {
    return keys > LISTED * this.host.settings.deletedAtOnce || heldBytes > LIMITS.orderedBytes;
  }

  /** Reads the keys of a lease, as far as its removal must list or check them. No write waits. */
  private readKeys(table: LeaseTable, lease: LeaseId, ending: Ending): void {
    const { space, timers } = table;
    const { revoker = null } = timers.get(lease) ?? {};
    const { start = '' } = this.spaces.rows.leaseOf(space, lease) ?? {};
    const isChecked = this.mayDelete(revoker, space, [start]);
    const found: FoundKeys = { keys: [], isAll: true, isAllowed: true, revoker };
    let heldBytes = 0;
    const visit = (page: readonly Key[]): boolean => {
      for (const key of page) {
        heldBytes += loggedBytes([{ key, value: null }]);
        found.isAll &&= !this.isLarge({ keys: found.keys.length + 1, heldBytes });
        if (found.isAll) found.keys.push(key);
      }
      found.isAllowed &&= isChecked || this.mayDelete(revoker, space, page);
      return found.isAll || (found.isAllowed && !isChecked);
    };
    ending.sequence = Infinity;
    walkHeld(this.reader, space, lease, visit, (damage) => {
      if (!table.isActive || table.ending.get(lease) !== ending) return;
      if (damage === undefined) ending.found = found;
      else this.endLater(table, lease);
      this.endNext(space, table);
    });
  }

  private endWith(table: LeaseTable, lease: LeaseId, found: FoundKeys): void {
    const { space, timers } = table;
    const { keys, isAll, isAllowed } = found;
    const { start = '' } = this.spaces.rows.leaseOf(space, lease) ?? {};
    const ranges = () => (isAll ? keys.map(only) : [rangeWith(start)]);
    if (this.spaces.readSets.isReserved(space, 0, ranges)) return;
    const { revoker } = timers.get(lease)!;
    const isChecked =
      revoker?.operation.identity === found.revoker?.operation.identity &&
      revoker?.users === found.revoker?.users;
    // Also if the removal meets damage.
    this.endLater(table, lease);
    if (isAll) this.finish(space, timers, lease, keys);
    else if (isChecked && isAllowed) this.finishLarge(space, timers, lease, keys);
    else if (isChecked) this.keep(space, timers, lease);
  }

  private endLater({ ending, timers }: LeaseTable, lease: LeaseId): void {
    ending.delete(lease);
    if (timers.get(lease)?.ttlMs === 0) timers.setAside(lease, this.host.now + SWEEP_WAIT_MS);
  }

  private finish(space: Space, timers: LeaseTimers, lease: LeaseId, keys: readonly Key[]): void {
    assert(timers.isOver(lease), 'a lease ends only when it is revoked or has expired');
    const { rows } = this.spaces;
    const modified = rows.stateOf(space, false).revision + 1;
    const held = keys.filter((key) => this.isHeld(space, lease, key));
    const { revoker = null } = timers.get(lease) ?? {};
    if (!this.mayDelete(revoker, space, held)) {
      this.keep(space, timers, lease);
      return;
    }
    const operation = revoker?.operation ?? null;
    const user = operation?.identity ?? rows.leaseOf(space, lease)?.owner ?? '';
    // Otherwise the sweep would count hidden keys against the next lease with this id.
    if (held.length < keys.length) this.spaces.sweep(space, keys);
    const deleted = held.map((key) => deletionOf(key, modified));
    const end = [{ key: leaseRow(lease), value: null }];
    if (deleted.length > 0) this.spaces.write(operation, space, deleted, {}, end);
    else this.spaces.logRows(operation, space, end, answerAt(modified - 1));
    this.onEnded(space, lease, deleted, { user, isExpiry: revoker === null });
  }

  /** Removes a lease with a range tombstone. `keys`: its first ones. */
  private finishLarge(space: Space, timers: LeaseTimers, lease: LeaseId, keys: Key[]): void {
    assert(timers.isOver(lease), 'a large lease ends only when it is revoked or has expired');
    const { spaces } = this;
    const { revision, rangeTombstone } = spaces.rows.stateOf(space, false);
    if (rangeTombstone !== null) return;
    // The record of a transaction is logged as a write of one of its keys.
    const first = keys.find((key) => this.isHeld(space, lease, key));
    if (first === undefined) return;
    const { start, owner } = spaces.rows.leaseOf(space, lease) ?? ENDED_LEASE;
    const operation = timers.get(lease)!.revoker?.operation ?? null;
    const cause = { user: operation?.identity ?? owner, isExpiry: operation === null };
    const large = { ranges: [{ start: first, end: justAfter(start), lease }], counts: new Map() };
    const deleted = [deletionOf(first, revision + 1)];
    const end = [{ key: leaseRow(lease), value: null }];
    spaces.writeWithRanges(operation, space, deleted, { ...large, ...cause }, {}, end);
    this.onEnded(space, lease, deleted, cause);
  }

  /** `LeaseAccess.admitted` has not seen the keys that were uncommitted, or joined meanwhile. */
  private mayDelete(revoker: Revoker | null, space: Space, keys: readonly Key[]): boolean {
    if (revoker === null) return true;
    return this.access.mayDelete(revoker.users, revoker.operation.identity, space, keys);
  }

  private isHeld(space: Space, lease: LeaseId, key: Key): boolean {
    return this.spaces.rows.bareVersionOf(space, key, false)?.lease === lease;
  }

  /** Keeps a lease that its revoker has no permission to remove. */
  private keep(space: Space, timers: LeaseTimers, lease: LeaseId): void {
    const row = this.spaces.rows.leaseOf(space, lease);
    if (row === null || endsByWall(row, this.host)) timers.delete(lease);
    else this.tables.start(space, lease, row.ttlMs, leftOf(this.log, row, this.host));
  }

  private onEnded(
    space: Space,
    lease: LeaseId,
    deleted: readonly KeyVersion[],
    { user, isExpiry }: { readonly user: string; readonly isExpiry: boolean },
  ): void {
    this.tables.forget(this.tables.of(space), lease);
    if (deleted.length === 0) return;
    const keys = deleted.map(({ key }) => space.prefix + key);
    const cause = isExpiry ? 'ExpireLease' : 'RevokeLease';
    this.host.outbox.deleted({ cause, user, keys, revision: deleted[0]!.modified, lease });
  }
}
