import { assert } from '../common/assert.js';
import type { ReplicaState } from './replica-state.js';
import { CatchUpSender } from './catch-up-sender.js';
import { type Entry, entryBytes, EntryKind } from '../protocol/entry.js';
import { EntryRun } from '../protocol/entry-run.js';
import { fetchAhead, readyUpTo } from './entry-rows.js';
import { FollowerProgress } from './follower-progress.js';
import type { PrimaryHost } from './replication-context.js';
import {
  type Ballot,
  ballotEpoch,
  type Epoch,
  makeBallot,
  type Ordinal,
  type Sequence,
} from '../common/ids.js';
import { type TakeoverWait, UNNOTICED } from './primary-lease.js';
import { answerTail, endOf, type LogEnd } from './log-check.js';
import {
  Prepare,
  type PrepareAck,
  type PrepareRefused,
  RefusedBecause,
  type TailRequest,
  reconfigure,
} from '../protocol/messages.js';
import { LOST_REQUESTS } from '../protocol/request-results.js';
import { versionAfterLoss } from '../common/version-floor.js';
import type { LogOperations } from './log-operations.js';
import { follows } from '../view/log-layout.js';
import { fallsBelowFloor, MOST_EMPTIES, SETTLE_MS } from '../view/seals.js';
import { type LogRow, isUp, learnersOf, type Seal } from '../view/view.js';

const MESSAGE_ENTRIES = 1024;
const MESSAGE_BYTES = 1024 * 1024;
const RESEND_CAP_MS = 2000;
/**
 * Interval at which an empty entry records the log's clock, ms. Clients' leases expire by that
 * clock. After a restart of all replicas, it resumes from the last entry, and so loses at most this
 * much.
 */
const TIME_EVERY_MS = 5000;
/**
 * After entries are resent to a follower, its reports of missing entries are ignored for this time,
 * ms, because they answer messages from before the resend.
 */
const GAP_PAUSE_MS = 20;
/**
 * Writes pause when too few in-sync replicas are up. If the view leader has not removed the down
 * replicas from the log's replica set after this time, ms, writes are accepted again (V3).
 */
const SHRINK_WAIT_MS = 3 * SETTLE_MS;

/**
 * The primary of one log. It orders the entries, prepares them on every replica, and commits what
 * all have made durable (PacificA §2.3). With a new ballot (like a Raft term) it first commits the
 * inherited entries: every follower adopts its log, and truncates what goes beyond it (§2.4).
 */
export class Primary<Operations extends LogOperations = LogOperations> {
  ballot: Ballot;
  readonly followers = new Map<Ordinal, FollowerProgress>();
  readonly serving: Operations;
  readonly catchUp: CatchUpSender;
  /** Last entry that is durable on this server. */
  private durable: Sequence;
  /**
   * After a change of the ballot (like a Raft term), operations are served only once this entry is
   * committed.
   */
  private settleThrough: Sequence;
  /**
   * The last entry that this primary inherited from earlier primaries. Clients may have been told
   * that any write up to it succeeded.
   */
  private inherited: LogEnd;
  private takeover: TakeoverWait | null;
  /** Last entry that was handed to the write-ahead log. It may not be durable yet. */
  private persisted: Sequence;
  /**
   * Batches of entries that the current `flush` has persisted. The same objects are sent to all
   * followers.
   */
  private fresh: readonly EntryRun[] = [];
  /** Last entry for which this primary has asked to be notified when it is durable. */
  private logged: Sequence;
  /**
   * The log's epoch when this primary was created, if it may already have asked the view leader to
   * admit learners in that epoch, before a restart. Otherwise 0.
   */
  private readonly resumedEpoch: Epoch;
  /**
   * Commit latency is measured for one entry at a time. `timed` is that entry, or 0. `timedMs` is
   * when it was logged, monotonic ms.
   */
  private timed: Sequence = 0;
  private timedMs = 0;
  /**
   * Since when too few replicas are up to meet the floor (the minimum for writes), monotonic ms;
   * null while there are enough.
   */
  private shrinkingMs: number | null = null;
  /**
   * The latest run of entries without data (`empties`), and the sequence of its last one (`last`).
   * A clean stop reports them to the view leader, so that a replica that lacks only these entries
   * still counts as complete.
   */
  private lastEmpties: Pick<Seal, 'last' | 'empties'> = { last: 0, empties: [] };
  private begun = false;
  private isOver = false;
  /** True while this primary receives ticks, which idle ones skip: see `PrimaryScheduler`. */
  awake = false;
  /** True while commits are paused for a backup's snapshot. `LogSnapshots` sets it. */
  isPaused = false;

  constructor(
    readonly state: ReplicaState,
    private row: LogRow,
    private readonly host: PrimaryHost,
    incarnation: number,
    takeover: TakeoverWait,
    makeOperations: (primary: Primary<Operations>) => Operations,
  ) {
    assert(state.verified, 'a replica leads only after it has compared its log');
    this.resumedEpoch = state.mayPropose(row.epoch) ? row.epoch : 0;
    this.ballot = Math.max(makeBallot(row.epoch, incarnation), state.promised + 1);
    state.promised = this.ballot;
    this.takeover = takeover;
    this.durable = state.commitPoint;
    this.logged = state.commitPoint;
    this.persisted = state.last;
    this.serving = makeOperations(this);
    this.catchUp = new CatchUpSender(this, host);
    this.inherited = endOf(state);
    if (row.seal?.last === state.last && row.seal.ballot === state.newestBallot) {
      this.lastEmpties = row.seal;
    }
    this.settleThrough = this.logBegin();
    this.follow(row);
    this.confirmDurable();
  }

  /** True when inherited entries are committed, and no former primary can hold a lease. */
  get ready(): boolean {
    return this.begun;
  }

  /** True while the primary may answer reads without contacting the other replicas (D1). */
  get holdsLease(): boolean {
    if (!this.begun) return false;
    const { lease, now, view } = this.host;
    const leaseMs = view.parameters.leaseMs * (1 - UNNOTICED);
    for (const follower of this.followers.values()) {
      if (!follower.counted) continue;
      if (!lease.holds(follower.ordinal, now, leaseMs)) return false;
    }
    return true;
  }

  /**
   * The latest time at which this server was provably still the primary, or -Infinity. Every
   * replica that commits wait for has answered a beacon (lease renewal) sent at or after this time,
   * in a view no newer than ours.
   */
  get confirmedMs(): number {
    if (!this.begun) return -Infinity;
    let oldest = Infinity;
    for (const { counted, ordinal } of this.followers.values()) {
      if (counted) oldest = Math.min(oldest, this.host.lease.answeredMs(ordinal));
    }
    return oldest;
  }

  /** The replicas that the next commit waits for, this one first; none if all is committed. */
  get awaitedReplicas(): Ordinal[] {
    const { last, commitPoint } = this.state;
    if (last === commitPoint) return [];
    const awaited = this.durable <= commitPoint ? [this.host.self] : [];
    for (const { counted, match, ordinal } of this.followers.values()) {
      if (counted && match <= commitPoint) awaited.push(ordinal);
    }
    return awaited.length === 0 && this.state.isFetching ? [this.host.self] : awaited;
  }

  /** True when there are enough in-sync replicas for a write (D2). */
  get hasEnough(): boolean {
    return this.row.replicas.length >= this.row.floor;
  }

  /**
   * Why writes are refused, if the disk of a replica that commits wait for is full; otherwise ''.
   */
  lackOfSpace(reservePercent = 0): string {
    const { diskSpace, self } = this.host;
    if (!diskSpace.isAnyFull) return '';
    const counted = Array.from(this.followers.values()).filter((follower) => follower.counted);
    return diskSpace.objectionTo([self, ...counted.map(({ ordinal }) => ordinal)], reservePercent);
  }

  /** Like `lackOfSpace`, but deletes are accepted on a full disk, because they free space. */
  noSpaceFor(writes: readonly { readonly value: Uint8Array | null }[]): string {
    const lack = this.lackOfSpace();
    return lack === '' || writes.every(({ value }) => value === null) ? '' : lack;
  }

  /** True when there are enough replicas and the log accepts entries. */
  get writable(): boolean {
    if (!this.hasEnough || !this.knowsTime) return false;
    return !this.isClosed && !this.isShrinkingWithin(SHRINK_WAIT_MS);
  }

  /** False for a round trip after the wall clock has jumped, in which nothing may expire (TTL). */
  get knowsTime(): boolean {
    return this.host.wallClock.isComparedWith(this.row.replicas.length - 1);
  }

  /**
   * True just after too many replicas went down for writes, while the replicas' logs may still
   * differ. No write is logged meanwhile, so that a replica that is shutting down cleanly can leave
   * with a complete copy.
   */
  get isSettling(): boolean {
    if (!this.isShrinkingWithin(SETTLE_MS)) return false;
    const { last, commitPoint } = this.state;
    if (last > commitPoint || this.serving.inDoubt) return true;
    return this.followers.values().some((one) => !one.learner && one.applied < last);
  }

  private isShrinkingWithin(ms: number): boolean {
    return this.shrinkingMs !== null && this.host.now - this.shrinkingMs < ms;
  }

  /**
   * Returns the seal: the position of the log's last entry at a clean stop, which later proves that
   * a copy is complete. The caller must then step down.
   */
  seal(mates: readonly Ordinal[]): Seal {
    assert(this.begun, 'a log is sealed only when no former primary can hold a lease');
    const { id: log, last, newestBallot: ballot } = this.state;
    return { log, last, ballot, empties: this.emptiesAtEnd, mates, resumed: false };
  }

  private get emptiesAtEnd(): Seal['empties'] {
    return this.lastEmpties.last === this.state.last ? this.lastEmpties.empties : [];
  }

  /** True when the log is about to be split or merged. It accepts no new two-phase commits. */
  get isEnding(): boolean {
    return follows(this.row, this.row.log);
  }

  /**
   * True when the log is about to be split or merged and has no transaction left to resolve. It
   * then refuses all writes.
   */
  get isClosed(): boolean {
    return this.isEnding && (this.state.ended || this.host.replicas.mayEnd(this.row));
  }

  get epoch(): number {
    return this.row.epoch;
  }

  /** Epoch in which this log last lost data through `--accept-data-loss`; 0 if it never did. */
  get founded(): Epoch {
    return this.row.founded;
  }

  /** The log's own clock, in whole ms. Entries carry it, so it continues on the next primary. */
  get clockMs(): number {
    return this.state.clock.at(this.host.now);
  }

  /**
   * Adopts the log's entry in a new view. If its epoch has changed, the primary takes a new ballot
   * (like a Raft term). `takeover` is set if views were skipped: another server may have been
   * primary in between, and its lease must expire first (V2).
   */
  update(row: LogRow, incarnation: number, takeover: TakeoverWait | null): void {
    const before = this.row;
    this.row = row;
    if (row.epoch === before.epoch) {
      this.follow(row);
      return;
    }
    this.persistAppended();
    this.ballot = Math.max(makeBallot(row.epoch, incarnation), this.state.promised + 1);
    this.state.promised = this.ballot;
    this.takeover = takeover ?? this.takeover;
    if (takeover !== null) this.inherited = endOf(this.state);
    this.settleThrough = takeover === null ? this.state.last : this.logBegin();
    this.logged = this.state.commitPoint;
    this.begun = false;
    const { live } = this;
    this.dropFollowers();
    this.follow(row, live);
    this.confirmDurable();
  }

  /** Steps down, because another server is the primary or this one left the replica set. */
  end(): void {
    this.persistAppended();
    // After a split or merge, sends learners the commit point. A learner can keep its copy for the
    // new logs only if it knows that this log's last entry (End) is committed.
    for (const one of this.live) if (one.learner && this.state.hasEnded) this.sendCommit(one);
    this.isOver = true;
    this.begun = false;
    this.dropFollowers();
    this.serving.end();
  }

  /**
   * Logs the first entry of this ballot (like a Raft term), and returns its sequence. After
   * `--accept-data-loss` (D6), the entry raises the version above all that the lost entries may
   * have used, so that a client's old `ifVersion` cannot match a new value. It also records that
   * the results kept for retries were lost.
   */
  private logBegin(): Sequence {
    const { state, row } = this;
    const followsLoss = ballotEpoch(state.newestBallot) < row.founded;
    const { versionFloor = 0 } = this.host.view.parameters;
    if (!followsLoss) this.logTime(Math.max(state.version, versionFloor));
    else if (!state.ended) {
      const version = versionAfterLoss(state.version, versionFloor);
      this.serving.note(EntryKind.Begin, version, LOST_REQUESTS);
    }
    return state.last;
  }

  /**
   * Call after each view, even if this log's replica set is unchanged, because a replica may be
   * down now.
   */
  onView(): void {
    const { view, now } = this.host;
    const isShrinking = fallsBelowFloor(this.row, (server) => isUp(view, server));
    this.shrinkingMs = isShrinking ? (this.shrinkingMs ?? now) : null;
    this.raiseVersion();
  }

  /**
   * Raises the log's version above all that may have been assigned before a data loss or a restore
   * from a backup (D6, B1).
   */
  private raiseVersion(): void {
    const { versionFloor = 0 } = this.host.view.parameters;
    if (this.state.version < versionFloor) this.logTime(versionFloor);
  }

  /** Logs an entry without data, which records only the log's clock and `version`. */
  logTime(version = this.state.version): void {
    const { state } = this;
    if (state.ended) return;
    const previousBallot = state.newestBallot;
    const earlier = this.emptiesAtEnd.slice(1 - MOST_EMPTIES);
    this.serving.note(EntryKind.Begin, version);
    const { sequence, atMs } = state.prepared.get(state.last)!;
    this.lastEmpties = { last: sequence, empties: [...earlier, { previousBallot, version, atMs }] };
  }

  /**
   * Records the log's clock in an empty entry, unless a recent entry has it. Call while clients'
   * leases exist, because they expire by that clock. Does nothing while the log takes no writes: no
   * lease expires then, and the copies of stopped replicas would lack the entry.
   */
  keepTime(): void {
    if (this.writable && this.clockMs - this.state.clockMs >= TIME_EVERY_MS) this.logTime();
  }

  /** Appends an entry. It is logged, here and on the followers, at the end of the batch. */
  append(entry: Entry): void {
    const { state } = this;
    assert(!this.isOver, 'a former primary logs nothing');
    assert(entry.ballot === this.ballot, 'an entry has the ballot of its primary');
    assert(!this.isEnding || !state.ended, 'no entry follows the end of a log');
    state.append(entry);
    this.host.scheduler.markDirty(this);
  }

  /**
   * Hands the entries appended since the last call to the write-ahead log, and returns them in
   * batches.
   */
  private persistAppended(): EntryRun[] {
    const { state, host } = this;
    const runs: EntryRun[] = [];
    while (this.persisted < state.last) {
      const run = this.runFrom(this.persisted + 1);
      this.persisted = run.last;
      runs.push(run);
      const { id, commitPoint } = state;
      host.outbox.persist({ type: 'entries', log: id, run, commitPoint });
    }
    return runs;
  }

  /**
   * Finishes a batch of inputs: persists the new entries, sends them to the followers, and asks to
   * be notified when they are durable.
   */
  flush(): void {
    this.fresh = this.persistAppended();
    assert(this.persisted === this.state.last, 'a primary never cuts its own log');
    for (const follower of this.followers.values()) {
      if (follower.mode === 'replicate') this.sendPrepared(follower);
    }
    if (this.fresh.length > 0) this.host.pace.onSent();
    if (this.fresh.length > 0 && this.timed === 0) {
      this.timed = this.persisted;
      this.timedMs = this.host.now;
    }
    this.fresh = [];
    fetchAhead(this.state, this.host);
    this.confirmDurable();
    this.beginWhenReady();
  }

  onAck(from: Ordinal, message: PrepareAck): void {
    const follower = this.followers.get(from);
    if (follower === undefined || message.ballot !== this.ballot) return;
    if (follower.mode !== 'replicate' && follower.mode !== 'log') return;
    // Counts an acknowledgement only up to the last entry that this process has sent, because later
    // entries on the follower may differ from ours. During a catch-up from disk, that is the entry
    // before `next`.
    const most = follower.mode === 'replicate' ? follower.sentUpTo : follower.next - 1;
    const upTo = Math.min(message.upTo, most);
    if (message.commitPoint > follower.applied) follower.applied = message.commitPoint;
    if (upTo > follower.match) {
      follower.acknowledged(upTo);
      follower.resendMs = this.host.settings.resendMs;
      follower.sentMs = this.host.now;
    }
    this.catchUp.advance(follower);
    // Entries may have waited for space in the flow-control window.
    if (follower.next <= this.state.last) this.host.scheduler.markDirty(this);
    this.tryCommit();
  }

  onRefused(from: Ordinal, message: PrepareRefused): void {
    const follower = this.followers.get(from);
    if (follower === undefined || message.ballot !== this.ballot) return;
    switch (message.reason) {
      case RefusedBecause.Stale:
      case RefusedBecause.Ended:
        // Nothing to do: either the follower has a newer view, which it will send us, or the log
        // was split or merged and this primary is about to step down.
        return;
      case RefusedBecause.Behind:
        // The follower has an older view. It buffers our message until it has adopted ours, so
        // nothing is resent.
        this.host.peers.shareView(from);
        return;
      case RefusedBecause.Gap:
        this.onGap(follower, message.have);
        return;
    }
  }

  /**
   * Resends the entries after `have`, which the follower reports as missing. Only a learner can
   * lack committed ones.
   */
  private onGap(follower: FollowerProgress, have: Sequence): void {
    if (follower.mode !== 'replicate' && follower.mode !== 'log') return;
    // The follower refuses every message after a lost one, so one resend covers all these refusals.
    const { now } = this.host;
    if (now - follower.rewoundMs < GAP_PAUSE_MS) return;
    follower.rewoundMs = now;
    follower.resendMs = this.host.settings.resendMs;
    const from = Math.max(follower.match, have);
    if (follower.learner && from < this.state.commitPoint) {
      this.catchUp.probe(follower);
      return;
    }
    follower.sendFrom(Math.max(from, this.state.commitPoint) + 1);
    this.sendPrepared(follower);
  }

  /**
   * Answers a restarted follower that asks for the end of the log. Its earlier acknowledgements are
   * discarded, because its disk may have lost those entries.
   */
  onTailRequest(from: Ordinal, message: TailRequest): void {
    const { state, host } = this;
    const follower = this.followers.get(from);
    if (follower === undefined) return;
    if (follower.learner) {
      if (follower.mode !== 'probe') this.catchUp.probe(follower);
      answerTail(state, from, message, { last: 0, lastBallot: 0 }, host);
      return;
    }
    follower.restart(state.commitPoint, host.settings.resendMs);
    const { commitPoint, commitBallot } = state;
    const committed = { last: commitPoint, lastBallot: commitBallot };
    const end = commitPoint < this.inherited.last ? this.inherited : committed;
    answerTail(state, from, message, end, host, () => {
      host.outbox.toLeader(reconfigure({ log: state.id, bucketEpoch: this.epoch, evict: from }));
    });
    host.scheduler.markDirty(this);
  }

  /** Call when the log is durable on this server up to `upTo`. */
  onLogged(ballot: Ballot, upTo: Sequence): void {
    if (ballot !== this.ballot || upTo <= this.durable) return;
    assert(upTo <= this.persisted, 'only entries that were given to the disk are durable');
    this.durable = upTo;
    this.tryCommit();
  }

  /**
   * Commits the entries that are durable on all counted replicas: this one, the secondaries, and
   * learners about to be admitted.
   */
  tryCommit(): void {
    const { state } = this;
    let all = Math.min(this.durable, state.last);
    for (const follower of this.followers.values()) {
      if (!follower.learner) {
        assert(follower.counted, 'commits wait for every secondary');
        assert(follower.match <= follower.sentUpTo, 'a secondary counts only for what it was sent');
      } else if (!follower.counted) {
        assert(follower.proposedMs === -Infinity, 'commits wait for a learner that was proposed');
      }
      if (follower.counted && follower.match < all) all = follower.match;
    }
    if (all <= state.commitPoint || this.isPaused) {
      this.catchUp.propose();
      return;
    }
    assert(!this.isOver, 'a former primary commits nothing');
    if (this.timed > 0 && all >= this.timed) {
      this.host.throttle.commits.note(this.host.now - this.timedMs);
      this.timed = 0;
    }
    for (let end; (end = readyUpTo(state, all, this.host)) > state.commitPoint;) {
      this.catchUp.beforeCommit(end);
      state.commitUpTo(end, this.host.store, (entry) => this.serving.onCommitted(entry));
    }
    this.host.scheduler.markDirty(this);
    this.catchUp.propose();
    this.beginWhenReady();
  }

  /**
   * Call at intervals. With `sendCommit`, also sends the commit point, which is usually piggybacked
   * on entries.
   */
  tick(sendCommit: boolean): void {
    const { now } = this.host;
    for (const follower of this.followers.values()) {
      this.resend(follower, now);
      if (sendCommit) this.sendCommit(follower);
    }
    this.catchUp.tick();
    this.beginWhenReady();
    if (this.begun) this.serving.tick();
  }

  /**
   * Whether this primary can do without ticks:
   * - none: it needs ticks
   * - quiet: ticks have no effect until a message, an operation or a view arrives
   * - queued: like quiet, except that a learner waits to be caught up or admitted
   */
  get rest(): 'none' | 'queued' | 'quiet' {
    return this.serving.quiet ? this.restOfLog : 'none';
  }

  /**
   * True while this log has work that depends on ticks. The server then keeps its full tick rate,
   * which it lowers when idle.
   */
  get isWaiting(): boolean {
    return this.serving.isWaiting || this.restOfLog !== 'quiet';
  }

  private get restOfLog(): Primary['rest'] {
    const { last, commitPoint } = this.state;
    if (last > commitPoint || !this.holdsLease) return 'none';
    if (this.isEnding && !this.state.ended) return 'none';
    let rest: 'queued' | 'quiet' = 'quiet';
    for (const { learner, mode, permit, match, applied, sentCommit } of this.followers.values()) {
      if (learner || mode === 'probe') rest = 'queued';
      if (mode === 'probe' && !permit) continue;
      if (mode !== 'replicate' || sentCommit < 0 || match < last || applied < last) return 'none';
    }
    return rest;
  }

  /**
   * Sends the follower the entries that it has not been sent, as far as its flow-control window
   * allows.
   */
  sendPrepared(follower: FollowerProgress): void {
    const { state } = this;
    while (follower.next <= state.last && follower.next > state.commitPoint) {
      if (follower.unacknowledged >= this.host.settings.windowBytes) return;
      const { next } = follower;
      const run = this.fresh.find(({ first }) => first === next) ?? this.runFrom(next);
      // Sends nothing to a learner whose disk is full. The exception is when another full disk
      // limits the log to deletes, because deletes free the learner's space, too.
      if (!follower.counted && this.lackOfSpace() === '' && !this.catchUp.fits(follower, run))
        return;
      this.sendEntries(follower, run, run.last === state.last);
    }
    if (follower.next <= state.commitPoint) {
      this.catchUp.advance(follower);
      return;
    }
    if (follower.sentCommit < 0) this.sendEntries(follower, null, true);
  }

  private sendCommit(follower: FollowerProgress): void {
    const { state, host } = this;
    if (follower.mode !== 'replicate' || follower.applied >= state.commitPoint) return;
    const told = follower.sentCommit === state.commitPoint;
    if (told && host.now - follower.sentMs < host.settings.resendMs) return;
    this.sendEntries(follower, null, false);
  }

  /** Sends entries that follow `follower.next - 1`, from memory or read back from the log. */
  sendEntries(follower: FollowerProgress, run: EntryRun | null, settle: boolean): void {
    const { state, host } = this;
    const previous = follower.next - 1;
    const previousBallot = state.ballotAt(previous) ?? follower.previousBallot;
    const { id, commitPoint } = state;
    host.peers.send(
      follower.ordinal,
      new Prepare(id, this.ballot, previous, previousBallot, commitPoint, settle, run),
    );
    if (run !== null) follower.sent(run.last, runBytes(run));
    follower.previousBallot = run?.ballot ?? previousBallot;
    follower.sentCommit = commitPoint;
    follower.sentMs = host.now;
  }

  /** Returns prepared entries from `from` on, as many as fit into one message. */
  private runFrom(from: Sequence): EntryRun {
    const most = Math.min(MESSAGE_BYTES, this.host.settings.windowBytes);
    return EntryRun.of(this.state.prepared.portion(from, MESSAGE_ENTRIES, most));
  }

  /**
   * If an acknowledgement is overdue, sends a prepare without entries. Entries are resent only if
   * the follower then reports a gap, so a follower that is merely busy gets no duplicates.
   */
  private resend(follower: FollowerProgress, now: number): void {
    if (follower.mode !== 'replicate') return;
    if (follower.match < this.state.last && now - follower.sentMs >= follower.resendMs) {
      if (follower.next <= this.state.commitPoint) follower.sendFrom(this.state.commitPoint + 1);
      this.sendEntries(follower, null, follower.next > this.state.last);
      follower.resendMs = Math.min(follower.resendMs * 2, RESEND_CAP_MS);
    }
    this.sendPrepared(follower);
  }

  /** The followers that receive entries as they are logged. */
  private get live(): FollowerProgress[] {
    return Array.from(this.followers.values()).filter(({ mode }) => mode === 'replicate');
  }

  /** Makes `followers` match the secondaries and learners that the view lists for this log. */
  private follow(row: LogRow, live = this.live): void {
    const { host, state } = this;
    assert(row.replicas[0] === host.self, 'only the first replica of a set leads');
    const wanted = new Map<Ordinal, boolean>();
    for (const ordinal of row.replicas) if (ordinal !== host.self) wanted.set(ordinal, false);
    // A log that is about to be split or merged starts no catch-up, but keeps the learners that are
    // caught up (M1).
    const learners = learnersOf(row).filter((learner) => {
      return !this.isEnding || live.some(({ ordinal }) => ordinal === learner);
    });
    for (const ordinal of learners) if (ordinal !== host.self) wanted.set(ordinal, true);
    for (const [ordinal, follower] of this.followers) {
      if (wanted.get(ordinal) === follower.learner) continue;
      this.catchUp.stop(follower);
      this.followers.delete(ordinal);
    }
    for (const [ordinal, learner] of wanted) {
      if (this.followers.has(ordinal)) continue;
      const { resendMs } = host.settings;
      const follower = new FollowerProgress(ordinal, learner, state.commitPoint, resendMs);
      follower.mayBeProposed = learner && row.epoch === this.resumedEpoch;
      // Before our restart, we may have asked the view leader to admit this learner, so commits
      // must wait for it. That was never asked for a learner that is down in this view.
      if (follower.mayBeProposed && isUp(host.view, ordinal)) {
        follower.counted = true;
        follower.countedFrom = state.last;
      }
      this.followers.set(ordinal, follower);
      if (this.isEnding) follower.mode = 'replicate';
      else if (learner) this.catchUp.probe(follower);
    }
    host.scheduler.markDirty(this);
    this.tryCommit();
  }

  private dropFollowers(): void {
    for (const follower of this.followers.values()) this.catchUp.stop(follower);
    this.followers.clear();
  }

  private beginWhenReady(): void {
    if (this.begun || this.state.commitPoint < this.settleThrough) return;
    if (this.takeover !== null && !this.takeover.over(this.host.lease, this.host.now)) return;
    const isSettled = this.state.commitPoint >= this.inherited.last;
    assert(isSettled, 'a new primary serves only when the inherited entries are committed');
    this.takeover = null;
    this.begun = true;
    this.serving.begin();
  }

  /** Requests a `logged` message once all entries given to the outbox are durable. */
  private confirmDurable(): void {
    const { state, host, ballot, persisted } = this;
    if (this.logged >= persisted) return;
    this.logged = persisted;
    const { id } = state;
    host.outbox.sendAfter(host.self, { type: 'logged', log: id, ballot, upTo: persisted });
  }
}

function runBytes(run: EntryRun): number {
  return run.encoded?.length ?? run.entries.reduce((sum, entry) => sum + entryBytes(entry), 0);
}
