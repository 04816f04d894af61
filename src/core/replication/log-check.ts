import type { ReplicaState } from './replica-state.js';
import { addedBytes, Entry, EntryKind } from '../protocol/entry.js';
import { EntryRun } from '../protocol/entry-run.js';
import type { Environment, HostWith } from '../protocol/server-context.js';
import type { LogHostWith } from './replication-context.js';
import {
  type Ballot,
  type Epoch,
  makeBallot,
  NOBODY,
  type Ordinal,
  type Sequence,
} from '../common/ids.js';
import { type Tail, type TailRequest, reconfigure } from '../protocol/messages.js';
import { firstOf } from './lineage.js';
import { logRun } from './secondary.js';
import { ABSENT_MS } from '../view/replica-set-changes.js';
import { entriesToSeal } from '../view/seals.js';
import { lacks } from '../view/terms.js';
import { isExpected, isUp, learnersOf, type LogRow } from '../view/view.js';

/** Bytes of log entries in one answer. */
const ANSWER_BYTES = 512 * 1024;
/** Minimum time between two requests when messages of the primary show that it would answer. */
const HURRY_MS = 20;
/**
 * A primary without secondaries has no replica that must confirm what it holds. It waits for the
 * view leader, which may have a newer view, and this time for its learners, which may hold more.
 */
const ALONE_MS = 3000;

/** The end of a log: its last entry, and the ballot of that. */
export interface LogEnd {
  readonly last: Sequence;
  readonly lastBallot: Ballot;
}

/**
 * What a replica does after a start, before it leads or acknowledges anything: it compares its log
 * with the other replicas, and fetches what it lacks. Its disk may be an old copy, or may have lost
 * entries that were reported as durable.
 *
 * - A primary queries all other replicas of its set. Every acknowledged entry is on each of them,
 *   so the most complete of these logs has them all as long as one disk of the set is sound. The
 *   primary takes over that log. Uncommitted entries in it may take effect, because no client has
 *   received an outcome.
 * - A secondary fetches from its primary what is committed or may have been acknowledged. The
 *   primary discards the replica's former acknowledgements. It probes a learner.
 * - The primary of an older view may be deposed. So until the view leader has registered it, a
 *   secondary also waits for the other secondaries, which answer only if they have no newer row.
 * - All of them may be outdated, too. So their answers suffice only after `awaitsView`, and only
 *   for that row: see `Replicas.compareAgain`.
 *
 * Whatever the answers are, the check of an in-sync replica lasts while it `isOutdated`.
 *
 * If the entries are no longer in the other log, do not continue the applied ones, or do not fit on
 * the disk, the replica leaves the set and is copied again.
 */
export class LogCheck {
  private readonly tails = new Map<Ordinal, Tail>();
  private readonly ballot: Ballot;
  private readonly startedMs: number;
  /**
   * True when the row was made after this server died, so it never led the log alone, and no seal
   * shows that its log is complete.
   */
  private readonly hasBeenAway: boolean;
  private sentMs = -Infinity;
  /** Replica that entries are fetched from. Its log equals the one of this server up to `after`. */
  private source: Ordinal = NOBODY;
  private after: Sequence;

  constructor(
    private readonly state: ReplicaState,
    readonly row: LogRow,
    start: { readonly incarnation: number; readonly recoveredEpoch: Epoch },
    private readonly host: LogHostWith<'peers' | 'lease'>,
  ) {
    this.ballot = makeBallot(row.epoch, start.incarnation);
    const isComplete = row.epoch === row.founded || entriesToResume(state, row) === 0;
    this.hasBeenAway = row.epoch > start.recoveredEpoch && !isComplete;
    this.startedMs = host.now;
    this.after = state.commitPoint;
  }

  /** The highest ballot that another replica had accepted; the new primary's must exceed it. */
  get promised(): Ballot {
    return Math.max(0, ...Array.from(this.tails.values(), ({ promised }) => promised));
  }

  /**
   * The clock of the log, as other replicas counted it, ms; 0 if unknown. Only replicas with the
   * same last entry count, because a lease that a replica lacks would expire early by its clock.
   */
  get clockMs(): number {
    const { last, lastBallot } = endOf(this.state);
    const equal = Array.from(this.tails.values()).filter((tail) => {
      return tail.last === last && tail.lastBallot === lastBallot;
    });
    return Math.max(0, ...equal.map(({ clockMs }) => clockMs));
  }

  /**
   * True for a learner whose primary has discarded its former acknowledgements. It follows the log
   * although the check waits for the view leader, because commits may wait for it (V3).
   */
  get mayFollow(): boolean {
    return this.isLearner && this.tails.size > 0;
  }

  /** Repeats unanswered requests. Returns true when the check is over. */
  tick(): boolean {
    if (this.isDone) return true;
    const { host } = this;
    if (host.now - this.sentMs < host.settings.resendMs) return false;
    // No other log continues this one, so it has taken another course, or all are outdated.
    if (this.isCompared) this.leave(NOBODY);
    this.ask();
    return false;
  }

  /** Call when the primary sent a message that cannot be accepted before the check is over. */
  hurry(): void {
    // The next tick finishes a check that only waited. A request could name entries that are
    // truncated.
    if (this.host.now - this.sentMs >= HURRY_MS && !this.isDone) this.ask();
  }

  /** Handles an answer. Returns true when the check is over. */
  onTail(from: Ordinal, tail: Tail): boolean {
    if (tail.ballot !== this.ballot || !this.asked.includes(from)) return false;
    const wasWaiting = this.isWaiting;
    this.tails.set(from, tail);
    if (this.isDone) return true;
    if (this.isWaiting) return false;
    const [source, best] = this.best;
    // An answer that brings nothing new is not followed by a request, or requests would multiply.
    if (best.isTruncated) this.giveUp(source);
    else if (best.run === null || from !== source) {
      if (wasWaiting) this.ask();
    } else if (
      this.leads &&
      !this.host.diskSpace.admits(this.host.self, addedBytes(best.run.entries))
    ) {
      this.giveUp(source);
    } else {
      const before = this.after;
      this.take(source, best.run, best.last);
      if (this.isDone) return true;
      if (this.after > before) this.ask();
    }
    return false;
  }

  private get leads(): boolean {
    return this.row.replicas[0] === this.host.self;
  }

  private get isLearner(): boolean {
    return !this.row.replicas.includes(this.host.self);
  }

  private get isAlone(): boolean {
    return this.leads && this.row.replicas.length === 1;
  }

  private get asked(): Ordinal[] {
    const { host, row } = this;
    if (!this.leads && (host.isKnown || this.isLearner)) return row.replicas.slice(0, 1);
    if (this.isAlone) {
      // The learners were replicas when this server died. Each may have all acknowledged writes.
      // One that is removed or replaced may stay in the target until the next plan.
      const awaitsAll = this.hasBeenAway && !this.hasWitness;
      return learnersOf(row).filter((learner) => {
        return awaitsAll ? isExpected(host.view.members.get(learner)) : isUp(host.view, learner);
      });
    }
    return row.replicas.filter((replica) => replica !== host.self);
  }

  /**
   * True when a learner that has followed the last primary has answered, and servers that are down
   * had their time. A write is then lost only if both this disk and that learner lack it.
   */
  private get hasWitness(): boolean {
    const { host, state, tails } = this;
    if (state.empty || host.now - this.startedMs < ABSENT_MS) return false;
    // This log lacks entries of the seal, so the disk has changed since the server reported it.
    if (this.row.seal?.resumed === true) return false;
    return tails.values().some(({ lastBallot }) => lastBallot === state.newestBallot);
  }

  /** True while the most complete log is unknown, because an answer is missing. */
  private get isWaiting(): boolean {
    const { host, isAlone } = this;
    // There may be a newer view, which this disk lacks. In it other servers may have continued
    // without this one, or a learner may be a replica.
    if (!host.isKnown && (isAlone || this.isLearner)) return true;
    if (awaitsView(host)) return true;
    if (isAlone && !this.hasBeenAway && host.now - this.startedMs >= ALONE_MS) return false;
    return this.asked.some((server) => !this.tails.has(server));
  }

  private get isDone(): boolean {
    if (this.state.verified) return true;
    return this.isCompared && (this.isLearner || !isOutdated(this.state, this.row));
  }

  /** True when this log has all that the other servers offer. */
  private get isCompared(): boolean {
    // A server that was removed after its answer sends no entries any more.
    const { asked, tails } = this;
    for (const server of tails.keys()) if (!asked.includes(server)) tails.delete(server);
    return !this.isWaiting && (this.tails.size === 0 || this.holds(this.best[1]));
  }

  /** The most complete of the other logs, and the server that has it. */
  private get best(): readonly [Ordinal, Tail] {
    const all = Array.from(this.tails);
    return all.reduce((best, other) => (isAhead(other[1], best[1]) ? other : best));
  }

  private holds({ last, lastBallot, isTruncated }: Tail): boolean {
    const { state } = this;
    if (this.leads) return !isAhead({ last, lastBallot }, endOf(state));
    if (isTruncated) return false;
    // Equal ballots at one sequence mean equal logs up to there.
    return last < state.commitPoint || state.ballotAt(last) === lastBallot;
  }

  private ask(): void {
    const { state, host, ballot, source } = this;
    // Only the view leader has not answered. The primary would probe the learner again each time.
    if (this.mayFollow) return;
    this.sentMs = host.now;
    const own = endOf(state);
    for (const server of this.asked) {
      const isFetching = !this.leads && this.tails.has(server);
      // Each request makes the primary send its entries again.
      if (isFetching && (this.isWaiting || server !== this.row.replicas[0])) continue;
      const after = server === source ? this.after : state.commitPoint;
      // A secondary needs the entries of its primary also if its own log seems more complete.
      // Otherwise it names its end, because the primary may have truncated the entries that both
      // hold.
      const seemsAhead = isFetching && !isAhead(this.tails.get(server)!, own);
      const end = seemsAhead ? { last: after, lastBallot: 0 } : own;
      host.peers.send(server, {
        type: 'tailRequest',
        log: state.id,
        ballot,
        after,
        appliedBallot: after === state.commitPoint ? state.commitBallot : 0,
        last: end.last,
        lastBallot: end.lastBallot,
      });
    }
  }

  /** Takes over entries of `source`, whose log ends with `last`. */
  private take(source: Ordinal, run: EntryRun, last: Sequence): void {
    const { state, host } = this;
    if (run.first > state.last + 1) return;
    logRun(state, run, host);
    this.source = source;
    this.after = run.last;
    if (run.last < last || !this.leads || state.last <= last) return;
    state.cutAfter(last);
    host.outbox.persist({ type: 'cut', log: state.id, sequence: last });
  }

  /** Asks the view leader to remove this primary, because it cannot get the missing entries. */
  private giveUp(source: Ordinal): void {
    if (this.leads) this.leave(this.isAlone ? source : NOBODY);
  }

  private leave(admit: Ordinal): void {
    const { state, host, row } = this;
    host.outbox.toLeader(
      reconfigure({ log: state.id, bucketEpoch: row.epoch, admit, evict: host.self }),
    );
  }
}

/**
 * True if the copy lacks the mark of its log, and so an entry that was committed (D2). It then
 * neither serves nor is a witness for another copy. No time and no further start changes that.
 */
export function isOutdated(state: ReplicaState | undefined, { mark }: LogRow): boolean {
  if (mark === undefined) return false;
  if (state === undefined) return true;
  return lacks(state.terms.all, mark) && lacks(state.termsUpTo(state.last), mark);
}

function entriesToResume(state: ReplicaState, { seal }: LogRow): number | null {
  if (seal?.resumed !== true || state.isPartial) return null;
  return entriesToSeal(seal, state.last, state.newestBallot);
}

/**
 * Appends the empty entries that the last primary has committed alone. Watches may have one as
 * their position, and that server then needs no snapshot. Call before the log is led.
 */
export function completeSealed(state: ReplicaState, row: LogRow, host: Environment): void {
  const missing = entriesToResume(state, row) ?? 0;
  const empties = missing > 0 ? row.seal!.empties.slice(-missing) : [];
  for (const [at, { version, atMs }] of empties.entries()) {
    const ballot = empties[at + 1]?.previousBallot ?? row.seal!.ballot;
    const sequence = state.last + 1;
    const entry = Entry.of({ kind: EntryKind.Begin, sequence, ballot, version, atMs });
    logRun(state, EntryRun.of([entry]), host);
  }
}

/** True while a restarted server gives the view leader and its peers time to send a newer view. */
export function awaitsView(host: LogHostWith<'lease'>): boolean {
  return !host.isKnown && host.now < host.lease.startedMs + host.settings.viewWaitMs;
}

/** True if the sender has applied entries beyond the end of this log. */
export function lacksApplied(state: ReplicaState, { after, appliedBallot }: TailRequest): boolean {
  return appliedBallot > 0 && isAhead({ last: after, lastBallot: appliedBallot }, endOf(state));
}

export function endOf(state: ReplicaState): LogEnd {
  const { last } = state;
  return { last, lastBallot: state.ballotAt(last) ?? 0 };
}

/**
 * Answers the request of a restarted replica. `end` is the last entry that it must have.
 * A primary passes `evict`, which is called if the replica cannot get the entries that it lacks.
 */
export function answerTail(
  state: ReplicaState,
  from: Ordinal,
  request: TailRequest,
  end: LogEnd,
  host: HostWith<'peers'>,
  evict?: () => void,
): void {
  const { last, lastBallot } = end;
  const { id, promised, clock } = state;
  const { ballot, appliedBallot } = request;
  // Entries that both hold are not read, because the disk may not have them any more, and an
  // eviction would need the view leader (V3).
  const isPrefix = state.ballotAt(request.last) === request.lastBallot;
  const after = isPrefix ? Math.max(request.after, request.last) : request.after;
  const answer = (isTruncated: boolean, run: EntryRun | null): void => {
    host.peers.send(from, {
      type: 'tail',
      log: id,
      ballot,
      last,
      lastBallot,
      promised,
      isTruncated,
      run,
      clockMs: clock.at(host.now),
    });
  };
  const refuse = (): void => {
    evict?.();
    answer(true, null);
  };
  const read = (
    first: Sequence,
    bytes: number,
    done: (entries: readonly Entry[] | null) => void,
  ): void => {
    const token = host.expect((completion) => {
      if (completion.type === 'logRead') done(completion.entries);
    });
    host.outbox.readLog(token, id, first, bytes);
  };
  // An outdated replica set may have committed other entries, which cannot be cut any more. If the
  // entry `after` is gone here, only a next one with its ballot proves that the logs agree.
  const continueFrom = (own: Ballot | undefined): void => {
    if (own !== undefined && own !== appliedBallot) return refuse();
    if (after >= last || !isAhead(end, request)) return answer(false, null);
    return read(after + 1, ANSWER_BYTES, (entries) => {
      const wanted = entries?.filter(({ sequence }) => sequence <= last) ?? [];
      const differs = wanted.length > 0 && (own ?? wanted[0]!.ballot) !== appliedBallot;
      const lacksSpace = evict !== undefined && !host.diskSpace.admits(from, addedBytes(wanted));
      if (entries === null || differs || lacksSpace) refuse();
      else answer(false, wanted.length === 0 ? null : EntryRun.of(wanted));
    });
  };
  const prevails = evict !== undefined || isAhead(end, request);
  const hasApplied = appliedBallot > 0 && after >= firstOf(state.origins);
  if (isPrefix || !hasApplied || !prevails) continueFrom(appliedBallot);
  else if (after >= state.commitPoint) continueFrom(state.ballotAt(after) ?? 0);
  else read(after, 1, (found) => continueFrom(found?.[0]?.ballot));
}

/** The more complete of two logs is the one whose last entry has the higher ballot (Raft, §5.4). */
function isAhead(one: LogEnd, other: LogEnd): boolean {
  if (one.lastBallot !== other.lastBallot) return one.lastBallot > other.lastBallot;
  return one.last > other.last;
}
