import type { Epoch } from '../common/ids.js';
import type { Revision, Space } from '../common/ordered.js';
import { Effect, summaryOf, transactionsIn } from '../records/history-block.js';
import { NO_RANGES, type RangeList } from '../records/range-lists.js';
import type { NamedRow, RangeReader } from './range-reader.js';
import { beyondGaps, blockRow, firstIn, Row, type SpaceState } from './rows.js';

/** Blocks of the history that are read in one turn of the event loop. */
const BLOCKS_AT_ONCE = 8;

/** Searches the history, newest block first, for a range tombstone whose rows are lost (D7). */
export class SweepSearch {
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
    /** Epoch of the log. In a later one, a replica may have returned with lost blocks. */
    readonly epoch: Epoch,
  ) {
    this.revision = state.revision;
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
    this.reader.names(this.space, before, onPage, BLOCKS_AT_ONCE, true, Row.block);
  }

  /** Returns true if the tombstone is older than the block. */
  private passes({ name, bytes, damage }: NamedRow): boolean {
    const { state } = this;
    if (damage !== undefined) return false;
    const first = firstIn(name);
    const { count, effects } = summaryOf(bytes);
    // A state that has begun again has skipped the revisions after the newest block.
    const isNext =
      beyondGaps(state, first - 1 + count) === this.revision ||
      (this.revision === state.revision && state.trimmed === state.revision);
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
