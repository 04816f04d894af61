// The view leader as a synchronous state machine. Example: server 4 joins servers 1, 2 and 3.
//
// 1. `Registrar.register` adds it to the draft of the next view (`NextView`). `flush` makes the
//    draft the next epoch, and `election/tenure.ts` has that stored before any server gets it.
// 2. Its heartbeats (`server/heartbeat-sender.ts`) reach `step`. `Liveness` records them. If they
//    stop, `FailureDetector.look` says so, and `Failover` marks the server as down.
// 3. When no further server has joined for a while, `tick` runs `Planner.planIfDue`. Through
//    `HomeTables`, the bucket allocator (`placement/place.ts`) gives it the servers of each bucket,
//    which become the `target` of each log. A log whose buckets part is split first (`Regrouping`).
// 4. Server 4 is now a learner: in a target, but no replica. The primaries count what they must
//    send, and `RebalanceProgress.start` lets them copy it (`replication/catch-up-sender.ts` and
//    `replication/backfill.ts`).
// 5. A primary reports that the learner has caught up. `Handover.onReconfigure` makes it a replica.
// 6. `Handover.finishMoves` makes the planned servers primary, and takes surplus replicas out.
//    Their servers delete those copies (`integrity/copy-release.ts`, `server/copy-remover.ts`).
//
// The difference between `replicas` and `target` is the remaining work, so there is no separate
// plan that a crash could lose.
import type { BucketId, Epoch, Ordinal } from '../common/ids.js';
import type { Usage } from '../common/shares.js';
import type { BucketCount, Heartbeat, LeaderMessage, ViewUpdate } from '../protocol/messages.js';
import { namespaceSizes, ReportedSizes } from '../protocol/namespace-sizes.js';
import type { FailureDomains } from '../view/failure-domains.js';
import {
  MemberState,
  NO_VIEW,
  stageOf,
  type View,
  type ViewDelta,
  type ViewParameters,
} from '../view/view.js';
import { ClusterSettings } from './commands/cluster-settings.js';
import { NamespaceCommands } from './commands/namespace-commands.js';
import { OperatorCommands } from './commands/operator-commands.js';
import { ServerRemoval } from './commands/server-removal.js';
import { endDrains, limitRetired, noteAbsorbed, noteKept } from './rebalance/drains.js';
import { ShardCommands } from './commands/shard-commands.js';
import { Upgrade } from './commands/upgrade.js';
import { UserCommands } from './commands/user-commands.js';
import { Failover } from './failures/failover.js';
import type { DetectorSettings } from './failures/failure-detector.js';
import { Liveness } from './failures/liveness.js';
import { ReplicaRemoval } from './failures/replica-removal.js';
import type { Finding } from './failures/slow-servers.js';
import type { FloorSettings } from './failures/write-floors.js';
import { FoundingGuard } from './founding-guard.js';
import { NextView } from './next-view.js';
import type { ConnectFailure, LeaderOutbox } from './outbox.js';
import { Handover } from './rebalance/handover.js';
import { Planner } from './rebalance/planner.js';
import { RebalanceProgress } from './rebalance/rebalance-progress.js';
import type { RecentEpochs } from './recent-epochs.js';
import { Registrar } from './registrar.js';
import { type LeaderStatus, statusOf } from './status/status.js';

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

/** All changes between two calls of `flush` make one epoch. */
export class ViewLeader {
  /** Set by the driver: returns the use of resources outside this state machine, such as ports. */
  outerUsages: () => readonly Usage[] = () => [];
  /** Set by the driver: returns where the live view leaders run, this one included. */
  viewLeaders: () => readonly FailureDomains[] = () => [];
  /** Set by the driver: returns how long this process has continuously had unread input, ms. */
  backlogMs: () => number = () => 0;
  /** Set by the driver: gets each new epoch with its events, before it is durable. */
  onEpoch: RecentEpochs['add'] = () => undefined;
  readonly founding: FoundingGuard;
  readonly registrar: Registrar;
  readonly liveness: Liveness;
  readonly operator: OperatorCommands;
  readonly clusterSettings: ClusterSettings;
  readonly shards: ShardCommands;
  readonly namespaces: NamespaceCommands;
  readonly users: UserCommands;
  readonly upgrade: Upgrade;
  /** Size of each bucket, as its primary reported it last. */
  readonly census = new Map<BucketId, BucketCount>();
  private readonly sizes = new ReportedSizes();
  private readonly draft: NextView;
  private readonly removal: ReplicaRemoval;
  private readonly failover: Failover;
  private readonly planner: Planner;
  private readonly progress: RebalanceProgress;
  private readonly handover: Handover;
  /** Delta from the previous view to the present one. */
  private lastDelta: ViewDelta | null = null;
  /** Cached messages to servers: the whole current view, and its delta from the previous one. */
  private whole: ViewUpdate | null = null;
  private newest: ViewUpdate | null = null;

  constructor(
    private readonly settings: LeaderSettings,
    recovered: View | null,
    newClusterId: string,
    now: number,
    isTakeover = false,
  ) {
    const { parameters, joinWindowMs, handoverWindowMs: windowMs, foundingDelayMs = 0 } = settings;
    const view = recovered ?? {
      ...NO_VIEW,
      clusterId: newClusterId,
      parameters,
      reason: 'created',
    };
    const draft = (this.draft = new NextView(view));
    const untilMs = now + (draft.isFounded ? 0 : foundingDelayMs);
    const founding = (this.founding = new FoundingGuard(view.clusterId, untilMs));
    const liveness = (this.liveness = new Liveness(draft, settings, now, isTakeover));
    const progress = (this.progress = new RebalanceProgress(draft));
    const removal = (this.removal = new ReplicaRemoval(draft, liveness, progress));
    const { reports } = liveness;
    this.planner = new Planner(draft, progress, reports, founding, joinWindowMs, this.census);
    const { planner } = this;
    const failover = (this.failover = new Failover(draft, settings, liveness, removal, {
      planAt: (dueMs) => planner.planAt(dueMs),
      substitutesOf: (server) => planner.shards.substitutesOf(server),
      checkPrimaries: () => (this.handover.settledAt = -1),
    }));
    const { regrouping } = planner;
    this.handover = new Handover(
      draft,
      windowMs,
      progress,
      regrouping,
      liveness,
      removal,
      failover,
    );
    this.registrar = new Registrar(draft, founding, liveness, removal, planner);
    this.namespaces = new NamespaceCommands(draft, () => planner.foundPools(), planner.plan);
    this.users = new UserCommands(draft);
    this.clusterSettings = new ClusterSettings(draft, planner);
    this.shards = new ShardCommands(draft, planner);
    this.upgrade = new Upgrade(draft, planner);
    const servers = new ServerRemoval(draft, liveness, removal, planner, this.clusterSettings);
    this.operator = new OperatorCommands(draft, planner, progress, liveness, servers);
    // The previous view leader may have exited with a plan pending.
    if (recovered !== null && !view.change.cancelled) planner.planSoon(now);
  }

  /** The newest view, durable or about to be. */
  get view(): View {
    return this.draft.view;
  }

  step(from: Ordinal, message: LeaderMessage, now: number, outbox: LeaderOutbox): void {
    if (message.type === 'heartbeat') this.onHeartbeat(from, message, now, outbox);
    else if (message.type === 'reconfigure') this.handover.onReconfigure(from, message, now);
    else this.onPaceReport({ from, report: message, reached: [] }, now);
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
    if (this.liveness.deaths.tried(to, why === '' ? null : failure, now)) return;
    this.liveness.reachability.tried(to, why, now, failure === 'certificate');
    const held = this.failover.slow.takeHeld(to);
    if (held && why === '') this.onPaceReport({ ...held, reached: [...held.reached, to] }, now);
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
    const { draft, failover, planner } = this;
    const { reachability, detector, reports } = this.liveness;
    reachability.stoodStill(detector.readWall(now, wallMs), now);
    failover.tick(now, this.backlogMs());
    failover.slow.tick(wallMs);
    if (failover.massFailure === null) {
      if (planner.isDue(now) && !reachability.isUndecided(now)) planner.planIfDue(now);
      planner.checkSpace(now);
      planner.balanceBytes(now);
    }
    this.handover.advanceRebalance();
    this.progress.tick(now);
    endDrains(draft, reports);
    noteAbsorbed(draft, reports);
    limitRetired(draft);
    if (failover.massFailure === null) failover.floors.settle(now);
    else failover.floors.restart();
  }

  /** Finishes a batch of inputs: publishes the changes as one new epoch, if that is due. */
  flush(now: number, wallMs: number, outbox: LeaderOutbox): void {
    const { liveness, draft } = this;
    const due = [...liveness.deaths.due(now), ...liveness.reachability.due(now)];
    for (const { ordinal, address } of due) outbox.tryConnect(ordinal, address);
    this.progress.discountUndone();
    const delta = draft.makeEpoch(now, wallMs);
    if (delta === null) return;
    this.lastDelta = delta;
    this.onEpoch(delta, draft.view, draft.lastEvents);
    outbox.publish(delta, draft.view);
    const parts = [liveness, this.failover, this.removal.marks, this.planner.disks];
    for (const part of parts) part.forgetServers(draft.view);
    this.sizes.forgetDeleted(draft.view);
  }

  /** Returns the message that brings a server from `epoch` to the current view. */
  updateFor(epoch: Epoch): ViewUpdate {
    const last = this.lastDelta;
    if (last?.fromEpoch !== epoch) return this.wholeView();
    if (this.newest?.delta !== last) this.newest = { type: 'viewUpdate', view: null, delta: last };
    return this.newest;
  }

  status(now: number): LeaderStatus {
    const { draft, liveness, failover, planner, progress, operator } = this;
    const namespaces = namespaceSizes(draft.view, ({ number }) => this.sizes.of(number));
    const parts = { draft, liveness, failover, planner, progress, operator, namespaces };
    return statusOf({ ...parts, now, usages: this.outerUsages(), viewLeaders: this.viewLeaders() });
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
    const { draft, liveness, planner } = this;
    const before = liveness.reports.get(from);
    liveness.onHeartbeat(from, beat, now);
    planner.disks.onHeartbeat(from, beat);
    for (const count of beat.census) this.census.set(count.bucket, count);
    this.sizes.onReport(from, beat.sizes, draft.view);
    this.progress.onTransfers(beat.transfers);
    this.clusterSettings.onVersion(beat.highestVersion);
    if (draft.noteDiskSpace(from, beat.isFull)) planner.planSoon(now);
    if (draft.noteBusy(from, beat.isBusy)) planner.loadsChanged = true;
    const notice = liveness.reachability.notice(member, now);
    if (notice !== '') outbox.send(from, { type: 'notice', message: notice });
    this.removal.onHeartbeat(from, beat, before, now);
    this.failover.onHeartbeat(from, now);
    for (const log of beat.begun) draft.begin(log);
    this.removal.marks.onHeartbeat(from, beat);
    if (beat.leaving) liveness.leaving.add(from);
    // A heartbeat marks a down server as up only if the server can also be reached.
    else if (member.state === MemberState.Up || !liveness.reachability.lost.has(from)) {
      liveness.detector.heard(from, now);
      if (member.state !== MemberState.Up) this.registrar.welcomeBack(member, now);
    }
    noteKept(this.draft, beat);
    // Every update is sent at once, so a server that reports the same old epoch twice missed one.
    const isBehind = beat.epoch < this.draft.view.epoch && beat.epoch === before?.epoch;
    if (isBehind) outbox.send(from, this.updateFor(beat.epoch));
  }

  private onPaceReport(finding: Finding, now: number): void {
    const { revision } = this.draft;
    this.failover.slow.onReport(finding, now, this.draft.wallAt(now));
    // A slow server may have left replica sets. Updates the rebalance now, so that both changes go
    // into the same view.
    if (this.draft.revision !== revision) this.handover.advanceRebalance();
  }
}
