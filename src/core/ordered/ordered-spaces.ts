import { assert } from '../common/assert.js';
import { Code } from '../common/codes.js';
import type { Key, Sequence } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import {
  type ConditionalWrite,
  type Operation,
  type Refusal,
  Result,
} from '../common/operation.js';
import { isOfBucket, isRead, OperationKind, Gate } from '../common/operation-kinds.js';
import {
  answerAt,
  type Change,
  hasEnded,
  isInFuture,
  type KeyVersion,
  type OrderedAnswer,
  type OrderedRequest,
  type Revision,
  type Space,
} from '../common/ordered.js';
import type { Shares } from '../common/shares.js';
import { WindowMap } from '../common/window-map.js';
import type { Entry, EntryWrite } from '../protocol/entry.js';
import { headOf, type TransactionWrite } from '../records/history-block.js';
import type { DedupResult } from '../protocol/messages.js';
import { countedBytes } from '../protocol/slices.js';
import type { LogHostWith } from '../replication/replication-context.js';
import { isDeleted, isOrdered, namespaceOf, placedPart, SPACE_BYTES } from '../view/namespace.js';
import type { View } from '../view/view.js';
import { ChangeFeed } from './change-feed.js';
import { EmptyRanges } from './empty-ranges.js';
import { FormerVersions } from './former-versions.js';
import { HistoryTrimmer } from './history-trimmer.js';
import { KeyCounts } from './key-counts.js';
import { KeyOperations } from './key-operations.js';
import { Leases } from './leases/leases.js';
import type { OrderedLog } from './ordered-log.js';
import { Leftovers } from './leftovers.js';
import { NewestReader } from './newest-reader.js';
import { RangeReader } from './range-reader.js';
import { RangeReads } from './range-reads.js';
import { Readings } from './readings.js';
import { isChangedBy, rangeQueueOf, ReadSets } from './read-sets.js';
import { BEING_RESTORED, Restores } from './restores.js';
import { SpaceRows } from './space-rows.js';
import type { SpaceWriter } from './space-writer.js';
import {
  type BareOf,
  type Former,
  newestRow,
  packState,
  packRangeTombstone,
  Row,
  skippedTo,
  type RangeTombstone,
} from './rows.js';
import { Sweeps } from './sweeps.js';
import { type Before, partRowsOf, rowsOf } from './transaction-writes.js';
import { OrderedTransactions } from './transactions.js';
import { UncommittedAnswers } from './uncommitted-answers.js';
import { covers, deletes, type RangeList } from '../records/range-lists.js';
import { PROCEED, refuse, type Verdict } from '../protocol/verdict.js';
import type { NeededRow } from '../protocol/outbox.js';
import { coldRowsOf } from './cold-rows.js';

/** A logged transaction until it is committed. */
interface Logged {
  readonly prefix: Key;
  readonly answer: OrderedAnswer;
  readonly answerBytes: number;
  readonly change: Change | null;
  /** For a write of one key: the version that it replaces, or 0. */
  readonly replaced: Revision;
  /** Set if the entry refuses a transaction, because an add has failed. */
  readonly ofAdd?: Refusal;
}

/**
 * The ordered namespaces of one log, at its primary (promises O1, W1, L1). A transaction is judged
 * when it arrives, against the newest logged state, and logs the rows that it changes as one entry.
 */
export class OrderedSpaces implements SpaceWriter {
  readonly rows: SpaceRows;
  private readonly former: FormerVersions;
  private readonly reader: RangeReader;
  readonly readSets: ReadSets;
  private readonly transactions: OrderedTransactions;
  private readonly keys: KeyOperations;
  private readonly newest: NewestReader;
  private readonly counts: KeyCounts;
  private readonly empty = new EmptyRanges();
  private readonly reads: RangeReads;
  private readonly logged = new WindowMap<Logged>();
  readonly answers = new UncommittedAnswers();
  private readonly feed: ChangeFeed;
  private readonly leases: Leases;
  private readonly history: HistoryTrimmer;
  private readonly restores: Restores;
  private readonly sweeps: Sweeps;
  private readonly leftovers: Leftovers;
  /** The namespaces at the last tick. */
  private namespaces: View['namespaces'] | null = null;
  /** When each namespace was first found deleted, monotonic ms. */
  private readonly deletedMs = new Map<Key, number>();

  constructor(
    private readonly log: OrderedLog,
    private readonly host: LogHostWith<
      'requests' | 'integrity' | 'parking' | 'quotas' | 'leaseTimers' | 'caches'
    >,
    bareOf: BareOf,
  ) {
    this.rows = new SpaceRows(
      () => host.store,
      bareOf,
      () => log.commitPoint,
      (prefix) => this.firstRevisionOf(prefix),
      (key) => host.integrity.isLost(key),
    );
    this.former = new FormerVersions(
      this.rows,
      host.caches,
      ({ prefix }) => log.holdsLease && log.spaces.some((one) => one.prefix === prefix),
    );
    this.reader = new RangeReader(host, bareOf, this.rows, this.former);
    this.newest = new NewestReader(this.rows, this.reader, host.caches);
    this.readSets = new ReadSets(host);
    this.feed = new ChangeFeed(this, log, host, this.reader, this.former);
    this.leases = new Leases(this, log, host, this.reader);
    this.history = new HistoryTrimmer(this, log, host);
    this.leftovers = new Leftovers(this, log, this.reader);
    this.sweeps = new Sweeps(this, log, host, this.reader, {
      isDelayed: (space) => this.history.delaysSweep(space),
      onEnded: (space) => this.leftovers.lookAgain(space),
    });
    this.counts = new KeyCounts(this.reader, host, (space) =>
      this.restores.isUnderWay(space) ? null : log.segmentsOf(space),
    );
    const { newest, former, counts, empty } = this;
    const sources = { newest, former, counts, empty };
    const readings = new Readings(this, host, this.reader, sources);
    this.keys = new KeyOperations(this, log, host, this.former, this.leases.queries);
    const { history } = this;
    this.reads = new RangeReads(this, log, host, readings, { ...sources, history });
    this.transactions = new OrderedTransactions(this, log, host, this.reads, this.leases);
    this.restores = new Restores(this, log, host, (space) => {
      this.leases.tables.suspend(space);
      this.counts.forget();
      this.empty.forget();
      // Routes the waiting watchers again, which refuses those of this namespace.
      this.feed.end();
    });
  }

  /** For the gate `coldRows` of `Admission`. */
  coldRows(operation: Operation, space: Space): NeededRow[] {
    return coldRowsOf(operation, space, this.rows, this.former);
  }

  /** The gate `restore` of `Admission`. */
  enter({ ordered }: Operation, space: Space): Verdict {
    if (this.restores.isUnderWay(space) && !passesRestore(ordered)) {
      return refuse(Code.Unavailable, BEING_RESTORED);
    }
    this.skipLostRevisions(space);
    // The gates for space come later, and may refuse the write. A put shows the right to write.
    const mayUseReserve = ordered?.type === 'transact' && ordered.reservePercent !== undefined;
    if (mayUseReserve && ordered.success.some(({ type }) => type === 'put')) {
      this.history.giveWay(space);
    }
    return PROCEED;
  }

  /** Carries out an admitted operation. */
  submit(request: number, operation: Operation, space: Space): void {
    const { kind, ordered } = operation;
    if (ordered !== null) this.carryOut(request, operation, space, ordered);
    else if (isRead(kind)) this.keys.get(request, operation, space);
    else this.keys.write(request, operation, space);
  }

  private firstRevisionOf(prefix: Key): Revision {
    return this.host.view.namespaces.get(namespaceOf(prefix))?.firstRevision ?? 0;
  }

  /** Skips the revisions that were assigned after the copy from which the log continues (D6). */
  private skipLostRevisions(space: Space): void {
    const first = this.firstRevisionOf(space.prefix);
    if (this.rows.knownRevision(space.prefix) >= first) return;
    // The end of a restore skips them.
    if (!this.log.mayAct || this.restores.isUnderWay(space)) return;
    // While the state is damaged, no revision is assigned either.
    this.host.integrity.guarded(() => {
      const state = this.rows.stateOf(space, false);
      if (state.revision >= first) return;
      const written = [{ key: Row.state, value: packState(skippedTo(state, first)) }];
      this.logRows(null, space, written, answerAt(first));
    });
  }

  private carryOut(
    request: number,
    operation: Operation,
    space: Space,
    ordered: OrderedRequest,
  ): void {
    switch (ordered.type) {
      case 'read':
        if (this.awaitsExpired(request, operation, space, ordered)) return;
        this.reads.read(request, operation, space, ordered);
        break;
      case 'transact':
        this.transactions.submit(request, operation, space, ordered);
        break;
      case 'changes':
        if (!this.log.passes(Gate.Lease, request, operation)) return;
        this.feed.watch(request, operation, space, ordered);
        break;
      case 'grant':
        this.leases.grants.grant(request, operation, space, ordered.lease, ordered.ttlMs);
        break;
      case 'renew':
        if (!this.log.passes(Gate.Lease, request, operation)) return;
        this.leases.grants.renew(request, operation, space, ordered.leases);
        break;
      case 'revoke':
        this.leases.endings.revoke(request, operation, space, ordered.lease);
        break;
      case 'leases':
        if (!this.log.passes(Gate.Lease, request, operation)) return;
        this.leases.queries.list(request, operation, space, ordered.after);
        break;
      case 'timeToLive':
        if (!this.log.passes(Gate.Lease, request, operation)) return;
        this.leases.queries.timeToLive(request, operation, space, ordered);
        break;
      case 'compact':
        this.compact(request, operation, space, ordered.revision);
        break;
      case 'restore':
        this.restores.submit(request, operation, space, ordered);
        break;
      case 'follow':
        this.host.requests.refuse(
          request,
          this.log.id,
          Code.Invalid,
          'the request watches hashed keys (`follow`), but the namespace is ordered; send a ' +
            '`changes` request instead',
        );
        break;
    }
  }

  /** A former revision keeps its keys, and none expires during a restore. */
  private awaitsExpired(
    request: number,
    operation: Operation,
    space: Space,
    { range, options }: Extract<OrderedRequest, { type: 'read' }>,
  ): boolean {
    if (options.revision > 0 || this.restores.isUnderWay(space)) return false;
    return this.leases.queries.awaitsExpired(request, operation, space, () => [range]);
  }

  /** Call when the entry is committed, before its waiting requests are answered. */
  onCommitted(entry: Entry): void {
    // Inherited entries are not noted: they commit before this primary reads any row.
    const logged = this.logged.get(entry.sequence);
    if (logged === undefined) return;
    assert(entry.sequence <= this.log.commitPoint, 'reads and watchers see only committed rows');
    const { prefix, change } = logged;
    const writes = entry.transaction?.writes ?? [entry];
    const known = this.rows.knownRevision(prefix);
    this.rows.onCommitted(writes);
    // A restore has skipped revisions, and watchers keep only those that follow each other.
    if (change === null && this.rows.knownRevision(prefix) !== known) this.feed.end();
    if (change !== null) {
      assert(this.rows.isAt(prefix, change.revision), 'revisions are committed one by one');
      if (change.deleted !== undefined) this.newest.forget(prefix);
      this.newest.onCommitted(prefix, change);
      this.feed.onCommitted(prefix, change);
    }
    this.host.integrity.guarded(() => this.leases.onCommitted(prefix));
    this.sweeps.onCommitted(prefix, change?.deleted !== undefined);
  }

  /** Returns the answer to the operation that logged the entry, once it is committed. */
  answerTo({ sequence, transaction }: Entry, operation: Operation, bucket: number): Result | null {
    const logged = this.logged.get(sequence);
    if (logged === undefined) return null;
    const space = spaceOf(operation, bucket);
    const { answer } = logged;
    if (operation.ordered === null)
      return this.keys.written(operation, space, answer, logged.replaced, logged.change !== null);
    const isEmpty = transaction?.commit === false;
    const refusal = isEmpty ? this.refusalOf(space, operation.ordered, answer.revision) : null;
    if (refusal !== null) return refusal;
    // Another request with the same number must not get keys that were not checked for it (S2).
    const isAlike = operation.ordered.type === 'transact' && logged.prefix === space.prefix;
    if (isAlike && logged.ofAdd) return Result.aborted(this.host, space.bucket, logged.ofAdd);
    return this.resultOf(space, isAlike ? answer : { ...answer, results: [] });
  }

  /** Returns the stored keys that an entry lists as changed; undefined if it is no transaction. */
  keysChangedBy({ sequence }: Entry): Key[] | undefined {
    const logged = this.logged.get(sequence);
    return logged?.change?.versions.map(({ key }) => logged.prefix + key);
  }

  /** Call after the requests that waited for the entry are answered. */
  forget({ sequence }: Entry): void {
    const logged = this.logged.get(sequence);
    if (logged !== undefined) this.answers.add(logged.prefix, -logged.answerBytes);
    this.logged.delete(sequence);
  }

  get shares(): Shares[] {
    return [this.reader.underWay];
  }

  get quiet(): boolean {
    return !this.feed.isWatched && this.log.spaces.length === 0 && !this.leases.tables.any;
  }

  get hasLeases(): boolean {
    return this.leases.tables.any;
  }

  tick(): void {
    this.feed.tick();
    this.rows.tick();
    this.former.tick();
    this.leases.tables.dropDeleted();
    this.forgetDeleted();
    if (!this.log.mayAct) return;
    // Damage stops only one kind of work in one namespace.
    for (const space of this.log.spaces) {
      this.host.integrity.guarded(() => {
        if (this.restores.isUnderWay(space)) return;
        this.skipLostRevisions(space);
        this.host.integrity.guarded(() => this.leases.tick(space));
        this.host.integrity.guarded(() => this.leftovers.tick(space));
        this.history.tick(space);
      });
    }
    this.sweeps.tick();
  }

  /** Frees the caches of deleted namespaces, and the rest once no request can still need it. */
  private forgetDeleted(): void {
    const { host, rows } = this;
    const { view, now } = host;
    if (view.namespaces === this.namespaces) return;
    this.namespaces = view.namespaces;
    for (const prefix of rows.prefixes) {
      if (!isDeleted(view, namespaceOf(prefix))) continue;
      this.newest.forget(prefix);
      this.feed.forget(prefix);
      const sinceMs = this.deletedMs.getOrInsert(prefix, now);
      if (now - sinceMs < LIMITS.timeoutMs || rows.pendingIn({ bucket: 0, prefix }) > 0) continue;
      const { history, restores, sweeps, leftovers } = this;
      for (const part of [rows, history, restores, sweeps, leftovers]) part.forget(prefix);
      this.deletedMs.delete(prefix);
    }
  }

  /** See `StorageServer.verify`. */
  verify(): void {
    this.rows.verify();
    this.leases.verify();
  }

  end(): void {
    this.feed.end();
    this.leases.tables.end();
    this.restores.end();
    this.sweeps.end();
    this.leftovers.end();
    this.rows.clear();
    this.former.forget();
    this.newest.end();
    this.counts.forget();
    this.empty.forget();
    this.readSets.clear();
    this.logged.clear();
    this.answers.clear();
  }

  /** True if a `setr` waits, because the lease of its lock has expired. */
  awaitsLockEnd(request: number, operation: Operation, lock: Key, bucket: number): boolean {
    const space = { bucket, prefix: lock.slice(0, SPACE_BYTES) };
    if (this.restores.isUnderWay(space)) return false;
    return this.leases.queries.awaitsExpired(request, operation, space, lock.slice(SPACE_BYTES));
  }

  /** True while the newest logged state has the key of the lock: see `lockOf`. */
  isHeld({ key, ifVersion: created }: ConditionalWrite, bucket: number): boolean {
    const space = { bucket, prefix: key.slice(0, SPACE_BYTES) };
    if (this.restores.isUnderWay(space)) return false;
    return this.rows.bareVersionOf(space, key.slice(SPACE_BYTES), false)?.created === created;
  }

  /** Answers a retry of a logged request as the first attempt was answered (D4). */
  answerAgain(request: number, operation: Operation, bucket: number, known: DedupResult): void {
    const space = spaceOf(operation, bucket);
    const { ordered } = operation;
    if (ordered === null) {
      try {
        this.host.requests.answer(request, this.keys.recalled(operation, space, known));
      } catch (error) {
        const { integrity } = this.host;
        integrity.onDamaged(integrity.note(error), request, operation, this.log.id, true);
      }
      return;
    }
    if (ordered.type === 'transact') {
      this.transactions.answerAgain(request, operation, space, ordered, known);
      return;
    }
    const { revision, committed } = known;
    const refusal = committed ? null : this.refusalOf(space, ordered, revision);
    const leases = ordered.type === 'grant' ? [{ lease: ordered.lease, ttlMs: ordered.ttlMs }] : [];
    const succeeded = committed || !(ordered.type === 'restore' && ordered.isLast);
    const result = refusal ?? this.resultOf(space, answerAt(revision, { leases, succeeded }));
    this.host.requests.answer(request, result);
  }

  /**
   * Returns the refusal that an entry without rows stands for, which was logged at this revision.
   * Null for requests whose refusals are not logged.
   */
  private refusalOf(space: Space, ordered: OrderedRequest, revision: Revision): Result | null {
    const refusal = (code: Code, detail: string, version = 0): Result =>
      Object.assign(Result.from(this.host, space.bucket, code), { detail, version });
    if (ordered.type === 'grant')
      return refusal(Code.LeaseExists, `lease ${ordered.lease} exists already`);
    if (ordered.type === 'revoke') return refusal(Code.LeaseEnded, hasEnded(ordered.lease));
    if (ordered.type !== 'compact') return null;
    if (ordered.revision > revision) {
      return refusal(Code.FutureRevision, isInFuture(ordered.revision, revision), revision);
    }
    const { compacted } = this.rows.stateOf(space, true);
    const why = `the history before revision ${compacted} is already deleted (compacted)`;
    return refusal(Code.Compacted, why, compacted);
  }

  logRefusal(request: number, operation: Operation, space: Space, ofAdd?: Refusal): void {
    const { revision } = this.rows.stateOf(space, false);
    const entry = this.logRows(operation, space, [], answerAt(revision));
    if (ofAdd) this.logged.set(entry.sequence, { ...this.logged.get(entry.sequence)!, ofAdd });
    this.log.awaits(entry.sequence, request, operation, 'written');
  }

  uncommittedIn(space: Space, most: number): ReadonlyMap<Key, KeyVersion> | undefined {
    const { rows, log } = this;
    const versions = new Map<Key, KeyVersion>();
    const last = rows.pendingIn(space);
    let { revision } = rows.stateOf(space, true);
    let left = most - Math.max(0, last - log.commitPoint);
    for (let sequence = log.commitPoint + 1; sequence <= last && left >= 0; sequence += 1) {
      const logged = this.logged.get(sequence);
      if (logged?.prefix !== space.prefix || logged.change === null) continue;
      if (logged.change.deleted !== undefined) return undefined;
      revision += 1;
      left -= logged.change.versions.length;
      for (const version of logged.change.versions) versions.set(version.key, version);
    }
    return revision === rows.stateOf(space, false).revision && left >= 0 ? versions : undefined;
  }

  pendingIn(space: Space, ranges: RangeList): Sequence {
    for (let at = this.rows.pendingIn(space); at > this.log.commitPoint; at -= 1) {
      const { prefix, change } = this.logged.get(at) ?? {};
      if (prefix === space.prefix && change && isChangedBy(ranges, change)) return at;
    }
    return 0;
  }

  release(space: Space, request: number): void {
    if (this.readSets.end(space, request) !== null) this.onFree(space);
  }

  onFree(space: Space): void {
    // Removals of leases come first, because requests may follow each other without a pause.
    this.leases.endings.onFree(space);
    this.host.parking.retry(this.log.id, [space.prefix, rangeQueueOf(space)]);
  }

  write(
    operation: Operation | null,
    space: Space,
    versions: readonly KeyVersion[],
    answer: Partial<OrderedAnswer> = {},
    more: readonly EntryWrite[] = [],
    former?: Former | null,
  ): Entry {
    const { prefix } = space;
    if (former === undefined && this.rows.stateOf(space, false).rangeTombstone !== null) {
      // The history of each key has its deletion before its next version.
      this.sweep(
        space,
        versions.map(({ key }) => key),
      );
    }
    const before = this.before(space, former);
    const written = rowsOf(versions, before, this.host.wallMs);
    for (const { key, value } of more) written.push({ key: prefix + key, value });
    const { block } = headOf(written[0] as TransactionWrite);
    const change = { revision: before.state.revision + 1, versions, block };
    const replaced = former && former.created > 0 ? former.revision : 0;
    const whole = answerAt(change.revision, answer);
    return this.logStored(operation, space, written, whole, change, replaced);
  }

  writeWithRanges(
    operation: Operation | null,
    space: Space,
    versions: readonly KeyVersion[],
    large: Partial<RangeTombstone> & Pick<RangeTombstone, 'ranges' | 'counts'>,
    answer: Partial<OrderedAnswer> = {},
    more: readonly EntryWrite[] = [],
  ): Entry {
    const { prefix, user = '' } = space;
    const { ranges } = large;
    const before = this.before(space);
    assert(before.state.rangeTombstone === null, 'a namespace has one range tombstone at a time');
    const revision = before.state.revision + 1;
    const written = rowsOf(versions, before, this.host.wallMs, ranges);
    const tombstone = {
      key: Row.rangeTombstone,
      value: packRangeTombstone({ user, ...large, revision }),
    };
    for (const { key, value } of [tombstone, ...more]) {
      written.push({ key: prefix + key, value });
    }
    const { block } = headOf(written[0] as TransactionWrite);
    const change = { revision, versions, block, deleted: ranges };
    return this.logStored(operation, space, written, answerAt(revision, answer), change);
  }

  sweep(space: Space, named: readonly Key[]): Entry | null {
    const { rows, host } = this;
    const { rangeTombstone, revision } = rows.stateOf(space, false);
    if (rangeTombstone === null) return null;
    const keys = Array.from(new Set(named)).filter((key) => {
      const former = covers(rangeTombstone.ranges, key)
        ? rows.formerOf(space, newestRow(key))
        : null;
      if (former === null || former.created === 0 || former.revision >= rangeTombstone.revision)
        return false;
      return deletes(rangeTombstone.ranges, key, former.lease);
    });
    if (keys.length === 0) return null;
    const written = partRowsOf(keys, this.before(space), this.host.wallMs);
    const entry = this.logStored(null, space, written, answerAt(revision), null);
    this.history.onPart(space, written[0]!.value!.length);
    const { lease = 0 } = rangeTombstone.ranges[0]!;
    host.outbox.deleted({
      cause:
        lease === 0
          ? 'DeleteRange'
          : rangeTombstone.isExpiry === true
            ? 'ExpireLease'
            : 'RevokeLease',
      user: rangeTombstone.user,
      keys: keys.map((key) => space.prefix + key),
      revision: rangeTombstone.revision,
      lease,
      isSwept: true,
    });
    return entry;
  }

  awaitSweep(request: number, operation: Operation, { prefix }: Space): void {
    const why = 'the server is still removing the keys of an earlier large delete';
    this.sweeps.hurry(prefix);
    const damage = this.sweeps.stuckAt(prefix);
    if (damage !== null) this.host.integrity.onDamaged(damage, request, operation, this.log.id);
    else this.host.parking.add(request, operation, this.log.id, Code.Unavailable, why, prefix);
  }

  /** `former`: see `write`. */
  private before(space: Space, former?: Former | null): Before {
    const { rows } = this;
    return {
      prefix: space.prefix,
      state: rows.stateOf(space, false),
      historyBytes: this.host.view.namespaces.get(namespaceOf(space.prefix))?.history?.bytes,
      formerOf: (name) => (former === undefined ? rows.formerOf(space, name) : former),
      leaseOf: (lease) => rows.leaseOf(space, lease),
    };
  }

  logRows(
    operation: Operation | null,
    space: Space,
    written: readonly EntryWrite[],
    answer: OrderedAnswer,
  ): Entry {
    const stored = written.map(({ key, value }) => ({ key: space.prefix + key, value }));
    return this.logStored(operation, space, stored, answer, null);
  }

  /** `change`: null if the rows are no transaction. */
  private logStored(
    operation: Operation | null,
    space: Space,
    stored: readonly EntryWrite[],
    answer: OrderedAnswer,
    change: Change | null,
    replaced: Revision = 0,
  ): Entry {
    const { prefix } = space;
    const entry = this.log.logRows(operation, prefix, stored, answer.revision);
    this.rows.onLogged(entry, space, stored);
    if (stored.length > 1) this.leases.tables.onWritten(space, stored);
    if (change !== null) {
      const { revision } = this.rows.stateOf(space, false);
      assert(revision === change.revision, 'each logged transaction raises the revision by one');
      this.readSets.onLogged(prefix, change);
    }
    const answerBytes = answer.results.reduce((sum, one) => sum + countedBytes(one.versions), 0);
    this.logged.set(entry.sequence, { prefix, answer, answerBytes, change, replaced });
    this.answers.add(prefix, answerBytes);
    return entry;
  }

  private compact(request: number, operation: Operation, space: Space, before: Revision): void {
    const state = this.rows.stateOf(space, false);
    if (before > state.revision || before <= state.compacted) {
      this.logRefusal(request, operation, space);
      return;
    }
    const entry = this.history.drop(operation, space, before);
    this.log.awaits(entry.sequence, request, operation, 'written');
  }

  answer(request: number, space: Space, answer: OrderedAnswer, hasMore = false): void {
    this.host.requests.answer(request, this.resultOf(space, answer, hasMore));
  }

  private resultOf({ bucket }: Space, answer: OrderedAnswer, hasMore = false): Result {
    const result = Result.read(this.host, bucket, null, answer.revision);
    result.more = hasMore;
    result.ordered = answer;
    return result;
  }
}

/** True for the operations of ordered namespaces. */
export function isForOrdered({ key, kind }: Operation): boolean {
  // The key of a scan is only where it begins. That of a `setr` may be the lock that it needs.
  return isOrdered(key) && !isOfBucket(kind) && kind !== OperationKind.SetR;
}

/** Counts are answered during a restore, because the list of all namespaces has them. */
function passesRestore(ordered: OrderedRequest | null): boolean {
  return ordered?.type === 'restore' || (ordered?.type === 'read' && ordered.options.countOnly);
}

export function spaceOf({ key, identity }: Operation, bucket: number): Space {
  return { bucket, prefix: placedPart(key), user: identity };
}
