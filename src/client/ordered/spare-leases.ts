import type { Revision } from '../../core/common/ordered.js';
import { clock, type Timer } from '../../runtime/clock.js';
import { briefly } from '../signals.js';
import { Lease } from './lease.js';
import type { OrderedStore } from './ordered-store.js';

/** Spare leases are revoked at most this time after the release of their locks, ms. */
export const SPARE_MS = 1000;

const byStore = new WeakMap<OrderedStore, SpareLeases>();

/**
 * The leases of locks that have just been released. The next lock takes one, which saves the round
 * trip of a grant. They have no keys and are not renewed, so one that is not revoked does no harm.
 */
export class SpareLeases {
  private readonly spares: { readonly lease: Lease; readonly revision: Revision }[] = [];
  private timer: Timer | undefined;

  private constructor(private readonly store: OrderedStore) {}

  static of(store: OrderedStore): SpareLeases {
    return byStore.getOrInsertComputed(store, () => new SpareLeases(store));
  }

  /** Keeps an abandoned lease, whose only key was deleted by `revision`. Nothing may revoke it. */
  keep(lease: Lease, revision: Revision): void {
    this.spares.push({ lease, revision });
    this.timer ??= clock.setTimeout(() => void this.revokeAll(), SPARE_MS).unref();
    this.store.connection.onIdle.add(this.revokeAll);
  }

  /** Returns a lease that is renewed again, if one has as much time left as a held one would. */
  take(ttlMs: number): Lease | null {
    const at = this.spares.findLastIndex(({ lease }) => lease.ttlMs === ttlMs);
    if (at < 0) return null;
    const { lease, revision } = this.spares[at]!;
    const renewed = Lease.recentRenewal(lease);
    if (renewed === null) return null;
    this.spares.splice(at, 1);
    return this.store.leaseOf(lease.id, ttlMs, renewed, revision);
  }

  private readonly revokeAll = async (): Promise<void> => {
    clock.clear(this.timer);
    this.timer = undefined;
    this.store.connection.onIdle.delete(this.revokeAll);
    await Promise.all(this.spares.splice(0).map(({ lease }) => briefly(lease.revoke())));
  };
}
