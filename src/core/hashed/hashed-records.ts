import { violated } from '../common/assert.js';
import { Code } from '../common/codes.js';
import { type Current, met } from '../common/condition.js';
import { fromDecimal, sumOf, toDecimal } from '../common/decimal.js';
import type { Key, Version } from '../common/ids.js';
import { isOfBucket, OperationKind, Gate } from '../common/operation-kinds.js';
import {
  type ConditionalWrite,
  ConditionKind,
  type Draft,
  isAdd,
  type Operation,
  type Refusal,
  type StoredRecord,
  type Result,
  KEPT_TTL,
} from '../common/operation.js';
import { type Entry, EntryKind, NO_REQUEST, type EntryWrite } from '../protocol/entry.js';
import { bare, expiryOf, withExpiry } from '../records/stored-value.js';
import type { Primary } from '../replication/primary.js';
import type { HostWith } from '../protocol/server-context.js';
import { FETCH_BYTES, type NeededRow } from '../protocol/outbox.js';
import { hasBucket } from '../view/bucket-spans.js';
import { bucketOf } from '../view/key-location.js';
import { plainKey } from '../view/namespace.js';
import { failedAdd, unmetVersion } from '../view/unmet-condition.js';
import type { Counters } from '../transactions/served-log.js';
import { logsPrevious } from './replaced-values.js';
import { Expiry } from './expiry.js';
import type { HashedLog } from './hashed-log.js';
import { type PreparedKey, UncommittedKeys } from './uncommitted-keys.js';

const EMPTY = new Uint8Array(0);
/** A lost record. Watches report only a delete that replaces a version, so it counts as 1. */
const LOST: Current = { exists: true, version: 1, sequence: 0 };

/** The hashed keys of a log as all logged entries leave them, and the deletes of expired ones. */
export class HashedRecords {
  readonly expiry: Expiry;
  private readonly prepared = new UncommittedKeys();

  constructor(
    private readonly primary: Primary,
    private readonly serving: HashedLog,
    private readonly host: HostWith<'requests' | 'integrity'>,
  ) {
    this.expiry = new Expiry(primary, host);
  }

  /** Returns the record that all logged entries leave, committed or not. `isHead`: see `headOf`. */
  newest(key: Key, isHead = false): StoredRecord | undefined {
    const { state } = this.primary;
    const prepared = this.preparedOf(key);
    const { store } = this.host;
    if (prepared === undefined)
      return isHead ? state.headOf(key, store) : state.recordOf(key, store);
    const { exists, sequence, version } = prepared;
    return exists ? writtenIn(state.prepared.get(sequence)!, key, version) : undefined;
  }

  current(key: Key): Current {
    const prepared = this.preparedOf(key);
    if (prepared !== undefined) return prepared;
    const record = this.primary.state.headOf(key, this.host.store);
    return { exists: record !== undefined, version: record?.version ?? 0, sequence: 0 };
  }

  /** Like `current`, for a key that is to be deleted, which also works if it is lost. */
  deleted(key: Key): Current {
    return this.isLost(key, true) ? LOST : this.current(key);
  }

  /** True if the newest record of the key is lost: see `Integrity.isLost`. */
  isLost(key: Key, isHead: boolean): boolean {
    return this.host.integrity.isLost(key, isHead) && this.preparedOf(key) === undefined;
  }

  /** Returns undefined if no prepared entry writes the key. */
  private preparedOf(key: Key): PreparedKey | undefined {
    return this.prepared.get(key, this.primary.state.prepared);
  }

  /** Returns the rows of this log that must be fetched for an operation. */
  coldRows(operation: Operation): NeededRow[] {
    const { kind, key, reads, writes } = operation;
    if (isOfBucket(kind)) return [];
    if (writes !== null) return this.coldForWrites(writes);
    if (kind === OperationKind.Set || kind === OperationKind.Delete)
      return this.coldForWrites([operation]);
    const { store } = this.host;
    const cold: NeededRow[] = [];
    let bytes = 0;
    for (const one of reads?.keys ?? [key]) {
      const row = { bucket: this.primary.state.bucketOf(one), key: one, isHead: false };
      if (!store.warm(row)) cold.push(row);
      else if (reads !== null) {
        this.host.integrity.guarded(
          () => (bytes += store.peek(row.bucket, one)?.value.length ?? 0),
        );
      }
      // Such a getr is refused before it reads the rest.
      if (bytes > FETCH_BYTES) break;
    }
    return cold;
  }

  /** Like `coldRows`. Ignores the keys of other logs. */
  coldForWrites(writes: readonly (Partial<ConditionalWrite> & { key: Key })[]): NeededRow[] {
    const { store, view } = this.host;
    const cold: NeededRow[] = [];
    for (const write of writes) {
      const { key, condition, ttlMs } = write;
      const bucket = bucketOf(key, view);
      const isKept = condition === ConditionKind.KeepsValue || ttlMs === KEPT_TTL;
      const isRead = isKept || condition === ConditionKind.IfMissing || isAdd(write);
      const readsValue = isRead || logsPrevious(key, view);
      const row = { bucket, key, isHead: !(readsValue && store.isSlow) };
      if (hasBucket(this.primary.state.buckets, bucket) && !store.warm(row)) cold.push(row);
    }
    return cold;
  }

  /** Returns why a step of a transaction cannot be done, or null. Throws DamagedBucket. */
  unmet(step: ConditionalWrite, counters?: Counters): Refusal | null {
    const { key, condition, ifVersion } = step;
    // A write without a condition reads nothing, so it can also replace a record that is damaged
    // beyond repair (D7).
    if (condition === ConditionKind.None) return null;
    if (isAdd(step)) {
      const sum = sumAfter(counters?.get(key) ?? this.newest(key), step);
      if (typeof sum === 'number') return null;
      return { code: sum.code, detail: failedAdd(plainKey(key), sum.detail), key };
    }
    const current = this.current(key);
    if (met(condition, ifVersion, current)) return null;
    const detail = unmetVersion(plainKey(key), current, ifVersion);
    return { code: Code.ConditionNotMet, detail, key };
  }

  /** Returns what the log stores for the writes of a transaction, none of which is `unmet`. */
  stored(writes: readonly ConditionalWrite[], counters?: Counters): readonly EntryWrite[] {
    return writes.map((one) =>
      isAdd(one) ? this.storedSum(one, counters) : this.storedWrite(one),
    );
  }

  /** Returns the sums of the adds among the writes; undefined if there are none. */
  sumsIn(writes: readonly ConditionalWrite[], stored: readonly EntryWrite[]): number[] | undefined {
    if (!writes.some(isAdd)) return undefined;
    const added = stored.filter((_, at) => isAdd(writes[at]!));
    return added.map(({ value }) => fromDecimal(bare({ value: value! }))!);
  }

  private storedSum(add: ConditionalWrite, counters?: Counters): EntryWrite {
    const { key, ttlMs = 0 } = add;
    const record = counters?.get(key) ?? this.newest(key);
    const sum = sumAfter(record, add);
    if (typeof sum !== 'number') violated('an add is stored only if it has a sum');
    const text = toDecimal(sum);
    return { key, value: record ? renewed(record, text) : this.expiry.stamped(key, text, ttlMs) };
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
      if (
        this.serving.participant.locks.holder(key) !== undefined ||
        this.serving.admission.isPaused(key)
      )
        return false;
      this.endNow(record);
      return true;
    });
  }

  private endNow({ key, version: previous }: StoredRecord): void {
    const version = this.primary.state.version + 1;
    this.serving.log(EntryKind.Delete, version, { previous }, NO_REQUEST, key, null, null);
  }

  /**
   * Parks a read until the deletes of its expired records are committed. True if it waits. The
   * result of a count includes the records, and is lowered by those that expire.
   */
  awaitsEnd(
    request: number,
    operation: Operation,
    records: readonly StoredRecord[],
    result: Draft<Result> | 'again',
  ): boolean {
    const due = records.filter((record) => this.expiry.isDue(record)).map(({ key }) => key);
    if (due.length === 0) return false;
    const { admission } = this.serving;
    // A commit that locks one of the keys may renew it, or leave it to expire.
    if (due.some((key) => !admission.passes(Gate.Lock, request, operation, key))) return true;
    if (!admission.passes(Gate.Open, request, operation)) return true;
    this.endWhatIsDue(due);
    const last = Math.max(...due.map((key) => this.preparedOf(key)?.sequence ?? 0));
    const ended = due.filter((key) => !this.current(key).exists).length;
    const isCount = result !== 'again' && operation.kind === OperationKind.Count;
    if (isCount) result.count -= ended;
    // An expire may have renewed a record since it was read, so that it was never absent.
    const isRenewed = !isCount && ended < due.length;
    if (last > 0) this.serving.waits.add(last, request, operation, isRenewed ? 'again' : result);
    else if (isRenewed) this.host.requests.slices.route(request, operation);
    // The expired values are gone already.
    else return false;
    return true;
  }
}

function writtenIn({ value, transaction }: Entry, key: Key, version: Version): StoredRecord {
  const write = transaction?.writes.findLast((one) => one.key === key);
  return { key, value: write?.value ?? value ?? EMPTY, version };
}

function sumAfter(
  record: StoredRecord | undefined,
  { value, condition }: ConditionalWrite,
): ReturnType<typeof sumOf> {
  const before = record === undefined ? null : bare(record);
  return sumOf(before, fromDecimal(value) ?? 0, condition === ConditionKind.IfNotNegative);
}

/** Returns the stored form of a value that expires when the one in the record does. */
export function renewed(record: StoredRecord, value: Uint8Array): Uint8Array {
  return withExpiry(value, expiryOf(record));
}
