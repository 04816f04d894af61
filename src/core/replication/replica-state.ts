import { violated } from '../common/assert.js';
import { RequestResults, withOptional } from '../protocol/request-results.js';
import {
  byMember,
  type Entry,
  EntryKind,
  type EntryWrite,
  hasFound,
  membersOf,
  withoutWrites,
} from '../protocol/entry.js';
import { fingerprintOf, isDecision, nameIn } from '../protocol/transaction-identity.js';
import type { EntryRun } from '../protocol/entry-run.js';
import {
  type Ballot,
  ballotEpoch,
  type BucketId,
  type Epoch,
  type Key,
  type LogId,
  type Sequence,
  type Version,
} from '../common/ids.js';
import { fromDecimal } from '../common/decimal.js';
import {
  applyTransaction,
  isBlock,
  isTransaction,
  type TransactionWrite,
} from '../records/history-block.js';
import { LogClock } from './log-clock.js';
import type { Origin, ReplicaMeta } from '../protocol/messages.js';
import type { StoredRecord } from '../common/operation.js';
import {
  DamagedBucket,
  damageMark,
  PREFETCHED,
  type RecordCounts,
  type RecordWriter,
  type StateStore,
} from '../protocol/outbox.js';
import { bare, expiryOf } from '../records/stored-value.js';
import { PreparedEntries } from './prepared-entries.js';
import { TermList } from './term-list.js';
import { termOf, type Terms } from '../view/terms.js';
import { bucketInPool } from '../view/key-location.js';
import { isNamed, isOrdered, placedPart } from '../view/namespace.js';

/** The settings by which a key is hashed to a bucket. */
export type KeySpace = Parameters<typeof bucketInPool>[1];

/** In-memory state that is computed from a namespace's records, and updated by its writes. */
export interface DerivedState {
  onApplied(write: EntryWrite): void;
  /** Invalidates the state. Called when the records have changed without `onApplied`. */
  drop(): void;
}

const EMPTY = new Uint8Array(0);
const END = 'end';
const PROPOSED = 'proposed';
const DIGESTED = 'digested';

/** Returns the key under which `ReplicaState.decisions` keeps the entry. */
function decisionKey(entry: Entry): string {
  if (entry.kind === EntryKind.End) return END;
  if (entry.kind === EntryKind.Digest) return DIGESTED;
  return entry.kind === EntryKind.Propose ? PROPOSED : nameIn(entry);
}

/**
 * One replica of one log: the committed state (records in the store, the rest here) and the
 * prepared tail. `primary.ts`, `secondary.ts` and `catch-up-receiver.ts` define what each role may
 * do with it.
 */
export class ReplicaState {
  /** Highest ballot (like a Raft term) accepted here. Older ones are refused (V1). */
  promised: Ballot = 0;
  /**
   * Ballot (like a Raft term) of the last primary from which this replica accepted entries. It may
   * be lower than `promised`, which also rises when a primary only asks for this replica's state.
   */
  followed: Ballot = 0;
  /**
   * Entries up to this sequence are known to equal those of the current primary, whose ballot is
   * `promised`.
   */
  matched: Sequence = 0;
  /**
   * True once this process has compared its log with the other replicas. Until then the replica
   * neither leads nor acknowledges, because its disk may be an old copy, or may have lost entries.
   */
  verified = false;
  /** On a secondary: entries up to this sequence are committed, and the next tick applies them. */
  committed: Sequence = 0;
  /** Ballot (like a Raft term) of the entry at the commit point. */
  commitBallot: Ballot = 0;
  /**
   * Until the commit point reaches this sequence, the stored records may be newer than the commit
   * point. After a crash, the store can hold writes that the replay of the log has not reached yet.
   */
  blurredUpTo: Sequence = 0;
  /** The commit point that a `committed` record or a replay has last stated. */
  loggedCommit: Sequence = 0;
  /** The terms up to the commit point. */
  terms: TermList;
  private readonly list = new PreparedEntries(0);
  /** Batches of entries that follow `list`, not decoded yet. Most are decoded only at commit. */
  private runs: EntryRun[] = [];
  private highest: Version = 0;
  /**
   * Id of the snapshot transfer that this copy began with; 0 if it has followed the log from the
   * start.
   */
  life = 0;
  /**
   * True once any key of the namespace `default` has been given a TTL. Until then, the scan for
   * expired keys skips that namespace.
   */
  expiresInDefault = false;
  /** The highest timestamp (`atMs`) of a committed entry, ms. */
  private committedMs = 0;
  readonly dedup = new RequestResults();
  readonly clock = new LogClock(this);
  /**
   * The prepared writes (Intent entries) of two-phase commits whose outcome this log does not have
   * yet, by name.
   */
  readonly intents = new Map<string, Entry>();
  /**
   * Outcomes of two-phase commits that not every participant has confirmed. The log's End entry and
   * its last Propose and Digest entries are kept here, too, so that checkpoints include them.
   */
  readonly decisions = new Map<string, Entry>();
  /**
   * The logs that were split or merged into this one, so that watches can continue from a position
   * in them.
   */
  origins: readonly Origin[] = [];
  /**
   * True when the records are exactly the result of the entries applied so far. False from the
   * start of a learner's copy until the learner is in sync, because copied records may be newer
   * than its entries.
   */
  exact = true;
  /**
   * While a learner copies records in key order, those from this key on may be missing or outdated.
   * Null if the copy is complete.
   */
  cursor: Key | null = null;
  /**
   * Records and bytes copied from other replicas since this one was last in sync, including
   * duplicates.
   */
  received = { records: 0, bytes: 0 };
  /**
   * True while a learner waits for a page of copied records. It applies no entry meanwhile, because
   * the page could overwrite the entry's effects.
   */
  awaitsPage = false;
  /**
   * For the entries up to this sequence, `fetchAhead` has already loaded the records that they
   * change from disk, where that was needed.
   */
  fetchedUpTo: Sequence = 0;
  isFetching = false;
  /**
   * The keys written since a running repair of damaged records began to track writes. Null if no
   * repair tracks them; installing a snapshot also resets it.
   */
  written: Set<Key> | null = null;
  /** True if the state has changed since the last checkpoint. */
  dirty = false;
  /** A damaged record to which an entry could not be applied, until it is reported. */
  damage: DamagedBucket | null = null;

  /**
   * In-memory state computed from the records of each ordered namespace, by the namespace's key
   * prefix.
   */
  readonly derived = new Map<Key, DerivedState>();

  /** Version that the last applied set replaced. */
  private replaced: Version = 0;
  /**
   * First bucket of this log's pool. A pool is a range of `bucketCount` consecutive buckets, and a
   * key's hash selects one bucket in it.
   */
  readonly pool: BucketId;

  constructor(
    readonly id: LogId,
    /**
     * Buckets whose writes this log orders, in ascending order. All are in the same block of
     * `bucketCount` buckets (a pool).
     */
    readonly buckets: readonly BucketId[],
    private readonly keySpace: KeySpace,
  ) {
    this.terms = new TermList(id);
    const [first = 0] = buckets;
    this.pool = first - (first % Math.max(1, keySpace.bucketCount));
  }

  /** Returns the bucket of a key that belongs to this log. */
  bucketOf(key: Key): BucketId {
    const { buckets } = this;
    // An entry without a key concerns the whole log, and is assigned to its first bucket.
    if (buckets.length === 1 || key === '') return buckets[0]!;
    return this.bucketInPool(key);
  }

  /** Returns the bucket that a key hashes to, even if another log has that bucket. */
  bucketInPool(key: Key): BucketId {
    return this.pool + bucketInPool(key, this.keySpace);
  }

  recordOf(key: Key, store: StateStore): StoredRecord | undefined {
    return store.get(this.bucketOf(key), key);
  }

  /** Returns a record for reading its version and expiry time. It is valid until the next write. */
  headOf(key: Key, store: StateStore): StoredRecord | undefined {
    return store.peek(this.bucketOf(key), key, true);
  }

  /** Returns the records and bytes of all buckets of this log. */
  counts(store: StateStore): RecordCounts {
    const sum = { records: 0, bytes: 0 };
    for (const bucket of this.buckets) {
      const { records, bytes } = store.counts(bucket);
      sum.records += records;
      sum.bytes += bytes;
    }
    return sum;
  }

  /** True while a transaction is not resolved by all its participants. */
  get inDoubt(): boolean {
    const { intents, decisions } = this;
    const notes = Number(decisions.has(PROPOSED)) + Number(decisions.has(DIGESTED));
    return intents.size > 0 || decisions.size > notes;
  }

  /**
   * The last committed Digest entry, at which the replicas compared their records. That background
   * check resumes there after a restart or a failover.
   */
  get lastDigest(): Entry | undefined {
    return this.decisions.get(DIGESTED);
  }

  /**
   * Epoch of the last committed Propose entry, or 0. Such an entry must be committed before the
   * primary asks the view leader to admit a learner in that epoch.
   */
  get proposedIn(): Epoch {
    return ballotEpoch(this.decisions.get(PROPOSED)?.ballot ?? 0);
  }

  /**
   * True if the log has a Propose entry of this epoch, committed or not, so the primary may have
   * proposed learners for admission.
   */
  mayPropose(epoch: Epoch): boolean {
    if (this.proposedIn === epoch) return true;
    for (let at = this.last; at > this.commitPoint; at -= 1) {
      const entry = this.prepared.get(at);
      if (entry?.kind === EntryKind.Propose && ballotEpoch(entry.ballot) === epoch) return true;
    }
    return false;
  }

  /**
   * True when the log has its End entry, committed or not, which closes it for a split or merge.
   */
  get ended(): boolean {
    return this.hasEnded || this.prepared.get(this.last)?.kind === EntryKind.End;
  }

  /**
   * True when the End entry, which closes the log for a split or merge, is committed. Every in-sync
   * replica then has it.
   */
  get hasEnded(): boolean {
    return this.decisions.has(END);
  }

  /**
   * Commits all remaining entries. Call only if every replica has the End entry of the log, or if
   * this copy will not follow the log again.
   */
  commitAll(store: StateStore): void {
    while (this.commitPoint < this.last) this.commitNext(store);
  }

  /** The log's clock as recorded in its last entry, ms. */
  get clockMs(): number {
    return Math.max(this.committedMs, this.prepared.get(this.last)?.atMs ?? 0);
  }

  get commitPoint(): Sequence {
    return this.list.base;
  }

  /** Last entry that is known to be committed. On a secondary it may not be applied yet. */
  get knownCommitted(): Sequence {
    return Math.max(this.commitPoint, Math.min(this.committed, this.matched));
  }

  get last(): Sequence {
    return this.runs.at(-1)?.last ?? this.list.last;
  }

  /** Entries after the commit point. */
  get prepared(): PreparedEntries {
    if (this.runs.length > 0) this.takeRuns();
    return this.list;
  }

  /** Highest version assigned in this log, prepared entries included. */
  get version(): Version {
    if (this.runs.length > 0) this.takeRuns();
    return this.highest;
  }

  /** True when this replica never held anything. */
  get empty(): boolean {
    return this.last === 0;
  }

  /**
   * True while a learner is still copying records. It follows the log, but is not a full copy yet.
   */
  get isPartial(): boolean {
    return this.cursor !== null;
  }

  completeCopy(): void {
    this.cursor = null;
    this.dirty = true;
  }

  /** Ballot of the entry at `sequence`, or undefined if it is not in memory. */
  ballotAt(sequence: Sequence): Ballot | undefined {
    if (sequence === this.commitPoint) return this.commitBallot;
    const newest = this.runs.at(-1);
    if (newest?.last === sequence) return newest.ballot;
    return this.prepared.get(sequence)?.ballot;
  }

  /**
   * Ballot (like a Raft term) of the last entry. Logs with the same ballot at the same sequence are
   * equal.
   */
  get newestBallot(): Ballot {
    return this.ballotAt(this.last) ?? this.commitBallot;
  }

  /** Returns the terms up to an entry that is not before the commit point. */
  termsUpTo(end: Sequence): Terms {
    const terms = new TermList(this.id, this.terms.all);
    for (let at = this.commitPoint + 1; at <= end; at += 1) terms.add(this.prepared.get(at)!);
    return terms.all;
  }

  append(entry: Entry): void {
    this.prepared.append(entry);
    if (entry.version > this.highest) this.highest = entry.version;
  }

  /** Appends a batch of entries that follows the last entry, without decoding it. */
  appendRun(run: EntryRun): void {
    if (run.first !== this.last + 1) violated('a log has no gaps');
    this.runs.push(run);
  }

  private takeRuns(): void {
    const { runs } = this;
    this.runs = [];
    for (const run of runs) for (const entry of run.entries) this.append(entry);
  }

  /** Commits the prepared entries up to `end` in order. */
  commitUpTo(end: Sequence, store: StateStore, onCommitted: (entry: Entry) => void): void {
    let announced = this.commitPoint;
    while (this.commitPoint < end) {
      if (this.commitPoint >= announced) {
        const from = this.commitPoint + 1;
        announced = Math.min(end, this.commitPoint + PREFETCHED);
        if (announced > from) store.prefetch(this.prepared.range(from, announced));
      }
      onCommitted(this.commitNext(store));
    }
  }

  /** Commits the next prepared entry and applies its effects. */
  commitNext(store: StateStore): Entry {
    const entry = this.prepared.shift();
    this.commitBallot = entry.ballot;
    this.terms.add(entry);
    if (entry.atMs > this.committedMs) {
      this.dedup.onPause(entry.atMs - this.committedMs);
      this.committedMs = entry.atMs;
    }
    this.dirty = true;
    this.apply(entry, this.written === null ? store : noting(store, this.written));
    return entry;
  }

  /** Applies one committed entry. The effects are the same on every replica and in every replay. */
  private apply(entry: Entry, store: RecordWriter): void {
    const bucket = this.bucketOf(entry.key);
    switch (entry.kind) {
      case EntryKind.Set: {
        const { key, value, version } = entry;
        if (isTransaction(entry)) {
          this.applyTransaction(entry, version, bucket, store);
          this.replaced = 0;
        } else {
          const before = this.put(store, bucket, { key, value: value ?? EMPTY, version });
          this.replaced = before < version && this.cursor === null ? before : 0;
        }
        this.recordResult(entry, bucket, true, 0);
        break;
      }
      case EntryKind.Delete:
        store.remove(bucket, entry.key);
        this.recordResult(entry, bucket, true, 0);
        break;
      case EntryKind.Add:
        this.applyAdd(entry, bucket, store);
        break;
      case EntryKind.Intent:
        this.intents.set(nameIn(entry), entry);
        break;
      case EntryKind.Resolve:
        this.resolve(entry, store);
        break;
      case EntryKind.Forget:
        for (const { key } of entry.transaction?.writes ?? []) this.decisions.delete(key);
        break;
      case EntryKind.Begin:
        this.dedup.sweep(entry.atMs);
        this.recordResult(entry, bucket, false, 0);
        break;
      case EntryKind.Digest:
      case EntryKind.End:
      case EntryKind.Propose:
        this.decisions.set(decisionKey(entry), entry);
        break;
      case EntryKind.Decision:
      case EntryKind.Commit:
        if (isDecision(entry)) {
          this.applyGroup(entry, entry, store);
          this.decisions.set(nameIn(entry), withoutWrites(entry));
        } else if (entry.transaction !== null) {
          const { writes, coordinatorBucket, commit, participants } = entry.transaction;
          this.applyWrites(writes, entry.version, store);
          this.recordResult(entry, coordinatorBucket, commit, participants.length);
        }
        break;
    }
  }

  /** Stores the record, and returns the version that it replaces. */
  private put(store: RecordWriter, bucket: BucketId, record: StoredRecord): Version {
    if (expiryOf(record) > 0 && !isNamed(record.key)) this.expiresInDefault = true;
    return store.put(bucket, record);
  }

  private applyAdd(entry: Entry, bucket: BucketId, store: RecordWriter): void {
    const { key, value, version, client, clientSequence, resolvedBelow, atMs } = entry;
    const record = { key, value: value ?? EMPTY, version };
    const sum = fromDecimal(bare(record)) ?? 0;
    this.put(store, bucket, record);
    const result = {
      version,
      previous: 0,
      revision: 0,
      found: false,
      committed: true,
      participants: 0,
      bucket,
    };
    this.dedup.record(client, clientSequence, resolvedBelow, atMs, withOptional(result, 0, 0, sum));
  }

  /**
   * Call with the entry that was applied last. Returns the version of the value that it replaced; 0
   * if there was none, or if that is unknown because a replay found the write already stored.
   */
  previousOf({ kind, previous }: Entry): Version {
    return kind === EntryKind.Set ? this.replaced : previous;
  }

  private resolve(entry: Entry, store: RecordWriter): void {
    const key = nameIn(entry);
    const intent = this.intents.get(key);
    this.intents.delete(key);
    if (intent !== undefined) this.applyGroup(entry, intent, store);
  }

  /**
   * Applies the outcome of a two-phase commit of a group of transactions. `source` is the entry
   * that has their writes. The results are kept for clients' retries. Every log records the same
   * result for a commit, so that they agree if the logs are merged. Only the coordinator records an
   * abort, because a participant cannot distinguish an abort from a retry in another group.
   */
  private applyGroup(outcome: Entry, source: Entry, store: RecordWriter): void {
    const { writes = [], participants = [] } = source.transaction ?? {};
    const members = membersOf(source);
    const fingerprint = fingerprintOf(nameIn(outcome));
    const isCoordinator = outcome === source;
    for (const [at, own] of byMember(members, writes).entries()) {
      const { client, clientSequence, resolvedBelow, home, deleted, sums } = members[at]!;
      const version = outcome.transaction?.group?.versions[at] ?? 0;
      if (version > 0) this.applyWrites(own, version, store);
      else if (!isCoordinator) continue;
      const plain = {
        version: version || outcome.version,
        previous: 0,
        revision: 0,
        found: false,
        committed: version > 0,
        participants: participants.length,
        bucket: home,
        fingerprint,
      };
      const result = isCoordinator ? withOptional(plain, 0, deleted, 0, sums) : plain;
      this.dedup.record(client, clientSequence, resolvedBelow, outcome.atMs, result);
    }
  }

  private applyTransaction(
    write: TransactionWrite,
    version: Version,
    bucket: BucketId,
    store: RecordWriter,
  ): void {
    try {
      applyTransaction(write, version, bucket, store);
      this.derivedOf(write.key)?.onApplied(write);
    } catch (error) {
      if (!(error instanceof DamagedBucket)) throw error;
      this.derivedOf(write.key)?.drop();
      this.damage = error;
      // The transaction could not be added to a damaged block of the namespace's history. The block
      // is marked as damaged without its old checksum, so that the repair does not accept a copy
      // that lacks this transaction.
      if (error.key !== undefined && isBlock(error.key)) store.put(bucket, damageMark(error.key));
    }
  }

  private applyWrites(writes: readonly EntryWrite[], version: Version, store: RecordWriter): void {
    for (const write of writes) {
      const { key, value } = write;
      const bucket = this.bucketOf(key);
      if (isTransaction(write)) this.applyTransaction(write, version, bucket, store);
      else if (value === null) store.remove(bucket, key);
      else {
        this.put(store, bucket, { key, value, version });
        this.derivedOf(key)?.onApplied(write);
      }
    }
  }

  derivedOf(key: Key): DerivedState | undefined {
    return this.derived.size > 0 && isOrdered(key) ? this.derived.get(placedPart(key)) : undefined;
  }

  /** Drops the derived state of one namespace, or by default of all. */
  dropDerived(only?: Key): void {
    for (const [prefix, derived] of this.derived) {
      if ((only ?? prefix) === prefix && this.derived.delete(prefix)) derived.drop();
    }
  }

  private recordResult(
    entry: Entry,
    bucket: BucketId,
    committed: boolean,
    participants: number,
  ): void {
    const { client, clientSequence, resolvedBelow, atMs, version, revision } = entry;
    const previous = this.previousOf(entry);
    const found = hasFound(entry);
    const plain = { version, previous, revision, found, committed, participants, bucket };
    const result = withOptional(plain, 0, entry.deleted, 0, entry.transaction?.sums);
    this.dedup.record(client, clientSequence, resolvedBelow, atMs, result);
  }

  /** Returns the committed state without the records, for a checkpoint or a snapshot. */
  meta(): ReplicaMeta {
    return {
      buckets: this.buckets,
      sequence: this.commitPoint,
      ballot: this.commitBallot,
      // `version` also counts uncommitted entries. That is harmless, because a replay gives those
      // entries the same versions.
      version: this.version,
      clockMs: this.committedMs,
      life: this.life,
      ...(!this.exact && {
        backfill: { cursor: this.cursor, received: { ...this.received } },
      }),
      ...(this.expiresInDefault && { expiresInDefault: true }),
      dedup: this.dedup.rows(),
      intents: Array.from(this.intents.values()),
      decisions: Array.from(this.decisions.values()),
      origins: this.origins,
      terms: this.terms.all,
      causal: null,
    };
  }

  /** Replaces the state by `meta` (null: empty) and drops the prepared entries. */
  load(meta: ReplicaMeta | null): void {
    this.dropDerived();
    this.runs = [];
    this.written = null;
    this.fetchedUpTo = 0;
    this.list.reset(meta?.sequence ?? 0);
    this.commitBallot = meta?.ballot ?? 0;
    this.highest = meta?.version ?? 0;
    this.matched = this.commitPoint;
    this.committed = this.commitPoint;
    this.dedup.load(meta?.dedup ?? []);
    this.committedMs = meta?.clockMs ?? 0;
    this.life = meta?.life ?? 0;
    this.expiresInDefault = meta?.expiresInDefault ?? false;
    this.exact = this.life === 0;
    this.cursor = meta?.backfill?.cursor ?? null;
    this.received = { records: 0, bytes: 0, ...meta?.backfill?.received };
    this.origins = meta?.origins ?? [];
    const last = termOf(this.id, this.commitBallot, this.commitPoint);
    this.terms = new TermList(this.id, meta?.terms ?? [{ ...last, lastWrite: last.last }]);
    this.intents.clear();
    this.decisions.clear();
    for (const entry of meta?.intents ?? []) {
      this.intents.set(nameIn(entry), entry);
    }
    for (const entry of meta?.decisions ?? []) this.decisions.set(decisionKey(entry), entry);
    this.dirty = true;
  }

  /** Truncates the prepared entries after `sequence`. */
  cutAfter(sequence: Sequence): void {
    this.prepared.cutAfter(sequence);
    this.fetchedUpTo = Math.min(this.fetchedUpTo, sequence);
    if (this.matched > sequence) this.matched = sequence;
  }
}

/** Returns a writer that adds the keys of all writes to `keys`, also of those that fail. */
function noting(store: RecordWriter, keys: Set<Key>): RecordWriter {
  return {
    put(bucket, record) {
      keys.add(record.key);
      return store.put(bucket, record);
    },
    append(bucket, record) {
      keys.add(record.key);
      store.append(bucket, record);
    },
    remove(bucket, key) {
      keys.add(key);
      store.remove(bucket, key);
    },
  };
}
