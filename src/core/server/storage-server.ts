import type { DiskUse } from '../protocol/disk-use.js';
import { assert } from '../common/assert.js';
import { Backfill } from '../replication/backfill.js';
import { Donor } from '../replication/donor.js';
import type { ReplicaState } from '../replication/replica-state.js';
import { CausalServer } from '../causal/causal-server.js';
import { ColdMessages } from '../causal/cold-messages.js';
import { Fetches } from '../protocol/fetches.js';
import { isCausal } from '../protocol/causal-messages.js';
import { TransactionRouter } from '../transactions/transaction-router.js';
import { CopiedRecords } from './copied-records.js';
import { EntryApplier } from './entry-applier.js';
import { EarlyMessages } from '../replication/early-messages.js';
import { FullDisks } from '../common/full-disks.js';
import type { Environment, PlaceId, ServerSettings } from '../protocol/server-context.js';
import type { BucketId, Epoch, LogId, Ordinal } from '../common/ids.js';
import { type HashKey, keyedHash } from '../common/keyed-hash.js';
import { PrimaryLease, UNNOTICED } from '../replication/primary-lease.js';
import { PaceMonitor } from '../replication/pace-monitor.js';
import {
  type ReplicaMeta,
  type PeerMessage,
  Prepare,
  PrepareAck,
  RefusedBecause,
} from '../protocol/messages.js';
import type { Operation, Result } from '../common/operation.js';
import type { Completion, Outbox, SelfMessage, ServerStore } from '../protocol/outbox.js';
import { ChangeHistory } from '../hashed/change-history.js';
import { LogSnapshots } from '../operations/log-snapshots.js';
import { SnapshotReads } from '../hashed/snapshot-reads.js';
import { isWatch } from './open-operations.js';
import { Shares, type Usage } from '../common/shares.js';
import { ParkedOperations } from './parked-operations.js';
import { type ServedPrimary, Serving } from '../operations/serving.js';
import type { Recovered } from './log-replay.js';
import { CacheBudget } from '../common/cache-budget.js';
import { OperationRouter } from './operation-router.js';
import type { OnCompleted } from '../protocol/integrity.js';
import type { PrimaryScheduler } from './primary-scheduler.js';
import { Quotas } from './quotas.js';
import { Replicas } from './replicas.js';
import { CommitStalls } from './commit-stalls.js';
import { HeartbeatSender } from './heartbeat-sender.js';
import { SegmentLoader } from '../ordered/segment-loader.js';
import { ServerIntegrity } from '../integrity/server-integrity.js';
import { ServerPeers } from './server-peers.js';
import { ServerRequests } from './server-requests.js';
import { TickSchedule } from './tick-schedule.js';
import { WallClock } from './wall-clock.js';
import { logOf, type LogTable } from '../view/log-layout.js';
import { SleepDetector } from '../common/sleep-detector.js';
import { TransferThrottle } from '../replication/transfer-throttle.js';
import { hasLeft, isAwaited, isForgotten, NO_VIEW, type View } from '../view/view.js';

/** Interval at which commit points that were not piggybacked on entries are sent, ms. */
const SEND_COMMIT_MS = 200;

/** Identifies one run of a server process. `incarnation` grows with each start. */
export interface ProcessIdentity {
  readonly ordinal: Ordinal;
  readonly incarnation: number;
  /**
   * Seed of the server's random numbers, which are keyed hashes of a counter. It is new with each
   * start, and its first word is not 0.
   */
  readonly secret: HashKey;
}

/**
 * A storage server as one synchronous state machine: messages, operations, completions and ticks
 * in; effects out through the outbox. It has no clock, socket or disk of its own. The process and
 * the simulator drive the same machine.
 *
 * After each batch of inputs the driver calls `flush`, which sends the collected output.
 */
export class StorageServer implements Environment {
  readonly self: Ordinal;
  view = NO_VIEW;
  now: number;
  outbox!: Outbox;
  readonly diskSpace: FullDisks = new FullDisks(this);
  readonly fetches: Fetches = new Fetches(this);
  /**
   * Set by the driver: true while this process is short of CPU time, so other replicas should
   * become primary for some of its buckets.
   */
  isBusy = false;
  /**
   * Set by the driver: returns the total time that this process has used a CPU or waited for
   * one, ms.
   */
  loadMs: () => number = () => 0;
  /** Set by the driver: true while too much data waits to be written to the state store. */
  isDiskBehind = false;
  /** Set by the driver: the used and free space of the data directory. */
  disk: DiskUse | null = null;
  /** Set by the driver: returns the use of resources outside this state machine, such as ports. */
  outerUsages: () => readonly Usage[] = () => [];

  // The parts of the server. Each reaches the others through its `host`, which is this object.
  readonly requests: ServerRequests;
  readonly peers: ServerPeers;
  readonly integrity: ServerIntegrity;
  readonly parking: ParkedOperations = new ParkedOperations(this, (at) =>
    this.stalls.onTimeout(at),
  );
  readonly quotas = new Quotas(this);
  readonly replicas: Replicas;
  readonly applier: EntryApplier;
  readonly scheduler: PrimaryScheduler;
  readonly lease: PrimaryLease;
  readonly wallClock: WallClock;
  readonly leaseTimers: Shares;
  readonly pace: PaceMonitor;
  readonly causal: CausalServer;
  readonly throttle: TransferThrottle;
  readonly copies: CopiedRecords = new CopiedRecords(this, () => this.backfill.advanceAll());
  readonly history: ChangeHistory;
  readonly commits: TransactionRouter;
  readonly caches: CacheBudget;

  private readonly heldLog = (log: LogId) => this.replicas.get(log)?.state;
  private readonly incarnation: number;
  private registeredEpoch: Epoch = Infinity;
  private readonly backfill: Backfill;
  private readonly donor = new Donor(this, this.heldLog, (buckets) =>
    this.integrity.repair.mayLackRows(buckets),
  );
  private readonly segments = new SegmentLoader(this, this.heldLog);
  readonly stalls = new CommitStalls(this, this.parking);
  private readonly reporter: HeartbeatSender;
  private readonly multiReads: SnapshotReads;
  private readonly snapshots: LogSnapshots;
  private readonly early = new EarlyMessages(this);
  private readonly coldMessages = new ColdMessages(this, (from, message) =>
    this.causal.onMessage(from, message),
  );
  private readonly sleeps = new SleepDetector();
  readonly ticks: TickSchedule;
  private readonly awaited = new Map<number, OnCompleted>();
  /** Id of the last asynchronous disk task. Ids increase, so a higher one started later. */
  private lastToken = 0;
  /** When the primaries here last sent their commit points to their followers, monotonic ms. */
  private toldMs = -Infinity;

  constructor(
    identity: ProcessIdentity,
    readonly settings: ServerSettings,
    readonly store: ServerStore,
    recovered: Recovered,
    now: number,
    /** Wall clock minus monotonic clock, ms. */
    wallOffsetMs: number,
  ) {
    this.self = identity.ordinal;
    this.incarnation = identity.incarnation;
    this.now = now;
    this.wallClock = new WallClock(wallOffsetMs);
    this.leaseTimers = Shares.of('leases', settings.bounds);
    this.multiReads = new SnapshotReads(this);
    this.ticks = new TickSchedule(this);
    this.throttle = new TransferThrottle(settings, now);
    // A restarted server may have renewed a primary's lease just before it stopped, so it assumes a
    // renewal at `now`. A server that never had a view has renewed none.
    this.lease = new PrimaryLease(recovered.view === null ? -Infinity : now);
    this.caches = new CacheBudget(settings.cacheBytes);
    let drawn = 0;
    const draw = (): number => keyedHash(identity.secret, [++drawn]);
    this.integrity = new ServerIntegrity(this, this.incarnation, recovered.unread, {
      heldLog: this.heldLog,
      primaryOf: (bucket) => this.primaryOf(logOf(bucket, this.running)),
      causalRepair: () => this.causal.repair,
      lastToken: () => this.lastToken,
      draw,
    });
    const { copyCheck, repair, onForgotten } = this.integrity;
    const serve = (primary: ServedPrimary) => new Serving(primary, this);
    this.replicas = new Replicas(this, this.incarnation, recovered, onForgotten, serve);
    this.applier = new EntryApplier(this, this.replicas);
    this.scheduler = this.replicas.scheduler;
    const { learning } = this.replicas;
    this.backfill = new Backfill(this, learning, draw, (log) => copyCheck.onCopied(log));
    this.reporter = new HeartbeatSender(this, this.incarnation, this, () => [
      ...this.requests.open.nearlyFull(),
      ...this.leaseTimers.nearlyFull(),
      ...this.outerUsages(),
    ]);
    this.pace = new PaceMonitor(this, () => this.replicas.primaries);
    this.causal = new CausalServer(this, recovered.causal, identity.secret);
    this.history = new ChangeHistory(this, this.heldLog);
    // This name of the process must be unique. It includes the time, because the count of starts
    // (`incarnation`) repeats if the disk is restored from an old copy.
    const name = `${this.self}-${this.incarnation}-${this.wallMs}`;
    this.snapshots = new LogSnapshots(this, name, (primary) => this.primaries.has(primary));
    const { causal, multiReads, history, snapshots } = this;
    const primaryOf = (log: LogId) => this.primaryOf(log);
    const unique = `${this.self}-${this.incarnation}-${draw().toString(36)}`;
    this.commits = new TransactionRouter(this, primaryOf, unique);
    const parts = { causal, repair, multiReads, history, snapshots, primaryOf };
    const router = new OperationRouter(this, parts);
    this.requests = new ServerRequests(this, router, causal, this.parking, this.stalls);
    const { replicas, reporter, ticks } = this;
    const view = recovered.view ?? NO_VIEW;
    this.peers = new ServerPeers(this, view, { replicas, reporter, ticks, copyCheck });
  }

  get wallMs(): number {
    return this.wallClock.at(this.now);
  }

  get ownWallMs(): number {
    return this.wallClock.ownAt(this.now);
  }

  /**
   * Sets both clocks; call before each batch of inputs. If the wall clock has advanced further than
   * the monotonic one, the machine may have been suspended, so its leases count as expired.
   */
  readWall(wallMs: number, now: number): void {
    const hasSlept = this.sleeps.read(now, wallMs, this.view.parameters.leaseMs * UNNOTICED);
    this.now = now;
    this.wallClock.read(wallMs, now);
    if (!hasSlept) return;
    this.ticks.onActivity();
    this.lease.slept();
    this.peers.beacons.hasten();
    this.reporter.slept();
  }

  /** Assumes the roles of the recovered view. Call once, before anything else. */
  start(now: number, outbox: Outbox): void {
    this.enter(now, outbox);
    if (this.peers.newestView.epoch > 0) this.adopt(this.peers.newestView);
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
    this.requests.submit(request, operation, this.isDiskBehind);
    this.leave();
  }

  /**
   * Retries a forwarded operation whose outcome is unknown. Its request number prevents a second
   * effect. If the retry is refused, the outcome stays unknown, because the first attempt may have
   * succeeded.
   */
  submitAgain(request: number, operation: Operation, now: number, outbox: Outbox): void {
    this.enter(now, outbox);
    this.requests.submitAgain(request, operation);
    this.leave();
  }

  /** Handles the answer of the server that an operation was forwarded to. */
  onForwarded(request: number, result: Result, now: number, outbox: Outbox): void {
    this.enter(now, outbox);
    this.requests.answer(request, result);
    this.leave();
  }

  expect(done: OnCompleted): number {
    this.awaited.set(++this.lastToken, done);
    return this.lastToken;
  }

  complete(completion: Completion, now: number, outbox: Outbox): void {
    this.enter(now, outbox);
    this.ticks.onActivity();
    // The background check of records (the scrub) pauses on an idle server. A scan for another
    // server or for a lagging watch counts as activity, and resumes it.
    if (completion.type === 'scanned') this.integrity.scrub.onUse();
    const damage = this.integrity.noteAll(completion);
    const done = this.awaited.get(completion.token);
    this.awaited.delete(completion.token);
    // If the callback reads a damaged record, the repair starts, and the client gets no answer and
    // retries.
    this.integrity.guarded(() => done?.(completion, damage));
    this.leave();
  }

  /** Sends and persists what the inputs have produced. Call at the end of each batch of inputs. */
  flush(now: number, outbox: Outbox): void {
    this.enter(now, outbox);
    this.integrity.repair.flush();
    this.snapshots.flush();
    this.quotas.flush();
    while (this.commits.isDue) {
      this.commits.flush();
      this.leave();
    }
    this.applier.flush();
    this.scheduler.flush();
    this.pace.flush();
    this.integrity.guarded(() => this.causal.flush());
    if (this.requests.slices.resume()) outbox.flushIn(0);
    this.leave();
    if (this.commits.isDue) outbox.flushIn(0);
    this.caches.trim();
  }

  /**
   * Runs the periodic work, such as timeouts, lease renewals and heartbeats. Call at the time
   * `ticks.dueMs`.
   */
  tick(now: number, outbox: Outbox): void {
    this.enter(now, outbox);
    this.throttle.tick(now, this.view);
    const { earlyMs, joiningMs } = this.ticks;
    this.peers.beacons.tick(this.replicas.primaries, earlyMs);
    const pulseMs = this.pace.tick(joiningMs);
    const sendCommit = now - this.toldMs >= SEND_COMMIT_MS;
    if (sendCommit) this.toldMs = now;
    if (sendCommit) this.scheduler.sweep();
    this.applier.tick(sendCommit);
    this.replicas.tick(sendCommit, sendCommit || this.throttle.free);
    this.backfill.tick();
    if (sendCommit) this.replicas.limitResults();
    if (sendCommit) this.stalls.check(this.replicas);
    this.fetches.tick();
    this.requests.tick(now);
    this.multiReads.tick();
    this.integrity.guarded(() => this.causal.tick());
    this.integrity.tick();
    this.segments.tick();
    this.integrity.scrub.tick(this.replicas.primaries);
    this.quotas.tick();
    this.reporter.tick(joiningMs);
    this.leave();
    const routineMs = Math.min(this.peers.beacons.dueMs, pulseMs, this.reporter.nextMs);
    this.ticks.onTicked(this.isWaiting, routineMs);
  }

  /** True while something waits for a timer, or is retried until it succeeds. */
  private readonly isWaiting = (): boolean => {
    if (this.requests.open.hasOperations || this.causal.isNeeded) return true;
    if (this.applier.isWaiting) return true;
    return this.replicas.isWaiting || this.integrity.isRetryDue || this.integrity.isRepairing;
  };

  /** Asks the view leader to take this server out of the write path, before it stops. */
  prepareToStop(): void {
    this.ticks.onActivity();
    this.reporter.leave();
    this.replicas.isLeaving = true;
    this.causal.prepareToStop();
  }

  get isKnown(): boolean {
    return this.view.epoch >= this.registeredEpoch;
  }

  /** Call when the view leader answered the registration of this process with that epoch. */
  registered(epoch: Epoch): void {
    this.registeredEpoch = Math.min(this.registeredEpoch, epoch);
    this.reporter.registered();
  }

  /**
   * True while a stopping server should wait: for other servers to take over its logs, or for the
   * view leader to store their last positions.
   */
  get needed(): boolean {
    return isAwaited(this.view, this.self) || this.replicas.awaitsSeals;
  }

  /**
   * For a checkpoint: returns the committed state of each log that changed since the last call;
   * null for a log that is no longer held.
   */
  takeDirty(): Map<PlaceId, ReplicaMeta | null> {
    const metas: Map<PlaceId, ReplicaMeta | null> = this.replicas.takeDirty();
    this.causal.takeDirty(metas);
    return metas;
  }

  /**
   * Asserts the invariants that are too costly to check in production. The simulator and the tests
   * call it between batches. It changes nothing. It must not throw even if `assert` is set to
   * report a failure and continue.
   */
  verify(): void {
    assert(this.peers.inbox.length === 0, 'a step delivers the messages to its own server');
    this.replicas.verify();
    this.causal.verify();
    this.integrity.repair.verify();
    for (const { serving } of this.replicas.primaries) serving.ordered.verify();
  }

  /** True if this server would answer a read of the bucket now. For the simulator's checkers. */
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

  /**
   * The per-user accounts of limited resources, such as memory, on this server and in the logs that
   * it leads. For metrics.
   */
  get shares(): Shares[] {
    const ofLogs = Array.from(this.primaries).flatMap(({ serving }) => serving.shares);
    return [...this.requests.open.shares, this.causal.shares, this.leaseTimers, ...ofLogs];
  }

  get running(): LogTable {
    return this.replicas.running;
  }

  primaryOf(log: LogId): ServedPrimary | null | undefined {
    return this.replicas.primaryOf(log);
  }

  private enter(now: number, outbox: Outbox): void {
    this.now = now;
    this.outbox = outbox;
  }

  /** Delivers the messages that the step sent to this server itself. */
  private leave(): void {
    const { inbox } = this.peers;
    while (inbox.length > 0) this.dispatch(this.self, inbox.shift()!);
  }

  private dispatch(from: Ordinal, message: PeerMessage): void {
    // Fast path: nearly all messages are log entries or their acknowledgements.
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
      this.coldMessages.onMessage(from, message);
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
      case 'termsRequest':
        this.replicas.onTermsRequest(from, message);
        break;
      case 'termsAnswer':
        this.replicas.kept.onAnswer(message);
        break;
      case 'beacon':
        this.peers.onBeacon(from, message);
        break;
      case 'beaconAnswer':
        this.peers.onBeaconAnswer(from, message);
        break;
      case 'pulse':
        this.pace.onPulse(from, message);
        break;
      case 'pulseAnswer':
        this.pace.onAnswer(from, message);
        break;
      case 'learnProbe':
        this.replicas.onProbe(from, message, this.transferNumber());
        break;
      case 'learnState':
        this.primaryOf(message.log)?.catchUp.onState(from, message);
        break;
      case 'snapshotChunk':
        this.replicas.learnerFor(from, message)?.onChunk(message, this);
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
      case 'groupProbe':
        // If a damaged record interrupts the handling, the message is dropped. The two-phase
        // commit's periodic probes cause it to be resent.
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
      case 'sizeAck':
        this.quotas.onAck(from, message);
        break;
      case 'viewUpdate':
        this.peers.onView(from, message);
        break;
    }
  }

  /** Returns a number for a snapshot transfer that is unique across restarts. */
  private transferNumber(): number {
    return this.incarnation * 2 ** 32 + ++this.lastToken;
  }

  private adopt(view: View): void {
    assert(view.epoch <= this.peers.newestView.epoch, 'a view is logged before it is adopted');
    if (view.epoch <= this.view.epoch) return;
    const { view: before, isKnown: wasKnown } = this;
    this.view = view;
    for (const server of new Set([...before.members.keys(), ...view.members.keys()])) {
      const isGone = hasLeft(view.members.get(server)) || isForgotten(view, server);
      if (server !== this.self && isGone) this.diskSpace.note(server, false);
    }
    this.lease.forgetServers(view, this.now);
    this.peers.forgetServers();
    this.integrity.repair.forgetServers();
    this.integrity.scrub.onUse();
    this.requests.revocations.onView(before.users);
    this.lease.adopted(view.epoch);
    // Sends beacons (lease renewals) before this server gives up any primary role, so that its
    // secondaries see our new epoch. One that becomes primary then need not wait for our lease to
    // expire.
    this.peers.beacons.send(this.replicas.primaries);
    this.quotas.adopt();
    this.integrity.release.adopt(before);
    this.replicas.adopt(before, wasKnown);
    this.causal.adopt(before);
    this.pace.adopt();
    this.peers.beacons.send(this.replicas.primaries);
    this.reporter.adopt(before);
    this.parking.retryAll();
    for (const { from, message } of this.early.takeAll()) this.dispatch(from, message);
  }
}
