import type { Key } from '../common/ids.js';
import type { Revision, Space } from '../common/ordered.js';
import type { EntryWrite } from '../protocol/entry.js';
import { Effect, summaryOf, transactionsIn } from '../records/history-block.js';
import { NO_RANGES, type RangeList } from '../records/range-lists.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import type { NamedRow, RangeReader } from './range-reader.js';
import {
  bareSweep,
  beyondGaps,
  blockRow,
  type Doubt,
  doubtRowOf,
  firstIn,
  type LostSweep,
  Row,
  searchedUpTo,
  type SpaceState,
  type Sweep,
  sweepRows,
  sweepRowsOf,
} from './rows.js';
import type { SpaceRows } from './space-rows.js';

/** Blocks of the history that are read in one turn of the event loop. */
const BLOCKS_AT_ONCE = 8;

/**
 * Handles range tombstones whose two rows are lost (D7). If the history lacks one, too, it is
 * *suspended* until a repair brings it back, or all replicas are in sync without it. Meanwhile:
 *
 * 1. Each version that it may have deleted is in doubt, and enters the history only as a stand-in.
 * 2. No entry writes its rows or removes the blocks that may have it, so they can be repaired.
 *    Later tombstones have other rows, and may be suspended, too.
 * 3. Each written key gets a `newerRow`, because the ranges are unknown.
 */
export class LostSweeps {
  /** By namespace. */
  private readonly searches = new Map<Key, SweepSearch>();

  constructor(
    private readonly rows: SpaceRows,
    private readonly reader: RangeReader,
    private readonly host: Pick<ReplicationContext, 'running'>,
  ) {}

  isSearching({ prefix }: Space): boolean {
    return this.searches.get(prefix)?.isOver === false;
  }

  end(): void {
    this.searches.clear();
  }

  /** Returns the tombstone and the doubt that follow `SpaceRows.afterLoss`; null in the search. */
  replacement(space: Space, state: SpaceState): { sweep?: Sweep; doubt: Doubt } | null {
    const { revision, compacted, block, doubt } = state;
    const sweep = bareSweep(revision);
    if (this.rows.isPairLost(space, Row.doubt)) return { sweep, doubt };
    if (!this.rows.isSweepLost(space, doubt)) return { doubt };
    // A search from the newest block could find a later tombstone than the resumed one.
    let lost = doubt.resumed;
    if (lost === null) {
      const from = { revision, isSkipped: compacted === revision && block === 0 };
      const found = this.searched(space, state, from);
      if (found === null) return null;
      this.searches.delete(space.prefix);
      if (found.ranges.length > 0) return { sweep: found, doubt };
      lost = found.revision === revision ? from : { revision: found.revision, isSkipped: false };
    }
    return { sweep, doubt: { ...doubt, suspended: [...doubt.suspended, lost], resumed: null } };
  }

  /** Returns the writes that resume the latest suspended tombstone or give it up; null: not yet. */
  endOfSuspension(space: Space): EntryWrite[] | null {
    const { rows } = this;
    const state = rows.stateOf(space, false);
    const { suspended } = state.doubt;
    const lost = suspended.at(-1);
    if (!lost || state.sweep !== null || rows.pendingAt(space, Row.doubt) > 0) return null;
    const doubt = { ...state.doubt, suspended: suspended.slice(0, -1) };
    const stored = rows.isSweepLost(space, doubt) ? null : rows.storedSweep(space, doubt);
    const found = stored ?? this.searched(space, { ...state, doubt }, lost);
    if (found === null) return null;
    const { replicas, target } = this.host.running.rows[space.bucket]!;
    if (found.ranges.length > 0) doubt.resumed = lost;
    else if (target.some((server) => !replicas.includes(server))) return null;
    else doubt.final = Math.max(doubt.final, found.revision);
    this.searches.delete(space.prefix);
    return [
      doubtRowOf(doubt),
      ...sweepRows(suspended.length).map((key) => ({ key, value: null })),
      ...sweepRowsOf(doubt.resumed ? found : bareSweep(state.revision), doubt),
    ];
  }

  /** Returns the tombstone, without ranges if the history lacks it; null during the search. */
  private searched(space: Space, state: SpaceState, from: LostSweep): Sweep | null {
    // In a later epoch, a replica may have returned with lost blocks.
    const id = `${this.host.running.rows[space.bucket]!.epoch} ${state.doubt.suspended.length}`;
    const known = this.searches.get(space.prefix);
    const search = known?.id === id ? known : new SweepSearch(this.reader, space, state, from, id);
    this.searches.set(space.prefix, search);
    search.advance();
    return search.isOver ? bareSweep(search.revision, search.ranges) : null;
  }
}

/** Searches the history, newest block first, for a range tombstone whose rows are lost (D7). */
class SweepSearch {
  isOver = false;
  /** Ranges of the tombstone. Empty if the history lacks it. */
  ranges: RangeList = NO_RANGES;
  /** Revision of the tombstone. If the history lacks it, the latest one that it can have. */
  revision: Revision;
  private isReading = false;

  constructor(
    private readonly reader: RangeReader,
    private readonly space: Space,
    private readonly state: SpaceState,
    private readonly from: LostSweep,
    readonly id: string,
  ) {
    this.revision = from.revision;
  }

  /** Begins the search, or continues it after damage that was being repaired. */
  advance(): void {
    if (this.isOver || this.isReading) return;
    const onPage = (blocks: readonly NamedRow[] | null, hasMore: boolean): void => {
      this.isReading = false;
      if (blocks === null) return;
      this.isOver = !blocks.every((block) => this.passes(block)) || !hasMore;
      this.advance();
    };
    this.isReading = true;
    const before = blockRow(this.revision + 1);
    const lowest = blockRow(searchedUpTo(this.state.doubt) + 1);
    this.reader.names(this.space, before, onPage, BLOCKS_AT_ONCE, true, lowest);
  }

  /** Returns true if the tombstone is older than the block. */
  private passes({ name, bytes, damage }: NamedRow): boolean {
    const { state, from } = this;
    if (damage !== undefined) return false;
    const first = firstIn(name);
    const { count, effects } = summaryOf(bytes);
    const isNext =
      beyondGaps(state, first - 1 + count) === this.revision ||
      (this.revision === from.revision && from.isSkipped);
    if (!isNext) return false;
    this.revision = first - 1;
    if ((effects & Effect.DeletesRanges) === 0) return true;
    const all = Array.from(transactionsIn(bytes), ({ deleted }) => deleted);
    const at = all.findLastIndex((deleted) => deleted !== undefined);
    this.revision = first + at;
    this.ranges = all[at]!;
    return false;
  }
}
