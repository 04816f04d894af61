// A handful of server machines in one thread with a network that a test steers. For scenarios of
// one rule; whole clusters under random faults are the simulator's.
import { type Entry, EntryKind } from '../../src/core/protocol/entry.js';
import { DEFAULT_SERVER_SETTINGS } from '../../src/core/protocol/server-context.js';
import type {
  BucketId,
  Key,
  LogId,
  Ordinal,
  Sequence,
  Version,
} from '../../src/core/common/ids.js';
import { MAX_EPOCH } from '../../src/core/common/ids.js';
import type { LeaderMessage, PeerMessage, ReplicaMeta } from '../../src/core/protocol/messages.js';
import {
  ConditionKind,
  type ConditionalWrite,
  Operation,
  type ReadSet,
  type Result,
  type StoredRecord,
} from '../../src/core/common/operation.js';
import { OperationKind } from '../../src/core/common/operation-kinds.js';
import type {
  Alarm,
  Completion,
  DigestOptions,
  IndirectDeletion,
  KeptPageRequest,
  KeptWrite,
  LogRecord,
  Outbox,
  NeededRow,
  PageRequest,
  RecordCounts,
  SelfMessage,
  ServerStore,
} from '../../src/core/protocol/outbox.js';
import type { ResourceBounds } from '../../src/core/common/shares.js';
import {
  type CopiedRecord,
  DamagedBucket,
  isDamageMark,
  type ScanPage,
} from '../../src/core/protocol/outbox.js';
import { LogReplay, type Recovered, replacementsIn } from '../../src/core/server/log-replay.js';
import { StorageServer } from '../../src/core/server/storage-server.js';
import { type View } from '../../src/core/view/view.js';
import { rawPage, recordsIn } from '../../src/tools/sim/raw-rows.js';
import { countsIn, digestOf, fingerprintOf, pageOf } from '../../src/tools/sim/store.js';

import { rowOf, viewOf } from './views.js';

export class MapStore implements ServerStore {
  isStarting = false;
  readonly buckets = new Map<BucketId, Map<Key, StoredRecord>>();

  /** Keys whose record fails its checksum. */
  readonly damaged = new Set<Key>();

  /** The keys in memory, with true if only the head is there. Null: all are. */
  memory: Map<Key, boolean> | null = null;
  /** Keys that were used although they were not in memory. */
  readonly blocked: Key[] = [];

  get isSlow(): boolean {
    return this.memory !== null;
  }

  warm({ key, isHead }: Omit<NeededRow, 'bucket'>): boolean {
    return this.memory === null || (isHead ? this.memory.has(key) : this.memory.get(key) === false);
  }

  private use(key: Key, isHead: boolean): void {
    if (!this.warm({ key, isHead })) this.blocked.push(key);
  }

  peek(bucket: number, key: string, isHead = false): StoredRecord | undefined {
    return this.get(bucket, key, isHead);
  }

  get(bucket: BucketId, key: Key, isHead = false): StoredRecord | undefined {
    this.use(key, isHead);
    const record = this.buckets.get(bucket)?.get(key);
    if (this.damaged.has(key) || (record !== undefined && isDamageMark(record))) {
      throw new DamagedBucket(bucket, `${key} is damaged`, key);
    }
    return record;
  }

  put(bucket: BucketId, record: StoredRecord): Version {
    this.use(record.key, true);
    this.memory?.set(record.key, false);
    this.damaged.delete(record.key);
    const rows = this.buckets.get(bucket) ?? new Map<Key, StoredRecord>();
    const { version = 0 } = rows.get(record.key) ?? {};
    this.buckets.set(bucket, rows.set(record.key, record));
    return version;
  }

  /** The buckets between `beginCopy` and `endCopy`. */
  readonly copied = new Set<BucketId>();
  /** True if a scan returns rows where it may. */
  sendsRows = false;
  readonly recordsIn = recordsIn;

  beginCopy(buckets: readonly BucketId[]): void {
    for (const bucket of buckets) this.copied.add(bucket);
  }

  endCopy(buckets: readonly BucketId[]): void {
    for (const bucket of buckets) this.copied.delete(bucket);
  }

  load(_: number, records: readonly CopiedRecord[]): number {
    for (const { bucket, key, value, version } of records)
      this.put(bucket, { key, value, version });
    return records.filter(({ bucket }) => this.copied.has(bucket)).length;
  }

  append(bucket: BucketId, { key, value, version }: StoredRecord): void {
    const before = this.get(bucket, key);
    if ((before?.version ?? 0) >= version) return;
    const whole = Buffer.concat([before?.value ?? new Uint8Array(0), value]);
    this.put(bucket, { key, value: whole, version });
  }

  remove(bucket: BucketId, key: Key): void {
    this.use(key, true);
    this.memory?.set(key, false);
    this.damaged.delete(key);
    this.buckets.get(bucket)?.delete(key);
  }

  fingerprint(bucket: BucketId, key: Key): number {
    return fingerprintOf(this.buckets.get(bucket)?.get(key));
  }

  fingerprintOf(_: BucketId, record: StoredRecord): number {
    return fingerprintOf(record);
  }

  clear(bucket: BucketId): void {
    this.buckets.delete(bucket);
  }

  counts(bucket: BucketId): RecordCounts {
    return { records: this.buckets.get(bucket)?.size ?? 0, bytes: 0 };
  }

  countsIn(bucket: BucketId, namespace: number): RecordCounts {
    return countsIn(this.buckets.get(bucket)?.values() ?? [], namespace);
  }

  prefetch(): void {
    // There is nothing to be fetched.
  }

  page(bucket: BucketId, after: Key, records: number): ScanPage {
    const range = { start: `${after}\0`, end: '', records, bytes: Infinity };
    return this.scan({ buckets: [bucket], ...range, passesDamage: true });
  }

  scan(request: PageRequest): ScanPage {
    const { buckets, start, end, isReverse = false } = request;
    const places = buckets
      .flatMap((bucket) =>
        Array.from(this.buckets.get(bucket)?.keys() ?? [], (key) => ({ bucket, key })),
      )
      .filter(({ key }) => key >= start && (end === '' || key < end))
      .toSorted((a, b) => (a.key < b.key !== isReverse ? -1 : 1));
    // A scan reads beside the event loop.
    const { length } = this.blocked;
    const page = pageOf(this, places, { ...request, isHead: false });
    this.blocked.length = length;
    if (!this.sendsRows || request.isRaw !== true) return page;
    return rawPage(page, (key) => places.find((one) => one.key === key)!.bucket);
  }
}

/** `StorageServer.verify` runs once in this number of steps. */
const VERIFY_EVERY = 16;

export interface Packet {
  readonly from: Ordinal;
  readonly to: Ordinal;
  readonly message: PeerMessage;
}

/** One server with its log and store; both survive `Cluster.restart`. */
export class Node implements Outbox {
  log: LogRecord[] = [];
  machine: StorageServer;
  readonly toLeaderMessages: LeaderMessage[] = [];
  readonly alarms: Alarm[] = [];
  readonly deletions: IndirectDeletion[] = [];
  steps = 0;
  /** The disk does nothing any more. */
  stuck = false;
  /** The log keeps no entries for others. */
  forgets = false;
  /** Most entries that a read of the log returns. */
  entriesPerRead = Infinity;
  /** Parts of snapshots, by the id and each of their buckets. */
  readonly kept = new Map<string, MapStore>();
  /** Work that ends when the test lets it: flushed, scanned, ingested. */
  private work: (() => void)[] = [];
  private readonly answered = new Set<number>();

  constructor(
    private readonly cluster: Cluster,
    readonly ordinal: Ordinal,
    incarnation: number,
    former: Node | null = null,
    public store = new MapStore(),
  ) {
    if (former !== null) {
      this.log = former.log;
      this.forgets = former.forgets;
    }
    const { now } = cluster;
    cluster.starts += 1;
    const identity = { ordinal, incarnation, secret: [cluster.starts, ordinal] as const };
    const recovered = recover(this.log, this.store, { self: ordinal });
    const { bounds, cacheBytes, leasesUseWallClock, viewWaitMs } = cluster;
    const settings = {
      ...DEFAULT_SERVER_SETTINGS,
      bounds,
      cacheBytes,
      leasesUseWallClock,
      viewWaitMs,
    };
    const wallMs = cluster.wallOf(ordinal) - now;
    this.machine = new StorageServer(identity, settings, this.store, recovered, now, wallMs);
    this.machine.start(now, this);
  }

  get busy(): boolean {
    return this.work.length > 0 && !this.stuck;
  }

  finishWork(): void {
    if (this.stuck) return;
    const { work } = this;
    this.work = [];
    for (const done of work) done();
  }

  send(to: Ordinal, message: PeerMessage): void {
    this.cluster.packets.push({ from: this.ordinal, to, message });
  }

  persist(record: LogRecord): void {
    this.log.push(record);
  }

  sendAfter(to: Ordinal, message: PeerMessage | SelfMessage): void {
    this.work.push(() => {
      if (to === this.ordinal) this.machine.durable(message, this.cluster.now, this);
      else this.send(to, message as PeerMessage);
    });
  }

  toLeader(message: LeaderMessage): void {
    this.toLeaderMessages.push(message);
  }

  answer(request: number, result: Result): void {
    if (this.answered.has(request)) return;
    this.answered.add(request);
    const origin = this.cluster.forwards.get(request);
    if (origin === undefined) this.cluster.results.set(request, result);
    else origin.node.machine.onForwarded(origin.request, result, this.cluster.now, origin.node);
  }

  forward(to: Ordinal, request: number, operation: Operation): void {
    const { nodes, forwards, now } = this.cluster;
    const target = nodes.get(to);
    if (this.cluster.isCut(this.ordinal, to)) return;
    const forwarded = this.cluster.newRequest();
    forwards.set(forwarded, { node: this, request });
    target?.machine.submit(forwarded, operation, now, target);
  }

  scan(token: number, request: PageRequest | KeptPageRequest): void {
    this.completes(() => {
      try {
        if (!('snapshot' in request))
          return { type: 'scanned', token, ...this.store.scan(request) };
      } catch (error) {
        if (error instanceof DamagedBucket) return { type: 'damaged', token, error };
        throw error;
      }
      const { snapshot, bucket, keys } = request;
      const store = this.kept.get(`${snapshot} ${bucket}`);
      if (store === undefined) return { type: 'released', token };
      const places = keys.flatMap((key) =>
        store.buckets.get(bucket)?.has(key) ? { bucket, key } : [],
      );
      if (keys.length > 0) {
        return {
          type: 'scanned',
          token,
          ...pageOf(store, places, { ...request, records: Infinity }),
        };
      }
      const buckets = Array.from(this.machine.view.rows.keys());
      return { type: 'scanned', token, ...store.scan({ ...request, buckets }) };
    });
  }

  keep(snapshot: string, buckets: readonly BucketId[], writes: readonly KeptWrite[]): void {
    const copy = new MapStore();
    for (const bucket of buckets) {
      for (const record of this.store.page(bucket, '', Infinity).records) copy.put(bucket, record);
      this.kept.set(`${snapshot} ${bucket}`, copy);
    }
    for (const { key, bucket, record } of writes) {
      if (record === null) copy.remove(bucket, key);
      else copy.put(bucket, record);
    }
  }

  release(snapshot: string): void {
    for (const name of this.kept.keys())
      if (name.startsWith(`${snapshot} `)) this.kept.delete(name);
  }

  fetch(token: number, rows: readonly NeededRow[]): void {
    this.completes(() => {
      for (const row of rows)
        if (!this.store.warm(row)) this.store.memory?.set(row.key, row.isHead);
      return { type: 'fetched', token };
    });
  }

  writeBack(token: number): void {
    this.completes(() => ({ type: 'writtenBack', token }));
  }

  readLog(token: number, log: LogId, from: Sequence): void {
    this.completes(() => {
      const newest = new Map(allEntriesIn(this.log, log).map((one) => [one.sequence, one]));
      const entries: Entry[] = [];
      for (let at = from; newest.has(at); at += 1) entries.push(newest.get(at)!);
      entries.splice(this.entriesPerRead);
      const isGone = this.forgets || (entries.length === 0 && newest.size > 0);
      return { type: 'logRead', token, entries: isGone ? null : entries };
    });
  }

  digest(token: number, buckets: readonly BucketId[], options: DigestOptions): void {
    const found = digestOf(this.store, buckets, options);
    this.completes(() => ({ type: 'digested', token, ...found }));
  }

  /** Every input here ends a batch. */
  flushIn(): void {}

  alarm(alarm: Alarm): void {
    this.alarms.push(alarm);
  }

  deleted(deletion: IndirectDeletion): void {
    this.deletions.push(deletion);
  }

  private completes(make: () => Completion): void {
    this.work.push(() => this.machine.complete(make(), this.cluster.now, this));
  }
}

/** What a server finds when it starts, apart from its log and its store. */
interface Checkpoint {
  readonly self: Ordinal;
  readonly metas?: ReadonlyMap<LogId | BucketId, ReplicaMeta>;
  readonly view?: View | null;
  /** Number of records that were logged before it. */
  readonly end?: number;
}

/** Replays the log of a server, as it does when it starts. */
export function recover(
  log: readonly LogRecord[],
  store: ServerStore,
  { self, metas = new Map(), view = null, end = 0 }: Checkpoint,
): Recovered {
  const replay = new LogReplay(metas, view, store, self);
  for (const [position, record] of log.entries()) {
    for (const one of replacementsIn(position, record, end)) replay.replaced(one);
  }
  for (const [position, record] of log.entries()) replay.replay(position, record);
  return replay.finish();
}

const TICK_MS = 20;

export class Cluster {
  now = 10_000;
  /** Number of processes that were started. */
  starts = 0;
  packets: Packet[] = [];
  readonly nodes = new Map<Ordinal, Node>();
  readonly results = new Map<number, Result>();
  /** Requests that a server handed to another one. */
  readonly forwards = new Map<number, { readonly node: Node; readonly request: number }>();
  /** What the wall clock of a server is wrong by, from its next start on. */
  readonly wallErrorsMs = new Map<Ordinal, number>();
  private suspendedMs = 0;
  /** Operations that one server hands to another are lost between these two. */
  isCut: (from: Ordinal, to: Ordinal) => boolean = () => false;
  /** Packets that the network loses. */
  lost: (packet: Packet) => boolean = () => false;
  /** What the view leader sent last. */
  private view: View | null = null;
  private nextRequest = 1;
  private nextWrite = 1;

  /** For the servers that start from now on. */
  leasesUseWallClock = false;
  /** The same. There is no view leader to wait for, unless a test plays its part. */
  viewWaitMs = 0;

  constructor(
    ordinals: readonly Ordinal[],
    readonly bounds: ResourceBounds = {},
    readonly cacheBytes = DEFAULT_SERVER_SETTINGS.cacheBytes,
  ) {
    for (const ordinal of ordinals) this.nodes.set(ordinal, new Node(this, ordinal, 1));
  }

  node(ordinal: Ordinal): Node {
    const node = this.nodes.get(ordinal);
    if (node === undefined) throw new Error(`no server ${ordinal}`);
    return node;
  }

  /** SIGKILL and start: only what was logged survives. */
  restart(ordinal: Ordinal, incarnation: number): void {
    this.nodes.set(ordinal, new Node(this, ordinal, incarnation, this.node(ordinal)));
  }

  wallOf(process: Ordinal): number {
    return this.now + this.suspendedMs + (this.wallErrorsMs.get(process) ?? 0);
  }

  /** Lets time pass that only wall clocks count, or shows new `wallErrorsMs` to the servers. */
  suspend(ms: number): void {
    for (const { machine } of this.nodes.values()) machine.readWall(machine.wallMs, this.now);
    this.suspendedMs += ms;
    for (const [ordinal, { machine }] of this.nodes)
      machine.readWall(this.wallOf(ordinal), this.now);
  }

  /** The view leader answers the registration of servers that started again. */
  register(): void {
    if (this.view !== null) this.adopt(this.view);
  }

  /** Hand a view to some servers, all of them by default. The view leader knows their starts. */
  adopt(view: View, to: Iterable<Ordinal> = this.nodes.keys()): void {
    this.view = view;
    for (const ordinal of to) {
      const node = this.node(ordinal);
      node.machine.registered(view.epoch);
      node.machine.peer(0, { type: 'viewUpdate', view, delta: null }, this.now, node);
    }
    this.settle();
  }

  /** Hand a view to one server, and let nothing follow from it yet. */
  deliver(view: View, to: Ordinal): void {
    const node = this.node(to);
    node.machine.peer(0, { type: 'viewUpdate', view, delta: null }, this.now, node);
    // Adopted when it is durable.
    node.finishWork();
  }

  /** End the batch of inputs on every server. */
  endBatch(): void {
    for (const node of this.nodes.values()) node.machine.flush(this.now, node);
  }

  /** Deliver the packets that are under way, and flush once. */
  step(): void {
    const packets = this.packets.filter((packet) => !this.lost(packet));
    this.packets = [];
    for (const { from, to, message } of packets) {
      const node = this.nodes.get(to);
      node?.machine.peer(from, message, this.now, node);
    }
    for (const node of this.nodes.values()) {
      node.machine.flush(this.now, node);
      if (++node.steps % VERIFY_EVERY === 0) node.machine.verify();
      node.finishWork();
    }
  }

  /** Deliver and flush until nothing is under way. */
  settle(): void {
    for (let round = 0; round < 10_000; round += 1) {
      this.step();
      this.endBatch();
      const busy = Array.from(this.nodes.values()).some((node) => node.busy);
      if (this.packets.length === 0 && !busy) return;
    }
    throw new Error('the cluster does not come to rest');
  }

  /** Let time pass. */
  pass(ms: number): void {
    for (let passed = 0; passed < ms; passed += TICK_MS) {
      this.now += TICK_MS;
      for (const node of this.nodes.values()) node.machine.tick(this.now, node);
      this.settle();
    }
  }

  /** Submit without waiting; the result appears in `results`. */
  submit(at: Ordinal, operation: Operation): number {
    const request = this.newRequest();
    const node = this.node(at);
    node.machine.submit(request, operation, this.now, node);
    return request;
  }

  /** Submit and let the network and the disks work; undefined when not answered at once. */
  run(at: Ordinal, operation: Operation): Result | undefined {
    const request = this.submit(at, operation);
    this.settle();
    return this.results.get(request);
  }

  newRequest(): number {
    return this.nextRequest++;
  }

  get(key: string): Operation {
    return operationOf(OperationKind.Get, key, null, 0);
  }

  confirmedGet(key: string): Operation {
    return operationOf(OperationKind.ConfirmedGet, key, null, 0);
  }

  getr(keys: readonly string[]): Operation {
    const reads = { keys, holdMs: 0 };
    return operationOf(OperationKind.GetR, keys[0] ?? '', null, 0, 0, 0, null, reads);
  }

  set(key: string, value: string, number = this.nextWrite++): Operation {
    return operationOf(OperationKind.Set, key, value, number);
  }

  add(key: string, amount: number | string, number = this.nextWrite++): Operation {
    return operationOf(OperationKind.Add, key, String(amount), number);
  }

  delete(key: string, number = this.nextWrite++): Operation {
    return operationOf(OperationKind.Delete, key, null, number);
  }

  setIf(key: string, value: string, version: number): Operation {
    const condition = ConditionKind.IfVersion;
    return operationOf(OperationKind.Set, key, value, this.nextWrite++, condition, version);
  }

  /** Scans the log of the bucket for the keys that begin with `prefix`. */
  scan(bucket: BucketId, prefix = ''): Operation {
    return operationOf(OperationKind.ScanLog, prefix, null, 0, 0, 0, null, null, bucket, 100);
  }

  setr(writes: readonly ConditionalWrite[]): Operation {
    const key = writes[0]?.key ?? '';
    return operationOf(OperationKind.SetR, key, null, this.nextWrite++, 0, 0, writes);
  }
}

/** Three servers that hold one log, past the grace that a process waits after its start. */
export function threeServers(): Cluster {
  const cluster = new Cluster([1, 2, 3]);
  cluster.adopt(viewOf(1, rowOf(1, [1, 2, 3]), [1, 2, 3]));
  cluster.pass(1000);
  return cluster;
}

function operationOf(
  kind: OperationKind,
  key: string,
  value: string | null,
  number: number,
  condition: ConditionKind = ConditionKind.None,
  ifVersion = 0,
  writes: readonly ConditionalWrite[] | null = null,
  reads: ReadSet | null = null,
  bucket: BucketId = 0,
  limit = 0,
): Operation {
  const bytes = value === null ? null : new TextEncoder().encode(value);
  const client = 'test-client-0001';
  return Operation.of({
    kind,
    key,
    value: bytes,
    condition,
    ifVersion,
    client,
    clientSequence: number,
    firstEpoch: MAX_EPOCH,
    writes,
    bucket,
    limit,
    timeoutMs: 5000,
    reads,
  });
}

export function text(result: Result | undefined): string | null {
  if (result?.found !== true || result.value === null) return null;
  return new TextDecoder().decode(result.value);
}

/** The entries that the records logged, of one log or of all, but for those of new primaries. */
export function entriesIn(log: readonly LogRecord[], of?: LogId): Entry[] {
  return allEntriesIn(log, of).filter(({ kind }) => kind !== EntryKind.Begin);
}

function allEntriesIn(log: readonly LogRecord[], of?: LogId): Entry[] {
  return log.flatMap((record) => {
    const isWanted = record.type === 'entries' && record.log === (of ?? record.log);
    return isWanted ? record.run.entries : [];
  });
}
