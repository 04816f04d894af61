import { performance } from 'node:perf_hooks';

import { Code } from '../core/common/codes.js';
import type { Entry } from '../core/protocol/entry.js';
import type { ServerSettings } from '../core/protocol/server-context.js';
import type { BucketId, LogId, Ordinal, Sequence } from '../core/common/ids.js';
import type { LeaderMessage, PeerMessage, ViewUpdate } from '../core/protocol/messages.js';
import { type Operation, readdressed, refused, type Result } from '../core/common/operation.js';
import { isOfLog, isRead } from '../core/common/operation-kinds.js';
import { causalStores } from '../core/protocol/causal-record.js';
import {
  DamagedBucket,
  type DigestOptions,
  type KeptPageRequest,
  type KeptWrite,
  type NeededRow,
  type PageRequest,
  type ScanPage,
} from '../core/protocol/outbox.js';
import type { Alarm, Completion, LogRecord, Outbox, SelfMessage } from '../core/protocol/outbox.js';
import { WindowMap } from '../core/common/window-map.js';
import type { Recovered } from '../core/server/log-replay.js';
import { memoryOf } from '../core/server/open-operations.js';
import { type ProcessIdentity, StorageServer } from '../core/server/storage-server.js';
import { isOrdered, Mode, namespaceOf } from '../core/view/namespace.js';
import type { View } from '../core/view/view.js';
import type { Storage } from '../storage/storage.js';
import type { Answers } from '../transport/streams/operation-sink.js';
import type { DiskSpaceLevel } from '../runtime/disk-watch.js';
import type { Logger } from '../runtime/logger.js';
import { SlicedSteps, TimeSlice } from '../runtime/time-slice.js';
import { RequestMonitor } from './metrics/request-monitor.js';
import type { RequestCounts } from './metrics/request-counts.js';
import { ServedRequest } from './metrics/request.js';
import { CpuLoad, teamsOf } from './cpu-load.js';
import { loadMs } from './load-clock.js';
import { WriteDelay } from './write-delay.js';

/** Interval at which a stopping server checks whether it is still needed, ms. */
const LEAVE_MS = 20;
const CHECKPOINT_EVERY_MS = 60_000;
/**
 * Checkpoint interval while the disk is short of space, ms. It is short, because a checkpoint
 * truncates the write-ahead log.
 */
const CHECKPOINT_WHEN_SHORT_MS = 5_000;
/** Number of operations between two checks whether the time slice is used up. */
const STEPS = 16;
/**
 * A queued operation is refused once it has waited longer than its timeout, but never before this
 * time, ms.
 */
const LEAST_WAIT_MS = 500;
const WAITED = refused(Code.Overloaded, 'the request timed out in the queue of a busy server');
/**
 * If a disk flush releases at most this many acknowledgements, they are sent at once instead of
 * with the next batch.
 */
const FEW_MESSAGES = 2;
/** A forwarded operation whose connection broke is routed again after this time, ms. */
const FORWARD_AGAIN_MS = 50;
/**
 * While the storage engine buffers more unwritten bytes than this, the server accepts only a few
 * new writes (U3). The buffers may still grow to twice this size.
 */
const OVERLAY_BYTES = 64 * 1024 * 1024;
/**
 * With more unwritten bytes, votes and the messages of `sendAfter` are dropped, as a network may
 * drop them. That stops transactions, replication and gossip to a server with a slower disk.
 */
const MOST_OVERLAY_BYTES = 4 * OVERLAY_BYTES;

/** The network functions that the driver uses. */
export interface Network {
  send(to: Ordinal, message: PeerMessage): void;
  toLeader(message: LeaderMessage): void;
  /** Sends all buffered messages now. */
  flush(): void;
  /**
   * Forwards an operation to another server. The result is null if the connection broke. Operations
   * with the same `from` (the client's connection) keep their order.
   */
  forward(
    to: Ordinal,
    operation: Operation,
    done: (result: Result | null) => void,
    from?: object,
  ): void;
}

/** Callbacks and sinks for the driver's errors, alarms, metrics and log lines. */
export interface DriverReports {
  /** Called when the process must exit. */
  readonly fatal: (error: Error) => void;
  /** Reports an alarm to the operator. */
  readonly alarm: (alarm: Alarm) => void;
  readonly deleted: Outbox['deleted'];
  readonly counts: RequestCounts;
  readonly log: Logger;
}

/** Operations that arrived together. `at`: index of the next one to process. */
interface Arrived {
  readonly operations: readonly Operation[];
  readonly ids: readonly number[];
  readonly answers: Answers;
  readonly arrivedMs: number;
  readonly isCounted: boolean;
  at: number;
}

/** Messages that wait for the same group commit of the write-ahead log. */
class Held {
  readonly to: Ordinal[] = [];
  readonly messages: (PeerMessage | SelfMessage)[] = [];

  constructor(readonly group: number) {}
}

/** True if the operation has waited so long that its caller has timed out. */
function isOverdue({ timeoutMs }: Operation, waitedMs: number): boolean {
  return waitedMs > LEAST_WAIT_MS && waitedMs > timeoutMs;
}

/** Monotonic milliseconds. */
export function monotonicMs(): number {
  return performance.now();
}

/**
 * Runs the state machine of one storage server on the real clock, disk and network, and executes
 * the effects in its outbox. All inputs of one turn of the event loop form one batch: one group
 * commit in the write-ahead log, and one prepare message for each secondary of each log.
 */
export class Driver implements Outbox {
  readonly machine: StorageServer;
  readonly monitor: RequestMonitor;
  readonly alarm: DriverReports['alarm'];
  readonly deleted: Outbox['deleted'];
  /** Called after each tick of the state machine, so that other periodic work needs no timer. */
  onTick: () => void = () => undefined;
  private readonly fatal: DriverReports['fatal'];
  private readonly requests = new WindowMap<ServedRequest>();
  /**
   * The requests that were answered while the current input was handled, as a linked list. For
   * metrics.
   */
  private answered: ServedRequest | null = null;
  /**
   * The server that caused the current input, for metrics: a peer that sent a message, or this
   * server if its disk flush has finished. 0 for all other inputs.
   */
  private source: Ordinal = 0;
  private nextRequest = 1;
  /** Operations that are not processed yet, by stream and in order. */
  private readonly arrived = new Map<object, Arrived[]>();
  /**
   * Outgoing messages that may be sent only when the newest group commit of the write-ahead log is
   * durable. Messages that wait for older group commits are kept by the callbacks of those commits.
   */
  private held: Held | null = null;
  private flushing = false;
  private running = false;
  /** Inputs that arrived while the state machine was running. */
  private readonly later: ((now: number) => void)[] = [];
  private ticker: NodeJS.Timeout | undefined;
  /** The time for which the tick timer is set, monotonic ms; -Infinity before the start. */
  private tickDueMs = -Infinity;
  private checkpointing: Promise<void> = Promise.resolve();
  private atCheckpoint = false;
  private checkpointedMs = monotonicMs();
  private beatMs = monotonicMs();
  private readonly writeDelay = new WriteDelay();
  private readonly slice = new TimeSlice();
  /**
   * Queue of finished scans whose results are still to be handled. They are spread over turns of
   * the event loop, because each can take milliseconds, and dozens arrive together (R1).
   */
  private readonly pages = new SlicedSteps();
  private stopped = false;
  private readonly load: CpuLoad = new CpuLoad(() => teamsOf(this.machine.self, this.machine.view));

  constructor(
    identity: ProcessIdentity,
    settings: ServerSettings,
    recovered: Recovered,
    private readonly storage: Storage,
    private readonly network: Network,
    reports: DriverReports,
  ) {
    const now = monotonicMs();
    const { store } = storage;
    this.machine = new StorageServer(identity, settings, store, recovered, now, Date.now() - now);
    this.machine.loadMs = loadMs;
    this.fatal = reports.fatal;
    this.alarm = reports.alarm;
    this.deleted = reports.deleted;
    this.monitor = new RequestMonitor(this.machine, this.requests, reports.counts, reports.log);
    storage.observeFlushes((ms, hasBlocked) => this.monitor.onFlush(ms, hasBlocked));
  }

  start(): void {
    this.run((now) => this.machine.start(now, this));
    this.tickSoon();
  }

  /**
   * Prepares a shutdown: waits at most `deadlineMs` until other servers have taken over this
   * server's logs, and have received its writes to causal namespaces.
   */
  async leave(deadlineMs: number): Promise<void> {
    this.run(() => this.machine.prepareToStop());
    const end = monotonicMs() + deadlineMs;
    const { machine } = this;
    while ((machine.needed || machine.causal.isNeeded) && monotonicMs() < end && !this.stopped) {
      await new Promise((resolve) => setTimeout(resolve, LEAVE_MS));
    }
  }

  onDiskSpace(level: DiskSpaceLevel, freeReservePercent: number): void {
    const isShort = level !== 'enough';
    const { diskSpace, self } = this.machine;
    this.run(() => diskSpace.note(self, level === 'none', isShort, freeReservePercent));
    if (isShort === this.storage.isShort) return;
    this.storage.isShort = isShort;
    // A checkpoint frees space, because it lets the write-ahead log be truncated.
    if (isShort) this.checkpointSoon();
  }

  /** Stops accepting input, and writes a final checkpoint. */
  async stop(): Promise<void> {
    this.stopped = true;
    clearTimeout(this.ticker);
    // Asks the store to write its buffers urgently, so that a running checkpoint stops pausing for
    // clients and ends sooner. An error is ignored, because the store reports failures itself.
    await this.storage.store.settled().catch(() => undefined);
    await this.checkpointing;
    await this.checkpoint();
  }

  /** Handles messages of one peer. */
  receive(from: Ordinal, messages: readonly PeerMessage[]): void {
    this.run((now) => {
      this.source = from;
      for (const message of messages) this.machine.peer(from, message, now, this);
    });
  }

  /** Called when the view leader has accepted the registration of this process. */
  registered(view: View): void {
    this.machine.registered(view.epoch);
    this.receiveView({ type: 'viewUpdate', view, delta: null });
  }

  receiveView(update: ViewUpdate): void {
    this.run((now) => this.machine.peer(0, update, now, this));
  }

  /**
   * Handles operations that arrived together. Each is answered once, perhaps before this returns.
   * `isCounted`: false if the caller counts them for the metrics itself.
   */
  submit(
    operations: readonly Operation[],
    ids: readonly number[],
    answers: Answers,
    isCounted = true,
  ): void {
    const arrivedMs = monotonicMs();
    // Prefetches only for reads and ordered namespaces, because other writes rarely read a record.
    if (operations.length > 1 && (isRead(operations[0]!.kind) || isOrdered(operations[0]!.key))) {
      this.storage.store.prefetch(operations);
    }
    const made = { operations, ids, answers, arrivedMs, isCounted, at: 0 };
    // A scan, count or clear may have to wait until the store has sorted its buffered writes. Such
    // an operation is always submitted alone, and later operations may overtake it (see
    // `ScanQueue`).
    const sorted = operations.length === 1 ? this.sortFor(operations[0]!) : null;
    if (sorted === null) this.enqueue(made);
    else sorted.then(() => this.enqueue(made)).catch(this.fatal);
  }

  /**
   * Sorts the store's buffered writes for a scan, count or clear; null if that is not needed.
   * Sorting happens before the state machine gets the operation, because the state machine cannot
   * wait between checking its lease and locks, and reading.
   */
  private sortFor(operation: Operation): Promise<void> | null {
    if (!isOfLog(operation.kind) || operation.snapshot !== null) return null;
    const { view, running } = this.machine;
    const isCausal = view.namespaces.get(namespaceOf(operation.key))?.mode === Mode.Causal;
    const buckets = (isCausal ? view : running).rows[operation.bucket]?.buckets;
    if (buckets === undefined) return null;
    return this.storage.store.sortForScan(isCausal ? causalStores(buckets) : buckets);
  }

  private enqueue(made: Arrived): void {
    const isFirst = this.arrived.size === 0;
    const from = made.answers.from ?? this;
    const before = this.arrived.get(from);
    if (before === undefined) this.arrived.set(from, [made]);
    else before.push(made);
    // If the queue was not empty, `serve` is already running or scheduled, and will reach these
    // operations.
    if (isFirst) this.serve();
  }

  /**
   * Processes queued operations until the `TimeSlice` is used up, because reads may block on the
   * disk and heartbeats must not be late. The remaining operations wait for the next turn of the
   * event loop, which begins with the next client.
   */
  private serve(): void {
    this.run((now) => {
      this.machine.isDiskBehind = this.isBehind;
      this.slice.begin(now);
      let toLook = STEPS;
      for (const [from, batches] of this.arrived) {
        for (let next = batches[0]; next !== undefined; next = batches[0]) {
          const { operations, ids, answers, arrivedMs } = next;
          while (next.at < operations.length) {
            const index = next.at++;
            const operation = operations[index]!;
            const objection = answers.objection?.(operation) ?? null;
            if (objection !== null) {
              answers.answer(ids[index]!, objection);
              continue;
            }
            const request = this.nextRequest++;
            const isCounted = next.isCounted && operation.hops === 0;
            const served = new ServedRequest(operation, answers, ids[index]!, arrivedMs, isCounted);
            this.requests.set(request, served);
            this.load.onOperation(operation);
            if (operation.ordered !== null) this.monitor.watches.onRequest(operation, now);
            if (isOverdue(operation, now - arrivedMs)) this.answer(request, WAITED);
            else this.machine.submit(request, operation, now, this);
            toLook -= 1;
            if (toLook > 0) continue;
            toLook = STEPS;
            if (!this.slice.isOver(monotonicMs())) continue;
            this.arrived.delete(from);
            this.arrived.set(from, batches);
            setImmediate(() => this.serve());
            return;
          }
          batches.shift();
        }
        this.arrived.delete(from);
      }
    });
  }

  /** Number of unanswered operations. */
  get outstanding(): number {
    return this.requests.size;
  }

  // The methods of `Outbox`, through which the state machine sends and persists.

  send(to: Ordinal, message: PeerMessage): void {
    if (message.type !== 'vote' || !this.isFarBehind) this.network.send(to, message);
  }

  persist(record: LogRecord): void {
    this.storage.append(record);
  }

  sendAfter(to: Ordinal, message: PeerMessage | SelfMessage): void {
    const group = this.storage.pendingGroup;
    if (group === 0) {
      this.later.push((now) => this.say(to, message, now));
      return;
    }
    let { held } = this;
    if (held?.group !== group) {
      const opened = new Held(group);
      held = opened;
      this.held = opened;
      this.storage.whenDurable(() => this.deliver(opened));
    }
    held.to.push(to);
    held.messages.push(message);
  }

  /** Sends messages whose log records are durable now. */
  private deliver(held: Held): void {
    if (this.held === held) this.held = null;
    if (this.stopped) return;
    this.run((now) => {
      const { to, messages } = held;
      this.source = this.machine.self;
      for (let index = 0; index < to.length; index += 1)
        this.say(to[index]!, messages[index]!, now);
    });
    // One or two messages are sent at once. More than that wait for the end of the next batch,
    // because sending them separately would double the number of network frames.
    if (held.messages.length <= FEW_MESSAGES) this.network.flush();
  }

  private say(to: Ordinal, message: PeerMessage | SelfMessage, now: number): void {
    if (to === this.machine.self) this.machine.durable(message, now, this);
    else if (!this.isFarBehind) this.network.send(to, message as PeerMessage);
  }

  toLeader(message: LeaderMessage): void {
    if (message.type === 'heartbeat') this.beatMs = monotonicMs();
    this.network.toLeader(message);
  }

  /**
   * Time since the last heartbeat was sent, ms. A heartbeat waits for the write-ahead log, so this
   * grows while the disk is stuck.
   */
  get stuckMs(): number {
    return monotonicMs() - this.beatMs;
  }

  /** True if too much data waits to be written. */
  get isBehind(): boolean {
    return this.storage.store.overlayBytes > OVERLAY_BYTES;
  }

  private get isFarBehind(): boolean {
    return this.storage.store.overlayBytes > MOST_OVERLAY_BYTES;
  }

  answer(request: number, result: Result): void {
    const served = this.requests.get(request);
    if (served === undefined) return;
    const delayMs = result.code === Code.Ok ? this.delayMsOf(served) : 0;
    if (delayMs === 0) this.answerNow(request, served, result);
    else this.answerAfter(delayMs, request, served, result);
  }

  private delayMsOf({ operation, forwardedTo }: ServedRequest): number {
    if (forwardedTo !== 0 || isRead(operation.kind) || operation.ordered?.type === 'renew')
      return 0;
    const { store, backlog } = this.storage;
    if (backlog === 0) return 0;
    // LevelDB's compactions are postponed for a while after the server starts. Starts them now,
    // because writes are already being slowed down for lack of compaction.
    if (store.isStarting) store.resume();
    return this.writeDelay.next(memoryOf(operation), backlog, monotonicMs());
  }

  private answerAfter(ms: number, request: number, served: ServedRequest, result: Result): void {
    const answer = (): void => {
      if (this.requests.get(request) === served) this.answerNow(request, served, result);
    };
    setTimeout(() => this.run(answer), ms);
  }

  private answerNow(request: number, served: ServedRequest, result: Result): void {
    this.requests.delete(request);
    const first = result.ordered?.changes[0];
    if (first !== undefined) {
      this.monitor.watches.onChanges(served.operation, first.revision, monotonicMs());
    }
    served.code = result.code;
    served.next = this.answered;
    this.answered = served;
    served.answers.answer(served.id, result);
  }

  forward(to: Ordinal, request: number, operation: Operation): void {
    const deadlineMs = monotonicMs() + operation.timeoutMs;
    const served = this.requests.get(request);
    if (served !== undefined) served.forwardedTo = to;
    const done = (result: Result | null): void => {
      if (result === null) this.routeAgain(request, operation, deadlineMs);
      else this.run((now) => this.machine.onForwarded(request, result, now, this));
    };
    this.network.forward(to, operation, done, served?.answers.from);
  }

  scan(token: number, request: PageRequest | KeptPageRequest): void {
    const { store } = this.storage;
    const page = 'snapshot' in request ? store.scanKept(request) : store.scan(request);
    this.completes<ScanPage | null>(token, page, (read) =>
      read === null ? { type: 'released', token } : { type: 'scanned', token, ...read },
    );
  }

  fetch(token: number, rows: readonly NeededRow[], isUrgent: boolean): void {
    this.completes(token, this.storage.store.fetch(rows, isUrgent), () => ({
      type: 'fetched',
      token,
    }));
  }

  keep(snapshot: string, buckets: readonly BucketId[], writes: readonly KeptWrite[]): void {
    this.storage.store.keep(snapshot, buckets, writes);
  }

  release(snapshot: string): void {
    this.storage.store.release(snapshot);
  }

  writeBack(token: number): void {
    this.completes(token, this.storage.store.settled(false), () => ({
      type: 'writtenBack',
      token,
    }));
  }

  readLog(token: number, log: LogId, from: Sequence, limitBytes: number, isFormer = false): void {
    this.completes(
      token,
      this.storage.readEntries(log, from, limitBytes, isFormer),
      (entries: readonly Entry[] | null) => ({ type: 'logRead', token, entries }),
    );
  }

  digest(token: number, buckets: readonly BucketId[], options: DigestOptions): void {
    const digested = this.storage.store.digest(buckets, options);
    this.completes(token, digested, (found) => ({ type: 'digested', token, ...found }));
  }

  private completes<T>(
    token: number,
    work: Promise<T>,
    completion: (value: T) => Completion,
  ): void {
    const complete = async (): Promise<void> => {
      try {
        const done = completion(await work);
        const pass = (): void => this.run((now) => this.machine.complete(done, now, this));
        if (done.type === 'scanned') this.pages.add(pass);
        else pass();
      } catch (error) {
        if (error instanceof DamagedBucket) {
          const found: Completion = { type: 'damaged', token, error };
          this.run((now) => this.machine.complete(found, now, this));
          return;
        }
        if (!this.stopped) this.fatal(error instanceof Error ? error : new Error(String(error)));
      }
    };
    void complete();
  }

  /**
   * Passes an input to the state machine, and schedules `endBatch` to send the resulting messages.
   */
  private run(input: (now: number) => void): void {
    if (this.stopped) return;
    this.later.push(input);
    if (this.running) return;
    this.drain();
    this.endBatchSoon();
  }

  /** Runs all queued inputs, including any that are queued meanwhile. Returns how many ran. */
  private drain(): number {
    let inputs = 0;
    this.running = true;
    try {
      this.machine.readWall(Date.now(), monotonicMs());
      for (let next = this.later.shift(); next !== undefined; next = this.later.shift()) {
        inputs += 1;
        this.source = 0;
        next(monotonicMs());
        const { answered } = this;
        if (answered === null) continue;
        this.answered = null;
        this.monitor.onAnswered(answered, monotonicMs(), this.source);
      }
    } catch (error) {
      this.stopped = true;
      this.fatal(error instanceof Error ? error : new Error(String(error)));
    } finally {
      this.running = false;
    }
    return inputs;
  }

  flushIn(ms: number): void {
    const dueMs = monotonicMs() + ms;
    const wait = (): void => {
      // A timer may fire early after a long turn of the event loop.
      const left = dueMs - monotonicMs();
      if (left > 0) setTimeout(wait, Math.ceil(left));
      else this.endBatchSoon();
    };
    setTimeout(wait, ms);
  }

  private endBatchSoon(): void {
    if (this.flushing) return;
    this.flushing = true;
    setImmediate(() => {
      this.flushing = false;
      this.endBatch();
    });
  }

  private endBatch(): void {
    if (this.stopped) return;
    this.later.push((now) => this.machine.flush(now, this));
    // If the flush has caused further inputs, they form the next batch.
    if (this.drain() > 1) this.endBatchSoon();
    this.network.flush();
    if (this.machine.ticks.dueMs < this.tickDueMs) this.tickSoon();
  }

  private tickSoon(): void {
    if (this.stopped) return;
    const now = monotonicMs();
    this.tickDueMs = this.machine.ticks.dueMs;
    const intervalMs = Math.max(1, Math.ceil(this.tickDueMs - now));
    this.monitor.expectTick(now, intervalMs);
    clearTimeout(this.ticker);
    this.ticker = setTimeout(() => {
      this.monitor.tick(monotonicMs(), this.nextRequest);
      this.tick();
      this.tickSoon();
      if (!this.stopped) this.onTick();
    }, intervalMs);
  }

  private tick(): void {
    this.run((now) => {
      this.machine.readWall(Date.now(), now);
      this.load.tick(now);
      this.machine.disk = this.storage.use;
      this.machine.isBusy = this.load.isBusy;
      this.machine.tick(now, this);
      const { housekeeping } = this.storage.store;
      housekeeping.isMoving = this.machine.integrity.scrub.isMoving;
      housekeeping.uses = this.machine.integrity.scrub.uses;
    });
    const everyMs = this.storage.isShort ? CHECKPOINT_WHEN_SHORT_MS : CHECKPOINT_EVERY_MS;
    const due = monotonicMs() - this.checkpointedMs > everyMs;
    const { bytesSinceCheckpoint, checkpointDue } = this.storage;
    if (this.atCheckpoint) return;
    if (checkpointDue || (due && bytesSinceCheckpoint > 0)) this.checkpointSoon();
  }

  private checkpointSoon(): void {
    this.checkpointedMs = monotonicMs();
    this.checkpointing = this.checkpointing.then(() => this.checkpoint());
  }

  private async checkpoint(): Promise<void> {
    this.atCheckpoint = true;
    try {
      const { machine } = this;
      await this.storage.checkpoint(
        machine.takeDirty(),
        machine.view,
        machine.integrity.copyCheck.unread,
      );
      this.checkpointedMs = monotonicMs();
    } catch (error) {
      this.fatal(error instanceof Error ? error : new Error(String(error)));
    } finally {
      this.atCheckpoint = false;
    }
  }

  /**
   * Routes a forwarded operation again after the connection to the other server broke. A write is
   * not applied twice, because it keeps the client's request number.
   */
  private routeAgain(request: number, operation: Operation, deadlineMs: number): void {
    // A client's request that is no longer in `requests` is already answered. Requests with
    // negative numbers come from the state machine itself and are never in that map, so they always
    // continue.
    const served = this.requests.get(request);
    if ((request > 0 && served === undefined) || this.stopped) return;
    setTimeout(() => {
      this.run((now) => {
        if (served !== undefined) served.forwardedTo = 0;
        const left = Math.max(0, Math.round(deadlineMs - now));
        const again = readdressed(operation, operation.bucketEpoch, left, operation.hops);
        this.machine.submitAgain(request, again, now, this);
      });
    }, FORWARD_AGAIN_MS);
  }
}
