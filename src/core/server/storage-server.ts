import { assert } from '../common/assert.js';
import { Backfill } from '../replication/backfill.js';
import { Donor } from '../replication/donor.js';
import { BeaconSender } from '../replication/beacon-sender.js';
import type { ReplicaState } from '../replication/replica-state.js';
import { CausalServer } from '../causal/causal-server.js';
import { isCausal } from '../protocol/causal-messages.js';
import { TransactionRouter } from '../transactions/transaction-router.js';
import { EarlyMessages } from '../replication/early-messages.js';
import { FullDisks } from '../common/full-disks.js';
import { EntryTooLarge } from '../protocol/entry.js';
import { DEDUP_LIMITS, RequestResults } from '../protocol/request-results.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import type { PlaceId, ServerSettings } from '../protocol/server-context.js';
import { ballotEpoch, type BucketId, type Epoch, type LogId, type Ordinal } from '../common/ids.js';
import { type HashKey, keyedHash } from '../common/keyed-hash.js';
import { PrimaryLease, UNNOTICED } from '../replication/primary-lease.js';
import { PaceMonitor } from '../replication/pace-monitor.js';
import type { CatchUpReceiver } from '../replication/catch-up-receiver.js';
import {
  type ReplicaMeta,
  type PeerMessage,
  Prepare,
  PrepareAck,
  type DiskUse,
  RefusedBecause,
} from '../protocol/messages.js';
import {
  afterUncertainty,
  isWrite,
  type Operation,
  readdressed,
  refused,
  type Result,
  stamped,
} from '../common/operation.js';
import {
  type Completion,
  type Outbox,
  type SelfMessage,
  type StateStore,
} from '../protocol/outbox.js';
import { ChangeHistory } from '../hashed/change-history.js';
import { LogSnapshots } from '../operations/log-snapshots.js';
import { SnapshotReads } from '../hashed/snapshot-reads.js';
import { AwaitedResults } from './awaited-results.js';
import { Slices } from '../protocol/slices.js';
import { isWatch, OpenOperations } from './open-operations.js';
import { Shares, type Usage } from '../common/shares.js';
import { ParkedOperations } from './parked-operations.js';
import type { ServedPrimary } from '../operations/serving.js';
import type { Recovered } from './log-replay.js';
import { CacheBudget } from '../common/cache-budget.js';
import { LIMITS } from '../common/limits.js';
import { Code } from '../common/codes.js';
import { OperationRouter } from './operation-router.js';
import { Revocations } from './revocations.js';
import { Quotas } from './quotas.js';
import { type NamespaceSize, namespaceSizes, sizeIn } from '../protocol/namespace-sizes.js';
import { Replicas } from './replicas.js';
import { CommitStalls } from './commit-stalls.js';
import { HeartbeatSender } from './heartbeat-sender.js';
import { SegmentLoader } from '../ordered/segment-loader.js';
import { ServerIntegrity } from '../integrity/server-integrity.js';
import { TickSchedule } from './tick-schedule.js';
import { ViewExchange } from './view-exchange.js';
import { logFor, logOf, type LogTable, NO_LOG, rowOf } from '../view/log-layout.js';
import { SleepDetector } from '../common/sleep-detector.js';
import { TransferThrottle } from '../replication/transfer-throttle.js';
import {
  type LogRow,
  ChangePhase,
  hasLeft,
  isAwaited,
  isUp,
  NO_VIEW,
  type View,
} from '../view/view.js';

/** Commit points wait up to this time for entries to travel with. Then all are sent together. */
const TELL_COMMIT_MS = 200;

/** One start of a server. */
export interface ProcessIdentity {
  readonly ordinal: Ordinal;
  readonly incarnation: number;
  /** Random, and new with each start. The first word is not 0. */
  readonly secret: HashKey;
}

/**
 * A storage server as one synchronous state machine: messages, operations, completions and ticks
 * in; effects out through the outbox. It has no clock, socket or disk of its own. The process and
 * the simulator drive the same machine.
 *
 * After each batch of inputs the driver calls `flush`, which sends the collected output.
 */
export class StorageServer implements ReplicationContext {
  readonly self: Ordinal;
  readonly lease: PrimaryLease;
  readonly leaseTimers: Shares;
  readonly diskSpace: FullDisks = new FullDisks(this);
  readonly quotas = new Quotas(this);
  /** Set it to true while this process has no processor time left. */
  isBusy = false;
  /** Set it to true while this process has a CPU load that explains late answers. */
  isWorking = false;
  /** Set it to true while too much waits to be written to the state store. */
  isDiskBehind = false;
  /** Set it to report the space of the data directory. */
  disk: DiskUse | null = null;
  /** Set it to report shares of resources outside of this machine, such as those of ports. */
  outerUsages: () => readonly Usage[] = () => [];
  view: View;
  now: number;
  outbox!: Outbox;
  private readonly incarnation: number;
  private registeredEpoch: Epoch = Infinity;
  private readonly replicas: Replicas;
  private readonly backfill: Backfill;
  private readonly donor = new Donor(
    this,
    (log) => this.replicas.get(log)?.state,
    (buckets) => this.integrity.repair.mayLackRows(buckets),
  );
  private readonly segments = new SegmentLoader(this, (log) => this.replicas.get(log)?.state);
  readonly parking: ParkedOperations;
  readonly stalls: CommitStalls;
  private readonly open: OpenOperations;
  private readonly reporter: HeartbeatSender;
  private readonly multiReads: SnapshotReads;
  private readonly snapshots: LogSnapshots;
  private readonly commits = new TransactionRouter(this, (log) => this.primaryOf(log));
  readonly integrity: ServerIntegrity;
  readonly causal: CausalServer;
  private readonly router: OperationRouter;
  private readonly views: ViewExchange;
  private readonly awaited = new AwaitedResults();
  private readonly revocations: Revocations;
  readonly history: ChangeHistory;
  readonly slices: Slices;
  readonly caches: CacheBudget;
  /** Messages to this server itself, delivered at the end of the step. */
  private readonly inbox: PeerMessage[] = [];
  private readonly early = new EarlyMessages(this);
  private readonly sleeps = new SleepDetector();
  readonly throttle: TransferThrottle;
  readonly pace: PaceMonitor;
  readonly ticks: TickSchedule;
  private readonly beacons = new BeaconSender(this);
  /** Time when commit points were last sent. */
  private toldMs = -Infinity;
  /** Operations with an earlier attempt that has, or may yet, take effect (D4). */
  private readonly uncertain = new Map<number, Operation>();

  constructor(
    identity: ProcessIdentity,
    readonly settings: ServerSettings,
    readonly store: StateStore,
    recovered: Recovered,
    now: number,
    /** Wall clock minus monotonic clock, ms. */
    private wallOffsetMs: number,
  ) {
    this.self = identity.ordinal;
    this.incarnation = identity.incarnation;
    this.now = now;
    this.leaseTimers = Shares.of('leases', settings.bounds);
    this.ticks = new TickSchedule(this);
    this.throttle = new TransferThrottle(settings, now);
    // A server that never had a view cannot have answered a beacon.
    this.lease = new PrimaryLease(recovered.view === null ? -Infinity : now);
    this.slices = new Slices(settings.sliceBytes, this);
    this.caches = new CacheBudget(settings.cacheBytes);
    this.parking = new ParkedOperations(this, (at) => this.stalls.onTimeout(at));
    this.stalls = new CommitStalls(this, this.parking);
    this.open = new OpenOperations(settings.bounds);
    this.revocations = new Revocations(this, this.open);
    this.view = NO_VIEW;
    let drawn = 0;
    const draw = (): number => keyedHash(identity.secret, [++drawn]);
    this.integrity = new ServerIntegrity(this, this.incarnation, recovered.unread, {
      heldLog: (log) => this.replicas.get(log)?.state,
      primaryOf: (bucket) => this.primaryOf(logOf(bucket, this.running)),
      causalRepair: () => this.causal.repair,
      lastToken: () => this.awaited.lastToken,
      draw,
    });
    const { copyCheck, repair, onForgotten } = this.integrity;
    this.views = new ViewExchange(this, recovered.view ?? this.view, copyCheck);
    this.replicas = new Replicas(this, this.incarnation, recovered, onForgotten);
    this.backfill = new Backfill(this, this.replicas.learning, draw, (log) =>
      copyCheck.onCopied(log),
    );
    this.reporter = new HeartbeatSender(this, this.incarnation, this, () => [
      ...this.open.nearlyFull(),
      ...this.leaseTimers.nearlyFull(),
      ...this.outerUsages(),
    ]);
    this.pace = new PaceMonitor(this, () => this.replicas.primaries);
    this.multiReads = new SnapshotReads(this);
    this.causal = new CausalServer(this, recovered.causal, identity.secret);
    this.history = new ChangeHistory(this, (log) => this.replicas.get(log)?.state);
    // After a start from an old copy of the disk, the incarnation may have a used number.
    const name = `${this.self}-${this.incarnation}-${this.wallMs}`;
    this.snapshots = new LogSnapshots(this, name, (primary) => this.primaries.has(primary));
    const { causal, multiReads, history, snapshots } = this;
    const primaryOf = (log: LogId) => this.primaryOf(log);
    const parts = { causal, repair, multiReads, history, snapshots, primaryOf };
    this.router = new OperationRouter(this, parts);
  }

  get wallMs(): number {
    return Math.round(this.now + this.wallOffsetMs);
  }

  /**
   * Sets the wall clock, read together with the monotonic one. Call before each batch of inputs,
   * because a sleep of the machine ends all leases, but may not show in the monotonic clock.
   */
  readWall(wallMs: number, now: number): void {
    const hasSlept = this.sleeps.read(now, wallMs, this.view.parameters.leaseMs * UNNOTICED);
    this.now = now;
    this.wallOffsetMs = wallMs - now;
    if (!hasSlept) return;
    this.ticks.onActivity();
    this.lease.slept();
    this.beacons.hasten();
    this.reporter.slept();
  }

  /** Takes up the roles of the recovered view. Call once, before anything else. */
  start(now: number, outbox: Outbox): void {
    this.enter(now, outbox);
    if (this.newestView.epoch > 0) this.adopt(this.newestView);
    this.leave();
  }

  /** Handles a message of a peer, or a view from the view leader (`from` 0). */
  peer(from: Ordinal, message: PeerMessage, now: number, outbox: Outbox): void {
    this.enter(now, outbox);
    this.ticks.onMessage(message);
    this.dispatch(from, message);
    this.leave();
  }

  /** Handles a message that `sendAfter` held back until the records before it were durable. */
  durable(message: PeerMessage | SelfMessage, now: number, outbox: Outbox): void {
    this.enter(now, outbox);
    this.ticks.onMessage(message);
    if (message.type === 'adopt') this.adopt(message.view);
    else if (message.type === 'beat') {
      this.reporter.onDurable(this.replicas, this.disk, this.stalls.present);
    } else if (message.type === 'causalDurable') this.causal.onDurable(message.number);
    else if (message.type === 'causalDropped') this.causal.onDropped(message.bucket);
    else if (message.type === 'gaveUp') this.replicas.onGaveUp(message.log);
    else if (message.type === 'installed') {
      this.replicas.get(message.log)?.learner.onInstalled(message.transfer);
    } else if (message.type === 'logged') {
      this.primaryOf(message.log)?.onLogged(message.ballot, message.upTo);
    } else this.dispatch(this.self, message);
    this.leave();
  }

  /** Handles an operation of a client or another server. The outbox gets the answer. */
  submit(request: number, operation: Operation, now: number, outbox: Outbox): void {
    this.enter(now, outbox);
    this.ticks.onActivity();
    if (!isWatch(operation)) this.integrity.scrub.onUse();
    const why = this.open.admit(request, operation, this.isDiskBehind);
    if (why === '') this.route(request, operation);
    else this.refuse(request, NO_LOG, Code.Overloaded, why);
    this.leave();
  }

  /**
   * Retries a forwarded operation whose outcome is unknown. Its number prevents a second effect,
   * and no refusal is taken as proof that the first attempt had none.
   */
  submitAgain(request: number, operation: Operation, now: number, outbox: Outbox): void {
    this.enter(now, outbox);
    // Each attempt counts as a hop. Without time left, the refusal names the silent server.
    const { bucketEpoch, hops } = operation;
    const isLast = hops >= LIMITS.hops;
    this.reroute(request, isLast ? readdressed(operation, bucketEpoch, 0, hops) : operation);
    this.leave();
  }

  complete(completion: Completion, now: number, outbox: Outbox): void {
    this.enter(now, outbox);
    this.ticks.onActivity();
    // Copies for other servers, and watches that catch up, read the store, too.
    if (completion.type === 'scanned') this.integrity.scrub.onUse();
    const damage = this.integrity.noteAll(completion);
    // If a record is damaged, the client gets no answer and tries again.
    this.integrity.guarded(() => this.awaited.complete(completion, damage));
    this.leave();
  }

  /** Call at `ticks.dueMs`. */
  tick(now: number, outbox: Outbox): void {
    this.enter(now, outbox);
    this.throttle.tick(now, this.view);
    const { earlyMs, joiningMs } = this.ticks;
    this.beacons.tick(this.replicas.primaries, earlyMs);
    const pulseMs = this.pace.tick(joiningMs);
    const tellCommit = now - this.toldMs >= TELL_COMMIT_MS;
    if (tellCommit) this.toldMs = now;
    if (tellCommit) this.replicas.sweep();
    this.replicas.tick(tellCommit, tellCommit || this.throttle.free);
    this.backfill.tick();
    if (tellCommit) this.limitResults();
    if (tellCommit) this.stalls.check(this.replicas);
    for (const { request, operation, at, code, why } of this.parking.expired(now)) {
      if (isWrite(operation)) this.stalls.onTimeout(at);
      this.refuse(request, at, code, why);
    }
    for (const request of this.open.abandoned(now)) {
      const code = isWrite(this.open.get(request)!) ? Code.OutcomeUnknown : Code.Unavailable;
      this.refuse(request, NO_LOG, code, 'the operation did not end within its timeout');
    }
    this.revocations.tick();
    this.multiReads.tick();
    this.integrity.guarded(() => this.causal.tick());
    this.integrity.tick();
    this.segments.tick();
    this.integrity.scrub.tick(this.replicas.primaries);
    this.quotas.tick();
    this.reporter.tick(joiningMs);
    this.leave();
    const routineMs = Math.min(this.beacons.dueMs, pulseMs, this.reporter.nextMs);
    this.ticks.onTicked(this.isWaiting, routineMs);
  }

  private limitResults(): void {
    const tables = Array.from(this.replicas.all.values(), ({ state }) => state.dedup);
    RequestResults.limit(tables, DEDUP_LIMITS.serverResults);
  }

  /** True while something waits for a time, or is repeated until it succeeds. */
  private readonly isWaiting = (): boolean => {
    if (this.open.hasOperations || this.causal.isNeeded) return true;
    return this.replicas.isWaiting || this.integrity.isRetryDue || this.integrity.isRepairing;
  };

  /** Asks the view leader to take this server out of the write path, before it stops. */
  prepareToStop(): void {
    this.ticks.onActivity();
    this.reporter.leave();
    this.causal.prepareToStop();
  }

  get isKnown(): boolean {
    return this.view.epoch >= this.registeredEpoch;
  }

  /** Call when the view leader answered the registration of this process with that epoch. */
  registered(epoch: Epoch): void {
    this.registeredEpoch = Math.min(this.registeredEpoch, epoch);
    this.reporter.hurry();
  }

  /** Newest view received, for addresses. It may not be adopted yet. */
  get newestView(): View {
    return this.views.newest;
  }

  /** True while others may still take over what this server does. */
  get needed(): boolean {
    return isAwaited(this.view, this.self);
  }

  /** True while other servers lack causal writes of this one. */
  get isGossiping(): boolean {
    return this.causal.isNeeded;
  }

  /** Call at the end of a batch of inputs. */
  flush(now: number, outbox: Outbox): void {
    this.enter(now, outbox);
    this.integrity.repair.flush();
    this.snapshots.flush();
    this.quotas.flush();
    this.replicas.flush();
    this.pace.flush();
    this.integrity.guarded(() => this.causal.flush());
    if (this.slices.resume()) outbox.flushIn(0);
    this.leave();
    this.caches.trim();
  }

  /** Committed state of the logs that changed since the last call, or null if no longer held. */
  takeDirty(): Map<PlaceId, ReplicaMeta | null> {
    const metas: Map<PlaceId, ReplicaMeta | null> = this.replicas.takeDirty();
    this.causal.takeDirty(metas);
    return metas;
  }

  /**
   * Asserts the invariants that are too costly for production. The simulator and the tests call it
   * between batches. It changes nothing, and must not throw when a failed `assert` returns.
   */
  verify(): void {
    assert(this.inbox.length === 0, 'a step delivers the messages to its own server');
    this.replicas.verify();
    this.causal.verify();
  }

  /** True if this server would answer a read of the bucket now. For checkers. */
  servesReads(bucket: BucketId, now: number): boolean {
    this.now = now;
    return this.primaryOf(logOf(bucket, this.running))?.holdsLease ?? false;
  }

  /** Logs held here, with their commit points. For status and checkers. */
  held(): ReadonlyMap<LogId, { readonly state: ReplicaState }> {
    return this.replicas.all;
  }

  get primaries(): ReadonlySet<ServedPrimary> {
    return this.replicas.primaries;
  }

  /** The shared resources of this server and of the logs that it leads. For metrics. */
  get shares(): Shares[] {
    const ofLogs = Array.from(this.primaries).flatMap(({ serving }) => serving.shares);
    return [...this.open.shares, this.causal.shares, this.leaseTimers, ...ofLogs];
  }

  /** Number of open requests of watches. */
  get openWatches(): number {
    return this.open.watchCount;
  }

  /** Returns what this server holds of each namespace, as a primary or not. */
  namespaceSizes(): NamespaceSize[] {
    const buckets = Array.from(this.replicas.all.values()).flatMap(({ state }) => state.buckets);
    return namespaceSizes(this.view, (one) => sizeIn(this, one, buckets));
  }

  // Implementation of `ReplicationContext`, which the roles use.

  get running(): LogTable {
    return this.replicas.running;
  }

  mayEnd(row: LogRow): boolean {
    return this.replicas.mayEnd(row);
  }

  send(to: Ordinal, message: PeerMessage): void {
    if (to === this.self) this.inbox.push(message);
    else this.outbox.send(to, message);
  }

  sendToPrimary(bucket: BucketId, message: PeerMessage): void {
    const to = this.view.rows[bucket]?.replicas[0];
    if (to !== undefined) this.send(to, message);
  }

  route(request: number, operation: Operation): void {
    try {
      this.router.route(request, operation);
    } catch (error) {
      const log = logFor(operation.key, this.view);
      if (error instanceof EntryTooLarge) {
        this.refuse(request, log, Code.TooLarge, error.message);
        return;
      }
      this.integrity.onDamaged(this.integrity.note(error), request, operation, log);
    }
  }

  applyLater(state: ReplicaState): void {
    this.replicas.applyLater(state);
  }

  markUncertain(request: number, operation: Operation): void {
    this.uncertain.set(request, operation);
  }

  reroute(request: number, operation: Operation): void {
    this.markUncertain(request, operation);
    const { stamp } = operation;
    const again = stamp === null ? operation : stamped(operation, { ...stamp, isFirm: true });
    if (operation.timeoutMs > 0 && this.causal.mayRepeat(operation)) this.route(request, again);
    else {
      const why = 'the server that holds the key went silent';
      this.refuse(request, NO_LOG, Code.Unavailable, why);
    }
  }

  answer(request: number, result: Result): void {
    if (result.ordered !== null) this.slices.onAnswer(result.ordered.changes);
    this.parking.forget(request);
    this.quotas.release(request);
    const uncertain = this.uncertain.size === 0 ? undefined : this.uncertain.get(request);
    if (uncertain !== undefined) this.uncertain.delete(request);
    const shown = this.revocations.delivered(request, result);
    const told = uncertain === undefined ? shown : afterUncertainty(uncertain, shown);
    if (request < 0) this.awaited.answer(request, told);
    else {
      this.open.release(request);
      this.outbox.answer(request, told);
    }
  }

  isOpen(request: number): boolean {
    return this.open.get(request) !== undefined;
  }

  revocationOf(request: number): Result | null {
    return this.revocations.revocationOf(request);
  }

  /** Handles the answer of the server that an operation was forwarded to. */
  onForwarded(request: number, result: Result, now: number, outbox: Outbox): void {
    this.enter(now, outbox);
    this.answer(request, result);
    this.leave();
  }

  refuse(request: number, at: PlaceId, code: Code, detail: string, version = 0): void {
    const { epoch } = this.view;
    const { replicas: [server = 0] = [], buckets: [bucket = 0] = [] } = this.rowAt(at) ?? {};
    this.answer(request, refused(code, detail, { epoch, bucket, server, version }));
  }

  private rowAt(at: PlaceId): LogRow | undefined {
    const { logs, rows }: { logs: ReadonlyMap<PlaceId, LogRow>; rows: View['rows'] } = this.view;
    const running: typeof logs = this.running.logs;
    return logs.get(at) ?? running.get(at) ?? rows[at];
  }

  markDirty(primary: ServedPrimary): void {
    this.replicas.markDirty(primary);
  }

  readonly hastenBeacons = (): void => {
    this.ticks.onActivity();
    this.beacons.hasten();
  };
  readonly hastenReport = (): void => {
    this.ticks.onActivity();
    this.reporter.hurry();
  };
  readonly expect: AwaitedResults['expect'] = (done) => this.awaited.expect(done);
  readonly expectResult: AwaitedResults['expectResult'] = (done) => this.awaited.expectResult(done);

  shareView(to: Ordinal): void {
    this.views.share(to);
  }

  private enter(now: number, outbox: Outbox): void {
    this.now = now;
    this.outbox = outbox;
  }

  /** Delivers the messages that the step sent to this server itself. */
  private leave(): void {
    for (let next = this.inbox.shift(); next !== undefined; next = this.inbox.shift()) {
      this.dispatch(this.self, next);
    }
  }

  private dispatch(from: Ordinal, message: PeerMessage): void {
    // Nearly all messages are of these two kinds.
    if (message instanceof PrepareAck || message instanceof Prepare) {
      if (this.early.keep(from, message)) return;
      if (message instanceof PrepareAck) this.primaryOf(message.log)?.onAck(from, message);
      else {
        if (message.run !== null) this.pace.onReceived();
        this.replicas.onPrepare(from, message);
      }
      return;
    }
    if (message.type === 'causalPush' || message.type === 'voteRequest')
      this.integrity.scrub.onUse();
    if (isCausal(message)) {
      this.integrity.guarded(() => this.causal.onMessage(from, message));
      return;
    }
    if ('ballot' in message && this.early.keep(from, message)) return;
    switch (message.type) {
      case 'prepareRefused':
        if (message.reason === RefusedBecause.Ended) this.replicas.onEnded(message.log);
        else this.primaryOf(message.log)?.onRefused(from, message);
        break;
      case 'tailRequest':
        this.replicas.onTailRequest(from, message);
        break;
      case 'tail':
        this.replicas.onTail(from, message);
        break;
      case 'beacon':
        if (message.isProbe) {
          this.lease.probed(from, this.now);
          break;
        }
        this.lease.beacon(from, message.epoch, this.now);
        if (message.isLate) this.throttle.onLate();
        if (this.mayGrantLease(message.epoch)) this.send(from, this.beacons.answerTo(message));
        this.views.onEpoch(from, message.epoch);
        break;
      case 'beaconAnswer':
        this.lease.answer(from, message.epoch, message.sentMs, this.view.epoch);
        this.lease.heard(from, this.now);
        for (const { serving } of this.replicas.primaries) serving.admission.onBeaconAnswer();
        this.diskSpace.note(from, message.isFull, message.isShort);
        this.views.onEpoch(from, message.epoch);
        break;
      case 'pulse':
        this.pace.onPulse(from, message);
        break;
      case 'pulseAnswer':
        this.pace.onAnswer(from, message);
        break;
      case 'learnProbe':
        if (!this.running.logs.has(message.log)) this.replicas.onOtherLog(from, message);
        this.learnerFor(from, message)?.onProbe(from, message, this.transferNumber(), this);
        break;
      case 'learnState':
        this.primaryOf(message.log)?.catchUp.onState(from, message);
        break;
      case 'snapshotChunk':
        this.learnerFor(from, message)?.onChunk(message, this);
        break;
      case 'snapshotAck':
        this.primaryOf(message.log)?.catchUp.onChunkAck(from, message);
        break;
      case 'copyProgress':
        this.primaryOf(message.log)?.catchUp.onProgress(from, message);
        break;
      case 'copyRequest':
        this.donor.onRequest(from, message);
        break;
      case 'copyPage':
        this.backfill.onPage(from, message);
        this.integrity.repair.onPage(from, message);
        break;
      case 'voteRequest':
      case 'voteProgress':
      case 'vote':
      case 'decide':
      case 'decideAck':
      case 'decisionQuery':
        // The sender repeats a message that gets no answer.
        this.integrity.guarded(() => this.commits.deliver(message));
        break;
      case 'digestReport':
        this.integrity.scrub.onReport(from, message);
        break;
      case 'releaseRequest':
        this.integrity.copyCheck.onRequest(from, message);
        break;
      case 'release':
        if (!this.integrity.release.onRelease(from, message)) break;
        this.replicas.reviewFormer();
        this.reporter.hurry();
        break;
      case 'sizeReport':
        this.quotas.onReport(from, message);
        break;
      case 'viewUpdate':
        this.views.onView(from, message);
        break;
    }
  }

  /**
   * False while answering a beacon of this epoch could renew the lease of a primary that an older
   * disk does not know to be deposed. After a grace, such a lease needs answers that all other
   * replicas gave since this start, which prove the same as `LogCheck`: none has a newer row.
   */
  private mayGrantLease(epoch: Epoch): boolean {
    const { view, lease, replicas } = this;
    if (this.isKnown || this.now >= lease.startedMs + view.parameters.graceMs) return true;
    return epoch <= view.epoch && !replicas.isComparing;
  }

  primaryOf(log: LogId): ServedPrimary | null | undefined {
    return this.replicas.primaryOf(log);
  }

  /** Returns the learner that this message is for, if its sender is the primary in our view. */
  private learnerFor(
    from: Ordinal,
    message: { readonly log: LogId; readonly ballot: number },
  ): CatchUpReceiver | undefined {
    const row = rowOf(this.view, message.log);
    const replica = this.replicas.get(message.log);
    if (row === undefined || row.replicas[0] !== from) return undefined;
    if (ballotEpoch(message.ballot) < row.epoch) return undefined;
    if (replica === undefined || message.ballot < replica.state.promised) return undefined;
    return this.replicas.learning.has(replica) ? replica.learner : undefined;
  }

  /** Unique across incarnations. A restart forgets earlier offers. */
  private transferNumber(): number {
    return this.incarnation * 2 ** 32 + this.awaited.nextToken();
  }

  forward(to: Ordinal, request: number, operation: Operation, row: LogRow): void {
    this.parking.forget(request);
    this.quotas.release(request);
    const epoch = Math.max(operation.bucketEpoch, row.epoch);
    const { timeoutMs, hops } = operation;
    this.outbox.forward(to, request, readdressed(operation, epoch, timeoutMs, hops + 1));
  }

  causalReady(bucket: BucketId, learner: Ordinal): boolean {
    return this.causal.isReady(bucket, learner);
  }

  /** True if a replica set of this server still has a server that is down. */
  private awaitsReport(view: View): boolean {
    return Array.from(view.logs.values()).some(({ replicas }) => {
      return replicas.includes(this.self) && !replicas.every((server) => isUp(view, server));
    });
  }

  private adopt(view: View): void {
    assert(view.epoch <= this.newestView.epoch, 'a view is logged before it is adopted');
    if (view.epoch <= this.view.epoch) return;
    const before = this.view;
    this.view = view;
    for (const [server, member] of view.members) {
      if (server !== this.self && hasLeft(member)) this.diskSpace.note(server, false);
    }
    this.integrity.scrub.onUse();
    this.revocations.onView(before.users);
    this.lease.adopted(view.epoch);
    // Servers that got our beacons must learn that we have adopted this view.
    this.beacons.send(this.replicas.primaries);
    this.quotas.adopt();
    this.integrity.release.adopt(before);
    this.replicas.adopt(before);
    this.causal.adopt(before);
    this.pace.adopt();
    this.beacons.send(this.replicas.primaries);
    // The view leader waits for what this server has to send.
    if (view.change.phase === ChangePhase.Prime) this.reporter.hurry();
    // It leaves a replica set to one server only after that server has reported this view.
    // Commands for namespaces and users wait for the report, too.
    const isCommand = view.namespaces !== before.namespaces || view.users !== before.users;
    if (this.awaitsReport(view) || (isCommand && before.epoch > 0)) {
      this.reporter.hurry();
      this.reporter.tick();
    }
    this.parking.retryAll();
    for (const { from, message } of this.early.takeAll()) this.dispatch(from, message);
  }
}
