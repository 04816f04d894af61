import { assert } from '../common/assert.js';
import { REUSED } from '../protocol/request-results.js';
import { isDecision, nameIn } from '../protocol/transaction-identity.js';
import { met } from '../common/condition.js';
import { unmetVersion } from '../view/unmet-condition.js';
import {
  byMember,
  committedWrites,
  type GroupMember,
  membersOf,
  NO_REQUEST,
  type Entry,
  entryBytes,
  EntryKind,
  type EntryWrite,
} from '../protocol/entry.js';
import type { LogHostWith } from '../replication/replication-context.js';
import type { BucketId, Key, Version } from '../common/ids.js';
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
import { type ConditionalWrite, ConditionKind } from '../common/operation.js';
import type { Primary } from '../replication/primary.js';
import { Code } from '../common/codes.js';
import { Shares } from '../common/shares.js';
import { resendPauseMs } from './resend-pause.js';
import { REGROUPED, type ServedLog, TOO_FEW } from './served-log.js';
import type { Refusal } from './group.js';
import type { Waiter } from './key-queues.js';
import { userOf, type WaitingVote, WaitingVotes } from './waiting-votes.js';
import { MANY_ROWS } from '../protocol/fetches.js';

/**
 * This log's writes in a group that it coordinates itself. They need no intent entry, because the
 * decision entry applies them.
 */
interface Claim {
  readonly writes: readonly EntryWrite[];
  /** The decision has this version or a later one. */
  readonly version: Version;
}

/** Why a transaction cannot commit; null if it can; 'wait' if this is not known yet. */
type Objection = Refusal | null | 'wait';

/** This log's verdict on the transactions of a vote request. Only prepared ones have writes. */
interface Judgement {
  readonly members: GroupMember[];
  readonly writes: EntryWrite[];
  readonly refusals: MemberRefusal[];
}

/** A group whose intent is in this log. */
interface Held {
  readonly intent: Entry;
  /** Kept only in memory. After a failover, these transactions are checked again in a new group. */
  readonly refusals: readonly MemberRefusal[];
  /** True when the intent is on every replica, so the vote was sent. */
  durable: boolean;
  /** The decision. An abort may arrive before the intent is durable, and waits for that. */
  decided: Decide | null;
  resolving: boolean;
  askedMs: number;
  /** Time without a decision or a probe of the coordinator, ms. Only `countSilence` reads it. */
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
  /** Bytes of the intents. They are limited, because a snapshot carries all in one message. */
  private readonly prepared: Shares;
  readonly waiting: WaitingVotes;
  /** Groups whose refusal waits for a round of beacons for lack of a lease, and since when. */
  private readonly confirming = new Map<string, number>();
  /** Keys of waiting requests whose condition fails because of an uncommitted entry. */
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

  /** Takes over the log's intents, and queries their decisions: coordinators may have crashed. */
  begin(): void {
    for (const [key, intent] of this.primary.state.intents) {
      const held = this.held.get(key);
      if (held !== undefined) {
        if (held.decided !== null) this.onDecide(held.decided);
        continue;
      }
      this.hold(key, intent, [], true);
      this.locks.lock(writesOf(intent), key);
      this.hasten(key);
    }
  }

  onVoteRequest(message: VoteRequest): void {
    // Drops the request. The coordinator's next probe finds that it is missing, and resends it.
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

  /** Repeats the last answer, or reports that the request or the decision has not arrived. */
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

  /** Votes, or logs the intent. Returns false if the request has to wait. */
  private judge(place: WaitingVote): boolean {
    const { name, request } = place;
    if (this.held.has(name)) return true;
    const isOurs = this.isHere(request.coordinatorBucket);
    // This log has voted already, or the group is decided.
    if (isOurs && (this.claims.has(name) || !this.serving.coordinator.isVoting(name))) return true;
    const judgement = this.judgeMembers(place, isOurs);
    if (judgement === null) return false;
    const { members, writes, refusals } = judgement;
    const version = this.primary.state.version + 1;
    if (writes.length > 0 && !isOurs) {
      this.hold(name, this.logIntent(request, judgement), refusals, false);
      if (request.hasNext) this.report(request, 'locked');
    } else {
      if (isOurs) this.claims.set(name, { writes, version });
      this.vote(request, version, members, refusals);
    }
    const wereFree = this.locks.lock(writes, name);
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
    const found: Judgement = { members: [], writes: [], refusals: [] };
    for (const [at, own] of parts.entries()) {
      const { client, clientSequence, resolvedBelow, home } = request.members[at]!;
      const member = { client, clientSequence, resolvedBelow, home, writes: 0, deleted: 0 };
      found.members.push(member);
      if (own.length === 0) continue;
      try {
        const no = early[at] ?? this.objection(own, place);
        if (no === 'wait' && mayWait) return null;
        if (no !== 'wait' && no !== null) found.refusals.push({ member: at, ...no });
        if (no !== null) continue;
        member.deleted = records.deletedBy(own);
        // If the group may not wait, our own log reads the records now, too, so that one damaged
        // record cannot block the decision of the other transactions.
        for (const write of isOurs && mayWait ? own : records.stored(own)) found.writes.push(write);
        member.writes = own.length;
      } catch (error) {
        if (mayWait) {
          // Later groups must not wait for the repair.
          this.report(request, 'waiting');
          throw error;
        }
        this.host.integrity.note(error);
      }
    }
    // If the replaced values are too large for one entry, none is prepared, and all regroup.
    const fits = parts.length === 1 || replaced.excessOf(found.writes) === '';
    return fits ? found : { ...found, members: [], writes: [] };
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
    // A commit that relied on this intent has at least its version. A lower version means that a
    // delayed duplicate request created the intent, which must not overwrite newer values.
    const versions = all.map((version) => (version < intent.version ? 0 : version));
    const commit = versions.some((version) => version > 0);
    const group = { name, members: [], versions };
    const body = { coordinatorBucket, participants: [], writes: [], commit, detail: '', group };
    const version = Math.max(intent.version, ...versions);
    const details = { intent: intent.sequence };
    this.serving.log(EntryKind.Resolve, version, details, NO_REQUEST, '', null, body);
    if (!versions.includes(0)) return;
    // Unlocks early, so a transaction that left the group does not wait for its own locks.
    const changed = new Set(committedWrites(intent, versions).map(({ key }) => key));
    this.release(
      writesOf(intent).filter(({ key }) => !changed.has(key)),
      name,
    );
  }

  /** Returns the intent of a transaction until the participant handles its resolve entry. */
  intentOf(entry: Entry): Entry | null {
    return this.held.get(nameIn(entry))?.intent ?? null;
  }

  /** Transactions that are not resolved get this version or a later one. */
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
    const writes = writesOf(held.intent);
    for (const write of writes) this.host.quotas.onWritten(write.key);
    this.confirm(this.partOf(held.intent));
    this.release(writes, key);
  }

  private endClaim(key: string): void {
    const claim = this.claims.get(key);
    if (claim === undefined) return;
    this.claims.delete(key);
    this.release(claim.writes, key);
  }

  /** Unlocks the keys and retries their waiters: single operations first, or they would starve. */
  private release(writes: readonly EntryWrite[], group: string): void {
    const keys = this.locks.release(writes, group);
    if (keys.length === 0) return;
    this.host.parking.retry(this.primary.state.id, keys);
    this.waiting.wake(keys);
  }

  /** Queries the decision now, because an operation waits for this transaction. */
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
      members: membersOf(held.intent),
    });
  }

  /** Adds `stepMs` to `silentMs` of each intent that waits for a decision, and returns them. */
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

  /** Returns the objections that need neither locks nor records. */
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
        'the client has already acknowledged the result of this request, so it cannot be repeated',
      );
    if (verdict !== 'new') return conflict(REUSED);
    if (primary.isEnding && !isOurs)
      return conflict('keys of the transaction are moving to another replicated log');
    if (log !== primary.state.id) return REGROUPED;
    if (!primary.writable) return TOO_FEW;
    const detail = primary.noSpaceFor(writes);
    if (detail !== '') return { code: Code.DiskFull, detail };
    // A view with the namespace is in flight. It is needed, because it defines the default TTL.
    const isAhead = (key: Key): boolean => !namespaceNumbered(host.view, namespaceOf(key));
    if (writes.some(({ key }) => isNamed(key) && isAhead(key))) return 'wait';
    const crowded = serving.newClients.objection(client, host.now);
    // The abort is logged, so the client must retry with a new request, as after a conflict.
    if (crowded !== '') return conflict(crowded);
    return writes.some(({ key }) => serving.admission.isPaused(key)) ? 'wait' : null;
  }

  private mustWait(place: WaitingVote): boolean {
    if (!this.prepared.hasCapacity(place.user)) return true;
    return this.awaitsRows(place) || !this.hasTurn(place);
  }

  private hasTurn(waiter: Waiter): boolean {
    if (this.waiting.isDue(waiter)) return true;
    // Queries the decisions of the lock holders, because their coordinators may have crashed.
    for (const key of waiter.keys) this.hasten(this.locks.holder(key) ?? '');
    return false;
  }

  /** Checks the writes of one transaction against their records. Throws DamagedBucket. */
  private objection(writes: readonly ConditionalWrite[], place: WaitingVote): Objection {
    const keys = writes.map(({ key }) => key);
    // Before any record is read, so that no value expires that another transaction is renewing.
    if (!place.request.mayWait && !this.hasTurn({ keys, sinceMs: place.sinceMs })) return 'wait';
    const excess = this.serving.replaced.excessOf(writes);
    if (excess !== '') return { code: Code.TooLarge, detail: excess };
    this.serving.records.endWhatIsDue(keys);
    for (const write of writes) {
      const objection = this.objectionTo(write, place);
      if (objection !== null) return objection;
    }
    return null;
  }

  /** True while rows are fetched. The request keeps its place in the queues meanwhile. */
  private awaitsRows(place: WaitingVote): boolean {
    if (place.rows !== undefined) return place.rows === 'fetching';
    const { host, waiting } = this;
    const { writes } = place.request;
    if (!host.store.isSlow && writes.length <= MANY_ROWS) return false;
    const rows = this.serving.records.coldForWrites(writes);
    if (rows.length === 0) return false;
    // Only a request that may be queued fetches rows, so the queue's limit bounds the fetches.
    if (!waiting.has(place.name) && !waiting.shares.hasCapacity(place.user)) return true;
    place.rows = 'fetching';
    host.fetches.urgently(rows, () => {
      place.rows = 'fetched';
      if (waiting.has(place.name)) waiting.judge(place);
    });
    return true;
  }

  private objectionTo(write: ConditionalWrite, place: WaitingVote): Objection {
    // A write without a condition reads nothing, so it can also replace a lost record (D7).
    if (write.condition === ConditionKind.None) return null;
    const current = this.serving.records.current(write.key);
    if (met(write.condition, write.ifVersion, current)) return null;
    const isCertain = current.sequence === 0 && this.primary.holdsLease;
    if (!isCertain && !place.request.mayWait) return 'wait';
    if (current.sequence > 0) {
      // The refusal is true once that entry commits, whatever is written after it.
      place.unmetAt ??= current.sequence;
      if (place.unmetAt > this.primary.state.commitPoint) {
        this.unsettled.add(write.key);
        return 'wait';
      }
    }
    const { name: transaction } = place;
    const sinceMs = this.confirming.get(transaction) ?? this.host.now;
    if (this.primary.holdsLease || this.primary.confirmedMs > sinceMs) {
      const detail = unmetVersion(write.key, current, write.ifVersion);
      return { code: Code.ConditionNotMet, detail };
    }
    this.confirming.set(transaction, sinceMs);
    this.host.peers.hastenBeacons();
    return 'wait';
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
    // The intent needs as many replicas as a write (D2). The coordinator probes again later.
    if (!this.primary.hasEnough) return;
    this.vote(this.partOf(intent), intent.version, membersOf(intent), refusals);
  }

  private vote(
    { group, coordinatorBucket, bucket }: GroupPart,
    version: Version,
    members: readonly GroupMember[],
    refusals: readonly MemberRefusal[],
  ): void {
    const prepared = members.map((_, at) => at).filter((at) => members[at]!.writes > 0);
    this.host.peers.sendToPrimary(coordinatorBucket, {
      type: 'vote',
      group,
      coordinatorBucket,
      bucket,
      version,
      prepared,
      deleted: prepared.map((at) => members[at]!.deleted),
      refusals,
    });
  }

  private isCommitted({ sequence }: Entry): boolean {
    return sequence <= this.primary.state.commitPoint;
  }

  /** True when this log has the bucket. */
  private isHere(bucket: BucketId): boolean {
    return logOf(bucket, this.host.running) === this.primary.state.id;
  }

  /** Returns the ids by which the coordinator identifies this log's part of the group. */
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

function conflict(detail: string): Refusal {
  return { code: Code.Conflict, detail };
}
