import { TIME_ERROR } from '../../core/causal/clock.js';
import { BUILD } from '../../core/common/build.js';
import type { CausalChange } from '../../core/protocol/causal-change.js';
import type { SettingsChange } from '../../core/view-leader/commands/cluster-settings.js';
import type { BucketId, LogId, Ordinal } from '../../core/common/ids.js';
import type { LeaderSettings } from '../../core/view-leader/view-leader.js';
import type { RegisterAnswer } from '../../core/view-leader/registration.js';
import type { Operation, Result } from '../../core/common/operation.js';
import { STEPS } from '../../core/common/session-context.js';
import type { Tenure } from '../../core/election/tenure.js';
import type { PermissionChecker } from '../checkers/permissions.js';
import type { LeaderMessage } from '../../core/protocol/messages.js';
import type { Alarm } from '../../core/protocol/outbox.js';
import { isUp, stageOf, type View } from '../../core/view/view.js';
import { Coverage } from '../checkers/coverage.js';
import { countAnswer } from '../checkers/operation-kinds.js';
import { Watch } from './watch.js';
import { Clock, ProcessClock } from './clock.js';
import { type Codec, codecOf } from './codec.js';
import { Disk } from './disk.js';
import { type LeaderProcess, Leaders, type LeaderWorld } from './leader-process.js';
import {
  addressOf,
  CLIENTS,
  FORGER_NODE,
  HOSTILE_NODE,
  LEADER_NODE,
  Network,
  type Node,
} from './network.js';
import type { Prng } from '../checkers/prng.js';
import { type ProcessSabotage, ServerProcess, type ServerWorld } from './server-process.js';
import { locationOf, leaderSettingsOf, type Settings } from './settings.js';
import { Trace } from './trace.js';

const REGISTER_AGAIN_MS = 150;
const LOOK_MS = 5;
/** Time until the view leader notices that a connection was closed, ms. */
const CLOSE_MS = 0.5;
/** Wall-clock time at which a run begins. */
const START_MS = 1_700_000_000_000;
/** Maximum skew between two wall clocks without a fault. Each run draws one of these values. */
const SKEWS_MS = [2, 2, 2000];
/**
 * A causal operation does not count towards the run's coverage if its session's timestamp is this
 * far in the future, ms, because a server may rightly refuse it: see docs/limits.md.
 */
const FAR_AHEAD_MS = 12 * 3_600_000;

/** Assigns users to requests, and checks their permissions. */
export interface Users {
  readonly checker: PermissionChecker;
  /** Returns the operation with the user of the simulated machine (node) that sends it. */
  sentBy(node: Node, operation: Operation): Operation;
  /** Returns the answer as the sending machine (node) receives it. */
  seenBy(node: Node, operation: Operation, result: Result): Result;
}

/** A machine with a data directory, and its server process, if one is running. */
export class Host {
  process: ServerProcess | null = null;
  /** The server's relative share of the data, with which it registers. */
  weight = 1;
  broken = false;
  /** Error that a fault has added to this machine's wall clock, ms. */
  wallErrorMs = 0;
  /** Number of starts and crashes, so that a pending start can be cancelled. */
  private life = 0;
  private killedLife = -1;
  /** The machine of the view leader to which the server sends its heartbeats. */
  leaderNode = LEADER_NODE;
  private registeredWith: Tenure | null = null;
  /** The last value of `life` in which the server was registered. */
  private registeredLife = -1;
  /**
   * When the server last reached an active view leader whose view store worked, in simulated ms.
   */
  private ledMs = 0;

  constructor(
    private readonly world: World,
    readonly node: Node,
    public disk: Disk,
    private readonly random: Prng,
  ) {}

  get up(): boolean {
    return this.life % 2 === 1;
  }

  start(): void {
    if (this.up || this.broken) return;
    this.life += 1;
    this.disk.incarnation += 1;
    this.disk.starts += 1;
    if (this.disk.ordinal > 0) this.run();
    this.registeredWith = null;
    this.keepRegistered(this.life);
  }

  /** Crashes the machine. `lost`: number of flushed log records that a faulty disk loses, too. */
  crash(lost = 0): void {
    if (!this.up) return;
    this.life += 1;
    if (this.process !== null) this.process.crash(lost);
    else this.disk.crash(lost);
    this.process = null;
  }

  /** Kills only the process. Unlike after `crash`, the machine closes and refuses connections. */
  kill(): void {
    if (!this.up) return;
    this.crash();
    this.killedLife = this.life;
    const { world, disk, node } = this;
    world.network.hangUp(node);
    const leader = world.leaders.on(this.leaderNode);
    if (this.registeredWith !== leader.tenure || !world.network.canConnect(node, leader.node))
      return;
    world.clock.after(CLOSE_MS, () => leader.onStreamEnded(disk.ordinal));
  }

  /** Stops the process cleanly, like SIGTERM. `up` stays true until it has exited. */
  stop(): void {
    if (this.process === null) this.kill();
    else this.process.stop(() => this.kill());
  }

  /** True while the machine runs without a server process. */
  get refuses(): boolean {
    return this.killedLife === this.life;
  }

  /**
   * True if, since its start, the server has received a current view, and has checked with other
   * replicas that none of its logs lost entries.
   */
  get isVerified(): boolean {
    if (this.process?.machine.isKnown !== true) return false;
    const held = Array.from(this.process.machine.held().values());
    return held.every(({ state }) => state.verified);
  }

  /** Crashes the machine and breaks its disk. It cannot start until `repair` gives it a new one. */
  breakDown(): void {
    this.crash();
    this.broken = true;
  }

  repair(disk: Disk): void {
    disk.retains = this.disk.retains;
    this.disk = disk;
    this.broken = false;
    this.start();
  }

  /** Sets whether the disk is full. */
  fill(isFull: boolean): void {
    this.disk.isFull = isFull;
    this.world.wasDiskFull ||= isFull;
    this.process?.noteDiskSpace();
  }

  /** Sets the wall clock, also for later starts of the server. */
  setWall(errorMs: number): void {
    this.wallErrorMs = errorMs;
    this.process?.overrideWall(errorMs);
  }

  /** Call when the view leader no longer knows this process, which must then register again. */
  forgotten(): void {
    this.registeredWith = null;
  }

  private run(): void {
    const { world, random } = this;
    const clock = world.newClock(random, this.node, this.wallErrorMs);
    this.process = new ServerProcess(world, this.node, this.disk, clock, random);
  }

  /**
   * Registers with each new active view leader, retrying until it answers. A server that is already
   * a member keeps serving meanwhile (V3).
   */
  private keepRegistered(life: number): void {
    if (this.life !== life) return;
    const leader = this.nextLeader();
    if (leader !== null) this.register(life, leader.node);
    this.seek();
    const delayMs = REGISTER_AGAIN_MS * this.random.between(0.5, 1.5);
    this.world.clock.after(delayMs, () => this.keepRegistered(life));
  }

  /**
   * Reports to the standby view leaders when this server has not reached an active one for half of
   * `downAfterMs`, as a real server's `LeaderFinder` does.
   */
  private seek(): void {
    const { leaders, network, clock, settings } = this.world;
    const reached = leaders.all.filter(({ alive, isPaused, node }) => {
      return alive && !isPaused && network.canConnect(this.node, node);
    });
    if (reached.some(({ election }) => election.isActive && election.problem === '')) {
      this.ledMs = clock.now;
    } else if (clock.now - this.ledMs >= settings.leader.downAfterMs / 2) {
      for (const { election } of reached) election.onServer(this.disk.id);
    }
  }

  /** Returns the view leader to register with. A server stays with one as long as it answers. */
  private nextLeader(): LeaderProcess | null {
    const { leaders, network } = this.world;
    const own = leaders.on(this.leaderNode);
    const answering = leaders.all.filter(({ tenure, isPaused, node }) => {
      return tenure !== null && !isPaused && network.canConnect(this.node, node);
    });
    if (this.registeredWith !== null && this.registeredWith === own.tenure) {
      if (answering.length === 0 || answering.includes(own)) return null;
    }
    return answering.length > 0 ? this.random.pick(answering) : leaders.active;
  }

  private register(life: number, to: Node): void {
    const { world, disk, node } = this;
    const { clusterId = '', epoch = 0, atMs } = this.process?.machine.view ?? {};
    const request = {
      id: disk.id,
      address: addressOf(node),
      ...locationOf(world.settings, node),
      weight: this.weight,
      incarnation: disk.incarnation,
      start: disk.starts,
      isFirst: this.registeredLife !== life,
      build: BUILD,
      clusterId,
      epoch,
      viewAtMs: atMs,
    };
    world.network.send(node, to, 'register', () => {
      world.leaders.on(to).register(request, (answer, tenure) => {
        world.network.send(to, node, 'registered', () => {
          if (this.life !== life) return;
          if (answer.ok)
            [this.registeredWith, this.leaderNode, this.registeredLife] = [tenure, to, life];
          this.onRegistered(answer);
        });
      });
    });
  }

  private onRegistered(answer: RegisterAnswer): void {
    if (!answer.ok) {
      const { world, disk, node, random } = this;
      world.refusedRegistrations += 1;
      const own = Array.from(world.view.members.values()).find(({ id }) => id === disk.id);
      if (own === undefined || stageOf(own) !== 'removed') return;
      // The server was removed from the cluster. A real one would exit, so this simulates an
      // operator who starts a new one with an empty disk.
      world.lost.add(own.ordinal);
      this.breakDown();
      this.repair(world.newDisk(node, random.fork(`after ${own.ordinal}`)));
      return;
    }
    this.disk.ordinal = answer.ordinal;
    this.world.nodes.set(answer.ordinal, this.node);
    // Also maps the server numbers that earlier servers had at this address to this machine,
    // because clients connect by address. The map may lack such a number, if that server lost its
    // disk before its registration was answered.
    for (const { ordinal, address } of answer.view.members.values()) {
      if (address === addressOf(this.node)) this.world.nodes.set(ordinal, this.node);
    }
    if (this.process === null) this.run();
    this.process?.registered(answer.view);
  }
}

export const WALL_SET_BACK = 'fault wall clock set back';

/** A whole cluster: its machines, network, disks and clocks, on one virtual time. */
export class World implements ServerWorld, LeaderWorld {
  readonly clock = new Clock();
  readonly trace = new Trace();
  readonly network: Network;
  readonly codec: Codec;
  readonly watch = new Watch();
  readonly coverage = new Coverage();
  readonly hosts: Host[] = [];
  readonly nodes = new Map<Ordinal, Node>();
  private readonly wallOffsetsMs = new Map<Node, number>();
  readonly clusterId = 'simulated';
  readonly leaderSettings: LeaderSettings;
  readonly leaders: Leaders;
  /** The running processes of clients that use the library. */
  readonly applications = new Set<{ readonly node: Node; pause(forMs: number): void }>();
  /** Null: requests have no users, as in a cluster without certificates. */
  users: Users | null = null;
  refusedRegistrations = 0;
  /**
   * True once the simulated operator has cancelled a rebalance. Replicas of a log may then share a
   * failure domain, such as a zone.
   */
  wasCancelled = false;
  /** True once a disk was full. */
  wasDiskFull = false;
  /**
   * True if causal clients write values that expire during the run. Faults then do not set wall
   * clocks far back.
   */
  causalValuesExpire = false;
  shortChunks: number;
  /** Most records that a scan of a store returns at once. */
  pageRecords = 5;
  /**
   * True if this run injects only faults that barely delay expiry, so values must expire on time.
   */
  isPunctual = false;
  /** Maximum skew between two wall clocks in this run, without a fault, ms. */
  readonly skewMs: number;
  /** The server whose disk has lost data, until it has fetched that data from other replicas. */
  suspect: Host | null = null;
  /**
   * The cluster settings that may be in effect: the last durable ones, and all that the operator
   * has requested since.
   */
  wanted: readonly SettingsChange[];
  /** Servers whose disks are lost, with all data that only they had. */
  readonly lost = new Set<Ordinal>();
  /** Servers that were destroyed after all data was moved off them. That must lose no data. */
  readonly retired = new Set<Ordinal>();
  /** For checkers: called when a server has logged a change of a causal bucket. */
  onCausal: (server: Ordinal, change: CausalChange, bucket: BucketId) => void = () => undefined;
  /**
   * For checkers: called when a server starts from an old disk, which lacks its causal writes with
   * numbers above `kept`.
   */
  onOldDisk: (server: Ordinal, kept: number) => void = () => undefined;
  /** For checkers, by client: called when a server answers any attempt of an operation. */
  readonly onAnswer = new Map<Node, (operation: Operation, result: Result) => void>();
  /** Buckets with a damaged record. */
  readonly damaged = new Set<BucketId>();
  /**
   * Maps each log id to its buckets, for all views that the view store has ever held. Views that
   * were never stored are left out, because their log ids may be used again.
   */
  readonly bucketsOf = new Map<LogId, readonly BucketId[]>();

  constructor(
    readonly settings: Settings,
    random: Prng,
    readonly sabotage: ProcessSabotage,
  ) {
    const { replicaCount: replicas, minInSync } = settings.view;
    this.wanted = [{ replicas, minInSync }];
    this.leaderSettings = leaderSettingsOf(settings);
    this.shortChunks = settings.shortChunks;
    const { orderedLinks } = settings;
    this.codec = codecOf(settings);
    this.skewMs = random.fork('skew').pick(SKEWS_MS);
    this.network = new Network(this.clock, random.fork('network'), this.trace, orderedLinks);
    this.network.weather = settings.weather;
    if (settings.slowness !== undefined) {
      const { nodes, linkMs } = settings.slowness;
      this.network.lastingMs = (...ends) => (ends.some((end) => nodes.includes(end)) ? linkMs : 0);
    }
    this.leaders = new Leaders(this, random.fork('leader'), random.fork('clocks'));
    for (let node = 1; node <= settings.servers + settings.joinsLater; node++) {
      const own = random.fork(`server ${node}`);
      this.hosts.push(new Host(this, node, this.newDisk(node, own), own));
    }
    this.lookAgain();
  }

  /**
   * Returns how far a fault may move a wall clock, ms, when it wants to move it by `byMs`. If
   * causal values expire in this run, a jump back by more than `TIME_ERROR` becomes a jump forward,
   * because a replica with such a clock may rightly serve an expired value again.
   */
  allowedWallStep(byMs: number): number {
    if (byMs * STEPS >= -TIME_ERROR) return byMs;
    if (this.causalValuesExpire) return -byMs;
    this.coverage.count(WALL_SET_BACK);
    return byMs;
  }

  /**
   * Creates the clocks of a process. A machine keeps its random wall-clock offset across restarts.
   * `wallErrorMs` is a further offset, set by a fault.
   */
  newClock(random: Prng, node: Node, wallErrorMs: number): ProcessClock {
    const { drift } = this.settings;
    const drawnMs = START_MS + random.between(-this.skewMs / 2, this.skewMs / 2);
    const wallOffsetMs = this.wallOffsetsMs.get(node) ?? drawnMs;
    this.wallOffsetsMs.set(node, wallOffsetMs);
    return new ProcessClock(this.clock, random.between(1, drift), wallOffsetMs, wallErrorMs);
  }

  /** Most that a value may expire early or late, ms, because wall clocks differ and are rounded. */
  get expiryErrorMs(): number {
    return this.clock.wasWallWrong ? Infinity : this.skewMs + 2;
  }

  /** The correct wall-clock time. */
  get wallMs(): number {
    return START_MS + this.clock.now;
  }

  /**
   * Removes a server from the cluster. Does nothing while any server is still recovering data that
   * its disk lost (`suspect`), because the server to remove may have the only copy.
   */
  remove({ disk }: Host): void {
    if (this.suspect === null) this.leader.remove(disk.id);
  }

  /** The view leader that the view store names as active. It may be dead. */
  get leader(): LeaderProcess {
    return this.leaders.active;
  }

  /** Restarts every view leader that is dead. */
  restartLeader(): void {
    for (const process of this.leaders.all.slice()) this.leaders.restart(process);
  }

  host(ordinal: Ordinal): Host | undefined {
    const node = this.nodes.get(ordinal);
    return node === undefined ? undefined : this.hosts[node - 1];
  }

  /**
   * Sends a message to server `to`. It is delivered to the process that runs as that server when it
   * arrives.
   */
  toServer(from: Node, to: Ordinal, kind: string, deliver: (process: ServerProcess) => void): void {
    const host = this.host(to);
    if (host === undefined) return;
    this.network.send(from, host.node, kind, () => {
      // A new server may have replaced the addressed one on this machine.
      if (host.process?.machine.self === to) deliver(host.process);
    });
  }

  /** Delivers a message to the view leader with which the server has registered. */
  toLeader(from: Node, server: Ordinal, message: LeaderMessage): void {
    const arriving = this.codec.leader(message);
    const { leaderNode } = this.hosts[from - 1]!;
    this.network.send(from, leaderNode, message.type, () => {
      this.leaders.on(leaderNode).receive(server, arriving);
    });
  }

  /** Called when the view leader has refused a heartbeat. */
  tellToRegister(from: Node, server: Ordinal): void {
    const host = this.host(server);
    if (host === undefined) return;
    this.network.send(from, host.node, 'refusal', () => host.forgotten());
  }

  /** Sends an operation to a server, which answers over the network. Both messages may be lost. */
  operate(from: Node, to: Ordinal, operation: Operation, onAnswer: (result: Result) => void): void {
    const host = this.host(to);
    if (host === undefined) return;
    const { network, codec } = this;
    const arriving = codec.operation(operation);
    network.sendOnce(from, host.node, 'operation', () => {
      this.submit(from, host.process, arriving, (result) => {
        const answer = codec.result(result);
        network.sendOnce(host.node, from, 'answer', () => onAnswer(answer));
      });
    });
  }

  /** Gives a server an operation that has arrived from a node. */
  submit(
    from: Node,
    process: ServerProcess | null,
    operation: Operation,
    onAnswer: (result: Result) => void,
  ): void {
    const { users } = this;
    const arriving = users?.sentBy(from, operation) ?? operation;
    process?.submit(arriving, (result) => {
      if (this.isCounted(from, operation)) countAnswer(this.coverage, operation, result);
      // The answers to the simulated hostile client are not checked, because it reuses request
      // numbers, and so gets the results of other transactions.
      if (from >= CLIENTS && from !== HOSTILE_NODE) this.watch.answeredClient(operation, result);
      const seen = users?.seenBy(from, arriving, result) ?? result;
      this.onAnswer.get(from)?.(operation, seen);
      onAnswer(seen);
    });
  }

  /**
   * True if the answer counts towards the run's coverage: the operation is well-formed, and is not
   * counted at another server.
   */
  private isCounted(from: Node, { snapshot, context }: Operation): boolean {
    // A request from another server counts only if it reads or manages a backup's snapshot. All
    // others are forwarded client operations, which were counted at the first server.
    if (from < CLIENTS) return snapshot !== null;
    if (from === FORGER_NODE || from === HOSTILE_NODE) return false;
    return (context?.clock ?? 0) < (this.wallMs + FAR_AHEAD_MS) * STEPS;
  }

  /**
   * Records a violation of D7 if a server falsely reports that replicas differ or that a key is
   * lost. The simulation never makes replicas differ, and never damages all copies of a record. So
   * the only valid alarm is about a lost key whose intact copies are all on servers that are down
   * or out of sync.
   */
  onAlarm({ kind, bucket, sequence, detail, key = '' }: Alarm, view: View): void {
    if (kind !== 'differs' && kind !== 'lost') return;
    const { log, replicas } = view.rows[bucket]!;
    const isAway = ({ disk: { ordinal } }: Host): boolean =>
      !isUp(view, ordinal) || !replicas.includes(ordinal);
    const intact = this.hosts.filter((host) => {
      const { store } = host.disk;
      if (store.isDamaged(bucket, key)) return false;
      // After a crash, the record may be only in the server's log, and not yet replayed into its
      // store.
      const state = host.process?.machine.held().get(log)?.state;
      const mayReplay = !host.up || (state !== undefined && state.last > state.commitPoint);
      return store.get(bucket, key) !== undefined || (mayReplay && isAway(host));
    });
    if (kind === 'lost' && intact.length > 0 && intact.every(isAway)) return;
    const what = `a false alarm: bucket ${bucket} at entry ${sequence}: ${detail}`;
    this.watch.violations.push({ promise: 'D7', what, keys: [] });
  }

  get running(): ServerProcess[] {
    return this.hosts.map(({ process }) => process).filter((process) => process !== null);
  }

  noteLogs({ logs }: View): void {
    for (const row of logs.values()) {
      for (const { log, buckets } of [row, ...(row.ending ?? [])]) this.bucketsOf.set(log, buckets);
    }
  }

  get view(): View {
    return this.leaders.view;
  }

  newDisk(node: Node, random: Prng): Disk {
    const life = String(this.lost.size + this.retired.size).padStart(3, '0');
    const id = `00000000-0000-4000-8${life}-${String(node).padStart(12, '0')}`;
    const { disk, slowness } = this.settings;
    const speed = slowness?.nodes.includes(node) === true ? slowness.disk : disk;
    const made = new Disk(this.clock, random.fork('disk'), speed, id);
    if (this.settings.cold !== undefined) made.store.limitMemory(this.settings.cold);
    return made;
  }

  private lookAgain(): void {
    this.clock.after(LOOK_MS, () => {
      const awake = this.running.filter(({ processClock }) => !processClock.isAsleep);
      const running = awake.map(({ machine, nowMs }) => ({ machine, nowMs }));
      this.watch.look(running, this.clock.now);
      this.lookAgain();
    });
  }
}
