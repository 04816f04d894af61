import { assert } from '../common/assert.js';
import { Code } from '../common/codes.js';
import { met, UNKNOWN } from '../common/condition.js';
import { fromDecimal, sumOf, toDecimal } from '../common/decimal.js';
import type { BucketId } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import { OperationKind, Gate } from '../common/operation-kinds.js';
import {
  changesOf,
  type ConditionalWrite,
  ConditionKind,
  type Operation,
  type Refusal,
  type StoredRecord,
  Result,
  sizeOf,
  LOCK_LOST,
  withoutChecks,
} from '../common/operation.js';
import { type Entry, type EntryDetails, EntryKind } from '../protocol/entry.js';
import type { DedupResult } from '../protocol/messages.js';
import { bare, unstamped, isStamped } from '../records/stored-value.js';
import type { Primary } from '../replication/primary.js';
import type { LogHostWith } from '../replication/replication-context.js';
import { bucketOf } from '../view/key-location.js';
import { logOf } from '../view/log-layout.js';
import { AbsentKeys } from './absent-keys.js';
import { recalled, writtenBy } from './answers.js';
import { Clears } from './clears.js';
import { writesIn } from './entry-changes.js';
import type { Expiry } from './expiry.js';
import type { HashedLog } from './hashed-log.js';
import { type HashedRecords, renewed } from './hashed-records.js';
import { LogFeed } from './log-feed.js';
import { Scans } from './scans.js';
import { partResult, TOO_MUCH, withoutValue } from './snapshot-reads.js';

const EMPTY = new Uint8Array(0);

/**
 * Executes admitted operations on the hashed keys of one log, as `OrderedSpaces` does for ordered
 * keys. Reads see only committed entries. The condition of a write also sees uncommitted ones,
 * because the write will be applied after them. A result that depends on an uncommitted entry is
 * sent when that entry commits.
 */
export class HashedKeys {
  readonly feed: LogFeed;
  readonly clears: Clears;
  private readonly scans: Scans;
  private readonly expiry: Expiry;
  private readonly absent: AbsentKeys;

  constructor(
    private readonly primary: Primary,
    private readonly serving: HashedLog,
    private readonly records: HashedRecords,
    private readonly host: LogHostWith<'requests' | 'integrity' | 'running' | 'history' | 'caches'>,
  ) {
    this.expiry = records.expiry;
    this.absent = new AbsentKeys(primary.state.commitPoint, primary.state.buckets.length);
    this.scans = new Scans(primary, serving.admission, records, host);
    this.clears = new Clears(primary, serving, records, host);
    this.feed = new LogFeed(primary, serving, host);
  }

  submit(request: number, operation: Operation, bucket: BucketId): void {
    switch (operation.kind) {
      case OperationKind.Get:
      case OperationKind.ConfirmedGet:
        return this.get(request, operation, bucket);
      case OperationKind.ScanLog:
        return this.scans.scan(request, operation);
      case OperationKind.Count:
        return this.scans.count(request, operation);
      case OperationKind.GetR:
        return this.getr(request, operation);
      case OperationKind.Set:
      case OperationKind.Delete:
        return this.write(request, operation);
      case OperationKind.SetR:
        return this.setr(request, operation);
      case OperationKind.Add:
        return this.add(request, operation);
      case OperationKind.Expire:
        return this.expire(request, operation);
      case OperationKind.Clear:
        return this.clears.submit(request, operation);
      case OperationKind.Follow:
        return this.feed.submit(request, operation);
      // Not reached: these kinds go to `OrderedSpaces` or to `LogSnapshots`.
      case OperationKind.OrderedRead:
      case OperationKind.OrderedWrite:
      case OperationKind.Snapshot:
        break;
      default:
        operation.kind satisfies never;
    }
  }

  private get(request: number, operation: Operation, bucket: BucketId): void {
    // `peek` does not copy the record, which is safe because the answer is encoded at once.
    const record = this.host.store.peek(bucket, operation.key);
    if (record === undefined) {
      this.host.requests.answer(request, Result.from(this.host, bucket));
      return;
    }
    const value = operation.keysOnly ? EMPTY : bare(record);
    const result = Result.read(this.host, bucket, value, record.version);
    if (isStamped(record.value)) {
      if (this.records.awaitsEnd(request, operation, [record], 'again')) return;
      result.ttlMs = this.expiry.ttlOf(record);
    }
    this.host.requests.answer(request, result);
  }

  /** Reads several keys of this log atomically, within one step of the state machine. */
  private getr(request: number, operation: Operation): void {
    const { keys = [] } = operation.reads ?? {};
    const { host, primary } = this;
    const { state } = primary;
    const stored: StoredRecord[] = [];
    let bytes = 0;
    let deletes = 0;
    for (const key of keys) {
      const record = state.recordOf(key, host.store);
      if (record === undefined) {
        deletes = Math.max(deletes, this.absent.stampOf(key));
        continue;
      }
      stored.push(record);
      bytes += sizeOf([unstamped(record)]);
      if (bytes > LIMITS.getrBytes) break;
    }
    if (this.records.awaitsEnd(request, operation, stored, 'again')) return;
    if (bytes > LIMITS.getrBytes) {
      host.requests.refuse(request, state.id, Code.TooLarge, TOO_MUCH);
      return;
    }
    const records = stored.map(operation.keysOnly ? withoutValue : unstamped);
    const place = state.bucketOf(operation.key);
    const from = { epoch: host.view.epoch, bucket: place, server: host.self };
    host.requests.answer(request, partResult(records, { deletes, ballot: primary.ballot }, from));
  }

  private write(request: number, operation: Operation): void {
    // If the key's value has expired, logs its delete first. `guarded` ignores a damaged record
    // here, because an unconditional set may overwrite it. A write that needs the record reads it
    // again below, and fails there.
    if (this.expiry.mayBeDue(operation.key)) {
      this.host.integrity.guarded(() => this.records.endWhatIsDue([operation.key]));
    }
    const deletes = operation.kind === OperationKind.Delete;
    const condition = this.conditionOf(operation);
    const isPlain = condition === ConditionKind.None;
    const current = isPlain
      ? deletes
        ? this.records.deleted(operation.key)
        : UNKNOWN
      : this.records.current(operation.key);
    if (!met(condition, operation.ifVersion, current)) {
      const why =
        condition === ConditionKind.IfAbsent
          ? 'the key exists'
          : `the key's version is ${current.version}, not ${operation.ifVersion}`;
      this.refuseFor(request, operation, Code.ConditionNotMet, why, current);
      return;
    }
    // Even a delete of an absent key is logged. That records its result, so that a late retry
    // cannot delete a value that is written later (D4).
    const previous = deletes && current.exists ? current.version : 0;
    const kind = deletes ? EntryKind.Delete : EntryKind.Set;
    const { key, ttlMs } = operation;
    const value = deletes ? null : this.expiry.stamped(key, operation.value ?? EMPTY, ttlMs);
    this.logWrite(request, operation, kind, value, deletes ? { previous } : null);
  }

  /**
   * Returns the condition to check. `IfMissing` means "write if the key is absent or its value is
   * damaged beyond repair". So it becomes `None` for such a value, and `IfAbsent` otherwise.
   */
  private conditionOf({ key, condition }: Operation): ConditionKind {
    if (condition !== ConditionKind.IfMissing) return condition;
    if (this.records.isLost(key, false)) return ConditionKind.None;
    // The result is unused: this read throws if the value is damaged. The check of the condition
    // would not notice that, because it does not load a large value.
    this.records.newest(key);
    return ConditionKind.IfAbsent;
  }

  /**
   * Adds to a counter. The entry holds the new total, not the increment, so every replica stores
   * the same value, and a retry can be answered with that total.
   */
  private add(request: number, operation: Operation): void {
    const { key, ttlMs } = operation;
    const newest = this.records.newest(key);
    // An expired value counts as absent. The add's entry overwrites it, so no delete is logged
    // first.
    const record = newest !== undefined && !this.expiry.isDue(newest) ? newest : null;
    const ifNotNegative = operation.condition === ConditionKind.IfNotNegative;
    const sum = sumOf(record && bare(record), fromDecimal(operation.value) ?? 0, ifNotNegative);
    if (typeof sum !== 'number') {
      // If the value has expired, the refusal may tell the client so. Its delete is therefore
      // logged first, so that a later primary with a slower clock cannot return it again (TTL).
      this.records.endWhatIsDue([key]);
      this.refuseFor(request, operation, sum.code, sum.detail);
      return;
    }
    const text = toDecimal(sum);
    const value = record === null ? this.expiry.stamped(key, text, ttlMs) : renewed(record, text);
    this.logWrite(request, operation, EntryKind.Add, value);
  }

  /**
   * Changes a key's TTL. Logs the value again with the new expiry time, so watchers and replicas
   * see a set.
   */
  private expire(request: number, operation: Operation): void {
    const { key, ttlMs } = operation;
    this.records.endWhatIsDue([key]);
    const record = this.records.newest(key);
    // Logs an entry even for an absent key. It records the result, so that a late retry cannot
    // change a value that is written later (D4).
    if (record === undefined) this.logWrite(request, operation, EntryKind.Delete, null);
    else {
      const value = this.expiry.livingFor(key, bare(record), ttlMs);
      this.logWrite(request, operation, EntryKind.Set, value, { previous: record.version });
    }
  }

  /** Starts a transaction. This server is the primary of the log that has its first key. */
  private setr(request: number, operation: Operation): void {
    const { admission, coordinator } = this.serving;
    if (this.serving.awaitsLockEnd(request, operation)) return;
    const { id } = this.primary.state;
    const { view, running } = this.host;
    const isHere = changesOf(operation).every(
      ({ key }) => logOf(bucketOf(key, view), running) === id,
    );
    if (isHere) this.commit(request, operation);
    else if (admission.passes(Gate.Ending, request, operation))
      coordinator.start(request, operation);
  }

  /**
   * Commits a transaction that writes only to this log. It needs no two-phase commit, because one
   * entry commits or refuses all of it. It holds no locks while it waits for keys, so it cannot
   * deadlock.
   */
  private commit(request: number, operation: Operation): void {
    const { serving } = this;
    const { state } = this.primary;
    const first = operation.key;
    const asked = changesOf(operation);
    const keys = asked.map(({ key }) => key);
    if (!serving.admission.passes(Gate.Lock | Gate.Pause, request, operation)) return;
    const changes = withoutChecks(asked);
    const excess = serving.replaced.excessOf(changes);
    const fits = excess === '';
    if (fits) this.records.endWhatIsDue(keys);
    const abort: Refusal | null = fits
      ? this.abortOf(operation, asked)
      : { code: Code.TooLarge, detail: excess };
    const commit = abort === null;
    const writes = commit ? this.records.stored(changes) : [];
    const sums = commit ? this.records.sumsIn(changes, writes) : undefined;
    const version = state.version + 1;
    const home = state.bucketOf(first);
    const plain = { coordinatorBucket: home, participants: [home], writes, commit, detail: '' };
    const outcome = commit ? sums && { sums } : { detail: abort.detail, refusal: abort.code };
    const body = outcome ? { ...plain, ...outcome } : plain;
    const details = commit ? { deleted: this.records.deletedBy(changes) } : null;
    const key = abort?.key ?? first;
    const entry = serving.log(EntryKind.Commit, version, details, operation, key, null, body);
    serving.answerAtCommit(request, operation, entry);
  }

  /**
   * Returns why the transaction must abort: its client has lost the lock that it names, or a step
   * cannot be done. Otherwise null.
   */
  private abortOf(operation: Operation, asked: readonly ConditionalWrite[]): Refusal | null {
    if (this.serving.hasLost(operation)) return { code: Code.LockLost, detail: LOCK_LOST };
    for (const step of asked) {
      const refusal = this.records.unmet(step);
      if (refusal !== null) return refusal;
    }
    return null;
  }

  /** Logs the entry of a write, and answers the write once that is committed. */
  private logWrite(
    request: number,
    operation: Operation,
    kind: EntryKind,
    value: Uint8Array | null,
    details: EntryDetails | null = null,
  ): void {
    const { primary } = this;
    const { participant } = this.serving;
    assert(primary.ready, 'a new primary takes no write before its takeover is over');
    assert(primary.writable, 'a write is logged only with enough replicas, in an open log');
    assert(participant.locks.holder(operation.key) === undefined, 'a locked key is not written');
    const version = primary.state.version + 1;
    const entry = this.serving.log(kind, version, details, operation, operation.key, value, null);
    this.serving.answerAtCommit(request, operation, entry);
  }

  /**
   * Refuses a write because of its key's current value or version. If that comes from an
   * uncommitted entry, the refusal is sent when the entry commits.
   */
  private refuseFor(
    request: number,
    operation: Operation,
    code: Code,
    why: string,
    current = this.records.current(operation.key),
  ): void {
    const { admission } = this.serving;
    if (current.sequence === 0 && !admission.passes(Gate.Lease, request, operation)) return;
    const bucket = this.primary.state.bucketOf(operation.key);
    const result = Result.from(this.host, bucket, code);
    result.version = current.version;
    result.detail = why;
    if (current.sequence === 0) this.host.requests.answer(request, result);
    else this.serving.waits.add(current.sequence, request, operation, result);
  }

  /** Returns the answer to the write that logged the entry, once it is committed. */
  answerTo(entry: Entry, operation: Operation): Result {
    const result = writtenBy(entry, operation, this.primary.state, this.host);
    const { kind, key, value, version } = entry;
    if (kind === EntryKind.Add) {
      result.ttlMs = this.expiry.ttlOf({ key, value: value ?? EMPTY, version });
    }
    return result;
  }

  /** Answers the retry of a write. For an add, the answer has the key's current TTL. */
  answerAgain(request: number, operation: Operation, bucket: BucketId, first: DedupResult): void {
    const { host } = this;
    const { kind, key } = operation;
    const result = recalled(first, kind, bucket, host);
    if (kind === OperationKind.Add) {
      host.integrity.guarded(() => {
        const record = this.primary.state.headOf(key, host.store);
        // If the key no longer exists, reports a TTL of 1 ms, because 0 would mean that it never
        // expires.
        result.ttlMs = record === undefined ? 1 : this.expiry.ttlOf(record);
      });
    }
    host.requests.answer(request, result);
  }

  onCommitted(entry: Entry): void {
    const { kind } = entry;
    const { Delete, Resolve, Commit } = EntryKind;
    if (kind === Delete || kind === Resolve || kind === Commit) {
      const intent = kind === Resolve ? this.serving.participant.intentOf(entry) : null;
      this.absent.onCommitted(writesIn(entry, intent));
    }
    this.feed.onCommitted(entry);
  }
}
