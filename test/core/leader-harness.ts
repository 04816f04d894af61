// A view leader and its servers, as far as it sees them, for tests.
import { BUILD } from '../../src/core/common/build.js';
import { RecentEpochs } from '../../src/core/view-leader/recent-epochs.js';
import type { EpochEvent } from '../../src/core/reports/epoch-event.js';
import { explain } from '../../src/core/reports/problem-texts.js';
import type { Problem } from '../../src/core/reports/problem.js';
import {
  type LeaderOutbox,
  type LeaderSettings,
  ViewLeader,
} from '../../src/core/view-leader/view-leader.js';
import {
  type BucketCount,
  Heartbeat,
  type HeldCopy,
  type TransferCount,
  reconfigure,
} from '../../src/core/protocol/messages.js';
import { isTight } from '../../src/core/protocol/disk-use.js';
import type { CommitStall } from '../../src/core/protocol/commit-stall.js';
import type { RegisterAnswer, Registrant } from '../../src/core/view-leader/registration.js';
import type { OperatorCommands } from '../../src/core/view-leader/commands/operator-commands.js';
import {
  learnersOf,
  type LogRow,
  type Seal,
  type View,
  type ViewParameters,
} from '../../src/core/view/view.js';

export const LEADER_SETTINGS: LeaderSettings = {
  parameters: {
    bucketCount: 32,
    replicaCount: 3,
    minInSync: 2,
    policy: 'ring',
    shardCount: 0,
    shardSpread: 'even',
    leaseMs: 700,
    graceMs: 800,
    rebalanceRateBytes: 0,
    rebalancePaused: false,
    slowAfterMs: 0,
  },
  downAfterMs: 1000,
  replaceAfterMs: 30_000,
  startupGraceMs: 10_000,
  joinWindowMs: 500,
  handoverWindowMs: 200,
};

/** A view leader with servers that send heartbeats while they are in `alive`. */
export class LeaderHarness implements LeaderOutbox {
  readonly epochs: RecentEpochs;
  now = 100_000;
  private sleptMs = 0;
  readonly published: View[] = [];
  readonly sent: { to: number; message: Parameters<LeaderOutbox['send']>[1] }[] = [];
  readonly alive = new Map<number, number>();
  /** What each server says of others. */
  readonly unheard = new Map<number, number[]>();
  /** Servers that the view leader cannot connect to. */
  readonly refusing = new Set<number>();
  /** Servers that accept connections, and answer nothing. */
  readonly frozen = new Set<number>();
  /** Delay that each server reports in its heartbeats, ms. */
  readonly lateMs = new Map<number, number>();
  readonly highestVersions = new Map<number, number>();
  /** `Heartbeat.absorbedEpoch` of each server. */
  readonly absorbed = new Map<number, number>();
  /** Logs that each server has not compared with others since it started. */
  readonly unverified = new Map<number, number[]>();
  /** What each server says that it has to send. */
  readonly vectors = new Map<number, TransferCount[]>();
  /** How large its buckets are, as each server says. */
  readonly census = new Map<number, BucketCount[]>();
  /** The copies that it holds without being in sync, and the servers that it hears. */
  readonly copies = new Map<number, HeldCopy[]>();
  /** `Heartbeat.seals` and `Heartbeat.settling` of each server. */
  readonly seals = new Map<number, Seal[]>();
  readonly settling = new Map<number, number[]>();
  readonly heard = new Map<number, number[]>();
  readonly full = new Set<number>();
  readonly stalls = new Map<number, CommitStall>();
  /** Servers without processor time left. */
  readonly busy = new Set<number>();
  /** Returns the logs that each server reports as `Heartbeat.unreleased`. */
  unreleased: (server: number) => number[] = () => [];
  /** Likewise for `Heartbeat.keptForDamage`. */
  keptForDamage: (server: number) => number[] = () => [];
  /** See `CopyCheck.progress`. */
  readonly checks = new Map<number, { recordsChecked: number; recordsToCheck: number }>();
  readonly handsOverTo = new Map<number, number[]>();
  /** Size of the records on each server. */
  readonly bytes = new Map<number, number>();
  /** Sizes of buckets, and of the servers' file systems. A server with a disk reports both. */
  readonly bucketBytes = new Map<number, number>();
  readonly disks = new Map<
    number,
    { readonly sizeBytes: number; readonly name?: string; readonly garbageBytes?: number }
  >();
  /** False while no primary serves, so that `bucketBytes` are reported only as totals. */
  countsBuckets = true;
  /** Buckets with damaged records on each server. */
  readonly damaged = new Map<number, number[]>();
  /** Logs that cannot begin, because a transaction in a former log is in doubt. */
  inDoubt: (row: LogRow) => boolean = () => false;
  /** Servers that have not adopted the newest view. */
  readonly behind = new Set<number>();
  /** Any further fields of each server's heartbeats. */
  readonly more = new Map<number, Partial<Heartbeat>>();
  readonly leader: ViewLeader;

  constructor(
    recovered: View | null = null,
    /** Instead of those in `LEADER_SETTINGS`. */
    more: Partial<ViewParameters> = {},
    times: Partial<LeaderSettings> = {},
  ) {
    const parameters = { ...LEADER_SETTINGS.parameters, ...more };
    const settings = { ...LEADER_SETTINGS, ...times, parameters };
    this.leader = new ViewLeader(settings, recovered, 'cluster', this.now);
    this.epochs = new RecentEpochs(this.leader.view);
    this.leader.onEpoch = (...epoch) => this.epochs.add(...epoch);
  }

  publish(_delta: unknown, view: View): void {
    this.published.push(view);
  }

  send(to: number, message: Parameters<LeaderOutbox['send']>[1]): void {
    this.sent.push({ to, message });
  }

  tryConnect(to: number, address: string): void {
    const isRefused = this.refusing.has(to);
    const why = isRefused ? 'connection refused' : this.frozen.has(to) ? 'no answer' : '';
    this.leader.onTriedToConnect(to, address, why, this.now, isRefused ? 'refused' : 'other');
  }

  get operator(): OperatorCommands {
    return this.leader.operator;
  }

  /** Another process takes over what this one published. */
  restart(): LeaderHarness {
    const again = new LeaderHarness(this.view);
    again.now = this.now;
    return again;
  }

  get view(): View {
    return this.leader.view;
  }

  /** The problems that the status reports now. */
  get problems(): readonly Problem[] {
    return this.leader.status(this.now).problems;
  }

  get kinds(): Problem['kind'][] {
    return this.problems.map(({ kind }) => kind);
  }

  /** Returns the first problem of this kind. */
  problem<Kind extends Problem['kind']>(kind: Kind): (Problem & { kind: Kind }) | undefined {
    return this.problems.find((one): one is Problem & { kind: Kind } => one.kind === kind);
  }

  /** Returns the advised commands, with spaces between their words. */
  remedies(problems = this.problems): string[] {
    const commands = problems.flatMap((one) => explain(one, this.view.members).commands);
    return commands.map((words) => words.join(' '));
  }

  /** Returns the events of these views. */
  events(views: readonly View[] = this.published): EpochEvent[] {
    return views.flatMap(({ epoch }) => this.epochs.eventsOf(epoch));
  }

  register(server: number, more: Partial<Registrant> = {}): RegisterAnswer {
    const request = {
      id: `id ${server}`,
      address: `host:${server}`,
      zone: '',
      machine: '',
      weight: 1,
      incarnation: 1,
      start: more.incarnation ?? 1,
      clusterId: '',
      epoch: 0,
      ...more,
    };
    const answer = this.leader.registrar.register(request, null, this.now);
    if (answer.ok) this.alive.set(answer.ordinal, request.incarnation);
    this.leader.flush(this.now, this.now, this);
    return answer;
  }

  beat(server: number, incarnation: number, leaving = false): void {
    const epoch = this.behind.has(server) ? this.view.epoch - 1 : this.view.epoch;
    const unheard = this.unheard.get(server) ?? [];
    const beat = Heartbeat.of({
      ordinal: server,
      incarnation,
      epoch,
      transfers: this.vectors.get(server) ?? [],
      leaving,
      unheard,
      damaged: this.damaged.get(server) ?? [],
      unreleased: this.unreleased(server),
      keptForDamage: this.keptForDamage(server),
      ...this.checks.get(server),
      handsOverTo: this.handsOverTo.get(server) ?? [],
      census: this.census.get(server) ?? [],
      begun: this.begunAt(server),
      unverified: this.unverified.get(server) ?? [],
      copies: this.copies.get(server) ?? [],
      seals: this.seals.get(server) ?? [],
      settling: this.settling.get(server) ?? [],
      heard: this.heard.get(server) ?? [],
      isFull: this.full.has(server),
      bytes: this.bytes.get(server) ?? 0,
      isBusy: this.busy.has(server),
      stall: this.stalls.get(server) ?? null,
      lateMs: this.lateMs.get(server) ?? 0,
      highestVersion: this.highestVersions.get(server) ?? 0,
      absorbedEpoch: this.absorbed.get(server) ?? 0,
      ...this.spaceOf(server),
      ...this.more.get(server),
    });
    this.leader.step(server, beat, this.now, this);
    this.leader.flush(this.now, this.now, this);
  }

  private spaceOf(server: number): Partial<Heartbeat> {
    const own = this.disks.get(server);
    if (own === undefined) return {};
    const { sizeBytes, name = `${server}`, garbageBytes = 0 } = own;
    const census = Array.from(this.bucketBytes, ([bucket, bytes]) => {
      return { bucket, bytes, records: 1000 };
    });
    const bytesOn = (one: number): number =>
      census
        .filter(({ bucket }) => this.view.rows[bucket]?.replicas.includes(one))
        .reduce((sum, { bytes }) => sum + bytes, 0);
    let freeBytes = sizeBytes - garbageBytes;
    for (const [one, disk] of this.disks) {
      if (one === server || disk.name === name) freeBytes -= bytesOn(one);
    }
    const bytes = bytesOn(server);
    const sizes = {
      dataBytes: bytes + garbageBytes,
      logBytes: 0,
      reserveBytes: 0,
      minFreeBytes: 2 ** 28,
    };
    const disk = { ...sizes, freeBytes, fileSystem: name };
    return { census: this.countsBuckets ? census : [], bytes, disk, isTight: isTight(disk) };
  }

  /** Ends a process on a machine that continues to run. */
  kill(server: number): void {
    // Later than the last heartbeats.
    this.now += 1;
    this.alive.delete(server);
    this.refusing.add(server);
    this.leader.liveness.onStreamEnded(server, this.now);
    this.leader.flush(this.now, this.now, this);
  }

  /** A primary ends former logs, and begins the new ones, by its next heartbeat. */
  private begunAt(server: number): number[] {
    if (this.behind.has(server)) return [];
    return this.logs()
      .filter((row) => row.ending && row.replicas[0] === server && !this.inDoubt(row))
      .map(({ log }) => log);
  }

  get wallMs(): number {
    return this.now + this.sleptMs;
  }

  /** The view leader's machine sleeps. */
  sleep(ms: number): void {
    this.sleptMs += ms;
  }

  /** The view leader stands still, and then reads the clock before the heartbeats. */
  stall(ms: number): void {
    this.now += ms;
    this.leader.tick(this.now, this.wallMs);
  }

  pass(ms: number): void {
    for (let passed = 0; passed < ms; passed += 50) {
      this.now += 50;
      for (const [server, incarnation] of this.alive) this.beat(server, incarnation);
      this.leader.tick(this.now, this.wallMs);
      this.leader.flush(this.now, this.now, this);
    }
  }

  logs(): LogRow[] {
    return Array.from(this.view.logs.values());
  }

  /** Every primary reports that its first learner has caught up, with 10 records in each bucket. */
  admitAll(): void {
    for (const row of this.logs()) this.admit(row);
    this.leader.flush(this.now, this.now, this);
  }

  /** The primary of a log reports that its first learner, if any, has caught up. */
  admit(row: LogRow): void {
    const [learner] = learnersOf(row);
    if (learner === undefined) return;
    const records = 10 * row.buckets.length;
    const bytes = 10 * records;
    const request = reconfigure({
      log: row.log,
      bucketEpoch: row.epoch,
      admit: learner,
      recordsSent: records,
      recordsTaken: records,
      bytesSent: bytes,
    });
    this.leader.step(row.replicas[0]!, request, this.now, this);
  }

  /** Admits learners until all data is where it should be, and logs are joined. */
  finish(): void {
    for (let round = 0; round < 10; round += 1) {
      this.admitAll();
      this.pass(500);
    }
  }

  state(server: number): number | undefined {
    return this.view.members.get(server)?.state;
  }
}

/** A view leader whose first servers have joined. */
export function founded(
  servers: number,
  more: Partial<ViewParameters> = {},
  times: Partial<LeaderSettings> = {},
): LeaderHarness {
  const harness = new LeaderHarness(null, more, times);
  const build = more.protocol === undefined ? {} : { build: BUILD };
  for (let server = 1; server <= servers; server += 1) harness.register(server, build);
  harness.pass(1000);
  return harness;
}
