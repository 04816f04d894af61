import { assert } from '../common/assert.js';
import { type CausalChange, type Gone, SKIPPED } from '../protocol/causal-change.js';
import {
  recordWireBytes,
  type CausalRecord,
  causalStore,
  fromStored,
  isLater,
  isLost,
  replaces,
  type Stamp,
  toStored,
} from '../protocol/causal-record.js';
import { absorbedIn, hasWrites, removedIn } from '../view/absorption.js';
import { dropForgotten, NO_VIEW, type View } from '../view/view.js';
import { intactOf, lostRecord, mergedWithLoss } from './lost-record.js';
import type { BucketId, Epoch, Key, Ordinal } from '../common/ids.js';
import type { ReplicaMeta, CausalMeta } from '../protocol/messages.js';
import { DamagedBucket, type StateStore } from '../protocol/outbox.js';
import {
  isProvisional,
  lastOf,
  NOTHING_SEEN,
  provisional,
  raise,
  serverOf,
} from '../common/version-vector.js';

interface Holder {
  readonly store: StateStore;
  readonly view: View;
}

/** A write that this server accepted. */
interface Own {
  readonly number: number;
  readonly key: Key;
}

/** Estimates the memory of a remembered write. */
function bytesOf({ key }: Own): number {
  return 96 + key.length;
}

/**
 * One replica of the causal store of a bucket. The store has the last-writer-wins records, this
 * object their summary. Only `apply` and `Marks` change it, so a replay of the log restores it.
 */
export class CausalBucket {
  /**
   * The version vector. For each server, all writes that it accepted up to this number are here, or
   * something that superseded them was (a tombstone that every holder has seen may be gone).
   */
  readonly known = new Map<Ordinal, number>();
  /**
   * What `Marks` have added to `known`. It is kept apart, because holders whose vectors differ
   * compare their records.
   */
  marked = NOTHING_SEEN;
  /** Servers that left the replica set and may still have writes that no other server has. */
  readonly former = new Set<Ordinal>();
  /** Epoch of this server's view when each former holder reported that it has handed over all. */
  readonly releasedIn = new Map<Ordinal, Epoch>();
  /**
   * No record removed here had a later clock. A write below the horizon is refused, because it may
   * be a late copy that would bring back a deleted value.
   */
  horizon = 0;
  /**
   * True while this server has held the bucket since it was an in-sync replica. It then serves the
   * causal store even while the view leader has it out of the in-sync set.
   */
  whole = false;
  /** True from a skipped view until the next admission. Any server may have been a holder in it. */
  missedHolders = false;
  /**
   * True while writes that this server knows may be missing here, because a record was damaged. Its
   * version vector then proves nothing to others.
   */
  isDamaged = false;
  /** Changed since the last checkpoint. */
  dirty = false;
  /** The damaged records that writes have met, until the server takes them. */
  readonly damage: DamagedBucket[] = [];
  /** Memory of the own writes that are remembered for gossip. */
  rememberedBytes = 0;
  /** No record in the store has a later clock. */
  private clock = 0;
  private own: Own[] = [];
  /** Own writes that are not durable yet. They are neither visible nor in the store. */
  private readonly unsafe = new Map<number, CausalRecord>();
  /** The latest of these writes for each key. */
  private readonly unsafeByKey = new Map<Key, CausalRecord>();
  /** `own` has all own writes above this number. */
  private ownFrom: number;

  constructor(
    readonly id: BucketId,
    private readonly self: Ordinal,
  ) {
    this.ownFrom = 0;
  }

  /** Number of the last write that this server accepted, durable or not; 0 if none. */
  get ownLast(): number {
    return lastOf(this.known, this.self);
  }

  /** Number of the last own write up to `number`. */
  ownLastUpTo(number: number): number {
    const at = this.indexAfter(number);
    return at > 0 ? this.own[at - 1]!.number : Math.min(this.ownFrom, number);
  }

  get empty(): boolean {
    return this.known.size === 0;
  }

  /** The version vector of the store, which does not have own writes that are not durable. */
  stored(): Map<Ordinal, number> {
    const vector = new Map(this.known);
    const [unsafe] = this.unsafe.keys();
    if (unsafe === undefined) return vector;
    for (const entry of [this.self, provisional(this.self)]) {
      if ((vector.get(entry) ?? 0) >= unsafe) vector.set(entry, unsafe - 1);
    }
    return vector;
  }

  /** Servers whose last write here is provisional. */
  get provisionalWriters(): Ordinal[] {
    const entries = Array.from(this.known.keys());
    return entries
      .filter((entry) => entry !== serverOf(entry))
      .map(serverOf)
      .filter((server) => isProvisional(this.known, server));
  }

  get(key: Key, store: StateStore): CausalRecord | null {
    const stored = store.get(causalStore(this.id), key);
    return stored === undefined ? null : fromStored(stored);
  }

  /** The latest write to the key, durable or not. */
  latest(key: Key, store: StateStore): CausalRecord | null {
    const held = this.get(key, store);
    const unsafe = this.unsafeByKey.get(key);
    if (unsafe === undefined) return held;
    return held === null || isLater(unsafe, held) ? unsafe : held;
  }

  /** Call when the own writes up to `upTo` are durable. */
  onDurable(upTo: number, store: StateStore): void {
    for (const [number, record] of this.unsafe) {
      if (number > upTo) break;
      this.unsafe.delete(number);
      if (this.unsafeByKey.get(record.key) === record) this.unsafeByKey.delete(record.key);
      this.write(record, store);
    }
  }

  /** Returns the lost record for a key whose record is damaged. */
  lost(key: Key, store: StateStore): CausalRecord {
    const fingerprint = store.fingerprint(causalStore(this.id), key);
    return lostRecord(key, this.self, this.stored(), { clock: this.clock, fingerprint });
  }

  /** True if the key has a record, durable or not. */
  has(key: Key, store: StateStore): boolean {
    return this.unsafeByKey.has(key) || this.held(key, store) !== null;
  }

  /** True if the record of the key is lost here, or the row of this write has vanished (D7). */
  isRepairedBy(stamp: Stamp & { readonly key: Key }, { store, view }: Holder): boolean {
    const held = this.held(stamp.key, store);
    if (held !== null) return isLost(held);
    return !isLost(stamp) && this.knows(stamp, view) && !this.hasRemoved(stamp, view);
  }

  /** True when the key still holds that write. */
  holds({ key, writer, number }: Gone, store: StateStore): boolean {
    // A replay must not stop at a record that is damaged.
    const held = this.held(key, store);
    return held?.writer === writer && held.number === number;
  }

  /**
   * True if the server has handed over all since the view of `epoch`. It is not taken back from
   * what another holder knew then, or two holders could do that in turn, for ever.
   */
  isReleased(server: Ordinal, epoch: Epoch): boolean {
    return epoch <= (this.releasedIn.get(server) ?? -1);
  }

  /** Own writes that are not in the store yet. */
  get taken(): Iterable<CausalRecord> {
    return this.unsafe.values();
  }

  knows({ writer, number }: Pick<Stamp, 'writer' | 'number'>, view: View): boolean {
    return hasWrites(view, this.known, writer, number);
  }

  /**
   * True for a write that was removed here, if its key is absent. No removed record had a clock
   * above the horizon, so a known write above it was lost by the disk.
   */
  hasRemoved(stamp: Stamp, view: View): boolean {
    return stamp.clock <= this.horizon && this.knows(stamp, view);
  }

  /** Drops the entries of the servers that this bucket and all holders have absorbed. */
  shorten(view: View): void {
    const epoch = Math.min(absorbedIn(this.known), view.parameters.absorbedEpoch ?? 0);
    for (const entry of removedIn(view, this.known, epoch)) this.known.delete(entry);
    const removed = removedIn(view, this.marked, epoch);
    if (removed.length === 0) return;
    this.marked = new Map(Array.from(this.marked).filter(([entry]) => !removed.includes(entry)));
  }

  /**
   * `fresh` marks a new own write or a drop, which reaches the store when it is durable. Returns
   * the change to log, without the records that had no effect. A replay finds the store as it was
   * later, perhaps without the tombstone that superseded them, and has no `view`.
   */
  apply(change: CausalChange, store: StateStore, fresh: boolean, view = NO_VIEW): CausalChange {
    const { records, gone, known, former, dropped, whole } = change;
    this.dirty = true;
    if (dropped) {
      if (!fresh) store.clear(causalStore(this.id));
      this.known.clear();
      this.marked = NOTHING_SEEN;
      this.former.clear();
      this.begin();
      this.horizon = 0;
      this.whole = false;
      return change;
    }
    this.horizon = Math.max(this.horizon, change.horizon);
    this.whole = whole ?? this.whole;
    const merged = records.filter((record) => this.merge(record, { store, view }, fresh));
    for (const stamp of gone) {
      if (isLost(stamp)) this.endLoss(stamp.key, store);
      else if (this.holds(stamp, store)) store.remove(causalStore(this.id), stamp.key);
      // Also if it is no longer held, because a replay finds the store as it was later.
      this.horizon = Math.max(this.horizon, stamp.clock);
    }
    for (const [entry, number] of known) {
      if (entry === SKIPPED) continue;
      // Own writes that were dropped with the bucket, or lost, came back. They are not in `own`.
      if (serverOf(entry) === this.self && !fresh && number > this.ownLast) this.ownFrom = number;
      raise(this.known, entry, number);
    }
    if (former !== null) this.former.clear();
    for (const server of former ?? []) this.former.add(server);
    return merged.length === records.length ? change : { ...change, records: merged };
  }

  /** Restores the state of a checkpoint. Earlier own writes are not in `own`. */
  load(meta: CausalMeta, store: StateStore): void {
    const { known, marked, former, unsafe, horizon, whole, clock } = meta;
    this.clock = clock;
    this.horizon = horizon;
    this.whole = whole;
    this.marked = new Map(marked);
    for (const [server, number] of known) this.known.set(server, number);
    for (const record of unsafe) this.write(record, store);
    for (const server of former) this.former.add(server);
  }

  /** Call at the start, and after a promotion of own writes. Gossip continues from digests. */
  begin(): void {
    this.own = [];
    this.rememberedBytes = 0;
    this.ownFrom = this.ownLast;
  }

  forgetServers(view: View): void {
    dropForgotten(view, this.releasedIn);
  }

  /**
   * Returns the current records of all keys with own writes above `since`. Null if these do not
   * suffice, so that digests must be compared.
   */
  ownSince(since: number, most: Portion, store: StateStore): OwnWrites | null {
    if (since < this.ownFrom) return null;
    const records: CausalRecord[] = [];
    const keys = new Set<Key>();
    let upTo = since;
    let bytes = 0;
    for (let at = this.indexAfter(since); at < this.own.length; at += 1) {
      if (records.length >= most.records || bytes >= most.bytes) break;
      const { number, key } = this.own[at]!;
      if (this.unsafe.has(number)) break;
      upTo = number;
      if (keys.has(key)) continue;
      keys.add(key);
      const record = this.get(key, store);
      // A tombstone that every holder had seen is gone. The receiver may hold what it deleted.
      if (record === null || isLost(record)) return null;
      records.push(record);
      bytes += recordWireBytes(record);
    }
    return { upTo, records, bytes };
  }

  meta(number: number, clock: number): CausalMeta {
    const [known, marked] = [Array.from(this.known), Array.from(this.marked)];
    const unsafe = Array.from(this.unsafe.values());
    const { horizon, whole } = this;
    const former = Array.from(this.former);
    return { known, marked, former, unsafe, number, clock, horizon, whole };
  }

  private indexAfter(number: number): number {
    let low = 0;
    let high = this.own.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (this.own[middle]!.number > number) high = middle;
      else low = middle + 1;
    }
    return low;
  }

  /** Returns false if the record is superseded. */
  private merge(record: CausalRecord, { store, view }: Holder, fresh: boolean): boolean {
    // A known write whose key is absent was removed. Skipping it keeps deleted values deleted.
    // A lost record is taken, because its key would otherwise be absent here (D7).
    const isRemoved = !isLost(record) && this.hasRemoved(record, view);
    if (isRemoved && this.held(record.key, store) === null) return false;
    if (!fresh) return this.write(isLost(record) ? { ...record, value: null } : record, store);
    assert(record.writer === this.self, 'only own writes wait for the disk');
    assert(record.number >= (this.own.at(-1)?.number ?? 0), 'the numbers of own writes never fall');
    this.remember(record);
    this.unsafe.set(record.number, record);
    this.unsafeByKey.set(record.key, record);
    return true;
  }

  /** Returns false if the record is superseded. */
  private write(record: CausalRecord, store: StateStore): boolean {
    const storeId = causalStore(this.id);
    const held = this.held(record.key, store);
    this.clock = Math.max(this.clock, latestOf(record));
    if (held !== null && (isLost(held) || isLost(record))) {
      const fingerprintOf = (one: CausalRecord): number =>
        store.fingerprintOf(storeId, toStored(one));
      const whole = this.held(record.key, store, false)!;
      store.put(storeId, toStored(mergedWithLoss(whole, record, fingerprintOf)));
    } else if (held === null || replaces(record, held)) store.put(storeId, toStored(record));
    else return false;
    return true;
  }

  /** Replaces a lost record by the write that it hides, or removes it. */
  private endLoss(key: Key, store: StateStore): void {
    const held = this.held(key, store, false);
    if (held === null || !isLost(held)) return;
    const intact = intactOf(held);
    if (intact === null) store.remove(causalStore(this.id), key);
    else store.put(causalStore(this.id), toStored(intact));
  }

  /** Returns what the key holds: a lost record if that is damaged. `isHead`: without its value. */
  private held(key: Key, store: StateStore, isHead = true): CausalRecord | null {
    try {
      const storeId = causalStore(this.id);
      const stored = isHead ? store.peek(storeId, key, true) : store.get(storeId, key);
      return stored === undefined ? null : fromStored(stored);
    } catch (error) {
      if (!(error instanceof DamagedBucket)) throw error;
      this.damage.push(error);
      return this.lost(key, store);
    }
  }

  private remember({ number, key }: CausalRecord): void {
    const write = { number, key };
    this.own.push(write);
    this.rememberedBytes += bytesOf(write);
  }

  forgetOlderHalf(): void {
    this.forgetUpTo(this.own[this.own.length >> 1]?.number ?? 0);
  }

  /** Forgets the durable own writes up to `number`. A holder that lacks them compares digests. */
  forgetUpTo(number: number): void {
    const count = Math.min(this.indexAfter(number), this.own.length - this.unsafe.size);
    for (const write of this.own.splice(0, count)) {
      this.rememberedBytes -= bytesOf(write);
      this.ownFrom = Math.max(this.ownFrom, write.number);
    }
  }
}

/** Wraps the causal state for a checkpoint. */
export function metaOf(causal: CausalMeta): ReplicaMeta {
  const nothing = { sequence: 0, ballot: 0, version: 0, clockMs: 0, life: 0 };
  const lists = { buckets: [], dedup: [], intents: [], decisions: [], origins: [] };
  return { ...nothing, ...lists, causal };
}

/** Returns the latest clock after the change. */
export function latest(clock: number, change: CausalChange): number {
  let now = Math.max(clock, change.horizon);
  for (const record of change.records) now = Math.max(now, latestOf(record));
  return now;
}

/** Returns the clock of a record, or the latest one that a lost record may stand for. */
function latestOf(record: CausalRecord): number {
  return record.loss?.clock ?? record.clock;
}

/** Limits of one message. The last record may exceed them. */
export interface Portion {
  readonly records: number;
  readonly bytes: number;
}

/** A portion of a server's own writes that is to be sent. */
export interface OwnWrites {
  readonly upTo: number;
  readonly records: readonly CausalRecord[];
  readonly bytes: number;
}
