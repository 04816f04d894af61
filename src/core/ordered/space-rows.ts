import { assert } from '../common/assert.js';
import type { Entry, EntryWrite } from '../protocol/entry.js';
import type { Key, Sequence } from '../common/ids.js';
import {
  FIRST_REVISION,
  type KeyVersion,
  type LeaseId,
  type Revision,
  type Space,
} from '../common/ordered.js';
import { UntilCommitted } from '../common/until-committed.js';
import {
  Effect,
  headOf,
  isBlock,
  isTransaction,
  summaryOf,
  visitRows,
} from '../records/history-block.js';
import { DamagedBucket, FETCH_BYTES, type NeededRow, type StateStore } from '../protocol/outbox.js';
import { STAMP_BYTES } from '../records/stored-value.js';
import { placedPart, SPACE_BYTES } from '../view/namespace.js';
import {
  APART,
  type BareOf,
  blockRow,
  deletedRow,
  type Former,
  isHidden,
  isUnused,
  type LeaseRow,
  leaseRow,
  newestRow,
  NO_STATE,
  Row,
  skippedTo,
  type SpaceState,
  storedKey,
  type RangeTombstone,
  unpackFormer,
  unpackLease,
  unpackState,
  unpackRangeTombstone,
  unpackVersion,
  valueRow,
} from './rows.js';

/*
 * Example. A namespace is at revision 7, with k = a. Two transactions follow.
 *
 *                                  newest           committed        pendingAt(k)
 *   entry 41 is logged: put k b    revision 8, b    revision 7, a    41
 *   entry 42 is logged: delete k   revision 9, -    revision 7, a    42
 *   entry 41 commits               revision 9, -    revision 8, b    42
 *   entry 42 commits               revision 9, -    revision 9, -    0
 *
 * Transactions use the newest rows, so the delete finds b without waiting for entry 41. Reads and
 * watches use the committed ones, because a failover may discard the others. The first column
 * comes from `logged` and `uncommitted`, until the commit point reaches their entry. The second
 * comes from `committedStates` and the store.
 */

/**
 * Aborts a trial read at a cold row. One object, because a stack trace costs more than the read.
 */
const COLD = new Error('internal signal, not a failure: a record must be read from the disk first');

type RowSource = Pick<StateStore, 'get' | 'peek'>;

interface Uncommitted {
  readonly value: Uint8Array | null;
  readonly sequence: Sequence;
}

interface UncommittedState {
  readonly state: SpaceState;
  readonly sequence: Sequence;
}

/**
 * Single rows of ordered namespaces: as the newest logged transaction leaves them, or as the last
 * committed one did. Throws DamagedBucket.
 */
export class SpaceRows {
  /** By stored key. */
  private readonly uncommitted = new UntilCommitted<Uncommitted>();
  /** By prefix. Missing ones are read from the store. */
  private readonly logged = new Map<Key, UncommittedState>();
  private readonly committedStates = new Map<Key, SpaceState>();
  /** Replaces the store during `coldIn`. */
  private trial: RowSource | null = null;

  constructor(
    private readonly stateStore: () => StateStore,
    private readonly bareOf: BareOf,
    private readonly commitPoint: () => Sequence,
    /** Returns `Namespace.firstRevision`, or 0. */
    private readonly firstRevision: (prefix: Key) => Revision = () => 0,
    /** See `Integrity.isLost`. */
    private readonly isLostRecord: (key: Key) => boolean = () => false,
  ) {}

  /**
   * Tries `read`, which must have no effects, for each item. Returns the first cold row of each,
   * because a row names the next one. Stops when `read` returns false, or has passed `FETCH_BYTES`.
   */
  coldIn<T>(items: Iterable<T>, read: (item: T) => unknown): NeededRow[] {
    const store = this.stateStore();
    const cold: NeededRow[] = [];
    if (!store.isSlow) return cold;
    let bytes = 0;
    const checked = (method: keyof RowSource) => (bucket: number, key: Key) => {
      const row = { bucket, key, isHead: false };
      if (!store.warm(row)) {
        cold.push(row);
        throw COLD;
      }
      const record = store[method](bucket, key);
      // Many keys share a block, and it is no part of the answer.
      if (!isBlock(key)) bytes += record?.value.length ?? 0;
      return record;
    };
    this.trial = { get: checked('get'), peek: checked('peek') };
    try {
      for (const item of items) {
        try {
          if (read(item) === false || bytes > FETCH_BYTES) break;
        } catch (error) {
          if (error !== COLD && !(error instanceof DamagedBucket)) throw error;
        }
      }
    } finally {
      this.trial = null;
    }
    return cold;
  }

  private store(): RowSource {
    return this.trial ?? this.stateStore();
  }

  /** Notes a logged entry. `writes`: those to this namespace, as they are stored. */
  onLogged(entry: Entry, space: Space, writes: readonly EntryWrite[]): void {
    const { sequence } = entry;
    const commitPoint = this.commitPoint();
    const note = (key: Key, value: Uint8Array | null): void => {
      this.uncommitted.set(key, { value, sequence }, commitPoint);
    };
    let state = this.stateOf(space, false);
    for (const write of writes) {
      if (isTransaction(write)) visitRows(write, note);
      else note(write.key, write.value);
      state = stateAfter(state, write);
    }
    this.logged.set(space.prefix, { state, sequence });
  }

  /** Call when writes to ordered namespaces are in the store, in the order of the log. */
  onCommitted(writes: readonly EntryWrite[]): void {
    for (const write of writes) {
      const prefix = placedPart(write.key);
      const state = this.committedStates.get(prefix);
      if (state !== undefined) this.committedStates.set(prefix, stateAfter(state, write));
    }
  }

  /** False if the committed revision of the namespace is in memory, and is another one. */
  isAt(prefix: Key, revision: Revision): boolean {
    return (this.committedStates.get(prefix)?.revision ?? revision) === revision;
  }

  /** Returns the revision, or the committed one if that is in memory and lower. */
  atMost({ prefix }: Space, revision: Revision): Revision {
    return Math.min(revision, this.committedStates.get(prefix)?.revision ?? revision);
  }

  /** Frees the rows of logged entries if all are committed. */
  tick(): void {
    this.uncommitted.sweep(this.commitPoint());
  }

  /** The namespaces whose state is in memory. */
  get prefixes(): Iterable<Key> {
    return this.committedStates.keys();
  }

  clear(): void {
    this.uncommitted.clear();
    this.logged.clear();
    this.committedStates.clear();
  }

  /** Call when the namespace was deleted. */
  forget(prefix: Key): void {
    this.logged.delete(prefix);
    this.committedStates.delete(prefix);
  }

  /** See `StorageServer.verify`. */
  verify(): void {
    for (const state of this.committedStates.values()) verifyState(state);
    for (const [prefix, { state, sequence }] of this.logged) {
      verifyState(state);
      const committed = this.committedStates.get(prefix) ?? NO_STATE;
      if (sequence <= this.commitPoint()) {
        const isSame = COMPARED.every((field) => state[field] === committed[field]);
        assert(isSame, 'a commit leads to the state that was logged');
      } else {
        // A restore begins an unused namespace again.
        const isAhead = RISING.every((field) => state[field] >= committed[field]);
        assert(isAhead || isUnused(committed), 'the logged state is not behind the committed one');
      }
    }
  }

  /** Entry that changes the row and is not committed; 0 if there is none. */
  pendingAt({ prefix }: Space, name: string): Sequence {
    return this.uncommitted.get(prefix + name, this.commitPoint())?.sequence ?? 0;
  }

  /** Last logged entry of the namespace that is not committed; 0 if there is none. */
  pendingIn({ prefix }: Space): Sequence {
    const { sequence = 0 } = this.logged.get(prefix) ?? {};
    return sequence > this.commitPoint() ? sequence : 0;
  }

  /** True if no replica has an intact copy of the row, and no logged entry replaces it (D7). */
  isLost(space: Space, name: string): boolean {
    return this.isLostRecord(storedKey(space.prefix, name)) && this.pendingAt(space, name) === 0;
  }

  /** True if the newest logged state has the row. */
  has(space: Space, name: string): boolean {
    return this.newest(space, name) !== null;
  }

  private storedState(space: Space): SpaceState {
    const row = this.committed(space, Row.state);
    const stored =
      row === null ? skippedTo(NO_STATE, this.firstRevision(space.prefix)) : unpackState(row);
    const block = stored.block === 0 ? null : this.committed(space, blockRow(stored.block));
    return block === null ? stored : withBlock(stored, block);
  }

  committed({ bucket, prefix }: Space, name: string): Uint8Array | null {
    const record = this.store().get(bucket, prefix + name);
    return record === undefined ? null : this.bareOf(record);
  }

  newest(space: Space, name: string): Uint8Array | null {
    const logged = this.uncommitted.get(space.prefix + name, this.commitPoint());
    if (logged === undefined) return this.committed(space, name);
    return logged.value?.subarray(STAMP_BYTES) ?? null;
  }

  stateOf(space: Space, isCommitted: boolean): SpaceState {
    const { prefix } = space;
    const logged = isCommitted ? undefined : this.logged.get(prefix);
    if (logged !== undefined && logged.sequence > this.commitPoint()) return logged.state;
    const known = this.committedStates.get(prefix);
    if (known !== undefined) return known;
    const state = {
      ...this.storedState(space),
      rangeTombstone: openRangeTombstone(this.committed(space, Row.rangeTombstone)),
    };
    this.committedStates.set(prefix, state);
    return state;
  }

  /** Returns the newest committed revision if it is in memory, else 0. */
  knownRevision(prefix: Key): number {
    return this.committedStates.get(prefix)?.revision ?? 0;
  }

  /** Returns the key's newest version, or undefined if it does not exist. */
  versionOf(space: Space, key: Key, isCommitted: boolean): KeyVersion | undefined {
    const rowOf = (name: string): Uint8Array | null => this.read(space, name, isCommitted);
    return this.unlessHidden(space, versionFrom(key, rowOf(newestRow(key)), rowOf), isCommitted);
  }

  /** Like `versionOf`, but a large value is left out as `APART`. */
  bareVersionOf(space: Space, key: Key, isCommitted: boolean): KeyVersion | undefined {
    const row = this.read(space, newestRow(key), isCommitted);
    return this.unlessHidden(
      space,
      row === null ? undefined : unpackVersion(key, row),
      isCommitted,
    );
  }

  /** Returns the version in the row of a key, unless it is hidden. */
  unlessHidden(
    space: Space,
    version: KeyVersion | undefined,
    isCommitted: boolean,
  ): KeyVersion | undefined {
    if (version === undefined) return undefined;
    return isHidden(this.stateOf(space, isCommitted).rangeTombstone, version) ? undefined : version;
  }

  /** Like `versionOf`, but the value is only valid until the next write. */
  peek(space: Space, key: Key, isCommitted: boolean): KeyVersion | undefined {
    // First, because it may read the store, which invalidates a peeked value.
    const { rangeTombstone } = this.stateOf(space, isCommitted);
    if (rangeTombstone !== null) return this.versionOf(space, key, isCommitted);
    if (isCommitted) {
      // The way of every get, with as few objects as possible.
      const record = this.store().peek(space.bucket, storedKey(space.prefix, newestRow(key)));
      const version = record && unpackVersion(key, record.value, STAMP_BYTES);
      if (version === undefined) return undefined;
      if (version.value !== APART) return version;
    }
    const rowOf = (name: string): Uint8Array | null => this.peekAt(space, name, isCommitted);
    return versionFrom(key, rowOf(newestRow(key)), rowOf);
  }

  /** Returns a row without its stamp. It is only valid until the next write. */
  private peekAt({ bucket, prefix }: Space, name: string, isCommitted: boolean): Uint8Array | null {
    const row = storedKey(prefix, name);
    const logged = isCommitted ? undefined : this.uncommitted.get(row, this.commitPoint());
    if (logged !== undefined) return logged.value?.subarray(STAMP_BYTES) ?? null;
    const record = this.store().peek(bucket, row);
    return record === undefined ? null : this.bareOf(record);
  }

  /** Returns what the newest row of a key has, even if hidden. It is valid until the next write. */
  formerOf(space: Space, name: string): Former | null {
    const row = this.peekAt(space, name, false) ?? this.deletionOf(space, name);
    return row === null ? null : unpackFormer(row);
  }

  private deletionOf(space: Space, name: string): Uint8Array | null {
    const { deleted, trimmed, parts, trimmedParts } = this.stateOf(space, false);
    if (deleted <= trimmed && parts === trimmedParts) return null;
    return this.peekAt(space, deletedRow(name), false);
  }

  /** Returns the committed row of a key, also if the key is deleted. */
  rowOf(space: Space, name: string): Uint8Array | null {
    return this.committed(space, name) ?? this.committed(space, deletedRow(name));
  }

  /** Returns a committed row without its stamp. It is only valid until the next write. */
  peekCommitted(space: Space, name: string): Uint8Array | null {
    return this.peekAt(space, name, true);
  }

  /** Returns the lease as the newest logged entry leaves it, or null if it does not exist. */
  leaseOf(space: Space, lease: LeaseId): LeaseRow | null {
    const bytes = this.newest(space, leaseRow(lease));
    return bytes === null ? null : unpackLease(bytes);
  }

  private read(space: Space, name: string, isCommitted: boolean): Uint8Array | null {
    return isCommitted ? this.committed(space, name) : this.newest(space, name);
  }
}

const RISING = ['revision', 'compacted', 'trimmed', 'parts', 'trimmedParts'] as const;
const COMPARED = [...RISING, 'kept', 'block', 'blockBytes', 'historyBytes', 'deleted'] as const;

function verifyState(state: SpaceState): void {
  const { revision, compacted, trimmed, block, parts, trimmedParts } = state;
  assert(trimmed <= Math.max(compacted, FIRST_REVISION), 'only compacted history is removed');
  assert(block <= revision, 'the newest block has a transaction');
  assert(trimmedParts <= parts, 'only parts that exist are removed');
}

/** Returns the state after a write to the namespace. */
function stateAfter(state: SpaceState, write: EntryWrite): SpaceState {
  const { key, value } = write;
  if (isTransaction(write)) {
    const { block, effects } = headOf(write);
    if (block < 0) return state;
    const { length } = write.value;
    const { compacted, trimmed, kept, gaps, parts, trimmedParts, rangeTombstone } = state;
    const revision = state.revision + 1;
    return {
      revision,
      compacted,
      historyBytes: state.historyBytes + length,
      trimmed,
      kept,
      block,
      blockBytes: length + (block === state.block ? state.blockBytes : 0),
      deleted: (effects & Effect.Deletes) === 0 ? state.deleted : revision,
      hasDeadlines: state.hasDeadlines,
      gaps,
      parts,
      trimmedParts,
      rangeTombstone,
    };
  }
  if (value === null) return state;
  if (key.startsWith(Row.rangeTombstone, SPACE_BYTES)) {
    return { ...state, rangeTombstone: openRangeTombstone(value.subarray(STAMP_BYTES)) };
  }
  if (!key.startsWith(Row.state, SPACE_BYTES)) return state;
  const { rangeTombstone } = state;
  const stored = { ...unpackState(value.subarray(STAMP_BYTES)), rangeTombstone };
  if (stored.block === 0) return stored;
  const { revision, blockBytes, deleted } = state;
  const historyBytes = stored.historyBytes + blockBytes;
  return { ...stored, revision, historyBytes, blockBytes, deleted };
}

/** Returns the range tombstone in a row, unless its sweep has finished. */
function openRangeTombstone(row: Uint8Array | null): RangeTombstone | null {
  const rangeTombstone = row && unpackRangeTombstone(row);
  return rangeTombstone !== null && rangeTombstone.ranges.length > 0 ? rangeTombstone : null;
}

/** Returns the state after the transactions of the newest block. `block`: without its stamp. */
function withBlock(stored: SpaceState, block: Uint8Array): SpaceState {
  const blockBytes = STAMP_BYTES + block.length;
  const { count, effects } = summaryOf(block);
  const revision = stored.block - 1 + count;
  const historyBytes = stored.historyBytes + blockBytes;
  const deleted = (effects & Effect.Deletes) === 0 ? stored.deleted : revision;
  return { ...stored, revision, historyBytes, blockBytes, deleted };
}

/**
 * Returns the version in the row of a key, with its value. Undefined if it is a deletion, or if the
 * value was removed from the history. `rowOf` returns a row without its stamp.
 */
export function versionFrom(
  key: Key,
  row: Uint8Array | null,
  rowOf: (name: string) => Uint8Array | null,
): KeyVersion | undefined {
  const version = row === null ? undefined : unpackVersion(key, row);
  if (version === undefined || version.value === null) return undefined;
  if (version.value !== APART) return version;
  const value = rowOf(valueRow(key, version.modified));
  if (value === null) return undefined;
  return value === APART ? version : { ...version, value };
}
