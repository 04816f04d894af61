import { Code } from '../../core/common/codes.js';
import type {
  Change,
  KeyRange,
  KeyVersion,
  OrderedAnswer,
  OrderedRequest,
  Revision,
} from '../../core/common/ordered.js';
import { answerAt, FIRST_REVISION, isInRange, stepsIn } from '../../core/common/ordered.js';
import { toText, type Violation } from './history.js';
import { LockQueue } from './lock-queue.js';
import { LockedWrites } from './locked-writes.js';
import { OrderedLeases } from './ordered-leases.js';
import {
  after,
  carriedOut,
  type KeyRead,
  type OrderedCall,
  readOf,
  type State,
  textOf,
  textOfOne,
  textOfResults,
  within,
} from './ordered-model.js';
import { TransactionLocks } from './transaction-locks.js';

const BARE = { value: null, created: 0, modified: 0, writes: 0, lease: 0 } as const;

interface Watched {
  readonly client: string;
  readonly range: KeyRange;
  readonly after: Revision;
  /** The watcher asked for the versions that were replaced. */
  readonly previous: boolean;
  readonly answer: OrderedAnswer;
}

/** A change as one watcher saw it. */
interface SeenChange {
  readonly client: string;
  readonly change: Change;
}

function tell({ revision, succeeded, results }: OrderedAnswer): string {
  return `${revision} ${succeeded} ${textOfResults(results)}`;
}

/**
 * The calls of all clients of an ordered namespace, and the order of its transactions as watchers
 * of all keys saw it. A naive model replays that order and judges each answer (O1, W1, L1, D4).
 *
 * Every write of a client ends with a put that no other request has. So each
 * transaction is attributed to its request, and those without a value are ends of leases. A request
 * may also be a single delete, of one of some disjoint ranges whose keys never have a lease.
 */
export class OrderedHistory {
  readonly violations: Violation[] = [];
  readonly leases: OrderedLeases;
  /** Writes of a hashed key under the lock of this namespace. */
  readonly locked = new LockedWrites();
  readonly queue = new LockQueue((what) => this.violated('L1', what));
  readonly calls: OrderedCall[] = [];
  /** Number of answers that watchers got. */
  watches = 0;
  /** Newest transaction that any client has seen. */
  seen: Revision = 0;
  /** Compaction was requested up to this revision; Infinity if the history is small anyway. */
  compacted: Revision = 0;
  private readonly under = new TransactionLocks((what) => this.violated('L1', what));
  private readonly changes = new Map<Revision, Change>();
  /** The whole state at some revisions, read after a part of the history was missed. */
  private readonly states = new Map<Revision, State>([[FIRST_REVISION, new Map()]]);
  /** The states that `judge` has replayed, for steps that read at a revision. */
  private readonly replayed = new Map<Revision, State>();
  private readonly watched: Watched[] = [];
  private readonly gets: KeyRead[] = [];
  private readonly deletes: { readonly call: OrderedCall; readonly range: KeyRange }[] = [];
  /** Changes with the versions that they replaced, by revision. */
  private readonly replaced = new Map<Revision, SeenChange[]>();

  /** `drift`: greatest rate of a server's clock. */
  constructor(drift: number) {
    this.leases = new OrderedLeases(drift, (what) => this.violated('L1', what));
  }

  begin(client: string, request: OrderedRequest, begunMs: number): OrderedCall {
    const call: OrderedCall = {
      client,
      request,
      begunMs,
      floor: this.seen,
      gone: new Set(this.leases.gone),
      endedMs: Infinity,
      answer: null,
      hasMore: false,
      isRefused: false,
      took: 0,
      replaced: null,
    };
    this.calls.push(call);
    if (request.type === 'compact') this.compacted = Math.max(this.compacted, request.revision);
    const [step, other] = request.type === 'transact' ? stepsIn(request) : [];
    if (step?.type === 'delete' && !other) this.deletes.push({ call, range: step.range });
    this.leases.begin(call);
    return call;
  }

  answered(call: OrderedCall, answer: OrderedAnswer, hasMore: boolean, nowMs: number): void {
    call.answer = answer;
    call.hasMore = hasMore;
    call.endedMs = nowMs;
    this.see(answer.revision, nowMs);
    this.leases.answered(call);
    const { request } = call;
    if (request.type === 'compact') this.checkCompaction(call, request.revision, answer.revision);
  }

  /** A write of one key was answered. `replaced`: 0 if there was no version, or for a retry. */
  wrote(call: OrderedCall, revision: Revision, replaced: Revision, nowMs: number): void {
    call.replaced = replaced;
    this.answered(call, answerAt(revision), false, nowMs);
  }

  got(read: KeyRead, nowMs: number): void {
    this.see(read.version?.modified ?? 0, nowMs);
    this.gets.push(read);
  }

  refused(call: OrderedCall, code: Code, hasNoEffect: boolean, nowMs: number): void {
    call.endedMs = nowMs;
    call.isRefused = hasNoEffect;
    const { request, client } = call;
    if (code === Code.LeaseEnded) this.leases.refused(call);
    if (code === Code.LockLost) this.under.refused(call);
    const read = revisionsIn(request).toSorted((one, other) => one - other);
    if (code === Code.Compacted && request.type === 'compact')
      this.checkRepeated(call, request.revision);
    else if (code === Code.Compacted) this.checkCompacted(client, read[0] ?? 0);
    const named = request.type === 'compact' ? request.revision : (read.at(-1) ?? 0);
    if (code === Code.FutureRevision && named <= call.floor) {
      this.violated('O1', `${client}: revision ${named} was seen, and then refused as future`);
    }
  }

  /** Checks that a compaction which was refused as done already is not the one that did it. */
  private checkRepeated(call: OrderedCall, revision: Revision): void {
    const isDoneBy = (other: OrderedCall): boolean =>
      other !== call && other.request.type === 'compact' && other.request.revision >= revision;
    if (revision === 0 || this.compacted === Infinity || this.calls.some(isDoneBy)) return;
    this.violated('D4', `${call.client}: the only compaction at ${revision} was refused as done`);
  }

  /** Checks a compaction that has succeeded against the earlier ones. */
  private checkCompaction(
    { client, begunMs }: OrderedCall,
    revision: Revision,
    newest: Revision,
  ): void {
    const isDone = this.calls.some(({ request, answer, endedMs }) => {
      const isBefore = answer !== null && endedMs < begunMs;
      return isBefore && request.type === 'compact' && request.revision >= revision;
    });
    if (!isDone && revision <= newest) return;
    const why = isDone ? 'was done before' : `is beyond ${newest}`;
    this.violated('O1', `${client}: a compaction at ${revision} succeeded, although it ${why}`);
  }

  /** Two attempts of a write were answered. */
  answeredAgain(client: string, answer: OrderedAnswer, again: OrderedAnswer): void {
    if (tell(answer) === tell(again)) return;
    this.violated('D4', `${client} got two answers: [${tell(answer)}] and [${tell(again)}]`);
  }

  /** Call when a read or watch was refused because the history does not go back that far. */
  checkCompacted(client: string, revision: Revision): void {
    if (revision < this.compacted) return;
    const what = `${client}: revision ${revision} was refused as compacted, without a reason`;
    this.violated('O1', what);
  }

  /** `isAll`: the watcher sees all keys, so its changes are the order. */
  sawChanges(watched: Watched, isAll: boolean, nowMs: number): void {
    this.watches += 1;
    const { client, answer, previous } = watched;
    this.see(answer.revision, nowMs);
    for (const change of previous ? answer.changes : []) {
      const { revision } = change;
      this.replaced.set(revision, [...(this.replaced.get(revision) ?? []), { client, change }]);
    }
    if (!isAll) this.watched.push(watched);
    else {
      for (const change of answer.changes) this.note(change);
      this.checkWhole(watched);
    }
  }

  /** Notes the whole state, from which the order continues after a gap. */
  sawState(revision: Revision, versions: readonly KeyVersion[], nowMs: number): void {
    this.see(revision, nowMs);
    this.states.set(revision, new Map(versions.map((version) => [version.key, version])));
  }

  violated(promise: string, what: string): void {
    this.violations.push({ promise, what, keys: [] });
  }

  /** Replays the order and judges everything that clients saw. Call once, at the end. */
  judge(): void {
    const writers = this.writers();
    const answers = new Map<Revision, OrderedCall[]>();
    for (const call of this.calls) {
      if (call.answer === null) continue;
      const { revision } = call.answer;
      answers.set(revision, [...(answers.get(revision) ?? []), call]);
    }
    let state: State | null = null;
    /** Reads that no state has explained yet. */
    let gets: readonly KeyRead[] = this.gets;
    for (let revision = FIRST_REVISION; revision <= this.seen; revision += 1) {
      const change = this.changes.get(revision);
      if (change !== undefined) this.attribute(change, state, writers);
      if (state !== null) this.checkReplaced(revision, state);
      state = state === null || change === undefined ? null : after(state, change);
      const read = this.states.get(revision);
      if (read !== undefined && state !== null) this.compareStates(revision, state, read);
      state ??= read ?? null;
      if (state === null) {
        // Any version may have been there.
        gets = gets.filter(({ floor }) => floor > revision);
        continue;
      }
      this.replayed.set(revision, state);
      this.queue.judge(revision, state);
      this.locked.judgeAt(revision, state);
      const present = state;
      gets = gets.filter((one) => one.floor > revision || !isAsRead(one, present));
      for (const call of answers.get(revision) ?? []) {
        // The missing transaction may be that of the request.
        const isKnown =
          change !== undefined || revision === FIRST_REVISION || call.request.type === 'read';
        if (isKnown) this.judgeAnswer(call, state);
      }
    }
    for (const { client, key, floor, version } of gets) {
      const what = version === null ? 'nothing' : textOfOne(version);
      const where = `${JSON.stringify(key)}, which was never there from revision ${floor} on`;
      this.violated('O1', `${client} read ${what} as ${where}`);
    }
    for (const call of this.calls) this.checkTime(call);
    for (const watched of this.watched) this.checkWatched(watched);
    this.leases.judge(state);
    for (const what of this.locked.judge()) this.violated('L1', what);
  }

  /** Notes that a client has seen this revision. */
  see(revision: Revision, nowMs: number): void {
    if (revision <= this.seen) return;
    this.seen = revision;
    this.leases.sawRevision(revision, nowMs);
  }

  private note(change: Change): void {
    const { revision, versions } = change;
    const before = this.changes.get(revision);
    if (before === undefined) this.changes.set(revision, change);
    else if (textOf(before.versions) !== textOf(versions)) {
      const both = `[${textOf(before.versions)}] and [${textOf(versions)}]`;
      this.violated('O1', `two transactions have revision ${revision}: ${both}`);
    }
  }

  /** W1: a watcher of all keys gets every revision. */
  private checkWhole({ client, after: start, answer }: Watched): void {
    const from = Math.max(start, FIRST_REVISION);
    const revisions = answer.changes.map(({ revision }) => revision);
    const isWhole =
      revisions.length === answer.revision - from &&
      revisions.every((revision, at) => revision === from + 1 + at);
    if (isWhole) return;
    const got = `revisions ${revisions.join() || 'none'} up to ${answer.revision}`;
    this.violated('W1', `${client} watched all keys after ${from} and got ${got}`);
  }

  /** W1: checks the versions that a transaction replaced. `state`: before the transaction. */
  private checkReplaced(revision: Revision, state: State): void {
    for (const { client, change } of this.replaced.get(revision) ?? []) {
      const known = change.versions.flatMap(({ key }) => state.get(key) ?? []);
      // Of the compacted transaction, the answer only names the keys.
      const isBare = revision <= this.compacted && change.previous?.[0]?.value === null;
      const wanted = isBare ? known.map(({ key }) => ({ ...BARE, key })) : known;
      const what = `${client}: what transaction ${revision} replaced`;
      this.compare('W1', what, change.previous ?? [], wanted);
    }
  }

  /** Returns the transactions by the keys and values that they write. */
  private writers(): Map<string, OrderedCall> {
    const writers = new Map<string, OrderedCall>();
    for (const call of this.calls) {
      if (call.request.type !== 'transact') continue;
      for (const step of stepsIn(call.request)) {
        if (step.type === 'put') writers.set(nameOf(step), call);
      }
    }
    return writers;
  }

  /** Finds the request of a transaction in the order, and checks what it did. */
  private attribute(
    change: Change,
    state: State | null,
    writers: ReadonlyMap<string, OrderedCall>,
  ): void {
    const { revision, versions } = change;
    const puts = versions.filter(({ value }) => value !== null);
    // The sum of an add does not identify a request.
    const put = puts.find((one) => writers.has(nameOf(one))) ?? puts[0];
    const call = put === undefined ? this.deleterOf(change) : writers.get(nameOf(put));
    if (put === undefined && call === undefined) {
      if (state !== null) this.leases.ended(change, state);
      return;
    }
    if (call?.request.type !== 'transact') {
      this.violated(
        'O1',
        `revision ${revision} is the transaction of no client: ${textOf(versions)}`,
      );
      return;
    }
    const { client, answer, isRefused } = call;
    if (call.took > 0) {
      this.violated('D4', `${client}: one request is transaction ${call.took} and ${revision}`);
    }
    if (isRefused) {
      this.violated('D4', `${client}: a request took effect as ${revision}, and was refused`);
    }
    if (answer !== null && answer.revision !== revision) {
      const what = `was answered as of revision ${answer.revision}`;
      this.violated('D4', `${client}: a request took effect as ${revision}, and ${what}`);
    }
    call.took = revision;
    this.leases.used(change);
    if (state === null) return;
    this.under.carriedOut(call, state);
    const expected = carriedOut(call.request, state, revision, this.replayed);
    this.compare('O1', `${client}: transaction ${revision}`, versions, expected.changed);
    if (call.replaced !== null) this.checkSet(call, expected);
    else if (answer !== null) this.compareAnswers(client, answer, expected);
  }

  /** Returns the single delete that was answered with the transaction, or one that may be it. */
  private deleterOf({ revision, versions }: Change): OrderedCall | undefined {
    const own = this.deletes.filter(({ range }) => isInRange(versions[0]!.key, range));
    const found =
      own.find(
        ({ call: { answer } }) => answer?.revision === revision && answer.results[0]!.count,
      ) ??
      own.find(({ call: { answer, isRefused, took, floor } }) => {
        return answer === null && !isRefused && took === 0 && floor < revision;
      });
    return found?.call;
  }

  private checkSet(
    { client, replaced, took }: OrderedCall,
    { results }: Pick<OrderedAnswer, 'results'>,
  ): void {
    const { modified = 0 } = results[0]?.versions[0] ?? {};
    // A retry may not know what was replaced.
    if (replaced === 0 || replaced === modified) return;
    this.violated('O1', `${client}: set ${took} replaced version ${modified}, not ${replaced}`);
  }

  /** Judges an answer that rests on the state. */
  private judgeAnswer(call: OrderedCall, state: State): void {
    const { client, request, answer, hasMore, took } = call;
    if (answer === null || took === answer.revision) return;
    if (request.type === 'transact') {
      this.under.carriedOut(call, state);
      const expected = carriedOut(request, state, answer.revision + 1, this.replayed);
      this.compareAnswers(client, answer, expected);
      if (expected.changed.length === 0) return;
      const what = `a request was answered as of ${answer.revision} and had no effect`;
      this.violated('O1', `${client}: ${what}`);
    } else if (request.type === 'timeToLive' && request.withKeys) {
      // Other transactions may have been committed while the keys were read.
      if (call.floor < answer.revision) return;
      const { held = [] } = answer.leases[0] ?? {};
      const own = within(state, { start: '', end: '' }).filter(
        ({ lease }) => lease === request.lease,
      );
      const page = own.slice(0, hasMore ? held.length : Infinity).map(({ key }) => key);
      const [got, wanted] = [held, page].map((keys) => JSON.stringify(keys));
      if (got === wanted) return;
      this.violated('L1', `${client}: lease ${request.lease} holds ${wanted}, and not ${got}`);
    } else if (request.type === 'leases' || request.type === 'timeToLive') {
      for (const { lease, keys = 0 } of answer.leases) {
        const held = Array.from(state.values()).filter((one) => one.lease === lease).length;
        if (held === keys) continue;
        const what = `lease ${lease} was said to hold ${keys} keys, and holds ${held}`;
        this.violated('L1', `${client}: at ${answer.revision} ${what}`);
      }
    } else if (request.type === 'read') {
      const { range, options } = request;
      const wanted = textOfResults([readOf(state, range, options)]);
      const got = textOfResults(
        answer.results.map(({ versions, count }) => ({ versions, count, hasMore })),
      );
      if (got === wanted) return;
      const what = `a read at ${answer.revision} returned [${got}] instead of [${wanted}]`;
      this.violated('O1', `${client}: ${what}`);
    }
  }

  private compareAnswers(
    client: string,
    { revision, succeeded, results }: OrderedAnswer,
    expected: ReturnType<typeof carriedOut>,
  ): void {
    if (expected.lacksKey)
      this.violated('O1', `${client} kept a part of an absent key at ${revision}`);
    if (expected.cannotAdd) this.violated('O1', `${client} had an add skipped at ${revision}`);
    if (!expected.isKnown) return;
    const got = `${succeeded}: ${textOfResults(results)}`;
    const wanted = `${expected.succeeded}: ${textOfResults(expected.results)}`;
    if (got === wanted) return;
    const what = `a transaction at ${revision} was answered [${got}] instead of [${wanted}]`;
    this.violated('O1', `${client}: ${what}`);
  }

  /** O1: checks that the order of the transactions is that of real time. */
  private checkTime({ client, request, answer, floor, took, gone }: OrderedCall): void {
    if (took > 0 && took <= floor) {
      const what = `transaction ${took} began when ${floor} had been seen`;
      this.violated('O1', `${client}: ${what}`);
    }
    const isOfPast = request.type === 'read' && request.options.revision > 0;
    if (answer === null || isOfPast) return;
    if (answer.revision < floor) {
      const what = `${request.type} was answered as of ${answer.revision}, after ${floor} was seen`;
      this.violated('O1', `${client}: ${what}`);
    }
    if (revisionsIn(request).length > 0) return;
    for (const { lease, key } of answer.results.flatMap(({ versions }) => versions)) {
      if (!gone.has(lease)) continue;
      this.violated('L1', `${client} read ${JSON.stringify(key)} of lease ${lease}, which ended`);
    }
  }

  /** W1: checks that a watcher got each change of its keys, and no other. */
  private checkWatched({ client, range, after: from, answer }: Watched): void {
    const expected: string[] = [];
    for (
      let revision = Math.max(from, FIRST_REVISION) + 1;
      revision <= answer.revision;
      revision += 1
    ) {
      const change = this.changes.get(revision);
      if (change === undefined) return;
      const own = change.versions.filter(({ key }) => isInRange(key, range));
      if (own.length > 0) expected.push(`${revision}: ${textOf(own)}`);
    }
    const got = answer.changes.map(({ revision, versions }) => `${revision}: ${textOf(versions)}`);
    if (got.join('; ') === expected.join('; ')) return;
    const what = `[${got.join('; ')}] instead of [${expected.join('; ')}]`;
    this.violated('W1', `${client} watched from ${from} to ${answer.revision} and got ${what}`);
  }

  private compareStates(revision: Revision, state: State, read: State): void {
    this.compare(
      'O1',
      `the state at ${revision}`,
      Array.from(read.values()),
      Array.from(state.values()),
    );
  }

  private compare(
    promise: string,
    what: string,
    got: readonly KeyVersion[],
    wanted: readonly KeyVersion[],
  ): void {
    if (textOf(got) === textOf(wanted)) return;
    this.violated(promise, `${what} was [${textOf(got)}] instead of [${textOf(wanted)}]`);
  }
}

function nameOf({ key, value }: Pick<KeyVersion, 'key' | 'value'>): string {
  return JSON.stringify([key, toText(value)]);
}

/** Returns the revisions that a request reads at. */
function revisionsIn(request: OrderedRequest): Revision[] {
  const parts = request.type === 'transact' ? stepsIn(request) : [request];
  const named = parts.map((part) => (part.type === 'read' ? (part.options?.revision ?? 0) : 0));
  return named.filter((revision) => revision > 0);
}

function isAsRead({ key, version }: KeyRead, state: State): boolean {
  const there = state.get(key);
  if (there === undefined || version === null) return there === undefined && version === null;
  return textOfOne(there) === textOfOne(version);
}
