import type { Epoch, Ordinal } from '../../common/ids.js';
import type { DiskUse } from '../../protocol/disk-use.js';
import type { TransferCount } from '../../protocol/messages.js';
import type { NamespaceSize } from '../../protocol/namespace-sizes.js';
import type { Problem, Risk } from '../../reports/problem.js';
import { type Copies, copiesOf, replicasOf } from '../../view/copies.js';
import { poolsOf } from '../../view/key-location.js';
import { rowsWith } from '../../view/neighbours.js';
import { otherSecondaries } from '../../view/ok-to-stop.js';
import { bucketsIn, isDraining, type Member, MemberState } from '../../view/view.js';
import { drainObstacle } from '../rebalance/drains.js';
import type { RebalanceProgress } from '../rebalance/rebalance-progress.js';
import { ClusterCondition, type Observed } from './cluster-condition.js';
import { copyProblems, riskOf } from './copy-problems.js';
import { domainProblems } from './domain-problems.js';
import { stalledMove, viewChangeOf, type ViewChangeStatus } from './rebalance-status.js';
import * as find from './server-problems.js';
import { type SpaceReport, spaceReport } from './space-problems.js';

export interface MemberStatus {
  readonly member: Member;
  readonly buckets: number;
  readonly primaries: number;
  readonly records: number;
  readonly bytes: number;
  /** Null until the server has reported it. */
  readonly disk: DiskUse | null;
  readonly primaryRecords: number;
  readonly silentMs: number;
  /** It sends heartbeats and cannot be reached. */
  readonly isUnreachable: boolean;
  /** The view has it as up, but it sent no heartbeat for `--down-after`, or none yet. */
  readonly isSilent: boolean;
  /** It is silent, but the view leader has just started, and it still has time to register. */
  readonly mayRegister: boolean;
  /** The other secondaries and learners of its logs from which it has received nothing lately. */
  readonly unheardSecondaries: Ordinal[];
  /** It is fetching damaged records from other replicas. */
  readonly isRepairing: boolean;
  /** See `ClockSkews.of`. */
  readonly skewMs: number;
  /** What its drain waits for. Only `Member.emptied` shows that it has finished. */
  readonly drainWaitsFor: Problem | null;
  /** Records of the running view change, planned and done, to other servers and from them. */
  readonly recordsToSend: number;
  readonly recordsSent: number;
  readonly bytesSent: number;
  readonly recordsToGet: number;
  readonly recordsGot: number;
}

/** Status of the cluster, for an operator. */
export interface LeaderStatus {
  readonly clusterId: string;
  readonly epoch: Epoch;
  readonly reason: string;
  readonly members: readonly MemberStatus[];
  readonly bucketCount: number;
  /** See `replicasOf`. */
  readonly replicaCount: number;
  readonly copies: readonly Copies[];
  readonly risk: Risk | null;
  /** Replica count of each further pool; each has another `bucketCount` buckets. */
  readonly poolReplicas: readonly number[];
  readonly records: number;
  /** Buckets that `records` lacks, because no primary has reported them to this view leader. */
  readonly uncounted: number;
  /** Sizes of one copy of each namespace, `default` first. */
  readonly namespaces: readonly NamespaceSize[];
  /** Instant of the last good backup, in ms since 1970; 0: there was none. */
  readonly backupMs: number;
  readonly underReplicated: number;
  readonly unavailable: number;
  /** Number of buckets whose logs commit nothing although writes wait. */
  readonly stalled: number;
  readonly viewChange: ViewChangeStatus;
  readonly lastMove: RebalanceProgress['lastMove'];
  readonly space: SpaceReport;
  readonly problems: readonly Problem[];
}

export function statusOf(observed: Observed): LeaderStatus {
  const cluster = new ClusterCondition(observed);
  const { draft, planner, liveness, now } = observed;
  const { view } = draft;
  const { parameters } = view;
  const { bucketCount } = parameters;
  const members = memberStatuses(cluster);
  const records = members.reduce((sum, { primaryRecords }) => sum + primaryRecords, 0);
  const space = spaceReport(draft, planner.disks, planner.partial?.planned ?? null);
  const stalls = find.commitStalls(cluster);
  const problems = [
    ...copyProblems(cluster),
    ...stalls,
    ...liveness.reachability.problems(now),
    ...find.slowServers(cluster),
    stalledMove(cluster, space.obstacle),
    ...find.fullDisks(cluster),
    ...space.problems,
    ...find.fullNamespaces(cluster),
    ...find.worstSkew(members.map((one) => ({ server: one.member.ordinal, aheadMs: one.skewMs }))),
    ...find.fullShares(cluster),
    ...find.storageFaults(cluster),
    ...find.keptCopies(cluster),
    ...domainProblems(view, observed.viewLeaders),
  ].filter((problem) => problem !== null);
  return {
    clusterId: view.clusterId,
    epoch: view.epoch,
    reason: view.reason,
    members,
    bucketCount,
    replicaCount: replicasOf(view),
    copies: copiesOf(view, cluster.runs),
    risk: riskOf(cluster),
    poolReplicas: poolsOf(view)
      .slice(1)
      .map((pool) => pool.replicaCount),
    records,
    uncounted: view.rows.filter((_, bucket) => !planner.disks.census.has(bucket)).length,
    namespaces: observed.namespaces,
    backupMs: parameters.backupMs ?? 0,
    underReplicated: bucketsIn(cluster.short),
    unavailable: bucketsIn(cluster.logsThatAre('dead', 'closed')),
    stalled: stalls.reduce((sum, { ids }) => sum + ids.length, 0),
    viewChange: viewChangeOf(cluster, space.obstacle),
    lastMove: observed.progress.lastMove,
    space,
    problems,
  };
}

function memberStatuses(cluster: ClusterCondition): MemberStatus[] {
  const { view, reports, isUp, isUnreachable, isLive } = cluster;
  const { progress, liveness, now } = cluster.observed;
  const vectors = new Map([...progress.vectors(reports)].filter(([, { length }]) => length > 0));
  return Array.from(view.members.values(), (member) => {
    const { ordinal, state } = member;
    const report = state === MemberState.Up ? reports.get(ordinal) : undefined;
    const logs = rowsWith(view, ordinal);
    return {
      member,
      buckets: bucketsIn(logs.filter(({ replicas }) => replicas.includes(ordinal))),
      primaries: bucketsIn(logs.filter(({ replicas }) => replicas[0] === ordinal)),
      records: report?.records ?? 0,
      bytes: report?.bytes ?? 0,
      disk: report?.disk ?? null,
      primaryRecords: recordsLedBy(ordinal, cluster),
      skewMs: isLive(ordinal) ? liveness.skews.of(ordinal) : 0,
      silentMs: Math.round(liveness.absentMs(ordinal, now)),
      isUnreachable: isUnreachable(ordinal),
      isSilent: state === MemberState.Up && !isUp(ordinal),
      mayRegister: isLive(ordinal) && !isUp(ordinal),
      unheardSecondaries: otherSecondaries(view, ordinal).filter(
        (other) => !report?.heard.includes(other),
      ),
      isRepairing: report?.isRepairing ?? false,
      drainWaitsFor: isDraining(member) ? drainObstacle(view, member, reports.get(ordinal)) : null,
      ...work(ordinal, vectors, progress),
    };
  });
}

/**
 * Returns the records of the buckets of which a server is the primary. The sums that servers report
 * are of different epochs, so during a move they may count a bucket twice.
 */
function recordsLedBy(server: Ordinal, { view, observed }: ClusterCondition): number {
  const { census } = observed.planner.disks;
  return rowsWith(view, server)
    .flatMap(({ replicas, buckets }) => (replicas[0] === server ? buckets : []))
    .reduce((sum, bucket) => sum + (census.get(bucket)?.records ?? 0), 0);
}

/** Sums up what a server has sent and taken, and its row and column of the message vectors. */
function work(
  server: Ordinal,
  vectors: ReadonlyMap<Ordinal, readonly TransferCount[]>,
  progress: RebalanceProgress,
): Pick<
  MemberStatus,
  'recordsToSend' | 'recordsSent' | 'bytesSent' | 'recordsToGet' | 'recordsGot'
> {
  const handedOver = progress.of(server);
  const sum = {
    recordsToSend: handedOver.recordsSent,
    recordsSent: handedOver.recordsSent,
    bytesSent: handedOver.bytesSent,
    recordsToGet: handedOver.recordsTaken,
    recordsGot: handedOver.recordsTaken,
  };
  for (const [from, transfers] of vectors) {
    for (const { to, recordsPlanned, recordsSent, bytesSent } of transfers) {
      if (from === server) {
        sum.recordsToSend += recordsPlanned;
        sum.recordsSent += recordsSent;
        sum.bytesSent += bytesSent;
      }
      if (to !== server) continue;
      sum.recordsToGet += recordsPlanned;
      sum.recordsGot += recordsSent;
    }
  }
  return sum;
}
