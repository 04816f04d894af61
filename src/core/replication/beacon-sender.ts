import { awaitsView } from './log-check.js';
import { hasCausal } from '../view/namespace.js';
import type { LogHostWith } from './replication-context.js';
import type { Ordinal } from '../common/ids.js';
import type { Beacon, BeaconAnswer } from '../protocol/messages.js';
import { otherSecondaries } from '../view/ok-to-stop.js';
import { neighboursOf, rowsWith } from '../view/neighbours.js';
import { hasLeft, MemberState, remainingMembers } from '../view/view.js';
import type { Primary } from './primary.js';

/** Number of beacons in the time of one lease. */
const A_LEASE = 3;
/** Most probes to one server in the time of one lease. */
const PROBES_A_LEASE = 2;
/** Most servers without a common bucket that a restarted server asks for a newer view. */
const WITNESSES = 8;

/** Sends the beacons that renew the leases of this server's primaries; see `primary-lease.ts`. */
export class BeaconSender {
  /** Receivers of the last beacons. A former follower gets one more, which shows our epoch. */
  private readonly receivers = new Set<Ordinal>();
  private sentMs = -Infinity;
  private probedMs = -Infinity;

  constructor(private readonly host: LogHostWith<'lease' | 'throttle' | 'causal' | 'wallClock'>) {}

  /** Sends the beacons with the next tick, due or not. */
  hasten(): void {
    this.sentMs = -Infinity;
  }

  get dueMs(): number {
    return this.sentMs + this.host.view.parameters.leaseMs / A_LEASE;
  }

  /** `earlyMs`: see `TickSchedule`. */
  tick(primaries: ReadonlySet<Primary>, earlyMs: number): void {
    if (this.host.now + earlyMs >= this.dueMs) this.send(primaries);
  }

  /** Returns the answer of a secondary to its primary. */
  answerTo({ sentMs }: Beacon): BeaconAnswer {
    const { view, diskSpace, self, ownWallMs: wallMs } = this.host;
    const [isFull, isShort] = [diskSpace.isFull(self), diskSpace.isShort(self)];
    const disk = { isFull, isShort, freeReservePercent: diskSpace.freeReservePercent(self) };
    return { type: 'beaconAnswer', epoch: view.epoch, sentMs, wallMs, ...disk };
  }

  send(primaries: ReadonlySet<Primary>): void {
    const { now, view, lease, outbox, self, causal, diskSpace } = this.host;
    this.sentMs = now;
    lease.sent(now);
    const peers = new Set<Ordinal>(this.receivers);
    this.receivers.clear();
    for (const primary of primaries) {
      for (const ordinal of primary.followers.keys()) this.receivers.add(ordinal);
    }
    for (const ordinal of this.receivers) peers.add(ordinal);
    const neighbours = neighboursOf(view, self);
    const isStarting = awaitsView(this.host);
    // Every replica accepts causal writes, so it must know whether the other replicas have space.
    // After a start, they may have a newer view, which they send in return. They also have clocks.
    const asksAll = hasCausal(view) || isStarting || this.host.wallClock.isInDoubt;
    for (const other of asksAll ? [...neighbours, ...causal.receivers] : []) {
      if (!hasLeft(view.members.get(other))) peers.add(other);
    }
    if (isStarting) for (const other of this.witnesses(neighbours)) peers.add(other);
    peers.add(this.nextInRing(self));
    diskSpace.keepOnly((server) => server === self || peers.has(server) || neighbours.has(server));
    peers.delete(self);
    const { isLate } = this.host.throttle.commits;
    const beacon: Beacon = {
      type: 'beacon',
      epoch: view.epoch,
      sentMs: now,
      isLate,
      isProbe: false,
    };
    for (const ordinal of peers) outbox.send(ordinal, beacon);
    if (now - this.probedMs < view.parameters.leaseMs / PROBES_A_LEASE) return;
    this.probedMs = now;
    for (const ordinal of otherSecondaries(view, self)) {
      if (peers.has(ordinal) || this.getsBeaconsOf(ordinal)) continue;
      outbox.send(ordinal, { ...beacon, isProbe: true });
    }
  }

  /**
   * Returns servers from all over the cluster, because the neighbours of a restarted server may all
   * have outdated disks, too (D2).
   */
  private witnesses(neighbours: ReadonlySet<Ordinal>): Ordinal[] {
    const { view, self } = this.host;
    const others = remainingMembers(view)
      .map(({ ordinal }) => ordinal)
      .filter((other) => other !== self && !neighbours.has(other));
    const step = Math.ceil(others.length / WITNESSES);
    return others.filter((_, index) => (index + self) % step === 0);
  }

  /** True if the answers to the beacons of `other` test the link to it already. */
  private getsBeaconsOf(other: Ordinal): boolean {
    const { view, self } = this.host;
    for (const { replicas } of rowsWith(view, self)) {
      if (replicas[0] === other && replicas.includes(self)) return true;
    }
    return this.nextInRing(other) === self;
  }

  /** The next server that is up, in a ring. Views spread along it to servers of other logs (V3). */
  private nextInRing(server: Ordinal): Ordinal {
    let [first, next] = [server, Infinity];
    for (const { ordinal, state } of this.host.view.members.values()) {
      if (state !== MemberState.Up) continue;
      if (ordinal > server) next = Math.min(next, ordinal);
      else first = Math.min(first, ordinal);
    }
    return next === Infinity ? first : next;
  }
}
