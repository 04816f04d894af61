import { assert } from '../common/assert.js';
import { REUSED } from '../protocol/request-results.js';
import { isDecision, nameIn } from '../protocol/transaction-identity.js';
import {
  byMember,
  committedWrites,
  type GroupMember,
  hasAddsOrChecks,
  membersOf,
  NO_REQUEST,
  type Entry,
  entryBytes,
  EntryKind,
  type EntryWrite,
} from '../protocol/entry.js';
import type { LogHostWith } from '../replication/replication-context.js';
import type { BucketId, Key, Version } from '../common/ids.js';
import { Judgement, type Locked, named, withChecked } from './judgement.js';
import { KeyLocks } from './key-locks.js';
import type {
  Decide,
  GroupPart,
  GroupProbe,
  MemberRefusal,
  VoteRequest,
} from '../protocol/messages.js';
import { logOf } from '../view/log-layout.js';
import { isNamed, namespaceNumbered, namespaceOf } from '../view/namespace.js';
import {
  type ConditionalWrite,
  isAddOrCheck,
  NO_SUMS,
  type Refusal,
  STEPS_PROTOCOL,
  withoutChecks,
} from '../common/operation.js';
import { protocolOf } from '../view/view.js';
import type { Primary } from '../replication/primary.js';
import { Code } from '../common/codes.js';
import { Shares } from '../common/shares.js';
import { resendPauseMs } from './resend-pause.js';
import { type Counters, REGROUPED, type ServedLog, TOO_FEW } from './served-log.js';
import type { Waiter } from './key-queues.js';
import { userOf, type WaitingVote, WaitingVotes } from './waiting-votes.js';
import { MANY_ROWS } from '../protocol/fetches.js';

/**
 * This log's writes in a two-phase commit that the log itself coordinates. Their keys are locked,
 * but no Intent entry is logged for them, because the decision entry will contain them.
 */
interface Claim {
  readonly locked: readonly Locked[];
  readonly stored: Judgement['stored'];
  /** Lower bound of the version that these writes get if they commit. */
  readonly version: Version;
}

/**
 * Why a transaction cannot commit; null if it can; 'wait' if this is not known yet; 'leave' if it
 * depends on the outcome of an earlier member of its group.
 */
type Objection = Refusal | null | 'wait' | 'leave';

/**
 * A group of transactions that this log has prepared, by logging an Intent entry with their writes.
 */
interface Held {
  readonly intent: Entry;
  /**
   * Why this log voted no for some transactions. The reasons are only in memory. If a failover
   * loses them, the coordinator retries those transactions in a new group.
   */
  readonly refusals: readonly MemberRefusal[];
  /** True when the Intent entry is committed, so the vote can be sent. */
  durable: boolean;
  /**
   * The coordinator's decision. An abort may arrive before the Intent entry is committed, and is
   * logged only after that.
   */
  decided: Decide | null;
  resolving: boolean;
  askedMs: number;
  /**
   * Time for which the coordinator has sent neither a decision nor a probe, ms. Only `countSilence`
   * reads it.
   */
  silentMs: number;
}

/**
 * The participant's half of a two-phase commit (D3). It locks the keys, checks the conditions and
 * logs the intent on all its replicas before it votes yes. From then on only the coordinator's log
 * decides, and the participant queries it if no decision arrives. The participant is a replicated
 * log, so its vote survives a crash (Gray & Lamport, Consensus on Transaction Commit, §5: two-phase
 * commit over replicated participants does not block).
 *
 * In the coordinator's own log there is no intent. No other server can decide after its yes, so an
 * in-memory lock that is lost at a failover is enough.
 */
export class Participant {
  readonly locks = new KeyLocks();
  private readonly held = new Map<string, Held>();
  private readonly claims = new Map<string, Claim>();
  /**
   * Bytes of the prepared transactions that await their outcome, by user. The total is limited,
   * because a snapshot for a learner carries all these transactions in one message.
   */
  private readonly prepared: Shares;
  readonly waiting: WaitingVotes;
  /**
   * For each vote request whose condition has failed: when it first failed, monotonic ms. A primary
   * without a lease may have stale data, so it votes no only after the replicas have confirmed,
   * since then, that it is still the primary.
   */
  private readonly confirming = new Map<string, number>();
  /**
   * Keys whose condition fails because of an uncommitted entry. The vote requests for them are
   * checked again at the next commit.
   */
  private readonly unsettled = new Set<Key>();

  constructor(
    private readonly primary: Primary,
    private readonly serving: ServedLog,
    private readonly host: LogHostWith<'peers' | 'parking' | 'quotas' | 'running' | 'integrity'>,
  ) {
    this.prepared = Shares.of('prepared', host.settings.bounds);
    this.waiting = new WaitingVotes(host, this.locks);
  }

  get shares(): Shares[] {
    return [this.prepared, this.waiting.shares];
  }

  /**
   * Call on a new primary. Locks the keys of the log's prepared transactions, and asks for their
   * decisions, because their coordinators may have crashed.
   */
  begin(): void {
    for (const [key, intent] of this.primary.state.intents) {
      const held = this.held.get(key);
      if (held !== undefined) {
        if (held.decided !== null) this.onDecide(held.decided);
        continue;
      }
      this.hold(key, intent, [], true);
      this.locks.lock(lockedBy(intent), key);
      this.hasten(key);
    }
  }

  onVoteRequest(message: VoteRequest): void {
    // A primary that is still taking over drops the request. The coordinator's next probe finds
    // that it is missing, and resends it.
    if (!this.primary.ready) return;
    const { waiting, host } = this;
    const isNew = !waiting.has(message.group);
    const place = waiting.placeOf(message);
    if (this.judge(place)) {
      waiting.delete(message.group);
      return;
    }
    waiting.add(place);
    if (!isNew) return;
    if (!waiting.isDue(place)) this.report(message, 'queued');
    else if (!waiting.has(place.name) && message.waitedMs >= host.settings.resendMs) {
      this.report(message, 'waiting');
    }
  }

  /**
   * Answers the coordinator's probe: repeats the last vote or confirmation, or reports that the
   * vote request or the decision has not arrived.
   */
  onProbe(probe: GroupProbe): void {
    const { group, isDecided } = probe;
    if (isDecided) this.waiting.delete(group);
    if (!this.primary.ready) return;
    const held = this.held.get(group);
    if (isDecided) {
      if (held === undefined) this.confirm(probe);
      else if (held.decided === null) this.report(probe, 'missing');
    } else if (held !== undefined) {
      held.silentMs = 0;
      held.askedMs = this.host.now;
      if (held.durable) this.voteFor(held);
    } else {
      const place = this.waiting.renew(group);
      if (place === undefined) this.report(probe, 'missing');
      else if (this.judge(place)) this.waiting.delete(group);
      else this.report(probe, this.waiting.isDue(place) ? 'waiting' : 'queued');
    }
  }

  /**
   * Checks a vote request, and locks its keys. Then logs the prepared writes, or votes at once if
   * there is nothing to log. Returns false if the request has to wait.
   */
  private judge(place: WaitingVote): boolean {
    const { name, request } = place;
    if (this.held.has(name)) return true;
    const isOurs = this.isHere(request.coordinatorBucket);
    // Ignores a duplicate request from our own coordinator: this log has voted already, or the
    // group is decided.
    if (isOurs && (this.claims.has(name) || !this.serving.coordinator.isVoting(name))) return true;
    const judgement = this.judgeMembers(place, isOurs);
    if (judgement === null) return false;
    const { members, writes, refusals, stored } = judgement;
    const version = this.primary.state.version + 1;
    const locked = withChecked(writes, members);
    if (locked.length > 0 && !isOurs) {
      this.hold(name, this.logIntent(request, judgement), refusals, false);
      if (request.hasNext) this.report(request, 'locked');
    } else {
      if (isOurs) this.claims.set(name, { locked, stored, version });
      this.vote(request, version, members, refusals);
    }
    const wereFree = this.locks.lock(locked, name);
    assert(wereFree, 'a key is locked by at most one group');
    return true;
  }

  /** Checks each transaction of the group. Returns null if the whole group must wait. */
  private judgeMembers(place: WaitingVote, isOurs: boolean): Judgement | null {
    const { request } = place;
    const { mayWait } = request;
    const { records, replaced } = this.serving;
    const parts = byMember(request.members, request.writes);
    const early = parts.map((own, at) =>
      this.earlyObjection(request, request.members[at]!, own, isOurs),
    );
    if (mayWait && early.includes('wait')) return null;
    const isOpen = parts.some((own, at) => own.length > 0 && early[at] === null);
    if (isOpen && this.mustWait(place)) return null;
    const found = new Judgement();
    for (const [at, own] of parts.entries()) {
      found.members.push(named(request.members[at]!));
      if (own.length === 0) continue;
      try {
        const no = early[at] ?? this.objection(own, place, at, found.counters);
        if (no === 'wait' && mayWait) return null;
        // In the coordinator's own log, the old records are normally read only at the decision.
        // But if the group holds unrelated transactions (`mayWait` is false), that happens now, so
        // that a damaged record delays only its own transaction.
        if (no === null) found.accept(own, records, isOurs && mayWait);
        else if (typeof no !== 'string') found.refusals.push({ member: at, ...no });
      } catch (error) {
        if (mayWait) {
          // A record is damaged. Reports this group as waiting, so that the coordinator starts
          // later groups during the repair.
          this.report(request, 'waiting');
          throw error;
        }
        this.host.integrity.note(error);
      }
    }
    // If the old values that the entry must carry for watchers are too large together, no
    // transaction is prepared. The coordinator then retries them in new groups.
    const fits = parts.length === 1 || replaced.excessOf(found.writes) === '';
    return fits ? found : new Judgement(found.refusals);
  }

  claimedBy(group: string, member: number): readonly EntryWrite[] | undefined {
    return this.claims.get(group)?.stored?.get(member);
  }

  private report(
    { group, coordinatorBucket, bucket }: GroupPart,
    state: 'locked' | 'queued' | 'waiting' | 'missing',
  ): void {
    this.host.peers.sendToPrimary(coordinatorBucket, {
      type: 'voteProgress',
      group,
      coordinatorBucket,
      bucket,
      isLocked: state === 'locked',
      isQueued: state === 'queued',
      isMissing: state === 'missing',
    });
  }

  onDecide(message: Decide): void {
    this.waiting.delete(message.group);
    if (!this.primary.ready) return;
    const held = this.held.get(message.group);
    if (held === undefined) this.confirm(message);
    else {
      held.decided = message;
      if (held.durable && !held.resolving) this.resolve(held, message);
    }
  }

  private resolve(held: Held, { group: name, coordinatorBucket, versions: all }: Decide): void {
    held.resolving = true;
    const { intent } = held;
    assert(
      this.isCommitted(intent),
      'a transaction is resolved only after its intent is committed',
    );
    // A transaction that committed with this vote has at least the Intent entry's version. A lower
    // version means that it committed earlier, and a delayed duplicate of the vote request created
    // this Intent entry. Its writes are then skipped (version 0), or they could overwrite newer
    // values.
    const versions = all.map((version) => (version < intent.version ? 0 : version));
    const commit = versions.some((version) => version > 0);
    const group = { name, members: [], versions };
    const body = { coordinatorBucket, participants: [], writes: [], commit, detail: '', group };
    const version = Math.max(intent.version, ...versions);
    const details = { intent: intent.sequence };
    this.serving.log(EntryKind.Resolve, version, details, NO_REQUEST, '', null, body);
    if (!versions.includes(0)) return;
    // Unlocks the keys of the transactions that did not commit, without waiting for this entry's
    // commit. Otherwise a retry in another group would wait for its own old locks.
    const changed = new Set(committedWrites(intent, versions).map(({ key }) => key));
    this.release(
      lockedBy(intent).filter(({ key }) => !changed.has(key)),
      name,
    );
  }

  /**
   * Returns the Intent entry (the prepared writes) of the two-phase commit that `entry` belongs to;
   * null once the participant has handled its outcome.
   */
  intentOf(entry: Entry): Entry | null {
    return this.held.get(nameIn(entry))?.intent ?? null;
  }

  /**
   * Lower bound of the versions with which the unresolved transactions can commit; Infinity if
   * there are none.
   */
  get oldestVersion(): Version {
    let oldest = Infinity;
    for (const { intent } of this.held.values()) oldest = Math.min(oldest, intent.version);
    for (const { version } of this.claims.values()) oldest = Math.min(oldest, version);
    return oldest;
  }

  onCommitted(entry: Entry): void {
    const { kind } = entry;
    if (this.unsettled.size > 0) {
      this.waiting.wake(Array.from(this.unsettled));
      this.unsettled.clear();
    }
    if (kind === EntryKind.Set || kind === EntryKind.Delete) return;
    const key = nameIn(entry);
    if (isDecision(entry)) this.endClaim(key);
    if (kind !== EntryKind.Intent && kind !== EntryKind.Resolve) return;
    const held = this.held.get(key);
    if (held === undefined) return;
    if (kind === EntryKind.Intent) {
      held.durable = true;
      if (held.decided === null) this.voteFor(held);
      else this.onDecide(held.decided);
      return;
    }
    this.held.delete(key);
    this.prepared.add(userOf(membersOf(held.intent)), -entryBytes(held.intent));
    for (const write of writesOf(held.intent)) this.host.quotas.onWritten(write.key);
    this.confirm(this.partOf(held.intent));
    this.release(lockedBy(held.intent), key);
  }

  private endClaim(key: string): void {
    const claim = this.claims.get(key);
    if (claim === undefined) return;
    this.claims.delete(key);
    this.release(claim.locked, key);
  }

  /**
   * Unlocks the keys, and retries what waits for them. Plain operations come before transactions,
   * which would otherwise starve them.
   */
  private release(locked: readonly Locked[], group: string): void {
    const keys = this.locks.release(locked, group);
    if (keys.length === 0) return;
    this.host.parking.retry(this.primary.state.id, keys);
    this.waiting.wake(keys);
  }

  /**
   * Asks the coordinator for the decision now, because an operation waits for this transaction's
   * keys.
   */
  hasten(transaction: string): void {
    const held = this.held.get(transaction);
    if (held === undefined || !held.durable || held.resolving) return;
    const { now, settings } = this.host;
    if (now - held.askedMs < resendPauseMs(this.held.size, settings.resendMs)) return;
    held.askedMs = now;
    const part = this.partOf(held.intent);
    this.host.peers.sendToPrimary(part.coordinatorBucket, {
      type: 'decisionQuery',
      ...part,
      participants: held.intent.transaction?.participants ?? [],
      members: membersOf(held.intent).map((one) => named(one, one.writes, one.deleted)),
    });
  }

  /**
   * Adds `stepMs` to the time that each prepared transaction has waited for its coordinator, and
   * returns these transactions.
   */
  countSilence(stepMs: number): Pick<Held, 'intent' | 'silentMs'>[] {
    const open = Array.from(this.held.values()).filter((one) => one.durable && !one.decided);
    for (const held of open) held.silentMs += stepMs;
    return open;
  }

  get quiet(): boolean {
    return this.held.size === 0 && this.waiting.size === 0;
  }

  tick(): void {
    const { now, settings } = this.host;
    for (const [key, held] of this.held) {
      if (now - held.askedMs >= settings.intentAgeMs) this.hasten(key);
    }
    for (const key of this.confirming.keys()) {
      if (!this.waiting.has(key)) this.confirming.delete(key);
    }
    this.waiting.tick();
  }

  private hold(key: string, intent: Entry, refusals: Held['refusals'], durable: boolean): void {
    const askedMs = durable ? -Infinity : this.host.now;
    const open = { decided: null, resolving: false, silentMs: 0 };
    this.held.set(key, { intent, refusals, durable, askedMs, ...open });
    this.prepared.add(userOf(membersOf(intent)), entryBytes(intent));
  }

  /**
   * Returns why a transaction must abort or wait, as far as that is known without its locks and
   * records; otherwise null.
   */
  private earlyObjection(
    { log }: VoteRequest,
    { client, clientSequence }: GroupMember,
    writes: readonly ConditionalWrite[],
    isOurs: boolean,
  ): Objection {
    const { primary, serving, host } = this;
    const verdict = primary.state.dedup.lookup(client, clientSequence);
    if (verdict === 'resolved')
      return conflict(
        'the transaction was aborted, because its request number was used before, and the result ' +
          'of that request is not kept any more',
      );
    if (verdict !== 'new') return conflict(REUSED);
    if (primary.isEnding && !isOurs)
      return conflict(
        'the transaction was aborted, because the servers are reorganizing the data that it writes',
      );
    if (log !== primary.state.id) return REGROUPED;
    if (!primary.writable) return TOO_FEW;
    const detail = primary.noSpaceFor(writes);
    if (detail !== '') return { code: Code.DiskFull, detail };
    // Waits if this server's view lacks a key's namespace. The newer view is on its way, and is
    // needed for the namespace's default TTL.
    const isAhead = (key: Key): boolean => !namespaceNumbered(host.view, namespaceOf(key));
    if (writes.some(({ key }) => isNamed(key) && isAhead(key))) return 'wait';
    if (protocolOf(host.view) < STEPS_PROTOCOL && writes.some(isAddOrCheck)) return 'wait';
    const crowded = serving.newClients.objection(client, host.now);
    // The table of results for retries has no room for this client. The code is CONFLICT, because
    // the abort is recorded under this request number, so a retry needs a new one.
    if (crowded !== '') return conflict(crowded);
    return writes.some(({ key }) => serving.admission.isPaused(key)) ? 'wait' : null;
  }

  private mustWait(place: WaitingVote): boolean {
    if (!this.prepared.hasCapacity(place.user)) return true;
    return this.awaitsRows(place) || !this.hasTurn(place);
  }

  private hasTurn(waiter: Waiter): boolean {
    if (this.waiting.isDue(waiter)) return true;
    // Asks for the decisions of the transactions that lock these keys, because their coordinators
    // may have crashed.
    for (const key of waiter.keys) this.hasten(this.locks.holder(key) ?? '');
    return false;
  }

  /** Checks the steps of one transaction against their records. Throws DamagedBucket. */
  private objection(
    writes: readonly ConditionalWrite[],
    place: WaitingVote,
    member: number,
    counters: Counters | undefined,
  ): Objection {
    const keys = writes.map(({ key }) => key);
    // Checks that the keys are unlocked before their records are read. Reading deletes expired
    // values, which would be wrong if the transaction that holds the lock is extending their TTL.
    if (!place.request.mayWait && !this.hasTurn({ keys, sinceMs: place.sinceMs })) return 'wait';
    const excess = this.serving.replaced.excessOf(withoutChecks(writes));
    if (excess !== '') return { code: Code.TooLarge, detail: excess };
    this.serving.records.endWhatIsDue(keys);
    for (const write of writes) {
      const refusal = this.serving.records.unmet(write, counters);
      if (refusal === null) continue;
      if (counters?.has(write.key) === true) return 'leave';
      return this.isCertain(write.key, place, member) ? refusal : 'wait';
    }
    return null;
  }

  /**
   * Starts to fetch the request's records from disk if needed, and returns true until they are in
   * memory. The request keeps its place in the lock queues meanwhile.
   */
  private awaitsRows(place: WaitingVote): boolean {
    if (place.rows !== undefined) return place.rows === 'fetching';
    const { host, waiting } = this;
    const { writes } = place.request;
    if (!host.store.isSlow && writes.length <= MANY_ROWS) return false;
    const rows = this.serving.records.coldForWrites(writes);
    if (rows.length === 0) return false;
    // Fetches only if the request fits into the queue of waiting votes, so that the queue's limit
    // also bounds the fetches.
    if (!waiting.has(place.name) && !waiting.shares.hasCapacity(place.user)) return true;
    place.rows = 'fetching';
    host.fetches.urgently(rows, () => {
      place.rows = 'fetched';
      if (waiting.has(place.name)) waiting.judge(place);
    });
    return true;
  }

  /** True if a member may get a no, because its step on the key cannot be done. */
  private isCertain(key: Key, place: WaitingVote, member: number): boolean {
    const current = this.serving.records.current(key);
    if (current.sequence === 0 && this.primary.holdsLease) return true;
    if (!place.request.mayWait) return false;
    if (current.sequence > 0) {
      // The condition fails because of an uncommitted write, so the no vote waits until that write
      // commits. Later writes need not be awaited, because the condition was then false at a
      // committed point of the log.
      const unmetAt = (place.unmetAt ??= new Map()).getOrInsert(member, current.sequence);
      if (unmetAt > this.primary.state.commitPoint) {
        this.unsettled.add(key);
        return false;
      }
    }
    const { name: transaction } = place;
    const sinceMs = this.confirming.get(transaction) ?? this.host.now;
    if (this.primary.holdsLease || this.primary.confirmedMs > sinceMs) return true;
    this.confirming.set(transaction, sinceMs);
    this.host.peers.hastenBeacons();
    return false;
  }

  private logIntent(request: VoteRequest, { members, writes }: Judgement): Entry {
    const { group: name, coordinatorBucket, participants } = request;
    const version = this.primary.state.version + 1;
    const group = { name, members, versions: [] };
    const body = { coordinatorBucket, participants, writes, commit: false, detail: '', group };
    return this.serving.log(EntryKind.Intent, version, null, NO_REQUEST, '', null, body);
  }

  private voteFor({ intent, refusals }: Pick<Held, 'intent' | 'refusals'>): void {
    assert(this.isCommitted(intent), 'a participant votes yes only when its intent is committed');
    // A yes vote needs the prepared writes on as many replicas as any write (D2). With fewer, no
    // vote is sent, and the coordinator probes again later.
    if (!this.primary.hasEnough) return;
    this.vote(this.partOf(intent), intent.version, membersOf(intent), refusals);
  }

  private vote(
    { group, coordinatorBucket, bucket }: GroupPart,
    version: Version,
    members: readonly GroupMember[],
    refusals: readonly MemberRefusal[],
  ): void {
    const prepared = members.map((_, at) => at).filter((at) => isPrepared(members[at]!));
    const sums = members.some(hasAddsOrChecks) ? members.flatMap((one) => one.sums ?? []) : NO_SUMS;
    this.host.peers.sendToPrimary(coordinatorBucket, {
      type: 'vote',
      group,
      coordinatorBucket,
      bucket,
      version,
      prepared,
      deleted: prepared.map((at) => members[at]!.deleted),
      refusals,
      ...(sums.length > 0 && { sums }),
    });
  }

  private isCommitted({ sequence }: Entry): boolean {
    return sequence <= this.primary.state.commitPoint;
  }

  /** True when this log has the bucket. */
  private isHere(bucket: BucketId): boolean {
    return logOf(bucket, this.host.running) === this.primary.state.id;
  }

  /** Returns the ids by which the coordinator identifies this participant in a two-phase commit. */
  private partOf(intent: Entry): GroupPart {
    const { coordinatorBucket = 0, participants = [] } = intent.transaction ?? {};
    const bucket = participants.find((one) => this.isHere(one)) ?? 0;
    return { group: nameIn(intent), coordinatorBucket, bucket };
  }

  private confirm({ group, coordinatorBucket, bucket }: GroupPart): void {
    const ack = { type: 'decideAck', group, coordinatorBucket, bucket } as const;
    this.host.peers.sendToPrimary(coordinatorBucket, ack);
  }
}

function writesOf(intent: Entry): readonly EntryWrite[] {
  return intent.transaction?.writes ?? [];
}

function lockedBy(intent: Entry): readonly Locked[] {
  return withChecked(writesOf(intent), membersOf(intent));
}

function isPrepared(member: GroupMember): boolean {
  return member.writes > 0 || hasAddsOrChecks(member);
}

function conflict(detail: string): Refusal {
  return { code: Code.Conflict, detail };
}
