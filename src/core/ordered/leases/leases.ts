import { assert } from '../../common/assert.js';
import { Code } from '../../common/codes.js';
import type { Key, Sequence } from '../../common/ids.js';
import { LIMITS } from '../../common/limits.js';
import { isWrite, type Operation, Result } from '../../common/operation.js';
import {
  answerAt,
  hasEnded,
  type KeyRange,
  type KeyVersion,
  type LeaseGrant,
  type LeaseId,
  type LeaseStatus,
  only,
  onlyKeyOf,
  type OrderedRequest,
  type Space,
} from '../../common/ordered.js';
import { Damage } from '../../protocol/integrity.js';
import type { Entry, EntryWrite } from '../../protocol/entry.js';
import type { LogHostWith } from '../../replication/replication-context.js';
import { mayRead, type Users } from '../../view/access.js';
import { endsByWall, hasCheckpoint, leftOf, withCheckpoint, withDeadline } from './checkpoints.js';
import type { Deadline } from './deadlines.js';
import { KeyExpiry } from './key-expiry.js';
import { LeaseAccess } from './lease-access.js';
import { LeaseTimers } from './lease-timers.js';
import { OverdueLeases } from './overdue-leases.js';
import type { OrderedLog } from '../ordered-log.js';
import type { OnPage, RangeReader } from '../range-reader.js';
import {
  ENDED_LEASE,
  heldKeyIn,
  heldRow,
  leaseIn,
  type LeaseRow,
  leaseRow,
  newestRow,
  packLease,
  packState,
  Row,
  unpackLease,
} from '../rows.js';
import type { SpaceWriter } from '../space-writer.js';
import { keysShownBy, loggedBytes } from '../transaction-writes.js';
import { Unpacker } from '../../records/packing.js';
import { deletionOf, meets } from '../../records/range-lists.js';
import { bare } from '../../records/stored-value.js';
import { namespaceOf } from '../../view/namespace.js';
import { justAfter } from '../../records/scan-pages.js';
import { Gate } from '../../common/operation-kinds.js';

/** Leases that end in one step, and leases whose keys are read for their end at one time. */
const ENDED_AT_ONCE = 64;
/** The end of a lease lists at most this many times `deletedAtOnce` keys: see `RangeTombstone`. */
const LISTED = 4;
/** A larger lease looks at this interval whether the sweep of another one has ended, ms. */
const SWEEP_WAIT_MS = 100;
/** Interval at which work that has met a lost row is tried again, ms. */
const STUCK_MS = 1000;
/** Checkpoints that one entry sets or clears. A row may have a key of the largest size. */
const CHECKPOINTS_AT_ONCE = 256;

type LeaseWithRow = readonly [LeaseId, LeaseRow];
type TimeToLive = Extract<OrderedRequest, { type: 'timeToLive' }>;

/** A lease that takes no further keys, because its keys must be read for its end. */
interface Ending {
  /** The entry that must be committed before the read; Infinity once that has begun. */
  sequence: Sequence;
  found: FoundKeys | null;
}

interface FoundKeys {
  /** All keys of the lease, or else the first ones. */
  readonly keys: Key[];
  isAll: boolean;
  /** False if `user` may not delete one of the keys. */
  isAllowed: boolean;
  /** Undefined if the lease has expired. */
  readonly user: string | undefined;
  readonly users: Users;
}

/** The leases of one namespace at the primary. */
interface Table {
  readonly space: Space;
  /** A lease with a deadline has a timer only while it is being ended. */
  readonly timers: LeaseTimers;
  readonly expiry: KeyExpiry;
  readonly overdue: OverdueLeases;
  /** The leases without a checkpoint, which are due when they should get one. */
  readonly unlogged: LeaseTimers;
  /** The last entry that cleared checkpoints. */
  clearedAt: Sequence;
  readonly ending: Map<LeaseId, Ending>;
  /** Leases whose end has met a lost row, with that damage. */
  readonly stuck: Map<LeaseId, unknown>;
  /** Leases without a timer, because their rows were lost when they were loaded. */
  readonly unloaded: Set<LeaseId>;
  /** Set if damage has stopped the loading of leases after this row. */
  stoppedAfter: string | null;
  /** True when all stored leases have their timers or deadlines. */
  isLoaded: boolean;
  /** The leases that have ended during the first pass, whose pages may still have them. */
  ended: Set<LeaseId> | null;
  /** While more leases are due than one step ends: the entry whose commit begins the next step. */
  continuesAt: Sequence;
  /** New leases that no step has made up for: see `keepPace`. */
  owed: number;
}

/**
 * Leases of ordered namespaces (L1). The primary counts the time, and one transaction deletes the
 * keys of an ended lease.
 *
 * A lease that was not granted or renewed lately has a checkpoint in the log, from which the next
 * primary continues. A renewal is acknowledged only when the committed state has no
 * checkpoint, so no lease ends early, and frequent renewals are not logged. A lease with a
 * deadline on the wall clock has no checkpoint, and each of its renewals is logged.
 */
export class Leases {
  private readonly tables = new Map<Key, Table>();
  /** Namespaces in which operations wait for the end of a lease. */
  private readonly awaited = new Set<Key>();
  private readonly access: LeaseAccess;
  /** For renewals that wait for an entry: the leases whose deadlines it moves. */
  private readonly prolonged = new WeakMap<Operation, ReadonlySet<LeaseId>>();

  constructor(
    private readonly spaces: SpaceWriter,
    private readonly log: OrderedLog,
    private readonly host: LogHostWith<'requests' | 'integrity' | 'parking' | 'leaseTimers'>,
    private readonly reader: RangeReader,
  ) {
    this.access = new LeaseAccess(spaces, log, host, (...walk) => this.walkHeld(...walk));
  }

  /** True if the lease exists and has not expired, also if it is not committed yet. */
  isThere(space: Space, lease: LeaseId): boolean {
    const { timers } = this.tableOf(space);
    if (timers.isOver(lease)) return false;
    const bytes = this.spaces.rows.newest(space, leaseRow(lease));
    if (bytes === null || timers.has(lease)) return bytes !== null;
    const row = unpackLease(bytes);
    return !endsByWall(row, this.host) || this.host.wallMs < row.endMs;
  }

  /** True if the lease is revoked or over, and its end is not committed yet. */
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

  /** True while keys of an ended lease are hidden. They would count for a new one with its id. */
  isSwept(space: Space, lease: LeaseId): boolean {
    return this.spaces.rows.stateOf(space, false).rangeTombstone?.ranges[0]!.lease === lease;
  }

  /** Creates a lease, unless it exists. */
  grant(request: number, operation: Operation, space: Space, lease: LeaseId, ttlMs: number): void {
    const { rows } = this.spaces;
    const hasExpired = this.tableOf(space).timers.hasExpired(lease);
    if (!hasExpired && rows.newest(space, leaseRow(lease)) !== null) {
      this.spaces.logRefusal(request, operation, space);
      return;
    }
    if (hasExpired || rows.committed(space, leaseRow(lease)) !== null) {
      this.awaitEnd(request, operation, space, lease);
      return;
    }
    if (this.isSwept(space, lease)) {
      this.spaces.awaitSweep(request, operation, space);
      return;
    }
    if (this.refusesNew(request, operation)) return;
    const { identity: owner } = operation;
    const { countsStops: hasDeadline } = this.host.settings;
    const row = { ...ENDED_LEASE, ttlMs, owner, endsWithKeys: false, hasDeadline };
    const entry = this.create(operation, space, lease, row);
    this.log.awaits(entry.sequence, request, operation, 'written');
    this.keepPace(space, 1);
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

  /** Follows the rows of leases that a transaction changes or removes. `written`: stored rows. */
  onWritten({ prefix }: Space, written: readonly EntryWrite[]): void {
    const table = this.tables.get(prefix);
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

  private forget({ timers, unlogged, expiry, overdue, ended, stuck }: Table, lease: LeaseId): void {
    stuck.delete(lease);
    timers.delete(lease);
    unlogged.delete(lease);
    expiry.onRemoved(lease);
    overdue.onRemoved(lease);
    ended?.add(lease);
  }

  /** Returns the time until the keys of a lease are deleted, ms. 1 if it has ended. */
  timeLeft(space: Space, lease: LeaseId): number {
    const table = this.tableOf(space);
    const deadline = table.expiry.deadlineOf(lease);
    if (deadline !== undefined) return Math.max(1, deadline.endMs - this.host.wallMs);
    const timer = table.timers.get(lease);
    if (timer !== undefined) return Math.max(1, Math.round(timer.endMs - this.host.now));
    const row = this.spaces.rows.leaseOf(space, lease);
    return Math.max(1, Math.round(leftOf(this.log, row ?? ENDED_LEASE, this.host)));
  }

  /** Call after leases were granted. Ends twice as many if they are due, so no backlog grows. */
  keepPace(space: Space, granted: number): void {
    const table = this.tableOf(space);
    if (table.continuesAt === Infinity) return;
    for (table.owed += 2 * granted; table.owed >= ENDED_AT_ONCE; table.owed -= ENDED_AT_ONCE) {
      this.host.integrity.guarded(() => this.step(table));
    }
  }

  /** Ends some leases and deletes some expired keys, so neither delays the other. */
  private step(table: Table): void {
    const { space, timers, expiry } = table;
    table.continuesAt = Infinity;
    if (!this.log.mayAct) return;
    const hasMore = expiry.sweep();
    this.endNext(space, table);
    if (hasMore || timers.due(this.log.servedMs) !== null) {
      table.continuesAt = this.spaces.rows.pendingIn(space) || Infinity;
    }
  }

  private create(operation: Operation | null, space: Space, lease: LeaseId, row: LeaseRow): Entry {
    const { ttlMs } = row;
    const hasDeadline = endsByWall(row, this.host);
    const table = this.tableOf(space);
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
    this.start(space, lease, ttlMs);
    this.delayCheckpoint(table, lease);
    return entry;
  }

  /** Returns the writes of leases that are logged next, and notes their deadlines. */
  private rowsOf({ space, timers, expiry }: Table, leases: readonly LeaseWithRow[]): EntryWrite[] {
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
   * Begins the times to live of leases again. Waits if the state of none of them is known, because
   * they are being granted or ended. The answer leaves out leases that the user may not use.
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
    const table = this.tableOf(space);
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
      const why = `lease ${first} cannot be renewed while the namespace takes no writes`;
      this.host.parking.add(request, operation, this.log.id, Code.Unavailable, why, space.prefix);
    } else if (rows.committed(space, leaseRow(first)) === null) {
      this.log.awaits(rows.pendingAt(space, leaseRow(first)), request, operation, 'again');
    } else this.awaitEnd(request, operation, space, first);
  }

  /** Renews a lease, if it exists. Returns null while it is being granted or ended. */
  private renewed(space: Space, lease: LeaseId): LeaseStatus | null {
    const { rows } = this.spaces;
    const name = leaseRow(lease);
    const { timers } = this.tableOf(space);
    const { ttlMs: known = 0 } = timers.get(lease) ?? {};
    // Without a pending change, a lease with a timer exists. That saves a look at the store.
    if (known > 0 && !timers.isOver(lease) && rows.pendingAt(space, name) === 0) {
      this.start(space, lease, known);
      return { lease, ttlMs: known };
    }
    const isThere = this.isThere(space, lease);
    const row = rows.committed(space, name);
    timers.hasten(lease);
    if (isThere !== (row !== null)) return null;
    if (row === null) return { lease, ttlMs: 0 };
    const newest = rows.leaseOf(space, lease)!;
    const { ttlMs } = newest;
    if (!endsByWall(newest, this.host)) this.start(space, lease, ttlMs);
    return { lease, ttlMs };
  }

  /** Removes the checkpoints of renewed leases, if the log takes entries, and delays the next. */
  private clearCheckpoints(table: Table, leases: readonly LeaseId[]): void {
    const { space, unlogged } = table;
    const cleared = new Map<LeaseId, LeaseRow>();
    for (const lease of leases) {
      const row =
        unlogged.has(lease) && !this.host.settings.countsStops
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

  private delayCheckpoint({ unlogged }: Table, lease: LeaseId): void {
    unlogged.start(lease, this.host.settings.leaseCheckpointMs, this.host.now);
  }

  /** True if the entry that clears the checkpoint of the lease may be uncommitted. */
  private isClearing({ space, clearedAt }: Table, lease: LeaseId): boolean {
    const { commitPoint } = this.log;
    return clearedAt > commitPoint && this.spaces.rows.pendingAt(space, leaseRow(lease)) > 0;
  }

  /** Logs the ends of leases that were not renewed lately. */
  private setCheckpoints(table: Table): void {
    const { space, timers, unlogged } = table;
    const { now, wallMs, settings } = this.host;
    const changed: LeaseWithRow[] = [];
    for (let left = CHECKPOINTS_AT_ONCE; left > 0; left -= 1) {
      const lease = unlogged.due(now);
      // A renewal that waits for its entry must find the lease without a checkpoint.
      if (lease === null || this.isClearing(table, lease)) break;
      const row = this.unlessLost(space, lease);
      unlogged.delete(lease);
      const leftMs = (timers.get(lease)?.endMs ?? 0) - now;
      if (row === null || leftMs <= 0) continue;
      // With `countsStops`, the lease is from a backup or from another kind of server.
      const timed = settings.countsStops
        ? withDeadline(row, wallMs, leftMs)
        : withCheckpoint(this.log, row, leftMs);
      changed.push([lease, timed]);
    }
    this.logLeases(space, changed);
  }

  /** Returns the sequence of the last entry, or 0 without leases. */
  private logLeases(space: Space, leases: readonly LeaseWithRow[]): Sequence {
    const answer = answerAt(this.spaces.rows.stateOf(space, false).revision);
    const written = this.rowsOf(this.tableOf(space), leases);
    let last = 0;
    for (let at = 0; at < written.length; at += CHECKPOINTS_AT_ONCE) {
      const part = written.slice(at, at + CHECKPOINTS_AT_ONCE);
      last = this.spaces.logRows(null, space, part, answer).sequence;
    }
    return last;
  }

  /** Answers with the state of a lease, without renewing it. Waits while it is being ended. */
  timeToLive(request: number, operation: Operation, space: Space, asked: TimeToLive): void {
    const { host, log } = this;
    const { lease, withKeys, after = '', joinedBy = Infinity } = asked;
    if (this.access.admitted(request, operation, space, [lease]) === null) return;
    // Throws if the lease is lost, which `report` must not do after a page.
    this.spaces.rows.leaseOf(space, lease);
    if (!withKeys || this.mayHoldHidden(space, lease, true)) {
      this.report(request, operation, space, lease);
      return;
    }
    // Writes continue between pages, so the list has at least the keys that stay in the lease.
    const start = heldRow(lease, '');
    const onPage: OnPage = (rows, hasMore) => {
      if (rows instanceof Damage) return host.integrity.onDamaged(rows, request, operation, log.id);
      const { identity } = operation;
      const joined = rows.filter(({ bytes }) => new Unpacker(bytes).number() <= joinedBy);
      const held = joined.map(({ name }) => heldKeyIn(name));
      const last = rows.at(-1);
      if (!log.mayAnswer(request)) host.requests.route(request, operation);
      else if (held.length === 0 && hasMore && last !== undefined) readAfter(last.name);
      else if (held.every((key) => mayRead(host.view.users, identity, space.prefix + key))) {
        const page = { held, isFirst: after === '', hasMore };
        this.report(request, operation, space, lease, page);
      } else {
        const why = `${identity} may not read all keys of lease ${lease}`;
        host.requests.refuse(request, log.id, Code.NotAllowed, why);
      }
    };
    const readAfter = (name: string): void =>
      this.reader.names(space, name, onPage, LIMITS.scanRecords, false, justAfter(start));
    readAfter(start + after);
  }

  private report(
    request: number,
    operation: Operation,
    space: Space,
    lease: LeaseId,
    page?: { readonly held: readonly Key[]; readonly isFirst: boolean; readonly hasMore: boolean },
  ): void {
    if (this.isEnding(space, lease)) {
      this.awaitEnd(request, operation, space, lease);
      return;
    }
    if (this.mayHoldHidden(space, lease, true)) {
      this.spaces.awaitSweep(request, operation, space);
      return;
    }
    const status = this.statusOf(space, lease);
    const isWhole = page?.isFirst === true && !page.hasMore;
    const listed = page && { held: page.held, ...(isWhole && { keys: page.held.length }) };
    const leases = [status === null ? { lease, ttlMs: 0 } : { ...status, ...listed }];
    const { revision } = this.spaces.rows.stateOf(space, true);
    const hasMore = status !== null && page?.hasMore === true;
    this.spaces.answer(request, space, answerAt(revision, { leases }), hasMore);
  }

  /** Returns null unless the lease is committed and not being ended. */
  private statusOf(space: Space, lease: LeaseId): LeaseStatus | null {
    const row = this.spaces.rows.committed(space, leaseRow(lease));
    if (row === null || !this.isThere(space, lease)) return null;
    const { now } = this.host;
    const stored = unpackLease(row);
    const { ttlMs, keys } = stored;
    const { endMs = now + leftOf(this.log, stored, this.host) } =
      this.tableOf(space).timers.get(lease) ?? {};
    return { lease, ttlMs, remainingMs: Math.max(0, Math.round(endMs - now)), keys };
  }

  /** Lists the leases after this one, without those that are being ended. */
  list(request: number, operation: Operation, space: Space, after: LeaseId): void {
    // Throws if the state is damaged. After a page, nothing would answer the request.
    this.spaces.rows.stateOf(space, true);
    const onPage: OnPage = (rows, hasMore) => {
      const { host, log } = this;
      if (rows instanceof Damage) return host.integrity.onDamaged(rows, request, operation, log.id);
      if (!log.mayAnswer(request)) {
        host.requests.route(request, operation);
        return;
      }
      // The next primary may continue an expired lease whose end is not committed.
      const { overdue } = this.tableOf(space);
      const sinceMs = host.parking.sinceMs(request);
      const named = rows.map(({ name }) => leaseIn(name));
      let expired: LeaseId[] = [];
      // A lease may have changed since the page was read.
      const leases = host.integrity.guarded(() => {
        expired = named.filter((lease) => overdue.has(lease, sinceMs));
        return named.flatMap((lease) => this.statusOf(space, lease) ?? []);
      });
      if (leases instanceof Damage)
        return host.integrity.onDamaged(leases, request, operation, log.id);
      if (this.awaitsEnds(request, operation, space, expired)) return;
      if (leases.some(({ lease }) => this.mayHoldHidden(space, lease, true))) {
        this.spaces.awaitSweep(request, operation, space);
        return;
      }
      const last = rows.at(-1);
      const isLast = !hasMore || last === undefined;
      if (leases.length === 0 && !isLast) {
        this.list(request, operation, space, leaseIn(last.name));
        return;
      }
      const { revision } = this.spaces.rows.stateOf(space, true);
      this.spaces.answer(request, space, answerAt(revision, { leases }), !isLast);
    };
    const end = justAfter(Row.lease);
    this.reader.names(space, leaseRow(after), onPage, LIMITS.scanRecords, false, end);
  }

  /**
   * Ends a lease now. The entry that deletes its keys is logged under the request's number. The
   * request waits for that, and is then answered like a retry (D4).
   */
  revoke(request: number, operation: Operation, space: Space, lease: LeaseId): void {
    if (this.access.admitted(request, operation, space, [lease]) === null) return;
    const { rows } = this.spaces;
    const name = leaseRow(lease);
    if (this.failsIfStuck(request, operation, space, lease)) return;
    if (rows.newest(space, name) === null) {
      this.spaces.logRefusal(request, operation, space);
    } else if (rows.committed(space, name) === null) {
      this.log.awaits(rows.pendingAt(space, name), request, operation, 'again');
    } else if (this.tableOf(space).timers.hasExpired(lease)) {
      this.awaitEnd(request, operation, space, lease);
    } else {
      const table = this.tableOf(space);
      table.timers.revoke(lease, { operation, users: this.host.view.users });
      this.endNext(space, table);
      this.host.requests.markUncertain(request, operation);
      this.awaitEnd(request, operation, space, lease);
    }
  }

  /** Refuses a request whose lease has ended. Waits until the end is committed. */
  refuse(request: number, operation: Operation, space: Space, lease: LeaseId): void {
    const [{ rows }, name] = [this.spaces, leaseRow(lease)];
    if ((rows.committed(space, name) ?? rows.newest(space, name)) !== null) {
      this.awaitEnd(request, operation, space, lease);
      return;
    }
    const result = Result.from(this.host, space.bucket, Code.LeaseEnded);
    result.detail = hasEnded(lease);
    // Logged entries may have decided the branch. Another primary may have granted the lease.
    const pending = this.spaces.rows.pendingIn(space);
    if (pending > 0) this.log.awaits(pending, request, operation, result);
    else if (this.log.passes(Gate.Lease, request, operation))
      this.host.requests.answer(request, result);
  }

  get any(): boolean {
    return Array.from(this.tables.values()).some(
      ({ timers, expiry }) => timers.any || expiry.deadlines.any,
    );
  }

  /** Call before a request reads a key or ranges. True if it waits: see `KeyExpiry`. */
  awaitsExpired(
    request: number,
    operation: Operation,
    space: Space,
    read: Key | (() => readonly KeyRange[]),
  ): boolean {
    const { rows } = this.spaces;
    const { hasDeadlines } = rows.stateOf(space, false);
    const isAnyOverdue = this.tables.get(space.prefix)?.overdue.any === true;
    if (!hasDeadlines && !isAnyOverdue) return false;
    const table = this.tableOf(space);
    const ranges = typeof read === 'string' ? [only(read)] : read();
    if (isAnyOverdue && this.awaitsOverdue(request, operation, table, ranges)) return true;
    if (!hasDeadlines) return false;
    const isKnown = table.isLoaded && table.unloaded.size === 0;
    for (const key of isKnown ? [] : ranges.map(onlyKeyOf)) {
      if (key === null && !table.isLoaded) {
        const why = 'the new primary is reading the deadlines of the keys';
        this.host.parking.add(request, operation, this.log.id, Code.Unavailable, why, space.prefix);
        return true;
      }
      const met = key === null ? table.unloaded : [rows.formerOf(space, newestRow(key))?.lease];
      // Throws if a lease is lost, because its keys may have expired.
      for (const lease of met) if (lease) this.resume(table, lease, rows.leaseOf(space, lease));
    }
    return table.expiry.awaitsEnd(request, operation, ranges);
  }

  private awaitsOverdue(
    request: number,
    operation: Operation,
    { space, overdue }: Table,
    ranges: readonly KeyRange[],
  ): boolean {
    const { parking } = this.host;
    // A request that waits keeps its time, because further leases may expire without a pause.
    const leases = overdue.within(ranges, parking.sinceMs(request), !isWrite(operation));
    if (leases !== null) return this.awaitsEnds(request, operation, space, leases);
    const why = 'the primary is reading the keys of expired leases';
    this.awaited.add(space.prefix);
    parking.add(request, operation, this.log.id, Code.Unavailable, why, space.prefix);
    return true;
  }

  private awaitsEnds(
    request: number,
    operation: Operation,
    space: Space,
    leases: readonly LeaseId[],
  ): boolean {
    const { timers } = this.tableOf(space);
    for (const lease of leases) timers.hasten(lease);
    if (leases.length > 0) this.awaitEnd(request, operation, space, leases[0]!);
    return leases.length > 0;
  }

  tick(space: Space): void {
    const table = this.tableOf(space);
    if (table.stoppedAfter !== null) this.load(table.space, table, table.stoppedAfter);
    this.step(table);
    for (const lease of table.unloaded) {
      if (this.spaces.rows.isLost(space, leaseRow(lease))) continue;
      this.resume(table, lease);
      table.unloaded.delete(lease);
    }
    this.setCheckpoints(table);
    if (table.timers.any) this.log.keepTime();
    // No commit follows an end that is held up.
    if (table.overdue.any) this.retryAwaiting(space.prefix);
  }

  private retryAwaiting(prefix: Key): void {
    if (this.awaited.delete(prefix)) this.host.parking.retry(this.log.id, [prefix]);
  }

  /** Call when a reservation of the namespace may have ended. */
  onFree(space: Space): void {
    const table = this.tables.get(space.prefix);
    if (table !== undefined) this.host.integrity.guarded(() => this.endNext(space, table));
  }

  /** Call when an entry of the namespace is committed, which may be the end of a lease. */
  onCommitted(prefix: Key): void {
    this.tables.get(prefix)?.overdue.onCommitted(this.log.commitPoint);
    this.retryAwaiting(prefix);
    const table = this.tables.get(prefix);
    if (table === undefined) return;
    table.expiry.onCommitted();
    if (table.continuesAt <= this.log.commitPoint) this.step(table);
    // The next end may have waited for this entry.
    else if (table.ending.size > 0) this.endNext(table.space, table);
  }

  /** Stops the timers of a namespace. Its next use loads them from the store. */
  suspend({ prefix }: Space): void {
    const table = this.tables.get(prefix);
    table?.timers.release();
    table?.expiry.deadlines.release();
    this.tables.delete(prefix);
  }

  /** Stops the timers of deleted namespaces. */
  dropDeleted(): void {
    const { namespaces } = this.host.view;
    for (const { space } of this.tables.values()) {
      if (namespaces.get(namespaceOf(space.prefix))?.deleted !== false) this.suspend(space);
    }
  }

  end(): void {
    for (const { space } of this.tables.values()) this.suspend(space);
    this.awaited.clear();
  }

  private beginEnd({ timers }: Table, { lease, owner }: Deadline): boolean {
    if (timers.has(lease)) return false;
    timers.start(lease, 0, -Infinity, owner);
    return true;
  }

  private awaitEnd(request: number, operation: Operation, space: Space, lease: LeaseId): void {
    if (this.failsIfStuck(request, operation, space, lease)) return;
    const { id } = this.log;
    const why = `lease ${lease} is being ended`;
    const table = this.tableOf(space);
    const deadline = table.expiry.deadlines.get(lease);
    if (deadline !== undefined && deadline.endMs <= this.host.wallMs)
      this.beginEnd(table, deadline);
    table.timers.hasten(lease);
    this.awaited.add(space.prefix);
    this.host.parking.add(request, operation, id, Code.Unavailable, why, space.prefix);
  }

  /** Refuses a request, and returns true, while the end of the lease needs a lost row (D7). */
  private failsIfStuck(
    request: number,
    operation: Operation,
    space: Space,
    lease: LeaseId,
  ): boolean {
    const error = this.tableOf(space).stuck.get(lease);
    const damage = error === undefined ? null : this.host.integrity.note(error);
    if (damage?.outlook !== 'lost') return false;
    this.host.integrity.onDamaged(damage, request, operation, this.log.id);
    return true;
  }

  /** Runs a step of the end of a lease. One that needs a lost row must not hold up the others. */
  private tryToEnd<T>(table: Table, lease: LeaseId, step: () => T): T | undefined {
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

  private unlessLost(space: Space, lease: LeaseId): LeaseRow | null {
    const { rows } = this.spaces;
    return rows.isLost(space, leaseRow(lease)) ? null : rows.leaseOf(space, lease);
  }

  private start(space: Space, lease: LeaseId, ttlMs: number, leftMs = ttlMs): void {
    const { timers } = this.tableOf(space);
    const { owner } = timers.get(lease) ?? this.spaces.rows.leaseOf(space, lease) ?? ENDED_LEASE;
    timers.start(lease, ttlMs, this.host.now - (ttlMs - leftMs), owner);
  }

  private tableOf(space: Space): Table {
    const known = this.tables.get(space.prefix);
    if (known !== undefined) return known;
    // Loading and ending leases is the server's own work.
    const own = { ...space, user: '' };
    const timers = new LeaseTimers(this.host.now, this.host.leaseTimers);
    const table: Table = {
      space: own,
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
      ended: new Set(),
      continuesAt: Infinity,
      owed: 0,
    };
    this.tables.set(space.prefix, table);
    this.load(table.space, table, Row.lease);
    return table;
  }

  /** Starts the timers of the leases that earlier primaries granted. */
  private load(space: Space, table: Table, after: string): void {
    table.stoppedAfter = null;
    this.reader.names(space, after, (page, hasMore) => {
      // The role has ended.
      if (this.tables.get(space.prefix) !== table) return;
      table.stoppedAfter = after;
      const rows = page instanceof Damage ? null : page;
      const leases = (rows ?? []).filter(({ name }) => name.startsWith(Row.lease));
      for (const { name, bytes, damage } of leases) {
        const lease = leaseIn(name);
        if (damage !== undefined) table.unloaded.add(lease);
        const isNewest = table.ended?.has(lease) === false && !damage;
        this.resume(table, lease, isNewest ? unpackLease(bytes) : undefined);
      }
      if (hasMore && leases.length > 0 && leases.length === rows?.length) {
        this.load(space, table, leases.at(-1)!.name);
        return;
      }
      table.ended = null;
      table.isLoaded = rows !== null;
      if (!table.isLoaded) return;
      table.stoppedAfter = null;
      this.host.parking.retry(this.log.id, [space.prefix]);
    });
  }

  /** `row`: null if the lease has ended or is lost. */
  private resume(
    { space, timers, unlogged, expiry }: Table,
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
    if (!hasCheckpoint(this.log, row) || settings.countsStops) unlogged.start(lease, 0, now);
  }

  private endNext(space: Space, table: Table): void {
    const { ending, timers } = table;
    for (const [lease, { found }] of ending) {
      // It may have ended with its last key.
      if (timers.get(lease)?.ttlMs !== 0) ending.delete(lease);
      else if (found !== null && this.log.mayAct) {
        this.tryToEnd(table, lease, () => this.endWith(table, lease, found));
      }
    }
    for (let left = ENDED_AT_ONCE; left > 0; left -= 1) {
      const lease = this.log.mayAct ? timers.due(this.log.servedMs) : null;
      if (lease === null) break;
      if (this.tryToEnd(table, lease, () => this.endDue(space, table, lease)) === false) break;
    }
    for (const [lease, one] of ending) {
      if (one.sequence <= this.log.commitPoint) {
        this.tryToEnd(table, lease, () => this.readKeys(table, lease, one));
      }
    }
  }

  /** Ends a lease with at most one key, or begins the end of another. False if it has to wait. */
  private endDue(space: Space, { timers, ending, overdue }: Table, lease: LeaseId): boolean {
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

  /** Reads the keys of a lease, as far as its end must list or check them. No write waits. */
  private readKeys(table: Table, lease: LeaseId, ending: Ending): void {
    const { space, timers } = table;
    const { revoker = null } = timers.get(lease) ?? {};
    const user = revoker?.operation.identity;
    const mayDelete = (some: readonly Key[]): boolean =>
      revoker === null || this.access.mayEnd(revoker, space, some);
    const isChecked = mayDelete([this.spaces.rows.leaseOf(space, lease)?.start ?? '']);
    const { users } = this.host.view;
    const found: FoundKeys = { keys: [], isAll: true, isAllowed: true, user, users };
    let heldBytes = 0;
    const visit = (page: readonly Key[]): boolean => {
      for (const key of page) {
        heldBytes += loggedBytes([{ key, value: null }]);
        found.isAll &&= !this.isLarge({ keys: found.keys.length + 1, heldBytes });
        if (found.isAll) found.keys.push(key);
      }
      found.isAllowed &&= isChecked || mayDelete(page);
      return found.isAll || (found.isAllowed && !isChecked);
    };
    ending.sequence = Infinity;
    this.walkHeld(space, lease, visit, (damage) => {
      if (this.tables.get(space.prefix) !== table || table.ending.get(lease) !== ending) return;
      if (damage === undefined) ending.found = found;
      else this.endLater(table, lease);
      this.endNext(space, table);
    });
  }

  private endWith(table: Table, lease: LeaseId, found: FoundKeys): void {
    const { space, timers } = table;
    const { keys, isAll, isAllowed, user, users } = found;
    const { start = '' } = this.spaces.rows.leaseOf(space, lease) ?? {};
    const ranges = () => (isAll ? keys.map(only) : [rangeWith(start)]);
    if (this.spaces.readSets.isReserved(space, 0, ranges)) return;
    const isChecked =
      timers.get(lease)!.revoker?.operation.identity === user && this.host.view.users === users;
    // Also if the end meets damage.
    this.endLater(table, lease);
    if (isAll) this.finish(space, timers, lease, keys);
    else if (isChecked && isAllowed) this.finishLarge(space, timers, lease, keys);
    else if (isChecked) this.keep(space, timers, lease);
  }

  private endLater({ ending, timers }: Table, lease: LeaseId): void {
    ending.delete(lease);
    if (timers.get(lease)?.ttlMs === 0) timers.setAside(lease, this.host.now + SWEEP_WAIT_MS);
  }

  private finish(space: Space, timers: LeaseTimers, lease: LeaseId, keys: readonly Key[]): void {
    assert(timers.isOver(lease), 'a lease ends only when it is revoked or its time is over');
    const { rows } = this.spaces;
    const modified = rows.stateOf(space, false).revision + 1;
    const held = keys.filter((key) => this.isHeld(space, lease, key));
    const { revoker = null } = timers.get(lease) ?? {};
    // The keys or the permissions may have changed since the lease was revoked.
    if (revoker !== null && !this.access.mayEnd(revoker, space, held)) {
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

  /** Ends a lease with a range tombstone. `keys`: its first ones. */
  private finishLarge(space: Space, timers: LeaseTimers, lease: LeaseId, keys: Key[]): void {
    assert(timers.isOver(lease), 'a large lease ends only when it is revoked or its time is over');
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

  private isHeld(space: Space, lease: LeaseId, key: Key): boolean {
    return this.spaces.rows.bareVersionOf(space, key, false)?.lease === lease;
  }

  /** Lets a lease continue that its revoker may not end. */
  private keep(space: Space, timers: LeaseTimers, lease: LeaseId): void {
    const row = this.spaces.rows.leaseOf(space, lease);
    if (row === null || endsByWall(row, this.host)) timers.delete(lease);
    else this.start(space, lease, row.ttlMs, leftOf(this.log, row, this.host));
  }

  private onEnded(
    space: Space,
    lease: LeaseId,
    deleted: readonly KeyVersion[],
    { user, isExpiry }: { readonly user: string; readonly isExpiry: boolean },
  ): void {
    this.forget(this.tableOf(space), lease);
    if (deleted.length === 0) return;
    const keys = deleted.map(({ key }) => space.prefix + key);
    const cause = isExpiry ? 'ExpireLease' : 'RevokeLease';
    this.host.outbox.deleted({ cause, user, keys, revision: deleted[0]!.modified, lease });
  }

  /**
   * Passes the committed keys of a lease to `visit`, in pages that are not empty, until it returns
   * false. `done` gets the damage that ended the walk.
   */
  private walkHeld(
    space: Space,
    lease: LeaseId,
    visit: (keys: readonly Key[]) => boolean,
    done: (damage?: Damage) => void,
    after: Key = '',
  ): void {
    const start = heldRow(lease, '');
    const onPage: OnPage = (rows, hasMore) => {
      if (rows instanceof Damage) return done(rows);
      const keys = rows.map(({ name }) => heldKeyIn(name));
      if (keys.length > 0 && visit(keys) && hasMore) {
        this.walkHeld(space, lease, visit, done, keys.at(-1));
      } else done();
    };
    this.reader.names(space, start + after, onPage, LIMITS.scanRecords, false, justAfter(start));
  }
}

function rangeWith(prefix: Key): KeyRange {
  return { start: prefix, end: justAfter(prefix) };
}
