import type { LeaseId } from '../common/ordered.js';

/** Leases whose times end within the same period are found together. */
const PERIOD_MS = 32;

interface Timer {
  /** 0: the lease is revoked. */
  readonly ttlMs: number;
  readonly endMs: number;
  /** Number of the period at whose beginning the lease is due. */
  readonly period: number;
  /** The user that revoked the lease; null if it is not revoked. */
  readonly revoker: string | null;
}

/**
 * The times at which leases end, by the clock of this server. They are kept by periods, so the cost
 * of a renewal, and of finding a lease that is due, does not depend on the number of leases.
 */
export class LeaseTimers {
  private readonly timers = new Map<LeaseId, Timer>();
  private readonly periods = new Map<number, Set<LeaseId>>();
  /** The first period that may have leases. It has begun. */
  private first: number;

  constructor(nowMs: number) {
    this.first = Math.floor(nowMs / PERIOD_MS);
  }

  get any(): boolean {
    return this.timers.size > 0;
  }

  has(lease: LeaseId): boolean {
    return this.timers.has(lease);
  }

  get(lease: LeaseId): Timer | undefined {
    return this.timers.get(lease);
  }

  /** Replaces the timer that the lease has. */
  start(lease: LeaseId, ttlMs: number, nowMs: number): void {
    this.put(lease, ttlMs, nowMs + ttlMs, null);
  }

  /** Makes the lease due at once. */
  revoke(lease: LeaseId, user = ''): void {
    this.put(lease, 0, -Infinity, user);
  }

  delete(lease: LeaseId): void {
    const timer = this.timers.get(lease);
    if (timer === undefined) return;
    this.timers.delete(lease);
    const { period } = timer;
    const others = this.periods.get(period)!;
    others.delete(lease);
    if (others.size === 0) this.periods.delete(period);
  }

  private put(lease: LeaseId, ttlMs: number, endMs: number, revoker: string | null): void {
    this.delete(lease);
    const period = Math.max(this.first, Math.ceil(endMs / PERIOD_MS));
    this.timers.set(lease, { ttlMs, endMs, period, revoker });
    const others = this.periods.get(period);
    if (others === undefined) this.periods.set(period, new Set([lease]));
    else others.add(lease);
  }

  /** Returns a lease whose time is over, or null. It stays due until it is deleted or started. */
  due(nowMs: number): LeaseId | null {
    for (;;) {
      const [lease] = this.periods.get(this.first) ?? [];
      if (lease !== undefined) return lease;
      if ((this.first + 1) * PERIOD_MS > nowMs) return null;
      this.first += 1;
    }
  }
}
