import type { CausalChange } from '../../core/protocol/causal-change.js';
import { isTight } from '../../core/protocol/disk-use.js';
import type { Entry } from '../../core/protocol/entry.js';
import type { BucketId, LogId, Ordinal, Sequence } from '../../core/common/ids.js';
import type { LeaderMessage, PeerMessage } from '../../core/protocol/messages.js';
import { type Operation, readdressed, type Result } from '../../core/common/operation.js';
import { DamagedBucket, type DigestOptions } from '../../core/protocol/outbox.js';
import type { View } from '../../core/view/view.js';
import type {
  Alarm,
  Completion,
  IndirectDeletion,
  KeptPageRequest,
  KeptWrite,
  LogRecord,
  NeededRow,
  Outbox,
  SelfMessage,
  PageRequest,
} from '../../core/protocol/outbox.js';
import { StorageServer } from '../../core/server/storage-server.js';
import type { Clock, ProcessClock } from './clock.js';
import type { Codec } from './codec.js';
import type { Disk } from './disk.js';
import type { Node } from './network.js';
import type { Coverage } from '../checkers/coverage.js';
import { countGroups } from '../checkers/groups.js';
import { type PermissionChecker, ServerPermissions } from '../checkers/permissions.js';
import type { Prng } from '../checkers/prng.js';
import { type Settings } from './settings.js';
import { digestOf, type SimulatedStore } from './store.js';
import type { Watch } from './watch.js';
import { withoutLastRow } from './raw-rows.js';

/** A tick comes up to this much before or after its time. */
const TICK_ERROR_MS = 10;
const MOST_ENTRIES = 20;
/** Entries of a read that is not cut short. A real one has more of such small entries. */
const WHOLE_READ = 200;
/** Extra time for a forward in a slow cluster. A late answer alone breaks no real stream. */
const SLOW_ANSWER_MS = 2000;
/** `StorageServer.verify` runs after each new view, and once in this number of batches. */
const VERIFY_EVERY = 64;
/** Longest wait of a server that stops for the view leader, as in the real process. */
const LEAVE_MS = 3000;
const STOP_LOOK_MS = 20;

/** The records of one log in a snapshot. */
interface KeptPart {
  readonly snapshot: string;
  readonly buckets: readonly BucketId[];
  readonly store: SimulatedStore;
}

/** The part of a sabotage that acts on the processes of servers. */
export interface ProcessSabotage {
  /** Returns an outbox that replaces the one of the process. */
  outbox?(process: ServerProcess): Outbox;
  /** Number of durable log records that a crash loses, as on a disk that lies. */
  readonly lostLogRecords?: number;
}

/** Kinds of `Coverage` that show that long reads are divided. */
export const PARTS = {
  page: 'page of a copy before another one',
  rows: 'page of a copy with stored rows',
  scrub: 'later step of the scrub',
  repeated: 'repeated step of the scrub',
  pass: 'later part of a check',
} as const;

/** The part of `World` that a server uses. */
export interface ServerWorld {
  readonly coverage: Coverage;
  readonly clock: Clock;
  readonly codec: Codec;
  readonly watch: Watch;
  readonly settings: Settings;
  readonly sabotage: ProcessSabotage;
  readonly users: { readonly checker: PermissionChecker } | null;
  readonly suspect: { readonly disk: Disk } | null;
  readonly shortChunks: number;
  readonly pageRecords: number;
  toServer(from: Node, to: Ordinal, kind: string, deliver: (process: ServerProcess) => void): void;
  toLeader(from: Node, server: Ordinal, message: LeaderMessage): void;
  operate(from: Node, to: Ordinal, operation: Operation, onAnswer: (result: Result) => void): void;
  onCausal(server: Ordinal, change: CausalChange, bucket: BucketId): void;
  onOldDisk(server: Ordinal, kept: number): void;
  onAlarm(alarm: Alarm, view: View): void;
}

/**
 * One incarnation of one storage server. Drives the state machine as the real driver does, on the
 * simulated network, disk and clock. It ends with a crash; the disk outlives it.
 */
export class ServerProcess implements Outbox {
  readonly machine: StorageServer;
  alive = true;
  /** True after `stop`, also if the process is paused and has not noticed it. */
  isStopping = false;
  /** For faults: called when a record is logged. */
  onPersist: ((record: LogRecord) => void) | null = null;
  private pausedUntilMs = 0;
  private readonly backlog: (() => void)[] = [];
  private readonly requests = new Map<number, (result: Result) => void>();
  private nextRequest = 1;
  private kept: KeptPart[] = [];
  private readonly forwards = new Map<number, (result: Result | null) => void>();
  private nextForward = 1;
  private flushing = false;
  private batches = 0;
  private verifiedEpoch = 0;
  /** The time for which the next tick is set, and the number of that timer. */
  private tickDueMs = -Infinity;
  private tickTimer = 0;
  private wallOverrides = 0;
  /** Number of starts of the server on this host. */
  private readonly start: number;
  /** Start number of each peer, as of its last message. */
  private readonly starts = new Map<Ordinal, number>();
  /** The outbox of the state machine, which a sabotage may replace. */
  private readonly effects: Outbox;
  private readonly permissions: ServerPermissions | null;

  constructor(
    private readonly world: ServerWorld,
    readonly node: Node,
    private readonly disk: Disk,
    readonly processClock: ProcessClock,
    private readonly random: Prng,
  ) {
    this.effects = world.sabotage.outbox?.(this) ?? this;
    const { ordinal, incarnation } = disk;
    this.start = disk.starts;
    const users = (): View['users'] => this.machine.view.users;
    this.permissions = world.users && new ServerPermissions(world.users.checker, ordinal, users);
    const recovered = disk.recover();
    if (world.suspect?.disk === disk) world.onOldDisk(ordinal, recovered.causal.number);
    const now = processClock.monotonicMs();
    this.machine = new StorageServer(
      {
        ordinal,
        incarnation,
        secret: [disk.starts, ordinal],
      },
      world.settings.server,
      disk.store,
      recovered,
      now,
      processClock.wallMs() - now,
    );
    this.noteDiskSpace();
    this.input((at) => this.machine.start(at, this.effects));
    this.tickAgain();
    this.checkpointAgain();
  }

  get nowMs(): number {
    return this.processClock.monotonicMs();
  }

  get isPaused(): boolean {
    return this.world.clock.now < this.pausedUntilMs;
  }

  /** Kills the process, like kill -9. */
  crash(lost = 0): void {
    this.alive = false;
    this.disk.crash(Math.max(lost, this.world.sabotage.lostLogRecords ?? 0));
  }

  /** Begins a clean stop, like SIGTERM. Calls `onDone` when the process would exit. */
  stop(onDone: () => void): void {
    const { clock } = this.world;
    const { machine, disk } = this;
    const endMs = clock.now + LEAVE_MS;
    const look = (): void => {
      if (!this.alive) return;
      const isNeeded = (machine.needed || machine.causal.isNeeded) && clock.now < endMs;
      if (isNeeded || disk.busy || this.isPaused) clock.after(STOP_LOOK_MS, look);
      else {
        this.checkpoint();
        exitWhenStored();
      }
    };
    const exitWhenStored = (): void => {
      if (!this.alive) return;
      if (disk.busy) clock.after(STOP_LOOK_MS, exitWhenStored);
      else disk.log.whenDurable(() => clock.after(0, () => this.alive && onDone()));
    };
    this.isStopping = true;
    this.input(() => machine.prepareToStop());
    clock.after(STOP_LOOK_MS, look);
  }

  /** Suspends the process. Messages that arrive meanwhile are handled afterwards. */
  pause(forMs: number): void {
    const { clock } = this.world;
    this.pausedUntilMs = Math.max(this.pausedUntilMs, clock.now + forMs);
    clock.after(forMs, () => this.resume());
  }

  /** Suspends the machine. */
  sleep(forMs: number): void {
    if (!this.alive) return;
    this.readWall();
    this.processClock.sleep();
    this.pause(forMs);
  }

  /** Wakes the machine if it sleeps. */
  wake(): void {
    if (!this.processClock.isAsleep) return;
    this.pausedUntilMs = this.world.clock.now;
    this.resume();
  }

  noteDiskSpace(): void {
    const { machine, disk } = this;
    const use = disk.use();
    machine.disk = use;
    machine.diskSpace.isTight = isTight(use);
    machine.diskSpace.note(machine.self, use.freeBytes < use.minFreeBytes);
  }

  /** Changes the wall clock, as soon as the machine is awake. */
  stepWall(byMs: number): void {
    const { wallOverrides } = this;
    this.whenRunning(() => {
      if (this.wallOverrides !== wallOverrides) return;
      this.processClock.stepWall(byMs);
      this.readWall();
    });
  }

  /** Sets the error of the wall clock at once, and cancels steps that wait for a pause to end. */
  overrideWall(errorMs: number): void {
    this.wallOverrides += 1;
    this.processClock.wallErrorMs = errorMs;
  }

  /** Sets the wall clock so that it is wrong by `errorMs`. */
  setWall(errorMs: number): void {
    this.whenRunning(() => this.stepWall(errorMs - this.processClock.wallErrorMs));
  }

  /** Called when the view leader has accepted the registration. */
  registered(view: View): void {
    this.machine.registered(view.epoch);
    this.receive(0, { type: 'viewUpdate', view, delta: null });
  }

  /** `start`: start number of the sender. A stream of a newer start ends the older one. */
  receive(from: Ordinal, message: PeerMessage, start = 0): void {
    if (start < (this.starts.get(from) ?? 0)) return;
    this.starts.set(from, start);
    this.input((now) => this.machine.peer(from, message, now, this.effects));
  }

  /** `answer` is called once, unless the process dies. */
  submit(operation: Operation, answer: (result: Result) => void): void {
    this.input((now) => {
      const request = this.nextRequest++;
      this.requests.set(request, (result) => {
        this.world.watch.answered(this.machine, operation, result);
        this.permissions?.answered(request, operation, result);
        answer(result);
      });
      this.permissions?.submitted(request, operation);
      this.machine.submit(request, operation, now, this.effects);
    });
  }

  // Outbox

  send(to: Ordinal, message: PeerMessage): void {
    this.world.watch.sent(this.machine, to, message.type, this.world.clock.now);
    if (message.type === 'prepare') {
      this.permissions?.emitted(message.log, message.run?.entries ?? []);
    }
    if (message.type === 'copyPage' && message.hasNext) this.world.coverage.count(PARTS.page);
    if (message.type === 'copyPage' && message.rows.length > 0)
      this.world.coverage.count(PARTS.rows);
    const arriving = this.shortened(this.world.codec.peer(message));
    this.world.toServer(this.node, to, message.type, (process) => {
      process.receive(this.machine.self, arriving, this.start);
    });
  }

  /** Removes a record from some chunks between two servers. The counts must reveal it (V4). */
  private shortened(message: PeerMessage): PeerMessage {
    const { shortChunks } = this.world;
    if (shortChunks === 0 || message.type !== 'copyPage') return message;
    const { records, rows } = message;
    if (records.length + rows.length === 0 || !this.random.chance(shortChunks)) return message;
    return { ...message, records: records.slice(0, -1), rows: withoutLastRow(rows) };
  }

  persist(record: LogRecord): void {
    this.onPersist?.(record);
    this.permissions?.logged(record);
    if (
      record.type === 'entries' &&
      this.machine.view.logs.get(record.log)?.replicas[0] === this.machine.self
    )
      countGroups(this.world.coverage, record.run.entries);
    if (record.type === 'causal')
      this.world.onCausal(this.machine.self, record.change, record.bucket);
    this.disk.log.append(record);
  }

  sendAfter(to: Ordinal, message: PeerMessage | SelfMessage): void {
    // Never within the same step, even if the disk has nothing to do.
    this.disk.log.whenDurable(() => this.leaveAtOnce(to, message));
  }

  /** Sends a message without waiting for the disk. A sabotage calls it, too. */
  leaveAtOnce(to: Ordinal, message: PeerMessage | SelfMessage): void {
    this.world.clock.after(0, () => this.leave(to, message));
  }

  /** Delivers a message that had to wait for the disk. */
  private leave(to: Ordinal, message: PeerMessage | SelfMessage): void {
    if (to === this.machine.self) {
      this.input((now) => this.machine.durable(message, now, this.effects));
      return;
    }
    // A suspended process sends nothing.
    this.whenRunning(() => this.send(to, message as PeerMessage));
  }

  toLeader(message: LeaderMessage): void {
    this.world.toLeader(this.node, this.machine.self, message);
  }

  answer(request: number, result: Result): void {
    const tell = this.requests.get(request);
    this.requests.delete(request);
    tell?.({ ...result, value: result.value && new Uint8Array(result.value) });
  }

  forward(to: Ordinal, request: number, operation: Operation): void {
    const deadlineMs = this.nowMs + operation.timeoutMs;
    const forward = this.nextForward++;
    this.forwards.set(forward, (result) => {
      this.forwards.delete(forward);
      if (result === null) this.routeAgain(request, operation, deadlineMs);
      else this.machine.onForwarded(request, result, this.nowMs, this.effects);
    });
    this.world.operate(this.node, to, operation, (result) => {
      this.input(() => this.forwards.get(forward)?.(result));
    });
    // A stream that lost a message is eventually found to be broken.
    const slowMs = this.world.settings.slowness === undefined ? 0 : SLOW_ANSWER_MS;
    this.world.clock.after(slowMs + this.random.between(100, 1000), () => {
      this.input(() => this.forwards.get(forward)?.(null));
    });
  }

  keep(snapshot: string, buckets: readonly BucketId[], writes: readonly KeptWrite[]): void {
    if (this.keptPart(snapshot, buckets[0]!) !== undefined) return;
    this.kept.push({ snapshot, buckets, store: this.disk.store.keep(buckets, writes) });
  }

  release(snapshot: string): void {
    this.kept = this.kept.filter((part) => part.snapshot !== snapshot);
  }

  fetch(token: number, rows: readonly NeededRow[]): void {
    const { ms, finish } = this.disk.store.cache!.fetch(rows);
    this.world.clock.after(ms, () => {
      this.input((now) => {
        finish();
        this.machine.complete({ type: 'fetched', token }, now, this.effects);
      });
    });
  }

  writeBack(token: number): void {
    const { store } = this.disk;
    const { writes } = store;
    this.completes(token, () => {
      store.flush(writes);
      return { type: 'writtenBack', token };
    });
  }

  private keptPart(snapshot: string, bucket: BucketId): KeptPart | undefined {
    return this.kept.find((part) => part.snapshot === snapshot && part.buckets.includes(bucket));
  }

  scan(token: number, request: PageRequest | KeptPageRequest): void {
    const records = Math.min(request.records, this.random.whole(1, this.world.pageRecords));
    const { random, disk, world } = this;
    const mayPass = request.rows !== undefined && world.settings.tags !== undefined;
    const rows = mayPass && random.chance(0.2) ? random.whole(1, 3) : 0;
    const read = (store: SimulatedStore, buckets: readonly BucketId[]): Completion => {
      const whole: PageRequest = { ...request, buckets, records };
      const passed = rows === 0 ? undefined : disk.store.foreignKey(whole, rows);
      if (passed === undefined) return { type: 'scanned', token, ...store.scan(whole) };
      const rest = whole.isReverse ? { start: passed } : { end: `${passed}\0` };
      const page = store.scan({ ...whole, ...rest });
      if (!page.more) world.coverage.count('page ended among other rows');
      return { type: 'scanned', token, ...page, ...(!page.more && { more: true, passed }) };
    };
    const completion = completionOf(token, () => {
      if (!('snapshot' in request)) return read(disk.store, request.buckets);
      const part = this.keptPart(request.snapshot, request.bucket);
      if (part === undefined) return { type: 'released', token };
      return read(part.store, part.buckets);
    });
    this.completes(token, () => completion);
  }

  readLog(token: number, log: LogId, from: Sequence, _limitBytes: number, isFormer = false): void {
    this.completes(token, () => {
      const { clock, settings } = this.world;
      // Each short read costs a round trip, so in a slow cluster they end with the other faults.
      const isShort = settings.slowness === undefined || clock.now <= settings.chaosMs;
      const limit = isShort ? this.random.whole(1, MOST_ENTRIES) : WHOLE_READ;
      const { log: disk } = this.disk;
      const entries: readonly Entry[] | null = disk.entriesFrom(log, from, limit, isFormer);
      return { type: 'logRead', token, entries };
    });
  }

  digest(token: number, buckets: readonly BucketId[], options: DigestOptions): void {
    // The time of a replica may be over before it has reached the other limits.
    const most = this.random.chance(0.2) ? this.random.whole(1, 8) : Infinity;
    const records = Math.min(options.records, most);
    const { purpose, start, end } = options;
    if (start !== '') this.world.coverage.count(purpose === 'scrub' ? PARTS.scrub : PARTS.pass);
    if (end !== '') this.world.coverage.count(PARTS.repeated);
    const found = digestOf(this.disk.store, buckets, { ...options, records });
    this.completes(token, () => ({ type: 'digested', token, ...found }));
  }

  alarm(alarm: Alarm): void {
    this.world.onAlarm(alarm, this.machine.view);
  }

  deleted(deletion: IndirectDeletion): void {
    this.permissions?.deleted(deletion);
  }

  flushIn(ms: number): void {
    this.world.clock.after(ms, () => this.input(() => undefined));
  }

  private completes(token: number, work: () => Completion): void {
    this.world.clock.after(this.random.between(0.1, 5), () => {
      if (!this.alive) return;
      const completion = completionOf(token, work);
      this.input((now) => this.machine.complete(completion, now, this.effects));
    });
  }

  private routeAgain(request: number, operation: Operation, deadlineMs: number): void {
    if (request > 0 && !this.requests.has(request)) return;
    const left = Math.max(0, Math.round(deadlineMs - this.nowMs));
    const again = readdressed(operation, operation.bucketEpoch, left, operation.hops);
    this.machine.submitAgain(request, again, this.nowMs, this.effects);
  }

  /** Runs `action` now or after the pause, unless the process dies before. */
  whenRunning(action: () => void): void {
    if (!this.alive) return;
    if (this.isPaused) this.backlog.push(action);
    else action();
  }

  private resume(): void {
    if (!this.alive || this.isPaused) return;
    this.processClock.wake();
    this.readWall();
    for (const action of this.backlog.splice(0)) if (this.alive) action();
  }

  /** Passes an input to the state machine. Inputs that come close together form one batch. */
  private input(action: (now: number) => void): void {
    this.whenRunning(() => {
      this.readWall();
      this.permissions?.look();
      if (this.disk.fileSystem !== null) this.noteDiskSpace();
      action(this.nowMs);
      if (this.flushing) return;
      this.flushing = true;
      this.world.clock.after(this.random.between(0, 0.3), () => {
        this.whenRunning(() => {
          this.flushing = false;
          this.machine.flush(this.nowMs, this.effects);
          this.permissions?.endBatch(Array.from(this.machine.primaries, ({ state }) => state));
          this.verifyIfDue();
          if (this.machine.ticks.dueMs < this.tickDueMs) this.tickAgain();
        });
      });
    });
  }

  private verifyIfDue(): void {
    const { epoch } = this.machine.view;
    if (++this.batches % VERIFY_EVERY !== 0 && epoch === this.verifiedEpoch) return;
    this.verifiedEpoch = epoch;
    this.machine.verify();
  }

  private readWall(): void {
    this.machine.readWall(this.processClock.wallMs(), this.nowMs);
  }

  private tickAgain(): void {
    this.tickDueMs = this.machine.ticks.dueMs;
    const timer = ++this.tickTimer;
    const waitMs = Math.max(TICK_ERROR_MS, Math.round(this.tickDueMs - this.nowMs));
    const delayMs = this.random.between(waitMs - TICK_ERROR_MS, waitMs + TICK_ERROR_MS);
    this.world.clock.after(delayMs, () => {
      if (timer !== this.tickTimer) return;
      this.input((now) => {
        this.machine.tick(now, this.effects);
      });
      this.whenRunning(() => this.tickAgain());
    });
  }

  private checkpointAgain(): void {
    const { clock, settings } = this.world;
    clock.after(this.random.between(0.2, 1.8) * settings.checkpointEveryMs, () => {
      this.whenRunning(() => {
        if (!this.disk.busy) this.checkpoint();
        this.checkpointAgain();
      });
    });
  }

  private checkpoint(): void {
    this.disk.checkpoint(
      this.machine.takeDirty(),
      this.machine.view,
      this.machine.integrity.copyCheck.unread,
      () => this.alive,
    );
  }
}

/** Returns the result of the work, or that it found a damaged record. */
function completionOf(token: number, work: () => Completion): Completion {
  try {
    return work();
  } catch (error) {
    if (!(error instanceof DamagedBucket)) throw error;
    return { type: 'damaged', token, error };
  }
}
