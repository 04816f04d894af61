import { assert } from '../common/assert.js';
import {
  fingerprintOf,
  isDecision,
  nameIn,
  transactionName,
} from '../protocol/transaction-identity.js';
import { type Entry, EntryKind, type EntryWrite, NO_REQUEST } from '../protocol/entry.js';
import type { HostWith } from '../protocol/server-context.js';
import type { BucketId, Key, Version } from '../common/ids.js';
import type { DecideAck, DecisionQuery, Vote, VoteProgress } from '../protocol/messages.js';
import {
  changesOf,
  type ConditionalWrite,
  isAdd,
  LOCK_LOST,
  namingKey,
  NO_SUMS,
  type Operation,
  type Refusal,
  Result,
} from '../common/operation.js';
import { logOf } from '../view/log-layout.js';
import { plainKey } from '../view/namespace.js';
import { isUp } from '../view/view.js';
import { bucketOf } from '../view/key-location.js';
import type { Primary } from '../replication/primary.js';
import { Code } from '../common/codes.js';
import { Group, type Part, Transaction, usesOf } from './group.js';
import { GroupQueues } from './group-queues.js';
import { LIMITS } from '../common/limits.js';
import { MOST_RESENDS, resendPauseMs } from './resend-pause.js';
import { REGROUPED, type ServedLog, TOO_FEW } from './served-log.js';
import { stillQueued } from './waiting-votes.js';

/**
 * A transaction aborts after this time without a message from its participants, ms, so that an
 * unreachable one does not keep the keys of the others locked.
 */
const SILENCE_MS = 5000;
/**
 * A Forget log entry deletes the decisions that all participants have confirmed. It is logged when
 * `most` such decisions have accumulated, or `afterMs` after the first.
 */
const FORGET = { most: 64, afterMs: 100 } as const;
const WAITED =
  'the transaction timed out while it waited for other transactions; no key was changed; ' +
  'raise the timeout';
/**
 * Transactions are committed in groups. If one has left its group to be retried, this placeholder
 * takes its position in the group's decision entry, so that no result is recorded for it.
 */
const DEPARTED = { ...NO_REQUEST, home: 0, writes: 0, deleted: 0 };

/**
 * The coordinator's half of a two-phase commit (D3): the primary of the first key's log, or of the
 * log that has the lock on which the transaction depends (L1). Transactions commit in groups: see
 * `GroupQueues`. They take effect when this log has committed the group's decision entry.
 *
 * - A member commits only if every participant has prepared it in this group.
 * - A transaction is in one group at a time. The decision records its result, and no client gets a
 *   result before that is committed. So a retry finds the transaction or its result, or else no
 *   earlier group can commit it any more (D4).
 * - The logs lock their keys one after the other, in ascending order. So a group waits only in a
 *   higher log than those in which it holds keys, and no cycle of waits exists (T1).
 * - A request or a decision is sent again only to a participant that reports that it lacks it.
 */
export class Coordinator {
  private readonly transactions = new Map<string, Transaction>();
  private readonly groups = new Map<string, Group>();
  private readonly queues: GroupQueues;
  private arrivals = 0;
  /**
   * Groups of transactions whose decision all participants have confirmed. The next Forget entry
   * drops these decisions.
   */
  private finished: string[] = [];
  private finishedMs = 0;
  /** The newest view epoch that `tick` has seen, and when it first saw it, monotonic ms. */
  private seen = { epoch: 0, ms: 0 };

  constructor(
    private readonly primary: Primary,
    private readonly serving: ServedLog,
    private readonly host: HostWith<'requests' | 'peers' | 'commits'>,
  ) {
    const begin = (members: readonly Transaction[], mayWait: boolean): Group => {
      const group = this.groupOf(members);
      group.mayWait = mayWait;
      this.askNext(group);
      return group;
    };
    this.queues = new GroupQueues(host, begin, () => host.commits.flushLater(this.queues));
  }

  /**
   * Call on a new primary. Resends the logged decisions that not every participant has confirmed.
   */
  begin(): void {
    for (const [name, entry] of this.primary.state.decisions) {
      if (!isDecision(entry) || this.groups.has(name)) continue;
      const { participants, coordinatorBucket, group: body } = entry.transaction!;
      const group = new Group(name, coordinatorBucket, participants, []);
      group.versions = body?.versions ?? [];
      this.groups.set(name, group);
      this.announce(group);
    }
  }

  /** Starts a transaction whose first key is in this log. Duplicates are already filtered (D4). */
  start(request: number, operation: Operation): void {
    const home = this.primary.state.bucketOf(operation.key);
    const name = transactionName(operation, home);
    const transaction = this.transactions.get(name) ?? this.create(name, operation, home);
    if (transaction.isAlive && operation.isQueued && this.isServed(transaction)) {
      transaction.isAlive = false;
      this.host.requests.answer(request, stillQueued(this.host, home));
    } else transaction.requests.push({ request, operation });
    // The transaction aborts once its client has timed out, because other transactions may be
    // waiting for its keys.
    transaction.deadlineMs = Math.max(transaction.deadlineMs, this.host.now + operation.timeoutMs);
  }

  private create(name: string, operation: Operation, home: BucketId): Transaction {
    const { replaced } = this.serving;
    const writes = changesOf(operation);
    const transaction = new Transaction(name, operation, home, this.partsOf(writes));
    transaction.keys = writes.map(({ key }) => key);
    transaction.uses = usesOf(writes, (key) => replaced.logs(key));
    transaction.number = ++this.arrivals;
    transaction.beganMs = this.host.now;
    this.transactions.set(name, transaction);
    this.queues.add(transaction);
    return transaction;
  }

  /** Groups the writes by log, in ascending order of the logs. */
  private partsOf(writes: readonly ConditionalWrite[]): Part[] {
    const { view } = this.host;
    const parts: Part[] = [];
    for (const write of writes) {
      const bucket = bucketOf(write.key, view);
      const log = logOf(bucket, view);
      let at = 0;
      while (at < parts.length && parts[at]!.log < log) at += 1;
      if (parts[at]?.log === log) parts[at]!.writes.push(write);
      else parts.splice(at, 0, { log, bucket, writes: [write] });
    }
    return parts;
  }

  private groupOf(members: readonly Transaction[]): Group {
    const { home, parts } = members[0]!;
    const participants = parts.map(({ bucket }) => bucket);
    const group = new Group(this.host.commits.newName(), home, participants, members);
    group.heardMs = this.host.now;
    for (const member of members) {
      member.group = group;
      member.deleted = 0;
    }
    this.groups.set(group.name, group);
    return group;
  }

  /**
   * True if the primaries of all logs of the transaction are up. Otherwise the transaction should
   * not wait longer, because it would only keep its other keys locked.
   */
  private isServed({ parts }: Transaction): boolean {
    const { view } = this.host;
    return parts.every(({ bucket }) => isUp(view, view.rows[bucket]?.replicas[0] ?? 0));
  }

  onProgress(message: VoteProgress): void {
    const { bucket, isLocked, isQueued } = message;
    const group = this.groups.get(message.group);
    if (group === undefined || group.answered.has(bucket)) return;
    if (message.isMissing) this.repeat(group, bucket);
    if (message.isMissing || group.phase !== 'voting') return;
    group.heardMs = this.host.now;
    if (isQueued || isLocked) for (const member of group.members) member.isAlive = true;
    const isLast = bucket === group.participants[group.asked - 1];
    if (isLast && isLocked) this.askNext(group);
    else if (isLast) {
      group.isWaiting = true;
      this.queues.onWaiting(group);
    } else if (!isLocked && ++group.relapses > 1) {
      // An earlier participant has lost its locks in a failover. The group now waits for them while
      // it holds later ones, which breaks the lock order and could deadlock, so its transactions
      // start again. A single such report is ignored, because it may just be a reordered message.
      for (const member of group.members.filter(group.mayCommit)) this.regroup(member);
      this.decide(group);
    }
  }

  private repeat(group: Group, bucket: BucketId): void {
    if (!group.probed.delete(bucket)) return;
    if (group.phase === 'decided') this.sendDecision(group, bucket);
    if (group.phase !== 'voting') return;
    group.misses += 1;
    this.askVote(group, group.participants.indexOf(bucket));
  }

  onVote(vote: Vote): void {
    const group = this.groups.get(vote.group);
    // A duplicate vote is no progress, and must not reset the timeout for other participants.
    if (group?.phase !== 'voting' || group.answered.has(vote.bucket)) return;
    const { members, participants, answered } = group;
    const at = participants.indexOf(vote.bucket);
    if (at < 0 || at >= group.asked) return;
    this.count(vote, group);
    if (vote.sums !== undefined) noteSums(vote, group, at);
    answered.add(vote.bucket);
    group.version = Math.max(group.version, vote.version);
    group.heardMs = this.host.now;
    if (answered.size === participants.length || !members.some(group.mayCommit)) this.decide(group);
    else if (at === group.asked - 1) this.askNext(group);
  }

  private count({ prepared, deleted, refusals }: Vote, { members, mayCommit }: Group): void {
    for (const refusal of refusals) {
      const member = members[refusal.member];
      if (member !== undefined && mayCommit(member)) member.refusal = refusal;
    }
    let next = 0;
    for (const [at, member] of members.entries()) {
      const isPrepared = prepared[next] === at;
      if (isPrepared) next += 1;
      if (!mayCommit(member)) continue;
      member.isAlive = true;
      if (isPrepared) member.deleted += deleted[next - 1] ?? 0;
      else this.regroup(member);
    }
  }

  /**
   * Takes a transaction out of its group, and queues it for a new two-phase commit, ahead of the
   * transactions that arrived later.
   */
  private regroup(member: Transaction): void {
    member.group = null;
    member.departures += 1;
    this.queues.add(member);
  }

  /** Returns why a transaction must abort although all participants voted yes; otherwise null. */
  private objection({ requests }: Transaction): Refusal | null {
    if (!this.primary.writable) return TOO_FEW;
    // A transaction that was sent `under` a lock commits only if its client holds that lock now,
    // because the transaction takes effect at the decision.
    const isLost = requests.some(({ operation }) => this.serving.hasLost(operation));
    return isLost ? { code: Code.LockLost, detail: LOCK_LOST } : null;
  }

  /** Answers a participant that has prepared its writes, and asks for the decision. */
  onQuery({ group: name, coordinatorBucket, bucket, participants, members }: DecisionQuery): void {
    if (!this.primary.ready) return;
    const known = this.groups.get(name);
    if (known !== undefined) {
      if (!known.participants.includes(bucket) || known.phase === 'deciding') return;
      // The participant has already confirmed the decision, so a delayed duplicate of the vote
      // request made it prepare again. It needs the decision once more.
      if (known.phase === 'decided' && known.answered.has(bucket)) this.sendDecision(known, bucket);
      // Sends a probe instead of the decision, which may already be in transit. If nothing is
      // decided yet, the probe shows the participant that the coordinator is alive.
      else this.probe(known, bucket);
      return;
    }
    const group = new Group(name, coordinatorBucket, participants, []);
    const fingerprint = fingerprintOf(name);
    group.versions = members.map(({ client, clientSequence }) => {
      const result = this.primary.state.dedup.lookup(client, clientSequence);
      const isOwn = typeof result !== 'string' && result.fingerprint === fingerprint;
      return isOwn && result.committed ? result.version : 0;
    });
    if (group.versions.some((version) => version > 0)) {
      // The recorded results show that this group committed, but its decision has since been
      // deleted. The query was delayed, or the participant was reset to an older copy after a data
      // loss (D6). So the decision is rebuilt and sent again.
      group.phase = 'decided';
      this.sendDecision(group, bucket);
      return;
    }
    // Presumed abort: a group without a known decision aborts. The abort is committed before it is
    // sent, because another server may have become primary and decided otherwise. No results are
    // recorded for clients, because the transactions may have been retried in other groups.
    group.asked = participants.length;
    this.groups.set(name, group);
    this.decide(group);
  }

  onConfirmed({ group: name, bucket }: DecideAck): void {
    const group = this.groups.get(name);
    if (group?.phase !== 'decided' || !group.participants.includes(bucket)) return;
    group.answered.add(bucket);
    this.finishIfConfirmed(group);
  }

  private finishIfConfirmed({ name, answered, participants }: Group): void {
    if (answered.size < participants.length) return;
    this.groups.delete(name);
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
    const group = this.groups.get(nameIn(entry));
    if (group === undefined) return;
    this.announce(group);
    this.queues.onDecided(group);
    this.answer(group);
    group.members = [];
  }

  private answer(group: Group): void {
    const { host, primary } = this;
    assert(group.phase === 'decided', 'a client receives only a committed decision');
    for (const [at, member] of group.members.entries()) {
      if (member.group !== group) continue;
      this.transactions.delete(member.name);
      const { home, code, refusal, deleted, parts } = member;
      for (const { request, operation } of member.requests) {
        const result = Result.from(host, home, code);
        result.version = group.versions[at] || group.version;
        result.count = refusal === null ? deleted : 0;
        if (refusal === null) result.sums = group.sumsOf(at) ?? NO_SUMS;
        else if (refusal.key !== undefined) result.records = namingKey(plainKey(refusal.key));
        result.detail = refusal?.detail ?? '';
        result.participants = parts.length;
        // If the log has too few in-sync replicas, a success is not reported yet. The request is
        // routed again, and waits until enough replicas have the entry (D2).
        if (refusal !== null || primary.hasEnough) host.requests.answer(request, result);
        else host.requests.reroute(request, operation);
      }
    }
  }

  /** True while the group still collects votes. */
  isVoting(group: string): boolean {
    return this.groups.get(group)?.phase === 'voting';
  }

  get quiet(): boolean {
    return this.transactions.size === 0 && this.groups.size === 0 && this.finished.length === 0;
  }

  tick(): void {
    const { now, settings, view } = this.host;
    this.forgetIfDue();
    this.refuseOverdue();
    this.queues.tick();
    const leastMs = this.leastPauseMs();
    for (const group of this.groups.values()) {
      const { phase, participants, asked, misses } = group;
      const pauseMs = Math.max(leastMs, Math.min(misses, MOST_RESENDS) * settings.resendMs);
      if (group.sentEpoch < view.epoch) group.misses = 0;
      else if (now - group.sentMs < pauseMs) continue;
      if (phase === 'deciding') continue;
      this.noteSent(group);
      for (const bucket of phase === 'voting' ? participants.slice(0, asked) : participants) {
        if (!group.answered.has(bucket)) this.probe(group, bucket);
      }
    }
  }

  /**
   * Aborts the transactions that may wait no longer. The other transactions of their groups
   * continue.
   */
  private refuseOverdue(): void {
    const refused: Transaction[] = [];
    for (const transaction of this.transactions.values()) {
      if (!isUndecided(transaction)) continue;
      const refusal = this.reasonToEnd(transaction);
      if (refusal === null) continue;
      transaction.refusal ??= refusal;
      refused.push(transaction);
    }
    for (const group of new Set(refused.map((one) => one.group))) {
      if (group === null) continue;
      const others = group.members.filter(group.mayCommit);
      const needed = new Set(others.flatMap(({ keys }) => keys));
      const hasSpareKeys = group.members.some(({ keys }) => keys.some((key) => !needed.has(key)));
      // The group's remaining transactions normally continue. But if the group waits for locks, and
      // one of its keys is needed only by an aborted transaction, they start again in a new group
      // without that key.
      if (others.length > 0 && !(group.isWaiting && hasSpareKeys)) continue;
      for (const member of others) this.regroup(member);
      this.decide(group);
    }
    const rest = refused.filter(isUndecided);
    while (rest.length > 0) this.decide(this.groupOf(rest.splice(0, LIMITS.groupWrites)));
  }

  private reasonToEnd({ group, deadlineMs, parts }: Transaction): Refusal | null {
    const { now, view } = this.host;
    // With too few replicas for writes, aborts at once, so that a replica that is just stopping
    // still receives the abort entry.
    if (!this.primary.writable && !this.primary.isEnding) return TOO_FEW;
    const isWaiting = group?.isWaiting ?? true;
    if (now >= Math.min(deadlineMs, (group?.heardMs ?? now) + SILENCE_MS)) {
      const detail = isWaiting
        ? WAITED
        : 'the transaction was aborted, because ' +
          'a server with some of its keys did not answer in time';
      return { code: Code.Unavailable, detail };
    }
    if (!isWaiting) return null;
    // Aborts a transaction that waits for keys if one of its logs is being split or merged. Waiting
    // would delay the split or merge, during which the log refuses new transactions.
    return this.primary.isEnding || parts.some(({ log }) => !view.logs.has(log)) ? REGROUPED : null;
  }

  /**
   * Returns the minimum interval between probes of a silent participant, ms. It is short just after
   * a view change, because new primaries drop messages until they are ready.
   */
  private leastPauseMs(): number {
    const { now, settings, view } = this.host;
    if (view.epoch > this.seen.epoch) this.seen = { epoch: view.epoch, ms: now };
    if (now - this.seen.ms < 2 * settings.resendMs) return settings.resendMs;
    return resendPauseMs(this.groups.size, settings.resendMs);
  }

  /**
   * Steps down as coordinator. The next primary finds each open two-phase commit's decision in the
   * log, or aborts it.
   */
  end(): void {
    for (const { requests } of this.transactions.values()) {
      for (const { request, operation } of requests) this.host.requests.reroute(request, operation);
    }
    this.transactions.clear();
    this.groups.clear();
    this.finished = [];
    this.queues.clear();
  }

  private noteSent(group: Group): void {
    group.sentMs = this.host.now;
    group.sentEpoch = this.host.view.epoch;
  }

  private askNext(group: Group): void {
    group.isWaiting = false;
    if (group.asked === group.participants.length) return;
    this.noteSent(group);
    this.askVote(group, group.asked++);
  }

  private askVote(group: Group, at: number): void {
    const { participants } = group;
    const { parts, beganMs } = group.members[0]!;
    const { log, bucket } = parts[at]!;
    const writes: ConditionalWrite[] = [];
    const members = group.members.map((member) => {
      const own = group.mayCommit(member) ? member.parts[at]!.writes : [];
      for (const write of own) writes.push(write);
      return member.asMember(own.length);
    });
    // With `hasNext`, a participant reports as soon as it has locked its keys, so that the next
    // participant can be asked before the vote arrives. If only our own log remains, that extra
    // message is not worth its cost, so our log is asked after the vote.
    const isOwnLast = parts.at(-1)!.log === this.primary.state.id;
    this.host.peers.sendToPrimary(bucket, {
      type: 'voteRequest',
      group: group.name,
      coordinatorBucket: group.home,
      bucket,
      log,
      participants,
      members,
      writes,
      waitedMs: Math.round(this.host.now - beganMs),
      hasNext: participants.length - 1 - at > Number(isOwnLast),
      mayWait: group.mayWait,
    });
  }

  private probe({ name, home, phase, probed }: Group, bucket: BucketId): void {
    probed.add(bucket);
    const part = { group: name, coordinatorBucket: home, bucket };
    const isDecided = phase === 'decided';
    this.host.peers.sendToPrimary(bucket, { type: 'groupProbe', ...part, isDecided });
  }

  /** Logs the outcome of each transaction. Those that commit get consecutive versions. */
  private decide(group: Group): void {
    const { state } = this.primary;
    const { participant, records } = this.serving;
    assert(group.phase === 'voting', 'a group is decided once');
    const first = Math.max(group.version, state.version + 1);
    let next = first;
    const writes: EntryWrite[] = [];
    const versions: Version[] = [];
    for (const member of group.members) {
      if (group.mayCommit(member)) member.refusal = this.objection(member);
    }
    if (group.sums.size > 0) this.regroupMiscounted(group);
    const members = group.members.map((member, at) => {
      versions.push(group.mayCommit(member) ? next++ : 0);
      if (!group.mayCommit(member)) return member.group === group ? member.asMember(0) : DEPARTED;
      const own = member.parts.find(({ log }) => log === state.id)?.writes ?? [];
      // `stored` throws if it reads a damaged record. The group then stays undecided, and its
      // transactions abort at their deadline.
      const stored = participant.claimedBy(group.name, at) ?? records.stored(own);
      for (const write of stored) writes.push(write);
      const [plain, sums] = [member.asMember(stored.length, member.deleted), group.sumsOf(at)];
      return sums === undefined ? plain : { ...plain, sums };
    });
    const commit = next > first;
    const isUnanimous = group.answered.size === group.participants.length;
    assert(isUnanimous || !commit, 'a transaction commits only if all participants voted yes');
    const participants = group.participants.slice(0, group.asked);
    const version = Math.max(first, next - 1);
    this.serving.log(
      commit ? EntryKind.Commit : EntryKind.Decision,
      version,
      null,
      NO_REQUEST,
      '',
      null,
      {
        coordinatorBucket: group.home,
        participants,
        writes,
        commit,
        detail: '',
        group: { name: group.name, members, versions },
      },
    );
    group.phase = 'deciding';
    group.participants = participants;
    group.version = version;
    group.versions = versions;
  }

  /**
   * A participant adds to the sum of the earlier members of the group. So if one of those does not
   * commit, the later adds to its keys start again.
   */
  private regroupMiscounted({ members, sums, mayCommit }: Group): void {
    const miscounted = new Set<Key>();
    for (const [at, member] of members.entries()) {
      const keys = Array.from(sums.get(at)?.keys() ?? []);
      if (mayCommit(member) && keys.some((key) => miscounted.has(key))) this.regroup(member);
      if (!mayCommit(member)) for (const key of keys) miscounted.add(key);
    }
  }

  /** Sends the decision to the participants. Call when it is committed. */
  private announce(group: Group): void {
    group.phase = 'decided';
    group.answered.clear();
    group.probed.clear();
    group.misses = 0;
    this.noteSent(group);
    for (const bucket of group.participants) this.sendDecision(group, bucket);
    this.finishIfConfirmed(group);
  }

  private sendDecision({ name, home, phase, versions }: Group, bucket: BucketId): void {
    assert(phase === 'decided', 'a participant receives only a committed decision');
    this.host.peers.sendToPrimary(bucket, {
      type: 'decide',
      group: name,
      coordinatorBucket: home,
      bucket,
      versions,
    });
  }
}

/** `part`: the index of the participant that has voted. */
function noteSums({ prepared, sums = NO_SUMS }: Vote, group: Group, part: number): void {
  let next = 0;
  for (const at of prepared) {
    for (const { key } of group.members[at]?.parts[part]!.writes.filter(isAdd) ?? []) {
      group.sums.getOrInsertComputed(at, () => new Map()).set(key, sums[next++] ?? 0);
    }
  }
}

function isUndecided({ group }: Transaction): boolean {
  return group === null || group.phase === 'voting';
}
