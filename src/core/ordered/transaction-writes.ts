import { assert } from '../common/assert.js';
import type { Key } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import type { Change, KeyVersion, LeaseId, Revision } from '../common/ordered.js';
import type { EntryWrite } from '../protocol/entry.js';
import {
  BLOCK_BYTES,
  Effect,
  recordsIn,
  summaryOf,
  TransactionPacker,
} from '../records/history-block.js';
import { packed, Packer } from '../records/packing.js';
import { STAMP_BYTES } from '../records/stored-value.js';
import {
  ancestryAfter,
  type BlockPosition,
  blockRow,
  COPIED_BYTES,
  EMPTY_ROW,
  ENDED_LEASE,
  type Former,
  heldRow,
  type LeaseRow,
  leaseRow,
  newerRow,
  newestRow,
  packLease,
  packState,
  packVersion,
  Row,
  type SpaceState,
  storedKey,
  unpackFormer,
  unpackVersion,
  valueRow,
  withoutValue,
} from './rows.js';
import { bytesOfRanges, covers, deletionOf, NO_RANGES } from '../records/range-lists.js';

/** The state before a transaction. */
export interface Before {
  /** Beginning of the namespace's stored keys. */
  readonly prefix: Key;
  readonly state: SpaceState;
  /** Size that the history may have. */
  readonly historyBytes?: number | undefined;
  /** Returns what the newest row of a key has, or null. */
  readonly formerOf: (name: string) => Former | null;
  readonly leaseOf: (lease: LeaseId) => LeaseRow | null;
}

/** A key that gets another lease; 0: none. */
interface MovedKey {
  readonly key: Key;
  readonly from: LeaseId;
  readonly to: LeaseId;
  /** The transaction that moves it. Absent if the row is restored. */
  readonly revision?: Revision;
}

/** A value of this part of the history begins a block. A block has a few hundred values. */
const LARGE_PART = 1 / 8192;
const packer = new TransactionPacker();
const NO_ROW = new Uint8Array(0);
/** Stands for a replaced version that a backup lacks. It only shows that the key existed. */
const COMPACTED_ROW = compactedRow();

function compactedRow(): Uint8Array {
  const row = new Packer();
  const version = { key: '', value: NO_ROW, created: 1, modified: 1, writes: 1, lease: 0 };
  packVersion(row, version, ancestryAfter(null, { revision: 1, block: 1 }));
  return row.take().slice(STAMP_BYTES);
}

/** Returns what a transaction logs. `atMs`: the wall clock. */
export function rowsOf(
  versions: readonly KeyVersion[],
  before: Before,
  atMs: number,
  deleted = NO_RANGES,
): EntryWrite[] {
  const { prefix, state } = before;
  const revision: Revision = state.revision + 1;
  // A block with large values may be all that the history is allowed to have.
  const largeBytes = Math.max(COPIED_BYTES, (before.historyBytes ?? 0) * LARGE_PART);
  const isLarge = versions.some(({ value }) => (value?.length ?? 0) > largeBytes);
  const isFirst = isLarge || state.block === 0 || state.blockBytes >= BLOCK_BYTES;
  const block = isFirst ? revision : state.block;
  /** Rows beside those of the keys. */
  const rows: EntryWrite[] = [];
  packer.begin(block, atMs, versions.length);
  let historyBytes = state.historyBytes + packKeys(versions, { revision, block }, before, rows);
  const value = packer.end(deleted);
  const blockBytes = value.length + (isFirst ? 0 : state.blockBytes);
  if (isFirst || historyBytes > state.historyBytes) {
    historyBytes += value.length;
    const next = packState({ ...state, revision, historyBytes, block, blockBytes });
    rows.push({ key: prefix + Row.state, value: next });
  }
  const rangeTombstone = deleted.length > 0 ? { revision, ranges: deleted } : state.rangeTombstone;
  if (rangeTombstone !== null) {
    for (const { key, created } of versions) {
      if (created !== revision || !covers(rangeTombstone.ranges, key)) continue;
      rows.push({ key: prefix + newerRow(key, rangeTombstone.revision), value: EMPTY_ROW });
    }
  }
  const key = storedKey(prefix, newestRow(versions[0]!.key));
  return [{ key, value }, ...rows];
}

/** Returns the rows that move hidden keys into the next part of the history. */
export function partRowsOf(keys: readonly Key[], before: Before, atMs: number): EntryWrite[] {
  const { prefix, state } = before;
  const { revision } = state.rangeTombstone!;
  const parts = state.parts + 1;
  const versions = keys.map((key) => deletionOf(key, revision));
  const rows = [{ key: prefix + Row.state, value: packState({ ...state, parts }) }];
  packer.begin(-parts, atMs, keys.length);
  const isRead = revision > state.trimmed;
  const formerOf = (name: string): Former | null => {
    const former = before.formerOf(name);
    // Without the history, a former row is needed only for its key, and to find its large value.
    if (isRead || former === null || former.apartBytes > 0) return former;
    return { ...former, row: withoutValue(former) };
  };
  packKeys(versions, { revision, block: -parts }, { ...before, formerOf }, rows);
  return [{ key: prefix + newestRow(keys[0]!), value: packer.end() }, ...rows];
}

/**
 * Returns a stored part without the values of its keys, or null if it has none. `part`: without its
 * stamp.
 */
export function namesOf(part: Uint8Array, number: number): Uint8Array | null {
  const [changes = []] = recordsIn(part);
  const formers = changes.map(({ former }) => unpackFormer(former));
  if (formers.every((one) => one.apartBytes + unpackVersion('', one.row).value!.length === 0)) {
    return null;
  }
  packer.begin(-number, summaryOf(part).lastMs, changes.length);
  for (const [at, { name, row }] of changes.entries()) {
    packer.beginRow(Effect.Deletes, name, withoutValue(formers[at]!)).add(row);
    packer.endRow();
  }
  return packer.end();
}

/**
 * Packs the keys of the record that has begun, and adds the other rows that they change. Returns
 * the size of the large values that they replace.
 */
function packKeys(
  versions: readonly KeyVersion[],
  position: BlockPosition,
  { prefix, formerOf, leaseOf }: Before,
  rows: EntryWrite[],
): number {
  const moved: MovedKey[] = [];
  let replacedBytes = 0;
  const last = lastOfRepeated(versions);
  for (const version of versions) {
    const { key, value, lease, modified } = version;
    assert(modified === position.revision, 'a version has the revision of its transaction');
    const name = newestRow(key);
    const former = formerOf(name);
    const kept = last?.get(key);
    // A key that the transaction creates and deletes gets no row.
    if (kept !== undefined && (kept !== version || (value === null && !former?.created))) {
      packSuperseded(version, position);
      continue;
    }
    const row = packer.beginRow(effectsOf(version, former), name, former?.row ?? null);
    packVersion(row, version, ancestryAfter(former, position));
    packer.endRow();
    if (value !== null && value.length > COPIED_BYTES) {
      rows.push({ key: prefix + valueRow(key, position.revision), value: packed([], value) });
    }
    const formerLease = former?.lease ?? 0;
    if (formerLease !== lease)
      moved.push({ key, from: formerLease, to: lease, revision: position.revision });
    replacedBytes += former?.apartBytes ?? 0;
  }
  if (moved.length > 0) {
    for (const { key, value } of leaseRowsOf(moved, leaseOf))
      rows.push({ key: prefix + key, value });
  }
  return replacedBytes;
}

/** Returns the last version of each key that has several; null if no key has. */
function lastOfRepeated(versions: readonly KeyVersion[]): Map<Key, KeyVersion> | null {
  if (versions.length === 1) return null;
  const seen = new Set<Key>();
  const repeated = versions.filter(({ key }) => seen.size === seen.add(key).size);
  return repeated.length === 0 ? null : new Map(repeated.map((one) => [one.key, one]));
}

function packSuperseded(version: KeyVersion, position: BlockPosition): void {
  const row = packer.beginRow(Effect.Superseded, newestRow(version.key), null);
  packVersion(row, version, ancestryAfter(null, position), Infinity);
  packer.endRow();
}

/**
 * Returns the rows, without the prefix, of restored keys that are older than the history. Only the
 * record of a transaction can write keys. So they are logged as one of block 0, and the same entry
 * removes that block and keeps the state.
 */
export function oldestRowsOf(
  versions: readonly KeyVersion[],
  state: SpaceState,
  leaseOf: Before['leaseOf'],
): EntryWrite[] {
  const moved = versions.map(({ key, lease }) => ({ key, from: 0, to: lease }));
  const rows = leaseRowsOf(moved, leaseOf);
  packer.begin(0, 0, versions.length);
  for (const version of versions) {
    const { key, value, modified: revision } = version;
    const row = packer.beginRow(0, newestRow(key), null);
    packVersion(row, version, ancestryAfter(null, { revision, block: revision }));
    packer.endRow();
    if (value !== null && value.length > COPIED_BYTES) {
      rows.push({ key: valueRow(key, revision), value: packed([], value) });
    }
  }
  return [
    { key: newestRow(versions[0]!.key), value: packer.end() },
    ...rows,
    { key: blockRow(0), value: null },
    { key: Row.state, value: packState(state) },
  ];
}

/**
 * Returns the rows, without the prefix, that keep the restored transaction `state.compacted` for
 * watchers. Its keys are restored with the others, so the record is only stored, and not applied.
 */
export function keptRowsOf({ versions, previous = [] }: Change, state: SpaceState): EntryWrite[] {
  const { compacted: revision } = state;
  const existed = new Set(previous.map(({ key }) => key));
  packer.begin(revision, 0, versions.length);
  const last = lastOfRepeated(versions);
  for (const version of versions) {
    if ((last?.get(version.key) ?? version) !== version) {
      packSuperseded(version, { revision, block: revision });
      continue;
    }
    const former = existed.has(version.key) ? COMPACTED_ROW : null;
    const row = packer.beginRow(effectsOf(version, null), newestRow(version.key), former);
    packVersion(row, version, ancestryAfter(null, { revision, block: revision }));
    packer.endRow();
  }
  return [
    { key: blockRow(revision), value: packer.end() },
    { key: Row.state, value: packState({ ...state, kept: revision }) },
  ];
}

function effectsOf({ value }: KeyVersion, former: Former | null): number {
  if (former === null) return value === null ? Effect.Deletes : Effect.Creates;
  const isRecreated = value !== null && former.created === 0;
  return (
    (value === null ? Effect.Deletes : 0) |
    (isRecreated ? Effect.Creates | Effect.Recreates : 0) |
    (former.apartBytes > 0 ? Effect.ReplacesLarge : 0)
  );
}

/** Returns the rows that change because keys get other leases. */
function leaseRowsOf(moved: readonly MovedKey[], leaseOf: Before['leaseOf']): EntryWrite[] {
  const rows: EntryWrite[] = [];
  const held = new Map<LeaseId, LeaseRow>();
  const note = (lease: LeaseId, key: Key, value: Uint8Array | null): void => {
    const isHeld = value !== null;
    rows.push({ key: heldRow(lease, key), value });
    const found = held.get(lease) ?? leaseOf(lease);
    if (found === null && !isHeld) return;
    const row = found ?? ENDED_LEASE;
    const sign = isHeld ? 1 : -1;
    held.set(lease, {
      ...row,
      heldBytes: row.heldBytes + sign * bytesToDelete(key),
      keys: row.keys + sign,
      start: isHeld ? startWith(key, row) : row.start,
    });
  };
  for (const { key, from, to, revision = 0 } of moved) {
    if (from !== 0) note(from, key, null);
    if (to !== 0) note(to, key, packed([revision]));
  }
  for (const [lease, row] of held) {
    const isOver = row.keys === 0 && row.endsWithKeys;
    rows.push({ key: leaseRow(lease), value: isOver ? null : packLease(row) });
  }
  return rows;
}

/** Returns what the keys of a lease begin with once it holds this one, too. */
function startWith(key: Key, { keys, start }: LeaseRow): Key {
  if (keys === 0) return key;
  let length = 0;
  while (length < start.length && start[length] === key[length]) length += 1;
  return start.slice(0, length);
}

/** Returns the keys of a lease if its row shows them, which is so for most with one key or none. */
export function keysShownBy({ keys, start, heldBytes }: LeaseRow): readonly Key[] | null {
  if (keys === 0) return [];
  return keys === 1 && heldBytes === bytesToDelete(start) ? [start] : null;
}

/** Counted for each changed key, besides its name and its value. Bounds the number of keys, too. */
const ROW_BYTES = Math.floor(LIMITS.orderedBytes / LIMITS.orderedKeys);
/** The entry that removes a lease has the name of each key this often. */
const NAMES = 2;

/**
 * Returns an upper bound of the bytes that these changes take in the history, and in the entry that
 * removes a lease with these keys. Other entries may be larger: see `checkSize`.
 */
export function loggedBytes(
  changed: Iterable<Pick<KeyVersion, 'key' | 'value'>>,
  deleted = NO_RANGES,
): number {
  let bytes = NAMES * bytesOfRanges(deleted);
  for (const { key, value } of changed) {
    bytes += bytesToDelete(key) + (value?.length ?? 0);
  }
  return bytes;
}

/** A former value of up to `COPIED_BYTES` is in the entry, too. */
function bytesToDelete(key: Key): number {
  return ROW_BYTES + NAMES * key.length;
}
