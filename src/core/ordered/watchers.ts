import type { Space } from './rows.js';
import type { ClientId, Key } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import { type Operation, sizeOf } from '../common/operation.js';
import { type Change, isInRange, type KeyRange, type Revision } from '../common/ordered.js';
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
  readonly changes: Change[];
  readonly bytes: number;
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
  return own.length === 0 ? null : { ...change, versions: own };
}

/** Memory for the positions of watchers between two requests, in bytes. */
const POSITIONS_BYTES = 8 * 1024 * 1024;
const POSITION_BYTES = 500;
/** A position is kept for this time after an answer, ms. */
const KEPT_MS = 5000;
/** Most changes that are noted for one position. */
const MOST_NOTED = 256;
const NOTED_BYTES = 8;

/** A watcher that was answered, and is expected to go on from there. */
interface Position {
  readonly prefix: Key;
  readonly range: KeyRange;
  readonly name: string;
  readonly untilMs: number;
  /** Transactions since then that changed its keys; null if they are too many. */
  changed: Revision[] | null;
}

/** The watchers of one namespace. */
interface Watched {
  readonly waiting: RangeIndex<Watcher>;
  readonly answered: RangeIndex<Position>;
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
    bytes += sizeOf(part.versions);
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
  private readonly waiting = new Set<Watcher>();
  /** By name, the oldest first. */
  private readonly positions = new Map<string, Position>();
  private positionsBytes = 0;
  /** By namespace. The one that was written last is at the end. */
  private readonly recent = new Map<Key, Recent>();
  private recentBytes = 0;

  get any(): boolean {
    return this.waiting.size > 0;
  }

  add(watcher: Watcher): void {
    this.waiting.add(watcher);
    this.watchedIn(watcher.space.prefix).waiting.add(watcher);
  }

  /** Notes a committed transaction. Calls `tell` for each watcher of its keys. */
  onCommitted(prefix: Key, change: Change, tell: (watcher: Watcher, change: Change) => void): void {
    const watched = this.spaces.get(prefix);
    if (watched === undefined) return;
    this.keep(prefix, change);
    const waiting = new Set<Watcher>();
    const answered = new Set<Position>();
    for (const { key } of change.versions) {
      watched.waiting.find(key, waiting);
      watched.answered.find(key, answered);
    }
    for (const position of answered) {
      const { changed } = position;
      if (changed === null) continue;
      const isFull = changed.length === MOST_NOTED;
      if (isFull) position.changed = null;
      else changed.push(change.revision);
      this.positionsBytes += isFull ? -MOST_NOTED * NOTED_BYTES : NOTED_BYTES;
    }
    for (const watcher of waiting) {
      const own = change.revision > watcher.after ? changeIn(change, watcher.range) : null;
      if (own === null) continue;
      this.remove(watcher);
      tell(watcher, own);
    }
  }

  /** Notes that a watcher got everything up to `after`, which is the newest transaction. */
  answered({ space, range, operation }: Watcher, after: Revision, now: number): void {
    const { prefix } = space;
    const name = nameOf(operation.client, prefix, range, after);
    this.forget(name);
    const position: Position = { prefix, range, name, untilMs: now + KEPT_MS, changed: [] };
    this.positions.set(name, position);
    this.positionsBytes += POSITION_BYTES + name.length;
    this.watchedIn(prefix).answered.add(position);
    for (const oldest of this.positions.keys()) {
      if (this.positionsBytes <= POSITIONS_BYTES) break;
      this.forget(oldest);
    }
  }

  /**
   * Returns the numbers of the transactions after the watcher's position that changed its keys.
   * Null: they were not noted, and must be searched.
   */
  noted({ space, range, after, operation }: Watcher): readonly Revision[] | null {
    const name = nameOf(operation.client, space.prefix, range, after);
    const position = this.positions.get(name);
    if (position === undefined) return null;
    this.forget(name);
    return position.changed;
  }

  /** Returns a transaction, if it is kept. */
  at(prefix: Key, revision: Revision): Change | undefined {
    const { changes = [] } = this.recent.get(prefix) ?? {};
    return changes[revision - (changes[0]?.revision ?? 0)];
  }

  /**
   * Adds older transactions that were read from the store, because other watchers may be as far
   * behind. `newest`: the last one there is.
   */
  extend(prefix: Key, older: readonly Change[], newest: Revision): void {
    const { changes, bytes } = this.recent.get(prefix) ?? { changes: [], bytes: 0 };
    const next = changes[0]?.revision ?? newest + 1;
    const added = older.filter(({ revision }) => revision < next);
    if (added.at(-1)?.revision !== next - 1) return;
    const all = bytes + added.reduce((sum, { versions }) => sum + sizeOf(versions), 0);
    if (changes.length + added.length > KEPT.changes || all > KEPT.bytes) return;
    this.remember(prefix, { changes: [...added, ...changes], bytes: all });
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
    for (const [name, { untilMs }] of this.positions) {
      if (untilMs > now) break;
      this.forget(name);
    }
    const due = Array.from(this.waiting).filter(({ untilMs }) => untilMs <= now);
    for (const watcher of due) {
      this.remove(watcher);
      // No transaction up to here changed its keys.
      const { revision = 0 } = this.recent.get(watcher.space.prefix)?.changes.at(-1) ?? {};
      watcher.after = Math.max(watcher.after, revision);
    }
    return due;
  }

  /** Removes and returns all watchers, and forgets the transactions. */
  end(): Watcher[] {
    const all = Array.from(this.waiting);
    this.recent.clear();
    this.recentBytes = 0;
    this.positions.clear();
    this.positionsBytes = 0;
    this.waiting.clear();
    this.spaces.clear();
    return all;
  }

  private watchedIn(prefix: Key): Watched {
    let watched = this.spaces.get(prefix);
    if (watched === undefined) {
      watched = { waiting: new RangeIndex(), answered: new RangeIndex() };
      this.spaces.set(prefix, watched);
    }
    return watched;
  }

  private remove(watcher: Watcher): void {
    this.waiting.delete(watcher);
    this.spaces.get(watcher.space.prefix)?.waiting.delete(watcher);
  }

  private forget(name: string): void {
    const position = this.positions.get(name);
    if (position === undefined) return;
    this.positions.delete(name);
    const notedBytes = (position.changed?.length ?? 0) * NOTED_BYTES;
    this.positionsBytes -= POSITION_BYTES + name.length + notedBytes;
    this.spaces.get(position.prefix)?.answered.delete(position);
  }

  /** Removes the older half when there are too many transactions, or when they are too large. */
  private keep(prefix: Key, change: Change): void {
    const { changes, bytes: held } = this.recent.get(prefix) ?? { changes: [], bytes: 0 };
    changes.push(change);
    let bytes = held + sizeOf(change.versions);
    let left = changes;
    if (changes.length > 2 * KEPT.changes || bytes > 2 * KEPT.bytes) {
      let first = 0;
      while (changes.length - first > KEPT.changes || bytes > KEPT.bytes) {
        bytes -= sizeOf(changes[first]!.versions);
        first += 1;
      }
      left = changes.slice(first);
    }
    this.remember(prefix, { changes: left, bytes });
  }

  /** Forgets the transactions of other namespaces if all of them have too much memory. */
  private remember(prefix: Key, recent: Recent): void {
    this.recentBytes += recent.bytes - (this.recent.get(prefix)?.bytes ?? 0);
    this.recent.delete(prefix);
    this.recent.set(prefix, recent);
    for (const [other, { bytes }] of this.recent) {
      if (this.recentBytes <= ALL_KEPT_BYTES || other === prefix) return;
      this.recent.delete(other);
      this.recentBytes -= bytes;
    }
  }
}

/** Identifies a position. A client may have several watches of one range. */
function nameOf(client: ClientId, prefix: Key, { start, end }: KeyRange, after: Revision): string {
  return `${client}${prefix}${after} ${start.length} ${start}${end}`;
}
