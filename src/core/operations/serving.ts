import { assert } from '../common/assert.js';
import { WaitingForCommit, type Waiting } from './waiting-for-commit.js';
import { type Current, met, UNKNOWN } from '../common/condition.js';
import { unmetIn } from '../view/unmet-condition.js';
import { Coordinator } from '../transactions/coordinator.js';
import type { DedupResult } from '../protocol/messages.js';
import {
  BEFORE_LOSS,
  LOST_REQUESTS,
  RESOLVED,
  SOON_AFTER_LOSS,
} from '../protocol/request-results.js';
import {
  checkSize,
  Entry,
  entryBytes,
  EntryKind,
  NO_REQUEST,
  type EntryWrite,
  type TransactionBody,
} from '../protocol/entry.js';
import { UncommittedRequests } from './uncommitted-requests.js';
import { bare, unstamped, expiryOf, isStamped, withExpiry } from '../records/stored-value.js';
import { Clears, type ClearStep } from './clears.js';
import { Expiry } from './expiry.js';
import { isForOrdered, OrderedSpaces } from '../ordered/ordered-spaces.js';
import { OrderedAccess } from './ordered-access.js';
import { LogFeed } from './log-feed.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import type { BucketId, ClientId, Key, Version } from '../common/ids.js';
import {
  changesOf,
  type ConditionalWrite,
  ConditionKind,
  type Draft,
  keepsValue,
  lockOf,
  Operation,
  type StoredRecord,
  Result,
  sizeOf,
  LOCK_LOST,
  OUT_OF_ORDER,
  KEPT_TTL,
} from '../common/operation.js';
import { OperationKind } from '../common/operation-kinds.js';
import { Participant } from '../transactions/participant.js';
import { stillQueued } from '../transactions/waiting-votes.js';
import { transactionName } from '../protocol/transaction-identity.js';
import { putsOf } from '../common/ordered.js';
import { type PreparedKey, UncommittedKeys } from './uncommitted-keys.js';
import type { Primary } from '../replication/primary.js';
import { isOverdue, UpdateTurns } from './update-turns.js';
import { WritePauses } from './write-pauses.js';
import { Code } from '../common/codes.js';
import { bucketFor, ENDS, recalled, TOO_FEW, writtenBy } from './answers.js';
import { NewClients } from './new-clients.js';
import type { Shares, Usage } from '../common/shares.js';
import { ReplacedValues } from './replaced-values.js';
import { Scans } from './scans.js';
import { partResult, TOO_MUCH } from './snapshot-reads.js';
import { LIMITS } from '../common/limits.js';
import { bucketOf } from '../view/key-location.js';
import { logOf } from '../view/log-layout.js';
import { placedPart } from '../view/namespace.js';
import { fromDecimal, sumOf, toDecimal } from '../common/decimal.js';

const EMPTY = new Uint8Array(0);
/** A lost record. Watches report only a delete that replaces a version, so it counts as 1. */
const LOST: Current = { exists: true, version: 1, sequence: 0 };

/** Bound of the uncommitted values that expires have logged again, because requests are small. */
const KEPT_VALUE_BYTES = 8 * 1024 * 1024;
const UNCONFIRMED = 'a secondary does not answer the beacons of the primary';
const QUEUED = 'other updates of the key came first';

/** A primary with the operations on its log. */
export type ServedPrimary = Primary<Serving>;

/**
 * The client operations on one log, at its primary. Reads are answered from committed state under
 * the lease, or else after a round of beacons. Conditions of writes are checked against the
 * prepared state, as the log order requires. If the result rests on an uncommitted entry, it is
 * sent when that entry commits.
 */
export class Serving {
  readonly participant: Participant;
  readonly coordinator: Coordinator;
  readonly expiry: Expiry;
  readonly replaced: ReplacedValues;
  readonly newClients: NewClients;
  private readonly scans: Scans;
  private readonly clears: Clears;
  private readonly ordered: OrderedSpaces;
  private readonly feed: LogFeed;
  private readonly prepared = new UncommittedKeys();
  private readonly waits = new WaitingForCommit();
  private readonly holds = new WritePauses();
  private readonly turns = new UpdateTurns();
  /**
   * Grows with each entry that may have deleted keys. It begins at the commit point, because a new
   * log continues under the ballot of a former one.
   */
  private deletes: number;
  /** Logged requests that are not committed. Retries wait for the same entry (D4). */
  private readonly pending = new UncommittedRequests();
  /** True while a read waits for answers to beacons. */
  private isConfirming = false;
  /** Bytes of the entries of expires since all were committed, and the last of these entries. */
  private readonly keptValues = { bytes: 0, last: 0 };

  constructor(
    private readonly primary: Primary,
    private readonly host: ReplicationContext,
  ) {
    this.newClients = new NewClients(primary.state, host, () => this.note(EntryKind.Begin));
    this.deletes = primary.state.commitPoint;
    this.participant = new Participant(primary, this, host);
    this.coordinator = new Coordinator(primary, this, host);
    this.expiry = new Expiry(primary, host);
    this.scans = new Scans(primary, this, host);
    this.clears = new Clears(primary, this, host);
    this.replaced = new ReplacedValues(host, (key) =>
      this.isLost(key, false) ? undefined : this.newest(key),
    );
    this.feed = new LogFeed(primary, this, host);
    this.ordered = new OrderedSpaces(new OrderedAccess(primary, this, host), host, bare);
  }

  /** Call when the primary is ready. */
  begin(): void {
    this.participant.begin();
    this.coordinator.begin();
    this.host.parking.retry(this.primary.state.id);
  }

  /** `bucket`: the bucket of the operation. */
  submit(request: number, operation: Operation, bucket: BucketId): void {
    if (!this.primary.ready) {
      this.park(request, operation, 'the primary is taking over');
      return;
    }
    const isBehind = operation.after !== null && operation.kind === OperationKind.Get;
    if (isBehind && !this.admitsInTurn(request, operation)) return;
    if (operation.kind === OperationKind.ConfirmedGet && !this.isConfirmed(request)) {
      this.awaitConfirmation(request, operation);
      return;
    }
    const takesTurns = operation.isQueued && operation.kind === OperationKind.Get;
    if (takesTurns && this.awaitsTurn(request, operation)) return;
    if (isForOrdered(operation)) {
      this.ordered.submit(request, operation, bucket);
      return;
    }
    switch (operation.kind) {
      case OperationKind.Get:
      case OperationKind.ConfirmedGet:
        this.get(request, operation, bucket);
        break;
      case OperationKind.ScanLog:
      case OperationKind.Count:
        this.scans.submit(request, operation);
        break;
      case OperationKind.GetR:
        this.getr(request, operation);
        break;
      case OperationKind.Set:
      case OperationKind.Delete:
        this.write(request, operation);
        break;
      case OperationKind.SetR:
        this.setr(request, operation);
        break;
      case OperationKind.Add:
        this.add(request, operation);
        break;
      case OperationKind.Expire:
        this.expire(request, operation);
        break;
      case OperationKind.Clear:
        this.clears.submit(request, operation);
        break;
      case OperationKind.Follow:
        this.feed.submit(request, operation);
        break;
      // These have keys of ordered namespaces, or go to `LogSnapshots`.
      case OperationKind.OrderedRead:
      case OperationKind.OrderedWrite:
      case OperationKind.Snapshot:
        break;
      default:
        operation.kind satisfies never;
    }
  }

  private get(request: number, operation: Operation, bucket: BucketId): void {
    if (this.parksIfLocked(request, operation) || this.parksIfUnleased(request, operation)) return;
    // The answer is written at once.
    const record = this.host.store.peek(bucket, operation.key);
    if (record === undefined) {
      this.host.answer(request, Result.from(this.host, bucket));
      return;
    }
    const value = operation.keysOnly ? EMPTY : bare(record);
    const result = Result.read(this.host, bucket, value, record.version);
    if (isStamped(record.value)) {
      if (this.awaitsEnd(request, operation, [record], 'again')) return;
      result.ttlMs = this.expiry.ttlOf(record);
    }
    this.host.answer(request, result);
  }

  /** Parks the get of an update until its turn. Returns true if it waits. */
  private awaitsTurn(request: number, operation: Operation): boolean {
    const { key } = operation;
    const { now, parking } = this.host;
    if (isOverdue(now - parking.sinceMs(request), operation.timeoutMs)) return false;
    // First, or each transaction that locks the key would move the whole queue to another group.
    if (this.turns.isTaken(key)) {
      this.host.parking.add(request, operation, this.primary.state.id, Code.Conflict, QUEUED, key);
      return true;
    }
    // A get that waits after it has taken its turn would queue again.
    if (this.parksIfLocked(request, operation) || this.parksIfUnleased(request, operation))
      return true;
    this.turns.take(key, this.host.now);
    return false;
  }

  /** Ends the turns of the keys that a committed entry has written. Returns these keys. */
  private endTurns(entry: Entry): Key[] {
    if (entry.kind === EntryKind.Intent || entry.kind === EntryKind.Forget) return [];
    const intent = entry.kind === EntryKind.Resolve ? this.participant.intentOf(entry) : null;
    const writes = (intent ?? entry).transaction?.writes ?? [entry];
    const keys = this.ordered.keysChangedBy(entry) ?? writes.map(({ key }) => key);
    return keys.filter((key) => this.turns.end(key));
  }

  /** Reads keys of this log at one instant, which is this step. */
  private getr(request: number, operation: Operation): void {
    const { keys = [], holdMs = 0 } = operation.reads ?? {};
    const { host, primary } = this;
    if (holdMs > 0) for (const key of keys) this.holds.hold(key, host.now, holdMs);
    if (this.parksIfAnyLocked(request, operation, keys) || this.parksIfUnleased(request, operation))
      return;
    const { state } = primary;
    const stored: StoredRecord[] = [];
    let bytes = 0;
    for (const key of keys) {
      const record = state.recordOf(key, host.store);
      if (record === undefined) continue;
      stored.push(record);
      bytes += sizeOf([unstamped(record)]);
      if (bytes > LIMITS.getrBytes) break;
    }
    if (this.awaitsEnd(request, operation, stored, 'again')) return;
    if (bytes > LIMITS.getrBytes) {
      host.refuse(request, state.id, Code.TooLarge, TOO_MUCH);
      return;
    }
    const records = stored.map(unstamped);
    const { deletes } = this;
    const place = state.bucketOf(operation.key);
    const from = { epoch: host.view.epoch, bucket: place, server: host.self };
    host.answer(request, partResult(records, { deletes, ballot: primary.ballot }, from));
  }

  /** True if the other replicas have confirmed this primary after the request arrived. */
  private isConfirmed(request: number): boolean {
    return this.primary.confirmedMs > this.host.parking.sinceMs(request);
  }

  private write(request: number, operation: Operation): void {
    if (!this.admits(request, operation)) return;
    // A set without a condition replaces a damaged record, too. Other writes read it again.
    if (this.expiry.mayBeDue(operation.key)) {
      this.host.integrity.guarded(() => this.endWhatIsDue([operation.key]));
    }
    const deletes = operation.kind === OperationKind.Delete;
    const condition = this.conditionOf(operation);
    const isPlain = condition === ConditionKind.None;
    const current = isPlain
      ? deletes
        ? this.deleted(operation.key)
        : UNKNOWN
      : this.current(operation.key);
    if (!met(condition, operation.ifVersion, current)) {
      const why =
        condition === ConditionKind.IfAbsent
          ? 'the key exists'
          : `the key's version is ${current.version}, not ${operation.ifVersion}`;
      this.refuseFor(request, operation, Code.ConditionNotMet, why, current);
      return;
    }
    // A delete of an absent key is logged, too, so that no retry deletes a later value (D4).
    const previous = deletes && current.exists ? current.version : 0;
    const kind = deletes ? EntryKind.Delete : EntryKind.Set;
    const { key, ttlMs } = operation;
    const value = deletes ? null : this.expiry.stamped(key, operation.value ?? EMPTY, ttlMs);
    this.logWrite(request, operation, kind, value, previous);
  }

  /** Replaces `IfMissing` by the condition that it amounts to for the present record. */
  private conditionOf({ key, condition }: Operation): ConditionKind {
    if (condition !== ConditionKind.IfMissing) return condition;
    if (this.isLost(key, false)) return ConditionKind.None;
    // Throws if a large value is damaged, which a condition does not read.
    this.newest(key);
    return ConditionKind.IfAbsent;
  }

  /**
   * The entry of an add states the sum, so every replica stores the same value, and the table of
   * results has the sum for retries.
   */
  private add(request: number, operation: Operation): void {
    if (!this.admits(request, operation)) return;
    const { key, ttlMs } = operation;
    const newest = this.newest(key);
    // The entry replaces an expired value, so no delete needs to be logged first.
    const record = newest !== undefined && !this.expiry.isDue(newest) ? newest : null;
    const ifNotNegative = operation.condition === ConditionKind.IfNotNegative;
    const sum = sumOf(record && bare(record), fromDecimal(operation.value) ?? 0, ifNotNegative);
    if (typeof sum !== 'number') {
      // The refusal may reveal that the value has expired, so it must not come back (TTL).
      this.endWhatIsDue([key]);
      this.refuseFor(request, operation, sum.code, sum.detail);
      return;
    }
    const text = toDecimal(sum);
    const value = record === null ? this.expiry.stamped(key, text, ttlMs) : renewed(record, text);
    this.logWrite(request, operation, EntryKind.Add, value);
  }

  /** Logs the value again with another expiry time, so watchers and replicas see a set. */
  private expire(request: number, operation: Operation): void {
    if (!this.admits(request, operation)) return;
    const { key, ttlMs } = operation;
    this.endWhatIsDue([key]);
    const record = this.newest(key);
    // An absent key gets an entry, too, so that no retry changes a later value (D4).
    if (record === undefined) this.logWrite(request, operation, EntryKind.Delete, null);
    else {
      const value = this.expiry.livingFor(key, bare(record), ttlMs);
      this.logWrite(request, operation, EntryKind.Set, value, record.version);
    }
  }

  logClear(request: number, operation: Operation, { keys, count, last }: ClearStep): void {
    const { bucket } = operation;
    const writes = keys.map((key) => ({ key, value: null }));
    const outcome = { writes, commit: true, detail: '' };
    const body = { coordinatorBucket: bucket, participants: [bucket], ...outcome };
    const version = this.primary.state.version + 1;
    const entry = this.log(EntryKind.Commit, version, count, operation, last, null, body);
    this.waits.add(entry.sequence, request, operation, 'written');
    this.pending.add(entry);
    if (keys.length === 0) return;
    const { identity: user } = operation;
    this.host.outbox.deleted({ cause: 'DeleteRange', user, keys, revision: version, lease: 0 });
  }

  parksIfUndecided(request: number, operation: Operation): boolean {
    return this.scans.parksIfUndecided(request, operation);
  }

  awaitsKey(request: number, operation: Operation, key: Key): boolean {
    return (
      this.parksIfLocked(request, operation, key) ||
      this.awaitsReader(request, operation, [{ key }])
    );
  }

  /** Returns what the log stores for a write of a transaction. */
  private storedWrite({ key, value, condition, ttlMs = 0 }: ConditionalWrite): EntryWrite {
    if (value === null) return { key, value };
    const isKept = condition === ConditionKind.KeepsValue;
    const record = isKept || ttlMs === KEPT_TTL ? this.newest(key) : undefined;
    if (isKept)
      return { key, value: record ? this.expiry.livingFor(key, bare(record), ttlMs) : null };
    if (record !== undefined) return { key, value: renewed(record, value) };
    return { key, value: this.expiry.stamped(key, value, ttlMs) };
  }

  /** Returns the number of existing keys that the writes delete. */
  deletedBy(writes: readonly ConditionalWrite[]): number {
    let count = 0;
    for (const { key, value } of writes) if (value === null && this.deleted(key).exists) count += 1;
    return count;
  }

  /** Returns the record that all logged entries leave, committed or not. `isHead`: see `headOf`. */
  newest(key: Key, isHead = false): StoredRecord | undefined {
    const { state } = this.primary;
    const prepared = this.preparedOf(key);
    const { store } = this.host;
    if (prepared === undefined)
      return isHead ? state.headOf(key, store) : state.recordOf(key, store);
    return prepared.exists ? writtenIn(state.prepared.get(prepared.sequence)!, key) : undefined;
  }

  /** Begins a transaction, at the primary of the first key's log. */
  private setr(request: number, operation: Operation): void {
    const { primary } = this;
    if (!this.admitWrite(request, operation)) {
      // A repeat of a request must not hold up others until the next tick.
      this.participant.waiting.deleteOperation(request);
      return;
    }
    const { id } = primary.state;
    const { view, running } = this.host;
    const isHere = changesOf(operation).every(
      ({ key }) => logOf(bucketOf(key, view), running) === id,
    );
    if (isHere) this.commit(request, operation);
    else if (primary.isEnding) this.park(request, operation, ENDS);
    else this.coordinator.start(request, operation);
  }

  /**
   * Commits a transaction that writes only to this log. It needs no votes, because one entry
   * commits or refuses all of it. It locks nothing while it waits, so it may wait for any commit.
   */
  private commit(request: number, operation: Operation): void {
    const { state } = this.primary;
    const asked = changesOf(operation);
    const keys = asked.map(({ key }) => key);
    if (this.parksIfAnyLocked(request, operation, keys)) return;
    if (this.awaitsReader(request, operation, asked)) return;
    const excess = this.replaced.excessOf(asked);
    const fits = excess === '';
    if (fits) this.endWhatIsDue(keys);
    const abort = fits ? this.abortOf(operation, asked) : { code: Code.TooLarge, detail: excess };
    const commit = abort === null;
    const writes = commit ? this.stored(asked) : [];
    const version = state.version + 1;
    const home = state.bucketOf(operation.key);
    const plain = { coordinatorBucket: home, participants: [home], writes, commit, detail: '' };
    const body = commit ? plain : { ...plain, detail: abort.detail, refusal: abort.code };
    const count = commit ? this.deletedBy(asked) : 0;
    const entry = this.log(EntryKind.Commit, version, count, operation, operation.key, null, body);
    this.waits.add(entry.sequence, request, operation, 'written');
    this.pending.add(entry);
  }

  /** Returns the refusal because of the lock or a condition; null if there is none. */
  private abortOf(
    operation: Operation,
    asked: readonly ConditionalWrite[],
  ): { readonly code: Code; readonly detail: string } | null {
    if (this.hasLost(operation)) return { code: Code.LockLost, detail: LOCK_LOST };
    const detail = unmetIn(asked, (key) => this.current(key));
    return detail === '' ? null : { code: Code.ConditionNotMet, detail };
  }

  onCommitted(entry: Entry): void {
    const { kind, sequence } = entry;
    if (entry.client !== '') this.pending.remove(entry);
    this.host.quotas.release(entry);
    this.newClients.onCommitted(entry.client);
    // These may delete a key. A count that is too high only costs a getr another round.
    const { Delete, Resolve, Commit } = EntryKind;
    if (kind === Delete || kind === Resolve || kind === Commit) this.deletes += 1;
    if (kind === EntryKind.Digest) this.host.integrity.onDigestEntry(this.primary.state, entry);
    this.feed.onCommitted(entry);
    this.ordered.onCommitted(entry);
    // Before the participant releases the keys, which lets the next update take its turn.
    const passed = this.turns.any ? this.endTurns(entry) : null;
    this.participant.onCommitted(entry);
    this.coordinator.onCommitted(entry);
    for (let one = this.waits.take(sequence); one !== null; one = one.next) {
      const { request, operation, result } = one;
      if (result === 'written') this.tellWritten(request, operation, entry);
      else if (result === 'again') this.host.slices.route(request, operation);
      // The entry that the condition was checked against is committed, but may not be the newest
      // one. Without the lease another primary may have continued from here (D1).
      else if (this.mayAnswer(request)) this.host.answer(request, result);
      else this.host.route(request, operation);
    }
    if (passed?.length) this.host.parking.retry(this.primary.state.id, passed);
    this.ordered.forget(entry);
    if (this.replaced.onCommitted(entry)) this.host.parking.retry(this.primary.state.id);
    // Clients wait from the end of a log until the new ones begin.
    if (this.primary.isEnding) this.endLog();
  }

  /**
   * Answers a write whose entry is on every replica of the set. If these are fewer than a write
   * needs, the client gets no success before more replicas have it (D2).
   */
  private tellWritten(request: number, operation: Operation, entry: Entry): void {
    const { host, primary } = this;
    const { state } = primary;
    assert(entry.sequence <= state.commitPoint, 'a write is acknowledged only when committed');
    if (primary.hasEnough) {
      const bucket = state.bucketOf(operation.key);
      const ordered = this.ordered.answerTo(entry, operation, bucket);
      if (ordered !== null) {
        host.answer(request, ordered);
        return;
      }
      const result = writtenBy(entry, operation, state, host);
      const { kind, key, value, version } = entry;
      if (kind === EntryKind.Add) {
        result.ttlMs = this.expiry.ttlOf({ key, value: value ?? EMPTY, version });
      }
      host.answer(request, result);
    } else if (operation.client !== '') host.reroute(request, operation);
    else host.refuse(request, state.id, Code.OutcomeUnknown, TOO_FEW);
  }

  /** Answers the retry of a write. An add gets the time that its key has left now. */
  private tellAgain(request: number, { kind, key }: Operation, result: Draft<Result>): void {
    const { host } = this;
    if (kind === OperationKind.Add) {
      host.integrity.guarded(() => {
        const record = this.primary.state.headOf(key, host.store);
        // 0 would mean that the key stays.
        result.ttlMs = record === undefined ? 1 : this.expiry.ttlOf(record);
      });
    }
    host.answer(request, result);
  }

  /** True when ticks would have no effect. */
  get quiet(): boolean {
    const { feed, holds, turns } = this;
    if (this.isConfirming || holds.any || turns.any || feed.isWatched) return false;
    return this.participant.quiet && this.coordinator.quiet && this.ordered.quiet;
  }

  get isWaiting(): boolean {
    if (this.isConfirming || this.holds.any || this.expiry.isDueSoon) return true;
    return !this.participant.quiet || !this.coordinator.quiet || this.ordered.hasLeases;
  }

  tick(): void {
    this.turns.sweep(this.host.now);
    // Before leases end: a renewal that waits here came in time.
    this.retryWaiting();
    this.holds.sweep(this.host.now);
    this.expiry.keepPace(() => this.sweep());
    this.scans.tick();
    this.clears.tick();
    this.participant.tick();
    this.coordinator.tick();
    this.ordered.tick();
    this.feed.tick();
    if (this.primary.isEnding) this.endLog();
  }

  /** Returns the shares of this log that are nearly used up. Some have tags for their users. */
  nearlyFull(): Usage[] {
    return this.primary.state.dedup.owners.nearlyFull();
  }

  get shares(): Shares[] {
    return [this.primary.state.dedup.owners, ...this.participant.shares, ...this.ordered.shares];
  }

  /** Returns the position of the newest change in the feed that a watch reads; 0 if unknown. */
  newestChangeFor({ kind, key }: Operation): number {
    if (kind === OperationKind.Follow) return this.primary.state.commitPoint;
    return this.ordered.rows.knownRevision(placedPart(key));
  }

  /** True while a transaction is under way that involves other logs. */
  get inDoubt(): boolean {
    return this.primary.state.inDoubt || !this.participant.quiet || !this.coordinator.quiet;
  }

  /** Appends the End entry once all earlier entries are committed. */
  private endLog(): void {
    const { state, isClosed } = this.primary;
    if (!isClosed || state.ended || state.last > state.commitPoint) return;
    assert(!this.inDoubt, 'a log ends only when its transactions are resolved');
    this.note(EntryKind.End);
  }

  /** Ends the role. Waiting requests go to the new primary, which has the outcome (D4). */
  end(): void {
    for (const { request, operation } of this.waits.drain()) this.host.reroute(request, operation);
    this.coordinator.end();
    this.ordered.end();
    this.feed.end();
    const { prepared, commitPoint, last } = this.primary.state;
    for (const entry of prepared.range(commitPoint + 1, last)) this.host.quotas.release(entry);
  }

  /**
   * Logs an entry under the next sequence. Every entry of a primary is made here. Throws
   * DamagedBucket or EntryTooLarge, and then logs nothing.
   */
  log(
    kind: EntryKind,
    version: Version,
    previous: Version,
    request: { client: ClientId; clientSequence: number; resolvedBelow: number },
    key: Key,
    value: Uint8Array | null,
    transaction: TransactionBody | null,
  ): Entry {
    const { state, ballot } = this.primary;
    const { client, clientSequence, resolvedBelow } = request;
    const entry = Entry.draft(kind, state.last + 1, ballot);
    entry.version = version;
    entry.previous = previous;
    entry.atMs = this.primary.clockMs;
    entry.client = client;
    entry.clientSequence = clientSequence;
    entry.resolvedBelow = resolvedBelow;
    entry.key = key;
    entry.value = value;
    entry.transaction = transaction;
    entry.replaced = this.replaced.forEntry(kind, key, transaction);
    checkSize(entry);
    this.replaced.onLogged(entry);
    this.host.quotas.onLogged(entry);
    if (client !== '') this.newClients.onLogged(client);
    if (request instanceof Operation && keepsValue(request)) {
      const { keptValues } = this;
      if (keptValues.last <= state.commitPoint) keptValues.bytes = 0;
      keptValues.bytes += entryBytes(entry);
      keptValues.last = entry.sequence;
    }
    this.primary.append(entry);
    return entry;
  }

  notePending(entry: Entry): void {
    this.pending.add(entry);
  }

  awaits(sequence: number, request: number, operation: Operation, result: Waiting['result']): void {
    this.waits.add(sequence, request, operation, result);
  }

  /** Logs an entry that changes no record. */
  note(kind: EntryKind, version: Version = this.primary.state.version, request = NO_REQUEST): void {
    this.log(kind, version, 0, request, '', null, null);
  }

  current(key: Key): Current {
    const prepared = this.preparedOf(key);
    if (prepared !== undefined) return prepared;
    const record = this.primary.state.headOf(key, this.host.store);
    return { exists: record !== undefined, version: record?.version ?? 0, sequence: 0 };
  }

  /** Like `current`, for a key that is to be deleted, which also works if it is lost. */
  private deleted(key: Key): Current {
    return this.isLost(key, true) ? LOST : this.current(key);
  }

  /** True if the newest record of the key is lost: see `Integrity.isLost`. */
  isLost(key: Key, isHead: boolean): boolean {
    return this.host.integrity.isLost(key, isHead) && this.preparedOf(key) === undefined;
  }

  /** Logs deletes for the keys whose newest values have expired. */
  endWhatIsDue(keys: readonly Key[]): void {
    for (const key of keys) {
      if (!this.expiry.mayBeDue(key)) continue;
      const record = this.isLost(key, true) ? undefined : this.newest(key, true);
      if (record !== undefined && this.expiry.isDue(record)) this.endNow(record);
    }
  }

  /** Deletes expired records that no client reads. Returns true if there may be more. */
  sweep(): boolean {
    return this.expiry.sweep((record) => {
      const { key, version } = record;
      if (this.preparedOf(key) !== undefined) return true;
      let newest: Current | undefined;
      this.host.integrity.guarded(() => (newest = this.deleted(key)));
      if (newest === undefined) return false;
      if (newest !== LOST && newest.version !== version) return true;
      if (this.participant.locks.holder(key) !== undefined || this.held(key)) return false;
      this.endNow(record);
      return true;
    });
  }

  private endNow({ key, version: previous }: StoredRecord): void {
    const version = this.primary.state.version + 1;
    this.log(EntryKind.Delete, version, previous, NO_REQUEST, key, null, null);
  }

  /**
   * Parks a read until the deletes of its expired records are committed. True if it waits. The
   * result of a count includes the records, and is lowered by those that end.
   */
  awaitsEnd(
    request: number,
    operation: Operation,
    records: readonly StoredRecord[],
    result: Draft<Result> | 'again',
  ): boolean {
    const due = records.filter((record) => this.expiry.isDue(record)).map(({ key }) => key);
    if (due.length === 0) return false;
    // A commit that locks one of the keys may renew it, or leave it to expire.
    if (due.some((key) => this.parksIfLocked(request, operation, key))) return true;
    if (this.parksIfClosed(request, operation, 'to agree that a value has expired')) return true;
    this.endWhatIsDue(due);
    const last = Math.max(...due.map((key) => this.preparedOf(key)?.sequence ?? 0));
    const ended = due.filter((key) => !this.current(key).exists).length;
    const isCount = result !== 'again' && operation.kind === OperationKind.Count;
    if (isCount) result.count -= ended;
    // An expire may have renewed a record since it was read, so that it was never absent.
    const isRenewed = !isCount && ended < due.length;
    if (last > 0) this.waits.add(last, request, operation, isRenewed ? 'again' : result);
    else if (isRenewed) this.host.slices.route(request, operation);
    // The expired values are gone already.
    else return false;
    return true;
  }

  /** True while a reader or back-pressure delays writes to the key. */
  held(key: Key): boolean {
    return this.holds.on(key, this.host.now) || this.replaced.delays(key);
  }

  /** Parks the operation if a transaction locks `key`. Returns true if so. */
  parksIfLocked(request: number, operation: Operation, key = operation.key): boolean {
    const holder = this.participant.locks.holder(key);
    if (holder === undefined) return false;
    this.participant.hasten(holder);
    this.park(request, operation, 'a distributed commit holds the key', key);
    return true;
  }

  /** Like `parksIfLocked`, and keeps later transactions from taking the keys in turn (T1). */
  private parksIfAnyLocked(request: number, operation: Operation, keys: readonly Key[]): boolean {
    const isLocked = keys.some((key) => this.parksIfLocked(request, operation, key));
    if (!isLocked) this.participant.waiting.deleteOperation(request);
    else if (keys.length > 1 || operation.isQueued) this.enqueue(request, operation, keys);
    return isLocked;
  }

  private enqueue(request: number, operation: Operation, keys: readonly Key[]): void {
    const { host, primary } = this;
    const { waiting } = this.participant;
    const home = primary.state.bucketOf(operation.key);
    const name = operation.kind === OperationKind.SetR ? transactionName(operation, home) : '';
    const earlier = waiting.addOperation(request, keys, name);
    if (earlier === undefined || !operation.isQueued) return;
    if (!host.parking.remove(earlier, primary.state.id, keys)) return;
    waiting.deleteOperation(earlier);
    host.answer(earlier, stillQueued(host, primary.state.bucketOf(keys[0]!)));
  }

  /** Returns false if the write of one key was answered or refused, or waits. */
  private admits(request: number, operation: Operation): boolean {
    if (!this.admitWrite(request, operation) || this.parksIfLocked(request, operation))
      return false;
    return !this.awaitsReader(request, operation, [operation]);
  }

  /** Logs the entry of a write, and answers the write once that is committed. */
  private logWrite(
    request: number,
    operation: Operation,
    kind: EntryKind,
    value: Uint8Array | null,
    previous: Version = 0,
  ): void {
    const { primary, participant } = this;
    assert(primary.ready, 'a new primary takes no write before its takeover is over');
    assert(primary.writable, 'a write is logged only with enough replicas, in an open log');
    assert(participant.locks.holder(operation.key) === undefined, 'a locked key is not written');
    const version = primary.state.version + 1;
    const entry = this.log(kind, version, previous, operation, operation.key, value, null);
    this.waits.add(entry.sequence, request, operation, 'written');
    if (operation.client !== '') this.pending.add(entry);
  }

  /** Returns what the log stores for the writes of a transaction. */
  stored(writes: readonly ConditionalWrite[]): readonly EntryWrite[] {
    return writes.map((write) => this.storedWrite(write));
  }

  /** True when the operation names a lock that its client does not hold any more. */
  hasLost(operation: Operation): boolean {
    const lock = lockOf(operation);
    return lock !== null && !this.ordered.isHeld(lock, this.primary.state.bucketOf(lock.key));
  }

  /** Parks the operation if a key that it writes is `held`. Returns true if so. */
  private awaitsReader(
    request: number,
    operation: Operation,
    writes: readonly { readonly key: Key }[],
  ): boolean {
    const read = writes.find(({ key }) => this.held(key));
    if (read === undefined) return false;
    this.park(request, operation, 'the key waits for other requests', read.key);
    return true;
  }

  /** Refuses a write because of the state of its key, once that state is committed. */
  private refuseFor(
    request: number,
    operation: Operation,
    code: Code,
    why: string,
    current = this.current(operation.key),
  ): void {
    if (current.sequence === 0 && this.parksIfUnleased(request, operation)) return;
    const bucket = this.primary.state.bucketOf(operation.key);
    const result = Result.from(this.host, bucket, code);
    result.version = current.version;
    result.detail = why;
    if (current.sequence === 0) this.host.answer(request, result);
    else this.waits.add(current.sequence, request, operation, result);
  }

  /** Returns false if the request was answered, refused, or waits like its earlier attempt. */
  admitWrite(request: number, operation: Operation): boolean {
    const { primary, host } = this;
    const { id } = primary.state;
    if (this.parksIfClosed(request, operation, 'for a write')) return false;
    if (operation.client === '') return this.admitsIfSpace(request, operation);
    if (operation.client === LOST_REQUESTS.client) {
      host.refuse(request, id, Code.Invalid, 'this client id is reserved; use 16 random bytes');
      return false;
    }
    const { dedup } = primary.state;
    const verdict = dedup.lookup(operation.client, operation.clientSequence);
    if (verdict === 'resolved') {
      host.refuse(request, id, Code.AlreadyResolved, RESOLVED);
      return false;
    }
    // An abort proves nothing here: it may stand in for a decision that was lost.
    if ((verdict === 'new' || !verdict.committed) && this.mayPrecedeLoss(operation)) {
      const why = operation.firstEpoch > 0 ? BEFORE_LOSS : SOON_AFTER_LOSS;
      host.refuse(request, id, Code.StaleEpoch, why);
      return false;
    }
    if (verdict !== 'new') {
      const bucket = bucketFor(operation, primary.state);
      if (isForOrdered(operation)) this.ordered.answerAgain(request, operation, bucket, verdict);
      else this.tellAgain(request, operation, recalled(verdict, operation.kind, bucket, host));
      return false;
    }
    const sequence = this.pending.find(operation.client, operation.clientSequence);
    if (sequence === undefined) {
      if (operation.after !== null && !this.admitsInTurn(request, operation)) return false;
      const why = this.newClients.objection(operation.client, host.now);
      if (why === '') return this.admitsIfSpace(request, operation);
      host.refuse(request, id, Code.Overloaded, why);
      return false;
    }
    this.waits.add(sequence, request, operation, 'written');
    return false;
  }

  /** True if an attempt of the write may have reached this log before an accepted loss (D4). */
  private mayPrecedeLoss({ firstEpoch }: Operation): boolean {
    const { primary } = this;
    if (firstEpoch >= primary.founded) return false;
    return firstEpoch > 0 || primary.state.dedup.lacksResults(primary.clockMs);
  }

  /**
   * Returns false if the operation is refused because a write in `after` is not in this log (D8),
   * or if it is a read that waits until they are committed. An aborted `setr` does not count,
   * because its client may repeat it under a new number.
   */
  private admitsInTurn(request: number, operation: Operation): boolean {
    const { client, after, kind } = operation;
    const { dedup, prepared, id } = this.primary.state;
    let last = 0;
    for (const number of after!) {
      const sequence = this.pending.find(client, number);
      const known = sequence === undefined ? dedup.lookup(client, number) : prepared.get(sequence)!;
      if (typeof known === 'string' || !(isForOrdered(operation) || hasEffect(known))) {
        this.host.refuse(request, id, Code.Unavailable, OUT_OF_ORDER);
        return false;
      }
      last = Math.max(last, sequence ?? 0);
    }
    if (kind !== OperationKind.Get || last === 0) return true;
    this.waits.add(last, request, operation, 'again');
    return false;
  }

  private admitsIfSpace(request: number, operation: Operation): boolean {
    const { bytes, last } = this.keptValues;
    if (
      bytes > KEPT_VALUE_BYTES &&
      last > this.primary.state.commitPoint &&
      keepsValue(operation)
    ) {
      this.waits.add(last, request, operation, 'again');
      return false;
    }
    const { kind, key, ttlMs, ordered } = operation;
    const single = kind === OperationKind.Expire ? { key, value: EMPTY, ttlMs } : operation;
    const own = operation.writes === null ? [single] : changesOf(operation);
    // A lease takes a row, too.
    const puts = ordered?.type === 'grant' ? [{ value: EMPTY }] : ordered && putsOf(ordered);
    const writes = puts ?? own;
    const detail = this.primary.noSpaceFor(writes);
    if (detail === '') return this.host.quotas.admits(request, operation);
    this.host.refuse(request, this.primary.state.id, Code.DiskFull, detail);
    return false;
  }

  /** Parks an operation that needs a new entry while the log accepts none. */
  private parksIfClosed(request: number, operation: Operation, what: string): boolean {
    const { primary, host } = this;
    if (primary.writable) return false;
    if (primary.isClosed) this.park(request, operation, ENDS);
    else {
      const why = `there are too few in-sync replicas ${what}`;
      host.parking.add(request, operation, primary.state.id, Code.NotEnoughReplicas, why);
    }
    return true;
  }

  /**
   * True if the committed state has every write that was acknowledged before the request arrived
   * (D1): the primary holds the lease, or the other replicas have confirmed it since.
   */
  mayAnswer(request: number): boolean {
    const { primary } = this;
    return primary.holdsLease || primary.confirmedMs > this.host.parking.sinceMs(request);
  }

  /** Parks a read unless `mayAnswer`. Returns true if it waits. */
  parksIfUnleased(request: number, operation: Operation): boolean {
    if (this.mayAnswer(request)) return false;
    this.awaitConfirmation(request, operation);
    return true;
  }

  /** Parks a read for one round of beacons, which all reads of a tick share. */
  private awaitConfirmation(request: number, operation: Operation): void {
    this.isConfirming = true;
    this.host.hastenBeacons();
    this.park(request, operation, UNCONFIRMED);
  }

  /** Call after each answer to a beacon. */
  onBeaconAnswer(): void {
    if (this.isConfirming && this.primary.ready) this.retryWaiting();
  }

  private retryWaiting(): void {
    this.isConfirming = false;
    this.host.parking.retry(this.primary.state.id);
  }

  /** Keeps an operation until it can be served, which may be soon. */
  park(request: number, operation: Operation, why: string, key?: Key): void {
    // A place in the queues would hold up transactions, and the end of the log that it may await.
    if (key === undefined) this.participant.waiting.deleteOperation(request);
    this.host.parking.add(request, operation, this.primary.state.id, Code.Unavailable, why, key);
  }

  /** Returns undefined if no prepared entry writes the key. */
  private preparedOf(key: Key): PreparedKey | undefined {
    return this.prepared.get(key, this.primary.state.prepared);
  }
}

function hasEffect(write: Entry | DedupResult): boolean {
  return write instanceof Entry ? write.transaction?.commit !== false : write.committed;
}

function writtenIn({ value, version, transaction }: Entry, key: Key): StoredRecord {
  const write = transaction?.writes.find((one) => one.key === key);
  return { key, value: write?.value ?? value ?? EMPTY, version };
}

/** Returns the stored form of a value that expires when the one in the record does. */
function renewed(record: StoredRecord, value: Uint8Array): Uint8Array {
  return withExpiry(value, expiryOf(record));
}
