import { performance } from 'node:perf_hooks';

import {
  type LeaderOutbox,
  type LeaderReply,
  type LeaderSettings,
  type LeaderStatus,
  ViewLeader,
} from '../core/view-leader/view-leader.js';
import type { SettingsAnswer, SettingsChange } from '../core/view-leader/cluster-settings.js';
import { TOGETHER_MS } from '../core/view-leader/deaths.js';
import type { Ordinal } from '../core/common/ids.js';
import type { Usage } from '../core/common/shares.js';
import { type LeaderMessage, ViewUpdate } from '../core/protocol/messages.js';
import { isOfFounding } from '../core/view-leader/founding-guard.js';
import type { NamespaceAnswer, NamespaceCommands } from '../core/view-leader/namespace-commands.js';
import type {
  Changing,
  Draining,
  Steered,
  Steering,
} from '../core/view-leader/operator-commands.js';
import { cannot, type OperatorRefusal } from '../core/view-leader/operator-refusal.js';
import type { PreviewAnswer, Supposition } from '../core/view-leader/preview.js';
import type { RegisterAnswer, Registrant } from '../core/view-leader/registration.js';
import type { Removal } from '../core/view-leader/server-removal.js';
import type { ShardAnswer, ShardCommands } from '../core/view-leader/shard-commands.js';
import type { UserAnswer, UserCommands } from '../core/view-leader/user-commands.js';
import type { View, ViewDelta } from '../core/view/view.js';
import type { AppendOnlyStore } from '../viewstore/port.js';
import { type Guard, OpenGuard } from '../transport/security/guard.js';
import { certificateWarnings } from './certificate-ends.js';
import { Connector } from './connector.js';
import { RefusedServers } from './refused-servers.js';

const TICK_MS = 50;
const NEARLY_FULL = "the view leader's disk is nearly full";
const NO_ROOM = "the view leader's disk is full: the view cannot change";

/**
 * Runs the view leader's state machine on the real clock and its store. A new epoch is written to
 * the store before it is sent to any process (V1).
 */
export class LeaderDriver implements LeaderOutbox {
  private readonly machine: ViewLeader;
  /**
   * Heartbeat streams and the server of each. A server may have several, because an old one may not
   * have ended yet, or one may be forged. So no stream replaces another.
   */
  private readonly streams = new Map<(reply: LeaderReply) => void, Ordinal>();
  /** The stream whose message is being handled. */
  private answering: ((reply: LeaderReply) => void) | null = null;
  private readonly watchers = new Set<(update: ViewUpdate) => void>();
  /** The newest durable view, which other processes may know. */
  private durable: View;
  private writing: Promise<void> = Promise.resolve();
  private readonly ticker: NodeJS.Timeout;
  private flushing: Promise<void> | null = null;
  private stopped = false;
  /** True when a view could not be written. */
  private isBroken = false;
  private readonly refused = new RefusedServers();
  private readonly connector: Connector;

  constructor(
    settings: LeaderSettings,
    recovered: View | null,
    clusterId: string,
    private readonly store: AppendOnlyStore,
    private readonly fatal: (error: Error) => void,
    private readonly onEpoch: (view: View) => void,
    /** True if the disk has room for more than the changes that failures require. */
    private readonly hasRoom: () => boolean = () => true,
    private readonly guard: Pick<Guard, 'credentials' | 'validity'> = new OpenGuard(false),
  ) {
    this.connector = new Connector(guard.credentials, (server, address, why, failure) => {
      this.machine.onTriedToConnect(server, address, why, performance.now(), failure);
      if (failure !== 'refused') return;
      void this.flushSoon();
      // A timer may fire a moment early.
      setTimeout(() => this.tick(), TOGETHER_MS + 2).unref();
    });
    this.machine = new ViewLeader(settings, recovered, clusterId, performance.now());
    this.durable = this.machine.view;
    this.ticker = setInterval(() => this.tick(), TICK_MS);
  }

  /** The newest durable view. */
  get view(): View {
    return this.durable;
  }

  /** See `FoundingGuard.objection`. */
  get lostView(): string {
    return this.machine.founding.objection;
  }

  /**
   * The users by which calls are authorised. A revocation counts before it is durable, because its
   * user could otherwise undo it in that time.
   */
  get newestUsers(): View['users'] {
    return this.machine.users.all;
  }

  /**
   * Registers a server. Resolves when the resulting change is durable. `certificate`: name of its
   * certificate; null if the cluster has none.
   */
  async register(request: Registrant, certificate: string | null): Promise<RegisterAnswer> {
    const now = performance.now();
    const answer = await this.durably(this.machine.register(request, certificate, now));
    if (!answer.ok) {
      if (!isOfFounding(answer.code)) this.noteRefusal(request, answer.message);
      return answer;
    }
    this.refused.forget(request.id);
    return { ...answer, view: this.durable };
  }

  /** `status` warns of the shares that `usages` returns. */
  reportUsages(usages: () => readonly Usage[]): void {
    this.machine.outerUsages = usages;
  }

  /** `status` shows it until the server is registered. */
  noteRefusal(request: Registrant, why: string): void {
    this.refused.add(request, why, performance.now());
  }

  /** True when the server is up and sends heartbeats. */
  isLive(server: Ordinal): boolean {
    return this.machine.isLive(server);
  }

  /** Time since the last heartbeat of the server with this id, ms. */
  silentMs(id: string): number {
    return this.machine.silentMs(id, performance.now());
  }

  async remove(id: string, acceptLoss: boolean, dryRun: boolean): Promise<Removal> {
    const { operator } = this.machine;
    // The command may be the first event after a stall, which only a tick notices.
    this.tick();
    if (dryRun) return operator.remove(id, acceptLoss, true);
    return this.changed(() => operator.remove(id, acceptLoss, false));
  }

  async changeSettings(wanted: SettingsChange, dryRun: boolean): Promise<SettingsAnswer> {
    const { clusterSettings } = this.machine;
    if (dryRun) return clusterSettings.change(wanted, true);
    return this.changed(() => clusterSettings.change(wanted, false));
  }

  previewSettings(wanted: SettingsChange): PreviewAnswer {
    return this.machine.previewSettings(wanted);
  }

  /** Drains a server, or stops draining it. */
  async drain(id: string, undo: boolean): Promise<Draining> {
    return this.changed(() => this.machine.operator.drain(id, undo));
  }

  /** Chooses the servers that hold the data. */
  async change(ids: readonly string[]): Promise<Changing> {
    return this.changed(() => this.machine.operator.change(ids));
  }

  async steer(steering: Steering): Promise<Steered> {
    return this.changed(() => this.machine.operator.steer(steering));
  }

  /** Changes the shards. */
  async shards(change: (shards: ShardCommands) => ShardAnswer): Promise<ShardAnswer> {
    return this.changed(() => change(this.machine.shards));
  }

  /** Changes the namespaces. */
  async namespaces(
    change: (namespaces: NamespaceCommands) => NamespaceAnswer,
  ): Promise<NamespaceAnswer> {
    return this.changed(() => change(this.machine.namespaces));
  }

  /** Changes users, their permissions and tokens. */
  async users(change: (users: UserCommands) => UserAnswer): Promise<UserAnswer> {
    return this.changed(() => change(this.machine.users));
  }

  previewReshard(shardCount: number): PreviewAnswer {
    return this.machine.previewReshard(shardCount);
  }

  preview(supposed: Supposition): PreviewAnswer {
    return this.machine.preview(supposed);
  }

  /** Sends every later view to the server through `reply`, until `disconnect`. */
  connect(server: Ordinal, reply: (reply: LeaderReply) => void): void {
    this.streams.set(reply, server);
  }

  disconnect(reply: (reply: LeaderReply) => void): void {
    const server = this.streams.get(reply);
    if (server === undefined) return;
    this.streams.delete(reply);
    this.machine.onStreamEnded(server, performance.now());
    void this.flushSoon();
  }

  /** Handles a message of a server. Answers go to `reply`. */
  receive(from: Ordinal, message: LeaderMessage, reply: (reply: LeaderReply) => void): void {
    this.answering = reply;
    this.machine.step(from, message, performance.now(), this);
    this.answering = null;
    void this.flushSoon();
  }

  /** Schedules a new epoch. Requests that arrive together, or during a write, share one epoch. */
  private flushSoon(): Promise<void> {
    const flush = async (): Promise<void> => {
      await this.writing;
      await new Promise((resolve) => setImmediate(resolve));
      this.flushing = null;
      if (!this.stopped) this.flush();
    };
    this.flushing ??= flush();
    return this.flushing;
  }

  /** Calls `watcher` with the current view, then with each change, until it is unsubscribed. */
  watch(watcher: (update: ViewUpdate) => void): () => void {
    watcher(new ViewUpdate(this.durable, null));
    this.watchers.add(watcher);
    return () => this.watchers.delete(watcher);
  }

  status(): LeaderStatus {
    const now = performance.now();
    const known = this.machine.status(now);
    const warnings = [
      ...known.warnings,
      ...this.refused.warnings(now),
      ...certificateWarnings(this.guard.validity, this.connector.certificateEnds, Date.now()),
    ];
    const status = { ...known, warnings };
    if (!this.store.waitsForRoom) {
      if (this.hasRoom()) return status;
      const warning = `${NEARLY_FULL}: it takes no commands that change anything; make room on it`;
      return { ...status, warnings: [warning, ...status.warnings] };
    }
    // Servers have not received the epochs that wait to be written.
    const { epoch, reason, rows } = this.durable;
    const { rows: next } = this.machine.view;
    const late = rows.filter(({ replicas }, at) => replicas[0] !== next[at]?.replicas[0]).length;
    const effect = late === 0 ? '' : `, and ${late} buckets wait for another primary`;
    const warning = `${NO_ROOM}${effect}; make room on it`;
    return { ...status, epoch, reason, warnings: [warning, ...warnings] };
  }

  async stop(): Promise<void> {
    this.stopped = true;
    clearInterval(this.ticker);
    this.connector.close();
    // No server has received an epoch that waits for room on the disk.
    if (!this.store.waitsForRoom) await this.writing;
  }

  // LeaderOutbox

  publish(delta: ViewDelta, view: View): void {
    this.writing = this.write(this.writing, delta, view);
  }

  private async write(former: Promise<void>, delta: ViewDelta, view: View): Promise<void> {
    await former;
    try {
      await this.store.append(view);
    } catch (error) {
      this.isBroken = true;
      if (this.stopped) return;
      this.stopped = true;
      this.fatal(error instanceof Error ? error : new Error(String(error)));
      return;
    }
    this.durable = view;
    const update = new ViewUpdate(null, delta);
    for (const reply of this.streams.keys()) reply(update);
    for (const watcher of this.watchers) watcher(update);
    this.onEpoch(view);
  }

  /** Sends an answer to the requesting stream, and anything else to all streams of the server. */
  send(to: Ordinal, message: LeaderReply): void {
    const { answering } = this;
    // The message may refer to an epoch that is still being written.
    const deliver = async (): Promise<void> => {
      await this.writing;
      if (this.isBroken) return;
      for (const [reply, server] of this.streams) {
        if (answering === null ? server === to : reply === answering) reply(message);
      }
    };
    void deliver();
  }

  tryConnect(to: Ordinal, address: string): void {
    this.connector.connect(to, address, this.machine.view.clusterId);
  }

  /**
   * Carries out an operator's command and resolves when it is durable. Without room on the disk the
   * command is refused before it changes anything, because it would take effect at a later time.
   */
  private async changed<T>(change: () => T): Promise<T | OperatorRefusal> {
    if (!this.store.waitsForRoom && this.hasRoom()) return this.durably(change());
    return cannot('DISK_FULL', `${NEARLY_FULL}; nothing was changed; make room on it`);
  }

  /** Resolves to the answer when its changes are durable. */
  private async durably<T>(answer: T): Promise<T> {
    await this.flushSoon();
    await this.writing;
    // After a failed write the outcome is unknown. The caller learns that when the process ends.
    if (this.isBroken) await new Promise<never>(() => undefined);
    return answer;
  }

  private tick(): void {
    if (this.stopped) return;
    this.machine.tick(performance.now(), Date.now());
    this.flush();
  }

  private flush(): void {
    this.machine.flush(performance.now(), Date.now(), this);
  }
}
