import type { Cache, CacheBudget } from '../common/cache-budget.js';
import {
  type Space,
  type Change,
  isInRange,
  type KeyRange,
  type Revision,
} from '../common/ordered.js';
import type { Key } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import type { Operation } from '../common/operation.js';
import { COMPARED_BYTES, countedBytes, type Slices } from '../protocol/slices.js';
import { RangeIndex } from './range-index.js';
import { bytesOfRanges, covers, inside, meets, type RangeList } from '../records/range-lists.js';

/**
 * Number of recent transactions of a namespace that stay in memory for watchers. Older ones are
 * read from the store.
 */
const KEPT_CHANGES = 4096;

/**
 * Caches the most recent consecutive changes of one ordered namespace, or of one log of hashed
 * keys.
 */
class RecentChanges implements Cache {
  bytes = 0;
  changes: Change[] = [];

  constructor(private readonly budget: CacheBudget) {}

  add(change: Change): void {
    this.changes.push(change);
    this.budget.charge(this, bytesOfChange(change));
    if (this.changes.length > 2 * KEPT_CHANGES) this.shrinkTo(Infinity);
  }

  /** Removes the oldest transactions, and leaves at most `KEPT_CHANGES`. */
  shrinkTo(bytes: number): void {
    const { changes } = this;
    let first = 0;
    while (this.bytes > bytes || changes.length - first > KEPT_CHANGES) {
      this.budget.charge(this, -bytesOfChange(changes[first]!));
      first += 1;
    }
    this.changes = changes.slice(first);
  }
}

/** A long poll that waits for a change of its keys. */
export interface Watcher {
  readonly request: number;
  readonly operation: Operation;
  readonly space: Space;
  readonly range: KeyRange;
  /** The watcher's position: it needs only changes after this revision. */
  after: Revision;
  readonly untilMs: number;
  /** True if the answer also has the versions that each transaction replaced. */
  readonly wantsPrevious?: boolean;
  /** If set, the watcher gets only changes of keys in these parts of `range`. */
  readonly within?: RangeList | undefined;
}

/** Returns the part of a transaction that changed keys of the range; null if there is none. */
export function changeIn(change: Change, range: KeyRange, within?: RangeList): Change | null {
  const own = change.versions.filter(({ key }) => {
    return isInRange(key, range) && (within === undefined || covers(within, key));
  });
  if (change.deleted !== undefined) {
    const { deleted: all, ...listed } = { ...change, versions: own };
    const deleted = inside(all!, range).filter((one) => within === undefined || meets(within, one));
    if (deleted.length > 0) return { ...listed, deleted };
    return own.length === 0 ? null : listed;
  }
  if (own.length === 0) return null;
  return own.length === change.versions.length ? change : { ...change, versions: own };
}

/** Returns the estimated size of a transaction, in memory and in an answer. */
export function bytesOfChange({ versions, deleted }: Change): number {
  return countedBytes(versions) + (deleted === undefined ? 0 : bytesOfRanges(deleted));
}

/**
 * A watched range stays in the index for this time after its last long poll has expired, ms, in
 * case the client polls again.
 */
const KEPT_MS = 5000;
/** For each watched range, at most this many revisions that changed it are remembered. */
const MOST_NOTED = 128;
/**
 * Bounds the work for one commit. Its revision is recorded in at most this many idle ranges, which
 * are watched ranges with no request waiting. Further idle ranges that it changes are dropped from
 * the index.
 */
const MOST_IDLE = 256;
/**
 * Estimated bytes of memory for one `WatchedRange` whose list of revisions is full, without its
 * start and end keys.
 */
const RANGE_BYTES = 500 + 8 * MOST_NOTED;

/**
 * A watched key range. All watchers of the same range share this object, and it outlives their
 * requests.
 */
interface WatchedRange {
  readonly range: KeyRange;
  waiting: Watcher[];
  /** The revisions of all transactions after `since` that changed keys of the range, in order. */
  readonly changed: Revision[];
  since: Revision;
  untilMs: number;
}

/** The watched ranges of one namespace. */
interface Watched {
  readonly byName: Map<string, WatchedRange>;
  readonly byKey: RangeIndex<WatchedRange>;
}

/**
 * Returns the changes of keys in the range, up to `newest`. A large answer is truncated, but never
 * within a transaction; `upTo` is the last revision that it covers.
 */
export function pageOf(
  changes: readonly Change[],
  range: KeyRange,
  newest: Revision,
): { readonly changes: readonly Change[]; readonly upTo: Revision } {
  const own: Change[] = [];
  let bytes = 0;
  for (const change of changes) {
    const part = change.revision <= newest ? changeIn(change, range) : null;
    if (part === null) continue;
    bytes += countedBytes(part.versions);
    if (own.length > 0 && bytes > LIMITS.getrBytes) {
      return { changes: own, upTo: change.revision - 1 };
    }
    own.push(part);
  }
  return { changes: own, upTo: newest };
}

/**
 * Holds the waiting watch requests of ordered namespaces or of hashed keys. No events are queued
 * for a watcher: each request names a position, and waits for the next change after it (W1).
 * Between two requests of a watcher, this class records which revisions changed its key range, so
 * the next request need not search the history. The memory of ranges with no waiting request is
 * charged to the cache budget.
 */
export class Watchers implements Cache {
  bytes = 0;
  private readonly spaces = new Map<Key, Watched>();
  /** Number of long polls that wait for a change. */
  private waiting = 0;
  /** The recent transactions of each namespace, by its prefix. */
  private readonly recent = new Map<Key, RecentChanges>();

  constructor(
    private readonly slices: Slices,
    private readonly budget: CacheBudget,
  ) {}

  get any(): boolean {
    return this.waiting > 0;
  }

  /**
   * True once the namespace was watched. From then on, each of its transactions must be passed to
   * `onCommitted`.
   */
  follows(prefix: Key): boolean {
    return this.spaces.has(prefix);
  }

  /** Parks a watcher whose position is at or beyond the newest transaction. */
  add(watcher: Watcher, newest = watcher.after): void {
    const { range, waiting } = this.rangeFor(watcher, newest);
    if (waiting.length === 0) this.budget.charge(this, -memoryOfRange(range));
    waiting.push(watcher);
    this.waiting += 1;
  }

  /**
   * Records a committed transaction, and calls `tell` for each watcher of its keys. If that is too
   * much work for one turn of the event loop, the remaining watchers are served in a later one.
   */
  onCommitted(prefix: Key, change: Change, tell: (watcher: Watcher, change: Change) => void): void {
    const watched = this.spaces.get(prefix);
    if (watched === undefined) return;
    this.recentIn(prefix).add(change);
    const { revision } = change;
    let idle = 0;
    // Records the revision in all affected ranges before any watcher is answered, because `tell`
    // may submit a watcher's request again, which reads these records.
    const found = watched.byKey.concernedBy(change).filter((one) => {
      const { changed } = one;
      if (revision <= (changed.at(-1) ?? one.since)) return false;
      if (changed.length === MOST_NOTED) one.since = changed.splice(0, MOST_NOTED / 2).at(-1)!;
      changed.push(revision);
      if (one.waiting.length > 0) return true;
      idle += 1;
      if (idle > MOST_IDLE) this.remove(watched, one);
      return false;
    });
    const { slices } = this;
    for (const one of found) {
      let own: Change | null = null;
      for (const watcher of this.take(one, ({ after }) => after < revision)) {
        if (slices.isUsedUp) {
          slices.defer(watcher);
          continue;
        }
        if (own === null)
          slices.spend(COMPARED_BYTES * (change.versions.length + (change.deleted?.length ?? 0)));
        own ??= changeIn(change, one.range)!;
        tell(watcher, own);
      }
    }
  }

  /**
   * Call when a watcher has received all changes up to `newest`. Records which later revisions
   * change its range, so that its next request needs no search.
   */
  answered(watcher: Watcher, newest: Revision): void {
    this.rangeFor(watcher, newest);
  }

  /**
   * Returns the revisions after the watcher's position that changed its keys; null if they were not
   * recorded, and must be searched.
   */
  noted({
    space,
    range,
    after,
  }: Pick<Watcher, 'space' | 'range' | 'after'>): readonly Revision[] | null {
    const watched = this.spaces.get(space.prefix)?.byName.get(nameOf(range));
    if (watched === undefined || after < watched.since) return null;
    const { changed } = watched;
    return changed.slice(changed.findLastIndex((revision) => revision <= after) + 1);
  }

  /** Returns the namespace's transaction with this revision, if it is still in memory. */
  at(prefix: Key, revision: Revision): Change | undefined {
    const { changes = [] } = this.recent.get(prefix) ?? {};
    return changes[revision - (changes[0]?.revision ?? 0)];
  }

  /**
   * Returns the cached transactions after revision `after`, up to `newest`; null if some are not
   * cached. The first call turns on caching for the namespace, so an unwatched one costs nothing.
   */
  since(prefix: Key, after: Revision, newest: Revision): readonly Change[] | null {
    this.watchedIn(prefix);
    const { changes = [] } = this.recent.get(prefix) ?? {};
    const [first] = changes;
    if (first === undefined || after + 1 < first.revision) return null;
    if (changes.at(-1)!.revision < newest) return null;
    return changes.slice(after + 1 - first.revision);
  }

  /** Removes and returns the watchers whose wait has expired. */
  takeDue(now: number): Watcher[] {
    const due: Watcher[] = [];
    const isDue = ({ untilMs }: Watcher): boolean => untilMs <= now;
    for (const watched of this.spaces.values()) {
      for (const one of watched.byName.values()) {
        if (one.waiting.some(isDue)) for (const watcher of this.take(one, isDue)) due.push(watcher);
        if (one.untilMs <= now && one.waiting.length === 0) this.remove(watched, one);
      }
    }
    for (const watcher of due) {
      // The watcher was not woken, so no transaction so far changed its keys, and its position
      // moves to the newest revision.
      const { revision = 0 } = this.recent.get(watcher.space.prefix)?.changes.at(-1) ?? {};
      watcher.after = Math.max(watcher.after, revision);
    }
    return due;
  }

  /** Removes and returns all watchers, and forgets the transactions. */
  end(): Watcher[] {
    const all = Array.from(this.spaces.values())
      .flatMap(({ byName }) => Array.from(byName.values()))
      .flatMap(({ waiting }) => waiting);
    for (const recent of this.recent.values()) recent.shrinkTo(0);
    this.recent.clear();
    this.budget.charge(this, -this.bytes);
    this.waiting = 0;
    this.spaces.clear();
    return all;
  }

  /** Removes and returns the watchers of one namespace, and forgets its transactions. */
  forget(prefix: Key): Watcher[] {
    const watched = this.spaces.get(prefix);
    const all = Array.from(watched?.byName.values() ?? []).flatMap((one) => {
      const taken = this.take(one, () => true);
      this.remove(watched!, one);
      return taken;
    });
    this.recent.get(prefix)?.shrinkTo(0);
    this.recent.delete(prefix);
    this.spaces.delete(prefix);
    return all;
  }

  /** Frees memory down to `bytes`, by dropping watched ranges that have no waiting request. */
  shrinkTo(bytes: number): void {
    for (const watched of this.spaces.values()) {
      for (const one of watched.byName.values()) {
        if (this.bytes <= bytes) return;
        if (one.waiting.length === 0) this.remove(watched, one);
      }
    }
  }

  private recentIn(prefix: Key): RecentChanges {
    return this.recent.getOrInsertComputed(prefix, () => new RecentChanges(this.budget));
  }

  private watchedIn(prefix: Key): Watched {
    return this.spaces.getOrInsertComputed(prefix, () => ({
      byName: new Map(),
      byKey: new RangeIndex(),
    }));
  }

  /**
   * Returns the `WatchedRange` that all watchers of this key range share. If it has to be created,
   * it records the revisions after `newest`.
   */
  private rangeFor({ space, range, untilMs }: Watcher, newest: Revision): WatchedRange {
    const { byName, byKey } = this.watchedIn(space.prefix);
    const name = nameOf(range);
    let watched = byName.get(name);
    if (watched === undefined) {
      watched = { range, waiting: [], changed: [], since: newest, untilMs };
      byName.set(name, watched);
      byKey.add(watched);
      this.budget.charge(this, memoryOfRange(range));
    }
    watched.untilMs = untilMs + KEPT_MS;
    return watched;
  }

  /** Removes a range without a waiting request. */
  private remove({ byName, byKey }: Watched, one: WatchedRange): void {
    byName.delete(nameOf(one.range));
    byKey.delete(one);
    this.budget.charge(this, -memoryOfRange(one.range));
  }

  /** Removes and returns some of the watchers that wait for a range. */
  private take(watched: WatchedRange, isTaken: (watcher: Watcher) => boolean): Watcher[] {
    const taken = watched.waiting.filter(isTaken);
    watched.waiting = watched.waiting.filter((watcher) => !isTaken(watcher));
    this.waiting -= taken.length;
    if (taken.length > 0 && watched.waiting.length === 0) {
      this.budget.charge(this, memoryOfRange(watched.range));
    }
    return taken;
  }
}

function nameOf({ start, end }: KeyRange): string {
  return `${start.length} ${start}${end}`;
}

/**
 * Estimates the bytes of memory for a watched range. Its keys count twice, because the name under
 * which it is indexed repeats them.
 */
function memoryOfRange({ start, end }: KeyRange): number {
  return RANGE_BYTES + 2 * (start.length + end.length);
}
