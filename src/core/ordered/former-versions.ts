import { type CacheBudget, CachedMap } from '../common/cache-budget.js';
import type { Key } from '../common/ids.js';
import type { KeyVersion, Revision, Space } from '../common/ordered.js';
import { type ChangedRow, recordsIn } from '../records/history-block.js';
import { DamagedBucket } from '../protocol/outbox.js';
import { STAMP_BYTES } from '../records/stored-value.js';
import {
  APART,
  beyondGaps,
  blockRow,
  hasValue,
  isHidden,
  newestRow,
  type BlockPosition,
  type SpaceState,
  unpackFormer,
} from './rows.js';
import { type SpaceRows, versionFrom } from './space-rows.js';

/** Approximate memory of a change beside its name and its rows. */
const CHANGE_BYTES = 300;
/** Transactions stay in memory for this number of ticks after the last search. */
const KEPT_TICKS = 20;

/**
 * Finds former versions of keys in the history. Each version names the transaction that made it,
 * and some earlier ones. So a search reads few blocks, however often the key was changed.
 */
export class FormerVersions {
  /**
   * Transactions that were read, because a range often has many keys of one. By namespace and
   * revision or part, then by name of the row.
   */
  private readonly known: CachedMap<string, ReadonlyMap<string, ChangedRow>>;
  private idleTicks = 0;

  constructor(
    private readonly rows: SpaceRows,
    budget: CacheBudget,
    /**
     * False if rows may be gone because the namespace was deleted, or the primary has stepped down.
     */
    private readonly isServed: (space: Space) => boolean = () => true,
  ) {
    this.known = new CachedMap(budget);
  }

  /**
   * Returns the key's version as transaction `revision` left it. Undefined if it did not exist, or
   * if that is not in the history any more. `row`: a committed row of the key, without its stamp.
   * `isBare`: a large value is not read, and left empty. Throws DamagedBucket.
   */
  at(
    space: Space,
    key: Key,
    revision: Revision,
    row = this.rowAt(space, key, revision),
    isBare = false,
  ): KeyVersion | undefined {
    const name = newestRow(key);
    const { rangeTombstone } = this.rows.stateOf(space, true);
    let found = row;
    let later = Infinity;
    while (found !== null && found.length > 0) {
      const version = unpackFormer(found);
      if (version.revision >= later) {
        const why = `the history of a key is damaged at revision ${later}`;
        throw new DamagedBucket(space.bucket, why);
      }
      later = version.revision;
      if (version.revision <= revision) {
        const { lease } = version;
        if (isHidden(rangeTombstone, { key, modified: later, lease }, revision)) return undefined;
        return isBare ? versionFrom(key, found, () => APART) : this.versionIn(space, key, found);
      }
      // The oldest of them is the last one.
      const skip = version.skips.findLast((one) => one.revision > revision);
      const change = this.changesOf(space, skip ?? version).get(name);
      if (change === undefined) return undefined;
      found = skip === undefined ? change.former : change.row.subarray(STAMP_BYTES);
    }
    return undefined;
  }

  /** Returns the committed row of a key. That of a deletion only matters before it. */
  private rowAt(space: Space, key: Key, revision: Revision): Uint8Array | null {
    const { rows } = this;
    const isLater = revision >= rows.stateOf(space, true).deleted;
    return isLater ? rows.committed(space, newestRow(key)) : rows.rowOf(space, newestRow(key));
  }

  /** Returns the version that a transaction replaced, or undefined. */
  replacedBy(space: Space, place: BlockPosition, key: Key): KeyVersion | undefined {
    const { former } = this.changesOf(space, place).get(newestRow(key)) ?? {};
    if (former === undefined || !hasValue(former)) return undefined;
    return this.versionIn(space, key, former);
  }

  /** False if the history shows that a transaction changed a key that did not exist before. */
  existedBefore(space: Space, place: BlockPosition, key: Key): boolean {
    const change = this.changesOf(space, place).get(newestRow(key));
    return change === undefined || hasValue(change.former);
  }

  /** Returns the version in a committed row of a key; undefined if it is a deletion. */
  versionIn(space: Space, key: Key, row: Uint8Array): KeyVersion | undefined {
    return versionFrom(key, row, (name) => this.rows.committed(space, name));
  }

  /** Returns the names of the rows of keys that were changed after a state of the namespace. */
  changedSince(space: Space, { revision, block }: SpaceState): Set<string> {
    const names = new Set<string>();
    let next = revision + 1;
    let first = block === 0 ? next : block;
    const state = this.rows.stateOf(space, true);
    for (;;) {
      const following = beyondGaps(state, next - 1) + 1;
      if (following > next) [first, next] = [following, following];
      const bytes = this.rows.peekCommitted(space, blockRow(first));
      if (bytes === null && first === next) return names;
      // The block of that state may have been trimmed meanwhile.
      for (const changes of bytes === null ? [] : recordsIn(bytes, next - first)) {
        for (const { name } of changes) names.add(name);
        next += 1;
      }
      first = next;
    }
  }

  /** Throws DamagedBucket if the history must have a committed transaction that was not found. */
  onMissing(space: Space, revision: Revision): void {
    if (!this.isServed(space) || revision <= this.rows.stateOf(space, true).trimmed) return;
    throw new DamagedBucket(
      space.bucket,
      `the transaction of revision ${revision} is missing from the namespace's stored history`,
    );
  }

  /** Keeps the transactions between searches, because decoding one may take longer than a tick. */
  tick(): void {
    this.idleTicks += 1;
    if (this.idleTicks === KEPT_TICKS) this.forget();
  }

  /** Frees the transactions that were read. */
  forget(): void {
    this.known.clear();
  }

  /** Returns what a transaction changed; nothing if it is not in the history any more. */
  private changesOf(
    space: Space,
    { revision, block }: BlockPosition,
  ): ReadonlyMap<string, ChangedRow> {
    this.idleTicks = 0;
    const id = `${space.prefix}${block < 0 ? block : revision}`;
    const known = this.known.get(id);
    if (known !== undefined) return known;
    const bytes = this.rows.peekCommitted(space, blockRow(block));
    const [record = []] = bytes === null ? [] : recordsIn(bytes, block < 0 ? 0 : revision - block);
    if (record.length === 0) this.onMissing(space, revision);
    const changes = new Map(record.map((change) => [change.name, copyOf(change)]));
    let size = CHANGE_BYTES;
    for (const { name, former, row } of record) {
      size += CHANGE_BYTES + name.length + former.length + row.length;
    }
    this.known.add(id, changes, size);
    return changes;
  }
}

/** The block is only valid until the next write. */
function copyOf({ effects, name, former, row }: ChangedRow): ChangedRow {
  return { effects, name, former: new Uint8Array(former), row: new Uint8Array(row) };
}
