import { performance } from 'node:perf_hooks';

import type { LeaderReply, LeaderStatus, ViewLeader } from '../core/view-leader/view-leader.js';
import type { Election } from '../core/election/election.js';
import { TOGETHER_MS } from '../core/view-leader/failures/deaths.js';
import type { Ordinal } from '../core/common/ids.js';
import type { Usage } from '../core/common/shares.js';
import type { LeaderMessage, ViewUpdate } from '../core/protocol/messages.js';
import { isOfFounding } from '../core/view-leader/founding-guard.js';
import type {
  NamespaceAnswer,
  NamespaceCommands,
} from '../core/view-leader/commands/namespace-commands.js';
import { RecentEpochs } from '../core/view-leader/recent-epochs.js';
import { cannot, type OperatorRefusal, unchanged } from '../core/view-leader/operator-refusal.js';
import type { RegisterAnswer, Registrant } from '../core/view-leader/registration.js';
import type { Removal, Resumption } from '../core/view-leader/commands/server-removal.js';
import type { Finalized, LeaderBuild } from '../core/view-leader/commands/upgrade.js';
import type { UserAnswer, UserCommands } from '../core/view-leader/commands/user-commands.js';
import { problemText } from '../core/reports/problem-texts.js';
import type { Problem } from '../core/reports/problem.js';
import { hasLeft, type View, type ViewDelta } from '../core/view/view.js';
import type { KvsError } from '../runtime/kvs-error.js';
import { type Guard, OpenGuard } from '../transport/security/guard.js';
import { certificateProblems } from './certificate-ends.js';
import { DEPOSED, UNKNOWN_OUTCOME } from './command-error.js';
import { Connector } from './connector.js';
import { RefusedServers } from './refused-servers.js';

const STORE_FULL = unchanged('VIEW_STORE_FULL', problemText({ kind: 'view-store-nearly-full' }));

/** What a tenure (one period as the active view leader) needs of the process that runs it. */
export interface TenureHost {
  readonly election: Election;
  /** The error of the last failed call to the view store. */
  readonly failure: KvsError | null;
  /** True if the view store has no space for more namespaces or users. */
  readonly isStoreFull: boolean;
  tick(): void;
  flushSoon(): void;
}

/**
 * Connects the `ViewLeader` state machine to servers, clients and operators, for one period as the
 * active view leader.
 */
export class LeaderDriver {
  /** Maps the reply function of each server's newest heartbeat stream to that server. */
  private readonly streams = new Map<(reply: LeaderReply) => void, Ordinal>();
  private readonly streamOf = new Map<Ordinal, (reply: LeaderReply) => void>();
  private readonly watchers = new Set<(update: ViewUpdate) => void>();
  /** Functions that close the open streams. */
  private readonly closers = new Set<() => void>();
  /**
   * Operator commands that wait until a read of the view store confirms that this view leader is
   * still active. Each is a function that executes the command.
   */
  private readonly admitted = new Set<() => unknown>();
  /** The newest durable view. Other processes receive only durable views. */
  private durable: View;
  private isOver = false;
  /** Returns further problems for `status`. */
  outerProblems: () => readonly Problem[] = () => [];
  readonly epochs: RecentEpochs;
  private readonly refused = new RefusedServers();
  private readonly connector: Connector;

  constructor(
    readonly machine: ViewLeader,
    private readonly host: TenureHost,
    /**
     * Returns false if the disk is nearly full. Operator commands are then refused, to keep the
     * remaining space for the views that failovers write.
     */
    private readonly hasSpace: () => boolean = () => true,
    private readonly guard: Pick<Guard, 'credentials' | 'validity'> = new OpenGuard(false),
  ) {
    this.connector = new Connector(guard.credentials, (server, address, why, failure) => {
      this.machine.onTriedToConnect(server, address, why, performance.now(), failure);
      this.host.flushSoon();
      if (failure !== 'refused') return;
      // The server has probably crashed. The state machine waits `TOGETHER_MS` in case others crash
      // too, so tick right after that wait. The extra 2 ms cover a timer that fires early.
      setTimeout(() => host.tick(), TOGETHER_MS + 2).unref();
    });
    this.durable = machine.view;
    this.epochs = new RecentEpochs(machine.view);
    machine.onEpoch = (...epoch) => this.epochs.add(...epoch);
  }

  /** The newest durable view. */
  get view(): View {
    return this.durable;
  }

  /**
   * The reason why this view leader must not create a new cluster, or '' if there is none. For
   * example, servers of an existing cluster have contacted it, so it has probably lost its view.
   */
  get lostView(): string {
    return this.machine.founding.objection;
  }

  /**
   * The users and permissions for authorising calls, including changes that are not durable yet.
   * Otherwise a revoked administrator could undo the revocation while it is being stored.
   */
  get newestUsers(): View['users'] {
    return this.machine.users.all;
  }

  /**
   * Registers a server. Resolves when the resulting change is durable, or to null if the server
   * must retry. `certificate` is the name in its certificate; null if the cluster has no
   * certificates.
   */
  async register(request: Registrant, certificate: string | null): Promise<RegisterAnswer | null> {
    if (this.isOver) return null;
    const answer = await new Promise<RegisterAnswer | null>((resolve) => {
      this.host.election.register(request, certificate, performance.now(), resolve);
      this.host.flushSoon();
    });
    if (answer === null) return null;
    if (!answer.ok) {
      if (!isOfFounding(answer.code)) this.noteRefusal(request, answer.message);
      return answer;
    }
    this.refused.forget(request.id);
    return { ...answer, view: this.durable };
  }

  /** Sets the function that tells `status` how much of each limited resource is in use. */
  reportUsages(usages: () => readonly Usage[]): void {
    this.machine.outerUsages = usages;
  }

  /** Records a refused registration, which `status` shows until the server is registered. */
  noteRefusal(request: Registrant, why: string): void {
    this.refused.add(request, why, performance.now());
  }

  /** True when the server is up and sends heartbeats. */
  isLive(server: Ordinal): boolean {
    return this.machine.liveness.isLive(server);
  }

  /** Returns the random start id of the process that sends this server's heartbeats, if any. */
  heardStart(server: Ordinal): number | undefined {
    return this.machine.liveness.heardStart(server, performance.now());
  }

  /** Time since the last heartbeat of the server with this id, ms. */
  silentMs(id: string): number {
    return this.machine.liveness.silentMs(id, performance.now());
  }

  async remove(id: string, acceptLoss: boolean, dryRun: boolean): Promise<Removal> {
    const { operator } = this.machine;
    const remove = (): Removal => {
      // Tick first, so the state machine notices if this process was just paused, and does not
      // decide the removal on outdated knowledge of which servers are alive.
      this.host.tick();
      return operator.remove(id, acceptLoss, dryRun);
    };
    return dryRun ? remove() : this.execute(remove);
  }

  /** Like `remove`, for servers with outdated copies or kept writes. */
  async resume(ids: readonly string[], acceptLoss: boolean): Promise<Resumption> {
    return this.execute(() => {
      this.host.tick();
      return this.machine.operator.resume(ids, acceptLoss);
    });
  }

  /** Activates the newest protocol version. `leaders` returns all view leaders, this one too. */
  async finalizeUpgrade(leaders: () => readonly LeaderBuild[]): Promise<Finalized> {
    return this.execute(() => this.machine.upgrade.finalize(leaders()));
  }

  /** Changes the namespaces. `grows` is true if the change makes the view larger. */
  async namespaces(
    change: (namespaces: NamespaceCommands) => NamespaceAnswer,
    grows = false,
  ): Promise<NamespaceAnswer> {
    if (grows && this.host.isStoreFull) return STORE_FULL;
    return this.execute(() => change(this.machine.namespaces));
  }

  /**
   * Changes users, their permissions and tokens. Other commands first wait for a read of the view
   * store; this one does not, because a revocation must apply at once. The waiting commands are
   * already authorised, so they are executed first: none may run after a revocation (S2).
   */
  async users(change: (users: UserCommands) => UserAnswer, grows = false): Promise<UserAnswer> {
    if (grows && this.host.isStoreFull) return STORE_FULL;
    const refusal = this.refusal();
    if (refusal !== null) return refusal;
    for (const carryOut of this.admitted) carryOut();
    return this.durably(change(this.machine.users));
  }

  /** Sends every later view to the server through `reply`, until `disconnect`. */
  connect(server: Ordinal, reply: (reply: LeaderReply) => void): void {
    // Only the newest stream of a server counts. An earlier one may belong to a paused process
    // whose data directory was copied and started elsewhere (V7).
    const message =
      'the view leader has closed this heartbeat stream, because another heartbeat stream was ' +
      'opened for this server';
    const former = this.streamOf.get(server);
    if (former !== undefined) {
      this.streams.delete(former);
      former({ type: 'refusal', code: 'REGISTER_AGAIN', message });
    }
    this.streamOf.set(server, reply);
    this.streams.set(reply, server);
  }

  disconnect(reply: (reply: LeaderReply) => void): void {
    const server = this.streams.get(reply);
    if (server === undefined) return;
    this.streams.delete(reply);
    this.streamOf.delete(server);
    this.machine.liveness.onStreamEnded(server, performance.now());
    this.host.flushSoon();
  }

  /** Handles a message of a server. Answers go to `reply`. */
  receive(from: Ordinal, message: LeaderMessage, reply: (reply: LeaderReply) => void): void {
    if (this.isOver || !this.streams.has(reply)) return;
    this.host.election.step(from, message, performance.now(), reply);
    this.host.flushSoon();
  }

  /** Calls `close` when this view leader steps down. Returns a function that unsubscribes. */
  onEnd(close: () => void): () => void {
    this.closers.add(close);
    return () => this.closers.delete(close);
  }

  /** Calls `watcher` with the current view, then with each change, until it is unsubscribed. */
  watch(watcher: (update: ViewUpdate) => void): () => void {
    watcher({ type: 'viewUpdate', view: this.durable, delta: null });
    this.watchers.add(watcher);
    return () => this.watchers.delete(watcher);
  }

  status(): LeaderStatus {
    const status = this.statusWithStore();
    const viewChange = { ...status.viewChange };
    // Shows a new cluster as waiting until its first placement is stored, because servers learn of
    // their buckets only then.
    if (this.durable.rows.length === 0 && this.machine.view.rows.length > 0) {
      viewChange.phase = 'waiting';
    }
    // Shows a server as drained only once the view that says so is durable, because the operator
    // may destroy a drained server.
    const members = status.members.map((one) => {
      const { emptied, ...member } = one.member;
      if (!emptied || this.durable.members.get(member.ordinal)?.emptied) return one;
      if (viewChange.phase === 'idle') viewChange.phase = 'dropping';
      return { ...one, member, drainWaitsFor: { kind: 'drain-unsaved' } as const };
    });
    return { ...status, members, viewChange };
  }

  private statusWithStore(): LeaderStatus {
    const now = performance.now();
    const known = this.machine.status(now);
    const problems = [
      ...known.problems,
      ...this.outerProblems(),
      ...this.refused.problems(now),
      ...certificateProblems(this.guard.validity, this.connector.certificateEnds, Date.now()),
    ];
    const { problem: why } = this.host.election;
    if (why === '') {
      if (this.host.isStoreFull) problems.unshift({ kind: 'view-store-nearly-full' });
      if (!this.hasSpace()) problems.unshift({ kind: 'leader-disk-nearly-full' });
      return { ...known, problems };
    }
    // Reports the durable epoch, because servers have not received the one that is being written.
    const { epoch, reason, rows } = this.durable;
    const { rows: next } = this.machine.view;
    const late = rows.filter(({ replicas }, at) => replicas[0] !== next[at]?.replicas[0]).length;
    const kind = this.isDiskFull ? 'leader-disk-full' : 'view-store-fails';
    return { ...known, epoch, reason, problems: [{ kind, buckets: late, why }, ...problems] };
  }

  /** Steps down and closes all streams, so servers and clients look for the active view leader. */
  end(): void {
    this.isOver = true;
    this.connector.close();
    this.streams.clear();
    this.streamOf.clear();
    for (const close of Array.from(this.closers)) close();
  }

  /** Sends a view that has become durable to all servers and watching clients. */
  publish(delta: ViewDelta, view: View): void {
    this.durable = view;
    const { certificateEnds } = this.connector;
    for (const one of delta.members) if (hasLeft(one)) certificateEnds.delete(one.ordinal);
    const update: ViewUpdate = { type: 'viewUpdate', view: null, delta };
    for (const reply of this.streams.keys()) reply(update);
    for (const watcher of this.watchers) watcher(update);
  }

  send(to: Ordinal, message: LeaderReply): void {
    this.streamOf.get(to)?.(message);
  }

  tryConnect(to: Ordinal, address: string): void {
    this.connector.connect(to, address, this.machine.view.clusterId);
  }

  private get isDiskFull(): boolean {
    return this.host.election.problem !== '' && this.host.failure?.code === 'DISK_FULL';
  }

  /**
   * Executes an operator's command, and resolves when it is durable. Reads the view store first, so
   * that a view leader that is deposed or cut off from the store refuses before anything has
   * changed.
   */
  async execute<T>(change: () => T): Promise<T | OperatorRefusal> {
    let outcome: Promise<T | OperatorRefusal> | undefined;
    const carryOut = (): Promise<T | OperatorRefusal> => (outcome ??= this.durably(change()));
    this.admitted.add(carryOut);
    const isActive = this.refusal() === null && (await this.stored(false));
    this.admitted.delete(carryOut);
    if (outcome !== undefined) return outcome;
    const refusal = this.refusal();
    if (refusal !== null) return refusal;
    if (!isActive)
      return unchanged(
        'VIEW_STORE_UNAVAILABLE',
        "the view store, which holds the cluster's configuration, is too slow",
      );
    return carryOut();
  }

  /** Returns why no command can be stored now, or null. */
  private refusal(): OperatorRefusal | null {
    if (this.isOver) return DEPOSED;
    if (this.isDiskFull || !this.hasSpace()) {
      return cannot(
        'DISK_FULL',
        "the view leader's disk is nearly full; nothing was changed; free up space",
      );
    }
    const { problem } = this.host.election;
    if (problem === '') return null;
    return cannot('VIEW_STORE_UNAVAILABLE', `nothing was changed: ${problem}`);
  }

  /** Resolves to the answer when its changes are durable. */
  private async durably<T>(answer: T): Promise<T | OperatorRefusal> {
    return (await this.stored(true)) ? answer : UNKNOWN_OUTCOME;
  }

  private stored(isPatient: boolean): Promise<boolean> {
    return new Promise((resolve) => {
      this.host.election.whenStored(resolve, isPatient);
      this.host.flushSoon();
    });
  }
}
