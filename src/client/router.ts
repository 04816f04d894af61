// Example: a `set` with a timeout of 5 s, whose primary A freezes. States: see `CallState`.
//
//      0 ms  `submit`    No earlier call uses the key, so `send` gives attempt 1 to A.
//   1000 ms  `sweep`     The attempt is late, but stays open. `mayCopy` allows attempt 2, with the
//                        same number. It goes through B, because the link to A may be cut.
//   1200 ms  `onView`    C is the new primary, and gets attempt 3 at once.
//   1300 ms  `onResult`  C answers Ok, and the call has `ended`. Later answers are dropped.
//
// Had C denied the write, the call would be `refused`, and wait for attempts 1 and 2, which may
// have succeeded. With one of them still open at 5000 ms, `giveUp` would report OUTCOME_UNKNOWN.
import { backoffMs } from '../runtime/backoff.js';
import { clock, type Timer } from '../runtime/clock.js';
import type { BucketId, Epoch, LogId, Ordinal } from '../core/common/ids.js';
import { holdersOf } from '../core/causal/gossip.js';
import {
  afterUncertainty,
  type Draft,
  isLongPoll,
  isRecordedAbort,
  isWrite,
  type Operation,
  refused,
  type Result,
  sizeOf,
  stamped,
} from '../core/common/operation.js';
import { isOfBucket, OperationKind } from '../core/common/operation-kinds.js';
import { Mode, namespaceNumbered, namespaceOf, namespaceText } from '../core/view/namespace.js';
import { bucketOf } from '../core/view/key-location.js';
import { getOrAdd } from '../core/common/get-or-add.js';
import { WindowMap } from '../core/common/window-map.js';
import { Code, CODES } from '../core/common/codes.js';
import { LIMITS } from '../core/common/limits.js';
import { slownessOf } from '../core/view/slow-members.js';
import { isUp, type LogRow, type Member, remainingMembers, type View } from '../core/view/view.js';
import { WriteClock } from './write-clock.js';
import { perProcess } from '../runtime/this-process.js';
import { type Credentials, PLAIN } from '../transport/security/credentials.js';
import { type Asker, LARGE_BYTES, type LinkBroken } from '../transport/streams/exchange-client.js';
import {
  CallOrder,
  type CallSender,
  operationBehind,
  type OrderedCall,
  type CallPlace,
} from './call-order.js';
import { CallWindow, type WindowedCall } from './call-window.js';
import { refusalIn, silenceIn } from './causes.js';
import { Links } from './links.js';
import { Numbering } from './numbering.js';
import { ServerRoutes } from './server-routes.js';
import { closedError } from './signals.js';

/** Time for the answer of a server, before others are tried. */
const ATTEMPT_MS = 1000;
/** Shortest interval between two checks for due calls. */
const SWEEP_MS = 25;
/** Most time for reading what has arrived while the event loop was blocked. */
const CATCH_UP_MS = 1000;
/** A patient `setr` asks for its progress in this time before its deadline. */
const PROGRESS_MS = 2 * ATTEMPT_MS;
/** Time before the deadline that is reserved for the answer. */
const ANSWER_MS = 100;
/** Share of the timeout that is reserved for the answer, because a busy machine is late. */
const ANSWER_SHARE = 0.1;
const ANSWER_MOST_MS = 1000;
const AVOID_MS = 2000;
/** A user that no server knows for this time is refused. */
const DENIED_MS = 500;
const CLOSED = 'the client was closed';
const WAITED = 'the call waited for an earlier call of this client on the key';
const HELD = 'the call waited for earlier transactions of this client, and was not sent';
/** Pauses between the probes of a silent server. They double. */
const PROBE_MS = { least: SWEEP_MS / 2, most: 200 } as const;
const BACKOFF_MS = { least: 25, most: 400 } as const;
/** Number of clocks that a causal write tries before it counts as concurrent with the later one. */
const CLOCKS_TRIED = 3;

/** Receives the outcome of an operation, once. */
export interface ResultReceiver {
  done(result: Result): void;
  /** True if the timeout begins again while the call waits in a queue: see `renew`. */
  readonly isPatient?: boolean;
  /** Takes over the place of a transaction that has had a conflict, in order to repeat it. */
  readonly onConflict?: ((place: CallPlace) => void) | undefined;
}

/** The time in which a server answers no read, or no write, although such calls are late. */
interface Silence {
  probes: number;
  /** When the next probe may be sent, monotonic ms. */
  nextMs: number;
  /** True if another server has answered a probe, so the link to this one may be cut. */
  isBypassed: boolean;
}

/**
 * trying → refused: an attempt is refused for good, but another open one may still succeed.
 * refused → trying: the refusal only asks for a later clock or epoch (`repeat`).
 * trying, refused → ended: the outcome is reported (`finish`).
 * Only a `trying` call is sent, and only while its `place` does not wait for earlier calls, and it
 * has no `ticket` in the queue of the window.
 */
type CallState = 'trying' | 'refused' | 'ended';

/**
 * unsent → sent: the first attempt.
 * sent → silent: the server of a long poll misses a ping, so the attempt is late at once.
 * silent → sent: the wait for an answer begins again (`waitFrom`).
 */
type Contact = 'unsent' | 'sent' | 'silent';

/** One operation until its outcome is reported. Receives the results of its attempts. */
class Call implements Asker, OrderedCall, WindowedCall {
  state: CallState = 'trying';
  contact: Contact = 'unsent';
  place: CallPlace | null = null;
  /** The window of transactions that the call has entered. */
  window: CallWindow<Call> | null = null;
  ticket = 0;
  isCounted = false;
  /** Attempts since the call got its turn, and how many of them are unanswered. */
  attempts = 0;
  open = 0;
  /** The server, the row of the view, the timeout and the call's deadline at the last attempt. */
  address = '';
  row: LogRow | undefined = undefined;
  timeoutMs = 0;
  sentDeadlineMs = 0;
  firstSentMs = 0;
  /** Time of the next attempt; Infinity if none is planned. */
  retryMs = 0;
  /** True if an attempt that is no longer open may have taken effect, or still may. */
  mayHaveEffect = false;
  /** Only one failover renews the timeout, because many in a row are an outage. */
  hasSeenFailover = false;
  /** Why the call is `refused`. */
  finalRefusal: Result | null = null;
  /** The last refusal of any attempt, which explains a timeout. */
  lastRefusal: Result | null = null;
  /** When a server first did not know the user. */
  deniedMs: number | null = null;
  /** Number of clocks of a causal write that were refused as too early. */
  refusedClocks = 0;
  /** A causal write needs a later clock than this one. */
  leastClock = 0;
  /** The silence for which the call was last sent as a probe. */
  probed: Silence | null = null;
  /** An attempt is late this long after `waitingSinceMs`. Another may then be sent in parallel. */
  readonly patienceMs: number;
  deadlineMs: number;
  readonly latestDeadlineMs: number;

  constructor(
    readonly number: number,
    /** The operation as the next attempt sends it. */
    public operation: Operation,
    readonly outcome: ResultReceiver,
    readonly isOrdered: boolean,
    public waitingSinceMs: number,
    private readonly router: Router,
  ) {
    const { ordered, isQueued, timeoutMs } = operation;
    // The server answers a watch when a key changes, or when this time is over.
    const waitMs = ordered !== null && 'waitMs' in ordered ? ordered.waitMs : 0;
    // A second attempt of a queued get would take a turn that no update uses.
    this.patienceMs = ATTEMPT_MS + (isQueued && !isWrite(operation) ? timeoutMs : waitMs);
    this.deadlineMs = waitingSinceMs + timeoutMs;
    this.latestDeadlineMs = waitingSinceMs + (outcome.isPatient ? LIMITS.timeoutMs : timeoutMs);
  }

  get bucketEpoch(): Epoch {
    return this.row?.epoch ?? 0;
  }

  get isLongPoll(): boolean {
    return this.patienceMs > ATTEMPT_MS;
  }

  refuse(refusal: Result): void {
    if (this.state === 'trying') this.state = 'refused';
    this.finalRefusal = refusal;
  }

  waitFrom(now: number): void {
    if (this.contact === 'silent') this.contact = 'sent';
    this.waitingSinceMs = now;
  }

  onSilent(address: string): void {
    if (address === this.address) this.router.onSilent(this);
  }

  onResult(result: Result, address: string): void {
    this.open -= 1;
    this.router.onResult(this, result, address);
  }

  onBroken(broken: LinkBroken, address: string): void {
    this.open -= 1;
    this.router.onBroken(this, broken, address);
  }
}

/** The source of the router's view, which the router notifies if the view seems old. */
export interface Views {
  readonly view: View | null;
  /** Addresses that pass operations on to servers which cannot be reached directly. */
  readonly entries?: readonly string[];
  /** Why the cluster counts as replaced by another one; absent if it does not. */
  readonly replaced?: string | undefined;
  /** Called when `address` answered from a newer epoch. */
  newer(epoch: Epoch, address: string): void;
  /** Called when a server of the view is unreachable, because it may have a new address. */
  revalidate(): void;
  /** Called when an attempt has had no answer for a second. */
  late?(): void;
  /** Called when the process at `address` belongs to another cluster. */
  suspect(address: string): void;
}

/**
 * Sends each operation directly to the primary of its bucket, and retries with the same number
 * until it is answered or its time is over (D4). Reports done, not done, or unknown. "Not done"
 * means that no attempt can have taken effect.
 */
export class Router implements CallSender<Call> {
  /** All handles of a connection write under one client id. */
  readonly numbering = Numbering.take();
  readonly order = new CallOrder<Call>(this);
  readonly routes: ServerRoutes;
  private readonly links: Links;
  private readonly calls = new WindowMap<Call>();
  /**
   * For transactions across logs. The more of them are open, the more wait for each other's locks.
   * Other operations get cheaper in larger batches, so the limits of a stream suffice for them.
   * Each set of logs has its own window, so that a stalled log holds up no other transactions.
   */
  private readonly windows = new Map<string, CallWindow<Call>>();
  private isReleasing = false;
  private lastCall = 0;
  /** Fires for the next due call. Does not keep an idle client's process running. */
  private timer: Timer | null = null;
  private timerMs = Infinity;
  /** The last sweep has judged the calls as of this time. */
  private sweptMs = -Infinity;
  private turn = 0;
  /** The gateway that gets operations first. It changes when another one had to serve them. */
  private gateway: string | undefined;
  /** Index of the replica that gets causal operations first. */
  private readonly home = Math.floor(Math.random() * 2 ** 16);
  /** Unreachable servers with the reason, and until when others are preferred. */
  private readonly broken = new Map<string, { readonly untilMs: number; readonly why: string }>();
  /** Servers that have answered no read, or no write, since such a call was sent as a probe. */
  private readonly silentReads = new Map<string, Silence>();
  private readonly silentWrites = new Map<string, Silence>();
  /** When a call of each log last succeeded late. That shows a queue which moves, no outage. */
  private readonly movedMs = new Map<LogId | undefined, number>();
  /** Like `movedMs`, for calls that needed no second attempt. */
  private readonly servedLateMs = new Map<LogId | undefined, number>();
  /** The server whose answer is being reported; otherwise ''. */
  private answering = '';
  private closed = false;
  private isUnref = false;
  private readonly clock = new WriteClock();

  constructor(
    private readonly views: Views,
    /** Servers that forward all operations; if empty, operations go to the primary. */
    private readonly gateways: readonly string[],
    credentials: Credentials = PLAIN,
  ) {
    this.links = new Links(credentials, [...gateways, ...(views.entries ?? [])]);
    this.routes = new ServerRoutes(this.links, views, gateways);
  }

  /**
   * Returns the number of the call for `abort`. Throws if the router is closed. `isOrdered`: false
   * exempts the operation from the order of calls (D8), as is needed for those of a task that holds
   * a place there.
   */
  submit(operation: Operation, outcome: ResultReceiver, isOrdered = true): number {
    if (this.closed) throw closedError();
    const now = clock.now();
    const number = ++this.lastCall;
    const call = new Call(number, operation, outcome, isOrdered, now, this);
    if (this.calls.size === 0 && !this.isUnref) this.timer?.ref();
    this.calls.set(number, call);
    if (!isOrdered || this.order.admit(call)) this.send(call, now);
    this.wakeAt(dueOf(call), now);
    return number;
  }

  open(number: number): Call | undefined {
    const call = this.calls.get(number);
    return call?.isOrdered === true ? call : undefined;
  }

  mayFollow({ operation }: Call, before: Call): boolean {
    const { view } = this.views;
    if (view === null || before.open === 0) return false;
    const isGet = operation.kind === OperationKind.Get;
    if (!isWrite(operation) && (!isGet || isCausal(operation, view))) return false;
    const rowOf = (one: Operation): unknown => view.rows[this.bucketOf(one, view)]?.log;
    return operation.key === before.operation.key || rowOf(operation) === rowOf(before.operation);
  }

  begin(call: Call, before: readonly Call[]): void {
    if (this.closed) return;
    const now = clock.now();
    if (call.state !== 'trying') return this.wakeAt(call.deadlineMs, now);
    if (call.place?.hasStalled !== true) renew(call, now);
    // The server is only slow. Copies of a whole pipeline would make it slower.
    if (call.open === 1 && call.attempts === 1 && call.address === this.answering) {
      call.waitFrom(now);
      this.wakeAt(dueOf(call), now);
      return;
    }
    if (isTooLate(call, now)) return this.timeOut(call);
    const { operation, leastClock } = operationBehind(call, before, isUnsure(call));
    call.operation = operation;
    call.leastClock = leastClock;
    if (call.open === 0) call.attempts = 0;
    // A stream keeps the order of its operations.
    this.send(call, now, false, before[0]?.address);
    this.wakeAt(dueOf(call), now);
  }

  /** Ends a call as if its time were over. */
  abort(number: number): void {
    const call = this.calls.get(number);
    if (call !== undefined) this.giveUp(call, 'the call was aborted');
  }

  /** Ends the calls that `failsFast` names, as if their time were over. */
  fail(reason: string): void {
    const calls = Array.from(this.calls.entries(), ([, call]) => call);
    // The last ones first, because the end of a call would send those that wait for it.
    for (const call of calls.toReversed()) if (failsFast(call.operation)) this.giveUp(call, reason);
  }

  /** From now on, calls do not keep the process running. */
  unref(): void {
    this.isUnref = true;
    this.timer?.unref();
  }

  /**
   * Call with each new view. Operations whose bucket has another primary go there at once, because
   * a server that is frozen or has lost its power leaves them unanswered. Ends the watches of
   * deleted namespaces.
   */
  onView(view: View): void {
    const now = clock.now();
    for (const [, call] of this.calls.entries()) {
      const space = namespaceNumbered(view, namespaceOf(call.operation.key));
      if (space?.deleted === true && call.open > 0 && call.isLongPoll) {
        this.finish(call, refused(Code.WrongNamespace, `${namespaceText(space.name)} was deleted`));
      }
      if (call.state !== 'trying' || call.ticket > 0) continue;
      this.renewAfterFailover(call, view, now);
      if (!this.isMisdirected(call, view)) continue;
      this.attempt(call, now, true);
      this.wakeAt(dueOf(call), now);
    }
    this.forgetPast(view, now);
  }

  /** Drops what is known of the servers that have left, and of the logs that have ended. */
  private forgetPast(view: View, now: number): void {
    const remaining = remainingMembers(view).map(({ address }) => address);
    const kept = new Set([...remaining, ...this.gateways, ...(this.views.entries ?? [])]);
    this.links.keep(kept);
    for (const table of [this.broken, this.silentReads, this.silentWrites]) {
      for (const address of table.keys()) if (!kept.has(address)) table.delete(address);
    }
    for (const table of [this.movedMs, this.servedLateMs]) {
      for (const [log, atMs] of table) if (now - atMs > LIMITS.timeoutMs) table.delete(log);
    }
  }

  /** A log that continues without a server first has to work off what has queued up (R3). */
  private renewAfterFailover(call: Call, view: View, now: number): void {
    const row = view.rows[this.bucketOf(call.operation, view)];
    if (call.hasSeenFailover || call.isLongPoll || !mayQueue(call)) return;
    if (row === undefined || call.row === undefined || !isAvailable(row, view)) return;
    if (call.row.replicas.every((server) => row.replicas.includes(server))) return;
    call.hasSeenFailover = true;
    renew(call, now);
    if (call.window !== null) call.window.movedMs = now;
  }

  /** True if the last attempt went to a server that does not serve the key in this view. */
  private isMisdirected({ operation, address, bucketEpoch }: Call, view: View): boolean {
    const row = view.rows[this.bucketOf(operation, view)];
    if (this.gateways.length > 0 || row === undefined || row.epoch <= bucketEpoch) return false;
    const serving = isCausal(operation, view) ? row.replicas : row.replicas.slice(0, 1);
    return serving.every((server) => view.members.get(server)?.address !== address);
  }

  close(): void {
    if (!this.closed) this.numbering.release();
    this.closed = true;
    for (const [, call] of this.calls.entries()) this.giveUp(call, CLOSED);
    clock.clear(this.timer);
    this.timer = null;
    this.timerMs = Infinity;
    this.links.close();
  }

  /** `isDirect`: to the primary, although it is the turn of another server. */
  private attempt(call: Call, now: number, isDirect = false): void {
    if (!this.isRecalled(call)) this.send(call, now, isDirect);
  }

  /** True if the order of calls decides when the call is sent again. */
  private isRecalled({ place }: Call): boolean {
    return place !== null && this.order.recall(place);
  }

  private send(call: Call, now: number, isDirect = false, to?: string): void {
    const { view } = this.views;
    const isNew = call.contact === 'unsent' && call.window === null && to === undefined;
    const name = isNew ? windowNameOf(call.operation, view) : '';
    if (name !== '') {
      call.window = getOrAdd(this.windows, name, () => new CallWindow());
      if (!call.window.admit(call)) return;
    }
    const bucket = this.bucketOf(call.operation, view);
    const wanted = to ?? this.addressOf(call, bucket, view, isDirect);
    if (wanted === null) {
      call.waitFrom(now);
      call.retryMs = now + BACKOFF_MS.most;
      return;
    }
    const address = to ?? this.routes.to(wanted, call.address);
    if (isWrite(call.operation) && isCausal(call.operation, view)) this.stamp(call);
    if (call.attempts > 0) askForProgress(call);
    call.attempts += 1;
    call.open += 1;
    call.address = address;
    call.row = view?.rows[bucket];
    if (call.contact === 'unsent') call.firstSentMs = now;
    call.contact = 'sent';
    call.waitFrom(now);
    call.retryMs = Infinity;
    // The server answers before the deadline, so that the client receives why the operation waits.
    const left = call.deadlineMs - now;
    const spare = Math.min(ANSWER_MOST_MS, Math.max(ANSWER_MS, left * ANSWER_SHARE));
    call.timeoutMs = Math.max(1, Math.ceil(left - spare));
    call.sentDeadlineMs = call.deadlineMs;
    this.links.to(address, view?.clusterId).submit(call);
  }

  /** Sends the calls for which the window has room. Refuses those that could not end in time. */
  private release(window: CallWindow<Call>): void {
    if (this.isReleasing || this.closed) return;
    this.isReleasing = true;
    const now = clock.now();
    for (let call; (call = window.next()) !== undefined;) {
      renew(call, window.movedMs);
      const neededMs = Math.min(window.neededMs, call.operation.timeoutMs / 2);
      if (isTooLate(call, now) || call.latestDeadlineMs - now < neededMs) this.timeOut(call);
      else {
        if (windowNameOf(call.operation, this.views.view) === '') window.remove(call);
        this.send(call, now);
        this.wakeAt(dueOf(call), now);
      }
    }
    this.isReleasing = false;
  }

  /**
   * Adds a clock to a causal write. It keeps the clock of its first attempt, so that it takes
   * effect once, whichever servers receive it (D4).
   */
  private stamp(call: Call): void {
    const { operation, refusedClocks } = call;
    const seen = Math.max(operation.context?.clock ?? 0, call.leastClock);
    const stamp = operation.stamp?.clock ?? this.clock.next(wallMs(), seen);
    const isFirm = isUnsure(call) || refusedClocks >= CLOCKS_TRIED;
    call.operation = stamped(operation, { clock: stamp, isFirm });
  }

  /** Retries with a later clock, which is safe because no other attempt is open. */
  private takeLaterClock(call: Call): void {
    call.refusedClocks += 1;
    call.operation = stamped(call.operation, null);
    this.repeat(call);
  }

  /** Retries as a write from after an accepted loss. No earlier attempt can have an effect. */
  private takeLaterEpoch(call: Call, epoch: Epoch): void {
    const draft: Draft<Operation> = stamped(call.operation, call.operation.stamp);
    draft.firstEpoch = epoch;
    call.operation = draft;
    this.repeat(call);
  }

  private repeat(call: Call): void {
    call.state = 'trying';
    const now = clock.now();
    this.attempt(call, now);
    this.wakeAt(dueOf(call), now);
  }

  onResult(call: Call, result: Result, address: string): void {
    if (result.epoch > (this.views.view?.epoch ?? 0)) this.views.newer(result.epoch, address);
    this.silencesOf(call).delete(address);
    // An answer shows that the own cluster is back.
    if (this.views.replaced !== undefined) this.views.revalidate();
    if (call.state === 'ended') return;
    const { retryable, noEffect } = CODES[result.code];
    if (call.window !== null && (result.code === Code.Ok || result.code === Code.ConditionNotMet)) {
      call.window.onServed(call.firstSentMs, clock.now());
    }
    if (result.code === Code.Ok) {
      if (call.attempts > 1) this.gateway = address;
      if (this.isSlow(call)) {
        this.movedMs.set(call.row?.log, clock.now());
        if (call.attempts === 1) this.servedLateMs.set(call.row?.log, clock.now());
      }
      if (call.probed !== null) call.probed.isBypassed = true;
      this.answering = address;
      this.finish(call, result);
      this.answering = '';
      return;
    }
    // A caller that numbers its own writes may have sent this one before, in another call.
    const mayBeRetry = result.code === Code.StaleEpoch && call.operation.firstEpoch === 0;
    if (!noEffect || mayBeRetry) call.mayHaveEffect = true;
    call.lastRefusal = result;
    if (result.more && call.deadlineMs < call.latestDeadlineMs) this.onQueued(call);
    const isStale = result.code === Code.StaleClock;
    if (isStale) this.clock.correct(wallMs(), result.version);
    // A permission may be newer than the view of the server.
    const isOld = result.code === Code.NotAllowed && result.epoch < (this.views.view?.epoch ?? 0);
    if ((!retryable && !isOld) || isStale) call.refuse(result);
    this.proceed(call);
  }

  /** Renews a call that waits in a queue. The server needs a repeat before the former deadline. */
  private onQueued(call: Call): void {
    const now = clock.now();
    call.retryMs = call.sentDeadlineMs - PROGRESS_MS;
    renew(call, now);
    this.wakeAt(dueOf(call), now);
  }

  onBroken(call: Call, broken: LinkBroken, address: string): void {
    const { sent, why, isDenied = false, isForeign = false } = broken;
    if (sent) call.mayHaveEffect = true;
    if (isForeign && !this.routes.isBypassed(address)) this.views.suspect(address);
    const { replaced } = this.views;
    if (replaced !== undefined) call.refuse(refused(Code.WrongCluster, replaced));
    if (broken.isIncompatible === true) call.refuse(refused(Code.IncompatibleBuild, why));
    if (isDenied) {
      const refusal = refused(Code.NotAllowed, why, {});
      call.lastRefusal = refusal;
      // A user may be newer than the view of the server.
      call.deniedMs ??= clock.now();
      if (clock.now() - call.deniedMs >= DENIED_MS) call.refuse(refusal);
    }
    this.broken.set(address, { untilMs: clock.now() + AVOID_MS, why });
    this.views.revalidate();
    if (call.state !== 'ended') this.proceed(call);
  }

  /** Makes a long poll late, because its server may be cut off or frozen (H1). */
  onSilent(call: Call): void {
    call.contact = 'silent';
    if (call.state !== 'ended') this.wakeAt(dueOf(call), clock.now());
  }

  /** Continues after a failed attempt: waits for the others, gives up, or tries again. */
  private proceed(call: Call): void {
    if (call.state === 'refused') return this.conclude(call, call.finalRefusal!);
    if (this.isRecalled(call) || call.open > 0) return;
    const now = clock.now();
    if (isTooLate(call, now)) return this.timeOut(call);
    call.retryMs = now + backoffMs(call.attempts, BACKOFF_MS);
    this.wakeAt(call.retryMs, now);
  }

  private conclude(call: Call, refusal: Result): void {
    const { operation } = call;
    // Other attempts matter only to a write, which one of them may have carried out. After a
    // recorded abort none can, and a copy would report a false condition as a conflict.
    if (call.open > 0 && isWrite(operation) && !isRecordedAbort(operation, refusal)) return;
    // A write that may have taken effect keeps its clock and its epoch.
    if (call.mayHaveEffect) this.finish(call, afterUncertainty(operation, refusal));
    else if (refusal.code === Code.StaleClock) this.takeLaterClock(call);
    else if (refusal.code === Code.StaleEpoch) this.takeLaterEpoch(call, refusal.epoch);
    else this.finish(call, refusal);
  }

  private wakeAt(dueMs: number, now: number): void {
    const delayMs = Math.max(SWEEP_MS, Math.ceil(dueMs - now));
    // Keeps an earlier timer.
    if (now + delayMs >= this.timerMs) return;
    clock.clear(this.timer);
    this.timerMs = now + delayMs;
    this.timer = clock.setTimeout(() => this.onTimer(), delayMs);
    if (this.isUnref) this.timer.unref();
  }

  /**
   * Answers may wait in the sockets if the application has blocked the event loop. They are read
   * before calls are judged: for as long as bytes arrive, but no longer than it was blocked.
   */
  private onTimer(): void {
    const firedMs = clock.now();
    const untilMs = firedMs + Math.min(firedMs - this.timerMs, CATCH_UP_MS);
    const read = (isArriving: boolean): void => {
      const now = clock.now();
      if (!isArriving || now + SWEEP_MS >= untilMs) clock.setImmediate(() => this.sweep(now));
      else {
        const look = (): void => clock.setImmediate(() => read(this.links.heardMs >= now));
        this.timer = clock.setTimeout(look, SWEEP_MS);
      }
    };
    read(true);
  }

  /** `readMs`: what had arrived by this time was read. */
  private sweep(readMs: number): void {
    this.timer = null;
    this.timerMs = Infinity;
    this.sweptMs = readMs;
    const now = clock.now();
    const isStuck = ({ movedMs }: CallWindow<Call>): boolean => now - movedMs >= ATTEMPT_MS;
    let nextMs = Infinity;
    for (const [, call] of this.calls.entries()) {
      const isWaiting = call.place?.isWaiting === true;
      const movedMs = this.isSlow(call) ? this.movedMs.get(call.row?.log) : undefined;
      if (movedMs !== undefined && mayQueue(call)) renew(call, movedMs);
      if (call.ticket > 0) renew(call, call.window!.movedMs);
      if (readMs >= (isWaiting ? call.latestDeadlineMs : call.deadlineMs)) {
        this.timeOut(call);
        continue;
      }
      if (!isWaiting && call.ticket === 0) {
        const isLate = call.contact === 'silent' || readMs - call.waitingSinceMs >= call.patienceMs;
        if (isLate) this.views.late?.();
        // It may wait for a key that the calls behind it do not need.
        if (call.isCounted && isStuck(call.window!) && this.isSlow(call)) call.window!.remove(call);
        const isDue = now >= call.retryMs || (isLate && this.mayCopy(call, now));
        if (isDue && call.state === 'trying') this.attempt(call, now);
      }
      nextMs = Math.min(nextMs, dueOf(call));
    }
    for (const [name, window] of this.windows) {
      this.release(window);
      if (window.isEmpty && isStuck(window)) this.windows.delete(name);
    }
    if (nextMs < Infinity) this.wakeAt(nextMs, now);
  }

  private isSlow({ contact, isLongPoll: isHeld, firstSentMs }: Call): boolean {
    return this.sweptMs - firstSentMs >= ATTEMPT_MS && contact !== 'unsent' && !isHeld;
  }

  /**
   * True if a late call gets another attempt now. None does while its log serves other late calls.
   * Otherwise one for each server and `PROBE_MS` does, as a probe.
   * All do if a probe has succeeded while that server was silent. An overloaded cluster would
   * otherwise spend its time on copies, until no call is answered in time (retry amplification).
   */
  private mayCopy(call: Call, now: number): boolean {
    const { operation, address } = call;
    const { view } = this.views;
    if (call.open === 0) return true;
    const isDue = needsProgress(call) && call.sentDeadlineMs - now <= PROGRESS_MS + SWEEP_MS;
    if (isDue && sizeOf(operation.writes!) < LARGE_BYTES) return true;
    // A copy would wait behind the same bytes, or take their bandwidth.
    if (this.links.to(address, view?.clusterId).isBacklogged(now)) return false;
    if (isDue || call.isLongPoll) return true;
    // Such a call is not sent, but waits for those before it.
    if (operation.after !== null && (call.place?.blockers ?? 0) > 0) return true;
    // The replica may only lack what the session has seen.
    if (!isWrite(operation) && isCausal(operation, view)) return true;
    const silences = this.silencesOf(call);
    const silence = silences.get(address) ?? { probes: 0, nextMs: now, isBypassed: false };
    if (silence.isBypassed) return true;
    if (now < silence.nextMs || call.state === 'refused') return false;
    if (now - (this.servedLateMs.get(call.row?.log) ?? -Infinity) < ATTEMPT_MS) return false;
    silence.nextMs = now + Math.min(PROBE_MS.most, PROBE_MS.least * 2 ** silence.probes++);
    silences.set(address, silence);
    call.probed = silence;
    return true;
  }

  /** A server whose disk stalls still answers reads. */
  private silencesOf({ operation }: Call): Map<string, Silence> {
    return isWrite(operation) ? this.silentWrites : this.silentReads;
  }

  private timeOut(call: Call): void {
    const { place, outcome } = call;
    if (place !== null && !place.isWaiting && outcome.isPatient === true) place.hasStalled = true;
    this.giveUp(call);
  }

  /** Ends a call whose time is over, and reports the known reason. */
  private giveUp(call: Call, reason = this.reasonFor(call)): void {
    const { lastRefusal } = call;
    const { code: told = Code.Unavailable, epoch = 0 } = lastRefusal ?? {};
    // A server with an older view may lack the permission, which must not end a watch (W1).
    const isOld = epoch > 0 && epoch < (this.views.view?.epoch ?? 0);
    const isDenied = told === Code.NotAllowed && !isOld;
    const isTold = told === Code.NotEnoughReplicas || told === Code.Overloaded || isDenied;
    const silent = this.views.replaced === undefined ? Code.Unavailable : Code.WrongCluster;
    const code = isUnknown(call) ? Code.OutcomeUnknown : isTold ? told : silent;
    this.finish(call, refused(code, reason, lastRefusal ?? {}));
  }

  private reasonFor(call: Call): string {
    const { lastRefusal, address, operation, place } = call;
    const { view, replaced } = this.views;
    if (replaced !== undefined) return replaced;
    if (lastRefusal !== null) {
      // The refusal says what became of its own attempt only.
      const isOfOther = isUnknown(call) && CODES[lastRefusal.code].noEffect;
      const other = isOfOther ? 'one attempt has no known outcome, and another was refused: ' : '';
      return `no result in time: ${other}${refusalIn(view, lastRefusal)}`;
    }
    const now = clock.now();
    const trouble = new Map<string, string>();
    for (const [one, { untilMs, why }] of this.broken) if (untilMs >= now) trouble.set(one, why);
    const waits = isWrite(operation) ? ', and may wait for another replica' : '';
    const isUnsent = call.contact === 'unsent';
    const silent = isUnsent || trouble.has(address) ? '' : `${address} has not answered${waits}`;
    const others = silenceIn(view, trouble);
    const waited = !isUnsent ? '' : call.window ? HELD : place?.before ? WAITED : '';
    const parts = [waited, silent, others].filter((part) => part !== '');
    return `no answer in time: ${parts.join('; ')}`;
  }

  private finish(call: Call, result: Result): void {
    if (call.state === 'ended') return;
    call.state = 'ended';
    this.calls.delete(call.number);
    if (this.calls.size === 0) this.timer?.unref();
    const { outcome, place } = call;
    outcome.done(result);
    if (call.window !== null) {
      call.window.remove(call);
      this.release(call.window);
    }
    if (place === null) return;
    if (result.code === Code.Conflict && outcome.onConflict !== undefined) {
      this.order.keep(place);
      outcome.onConflict(place);
    } else this.order.end(place, result);
  }

  /**
   * Any replica serves a causal key. The same one is preferred, because it has what this client has
   * seen. Servers outside the in-sync set are used if no replica can be reached.
   */
  private addressOf(
    call: Call,
    bucket: BucketId,
    view: View | null,
    isDirect: boolean,
  ): string | null {
    const { operation, open, address, attempts } = call;
    const { gateways } = this;
    if (gateways.length > 0) {
      if (attempts === 0) return this.gateway ?? gateways[0]!;
      return gateways[(gateways.indexOf(address) + 1) % gateways.length]!;
    }
    if (view === null || !isCausal(operation, view)) {
      return this.addressFor(bucket, view, isDirect ? 0 : attempts, open > 0 ? address : '');
    }
    const row = view.rows[bucket];
    if (row === undefined) return null;
    const now = clock.now();
    const up = (servers: readonly Ordinal[]): Member[] =>
      servers
        .toSorted((left, right) => left - right)
        .flatMap((server) => (isUp(view, server) ? (view.members.get(server) ?? []) : []));
    const replicas = up(row.replicas);
    const heard = (one: Member): boolean => (this.broken.get(one.address)?.untilMs ?? 0) < now;
    const choices = [replicas, up([...holdersOf(row)])].map((some) => some.filter(heard));
    const choice = choices.find((some) => some.length > 0) ?? replicas;
    // A slow server stays in a set that cannot spare it, but causal operations need not wait (H2).
    const skipped = slownessOf(choice[this.home % choice.length]) === undefined ? 0 : 1;
    return choice[(this.home + skipped + attempts) % choice.length]?.address ?? null;
  }

  private bucketOf(operation: Operation, view: View | null): BucketId {
    if (isOfBucket(operation.kind)) return operation.bucket;
    return view === null ? 0 : bucketOf(operation.key, view);
  }

  /**
   * Returns the primary if it is up, otherwise any server that is up, in turn, which forwards the
   * operation. `silent` has not answered the last attempt, so its link to this client may be cut.
   */
  private addressFor(
    bucket: BucketId,
    view: View | null,
    attempts: number,
    silent: string,
  ): string | null {
    if (view === null) return null;
    const primary = view.members.get(view.rows[bucket]?.replicas[0] ?? 0);
    const isHere = primary !== undefined && isUp(view, primary.ordinal);
    if (isHere && primary.address !== silent && attempts % 3 !== 2) return primary.address;
    const up = Array.from(view.members.values()).filter(({ ordinal }) => isUp(view, ordinal));
    const others = up.filter(({ address }) => address !== silent);
    const choice = others.length > 0 ? others : up;
    return choice[this.turn++ % choice.length]?.address ?? null;
  }
}

/** The wall clock when the monotonic one was 0. */
const originMs = perProcess(() => clock.wallMs() - clock.now());

function wallMs(): number {
  return originMs() + clock.now();
}

/**
 * Begins the timeout of a patient call again. Time in the queue of a key is no sign of an outage
 * (T1): the queue of the client's own calls on a key, or that of transactions at a server.
 * Neither is time in an overloaded log that still serves the client's other calls (R3).
 */
function renew(call: Call, fromMs: number): void {
  const deadlineMs = Math.min(call.latestDeadlineMs, fromMs + call.operation.timeoutMs);
  call.deadlineMs = Math.max(call.deadlineMs, deadlineMs);
}

/** Names the logs of a transaction. Returns '' for one log, or if one is unavailable. */
function windowNameOf({ writes }: Operation, view: View | null): string {
  if (writes === null || view === null || view.logs.size < 2) return '';
  const logs: LogId[] = [];
  for (const { key } of writes) {
    const row = view.rows[bucketOf(key, view)];
    if (row === undefined || logs.includes(row.log)) continue;
    if (!isAvailable(row, view)) return '';
    logs.push(row.log);
  }
  return logs.length < 2 ? '' : logs.toSorted((a, b) => a - b).join();
}

function isAvailable({ replicas, floor }: LogRow, view: View): boolean {
  return replicas.length >= floor && isUp(view, replicas[0] ?? 0);
}

/** False for a write in an outage, and for a grant, whose time to live counts from the call. */
function mayQueue({ operation, lastRefusal }: Call): boolean {
  return operation.ordered?.type !== 'grant' && lastRefusal?.code !== Code.NotEnoughReplicas;
}

/** True for the operations that `failFast` ends. Watches and leases outlast an outage. */
export function failsFast(operation: Operation): boolean {
  return !isLongPoll(operation) && operation.ordered?.type !== 'renew';
}

/** True if an attempt may have taken effect, or still may. */
function isUnsure({ mayHaveEffect, open }: Call): boolean {
  return mayHaveEffect || open > 0;
}

function isUnknown(call: Call): boolean {
  return isWrite(call.operation) && isUnsure(call);
}

/** True for a patient `setr`, whose timeout is renewed only by the answer to a repeat. */
function needsProgress({ operation, outcome }: Call): boolean {
  return operation.kind === OperationKind.SetR && outcome.isPatient === true;
}

/** Marks the repeat of a patient `setr`. A first attempt is faster without the flag. */
function askForProgress(call: Call): void {
  if (!needsProgress(call)) return;
  const draft: Draft<Operation> = stamped(call.operation, call.operation.stamp);
  draft.isQueued = true;
  call.operation = draft;
}

/** Returns when the call must be checked if nothing happens before. */
function dueOf(call: Call): number {
  if (call.place?.isWaiting === true) return call.latestDeadlineMs;
  if (call.state === 'refused' || call.ticket > 0) return call.deadlineMs;
  if (call.contact === 'silent') return -Infinity;
  return Math.min(call.deadlineMs, call.retryMs, call.waitingSinceMs + call.patienceMs);
}

/** True if it is too late for another attempt, whose outcome might remain unknown. */
function isTooLate({ deadlineMs, operation }: Call, now: number): boolean {
  return deadlineMs - now <= Math.min(ANSWER_MS, operation.timeoutMs * ANSWER_SHARE);
}

function isCausal({ context, key }: Operation, view: View | null): boolean {
  return context !== null && view?.namespaces.get(namespaceOf(key))?.mode === Mode.Causal;
}
