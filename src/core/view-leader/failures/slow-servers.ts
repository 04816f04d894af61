import type { NextView } from '../next-view.js';
import type { Ordinal } from '../../common/ids.js';
import type { PaceReport } from '../../protocol/messages.js';
import { groupOf } from '../../view/log-layout.js';
import {
  isHeldBack,
  isSlow,
  MOST_STRIKES,
  probationMs,
  slownessOf,
  slowRank,
  withoutSlow,
} from '../../view/slow-members.js';
import {
  dropForgotten,
  learnersOf,
  type LogRow,
  type Member,
  type Slowness,
  type View,
} from '../../view/view.js';
import type { Liveness } from './liveness.js';
import type { ReplicaRemoval } from './replica-removal.js';

/** One strike is forgotten in each such time after the end of a probation. */
const FORGET_STRIKE_MS = 30_000;

/** A report, its sender, and the servers that the view leader has reached since it arrived. */
export interface Finding {
  readonly from: Ordinal;
  readonly report: PaceReport;
  readonly reached: readonly Ordinal[];
}

/**
 * Marks servers as slow when their peers report it, takes them out of the replica sets that can
 * spare them, and lifts their probation (H2). The mark is part of the view, so all primaries agree
 * on it, and it outlives this process.
 */
export class SlowServers {
  /** Last time when a server on probation was reported to lag, monotonic ms. */
  private readonly laggedMs = new Map<Ordinal, number>();
  /** Servers that have not been down since they were last marked. */
  private readonly marked = new Set<Ordinal>();
  /** Reports that wait for a connection, by the server to connect to: see `leftAlone`. */
  private readonly held = new Map<Ordinal, Finding>();

  constructor(
    private readonly draft: NextView,
    private readonly liveness: Liveness,
    private readonly removal: ReplicaRemoval,
  ) {}

  /** True when the server is up and not slow. */
  readonly isFit = (server: Ordinal): boolean =>
    this.draft.isUp(server) && !isSlow(this.draft.membership, server);

  onReport(finding: Finding, now: number, wallMs: number): void {
    const { draft } = this;
    const { from, report, reached } = finding;
    const member = draft.member(report.server);
    if (member === undefined || !draft.isUp(member.ordinal) || !draft.isUp(from)) return;
    if (draft.parameters.slowAfterMs === 0) return;
    const slowness = slownessOf(member);
    if (report.lagMs === 0) {
      if (slowness === undefined || report.epoch < slowness.epoch) return;
      const quietMs = now - (this.laggedMs.get(member.ordinal) ?? -Infinity);
      if (Math.min(report.keptUpMs, quietMs) >= probationMs(slowness)) this.release(member, wallMs);
      return;
    }
    // To a slow server, healthy ones may look slow.
    if (from !== member.ordinal && this.isWorse(from, member.ordinal)) return;
    this.laggedMs.set(member.ordinal, now);
    // A report from an older view may be outdated. Its sender repeats it if it still holds.
    if (report.epoch !== draft.view.epoch || !this.isWorthMarking(member, report)) return;
    const suspected = this.leftAlone(member.ordinal).find((server) => !reached.includes(server));
    if (suspected !== undefined) {
      if (!this.held.has(suspected)) this.liveness.reachability.hasten(suspected);
      this.held.set(suspected, finding);
      return;
    }
    const lag = { reporter: from, lagMs: report.lagMs, othersMs: report.othersMs };
    const strikes = Math.min(MOST_STRIKES, strikesLeft(member.slowness, wallMs) + 1);
    const mark = { epoch: draft.nextEpoch, ...lag, strikes, endedAtMs: 0 };
    const reason = { kind: 'server-slow', server: member.ordinal, ...lag } as const;
    draft.setMember({ ...member, slowness: mark }, reason);
    this.marked.add(member.ordinal);
    this.settleRows();
    // Commits wait for a learner that is about to be admitted, until its log has a new epoch.
    draft.voidProposals((learner) => learner === member.ordinal);
  }

  /**
   * Call when an attempt to connect to the server finishes. Returns the report that waited for it.
   */
  takeHeld(server: Ordinal): Finding | undefined {
    const finding = this.held.get(server);
    this.held.delete(server);
    return finding;
  }

  /**
   * Call before a server is marked as down. A server that is cut off looks slow first, which is no
   * relapse. It keeps one strike, so that a server with long pauses does not return at once.
   */
  onDown(server: Ordinal): void {
    const member = this.draft.member(server);
    const slowness = slownessOf(member);
    if (!this.marked.delete(server) || member === undefined || slowness === undefined) return;
    const strikes = Math.max(1, slowness.strikes - 1);
    this.draft.setMember({ ...member, slowness: { ...slowness, strikes } });
  }

  forgetServers(view: View): void {
    dropForgotten(view, this.laggedMs, this.marked, this.held);
  }

  /** Call at each tick. Lifts probations that no peer can lift, and brings the rows in line. */
  tick(wallMs: number): void {
    const { draft } = this;
    const slow = draft.members().filter((member) => slownessOf(member) !== undefined);
    if (slow.length === 0) return;
    for (const member of slow) {
      const isWatched = draft.parameters.slowAfterMs > 0 && this.mates(member.ordinal).size > 1;
      if (!isWatched) this.release(member, wallMs);
    }
    this.settleRows();
  }

  /** True if the server is on probation, and no log has or needs it. */
  isOut(server: Ordinal): boolean {
    const { membership } = this.draft;
    const isSpared = (row: LogRow): boolean =>
      !row.replicas.includes(server) &&
      (!row.target.includes(server) || isHeldBack(membership, row, server));
    return isSlow(membership, server) && this.draft.rows().every(isSpared);
  }

  /** Takes slow servers out of the replica sets that can spare them. */
  settleRows(): void {
    const { draft } = this;
    for (const { log } of draft.rows()) {
      // A change of one row also changes those that begin together with it.
      const row = draft.row(log)!;
      if (!row.replicas.some((server) => isSlow(draft.membership, server))) continue;
      const change = withoutSlow(draft.membership, row, this.leastOf(row), this.liveness.isLive);
      if (change !== null && this.removal.shrunk(row, change) === change) {
        draft.setRow(row, change);
      }
    }
  }

  /** Number of live replicas that must remain, so that the log takes writes (D2). */
  private leastOf(row: LogRow): number {
    const floors = groupOf(row, this.draft.rows()).map(({ floor }) => floor);
    return Math.max(this.draft.parameters.minInSync, row.floor, ...floors);
  }

  /**
   * Returns the servers that would be the only replica of a log without the slow one. If one has
   * just died, or receives nothing, its log would have no in-sync copy that clients can reach.
   */
  private leftAlone(slow: Ordinal): Ordinal[] {
    return this.draft.rows().flatMap((row) => {
      const left = row.replicas.filter((server) => server !== slow && this.isFit(server));
      const isLast = left.length === 1 && row.replicas.includes(slow) && this.leastOf(row) === 1;
      return isLast ? left : [];
    });
  }

  private isWorse(server: Ordinal, other: Ordinal): boolean {
    return slowRank(this.draft.membership, server) > slowRank(this.draft.membership, other);
  }

  /**
   * False if the server is known to be slow, and no learner is a better choice. If it could only
   * change places with a learner on probation, the evidence must grow with each strike of that
   * learner, or the two would take turns on an overloaded machine.
   */
  private isWorthMarking(member: Member, { lagMs }: PaceReport): boolean {
    const { draft } = this;
    const { ordinal } = member;
    if (member.slowness?.epoch === draft.nextEpoch) return false;
    const isNew = slownessOf(member) === undefined;
    const rows = draft.rows().filter(({ replicas }) => replicas.includes(ordinal));
    if (isNew && rows.some((row) => row.replicas.length > this.leastOf(row))) return true;
    const rivals = rows
      .flatMap(learnersOf)
      .filter((learner) => this.isWorse(learner, ordinal))
      .map((learner) => draft.member(learner)?.slowness?.strikes ?? 0);
    if (rivals.length === 0) return isNew;
    const strikes = Math.min(...rivals);
    return lagMs >= draft.parameters.slowAfterMs * 2 ** (strikes + 1);
  }

  /** Servers of all logs that the server holds, should hold or is leaving, including itself. */
  private mates(server: Ordinal): Set<Ordinal> {
    const sets = this.draft.rows().map((row) => [...row.replicas, ...row.target, ...row.before]);
    return new Set(sets.filter((set) => set.includes(server)).flat());
  }

  private release(member: Member, wallMs: number): void {
    const slowness = ended(member.slowness!, wallMs);
    this.laggedMs.delete(member.ordinal);
    this.draft.setMember(
      { ...member, slowness },
      { kind: 'server-recovered', server: member.ordinal },
    );
  }
}

/** Lifts the probation of a server that starts again, without a strike: it was dead, not slow. */
export function afterRestart(slowness: Slowness, wallMs: number): Slowness {
  if (slowness.endedAtMs > 0) return slowness;
  return { ...ended(slowness, wallMs), strikes: Math.max(0, slowness.strikes - 1) };
}

function ended(slowness: Slowness, wallMs: number): Slowness {
  return { ...slowness, endedAtMs: Math.max(1, Math.round(wallMs)) };
}

function strikesLeft(slowness: Slowness | undefined, wallMs: number): number {
  if (slowness === undefined) return 0;
  const healthyMs = slowness.endedAtMs === 0 ? 0 : Math.max(0, wallMs - slowness.endedAtMs);
  return Math.max(0, slowness.strikes - Math.floor(healthyMs / FORGET_STRIKE_MS));
}
