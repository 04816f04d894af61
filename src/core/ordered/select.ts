import type { Key } from '../common/ids.js';
import {
  Field,
  isInRange,
  type KeyRange,
  type KeyVersion,
  only,
  onlyKeyOf,
  type ReadOptions,
  type Revision,
  type StepResult,
} from '../common/ordered.js';
import { detached } from '../protocol/outbox.js';
import { COMPARED_BYTES } from '../protocol/slices.js';
import { restOf } from '../records/scan-pages.js';
import { mostOf, orderOf, Page, passes, Ranking, type PageBudget } from './page.js';
import { covers, NO_RANGES, outside, type RangeList } from '../records/range-lists.js';

/** Returns false to stop a walk. A large value is missing until `Base.whole` reads it. */
export type VisitKey = (version: KeyVersion) => boolean;

/** A range that a reading must walk or count before it continues. */
export interface Need {
  readonly range: KeyRange;
  /** 0: that of the base. */
  readonly revision: Revision;
  readonly isReverse: boolean;
  /** Null: the reading needs the number of keys. */
  readonly visit: VisitKey | null;
  /** Returns of how many further keys `visit` may read large values. Default: of none. */
  readonly values?: (() => number) | undefined;
}

/** Versions that a reading has found, and uses next. On a slow disk it waits for their rows. */
export interface Found {
  readonly versions: readonly KeyVersion[];
  readonly readsValues: boolean;
  readonly isWritten?: boolean;
}

/** A computation that yields the ranges that it reads. `Readings` runs it. */
export type Reading<T> = Generator<Need | Found, T, number>;

/** The state of a namespace that a reading sees. */
export interface Base {
  readonly revision: Revision;
  /** True if the reading has used up its time in this turn of the event loop. */
  readonly isUsedUp: boolean;
  /** Returns an existing key, perhaps without its large value. */
  get(key: Key): KeyVersion | undefined;
  /** False if a revision is compacted, or later than the base. */
  canRead?(revision: Revision): boolean;
  /** Returns the version with its value. */
  readonly whole: (version: KeyVersion) => KeyVersion;
  /** Counts work, in the unit of `Slices`. */
  spend(bytes: number): void;
}

/** The changes of a transaction so far. */
export interface Changes {
  /** New versions, one for each changed key. */
  readonly changed: ReadonlyMap<Key, KeyVersion>;
  /** Ranges whose keys are deleted, unless `changed` has them. */
  readonly deleted: RangeList;
  /** 1 for each key that the base without `deleted` lacks, and -1 for each other deleted key. */
  readonly grown: ReadonlyMap<Key, number>;
}

const NO_CHANGES: Changes = { changed: new Map(), deleted: NO_RANGES, grown: new Map() };

/** The keys of a base, of a former revision, or of a base with changes. */
export class KeyState {
  constructor(
    readonly base: Base,
    private readonly revision: Revision = 0,
    private readonly changes = NO_CHANGES,
  ) {}

  *walk(
    range: KeyRange,
    visit: VisitKey,
    isReverse = false,
    values?: Need['values'],
  ): Reading<void> {
    const { base, revision } = this;
    const { changed, deleted } = this.changes;
    const key = onlyKeyOf(range);
    if (key !== null && revision === 0 && !base.isUsedUp) {
      const version = changed.get(key) ?? (covers(deleted, key) ? undefined : base.get(key));
      if (version !== undefined && version.value !== null) visit(version);
      return;
    }
    base.spend(COMPARED_BYTES * (changed.size + deleted.length));
    const merged = overlay(changed, { range, isReverse }, visit);
    const parts = outside(deleted, range);
    for (const part of isReverse ? parts.toReversed() : parts) {
      if (merged.continues())
        yield { range: part, revision, isReverse, visit: merged.visit, values };
    }
    merged.end();
  }

  /** Returns the key if it exists. */
  *get(key: Key): Reading<KeyVersion | undefined> {
    let found: KeyVersion | undefined;
    yield* this.walk(only(key), (version) => {
      found = version;
      return false;
    });
    return found;
  }

  *count(range: KeyRange): Reading<number> {
    const key = onlyKeyOf(range);
    if (key !== null) return (yield* this.get(key)) === undefined ? 0 : 1;
    const { revision } = this;
    const { grown, deleted } = this.changes;
    this.base.spend(COMPARED_BYTES * (grown.size + deleted.length));
    let count = 0;
    for (const part of outside(deleted, range)) {
      count += yield { range: part, revision, isReverse: false, visit: null };
    }
    for (const [one, sign] of grown) if (isInRange(one, range)) count += sign;
    return count;
  }
}

/** Merges newer versions into a walk. Call `end` after the last key of that walk. */
export function overlay(
  changed: ReadonlyMap<Key, KeyVersion>,
  { range, isReverse }: Pick<Need, 'range' | 'isReverse'>,
  visit: VisitKey,
): { readonly visit: VisitKey; continues(): boolean; end(): void } {
  const order = orderOf({ isReverse });
  /** The next one is the last. */
  const own: KeyVersion[] = [];
  for (const one of changed.values()) {
    if (one.value !== null && isInRange(one.key, range)) own.push(one);
  }
  own.sort((one, other) => order(other, one));
  let continues = true;
  return {
    visit: (version) => {
      while (continues && own.length > 0 && order(own.at(-1)!, version) < 0) {
        continues = visit(own.pop()!);
      }
      if (continues && !changed.has(version.key)) continues = visit(version);
      return continues;
    },
    continues: () => continues,
    end: () => {
      while (continues && own.length > 0) continues = visit(own.pop()!);
    },
  };
}

/** Reason for users why `select` has no result. */
export const NO_CURSOR =
  'the sorted read cannot continue, because its `after` key does not exist at the requested ' +
  'revision; pass the last key and the revision of the previous page';

/** Reads one page of a range. Returns null if it cannot continue `after` that key. */
export function* select(
  keys: KeyState,
  range: KeyRange,
  options: ReadOptions,
  budget: PageBudget,
): Reading<StepResult | null> {
  if (options.countOnly) return { versions: [], count: yield* keys.count(range) };
  const page = new Page(options, budget, keys.base.whole);
  const seen = yield* (options.sortBy === undefined ? inKeyOrder : sorted)(
    keys,
    range,
    options,
    page,
  );
  if (seen === null) return null;
  if (options.withTotal !== true) return page.resultWith(page.versions.length);
  return page.resultWith(seen ?? (yield* keys.count(range)));
}

/** Fills the page. Returns the number of keys in the range, if the walk has passed all of them. */
function* inKeyOrder(
  keys: KeyState,
  range: KeyRange,
  { after, filter, isReverse }: ReadOptions,
  page: Page,
): Reading<number | undefined> {
  let seen = 0;
  const visit = (version: KeyVersion): boolean => {
    seen += 1;
    if (filter === undefined) return page.take(version);
    return !passes(version, filter) || page.take(detached(version));
  };
  const values = () => (filter !== undefined && page.valuesLeft > 0 ? Infinity : page.valuesLeft);
  yield* keys.walk(
    after === undefined ? range : restOf(range, after, isReverse),
    visit,
    isReverse,
    values,
  );
  return after === undefined && !page.hasMore ? seen : undefined;
}

/** Like `inKeyOrder`. Returns null without the key `after`. */
function* sorted(
  keys: KeyState,
  range: KeyRange,
  options: ReadOptions,
  page: Page,
): Reading<number | undefined | null> {
  const { after, filter, limit, sortBy, sortedKeys = Infinity } = options;
  const hasValues = sortBy === Field.Value;
  const comparable = (one: KeyVersion): KeyVersion => (hasValues ? keys.base.whole(one) : one);
  const last = after === undefined ? null : yield* keys.get(after);
  if (last === undefined) return null;
  const cursor = last && comparable(last);
  const order = orderOf(options);
  const ranking = new Ranking(order, mostOf(limit), hasValues);
  let seen = 0;
  const visit: VisitKey = (found) => {
    seen += 1;
    if (seen > sortedKeys) return false;
    if (filter !== undefined && !passes(found, filter)) return true;
    const version = comparable(found);
    if (cursor === null || order(version, cursor) > 0) ranking.add(version);
    return true;
  };
  yield* keys.walk(range, visit, false, () => (hasValues ? Infinity : 0));
  yield { versions: ranking.first, readsValues: !options.keysOnly };
  ranking.fill(page);
  return seen > sortedKeys ? undefined : seen;
}
