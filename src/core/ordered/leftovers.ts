import type { Key, Sequence } from '../common/ids.js';
import { answerAt, FIRST_REVISION, type Space } from '../common/ordered.js';
import type { EntryWrite } from '../protocol/entry.js';
import type { HistoryTrimmer } from './history-trimmer.js';
import type { OrderedLog } from './ordered-log.js';
import type { NamedRow, RangeReader } from './range-reader.js';
import { blockRow, newerRow, Row, searchedUpTo } from './rows.js';
import type { SpaceWriter } from './space-writer.js';

/** Most rows of one page. */
const AT_ONCE = 1024;

/** A search for the leftovers of one namespace. */
interface Search {
  /** The names that are left, without both ends. */
  readonly ranges: { after: string; readonly until: string }[];
  /** The entry that the next page waits for; Infinity while a page is being read. */
  sequence: Sequence;
}

/**
 * Removes the rows that the state of a namespace does not name: the history from before a lost
 * state, the blocks that `LostSweeps` has kept, and each `newerRow` of a sweep that has ended. Each
 * primary looks for them once, because the former one may not have finished. It removes one page
 * of a namespace in each tick.
 */
export class Leftovers {
  private readonly searches = new Map<Key, Search>();

  constructor(
    private readonly spaces: SpaceWriter,
    private readonly log: OrderedLog,
    private readonly reader: RangeReader,
    private readonly history: Pick<HistoryTrimmer, 'endOf'>,
  ) {}

  /** Call when an entry was logged that leaves rows over. */
  lookAgain({ prefix }: Space): void {
    this.searches.delete(prefix);
  }

  end(): void {
    this.searches.clear();
  }

  tick(space: Space): void {
    const { spaces, log, searches } = this;
    // A suspended tombstone needs its blocks and each `newerRow`.
    if (searchedUpTo(spaces.rows.stateOf(space, false).doubt) > 0) return;
    const search = searches.get(space.prefix) ?? this.begin(space);
    const [range] = search.ranges;
    if (range === undefined || search.sequence > log.commitPoint) return;
    const onPage = (found: readonly NamedRow[] | null, hasMore: boolean): void => {
      search.sequence = 0;
      if (found === null || searches.get(space.prefix) !== search || !log.mayAct) return;
      if (!log.spaces.some(({ prefix }) => prefix === space.prefix)) return;
      const removed: EntryWrite[] = [];
      for (const { name, bytes, damage } of found) {
        removed.push({ key: name, value: null });
        if (damage === undefined && !name.startsWith(Row.newer)) {
          this.history.endOf(space, bytes, removed);
        }
      }
      if (removed.length > 0) {
        const answer = answerAt(spaces.rows.stateOf(space, false).revision);
        search.sequence = spaces.logRows(null, space, removed, answer).sequence;
      }
      if (hasMore) range.after = found.at(-1)!.name;
      else search.ranges.shift();
    };
    search.sequence = Infinity;
    this.reader.names(space, range.after, onPage, AT_ONCE, false, range.until);
  }

  private begin(space: Space): Search {
    const { rows } = this.spaces;
    const { revision, trimmed, kept, trimmedParts, sweep } = rows.stateOf(space, false);
    const ranges: Search['ranges'] = [];
    if (trimmed > FIRST_REVISION) {
      ranges.push({ after: Row.block, until: blockRow(kept || trimmed + 1) });
    }
    if (trimmedParts > 0) ranges.push({ after: Row.part, until: blockRow(-trimmedParts - 1) });
    if (rows.has(space, Row.sweep)) {
      ranges.push({ after: Row.newer, until: newerRow('', sweep?.revision ?? revision + 1) });
    }
    // Pages have only committed rows.
    const search = { ranges, sequence: rows.pendingIn(space) };
    this.searches.set(space.prefix, search);
    return search;
  }
}
