import type { Epoch, Sequence } from '../../core/common/ids.js';
import type { PlaceId as OwnerId } from '../../core/protocol/server-context.js';
import type { RecordHead } from '../codec/record-codec.js';

/** Position where the log last replaced or dropped a replicated log as a whole. */
interface Replaced {
  readonly position: number;
  /** Sequence of an installed bucket's meta; null if the bucket was dropped. */
  readonly sequence: Sequence | null;
}

/** A record, and the range of its entries that were requested and are still valid. */
export interface RecordPosition {
  readonly position: number;
  readonly first: Sequence;
  readonly last: Sequence;
}

/** Most places that one call returns. */
const PLACES = 1024;

interface OwnerIndex {
  /** Sequence of the oldest entry, `end` if there is none; null if the bucket is not in the log. */
  first: Sequence | null;
  /** Sequence of the next entry. */
  end: Sequence;
  /** Sequence of each record's first entry. A record ends where the next one starts. */
  starts: Sequence[];
  /** Positions of the same records. */
  positions: number[];
  /** Null once a checkpoint includes it. */
  replaced: Replaced | null;
  /** Last entry that is still valid in an older part of the log; null if there is none. */
  older: Sequence | null;
}

/** Bucket → sequence → the record that holds its entry, for the retained log. */
export class EntryIndex {
  private readonly buckets = new Map<OwnerId, OwnerIndex>();
  /** What logs had before they were dropped or regrouped, oldest first. Watches read it. */
  private readonly former = new Map<OwnerId, OwnerIndex[]>();
  /** Positions of the records that replace, drop or regroup logs. */
  private milestones: number[] = [];
  /** Views and deltas that no checkpoint has, in the order of their epochs. */
  private views: { readonly position: number; readonly epoch: Epoch }[] = [];

  /** Indexes the record at `position`. Records must come in log order. */
  note(head: RecordHead, position: number): void {
    if (head.type === 'unread' || head.type === 'committed') return;
    if (head.type === 'view' || head.type === 'viewDelta') {
      if (head.sequence > (this.views.at(-1)?.epoch ?? -1)) {
        const epoch: number = head.sequence;
        this.views.push({ position, epoch });
      }
      return;
    }
    if (head.type === 'installed' || head.type === 'dropped' || head.type === 'regrouped') {
      this.milestones.push(position);
    }
    if (head.type === 'regrouped') {
      for (const log of head.former) this.retire(log);
      return;
    }
    const bucket = this.bucket(head.of);
    switch (head.type) {
      case 'entries':
        this.noteEntries(head.of, head.sequence, head.last, position);
        break;
      case 'cut':
        if (bucket.older !== null && head.sequence < bucket.older) bucket.older = head.sequence;
        if (bucket.first !== null) cutAfter(bucket, head.sequence);
        break;
      case 'installed':
        beginAt(bucket, head.sequence + 1);
        bucket.replaced = { position, sequence: head.sequence };
        bucket.older = null;
        break;
      case 'dropped':
        this.retire(head.of);
        bucket.replaced = { position, sequence: null };
        break;
    }
  }

  /** Like `note`, for entries, which most records are. */
  noteEntries(id: OwnerId, first: Sequence, last: Sequence, position: number): void {
    const bucket = this.bucket(id);
    voidOlder(bucket, first);
    cutFrom(bucket, first);
    bucket.starts.push(first);
    bucket.positions.push(position);
    bucket.end = last + 1;
  }

  /**
   * Returns the places of the entries from `from` on, or of the first of them. Empty if the log
   * ends before `from`; null if the entries are not retained.
   */
  placesFrom(bucket: OwnerId, from: Sequence): readonly RecordPosition[] | null {
    return placesIn(this.buckets.get(bucket), from);
  }

  /** Like `placesFrom`, for a log that was dropped or regrouped. */
  formerPlacesFrom(log: OwnerId, from: Sequence): readonly RecordPosition[] | null {
    const found = (this.former.get(log) ?? []).map((index) => placesIn(index, from));
    return found.find((places) => places !== null && places.length > 0) ?? null;
  }

  /** Keeps the entries of a log that is closed here apart, and empties its index. */
  private retire(log: OwnerId): void {
    const index = this.bucket(log);
    if (index.starts.length > 0 || index.older !== null) {
      const before = this.former.get(log) ?? [];
      this.former.set(log, [...before, { ...index, replaced: null }]);
    }
    beginAt(index, null);
    index.older = null;
  }

  /** Positions of the records from `from` on that replace, drop or regroup logs. */
  milestonesFrom(from: number): readonly number[] {
    return this.milestones.filter((position) => position >= from);
  }

  /** Removes entries before `position`, because their segment was deleted. */
  forgetBefore(position: number): void {
    this.milestones = this.milestones.filter((at) => at >= position);
    for (const index of this.buckets.values()) forgetIn(index, position);
    for (const [log, parts] of this.former) {
      for (const index of parts) forgetIn(index, position);
      const left = parts.filter(({ starts, older }) => starts.length > 0 || older !== null);
      if (left.length > 0) this.former.set(log, left);
      else this.former.delete(log);
    }
  }

  /** Removes the logs that are closed and have no entries. `adopt` must not follow. */
  forgetEnded(): void {
    for (const [log, { first, replaced }] of this.buckets) {
      if (first === null && replaced === null) this.buckets.delete(log);
    }
    for (const [log, parts] of this.former) {
      if (parts.every(({ starts }) => starts.length === 0)) this.former.delete(log);
    }
  }

  /** Adds the index of the preceding part of the log. Call it once. */
  adopt(older: EntryIndex): void {
    for (const [id, before] of older.buckets) {
      // The preceding part continues in the first index that the log has here.
      adoptInto(this.former.get(id)?.[0] ?? this.bucket(id), before);
    }
    for (const [log, parts] of older.former) {
      this.former.set(log, [...parts, ...(this.former.get(log) ?? [])]);
    }
  }

  /** Notes that a checkpoint has the bucket as of `sequence`; null: the bucket is not held. */
  settle(bucket: OwnerId, sequence: Sequence | null): void {
    const index = this.buckets.get(bucket);
    const replaced = index?.replaced;
    if (index === undefined || replaced === undefined || replaced === null) return;
    const isGone = sequence === null || replaced.sequence === null;
    const known = isGone || sequence >= replaced.sequence;
    if (known) index.replaced = null;
  }

  /**
   * Returns the position at which a replay after a crash must start, if the checkpoint holds each
   * bucket as of `applied` and the view of `epoch`; `limit` if no earlier record is needed. Records
   * before `from` need no replay.
   */
  replayFrom(
    limit: number,
    from: number,
    applied: ReadonlyMap<OwnerId, Sequence>,
    epoch: Epoch,
  ): number {
    let position = limit;
    const need = (at: number | undefined): void => {
      if (at !== undefined && at >= from && at < position) position = at;
    };
    // A delta depends on the ones before it, so the replay starts at the first.
    this.views = this.views.filter((view) => view.epoch > epoch);
    need(this.views[0]?.position);
    for (const [bucket, index] of this.buckets) {
      need(index.replaced?.position);
      if (index.first === null) continue;
      const next = Math.max(index.first, (applied.get(bucket) ?? 0) + 1);
      if (next < index.end) need(index.positions[recordOf(index, next)]);
    }
    return position;
  }

  private bucket(id: OwnerId): OwnerIndex {
    let index = this.buckets.get(id);
    if (index === undefined) {
      index = { first: null, end: 0, starts: [], positions: [], replaced: null, older: Infinity };
      this.buckets.set(id, index);
    }
    return index;
  }
}

/** Voids the older part of the log from an entry at `sequence` on, or all of it after a gap. */
function voidOlder(index: OwnerIndex, sequence: Sequence): void {
  if (index.older === null) return;
  const end = index.first === null ? sequence : index.end;
  if (sequence > end) index.older = null;
  else if (sequence <= index.older) index.older = sequence - 1;
}

/** Empties the index; the next entry comes at `sequence`. */
function beginAt(index: OwnerIndex, sequence: Sequence | null): void {
  index.first = sequence;
  index.end = sequence ?? 0;
  index.starts = [];
  index.positions = [];
}

/** Prepares the index for an entry at `sequence` by removing the entries from there on. */
function cutFrom(index: OwnerIndex, sequence: Sequence): void {
  if (index.first === null || sequence < index.first || sequence > index.end) {
    beginAt(index, sequence);
    return;
  }
  if (sequence === index.end) return;
  const { starts, positions } = index;
  while (starts.length > 0 && starts.at(-1)! >= sequence) {
    starts.pop();
    positions.pop();
  }
  index.end = sequence;
}

function cutAfter(index: OwnerIndex, sequence: Sequence): void {
  if (sequence + 1 < index.end) cutFrom(index, sequence + 1);
}

/** See `EntryIndex.placesFrom`. */
function placesIn(index: OwnerIndex | undefined, from: Sequence): readonly RecordPosition[] | null {
  if (index === undefined || index.first === null || from < index.first) return null;
  if (from >= index.end) return [];
  const { starts, positions, end } = index;
  const at = recordOf(index, from);
  return positions.slice(at, at + PLACES).map((position, more) => ({
    position,
    first: Math.max(from, starts[at + more]!),
    last: (starts[at + more + 1] ?? end) - 1,
  }));
}

/** Removes entries before `position`. */
function forgetIn(index: OwnerIndex, position: number): void {
  if (index.first === null) return;
  const kept = index.positions.findIndex((at) => at >= position);
  const gone = kept === -1 ? index.positions.length : kept;
  if (gone === 0) return;
  index.starts = index.starts.slice(gone);
  index.positions = index.positions.slice(gone);
  index.first = index.starts[0] ?? index.end;
  index.older = null;
}

/** Adds the entries of the preceding part of the log that are still valid. */
function adoptInto(index: OwnerIndex, before: OwnerIndex): void {
  if (index.older === null || before.first === null) return;
  const end = Math.min(before.end, index.older + 1);
  if (index.first !== null && index.first !== end) return;
  cutFrom(before, end);
  index.end = index.first === null ? end : index.end;
  index.first = before.first;
  index.starts = [...before.starts, ...index.starts];
  index.positions = [...before.positions, ...index.positions];
}

/** Returns the index of the record that holds an existing entry. */
function recordOf({ starts }: OwnerIndex, sequence: Sequence): number {
  let [low, high] = [0, starts.length - 1];
  while (low < high) {
    const middle = (low + high + 1) >>> 1;
    if (starts[middle]! <= sequence) low = middle;
    else high = middle - 1;
  }
  return low;
}
