import type { Key } from '../common/ids.js';
import type { KeyRange, KeyVersion, Revision, Space } from '../common/ordered.js';
import { Damage } from '../protocol/integrity.js';
import type { Environment } from '../protocol/server-context.js';
import type { Attempt } from './empty-ranges.js';
import type { KeySegments, KeySegment } from './key-segments.js';
import type { RangeReader } from './range-reader.js';

/** Former revisions whose counts a segment keeps: one for each listing that is under way. */
const FORMER_COUNTS = 16;
/** Counts that are remembered. */
const MOST_KNOWN = 256;
/** A count notes its progress after reading this number of keys. */
const STEP_KEYS = 4096;

/** What to count. */
export interface Counting {
  readonly range: KeyRange;
  /** A committed one. */
  readonly revision: Revision;
  /** The count stops early after this time, monotonic ms. */
  readonly untilMs: number;
  readonly attempt?: Attempt | undefined;
}

/** A range has `sum` keys before `rest`. Null: these are all. */
interface Progress {
  readonly sum: number;
  readonly rest: Key | null;
}

/** `rest`: see `Progress`. */
type OnWalked = (count: number | Damage, rest: Key | null) => void;

/**
 * Counts the keys of ranges. A count adds up `KeySegments`, and reads only the keys at both ends.
 * A segment that was changed after the revision of a count is read once for that revision.
 */
export class KeyCounts {
  /** By `nameOf`, the oldest first. The next page of a listing, or a retry, continues from here. */
  private readonly known = new Map<string, Progress>();

  constructor(
    private readonly reader: RangeReader,
    private readonly host: Pick<Environment, 'now'>,
    /** Returns null while keys are added without transactions. */
    private readonly segmentsOf: (space: Space) => KeySegments | null,
  ) {}

  /** The count is void if its time is over when `done` gets it, or its revision is compacted. */
  count(space: Space, counting: Counting, done: (count: number | Damage) => void): void {
    const { range, revision, untilMs } = counting;
    const name = nameOf(space, revision, range);
    const isKept = this.segmentsOf(space) !== null;
    const resume = (progress: Progress | Damage): void => {
      if (progress instanceof Damage) return done(progress);
      if (isKept) this.note(name, progress);
      if (progress.rest === null || this.host.now > untilMs) done(progress.sum);
      else this.step(space, counting, { ...progress, rest: progress.rest }, resume);
    };
    const isEmpty = range.end !== '' && range.start >= range.end;
    resume((isKept && this.known.get(name)) || { sum: 0, rest: isEmpty ? null : range.start });
  }

  /** True if the range is known to have no keys, also while a sweep has left rows in it. */
  isEmpty(space: Space, revision: Revision, { start, end }: KeyRange): boolean {
    const segments = this.segmentsOf(space);
    const segment = segments?.all[segments.indexOf(start)];
    if (segment?.count !== 0 || segment.changedAt > revision) return false;
    return segment.start <= start && (segment.end === '' || (end !== '' && end <= segment.end));
  }

  /** Call with the first keys of a range, so that the count of the others is known, too. */
  onListed(space: Space, revision: Revision, range: KeyRange, page: readonly KeyVersion[]): void {
    const { sum = 0, rest } = this.known.get(nameOf(space, revision, range)) ?? {};
    if (rest !== null || page.length === 0) return;
    const others = { start: `${page.at(-1)!.key}\0`, end: range.end };
    this.note(nameOf(space, revision, others), { sum: sum - page.length, rest });
  }

  forget(): void {
    this.known.clear();
  }

  private note(name: string, progress: Progress): void {
    const { known } = this;
    if (!known.delete(name) && known.size === MOST_KNOWN) known.delete(known.keys().next().value!);
    known.set(name, progress);
  }

  /** Adds up segments, up to the first range that must be read, and reads that. */
  private step(
    space: Space,
    counting: Counting,
    from: Progress & { readonly rest: Key },
    done: (progress: Progress | Damage) => void,
  ): void {
    const { range, revision } = counting;
    const segments = this.segmentsOf(space);
    let { sum, rest: start } = from;
    const endsRange = (end: Key): boolean => end === '' || (range.end !== '' && end >= range.end);
    const walkTo = (until: Key, whole?: KeySegment): void => {
      const end = endsRange(until) ? range.end : until;
      this.walk(space, { ...counting, range: { start, end } }, (count, rest) => {
        if (count instanceof Damage) return done(count);
        if (rest === null && whole !== undefined) keep(whole, revision, count);
        done({ sum: sum + count, rest: rest ?? (endsRange(until) ? null : end) });
      });
    };
    if (segments === null) return walkTo('');
    for (let at = segments.indexOf(start); ; at += 1) {
      const segment = segments.all[at];
      if (segment === undefined || segment.start > start) {
        return segments.load(start, (isWhole) => {
          if (isWhole) done({ sum, rest: start });
          // The damage may be beyond the range.
          else walkTo(segment?.start ?? '');
        });
      }
      const isLast = endsRange(segment.end);
      const isWhole = segment.start === start && (!isLast || segment.end === range.end);
      const kept = segment.changedAt <= revision ? segment.count : segment.former?.get(revision);
      if (kept === undefined || (!isWhole && kept > 0)) {
        return walkTo(segment.end, isWhole ? segment : undefined);
      }
      sum += kept;
      start = segment.end;
      if (isLast) return done({ sum, rest: null });
    }
  }

  private walk(space: Space, counting: Counting, done: OnWalked): void {
    const { range, revision, untilMs, attempt } = counting;
    let count = 0;
    let rest: Key | null = null;
    const mayPass = (key: Key): boolean => {
      if (count === STEP_KEYS || this.host.now > untilMs) rest = key;
      return rest === null;
    };
    const visit = ({ key }: KeyVersion): boolean => mayPass(key) && (count += 1) > 0;
    const onRead = (damage?: Damage): void => done(damage ?? count, rest);
    this.reader.read(space, range, revision, visit, onRead, { mayPass, attempt });
  }
}

function nameOf({ prefix }: Space, revision: Revision, { start, end }: KeyRange): string {
  return `${prefix}${revision} ${start.length} ${start}${end}`;
}

function keep(segment: KeySegment, revision: Revision, count: number): void {
  const former = (segment.former ??= new Map<Revision, number>());
  if (former.size === FORMER_COUNTS) former.delete(former.keys().next().value!);
  former.set(revision, count);
}
