import type { Key } from '../../common/ids.js';
import { LIMITS } from '../../common/limits.js';
import type { KeyRange, LeaseId, Space } from '../../common/ordered.js';
import { Damage } from '../../protocol/integrity.js';
import { justAfter } from '../../records/scan-pages.js';
import type { OnPage, RangeReader } from '../range-reader.js';
import { heldKeyIn, heldRow } from '../rows.js';

/**
 * Passes the committed keys of a lease to `visit`, in pages that are not empty, until it returns
 * false. `done` gets the damage that stopped the walk.
 */
export function walkHeld(
  reader: RangeReader,
  space: Space,
  lease: LeaseId,
  visit: (keys: readonly Key[]) => boolean,
  done: (damage?: Damage) => void,
  after: Key = '',
): void {
  const start = heldRow(lease, '');
  const onPage: OnPage = (rows, hasMore) => {
    if (rows instanceof Damage) return done(rows);
    const keys = rows.map(({ name }) => heldKeyIn(name));
    if (keys.length > 0 && visit(keys) && hasMore) {
      walkHeld(reader, space, lease, visit, done, keys.at(-1));
    } else done();
  };
  reader.names(space, start + after, onPage, LIMITS.scanRecords, false, justAfter(start));
}

/** Returns the range of the keys that begin with `prefix`. */
export function rangeWith(prefix: Key): KeyRange {
  return { start: prefix, end: justAfter(prefix) };
}
