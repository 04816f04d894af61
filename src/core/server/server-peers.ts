import { awaitsView } from '../replication/log-check.js';
import type { BucketId, Epoch, Ordinal } from '../common/ids.js';
import type { Beacon, BeaconAnswer, PeerMessage, ViewUpdate } from '../protocol/messages.js';
import type { Peers } from '../protocol/server-context.js';
import type { LogHostWith } from '../replication/replication-context.js';
import { canFollow } from '../view/later-view.js';
import { applyDelta, dropForgotten, type View } from '../view/view.js';
import type { CopyCheck } from '../integrity/copy-release.js';
import { BeaconSender } from '../replication/beacon-sender.js';
import type { Replicas } from './replicas.js';
import type { HeartbeatSender } from './heartbeat-sender.js';
import type { TickSchedule } from './tick-schedule.js';
import type { WallClock } from './wall-clock.js';

/**
 * A view is sent to the same server again after this multiple of `resendMs`, if the first message
 * may still be in transit.
 */
const VIEW_PATIENCE = 5;

/**
 * Sends messages to the other servers, and exchanges beacons (renewals of a primary's lease) and
 * views with them.
 */
export class ServerPeers implements Peers {
  /** Messages to this server itself, delivered at the end of the step. */
  readonly inbox: PeerMessage[] = [];
  readonly beacons: BeaconSender;
  /** For each server, the epoch of the last view that was sent to it, and when, monotonic ms. */
  private readonly shown = new Map<Ordinal, { epoch: number; atMs: number }>();
  /**
   * For each server whose view is older than ours: the epoch of its view, and when we first saw
   * that epoch, monotonic ms.
   */
  private readonly behind = new Map<Ordinal, { epoch: Epoch; sinceMs: number }>();

  constructor(
    private readonly host: LogHostWith<'lease' | 'throttle' | 'causal' | 'parking'> & {
      readonly wallClock: WallClock;
    },
    public newestView: View,
    private readonly parts: {
      readonly replicas: Replicas;
      readonly reporter: HeartbeatSender;
      readonly ticks: TickSchedule;
      readonly copyCheck: CopyCheck;
    },
  ) {
    this.beacons = new BeaconSender(host);
  }

  send(to: Ordinal, message: PeerMessage): void {
    if (to === this.host.self) this.inbox.push(message);
    else this.host.outbox.send(to, message);
  }

  sendToPrimary(bucket: BucketId, message: PeerMessage): void {
    const to = this.host.view.rows[bucket]?.replicas[0];
    if (to !== undefined) this.send(to, message);
  }

  hastenBeacons(): void {
    this.parts.ticks.onActivity();
    this.beacons.hasten();
  }

  hastenReport(): void {
    this.parts.ticks.onActivity();
    this.parts.reporter.hurry();
  }

  forgetServers(): void {
    dropForgotten(this.host.view, this.shown, this.behind);
  }

  onBeacon(from: Ordinal, beacon: Beacon): void {
    const { lease, throttle, now } = this.host;
    if (beacon.isProbe) {
      lease.probed(from, now);
      return;
    }
    lease.beacon(from, beacon.epoch, now);
    if (beacon.isLate) throttle.onLate();
    if (this.mayGrantLease(beacon.epoch)) this.send(from, this.beacons.answerTo(beacon));
    this.onEpoch(from, beacon.epoch);
  }

  onBeaconAnswer(from: Ordinal, answer: BeaconAnswer): void {
    const { epoch, sentMs, isFull, isShort, freeReservePercent, wallMs } = answer;
    const { lease, diskSpace, view, now } = this.host;
    if (lease.answer(from, epoch, sentMs, view.epoch)) this.compareClock(from, wallMs, sentMs);
    lease.heard(from, now);
    for (const { serving } of this.parts.replicas.primaries) serving.admission.onBeaconAnswer();
    diskSpace.note(from, isFull, isShort, freeReservePercent);
    this.onEpoch(from, epoch);
  }

  private compareClock(other: Ordinal, wallMs: number, sentMs: number): void {
    const { wallClock, parking, now } = this.host;
    const { isWrong } = wallClock;
    const waiting = this.parts.replicas.primaries
      .values()
      .filter((one) => !one.knowsTime)
      .toArray();
    wallClock.compare(other, wallMs, sentMs, now);
    for (const { knowsTime, state } of waiting) if (knowsTime) parking.retry(state.id);
    if (wallClock.isWrong !== isWrong) this.hastenReport();
  }

  /**
   * True if this server may answer a primary's beacon, which renews that primary's lease. After a
   * restart from an old disk, our view may be stale, and the sender may no longer be primary. So
   * one of these must hold:
   * - The view leader has confirmed our view.
   * - We have checked our logs against the other replicas, and our view is as new as the sender's.
   * - `graceMs` has passed since our start. A lease then needs fresh answers of all other replicas,
   *   and a replica that knows a newer replica set would not renew it.
   */
  private mayGrantLease(epoch: Epoch): boolean {
    const { view, lease, isKnown, now } = this.host;
    const hasWaited = now >= lease.startedMs + view.parameters.graceMs && !awaitsView(this.host);
    if (isKnown || hasWaited) return true;
    return epoch <= view.epoch && !this.parts.replicas.isComparing;
  }

  /** Logs a newer view, which is adopted when it is durable. `from`: 0 for the view leader. */
  onView(from: Ordinal, { view, delta }: ViewUpdate): void {
    const { host, newestView: newest } = this;
    // Ignores a delta from another server, because only the view leader sends deltas.
    if (from !== 0 && view === null) return;
    const next = view ?? (delta === null ? null : applyDelta(newest, delta));
    if (next === null) {
      this.hastenReport();
      return;
    }
    if (next.epoch <= newest.epoch || !canFollow(next, newest, from)) return;
    this.newestView = next;
    this.parts.copyCheck.foresee(newest, next);
    // Persists only the changes (`delta`) if possible, because a whole view is large, and most new
    // views change only a few logs.
    if (delta === null) host.outbox.persist({ type: 'view', view: next });
    else host.outbox.persist({ type: 'viewDelta', delta });
    host.outbox.sendAfter(host.self, { type: 'adopt', view: next });
  }

  /**
   * Call with the epoch in each lease message of a peer. Sends our view to a peer that stays
   * behind, because the view leader may have died before it had sent the view to all servers (V3).
   */
  private onEpoch(from: Ordinal, epoch: Epoch): void {
    const { now, settings, view } = this.host;
    const known = this.behind.get(from);
    if (epoch >= view.epoch) this.behind.delete(from);
    else if (known?.epoch !== epoch) this.behind.set(from, { epoch, sinceMs: now });
    else if (now - known.sinceMs >= settings.resendMs) this.shareView(from);
  }

  shareView(to: Ordinal): void {
    const { now, settings, view, lease } = this.host;
    const last = this.shown.get(to);
    if (last?.epoch === view.epoch) {
      const patience = lease.hasPassed(to, last.atMs) ? 1 : VIEW_PATIENCE;
      if (now - last.atMs < patience * settings.resendMs) return;
    }
    this.shown.set(to, { epoch: view.epoch, atMs: now });
    this.send(to, { type: 'viewUpdate', view, delta: null });
  }
}
