import { hasAll } from '../view/absorption.js';
import type { CausalBucket } from './bucket.js';
import type { CausalChange, Gone } from '../protocol/causal-change.js';
import { type CausalClock, TIME_ERROR } from './clock.js';
import {
  type CausalRecord,
  causalStore,
  fromStored,
  isLost,
  replaces,
} from '../protocol/causal-record.js';
import type { Environment } from '../protocol/server-context.js';
import type { BucketId, Epoch, Key, Ordinal } from '../common/ids.js';
import { isDeleted, namespaceOf, RESERVED } from '../view/namespace.js';
import { removedBy, stageOf } from '../view/view.js';
import type { StoredRecord } from '../common/operation.js';
import type { Vector } from '../common/version-vector.js';
import { SharedWalks } from './shared-walks.js';

/** A sweep of any bucket passes all causal records here, so a pause in proportion follows. */
const RECORDS_PER_TICK = 100_000;
/** Number of records that one log record removes. */
const GONE_AT_ONCE = 1024;
/**
 * Half of the memory for tombstones. Any bucket may fill the first half, because one hash tag may
 * have most deletes. The buckets have equal shares of the other. A new sweep finds the rest.
 */
const HALF_BYTES = 64 * 1024 * 1024;
/** Estimated memory of a tombstone without its key. */
const TOMBSTONE_BYTES = 256;

/** A tombstone, or an expired record that counts as one. */
interface Tombstone {
  readonly record: CausalRecord;
  /** Vector that all holders must have before it is removed, so that none accepts older writes. */
  readonly need: Vector;
  /** Their vector at that time. This server must have these writes, too. */
  rest: Vector | null;
}

/** The tombstones of a bucket, oldest first. */
class TombstoneMap extends Map<Key, Tombstone> {
  bytes = 0;

  constructor(private readonly all: { bytes: number }) {
    super();
  }

  /** Counts memory, here and in the sum of all buckets. */
  private count(bytes: number): void {
    this.bytes += bytes;
    this.all.bytes += bytes;
  }

  override set(key: Key, tombstone: Tombstone): this {
    if (!this.has(key)) this.count(TOMBSTONE_BYTES + key.length);
    return super.set(key, tombstone);
  }

  override delete(key: Key): boolean {
    const had = super.delete(key);
    if (had) this.count(-TOMBSTONE_BYTES - key.length);
    return had;
  }
}

/** The causal store of the server, as tombstones use it. */
interface Callbacks {
  change(bucket: CausalBucket, change: Partial<CausalChange>): void;
  /** True when the vector of every holder covers `vector`. */
  allKnow(bucket: BucketId, vector: Vector): boolean;
  /** See `Gossip.allReportedSince`. */
  allReportedSince(bucket: BucketId, epoch: Epoch): boolean;
  /** Union of the vectors of all other holders. */
  knownByOthers(bucket: BucketId): Vector;
  /** See `Confirmation.isConfirmed`. */
  isConfirmed(bucket: CausalBucket): boolean;
  /** A damaged record has not been fetched, perhaps because the process exited. */
  onLost(bucket: BucketId, key: Key): void;
}

/**
 * Removes tombstones and expired records of causal namespaces. One may go when every holder has all
 * writes that were here when it was found, and this server has all that they had accepted until
 * then. Every write that it must supersede has met it by then (D5). Each holder finds expired
 * records by itself. They go `TIME_ERROR` after their expiry, when they have expired by the clock
 * of every server. Records of deleted namespaces go at once. While a disk is full, an expired value
 * becomes a tombstone first, because the holder with that disk may lack writes for a long time.
 */
export class Tombstones {
  private readonly pending = new Map<BucketId, TombstoneMap>();
  private readonly all = { bytes: 0 };
  /** Earliest time at which a record of the bucket may be removed. */
  private readonly due = new Map<BucketId, number>();
  /** Buckets with more tombstones than are remembered. */
  private readonly crowded = new Set<BucketId>();
  private readonly walks: SharedWalks;
  /** Records of the last sweep that the pause has not made up for. */
  private owed = 0;
  /** True if tombstones may stay long, because a disk is full or a replaced server may return. */
  private isShort = false;

  constructor(
    private readonly host: Pick<Environment, 'view' | 'store' | 'outbox' | 'expect' | 'diskSpace'>,
    private readonly clock: Pick<CausalClock, 'time'>,
    private readonly buckets: ReadonlyMap<BucketId, CausalBucket>,
    private readonly callbacks: Callbacks,
  ) {
    this.walks = new SharedWalks(host, true);
  }

  /** Sweeps the bucket soon, because the process began or a namespace was deleted. */
  search(bucket: BucketId): void {
    this.due.set(bucket, -Infinity);
  }

  /** Call when the holders of the bucket, or the former holders it waits for, have changed. */
  reconsider(bucket: BucketId): void {
    for (const tombstone of this.pending.get(bucket)?.values() ?? []) tombstone.rest = null;
  }

  forget(bucket: BucketId): void {
    this.all.bytes -= this.pending.get(bucket)?.bytes ?? 0;
    this.pending.delete(bucket);
    this.due.delete(bucket);
    this.crowded.delete(bucket);
  }

  onRecords(bucket: CausalBucket, records: readonly CausalRecord[]): void {
    let need: Vector | null = null;
    for (const record of records) {
      // The sweep reports a lost record, so that other holders are asked for it.
      if (isLost(record)) this.due.set(bucket.id, -Infinity);
      else if (record.value === null)
        this.remember(bucket.id, record, (need ??= new Map(bucket.known)));
      this.note(bucket.id, record);
    }
  }

  /**
   * Returns the tombstone of a key for a holder that stores no values; null if it has none. One
   * stands for an expired value, because no holder could remove that before all have its write.
   */
  standingFor(bucket: CausalBucket, key: Key): CausalRecord | null {
    const { store } = this.host;
    const stored = store.peek(causalStore(bucket.id), key, true);
    const head = stored === undefined ? null : fromStored(stored);
    if (head === null || isLost(head) || (head.value !== null && !this.hasExpired(head)))
      return null;
    return tombstoneOf(head);
  }

  /** Call about once a second. */
  tick(): void {
    const { diskSpace, view } = this.host;
    const isShort =
      diskSpace.isAnyFull || Array.from(view.members.values(), stageOf).includes('replaced');
    if (isShort && !this.isShort) for (const id of this.buckets.keys()) this.search(id);
    this.isShort = isShort;
    this.owed -= RECORDS_PER_TICK;
    if (this.owed <= 0 && this.walks.isIdle && !this.host.store.isStarting) this.sweepDue();
    for (const bucket of this.buckets.values()) this.dropTombs(bucket);
  }

  private sweepDue(): void {
    this.owed = 0;
    for (const [id, at] of Array.from(this.due)) {
      const bucket = this.buckets.get(id);
      if (at <= this.clock.time && bucket !== undefined) this.sweep(bucket);
    }
    if (this.walks.isIdle) return;
    for (const id of this.buckets.keys())
      this.owed += this.host.store.counts(causalStore(id)).records;
    this.walks.flush();
  }

  private isDeleted(key: Key): boolean {
    return isDeleted(this.host.view, namespaceOf(key));
  }

  /** True when the record has expired by the clock of every server. */
  private hasExpired({ expires }: CausalRecord): boolean {
    return expires > 0 && this.clock.time >= expires + TIME_ERROR;
  }

  /** Schedules a sweep for the expiry of the record, or at once if its namespace was deleted. */
  private note(id: BucketId, { key, expires }: CausalRecord): void {
    const at = this.isDeleted(key) ? -Infinity : expires > 0 ? expires + TIME_ERROR : Infinity;
    if (at < (this.due.get(id) ?? Infinity)) this.due.set(id, at);
  }

  private remember(id: BucketId, record: CausalRecord, need: Vector): void {
    const pending = this.pending.getOrInsertComputed(id, () => new TombstoneMap(this.all));
    const { key } = record;
    const present = pending.get(key);
    // A late write that was superseded needs no tombstone.
    if (present !== undefined && !replaces(record, present.record)) return;
    pending.delete(key);
    const isFull = this.all.bytes >= HALF_BYTES && pending.bytes >= HALF_BYTES / this.buckets.size;
    if (isFull) this.crowded.add(id);
    // An expired value may be large, and is not needed here.
    else pending.set(key, { record: { ...record, value: null, past: need }, need, rest: null });
  }

  private sweep(bucket: CausalBucket): void {
    const { host, callbacks } = this;
    this.due.delete(bucket.id);
    // Writes that are not in the store yet.
    for (const record of bucket.taken) this.note(bucket.id, record);
    const page = (stored: readonly StoredRecord[]): boolean => {
      const need = new Map(bucket.known);
      const gone: Gone[] = [];
      const records: CausalRecord[] = [];
      for (const each of stored) {
        const record = fromStored(each);
        if (isLost(record)) {
          callbacks.onLost(bucket.id, record.key);
          continue;
        }
        if (this.isDeleted(record.key)) gone.push(record);
        else if (record.value !== null && !this.hasExpired(record)) this.note(bucket.id, record);
        else if (!bucket.holds(record, host.store)) continue;
        else if (record.value !== null && this.isShort) records.push(tombstoneOf(record));
        else this.remember(bucket.id, record, need);
      }
      if (gone.length + records.length > 0) callbacks.change(bucket, { records, gone });
      return true;
    };
    const done = (isIntact: boolean): void => {
      if (!isIntact) this.search(bucket.id);
    };
    this.walks.add({ bucket: bucket.id, start: RESERVED, end: '', page, done });
  }

  /** True if the writer is given up, and the vectors of all holders are from after that. */
  private isSettled(bucket: BucketId, writer: Ordinal): boolean {
    const epoch = removedBy(this.host.view, writer);
    return epoch > 0 && this.callbacks.allReportedSince(bucket, epoch);
  }

  private dropTombs(bucket: CausalBucket): void {
    const pending = this.pending.get(bucket.id);
    // A server that left may still have a write that a tombstone must supersede.
    if (pending === undefined || bucket.former.size > 0) return;
    // Vectors with provisional writes do not show which writes a holder lacks.
    if (!this.callbacks.isConfirmed(bucket) || bucket.provisionalWriters.length > 0) return;
    const gone: Gone[] = [];
    // A write that is not durable is not in the store yet, and cannot be removed.
    const stored = bucket.stored();
    let rest: Vector | null = null;
    const early: CausalRecord[] = [];
    for (const [key, tombstone] of pending) {
      const { need, record } = tombstone;
      // A tombstone may arrive before the vector that stands for it, as on a full disk.
      const { writer, number } = record;
      if ((need.get(writer) ?? 0) < number && !this.isSettled(bucket.id, writer)) {
        if (bucket.knows(record, this.host.view)) early.push(record);
        continue;
      }
      // Later tombstones need at least the same vector.
      if (!hasAll(this.host.view, stored, need) || !this.callbacks.allKnow(bucket.id, need)) break;
      tombstone.rest ??= rest ??= this.callbacks.knownByOthers(bucket.id);
      if (!hasAll(this.host.view, stored, tombstone.rest)) break;
      pending.delete(key);
      // The clock may have been corrected since the record was found.
      if (record.expires > 0 && !this.hasExpired(record)) this.note(bucket.id, record);
      else gone.push(record);
    }
    const known = early.length === 0 ? stored : new Map(bucket.known);
    for (const record of early) {
      pending.delete(record.key);
      this.remember(bucket.id, record, known);
    }
    for (let at = 0; at < gone.length; at += GONE_AT_ONCE) {
      this.callbacks.change(bucket, { gone: gone.slice(at, at + GONE_AT_ONCE) });
    }
    if (pending.size > 0) return;
    this.pending.delete(bucket.id);
    if (this.crowded.delete(bucket.id)) this.search(bucket.id);
  }
}

/** Returns the same write without its value, if it is a delete or has expired. */
function tombstoneOf(record: CausalRecord): CausalRecord {
  return { ...record, value: null, ended: Math.max(record.ended, record.expires) };
}
