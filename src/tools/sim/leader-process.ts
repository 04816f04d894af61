import type { SettingsChange } from '../../core/view-leader/commands/cluster-settings.js';
import type { Ordinal } from '../../core/common/ids.js';
import { Election, type ElectionOutbox } from '../../core/election/election.js';
import type { Candidate, StoreRecord } from '../../core/election/record.js';
import type { Probe, ProbeResult } from '../../core/election/succession.js';
import type { Tenure } from '../../core/election/tenure.js';
import {
  type LeaderReply,
  type LeaderSettings,
  ViewLeader,
} from '../../core/view-leader/view-leader.js';
import type { LeaderMessage } from '../../core/protocol/messages.js';
import type { HistoryLimits, Mode } from '../../core/view/namespace.js';
import type { Steering } from '../../core/view-leader/commands/operator-commands.js';
import type { RegisterAnswer, Registrant } from '../../core/view-leader/registration.js';
import type { PermissionChange } from '../../core/view-leader/commands/user-commands.js';
import { isUp, NO_VIEW, type View, type ViewDelta } from '../../core/view/view.js';
import type { Clock, ProcessClock } from './clock.js';
import type { Codec } from './codec.js';
import { LEADER_NODE, type Network, type Node } from './network.js';
import type { Prng } from '../checkers/prng.js';
import type { ServerProcess } from './server-process.js';
import { type Settings } from './settings.js';
import { HEALTHY, SimulatedViewStore } from './view-store.js';
import type { Watch } from './watch.js';

/** A tick comes up to this much before or after its time. */
const TICK_ERROR_MS = 25;
/** Duration of an attempt to connect, with and without an answer. */
const CONNECT_MS = { answered: 1, silent: 700 } as const;
/** A standby takes over after this share of `downAfterMs`, as in production. */
const TAKEOVER_SHARE = 0.7;
/** A call to the store ends after this many times `downAfterMs`. */
const CALL_TIMEOUT = 4;

type Command = (machine: ViewLeader) => void;

/** The part of `World` that the view leaders use. */
export interface LeaderWorld {
  readonly clock: Clock;
  readonly network: Network;
  readonly codec: Codec;
  readonly watch: Watch;
  readonly settings: Settings;
  readonly leaderSettings: LeaderSettings;
  readonly clusterId: string;
  readonly leaders: Leaders;
  wanted: readonly SettingsChange[];
  newClock(random: Prng, node: Node, wallErrorMs: number): ProcessClock;
  noteLogs(view: View): void;
  host(ordinal: Ordinal): { node: Node; up: boolean; refuses: boolean } | undefined;
  toServer(from: Node, to: Ordinal, kind: string, deliver: (process: ServerProcess) => void): void;
  tellToRegister(from: Node, server: Ordinal): void;
}

/** One start of a view leader. Drives the state machines as the real drivers do. */
export class LeaderProcess implements ElectionOutbox {
  alive = true;
  /** The interval for which the next tick is set, and the number of that timer. */
  private tickMs = 0;
  private tickTimer = 0;
  /** For faults: called when an epoch is about to be stored. */
  onPublish: ((view: View) => void) | null = null;
  readonly node: Node;
  readonly election: Election;
  /** Streams of views to clients. They get null when the tenure ends. */
  readonly viewers = new Set<(delta: ViewDelta | null) => void>();
  private readonly connected = new Set<Ordinal>();
  /** The permissions that this tenure has last set for each user. */
  private readonly access = new Map<string, string>();
  private written: View | null = null;
  private pausedUntilMs = 0;
  private readonly backlog: (() => void)[] = [];

  constructor(
    private readonly world: LeaderWorld,
    readonly self: Candidate,
    readonly processClock: ProcessClock,
    private readonly random: Prng,
  ) {
    const { leader, viewLeaders = 1 } = world.settings;
    const times = { silenceMs: TAKEOVER_SHARE * leader.downAfterMs, storeMs: leader.downAfterMs };
    this.node = Number(self.address);
    const settings = { self, isShared: viewLeaders > 1, recovers: false, ...times };
    this.election = new Election(settings, this);
    this.tickAfter(0);
  }

  /** The tenure, as long as its streams are open. */
  get tenure(): Tenure | null {
    return this.alive ? this.election.tenure : null;
  }

  get isPaused(): boolean {
    return this.world.clock.now < this.pausedUntilMs;
  }

  crash(): void {
    this.alive = false;
    this.world.network.hangUp(this.node);
  }

  pause(forMs: number): void {
    const { clock } = this.world;
    this.pausedUntilMs = Math.max(this.pausedUntilMs, clock.now + forMs);
    clock.after(forMs, () => this.resume());
  }

  /** Suspends the machine. */
  sleep(forMs: number): void {
    this.processClock.sleep();
    this.pause(forMs);
  }

  /** Wakes the machine if it sleeps. */
  wake(): void {
    if (!this.processClock.isAsleep) return;
    this.pausedUntilMs = this.world.clock.now;
    this.resume();
  }

  private resume(): void {
    if (this.world.clock.now < this.pausedUntilMs) return;
    this.processClock.wake();
    for (const action of this.backlog.splice(0)) if (this.alive) action();
  }

  register(
    request: Registrant,
    reply: (answer: RegisterAnswer, tenure: Tenure | null) => void,
  ): void {
    this.batch((now) => {
      this.election.register(request, null, now, (answer) => {
        if (answer === null) return;
        if (answer.ok) this.connected.add(answer.ordinal);
        reply(answer, this.tenure);
      });
    });
  }

  /** True if a view leader has received messages whose changes are in none of `views` yet. */
  get isBehind(): boolean {
    return this.world.leaders.all.some((one) => {
      return one.alive && (one.backlog.length > 0 || one.election.isWriting);
    });
  }

  /** The views that are stored or may still be. All others may be forgotten. */
  get views(): readonly View[] {
    return this.world.leaders.views;
  }

  /** True if the server counts as up, or is or will be among the replicas of a bucket. */
  dependsOn(server: Ordinal): boolean {
    // A view leader that wakes may found the cluster on a server that has registered meanwhile.
    if (this.isBehind) return true;
    return this.views.some(
      (view) => isUp(view, server) || view.rows.some(({ replicas }) => replicas.includes(server)),
    );
  }

  /** An operator removes a server, by default only if that loses nothing (D6). */
  remove(id: string, acceptsLoss: () => boolean = () => false): void {
    this.command(({ operator }) => operator.remove(id, acceptsLoss()));
  }

  /** An operator accepts the loss for which these servers wait. */
  resumeServers(ids: readonly string[]): void {
    this.command(({ operator }) => operator.resume(ids, true));
  }

  /** True if the view leader receives the server's heartbeats. */
  hears(server: Ordinal): boolean {
    const machine = this.election.tenure?.leader;
    return machine !== undefined && isUp(machine.view, server) && machine.liveness.isLive(server);
  }

  /** An operator changes settings, if the change is valid. */
  changeSettings(wanted: SettingsChange): void {
    const { world } = this;
    this.command(({ clusterSettings }) => {
      if (!clusterSettings.change(wanted, false).ok) return;
      world.wanted = [...world.wanted, wanted];
      this.election.whenStored((isStored) => {
        if (isStored) world.wanted = world.wanted.slice(Math.max(0, world.wanted.indexOf(wanted)));
      });
    });
  }

  setQuota(name: string, maxBytes: number): void {
    this.insist(({ namespaces }) => namespaces.setQuota(name, maxBytes));
  }

  /** An operator drains a server, or cancels that. */
  drain(id: string, undo: boolean): void {
    this.insist(({ operator }) => operator.drain(id, undo));
  }

  /** An operator changes the number of shards, if that is possible. */
  reshard(shardCount: number): void {
    this.command(({ shards }) => shards.reshard(shardCount));
  }

  /** An operator chooses the servers that hold the data, if that is possible. */
  changeView(ids: readonly string[]): void {
    this.command(({ operator }) => operator.change(ids));
  }

  /** `history`: set for an ordered namespace. */
  createNamespace(
    name: string,
    mode: Mode,
    ttlMs: number,
    replicas: number,
    history: HistoryLimits | null = null,
    previous = false,
  ): void {
    this.insist(({ namespaces }) =>
      namespaces.create(name, mode, ttlMs, replicas, history, previous),
    );
  }

  /** An operator gives a user exactly these permissions, unless it has them. */
  setAccess(name: string, wanted: readonly PermissionChange[]): void {
    this.command(({ users, view }) => {
      const text = JSON.stringify(wanted);
      if (view.rows.length === 0 || this.access.get(name) === text) return;
      users.remove(name);
      if (wanted.every((access) => users.grant(name, access).ok)) this.access.set(name, text);
    });
  }

  setRate(rebalanceRateBytes: number): void {
    this.insist(({ clusterSettings }) => clusterSettings.change({ rebalanceRateBytes }, false));
  }

  steer(steering: Steering): void {
    this.insist(({ operator }) => operator.steer(steering));
  }

  receive(from: Ordinal, message: LeaderMessage): void {
    this.input((now) => {
      // A heartbeat stream belongs to a registration in this tenure.
      if (!this.connected.has(from)) return;
      this.election.step(from, message, now, (reply) => this.send(from, reply));
      this.world.clock.after(this.random.between(0, 1), () => this.batch(() => undefined));
    });
  }

  onStreamEnded(server: Ordinal): void {
    this.batch((now) => this.tenure?.leader.liveness.onStreamEnded(server, now));
  }

  // ElectionOutbox

  read(call: number): void {
    this.world.leaders.store.read(
      this.node,
      (found) => this.batch((now) => this.election.onRead(call, found, now)),
      () => this.onFailed(call),
    );
  }

  write(call: number, expected: string | null, record: StoreRecord): void {
    const { view } = record;
    this.world.leaders.store.write(
      this.node,
      { version: expected, record },
      (version) => this.batch((now) => this.election.onWritten(call, version, now)),
      () => this.onFailed(call),
    );
    if (view === null || view === this.written || view === this.election.record.view) return;
    this.written = view;
    this.onPublish?.(view);
  }

  probe(probe: Probe): void {
    const { network, leaders } = this.world;
    const node = Number(probe.to.address);
    const answer = (result: ProbeResult): void => {
      network.sendOnce(node, this.node, 'probed', () => {
        this.batch((now) => this.election.onProbed(probe, result, now));
      });
    };
    network.sendOnce(this.node, node, 'probe', () => {
      const other = leaders.on(node);
      if (!other.alive || other.self.id !== probe.to.id) answer('refused');
      else {
        other.input(() => {
          other.election.onProbe(this.self);
          answer(other.election.problem === '' ? 'healthy' : 'storeless');
        });
      }
    });
  }

  begin(view: View | null, isTakeover: boolean): ViewLeader {
    const { leaders, leaderSettings, clusterId, clock } = this.world;
    if (view !== null && view.epoch > leaders.view.epoch) leaders.view = view;
    clock.after(0, () => {
      for (const command of leaders.commands) this.repeat(command);
    });
    const now = this.processClock.monotonicMs();
    return new ViewLeader(leaderSettings, view, clusterId, now, isTakeover);
  }

  end(): void {
    this.connected.clear();
    this.access.clear();
    for (const viewer of this.viewers) viewer(null);
  }

  halt(why: string): void {
    this.world.leaders.report(`a view leader exits: ${why}`);
  }

  note(): void {}

  publish(delta: ViewDelta, view: View): void {
    const { leaders } = this.world;
    if (!leaders.store.has(view))
      leaders.report(`epoch ${view.epoch} is published, but not stored`);
    if (view.epoch > leaders.view.epoch) leaders.view = view;
    for (const server of this.connected)
      this.send(server, { type: 'viewUpdate', view: null, delta });
    for (const viewer of this.viewers) viewer(delta);
  }

  /** Uses no random numbers, so that runs do not depend on the number and time of attempts. */
  tryConnect(to: Ordinal, address: string): void {
    const { clock, network } = this.world;
    const { tenure } = this;
    const host = this.world.host(to);
    // The server has not received its registration yet.
    if (host === undefined) return;
    const canConnect = network.canConnect(this.node, host.node);
    clock.after(canConnect ? CONNECT_MS.answered : CONNECT_MS.silent, () => {
      const why = canConnect && host.up ? '' : 'no answer';
      const failure = canConnect && host.refuses ? 'refused' : 'other';
      if (this.tenure !== tenure) return;
      this.input((now) => tenure?.leader.onTriedToConnect(to, address, why, now, failure));
    });
  }

  send(to: Ordinal, message: LeaderReply): void {
    if (message.type === 'refusal' && message.code === 'REGISTER_AGAIN') {
      this.world.tellToRegister(this.node, to);
      return;
    }
    if (message.type !== 'viewUpdate') return;
    const arriving = this.world.codec.peer(message);
    this.world.toServer(this.node, to, message.type, (process) => process.receive(0, arriving));
  }

  private onFailed(call: number): void {
    this.input(() => this.election.onFailed(call, 'no answer', false));
  }

  /** Carries out a command if this process leads. */
  private command(command: Command): void {
    this.batch(() => {
      if (this.tenure?.isStale === false) command(this.tenure.leader);
    });
  }

  /** Sends a command to the active view leader, and again until it is acknowledged. */
  private insist(command: Command): void {
    const { leaders } = this.world;
    leaders.commands = [...leaders.commands, command];
    leaders.active.repeat(command);
  }

  private repeat(command: Command): void {
    const { leaders } = this.world;
    this.command((machine) => {
      if (!leaders.commands.includes(command)) return;
      command(machine);
      this.election.whenStored((isStored) => {
        if (isStored) leaders.commands = leaders.commands.filter((other) => other !== command);
      });
    });
  }

  /** Handles an input, and flushes. */
  private batch(action: (now: number) => void): void {
    this.input((now) => {
      action(now);
      this.election.flush(now, this.processClock.wallMs());
      if (this.election.tickMs < this.tickMs) this.tickAgain();
    });
  }

  /** Runs `action` now or after the pause, unless the process dies before. */
  whenRunning(action: () => void): void {
    this.input(action);
  }

  private input(action: (now: number) => void): void {
    if (!this.alive) return;
    if (this.isPaused) this.backlog.push(() => action(this.processClock.monotonicMs()));
    else action(this.processClock.monotonicMs());
  }

  private tickAfter(delayMs: number): void {
    const timer = ++this.tickTimer;
    this.world.clock.after(delayMs, () => {
      if (!this.alive || timer !== this.tickTimer) return;
      this.batch((now) => this.election.tick(now, this.processClock.wallMs()));
      this.tickAgain();
    });
  }

  private tickAgain(): void {
    this.tickMs = this.election.tickMs;
    this.tickAfter(this.random.between(this.tickMs - TICK_ERROR_MS, this.tickMs + TICK_ERROR_MS));
  }
}

/** The machines of the view leaders, and their store. */
export class Leaders {
  readonly store: SimulatedViewStore;
  /** The last process of each machine, by the negative of its node. */
  readonly all: LeaderProcess[] = [];
  /** The newest view that any view leader has published or begun with. */
  view: View;
  /** Commands that the operator repeats with each new tenure, until they are acknowledged. */
  commands: readonly Command[] = [];
  private starts = 0;

  constructor(
    private readonly world: LeaderWorld,
    private readonly random: Prng,
    private readonly clockRandom: Prng,
  ) {
    const { clock, settings, clusterId } = world;
    const timeoutMs = CALL_TIMEOUT * settings.leader.downAfterMs;
    this.view = { ...NO_VIEW, clusterId, parameters: settings.view };
    this.store = new SimulatedViewStore(
      clock,
      random.fork('store'),
      timeoutMs,
      (what) => this.report(what),
      (view) => world.noteLogs(view),
    );
    for (let at = 0; at < (settings.viewLeaders ?? 1); at += 1) this.start(LEADER_NODE - at);
  }

  /** The last process of the machine that the store names. It may be dead. */
  get active(): LeaderProcess {
    return this.on(Number(this.store.found.record.active?.address ?? LEADER_NODE));
  }

  /** Every view that is stored, or may still be. */
  get views(): View[] {
    const { found, underWay } = this.store;
    const made = this.all.map((one) => (one.alive ? one.election.tenure?.leader.view : null));
    const stored = [found.record, ...underWay].map(({ view }) => view);
    return [this.view, ...stored, ...made].flatMap((view) => view ?? []);
  }

  on(node: Node): LeaderProcess {
    return this.all[LEADER_NODE - node]!;
  }

  /** Starts another process in the place of a dead one, unless that has happened. */
  restart(dead: LeaderProcess): void {
    if (!dead.alive && this.on(dead.node) === dead) this.start(dead.node);
  }

  /** Ends all faults of the view leaders and their store. */
  heal(): void {
    this.store.weather = HEALTHY;
    this.store.cutOff.clear();
    for (const process of this.all.slice()) {
      process.onPublish = null;
      process.wake();
      this.restart(process);
    }
  }

  /** Reports a violation of V1, once for each run. */
  report(what: string): void {
    const { violations } = this.world.watch;
    if (violations.length === 0) violations.push({ promise: 'V1', what, keys: [] });
  }

  private start(node: Node): void {
    const { world, random } = this;
    this.starts += 1;
    const self = { id: `start ${this.starts}`, address: String(node) };
    const clock = world.newClock(this.clockRandom, LEADER_NODE, 0);
    this.all[LEADER_NODE - node] = new LeaderProcess(world, self, clock, random);
  }
}
