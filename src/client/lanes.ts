import { Heap } from '../core/common/heap.js';
import type { BucketId } from '../core/common/ids.js';
import { isWrite, keepsAlive, keysOf, type Operation } from '../core/common/operation.js';
import { isOfBucket } from '../core/common/operation-kinds.js';
import { memoryOf } from '../core/server/open-operations.js';
import { logFor } from '../core/view/log-layout.js';
import type { View } from '../core/view/view.js';
import { STREAM_LIMITS } from '../transport/limits.js';
import type { OrderedCall } from './call-order.js';
import type { Timeout } from './timeout.js';

/** See `Call`. */
interface LaneCall extends OrderedCall {
  readonly timeout: Timeout;
  readonly isEnded: boolean;
  readonly isLongPoll: boolean;
  readonly firstSentMs: number;
  cost: number;
}

/**
 * The least size of a window, in KiB; a small call counts as 1. It shrinks while calls take longer
 * than `targetMs`. Open transactions across logs wait for each other's locks, so there are fewer,
 * and they need more time to commit in large groups.
 */
const ONE_LOG = { least: 1024, targetMs: 500 };
const ACROSS_LOGS = { least: 64, targetMs: 2000 };
const MOST = STREAM_LIMITS.outstanding;
/** Without progress for this time, the open calls may wait for keys that others do not need, ms. */
const STUCK_MS = 1000;

/**
 * The calls of a client that need the same logs in the same way. A window limits those that are
 * under way by the time that they take (TCP Vegas, Brakmo and Peterson 1995): it doubles in each
 * round of prompt calls, and halves in each round of slow ones. The others are the backlog. They
 * wait here, oldest first, without a number or a lock. Their timeouts bound the backlog.
 */
export class Lane<Call extends LaneCall> {
  /**
   * When the servers last made progress, monotonic ms. That is a final answer to a call of the
   * lane, a report that a transaction is queued, a completed failover, or a late answer or a slow
   * transfer on the same stream. So is the end of a pause in which this process could not read.
   */
  progressMs = -Infinity;
  /** Time that a call which is sent now should have left, ms. */
  neededMs = 0;
  /** Number of calls that have not finished. */
  calls = 0;
  /** By address: servers that answer none of the calls although some are late. See `mayHedge`. */
  readonly silences = new Map<string, { probes: number; nextMs: number; isBypassed: boolean }>();
  private used = 0;
  private limit: number;
  private widenedMs = -Infinity;
  /** Calls that have finished stay until they are first. */
  private readonly backlog = new Heap<Call>(isOlder);

  constructor(private readonly window: typeof ONE_LOG) {
    this.limit = window.least;
  }

  /** True if the call may join the pipeline of its key. Pipelines may fill a second window. */
  mayPipeline(call: Call): boolean {
    const { first = call } = this.backlog;
    return call.cost > 0 || (this.used < 2 * this.limit && !isOlder(first, call));
  }

  /** Returns true if the call may be sent now. Otherwise `next` returns it later. */
  admit(call: Call): boolean {
    const mayGo = (this.backlog.first === undefined && this.used < this.limit) || call.isLongPoll;
    if (!mayGo) this.backlog.add(call);
    return mayGo;
  }

  /** Removes and returns the oldest call of the backlog, if the window has room. */
  next(): Call | undefined {
    const { backlog } = this;
    while (backlog.first?.isEnded === true) backlog.removeFirst();
    const call = this.used < this.limit ? backlog.first : undefined;
    if (call !== undefined) backlog.removeFirst();
    return call;
  }

  /** Counts a call that is sent, once. A long poll is no work while it waits. */
  enter(call: Call): void {
    if (call.cost > 0 || call.isLongPoll) return;
    call.cost = memoryOf(call.operation) >> 10;
    this.used += call.cost;
  }

  leave(call: Call): void {
    this.used -= call.cost;
    call.cost = 0;
  }

  /** Call with a final answer. */
  onAnswered({ cost, firstSentMs }: Call, now: number): void {
    this.progressMs = now;
    if (cost === 0) return;
    const { targetMs } = this.window;
    const tookMs = now - firstSentMs;
    this.neededMs = Math.min(2 * tookMs, targetMs);
    if (tookMs > targetMs) this.limit = Math.max(this.window.least, this.limit - cost / 2);
    else if (this.backlog.first !== undefined) {
      // Near the target, doubling would overshoot it.
      this.limit = Math.min(MOST, this.limit + (2 * tookMs < targetMs ? cost : cost / 4));
    }
  }

  /** Call for a late call. Lets further ones pass those that are stuck, once in `STUCK_MS`. */
  onLate(now: number): void {
    if (now - Math.max(this.progressMs, this.widenedMs) < STUCK_MS) return;
    this.widenedMs = now;
    if (this.backlog.first !== undefined)
      this.limit = Math.min(MOST, this.used + this.window.least);
  }
}

/**
 * The lanes of a client. Each set of logs has its own, so that a stalled log holds up no other one.
 * Reads, writes and pages of ranges do not wait for each other, nor what `keepsAlive` for them.
 */
export class Lanes<Call extends LaneCall> {
  readonly all = new Map<number | string, Lane<Call>>();

  of(operation: Operation, bucket: BucketId, view: View | null): Lane<Call> {
    const kind = keepsAlive(operation) ? 2 : isOfBucket(operation.kind) ? 4 : 0;
    const own = 8 * (view?.rows[bucket]?.log ?? 0) + kind + Number(isWrite(operation));
    const logs = logsOf(operation, view);
    const name = logs === '' ? own : `${own % 8} ${logs}`;
    const lane = this.all.get(name) ?? new Lane<Call>(logs === '' ? ONE_LOG : ACROSS_LOGS);
    if (lane.calls++ === 0) this.all.set(name, lane);
    return lane;
  }

  dropUnused(now: number): void {
    for (const [name, { calls, progressMs }] of this.all) {
      if (calls === 0 && now - progressMs >= STUCK_MS) this.all.delete(name);
    }
  }
}

/** Names the logs of an operation on several keys; '' if there is only one. */
function logsOf(operation: Operation, view: View | null): string {
  if ((operation.writes ?? operation.reads) === null || (view?.logs.size ?? 0) < 2) return '';
  const logs = new Set(keysOf(operation).map((key) => logFor(key, view!)));
  return logs.size < 2 ? '' : Array.from(logs).toSorted().join();
}

/** A further request of a call has the age of that call. */
function isOlder(one: LaneCall, other: LaneCall): boolean {
  return (one.timeout.beganMs - other.timeout.beganMs || one.number - other.number) < 0;
}
