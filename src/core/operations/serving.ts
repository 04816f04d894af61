import { assert } from '../common/assert.js';
import { Code } from '../common/codes.js';
import type { BucketId, ClientId, Key, Version } from '../common/ids.js';
import { OperationKind } from '../common/operation-kinds.js';
import { lockOf, Operation } from '../common/operation.js';
import type { Shares, Usage } from '../common/shares.js';
import { bucketFor } from '../hashed/answers.js';
import { HashedKeys } from '../hashed/hashed-keys.js';
import { HashedRecords } from '../hashed/hashed-records.js';
import { ReplacedValues } from '../hashed/replaced-values.js';
import { isForOrdered, OrderedSpaces, spaceOf } from '../ordered/ordered-spaces.js';
import {
  checkSize,
  Entry,
  type EntryDetails,
  EntryKind,
  membersOf,
  NO_REQUEST,
  type TransactionBody,
} from '../protocol/entry.js';
import type { DedupResult } from '../protocol/messages.js';
import { bare } from '../records/stored-value.js';
import type { Primary } from '../replication/primary.js';
import type { LogHostWith } from '../replication/replication-context.js';
import { Coordinator } from '../transactions/coordinator.js';
import { Participant } from '../transactions/participant.js';
import { placedPart } from '../view/namespace.js';
import { Admission } from './admission.js';
import { NewClients } from './new-clients.js';
import { OrderedAccess } from './ordered-access.js';
import { UncommittedRequests } from './uncommitted-requests.js';
import { WaitingForCommit } from './waiting-for-commit.js';

const TOO_FEW =
  'the write is stored on too few replicas to be confirmed, so it may or may not last';

/** A primary together with the `Serving` that handles the operations on its log. */
export type ServedPrimary = Primary<Serving>;

/**
 * Serves one log at its primary: creates the entries, and answers the requests that wait for their
 * commit. An operation passes `Admission`, and then `HashedKeys` or `OrderedSpaces` executes it.
 */
export class Serving {
  readonly admission: Admission;
  readonly records: HashedRecords;
  readonly hashed: HashedKeys;
  readonly ordered: OrderedSpaces;
  readonly participant: Participant;
  readonly coordinator: Coordinator;
  readonly replaced: ReplacedValues;
  readonly newClients: NewClients;
  readonly waits = new WaitingForCommit();
  /**
   * Requests whose entries are logged but not committed. A retry waits for the entry of its first
   * attempt (D4).
   */
  readonly pending = new UncommittedRequests();

  constructor(
    private readonly primary: Primary,
    private readonly host: LogHostWith<
      | 'requests'
      | 'peers'
      | 'integrity'
      | 'parking'
      | 'quotas'
      | 'leaseTimers'
      | 'running'
      | 'history'
      | 'caches'
      | 'commits'
    >,
  ) {
    this.newClients = new NewClients(primary.state, host, () => this.note(EntryKind.Begin));
    this.admission = new Admission(primary, this, host);
    this.participant = new Participant(primary, this, host);
    this.coordinator = new Coordinator(primary, this, host);
    this.records = new HashedRecords(primary, this, host);
    this.replaced = new ReplacedValues(host, (key) =>
      this.records.isLost(key, false) ? undefined : this.records.newest(key),
    );
    this.hashed = new HashedKeys(primary, this, this.records, host);
    this.ordered = new OrderedSpaces(new OrderedAccess(primary, this, host), host, bare);
  }

  /**
   * Call when the new primary has finished its takeover. Resumes open transactions and parked
   * operations.
   */
  begin(): void {
    this.participant.begin();
    this.coordinator.begin();
    this.host.parking.retry(this.primary.state.id);
  }

  /** Admits and executes an operation on a key of `bucket`. */
  submit(request: number, operation: Operation, bucket: BucketId): void {
    const { admission, hashed, ordered } = this;
    if (isForOrdered(operation)) {
      const space = spaceOf(operation, bucket);
      if (admission.admits(request, operation, space)) ordered.submit(request, operation, space);
      else ordered.release(space, request);
    } else if (admission.admits(request, operation)) hashed.submit(request, operation, bucket);
    else if (this.primary.ready) hashed.clears.release(request);
  }

  /**
   * Creates an entry and appends it to the log. All entries of a primary are created here. If this
   * throws (DamagedBucket or EntryTooLarge), nothing is logged.
   */
  log(
    kind: EntryKind,
    version: Version,
    details: EntryDetails | null,
    request: { client: ClientId; clientSequence: number; resolvedBelow: number },
    key: Key,
    value: Uint8Array | null,
    transaction: TransactionBody | null,
  ): Entry {
    const { state, ballot } = this.primary;
    const { client, clientSequence, resolvedBelow } = request;
    const entry = Entry.draft(kind, state.last + 1, ballot);
    entry.version = version;
    if (details !== null) Object.assign(entry, details);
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
    for (const one of membersOf(entry)) if (one.client !== '') this.newClients.onLogged(one.client);
    if (request instanceof Operation) this.admission.onLogged(entry, request);
    this.primary.append(entry);
    return entry;
  }

  /** Logs an entry that changes no record. */
  note(kind: EntryKind, version: Version = this.primary.state.version, request = NO_REQUEST): void {
    this.log(kind, version, null, request, '', null, null);
  }

  answerAtCommit(request: number, operation: Operation, entry: Entry): void {
    this.waits.add(entry.sequence, request, operation, 'written');
    if (entry.client !== '') this.pending.add(entry);
  }

  onCommitted(entry: Entry): void {
    const { kind, sequence } = entry;
    if (entry.client !== '') this.pending.remove(entry);
    this.host.quotas.release(entry);
    this.newClients.onCommitted(entry.client);
    for (const { client } of membersOf(entry)) this.newClients.onCommitted(client);
    if (kind === EntryKind.Digest) this.host.integrity.onDigestEntry(this.primary.state, entry);
    this.hashed.onCommitted(entry);
    this.ordered.onCommitted(entry);
    // Contending `update` calls read a key one at a time, and a committed write ends the current
    // turn. End it before the participant unlocks the keys, because unlocking retries the waiting
    // updates.
    const passed = this.admission.turns.any ? this.endTurns(entry) : null;
    this.participant.onCommitted(entry);
    this.coordinator.onCommitted(entry);
    for (let one = this.waits.take(sequence); one !== null; one = one.next) {
      const { request, operation, result } = one;
      if (result === 'written') this.answerWritten(request, operation, entry);
      else if (result === 'again') this.host.requests.slices.route(request, operation);
      // The write's condition failed against this entry, which is now committed, so the failure can
      // be reported. Like a read, that needs the primary's lease, because a newer primary may have
      // written the key since (D1).
      else if (this.admission.mayAnswer(request)) this.host.requests.answer(request, result);
      else this.host.requests.route(request, operation);
    }
    if (passed?.length) this.host.parking.retry(this.primary.state.id, passed);
    this.ordered.forget(entry);
    if (this.replaced.onCommitted(entry)) this.host.parking.retry(this.primary.state.id);
    // If the log is being split or merged, closes it now instead of at the next tick, because
    // writes are blocked until the new logs start.
    if (this.primary.isEnding) this.endLog();
  }

  /**
   * Contending `update` calls read a key in turns (see `UpdateTurns`). Ends the current turn of
   * each key that the committed entry wrote, and returns the keys that had one.
   */
  private endTurns(entry: Entry): Key[] {
    if (entry.kind === EntryKind.Intent || entry.kind === EntryKind.Forget) return [];
    const intent = entry.kind === EntryKind.Resolve ? this.participant.intentOf(entry) : null;
    const writes = (intent ?? entry).transaction?.writes ?? [entry];
    const keys = this.ordered.keysChangedBy(entry) ?? writes.map(({ key }) => key);
    return keys.filter((key) => this.admission.turns.end(key));
  }

  /**
   * Answers a write whose entry is on every in-sync replica. If there are fewer of them than a
   * write needs, the client gets no success until more replicas have the entry (D2).
   */
  private answerWritten(request: number, operation: Operation, entry: Entry): void {
    const { host, primary } = this;
    const { state } = primary;
    assert(entry.sequence <= state.commitPoint, 'a write is acknowledged only when committed');
    if (primary.hasEnough) {
      const bucket = state.bucketOf(operation.key);
      const ordered = this.ordered.answerTo(entry, operation, bucket);
      host.requests.answer(request, ordered ?? this.hashed.answerTo(entry, operation));
    } else if (operation.client !== '') host.requests.reroute(request, operation);
    else host.requests.refuse(request, state.id, Code.OutcomeUnknown, TOO_FEW);
  }

  /** Answers the retry of a committed write as its first attempt was answered (D4). */
  answerAgain(request: number, operation: Operation, first: DedupResult): void {
    const keys = isForOrdered(operation) ? this.ordered : this.hashed;
    keys.answerAgain(request, operation, bucketFor(operation, this.primary.state), first);
  }

  /** True when ticks would have no effect. */
  get quiet(): boolean {
    const { admission, hashed } = this;
    if (admission.isWaiting || admission.turns.any || hashed.feed.isWatched) return false;
    return this.participant.quiet && this.coordinator.quiet && this.ordered.quiet;
  }

  get isWaiting(): boolean {
    if (this.admission.isWaiting || this.records.expiry.isDueSoon) return true;
    return !this.participant.quiet || !this.coordinator.quiet || this.ordered.hasLeases;
  }

  tick(): void {
    // Retries parked operations first, because one may renew a client's lease. That renewal arrived
    // in time, so it must run before `ordered.tick` expires the lease.
    this.admission.tick();
    this.records.expiry.keepPace(() => this.records.sweep());
    this.hashed.clears.tick();
    this.participant.tick();
    this.coordinator.tick();
    this.ordered.tick();
    this.hashed.feed.tick();
    if (this.primary.isEnding) this.endLog();
  }

  /**
   * Returns the users that have nearly used up their share of this log's table for deduplicating
   * retries. A user appears as a hash of its name (see `tagOf`).
   */
  nearlyFull(): Usage[] {
    return this.primary.state.dedup.owners.nearlyFull();
  }

  get shares(): Shares[] {
    return [this.primary.state.dedup.owners, ...this.participant.shares, ...this.ordered.shares];
  }

  /**
   * Returns the position of the newest change that this watch request could receive: a log position
   * for hashed keys, or a revision for an ordered namespace. 0 if unknown.
   */
  newestChangeFor({ kind, key }: Operation): number {
    if (kind === OperationKind.Follow) return this.primary.state.commitPoint;
    return this.ordered.rows.knownRevision(placedPart(key));
  }

  /** True while a transaction is under way that involves other logs. */
  get inDoubt(): boolean {
    return this.primary.state.inDoubt || !this.participant.quiet || !this.coordinator.quiet;
  }

  /**
   * Closes the log for a split or merge: appends its last entry, End, once all earlier ones are
   * committed.
   */
  private endLog(): void {
    const { state, isClosed } = this.primary;
    if (!isClosed || state.ended || state.last > state.commitPoint) return;
    assert(!this.inDoubt, 'a log ends only when its transactions are resolved');
    this.note(EntryKind.End);
  }

  /**
   * Call when this server stops being the primary. Requests that wait for a commit are routed to
   * the new primary, which knows whether their entries survived (D4).
   */
  end(): void {
    for (const { request, operation } of this.waits.drain())
      this.host.requests.reroute(request, operation);
    this.coordinator.end();
    this.ordered.end();
    this.hashed.feed.end();
    const { prepared, commitPoint, last } = this.primary.state;
    for (const entry of prepared.range(commitPoint + 1, last)) this.host.quotas.release(entry);
  }

  /** True when the operation names a lock that its client does not hold any more. */
  hasLost(operation: Operation): boolean {
    const lock = lockOf(operation);
    return lock !== null && !this.ordered.isHeld(lock, this.primary.state.bucketOf(lock.key));
  }

  awaitsLockEnd(request: number, operation: Operation): boolean {
    const key = lockOf(operation)?.key;
    if (key === undefined) return false;
    const bucket = this.primary.state.bucketOf(key);
    if (!this.ordered.awaitsLockEnd(request, operation, key, bucket)) return false;
    this.participant.waiting.deleteOperation(request);
    return true;
  }
}
