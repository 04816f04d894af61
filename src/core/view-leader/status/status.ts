import { isCausalStore, strongStore } from '../../protocol/causal-record.js';
import { Account, type Observations } from './cluster-condition.js';
import { copiesWaitFor, NAMED, problemsOf, riskOf } from './copy-problems.js';
import { domainWarnings } from './domain-problems.js';
import { cpuAdvice } from '../failures/heartbeat-delays.js';
import { type Copies, copiesOf, replicasOf } from '../../view/copies.js';
import { drainObstacle } from '../commands/server-removal.js';
import type { FailureDomains } from '../../view/failure-domains.js';
import { type ClockSkews, skewWarning } from '../failures/clock-skews.js';
import type { RebalanceProgress } from '../rebalance/rebalance-progress.js';
import type { BucketId, Epoch, Ordinal } from '../../common/ids.js';
import type { Usage } from '../../common/shares.js';
import { type CommitStall, describeStall } from '../../protocol/commit-stall.js';
import type { DiskUse } from '../../protocol/disk-use.js';
import type { BucketCount, TransferCount } from '../../protocol/messages.js';
import type { SpaceReport } from './space-problems.js';
import { sizeText } from '../../common/size-text.js';
import type { NamespaceSize } from '../../protocol/namespace-sizes.js';
import { namespaceNamed } from '../../view/namespace.js';
import { poolsOf } from '../../view/key-location.js';
import { rowsWith } from '../../view/neighbours.js';
import { otherSecondaries } from '../../view/ok-to-stop.js';
import { tidied } from '../../view/replica-set-changes.js';
import {
  awaitedLearners,
  describeSlow,
  isHeldBack,
  isSlow,
  probationMs,
  slownessOf,
} from '../../view/slow-members.js';
import {
  bucketsIn,
  ChangePhase,
  isDraining,
  isNewTo,
  learnersOf,
  type LogRow,
  type Member,
  MemberState,
  onlyMoves,
  type View,
} from '../../view/view.js';

/** Part of its quota from which a namespace has a warning. */
const NEARLY_FULL = 0.8;
/** A move without progress for this time has a warning, ms. */
const STALLED_MS = 60_000;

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
  /** What its drain waits for, for people. Only `Member.emptied` shows that it has finished. */
  readonly drainWaitsFor: string;
  /** Records of the running view change, planned and done, to other servers and from them. */
  readonly recordsToSend: number;
  readonly recordsSent: number;
  readonly bytesSent: number;
  readonly recordsToGet: number;
  readonly recordsGot: number;
}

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
  /** Reason why nothing moves although something should; '' when there is none. */
  readonly waitsFor: string;
  readonly paused: boolean;
  /** Bytes per second that one server may fetch; 0: as fast as the load allows. */
  readonly rateBytes: number;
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
  /** See `riskOf`. */
  readonly risk: string;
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
  readonly brake: string;
  readonly space: SpaceReport;
  readonly warnings: readonly string[];
}

export interface StatusInputs extends Observations {
  readonly now: number;
  readonly brake: string;
  /** Reason why nothing can be placed; '' when there is none. */
  readonly lacks: string;
  readonly space: SpaceReport;
  /** A plan is due, and waits for more servers to join. */
  readonly waiting: boolean;
  /** True if servers will lose copies once their logs are split. */
  readonly defersDrops: boolean;
  /** Size of each bucket, as its primary has last reported it. */
  readonly census: ReadonlyMap<BucketId, BucketCount>;
  readonly namespaces: readonly NamespaceSize[];
  /** Last epoch in which each server completed or lost a copy. */
  readonly copiesChangedAt: ReadonlyMap<Ordinal, Epoch>;
  readonly change: RebalanceProgress;
  readonly wallMs: number;
  /** Warnings about unreachable servers and cut links, one sentence each. */
  readonly unreachable: readonly string[];
  /** Nearly full shares of the view leader's own resources. */
  readonly usages: readonly Usage[];
  readonly skews: ClockSkews;
  /** Where the live view leaders run. */
  readonly viewLeaders: readonly FailureDomains[];
}

export function statusOf(view: View, inputs: StatusInputs): LeaderStatus {
  const { parameters } = view;
  const { bucketCount } = parameters;
  const account = new Account(view, inputs);
  const members = memberStatuses(account, inputs);
  const records = members.reduce((sum, { primaryRecords }) => sum + primaryRecords, 0);
  const { brake } = inputs;
  const stalls = commitStalls(view, inputs);
  const warnings = [
    ...problemsOf(account, inputs.lacks),
    brake,
    ...stalls.map(([server, stall]) => describeStall(server, stall)),
    ...inputs.unreachable,
    ...slowServers(view, inputs),
    stalledMove(account, inputs),
    ...fullDisks(view, inputs),
    ...inputs.space.warnings,
    ...fullNamespaces(view, inputs),
    skewWarning(members),
    ...fullShares(inputs),
    ...storageWarnings(view, inputs),
    ...keptCopies(inputs).map(([, text]) => text),
    ...domainWarnings(view, inputs.viewLeaders),
  ].filter((text) => text !== '');
  return {
    clusterId: view.clusterId,
    epoch: view.epoch,
    reason: view.reason,
    members,
    bucketCount,
    replicaCount: replicasOf(view),
    copies: copiesOf(view, account.runs),
    risk: riskOf(account),
    poolReplicas: poolsOf(view)
      .slice(1)
      .map((pool) => pool.replicaCount),
    records,
    uncounted: view.rows.filter((_, bucket) => !inputs.census.has(bucket)).length,
    namespaces: inputs.namespaces,
    backupMs: parameters.backupMs ?? 0,
    underReplicated: bucketsIn(account.short),
    unavailable: bucketsIn(account.logsThatAre('dead', 'closed')),
    stalled: stalls.reduce((sum, [, { buckets }]) => sum + buckets.length, 0),
    viewChange: viewChange(account, inputs),
    lastMove: inputs.change.lastMove,
    brake,
    space: inputs.space,
    warnings,
  };
}

/** Returns the stalls that live servers report, for the buckets that they still lead (U4). */
function commitStalls({ rows }: View, { reports, isLive }: StatusInputs): [Ordinal, CommitStall][] {
  return Array.from(reports).flatMap(([server, { stall }]): [Ordinal, CommitStall][] => {
    if (stall === null || !isLive(server)) return [];
    const buckets = stall.buckets.filter((bucket) => rows[bucket]?.replicas[0] === server);
    return buckets.length === 0 ? [] : [[server, { ...stall, buckets }]];
  });
}

/** Names slow servers, the evidence, and the effect (H2). */
function slowServers(view: View, inputs: StatusInputs): string[] {
  const { members, rows } = view;
  return Array.from(members.values()).flatMap((member) => {
    const slowness = slownessOf(member);
    if (slowness === undefined) return [];
    const needed = rows.filter(({ replicas }) => replicas.includes(member.ordinal)).length;
    const effect =
      needed === 0
        ? 'writes do not wait for it'
        : `writes to ${needed} buckets wait for it, because they have too few other replicas`;
    const end = `it counts as healthy when it has kept up for ${probationMs(slowness) / 1000} s`;
    const hint =
      linkAdvice(member.ordinal, view, inputs) ??
      cpuAdvice([member.ordinal], inputs.isShortOfCpu) ??
      'check its disk, CPU and network; if it is only far away, and writes should wait for it: ' +
        '`kvs-client settings set slow-after=off`';
    return [`${describeSlow(member, slowness)}; ${effect}; ${end}; ${hint}`];
  });
}

/**
 * Returns the advice if a slow server and another secondary receive nothing from each other. A cut
 * link can first look like slowness. The slow server then leads no log, so `Reachability` may never
 * hear of that link.
 */
function linkAdvice(slow: Ordinal, view: View, inputs: StatusInputs): string | null {
  const misses = (server: Ordinal, other: Ordinal): boolean =>
    inputs.isLive(server) && inputs.reports.get(server)?.heard.includes(other) === false;
  const other = otherSecondaries(view, slow).find((one) => misses(one, slow) && misses(slow, one));
  if (other === undefined) return null;
  const advice = cpuAdvice([slow, other], inputs.isShortOfCpu) ?? 'check the network between them';
  return `servers ${slow} and ${other} cannot reach each other: ${advice}`;
}

/** Warns of a move that makes no progress, whatever the cause (M1). */
function stalledMove(account: Account, inputs: StatusInputs): string {
  const stalledMs = inputs.change.stalledMs(inputs.now);
  if (stalledMs < STALLED_MS) return '';
  const { view, learning: rows } = account;
  const learners = Array.from(new Set(rows.flatMap((row) => awaitedLearners(view, row))));
  // Servers that are down have a warning of their own.
  const named = learners.filter(account.isUp).slice(0, NAMED).join(', ');
  if (named === '') return '';
  const seconds = Math.round(stalledMs / 1000);
  const what = `the copy to server ${named} has made no progress for ${seconds} s`;
  const ends = [...learners, ...rows.flatMap(({ replicas }) => replicas.slice(0, 1))];
  const check = cpuAdvice(ends, inputs.isShortOfCpu) ?? 'check its log, disk and network';
  return `${what}: ${obstacle(account, inputs) || check}`;
}

/** Names servers that have no space for more data, and the effect on their buckets. */
function fullDisks({ rows }: View, { reports, isLive }: StatusInputs): string[] {
  return Array.from(reports).flatMap(([server, { isFull }]) => {
    if (!isFull || !isLive(server)) return [];
    const what = `the disk of server ${server} is nearly full`;
    const buckets = rows.filter(({ replicas }) => replicas.includes(server)).length;
    if (buckets === 0) return [`${what}: it gets no buckets; free up disk space`];
    const effect = `its ${buckets} buckets take only deletes`;
    return [`${what}: ${effect}; free up disk space, or delete records`];
  });
}

/** Names namespaces that have reached their quota, or nearly (Q1). */
function fullNamespaces(view: View, { namespaces }: StatusInputs): string[] {
  return namespaces.flatMap(({ name, bytes, maxBytes }) => {
    if (maxBytes === 0 || bytes < NEARLY_FULL * maxBytes) return [];
    const use = `${sizeText(bytes)} of ${sizeText(maxBytes)}`;
    const what =
      bytes < maxBytes
        ? `is nearly full (${use}): at its quota it accepts only deletes`
        : `is full (${use}): it accepts only deletes`;
    const isOrdered = namespaceNamed(view, name)?.history !== undefined;
    const free = isOrdered ? 'delete keys and then compact its history' : 'delete keys';
    const twice = Math.ceil((2 * Math.max(bytes, maxBytes)) / 2 ** 20);
    const raise = `\`kvs-client namespace set ${name} --max-size ${twice}MiB\``;
    return [`namespace ${name} ${what}; ${free}, or raise the quota: ${raise}`];
  });
}

/** Names the resources of which a user has nearly used up its share (R2). */
function fullShares({ reports, isLive, usages }: StatusInputs): string[] {
  const ofServers = Array.from(reports).flatMap(([server, report]) => {
    const where = `server ${server}`;
    return isLive(server) ? report.usages.map((usage) => shareWarning(usage, where)) : [];
  });
  // Several logs of a server may report the same.
  return [...new Set(ofServers), ...usages.map((usage) => shareWarning(usage, 'the view leader'))];
}

function shareWarning({ resource, user, percent }: Usage, where: string): string {
  const who = user === '' ? 'clients use' : `user ${user} uses`;
  const whole = user === '' ? 'the' : 'its share of the';
  const what = `${percent} % of ${whole} ${resource} on ${where}`;
  return (
    `${who} ${what}; at 100 %, requests that need more are refused: see "Shared ` +
    'resources" in docs/limits.md'
  );
}

/** Names the live servers that keep a copy for its lost keys (M2), each with its warning. */
function keptCopies({ reports, isLive }: StatusInputs): [Ordinal, string][] {
  return Array.from(reports)
    .filter(([server, { keptForDamage }]) => keptForDamage.length > 0 && isLive(server))
    .map(([server]) => [
      server,
      `server ${server} keeps a former copy of moved data, because some keys are damaged on the ` +
        'current replicas, whose log output lists them; to release the copy, overwrite or ' +
        'delete those keys, or restore their ordered namespace',
    ]);
}

/** Names faults that servers found when they checked their stored data (D7). */
function storageWarnings(view: View, { reports }: StatusInputs): string[] {
  return Array.from(reports).flatMap(([server, { damaged, differences }]) => [
    ...damaged.map((storeId) => {
      const bucket = isCausalStore(storeId) ? strongStore(storeId) : storeId;
      const where = `records of bucket ${bucket} on server ${server} are damaged`;
      const alone = (view.rows[bucket]?.replicas.length ?? 0) < 2;
      const next = alone
        ? 'the server has the only in-sync copy'
        : 'the server is fetching them from the other replicas';
      return `${where}: ${next}; its log output lists any keys that are lost`;
    }),
    ...differences.map(({ bucket, sequence, server: other }) => {
      const who = `server ${other} and its primary, server ${server}`;
      return `bucket ${bucket}: ${who}, hold different records at log entry ${sequence}`;
    }),
  ]);
}

function memberStatuses({ view, isUp }: Account, inputs: StatusInputs): MemberStatus[] {
  const { reports, silentMs, isUnreachable, isLive, change } = inputs;
  const vectors = new Map([...change.vectors(reports)].filter(([, { length }]) => length > 0));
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
      primaryRecords: recordsLedBy(ordinal, view, inputs),
      skewMs: inputs.isLive(ordinal) ? inputs.skews.of(ordinal) : 0,
      silentMs: Math.round(silentMs(ordinal)),
      isUnreachable: isUnreachable(ordinal),
      isSilent: state === MemberState.Up && !isUp(ordinal),
      mayRegister: isLive(ordinal) && !isUp(ordinal),
      unheardSecondaries: otherSecondaries(view, ordinal).filter(
        (other) => !report?.heard.includes(other),
      ),
      isRepairing: report?.isRepairing ?? false,
      drainWaitsFor: isDraining(member)
        ? drainObstacle(view, member, inputs.reports.get(ordinal))
        : '',
      ...work(ordinal, vectors, change),
    };
  });
}

/**
 * Returns the records of the buckets of which a server is the primary. The sums that servers report
 * are of different epochs, so during a move they may count a bucket twice.
 */
function recordsLedBy(server: Ordinal, view: View, { census }: StatusInputs): number {
  return rowsWith(view, server)
    .flatMap(({ replicas, buckets }) => (replicas[0] === server ? buckets : []))
    .reduce((sum, bucket) => sum + (census.get(bucket)?.records ?? 0), 0);
}

/** True until all copies that are not wanted are dropped, and the servers have reported that. */
function isDropping(view: View, inputs: StatusInputs): boolean {
  const { copiesChangedAt, defersDrops, reports, isLive } = inputs;
  if (defersDrops) return true;
  const members = Array.from(view.members.values());
  if (members.some((member) => isDraining(member) && isLive(member.ordinal))) return true;
  const isFit = (server: Ordinal): boolean =>
    isLive(server) && !isSlow(view, server) && !reports.get(server)?.isClockWrong;
  if (Array.from(view.logs.values()).some((row) => tidied(row, isFit) !== null)) return true;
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
  return Array.from(copiesChangedAt).some(([server, epoch]) => {
    return isLive(server) && (reports.get(server)?.epoch ?? 0) < epoch;
  });
}

/** Sums up what a server has sent and taken, and its row and column of the message vectors. */
function work(
  server: Ordinal,
  vectors: ReadonlyMap<Ordinal, readonly TransferCount[]>,
  change: RebalanceProgress,
): Pick<
  MemberStatus,
  'recordsToSend' | 'recordsSent' | 'bytesSent' | 'recordsToGet' | 'recordsGot'
> {
  const handedOver = change.of(server);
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

/** Reason why nothing moves; '' when there is none. */
function obstacle(account: Account, { waiting, change, reports, space }: StatusInputs): string {
  const { view, learning } = account;
  const joins =
    account.missing.length === 0 ? 'more servers may be about to join' : 'servers are missing';
  if (learning.length === 0) return waiting ? joins : space.obstacle;
  const down = copiesWaitFor(account);
  if (!learning.some(account.canCopy)) return space.obstacle || down;
  const moves = learning.filter(onlyMoves);
  if (view.parameters.rebalancePaused && moves.length > 0) {
    const what = `rebalancing is paused: ${bucketsIn(moves)} buckets stay where they are`;
    return `${what}; to continue: \`kvs-client rebalance resume\``;
  }
  if (view.change.phase === ChangePhase.Prime) {
    const who = Array.from(change.uncounted(reports));
    if (who.length > 0)
      return `servers have not yet counted the data that they must move: ${who.join(', ')}`;
  }
  if (down !== '') return down;
  const slow = learning.flatMap((row) =>
    learnersOf(row).filter((one) => isHeldBack(view, row, one)),
  );
  if (slow.length > 0) return `servers are slow: ${Array.from(new Set(slow)).join(', ')}`;
  const lacksSpace = (row: LogRow, server: Ordinal): boolean => {
    const { isFull = false, isTight = false } = reports.get(server) ?? {};
    return isFull || (isTight && isNewTo(row, server));
  };
  const full = new Set(
    learning.flatMap((row) => learnersOf(row).filter((one) => lacksSpace(row, one))),
  );
  if (full.size > 0) return `disks of servers are nearly full: ${Array.from(full).join(', ')}`;
  return '';
}

function viewChange(account: Account, inputs: StatusInputs): ViewChangeStatus {
  const { view, learning } = account;
  const { reports, waiting, wallMs } = inputs;
  const { change, parameters } = view;
  const { counts } = inputs.change;
  const missing = learning.length > 0;
  const vectors = Array.from(inputs.change.vectors(reports).values()).flat();
  const sum = (of: (count: TransferCount) => number): number =>
    missing ? vectors.reduce((all, count) => all + of(count), 0) : 0;
  const bytesMoved = counts.bytesSent + sum(({ bytesSent }) => bytesSent);
  const elapsedMs = Math.max(0, (change.endedAtMs || wallMs) - change.beganAtMs);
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
    ...slowestCheck(inputs),
    elapsedMs: change.number === 0 ? 0 : Math.round(elapsedMs),
    stalledMs: inputs.change.stalledMs(inputs.now),
    waitsFor: obstacle(account, inputs) || drainsWaitFor(view, inputs, missing),
    paused: parameters.rebalancePaused,
    rateBytes: parameters.rebalanceRateBytes,
  };
  const active = change.phase === ChangePhase.Prime ? 'counting' : 'moving';
  const done = isDropping(view, inputs) ? 'dropping' : 'idle';
  const rest = waiting ? 'waiting' : inputs.space.obstacle === '' ? done : 'blocked';
  const phase = missing ? (learning.some(account.canCopy) ? active : 'blocked') : rest;
  const worked = { ...status, elapsedMs: Math.max(0, status.elapsedMs - inputs.change.waitedMs) };
  return { ...status, phase, secondsLeft: missing ? secondsLeft(worked) : 0 };
}

type CheckCounts = Pick<ViewChangeStatus, 'recordsChecked' | 'recordsToCheck'>;

/** A sum would fall whenever a server has finished, so the one that is furthest behind counts. */
function slowestCheck({ reports, isLive }: StatusInputs): CheckCounts {
  let slowest = { recordsChecked: 0, recordsToCheck: 0 };
  for (const [server, { recordsChecked, recordsToCheck }] of reports) {
    const isBehind =
      recordsToCheck - recordsChecked > slowest.recordsToCheck - slowest.recordsChecked;
    if (isBehind && isLive(server)) slowest = { recordsChecked, recordsToCheck };
  }
  return slowest;
}

/** `isMoving`: copies are being made, which is progress and not a wait. */
function drainsWaitFor(view: View, inputs: StatusInputs, isMoving: boolean): string {
  const keptForDamage = keptCopies(inputs).find(([server]) => view.members.get(server)?.drained);
  const member = Array.from(view.members.values()).find(isDraining);
  if (keptForDamage !== undefined || member === undefined || isMoving)
    return keptForDamage?.[1] ?? '';
  return drainObstacle(view, member, inputs.reports.get(member.ordinal));
}

/** Estimates the seconds left from the speed so far. */
function secondsLeft(status: Omit<ViewChangeStatus, 'phase' | 'secondsLeft'>): number {
  const { replicasPlanned, replicasMoved, bytesPlanned, bytesMoved, elapsedMs, waitsFor } = status;
  if (waitsFor !== '' || elapsedMs === 0) return -1;
  // All buckets of a log are handed over at its end, so bytes show the progress until all are sent.
  const isSending = bytesMoved < bytesPlanned;
  const done = isSending ? bytesMoved / bytesPlanned : replicasMoved / Math.max(1, replicasPlanned);
  return done === 0 ? -1 : ((1 - done) * elapsedMs) / done / 1000;
}
