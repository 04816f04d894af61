import { assert } from '../common/assert.js';
import { REUSED } from '../protocol/request-results.js';
import { isDecision, nameIn, transactionName } from '../protocol/transaction-identity.js';
import { met } from '../common/condition.js';
import { unmetVersion } from '../view/unmet-condition.js';
import {
  type Entry,
  entryBytes,
  EntryKind,
  type EntryWrite,
  type TransactionBody,
} from '../protocol/entry.js';
import type { LogHostWith } from '../replication/replication-context.js';
import type { BucketId, Key, Version } from '../common/ids.js';
import { KeyLocks } from './key-locks.js';
import type { Decide, DecideAck, Vote, VoteRequest } from '../protocol/messages.js';
import { logOf } from '../view/log-layout.js';
import { isNamed, namespaceOf } from '../view/namespace.js';
import { type ConditionalWrite, ConditionKind } from '../common/operation.js';
import type { Primary } from '../replication/primary.js';
import { Code } from '../common/codes.js';
import { ownerOf, Shares } from '../common/shares.js';
import { resendPauseMs } from './resend-pause.js';
import { REGROUPED, type ServedLog } from './served-log.js';
import { type WaitingVote, WaitingVotes } from './waiting-votes.js';
import { MANY_ROWS } from '../protocol/fetches.js';

/** The writes in this log of a transaction that it also coordinates. The decision applies them. */
interface Claim {
  readonly writes: readonly ConditionalWrite[];
  /** The decision has this version or a later one. */
  readonly version: Version;
}

/** The batch of intents that shared a key under an earlier primary. No coordinator has it. */
const INHERITED = '?';

/** A transaction whose intent is in this log. */
interface Held {
  readonly intent: Entry;
  /** See `VoteRequest.batch`. */
  batch: string;
  /** True when the intent is on every replica, so the vote was sent. */
  durable: boolean;
  /** The decision. An abort may arrive before the intent is durable, and waits for that. */
  decided: Decide | null;
  resolving: boolean;
  askedMs: number;
  /** Time without a decision or a request of the coordinator, ms. Only `countSilence` reads it. */
  silentMs: number;
}

/**
 * The participant's half of a two-phase commit (D3). It locks the keys, checks the conditions and
 * logs the intent on all its replicas before it votes yes. From then on only the coordinator's log
 * decides, and the participant queries it if no decision arrives. The participant is a replicated
 * log, so its vote survives a crash (Gray & Lamport, Consensus on Transaction Commit, §5: two-phase
 * commit over replicated participants does not block).
 *
 * In the coordinator's own log there is no intent. No other server can decide after its yes, so a
 * lock that ends with the role is enough.
 */
export class Participant {
  readonly locks = new KeyLocks();
  private readonly held = new Map<string, Held>();
  private readonly claims = new Map<string, Claim>();
  /** Bytes of the intents. They have a bound, because a snapshot carries all in one message. */
  private readonly prepared: Shares;
  readonly waiting: WaitingVotes;
  /** Refusals that wait for a round of beacons, because the lease is missing, and since when. */
  private readonly confirming = new Map<string, number>();
  /** Keys of waiting requests whose condition fails because of an uncommitted entry. */
  private readonly unsettled = new Set<Key>();

  constructor(
    private readonly primary: Primary,
    private readonly serving: ServedLog,
    private readonly host: LogHostWith<'peers' | 'parking' | 'quotas' | 'running'>,
  ) {
    this.prepared = Shares.of('prepared', host.settings.bounds);
    this.waiting = new WaitingVotes(host, this.locks);
  }

  get shares(): Shares[] {
    return [this.prepared, this.waiting.shares];
  }

  /** Takes over the intents of the log. Queries decisions at once: coordinators may be gone. */
  begin(): void {
    for (const [key, intent] of this.primary.state.intents) {
      const held = this.held.get(key);
      if (held !== undefined) {
        if (held.decided !== null) this.onDecide(held.decided);
        continue;
      }
      this.hold(key, intent, '', true);
      this.locks.lock(writesOf(intent), key);
      this.hasten(key);
    }
    for (const held of this.held.values()) {
      if (writesOf(held.intent).some(({ key }) => this.locks.isShared(key)))
        held.batch ||= INHERITED;
    }
  }

  onVoteRequest(message: VoteRequest): void {
    const { primary } = this;
    // The coordinator repeats the request.
    if (!primary.ready) return;
    const key = transactionName(message, message.coordinatorBucket);
    const isRepeated = this.waiting.has(key) || message.waitedMs >= this.host.settings.resendMs;
    const place = this.waiting.placeOf(key, message);
    if (this.judge(place)) this.waiting.delete(key);
    else {
      this.waiting.add(place);
      if (isRepeated && place.heardMs === this.host.now) {
        this.report(message, false, !this.waiting.isDue(place));
      }
    }
  }

  /** Votes, or logs the intent. Returns false if the request has to wait. */
  private judge(place: WaitingVote): boolean {
    const { primary } = this;
    const { name: key, request: message } = place;
    const { client, clientSequence } = message;
    const held = this.held.get(key);
    if (held !== undefined) {
      held.silentMs = 0;
      if (held.durable) this.voteYes(held.intent, held.batch);
      return true;
    }
    const verdict = primary.state.dedup.lookup(client, clientSequence);
    // Without a vote, the other logs would keep their keys locked until the timeout.
    if (verdict !== 'new') {
      const why = verdict === 'resolved' ? 'the request is outdated' : REUSED;
      this.vote(message, null, Code.Conflict, why);
      return true;
    }
    const isOurs = this.isHere(message.coordinatorBucket);
    // This log has voted already, or the transaction is decided.
    if (isOurs && (this.claims.has(key) || !this.serving.coordinator.isVoting(key))) return true;
    if (primary.isEnding && !isOurs) {
      this.vote(message, null, Code.Conflict, 'a log that takes part is about to end');
      return true;
    }
    if (message.log !== primary.state.id) {
      this.vote(message, null, Code.Conflict, REGROUPED);
      return true;
    }
    const no = this.objection(place);
    if (no === 'wait') return false;
    if (no !== null) {
      this.vote(message, null, no.code, no.detail);
      return true;
    }
    const deleted = this.serving.records.deletedBy(message.writes);
    const intent = isOurs ? null : this.logIntent(message, deleted);
    const { batch, fingerprint } = message;
    const wereFree = this.locks.lock(message.writes, key, batch);
    assert(wereFree, 'a key is locked by at most one transaction or batch');
    if (intent === null) {
      const version = primary.state.version + 1;
      this.claims.set(key, { writes: message.writes, version });
      const yes = { version, deleted, writes: message.writes.length, batch, fingerprint };
      this.vote(message, yes, Code.Ok, '');
    } else {
      this.hold(key, intent, batch, false);
      if (message.hasNext) this.report(message, true);
    }
    return true;
  }

  private report(request: VoteRequest, isLocked: boolean, isQueued = false): void {
    const { client, clientSequence, coordinatorBucket, bucket } = request;
    const progress = { client, clientSequence, coordinatorBucket, bucket, isLocked, isQueued };
    this.host.peers.sendToPrimary(coordinatorBucket, { type: 'voteProgress', ...progress });
  }

  /** Call when this log has decided a transaction. Returns the writes for the entry. */
  decideClaim(transaction: string, commit: boolean): readonly EntryWrite[] {
    const claim = this.claims.get(transaction);
    if (claim === undefined) return [];
    return commit ? this.serving.records.stored(claim.writes) : [];
  }

  onDecide(message: Decide): void {
    const key = transactionName(message, message.coordinatorBucket);
    this.waiting.delete(key);
    if (!this.primary.ready) return;
    const held = this.held.get(key);
    if (held === undefined) {
      this.confirm(message, message.bucket);
      return;
    }
    // A commit that has counted this intent has at least its version. So not even a client that
    // forges fingerprints lowers the version of a key.
    held.decided = message.version < held.intent.version ? { ...message, commit: false } : message;
    if (held.batch === '') this.resolve(held);
    else this.resolveBatch(held.batch);
  }

  /** Resolves the writes of each key in the order of their versions, once that is known. */
  private resolveBatch(batch: string): void {
    const open = Array.from(this.held.values()).filter((held) => held.batch === batch);
    open.sort((one, other) => (one.decided?.version ?? 0) - (other.decided?.version ?? 0));
    const awaited = new Set<Key>();
    for (const held of open) {
      const keys = writesOf(held.intent).map(({ key }) => key);
      const { decided } = held;
      if (decided !== null && !(decided.commit && keys.some((key) => awaited.has(key)))) {
        this.resolve(held);
      } else if (!held.resolving) for (const key of keys) awaited.add(key);
    }
  }

  private resolve(held: Held): void {
    if (!held.durable || held.resolving) return;
    held.resolving = true;
    const { intent, decided } = held;
    assert(
      this.isCommitted(intent),
      'a transaction is resolved only after its intent is committed',
    );
    const body = resolution(decided!.coordinatorBucket, decided!.commit);
    const details = { intent: intent.sequence };
    this.serving.log(EntryKind.Resolve, decided!.version, details, intent, '', null, body);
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
      if (held.decided === null) this.voteYes(entry, held.batch);
      else this.onDecide(held.decided);
      return;
    }
    this.held.delete(key);
    this.prepared.add(ownerOf(entry.client), -entryBytes(held.intent));
    const writes = writesOf(held.intent);
    for (const write of writes) this.host.quotas.onWritten(write.key);
    this.locks.release(writes, key);
    const { client, clientSequence } = entry;
    const { coordinatorBucket = 0 } = entry.transaction ?? {};
    this.confirm({ client, clientSequence, coordinatorBucket }, this.placeIn(held.intent));
    this.letOthers(writes);
  }

  private endClaim(key: string): void {
    const claim = this.claims.get(key);
    if (claim === undefined) return;
    this.claims.delete(key);
    this.locks.release(claim.writes, key);
    this.letOthers(claim.writes);
  }

  /** Retries what waits for the keys. Single operations first, or commits would starve them. */
  private letOthers(writes: readonly { readonly key: Key }[]): void {
    const keys = writes.map(({ key }) => key).filter((key) => this.locks.holder(key) === undefined);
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
    const { client, clientSequence, transaction: body } = held.intent;
    if (body === null) return;
    const { coordinatorBucket, participants, fingerprint = 0 } = body;
    const place = this.placeIn(held.intent);
    this.host.peers.sendToPrimary(coordinatorBucket, {
      type: 'decisionQuery',
      client,
      clientSequence,
      coordinatorBucket,
      bucket: place,
      participants,
      fingerprint,
    });
  }

  /** Adds `stepMs` to the silence of each coordinator that has not decided, and returns it. */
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

  private hold(key: string, intent: Entry, batch: string, durable: boolean): void {
    const askedMs = durable ? -Infinity : this.host.now;
    const open = { decided: null, resolving: false, silentMs: 0 };
    this.held.set(key, { intent, batch, durable, askedMs, ...open });
    this.prepared.add(ownerOf(intent.client), entryBytes(intent));
  }

  /** Why the writes cannot commit; null if they can; 'wait' if this is not known yet. */
  private objection(place: WaitingVote): { code: Code; detail: string } | null | 'wait' {
    const { request: message } = place;
    if (!this.primary.writable) {
      return { code: Code.NotEnoughReplicas, detail: 'too few in-sync replicas for a write' };
    }
    const detail = this.primary.noSpaceFor(message.writes);
    if (detail !== '') return { code: Code.DiskFull, detail };
    // A view with the namespace is on its way. It defines how long values live.
    const { namespaces } = this.host.view;
    const isUnknown = ({ key }: ConditionalWrite) =>
      isNamed(key) && !namespaces.has(namespaceOf(key));
    if (message.writes.some(isUnknown)) return 'wait';
    const crowded = this.serving.newClients.objection(message.client, this.host.now);
    // The abort is logged, so the client must retry with a new request, as after a conflict.
    if (crowded !== '') return { code: Code.Conflict, detail: crowded };
    if (!this.prepared.hasCapacity(ownerOf(message.client))) return 'wait';
    if (message.writes.some(({ key }) => this.serving.admission.isPaused(key))) return 'wait';
    if (this.awaitsRows(place)) return 'wait';
    // Before any record is read, so that no value expires that another commit is about to renew.
    if (!this.waiting.isDue(place)) {
      // Their coordinators may be gone.
      for (const key of place.keys) this.hasten(this.locks.holder(key) ?? '');
      return 'wait';
    }
    const excess = this.serving.replaced.excessOf(message.writes);
    if (excess !== '') return { code: Code.TooLarge, detail: excess };
    // A delete would get a later version than the writes of the batch that are not applied yet.
    this.serving.records.endWhatIsDue(
      place.keys.filter((key) => this.locks.holder(key) === undefined),
    );
    for (const write of message.writes) {
      const objection = this.objectionTo(write, place);
      if (objection !== null) return objection;
    }
    return null;
  }

  /** True while rows are fetched. The request keeps its place in the queues meanwhile. */
  private awaitsRows(place: WaitingVote): boolean {
    if (place.rows !== undefined) return place.rows === 'fetching';
    const { host, waiting } = this;
    const { client, writes } = place.request;
    if (!host.store.isSlow && writes.length <= MANY_ROWS) return false;
    const rows = this.serving.records.coldForWrites(writes);
    if (rows.length === 0) return false;
    // The bound of waiting requests is that of their fetches, too.
    if (!waiting.has(place.name) && !waiting.shares.hasCapacity(ownerOf(client))) return true;
    place.rows = 'fetching';
    host.fetches.urgently(rows, () => {
      place.rows = 'fetched';
      waiting.wake(place.keys);
    });
    return true;
  }

  private objectionTo(
    write: ConditionalWrite,
    place: WaitingVote,
  ): { code: Code; detail: string } | null | 'wait' {
    // Without a condition, it also replaces a lost record (D7).
    if (write.condition === ConditionKind.None) return null;
    const current = this.serving.records.current(write.key);
    if (met(write.condition, write.ifVersion, current)) return null;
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

  private logIntent(message: VoteRequest, deleted: number): Entry {
    const version = this.primary.state.version + 1;
    const body: TransactionBody = {
      coordinatorBucket: message.coordinatorBucket,
      participants: message.participants,
      writes: this.serving.records.stored(message.writes),
      commit: false,
      detail: '',
      fingerprint: message.fingerprint,
    };
    return this.serving.log(EntryKind.Intent, version, { deleted }, message, '', null, body);
  }

  private voteYes(intent: Entry, batch: string): void {
    assert(this.isCommitted(intent), 'a participant votes yes only when its intent is committed');
    // The intent must survive like a write (D2). The coordinator repeats its request.
    if (!this.primary.hasEnough) return;
    const coordinatorBucket = intent.transaction?.coordinatorBucket ?? 0;
    const bucket = this.placeIn(intent);
    const yes = {
      version: intent.version,
      deleted: intent.deleted,
      writes: writesOf(intent).length,
      batch,
      fingerprint: intent.transaction?.fingerprint ?? 0,
    };
    this.vote({ ...intent, coordinatorBucket, bucket }, yes, Code.Ok, '');
  }

  private vote(
    of: Pick<VoteRequest, 'client' | 'clientSequence' | 'coordinatorBucket' | 'bucket'>,
    yes: Pick<Vote, 'version' | 'deleted' | 'writes' | 'batch' | 'fingerprint'> | null,
    code: Code,
    detail: string,
  ): void {
    const { client, clientSequence, coordinatorBucket, bucket } = of;
    this.host.peers.sendToPrimary(coordinatorBucket, {
      type: 'vote',
      client,
      clientSequence,
      coordinatorBucket,
      bucket,
      yes: yes !== null,
      version: yes?.version ?? 0,
      deleted: yes?.deleted ?? 0,
      writes: yes?.writes ?? 0,
      batch: yes?.batch ?? '',
      fingerprint: yes?.fingerprint ?? 0,
      code,
      detail,
    });
  }

  private isCommitted({ sequence }: Entry): boolean {
    return sequence <= this.primary.state.commitPoint;
  }

  /** True when this log has the bucket. */
  private isHere(bucket: BucketId): boolean {
    return logOf(bucket, this.host.running) === this.primary.state.id;
  }

  /** The bucket by which the coordinator has this log. */
  private placeIn({ transaction }: Entry): BucketId {
    return transaction?.participants.find((bucket) => this.isHere(bucket)) ?? 0;
  }

  private confirm(
    of: Pick<DecideAck, 'client' | 'clientSequence' | 'coordinatorBucket'>,
    bucket: BucketId,
  ): void {
    const { client, clientSequence, coordinatorBucket } = of;
    this.host.peers.sendToPrimary(coordinatorBucket, {
      type: 'decideAck',
      client,
      clientSequence,
      coordinatorBucket,
      bucket,
    });
  }
}

function writesOf(intent: Entry): readonly EntryWrite[] {
  return intent.transaction?.writes ?? [];
}

function resolution(coordinatorBucket: BucketId, commit: boolean): TransactionBody {
  return { coordinatorBucket, participants: [], writes: [], commit, detail: '' };
}
