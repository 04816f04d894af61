import { assert } from '../common/assert.js';
import {
  fingerprintOf,
  isDecision,
  nameIn,
  transactionName,
} from '../protocol/transaction-identity.js';
import { type Entry, EntryKind, NO_REQUEST } from '../protocol/entry.js';
import type { HostWith } from '../protocol/server-context.js';
import type { BucketId, Epoch, Key, LogId, Version } from '../common/ids.js';
import type {
  DecideAck,
  DecisionQuery,
  TransactionId,
  Vote,
  VoteProgress,
} from '../protocol/messages.js';
import {
  changesOf,
  type ConditionalWrite,
  LOCK_LOST,
  type Operation,
  Result,
} from '../common/operation.js';
import { logFor } from '../view/log-layout.js';
import { isUp } from '../view/view.js';
import { bucketOf } from '../view/key-location.js';
import type { Primary } from '../replication/primary.js';
import { Code } from '../common/codes.js';
import { Batches, isBlind } from './batches.js';
import { MOST_RESENDS, resendPauseMs } from './resend-pause.js';
import { REUSED } from '../protocol/request-results.js';
import { REGROUPED, type ServedLog } from './served-log.js';
import { stillQueued } from './waiting-votes.js';

/** The writes of a transaction in one log. */
interface Part {
  readonly log: LogId;
  readonly writes: ConditionalWrite[];
}

/** A transaction that this log coordinates. */
interface Transaction {
  readonly id: TransactionId & { readonly resolvedBelow: number };
  readonly name: string;
  readonly fingerprint: number;
  /** First key that is written, or '' if only the participants have the transaction. */
  readonly key: Key;
  /** Bucket of that key, by which participants find this log. */
  readonly home: BucketId;
  /** One bucket of each log that takes part, by ascending log. Messages go to its primary. */
  readonly participants: readonly BucketId[];
  /** Empty once it is decided, because a participant may not confirm that for a long time. */
  parts: ReadonlyMap<BucketId, Part>;
  /** See `Batches`. */
  blindKeys: readonly Key[];
  batch: string;
  readonly requests: { request: number; operation: Operation }[];
  /** voting · deciding: the decision is being logged · decided: it is being sent to participants */
  phase: 'voting' | 'deciding' | 'decided';
  /** Number of participants that were asked. All but the last of them have locked their keys. */
  asked: number;
  /** True while the last of them reports that it waits. */
  isWaiting: boolean;
  /** True if it has got locks or waited for others since the client last learned that. */
  isAlive: boolean;
  /** Number of reports of the others that they wait again. */
  relapses: number;
  readonly votes: Set<BucketId>;
  readonly confirmed: Set<BucketId>;
  version: Version;
  /** Number of existing keys that the writes of the yes votes delete. */
  deleted: number;
  commit: boolean;
  code: Code;
  detail: string;
  toldMs: number;
  /** Votes are requested again after this time. It grows, because requests carry all writes. */
  askAgainMs: number;
  /** Epoch of the last request. A newer view may have other primaries, which are asked at once. */
  askedEpoch: Epoch;
  /** When it, or the oldest one of its batch, began. */
  beganMs: number;
  /** When a query was last answered by a vote request, by the index of the participant. */
  readonly remindedMs: number[];
  /** When a participant last reported progress. */
  heardMs: number;
  /** When the last of `requests` times out. */
  deadlineMs: number;
}

/** Longest silence of the participants, ms. An unreachable one must not keep the others' locks. */
const SILENCE_MS = 5000;
/** Before the decision, one query in this time is answered, well before it is a stall, ms. */
const LONG_MS = 4000;
/** Most transactions of one Forget entry, and how long it waits for more, ms. */
const FORGET = { most: 64, afterMs: 100 } as const;
const WAITED = 'its time ended in the queue of a key; no key was changed; allow more time';
const UNBATCHED = 'a failover has separated it from transactions that share its locks';

/**
 * The coordinator's half of a two-phase commit (D3): the primary of the first key's log, or of the
 * log that has the lock on which the transaction depends (L1). The
 * transaction takes effect when the decision entry is committed on this log's replicas. Then the
 * client is answered, and the decision is resent until every participant has confirmed it. The
 * first no decides at once. An abort is logged before it is sent, so no late message revives it.
 *
 * The logs lock their keys one after the other, in ascending order. So a transaction waits only in
 * a higher log than those in which it holds keys, and no cycle of waits exists (T1).
 */
export class Coordinator {
  private readonly transactions = new Map<string, Transaction>();
  /** Transactions that all participants have confirmed, for the next Forget entry. */
  private finished: string[] = [];
  private finishedMs = 0;
  /** The newest epoch that a tick has seen, and when the first one did. */
  private seen = { epoch: 0, ms: 0 };
  private readonly batches: Batches<Transaction>;

  constructor(
    private readonly primary: Primary,
    private readonly serving: ServedLog,
    private readonly host: HostWith<'requests' | 'peers'>,
  ) {
    this.batches = new Batches(primary.state.id, (members, batch) => {
      for (const transaction of members) {
        transaction.batch = batch;
        transaction.beganMs = members[0]!.beganMs;
        transaction.heardMs = host.now;
        this.askNext(transaction);
      }
    });
  }

  /** Takes over decisions that not every participant has confirmed. */
  begin(): void {
    for (const [name, entry] of this.primary.state.decisions) {
      if (!isDecision(entry) || this.transactions.has(name)) continue;
      const { participants, coordinatorBucket: home, fingerprint = 0 } = entry.transaction!;
      const transaction = this.create(entry, { key: entry.key, home, participants, fingerprint });
      transaction.phase = 'decided';
      transaction.commit = entry.transaction?.commit ?? false;
      transaction.version = entry.version;
      this.tell(transaction);
    }
  }

  /** Starts a transaction whose first key is in this log. D4's table has filtered duplicates. */
  start(request: number, operation: Operation): void {
    const { key } = operation;
    const home = this.primary.state.bucketOf(key);
    const known = this.transactions.get(transactionName(operation, home));
    if (known !== undefined) {
      if (known.isAlive && operation.isQueued && this.mayCommit(known)) {
        known.isAlive = false;
        this.host.requests.answer(request, stillQueued(this.host, known.home));
      } else known.requests.push({ request, operation });
      known.deadlineMs = Math.max(known.deadlineMs, this.host.now + operation.timeoutMs);
      return;
    }
    const writes = changesOf(operation);
    const parts = this.partsOf(writes);
    const participants = Array.from(parts.keys());
    const fingerprint = fingerprintOf(operation.writes!);
    const transaction = this.create(operation, { key, home, participants, fingerprint }, parts);
    // After that the client does not wait any more, but other operations may wait for its keys.
    transaction.deadlineMs = this.host.now + operation.timeoutMs;
    transaction.requests.push({ request, operation });
    if (writes.every((write) => isBlind(write) && !this.serving.replaced.logs(write.key))) {
      transaction.blindKeys = writes.map((write) => write.key);
    }
    // Until it is asked for, it is like one that waits in a queue.
    transaction.isWaiting = true;
    this.batches.add(transaction);
  }

  /** False if a participant is down. Then a longer wait would only keep other keys locked. */
  private mayCommit({ phase, participants }: Transaction): boolean {
    const { view } = this.host;
    const isServed = (bucket: BucketId): boolean => isUp(view, view.rows[bucket]?.replicas[0] ?? 0);
    return phase !== 'decided' && participants.every(isServed);
  }

  onProgress(message: VoteProgress): void {
    const transaction = this.find(message);
    if (transaction?.phase !== 'voting' || transaction.votes.has(message.bucket)) return;
    transaction.heardMs = this.host.now;
    transaction.isAlive ||= message.isQueued || message.isLocked;
    const isLast = message.bucket === transaction.participants[transaction.asked - 1];
    if (isLast && message.isLocked) this.askNext(transaction);
    else if (isLast) transaction.isWaiting = true;
    // A failover has lost its intent. A single report may have been overtaken by a later one.
    else if (!message.isLocked && ++transaction.relapses > 1) this.abortUnordered(transaction);
  }

  /** Ends a transaction that waits in a lower log than one in which it holds keys. */
  private abortUnordered(transaction: Transaction): void {
    transaction.code = Code.Conflict;
    transaction.detail = 'a failover has released some of its keys';
    this.decide(transaction, false);
  }

  onVote(message: Vote): void {
    const transaction = this.find(message);
    if (transaction?.phase !== 'voting') return;
    const part = transaction.parts.get(message.bucket);
    // A repeated yes is no progress, and must not hide the silence of another participant.
    if (part === undefined || (message.yes && transaction.votes.has(message.bucket))) return;
    const mismatch = message.yes ? this.mismatchOf(message, transaction, part) : '';
    if (!message.yes || mismatch !== '') {
      transaction.code = message.yes ? Code.Conflict : message.code;
      transaction.detail = message.yes ? mismatch : message.detail;
      this.decide(transaction, false);
      return;
    }
    transaction.deleted += message.deleted;
    transaction.isAlive = true;
    transaction.votes.add(message.bucket);
    transaction.version = Math.max(transaction.version, message.version);
    transaction.heardMs = this.host.now;
    const { participants, asked } = transaction;
    if (message.bucket === participants[asked - 1]) this.askNext(transaction);
    if (transaction.votes.size < participants.length) return;
    const { code, detail } = this.objection(transaction);
    transaction.code = code;
    transaction.detail = detail;
    this.decide(transaction, code === Code.Ok);
  }

  /** Returns why a yes for the intent of an earlier coordinator does not count, or ''. */
  private mismatchOf(yes: Vote, { fingerprint, batch }: Transaction, part: Part): string {
    if (yes.fingerprint !== fingerprint) return REUSED;
    // The writes were grouped by other logs. Intents of different logs share no key, so equal
    // numbers show that none is missing.
    if (yes.writes !== part.writes.length) return REGROUPED;
    // The others of an earlier batch may be decided in another log, and get the same version.
    return yes.batch !== '' && yes.batch !== batch ? UNBATCHED : '';
  }

  /** Why a transaction cannot take effect although all have agreed; `Code.Ok` if it can. */
  private objection({ requests }: Transaction): {
    readonly code: Code;
    readonly detail: string;
  } {
    const { primary, serving } = this;
    const revocation = this.revocationOf(requests);
    if (revocation !== null) return revocation;
    if (!primary.writable) {
      return { code: Code.NotEnoughReplicas, detail: 'too few in-sync replicas for a write' };
    }
    // The decision is the moment at which the transaction takes effect, so the lock counts now.
    if (requests.some(({ operation }) => serving.hasLost(operation))) {
      return { code: Code.LockLost, detail: LOCK_LOST };
    }
    return { code: Code.Ok, detail: '' };
  }

  private revocationOf(requests: Transaction['requests']): Result | null {
    for (const { request } of requests) {
      const revocation = this.host.requests.revocationOf(request);
      if (revocation !== null) return revocation;
    }
    return null;
  }

  /** Answers a participant that holds an intent and has not received the decision. */
  onQuery(message: DecisionQuery): void {
    if (!this.primary.ready) return;
    const transaction = this.find(message);
    if (transaction !== undefined) {
      const { phase, participants, asked, isWaiting, commit, version } = transaction;
      const isSame = transaction.fingerprint === message.fingerprint;
      if (phase === 'decided') this.answerQuery(message, commit && isSame, version);
      if (phase !== 'voting') return;
      const at = participants.slice(0, asked).indexOf(message.bucket);
      // The intent is from an earlier coordinator.
      if (at < 0 && isWaiting) this.abortUnordered(transaction);
      // The repeated request shows that the transaction waits in another log, and is not stuck.
      const { now } = this.host;
      if (at < 0 || now - (transaction.remindedMs[at] ?? transaction.beganMs) < LONG_MS) return;
      transaction.remindedMs[at] = now;
      this.askVote(transaction, at);
      return;
    }
    const { client, clientSequence, coordinatorBucket: home, participants, fingerprint } = message;
    const verdict = this.primary.state.dedup.lookup(client, clientSequence);
    if (typeof verdict !== 'string' && verdict.fingerprint === fingerprint) {
      // All participants have confirmed. The query is late, or its bucket went back to an older
      // copy (D6), whose intent still waits for the outcome.
      this.answerQuery(message, verdict.committed, verdict.version);
      return;
    }
    // Also if the number counts as resolved here, because another replica may take it for new.
    const id = { client, clientSequence, resolvedBelow: 0 };
    const abandoned = this.create(id, { key: '', home, participants, fingerprint });
    abandoned.code = Code.Conflict;
    abandoned.detail = 'its coordinator was lost before it decided';
    this.decide(abandoned, false);
  }

  private answerQuery(query: DecisionQuery, commit: boolean, version: Version): void {
    const { client, clientSequence, bucket, coordinatorBucket } = query;
    this.host.peers.sendToPrimary(bucket, {
      type: 'decide',
      client,
      clientSequence,
      coordinatorBucket,
      bucket,
      commit,
      version,
    });
  }

  onConfirmed(message: DecideAck): void {
    const transaction = this.find(message);
    if (transaction?.phase !== 'decided') return;
    const { participants, confirmed, name } = transaction;
    if (confirmed.has(message.bucket) || !participants.includes(message.bucket)) return;
    confirmed.add(message.bucket);
    if (confirmed.size < participants.length) return;
    this.transactions.delete(name);
    if (this.finished.push(name) === 1) this.finishedMs = this.host.now;
    this.forgetIfDue();
  }

  private forgetIfDue(): void {
    const { finished, primary } = this;
    if (finished.length === 0) return;
    const isOld = this.host.now - this.finishedMs >= FORGET.afterMs;
    if (!isOld && finished.length < FORGET.most && !primary.isEnding) return;
    this.finished = [];
    const writes = finished.map((key) => ({ key, value: null }));
    const body = { coordinatorBucket: 0, participants: [], writes, commit: false, detail: '' };
    this.serving.log(EntryKind.Forget, primary.state.version, null, NO_REQUEST, '', null, body);
  }

  onCommitted(entry: Entry): void {
    if (!isDecision(entry)) return;
    const transaction = this.transactions.get(nameIn(entry));
    if (transaction === undefined) return;
    transaction.phase = 'decided';
    for (const { request, operation } of transaction.requests) {
      // With too few replicas the client is answered when more have the entry (D2).
      if (!transaction.commit || this.primary.hasEnough) {
        this.host.requests.answer(request, this.outcome(transaction, operation.key));
      } else this.host.requests.reroute(request, operation);
    }
    transaction.requests.length = 0;
    this.tell(transaction);
  }

  /** True while votes count. */
  isVoting(transaction: string): boolean {
    return this.transactions.get(transaction)?.phase === 'voting';
  }

  get quiet(): boolean {
    return this.transactions.size === 0 && this.finished.length === 0;
  }

  tick(): void {
    const { now, settings, view } = this.host;
    this.forgetIfDue();
    this.batches.askIfOlder(now - MOST_RESENDS * settings.resendMs);
    const leastMs = this.leastPauseMs();
    for (const transaction of this.transactions.values()) {
      const revocation = this.revocationOf(transaction.requests);
      const isLate = now >= Math.min(transaction.deadlineMs, transaction.heardMs + SILENCE_MS);
      if (transaction.phase === 'voting' && (revocation !== null || isLate)) {
        transaction.code = revocation?.code ?? Code.Unavailable;
        const why = transaction.isWaiting ? WAITED : 'a participant did not vote in time';
        transaction.detail = revocation?.detail ?? why;
        this.decide(transaction, false);
      } else if (this.delaysEnd(transaction)) {
        transaction.code = Code.Conflict;
        transaction.detail = REGROUPED;
        this.decide(transaction, false);
      }
      const { phase, toldMs, askedEpoch } = transaction;
      const askAgainMs = askedEpoch < view.epoch ? 0 : Math.max(leastMs, transaction.askAgainMs);
      if (phase === 'voting' && now - toldMs >= askAgainMs) {
        const pauseMs = Math.max(2 * askAgainMs, settings.resendMs);
        transaction.askAgainMs = Math.min(pauseMs, MOST_RESENDS * settings.resendMs);
        transaction.askedEpoch = view.epoch;
        this.askVotes(transaction);
      }
      if (phase === 'decided' && now - toldMs >= leastMs) this.tell(transaction);
    }
  }

  /** True if it waits in a queue while one of its logs is to end, and refuses others meanwhile. */
  private delaysEnd({ phase, isWaiting, parts }: Transaction): boolean {
    if (phase !== 'voting' || !isWaiting) return false;
    const { logs } = this.host.view;
    return this.primary.isEnding || Array.from(parts.values()).some(({ log }) => !logs.has(log));
  }

  /** The first repeat in a new view is early, because primaries drop messages until they serve. */
  private leastPauseMs(): number {
    const { now, settings, view } = this.host;
    if (view.epoch > this.seen.epoch) this.seen = { epoch: view.epoch, ms: now };
    if (now - this.seen.ms < 2 * settings.resendMs) return settings.resendMs;
    return resendPauseMs(this.transactions.size, settings.resendMs);
  }

  /** Ends the role. The next primary finds the decision, or aborts the transaction. */
  end(): void {
    for (const { requests } of this.transactions.values()) {
      for (const { request, operation } of requests) this.host.requests.reroute(request, operation);
    }
    this.transactions.clear();
    this.finished = [];
    this.batches.clear();
  }

  private create(
    { client, clientSequence, resolvedBelow }: Transaction['id'],
    fields: Pick<Transaction, 'key' | 'home' | 'participants' | 'fingerprint'>,
    parts: Transaction['parts'] = new Map(),
  ): Transaction {
    const { key, home, participants, fingerprint } = fields;
    const id = { client, clientSequence, resolvedBelow };
    const name = transactionName(id, home);
    const transaction: Transaction = {
      id,
      name,
      fingerprint,
      key,
      home,
      participants,
      parts,
      blindKeys: [],
      batch: '',
      requests: [],
      phase: 'voting',
      asked: 0,
      isWaiting: false,
      isAlive: false,
      relapses: 0,
      votes: new Set(),
      confirmed: new Set(),
      version: 0,
      deleted: 0,
      commit: false,
      code: Code.Ok,
      detail: '',
      toldMs: this.host.now,
      askAgainMs: this.host.settings.resendMs,
      askedEpoch: this.host.view.epoch,
      beganMs: this.host.now,
      remindedMs: [],
      heardMs: this.host.now,
      deadlineMs: Infinity,
    };
    this.transactions.set(name, transaction);
    return transaction;
  }

  private find(id: TransactionId & { coordinatorBucket: BucketId }): Transaction | undefined {
    return this.transactions.get(transactionName(id, id.coordinatorBucket));
  }

  /** Groups writes by log, in ascending order. Each group has the bucket of its first key. */
  private partsOf(writes: readonly ConditionalWrite[]): Map<BucketId, Part> {
    const { view } = this.host;
    const byLog = new Map<LogId, ConditionalWrite[]>();
    for (const write of writes) {
      const log = logFor(write.key, view);
      const list = byLog.get(log);
      if (list === undefined) byLog.set(log, [write]);
      else list.push(write);
    }
    return new Map(
      Array.from(byLog)
        .toSorted(([one], [other]) => one - other)
        .map(([log, part]) => [bucketOf(part[0]?.key ?? '', view), { log, writes: part }]),
    );
  }

  private askNext(transaction: Transaction): void {
    const { participants, votes } = transaction;
    transaction.isWaiting = false;
    // A yes may come unasked, for the intent of an earlier coordinator.
    while (transaction.asked < participants.length) {
      transaction.asked += 1;
      if (votes.has(participants[transaction.asked - 1]!)) continue;
      transaction.toldMs = this.host.now;
      transaction.askAgainMs = this.host.settings.resendMs;
      this.askVote(transaction, transaction.asked - 1);
      return;
    }
  }

  private askVotes(transaction: Transaction): void {
    transaction.toldMs = this.host.now;
    for (let at = 0; at < transaction.asked; at += 1) {
      if (!transaction.votes.has(transaction.participants[at]!)) this.askVote(transaction, at);
    }
  }

  private askVote(transaction: Transaction, at: number): void {
    const { id, parts, participants, home, beganMs, batch, fingerprint } = transaction;
    const bucket = participants[at]!;
    const { log, writes } = parts.get(bucket)!;
    const left = participants.length - 1 - at;
    // This log locks its keys without a message, so as the last one it waits for the votes.
    const isOwnLast = parts.get(participants.at(-1)!)!.log === this.primary.state.id;
    this.host.peers.sendToPrimary(bucket, {
      type: 'voteRequest',
      client: id.client,
      clientSequence: id.clientSequence,
      resolvedBelow: id.resolvedBelow,
      coordinatorBucket: home,
      bucket,
      log,
      participants,
      writes,
      waitedMs: Math.round(this.host.now - beganMs),
      hasNext: left > Number(isOwnLast),
      batch,
      fingerprint,
    });
  }

  private decide(transaction: Transaction, commit: boolean): void {
    const { state } = this.primary;
    assert(transaction.phase === 'voting', 'a transaction is decided once');
    const isUnanimous = transaction.votes.size === transaction.participants.length;
    assert(isUnanimous || !commit, 'a transaction commits only if all participants voted yes');
    // Reads records, and throws if one is damaged. Then the voting ends at its deadline.
    const { id, name, fingerprint } = transaction;
    const writes = this.serving.participant.decideClaim(name, commit);
    transaction.version = Math.max(transaction.version, state.version + 1);
    const { participants, version, detail, home } = transaction;
    const kind = commit ? EntryKind.Commit : EntryKind.Decision;
    const body = { coordinatorBucket: home, participants, writes, commit, detail, fingerprint };
    this.serving.log(
      kind,
      version,
      commit ? { deleted: transaction.deleted } : null,
      id,
      transaction.key,
      null,
      body,
    );
    transaction.phase = 'deciding';
    transaction.parts = new Map();
    transaction.commit = commit;
    this.batches.onDecided(transaction);
  }

  private tell(transaction: Transaction): void {
    transaction.toldMs = this.host.now;
    for (const bucket of transaction.participants) {
      if (!transaction.confirmed.has(bucket)) this.sendDecisionTo(transaction, bucket);
    }
  }

  private sendDecisionTo(transaction: Transaction, bucket: BucketId): void {
    assert(transaction.phase === 'decided', 'a participant receives only a committed decision');
    const { id, home, commit, version } = transaction;
    this.host.peers.sendToPrimary(bucket, {
      type: 'decide',
      client: id.client,
      clientSequence: id.clientSequence,
      coordinatorBucket: home,
      bucket,
      commit,
      version,
    });
  }

  private outcome(transaction: Transaction, key: Key): Result {
    const { host, primary } = this;
    assert(transaction.phase === 'decided', 'a client receives only a committed decision');
    const { commit, code, detail, version, participants } = transaction;
    const result = Result.from(host, primary.state.bucketOf(key), commit ? Code.Ok : code);
    result.version = version;
    result.count = commit ? transaction.deleted : 0;
    result.detail = detail;
    result.participants = participants.length;
    return result;
  }
}
