import type { Epoch, Ordinal } from '../common/ids.js';
import { dropForgotten, isForgotten, type View } from '../view/view.js';

/**
 * Number of sent beacons that are remembered. Answers to older ones do not count. Waiting reads
 * cause at most one beacon per tick, so these cover 20 s or more.
 */
const BEACONS = 1024;
/**
 * A sleep of the machine that is shorter than this share of a lease may go unnoticed
 * (`SleepDetector`). A primary therefore relies on a lease for a time shorter by this share.
 */
export const UNNOTICED = 1 / 20;

/**
 * Both halves of the lease (D1, V2). Beacons run between servers, not through the view leader.
 *
 * The primary's half: server P may answer reads alone while every server it replicates to answered
 * a beacon that P *sent* less than `leaseMs` ago. An answer made under a newer view than P's does
 * not count before P has adopted that view too: the answerer may already follow another primary.
 *
 * The secondary's half: server S, made primary by a new view, serves once no answer it gave before
 * it adopted that view can still be a lease somewhere: `graceMs` after the last beacon *received*
 * from each server that has not shown, by a beacon of its own, that it adopted that view as well.
 *
 * Safe while no clock runs more than `graceMs / leaseMs - 1` faster than another. Monotonic
 * milliseconds only. (PacificA, MSR-TR-2008-117, §3.1, with servers instead of replica groups.)
 */
export class PrimaryLease {
  private readonly sentMs = new Set<number>();
  private readonly answered = new Map<Ordinal, number>();
  private readonly ahead = new Map<Ordinal, { epoch: Epoch; sentMs: number }>();
  private readonly received = new Map<Ordinal, number>();
  private readonly contacts = new Map<Ordinal, number>();
  private readonly probes = new Map<Ordinal, number>();
  private readonly shown = new Map<Ordinal, Epoch>();

  constructor(
    /** Start of this process. The grace of beacons answered before counts from here. */
    readonly startedMs: number,
  ) {}

  /** Records that beacons are sent now. */
  sent(now: number): void {
    this.sentMs.add(now);
    if (this.sentMs.size <= BEACONS) return;
    for (const oldest of this.sentMs) {
      this.sentMs.delete(oldest);
      return;
    }
  }

  /**
   * Records that `from`, whose view had `epoch`, answered a beacon of ours. An answer to a beacon
   * of a former incarnation carries a time that is not in `sentMs`, and is ignored. Returns false
   * for it.
   */
  answer(from: Ordinal, epoch: Epoch, sentMs: number, ownEpoch: Epoch): boolean {
    if (!this.sentMs.has(sentMs)) return false;
    if (epoch <= ownEpoch) this.extend(from, sentMs);
    else this.ahead.set(from, { epoch, sentMs });
    return true;
  }

  /** Call when this server has adopted `epoch`. Answers from newer views may count now. */
  adopted(epoch: Epoch): void {
    for (const [from, held] of this.ahead) {
      if (held.epoch > epoch) continue;
      this.ahead.delete(from);
      this.extend(from, held.sentMs);
    }
  }

  /** The servers that have asked for a lease. The view may have forgotten one of them since. */
  get askers(): Iterable<Ordinal> {
    return this.received.keys();
  }

  forgetServers(view: View, now: number): void {
    // A server that was heard lately may still hold a lease.
    const isRecent = ([server, atMs]: [Ordinal, number]): boolean =>
      now - atMs < view.parameters.graceMs && isForgotten(view, server);
    if (this.received.entries().some(isRecent)) return;
    const { answered, ahead, received, contacts, probes, shown } = this;
    dropForgotten(view, answered, ahead, received, contacts, probes, shown);
  }

  /** True if the replica `other` grants this primary a lease at `now`. */
  holds(other: Ordinal, now: number, leaseMs: number): boolean {
    const sentMs = this.answered.get(other);
    return sentMs !== undefined && now - sentMs < leaseMs;
  }

  /**
   * Call after the machine slept. Beacons sent before are older than they seem. What this server
   * answered is kept, because its grace only becomes longer.
   */
  slept(): void {
    this.sentMs.clear();
    this.answered.clear();
    this.ahead.clear();
  }

  /** Time when the last beacon that `other` answered was sent; -Infinity if there is none. */
  answeredMs(other: Ordinal): number {
    return this.answered.get(other) ?? -Infinity;
  }

  /**
   * True if no message that was sent to `other` until `sentMs` is still on its way, because it has
   * answered a later beacon. A link keeps the order.
   */
  hasPassed(other: Ordinal, sentMs: number): boolean {
    return this.answeredMs(other) > sentMs;
  }

  /** Records that a beacon or an answer of `from` arrived, however late. */
  heard(from: Ordinal, now: number): void {
    this.contacts.set(from, now);
  }

  /** Records a probe of `from`. Only `heardSince` counts it, so it delays no failover. */
  probed(from: Ordinal, now: number): void {
    this.probes.set(from, now);
  }

  /** Records a beacon of `from`, whose view has `epoch`. The caller answers it. */
  beacon(from: Ordinal, epoch: Epoch, now: number): void {
    this.received.set(from, now);
    this.heard(from, now);
    if (epoch > (this.shown.get(from) ?? 0)) this.shown.set(from, epoch);
  }

  /**
   * Returns what a server that becomes primary at `epoch` must wait for: for each other server, the
   * time until which it may hold a lease that this server granted.
   */
  waits(others: Iterable<Ordinal>, epoch: Epoch, now: number, graceMs: number): TakeoverWait {
    const until = new Map<Ordinal, number>();
    for (const other of others) {
      if ((this.shown.get(other) ?? 0) >= epoch) continue;
      const end = (this.received.get(other) ?? this.startedMs) + graceMs;
      if (end > now) until.set(other, end);
    }
    return new TakeoverWait(epoch, until);
  }

  /** Newest epoch that `other` has shown to have adopted. */
  shownBy(other: Ordinal): Epoch {
    return this.shown.get(other) ?? 0;
  }

  /** Time when the last beacon or answer of `other` arrived; -Infinity if there was none. */
  heardMs(other: Ordinal): number {
    return this.contacts.get(other) ?? -Infinity;
  }

  /** Servers with a contact or a probe after `sinceMs`. */
  heardSince(sinceMs: number): Ordinal[] {
    const recent = [...this.contacts, ...this.probes].filter(([, atMs]) => atMs > sinceMs);
    return Array.from(new Set(recent.map(([other]) => other)));
  }

  private extend(from: Ordinal, sentMs: number): void {
    if (sentMs > (this.answered.get(from) ?? -Infinity)) this.answered.set(from, sentMs);
  }
}

/** The wait of one takeover, shared by all logs that are taken over with the same view. */
export class TakeoverWait {
  constructor(
    private readonly epoch: Epoch,
    private readonly until: Map<Ordinal, number>,
  ) {}

  over(lease: PrimaryLease, now: number): boolean {
    for (const [other, end] of this.until) {
      if (now >= end || lease.shownBy(other) >= this.epoch) this.until.delete(other);
    }
    return this.until.size === 0;
  }
}
