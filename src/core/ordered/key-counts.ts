import type { Cache, CacheBudget } from '../common/cache-budget.js';
import type { Key } from '../common/ids.js';
import {
  isInRange,
  type KeyRange,
  type KeyVersion,
  type Revision,
  type Space,
} from '../common/ordered.js';
import type { EntryWrite } from '../protocol/entry.js';
import { changesIn, Effect, isTransaction } from '../records/history-block.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import { isLostVersion } from './page.js';
import type { NamedRow, RangeReader, Vantage } from './range-reader.js';
import {
  BEFORE_KEYS,
  isHidden,
  keyOfNewest,
  newestRow,
  type Sweep,
  unpackVersion,
} from './rows.js';
import { doubtOf, type SpaceRows } from './space-rows.js';

/** Keys of a new segment. */
const SEGMENT_KEYS = 256;
/** A segment with more keys is dropped. The next count divides its range. */
const MOST_KEYS = 4 * SEGMENT_KEYS;
/** Former revisions whose counts a segment keeps: one for each listing that is under way. */
const FORMER_COUNTS = 16;
/** Approximate memory of a segment beside its keys. */
const SEGMENT_BYTES = 400;

/** A range with the number of its keys in the newest committed state. */
interface Segment extends KeyRange {
  count: number;
  /** No later transaction has created or deleted one of its keys. */
  changedAt: Revision;
  /** Counts before `changedAt`. */
  former: Map<Revision, number> | null;
}

/** A page that is being read for a new segment. */
interface Load {
  /** Keys that the page may not show as they are now. */
  readonly changed: Set<Key>;
  /** The one from before the page was read. A later one drops all segments. */
  readonly sweep: Sweep | null;
  /** They get the end of the page if it has a lost key, so that it has no segment. */
  readonly waiting: ((isWhole: boolean, lostUntil: Key | null) => void)[];
}

/** What to count. */
export interface Counting extends Vantage {
  readonly range: KeyRange;
  /** A committed one. */
  readonly revision: Revision;
  /** The count ends early after this time, monotonic ms. */
  readonly untilMs: number;
  /** See `Need`. */
  readonly isForDelete?: boolean;
}

/** The segments of one namespace. */
class Segments implements Cache {
  bytes = 0;
  /** In key order. They do not overlap. */
  all: Segment[] = [];
  /** By first key. */
  readonly loads = new Map<Key, Load>();

  constructor(private readonly budget: CacheBudget) {}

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

  /** Adds a segment in a gap. It joins the next one if both are small. */
  add(segment: Segment): void {
    const at = this.indexOf(segment.start);
    const next = this.all[at];
    let added = segment;
    if (next?.start === segment.end && segment.count + next.count < 2 * SEGMENT_KEYS) {
      const changedAt = Math.max(segment.changedAt, next.changedAt);
      added = { ...segment, end: next.end, count: segment.count + next.count, changedAt };
      this.remove(at);
    }
    this.all.splice(at, 0, added);
    this.budget.charge(this, bytesOf(added));
  }

  /** `sign`: 1 if the transaction has created the key, and -1 if it has deleted it. */
  change(key: Key, sign: number, revision: Revision): void {
    for (const { changed } of this.loads.values()) changed.add(key);
    const at = this.indexOf(key);
    const segment = this.all[at];
    if (segment === undefined || segment.start > key) return;
    segment.count += sign;
    segment.changedAt = revision;
    if (segment.count === 0 || segment.count > MOST_KEYS) this.remove(at);
  }

  shrinkTo(): void {
    this.all = [];
    this.budget.charge(this, -this.bytes);
  }

  private remove(at: number): void {
    this.budget.charge(this, -bytesOf(this.all.splice(at, 1)[0]!));
  }
}

/**
 * Counts the keys of ranges. The first count of a range divides it into segments, whose counts each
 * commit keeps up to date. Later counts add these up, and read only the keys at both ends.
 *
 * A segment that was changed after the revision of a count is read once for that revision. So all
 * pages of a listing together read each key a constant number of times.
 */
export class KeyCounts {
  /** By namespace. */
  private readonly known = new Map<Key, Segments>();

  constructor(
    private readonly rows: SpaceRows,
    private readonly reader: RangeReader,
    private readonly host: Pick<ReplicationContext, 'now' | 'caches'>,
    /** True while keys are added without transactions. */
    private readonly isRestored: (space: Space) => boolean,
  ) {}

  /**
   * `done` gets null if records are damaged. The count is void if its time is over by then, or if
   * its revision is compacted. `sum`: the keys before the range.
   */
  count(space: Space, counting: Counting, done: (count: number | null) => void, sum = 0): void {
    const { range, revision, untilMs } = counting;
    if (this.host.now > untilMs || (range.end !== '' && range.start >= range.end)) {
      done(sum);
      return;
    }
    if (this.isRestored(space)) {
      this.walk(space, counting, (count) => done(count === null ? null : sum + count));
      return;
    }
    const segments = this.segmentsOf(space);
    let { start } = range;
    let total = sum;
    const resume = (from: Key, count: number): void => {
      this.count(space, { ...counting, range: { start: from, end: range.end } }, done, count);
    };
    const endsRange = (end: Key): boolean => end === '' || (range.end !== '' && end >= range.end);
    const walkTo = (until: Key, onCounted?: (count: number) => void): void => {
      const end = endsRange(until) ? range.end : until;
      this.walk(space, { ...counting, range: { start, end } }, (count) => {
        if (count !== null && this.host.now <= untilMs) onCounted?.(count);
        if (count === null) done(null);
        else if (endsRange(until)) done(total + count);
        else resume(end, total + count);
      });
    };
    for (let at = segments.indexOf(start); ; at += 1) {
      const segment = segments.all[at];
      if (segment === undefined || segment.start > start) {
        this.load(space, segments, start, (isWhole, until) => {
          if (!isWhole) done(null);
          else if (until === null) resume(start, total);
          else walkTo(until);
        });
        return;
      }
      const isLast = endsRange(segment.end);
      const end = isLast ? range.end : segment.end;
      const isWhole = segment.start === start && segment.end === end;
      const kept = segment.changedAt <= revision ? segment.count : segment.former?.get(revision);
      if (!isWhole || kept === undefined) {
        const isKept = isWhole && counting.isForDelete !== true;
        walkTo(end, isKept ? (count) => keep(segment, revision, count) : undefined);
        return;
      }
      total += kept;
      start = end;
      if (isLast) break;
    }
    done(total);
  }

  /** Call when a transaction is committed. `write`: the first one of its entry. */
  onCommitted(prefix: Key, revision: Revision, write: EntryWrite): void {
    const segments = this.known.get(prefix);
    if (segments === undefined || !isTransaction(write)) return;
    for (const { effects, name, former } of changesIn(write)) {
      const isDeleted = (effects & Effect.Deletes) !== 0;
      const isCreated = former.length === 0 || (effects & Effect.Recreates) !== 0;
      if (isDeleted || isCreated) segments.change(keyOfNewest(name), isDeleted ? -1 : 1, revision);
    }
  }

  forget(prefix: Key): void {
    this.known.get(prefix)?.shrinkTo();
    this.known.delete(prefix);
  }

  end(): void {
    for (const prefix of this.known.keys()) this.forget(prefix);
  }

  private segmentsOf({ prefix }: Space): Segments {
    const segments = this.known.get(prefix) ?? new Segments(this.host.caches);
    this.known.set(prefix, segments);
    return segments;
  }

  private walk(space: Space, counting: Counting, done: (count: number | null) => void): void {
    const { range, revision, untilMs } = counting;
    let count = 0;
    const isInDoubt = counting.isForDelete !== true && this.rows.stateOf(space, true).doubted > 0;
    const visit = (version: KeyVersion): boolean => {
      if (isInDoubt && isLostVersion(version)) throw version.damage;
      count += 1;
      return this.host.now <= untilMs;
    };
    this.reader.read(
      space,
      range,
      revision,
      visit,
      (isWhole) => done(isWhole ? count : null),
      counting,
    );
  }

  /** Adds the segment that begins with a key. Calls with the same key share one read. */
  private load(space: Space, segments: Segments, start: Key, done: Load['waiting'][0]): void {
    const begun = segments.loads.get(start);
    if (begun !== undefined) {
      begun.waiting.push(done);
      return;
    }
    // The page begins after the first key.
    const changed = new Set(start === '' ? [] : [start]);
    const load: Load = { changed, sweep: this.rows.stateOf(space, true).sweep, waiting: [done] };
    segments.loads.set(start, load);
    const onPage = (found: readonly NamedRow[] | null, hasMore: boolean): void => {
      segments.loads.delete(start);
      const next = segments.all[segments.indexOf(start)]?.start;
      const isNeeded = this.known.get(space.prefix) === segments && (next ?? `${start}\0`) > start;
      let lostUntil: Key | null = null;
      if (found !== null && isNeeded) {
        const last = hasMore ? `${keyOfNewest(found.at(-1)!.name)}\0` : '';
        const end = next !== undefined && (last === '' || next < last) ? next : last;
        const segment = this.reader.unlessDamaged(() => {
          return this.segmentOf(space, { start, end }, found, load);
        });
        if (segment === null) lostUntil = end;
        else segments.add(segment);
      }
      for (const callback of load.waiting) callback(found !== null, lostUntil);
    };
    this.reader.names(space, start === '' ? BEFORE_KEYS : newestRow(start), onPage, SEGMENT_KEYS);
  }

  /** Throws DamagedBucket if a key is lost, because the revision of its creation is unknown. */
  private segmentOf(
    space: Space,
    range: KeyRange,
    page: readonly NamedRow[],
    { changed, sweep }: Load,
  ): Segment {
    let count = 0;
    const { deleted, doubted } = this.rows.stateOf(space, true);
    let changedAt = deleted;
    const note = (key: Key, row: Uint8Array | null): void => {
      if (row === null || !isInRange(key, range)) return;
      const version = unpackVersion(key, row);
      if (isHidden(sweep, version)) return;
      if (version.modified < doubted) throw doubtOf(space, key);
      count += 1;
      changedAt = Math.max(changedAt, version.created);
    };
    for (const { name, bytes, damage } of page) {
      const key = keyOfNewest(name);
      if (damage !== undefined && isInRange(key, range)) throw damage;
      if (!changed.has(key)) note(key, bytes);
    }
    for (const key of changed) note(key, this.rows.peekCommitted(space, newestRow(key)));
    return { start: range.start, end: range.end, count, changedAt, former: null };
  }
}

function keep(segment: Segment, revision: Revision, count: number): void {
  const former = (segment.former ??= new Map<Revision, number>());
  if (former.size === FORMER_COUNTS) former.delete(former.keys().next().value!);
  former.set(revision, count);
}

function bytesOf({ start, end }: KeyRange): number {
  return SEGMENT_BYTES + start.length + end.length;
}
