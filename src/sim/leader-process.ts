import type { SettingsChange } from '../core/view-leader/cluster-settings.js';
import type { Ordinal } from '../core/common/ids.js';
import { type LeaderOutbox, ViewLeader } from '../core/view-leader/view-leader.js';
import { type LeaderMessage, ViewUpdate } from '../core/protocol/messages.js';
import type { HistoryLimits, Mode } from '../core/view/namespace.js';
import type { Steering } from '../core/view-leader/operator-commands.js';
import type { RegisterAnswer, Registrant } from '../core/view-leader/registration.js';
import type { Access } from '../core/view-leader/user-commands.js';
import { isUp, type View, type ViewDelta } from '../core/view/view.js';
import type { ProcessClock } from './clock.js';
import { LEADER_NODE } from './network.js';
import type { Prng } from '../checkers/prng.js';
import type { World } from './world.js';

const TICK_MS = 50;
/** Duration of an attempt to connect, with and without an answer. */
const CONNECT_MS = { answered: 1, silent: 700 } as const;

type Reply = Parameters<LeaderOutbox['send']>[1];

/** The view leader's disk, which has the last view that was written completely. */
export class ViewDisk {
  newest: View | null = null;
}

/** One incarnation of the view leader. Drives the state machine as the real driver does. */
export class LeaderProcess implements LeaderOutbox {
  alive = true;
  /** For faults: called when an epoch is created. */
  onPublish: ((view: View) => void) | null = null;
  /** The newest durable view. Other processes may know it. */
  durable: View;
  private readonly machine: ViewLeader;
  private readonly connected = new Set<Ordinal>();
  /** Writes and the actions that wait for them, in order. */
  private readonly queue: { readonly view: View | null; readonly done: () => void }[] = [];
  /** The permissions that this process has last set for each user. */
  private readonly access = new Map<string, string>();
  private writing = false;
  private pausedUntilMs = 0;
  private readonly backlog: (() => void)[] = [];

  constructor(
    private readonly world: World,
    private readonly disk: ViewDisk,
    private readonly processClock: ProcessClock,
    private readonly random: Prng,
  ) {
    this.machine = new ViewLeader(
      world.leaderSettings,
      disk.newest,
      world.clusterId,
      processClock.monotonicMs(),
    );
    this.durable = this.machine.view;
    this.world.noteLogs(this.durable);
    this.tickAgain();
  }

  crash(): void {
    if (!this.alive) return;
    this.alive = false;
    // A write under way may have reached the disk, although it was not acknowledged.
    const underWay = this.writing ? this.queue[0]?.view : null;
    if (underWay && this.random.chance(0.5)) this.disk.newest = underWay;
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

  register(request: Registrant, reply: (answer: RegisterAnswer) => void): void {
    this.input((now) => {
      const answer = this.machine.register(request, null, now);
      this.machine.flush(now, this.processClock.wallMs(), this);
      this.afterWrites(() => {
        if (answer.ok) this.connected.add(answer.ordinal);
        reply(answer.ok ? { ...answer, view: this.durable } : answer);
      });
    });
  }

  /** True if received messages are not processed yet. */
  get isBehind(): boolean {
    return this.backlog.length > 0;
  }

  /** The current view and the durable view. All others may be forgotten. */
  get views(): readonly View[] {
    return [this.machine.view, this.durable];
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
    this.input((now) => {
      this.machine.operator.remove(id, acceptsLoss());
      this.machine.flush(now, this.processClock.wallMs(), this);
    });
  }

  /** True if the view leader receives the server's heartbeats. */
  hears(server: Ordinal): boolean {
    const { members } = this.machine.status(this.processClock.monotonicMs());
    return members.some(({ member, isSilent }) => {
      return member.ordinal === server && isUp(this.machine.view, server) && !isSilent;
    });
  }

  /** An operator changes settings, if the change is valid. */
  changeSettings(wanted: SettingsChange): void {
    const { world } = this;
    this.input((now) => {
      if (!this.machine.clusterSettings.change(wanted, false).ok) return;
      world.wanted = [...world.wanted, wanted];
      this.machine.flush(now, this.processClock.wallMs(), this);
      this.afterWrites(() => {
        world.wanted = world.wanted.slice(world.wanted.indexOf(wanted));
      });
    });
  }

  /** An operator drains a server, or cancels that. */
  drain(id: string, undo: boolean): void {
    this.input((now) => {
      this.machine.operator.drain(id, undo);
      this.machine.flush(now, this.processClock.wallMs(), this);
    });
  }

  /** An operator changes the number of shards, if that is possible. */
  reshard(shardCount: number): void {
    this.input((now) => {
      this.machine.shards.reshard(shardCount);
      this.machine.flush(now, this.processClock.wallMs(), this);
    });
  }

  /** An operator chooses the servers that hold the data, if that is possible. */
  changeView(ids: readonly string[]): void {
    this.input((now) => {
      this.machine.operator.change(ids);
      this.machine.flush(now, this.processClock.wallMs(), this);
    });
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
    this.input((now) => {
      this.machine.namespaces.create(name, mode, ttlMs, replicas, history, previous);
      this.machine.flush(now, this.processClock.wallMs(), this);
    });
  }

  /** An operator gives a user exactly these permissions, unless it has them. */
  setAccess(name: string, wanted: readonly Access[]): void {
    this.input((now) => {
      const { users, view } = this.machine;
      const text = JSON.stringify(wanted);
      if (view.rows.length === 0 || this.access.get(name) === text) return;
      users.remove(name);
      if (wanted.every((access) => users.grant(name, access).ok)) this.access.set(name, text);
      this.machine.flush(now, this.processClock.wallMs(), this);
    });
  }

  steer(steering: Steering): void {
    this.input((now) => {
      this.machine.operator.steer(steering);
      this.machine.flush(now, this.processClock.wallMs(), this);
    });
  }

  receive(from: Ordinal, message: LeaderMessage): void {
    this.input((now) => {
      // A heartbeat stream belongs to a registration with this process.
      if (!this.connected.has(from)) return;
      this.machine.step(from, message, now, this);
      this.world.clock.after(this.random.between(0, 1), () => {
        this.input((at) => this.machine.flush(at, this.processClock.wallMs(), this));
      });
    });
  }

  onStreamEnded(server: Ordinal): void {
    this.input((now) => {
      this.machine.onStreamEnded(server, now);
      this.machine.flush(now, this.processClock.wallMs(), this);
    });
  }

  // LeaderOutbox

  publish(delta: ViewDelta, view: View): void {
    this.world.noteLogs(view);
    this.onPublish?.(view);
    this.queue.push({
      view,
      done: () => {
        this.durable = view;
        for (const server of this.connected) this.deliver(server, new ViewUpdate(null, delta));
      },
    });
    this.write();
  }

  send(to: Ordinal, message: Reply): void {
    this.afterWrites(() => this.deliver(to, message));
  }

  /** Uses no random numbers, so that runs do not depend on the number and time of attempts. */
  tryConnect(to: Ordinal, address: string): void {
    const { clock, network } = this.world;
    const host = this.world.host(to);
    // The server has not received its registration yet.
    if (host === undefined) return;
    const canConnect = network.canConnect(LEADER_NODE, host.node);
    clock.after(canConnect ? CONNECT_MS.answered : CONNECT_MS.silent, () => {
      const why = canConnect && host.up ? '' : 'no answer';
      const failure = canConnect && host.refuses ? 'refused' : 'other';
      this.input((now) => this.machine.onTriedToConnect(to, address, why, now, failure));
    });
  }

  private deliver(to: Ordinal, message: Reply): void {
    if (message.type === 'refusal' && message.code === 'REGISTER_AGAIN') {
      this.world.tellToRegister(to);
      return;
    }
    if (message.type !== 'viewUpdate') return;
    const arriving = this.world.codec.peer(message);
    this.world.toServer(LEADER_NODE, to, message.type, (process) => process.receive(0, arriving));
  }

  private afterWrites(done: () => void): void {
    this.queue.push({ view: null, done });
    this.write();
  }

  /** Writes one view after the other. No view is sent before it is durable (V1). */
  private write(): void {
    if (this.writing) return;
    const next = this.queue[0];
    if (next === undefined) return;
    this.writing = true;
    const delayMs = next.view === null ? 0 : this.random.between(0.2, 10);
    this.world.clock.after(delayMs, () => {
      if (!this.alive) return;
      if (next.view !== null) this.disk.newest = next.view;
      this.queue.shift();
      this.writing = false;
      this.input(() => next.done());
      this.write();
    });
  }

  private input(action: (now: number) => void): void {
    if (!this.alive) return;
    if (this.world.clock.now < this.pausedUntilMs) {
      this.backlog.push(() => action(this.processClock.monotonicMs()));
    } else action(this.processClock.monotonicMs());
  }

  private tickAgain(): void {
    this.world.clock.after(this.random.between(TICK_MS / 2, TICK_MS * 1.5), () => {
      if (!this.alive) return;
      this.input((now) => {
        this.machine.tick(now, this.processClock.wallMs());
        this.machine.flush(now, this.processClock.wallMs(), this);
      });
      this.tickAgain();
    });
  }
}
