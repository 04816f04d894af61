import type { Cache } from '../common/cache-budget.js';
import type { Key } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import type { StoredRecord } from '../common/operation.js';
import { isInRange, type KeyRange, type Revision, type Space } from '../common/ordered.js';
import { Damage } from '../protocol/integrity.js';
import type { EntryWrite } from '../protocol/entry.js';
import type { Completion } from '../protocol/outbox.js';
import { Effect, headOf, isTransaction, transactionsIn } from '../records/history-block.js';
import { covers, NO_RANGES } from '../records/range-lists.js';
import { justAfter } from '../records/scan-pages.js';
import { bare, STAMP_BYTES } from '../records/stored-value.js';
import type { DerivedState, ReplicaState } from '../replication/replica-state.js';
import type { LogHostWith } from '../replication/replication-context.js';
import {
  BEFORE_KEYS,
  isHidden,
  keyOfNewest,
  newestRow,
  Row,
  type SpaceState,
  unpackVersion,
} from './rows.js';
import { SpaceRows } from './space-rows.js';

/** Keys of a new segment. */
const SEGMENT_KEYS = 256;
/** A segment with more keys is dropped, and its range is read again. */
const MOST_KEYS = 4 * SEGMENT_KEYS;
/** Approximate memory of a segment beside its keys. */
const SEGMENT_BYTES = 400;
const PAGE_BYTES = 1024 * 1024;
/** Effects of a transaction that change a count. */
const COUNTED = Effect.Creates | Effect.Deletes;

/** A range with the number of its keys in the newest committed state. */
export interface KeySegment extends KeyRange {
  count: number;
  /** No later transaction has created or deleted one of its keys. */
  changedAt: Revision;
  /** Counts before `changedAt`. */
  former: Map<Revision, number> | null;
}

/** `isWhole`: false if records are damaged. */
type OnLoaded = (isWhole: boolean) => void;

/** A page that is being read for new segments. */
interface Load {
  /** The state before the read. */
  readonly state: SpaceState;
  /** Keys that the page may not show as they are now. */
  readonly changed: Set<Key>;
  /** The last transaction that has changed one of them. */
  changedAt: Revision;
  isVoid: boolean;
}

type Host = LogHostWith<'integrity' | 'caches'>;

/**
 * Divides the keys of an ordered namespace into segments with known counts. Every replica keeps
 * them and updates them with each transaction, so a new primary counts without reading the keys.
 * A range without a segment is a gap, which `load` fills from the store.
 */
export class KeySegments implements Cache, DerivedState {
  bytes = 0;
  /** In key order. They do not overlap. */
  all: KeySegment[] = [];
  /** False if `fill` has nothing to do, or would exceed the budget again. */
  hasNewGaps = true;
  /** By first key. One page is read at a time, in this order. */
  private readonly waiting = new Map<Key, OnLoaded[]>();
  private reading: Load | null = null;

  private constructor(
    private readonly space: Space,
    private readonly host: Host,
  ) {}

  static of(state: ReplicaState, { bucket, prefix }: Space, host: Host): KeySegments {
    const known = state.derived.get(prefix);
    const segments =
      known instanceof KeySegments ? known : new KeySegments({ bucket, prefix }, host);
    state.derived.set(prefix, segments);
    return segments;
  }

  /** Returns the index of the segment that has the key, or of the next one. */
  indexOf(key: Key): number {
    let [low, high] = [0, this.all.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      const { end } = this.all[middle]!;
      if (end !== '' && end <= key) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  onApplied(write: EntryWrite): void {
    if (!isTransaction(write)) return;
    const { block, effects } = headOf(write);
    // A restore adds keys as block 0. A part moves keys that were deleted before.
    if (block === 0) this.drop();
    if (block <= 0 || (effects & COUNTED) === 0) return;
    const [recorded] = transactionsIn(write.value.subarray(STAMP_BYTES));
    const { changed, deleted = NO_RANGES } = recorded!;
    const { modified: revision } = unpackVersion('', changed[0]!.row, STAMP_BYTES);
    for (const { start, end, lease } of deleted) {
      this.dropIn({ start, end });
      if (lease === undefined)
        this.add({ start, end, count: 0, changedAt: revision, former: null });
    }
    for (const { effects: own, name } of changed) {
      const key = keyOfNewest(name);
      if (covers(deleted, key)) {
        if ((own & Effect.Deletes) === 0) this.change(key, 1, revision);
      } else if ((own & COUNTED) !== 0) this.change(key, own & Effect.Deletes ? -1 : 1, revision);
    }
  }

  drop(): void {
    this.dropIn({ start: '', end: '' });
  }

  shrinkTo(): void {
    this.remove(0, this.all.length);
    this.hasNewGaps = false;
  }

  /** Fills all gaps from a key on, while `mayRead` holds. Calls `done` at the end. */
  fill(mayRead: () => boolean, done: () => void, from: Key | null = null): void {
    if (from === null) this.hasNewGaps = false;
    let start = from ?? '';
    for (let at = this.indexOf(start); (this.all[at]?.start ?? `${start}\0`) <= start; at += 1) {
      start = this.all[at]!.end;
      if (start === '') return done();
    }
    const bytes = this.bytes;
    this.load(start, (isWhole) => {
      const isEvicted = this.bytes === 0 && bytes > 0;
      this.hasNewGaps ||= !isWhole || !mayRead();
      if (!isWhole || isEvicted || !mayRead()) done();
      else this.fill(mayRead, done, start);
    });
  }

  /** Adds segments from a key on, unless a transaction voids the read. Calls share their reads. */
  load(start: Key, done: OnLoaded): void {
    this.waiting.set(start, [...(this.waiting.get(start) ?? []), done]);
    this.readNext();
  }

  /** Throws DamagedBucket. */
  isRestored(): boolean {
    return this.stored().has(this.space, Row.restore);
  }

  private readNext(): void {
    const { host, space, waiting } = this;
    const [start] = waiting.keys();
    if (start === undefined || this.reading !== null) return;
    const end = (isWhole: boolean): void => {
      const callbacks = waiting.get(start)!;
      waiting.delete(start);
      this.reading = null;
      try {
        for (const callback of callbacks) callback(isWhole);
      } finally {
        this.readNext();
      }
    };
    const state = host.integrity.guarded(() => this.stored().stateOf(space, true));
    const next = this.all[this.indexOf(start)]?.start;
    if (state instanceof Damage) return end(false);
    if (next !== undefined && next <= start) return end(true);
    const load = { state, changed: new Set<Key>(), changedAt: state.deleted, isVoid: false };
    this.reading = load;
    const onRead = (page: Completion): void => {
      if (page.type !== 'scanned') end(false);
      else if (load.isVoid) end(true);
      else {
        const last = page.more ? `${this.keyOf(page.records.at(-1)!)}\0` : (next ?? '');
        const add = (): void => this.addPage({ start, end: last }, page.records, load);
        end(!(host.integrity.guarded(add) instanceof Damage));
      }
    };
    host.outbox.scan(host.expect(onRead), {
      buckets: [space.bucket],
      start: space.prefix + (start === '' ? BEFORE_KEYS : newestRow(start)),
      end: next === undefined ? justAfter(space.prefix) : space.prefix + newestRow(next),
      records: LIMITS.scanRecords,
      bytes: PAGE_BYTES,
      mayWait: true,
    });
  }

  /** Throws DamagedBucket. */
  private addPage(range: KeyRange, records: readonly StoredRecord[], load: Load): void {
    const { rangeTombstone } = load.state;
    const parts: KeySegment[] = [];
    for (let at = 0; at === 0 || at < records.length; at += SEGMENT_KEYS) {
      const next = records[at + SEGMENT_KEYS];
      const start = parts.at(-1)?.end ?? range.start;
      const end = next === undefined ? range.end : this.keyOf(next);
      parts.push({ start, end, count: 0, changedAt: load.changedAt, former: null });
    }
    const note = (part: KeySegment, key: Key, record: StoredRecord): void => {
      const version = unpackVersion(key, record.value, STAMP_BYTES);
      if (isHidden(rangeTombstone, version)) return;
      part.count += 1;
      part.changedAt = Math.max(part.changedAt, version.created);
    };
    for (const [at, record] of records.entries()) {
      const key = this.keyOf(record);
      if (!load.changed.has(key)) note(parts[Math.floor(at / SEGMENT_KEYS)]!, key, record);
    }
    const { bucket, prefix } = this.space;
    for (const key of load.changed) {
      const part = parts.find((one) => isInRange(key, one));
      const record = part && this.host.store.peek(bucket, prefix + newestRow(key));
      if (record !== undefined) note(part!, key, record);
    }
    for (const part of parts) this.add(part);
  }

  /** Adds a segment in a gap. */
  private add(segment: KeySegment): void {
    const at = this.indexOf(segment.start);
    this.all.splice(at, 0, segment);
    this.host.caches.charge(this, memoryOfSegment(segment));
    this.joinAround(at);
  }

  private joinAround(at: number): void {
    this.join(at);
    this.join(at - 1);
  }

  /** Joins a segment and the next one, if both are small or both are empty. */
  private join(at: number): void {
    const [one, next] = [this.all[at], this.all[at + 1]];
    if (one === undefined || next?.start !== one.end) return;
    const count = one.count + next.count;
    if (count > SEGMENT_KEYS || one.count > 0 !== next.count > 0) return;
    const changedAt = Math.max(one.changedAt, next.changedAt);
    const both = { start: one.start, end: next.end, count, changedAt, former: null };
    this.all.splice(at, 2, both);
    this.host.caches.charge(
      this,
      memoryOfSegment(both) - memoryOfSegment(one) - memoryOfSegment(next),
    );
  }

  /** `sign`: 1 if the transaction has created the key, and -1 if it has deleted it. */
  private change(key: Key, sign: number, revision: Revision): void {
    const { reading } = this;
    if (reading !== null) {
      reading.changed.add(key);
      reading.changedAt = revision;
    }
    const at = this.indexOf(key);
    const segment = this.all[at];
    if (segment === undefined || segment.start > key) return;
    segment.count += sign;
    segment.changedAt = revision;
    if (segment.count === 0) this.joinAround(at);
    else if (segment.count > MOST_KEYS) this.remove(at, 1);
  }

  private dropIn({ start, end }: KeyRange): void {
    const first = this.indexOf(start);
    let last = end === '' ? this.all.length : first;
    while (last < this.all.length && this.all[last]!.start < end) last += 1;
    this.remove(first, last - first);
    if (this.reading !== null) this.reading.isVoid = true;
  }

  private remove(at: number, count: number): void {
    const removed = this.all.splice(at, count);
    this.host.caches.charge(this, -removed.reduce((sum, one) => sum + memoryOfSegment(one), 0));
    this.hasNewGaps = true;
  }

  /** Returns the rows as the store has them now. */
  private stored(): SpaceRows {
    const { host } = this;
    return new SpaceRows(
      () => host.store,
      bare,
      () => 0,
    );
  }

  private keyOf({ key }: StoredRecord): Key {
    return keyOfNewest(key.slice(this.space.prefix.length));
  }
}

function memoryOfSegment({ start, end }: KeyRange): number {
  return SEGMENT_BYTES + start.length + end.length;
}
