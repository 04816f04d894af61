import type { Origin } from '../../client/api/entries.js';
import { isOvertaken } from '../../client/numbering.js';
import { OrderedStore } from '../../client/ordered/ordered-store.js';
import { HashedStore } from '../../client/store/hashed-store.js';
import type { StoreConnection } from '../../client/store/store-connection.js';
import type { Store } from '../../client/store/store.js';
import { Code, CODES } from '../../core/common/codes.js';
import type { BucketId, ClientId, Epoch, Ordinal } from '../../core/common/ids.js';
import { LIMITS } from '../../core/common/limits.js';
import {
  afterUncertainty,
  type Draft,
  isWrite,
  type Operation,
  readdressed,
  refused,
  type Result,
} from '../../core/common/operation.js';
import { isOfBucket } from '../../core/common/operation-kinds.js';
import { Mode, type Namespace } from '../../core/view/namespace.js';
import { backoffMs } from '../../runtime/backoff.js';
import { clock, sleep } from '../../runtime/clock.js';
import { KvsError } from '../../runtime/kvs-error.js';
import type { MemoryShare } from '../../transport/http2/memory.js';
import { NO_MEMORY } from '../../transport/limits.js';
import { scheduler } from '../../transport/scheduler.js';
import type { Quota } from '../../transport/security/client-limits.js';
import { IS_OVER } from '../../transport/security/guard.js';
import { type Identity, timeLeftOf, userOf } from '../../transport/security/identity.js';
import { answerBytes, ScanQueue } from '../../transport/streams/scan-queue.js';
import { clientIdOf } from '../../wire/client-id.js';
import { AuditedOperations } from '../audited-operations.js';
import type { Gateway } from './gateway.js';
import { type WindowPlace, windowFor, type WorkWindow } from './work-window.js';

/** Time for each operation of a call without a deadline, ms. */
const DEFAULT_TIMEOUT_MS = 5000;
const RETRY_MS = 50;
const BACKOFF_MS = { least: RETRY_MS, most: 2 * RETRY_MS } as const;
/** Operations of a call that are this far apart, such as renewals, are no bulk work, ms. */
const RARE_MS = 100;
const IDS = [0];
const NO_CAPACITY = refused(
  Code.Overloaded,
  'earlier calls on this connection did not finish in time, or the client does not read ' +
    'their answers',
);

/** The number that the caller has given its write, so an earlier call may have sent it. */
export type IdempotencyKey = Pick<Operation, 'client' | 'clientSequence'>;

/** The server's end of a gRPC call, unary or streaming. */
export interface IncomingCall {
  readonly sender: Identity;
  readonly memory: MemoryShare;
  /** Null: the client is not limited. */
  readonly quota: Quota | null;
  readonly cancelled: boolean;
}

/**
 * One gRPC call as the connection of a store. Every operation carries the caller's identity, and
 * takes the same way as one from a stream of the library: permissions (S2), shares (R2), audit log.
 */
export class GatewayCall implements StoreConnection {
  readonly order = null;
  readonly timeoutMs: number;
  readonly mostMs: number;
  readonly clientId: ClientId;
  /** The operation that was sent last. */
  last: Operation | null = null;
  private readonly deadlineMs: number;
  /** When the call began, or its last further operation. */
  private turnMs = clock.now();
  private isCausal = false;
  private hasWritten = false;
  private isClosed = false;
  private scans: ScanQueue | null = null;
  /** Bytes of the newest page from each source. A store keeps no older ones. */
  private pages: Map<number | string, number> | null = null;

  constructor(
    readonly views: Gateway,
    private readonly call: IncomingCall,
    /** Time for the whole call, ms; Infinity: only each of its operations has a timeout. */
    leftMs: number,
    /** Without one, the gateway numbers the writes. */
    private readonly key?: IdempotencyKey,
  ) {
    this.timeoutMs = leftMs === Infinity ? DEFAULT_TIMEOUT_MS : Math.min(LIMITS.timeoutMs, leftMs);
    this.mostMs = this.timeoutMs;
    this.clientId = key?.client ?? views.numbering.id;
    this.deadlineMs = clock.now() + leftMs;
  }

  storeOf(space: Namespace): Store {
    this.isCausal = space.mode === Mode.Causal;
    if (this.isCausal && this.key !== undefined) {
      const why = `namespace ${space.name} is causal, so it does not support idempotency keys`;
      throw KvsError.ofCode(
        Code.Invalid,
        why,
        'leave out the fields `client` and `client_sequence`',
      );
    }
    return space.history === undefined
      ? new HashedStore(this, space)
      : new OrderedStore(this, space);
  }

  originOf(epoch: Epoch, bucket: BucketId, server: Ordinal): Origin {
    return { epoch, bucket, server: this.views.view?.members.get(server)?.address ?? '' };
  }

  /** Retries with the same number until the timeout (D4). Rejects unless the result is Ok. */
  async send<T>(operation: Operation, _options: unknown, read: (result: Result) => T): Promise<T> {
    const { views: gateway, call } = this;
    const { client, timeoutMs } = operation;
    const draft: Draft<Operation> = operation;
    draft.identity = userOf(call.sender) ?? '';
    draft.client = isWrite(operation) ? clientIdOf(draft.identity, client) : '';
    // A store sends a second write only to repeat a transaction after a conflict.
    if (isWrite(operation) && this.hasWritten && this.key !== undefined) {
      const why =
        'the transaction was aborted, for example because its keys moved to another server; no ' +
        'key was changed';
      throw KvsError.ofCode(Code.Conflict, why, 'try again with a new client_sequence');
    }
    this.hasWritten ||= isWrite(operation);
    const beganMs = clock.now();
    const isFirst = this.last === null;
    this.last = operation;
    const refusal = isFirst ? null : await this.turn(timeoutMs);
    const window = windowFor(call.memory, operation);
    const admission =
      refusal === null ? (window.tryToEnter(operation) ?? (await this.enter(window, draft))) : null;
    let result = refusal ?? NO_CAPACITY;
    if (admission !== null) {
      // The wait for room is no part of the operation's timeout, so a slow reader is served (R3).
      const deadlineMs = this.deadlineFor(timeoutMs);
      if (isWrite(operation)) this.number(draft);
      result = await this.attempt(operation, deadlineMs);
      if (result.code !== Code.Ok) result = await this.retried(operation, result, deadlineMs);
      window.leave(admission, result.code === Code.Ok ? answerBytes(result) : null);
    }
    if (this.key === undefined) gateway.numbering.resolve(operation.clientSequence);
    gateway.inbound.counts.add(operation, result.code, clock.now() - beganMs);
    if (gateway.audit !== null) {
      new AuditedOperations(gateway.inbound, gateway.audit, call.sender).record(operation, result);
    }
    if (result.code !== Code.Ok) throw KvsError.ofResult(result);
    return read(result);
  }

  /** Gives the memory of the call back. */
  close(): void {
    this.isClosed = true;
    this.scans?.close();
    this.release();
  }

  /** Stops counting the pages that the call has received so far. */
  release(): void {
    this.pages?.forEach((bytes) => this.call.memory.add(-bytes));
    this.pages = null;
  }

  private get isOver(): boolean {
    return this.isClosed || this.call.cancelled;
  }

  private deadlineFor(timeoutMs: number): number {
    const ownMs = Math.min(timeoutMs, timeLeftOf(this.call.sender));
    return Math.min(this.deadlineMs, clock.now() + ownMs);
  }

  private enter(window: WorkWindow, operation: Operation): Promise<WindowPlace | null> {
    const endMs = this.deadlineFor(LIMITS.timeoutMs);
    return window.enter(operation, () => this.isWanted(endMs));
  }

  /** Numbers a write, and gives up its former number. */
  private number(draft: Draft<Operation>): void {
    const { numbering, view } = this.views;
    if (this.key !== undefined) draft.clientSequence = this.key.clientSequence;
    else {
      numbering.resolve(draft.clientSequence);
      numbering.assign(draft, view?.epoch ?? 1);
    }
  }

  private async retried(operation: Operation, first: Result, deadlineMs: number): Promise<Result> {
    let result = first;
    let isUncertain = false;
    for (let retries = 0; ; retries += 1) {
      const pauseMs = backoffMs(retries, BACKOFF_MS);
      const isBeforeLoss = result.code === Code.StaleEpoch;
      // A caller that numbers its own writes may have sent this one before, in another call.
      isUncertain ||= isBeforeLoss && operation.firstEpoch === 0;
      if (isBeforeLoss && !isUncertain && result.epoch > operation.firstEpoch) {
        const draft: Draft<Operation> = operation;
        draft.firstEpoch = result.epoch;
      } else if (isOvertaken(result) && !isUncertain && this.key === undefined) {
        if (!this.isWanted(deadlineMs - pauseMs)) break;
        this.number(operation);
      } else if (!this.mayRetry(result, deadlineMs - pauseMs)) break;
      isUncertain ||= !CODES[result.code].noEffect;
      await sleep(pauseMs);
      result = await this.attempt(operation, deadlineMs);
    }
    return isUncertain ? afterUncertainty(operation, result) : result;
  }

  private mayRetry({ code }: Result, latestMs: number): boolean {
    const { retryable, noEffect } = CODES[code];
    // A second attempt of a causal write would get another clock, and be a second write.
    return retryable && (!this.isCausal || noEffect) && this.isWanted(latestMs);
  }

  private isWanted(latestMs: number): boolean {
    return clock.now() < latestMs && !this.isOver && !this.call.sender.isOver();
  }

  /**
   * Waits until a further operation of the call may begin, and counts it for the quota. Returns its
   * refusal if it may not.
   */
  private async turn(timeoutMs: number): Promise<Result | null> {
    const { quota, sender } = this.call;
    // This server may answer at once, so a loop of requests would block the event loop.
    if (clock.now() - this.turnMs < RARE_MS) await scheduler.turn(this.call.memory);
    this.turnMs = clock.now();
    const deadlineMs = this.deadlineFor(timeoutMs);
    for (let late = refused(Code.Unavailable, 'the call did not finish in time'); ;) {
      if (sender.isOver()) return refused(Code.NotAllowed, IS_OVER);
      const leftMs = deadlineMs - clock.now();
      if (leftMs <= 0 || this.isOver) return late;
      const waitMs = quota === null ? 0 : quota.admit() === null ? quota.waitMs : RETRY_MS;
      if (waitMs === 0) break;
      late = refused(
        Code.Overloaded,
        "the client has used up its share of this server's resources",
      );
      await sleep(Math.ceil(Math.min(waitMs, leftMs)));
    }
    quota?.take(1, 0);
    return null;
  }

  private attempt(operation: Operation, deadlineMs: number): Promise<Result> {
    const { attempts } = this.views;
    const sent = readdressed(operation, 0, Math.max(1, Math.round(deadlineMs - clock.now())), 0);
    return new Promise((resolve) => {
      const answer = (_: number, result: Result): void => resolve(this.kept(sent, result));
      const answers = { from: this.call.memory, answer };
      if (!isOfBucket(sent.kind)) attempts.submit([sent], IDS, answers);
      else {
        this.scans ??= new ScanQueue(this.call.memory, attempts, () => 0);
        this.scans.add(sent, 0, answers);
        this.scans.begin();
      }
    });
  }

  /** Counts the memory of a page. Without room the page is dropped, and read again later. */
  private kept(operation: Operation, result: Result): Result {
    const { kind, bucket, ordered: request } = operation;
    const isPage = (isOfBucket(kind) || request !== null) && !isWrite(operation);
    if (!isPage || this.isClosed) return result;
    const { memory } = this.call;
    const source = isOfBucket(kind) ? (this.views.view?.rows[bucket]?.log ?? 0) : request!.type;
    const bytes = answerBytes(result);
    this.pages ??= new Map();
    memory.add(-(this.pages.get(source) ?? 0));
    const hasCapacity = bytes === 0 || memory.take(bytes);
    this.pages.set(source, hasCapacity ? bytes : 0);
    return hasCapacity ? result : refused(Code.Overloaded, NO_MEMORY);
  }
}
