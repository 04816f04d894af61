import { LIMITS } from '../common/limits.js';
import { isInRange, type KeyRange, type Revision } from '../common/ordered.js';
import { Damage } from '../protocol/integrity.js';
import { transactionsIn } from '../records/history-block.js';
import { blockRow, firstIn, hasValue, unpackFormer } from './rows.js';

/** A search in the transactions after one revision, up to another one. */
interface Search {
  /** Names of the rows of keys. */
  readonly names: KeyRange;
  readonly isReverse: boolean;
  readonly after: Revision;
  readonly upTo: Revision;
}

interface Block {
  readonly name: string;
  readonly bytes: Uint8Array;
}

/** Reads at most `limit` of the blocks before a row, the newest first. */
type ReadBlocks = (
  before: string,
  limit: number,
  done: (blocks: readonly Block[] | Damage) => void,
) => void;

/** `unknown`: that history is too long or incomplete, or it has a range tombstone. */
type Found = { readonly name: string } | 'none' | 'unknown';

/**
 * Finds the first key of a range that existed at a revision, and was changed or deleted since. So
 * no deleted key before it existed then. Reads at most `pages` of the history, the newest first.
 */
export function findFirstChanged(
  readBlocks: ReadBlocks,
  { names, isReverse, after, upTo }: Search,
  pages: number,
  done: (found: Found) => void,
): void {
  let first: string | null = null;
  /** The transactions after this one were searched. */
  let left = upTo;
  const search = ({ name: row, bytes }: Block): boolean => {
    const oldest = Math.max(firstIn(row), after + 1);
    let revision = oldest;
    for (const { changed, deleted } of transactionsIn(bytes, oldest - firstIn(row))) {
      if (deleted !== undefined) return false;
      for (const { name, former } of changed) {
        if (!isInRange(name, names) || (first !== null && name < first === isReverse)) continue;
        if (hasValue(former) && unpackFormer(former).revision <= after) first = name;
      }
      revision += 1;
    }
    // A restore skips revisions, and a block may be lost or trimmed.
    if (revision <= left) return false;
    left = oldest - 1;
    return true;
  };
  const next = (pagesLeft: number): void => {
    if (left <= after) return done(first === null ? 'none' : { name: first });
    if (pagesLeft === 0) return done('unknown');
    const onPage = (blocks: readonly Block[] | Damage): void => {
      if (blocks instanceof Damage || blocks.length === 0) done('unknown');
      else if (blocks.every((block) => left <= after || search(block))) next(pagesLeft - 1);
      else done('unknown');
    };
    readBlocks(blockRow(left + 1), Math.min(left - after, LIMITS.scanRecords), onPage);
  };
  next(pages);
}
