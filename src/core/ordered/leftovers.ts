import type { Key, Sequence } from '../common/ids.js';
import { answerAt, type Space } from '../common/ordered.js';
import { Damage } from '../protocol/integrity.js';
import type { OrderedLog } from './ordered-log.js';
import type { NamedRow, RangeReader } from './range-reader.js';
import { newerRow, Row } from './rows.js';
import type { SpaceWriter } from './space-writer.js';

/** Most rows of one page. */
const AT_ONCE = 1024;

/** A search for the leftovers of one namespace. */
interface Search {
  /** The last name that was removed; null when none is left. */
  after: string | null;
  readonly until: string;
  /** The entry that the next page waits for; Infinity while a page is being read. */
  sequence: Sequence;
}

/**
 * Removes each `newerRow` of a sweep that has finished, one page of a namespace in each tick. Each
 * primary looks for them once, because the former one may not have finished.
 */
export class Leftovers {
  private readonly searches = new Map<Key, Search>();

  constructor(
    private readonly spaces: SpaceWriter,
    private readonly log: OrderedLog,
    private readonly reader: RangeReader,
  ) {}

  /** Call when an entry was logged that leaves rows over. */
  lookAgain({ prefix }: Space): void {
    this.searches.delete(prefix);
  }

  end(): void {
    this.searches.clear();
  }

  /** Call when the namespace was deleted. */
  forget(prefix: Key): void {
    this.searches.delete(prefix);
  }

  tick(space: Space): void {
    const { spaces, log, searches } = this;
    const search = searches.get(space.prefix) ?? this.begin(space);
    if (search.after === null || search.sequence > log.commitPoint) return;
    const onPage = (found: readonly NamedRow[] | Damage, hasMore: boolean): void => {
      search.sequence = 0;
      if (found instanceof Damage || searches.get(space.prefix) !== search || !log.mayAct) return;
      if (!log.spaces.some(({ prefix }) => prefix === space.prefix)) return;
      const removed = found.map(({ name }) => ({ key: name, value: null }));
      if (removed.length > 0) {
        const answer = answerAt(spaces.rows.stateOf(space, false).revision);
        search.sequence = spaces.logRows(null, space, removed, answer).sequence;
      }
      search.after = hasMore ? found.at(-1)!.name : null;
    };
    search.sequence = Infinity;
    this.reader.names(space, search.after, onPage, AT_ONCE, false, search.until);
  }

  private begin(space: Space): Search {
    const { rows } = this.spaces;
    const { revision, rangeTombstone } = rows.stateOf(space, false);
    const after = rows.has(space, Row.rangeTombstone) ? Row.newer : null;
    const until = newerRow('', rangeTombstone?.revision ?? revision + 1);
    // Pages have only committed rows.
    const search = { after, until, sequence: rows.pendingIn(space) };
    this.searches.set(space.prefix, search);
    return search;
  }
}
