import { Code } from '../../common/codes.js';
import type { Key } from '../../common/ids.js';
import { LIMITS } from '../../common/limits.js';
import { Gate } from '../../common/operation-kinds.js';
import { isWrite, type Operation, Result } from '../../common/operation.js';
import {
  answerAt,
  hasEnded,
  type KeyRange,
  type LeaseId,
  type LeaseStatus,
  only,
  type OrderedRequest,
  type Space,
} from '../../common/ordered.js';
import { Damage } from '../../protocol/integrity.js';
import { Unpacker } from '../../records/packing.js';
import { justAfter } from '../../records/scan-pages.js';
import { mayRead } from '../../view/access.js';
import type { OrderedLog } from '../ordered-log.js';
import type { OnPage, RangeReader } from '../range-reader.js';
import { ENDED_LEASE, heldKeyIn, heldRow, leaseIn, leaseRow, Row, unpackLease } from '../rows.js';
import type { SpaceWriter } from '../space-writer.js';
import { leftOf } from './checkpoints.js';
import type { LeaseAccess } from './lease-access.js';
import type { LeaseRecovery } from './lease-recovery.js';
import type { LeaseHost, LeaseTable } from './lease-table.js';
import type { LeaseTables } from './lease-tables.js';

type TimeToLive = Extract<OrderedRequest, { type: 'timeToLive' }>;

/**
 * Answers questions about leases, and holds back the requests that meet an expired one. No answer
 * shows that a lease has expired before its removal is committed, because the next primary might
 * continue the lease.
 */
export class LeaseQueries {
  constructor(
    private readonly spaces: SpaceWriter,
    private readonly log: OrderedLog,
    private readonly host: LeaseHost,
    private readonly tables: LeaseTables,
    private readonly recovery: LeaseRecovery,
    private readonly access: LeaseAccess,
    private readonly reader: RangeReader,
  ) {}

  /** Returns the time until the keys of a lease are deleted, ms. 1 if it has expired. */
  timeLeft(space: Space, lease: LeaseId): number {
    const table = this.tables.of(space);
    const deadline = table.expiry.deadlineOf(lease);
    if (deadline !== undefined) return Math.max(1, deadline.endMs - this.host.wallMs);
    const timer = table.timers.get(lease);
    if (timer !== undefined) return Math.max(1, Math.round(timer.endMs - this.host.now));
    const row = this.spaces.rows.leaseOf(space, lease);
    return Math.max(1, Math.round(leftOf(this.log, row ?? ENDED_LEASE, this.host)));
  }

  /** Answers with the state of a lease, without renewing it. Waits while it is being removed. */
  timeToLive(request: number, operation: Operation, space: Space, asked: TimeToLive): void {
    const { host, log } = this;
    const { lease, withKeys, after = '', joinedBy = Infinity } = asked;
    if (this.access.admitted(request, operation, space, [lease]) === null) return;
    // Throws if the lease is lost, which `report` must not do after a page.
    this.spaces.rows.leaseOf(space, lease);
    if (!withKeys || this.tables.mayHoldHidden(space, lease, true)) {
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
        const why = `${identity} lacks the permission to read some keys of lease ${lease}`;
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
    if (this.tables.isEnding(space, lease)) {
      this.tables.awaitEnd(request, operation, space, lease);
      return;
    }
    if (this.tables.mayHoldHidden(space, lease, true)) {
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

  /** Returns null unless the lease is committed and not being removed. */
  private statusOf(space: Space, lease: LeaseId): LeaseStatus | null {
    const row = this.spaces.rows.committed(space, leaseRow(lease));
    if (row === null || !this.tables.isThere(space, lease)) return null;
    const { now } = this.host;
    const stored = unpackLease(row);
    const { ttlMs, keys } = stored;
    const { endMs = now + leftOf(this.log, stored, this.host) } =
      this.tables.of(space).timers.get(lease) ?? {};
    return { lease, ttlMs, remainingMs: Math.max(0, Math.round(endMs - now)), keys };
  }

  /** Lists the leases after this one, without those that are being removed. */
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
      // The next primary may continue an expired lease whose removal is not committed.
      const { overdue } = this.tables.of(space);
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
      if (leases.some(({ lease }) => this.tables.mayHoldHidden(space, lease, true))) {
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
   * Refuses a request whose lease has expired or is revoked. Waits until its removal is committed.
   */
  refuse(request: number, operation: Operation, space: Space, lease: LeaseId): void {
    const [{ rows }, name] = [this.spaces, leaseRow(lease)];
    if ((rows.committed(space, name) ?? rows.newest(space, name)) !== null) {
      this.tables.awaitEnd(request, operation, space, lease);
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
    const table = this.tables.of(space);
    const ranges = typeof read === 'string' ? [only(read)] : read();
    if (isAnyOverdue && this.awaitsOverdue(request, operation, table, ranges)) return true;
    if (!hasDeadlines) return false;
    if (this.recovery.awaitsDeadlines(request, operation, table, ranges)) return true;
    return table.expiry.awaitsEnd(request, operation, ranges);
  }

  private awaitsOverdue(
    request: number,
    operation: Operation,
    { space, overdue }: LeaseTable,
    ranges: readonly KeyRange[],
  ): boolean {
    const { parking } = this.host;
    // A request that waits keeps its time, because further leases may expire without a pause.
    const leases = overdue.within(ranges, parking.sinceMs(request), !isWrite(operation));
    if (leases !== null) return this.awaitsEnds(request, operation, space, leases);
    this.tables.park(
      request,
      operation,
      space,
      'the request waits while the primary cleans up expired leases',
    );
    return true;
  }

  private awaitsEnds(
    request: number,
    operation: Operation,
    space: Space,
    leases: readonly LeaseId[],
  ): boolean {
    const { timers } = this.tables.of(space);
    for (const lease of leases) timers.hasten(lease);
    if (leases.length > 0) this.tables.awaitEnd(request, operation, space, leases[0]!);
    return leases.length > 0;
  }
}
