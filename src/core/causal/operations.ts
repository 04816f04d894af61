import type { CausalBucket } from './bucket.js';
import type { CausalChange } from '../protocol/causal-change.js';
import { causalStore } from '../protocol/causal-record.js';
import type { CausalClock } from './clock.js';
import { type Context, NO_CONTEXT } from '../common/session-context.js';
import type { Confirmation } from './confirmation.js';
import type { ContextProofs } from './context-proofs.js';
import type { Intake } from './intake.js';
import { CausalReads, type CausalAnswer } from './reads.js';
import { isForCausal, namesObjection, objectionTo } from './rules.js';
import { CausalWrites } from './writes.js';
import type { HostWith } from '../protocol/server-context.js';
import type { BucketId, Ordinal } from '../common/ids.js';
import { isWrite, NO_RECORDS, type Operation, Result } from '../common/operation.js';
import { isOfBucket, OperationKind } from '../common/operation-kinds.js';
import { Code } from '../common/codes.js';
import { LIMITS } from '../common/limits.js';
import { hasCausal } from '../view/namespace.js';
import { ABSORBED, type Vector } from '../common/version-vector.js';
import { isForgotten, isUp, type LogRow } from '../view/view.js';

/** What `CausalOperations` needs of this server's replicas of causal buckets. */
interface CausalBuckets {
  readonly bucket: (id: BucketId) => CausalBucket;
  readonly known: (id: BucketId) => Vector;
  /** Union of the version vectors of all other replicas of the bucket. */
  readonly knownByOthers: (id: BucketId) => Vector;
  readonly confirmation: Confirmation;
  readonly proofs: ContextProofs;
  /** True if this server may serve the causal keys of the bucket. */
  readonly serves: (id: BucketId, row: LogRow) => boolean;
  readonly intake: Intake;
  /**
   * True when this replica has received every write that removed servers accepted, as far as any
   * remaining replica has it.
   */
  readonly hasRest: (bucket: CausalBucket) => boolean;
  readonly change: (bucket: CausalBucket, change: Partial<CausalChange>, fresh: boolean) => void;
  /**
   * Call when a causal write is durable. `number` is its sequence number among the writes that this
   * server has accepted.
   */
  readonly onWritten: (bucket: BucketId, number: number) => void;
}

/**
 * Receives client operations on causal keys. It refuses them, parks them until this server can
 * serve them, forwards them to a replica, or passes them to `reads` and `writes`.
 */
export class CausalOperations {
  readonly reads: CausalReads;
  readonly writes: CausalWrites;
  /**
   * True if some operations may be parked. After a restart, they wait while this server asks the
   * other replicas for writes that its disk may have lost.
   */
  private isWaiting = true;
  private turn = 0;
  /** True once the server is about to stop. */
  isStopping = false;

  constructor(
    private readonly host: HostWith<'requests' | 'integrity' | 'parking' | 'quotas'>,
    private readonly clock: CausalClock,
    /** Sequence number of the last causal write that this server accepted. */
    number: number,
    private readonly buckets: CausalBuckets,
  ) {
    const answer = this.answer.bind(this);
    const { confirmation, proofs } = buckets;
    const verified = (context: Context): Context | null => proofs.verified(context);
    const isConfirmed = (bucket: CausalBucket): boolean => confirmation.isConfirmed(bucket);
    const writes = new CausalWrites(host, clock, number, {
      ...buckets,
      answer,
      verified,
      isConfirmed,
    });
    this.writes = writes;
    this.reads = new CausalReads(host, clock, {
      ...buckets,
      verified,
      ownUpTo: (bucket, want) => {
        const mayBeLost = writes.isSkipped(want) && !isConfirmed(bucket);
        return mayBeLost ? (bucket.known.get(host.self) ?? 0) : writes.number;
      },
      unconfirmed: (bucket) => (isConfirmed(bucket) ? undefined : buckets.knownByOthers(bucket.id)),
      isBetterElsewhere: (operation, id, row) =>
        buckets.intake.lags(id) && this.mayPass(operation, row),
      pass: (request, operation, id, row) => this.pass(request, operation, id, row),
      answer,
    });
  }

  /**
   * True if an operation may be sent to a second server although the first may have applied it.
   * False for a causal write without a client timestamp, which would be applied twice (D4).
   */
  mayRepeat(operation: Operation): boolean {
    const { context, stamp } = operation;
    if (context === null || stamp !== null || !isWrite(operation)) return true;
    return !isForCausal(operation, this.host.view);
  }

  /**
   * Returns true if the operation is handled here: either it is causal, or its namespace is unknown
   * or deleted, so that it is refused or parked. The caller handles all other operations.
   */
  takes(request: number, operation: Operation, bucket: BucketId, row: LogRow): boolean {
    const { context } = operation;
    // Only operations in the namespace `default` have no session context, and it is not causal.
    if (context === null) return false;
    const { host } = this;
    const problem = namesObjection(operation, host.view);
    if (problem !== null) {
      const { WrongNamespace, Unavailable } = Code;
      if (context.epoch <= host.view.epoch)
        host.requests.refuse(request, bucket, WrongNamespace, problem);
      else
        host.parking.add(
          request,
          operation,
          bucket,
          Unavailable,
          'this server waits for the latest cluster configuration',
        );
    } else if (isForCausal(operation, host.view)) this.submit(request, operation, bucket, row);
    else return false;
    return true;
  }

  private submit(request: number, operation: Operation, bucket: BucketId, row: LogRow): void {
    const { host } = this;
    const context = operation.context ?? NO_CONTEXT;
    const problem = objectionTo(operation);
    if (problem !== null) {
      host.requests.refuse(request, bucket, Code.Invalid, problem);
      return;
    }
    const { members, epoch } = host.view;
    const isUnknown = (one: Ordinal): boolean =>
      !members.has(one) && one !== ABSORBED && !isForgotten(host.view, one);
    if (context.seen.keys().some(isUnknown)) {
      const why =
        'the session token refers to a server that is unknown in this cluster; begin a new session';
      if (context.epoch <= epoch) host.requests.refuse(request, bucket, Code.Invalid, why);
      else host.parking.add(request, operation, bucket, Code.Unavailable, why);
      return;
    }
    // A stopping server forwards writes. It might exit before it has replicated one, and sessions
    // that saw the write would then wait until it restarts.
    const isTooLate = this.isStopping && isWrite(operation) && this.othersUp(row).length > 0;
    if (isTooLate || !this.buckets.serves(bucket, row)) {
      this.pass(request, operation, bucket, row);
      return;
    }
    if (this.buckets.confirmation.isAwaited(bucket)) {
      this.isWaiting = true;
      const why =
        'this server has just started, and is still synchronizing with the other replicas';
      host.parking.add(request, operation, bucket, Code.Unavailable, why);
      return;
    }
    if (this.awaitsRow(request, operation, bucket)) return;
    this.skipNumbers();
    const excess = this.clock.objectionTo(context);
    // A session's timestamp that is too far ahead of this server's clock is accepted only with a
    // server's signature. That proves that it comes from a real write, and was not forged by the
    // client.
    if (excess !== null && this.buckets.proofs.verified(context) === null) {
      host.requests.refuse(request, bucket, Code.Invalid, excess);
    } else if (this.isDeleteWithoutSpace(operation, bucket)) {
      const why =
        `${host.diskSpace.objectionTo([host.self])}, so that server cannot record the ` +
        'delete of a key that it does not store';
      if (this.mayPass(operation, row)) this.pass(request, operation, bucket, row);
      else host.requests.refuse(request, bucket, Code.DiskFull, why);
    } else if (isWrite(operation)) {
      this.writes.take(request, operation, this.buckets.bucket(bucket));
    } else this.reads.submit(request, operation, bucket);
  }

  /**
   * Returns true, and parks the operation, if its record must first be fetched from a slow disk.
   */
  private awaitsRow(request: number, operation: Operation, id: BucketId): boolean {
    const { store, fetches } = this.host;
    if (!store.isSlow || isOfBucket(operation.kind)) return false;
    const row = { bucket: causalStore(id), key: operation.key, isHead: false };
    if (store.warm(row) || !fetches.delays(operation, [row])) return false;
    fetches.wait(request, operation, id, [row]);
    return true;
  }

  private isDeleteWithoutSpace({ kind, key }: Operation, id: BucketId): boolean {
    const { intake, bucket } = this.buckets;
    return kind === OperationKind.Delete && !intake.hasSpaceForTombstone(bucket(id), key);
  }

  /** Call with each tick. Retries the parked operations. */
  resume(): void {
    if (!hasCausal(this.host.view)) return;
    this.skipNumbers();
    if (!this.isWaiting) return;
    this.isWaiting = false;
    for (const id of this.host.view.rows.keys()) this.host.parking.retry(id);
  }

  private skipNumbers(): void {
    this.writes.skip(this.buckets.proofs.usedBy(this.host.self));
  }

  /**
   * Forwards the operation to another replica of the bucket. Successive calls rotate through the
   * replicas, so that an unresponsive one does not get every retry.
   */
  private pass(request: number, operation: Operation, id: BucketId, row: LogRow): void {
    const { host } = this;
    const up = this.othersUp(row);
    this.turn += 1;
    const to = up[this.turn % Math.max(1, up.length)];
    if (to === undefined || operation.hops >= LIMITS.hops) {
      const why =
        'this server can neither serve nor forward the request; ' +
        `server ${row.replicas[0] ?? 0} holds the key`;
      host.requests.refuse(request, id, Code.NotPrimary, why);
      return;
    }
    host.requests.forward(to, request, operation, row);
  }

  private mayPass({ hops }: Operation, row: LogRow): boolean {
    return hops < LIMITS.hops && this.othersUp(row).length > 0;
  }

  private othersUp({ replicas }: LogRow): Ordinal[] {
    const { self, view } = this.host;
    return replicas.filter((one) => one !== self && isUp(view, one));
  }

  private answer(
    request: number,
    bucket: BucketId,
    {
      found,
      value,
      version,
      previous = 0,
      records = NO_RECORDS,
      more = false,
      passed = '',
      count = 0,
      log = 0,
      ttlMs = 0,
    }: CausalAnswer,
    context: Context,
  ): void {
    const result = Result.from(this.host, bucket);
    result.found = found;
    result.value = value;
    result.version = version;
    result.previous = previous;
    result.records = records;
    result.more = more;
    result.passed = passed;
    result.count = count;
    result.log = log;
    result.ttlMs = ttlMs;
    result.context = this.buckets.proofs.signed(context);
    this.host.requests.answer(request, result);
  }
}
