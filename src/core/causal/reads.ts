import { Damage } from '../protocol/integrity.js';
import { absorbedIn, hasWrites } from '../view/absorption.js';
import type { CausalBucket } from './bucket.js';
import { lacks } from './confirmation.js';
import { hasHandedOver, holdersOf } from './gossip.js';
import { Marks } from './marks.js';
import { NO_CAUSAL_CHANGE } from '../protocol/causal-change.js';
import type { CausalMark } from '../protocol/causal-messages.js';
import type { CausalClock } from './clock.js';
import { bucketOf } from '../view/key-location.js';
import { type Completion, DamagedBucket, damageMark } from '../protocol/outbox.js';
import {
  causalStore,
  causalStores,
  fromStored,
  isLive,
  isLost,
} from '../protocol/causal-record.js';
import { type Context, NO_CONTEXT, STEPS } from '../common/session-context.js';
import type { HostWith } from '../protocol/server-context.js';
import type { BucketId, Ordinal } from '../common/ids.js';
import type { Operation, AnsweredRecord, Result, StoredRecord } from '../common/operation.js';
import { isOfLog, OperationKind } from '../common/operation-kinds.js';
import { Code } from '../common/codes.js';
import { ABSORBED, lastOf, NOTHING_SEEN, type Vector } from '../common/version-vector.js';
import { dropForgotten, isGivenUp, type LogRow, removedBy } from '../view/view.js';
import {
  countStep,
  firstStep,
  LATE_SCAN,
  nextStep,
  scanned,
  type ScanStep,
} from '../records/scan-pages.js';

/** A read that waits for writes that its session has seen. */
interface Waiting {
  readonly request: number;
  readonly operation: Operation;
  readonly untilMs: number;
}

/** Writes of a server that a context names, and that are not here. */
interface Missing {
  readonly server: Ordinal;
  readonly have: number;
  readonly want: number;
}

/** The causal store of the server, as reads use it. */
interface Callbacks {
  bucket(id: BucketId): CausalBucket;
  known(id: BucketId): Vector;
  /** True if this server serves the causal store of the bucket. */
  serves(id: BucketId, row: LogRow): boolean;
  /** Number up to which this server has its own writes to the bucket, if `want` is needed. */
  ownUpTo(bucket: CausalBucket, want: number): number;
  /** Union of the vectors of the other holders while the bucket is not confirmed. */
  unconfirmed(bucket: CausalBucket): Vector | undefined;
  /** See `ContextProofs.verified`. */
  verified(context: Context): Context | null;
  /** True if a full disk keeps writes out of the bucket, and the read can be forwarded. */
  isBetterElsewhere(operation: Operation, id: BucketId, row: LogRow): boolean;
  /** Forwards the operation to a server that holds the bucket. */
  pass(request: number, operation: Operation, id: BucketId, row: LogRow): void;
  answer(request: number, bucket: BucketId, found: CausalAnswer, context: Context): void;
  /** True when all surviving writes of the servers that were given up are here. */
  hasRest(bucket: CausalBucket): boolean;
}

/** Result of an operation. */
export type CausalAnswer = Pick<Result, 'found' | 'value' | 'version'> &
  Partial<Pick<Result, 'records' | 'more' | 'passed' | 'previous' | 'count' | 'log' | 'ttlMs'>>;

const LOST = 'a record is damaged on this server, and no other server has sent an intact copy yet';
const NOTHING: CausalAnswer = { found: false, value: null, version: 0 };

/**
 * Reads in causal namespaces (D5). A read waits until this server has all writes to the bucket that
 * its context names.
 */
export class CausalReads {
  private readonly waiting = new Map<BucketId, Waiting[]>();
  readonly marks: Marks;
  /** A mark of each server that does not count yet. */
  private readonly announced = new Map<Ordinal, CausalMark>();
  private isAdopting = false;

  constructor(
    private readonly host: HostWith<'requests' | 'integrity'>,
    private readonly clock: CausalClock,
    private readonly callbacks: Callbacks,
  ) {
    this.marks = new Marks(host.self);
  }

  submit(request: number, operation: Operation, bucket: BucketId): void {
    const untilMs = this.host.now + operation.timeoutMs;
    this.serve({ request, operation, untilMs }, bucket);
  }

  /** Answers the read, keeps it until the missing writes arrive, or forwards it. */
  private serve(read: Waiting, bucket: BucketId): void {
    const { request, operation } = read;
    const id = isOfLog(operation.kind) ? this.awaitedBy(operation) : bucket;
    const row = this.host.view.rows[id]!;
    const isHere = this.callbacks.serves(id, row);
    if (isHere && this.tryRead(request, operation, id, row)) return;
    // Only replicas get marks. A server out of the in-sync set might wait for too long.
    const mayWait = isHere && row.replicas.includes(this.host.self);
    if (!mayWait || this.callbacks.isBetterElsewhere(operation, id, row)) {
      this.callbacks.pass(request, operation, id, row);
      return;
    }
    const list = this.waiting.getOrInsert(id, []);
    list.push(read);
  }

  /** Returns a bucket of the scanned log that cannot be read here yet, or else the named one. */
  private awaitedBy({ bucket, context }: Operation): BucketId {
    const row = this.host.view.rows[bucket]!;
    const isAwaited = (id: BucketId): boolean =>
      !this.callbacks.serves(id, row) ||
      this.missing(this.callbacks.bucket(id), row, context ?? NO_CONTEXT) !== null;
    return row.buckets.find(isAwaited) ?? bucket;
  }

  private tryRead(request: number, operation: Operation, id: BucketId, row: LogRow): boolean {
    const sent = operation.context ?? NO_CONTEXT;
    const bucket = this.callbacks.bucket(id);
    if (this.missing(bucket, row, sent) !== null && !this.isSuperseded(operation, bucket)) {
      return false;
    }
    // A context that cannot be verified affects only its own session, and is not signed.
    const context = this.callbacks.verified(sent) ?? sent;
    if (operation.kind === OperationKind.ScanLog) {
      this.scan(request, operation, row, firstStep(operation, this.host.now), context);
    } else if (operation.kind === OperationKind.Count) this.count(request, operation, row, context);
    else this.get(request, operation, bucket, context);
    return true;
  }

  /**
   * True when the key holds a later write than any that the session has seen. Missing writes can
   * then only be older.
   */
  private isSuperseded({ kind, key, context }: Operation, bucket: CausalBucket): boolean {
    if (kind !== OperationKind.Get || context === null) return false;
    return (bucket.get(key, this.host.store)?.clock ?? 0) > context.clock;
  }

  private get(request: number, operation: Operation, bucket: CausalBucket, context: Context): void {
    const { key, keysOnly } = operation;
    const record = bucket.get(key, this.host.store);
    if (record === null) {
      this.callbacks.answer(request, bucket.id, NOTHING, context);
      return;
    }
    if (isLost(record)) throw new DamagedBucket(causalStore(bucket.id), LOST, key);
    const time = this.clock.timeFor(context);
    const found = isLive(record, time);
    const { value, clock: version, expires } = record;
    const ttlMs = found ? ttlOf(expires, time) : 0;
    const next = this.clock.contextWith(context, record);
    const answer = { found, value: found && !keysOnly ? value : null, version, ttlMs };
    this.callbacks.answer(request, bucket.id, answer, next);
  }

  private scan(
    request: number,
    operation: Operation,
    row: LogRow,
    step: ScanStep,
    context: Context,
  ): void {
    const { host } = this;
    const { bucket: id } = operation;
    const { buckets, log } = row;
    const onRead = (completion: Completion, met: Damage): void => {
      if (completion.type !== 'scanned') return;
      // Lost records have taken the place of the damaged ones, so the next page can mark them.
      if (completion.damage !== undefined && host.now < step.untilMs) {
        this.scan(request, operation, row, step, context);
        return;
      }
      const damage = completion.damage ? met : this.repairableIn(completion.records);
      if (damage !== null) return host.integrity.onDamaged(damage, request, operation, id);
      if (!this.servesAll(buckets)) {
        host.requests.route(request, operation);
        return;
      }
      const records: AnsweredRecord[] = [];
      let next = context;
      let isCut = false;
      for (const stored of completion.records) {
        isCut = records.length >= operation.limit;
        if (isCut) break;
        const record = fromStored(stored);
        if (isLost(record)) {
          records.push(damageMark(record.key));
          continue;
        }
        next = this.clock.contextWith(next, record);
        const time = this.clock.timeFor(context);
        if (!isLive(record, time)) continue;
        const { key, value, clock: version, expires } = record;
        records.push(scanned({ key, value, version }, ttlOf(expires, time), operation));
      }
      const more = isCut || completion.more;
      const passed = isCut ? '' : (completion.passed ?? '');
      const last = completion.records.at(-1);
      // The next page begins after the last returned record, so a page must not be empty.
      if (more && passed === '' && records.length === 0 && last !== undefined) {
        if (host.now < step.untilMs) {
          this.scan(request, operation, row, nextStep(step, last.key), next);
        } else host.requests.refuse(request, id, Code.Unavailable, LATE_SCAN);
        return;
      }
      const found = { ...NOTHING, found: true, log, records, more, passed };
      this.callbacks.answer(request, id, found, next);
    };
    host.outbox.scan(host.expect(onRead), {
      ...step,
      buckets: causalStores(buckets),
      passesDamage: true,
    });
  }

  /** Asks for all lost records of a page. Returns the first that another holder may have. */
  private repairableIn(records: readonly StoredRecord[]): Damage | null {
    const { host } = this;
    const damage = records
      .filter((record) => record.version === 0 && isLost(fromStored(record)))
      .map(({ key }) => new DamagedBucket(causalStore(bucketOf(key, host.view)), LOST, key));
    for (const error of damage) host.integrity.note(error);
    return host.integrity.firstRepairable(damage);
  }

  private count(request: number, operation: Operation, row: LogRow, context: Context): void {
    const { host } = this;
    const { bucket } = operation;
    const isCounted = (stored: StoredRecord): boolean =>
      isLive(fromStored(stored), this.clock.timeFor(context));
    countStep(host, causalStores(row.buckets), operation, { isCounted }, (step) => {
      if (step instanceof Damage) host.integrity.onDamaged(step, request, operation, bucket);
      else if (!this.servesAll(row.buckets)) host.requests.route(request, operation);
      else {
        const found = { ...NOTHING, ...step, found: true, log: row.log };
        this.callbacks.answer(request, bucket, found, context);
      }
    });
  }

  /** A bucket that has left this server during a read may have been read as empty. */
  private servesAll(buckets: readonly BucketId[]): boolean {
    return buckets.every((one) => this.callbacks.serves(one, this.host.view.rows[one]!));
  }

  /** First server from which writes that the context names may be missing here, or null. */
  missing(bucket: CausalBucket, row: LogRow, { seen, epoch }: Context): Missing | null {
    if (seen.size === 0) return null;
    const { self, view } = this.host;
    const others = this.callbacks.unconfirmed(bucket);
    // Holders that are further with the absorption may have dropped entries of the context.
    const absorbed = absorbedIn(bucket.known);
    const needed = Math.max(absorbedIn(seen), absorbedIn(others ?? NOTHING_SEEN));
    if (absorbed < needed) return { server: ABSORBED, have: absorbed, want: needed };
    for (const [server, want] of seen) {
      if (server === ABSORBED || hasWrites(view, bucket.known, server, Infinity)) continue;
      // An old disk may lack writes of any server, also of one that it never saw as a holder.
      if (others !== undefined && lacks(bucket.known, others, server, want)) {
        return { server, have: bucket.known.get(server) ?? 0, want };
      }
      // A server that never held the bucket has written nothing there, if our view is not old.
      const holds = holdersOf(row).has(server) && !hasHandedOver(server, row, this.host);
      const givenUp = removedBy(view, server);
      const held = holds || bucket.former.has(server) || givenUp > 0;
      const counts = held || epoch > view.epoch || bucket.missedHolders;
      if (server !== self && !counts) continue;
      const have =
        server === self ? this.callbacks.ownUpTo(bucket, want) : this.knownOf(bucket, row, server);
      if (have >= want) continue;
      const isOver = givenUp > 0 && epoch <= view.epoch;
      if (!isOver || !this.callbacks.hasRest(bucket)) return { server, have, want };
    }
    return null;
  }

  private knownOf(bucket: CausalBucket, row: LogRow, server: Ordinal): number {
    const known = Math.max(lastOf(bucket.known, server), bucket.marked.get(server) ?? 0);
    const mark = this.marks.get(server);
    const counts = mark !== undefined && mark.epoch <= this.host.view.epoch;
    // The row of that epoch is the present one, so the server counted us among its replicas.
    if (!counts || row.epoch > mark.epoch || !row.replicas.includes(this.host.self)) return known;
    return holdersOf(row).has(server) ? Math.max(known, mark.upTo) : known;
  }

  /** Call when writes to the bucket have arrived. */
  onKnown(id: BucketId): void {
    this.retry(id);
    for (const { underWay } of this.announced.values()) {
      if (underWay.has(id)) {
        this.takeMarks();
        return;
      }
    }
  }

  retry(id: BucketId): void {
    const list = this.waiting.get(id);
    const row = this.host.view.rows[id];
    if (list === undefined || row === undefined || this.isAdopting) return;
    this.waiting.delete(id);
    for (const read of list) this.serve(read, id);
  }

  private expire(id: BucketId, list: readonly Waiting[]): void {
    const { host } = this;
    const row = host.view.rows[id];
    const late = list.filter(({ untilMs }) => host.now >= untilMs);
    const left = list.filter(({ untilMs }) => host.now < untilMs);
    if (left.length > 0) this.waiting.set(id, left);
    else this.waiting.delete(id);
    for (const { request, operation } of late) {
      const missing =
        row === undefined
          ? null
          : this.missing(this.callbacks.bucket(id), row, operation.context ?? NO_CONTEXT);
      const why =
        missing === null
          ? 'this server did not serve the read before its timeout'
          : this.describe(missing);
      host.requests.refuse(request, id, Code.Unavailable, why);
    }
  }

  private describe({ server, have, want }: Missing): string {
    const { self, view } = this.host;
    const head = `the read timed out, as server ${self} lacks writes that the session has seen`;
    if (server === ABSORBED) return `${head}, made on servers that were removed since`;
    const what = `${head}: writes ${have + 1} to ${want} of server ${server}`;
    if (!isGivenUp(view, server)) return what;
    return `${what}, which was removed; some replicas that may have copies have not answered yet`;
  }

  onMark(from: Ordinal, mark: CausalMark): void {
    const older = this.announced.get(from);
    const isSameRun = older?.epoch === mark.epoch && older.starts.sender === mark.starts.sender;
    // While gossip has a backlog, each mark would be replaced before it counts.
    if (!isSameRun || this.hasTaken(from, mark)) this.announced.set(from, mark);
    this.takeMarks();
  }

  /**
   * Keeps the waiting reads until `onAdopted`. Before a bucket has noted which servers leave it in
   * the new view, a read would not wait for their writes.
   */
  onAdopting(): void {
    this.isAdopting = true;
  }

  onAdopted(): void {
    this.isAdopting = false;
    this.takeMarks();
    this.retryAll();
  }

  forgetServers(): void {
    dropForgotten(this.host.view, this.announced);
    this.marks.forgetServers(this.host.view);
  }

  /** Accepts announced marks once all writes that were under way have arrived. */
  private takeMarks(): void {
    const present = this.host.view.epoch;
    let news = false;
    for (const [from, announced] of this.announced) {
      const mark = this.marks.get(from);
      // A mark for a later view must not replace the one that counts now.
      if (mark !== undefined && mark.epoch <= present && announced.epoch > present) continue;
      if (!this.hasTaken(from, announced)) continue;
      this.announced.delete(from);
      const marked = this.marks.take(from, announced);
      if (marked !== null) {
        const change = { ...NO_CAUSAL_CHANGE, marked };
        this.host.outbox.persist({ type: 'causal', bucket: 0, change });
      }
      news = true;
    }
    if (news) this.retryAll();
  }

  private hasTaken(from: Ordinal, { underWay, isConfirmed }: CausalMark): boolean {
    for (const [id, number] of underWay) {
      const known = this.callbacks.known(id);
      if ((isConfirmed ? (known.get(from) ?? 0) : lastOf(known, from)) < number) return false;
    }
    return true;
  }

  tick(): void {
    const { now } = this.host;
    for (const [bucket, list] of Array.from(this.waiting)) {
      if (list.some(({ untilMs }) => now >= untilMs)) this.expire(bucket, list);
    }
  }

  retryAll(): void {
    for (const id of Array.from(this.waiting.keys())) this.retry(id);
  }
}

/** Returns the time to live of a live record, ms; 0: unlimited. Both times are in steps. */
function ttlOf(expires: number, time: number): number {
  return expires === 0 ? 0 : Math.ceil((expires - time) / STEPS);
}
