import { assert } from '../common/assert.js';
import type { CausalBucket } from './bucket.js';
import { type CausalChange, SKIPPED } from '../protocol/causal-change.js';
import type { CausalClock } from './clock.js';
import {
  recordWireBytes,
  type CausalRecord,
  isLater,
  isLive,
  isLost,
  isSameWrite,
} from '../protocol/causal-record.js';
import { type Context, NO_CONTEXT, STEPS } from '../common/session-context.js';
import type { CausalAnswer } from './reads.js';
import { murmur3 } from '../common/hash.js';
import type { HostWith } from '../protocol/server-context.js';
import type { BucketId, ClientId } from '../common/ids.js';
import { namespaceOf } from '../view/namespace.js';
import type { View } from '../view/view.js';
import { ConditionKind, type Operation, OUT_OF_ORDER, Result } from '../common/operation.js';
import { OperationKind } from '../common/operation-kinds.js';
import { Code } from '../common/codes.js';
import { Shares } from '../common/shares.js';
import { including, provisional } from '../common/version-vector.js';

/** Numbers that a process may have used after the last known one, if the time is no bound. */
const UNSEEN = 2 ** 20;

/** A request that is answered when the write with that number is durable. */
interface Pending {
  readonly number: number;
  readonly user: string;
  readonly bytes: number;
  readonly request: number;
  readonly bucket: BucketId;
  readonly found: CausalAnswer;
  readonly context: Context;
}

interface Ports {
  bucket(id: BucketId): CausalBucket;
  /** See `Confirmation.isConfirmed`. */
  isConfirmed(bucket: CausalBucket): boolean;
  /** See `ContextProofs.verified`. */
  verified(context: Context): Context | null;
  change(bucket: CausalBucket, change: Partial<CausalChange>, fresh: boolean): void;
  /** Call when the write with that number is durable. */
  onWritten(bucket: BucketId, number: number): void;
  answer(request: number, bucket: BucketId, found: CausalAnswer, context: Context): void;
}

/**
 * Accepts causal writes. Each gets the next number, and is visible to other servers and sessions
 * only when it is durable. The client chose its clock, so a copy that arrives late or through
 * another server is the same write, and takes effect once (D4).
 */
export class CausalWrites {
  /** Last durable write. Writes up to it are visible to others. */
  durable: number;
  /** Number of the last write that the disk had at the start. */
  readonly recovered: number;
  /** Number after which the writes of this process began; null until it is chosen. */
  private first: number | null = null;
  private readonly pending: Pending[] = [];
  /** Bytes of the writes that are not durable yet, in memory and in a checkpoint. */
  readonly unsafe: Shares;

  constructor(
    private readonly host: HostWith<'requests' | 'parking' | 'quotas'>,
    private readonly clock: CausalClock,
    /** Number of the last write. */
    public number: number,
    private readonly ports: Ports,
  ) {
    this.durable = number;
    this.unsafe = Shares.of('causalWrites', host.settings.bounds);
    this.recovered = number;
  }

  /** True if an earlier process may have used the number for a write that the disk has lost. */
  isSkipped(number: number): boolean {
    return number > this.recovered && number <= (this.first ?? Infinity);
  }

  /**
   * Skips the numbers that an earlier process may have used, because the disk may be an old copy.
   * Numbers continue from the time, which advances faster than a server accepts writes. `used`: the
   * highest own number that another server has reported, in case a clock was wrong.
   */
  skip(used: number): void {
    if (this.first !== null && used <= this.number) return;
    const number = Math.max(Math.max(this.number, used) + UNSEEN, this.clock.time);
    this.number = number;
    this.first ??= number;
    // The number belongs to the server, so any bucket can log it.
    this.ports.change(this.ports.bucket(0), { known: new Map([[SKIPPED, number]]) }, false);
    this.host.outbox.sendAfter(this.host.self, { type: 'causalDurable', number });
  }

  take(request: number, operation: Operation, bucket: CausalBucket): void {
    const { key, stamp, client, clientSequence } = operation;
    const context = this.ports.verified(operation.context ?? NO_CONTEXT);
    if (context === null) {
      const why =
        `server ${this.host.self} cannot verify the session token, and wrote nothing; try ` +
        'again when that server can reach the other servers, or begin a new session';
      this.host.requests.refuse(request, bucket.id, Code.Unavailable, why);
      return;
    }
    const latest = bucket.latest(key, this.host.store);
    const origin = originOf(client, clientSequence);
    if (!isInTurn(operation, latest)) {
      this.host.requests.refuse(request, bucket.id, Code.Unavailable, OUT_OF_ORDER);
      return;
    }
    if (latest !== null && yieldsTo(operation, latest, this.clock.time)) {
      this.answerWith(latest, request, bucket, context, latest.clock);
      return;
    }
    if (stamp === null) {
      const clock = this.clock.next(Math.max(context.clock, latest?.clock ?? 0, bucket.horizon));
      this.log(request, operation, bucket, { clock, origin, context }, latest);
      return;
    }
    const { clock, isFirm } = stamp;
    if (clock <= context.clock) {
      const why =
        "the write's timestamp is too old: its session has already seen the same or a later one";
      this.host.requests.refuse(request, bucket.id, Code.Invalid, why);
      return;
    }
    if (!this.clock.takes(clock)) {
      const why = "the timestamp of the write is too far ahead of this server's clock";
      this.refuse(request, bucket, latest?.clock ?? bucket.horizon, why);
    } else if (latest === null || isLost(latest)) {
      // The clock of a lost record is unknown, but not later than any that was seen here.
      const least = latest === null ? bucket.horizon : this.clock.latest;
      if (clock > least) {
        const kept = storedClock(operation, clock, Math.max(least, context.clock));
        this.log(request, operation, bucket, { clock: kept, origin, context }, latest);
      } else {
        const why =
          "the write's timestamp is so old that the write may be a delayed duplicate, which " +
          'would bring back a deleted value';
        this.refuse(request, bucket, least, why);
      }
    } else if (isLater({ clock, origin }, latest)) {
      const kept = storedClock(operation, clock, Math.max(latest.clock, context.clock));
      this.log(request, operation, bucket, { clock: kept, origin, context }, latest);
    } else if (isFirm || this.isOpen(latest) || isSameWrite({ clock, origin }, latest)) {
      this.answerWith(latest, request, bucket, context, clock);
    } else {
      const why = 'the key was already written with a later timestamp than that of this write';
      this.refuse(request, bucket, latest.clock, why);
    }
  }

  /** Call when all writes up to `number` are durable here. */
  onDurable(number: number): void {
    if (number <= this.durable) return;
    assert(number <= this.number, 'only writes that were logged become durable');
    this.durable = number;
    while (this.pending.length > 0 && this.pending[0]!.number <= number) {
      const write = this.pending.shift()!;
      this.unsafe.add(write.user, -write.bytes);
      this.ports.onWritten(write.bucket, number);
      this.answer(write);
    }
  }

  /** True while no client or server has seen the write. A new one is then concurrent with it. */
  private isOpen({ writer, number }: CausalRecord): boolean {
    return writer === this.host.self && number > this.durable;
  }

  /** Returns why a replica of the bucket has no space for more data, or ''. */
  private objectionOfDisks(bucket: BucketId): string {
    const { diskSpace, view, self } = this.host;
    if (!diskSpace.isAnyFull) return '';
    const replicas = view.rows[bucket]?.replicas ?? [];
    // A server outside the in-sync set may be cut off, and not learn that a disk has space again.
    return diskSpace.objectionTo(replicas.includes(self) ? [self, ...replicas] : [self]);
  }

  /** Assigns the next number to the write and logs it. */
  private log(
    request: number,
    operation: Operation,
    bucket: CausalBucket,
    { context, ...order }: Pick<CausalRecord, 'clock' | 'origin'> & { readonly context: Context },
    latest: CausalRecord | null,
  ): void {
    const { self, view, outbox } = this.host;
    const { identity: user } = operation;
    if (!this.unsafe.hasCapacity(user)) {
      const why = `the disk cannot keep up with the writes: ${this.unsafe.refusal(user)}`;
      this.host.requests.refuse(request, bucket.id, Code.Overloaded, why);
      return;
    }
    const { key, kind } = operation;
    const full = kind === OperationKind.Delete ? '' : this.objectionOfDisks(bucket.id);
    if (full !== '') {
      this.host.requests.refuse(request, bucket.id, Code.DiskFull, full);
      return;
    }
    const obstacle = this.host.quotas.admit(request, operation);
    if (obstacle !== null) {
      const { type, code, why, at = bucket.id } = obstacle;
      if (type === 'wait') this.host.parking.add(request, operation, at, code, why);
      else this.host.requests.refuse(request, at, code, why);
      return;
    }
    assert(this.first !== null, 'a process skips the numbers of earlier ones before it writes');
    assert(order.clock > context.clock, 'a write is later than all that its session has seen');
    assert(latest !== null || order.clock >= bucket.horizon, 'no write revives a removed record');
    this.number += 1;
    const { number } = this;
    const past = new Map(context.seen);
    past.delete(self);
    const value = kind === OperationKind.Delete ? null : (operation.value ?? new Uint8Array(0));
    const ttlMs = ttlOf(operation, view);
    const record: CausalRecord = {
      key,
      value,
      ...order,
      writer: self,
      number,
      past,
      epoch: context.epoch,
      expires: ttlMs > 0 ? this.clock.timeFor(context) + ttlMs * STEPS : 0,
      ended: context.ended,
    };
    const entry = this.ports.isConfirmed(bucket) ? self : provisional(self);
    this.ports.change(bucket, { records: [record], known: new Map([[entry, number]]) }, true);
    outbox.sendAfter(self, { type: 'causalDurable', number });
    const bytes = recordWireBytes(record);
    this.unsafe.add(user, bytes);
    const time = this.clock.timeFor(context);
    const previous = isLive(latest, time) ? latest.clock : 0;
    this.pending.push({
      number,
      user,
      bytes,
      request,
      bucket: bucket.id,
      found: { found: isLive(latest, time), value: null, version: order.clock, previous },
      context: {
        ...context,
        clock: order.clock,
        seen: including(context.seen, self, number),
      },
    });
  }

  /** Answers with the latest write to the key, which the session has seen from now on. */
  private answerWith(
    latest: CausalRecord,
    request: number,
    { id: bucket }: CausalBucket,
    context: Context,
    version: number,
  ): void {
    const { number } = latest;
    const found = { found: false, value: null, version };
    const now = this.clock.contextWith(context, latest);
    const write = { number, user: '', bytes: 0, request, bucket, found, context: now };
    if (this.isOpen(latest)) this.pending.push(write);
    else this.answer(write);
  }

  /** Refuses a write. The client retries with a clock later than the version in this answer. */
  private refuse(request: number, { id }: CausalBucket, least: number, why: string): void {
    const result = Result.from(this.host, id, Code.StaleClock);
    result.version = Math.max(least, this.clock.time);
    result.detail = why;
    this.host.requests.answer(request, result);
  }

  private answer({ request, bucket, found, context }: Pending): void {
    this.ports.answer(request, bucket, found, context);
  }
}

/** Returns the time to live that a write gives its value, ms; 0 if none. */
function ttlOf({ kind, key, ttlMs }: Operation, { namespaces }: View): number {
  if (kind === OperationKind.Delete) return 0;
  return ttlMs || (namespaces.get(namespaceOf(key))?.ttlMs ?? 0);
}

/**
 * True if the write of a restore leaves the record as it is. A retry also leaves what may be its
 * own expired value, or the delete of it (D4).
 */
function yieldsTo(operation: Operation, latest: CausalRecord, time: number): boolean {
  const { condition, ifVersion, stamp } = operation;
  if (condition !== ConditionKind.IfMissing || isLost(latest)) return false;
  return (stamp?.isFirm === true && latest.clock >= ifVersion) || isLive(latest, time);
}

/**
 * Returns the clock of the record for an accepted write. That of a restore counts as written when
 * the restore began, so it loses to later writes that this replica has not received yet (B1).
 * `least`: the clock that the record must exceed.
 */
function storedClock({ condition, ifVersion }: Operation, clock: number, least: number): number {
  if (condition !== ConditionKind.IfMissing) return clock;
  return Math.min(clock, Math.max(ifVersion, least + 1));
}

/** False unless the write in `after` is the latest of the key, with an earlier clock (D8). */
function isInTurn({ after, client, stamp }: Operation, latest: CausalRecord | null): boolean {
  if (after === null) return true;
  if (latest === null || (stamp !== null && stamp.clock <= latest.clock)) return false;
  return after.every((number) => originOf(client, number) === latest.origin);
}

/** See `Stamp.origin`. */
function originOf(client: ClientId, clientSequence: number): number {
  return murmur3(`${client}/${clientSequence}`, 1);
}
