import type { ReplicaState } from '../replication/replica-state.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import type { BucketId, Key } from '../common/ids.js';
import { isNamed, namespaceOf, RESERVED } from '../view/namespace.js';
import type { StoredRecord } from '../common/operation.js';
import type { Primary } from '../replication/primary.js';
import { walk } from '../records/scan-pages.js';
import { expiryOf, withExpiry } from '../records/stored-value.js';

/** Deletes that one sweep of a bucket logs. */
const SWEEP_DELETES = 512;
const AGAIN_MS = 1000;

/**
 * Expires values of strong namespaces. The primary compares with the clock of the log (`LogClock`),
 * and logs a delete. Once that is committed, no replica has the value, so it cannot come back,
 * whatever the clocks do. Records of deleted namespaces are removed in the same way.
 */
export class Expiry {
  /** Earliest time at which a value of a bucket expires, by the log's clock. Absent: unknown. */
  private readonly dueMs = new Map<BucketId, number>();
  /** Buckets that a sweep is reading. */
  private readonly sweeping = new Set<BucketId>();

  constructor(
    private readonly primary: Primary,
    private readonly host: ReplicationContext,
  ) {}

  /** Returns the stored form of a value. `ttlMs`: 0 for the default of the namespace. */
  stamped(key: Key, value: Uint8Array, ttlMs = 0): Uint8Array {
    if (ttlMs > 0 || !isNamed(key)) return this.livingFor(key, value, ttlMs);
    return this.livingFor(key, value, this.host.view.namespaces.get(namespaceOf(key))?.ttlMs ?? 0);
  }

  /** Like `stamped`, but with 0 the value never expires. */
  livingFor(key: Key, value: Uint8Array, ttlMs: number): Uint8Array {
    const expiresMs = ttlMs > 0 ? this.primary.clockMs + ttlMs : 0;
    if (expiresMs > 0) this.hasten(this.primary.state.bucketOf(key), expiresMs);
    return withExpiry(value, expiresMs);
  }

  /** False if the committed record of the key cannot be due, so that it need not be read. */
  mayBeDue(key: Key): boolean {
    return this.primary.state.expiresInDefault || isNamed(key);
  }

  /** True when the record has expired or its namespace is deleted. */
  isDue(record: StoredRecord): boolean {
    const endMs = this.endOf(record);
    return endMs < Infinity && this.primary.clockMs >= endMs;
  }

  /** Remaining lifetime of the record, ms. 0 if it never expires. */
  ttlOf(record: StoredRecord): number {
    const endMs = this.endOf(record);
    return endMs < Infinity ? Math.max(1, Math.ceil(endMs - this.primary.clockMs)) : 0;
  }

  /** Call when a namespace was deleted. All buckets are swept again. */
  wake(): void {
    this.dueMs.clear();
  }

  private hasten(bucket: BucketId, dueMs: number): void {
    const before = this.dueMs.get(bucket);
    if (before !== undefined && dueMs < before) this.dueMs.set(bucket, dueMs);
  }

  /**
   * Sweeps the bucket that is most overdue. Returns false if none is due. `end` logs the delete of
   * a record, and returns false if that is not possible now.
   */
  sweep(end: (record: StoredRecord) => boolean): boolean {
    const { primary, host } = this;
    const { expiresInDefault } = primary.state;
    if (!expiresInDefault && host.view.namespaces.size === 0) return false;
    if (!primary.holdsLease || !primary.writable) return false;
    const { clockMs, state: log } = primary;
    if (Math.min(...this.dueMs.values()) < Infinity) primary.keepTime();
    const bucket = this.mostOverdue(log.buckets);
    if (bucket === undefined || clockMs < this.dueIn(bucket)) return false;
    this.sweeping.add(bucket);
    this.dueMs.set(bucket, Math.max(clockMs + AGAIN_MS, this.nextLogged(bucket, log)));
    let next = Infinity;
    let ended = 0;
    const page = (records: readonly StoredRecord[]): boolean => {
      if (!primary.holdsLease || !primary.writable) return false;
      for (const record of records) {
        const isOver = this.isDue(record) && ended < SWEEP_DELETES && end(record);
        if (isOver) ended += 1;
        else next = Math.min(next, this.endOf(record));
      }
      return true;
    };
    walk(host, bucket, { start: expiresInDefault ? '' : RESERVED, end: '' }, page, (whole) => {
      this.sweeping.delete(bucket);
      this.hasten(bucket, whole ? next : -Infinity);
    });
    return true;
  }

  /** Returns when the first value ends that is logged, but that a sweep of the store may miss. */
  private nextLogged(bucket: BucketId, log: ReplicaState): number {
    const { commitPoint, intents, last, prepared } = log;
    let next = Infinity;
    for (const entry of [...prepared.range(commitPoint + 1, last), ...intents.values()]) {
      for (const { key, value } of entry.transaction?.writes ?? [entry]) {
        if (value === null || log.bucketOf(key) !== bucket) continue;
        next = Math.min(next, this.endOf({ key, value, version: 0 }));
      }
    }
    return next;
  }

  private mostOverdue(buckets: readonly BucketId[]): BucketId | undefined {
    let most: BucketId | undefined;
    for (const bucket of buckets) {
      if (this.sweeping.has(bucket)) continue;
      if (most === undefined || this.dueIn(bucket) < this.dueIn(most)) most = bucket;
    }
    return most;
  }

  private dueIn(bucket: BucketId): number {
    return this.dueMs.get(bucket) ?? -Infinity;
  }

  private endOf(record: StoredRecord): number {
    const { key } = record;
    const { namespaces } = this.host.view;
    if (isNamed(key) && namespaces.get(namespaceOf(key))?.deleted === true) return -Infinity;
    const expiresMs = expiryOf(record);
    return expiresMs > 0 ? expiresMs : Infinity;
  }
}
