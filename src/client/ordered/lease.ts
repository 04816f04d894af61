import { clock, type Timer } from '../../runtime/clock.js';
import { Code } from '../../core/common/codes.js';
import { LIMITS } from '../../core/common/limits.js';
import type { LeaseId, LeaseStatus, Revision } from '../../core/common/ordered.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { perProcess, thisProcess } from '../../runtime/this-process.js';
import type { CallOptions } from '../api/calls.js';
import type { Lease as PublicLease } from '../api/ordered.js';
import { CALL_OPTIONS, check, checkCount, NONE } from '../arguments.js';
import { hasCode } from '../store/retries.js';

/** Renewals in one time to live. */
const RENEWALS = 3;
/** Checks in one time to live. They find out that the machine was suspended. */
const CHECKS = 10;
/** Shortest and longest delay of the timer. */
const DELAY_MS = { least: 20, most: 3_600_000 } as const;

/** A point in time by both clocks, ms. The monotonic one stands still while a machine sleeps. */
export interface Moment {
  readonly monotonicMs: number;
  readonly wallMs: number;
}

export function momentNow(): Moment {
  return { monotonicMs: clock.now(), wallMs: clock.wallMs() };
}

/**
 * The time for which a lease certainly exists. It is counted from the moment when the last
 * confirmed renewal was sent, so it never expires later here than at the server (L1). A wall clock
 * that is set forward expires it, too.
 */
export class LeaseTime {
  /** Made on first use, because the first abort of a process delays a release by half a ms. */
  private lost: AbortController | null = null;
  private isEnded = false;
  /** Reason of the signal, if the lease was given up because of an error. */
  private reason: unknown = null;
  /** Called when the lease may have expired. */
  onEnd: (() => void) | null = null;
  /** When the last renewal was sent, by the monotonic clock. It may be unconfirmed. */
  sentMs: number;

  constructor(
    readonly lease: LeaseId,
    readonly ttlMs: number,
    /** When the last confirmed renewal was sent. */
    public renewed: Moment,
  ) {
    this.sentMs = renewed.monotonicMs;
  }

  get signal(): AbortSignal {
    this.lost ??= new AbortController();
    if (this.isEnded && !this.lost.signal.aborted) this.lost.abort(this.reason ?? ended());
    return this.lost.signal;
  }

  leftMs({ monotonicMs, wallMs }: Moment): number {
    const passedMs = Math.max(monotonicMs - this.renewed.monotonicMs, wallMs - this.renewed.wallMs);
    return this.ttlMs - passedMs;
  }

  isHeld(now: Moment): boolean {
    if (!this.isEnded && this.leftMs(now) <= 0) {
      this.end(ended('the lease was not renewed in time, and may have expired'));
    }
    return !this.isEnded;
  }

  /** Call when a renewal is confirmed. An earlier one may be confirmed last. */
  confirm(sent: Moment): void {
    if (sent.monotonicMs > this.renewed.monotonicMs && this.isHeld(momentNow())) {
      this.renewed = sent;
    }
  }

  end(reason: unknown = null): void {
    if (this.isEnded) return;
    this.isEnded = true;
    this.reason = reason;
    this.lost?.abort(reason ?? ended());
    this.onEnd?.();
  }
}

/**
 * Sends a renewal to one namespace, with the identity of one connection. The answer leaves out the
 * leases that are being granted or removed, and those that the user may not use.
 */
export type Renewer = (leases: LeaseId[]) => Promise<readonly LeaseStatus[]>;

/**
 * Renews leases in the background, with one timer for all of them. An open client keeps the
 * process running, so the timer need not. When the first lease is due, those that are due soon are
 * renewed, too, with one request for each renewer.
 */
export class LeaseRenewals {
  /** Has no empty set. */
  private readonly leases = new Map<Renewer, Set<LeaseTime>>();
  private timer: Timer | undefined;
  /** When the timer fires, by the monotonic clock. */
  private wakesMs = Infinity;

  add(renewer: Renewer, lease: LeaseTime): void {
    this.leases.getOrInsertComputed(renewer, () => new Set()).add(lease);
    const now = momentNow();
    this.wakeIn(nextMs(lease, now), now);
  }

  /** Abandons all leases of the renewer. */
  end(renewer: Renewer): void {
    for (const lease of this.leases.get(renewer) ?? []) {
      lease.end();
      this.remove(renewer, lease);
    }
  }

  remove(renewer: Renewer, lease: LeaseTime): void {
    const own = this.leases.get(renewer);
    own?.delete(lease);
    if (own?.size !== 0) return;
    this.leases.delete(renewer);
    if (this.leases.size === 0) this.stop();
  }

  private wakeIn(delayMs: number, { monotonicMs }: Moment): void {
    if (monotonicMs + delayMs >= this.wakesMs) return;
    this.stop();
    this.wakesMs = monotonicMs + delayMs;
    this.timer = clock.setTimeout(() => this.wake(), Math.max(1, Math.ceil(delayMs))).unref();
  }

  private stop(): void {
    clock.clear(this.timer);
    this.wakesMs = Infinity;
  }

  private wake(): void {
    this.wakesMs = Infinity;
    const now = momentNow();
    for (const [renewer, own] of this.leases) {
      for (const lease of own) if (!lease.isHeld(now)) this.remove(renewer, lease);
    }
    const all = Array.from(this.leases.values()).flatMap((own) => Array.from(own));
    if (all.some((lease) => dueMs(lease, now) <= 0)) {
      const isSoon = (lease: LeaseTime): boolean => dueMs(lease, now) <= intervalMs(lease) / 2;
      // Not awaited, so that a namespace that does not answer delays no other one.
      for (const [renewer, own] of this.leases) {
        void this.renewAll(renewer, Array.from(own).filter(isSoon));
      }
    }
    let delayMs = Infinity;
    for (const lease of all) delayMs = Math.min(delayMs, nextMs(lease, now));
    if (delayMs < Infinity) this.wakeIn(delayMs, now);
  }

  /** Sends one request after the other, so that the server carries out others in between. */
  private async renewAll(renewer: Renewer, leases: readonly LeaseTime[]): Promise<void> {
    const { monotonicMs } = momentNow();
    for (const lease of leases) lease.sentMs = monotonicMs;
    for (let at = 0; at < leases.length; at += LIMITS.renewedLeases) {
      await this.send(renewer, leases.slice(at, at + LIMITS.renewedLeases));
    }
  }

  private async send(renewer: Renewer, leases: readonly LeaseTime[]): Promise<void> {
    const sent = momentNow();
    try {
      const states = await renewer(leases.map(({ lease }) => lease));
      const ttls = new Map(states.map(({ lease, ttlMs }) => [lease, ttlMs]));
      for (const lease of leases) {
        const ttlMs = ttls.get(lease.lease);
        if (ttlMs === undefined) continue;
        if (ttlMs > 0) lease.confirm(sent);
        else {
          lease.end();
          this.remove(renewer, lease);
        }
      }
      // The server waits or refuses only if it can report on no lease of a request.
      const missing = leases.filter(({ lease }) => !ttls.has(lease));
      if (missing.length > 0 && missing.length < leases.length) void this.send(renewer, missing);
    } catch (error) {
      // Otherwise the leases are renewed again when they are due.
      if (isDeleted(error)) this.end(renewer);
      if (!hasCode(error, 'NOT_ALLOWED')) return;
      for (const lease of leases) {
        lease.end(error);
        this.remove(renewer, lease);
      }
    }
  }
}

/** Renews the leases of all clients of this process. */
export const processRenewals = perProcess(() => new LeaseRenewals());

export function newLeaseId(): LeaseId {
  return thisProcess.randomBytes(6).readUIntBE(0, 6) || 1;
}

function intervalMs({ ttlMs }: LeaseTime): number {
  return delay(ttlMs / RENEWALS);
}

/** Returns the time until the lease should be renewed. */
function dueMs(lease: LeaseTime, { monotonicMs }: Moment): number {
  return lease.sentMs + intervalMs(lease) - monotonicMs;
}

/** Returns the time until the lease must be renewed, checked, or marked as expired. */
function nextMs(lease: LeaseTime, now: Moment): number {
  return Math.min(dueMs(lease, now), delay(lease.ttlMs / CHECKS), lease.leftMs(now));
}

function delay(ms: number): number {
  return Math.min(DELAY_MS.most, Math.max(DELAY_MS.least, ms));
}

/** A lease that is renewed in the background, together with all others of the process. */
export class Lease implements PublicLease {
  readonly #time: LeaseTime;
  readonly #endAtServer: (options: CallOptions) => Promise<void>;
  readonly #stopRenewals: () => void;
  readonly #granted: Revision;

  constructor(
    time: LeaseTime,
    endAtServer: (options: CallOptions) => Promise<void>,
    granted: Revision = 0,
    stopRenewals: () => void = () => undefined,
  ) {
    this.#time = time;
    this.#endAtServer = endAtServer;
    this.#stopRenewals = stopRenewals;
    this.#granted = granted;
  }

  /** Returns the newest transaction when the lease was granted or reused; 0: unknown. */
  static grantedAt(lease: Lease): Revision {
    return lease.#granted;
  }

  /** Returns when the last confirmed renewal was sent, unless the next one is due. */
  static recentRenewal(lease: Lease): Moment | null {
    const time = lease.#time;
    return time.ttlMs - time.leftMs(momentNow()) < time.ttlMs / RENEWALS ? time.renewed : null;
  }

  /** Sets the one function that is called when the lease may have expired; null removes it. */
  static onEnd(lease: Lease, call: (() => void) | null): void {
    lease.#time.onEnd = call;
  }

  /** Abandons the lease, and aborts its signal with a reason. */
  static lose(lease: Lease, reason: unknown): void {
    lease.#time.end(reason);
    lease.abandon();
  }

  get id(): LeaseId {
    return this.#time.lease;
  }

  get ttlMs(): number {
    return this.#time.ttlMs;
  }

  /** False when the lease may have expired or was revoked, also if the event loop was blocked. */
  get held(): boolean {
    return this.#time.isHeld(momentNow());
  }

  /** Aborted when the lease may have expired, and when it is revoked. */
  get signal(): AbortSignal {
    return this.#time.signal;
  }

  /** Stops the renewals. The lease expires after its time to live, unless it is resumed. */
  abandon(): void {
    this.#time.end();
    this.#stopRenewals();
  }

  /** Revokes the lease now. Its keys are deleted when this resolves. */
  async revoke(options: CallOptions = NONE): Promise<void> {
    checkCount(arguments.length, 1);
    check('options', options, CALL_OPTIONS);
    this.abandon();
    try {
      await this.#endAtServer(options);
    } catch (error) {
      if (!isDeleted(error)) throw error;
    }
  }

  /** Revokes the lease. If no server answers, it expires by itself after its time to live. */
  async [Symbol.asyncDispose](): Promise<void> {
    try {
      await this.revoke();
    } catch (error) {
      if (!isOutage(error)) throw error;
    }
  }
}

/** True if the namespace was deleted, or the cluster replaced, with its leases. */
function isDeleted(error: unknown): boolean {
  return hasCode(error, 'WRONG_NAMESPACE', 'WRONG_CLUSTER');
}

/** True if no server was reachable to revoke a lease, which then expires by itself. */
export function isOutage(error: unknown): boolean {
  return error instanceof KvsError && (error.retryable || error.code === 'CLOSED');
}

/** Creates the error for what needs a lease that is over. */
export function ended(why = 'the lease has expired or was revoked'): KvsError {
  return KvsError.ofCode(Code.LeaseEnded, why);
}
