import { assert } from '../../common/assert.js';
import type { Operation } from '../../common/operation.js';
import type { LeaseId } from '../../common/ordered.js';
import { Shares } from '../../common/shares.js';
import type { Users } from '../../view/access.js';

/** Leases that expire within the same period are found together. */
const PERIOD_MS = 32;
/** The period of due leases that requests wait for. It comes before all others. */
const AWAITED = -Infinity;
/** `verify` skips larger sets of timers, because tests call it every 16 steps. */
const MOST_VERIFIED = 256;

/** The request that revoked a lease, and the permissions with which it was accepted (S2). */
export interface Revoker {
  readonly operation: Operation;
  readonly users: Users;
}

interface Timer {
  /** 0: the lease is revoked, or being removed. */
  readonly ttlMs: number;
  readonly endMs: number;
  /** Number of the period at whose beginning the lease is due. */
  readonly period: number;
  /** Null if the lease is not revoked. */
  readonly revoker: Revoker | null;
  readonly owner: string;
}

/** The leases of one user by period. */
interface Schedule {
  readonly periods: Map<number, Set<LeaseId>>;
  /** The first period that may have leases. It has begun. */
  first: number;
}

/**
 * The times at which leases expire, by the clock of this server. They are kept by periods, so the
 * cost of a renewal, and of finding a lease that is due, does not depend on the number of leases.
 * Users take turns, so that many expiries of one user do not delay those of others (R2).
 */
export class LeaseTimers {
  /** The expired leases that `OverdueLeases` has not taken yet. */
  readonly unindexed = new Set<LeaseId>();
  private readonly timers = new Map<LeaseId, Timer>();
  /** By user. The one whose turn it is comes first. None is empty. */
  private readonly schedules = new Map<string, Schedule>();
  /** The latest period that is known to have begun. */
  private begun: number;

  constructor(
    nowMs: number,
    /** Counts the leases of each user. */
    private readonly shares = Shares.of('leases'),
  ) {
    this.begun = Math.floor(nowMs / PERIOD_MS);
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

  /** True if the lease is revoked or being removed, or had expired at a call of `due`. */
  isOver(lease: LeaseId): boolean {
    const timer = this.timers.get(lease);
    return timer !== undefined && (timer.ttlMs === 0 || timer.endMs <= this.begun * PERIOD_MS);
  }

  /** True if the lease is over, and was not revoked before. */
  hasExpired(lease: LeaseId): boolean {
    return this.isOver(lease) && this.timers.get(lease)!.revoker === null;
  }

  /** Moves an expired lease ahead of the others of its user. */
  hasten(lease: LeaseId): void {
    const timer = this.timers.get(lease);
    if (timer === undefined || timer.period > this.begun || timer.period === AWAITED) return;
    this.put(lease, { ...timer, ttlMs: 0 }, null);
  }

  /** Replaces the timer that the lease has. */
  start(lease: LeaseId, ttlMs: number, nowMs: number, owner = ''): void {
    this.put(lease, { ttlMs, endMs: nowMs + ttlMs, revoker: null, owner });
    if (ttlMs > 0 && this.isOver(lease)) this.unindexed.add(lease);
    else this.unindexed.delete(lease);
  }

  /** Makes the lease due at once. */
  revoke(lease: LeaseId, revoker: Revoker): void {
    const { owner = revoker.operation.identity } = this.timers.get(lease) ?? {};
    this.put(lease, { ttlMs: 0, endMs: -Infinity, revoker, owner });
  }

  /** Marks a lease that is due as being removed. It is due again at `dueMs`. */
  setAside(lease: LeaseId, dueMs = Infinity): void {
    this.put(lease, { ...this.timers.get(lease)!, ttlMs: 0 }, dueMs);
  }

  /** Removes the timer, and finishes the turn of its user. */
  delete(lease: LeaseId): void {
    const timer = this.timers.get(lease);
    if (timer === undefined) return;
    const schedule = this.remove(lease, timer);
    this.unindexed.delete(lease);
    if (this.schedules.delete(timer.owner)) this.schedules.set(timer.owner, schedule);
  }

  /** Gives the shares back. Call when the timers are not used any more. */
  release(): void {
    for (const [lease, timer] of this.timers) this.remove(lease, timer);
  }

  /** See `StorageServer.verify`. `verifyTimer` asserts the caller's invariants of each timer. */
  verify(verifyTimer?: (lease: LeaseId, timer: Timer) => void): void {
    const { timers, schedules } = this;
    if (timers.size > MOST_VERIFIED) return;
    for (const [lease, timer] of timers) {
      const { ttlMs, period, revoker, owner } = timer;
      const { periods, first = 0 } = schedules.get(owner) ?? {};
      const isFound = periods?.get(period)?.has(lease) === true;
      assert(isFound && (period >= first || period === AWAITED), 'every timer is in a schedule');
      assert(revoker === null || ttlMs === 0, 'the timer of a revoked lease does not run');
      verifyTimer?.(lease, timer);
    }
    let scheduled = 0;
    for (const { periods } of schedules.values()) {
      for (const leases of periods.values()) scheduled += leases.size;
    }
    assert(scheduled === timers.size, 'only timers are scheduled, and each once');
    for (const lease of this.unindexed)
      assert(this.isOver(lease), 'a running lease is not overdue');
  }

  private remove(lease: LeaseId, { period, owner }: Timer): Schedule {
    this.timers.delete(lease);
    this.shares.add(owner, -1);
    const schedule = this.schedules.get(owner)!;
    const { periods } = schedule;
    const others = periods.get(period)!;
    others.delete(lease);
    if (others.size === 0) periods.delete(period);
    if (periods.size === 0) this.schedules.delete(owner);
    return schedule;
  }

  /** `dueMs`: null for `AWAITED`. */
  private put(
    lease: LeaseId,
    timer: Omit<Timer, 'period'>,
    dueMs: number | null = timer.endMs,
  ): void {
    const { ttlMs, endMs, revoker, owner } = timer;
    const former = this.timers.get(lease);
    if (former !== undefined) this.remove(lease, former);
    const schedule = this.schedules.get(owner) ?? { periods: new Map(), first: this.begun };
    this.schedules.set(owner, schedule);
    const period =
      dueMs === null ? AWAITED : Math.max(schedule.first, Math.ceil(dueMs / PERIOD_MS));
    this.timers.set(lease, { ttlMs, endMs, period, revoker, owner });
    this.shares.add(owner, 1);
    const others = schedule.periods.get(period);
    if (others === undefined) schedule.periods.set(period, new Set([lease]));
    else others.add(lease);
  }

  /** Returns a lease whose time is over, or null. It stays due until it is deleted or started. */
  due(nowMs: number): LeaseId | null {
    this.begin(Math.floor(nowMs / PERIOD_MS));
    for (const schedule of this.schedules.values()) {
      const { periods } = schedule;
      while (schedule.first < this.begun && !periods.has(schedule.first)) schedule.first += 1;
      const [lease] = periods.get(AWAITED) ?? periods.get(schedule.first) ?? [];
      if (lease !== undefined) return lease;
    }
    return null;
  }

  private begin(latest: number): void {
    if (latest <= this.begun) return;
    for (const { periods } of this.schedules.values()) {
      for (let period = this.begun + 1; period <= latest; period += 1) {
        for (const lease of periods.get(period) ?? []) {
          if (this.timers.get(lease)!.ttlMs > 0) this.unindexed.add(lease);
        }
      }
    }
    this.begun = latest;
  }
}
