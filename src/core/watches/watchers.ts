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

/**
 * Newest transactions of a namespace that are kept for watchers. Older ones are read from the
 * store.
 */
const KEPT = { changes: 4096, bytes: 8 * 1024 * 1024 } as const;
/** Memory for the transactions of all namespaces, in bytes. */
const ALL_KEPT_BYTES = 4 * KEPT.bytes;

/** The last transactions of a namespace, or entries of a log, without gaps. */
interface Recent {
  changes: Change[];
  bytes: number;
}

/** A request that waits for a change of its keys. */
export interface Watcher {
  readonly request: number;
  readonly operation: Operation;
  readonly space: Space;
  readonly range: KeyRange;
  /** Everything up to this revision was looked at. */
  after: Revision;
  readonly untilMs: number;
  /** The answer also has the versions that each transaction replaced. */
  readonly wantsPrevious?: boolean;
}

/** Returns the part of a transaction that changed keys of the range; null if there is none. */
export function changeIn(change: Change, range: KeyRange): Change | null {
  const own = change.versions.filter(({ key }) => isInRange(key, range));
  if (own.length === 0) return null;
  return own.length === change.versions.length ? change : { ...change, versions: own };
}

/** With more memory for ranges than this, those without a waiting request are removed, in bytes. */
const RANGES_BYTES = 32 * 1024 * 1024;
/** A range is kept for this time after its last request would have ended, ms. */
const KEPT_MS = 5000;
/** Most transactions that are noted for one range. */
const MOST_NOTED = 128;
/** Most ranges without a waiting request that note one transaction. Further ones are removed. */
const MOST_IDLE = 256;
/** Memory of a range beside its keys, with all that may be noted. */
const RANGE_BYTES = 500 + 8 * MOST_NOTED;

/** A range that is watched. All its watchers share it, and it stays between their requests. */
interface WatchedRange {
  readonly range: KeyRange;
  waiting: Watcher[];
  /** All transactions after `since` that changed its keys, in order. */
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
 * Returns the changes of keys of the range, up to `newest`. A large answer ends early, but never
 * within a transaction; `upTo` is its end.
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
 * Watchers of ordered namespaces, and of logs with hashed keys. A watcher is a position, not a
 * queue: a request that waits for the next change, and then begins anew after it (W1). In between,
 * the numbers of the transactions that changed its keys are noted, so that nothing is searched for
 * it.
 */
export class Watchers {
  private readonly spaces = new Map<Key, Watched>();
  /** Number of requests that wait. */
  private waiting = 0;
  private rangesBytes = 0;
  /** By namespace. The one that was written last is at the end. */
  private readonly recent = new Map<Key, Recent>();
  private recentBytes = 0;
  private lastWritten: Recent | null = null;

  constructor(private readonly slices: Slices) {}

  get any(): boolean {
    return this.waiting > 0;
  }

  /** True once the namespace was watched. From then on `onCommitted` needs its transactions. */
  follows(prefix: Key): boolean {
    return this.spaces.has(prefix);
  }

  /** Lets a watcher wait that has seen the newest transaction. */
  add(watcher: Watcher): void {
    this.rangeFor(watcher, watcher.after).waiting.push(watcher);
    this.waiting += 1;
  }

  /** Notes a committed transaction. Calls `tell` for each watcher of its keys, or defers it. */
  onCommitted(prefix: Key, change: Change, tell: (watcher: Watcher, change: Change) => void): void {
    const watched = this.spaces.get(prefix);
    if (watched === undefined) return;
    this.keep(prefix, change);
    const { revision } = change;
    let idle = 0;
    // Notes it everywhere first, because `tell` may route a watcher again.
    const found = watched.byKey.find(change.versions).filter((one) => {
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
        if (own === null) slices.spend(COMPARED_BYTES * change.versions.length);
        own ??= changeIn(change, one.range)!;
        tell(watcher, own);
      }
    }
  }

  /** Notes the changes for a watcher that got everything up to the newest transaction. */
  answered(watcher: Watcher, newest: Revision): void {
    if (this.rangesBytes < RANGES_BYTES) this.rangeFor(watcher, newest);
  }

  /**
   * Returns the numbers of the transactions after the watcher's position that changed its keys.
   * Null: they were not noted, and must be searched.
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

  /** Returns a transaction, if it is kept. */
  at(prefix: Key, revision: Revision): Change | undefined {
    const { changes = [] } = this.recent.get(prefix) ?? {};
    return changes[revision - (changes[0]?.revision ?? 0)];
  }

  /**
   * Returns the transactions after `after` up to `newest`; null if not all of them are kept. They
   * are kept from the first call on, so a namespace without watchers costs nothing.
   */
  since(prefix: Key, after: Revision, newest: Revision): readonly Change[] | null {
    this.watchedIn(prefix);
    const { changes = [] } = this.recent.get(prefix) ?? {};
    const [first] = changes;
    if (first === undefined || after + 1 < first.revision) return null;
    if (changes.at(-1)!.revision < newest) return null;
    return changes.slice(after + 1 - first.revision);
  }

  /** Removes and returns the watchers whose time is over. */
  takeDue(now: number): Watcher[] {
    const due: Watcher[] = [];
    const isDue = ({ untilMs }: Watcher): boolean => untilMs <= now;
    for (const watched of this.spaces.values()) {
      for (const one of watched.byName.values()) {
        if (one.waiting.some(isDue)) for (const watcher of this.take(one, isDue)) due.push(watcher);
        const isKept = one.untilMs > now && this.rangesBytes <= RANGES_BYTES;
        if (!isKept && one.waiting.length === 0) this.remove(watched, one);
      }
    }
    for (const watcher of due) {
      // No transaction up to here changed its keys.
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
    this.recent.clear();
    this.recentBytes = 0;
    this.lastWritten = null;
    this.rangesBytes = 0;
    this.waiting = 0;
    this.spaces.clear();
    return all;
  }

  private watchedIn(prefix: Key): Watched {
    let watched = this.spaces.get(prefix);
    if (watched === undefined) {
      watched = { byName: new Map(), byKey: new RangeIndex() };
      this.spaces.set(prefix, watched);
    }
    return watched;
  }

  /** Returns the range of a watcher. A new one notes the transactions after `newest`. */
  private rangeFor({ space, range, untilMs }: Watcher, newest: Revision): WatchedRange {
    const { byName, byKey } = this.watchedIn(space.prefix);
    const name = nameOf(range);
    let watched = byName.get(name);
    if (watched === undefined) {
      watched = { range, waiting: [], changed: [], since: newest, untilMs };
      byName.set(name, watched);
      byKey.add(watched);
      this.rangesBytes += bytesOf(range);
    }
    watched.untilMs = untilMs + KEPT_MS;
    return watched;
  }

  private remove({ byName, byKey }: Watched, one: WatchedRange): void {
    byName.delete(nameOf(one.range));
    byKey.delete(one);
    this.rangesBytes -= bytesOf(one.range);
  }

  /** Removes and returns some of the watchers that wait for a range. */
  private take(watched: WatchedRange, isTaken: (watcher: Watcher) => boolean): Watcher[] {
    const taken = watched.waiting.filter(isTaken);
    watched.waiting = watched.waiting.filter((watcher) => !isTaken(watcher));
    this.waiting -= taken.length;
    return taken;
  }

  /** Removes the older half when there are too many transactions, or when they are too large. */
  private keep(prefix: Key, change: Change): void {
    const { changes, bytes: held } = this.recent.get(prefix) ?? { changes: [], bytes: 0 };
    changes.push(change);
    let bytes = held + countedBytes(change.versions);
    let left = changes;
    if (changes.length > 2 * KEPT.changes || bytes > 2 * KEPT.bytes) {
      let first = 0;
      while (changes.length - first > KEPT.changes || bytes > KEPT.bytes) {
        bytes -= countedBytes(changes[first]!.versions);
        first += 1;
      }
      left = changes.slice(first);
    }
    this.remember(prefix, left, bytes);
  }

  /** Forgets the transactions of other namespaces if all of them have too much memory. */
  private remember(prefix: Key, changes: Change[], bytes: number): void {
    const recent = this.recent.get(prefix) ?? { changes, bytes: 0 };
    this.recentBytes += bytes - recent.bytes;
    recent.changes = changes;
    recent.bytes = bytes;
    if (recent !== this.lastWritten) {
      this.recent.delete(prefix);
      this.recent.set(prefix, recent);
      this.lastWritten = recent;
    }
    if (this.recentBytes <= ALL_KEPT_BYTES) return;
    for (const [other, held] of this.recent) {
      if (this.recentBytes <= ALL_KEPT_BYTES || other === prefix) return;
      this.recent.delete(other);
      this.recentBytes -= held.bytes;
    }
  }
}

function nameOf({ start, end }: KeyRange): string {
  return `${start.length} ${start}${end}`;
}

/** The name has the keys a second time. */
function bytesOf({ start, end }: KeyRange): number {
  return RANGE_BYTES + 2 * (start.length + end.length);
}
