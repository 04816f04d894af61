// How far the rebalance has come, and what it waits for.
import type { Epoch, Ordinal } from '../../common/ids.js';
import type { TransferCount } from '../../protocol/messages.js';
import type { Problem } from '../../reports/problem.js';
import { tidied } from '../../view/replica-set-changes.js';
import { awaitedLearners, isHeldBack, isSlow } from '../../view/slow-members.js';
import {
  bucketsIn,
  ChangePhase,
  isDraining,
  isNewTo,
  learnersOf,
  type LogRow,
  onlyMoves,
} from '../../view/view.js';
import { drainObstacle } from '../rebalance/drains.js';
import type { ClusterCondition } from './cluster-condition.js';
import { outlookOf } from './copy-problems.js';
import { keptCopies } from './server-problems.js';

/** A move without progress for this time is a problem, ms. */
const STALLED_MS = 60_000;

export interface ViewChangeStatus {
  readonly phase: 'idle' | 'waiting' | 'blocked' | 'counting' | 'moving' | 'dropping';
  readonly number: Epoch;
  readonly cancelled: boolean;
  readonly replicasPlanned: number;
  readonly replicasMoved: number;
  readonly recordsPlanned: number;
  readonly recordsMoved: number;
  readonly bytesPlanned: number;
  readonly bytesMoved: number;
  readonly replicasLeast: number;
  /** `CopyCheck.progress` of the server that has the most records left to read. */
  readonly recordsChecked: number;
  readonly recordsToCheck: number;
  readonly elapsedMs: number;
  /** See `RebalanceProgress.stalledMs`. */
  readonly stalledMs: number;
  /** Estimate at the present rate and speed; 0 when nothing is left, -1 when unknown. */
  readonly secondsLeft: number;
  /** Reason why nothing moves although something should. */
  readonly waitsFor: Problem | null;
  readonly paused: boolean;
  /** Bytes per second that one server may fetch; 0: as fast as the load allows. */
  readonly rateBytes: number;
}

/** `shortage`: the copies that do not fit on the disks. */
export function viewChangeOf(
  cluster: ClusterCondition,
  shortage: Problem | null,
): ViewChangeStatus {
  const { view, learning, reports } = cluster;
  const { progress, draft, planner, now } = cluster.observed;
  const { change, parameters } = view;
  const { counts } = progress;
  const missing = learning.length > 0;
  const vectors = Array.from(progress.vectors(reports).values()).flat();
  const sum = (of: (count: TransferCount) => number): number =>
    missing ? vectors.reduce((all, count) => all + of(count), 0) : 0;
  const bytesMoved = counts.bytesSent + sum(({ bytesSent }) => bytesSent);
  const elapsedMs = Math.max(0, (change.endedAtMs || draft.wallAt(now)) - change.beganAtMs);
  const status = {
    number: change.number,
    cancelled: change.cancelled,
    replicasPlanned: change.replicasPlanned,
    replicasMoved: change.replicasMoved,
    recordsPlanned: counts.recordsSent + sum(({ recordsPlanned }) => recordsPlanned),
    recordsMoved: counts.recordsSent + sum(({ recordsSent }) => recordsSent),
    bytesPlanned: counts.bytesSent + sum(({ bytesPlanned }) => bytesPlanned),
    bytesMoved,
    replicasLeast: change.replicasLeast,
    ...slowestCheck(cluster),
    elapsedMs: change.number === 0 ? 0 : Math.round(elapsedMs),
    stalledMs: progress.stalledMs(now),
    waitsFor: obstacle(cluster, shortage) ?? drainsWaitFor(cluster),
    paused: parameters.rebalancePaused,
    rateBytes: parameters.rebalanceRateBytes,
  };
  const active = change.phase === ChangePhase.Prime ? 'counting' : 'moving';
  const done = isDropping(cluster) ? 'dropping' : 'idle';
  const rest = planner.isWaiting ? 'waiting' : shortage === null ? done : 'blocked';
  const phase = missing ? (learning.some(cluster.canCopy) ? active : 'blocked') : rest;
  const worked = { ...status, elapsedMs: Math.max(0, status.elapsedMs - progress.waitedMs) };
  return { ...status, phase, secondsLeft: missing ? secondsLeft(worked) : 0 };
}

type CheckCounts = Pick<ViewChangeStatus, 'recordsChecked' | 'recordsToCheck'>;

/** A sum would fall whenever a server has finished, so the one that is furthest behind counts. */
function slowestCheck({ reports, isLive }: ClusterCondition): CheckCounts {
  let slowest = { recordsChecked: 0, recordsToCheck: 0 };
  for (const [server, { recordsChecked, recordsToCheck }] of reports) {
    const isBehind =
      recordsToCheck - recordsChecked > slowest.recordsToCheck - slowest.recordsChecked;
    if (isBehind && isLive(server)) slowest = { recordsChecked, recordsToCheck };
  }
  return slowest;
}

/** Finds a move that makes no progress, whatever the cause (M1). */
export function stalledMove(cluster: ClusterCondition, shortage: Problem | null): Problem | null {
  const { view, learning: rows, observed } = cluster;
  const stalledMs = observed.progress.stalledMs(observed.now);
  if (stalledMs < STALLED_MS) return null;
  const learners = Array.from(new Set(rows.flatMap((row) => awaitedLearners(view, row))));
  // Servers that are down have a problem of their own.
  const servers = learners.filter(cluster.isUp);
  if (servers.length === 0) return null;
  const ends = [...learners, ...rows.flatMap(({ replicas }) => replicas.slice(0, 1))];
  const causes = {
    obstacle: obstacle(cluster, shortage),
    starved: ends.find(cluster.isShortOfCpu),
  };
  return { kind: 'move-stalled', servers, stalledMs, ...causes };
}

/** Returns why nothing moves. */
function obstacle(cluster: ClusterCondition, shortage: Problem | null): Problem | null {
  const { view, learning, reports, observed } = cluster;
  if (learning.length === 0) {
    const kind = cluster.missing.length === 0 ? 'awaits-joins' : 'awaits-missing';
    return observed.planner.isWaiting ? { kind } : shortage;
  }
  const servers = cluster.awaitedBy(learning);
  const down: Problem | null =
    servers.length === 0
      ? null
      : { kind: 'awaits-servers', servers, ...outlookOf(cluster, servers) };
  if (!learning.some(cluster.canCopy)) return shortage ?? down;
  const moves = learning.filter(onlyMoves);
  if (view.parameters.rebalancePaused && moves.length > 0) {
    return { kind: 'rebalance-paused', buckets: bucketsIn(moves) };
  }
  const uncounted =
    view.change.phase === ChangePhase.Prime ? observed.progress.uncounted(reports) : null;
  if (uncounted?.size) return { kind: 'awaits-counts', servers: Array.from(uncounted) };
  if (down !== null) return down;
  const learners = (isHeld: (row: LogRow, server: Ordinal) => boolean): Ordinal[] =>
    Array.from(
      new Set(learning.flatMap((row) => learnersOf(row).filter((one) => isHeld(row, one)))),
    );
  const slow = learners((row, server) => isHeldBack(view, row, server));
  if (slow.length > 0) return { kind: 'awaits-slow', servers: slow };
  const full = learners((row, server) => {
    const { isFull = false, isTight = false } = reports.get(server) ?? {};
    return isFull || (isTight && isNewTo(row, server));
  });
  return full.length > 0 ? { kind: 'awaits-full', servers: full } : null;
}

function drainsWaitFor(cluster: ClusterCondition): Problem | null {
  const { view, reports, learning } = cluster;
  const kept = keptCopies(cluster).find(({ server }) => view.members.get(server)?.drained);
  const member = view.members.values().find(isDraining);
  // Copies that are being made are progress, and not a wait.
  if (kept !== undefined || member === undefined || learning.length > 0) return kept ?? null;
  return drainObstacle(view, member, reports.get(member.ordinal));
}

/** True until all copies that are not wanted are dropped, and the servers have reported that. */
function isDropping({ view, reports, isLive, observed }: ClusterCondition): boolean {
  if (observed.planner.regrouping.defersDrops) return true;
  const members = Array.from(view.members.values());
  if (members.some((member) => isDraining(member) && isLive(member.ordinal))) return true;
  const isFit = (server: Ordinal): boolean =>
    isLive(server) && !isSlow(view, server) && !reports.get(server)?.isClockWrong;
  if (view.logs.values().some((row) => tidied(row, isFit) !== null)) return true;
  // A copy stays beyond the epoch that took it out, until its successors are in sync (M2).
  for (const [server, { copies, unreleased, keptForDamage }] of reports) {
    // A lost key does not keep a move from finishing (M1).
    const kept = new Set(keptForDamage);
    const isUnwanted = copies.some(({ log }) => {
      if (kept.has(log)) return false;
      const { target = [], replicas = [] } = view.logs.get(log) ?? {};
      return !target.includes(server) && target.every((one) => replicas.includes(one));
    });
    if ((isUnwanted || unreleased.some((log) => !kept.has(log))) && isLive(server)) return true;
  }
  return observed.draft.copiesChangedAt.entries().some(([server, epoch]) => {
    return isLive(server) && (reports.get(server)?.epoch ?? 0) < epoch;
  });
}

/** Estimates the seconds left from the speed so far. */
function secondsLeft(status: Omit<ViewChangeStatus, 'phase' | 'secondsLeft'>): number {
  const { replicasPlanned, replicasMoved, bytesPlanned, bytesMoved, elapsedMs, waitsFor } = status;
  if (waitsFor !== null || elapsedMs === 0) return -1;
  // All buckets of a log are handed over at its end, so bytes show the progress until all are sent.
  const isSending = bytesMoved < bytesPlanned;
  const done = isSending ? bytesMoved / bytesPlanned : replicasMoved / Math.max(1, replicasPlanned);
  return done === 0 ? -1 : ((1 - done) * elapsedMs) / done / 1000;
}
