import { NOBODY, type Ordinal } from '../../common/ids.js';
import type { EpochEvent } from '../../reports/epoch-event.js';
import type { MassFailure } from '../../reports/problem.js';
import { isReplaceable } from '../../view/replica-set-changes.js';
import { bucketsIn, dropForgotten, type Member, MemberState, type View } from '../../view/view.js';
import type { NextView } from '../next-view.js';
import type { DetectorSettings } from './failure-detector.js';
import type { Liveness } from './liveness.js';
import type { ReplicaRemoval } from './replica-removal.js';
import { SlowServers } from './slow-servers.js';
import { type FloorSettings, WriteFloors } from './write-floors.js';

interface RebalanceCallbacks {
  planAt(now: number): void;
  /** See `ShardAssignment`. */
  substitutesOf(server: Ordinal): Member[];
  /** Gives logs their planned primaries again, where these may lead. */
  checkPrimaries(): void;
}

/** Marks servers as down or replaced, and moves roles away from cut links and wrong clocks. */
export class Failover {
  readonly floors: WriteFloors;
  readonly slow: SlowServers;
  /** While this is set, no server fails over and no data moves (V6). */
  massFailure: MassFailure | null = null;
  /**
   * Servers that will become the only replica of a log, because their network link to the other
   * replica is cut. The change waits for the server's next heartbeat, as proof that it is alive.
   */
  private readonly remaining = new Set<Ordinal>();
  /**
   * Servers that should not be primaries for now, because their clock is wrong, or because they
   * cannot reach some other primary. Transactions need all primaries to reach each other.
   */
  private followers = new Set<Ordinal>();

  constructor(
    private readonly draft: NextView,
    private readonly settings: DetectorSettings & FloorSettings,
    private readonly liveness: Liveness,
    private readonly removal: ReplicaRemoval,
    private readonly rebalance: RebalanceCallbacks,
  ) {
    this.floors = new WriteFloors(draft, liveness.reachability, settings);
    this.slow = new SlowServers(draft, liveness, removal);
  }

  onHeartbeat(from: Ordinal, now: number): void {
    if (this.remaining.delete(from) && this.massFailure === null) this.settleLinks(now, from);
  }

  forgetServers(view: View): void {
    dropForgotten(view, this.remaining);
    this.slow.forgetServers(view);
  }

  /** `backlogMs`: how long this process has continuously had unread input. */
  tick(now: number, backlogMs: number): void {
    const { draft, removal } = this;
    const { reachability, detector, deaths, leaving, isLive } = this.liveness;
    reachability.judge(now);
    for (const ordinal of reachability.lostAndEmpty) {
      if (!draft.isUp(ordinal)) continue;
      this.setState(ordinal, MemberState.Replaced, { kind: 'server-shut-out', server: ordinal });
    }
    const inState = (state: MemberState): Ordinal[] =>
      draft
        .members()
        .filter((member) => member.state === state)
        .map(({ ordinal }) => ordinal);
    const dead = deaths.dead(now);
    const { down, replaced, massFailure } = detector.look(
      inState(MemberState.Up),
      inState(MemberState.Down),
      { dead, lost: reachability.lost, leaving },
      now,
      {
        holders: () => this.draft.holders(),
        isMissed: (server) => reachability.missing(server).some(isLive),
        isHeldBack: (server) => this.slow.isOut(server),
        backlogMs,
      },
    );
    // The view leader may be the next to lose power.
    if (massFailure !== null && this.massFailure === null) removal.marks.store();
    this.massFailure = massFailure;
    for (const ordinal of down) {
      const reason: EpochEvent = leaving.delete(ordinal)
        ? { kind: 'server-stopped', server: ordinal }
        : this.failureOf(ordinal, dead.has(ordinal), now);
      detector.markDown(ordinal, now);
      this.slow.onDown(ordinal);
      removal.marks.store(ordinal);
      this.setState(ordinal, MemberState.Down, reason);
    }
    if (down.length > 0) removal.settleRows();
    if (massFailure !== null) return;
    this.settleLinks(now);
    this.handOverPrimaries(now);
    const overdue = this.floors.overdue(now, (server) => detector.downForMs(server, now));
    this.replace(new Set([...replaced, ...overdue]), now);
  }

  /** Returns how a server has failed. `isDead`: its port refuses connections. */
  private failureOf(server: Ordinal, isDead: boolean, now: number): EpochEvent {
    const { reachability, starts, detector } = this.liveness;
    if (reachability.lost.has(server)) return { kind: 'server-unreachable', server };
    // A server that never registered here may have stopped cleanly before this view leader began.
    const cause = !starts.has(server) ? 'unregistered' : isDead ? 'crashed' : 'silent';
    const silentMs = cause === 'silent' ? Math.round(detector.silentMs(server, now)) : 0;
    return { kind: 'server-down', server, cause, silentMs };
  }

  /** Returns a predicate: true if a server that is up could take over a given server's copies. */
  private replaceability(): (server: Ordinal) => boolean {
    const { draft } = this;
    const [all, rows] = [draft.candidates(), draft.rows()];
    return (server) => {
      const others =
        draft.parameters.policy === 'shards' ? this.rebalance.substitutesOf(server) : all;
      const up = others.map(({ ordinal }) => ordinal).filter(draft.isUp);
      return isReplaceable(rows, server, new Set(up));
    };
  }

  /**
   * Time until a down server's data is reassigned to other servers, ms; Infinity if that would
   * currently not happen.
   */
  replacedInMs(server: Ordinal, now: number): number {
    const isDown = this.draft.member(server)?.state === MemberState.Down;
    if (!isDown || this.massFailure !== null || !this.replaceability()(server)) return Infinity;
    const downMs = this.liveness.detector.downForMs(server, now);
    const { settings, floors } = this;
    return Math.min(settings.replaceAfterMs - downMs, floors.overdueInMs(server, downMs, now));
  }

  private replace(servers: ReadonlySet<Ordinal>, now: number): void {
    if (servers.size === 0) return;
    const { draft } = this;
    const canReplace = this.replaceability();
    for (const server of servers) {
      if (!canReplace(server)) continue;
      const held = draft.rows().filter((row) => [...row.replicas, ...row.target].includes(server));
      const reason = { kind: 'server-replaced', server, buckets: bucketsIn(held) } as const;
      this.setState(server, MemberState.Replaced, reason);
      this.rebalance.planAt(now);
    }
  }

  /**
   * Removes one of two replicas that cannot reach each other. If only one replica would remain,
   * waits for a fresh heartbeat from that survivor (`heard` is the sender). Otherwise the survivor
   * might already have crashed while the removed replica deletes the only other copy (D2).
   */
  private settleLinks(now: number, heard = NOBODY): void {
    const broken = this.liveness.reachability.brokenLinks(now);
    if (!broken.any) return;
    for (const row of this.draft.rows()) {
      const change = this.removal.shrunk(row, broken.without(row));
      if (change === null) continue;
      const [primary = NOBODY, secondary] = change.replicas;
      if (secondary === undefined && primary !== heard) this.remaining.add(primary);
      else {
        const out = row.replicas.filter((server) => !change.replicas.includes(server));
        this.draft.setRow(row, change);
        for (const server of out) this.draft.because({ kind: 'replicas-cut', server });
      }
    }
  }

  readonly mayLead = (server: Ordinal): boolean =>
    this.slow.isFit(server) && !this.followers.has(server);

  /**
   * If the link between two primaries stays down, moves the logs of one of them to other primaries,
   * so that transactions can continue. Does the same for a server whose clock is wrong (TTL).
   */
  private handOverPrimaries(now: number): void {
    const { draft } = this;
    const { reports, reachability } = this.liveness;
    const broken = reachability.brokenLinks(now, this.settings.downAfterMs);
    if (this.followers.size > 0) this.rebalance.checkPrimaries();
    this.followers = broken.followers(broken.any ? draft.rows() : []);
    const mistimed = reports.keys().filter((one) => reports.get(one)!.isClockWrong);
    for (const server of mistimed) this.followers.add(server);
    if (this.followers.size === 0) return;
    for (const row of draft.rows()) {
      const [primary = NOBODY] = row.replicas;
      const change = this.followers.has(primary) ? broken.handedOver(row, this.mayLead) : null;
      if (change === null) continue;
      const kind = reports.get(primary)?.isClockWrong ? 'clock-wrong' : 'primaries-cut';
      draft.setRow(row, change, { kind, server: primary });
    }
  }

  private setState(ordinal: Ordinal, state: MemberState, reason: EpochEvent): void {
    const member = this.draft.member(ordinal);
    if (member !== undefined) this.draft.setMember({ ...member, state }, reason);
  }
}
