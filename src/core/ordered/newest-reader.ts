import type { CacheBudget } from '../common/cache-budget.js';
import type { Key } from '../common/ids.js';
import { type Change, type KeyRange, type KeyVersion, type Space } from '../common/ordered.js';
import { Damage } from '../protocol/integrity.js';
import { detached } from '../protocol/outbox.js';
import { NewestKeys, type Runs, type Visit } from './newest-keys.js';
import type { OnPage, RangeReader } from './range-reader.js';
import { APART, beforeNewest, isHidden, isUnused, keyOfNewest, unpackVersion } from './rows.js';
import type { SpaceRows } from './space-rows.js';

/** Keys that are read from the store at once. */
const AT_ONCE = 256;

/** A read from the store that has not finished, and the keys that were changed since it began. */
interface Load {
  readonly prefix: Key;
  readonly changed: Set<Key>;
  /** Callbacks of the reads that need it. */
  readonly waiting: ((isLoaded: boolean) => void)[];
}

/** Reads ranges of the newest committed versions, from memory as far as possible. */
export class NewestReader {
  /** By namespace. */
  private readonly known = new Map<Key, NewestKeys<KeyVersion>>();
  /** By namespace and first key. */
  private readonly loads = new Map<string, Load>();

  constructor(
    private readonly rows: SpaceRows,
    private readonly reader: RangeReader,
    private readonly budget: CacheBudget,
  ) {}

  /** Like `NewestKeys.read`: returns the first key that must be loaded, or null. */
  read({ prefix }: Space, range: KeyRange, visit: Visit<KeyVersion>): Key | null {
    const keys = this.known.get(prefix);
    return keys === undefined ? range.start : keys.read(range, visit);
  }

  /** False for a new namespace, because a restore adds keys without transactions. */
  mayLoad(space: Space): boolean {
    return !isUnused(this.rows.stateOf(space, true));
  }

  /** See `NewestKeys.runs`. */
  runs({ prefix }: Space, range: KeyRange, limit: number): Runs<KeyVersion> | null {
    return this.known.get(prefix)?.runs(range, limit) ?? null;
  }

  /**
   * Takes keys from `start` on into memory, up to `AT_ONCE` or the first large value.
   * `onLoaded` gets false if there are none before that value, or if records are damaged. Calls
   * with the same `start` share one read of the store.
   */
  load(space: Space, start: Key, onLoaded: (isLoaded: boolean) => void): void {
    const id = space.prefix + start;
    const begun = this.loads.get(id);
    if (begun !== undefined) {
      begun.waiting.push(onLoaded);
      return;
    }
    const { rangeTombstone } = this.rows.stateOf(space, true);
    const load: Load = { prefix: space.prefix, changed: new Set(), waiting: [onLoaded] };
    this.loads.set(id, load);
    const done = (isLoaded: boolean): void => {
      for (const callback of load.waiting) callback(isLoaded);
    };
    const onPage: OnPage = (found, hasMore) => {
      // False after `forget`, and after the primary has stepped down.
      const isCurrent = this.loads.get(id) === load && this.loads.delete(id);
      if (found instanceof Damage || !isCurrent) return done(false);
      const versions = new Map<Key, KeyVersion>();
      const last = found.at(-1);
      let end = hasMore && last !== undefined ? `${keyOfNewest(last.name)}\0` : '';
      for (const { name, bytes } of found) {
        const key = keyOfNewest(name);
        const version = unpackVersion(key, bytes);
        if (key < start || version.value === null || isHidden(rangeTombstone, version)) continue;
        if (version.value === APART) {
          end = key;
          break;
        }
        versions.set(key, detached(version));
      }
      if (end !== '' && end <= start) return done(false);
      for (const key of load.changed) {
        if (key < start || (end !== '' && key >= end)) continue;
        const version = this.rows.versionOf(space, key, true);
        if (version === undefined) versions.delete(key);
        else versions.set(key, version);
      }
      const sorted = Array.from(versions.values()).toSorted(byKey);
      this.keysOf(space).add({ start, end }, sorted);
      done(true);
    };
    this.reader.page(space, beforeNewest(start), onPage, AT_ONCE);
  }

  /** Call when a transaction is committed. */
  onCommitted(prefix: Key, { versions }: Change): void {
    for (const load of this.loads.values()) {
      if (load.prefix === prefix) for (const { key } of versions) load.changed.add(key);
    }
    const keys = this.known.get(prefix);
    if (keys === undefined) return;
    for (const version of versions) {
      keys.change(version.key, version.value === null ? null : version);
    }
  }

  /** Drops the keys of a namespace, because a transaction has changed some without listing them. */
  forget(prefix: Key): void {
    this.known.get(prefix)?.shrinkTo(0);
    this.known.delete(prefix);
    for (const [id, load] of this.loads) if (load.prefix === prefix) this.loads.delete(id);
  }

  end(): void {
    for (const keys of this.known.values()) keys.shrinkTo(0);
    this.known.clear();
    this.loads.clear();
  }

  private keysOf({ prefix }: Space): NewestKeys<KeyVersion> {
    return this.known.getOrInsertComputed(prefix, () => new NewestKeys<KeyVersion>(this.budget));
  }
}

function byKey(left: KeyVersion, right: KeyVersion): number {
  return left.key < right.key ? -1 : 1;
}
