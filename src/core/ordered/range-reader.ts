import type { Key } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import { nameOf, type NeededRange, type Present } from './evaluate.js';
import {
  type KeyRange,
  type KeyVersion,
  onlyKeyOf,
  type Revision,
  type Space,
} from '../common/ordered.js';
import { Shares } from '../common/shares.js';
import { Turns } from '../common/turns.js';
import type { Completion } from '../protocol/outbox.js';
import type { ServerContext } from '../protocol/server-context.js';
import { justAfter, keysWith, restOf } from '../records/scan-pages.js';
import type { FormerVersions } from './former-versions.js';
import {
  type BareOf,
  BEFORE_KEYS,
  beforeNewest,
  deletedRow,
  keyOfNewest,
  nameIn,
  newestRow,
  Row,
} from './rows.js';
import type { SpaceRows } from './space-rows.js';

const PAGE_BYTES = 512 * 1024;
const NO_BYTES = new Uint8Array(0);
/** Rows of the first page of a range. Each further one has four times as many, up to the limit. */
const FIRST_ROWS = 32;
/** A former version of each of them may have to be read from the history. */
const MOST_ROWS = 256;
/**
 * Bounds the work of one transaction, which is judged in one step: the bytes of its ranges, each as
 * often as it is named, and `VERSION_BYTES` for each of their keys.
 */
const JUDGED_BYTES = 64 * 1024 * 1024;
const VERSION_BYTES = 256;

/** A row without the prefix of its namespace. */
export interface NamedRow {
  readonly name: string;
  readonly bytes: Uint8Array;
}

/** What `RangeReader.readAll` found. */
export type ReadRanges =
  { readonly type: 'read'; readonly present: Present } | { readonly type: 'tooLarge' | 'damaged' };

/** The keys that a page begins after. In reverse: see `RangeReader.page`. */
interface PageOfKeys {
  readonly from: string;
  readonly limit: number;
  readonly isReverse: boolean;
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
    private readonly host: Pick<ServerContext, 'outbox' | 'expect' | 'settings'>,
    private readonly bareOf: BareOf,
    private readonly rows: Pick<SpaceRows, 'rowOf' | 'stateOf'>,
    private readonly former: Pick<FormerVersions, 'at' | 'changedSince'>,
  ) {
    this.underWay = Shares.of('pages', host.settings.bounds);
  }

  /**
   * Reads a page of the rows after a name, or in reverse of those before it, or from the end if it
   * is ''. `done` gets null if they are damaged. The read may begin later than the call. A page
   * that `done` asks for comes before those that wait, so few reads hold parts of answers (R1).
   */
  page(
    { bucket, prefix, user = '' }: Space,
    after: string,
    done: (rows: readonly NamedRow[] | null, hasMore: boolean) => void,
    limit: number = LIMITS.scanRecords,
    isReverse = false,
  ): void {
    const onRead = (completion: Completion): void => {
      if (completion.type !== 'scanned') {
        done(null, false);
        return;
      }
      const rows = completion.records.map((record) => {
        return { name: record.key.slice(prefix.length), bytes: this.bareOf(record) };
      });
      done(rows, completion.more);
    };
    const all = keysWith(prefix);
    const { start, end } = after === '' ? all : restOf(all, prefix + after, isReverse);
    const request = { buckets: [bucket], start, end, isReverse, records: limit, bytes: PAGE_BYTES };
    const begin = (): void => {
      const token = this.tokenFor(user, onRead);
      this.host.outbox.scan(token, request);
    };
    if (this.continuing === user) {
      this.continuing = null;
      begin();
    } else if (this.underWay.hasRoom(user)) begin();
    else this.waiting.add({ user, begin });
  }

  /** Counts a page as under way until it is read. */
  private tokenFor(user: string, onRead: (completion: Completion) => void): number {
    this.underWay.add(user, 1);
    return this.host.expect((completion) => {
      this.underWay.add(user, -1);
      this.continuing = user;
      try {
        onRead(completion);
      } finally {
        this.continuing = null;
        this.beginWaiting();
      }
    });
  }

  private beginWaiting(): void {
    while (!this.waiting.isEmpty) {
      const next = this.waiting.take((user) => this.underWay.hasRoom(user));
      if (next === undefined) return;
      next.begin();
    }
  }

  /**
   * Visits the keys of the range in order, as transaction `revision` left them, until `visit`
   * returns false. `done` gets false if records are damaged.
   */
  read(
    space: Space,
    { start, end, isBare = false }: NeededRange,
    revision: Revision,
    visit: (version: KeyVersion) => boolean,
    done: (isWhole: boolean) => void,
    isReverse = false,
  ): void {
    const visitRow = ({ name, bytes }: NamedRow): boolean => {
      const key = keyOfNewest(name);
      const isInside = key >= start && (end === '' || key < end);
      const version = isInside ? this.former.at(space, key, revision, bytes, isBare) : undefined;
      return version === undefined || visit(version);
    };
    const isBeyond = ({ name }: NamedRow): boolean => {
      const key = keyOfNewest(name);
      return isReverse ? key < start : end !== '' && key >= end;
    };
    const next = (from: string, limit: number): void => {
      this.keys(space, revision, { from, limit, isReverse }, (page) => {
        if (page === null) {
          done(false);
          return;
        }
        const isEnd = page.rows.some((row) => isBeyond(row) || !visitRow(row));
        if (isEnd || page.last === null) done(true);
        else next(page.last, Math.min(4 * limit, MOST_ROWS));
      });
    };
    if (isReverse) next(end === '' ? '' : newestRow(end), FIRST_ROWS);
    else next(beforeNewest(start), FIRST_ROWS);
  }

  /** Reads the rows of keys, also of those that were deleted after `revision`, in order. */
  private keys(
    space: Space,
    revision: Revision,
    { from, limit, isReverse }: PageOfKeys,
    done: (page: { rows: readonly NamedRow[]; last: string | null } | null) => void,
  ): void {
    const before = this.rows.stateOf(space, true);
    const onPresent = (found: readonly NamedRow[] | null, hasMore: boolean): void => {
      // In reverse, other rows come after those of the keys.
      const present = found?.filter(({ name }) => name > BEFORE_KEYS) ?? [];
      const isCut = hasMore && present.length === found?.length;
      const last = isCut ? present.at(-1)!.name : null;
      if (found === null) {
        done(null);
        return;
      }
      if (this.rows.stateOf(space, true).deleted <= revision) {
        done({ rows: present, last });
        return;
      }
      const start = startOfDeleted(from, isReverse);
      const onPage = (rows: readonly NamedRow[] | null, isLong: boolean): void =>
        onDeleted(present, last, rows, isLong);
      this.page(space, start, onPage, limit, isReverse);
    };
    const onDeleted = (
      present: readonly NamedRow[],
      lastPresent: string | null,
      found: readonly NamedRow[] | null,
      hasMore: boolean,
    ): void => {
      if (found === null) {
        done(null);
        return;
      }
      const deleted = found.filter(({ name }) => name.startsWith(Row.deleted));
      const isCut = hasMore && deleted.length === found.length;
      const lastDeleted = isCut ? nameIn(deleted.at(-1)!.name) : null;
      const rows = new Map(deleted.map(({ name, bytes }) => [nameIn(name), bytes]));
      for (const { name, bytes } of present) rows.set(name, bytes);
      // A key that was deleted and created again may be in neither page.
      for (const name of this.former.changedSince(space, before)) {
        const bytes = this.rows.rowOf(space, name);
        if (bytes !== null) rows.set(name, bytes);
      }
      const isAfter = isReverse ? isBefore : (one: string, other: string) => isBefore(other, one);
      const ends = [lastPresent, lastDeleted].filter((name) => name !== null);
      const last = ends.reduce<string | null>(
        (first, name) => (first === null || isAfter(first, name) ? name : first),
        null,
      );
      const isOfPage = (name: string): boolean =>
        (from === '' || isAfter(name, from)) && (last === null || !isAfter(name, last));
      const merged = Array.from(rows, ([name, bytes]) => ({ name, bytes }))
        .filter(({ name }) => isOfPage(name))
        .toSorted((one, other) => (isAfter(one.name, other.name) ? 1 : -1));
      done({ rows: merged, last });
    };
    this.page(space, from, onPresent, limit, isReverse);
  }

  /**
   * Reads ranges as of a revision, if they have at most 3 MiB. If all are single keys, they are
   * read at once, which throws DamagedBucket: a scan for each would let retries overload a server.
   */
  readAll(
    space: Space,
    ranges: readonly NeededRange[],
    revision: Revision,
    done: (read: ReadRanges) => void,
  ): void {
    const found = new Map<string, KeyVersion[]>();
    const areKeys = ranges.every((range) => onlyKeyOf(range) !== null);
    const uses = new Map<string, number>();
    for (const name of ranges.map(nameOf)) uses.set(name, (uses.get(name) ?? 0) + 1);
    let bytes = 0;
    let judged = 0;
    const isTooLarge = (): boolean =>
      bytes > LIMITS.getrBytes || (judged > JUDGED_BYTES && !areKeys);
    const next = (at: number): void => {
      const range = ranges[at];
      if (range === undefined) {
        const present: Present = (one) => found.get(nameOf(one)) ?? within(found, one);
        done({ type: 'read', present });
        return;
      }
      if (found.has(nameOf(range))) {
        next(at + 1);
        return;
      }
      const versions: KeyVersion[] = [];
      found.set(nameOf(range), versions);
      const times = uses.get(nameOf(range))!;
      const visit = (version: KeyVersion): boolean => {
        const needed = range.isBare === true ? { ...version, value: NO_BYTES } : version;
        versions.push(needed);
        const own = needed.key.length + (needed.value?.length ?? 0);
        bytes += own;
        judged += times * (own + VERSION_BYTES);
        return !isTooLarge() && versions.length !== range.limit;
      };
      const onRead = (isWhole: boolean): void => {
        if (!isWhole) done({ type: 'damaged' });
        else if (isTooLarge()) done({ type: 'tooLarge' });
        else next(at + 1);
      };
      if (areKeys) {
        const version = this.former.at(space, range.start, revision);
        if (version !== undefined) visit(version);
        onRead(true);
      } else this.read(space, range, revision, visit, onRead);
    };
    next(0);
  }
}

/** Returns the keys of a range that lies within one that was read. */
function within(
  found: ReadonlyMap<string, readonly KeyVersion[]>,
  { start, end }: KeyRange,
): readonly KeyVersion[] {
  const all = new Map<Key, KeyVersion>();
  for (const versions of found.values()) {
    // Those without values come last.
    for (const one of versions) if (!all.has(one.key)) all.set(one.key, one);
  }
  return Array.from(all.values())
    .filter(({ key }) => key >= start && (end === '' || key < end))
    .toSorted((left, right) => (left.key < right.key ? -1 : 1));
}

function isBefore(one: string, other: string): boolean {
  return one < other;
}
