// A call waits for earlier ones on its keys (call-order.ts), and then for space in its lane
// (lanes.ts). The router then sends it until it has an answer or its timeout expires (timeout.ts).
// Which server: server-routes.ts. When to try again: attempts.ts. What to report: outcomes.ts.
//
// Example: a `set` with the default timeout, whose primary A freezes.
//
//      0 ms  `submit`    No call precedes it, so `send` numbers it, and gives attempt 1 to A.
//   1000 ms  `sweep`     The attempt is late, but stays open. `mayHedge` allows attempt 2, with the
//                        same number. It goes through B, because the link to A may be down.
//   1200 ms  `onView`    C is the new primary, and gets attempt 3 at once.
//   1300 ms  `onResult`  C answers Ok, and the call is finished. Later answers are dropped.
//
// Had C refused the write, the call would wait for attempts 1 and 2, which may have succeeded. With
// one of them still open after 5 s without progress, `giveUp` would report OUTCOME_UNKNOWN.
import { Code } from '../core/common/codes.js';
import {
  isLongPoll,
  isWrite,
  keepsAlive,
  type Operation,
  refused,
  type Result,
} from '../core/common/operation.js';
import { isOfBucket, OperationKind } from '../core/common/operation-kinds.js';
import { WindowMap } from '../core/common/window-map.js';
import { bucketOf } from '../core/view/key-location.js';
import { namespaceNumbered, namespaceOf, namespaceText } from '../core/view/namespace.js';
import { isUp, type LogRow, type View } from '../core/view/view.js';
import { backoffMs } from '../runtime/backoff.js';
import { clock, type Timer } from '../runtime/clock.js';
import { type Credentials, PLAIN } from '../transport/security/credentials.js';
import type { LinkBroken } from '../transport/streams/exchange-client.js';
import * as attempts from './attempts.js';
import { Call, type ResultReceiver, type Views } from './call.js';
import { CallOrder, type CallSender, putBehind } from './call-order.js';
import { type Lane, Lanes } from './lanes.js';
import { Links } from './links.js';
import { isOvertaken, Numbering } from './numbering.js';
import { afterRefusal, reasonFor, withoutAnswer } from './outcomes.js';
import { ServerRoutes } from './server-routes.js';
import { closedError } from './signals.js';
import { Timeout } from './timeout.js';
import { isCausal, WriteClock } from './write-clock.js';

/**
 * Minimum interval between two scans for calls to retry or to time out, ms. It grows with the
 * number of open calls.
 */
const SWEEP_MS = { least: 25, perCall: 1 / 1000 } as const;
/**
 * If the timer fires at least this late, ms, the event loop counts as blocked. The router then
 * reads buffered answers for at most this long before it checks timeouts.
 */
const BLOCKED_MS = 1000;

export class Router implements CallSender<Call> {
  /**
   * Assigns the client id and the request numbers by which servers deduplicate writes. All handles
   * of a connection share it.
   */
  readonly numbering = Numbering.take();
  readonly order = new CallOrder<Call>(this);
  readonly routes: ServerRoutes;
  private readonly links: Links;
  private readonly lanes = new Lanes<Call>();
  private readonly writeClock = new WriteClock();
  private readonly calls = new WindowMap<Call>();
  private lastCall = 0;
  /**
   * Fires when the next call must be retried or timed out. Does not keep an idle client's process
   * running.
   */
  private timer: Timer | null = null;
  private timerMs = Infinity;
  /** The lane (a queue of calls for the same logs) that `release` is sending from right now. */
  private releasing: Lane<Call> | null = null;
  /** Address of the server whose successful answer is being handled right now; otherwise ''. */
  private answering = '';
  private isClosed = false;
  private isUnref = false;

  constructor(
    private readonly views: Views,
    /** If not empty, all operations go to these servers, which forward them to the primaries. */
    gateways: readonly string[],
    credentials: Credentials = PLAIN,
  ) {
    this.links = new Links(credentials, [...gateways, ...(views.entries ?? [])]);
    this.routes = new ServerRoutes(this.links, views, gateways);
  }

  /**
   * Starts a call, and returns its number for `abort`. The router may modify `operation`. Throws if
   * the router is closed. With `isOrdered` false, the call does not wait for earlier calls on its
   * keys (D8): the read and write inside an `update` would otherwise wait for that `update`.
   */
  submit(
    operation: Operation,
    receiver: ResultReceiver,
    isOrdered = true,
    now = clock.now(),
  ): number {
    if (this.isClosed) throw closedError();
    const { view } = this.views;
    const { timeout = new Timeout(operation.timeoutMs, now) } = receiver;
    const isKeyed = view !== null && !isOfBucket(operation.kind);
    const bucket = isKeyed ? bucketOf(operation.key, view) : operation.bucket;
    const lane = this.lanes.of(operation, bucket, view);
    const number = ++this.lastCall;
    const call = new Call(number, operation, receiver, timeout, isOrdered, bucket, lane, this);
    if (this.calls.size === 0 && !this.isUnref) this.timer?.ref();
    this.calls.set(number, call);
    if ((!isOrdered || this.order.admit(call)) && lane.admit(call)) this.send(call, now);
    else this.wakeFor(call, now);
    return number;
  }

  find(number: number): Call | undefined {
    const call = this.calls.get(number);
    return call?.isOrdered === true ? call : undefined;
  }

  mayFollow(call: Call, before: Call): boolean {
    const { operation, bucket, lane } = call;
    const { view } = this.views;
    if (view === null || before.open === 0 || !lane.mayPipeline(call)) return false;
    const isGet = operation.kind === OperationKind.Get;
    if (!isWrite(operation) && (!isGet || isCausal(operation, view))) return false;
    return view.rows[bucket]?.log === view.rows[before.bucket]?.log;
  }

  begin(call: Call, before: readonly Call[]): void {
    if (this.isClosed) return;
    const now = clock.now();
    if (call.place!.hasStalled !== true) call.timeout.progressMs = now;
    if (call.finalRefusal !== null) return this.wakeFor(call, now);
    // The server of this call has just answered an earlier call, so the server is slow, not down.
    // Waits longer for it, because resending calls would slow it further.
    if (call.open === 1 && call.attempts === 1 && call.address === this.answering) {
      call.dueMs = now + attempts.ATTEMPT_MS;
      return this.wakeFor(call, now);
    }
    if (attempts.isTooLate(call, now)) return this.timeOut(call);
    call.leastClock = putBehind(call, before, call.isUnsure);
    if (call.open === 0) call.attempts = 0;
    // If earlier calls on the same keys are still in flight, this call goes to the same server,
    // because a single stream keeps them in order.
    if (before.length > 0) this.send(call, now, before[0]!.address);
    else if (call.link !== null || call.lane.admit(call)) this.send(call, now);
    else this.wakeFor(call, now);
  }

  /** Fails a call as if its timeout had expired. */
  abort(number: number): void {
    const call = this.calls.get(number);
    if (call !== undefined) this.giveUp(call, 'the call was aborted');
  }

  /**
   * Fails the open calls as if they had timed out. Watches and lease renewals are spared, unless
   * the router is closed.
   */
  fail(reason: string): void {
    const calls = Array.from(this.calls.entries(), ([, call]) => call);
    // Newest first, because finishing a call would send the calls that wait for it.
    for (const call of calls.toSorted((one, other) => other.number - one.number)) {
      if (this.isClosed || failsFast(call.operation)) this.giveUp(call, reason);
    }
  }

  /** From now on, calls do not keep the process running. */
  unref(): void {
    this.isUnref = true;
    this.timer?.unref();
  }

  close(): void {
    if (!this.isClosed) this.numbering.release();
    this.isClosed = true;
    this.fail('the client was closed');
    clock.clear(this.timer);
    this.timer = null;
    this.timerMs = Infinity;
    this.links.close();
  }

  /**
   * Call with each new view. Resends at once the calls whose bucket has a new primary, because a
   * frozen server would never answer them. Fails the watches of deleted namespaces.
   */
  onView(view: View): void {
    const now = clock.now();
    for (const [, call] of this.calls.entries()) {
      const space = call.isLongPoll && namespaceNumbered(view, namespaceOf(call.operation.key));
      if (space && space.deleted && call.open > 0) {
        this.finish(call, refused(Code.WrongNamespace, `${namespaceText(space.name)} was deleted`));
      }
      const row = view.rows[call.bucket];
      if (call.isEnded || call.dueMs === Infinity || row === undefined) continue;
      const isMisdirected = call.finalRefusal === null && this.routes.isMisdirected(call, view);
      if (call.row !== undefined && hasFailedOver(call.row, row, view)) {
        call.lane.progressMs = now;
        call.row = row;
      }
      if (!isMisdirected) continue;
      if (call.place !== null) call.place.isUrgent = true;
      this.sendAgain(call, now, true);
      call.mainLink = call.link;
    }
    this.routes.onView(view);
  }

  onResult(call: Call, result: Result, address: string, now = clock.now()): void {
    const { views } = this;
    const { lane } = call;
    if (result.epoch > (views.view?.epoch ?? 0)) views.newer(result.epoch, address);
    if (lane.silences.size > 0) lane.silences.delete(address);
    // The client had concluded that another cluster has replaced its own at the same addresses.
    // This answer is from its own cluster, so that conclusion is checked again.
    if (views.replaced !== undefined) views.revalidate();
    if (call.isEnded) return;
    if (result.code === Code.Ok) {
      lane.onAnswered(call, now);
      attempts.noteSuccess(call, address, now);
      if (call.attempts > 1) this.routes.onServed(address);
      this.answering = address;
      this.finish(call, result);
      this.answering = '';
      return;
    }
    attempts.noteRefusal(call, result, views.view?.epoch ?? 0);
    // A refusal that is not retried still shows that the servers work, so it extends the timeouts
    // of the other calls in the lane. CONFLICT does not, because a silent server can cause it.
    if (call.finalRefusal === result && result.code !== Code.Conflict) lane.onAnswered(call, now);
    // The server reports that the transaction is still queued for a key. That counts as progress,
    // which extends the timeout.
    if (result.more) lane.progressMs = now;
    if (result.code === Code.StaleClock) this.writeClock.correct(result.version);
    this.afterFailure(call, now);
  }

  onBroken(call: Call, broken: LinkBroken, address: string): void {
    const now = clock.now();
    if (broken.isForeign === true && !this.routes.isBypassed(address)) this.views.suspect(address);
    attempts.noteBreak(call, broken, now, this.views.replaced);
    if (call.place !== null) call.place.isUrgent = true;
    this.routes.onBroken(address, broken.why);
    this.views.revalidate();
    if (!call.isEnded) this.afterFailure(call, now);
  }

  /**
   * Called when the connection of a long poll (a request that waits for changes) has gone silent.
   * Makes the poll due for a retry, because its server may be unreachable or frozen (H1).
   */
  onSilent(call: Call): void {
    call.dueMs = -Infinity;
    if (!call.isEnded) this.wakeFor(call, clock.now());
  }

  /** Sends an attempt, by default to the server that `ServerRoutes` chooses. */
  private send(call: Call, now: number, to = this.routes.choose(call, false)): void {
    const { view } = this.views;
    const { operation } = call;
    call.lane.enter(call);
    if (to === null) call.dueMs = now + attempts.BACKOFF_MS.most;
    else {
      if (isWrite(operation)) {
        if (operation.clientSequence === 0) this.numbering.assign(operation, view?.epoch ?? 1);
        if (isCausal(operation, view)) this.writeClock.stamp(call);
      }
      attempts.noteAttempt(call, now);
      call.row = view?.rows[call.bucket];
      call.link = this.links.to(to, view?.clusterId, keepsAlive(operation));
      if (call.open === 1) call.mainLink = call.link;
      call.link.submit(call);
    }
    this.wakeFor(call, now);
  }

  /**
   * Retries a call. With `isDirect` it goes straight to the primary, not through another server.
   */
  private sendAgain(call: Call, now: number, isDirect = false): void {
    if (!this.returnToOrder(call)) this.send(call, now, this.routes.choose(call, isDirect));
  }

  /**
   * If the call was sent while earlier calls on its keys were in flight, makes it wait for them
   * before its retry, and returns true. `CallOrder` resumes it through `begin`.
   */
  private returnToOrder({ place }: Call): boolean {
    return place !== null && this.order.recall(place);
  }

  /**
   * Sends the queued calls of a lane (the calls for the same logs) while its flow-control window
   * has space. Fails calls that are too close to their deadline.
   */
  private release(lane: Lane<Call>): void {
    const outer = this.releasing;
    if (outer === lane || this.isClosed) return;
    this.releasing = lane;
    for (let call; (call = lane.next()) !== undefined;) {
      const now = clock.now();
      const { latestMs, stallMs } = call.timeout;
      const isShort = latestMs - now < Math.min(lane.neededMs, stallMs / 2);
      if (isShort || attempts.isTooLate(call, now)) this.timeOut(call);
      else this.send(call, now);
      if (call.place !== null) this.order.onSent(call.place);
    }
    this.releasing = outer;
  }

  /** Handles a failed attempt: waits for other open attempts, reports the refusal, or retries. */
  private afterFailure(call: Call, now: number): void {
    if (call.finalRefusal !== null) {
      const outcome = afterRefusal(call, call.finalRefusal);
      if (outcome === null) return;
      if (call.mayHaveEffect || !this.refresh(call, outcome)) return this.finish(call, outcome);
      call.finalRefusal = null;
      return this.sendAgain(call, now);
    }
    if (this.returnToOrder(call)) {
      if (call.open > 0) return;
      // The call now waits for an earlier call. It gives up its slot among the calls in flight,
      // because the earlier call may need that slot to be sent.
      call.lane.leave(call);
      this.release(call.lane);
    } else if (call.open === 0) {
      if (attempts.isTooLate(call, now)) return this.timeOut(call);
      call.dueMs = now + backoffMs(call.attempts, attempts.BACKOFF_MS);
      this.wakeFor(call, now);
    }
  }

  /**
   * Prepares a retry if the write's timestamp, epoch or request number was refused as stale.
   * Returns false for any other refusal.
   */
  private refresh(call: Call, refusal: Result): boolean {
    const { operation } = call;
    if (refusal.code === Code.StaleClock) this.writeClock.discard(call);
    else if (refusal.code === Code.StaleEpoch) operation.firstEpoch = refusal.epoch;
    else if (isOvertaken(refusal) && operation.client === this.numbering.id) {
      this.numbering.resolve(operation.clientSequence);
      operation.clientSequence = 0;
    } else return false;
    return true;
  }

  /** Makes sure that the timer fires by the time the call must be retried or timed out. */
  private wakeFor(call: Call, now: number): void {
    this.wakeAt(nextCheckOf(call), now);
  }

  private wakeAt(dueMs: number, now: number): void {
    if (dueMs >= this.timerMs) return;
    const leastMs = SWEEP_MS.least + SWEEP_MS.perCall * this.calls.size;
    const delayMs = Math.ceil(Math.max(leastMs, dueMs - now));
    if (now + delayMs >= this.timerMs) return;
    clock.clear(this.timer);
    this.timerMs = now + delayMs;
    this.timer = clock.setTimeout(() => this.onTimer(), delayMs);
    if (this.isUnref) this.timer.unref();
  }

  /**
   * Runs `sweep`, which times calls out. If the application has blocked the event loop, answers may
   * be waiting in the sockets, so the sweep is delayed while data keeps arriving, for at most the
   * duration of the block.
   */
  private onTimer(): void {
    const firedMs = clock.now();
    const lateMs = Math.min(firedMs - this.timerMs, BLOCKED_MS);
    if (lateMs === BLOCKED_MS)
      for (const lane of this.lanes.all.values()) lane.progressMs = firedMs;
    const read = (isArriving: boolean): void => {
      const now = clock.now();
      if (!isArriving || now + SWEEP_MS.least >= firedMs + lateMs) {
        clock.setImmediate(() => this.sweep(now));
      } else {
        const look = (): void => clock.setImmediate(() => read(this.links.heardMs >= now));
        this.timer = clock.setTimeout(look, SWEEP_MS.least);
      }
    };
    read(true);
  }

  /**
   * Retries overdue calls, and fails those past their deadline. Compares with `readMs`, when the
   * sockets were last read, so that a call does not time out while its answer is unread.
   */
  private sweep(readMs: number): void {
    this.timer = null;
    this.timerMs = Infinity;
    const now = clock.now();
    let nextMs = Infinity;
    for (const [, call] of this.calls.entries()) {
      call.lane.progressMs = Math.max(call.lane.progressMs, call.transferMs);
      if (readMs >= call.dueMs && call.place?.isWaiting !== true) this.onDue(call, readMs, now);
      if (readMs >= call.deadlineMs) this.timeOut(call);
      if (!call.isEnded) nextMs = Math.min(nextMs, nextCheckOf(call));
    }
    for (const lane of this.lanes.all.values()) this.release(lane);
    this.lanes.dropUnused(now);
    if (nextMs < Infinity) this.wakeAt(nextMs, now);
  }

  /** Handles a call whose backoff has elapsed, or whose attempt is overdue. */
  private onDue(call: Call, readMs: number, now: number): void {
    const { lane, mainLink, open } = call;
    lane.progressMs = Math.max(lane.progressMs, mainLink?.servedLateMs ?? -Infinity);
    if (open > 0) {
      lane.onLate(now);
      this.views.late?.();
    }
    if (call.finalRefusal !== null || readMs >= call.deadlineMs) return;
    if (open === 0 || attempts.mayHedge(call, this.views.view, now)) this.sendAgain(call, now);
  }

  private timeOut(call: Call): void {
    const { place, timeout } = call;
    if (place !== null && !place.isWaiting && timeout.isExtensible) place.hasStalled = true;
    if (!call.isEnded) this.giveUp(call, reasonFor(call, this.views, this.routes.trouble));
  }

  private giveUp(call: Call, reason: string): void {
    this.finish(call, withoutAnswer(call, this.views, reason));
  }

  private finish(call: Call, result: Result): void {
    if (call.isEnded) return;
    const { operation, receiver, place, lane } = call;
    call.isEnded = true;
    this.calls.delete(call.number);
    if (this.calls.size === 0) this.timer?.unref();
    if (operation.client === this.numbering.id) this.numbering.resolve(operation.clientSequence);
    // The timeout runs from the lane's last progress. Stores that time in the `Timeout` object,
    // which the caller may reuse for its next request.
    call.timeout.progressMs = Math.max(call.timeout.progressMs, lane.progressMs);
    lane.calls -= 1;
    lane.leave(call);
    receiver.done(result);
    if (place !== null && result.code === Code.Conflict && receiver.onConflict !== undefined) {
      this.order.keep(place);
      receiver.onConflict(place);
    } else if (place !== null) this.order.end(place, result);
    this.release(lane);
  }
}

/**
 * True for the operations that the client option `failFast` fails during an outage: all but watches
 * and lease renewals.
 */
export function failsFast(operation: Operation): boolean {
  return !isLongPoll(operation) && operation.ordered?.type !== 'renew';
}

/**
 * True if a replica has left the log since `before`, and the log can commit again. Calls to the log
 * then get more time, because requests have piled up during the failover (R3).
 */
function hasFailedOver(before: LogRow, { replicas, floor }: LogRow, view: View): boolean {
  const isAvailable = replicas.length >= floor && isUp(view, replicas[0] ?? 0);
  return isAvailable && !before.replicas.every((server) => replicas.includes(server));
}

function nextCheckOf({ place, finalRefusal, deadlineMs, dueMs }: Call): number {
  const mayBeSent = place?.isWaiting !== true && finalRefusal === null;
  return mayBeSent ? Math.min(deadlineMs, dueMs) : deadlineMs;
}
