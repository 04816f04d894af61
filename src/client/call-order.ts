import type { Key } from '../core/common/ids.js';
import { LIMITS } from '../core/common/limits.js';
import { Code, CODES } from '../core/common/codes.js';
import {
  changesOf,
  type Draft,
  isWrite,
  type Operation,
  type Result,
} from '../core/common/operation.js';
import { isOfBucket } from '../core/common/operation-kinds.js';
import {
  conditionsIn,
  isInRange,
  type KeyRange,
  onlyKeyOf,
  rangeOfStep,
  stepsIn,
  meet,
} from '../core/common/ordered.js';
import { bothOf, type Context } from '../core/common/session-context.js';
import { storedRange } from '../core/view/namespace.js';
import { KeyTable } from './key-table.js';

/** A read is entered into the table after this number of later calls, if no write came before. */
const UNLISTED_CALLS = 32_768;
const NONE: readonly never[] = [];

/** The stored keys that a call uses. */
export interface KeyScope {
  readonly keys: readonly Key[];
  readonly ranges: readonly KeyRange[];
}

/** A call of the router. */
export interface OrderedCall {
  /** Counts the calls of a client by one. */
  readonly number: number;
  readonly operation: Draft<Operation>;
  /** Null for a call that no other call waits for, and that waits for none. */
  place: CallPlace | null;
}

/** The router, which sends the calls. */
export interface CallSender<Call> {
  /** Returns the call with that number, unless it has finished or is exempt from the order. */
  find(number: number): Call | undefined;
  /** True if the server that has the write `before` can execute the call behind it. */
  mayFollow(call: Call, before: Call): boolean;
  /** Sends a call that has waited, behind the writes `before`, which are under way. */
  begin(call: Call, before: readonly Call[]): void;
}

const State = {
  /** Not sent, or not to be sent again, before the earlier places allow it. */
  Waiting: 0,
  Begun: 1,
  /** Finished, but later places still wait for the earlier ones through this one. */
  Ended: 2,
  Cleared: 3,
} as const;
type State = (typeof State)[keyof typeof State];

/** The place of a call, of a task, or of consecutive reads of a key, in the order of calls. */
export class CallPlace {
  state: State = State.Waiting;
  /** Number of earlier places that are not cleared. */
  blockers = 0;
  /** The places that it waits for. For consecutive reads: only the write before them. */
  before: CallPlace[] | null = null;
  followers: CallPlace[] | null = null;
  /** Number of calls that may be sent one behind the other behind this one. */
  credit = 0;
  /** Number of calls directly before this one that succeeded in one pipeline. */
  streak = Infinity;
  hasFailed = false;
  /**
   * True after its server has failed. It then needs no credit, because its outcome stays unknown if
   * too many later writes overtake it.
   */
  isUrgent = false;
  /**
   * True if the cluster has not answered this call or an earlier one in time. Then its completion
   * is no progress for later calls, so that in an outage they fail together.
   */
  hasStalled = false;
  /** Causal keys: the clock and the context of the last earlier write that succeeded. */
  clock = 0;
  context: Context | null = null;
  /** For a task: called when it may begin. */
  onTurn: (() => void) | null = null;

  constructor(
    public call: OrderedCall | null,
    readonly keys: readonly Key[],
    /** True if it stands for consecutive reads of one key. */
    readonly isReads = false,
  ) {}

  /** True while it is not sent because of earlier calls. */
  get isWaiting(): boolean {
    return this.state === State.Waiting;
  }
}

/**
 * Makes the calls of one client on one key take effect in the order of the calls (D8,
 * docs/decisions/0026). Each call waits for the earlier ones that it conflicts with; reads do not
 * conflict with reads.
 *
 * A call that waits only for writes under way is pipelined: it is sent at once, and names them. The
 * server refuses it unless it has logged those. It then waits here until they have finished. A
 * write is never pipelined behind a read, because a retry of the read would see it.
 *
 * After a failure a pipeline begins again with one call and doubles, like the slow start of TCP.
 * Otherwise each failure would send all waiting calls again, which takes quadratic time.
 */
export class CallOrder<Call extends OrderedCall> {
  /** The last place of each key, unless that is in `ranges`. */
  private readonly last = new KeyTable<CallPlace>();
  private readonly ranges = new Map<CallPlace, readonly KeyRange[]>();
  /** Reads after this call are not in the table yet, so that reads alone cost nothing. */
  private listed = 0;
  private lastCall = 0;
  /** Places that may have become free. A list avoids a recursion as deep as a pipeline is long. */
  private readonly due: CallPlace[] = [];
  private isAdvancing = false;

  constructor(private readonly sender: CallSender<Call>) {}

  /** Returns true if the caller may send a new call. Otherwise `sender.begin` gets it. */
  admit(call: Call): boolean {
    const { number, operation } = call;
    this.lastCall = number;
    const writes = isWrite(operation);
    this.listReads(number - (writes ? 1 : UNLISTED_CALLS));
    const { ordered, reads } = operation;
    const isOneRead = !writes && ordered === null && reads === null;
    if (isOneRead && this.ranges.size === 0 && !this.last.get(operation.key)) return true;
    const scope = scopeOf(operation);
    if (scope === null) return true;
    const place = new CallPlace(call, scope.keys);
    call.place = place;
    if (writes || scope.ranges.length > 0) this.enterWrite(place, scope);
    else this.enterRead(place);
    if (place.blockers === 0) {
      lead(place);
      return true;
    }
    this.advance(place);
    return false;
  }

  /**
   * Takes a place for a task that consists of several calls, which must be exempt from the order.
   * Calls `onTurn` when the earlier calls have finished, perhaps at once. Later calls wait until
   * the task is passed to `end`.
   */
  hold(scope: KeyScope, onTurn: () => void): CallPlace {
    this.listReads(this.lastCall);
    const place = new CallPlace(null, scope.keys);
    place.onTurn = onTurn;
    this.enterWrite(place, scope);
    this.advance(place);
    return place;
  }

  /** Like `hold`, but the task waits only for writes, and delays no call. */
  afterWrites(range: KeyRange, onTurn: () => void): CallPlace {
    const place = new CallPlace(null, NONE);
    place.onTurn = onTurn;
    const within = this.last.select((key) => isInRange(key, range));
    for (const [, last] of within) waitFor(place, writeOf(last));
    this.waitForRanges(place, { keys: NONE, ranges: [range] });
    this.advance(place);
    return place;
  }

  /**
   * Call before a retry. Returns true if the call waits or was pipelined. Then the caller must not
   * send it, because `sender.begin` gets it when it is its turn, perhaps at once.
   */
  recall(place: CallPlace): boolean {
    if (!place.isWaiting && place.call?.operation.after === null) return false;
    place.state = State.Waiting;
    if (place.blockers === 0) this.advance(place);
    return true;
  }

  /** Call when a call leaves the backlog. Later ones may now be pipelined behind it. */
  onSent({ followers }: CallPlace): void {
    for (const follower of followers ?? NONE) this.advance(follower);
  }

  /** Turns the place of a call that has finished into that of a task, which repeats the call. */
  keep(place: CallPlace): void {
    place.call = null;
    place.state = State.Begun;
    place.hasStalled = false;
  }

  /** Call when a call or a task has finished, also if it never began. */
  end(place: CallPlace, result: Result | null = null): void {
    if (place.state >= State.Ended) return;
    const { call } = place;
    place.state = State.Ended;
    place.call = null;
    place.hasFailed = result !== null && result.code !== Code.Ok;
    if (result !== null && !CODES[result.code].retryable) place.hasStalled = false;
    if (result?.code === Code.Ok && call?.operation.stamp) {
      place.clock = call.operation.stamp.clock;
      place.context = result.context;
    }
    if (place.blockers > 0) return;
    if (place.followers === null) this.clear(place);
    else this.advance(place);
  }

  /** Enters the open reads up to a number into the table. No write came after any of them. */
  private listReads(upTo: number): void {
    while (this.listed < upTo) {
      const call = this.sender.find(++this.listed);
      const scope = call?.place === null ? scopeOf(call.operation) : null;
      if (call === undefined || scope === null) continue;
      call.place = new CallPlace(call, scope.keys);
      lead(call.place);
      this.joinReads(call.place);
    }
  }

  private enterWrite(place: CallPlace, scope: KeyScope): void {
    const { last, ranges } = this;
    if (ranges.size > 0) this.waitForRanges(place, scope);
    for (const key of scope.keys) waitFor(place, last.swap(key, place));
    if (scope.ranges.length === 0) return;
    // Later calls wait for what this one covers through this one.
    const isCovered = (key: Key): boolean => scope.ranges.some((range) => isInRange(key, range));
    for (const [key, earlier] of last.select(isCovered)) {
      waitFor(place, earlier);
      last.remove(key, earlier);
    }
    for (const [earlier, own] of ranges) {
      if (own.every((one) => scope.ranges.some((range) => covers(range, one)))) {
        ranges.delete(earlier);
      }
    }
    ranges.set(place, scope.ranges);
  }

  private enterRead(place: CallPlace): void {
    const { keys } = place;
    if (this.ranges.size > 0) this.waitForRanges(place, { keys, ranges: NONE });
    for (const key of keys) waitFor(place, writeOf(this.last.get(key)));
    this.joinReads(place);
  }

  /** Makes the next write of each key wait for the read. */
  private joinReads(read: CallPlace): void {
    for (const key of read.keys) {
      let reads = this.last.get(key);
      if (reads?.isReads !== true) {
        const write = reads;
        reads = new CallPlace(null, [key], true);
        reads.state = State.Ended;
        waitFor(reads, write);
        this.last.swap(key, reads);
      }
      reads.blockers += 1;
      (read.followers ??= []).push(reads);
    }
  }

  private waitForRanges(place: CallPlace, { keys, ranges }: KeyScope): void {
    for (const [earlier, own] of this.ranges) {
      const isMet = own.some((range) => {
        return keys.some((key) => isInRange(key, range)) || ranges.some((one) => meet(one, range));
      });
      if (isMet) waitFor(place, earlier);
    }
  }

  /** Clears or begins the place if it can, and then the places that this frees. */
  private advance(first: CallPlace): void {
    const { due } = this;
    due.push(first);
    if (this.isAdvancing) return;
    this.isAdvancing = true;
    try {
      for (const place of due) {
        if (place.state === State.Waiting) this.begin(place);
        else if (place.state === State.Ended && place.blockers === 0) this.clear(place);
      }
    } finally {
      due.length = 0;
      this.isAdvancing = false;
    }
  }

  private begin(place: CallPlace): void {
    const call = place.call as Call | null;
    const before = place.blockers === 0 ? NONE : this.pipelineOf(place);
    if (before === null) return;
    if (before.length === 0) lead(place);
    else place.state = State.Begun;
    place.isUrgent = false;
    if (call === null) place.onTurn?.();
    else {
      this.sender.begin(call, before);
      for (const follower of place.followers ?? NONE) this.due.push(follower);
    }
  }

  /** Returns the writes behind which the place can be sent now; null if it must wait. */
  private pipelineOf(place: CallPlace): Call[] | null {
    const call = place.call as Call | null;
    if (call === null || place.before!.length > LIMITS.setrWrites) return null;
    const calls: Call[] = [];
    let credit = Infinity;
    for (const earlier of place.before!) {
      if (earlier.state === State.Cleared) continue;
      const other = earlier.call as Call | null;
      if (other === null || earlier.isWaiting) return null;
      if (earlier.credit <= 0 && !place.isUrgent) return null;
      if (!isWrite(other.operation) || !this.sender.mayFollow(call, other)) return null;
      credit = Math.min(credit, earlier.credit - 1);
      calls.push(other);
    }
    place.credit = credit;
    return calls;
  }

  private clear(place: CallPlace): void {
    const { last, ranges } = this;
    const { followers, hasFailed, clock, context } = place;
    place.state = State.Cleared;
    place.before = null;
    place.followers = null;
    for (const key of place.keys) last.remove(key, place);
    if (ranges.size > 0) ranges.delete(place);
    if (followers === null) return;
    const streak = hasFailed ? 0 : place.streak + 1;
    for (const follower of followers) {
      follower.blockers -= 1;
      follower.hasStalled ||= place.hasStalled;
      follower.streak = Math.min(follower.streak, streak);
      if (clock > follower.clock) {
        follower.clock = clock;
        follower.context = context;
      }
      this.due.push(follower);
    }
  }
}

/**
 * Prepares the operation of a call that `CallSender.begin` gets, and returns its least clock.
 * `isUnsure`: an earlier attempt may have taken effect.
 *
 * A causal write needs a later clock than the writes before it. An attempt with an earlier one was
 * refused, so the write can take a new clock. A causal read names the write that it must see.
 */
export function putBehind(
  { operation, place }: OrderedCall,
  before: readonly OrderedCall[],
  isUnsure: boolean,
): number {
  const leastClock = Math.max(place!.clock, before[0]?.operation.stamp?.clock ?? 0);
  const { stamp, context } = operation;
  if (!isUnsure || (stamp?.clock ?? 0) <= leastClock) operation.stamp = null;
  operation.after = before.length === 0 ? null : before.map((one) => one.operation.clientSequence);
  const seen = isWrite(operation) ? null : place!.context;
  if (context !== null && seen !== null) operation.context = bothOf(context, seen);
  return leastClock;
}

/** Begins a place whose earlier ones are cleared. */
function lead(place: CallPlace): void {
  place.state = State.Begun;
  place.credit = 2 * place.streak;
  place.streak = 0;
}

function waitFor(place: CallPlace, earlier: CallPlace | undefined): void {
  if (earlier === undefined || earlier === place || earlier.state === State.Cleared) return;
  if (earlier.followers?.at(-1) === place) return;
  (earlier.followers ??= []).push(place);
  (place.before ??= []).push(earlier);
  place.blockers += 1;
}

/** Returns the last write of a key from its last place. */
function writeOf(last: CallPlace | undefined): CallPlace | undefined {
  return last?.isReads === true ? last.before?.[0] : last;
}

/**
 * Returns null for an operation that takes no part in the order: a watch, a request about a lease,
 * or a part of a call on a range, for which the library takes one place.
 */
function scopeOf(operation: Operation): KeyScope | null {
  const { kind, key, writes, reads, ordered } = operation;
  if (isOfBucket(kind)) return null;
  // Writes do not conflict because of the lock that they are under.
  if (writes !== null) return { keys: changesOf(operation).map((one) => one.key), ranges: NONE };
  if (ordered === null) return { keys: reads?.keys ?? [key], ranges: NONE };
  if (ordered.type === 'read') {
    const only = onlyKeyOf(ordered.range);
    return only === null ? null : { keys: [key + only], ranges: NONE };
  }
  if (ordered.type !== 'transact') return null;
  const keys: Key[] = [];
  const ranges: KeyRange[] = [];
  const add = (range: KeyRange): void => {
    const only = onlyKeyOf(range);
    if (only === null) ranges.push(storedRange(key, range));
    else keys.push(key + only);
  };
  for (const { range } of conditionsIn(ordered)) add(range);
  for (const step of stepsIn(ordered)) add(rangeOfStep(step));
  return { keys, ranges };
}

function covers(outer: KeyRange, inner: KeyRange): boolean {
  const isEndWithin = outer.end === '' || (inner.end !== '' && inner.end <= outer.end);
  return outer.start <= inner.start && isEndWithin && isInRange(inner.start, outer);
}
