import { ClusterSettings, type SettingsChange, withSettings } from './commands/cluster-settings.js';
import type { Usage } from '../common/shares.js';
import { RebalanceProgress } from './rebalance/rebalance-progress.js';
import { NextView } from './next-view.js';
import { type BucketId, type Epoch, type LogId, NOBODY, type Ordinal } from '../common/ids.js';
import { Deaths } from './failures/deaths.js';
import { type DetectorSettings, FailureDetector } from './failures/failure-detector.js';
import type { FailureDomains } from '../view/failure-domains.js';
import { FoundingGuard } from './founding-guard.js';
import {
  type BucketCount,
  type Heartbeat,
  isUnfinished,
  type LeaderMessage,
  type Reconfigure,
  type ViewUpdate,
} from '../protocol/messages.js';
import { ClockSkews } from './failures/clock-skews.js';
import { LogMarks } from './failures/log-marks.js';
import { namespaceSizes, ReportedSizes } from '../protocol/namespace-sizes.js';
import { NamespaceCommands } from './commands/namespace-commands.js';
import { OperatorCommands } from './commands/operator-commands.js';
import type { ConnectFailure, LeaderOutbox } from './outbox.js';
import { type PreviewAnswer, previewOf, type Supposition } from './rebalance/preview.js';
import { Reachability } from './failures/reachability.js';
import {
  buildRefusal,
  isSame,
  refusalOf,
  type RegisterAnswer,
  type Registrant,
  renamedWith,
} from './registration.js';
import { Planner } from './rebalance/planner.js';
import { SealedLogs } from './failures/sealed-logs.js';
import { ShardCommands } from './commands/shard-commands.js';
import { afterRestart, type Finding, SlowServers } from './failures/slow-servers.js';
import { type LeaderStatus, statusOf } from './status/status.js';
import {
  dropForgotten,
  isSuccessor,
  learnersOf,
  type LogRow,
  type Member,
  MemberState,
  NO_VIEW,
  protocolOf,
  stageOf,
  type View,
  type ViewDelta,
  type ViewParameters,
} from '../view/view.js';
import { follows } from '../view/log-layout.js';
import { SETTLE_MS } from '../view/seals.js';
import {
  finalize,
  type Finalized,
  type LeaderBuild,
  upgradeOf,
  type UpgradeStatus,
} from './commands/upgrade.js';
import { endDrains, limitRetired, noteAbsorbed, noteKept } from './commands/server-removal.js';
import { UserCommands } from './commands/user-commands.js';
import { type FloorSettings, WriteFloors } from './failures/write-floors.js';
import {
  ABSENT_MS,
  isReplaceable,
  learns,
  type RowChange,
  tidied,
  withAdmitted,
  withoutDown,
  withoutEvicted,
  withVerified,
} from '../view/replica-set-changes.js';

export type { LeaderNotice, LeaderOutbox, LeaderRefusal, LeaderReply } from './outbox.js';
export type { LeaderStatus } from './status/status.js';

export interface LeaderSettings extends DetectorSettings, FloorSettings {
  /** The settings of a new cluster; an existing one has them in its view, see `ClusterSettings`. */
  readonly parameters: ViewParameters;
  /** Servers that join within this time of each other cause one rebalance, ms (V6). */
  readonly joinWindowMs: number;
  /** Learners that catch up within this time of each other become replicas in one view, ms (V6). */
  readonly handoverWindowMs: number;
  /**
   * How long a view leader with no stored view waits before it creates a new cluster, ms, in case
   * servers of an existing cluster register: see `FoundingGuard`. Default: 0.
   */
  readonly foundingDelayMs?: number;
}

/**
 * A hypothetical membership that adds and removes no server, to preview a change of settings alone.
 */
const PRESENT: Supposition = { added: 0, without: [], only: null };

/** Most logs whose primary is changed in one epoch. */
const SWAPS = 64;

/**
 * The view leader as a synchronous state machine. It keeps two tables: which servers hold a bucket,
 * and which should. Their difference is the remaining work, so there is no separate plan that a
 * crash could lose. All changes between two calls of `flush` make one epoch.
 */
export class ViewLeader {
  /** Set by the driver: returns the use of resources outside this state machine, such as ports. */
  outerUsages: () => readonly Usage[] = () => [];
  /** Set by the driver: returns where the live view leaders run, this one included. */
  viewLeaders: () => readonly FailureDomains[] = () => [];
  /** Set by the driver: returns how long this process has continuously had unread input, ms. */
  backlogMs: () => number = () => 0;
  private readonly draft: NextView;
  private readonly detector: FailureDetector;
  private readonly deaths: Deaths;
  private readonly reports = new Map<Ordinal, Heartbeat>();
  private readonly skews = new ClockSkews();
  private readonly starts = new Map<Ordinal, number>();
  /** Size of each bucket, as its primary reported it last. */
  private readonly census = new Map<BucketId, BucketCount>();
  private readonly sizes = new ReportedSizes();
  /** Servers whose heartbeat stream has closed since they registered. */
  private readonly hungUp = new Set<Ordinal>();
  private readonly leaving = new Set<Ordinal>();
  /**
   * Servers that will become the only replica of a log, because their network link to the other
   * replica is cut. The change waits for the server's next heartbeat, as proof that it is alive.
   */
  private readonly remaining = new Set<Ordinal>();
  /** Delta from the previous view to the present one. */
  private lastDelta: ViewDelta | null = null;
  /** Cached messages to servers: the whole current view, and its delta from the previous one. */
  private whole: ViewUpdate | null = null;
  private newest: ViewUpdate | null = null;
  private readonly change: RebalanceProgress;
  private readonly planner: Planner;
  /**
   * Servers that should not be primaries for now, because their clock is wrong, or because they
   * cannot reach some other primary. Transactions need all primaries to reach each other.
   */
  private followers = new Set<Ordinal>();
  /**
   * The value of `draft.revision` when `settle` last found nothing to do. `settle` returns early
   * while `draft.revision` still has this value.
   */
  private settledAt = -1;
  private readonly reachability: Reachability;
  private readonly floors: WriteFloors;
  private readonly slow: SlowServers;
  private readonly seals: SealedLogs;
  private readonly marks: LogMarks;
  /**
   * True while a cleanly stopping replica is kept in a replica set, so that it can still receive
   * the log's last entries.
   */
  private isSettling = false;
  private brake = '';
  readonly founding: FoundingGuard;
  readonly operator: OperatorCommands;
  readonly clusterSettings: ClusterSettings;
  readonly shards: ShardCommands;
  readonly namespaces: NamespaceCommands;
  readonly users: UserCommands;
  private wallOffsetMs = 0;
  /** Time of the last flush, monotonic ms. */
  private flushedMs = 0;

  constructor(
    private readonly settings: LeaderSettings,
    recovered: View | null,
    newClusterId: string,
    now: number,
    isTakeover = false,
  ) {
    this.detector = new FailureDetector(settings);
    const { parameters } = settings;
    const created = { ...NO_VIEW, clusterId: newClusterId, parameters, reason: 'created' };
    const view = recovered ?? created;
    this.draft = new NextView(view);
    this.change = new RebalanceProgress(this.draft);
    this.reachability = new Reachability(this.draft, settings, this.detector.strain);
    this.deaths = new Deaths(this.draft, this.reports);
    this.marks = new LogMarks(this.draft, this.reports);
    this.floors = new WriteFloors(this.draft, this.reachability, settings);
    this.slow = new SlowServers(this.draft, {
      isLive: this.isLive,
      connectSoon: (server) => this.reachability.hasten(server),
      shrunk: (row, change) => this.shrunk(row, change),
    });
    this.seals = new SealedLogs(this.draft, {
      reports: this.reports,
      isLive: this.isLive,
      isStopping: (server, at) => this.isStopping(server, at),
    });
    const delayMs = this.draft.isFounded ? 0 : (settings.foundingDelayMs ?? 0);
    this.founding = new FoundingGuard(view.clusterId, now + delayMs);
    const planner = new Planner(
      this.draft,
      this.change,
      () => this.shards,
      this.reports,
      this.founding,
      this.census,
    );
    this.planner = planner;
    this.namespaces = new NamespaceCommands(this.draft, () => planner.foundPools(), planner.plan);
    this.users = new UserCommands(this.draft);
    this.clusterSettings = new ClusterSettings(this.draft, planner, () => {
      return { now: this.flushedMs, wallMs: this.flushedMs + this.wallOffsetMs };
    });
    this.shards = new ShardCommands(this.draft, planner);
    this.operator = new OperatorCommands(this.draft, {
      plan: planner.plan,
      planReturn: () => planner.planReturn(),
      spaceObjection: (servers, supposed) => planner.spaceObjection(servers, supposed),
      tableObjection: (table) => planner.tableObjection(table),
      settleRows: () => this.settleRows(),
      isLive: this.isLive,
      reachesMark: (server, row) => this.marks.reaches(server, row),
      skipLostVersions: (buckets) => this.clusterSettings.skipLostVersions(buckets),
      isUnreachable: (server) => this.reachability.lost.has(server),
      hasJustResumed: () => this.detector.hasJustResumed,
      reports: this.reports,
      change: this.change,
      forgetPlan: () => planner.forgetPlan(),
      restoreTargets: () => planner.regrouping.leaving.restore(),
      deferred: () => planner.regrouping.deferred,
    });
    for (const { ordinal, state } of view.members.values()) {
      if (isTakeover) this.detector.expectAtOnce(ordinal, state === MemberState.Down, now);
      else this.detector.expect(ordinal, state === MemberState.Down, now);
      this.deaths.suspect(ordinal, false, now);
    }
    if (recovered === null) return;
    // Plans the placement again, because the previous view leader may have exited with a plan
    // pending. Not if an operator has cancelled the rebalance.
    if (!view.change.cancelled) this.planSoon(now);
  }

  /** The newest view, durable or about to be. */
  get view(): View {
    return this.draft.view;
  }

  /**
   * Registers a server that joins or returns. `certificate` is the name in its certificate, to
   * which its id is bound from now on; null if the cluster has no certificates.
   */
  register(request: Registrant, certificate: string | null, now: number): RegisterAnswer {
    const known = this.draft.memberById(request.id);
    const refusal =
      (this.draft.isFounded ? null : this.founding.refusalOf(request, now)) ??
      refusalOf(request, certificate, known, this.draft.view) ??
      buildRefusal(request, protocolOf(this.draft));
    if (refusal !== null) return refusal;
    const ordinal = known?.ordinal ?? this.draft.nextOrdinal();
    const { id, address, zone, machine, weight, incarnation, build } = request;
    const { drained = false, shard = 0, pinned = false, givenUp = 0, emptied } = known ?? {};
    const isNew = known?.incarnation !== incarnation || known.address !== address;
    this.reachability.registered(ordinal, isNew, now);
    const isLost = known !== undefined && this.reachability.lost.has(ordinal);
    const state = isLost ? known.state : MemberState.Up;
    const self = {
      ordinal,
      id,
      address,
      zone,
      machine,
      weight,
      incarnation,
      ...(build && { build }),
      ...(request.launch && { launch: request.launch }),
    };
    const bound = certificate ?? known?.certificate ?? '';
    let slowness = known?.slowness;
    if (slowness && isNew) slowness = afterRestart(slowness, now + this.wallOffsetMs);
    const kept = { drained, shard, pinned, givenUp, ...(slowness && { slowness }) };
    const { keptBuckets, resumedIn } = known ?? {};
    const losses = { ...(keptBuckets && { keptBuckets }), ...(resumedIn && { resumedIn }) };
    const member = {
      ...self,
      ...kept,
      ...losses,
      ...(emptied && { emptied }),
      state,
      certificate: bound,
    };
    const hasCrashed =
      this.starts.has(ordinal) && known?.incarnation !== incarnation && !this.leaving.has(ordinal);
    this.leaving.delete(ordinal);
    this.hungUp.delete(ordinal);
    this.deaths.heard(ordinal, now);
    if (!isLost) this.detector.heard(ordinal, now);
    // The server has restarted, so its last heartbeat and any proposals to admit it as a replica
    // are discarded.
    if (known?.incarnation !== incarnation || this.starts.get(ordinal) !== request.start) {
      // A server that starts from an old copy of its disk reuses an `incarnation`, so its entry in
      // the view would not change. Rewriting the entry makes the registration wait for the pending
      // view, which may list this server as an in-sync replica.
      if (
        known?.incarnation === incarnation &&
        this.starts.has(ordinal) &&
        this.draft.changesRows
      ) {
        this.draft.setMember(known, `server ${ordinal} restarted`);
      }
      this.starts.set(ordinal, request.start);
      this.reports.delete(ordinal);
      this.draft.voidProposals((learner) => learner === ordinal);
      if (known !== undefined && (request.isFirst || known.incarnation !== incarnation)) {
        this.marks.onStarted(ordinal, known.incarnation >= incarnation);
      }
    }
    this.seals.onRegistered(ordinal);
    if (known === undefined) this.welcome(member, now);
    else if (!isSame(known, member)) {
      const isMoved = known.machine !== machine && !this.renameMachine(known, machine);
      if (known.state !== MemberState.Up) this.welcomeBack({ ...member, state: known.state }, now);
      else if (hasCrashed) {
        this.draft.setMember(member, `server ${ordinal} restarted after it crashed or was killed`);
        this.draft.markFault();
      } else {
        const what = known.incarnation === incarnation && isNew ? 'has a new address' : 'restarted';
        this.draft.setMember(member, `server ${ordinal} ${what}`);
      }
      if (known.weight !== weight || known.zone !== zone || isMoved) this.planSoon(now);
    }
    const { clusterId } = this.draft.view;
    return { ok: true, ordinal, clusterId, view: this.draft.view };
  }

  /**
   * Call while a registration waits for the view store. The call counts as a heartbeat, because
   * a server sends no heartbeats until it is registered.
   */
  onWaiting(server: Ordinal, now: number): void {
    if (this.draft.isUp(server)) this.detector.heard(server, now);
  }

  step(from: Ordinal, message: LeaderMessage, now: number, outbox: LeaderOutbox): void {
    if (message.type === 'heartbeat') this.onHeartbeat(from, message, now, outbox);
    else if (message.type === 'reconfigure') this.onReconfigure(from, message, now);
    else this.onPaceReport({ from, report: message, reached: [] }, now);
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

  /**
   * Call with the result of an attempt to connect to a server. `why` is the error, or ''. Then call
   * `flush` soon. After a refused connection, also call `tick` after `TOGETHER_MS`. That delay lets
   * servers that crashed together be marked as down together.
   */
  onTriedToConnect(
    to: Ordinal,
    address: string,
    why: string,
    now: number,
    failure: ConnectFailure = 'other',
  ): void {
    if (this.draft.member(to)?.address !== address) return;
    if (this.deaths.tried(to, why === '' ? null : failure, now)) return;
    this.reachability.tried(to, why, now, failure === 'certificate');
    const held = this.slow.takeHeld(to);
    if (held && why === '') this.onPaceReport({ ...held, reached: [...held.reached, to] }, now);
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

  /** Returns how much data would move if these servers were added or removed. Changes nothing. */
  preview(supposed: Supposition): PreviewAnswer {
    return this.previewOf(this.draft.view, supposed);
  }

  /**
   * Returns how much data other settings would move, or why they would be refused. Changes nothing.
   */
  previewSettings(wanted: SettingsChange): PreviewAnswer {
    const answer = this.clusterSettings.change(wanted, true);
    if (!answer.ok) return answer;
    const { view } = this.draft;
    const supposed = { ...view, parameters: withSettings(view.parameters, wanted) };
    return this.previewOf(supposed, PRESENT);
  }

  /** Returns how much data another number of shards would move. Changes nothing. */
  previewReshard(shardCount: number): PreviewAnswer {
    const supposed = this.shards.resharded(shardCount);
    if (typeof supposed !== 'string') return this.previewOf(supposed, PRESENT);
    return { ok: false, code: 'TOO_FEW_SERVERS', message: supposed };
  }

  /** Returns the status of a rolling upgrade. `leaders`: all view leaders, this one included. */
  upgrade(leaders: readonly LeaderBuild[]): UpgradeStatus {
    return upgradeOf(this.draft, leaders);
  }

  /** Activates the newest protocol version, if all servers and these view leaders support it. */
  finalizeUpgrade(leaders: readonly LeaderBuild[]): Finalized {
    return finalize(this.draft, leaders);
  }

  /**
   * How long the next tick may be delayed while idle, ms. It is 0 unless the cluster has only one
   * server, where no failover could be delayed.
   */
  get restMs(): number {
    return this.draft.view.members.size === 1 ? this.settings.downAfterMs / 4 : 0;
  }

  /**
   * Runs the periodic work, such as failure detection. Call it every 20–100 ms; an idle view leader
   * may wait for `restMs`. Read both clocks at the same moment.
   */
  tick(now: number, wallMs: number): void {
    this.reachability.stoodStill(this.detector.readWall(now, wallMs), now);
    this.detect(now);
    this.slow.tick(wallMs);
    const isDue = this.planner.isDue(now) && this.brake === '';
    if (isDue && !this.reachability.isUndecided(now)) this.planner.act(now);
    if (this.brake === '') {
      this.planner.checkSpace(now);
      this.planner.weigh(now);
    }
    this.settle();
    this.change.tick(now);
    endDrains(this.draft, this.reports);
    noteAbsorbed(this.draft, this.reports);
    limitRetired(this.draft);
    if (this.brake === '') this.floors.settle(now);
    else this.floors.restart();
  }

  /**
   * Advances the rebalance: splits logs, starts missing copies, and at the end makes the planned
   * servers primary and merges logs.
   */
  private settle(): void {
    if (this.planner.regrouping.divide() && this.change.missing() > 0) this.change.plan();
    const { revision } = this.draft;
    if (revision === this.settledAt) return;
    const isTidy = this.tidy();
    if (this.change.missing() > 0) {
      this.change.repair();
      if (this.brake === '') this.change.start(this.reports);
    } else {
      this.change.finish();
      if (!isTidy || this.change.runs) return;
      this.planner.regrouping.join();
      this.settledAt = this.draft.revision;
    }
  }

  /** Finishes a batch of inputs: publishes the changes as one new epoch, if that is due. */
  flush(now: number, wallMs: number, outbox: LeaderOutbox): void {
    this.wallOffsetMs = wallMs - now;
    this.flushedMs = now;
    for (const { ordinal, address } of [...this.deaths.due(now), ...this.reachability.due(now)]) {
      outbox.tryConnect(ordinal, address);
    }
    this.change.discountUndone();
    const delta = this.draft.publish(now, wallMs);
    if (delta === null) return;
    this.lastDelta = delta;
    outbox.publish(delta, this.draft.view);
    this.forgetPast(this.draft.view);
  }

  /** Drops the state of servers and namespaces that the view no longer lists. */
  private forgetPast(view: View): void {
    dropForgotten(view, this.reports, this.starts, this.hungUp, this.leaving, this.remaining);
    const { detector, deaths, skews, reachability, slow } = this;
    for (const part of [detector, deaths, skews, reachability, slow]) part.forgetServers(view);
    this.marks.forgetServers();
    this.planner.disks.forgetServers(view);
    this.sizes.forgetDeleted(view);
  }

  /** Returns the message that brings a server from `epoch` to the current view. */
  updateFor(epoch: Epoch): ViewUpdate {
    const last = this.lastDelta;
    if (last?.fromEpoch !== epoch) return this.wholeView();
    if (this.newest?.delta !== last) this.newest = { type: 'viewUpdate', view: null, delta: last };
    return this.newest;
  }

  status(now: number): LeaderStatus {
    return statusOf(this.draft.view, {
      now,
      brake: this.brake,
      lacks: this.planner.lacks,
      space: this.planner.spaceReport(),
      waiting: this.planner.isWaiting,
      reports: this.reports,
      defersDrops: this.planner.regrouping.defersDrops,
      census: this.census,
      skews: this.skews,
      namespaces: namespaceSizes(this.draft.view, ({ number }) => this.sizes.of(number)),
      copiesChangedAt: this.draft.copiesChangedAt,
      wallMs: now + this.wallOffsetMs,
      change: this.change,
      silentMs: (ordinal) => this.absentMs(ordinal, now),
      isLive: this.isLive,
      isHeard: (ordinal) => this.starts.has(ordinal) || this.reports.has(ordinal),
      replacedInMs: (ordinal) => this.replacedInMs(ordinal, now),
      degradedInMs: (log) => this.floors.degradedInMs(log, now),
      mayDegrade: (row) => this.floors.mayFall(row),
      writesWaitMs: this.floors.waitMs,
      isShortOfCpu: (ordinal) => this.detector.strain.isShortOfCpu(ordinal, now),
      tryRemoval: (id) => this.operator.remove(id, false, true),
      isUnreachable: (ordinal) => this.reachability.lost.has(ordinal),
      unreachable: this.reachability.warnings(now),
      usages: this.outerUsages(),
      viewLeaders: this.viewLeaders(),
    });
  }

  /** Returns the number of records in a bucket, if its primary has reported it. */
  recordsIn(bucket: BucketId): number | undefined {
    return this.census.get(bucket)?.records;
  }

  /** Returns the same object for all servers that are behind, so that it is encoded once. */
  private wholeView(): ViewUpdate {
    const { view } = this.draft;
    if (this.whole?.view !== view) this.whole = { type: 'viewUpdate', view, delta: null };
    return this.whole;
  }

  private onHeartbeat(from: Ordinal, beat: Heartbeat, now: number, outbox: LeaderOutbox): void {
    const member = this.draft.member(from);
    if (member?.incarnation !== beat.incarnation || stageOf(member) === 'removed') {
      const message = 'this server process is not registered with this view leader';
      outbox.send(from, { type: 'refusal', code: 'REGISTER_AGAIN', message });
      return;
    }
    const before = this.reports.get(from);
    this.reports.set(from, beat);
    this.planner.disks.onHeartbeat(from, beat);
    this.deaths.heard(from, now);
    this.detector.strain.note(from, beat, now);
    if (beat.wallMs > 0) {
      const mayBeLate =
        this.detector.hasJustResumed || this.detector.strain.isShortOfCpu(from, now);
      this.skews.note(from, beat.wallMs - now - this.wallOffsetMs, now, mayBeLate);
    }
    for (const count of beat.census) this.census.set(count.bucket, count);
    this.sizes.onReport(from, beat.sizes, this.draft.view);
    this.reachability.heard(from, beat.unheard, now);
    this.change.onTransfers(beat.transfers);
    this.clusterSettings.onVersion(beat.highestVersion);
    if (this.draft.noteDiskSpace(from, beat.isFull)) this.planSoon(now);
    if (this.draft.noteBusy(from, beat.isBusy)) this.planner.loadsChanged = true;
    const notice = this.reachability.notice(member, now);
    if (notice !== '') outbox.send(from, { type: 'notice', message: notice });
    // Down replicas are not removed while the only live replica is still verifying its log after a
    // restart. This heartbeat may report that the check is done, so try the removal again.
    const isNews = before?.epoch !== beat.epoch;
    if (this.isSettling) this.takeOutDown();
    else if (isNews || checksOf(before) !== checksOf(beat)) this.takeOutDown(from);
    if (this.seals.onHeartbeat(from, beat)) this.settleRows();
    for (const log of beat.unverified) this.recoverWithLearner(log, from, now);
    if (this.remaining.delete(from) && this.brake === '') this.settleLinks(now, from);
    for (const log of beat.begun) this.draft.begin(log);
    this.marks.onHeartbeat(from, beat);
    if (beat.leaving) this.leaving.add(from);
    // A heartbeat marks a down server as up only if the server can also be reached.
    else if (member.state === MemberState.Up || !this.reachability.lost.has(from)) {
      this.detector.heard(from, now);
      if (member.state !== MemberState.Up) this.welcomeBack(member, now);
    }
    noteKept(this.draft, beat);
    // Every update is sent at once, so a server that reports the same old epoch twice missed one.
    const isBehind = beat.epoch < this.draft.view.epoch && beat.epoch === before?.epoch;
    if (isBehind) outbox.send(from, this.updateFor(beat.epoch));
  }

  private onPaceReport(finding: Finding, now: number): void {
    const { revision } = this.draft;
    this.slow.onReport(finding, now, now + this.wallOffsetMs);
    // A slow server may have left replica sets. Updates the rebalance now, so that both changes go
    // into the same view.
    if (this.draft.revision !== revision) this.settle();
  }

  private onReconfigure(from: Ordinal, request: Reconfigure, now: number): void {
    const { log, bucketEpoch, admit } = request;
    // A request about a log proves that the split or merge that created the log is complete. For a
    // log that is being replaced, only a request to evict a replica is accepted.
    this.draft.begin(log);
    const ending = request.evict === NOBODY ? [] : this.draft.rows();
    const row = this.draft.row(log) ?? ending.find((one) => follows(one, log));
    const { isUp, parameters } = this.draft;
    // Requires a heartbeat, because a view leader that just started may list a dead server as up.
    const isHere = (ordinal: Ordinal): boolean => isUp(ordinal) && this.reports.has(ordinal);
    // The server must be a learner in the published view too, not only in the draft. The primary
    // knows only published views, so otherwise it cannot have sent the data to this server.
    const isLearner = (one: LogRow): boolean =>
      learns(one, admit) && learns(this.draft.view.logs.get(one.log) ?? one, admit);
    const stale =
      row === undefined ||
      row.epoch !== bucketEpoch ||
      this.draft.changesSet(row.log) ||
      (row.replicas[0] !== from && !(request.evict === from && row.replicas.includes(from))) ||
      request.recordsSent !== request.recordsTaken ||
      (admit !== NOBODY && !(isLearner(row) && isHere(admit)));
    // No answer is needed: the sender will receive the view that made the request stale.
    if (stale) return;
    // New replicas are normally collected into one view. If the log has too few healthy replicas,
    // its writes are blocked, so the view is published at once.
    const isUrgent = row.replicas.filter(this.slow.isFit).length < row.floor;
    const dueMs = isUrgent ? now : now + this.settings.handoverWindowMs;
    if (request.evict !== NOBODY) {
      this.evict(row, request);
      return;
    }
    const isVoid = admit === NOBODY;
    const { minInSync } = parameters;
    const locate = (server: Ordinal): Member => this.draft.member(server)!;
    const change = isVoid
      ? { ...row, sets: true }
      : withAdmitted(row, admit, minInSync, this.mayLead, locate);
    const reason = isVoid ? 'proposals voided' : `moved buckets to server ${admit}`;
    this.draft.setRow(row, change, reason, dueMs);
    if (!isVoid) this.change.moved(from, request, this.draft.newBuckets(row, admit), dueMs);
    if (change.replicas.every(this.slow.isFit)) return;
    this.slow.settleRows();
    this.change.finish();
  }

  private evict(row: LogRow, { evict, admit }: Reconfigure): void {
    const change = withoutEvicted(row, evict, admit);
    const mayServe = (one: Ordinal): boolean =>
      this.draft.isUp(one) && this.marks.reaches(one, row);
    if (change === null || !change.replicas.some(mayServe)) return;
    const reason = `server ${evict} lacks entries of the log, and is copied again`;
    this.draft.setRow(row, change, reason);
    this.draft.markFault();
    this.change.repair();
  }

  /**
   * Lets a log shrink to one replica only if that server surely has every committed entry. If the
   * server has restarted, it must have compared its log with the other replicas, as its disk may be
   * an old copy. It must also have confirmed the view that marks the others as down, which proves
   * that it did not crash with them. A set of any size needs such a survivor if one of its replicas
   * may be outdated.
   */
  private shrunk(row: LogRow, change: RowChange | null): RowChange | null {
    const { draft, reports } = this;
    const { log } = row;
    const left = change?.replicas ?? [];
    const sound = left.filter((one) => this.marks.reaches(one, row));
    const epoch = Math.max(draft.epochOf(log), draft.epochWithout(row.replicas));
    const hasSurvived = (one: Ordinal): boolean =>
      draft.isUp(one) && reports.get(one)!.epoch >= epoch;
    const isSound = sound.length === left.length || sound.some(hasSurvived);
    if (!isSound && left.length !== row.replicas.length) return null;
    return withVerified(row, change, (ordinal) => {
      return draft.isUp(ordinal) && reports.get(ordinal)?.hasCompared(log, epoch) === true;
    });
  }

  /**
   * Makes a restarted server the only replica of a log whose other replicas stay down. The server
   * must check that it lacks no entries, and cannot ask those replicas. So this requires a live
   * learner that followed the same primary, to check against instead: see `LogCheck`.
   */
  private recoverWithLearner(log: LogId, server: Ordinal, now: number): void {
    const { draft, reports } = this;
    const row = draft.row(log);
    if (row === undefined || row.replicas.length < 2 || !this.isLive(server)) return;
    if (!this.marks.reaches(server, row)) return;
    const isAway = (one: Ordinal): boolean =>
      !draft.isUp(one) && this.absentMs(one, now) >= ABSENT_MS;
    if (row.replicas.filter((one) => !isAway(one)).join() !== String(server)) return;
    const ballotAt = (one: Ordinal): number | undefined =>
      reports.get(one)?.copies.find((copy) => copy.log === log && !isUnfinished(copy))?.ballot;
    const isWitness = (one: Ordinal): boolean =>
      this.isLive(one) && ballotAt(one) === (ballotAt(server) ?? Infinity);
    if (!learnersOf(row).some(isWitness)) return;
    const reason = `server ${server} compares its log with a learner, as other replicas are down`;
    draft.setRow(row, { ...row, replicas: [server], sets: true }, reason);
    draft.markFault();
  }

  private detect(now: number): void {
    const { reachability, draft } = this;
    reachability.judge(now);
    for (const ordinal of reachability.lostAndEmpty) {
      if (!draft.isUp(ordinal)) continue;
      const what = `server ${ordinal} cannot be reached: it is given no data`;
      this.setState(ordinal, MemberState.Replaced, what);
      draft.markFault();
    }
    const inState = (state: MemberState): Ordinal[] =>
      draft
        .members()
        .filter((member) => member.state === state)
        .map(({ ordinal }) => ordinal);
    const dead = this.deaths.dead(now);
    const { down, replaced, brake } = this.detector.look(
      inState(MemberState.Up),
      inState(MemberState.Down),
      { dead, lost: reachability.lost, leaving: this.leaving },
      now,
      {
        holders: () => this.draft.holders(),
        isMissed: (server) => reachability.missing(server).some((one) => this.isLive(one)),
        isHeldBack: (server) => this.slow.isOut(server),
        backlogMs: this.backlogMs(),
      },
    );
    // The view leader may be the next to lose power.
    if (brake !== '' && this.brake === '') this.marks.store();
    this.brake = brake;
    for (const ordinal of down) {
      const isClean = this.leaving.delete(ordinal);
      const what = isClean
        ? 'was stopped cleanly'
        : this.failureOf(ordinal, dead.has(ordinal), now);
      if (!isClean) draft.markFault();
      this.detector.markDown(ordinal, now);
      this.slow.onDown(ordinal);
      this.marks.store(ordinal);
      this.setState(ordinal, MemberState.Down, `server ${ordinal} ${what}`);
    }
    if (down.length > 0) this.settleRows();
    if (brake !== '') return;
    this.settleLinks(now);
    this.handOverPrimaries(now);
    const overdue = this.floors.overdue(now, (server) => this.detector.downForMs(server, now));
    this.replace(new Set([...replaced, ...overdue]), now);
  }

  /**
   * Time since the last heartbeat of the server, ms, counted at most from the start of this view
   * leader.
   */
  private absentMs(server: Ordinal, now: number): number {
    return Math.min(this.detector.silentMs(server, now), this.reachability.silentMs(server, now));
  }

  /** Describes how a server has failed. `isDead`: its port refuses connections. */
  private failureOf(server: Ordinal, isDead: boolean, now: number): string {
    if (this.reachability.lost.has(server)) return 'cannot be reached';
    // The server never registered here, so the cause is unknown: it may have stopped cleanly before
    // this view leader began.
    if (!this.starts.has(server)) return 'is down: it has not registered with this view leader';
    if (isDead) return 'is down: it crashed or was killed';
    return `is down: no heartbeat for ${(this.detector.silentMs(server, now) / 1000).toFixed(1)} s`;
  }

  /** True if the view with this recent epoch was caused by a failure, not by a planned change. */
  isFault(epoch: Epoch): boolean {
    return this.draft.isFault(epoch);
  }

  /** True when the server is up in the view, and sends heartbeats. */
  readonly isLive = (server: Ordinal): boolean =>
    this.draft.isUp(server) && !this.detector.isSilent(server);

  /** True when every live server has reported this epoch or a later one. */
  isAdopted(epoch: Epoch): boolean {
    return this.draft.members().every(({ ordinal }) => {
      return !this.isLive(ordinal) || (this.reports.get(ordinal)?.epoch ?? 0) >= epoch;
    });
  }

  /** Returns a predicate: true if a server that is up could take over a given server's copies. */
  private replaceability(): (server: Ordinal) => boolean {
    const { draft } = this;
    const [all, rows] = [draft.candidates(), draft.rows()];
    return (server) => {
      const others = draft.parameters.policy === 'shards' ? this.shards.substitutesOf(server) : all;
      const up = others.map(({ ordinal }) => ordinal).filter(draft.isUp);
      return isReplaceable(rows, server, new Set(up));
    };
  }

  /**
   * Time until a down server's data is reassigned to other servers, ms; Infinity if that would
   * currently not happen.
   */
  private replacedInMs(server: Ordinal, now: number): number {
    const isDown = this.draft.member(server)?.state === MemberState.Down;
    if (!isDown || this.brake !== '' || !this.replaceability()(server)) return Infinity;
    const downMs = this.detector.downForMs(server, now);
    const { settings, floors } = this;
    return Math.min(settings.replaceAfterMs - downMs, floors.overdueInMs(server, downMs, now));
  }

  private replace(servers: ReadonlySet<Ordinal>, now: number): void {
    if (servers.size === 0) return;
    const { draft } = this;
    const canReplace = this.replaceability();
    for (const server of servers) {
      if (!canReplace(server)) continue;
      if (draft.holders().has(server)) draft.markFault();
      this.setState(server, MemberState.Replaced, `server ${server} is replaced`);
      this.planner.planAt(now);
    }
  }

  /**
   * Removes one of two replicas that cannot reach each other. If only one replica would remain,
   * waits for a fresh heartbeat from that survivor (`heard` is the sender). Otherwise the survivor
   * might already have crashed while the removed replica deletes the only other copy (D2).
   */
  private settleLinks(now: number, heard = NOBODY): void {
    const broken = this.reachability.brokenLinks(now);
    if (!broken.any) return;
    for (const row of this.draft.rows()) {
      const change = this.shrunk(row, broken.without(row));
      if (change === null) continue;
      const [primary = NOBODY, secondary] = change.replicas;
      if (secondary === undefined && primary !== heard) this.remaining.add(primary);
      else {
        const out = row.replicas.filter((server) => !change.replicas.includes(server)).join(', ');
        this.draft.setRow(row, change, `server ${out} and another replica cannot reach each other`);
        this.draft.markFault();
      }
    }
  }

  private readonly mayLead = (server: Ordinal): boolean =>
    this.slow.isFit(server) && !this.followers.has(server);

  /**
   * If the link between two primaries stays down, moves the logs of one of them to other primaries,
   * so that transactions can continue. Does the same for a server whose clock is wrong (TTL).
   */
  private handOverPrimaries(now: number): void {
    const { draft } = this;
    const broken = this.reachability.brokenLinks(now, this.settings.downAfterMs);
    // Makes `settle` run `tidy`, which restores the planned primaries once the link is back.
    if (this.followers.size > 0) this.settledAt = -1;
    this.followers = broken.followers(broken.any ? draft.rows() : []);
    const mistimed = this.reports.keys().filter((one) => this.reports.get(one)!.isClockWrong);
    for (const server of mistimed) this.followers.add(server);
    if (this.followers.size === 0) return;
    for (const row of draft.rows()) {
      const [primary = NOBODY] = row.replicas;
      const change = this.followers.has(primary) ? broken.handedOver(row, this.mayLead) : null;
      if (change === null) continue;
      const why = this.reports.get(primary)?.isClockWrong
        ? 'hands over its primaries, because its clock is wrong'
        : 'and another primary cannot reach each other';
      draft.setRow(row, change, `server ${primary} ${why}`);
      draft.markFault();
    }
  }

  /**
   * Records that the server's machine has a new name, for all servers on it. Returns false if the
   * server has moved to another machine instead.
   */
  private renameMachine(known: Member, machine: string): boolean {
    const isPresent = (server: Ordinal): boolean => this.starts.has(server) && this.isLive(server);
    const renamed = renamedWith(known, machine, this.draft.members(), isPresent);
    for (const member of renamed) this.draft.setMember({ ...member, machine }, '');
    return renamed.length > 0;
  }

  private welcome(member: Member, now: number): void {
    // A former server at this address is assumed to have exited, unless it reports again.
    for (const former of this.draft.members()) {
      if (isSuccessor(member, former)) this.reports.delete(former.ordinal);
    }
    this.draft.setMember(member, `server ${member.ordinal} joined`);
    this.planSoon(now);
  }

  /**
   * Marks a down or replaced server as up. It then catches up on the logs that are assigned to it.
   */
  private welcomeBack(member: Member, now: number): void {
    const up = { ...member, state: MemberState.Up };
    this.draft.setMember(up, `server ${member.ordinal} is back`);
    this.settleRows();
    // A returning server needs a new placement if it was replaced, or has no buckets because it was
    // down when they were first placed.
    const isOut = !this.draft.holders().has(member.ordinal);
    if (member.state === MemberState.Replaced || isOut) this.planSoon(now);
  }

  /**
   * Removes down servers from the replica sets, cancels pending requests to make down learners
   * replicas, and starts to replace missing replicas.
   */
  private settleRows(): void {
    this.takeOutDown();
    this.draft.voidProposals((learner) => !this.draft.isUp(learner));
    if (this.change.missing() > 0) this.change.repair();
  }

  /** Removes servers that are down from all replica sets, or only from those with `replica`. */
  private takeOutDown(replica = NOBODY): void {
    this.isSettling = false;
    for (const row of this.draft.rows()) {
      if (replica !== NOBODY && !row.replicas.includes(replica)) continue;
      const change = this.shrunk(row, withoutDown(row, this.draft.isUp));
      if (change === null) continue;
      if (this.seals.isSettling(row, change, this.flushedMs)) this.isSettling = true;
      else this.draft.setRow(row, change, '');
    }
  }

  private isStopping(server: Ordinal, now: number): boolean {
    const isLeaving = this.reports.get(server)?.leaving === true && !this.hungUp.has(server);
    return isLeaving && this.detector.downForMs(server, now) < SETTLE_MS;
  }

  private previewOf(view: View, supposed: Supposition): PreviewAnswer {
    return previewOf(view, this.planner.disks, supposed);
  }

  /**
   * Finishes moves whose copies are in sync: makes the planned servers primary, and removes surplus
   * replicas. Returns true if there was nothing to do.
   */
  private tidy(): boolean {
    let [swaps, waits] = [0, false];
    for (const row of this.draft.rows()) {
      if (swaps >= SWAPS) return false;
      const change = tidied(row, this.mayLead);
      if (change === null) continue;
      const leaving = row.replicas.filter((server) => !change.replicas.includes(server));
      const isNeeded = leaving.some((server) => !this.isReleased(row, server));
      if (isNeeded || row.ending !== null || this.shrunk(row, change) !== change) waits = true;
      else {
        this.draft.setRow(row, change, 'primaries are as planned');
        swaps += 1;
      }
    }
    return swaps === 0 && !waits;
  }

  /**
   * True if a surplus replica may leave the set, because the others have checked that they need
   * none of its records (M2; see `CopyRelease`). A server with a full disk blocks writes, so it
   * leaves at once, but keeps its copy until that check is done.
   */
  private isReleased(row: LogRow, server: Ordinal): boolean {
    const { draft } = this;
    if (draft.isFull(server)) return true;
    const report = this.reports.get(server);
    if (report === undefined || draft.view.logs.get(row.log) !== row) return false;
    if (report.epoch < draft.epochOf(row.log)) return false;
    // A server that keeps its copy only as a backup for records that are damaged on the other
    // replicas may leave the set, too. Otherwise the move could never finish (M1).
    return !report.unreleased.includes(row.log) || report.keptForDamage.includes(row.log);
  }

  private planSoon(now: number): void {
    const { change } = this.draft;
    if (change.cancelled) this.draft.setChange({ ...change, cancelled: false });
    this.planner.planAt(Math.max(now + this.settings.joinWindowMs, this.founding.untilMs));
  }

  private setState(ordinal: Ordinal, state: MemberState, reason: string): void {
    const member = this.draft.member(ordinal);
    if (member !== undefined) this.draft.setMember({ ...member, state }, reason);
  }
}

/** Changes when a server has compared a log, or has found that it lacks a mark. */
function checksOf({ unverified, outdated }: Heartbeat): string {
  return `${unverified.length} ${outdated.length}`;
}
