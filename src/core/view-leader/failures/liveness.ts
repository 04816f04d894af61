import { type Epoch, NOBODY, type Ordinal } from '../../common/ids.js';
import type { Heartbeat } from '../../protocol/messages.js';
import { SETTLE_MS } from '../../view/seals.js';
import { dropForgotten, MemberState, type View } from '../../view/view.js';
import type { NextView } from '../next-view.js';
import { ClockSkews } from './clock-skews.js';
import { Deaths } from './deaths.js';
import { type DetectorSettings, FailureDetector } from './failure-detector.js';
import { Reachability } from './reachability.js';

/** What heartbeats and connections show of each server. `Failover` acts on it. */
export class Liveness {
  /** The last heartbeat of each server. */
  readonly reports = new Map<Ordinal, Heartbeat>();
  /** The random id of the process with which each server has registered here. */
  readonly starts = new Map<Ordinal, number>();
  /** Servers whose heartbeat stream has closed since they registered. */
  readonly hungUp = new Set<Ordinal>();
  /** Servers that have announced their stop. */
  readonly leaving = new Set<Ordinal>();
  readonly skews = new ClockSkews();
  readonly detector: FailureDetector;
  readonly deaths: Deaths;
  readonly reachability: Reachability;

  constructor(
    private readonly draft: NextView,
    settings: DetectorSettings,
    now: number,
    isTakeover: boolean,
  ) {
    this.detector = new FailureDetector(settings);
    this.reachability = new Reachability(draft, settings, this.detector.delays);
    this.deaths = new Deaths(draft, this.reports);
    for (const { ordinal, state } of draft.view.members.values()) {
      if (isTakeover) this.detector.expectAtOnce(ordinal, state === MemberState.Down, now);
      else this.detector.expect(ordinal, state === MemberState.Down, now);
      this.deaths.suspect(ordinal, false, now);
    }
  }

  onHeartbeat(from: Ordinal, beat: Heartbeat, now: number): void {
    const { detector } = this;
    this.reports.set(from, beat);
    this.deaths.heard(from, now);
    detector.delays.note(from, beat, now);
    if (beat.wallMs > 0) {
      const mayBeLate = detector.hasJustResumed || detector.delays.isShortOfCpu(from, now);
      this.skews.note(from, beat.wallMs - this.draft.wallAt(now), now, mayBeLate);
    }
    this.reachability.heard(from, beat.unheard, now);
  }

  /**
   * Call when a server's heartbeat stream closes. Then call `flush` soon, which tries to connect to
   * the server to see if it has crashed.
   */
  onStreamEnded(server: Ordinal, now: number): void {
    this.hungUp.add(server);
    // If the server now refuses a connection, it counts as crashed. That does not apply if it was
    // already unreachable while it still sent heartbeats.
    if (!this.reachability.isFailing(server, now)) this.deaths.suspect(server, true, now);
  }

  /** True when the server is up in the view, and sends heartbeats. */
  readonly isLive = (server: Ordinal): boolean =>
    this.draft.isUp(server) && !this.detector.isSilent(server);

  /** True when the server sends heartbeats, and cannot be reached. */
  readonly isUnreachable = (server: Ordinal): boolean => this.reachability.lost.has(server);

  /** True when every live server has reported this epoch or a later one. */
  isAdopted(epoch: Epoch): boolean {
    return this.draft.members().every(({ ordinal }) => {
      return !this.isLive(ordinal) || (this.reports.get(ordinal)?.epoch ?? 0) >= epoch;
    });
  }

  /** Returns the random id of the server's process; undefined if it is not sending heartbeats. */
  heardStart(server: Ordinal, now: number): number | undefined {
    const isHeard = !this.hungUp.has(server) && this.reachability.isAlive(server, now);
    return isHeard ? this.starts.get(server) : undefined;
  }

  /** Time since the last heartbeat of the server with this id, ms. */
  silentMs(id: string, now: number): number {
    return this.reachability.silentMs(this.draft.memberById(id)?.ordinal ?? NOBODY, now);
  }

  /**
   * Time since the last heartbeat of the server, ms, counted at most from the start of this view
   * leader.
   */
  absentMs(server: Ordinal, now: number): number {
    return Math.min(this.detector.silentMs(server, now), this.reachability.silentMs(server, now));
  }

  /** True while a server that is down because it stops cleanly may still take entries. */
  isStopping(server: Ordinal, now: number): boolean {
    const isLeaving = this.reports.get(server)?.leaving === true && !this.hungUp.has(server);
    return isLeaving && this.detector.downForMs(server, now) < SETTLE_MS;
  }

  forgetServers(view: View): void {
    dropForgotten(view, this.reports, this.starts, this.hungUp, this.leaving);
    const { detector, deaths, skews, reachability } = this;
    for (const part of [detector, deaths, skews, reachability]) part.forgetServers(view);
  }
}
