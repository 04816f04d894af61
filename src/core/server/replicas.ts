// Example: one log through a failover and a join. Its first replica is the primary.
//
//   epoch  replicas  target   server 1  server 2   server 3   server 4
//   7      1 2 3     1 2 3    primary   secondary  secondary
//   8      2 3       1 2 3    (dead)    primary    secondary
//   8      2 3       1 2 3    learner   primary    secondary
//   9      2 3       2 3 4    idle      primary    secondary  learner
//   10     2 3 4     2 3 4    idle      primary    secondary  secondary
//
// `adopt` receives each view, and calls `takeRole` for each changed row.
// 8: Server 1 has crashed. On server 2, `lead` makes a `Primary`, which serves when the inherited
//    entries are committed and the lease of server 1 has expired. Server 1 restarts, and is a
//    `checkingLearner` until `onVerified`.
// 9: Server 4 joins in the place of server 1, and begins with an `emptyState`. Server 1 keeps its
//    copy (`setAside`), because the move may fail.
// 10: Server 4 is in sync. When servers 2 to 4 have released the copy of server 1, `discard` logs
//    its removal, and `onGaveUp` deletes the records, both through `CopyRemover`.

import { hasBucket } from '../view/bucket-spans.js';
import { assert } from '../common/assert.js';
import { ReplicaState } from '../replication/replica-state.js';
import type { LogHostWith, PrimaryHost } from '../replication/replication-context.js';
import { ballotEpoch, type BucketId, type Epoch, type LogId, type Ordinal } from '../common/ids.js';
import { TakeoverWait } from '../replication/primary-lease.js';
import { CatchUpReceiver } from '../replication/catch-up-receiver.js';
import {
  answerTail,
  completeSealed,
  endOf,
  isOutdated,
  lacksApplied,
  LogCheck,
} from '../replication/log-check.js';
import {
  type ReplicaMeta,
  type LearnProbe,
  type Prepare,
  RefusedBecause,
  type Tail,
  type TailRequest,
  type TermsRequest,
} from '../protocol/messages.js';
import type { ServedPrimary, Serving } from '../operations/serving.js';
import { DEDUP_LIMITS, RequestResults } from '../protocol/request-results.js';
import { Primary } from '../replication/primary.js';
import { CopyRemover, hasRecords } from './copy-remover.js';
import { KeptCopies } from './kept-copies.js';
import { PrimaryScheduler } from './primary-scheduler.js';
import type { Recovered } from './log-replay.js';
import { onPrepare, refuse } from '../replication/secondary.js';
import { keepCommitted } from '../replication/lineage.js';
import { successorOf } from '../replication/successors.js';
import { firstEnding, follows, type LogTable, rowOf, runningLogs } from '../view/log-layout.js';
import { needsSeal } from '../view/seals.js';
import { isUp, type LogRow, NO_VIEW, type Seal, type View } from '../view/view.js';

/**
 * What a replica does for its log. `roleIn` chooses the role, and only `become` changes it.
 *
 *   (none) → idle                   recovered from the disk, or made for a new row
 *   idle → heir → primary           this server led the former logs, so it awaits no lease
 *   idle → checking                 in the replica set, but not compared since the start
 *   idle → checkingLearner          likewise, but only in the target; a view may swap the two
 *   checking → primary, secondary   the `LogCheck` has finished
 *   checkingLearner → learner       likewise
 *   idle, heir → the last three     needs no check: compared before, or a new learner
 *   learner → secondary, primary    admitted to the replica set
 *   secondary ↔ primary             failover or handover
 *   secondary, primary → learner    taken out of the set, but still in the target
 *   any → checking, checkingLearner a newer row voids a check made without the view leader
 *   primary → sealed                the last replicas stop; it stays so until the process exits
 *   any → idle → (none)             not in the row, so kept until `discard`; or split or merged
 *   learner, idle ↔ (none)          the replicas may lack its writes: see `KeptCopies`
 */
type Role =
  'idle' | 'sealed' | 'heir' | 'checking' | 'checkingLearner' | 'learner' | 'secondary' | 'primary';

/** This server's replica of a log. */
export interface Replica {
  role: Role;
  readonly state: ReplicaState;
  readonly learner: CatchUpReceiver;
  primary: ServedPrimary | null;
  /** After a restart, compares the log with the other replicas, and fetches what it lacks. */
  check: LogCheck | null;
  /**
   * The other servers that held this log when it last had more than one in-sync replica. Used only
   * in messages for the operator after a clean stop.
   */
  mates: readonly Ordinal[];
}

/** The replicas of one server, and the roles that the view gives them. */
export class Replicas {
  private readonly byLog = new Map<LogId, Replica>();
  readonly scheduler = new PrimaryScheduler((log) => this.beginSuccessors(log));
  // The replicas by role. Each set is processed in insertion order.
  readonly primaries: ReadonlySet<ServedPrimary> = this.scheduler.primaries;
  readonly learning = new Set<Replica>();
  private readonly checking = new Set<Replica>();

  /**
   * Statistics: the records and bytes that this server had copied for logs that were then split or
   * merged. They are added to the next learner's counts, so that the totals reported for a
   * rebalance include them.
   */
  private carried = { records: 0, bytes: 0 };
  /**
   * The logs that run here. They are those of the view, except that a log that was split or merged
   * keeps running until its last entry (End) is committed.
   */
  running: LogTable = NO_VIEW;
  /**
   * The splits and merges that are known to be complete: all their old logs have committed their
   * last entry (End). Each is identified by the id of its first old log, and has the epoch in which
   * that became known, because an accepted loss can resume the old logs.
   */
  private ended = new Map<LogId, Epoch>();
  /** True once this process is about to stop. */
  isLeaving = false;
  /**
   * The last positions (seals) of the logs that this process has closed for a clean stop. The view
   * leader stores them.
   */
  readonly seals: Seal[] = [];
  /** Newest epoch that this server had adopted before it started. */
  readonly recoveredEpoch: Epoch;
  readonly kept: KeptCopies;
  private readonly remover: CopyRemover;

  constructor(
    private readonly host: PrimaryHost & LogHostWith<'integrity' | 'parking' | 'running'>,
    readonly incarnation: number,
    recovered: Recovered,
    /** Called when the records of a bucket are deleted. */
    onForgotten: (bucket: BucketId) => void,
    private readonly serve: (primary: ServedPrimary) => Serving,
  ) {
    this.recoveredEpoch = recovered.view?.epoch ?? 0;
    this.kept = new KeptCopies(host, (state) => this.onReleased(state));
    this.remover = new CopyRemover(host, onForgotten);
    for (const state of recovered.logs.values()) {
      this.add(state);
      state.clock.hear(host.now);
    }
    // These logs were removed before the restart. The next checkpoint must record their removal,
    // because the only other record of it is in the write-ahead log, which a checkpoint truncates.
    for (const log of recovered.gone) this.remover.gaveUp.add(log);
  }

  /** Replicas held here, by log. */
  get all(): ReadonlyMap<LogId, Replica> {
    return this.byLog;
  }

  /** Returns the learner that this message is for, if its sender is the primary in our view. */
  learnerFor(from: Ordinal, message: { log: LogId; ballot: number }): CatchUpReceiver | undefined {
    const row = rowOf(this.host.view, message.log);
    const replica = this.get(message.log);
    if (row === undefined || row.replicas[0] !== from) return undefined;
    if (ballotEpoch(message.ballot) < row.epoch) return undefined;
    if (replica === undefined || message.ballot < replica.state.promised) return undefined;
    return this.learning.has(replica) ? replica.learner : undefined;
  }

  /** Answers a primary that is about to catch this server up. `transfer`: see `LearnState`. */
  onProbe(from: Ordinal, probe: LearnProbe, transfer: number): void {
    const { host, kept } = this;
    const { log, ballot, terms } = probe;
    if (!this.running.logs.has(log)) this.onOtherLog(from, probe);
    const learner = this.learnerFor(from, probe);
    const replica = learner && this.byLog.get(log);
    if (replica && kept.isOvertaken(probe, replica.state)) return;
    if (replica && kept.isMissedBy(terms, replica.state)) kept.keep(this.withdraw(replica));
    else learner?.onProbe(from, probe, transfer, host);
    const row = rowOf(this.running, log);
    if (row === undefined || !kept.blocks(row)) return;
    // Commits may wait for this learner until it has answered.
    const nothing = { commitPoint: 0, commitBallot: 0, transfer: 0, last: 0 };
    host.peers.send(from, { type: 'learnState', log, ballot, ...nothing });
  }

  onTermsRequest(from: Ordinal, { bucket, epoch }: TermsRequest): void {
    const { view, self, peers, isKnown } = this.host;
    const row = this.running.rows[bucket];
    const state = row && this.byLog.get(row.log)?.state;
    if (!state || view.epoch < epoch || !row.replicas.includes(self)) return;
    if (isOutdated(state, row)) return;
    const terms = state.termsUpTo(state.last);
    const isVerified = state.verified && isKnown;
    peers.send(from, { type: 'termsAnswer', bucket, epoch, terms, isVerified });
  }

  limitResults(): void {
    const tables = Array.from(this.all.values(), ({ state }) => state.dedup);
    RequestResults.limit(tables, DEDUP_LIMITS.serverResults);
  }

  get(log: LogId): Replica | undefined {
    return this.byLog.get(log);
  }

  /** The states of the replicas and of the kept copies. */
  get states(): ReplicaState[] {
    return [...this.byLog.values().map(({ state }) => state), ...this.kept.all];
  }

  /**
   * Returns the log's primary, if it is this server. Also resumes its ticks, because callers are
   * about to give it work.
   */
  primaryOf(log: LogId): ServedPrimary | null | undefined {
    const primary = this.byLog.get(log)?.primary;
    if (primary) this.scheduler.wake(primary);
    return primary;
  }

  /**
   * True while a replica has work that depends on ticks. The server then keeps its full tick rate,
   * which it lowers when idle.
   */
  get isWaiting(): boolean {
    if (this.isLeaving || this.learning.size + this.checking.size > 0) return true;
    return this.kept.isAsking || this.primaries.values().some((primary) => primary.isWaiting);
  }

  /** Call at intervals. For the arguments, see `PrimaryScheduler.tick`. */
  tick(sendCommit: boolean, turn: boolean): void {
    this.kept.tick();
    if (this.remover.endsWait()) this.reviewFormer();
    for (const { state } of this.byLog.values()) {
      if (state.damage !== null) this.host.integrity.note(state.damage);
      state.damage = null;
    }
    for (const { state, learner } of Array.from(this.learning)) {
      learner.tick(this.host);
      const row = rowOf(this.running, state.id)!;
      if (state.isPartial) this.discard(row);
      if (!this.byLog.has(state.id)) this.takeRole(row, true, null);
    }
    for (const replica of this.checking) if (replica.check!.tick()) this.onVerified(replica);
    this.scheduler.tick(sendCommit, turn);
    if (this.isLeaving) this.sealLogs();
  }

  /**
   * True while a stopping server must wait for the view leader to store the last position (seal) of
   * a log that it serves.
   */
  get awaitsSeals(): boolean {
    return this.unsealed.some(({ role }) => ['primary', 'secondary', 'sealed'].includes(role));
  }

  private get unsealed(): Replica[] {
    const { view, self } = this.host;
    return Array.from(view.logs.values())
      .filter((row) => row.replicas.includes(self) && needsSeal(row, (one) => isUp(view, one)))
      .flatMap(({ log }) => this.byLog.get(log) ?? []);
  }

  /**
   * Closes the logs whose last replicas are shutting down, and records the position of each log's
   * last entry (its seal). After a restart, any copy that reaches that position is complete, and
   * can serve the log again.
   */
  private sealLogs(): void {
    for (const replica of this.unsealed) {
      const { primary, mates } = replica;
      if (primary?.ready !== true || primary.isSettling) continue;
      this.seals.push(primary.seal(mates));
      this.become(replica, 'sealed');
      this.host.peers.hastenReport();
    }
  }

  /** Deletes the copies that the view no longer places here, unless they are still needed. */
  reviewFormer(): void {
    for (const row of this.running.logs.values()) {
      const isOther = ![...row.replicas, ...row.target].includes(this.host.self);
      if (isOther) this.takeRole(row, true, null);
    }
  }

  /**
   * Assumes the roles that the new view gives this server. `before` is the previously adopted view.
   * `wasKnown` is false if `before` is older than this process's registration with the view leader,
   * and so may come from an outdated disk.
   */
  adopt(before: View, wasKnown: boolean): void {
    const { view } = this.host;
    if (view.namespaces !== before.namespaces) {
      for (const primary of this.primaries) {
        primary.serving.records.expiry.wake();
        this.scheduler.wake(primary);
      }
    }
    const skipped = view.epoch > before.epoch + 1;
    this.remover.awaitPlan(skipped);
    this.takeRoles(skipped, wasKnown);
    this.kept.onView();
    for (const primary of this.primaries) primary.onView();
  }

  /** Assumes the roles for the logs that should run now. */
  private takeRoles(skipped: boolean, wasKnown = true): void {
    const { running: before, ended: known } = this;
    this.ended = new Map();
    this.running = runningLogs(this.host.view, (group) => {
      const first = firstEnding(group[0]!);
      const isHeld = group.some(({ log }) => this.byLog.get(log)?.state.empty === false);
      const isKnown = group.every(({ founded }) => (known.get(first) ?? -1) >= founded);
      if (isHeld || isKnown) this.ended.set(first, this.host.view.epoch);
      return this.ended.has(first);
    });
    for (const [log, replica] of wasKnown ? [] : this.byLog) {
      if (rowOf(this.running, log)?.epoch !== rowOf(before, log)?.epoch) this.compareAgain(replica);
    }
    this.regroup(skipped);
    let wait: TakeoverWait | null = null;
    for (const [log, row] of this.running.logs) {
      const former = before.logs.get(log);
      if (row === former) continue;
      wait = this.takeRole(row, skipped, wait);
      this.noteMates(row.replicas.length > 1 ? row : former);
    }
    this.carried = { records: 0, bytes: 0 };
    for (const [log, row] of this.running.logs) {
      if (!this.byLog.get(log)?.primary || this.isBlocked(row)) continue;
      assert(
        row.replicas[0] === this.host.self,
        'a server leads only the logs that its view names',
      );
    }
  }

  private noteMates(row: LogRow | undefined): void {
    const replica = row && this.byLog.get(row.log);
    if (replica === undefined) return;
    const servers = new Set([...row!.replicas, ...(row!.seal?.mates ?? [])]);
    servers.delete(this.host.self);
    if (servers.size > 0) replica.mates = Array.from(servers);
  }

  /**
   * True when the old logs of a split or merge may be closed: all are serving, and none has an open
   * two-phase commit. A closed log answers no queries for a transaction's outcome, which another of
   * these logs might still need.
   */
  mayEnd({ ending }: LogRow): boolean {
    return (ending ?? []).every(({ log }) => {
      const primary = this.byLog.get(log)?.primary;
      return primary?.ready === true && (primary.state.ended || !primary.serving.inDoubt);
    });
  }

  /**
   * Starts the new logs of a split or merge. Call when all its former logs, of which `log` is one,
   * have committed their End entries.
   */
  onEnded(log: LogId): void {
    const row = rowOf(this.running, log);
    if (row === undefined || !follows(row, log)) return;
    const { host } = this;
    this.ended.set(firstEnding(row), host.view.epoch);
    this.takeRoles(false);
    host.peers.hastenBeacons();
    host.peers.hastenReport();
    host.parking.retryAll();
  }

  /**
   * Handles a message for a log that does not run here, because of a split or merge. A message for
   * one of the new logs proves that the change is complete, so this server switches to them. A
   * message for an old log is refused with `Ended`, so that its sender switches.
   */
  onOtherLog(from: Ordinal, { log, ballot }: Pick<Prepare, 'log' | 'ballot'>): void {
    const { host } = this;
    const row = rowOf(host.view, log);
    if (row !== undefined) {
      if (ballotEpoch(ballot) >= row.founded) this.onEnded(firstEnding(row));
    } else if (this.running.logs.values().some((one) => follows(one, log))) {
      host.peers.send(from, {
        type: 'prepareRefused',
        log,
        ballot,
        bucketEpoch: 0,
        have: 0,
        reason: RefusedBecause.Ended,
      });
    }
  }

  /**
   * After a split or merge, replaces the former logs by the new ones. A server in a new log's
   * replica set was in sync when the former logs ended, so it has all their entries. A learner
   * continues, too, if it has followed them to their end, even if a move is about to replace it.
   * Any other server keeps only the records, which a later catch-up compares with a replica's.
   */
  private regroup(skipped: boolean): void {
    const { view, self, store, outbox, now } = this.host;
    const { running } = this;
    for (const replica of this.byLog.values()) {
      const { id, ended } = replica.state;
      if (!running.logs.has(id) && !ended) this.keepIfInDoubt(replica);
    }
    const former = Array.from(this.byLog.values()).filter(
      ({ state }) => !running.logs.has(state.id),
    );
    if (former.length === 0) return;
    const rows = new Set(
      former.flatMap(({ state }) => state.buckets.flatMap((bucket) => running.rows[bucket] ?? [])),
    );
    const committed = new Map(former.map(({ state }) => [state, state.knownCommitted]));
    const led = new Set(former.filter((one) => one.primary?.ready).map(({ state }) => state));
    // The old logs whose entries this server has all received as committed. Empty if it has skipped
    // views, because it may then have missed another split or merge between these logs and the new
    // ones.
    const followed = new Set(
      skipped ? [] : former.filter(isAllCommitted).map(({ state }) => state),
    );
    for (const replica of former) {
      this.remover.gaveUp.add(this.withdraw(replica).id);
      this.carried.records += replica.state.received.records;
      this.carried.bytes += replica.state.received.bytes;
      if (replica.state.ended) replica.state.commitAll(store);
    }
    const successors: LogRow[] = [];
    for (const row of rows) {
      const parts = former
        .map(({ state }) => state)
        .filter(({ buckets }) => buckets.some((bucket) => hasBucket(row.buckets, bucket)));
      // The new log can start here only if this server has all its old logs up to their last
      // entries (End). Such a copy is complete, so it stays valid even after `--accept-data-loss`
      // (D6).
      const isWhole =
        row.buckets.every((one) => parts.some(({ buckets }) => hasBucket(buckets, one))) &&
        parts.every((part) => part.ended);
      const continues = row.replicas.includes(self)
        ? parts.every((part) => !part.isPartial)
        : [...row.target, ...row.before].includes(self) && parts.every((one) => followed.has(one));
      if (isWhole && continues) {
        const haveEnded = parts.every((part) => part.hasEnded);
        assert(haveEnded, 'a new log begins only when the ends of the former ones are committed');
        successors.push(row);
        for (const part of parts) committed.delete(part);
        const next = this.add(successorOf(row.log, row.buckets, parts, view.parameters, now));
        if (!skipped && parts.every((part) => led.has(part))) this.become(next, 'heir');
      }
    }
    for (const [state, last] of committed) keepCommitted(state, last, outbox);
    const ids = former.map(({ state }) => state.id);
    const own = successors.map(({ log, buckets }) => ({ log, buckets }));
    outbox.persist({ type: 'regrouped', former: ids, successors: own });
  }

  /** Call when the removal of a log from this server is durable. */
  onGaveUp(id: LogId): void {
    this.takeRolesFor(this.remover.deleteRecords(id));
  }

  /** Treats a copy that was kept like any other again. */
  private onReleased(state: ReplicaState): void {
    this.add(state);
    this.regroup(true);
    this.takeRolesFor(state.buckets);
  }

  private takeRolesFor(buckets: readonly BucketId[]): void {
    // Meanwhile the buckets may have been assigned to other logs.
    const rows = new Set(buckets.flatMap((bucket) => this.running.rows[bucket] ?? []));
    for (const row of rows) this.takeRole(row, true, null);
  }

  /**
   * Accepts log entries only from the log's primary in our view, and only if their ballot (like a
   * Raft term) is not outdated (V1).
   */
  onPrepare(from: Ordinal, message: Prepare): void {
    const { host } = this;
    if (!this.running.logs.has(message.log)) this.onOtherLog(from, message);
    const replica = this.byLog.get(message.log);
    const row = rowOf(this.running, message.log);
    const stale = ballotEpoch(message.ballot) < (row?.epoch ?? 0) || from !== row?.replicas[0];
    if (replica === undefined || stale || message.ballot < replica.state.promised) {
      refuse(from, message, 0, RefusedBecause.Stale, host);
      return;
    }
    if (replica.learner.busy || from === host.self || replica.role === 'sealed') return;
    const { state, check } = replica;
    // This replica has no entries, but its buckets still hold records of an earlier log, so
    // applying the log from its start would give a wrong state. Reporting a gap makes the primary
    // start a catch-up.
    if (state.empty && hasRecords(host.store, state.buckets)) {
      refuse(from, message, 0, RefusedBecause.Gap, host);
    } else if (state.verified || check?.mayFollow === true) onPrepare(state, from, message, host);
    else check?.hurry();
  }

  /** Answers a restarted server that compares its log with ours. */
  onTailRequest(from: Ordinal, message: TailRequest): void {
    const { host } = this;
    const { log, ballot } = message;
    if (!this.running.logs.has(log)) this.onOtherLog(from, message);
    const row = rowOf(this.running, log);
    if (row === undefined || ballotEpoch(ballot) < row.epoch) {
      host.peers.shareView(from);
      return;
    }
    const replica = this.byLog.get(log);
    if (
      row.replicas[0] === from &&
      row.replicas.indexOf(host.self) > 0 &&
      replica?.state.verified &&
      lacksApplied(replica.state, message)
    ) {
      // The restarted primary has applied entries that this secondary lacks, so our replica set is
      // outdated. A primary does not resend applied entries, so this replica compares its log with
      // the others again.
      this.compareAgain(replica);
      this.takeRole(row, true, null);
    }
    // A restarted secondary gets its entries from the primary. From other secondaries it needs only
    // an empty answer, which confirms that they know no newer replica set.
    const isSecondary = row.replicas.indexOf(from) > 0;
    if (row.replicas[0] === host.self) replica?.primary?.onTailRequest(from, message);
    else if (row.replicas[0] !== from && !isSecondary) return;
    else if (isSecondary || replica === undefined || !isWitness(replica, row))
      host.peers.send(from, {
        type: 'tail',
        log,
        ballot,
        last: 0,
        lastBallot: 0,
        promised: 0,
        isTruncated: false,
        run: null,
        clockMs: 0,
      });
    else answerTail(replica.state, from, message, endOf(replica.state), host);
  }

  onTail(from: Ordinal, message: Tail): void {
    const replica = this.byLog.get(message.log);
    // Ignores another replica's answer if it has entries and this replica is installing a snapshot,
    // because no entry may be logged during that.
    if (message.run !== null && replica?.learner.busy === true) return;
    if (replica?.check?.onTail(from, message) === true) this.onVerified(replica);
  }

  /**
   * True while this server, after a restart, is still checking one of its logs against the other
   * replicas, to find entries that its disk has lost. Logs of which it is a learner count, too.
   */
  get isComparing(): boolean {
    return this.checking.size > 0;
  }

  private onVerified({ check, state }: Replica): void {
    if (check === null) return;
    const { promised } = check;
    const { now } = this.host;
    state.clock.set(Math.max(state.clock.at(now), check.clockMs), now);
    state.verified = true;
    // The store may already contain the effects of entries that were lost from the log and fetched
    // again. So the records may be newer than the commit point until `state.last` is applied.
    state.blurredUpTo = Math.max(state.blurredUpTo, state.last);
    // Adopts the highest ballot (like a Raft term) that the other replicas have seen. After a start
    // from an old copy of the disk, this server could otherwise reuse one.
    if (promised > state.promised) state.promised = promised;
    this.takeRole(check.row, true, null);
  }

  /**
   * Marks a restarted replica as unchecked, so that `takeRole` compares its log with the other
   * replicas again. The first comparison used the replica set on this server's disk, which may be
   * outdated. In a newer set, the server may have acknowledged entries that it now lacks (D2).
   */
  private compareAgain(replica: Replica): void {
    const { state } = replica;
    if (!state.verified) return;
    this.endPrimary(replica);
    state.verified = false;
    // Forgets that unapplied entries are committed, because the comparison with other replicas may
    // replace them.
    state.committed = state.commitPoint;
  }

  private beginSuccessors(former: LogId): void {
    const ending = rowOf(this.running, former)?.ending ?? [];
    if (ending.every(({ log }) => this.byLog.get(log)?.state.hasEnded)) this.onEnded(former);
  }

  /**
   * For a checkpoint: returns the committed state of each log that changed since the last call;
   * null for a log that is no longer held.
   */
  takeDirty(): Map<LogId, ReplicaMeta | null> {
    const metas = new Map<LogId, ReplicaMeta | null>();
    for (const state of this.states) {
      if (!state.dirty) continue;
      state.dirty = false;
      metas.set(state.id, state.empty ? null : state.meta());
    }
    // Marks dropped logs as deleted, unless this server holds them again by now.
    for (const id of this.remover.gaveUp) if (!metas.has(id)) metas.set(id, null);
    this.remover.gaveUp.clear();
    return metas;
  }

  /**
   * Asserts that each replica has the role that the view gives it. For the simulator and the tests.
   */
  verify(): void {
    const { byLog, running, learning, checking } = this;
    for (const row of running.logs.values()) {
      const replica = byLog.get(row.log);
      if (replica?.role === 'sealed') continue;
      const role = roleIn(row, this.host.self, replica?.state.verified === true);
      if (this.isBlocked(row)) assert(!replica, 'no replica uses records that are to be deleted');
      else assert(role === (replica?.role ?? 'idle'), 'a replica has the role that its row gives');
      if (replica !== undefined) this.verifyRole(replica, row);
    }
    for (const log of running === NO_VIEW ? [] : byLog.keys()) {
      assert(running.logs.has(log), 'only running logs have replicas');
    }
    for (const one of [...learning, ...checking]) {
      assert(byLog.get(one.state.id) === one, 'a forgotten replica has no role');
    }
    this.scheduler.verify((log) => byLog.get(log)?.primary);
  }

  private verifyRole(replica: Replica, row: LogRow): void {
    const { role, state, primary, check } = replica;
    const checks = role === 'checking' || role === 'checkingLearner';
    const learns = role === 'learner' || role === 'checkingLearner';
    assert(check?.row === (checks ? row : undefined), 'a check runs under the present row');
    assert(this.checking.has(replica) === checks, 'exactly the running checks get turns');
    assert(this.learning.has(replica) === learns, 'exactly the learners are backfilled');
    assert(learns || role === 'idle' || !state.isPartial, 'a partial copy is never in sync');
    assert((primary !== null) === (role === 'primary'), 'exactly the primaries lead');
    if (primary === null) return;
    assert(this.primaries.has(primary), 'every primary sends beacons');
    assert(primary.epoch === row.epoch, 'a primary leads under the epoch of its row');
    assert(primary.ballot === state.promised, 'a primary has promised no other ballot');
  }

  /**
   * Assumes the role that the view's entry for a log (`row`) gives this server. A new primary must
   * wait for the leases of former primaries to expire, and all logs of one view share that `wait`.
   * Returns the `wait` to pass to the next call.
   */
  private takeRole(row: LogRow, skipped: boolean, wait: TakeoverWait | null): TakeoverWait | null {
    const { self } = this.host;
    if (this.byLog.get(row.log)?.role === 'sealed') return wait;
    if (!this.isBlocked(row)) this.discard(row);
    // `onGaveUp` or `onReleased` calls this again.
    if (this.isBlocked(row)) return wait;
    const replica = this.byLog.get(row.log);
    const role = roleIn(row, self, true);
    if (role === 'idle') {
      if (replica === undefined) return wait;
      const wasInSync = !skipped && ['primary', 'secondary'].includes(replica.role);
      this.setAside(replica);
      if (wasInSync) this.kept.markCovered(replica.state);
      return wait;
    }
    const held = replica ?? this.add(this.emptyState(row));
    const { state } = held;
    if (role === 'learner') {
      this.carryTo(state);
      // A new learner has acknowledged no entries, so it has lost none, and need not check its log
      // against other replicas. Only a view confirmed by the view leader (`isKnown`) proves that it
      // is new.
      if (replica === undefined && this.host.isKnown) state.verified = true;
    } else {
      assert(!state.isPartial, 'a partial copy is never in sync');
      state.exact = true;
      state.received = { records: 0, bytes: 0 };
      completeSealed(state, row, this.host);
      if (isOutdated(state, row)) this.compareAgain(held);
    }
    if (!state.verified) {
      this.become(held, roleIn(row, self, false));
      held.check = new LogCheck(state, row, this, this.host);
      if (!held.check.tick()) return wait;
      state.verified = true;
    }
    const isHeir = held.role === 'heir';
    this.become(held, role);
    if (role !== 'primary') return wait;
    const primary = this.primaryOf(row.log) ?? null;
    if (primary !== null && (!skipped || row.epoch === primary.epoch)) {
      primary.update(row, this.incarnation, null);
      return wait;
    }
    const shared = isHeir ? new TakeoverWait(row.epoch, new Map()) : (wait ?? this.takeoverWait());
    // Even if this server was already the primary, it waits for leases to expire, because another
    // may have been primary in a view that we skipped (V2).
    if (primary !== null) primary.update(row, this.incarnation, shared);
    else this.lead(held, row, shared);
    return isHeir ? wait : shared;
  }

  /** Changes the role, and stops the activities of the former one. */
  private become(replica: Replica, role: Role): void {
    replica.role = role;
    if (role !== 'primary') this.endPrimary(replica);
    replica.check = null;
    if (role === 'checking' || role === 'checkingLearner') this.checking.add(replica);
    else this.checking.delete(replica);
    if (role === 'learner' || role === 'checkingLearner') this.learning.add(replica);
    else if (this.learning.delete(replica)) replica.learner.end();
  }

  private lead(replica: Replica, row: LogRow, wait: TakeoverWait): void {
    const { host, incarnation, serve } = this;
    replica.primary = new Primary(replica.state, row, host, incarnation, wait, serve);
    this.scheduler.add(replica.primary);
  }

  private carryTo({ id, received }: ReplicaState): void {
    if (this.carried.records === 0) return;
    received.records += this.carried.records;
    received.bytes += this.carried.bytes;
    this.carried = { records: 0, bytes: 0 };
    this.host.outbox.persist({ type: 'received', log: id, ...received });
  }

  /**
   * Creates an empty log. Its clock starts at the latest clock of the logs here, because it may
   * later be merged with them.
   */
  private emptyState({ log, buckets }: LogRow): ReplicaState {
    const { view, now } = this.host;
    const clocks = Array.from(this.byLog.values(), ({ state }) => state.clock.at(now));
    const state = new ReplicaState(log, buckets, view.parameters);
    state.clock.set(Math.max(0, ...clocks), now);
    return state;
  }

  /** True while the log's buckets have records of a kept copy, or ones that are to be deleted. */
  isBlocked(row: LogRow): boolean {
    return this.kept.blocks(row) || this.remover.blocks(row);
  }

  private takeoverWait(): TakeoverWait {
    const { self, view, lease, now } = this.host;
    const others = [...view.members.keys(), ...lease.askers].filter((other) => other !== self);
    return lease.waits(others, view.epoch, now, view.parameters.graceMs);
  }

  private add(state: ReplicaState): Replica {
    const learner = new CatchUpReceiver(state);
    const replica: Replica = {
      role: 'idle',
      state,
      learner,
      primary: null,
      check: null,
      mates: [],
    };
    this.byLog.set(state.id, replica);
    return replica;
  }

  private endPrimary(replica: Replica): void {
    const { primary } = replica;
    if (primary === null) return;
    replica.primary = null;
    this.scheduler.end(primary);
  }

  /** Gives up the copy of a log if `CopyRemover` decides so, unless the replicas may need it. */
  private discard(row: LogRow): void {
    const replica = this.byLog.get(row.log);
    const buckets = this.remover.toDelete(row, replica?.state);
    if (buckets === null || (replica && this.keepIfInDoubt(replica))) return;
    this.remover.remove(row.log, replica && this.withdraw(replica), buckets);
  }

  /** Hands the copy to `KeptCopies`, and returns true, if the replicas may lack its writes. */
  private keepIfInDoubt(replica: Replica): boolean {
    if (!this.kept.isInDoubt(replica.state)) return false;
    this.setAside(replica);
    this.kept.ask(this.withdraw(replica));
    return true;
  }

  /**
   * Keeps a copy that the view no longer places here, until its replacements are in sync. Drops its
   * uncommitted entries, because they would prevent the truncation of the write-ahead log.
   */
  private setAside(replica: Replica): void {
    const { state } = replica;
    const { store, outbox } = this.host;
    this.become(replica, 'idle');
    state.commitUpTo(state.knownCommitted, store, () => undefined);
    keepCommitted(state, state.commitPoint, outbox);
    state.cutAfter(state.commitPoint);
  }

  /** Ends the replica, and returns its state. The disk keeps that. */
  private withdraw(replica: Replica): ReplicaState {
    const { state } = replica;
    this.become(replica, 'idle');
    state.dropDerived();
    this.byLog.delete(state.id);
    return state;
  }
}

export function roleIn({ replicas, target }: LogRow, self: Ordinal, isVerified: boolean): Role {
  if (isVerified && replicas[0] === self) return 'primary';
  if (replicas.includes(self)) return isVerified ? 'secondary' : 'checking';
  if (target.includes(self)) return isVerified ? 'learner' : 'checkingLearner';
  return 'idle';
}

/** True if a restarted primary may continue from this copy. A learner is behind by nature. */
function isWitness({ state, role }: Replica, row: LogRow): boolean {
  return !state.isPartial && (role !== 'checking' || !isOutdated(state, row));
}

/** True when the primary has confirmed every entry of this replica as committed. */
function isAllCommitted({ state, learner }: Replica): boolean {
  return state.verified && !learner.busy && state.knownCommitted === state.last;
}
