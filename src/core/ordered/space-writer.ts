import type { Space, KeyVersion, OrderedAnswer } from '../common/ordered.js';
import type { Key, Sequence } from '../common/ids.js';
import type { Former, RangeTombstone } from './rows.js';
import type { Operation, Refusal } from '../common/operation.js';
import type { Entry, EntryWrite } from '../protocol/entry.js';
import type { RangeList } from '../records/range-lists.js';
import type { ReadSets } from './read-sets.js';
import type { SpaceRows } from './space-rows.js';
import type { UncommittedAnswers } from './uncommitted-answers.js';

/** Writes to the ordered namespaces of a log, for their transactions, leases and history. */
export interface SpaceWriter {
  readonly rows: SpaceRows;
  readonly readSets: ReadSets;
  readonly answers: UncommittedAnswers;
  /** Returns the newest versions that are not committed; undefined if more than `most`. */
  uncommittedIn(space: Space, most: number): ReadonlyMap<Key, KeyVersion> | undefined;
  /** Returns the last uncommitted entry that changes a key of the ranges; 0 if there is none. */
  pendingIn(space: Space, ranges: RangeList): Sequence;
  /** Releases the read set of a request, if it has one, and continues what waited for it. */
  release(space: Space, request: number): void;
  /** Continues what waits for read sets of the namespace. */
  onFree(space: Space): void;
  /**
   * Logs new versions as the next transaction, and `more` rows. `operation`: null for the server's
   * own work. `former`: what the newest row of the only changed key has,
   * if the caller knows it.
   */
  write(
    operation: Operation | null,
    space: Space,
    versions: readonly KeyVersion[],
    answer?: Partial<OrderedAnswer>,
    more?: readonly EntryWrite[],
    former?: Former | null,
  ): Entry;
  /** Like `write`, for a transaction that also deletes ranges. No other sweep may be open. */
  writeWithRanges(
    operation: Operation | null,
    space: Space,
    versions: readonly KeyVersion[],
    large: Partial<RangeTombstone> & Pick<RangeTombstone, 'ranges' | 'counts'>,
    answer?: Partial<OrderedAnswer>,
    more?: readonly EntryWrite[],
  ): Entry;
  /** Moves those of the keys that are hidden into the history. Returns null if there are none. */
  sweep(space: Space, keys: readonly Key[]): Entry | null;
  /** Routes a request again later, because it must wait until no row is hidden. */
  awaitSweep(request: number, operation: Operation, space: Space): void;
  /** Logs rows that are no transaction. */
  logRows(
    operation: Operation | null,
    space: Space,
    rows: readonly EntryWrite[],
    answer: OrderedAnswer,
  ): Entry;
  /**
   * Refuses a grant, a revoke, a compaction or an add with an entry without rows. So a retry gets
   * the same refusal, and a late copy of the request has no effect (D4).
   * `ofAdd`: why the add has failed.
   */
  logRefusal(request: number, operation: Operation, space: Space, ofAdd?: Refusal): void;
  answer(request: number, space: Space, answer: OrderedAnswer, hasMore?: boolean): void;
}
