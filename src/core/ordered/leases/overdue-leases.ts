import type { Sequence } from '../../common/ids.js';
import { type KeyRange, type LeaseId, onlyKeyOf, type Space } from '../../common/ordered.js';
import { Shares } from '../../common/shares.js';
import { ENDED_LEASE, leaseRow } from '../rows.js';
import type { SpaceRows } from '../space-rows.js';
import { keysShownBy } from '../transaction-writes.js';
import { type Deadline, Deadlines, LEASE_BYTES } from './deadlines.js';
import type { LeaseTimers } from './lease-timers.js';

/** Leases that one attempt of a request adds to the index, and that it waits for. */
const AT_ONCE = 64;

/**
 * Finds by their keys the leases whose timers have expired, and whose removals are not committed.
 * They are indexed on demand, so a renewal costs nothing here. All times are monotonic.
 */
export class OverdueLeases {
  /** Has its own shares, because the timers are counted already. */
  private readonly index = new Deadlines(Shares.of('leases'));
  /** The removals that are logged, in their order. */
  private readonly removed: { readonly deadline: Deadline; readonly sequence: Sequence }[] = [];

  constructor(
    private readonly space: Space,
    private readonly rows: SpaceRows,
    private readonly timers: LeaseTimers,
  ) {}

  get any(): boolean {
    return this.index.any || this.timers.unindexed.size > 0;
  }

  /** True if the lease had expired at `atMs`. */
  has(lease: LeaseId, atMs: number): boolean {
    this.note(lease);
    return (this.index.get(lease)?.endMs ?? Infinity) <= atMs;
  }

  /**
   * Returns some leases that had expired at `atMs`, and may hold a key of the ranges. Returns null
   * if the index needs further calls.
   */
  within(ranges: readonly KeyRange[], atMs: number, isCommitted: boolean): LeaseId[] | null {
    const found: LeaseId[] = [];
    for (const range of ranges) {
      const key = onlyKeyOf(range);
      if (key !== null) {
        const { lease = 0 } = this.rows.bareVersionOf(this.space, key, isCommitted) ?? {};
        if (this.has(lease, atMs) && found.push(lease) === AT_ONCE) return found;
        continue;
      }
      let left = AT_ONCE;
      for (const lease of this.timers.unindexed) {
        if ((left -= 1) < 0) return null;
        this.note(lease);
      }
      for (const { lease } of this.index.due(range, atMs)) {
        if (found.push(lease) === AT_ONCE) return found;
      }
    }
    return found;
  }

  /** Indexes the lease if it has expired. It takes no further keys then. */
  note(lease: LeaseId): void {
    const { rows, space, timers } = this;
    if (!timers.unindexed.has(lease)) return;
    const row = (!rows.isLost(space, leaseRow(lease)) && rows.leaseOf(space, lease)) || ENDED_LEASE;
    const isLong = row.start.length > LEASE_BYTES;
    // A slice alone would keep the whole key in memory.
    const start = isLong ? row.start.slice(0, LEASE_BYTES).split('').join('') : row.start;
    const isSingle = !isLong && keysShownBy(row)?.length === 1;
    const { endMs, owner } = timers.get(lease)!;
    this.index.set({ lease, endMs, owner, start: row.keys > 0 ? start : null, isSingle });
    timers.unindexed.delete(lease);
  }

  /** Call when the lease is granted again, or cannot be removed because a row is lost (D7). */
  drop(lease: LeaseId): void {
    this.index.delete(lease);
  }

  /** Call when the removal of a lease is logged. */
  onRemoved(lease: LeaseId): void {
    const deadline = this.index.get(lease);
    if (deadline) this.removed.push({ deadline, sequence: this.rows.pendingIn(this.space) });
  }

  onCommitted(commitPoint: Sequence): void {
    const { index, removed } = this;
    while (removed.length > 0 && removed[0]!.sequence <= commitPoint) {
      const { deadline } = removed.shift()!;
      if (index.get(deadline.lease) === deadline) index.delete(deadline.lease);
    }
  }
}
