import { Code } from '../../common/codes.js';
import type { Sequence } from '../../common/ids.js';
import { isWrite, type Operation } from '../../common/operation.js';
import { type KeyRange, type LeaseId, only, type Space } from '../../common/ordered.js';
import { deletionOf } from '../../records/range-lists.js';
import { Damage } from '../../protocol/integrity.js';
import type { LogHostWith } from '../../replication/replication-context.js';
import type { OrderedLog } from '../ordered-log.js';
import { RESERVED } from '../read-sets.js';
import type { LeaseRow } from '../rows.js';
import type { SpaceWriter } from '../space-writer.js';
import { keysShownBy } from '../transaction-writes.js';
import { type Deadline, Deadlines, touches } from './deadlines.js';

/** Expired keys that one transaction deletes. */
const DELETED_AT_ONCE = 128;
/** While this many deletes are not committed, a request deletes one key for each of its ranges. */
const MOST_UNCOMMITTED = 4 * DELETED_AT_ONCE;

/** The leases of the namespace, as far as expiry uses them. */
interface LeaseCallbacks {
  /** Starts to remove a lease that may have several keys. False if that has already begun. */
  beginEnd(deadline: Deadline): boolean;
  awaitEnd(request: number, operation: Operation, lease: LeaseId): void;
}

/**
 * Deletes the keys of an ordered namespace whose deadlines have passed (TTL). A revision has the
 * same keys for every reader, so a request cannot skip an expired key. It logs the deletes in its
 * own ranges first, and `sweep` logs the others.
 */
export class KeyExpiry {
  /** Those of the newest logged state. */
  readonly deadlines: Deadlines;
  /** Deadlines that uncommitted entries have removed, in their order. Reads still see the keys. */
  private readonly removed: { readonly deadline: Deadline; readonly sequence: Sequence }[] = [];
  /** A request that waits keeps its time, because further keys may expire without a pause. */
  private readonly arrivals = new WeakMap<Operation, { request: number; wallMs: number }>();

  constructor(
    private readonly space: Space,
    private readonly spaces: SpaceWriter,
    private readonly log: OrderedLog,
    private readonly host: LogHostWith<'integrity' | 'parking' | 'leaseTimers'>,
    private readonly leases: LeaseCallbacks,
  ) {
    this.deadlines = new Deadlines(host.leaseTimers);
  }

  /** Call with the newest row of a lease that has a deadline. */
  note(lease: LeaseId, row: LeaseRow): void {
    const { ttlMs, owner, start, keys, endsWithKeys } = row;
    // A clock that was set back during a stop must not prolong a lock.
    const endMs = endsWithKeys ? row.endMs : Math.min(row.endMs, this.host.wallMs + ttlMs);
    const isSingle = endsWithKeys && keysShownBy(row)?.length === 1;
    this.deadlines.set({ lease, endMs, owner, start: keys > 0 ? start : null, isSingle });
  }

  /** Call when the removal of a lease is logged. */
  onRemoved(lease: LeaseId): void {
    const deadline = this.deadlines.get(lease);
    if (deadline === undefined) return;
    this.deadlines.delete(lease);
    this.removed.push({ deadline, sequence: this.spaces.rows.pendingIn(this.space) });
  }

  /** Returns the deadline of a lease, also while its removal is not committed. */
  deadlineOf(lease: LeaseId): Deadline | undefined {
    return (
      this.deadlines.get(lease) ??
      this.removed.findLast(({ deadline }) => deadline.lease === lease)?.deadline
    );
  }

  onCommitted(): void {
    const { removed, log } = this;
    while (removed.length > 0 && removed[0]!.sequence <= log.commitPoint) removed.shift();
  }

  /** Deletes the expired keys of the ranges. Returns true if the request waits for that. */
  awaitsEnd(request: number, operation: Operation, ranges: readonly KeyRange[]): boolean {
    const arrival = this.arrivals.get(operation);
    const wallMs = arrival?.request === request ? arrival.wallMs : this.host.wallMs;
    // A write is judged against the logged state, and a read against the committed one.
    const waits =
      this.awaitsLogged(request, operation, ranges, wallMs) ||
      (!isWrite(operation) && this.awaitsCommitted(request, operation, ranges, wallMs));
    // While the log may not act, the clock may be one that is about to be overruled.
    if (waits && this.log.mayAct) this.arrivals.set(operation, { request, wallMs });
    return waits;
  }

  private awaitsLogged(
    request: number,
    operation: Operation,
    ranges: readonly KeyRange[],
    wallMs: number,
  ): boolean {
    const { host, log, space } = this;
    const isCrowded = this.removed.length >= MOST_UNCOMMITTED;
    const most = Math.min(DELETED_AT_ONCE, isCrowded ? ranges.length : Infinity);
    const due = this.firstDue(ranges, wallMs, most + 1);
    if (due.length === 0) return false;
    const shared = due.find(({ isSingle }) => !isSingle);
    if (!log.mayAct) {
      const why =
        'an expired key must be deleted first, but the namespace is temporarily unable to ' +
        'accept writes';
      host.parking.add(request, operation, log.id, Code.Unavailable, why, space.prefix);
    } else if (shared !== undefined) this.leases.awaitEnd(request, operation, shared.lease);
    else if (due.some((one) => this.isReserved(one))) {
      host.parking.add(request, operation, log.id, Code.Unavailable, RESERVED, space.prefix);
    } else {
      this.delete(due.slice(0, most));
      if (due.length <= most) return false;
      log.awaits(this.spaces.rows.pendingIn(space), request, operation, 'again');
    }
    return true;
  }

  private awaitsCommitted(
    request: number,
    operation: Operation,
    ranges: readonly KeyRange[],
    wallMs: number,
  ): boolean {
    const last = this.removed.findLast(({ deadline }) => {
      return deadline.endMs <= wallMs && ranges.some((range) => touches(deadline, range));
    });
    if (last === undefined || last.sequence <= this.log.commitPoint) return false;
    this.log.awaits(last.sequence, request, operation, 'again');
    return true;
  }

  private firstDue(ranges: readonly KeyRange[], wallMs: number, most: number): Deadline[] {
    const due: Deadline[] = [];
    for (const range of ranges) {
      for (const one of this.deadlines.due(range, wallMs)) {
        if (!due.includes(one) && due.push(one) === most) return due;
      }
    }
    return due;
  }

  /** Deletes some expired keys. Returns true if there may be more. */
  sweep(): boolean {
    const due: Deadline[] = [];
    let left = DELETED_AT_ONCE;
    for (const one of this.deadlines.due(null, this.host.wallMs)) {
      if (one.isSingle ? !this.isIntact(one) : !this.leases.beginEnd(one)) continue;
      if (one.isSingle && !this.isReserved(one)) due.push(one);
      if ((left -= 1) === 0) break;
    }
    this.delete(due);
    return left === 0;
  }

  /** A damaged key must not keep the others from being deleted. */
  private isIntact({ lease, start }: Deadline): boolean {
    const read = this.host.integrity.guarded(() => {
      this.spaces.rows.leaseOf(this.space, lease);
      this.spaces.rows.bareVersionOf(this.space, start!, false);
    });
    return !(read instanceof Damage);
  }

  private isReserved({ start }: Deadline): boolean {
    return this.spaces.readSets.isReserved(this.space, 0, () => [only(start!)]);
  }

  /** The same entries remove the leases, which live only as long as their keys. */
  private delete(due: readonly Deadline[]): void {
    const { spaces, space } = this;
    // A range tombstone may have deleted some of the keys already.
    spaces.sweep(
      space,
      due.map(({ start }) => start!),
    );
    const left = due.filter(({ lease }) => this.deadlines.get(lease) !== undefined);
    if (left.length === 0) return;
    const revision = spaces.rows.stateOf(space, false).revision + 1;
    const deleted = left.map(({ start }) => start!).toSorted();
    spaces.write(
      null,
      space,
      deleted.map((key) => deletionOf(key, revision)),
    );
    for (const { lease, owner: user, start } of left) {
      const keys = [space.prefix + start];
      this.host.outbox.deleted({ cause: 'ExpireLease', user, keys, revision, lease });
    }
  }
}
