import type { Key } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import {
  isInRange,
  type KeyRange,
  type KeyVersion,
  type Revision,
  type Space,
} from '../common/ordered.js';
import { Shares } from '../common/shares.js';
import { Turns } from '../common/turns.js';
import { Damage, type OnCompleted } from '../protocol/integrity.js';
import {
  DamagedBucket,
  isDamageMark,
  type NeededRow,
  type PageRequest,
} from '../protocol/outbox.js';
import type { HostWith } from '../protocol/server-context.js';
import { inside, meets, NO_RANGES, outside } from '../records/range-lists.js';
import { justAfter, justBefore, keysWith, restOf } from '../records/scan-pages.js';
import type { Attempt } from './empty-ranges.js';
import { findFirstChanged } from './first-changed.js';
import type { FormerVersions } from './former-versions.js';
import {
  type BareOf,
  BEFORE_KEYS,
  beforeNewest,
  deletedRow,
  isHidden,
  keyOfNewest,
  nameIn,
  newerRow,
  newestRow,
  Row,
} from './rows.js';
import type { Need } from './select.js';
import type { SpaceRows } from './space-rows.js';

const NO_BYTES = new Uint8Array(0);
const PAGE_BYTES = 512 * 1024;
/** Rows of the first page of a range. Each further one has four times as many, up to the limit. */
const FIRST_ROWS = 32;
/** At a former revision. The version of each of them may have to be read from the history. */
const MOST_ROWS = 256;

/** A row without the prefix of its namespace. */
export interface NamedRow {
  readonly name: string;
  readonly bytes: Uint8Array;
  /** Set if the row is lost. It then has no bytes. */
  readonly damage?: DamagedBucket;
}

export interface OnPage {
  (rows: readonly NamedRow[] | Damage, hasMore: boolean): void;
  /** Returns the cold rows that the callback would read. They are fetched as a part of the page. */
  cold?: ((rows: readonly NamedRow[]) => NeededRow[]) | undefined;
}

interface ReadOptions extends Partial<Pick<Need, 'isReverse' | 'values'>> {
  /** Keys that were deleted after the revision may be missing, which saves the search for them. */
  readonly skipsDeleted?: boolean;
  /** Called after a page without a key to visit. Returns false to stop the read before `key`. */
  readonly mayPass?: (key: Key) => boolean;
  /** The read skips its known parts, and adds those that it passes. */
  readonly attempt?: Attempt | undefined;
}

/** The keys that a page begins after. In reverse: see `RangeReader.page`. */
interface PageOfKeys {
  readonly from: string;
  readonly until: string;
  readonly limit: number;
  readonly isReverse: boolean;
  /** Most pages of the history that are read to skip deleted keys. */
  readonly historyPages: number;
}

/** `last`: the name that the next page begins after. */
type FoundKeys = { rows: readonly NamedRow[]; last: string | null } | Damage;
type OnKeys = ((page: FoundKeys) => void) & Pick<OnPage, 'cold'>;

interface DeletedPage {
  readonly deleted: readonly NamedRow[];
  /** The name that the last key would have if it were present; null if no more follow. */
  readonly last: string | null;
}

const NONE_DELETED: DeletedPage = { deleted: [], last: null };

/**
 * A read at a former revision passes the deleted keys of its range, such as all finished jobs of a
 * queue, because some may have existed then. The history since that revision names those, but may
 * be longer. So after 2, 8, 32, … pages without a key, a read tries as many pages of the history.
 */
function historyPagesAfter(emptyPages: number): number {
  return Math.log2(emptyPages) % 2 === 1 ? emptyPages : 0;
}

/** Returns where the rows of deleted keys begin that belong to a page. */
function startOfDeleted(from: string, isReverse: boolean): string {
  if (from === '' && isReverse) return justAfter(Row.deleted);
  return from === BEFORE_KEYS ? Row.deleted : deletedRow(from);
}

/** Reads rows of ordered namespaces beside everything else, a page at a time. */
export class RangeReader {
  /** Pages under way. Each belongs to a read that may have gathered 3 MiB. */
  readonly underWay: Shares;
  private readonly waiting = new Turns<{ user: string; begin: () => void }>(({ user }) => user);
  /** The user whose page has just been read. Its next page takes that place. */
  private continuing: string | null = null;

  constructor(
    private readonly host: HostWith<'integrity'>,
    private readonly bareOf: BareOf,
    private readonly rows: Pick<SpaceRows, 'rowOf' | 'stateOf' | 'coldIn'>,
    private readonly former: Pick<FormerVersions, 'at' | 'changedSince'>,
  ) {
    this.underWay = Shares.of('pages', host.settings.bounds);
  }

  /**
   * Reads a page of the rows after a name, or in reverse of those before it, or from the end if it
   * is ''. The read may begin later than the call. A page that `done` asks for comes before those
   * that wait, so few reads hold parts of answers (R1).
   * `until`: the first name after the rows, or in reverse the lowest one; '': none.
   */
  page(
    space: Space,
    after: string,
    done: OnPage,
    limit: number = LIMITS.scanRecords,
    isReverse = false,
    until = '',
  ): void {
    this.scan(space, { ...rowsAfter(space, after, isReverse, until), records: limit }, done);
  }

  /** Like `page`, but it also gets the rows that are lost. */
  names(
    space: Space,
    after: string,
    done: OnPage,
    records: number = LIMITS.scanRecords,
    isReverse = false,
    until = '',
  ): void {
    const range = rowsAfter(space, after, isReverse, until);
    this.scan(space, { ...range, records, passesDamage: true }, done);
  }

  private scan(space: Space, rows: Omit<PageRequest, 'buckets' | 'bytes'>, done: OnPage): void {
    const { bucket, prefix, user = '' } = space;
    const onRead: OnCompleted = (completion, met) => {
      if (completion.type !== 'scanned') return done(met, false);
      const repairable = this.host.integrity.firstRepairable(completion.damage);
      if (repairable !== null) return done(repairable, false);
      const found = completion.records.map((record) => {
        const name = record.key.slice(prefix.length);
        if (!isDamageMark(record)) return { name, bytes: this.bareOf(record) };
        const damage = new DamagedBucket(
          bucket,
          'a stored record of an ordered namespace is damaged on every replica',
          record.key,
        );
        return { name, bytes: NO_BYTES, damage };
      });
      done(found, completion.more);
    };
    const request = { ...rows, buckets: [bucket], bytes: PAGE_BYTES, mayWait: true };
    const begin = (): void => {
      const token = this.tokenFor(space, onRead, done.cold);
      this.host.outbox.scan(token, request);
    };
    if (this.continuing === user) {
      this.continuing = null;
      begin();
    } else if (this.underWay.hasCapacity(user)) begin();
    else this.waiting.add({ user, begin });
  }

  /** Counts a page as under way until it is read. */
  private tokenFor(
    { prefix, user = '' }: Space,
    onRead: OnCompleted,
    cold: OnPage['cold'],
  ): number {
    const { host } = this;
    this.underWay.add(user, 1);
    const finish: OnCompleted = (completion, met) => {
      this.underWay.add(user, -1);
      this.continuing = user;
      try {
        onRead(completion, met);
      } finally {
        this.continuing = null;
        this.beginWaiting();
      }
    };
    return host.expect((page, met) => {
      if (page.type !== 'scanned' || page.damage || !cold || !host.store.isSlow)
        return finish(page, met);
      const rows = page.records.map((one) => ({
        name: one.key.slice(prefix.length),
        bytes: this.bareOf(one),
      }));
      host.fetches.before(
        user,
        () => cold(rows),
        () => finish(page, met),
      );
    });
  }

  private beginWaiting(): void {
    while (!this.waiting.isEmpty) {
      const next = this.waiting.take((user) => this.underWay.hasCapacity(user));
      if (next === undefined) return;
      next.begin();
    }
  }

  /**
   * Visits the keys of the range in order, as transaction `revision` left them, until `visit`
   * returns false. Large values are left out as `APART`. `done` gets the damage that stopped it.
   */
  read(
    space: Space,
    range: KeyRange,
    revision: Revision,
    visit: (version: KeyVersion) => boolean,
    done: (damage?: Damage) => void,
    { isReverse = false, values, skipsDeleted = false, mayPass, attempt }: ReadOptions = {},
  ): void {
    // The sweep may finish between the read of a page and its arrival.
    const { rangeTombstone, revision: newest } = this.rows.stateOf(space, true);
    const mostRows = revision === newest ? LIMITS.scanRecords : MOST_ROWS;
    let emptyPages = 0;
    /** The first row since the last key that was visited. */
    let firstPassed: Key | null = null;
    /** `next`: the key at which the rows that were passed end; null: the end of the range. */
    const notePassed = (next: Key | null): void => {
      if (firstPassed === null) return;
      const start = next === null ? range.start : `${next}\0`;
      if (isReverse) attempt?.add({ start, end: `${firstPassed}\0` });
      else attempt?.add({ start: firstPassed, end: next ?? range.end });
      firstPassed = null;
    };
    const finish = (next: Key | null): void => {
      notePassed(next);
      done();
    };
    const visitRow = ({ name, bytes, damage }: NamedRow): boolean => {
      const key = keyOfNewest(name);
      // A lost row is read again, which throws unless it was repaired since.
      const version = this.former.at(space, key, revision, damage ? undefined : bytes, true);
      if (version === undefined || isHidden(rangeTombstone, version, revision)) {
        firstPassed ??= key;
        attempt?.onPassed();
        return true;
      }
      notePassed(key);
      emptyPages = 0;
      return visit(version);
    };
    const cold = (rows: readonly NamedRow[]): NeededRow[] => {
      let left = values?.() ?? 0;
      return this.rows.coldIn(rows, ({ name, bytes }) => {
        const key = keyOfNewest(name.startsWith(Row.deleted) ? nameIn(name) : name);
        if (this.former.at(space, key, revision, bytes, --left < 0) === undefined) left += 1;
      });
    };
    const isSwept =
      rangeTombstone !== null &&
      rangeTombstone.revision <= revision &&
      rangeTombstone.ranges[0]!.lease === undefined;
    const left = outside(attempt?.known ?? NO_RANGES, range);
    const hidden = isSwept ? left.flatMap((one) => inside(rangeTombstone.ranges, one)) : [];
    const parts = [...hidden, ...left.flatMap((one) => outside(hidden, one))].toSorted(
      (one, other) => (one.start < other.start === isReverse ? 1 : -1),
    );
    const next = (at: number, last: string | null, limit: number): void => {
      const part = parts[at];
      if (part === undefined) return finish(null);
      const onPage: OnKeys = (page) => {
        if (page instanceof Damage) return done(page);
        const ends = () =>
          page.rows.some((row) => isInRange(keyOfNewest(row.name), part) && !visitRow(row));
        emptyPages += 1;
        const isEnd = this.host.integrity.guarded(ends);
        if (isEnd !== false) return done(isEnd === true ? undefined : isEnd);
        const passed = emptyPages > 0 && page.last !== null ? keyOfNewest(page.last) : null;
        if (passed !== null && isInRange(passed, part) && mayPass?.(passed) === false)
          finish(passed);
        else next(page.last === null ? at + 1 : at, page.last, Math.min(4 * limit, mostRows));
      };
      onPage.cold = cold;
      const from = last ?? (isReverse ? newestRow(part.end) : beforeNewest(part.start));
      const until = newestRow(isReverse ? part.start : part.end);
      const since = skipsDeleted ? Infinity : revision;
      const wanted = { from, until, limit, isReverse, historyPages: historyPagesAfter(emptyPages) };
      const readAll = () => this.keys(space, since, wanted, onPage);
      if (!meets(hidden, part)) return readAll();
      const rest = last === null ? part : restOf(part, keyOfNewest(last), isReverse);
      this.newerKeys(space, rangeTombstone!.revision, { ...rest, limit, isReverse }, (page) =>
        page === null || page instanceof Damage ? readAll() : onPage(page),
      );
    };
    next(0, null, FIRST_ROWS);
  }

  /**
   * Reads the rows of the keys that were created in a range since its tombstone, so that a read
   * does not pass the hidden rows. `done` gets null if that sweep has finished.
   */
  private newerKeys(
    space: Space,
    rangeTombstone: Revision,
    { start, end, limit, isReverse }: KeyRange & Pick<PageOfKeys, 'limit' | 'isReverse'>,
    done: (page: FoundKeys | null) => void,
  ): void {
    const head = newerRow('', rangeTombstone);
    const first = space.prefix + head;
    const range = { start: first + start, end: end === '' ? justAfter(first) : first + end };
    const records = Math.min(limit, MOST_ROWS);
    this.scan(space, { ...range, isReverse, records, passesDamage: true }, (found, hasMore) => {
      const page = this.host.integrity.guarded(() => {
        if (found instanceof Damage) return found;
        if (this.rows.stateOf(space, true).rangeTombstone?.revision !== rangeTombstone) return null;
        const names = found.map(({ name }) => newestRow(name.slice(head.length)));
        const rows = names.flatMap((name) => {
          const bytes = this.rows.rowOf(space, name);
          return bytes === null ? [] : { name, bytes };
        });
        return { rows, last: hasMore ? names.at(-1)! : null };
      });
      done(page);
    });
  }

  /** Reads the rows of keys, also of those that were deleted after `revision`, in order. */
  private keys(
    space: Space,
    revision: Revision,
    { from, until, limit, isReverse, historyPages }: PageOfKeys,
    done: OnKeys,
  ): void {
    const before = this.rows.stateOf(space, true);
    const isAfter = isReverse ? isBefore : (one: string, other: string) => isBefore(other, one);
    const readDeleted = (then: (page: DeletedPage) => void, after = from): void => {
      const end = until === '' && !isReverse ? justAfter(Row.deleted) : deletedRow(until);
      const onPage: OnPage = (found, hasMore) => {
        if (found instanceof Damage) done(found);
        else then({ deleted: found, last: hasMore ? nameIn(found.at(-1)!.name) : null });
      };
      onPage.cold = done.cold;
      this.names(space, startOfDeleted(after, isReverse), onPage, limit, isReverse, end);
    };
    const readPresent = (first: DeletedPage): void => {
      const bound = first.last;
      const onPage: OnPage = (found, hasMore) => {
        const present = found instanceof Damage ? [] : found;
        const last = hasMore ? present.at(-1)!.name : bound;
        const { deleted, parts } = this.rows.stateOf(space, true);
        if (found instanceof Damage) done(found);
        else if (deleted <= revision) done({ rows: present, last });
        // A sweep moves rows without a transaction, so `changedSince` does not find them.
        else if (parts === before.parts) merge(present, last, first);
        else readDeleted((again) => merge(present, last, again));
      };
      // In reverse, other rows come after those of the keys, and one of them may be lost.
      const whole = isReverse && until === '' ? BEFORE_KEYS : until;
      const end = bound === null ? whole : bound + (isReverse ? '' : '\0');
      onPage.cold = done.cold;
      this.names(space, from, onPage, limit, isReverse, end);
    };
    const merge = (
      present: readonly NamedRow[],
      lastPresent: string | null,
      { deleted, last: lastDeleted }: DeletedPage,
    ): void => {
      const rows = new Map<string, NamedRow>();
      for (const row of deleted) rows.set(nameIn(row.name), { ...row, name: nameIn(row.name) });
      for (const row of present) rows.set(row.name, row);
      // A key that was changed between the two pages may be in neither.
      const damage = this.host.integrity.guarded(() => {
        for (const name of this.former.changedSince(space, before)) {
          const bytes = this.rows.rowOf(space, name);
          if (bytes !== null) rows.set(name, { name, bytes });
        }
      });
      if (damage instanceof Damage) return done(damage);
      const ends = [lastPresent, lastDeleted].filter((name) => name !== null);
      const last = ends.reduce<string | null>(
        (first, name) => (first === null || isAfter(first, name) ? name : first),
        null,
      );
      const isOfPage = (name: string): boolean =>
        (from === '' || isAfter(name, from)) && (last === null || !isAfter(name, last));
      const merged = Array.from(rows.values())
        .filter(({ name }) => isOfPage(name))
        .toSorted((one, other) => (isAfter(one.name, other.name) ? 1 : -1));
      done({ rows: merged, last });
    };
    if (before.deleted <= revision) return readPresent(NONE_DELETED);
    const names = isReverse ? { start: until, end: from } : { start: `${from}\0`, end: until };
    const search = { names, isReverse, after: revision, upTo: before.revision };
    const readBlocks = (row: string, most: number, then: OnPage): void =>
      this.page(space, row, then, most, true, Row.block);
    // The deleted keys bound the other page. Otherwise each page of a range that was deleted as a
    // whole would pass over the engine's tombstones of all further keys.
    findFirstChanged(readBlocks, search, historyPages, (first) => {
      if (first === 'unknown') readDeleted(readPresent);
      else if (first === 'none') readPresent(NONE_DELETED);
      else if (isReverse) readDeleted(readPresent, `${first.name}\0`);
      else readDeleted(readPresent, justBefore(first.name) > from ? justBefore(first.name) : from);
    });
  }
}

/** Returns the stored keys of a page: see `RangeReader.page`. */
function rowsAfter({ prefix }: Space, after: string, isReverse: boolean, until: string) {
  const all = keysWith(prefix);
  const rest = after === '' ? all : restOf(all, prefix + after, isReverse);
  const start = isReverse && until !== '' ? prefix + until : rest.start;
  const end = !isReverse && until !== '' ? prefix + until : rest.end;
  return { start, end, isReverse };
}

function isBefore(one: string, other: string): boolean {
  return one < other;
}
