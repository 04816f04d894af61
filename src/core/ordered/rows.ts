import type { Epoch, Key } from '../common/ids.js';
import { int64Of } from '../common/int64.js';
import type { StoredRecord } from '../common/operation.js';
import { FIRST_REVISION, type KeyVersion, type LeaseId, type Revision } from '../common/ordered.js';
import {
  ascending,
  BLOCK,
  changesWith,
  DELETED,
  Effect,
  NUMBER_BYTES,
  PART,
} from '../records/history-block.js';
import { packed, Packer, Unpacker } from '../records/packing.js';
import { justBefore } from '../records/scan-pages.js';
import { deletes, packRanges, type RangeList, unpackRanges } from '../records/range-lists.js';
import {
  DEFAULT_NAMESPACE,
  isOrdered,
  isUserKey,
  namespaceOf,
  plainKey,
} from '../view/namespace.js';
import type { View } from '../view/view.js';
import { STAMP_BYTES } from '../records/stored-value.js';

/**
 * An ordered namespace in records of the state store, so replication, snapshots and checks treat it
 * like all others. After the namespace's prefix:
 *
 *   KEY                  the key's newest version, without a large value
 *   00 00 d KEY          the deletion of a key that does not exist any more
 *   00 00 s              the state: see `SpaceState`
 *   00 00 h REVISION     transactions from this one on: see `records/history-block.ts`
 *   00 00 p NUMBER       a part of the keys of deleted ranges: see there, too
 *   00 00 w              the latest range tombstone: see `RangeTombstone`
 *   00 00 n REVISION KEY a key in its ranges that is newer than it: see `newerRow`
 *   00 00 v REVISION KEY a large value
 *   00 00 l LEASE        a lease: see `LeaseRow`
 *   00 00 a LEASE KEY    a key that the lease holds
 *   00 00 r              exists while a backup is being restored: see `Restores`
 *   00 00 b NUMBER       that backup
 */
export const Row = {
  state: '\0\0s',
  block: BLOCK,
  part: PART,
  rangeTombstone: '\0\0w',
  newer: '\0\0n',
  deleted: DELETED,
  value: '\0\0v',
  lease: '\0\0l',
  held: '\0\0a',
  restore: '\0\0r',
  backup: '\0\0b',
} as const;

/** All other rows come before this name, and those of the keys after it. */
export const BEFORE_KEYS = '\0\0\xff';
/** Length of what precedes the rest of a name. */
const KIND_BYTES = 3;
/** Length of the id of a lease in a name. */
const LEASE_BYTES = 8;
/** The value of a row that only has a name. */
export const EMPTY_ROW = packed([]);
/** Larger values are stored once, in rows of their own. Others are copied into the history. */
export const COPIED_BYTES = 1024;
const packer = new Packer();
/** Stands for a value that has a row of its own. */
export const APART = new Uint8Array(0);

/** Removes from a record what the store adds to values in namespaces. */
export type BareOf = (record: StoredRecord) => Uint8Array;

/**
 * A range tombstone: a transaction has deleted ranges, or removed a lease, with more keys than its
 * entry lists. Their rows are hidden from then on, until `Sweeps` or a write of the key moves them
 * into the history. A namespace has one at a time.
 */
export interface RangeTombstone {
  readonly revision: Revision;
  /** Empty once no row is hidden any more. */
  readonly ranges: RangeList;
  /** The keys that these deletes counted, by the index of their results, for retries (D4). */
  readonly counts: ReadonlyMap<number, number>;
  /** For the audit log: the user of the transaction, or the owner of the expired lease. */
  readonly user: string;
  readonly isExpiry?: boolean;
}

/** True if the version in the row of a key is deleted at a revision, by default the newest one. */
export function isHidden(
  rangeTombstone: RangeTombstone | null,
  { key, modified, lease }: Pick<KeyVersion, 'key' | 'modified' | 'lease'>,
  revision = Infinity,
): boolean {
  if (
    rangeTombstone === null ||
    modified >= rangeTombstone.revision ||
    revision < rangeTombstone.revision
  )
    return false;
  return deletes(rangeTombstone.ranges, key, lease);
}

export function packRangeTombstone({
  revision,
  ranges,
  counts,
  user,
  isExpiry = false,
}: RangeTombstone): Uint8Array {
  packRanges(packer.stamp().number(revision), ranges).text(user);
  packer.number(Number(isExpiry)).number(counts.size);
  for (const [index, count] of counts) packer.number(index).number(count);
  return packer.take();
}

export function unpackRangeTombstone(bytes: Uint8Array): RangeTombstone {
  const from = new Unpacker(bytes);
  const [revision, ranges, user] = [from.number(), unpackRanges(from), from.text()];
  const isExpiry = from.number() > 0;
  const pairs = Array.from(
    { length: from.number() },
    () => [from.number(), from.number()] as const,
  );
  return { revision, ranges, counts: new Map(pairs), user, ...(isExpiry && { isExpiry }) };
}

/**
 * A restore skips the revisions that the lost cluster may have given out (B1): the keys of `after`
 * are those of `end`, and the revisions between them count as compacted.
 */
interface Gap {
  readonly after: Revision;
  readonly end: Revision;
}

/** The row of the state is written when a block begins, and the block tells what came after it. */
export interface SpaceState {
  /** The newest transaction. */
  readonly revision: Revision;
  /** Reads before this revision are refused. */
  readonly compacted: Revision;
  /** Bytes of the transactions and large values that only reads of the history need. */
  readonly historyBytes: number;
  /** The last transaction that was removed, or `FIRST_REVISION`. None after `compacted` is. */
  readonly trimmed: Revision;
  /**
   * First transaction of the block that ends with `trimmed`, if its row is still there; else 0. It
   * stays until the next block is removed, so that a watch can start at `compacted`. The values
   * that it replaced may be gone, and `historyBytes` does not count it.
   */
  readonly kept: Revision;
  /** First transaction of the newest block; 0: the next transaction begins one. */
  readonly block: Revision;
  /** Size of the newest block, which `historyBytes` has, too. */
  readonly blockBytes: number;
  /** The latest transaction that deleted a key, or a later one. */
  readonly deleted: Revision;
  /** True if a lease ever had a deadline. Otherwise no request waits for the leases to load. */
  readonly hasDeadlines: boolean;
  /** In ascending order. */
  readonly gaps: readonly Gap[];
  /** Number of the newest part, and of the last one that was removed. `historyBytes` lacks them. */
  readonly parts: number;
  readonly trimmedParts: number;
  /** Null unless rows are hidden. It is stored in a row of its own. */
  readonly rangeTombstone: RangeTombstone | null;
}

export const NO_STATE: SpaceState = {
  revision: FIRST_REVISION,
  compacted: 0,
  historyBytes: 0,
  trimmed: FIRST_REVISION,
  kept: 0,
  block: 0,
  blockBytes: 0,
  deleted: 0,
  hasDeadlines: false,
  gaps: [],
  parts: 0,
  trimmedParts: 0,
  rangeTombstone: null,
};

/** Returns the state that continues at `revision`, if that is later. */
export function skippedTo(state: SpaceState, revision: Revision): SpaceState {
  if (revision <= state.revision) return state;
  const kept = state.gaps.filter(({ end }) => end >= state.trimmed);
  const gaps = [...kept, { after: state.revision, end: revision }];
  return { ...state, revision, block: 0, blockBytes: 0, gaps };
}

/** Returns the revision that the next transaction after this one follows. */
export function beyondGaps({ gaps }: SpaceState, revision: Revision): Revision {
  return gaps.reduce(
    (last, { after, end }) => (last >= after ? Math.max(last, end) : last),
    revision,
  );
}

/** True if the namespace has had no transaction. */
export function isUnused(state: SpaceState): boolean {
  return beyondGaps(state, FIRST_REVISION) === state.revision;
}

/** Returns the oldest revision from `wanted` on that is neither compacted nor skipped. */
export function readableFrom({ compacted, gaps }: SpaceState, wanted: Revision): Revision {
  const kept = Math.max(wanted, compacted);
  return gaps.find(({ after, end }) => kept > after && kept < end)?.end ?? kept;
}

/** What lets a read see revisions before the compacted one: see `ReadOptions`. */
export interface ReadReach {
  /** For the keys of a `DeletedRange`: see `HistoryTrimmer.trimPart`. */
  readonly isForNames?: boolean;
  readonly holdsHistory?: boolean;
}

/** Returns the state as a read sees it. With `holdsHistory`, only removed history is compacted. */
export function seenBy(state: SpaceState, { isForNames, holdsHistory }: ReadReach): SpaceState {
  const named = isForNames === true ? watchableAfter(state) : state.compacted;
  const compacted = holdsHistory === true ? Math.min(named, state.trimmed) : named;
  return compacted === state.compacted ? state : { ...state, compacted };
}

/** Returns the lowest revision after which all transactions can be watched. */
export function watchableAfter({ compacted, trimmed, kept }: SpaceState): Revision {
  if (compacted <= FIRST_REVISION) return 0;
  // A restore may have lacked that transaction.
  return compacted > trimmed || kept > 0 ? compacted - 1 : compacted;
}

export interface LeaseRow {
  readonly ttlMs: number;
  /** The deadline, or else a checkpoint, which is 0 while renewals are not logged. */
  readonly endMs: number;
  /** True if it expires by the wall clock: that of a key, and with `leasesUseWallClock` all. */
  readonly hasDeadline: boolean;
  /** `LogRow.founded` at the checkpoint. */
  readonly founded: Epoch;
  /** Upper bound of the bytes of an entry that lists its keys. */
  readonly heldBytes: number;
  /** Number of its keys. */
  readonly keys: number;
  /** All of its keys begin with this. It does not grow when keys leave the lease. */
  readonly start: Key;
  /** The user that it was granted to; '' in a cluster without users. */
  readonly owner: string;
  /** True if it is the time to live of keys, and is removed when the last one leaves it. */
  readonly endsWithKeys: boolean;
}

/** Stands for a lease that only restored keys name. Its row is removed with its last key. */
export const ENDED_LEASE: LeaseRow = {
  ttlMs: 0,
  endMs: 0,
  hasDeadline: true,
  founded: 0,
  heldBytes: 0,
  keys: 0,
  start: '',
  owner: '',
  endsWithKeys: true,
};

/** Name of the row of a key. A first zero byte becomes 00 01. */
export function newestRow(key: Key): string {
  return key.charCodeAt(0) === 0 ? `\0\x01${key.slice(1)}` : key;
}

/** The last key that `keyWithin` divided. */
const divided = { stored: '', prefix: '', key: '' };

/** Returns the user's part of a stored key of the namespace. */
export function keyWithin(prefix: Key, stored: Key): Key {
  divided.stored = stored;
  divided.prefix = prefix;
  divided.key = stored.slice(prefix.length);
  return divided.key;
}

/**
 * Returns `prefix + name`. For the key of the present request this is the string that arrived,
 * because V8 copies and hashes a joined string again, and reads it slowly.
 */
export function storedKey(prefix: Key, name: string): Key {
  return name === divided.key && prefix === divided.prefix ? divided.stored : prefix + name;
}

/** Name of the row that a key has while it is deleted. `name`: that of its row otherwise. */
export function deletedRow(name: string): string {
  return Row.deleted + name;
}

/** Returns the name of the row that the key of a deleted row would have. */
export function nameIn(deleted: string): string {
  return deleted.slice(KIND_BYTES);
}

/** Returns the key whose newest version the row has. */
export function keyOfNewest(row: string): Key {
  return row.charCodeAt(0) === 0 ? `\0${row.slice(2)}` : row;
}

/**
 * Returns a name before the newest versions of the keys from `start` on. A few other keys may be
 * after it, too.
 */
export function beforeNewest(start: Key): string {
  return start === '' ? BEFORE_KEYS : justBefore(newestRow(start));
}

function numberIn(row: string): number {
  let number = 0;
  for (let at = KIND_BYTES; at < KIND_BYTES + NUMBER_BYTES; at += 1) {
    number = number * 256 + row.charCodeAt(at);
  }
  return number;
}

/** `first`: below 0 for a part. */
export function blockRow(first: Revision): string {
  return first < 0 ? Row.part + ascending(-first) : Row.block + ascending(first);
}

/** Returns the first transaction of a block. */
export function firstIn(row: string): Revision {
  return numberIn(row);
}

/** Returns the transaction that a part belongs to. `part`: without its stamp. */
export function revisionOfPart(part: Uint8Array): Revision {
  const [first] = changesWith(part, Effect.Deletes);
  return unpackVersion('', first!.row, STAMP_BYTES).modified;
}

export function valueRow(key: Key, revision: Revision): string {
  return Row.value + ascending(revision) + key;
}

/**
 * Name of the empty row that a key gets if it is created in the ranges of an open sweep. Reads find
 * the keys of those ranges by these rows.
 */
export function newerRow(key: Key, rangeTombstone: Revision): string {
  return Row.newer + ascending(rangeTombstone) + key;
}

/** Name of the empty row of the backup that is being restored. */
export function backupRow(backup: number): string {
  return Row.backup + ascending(backup);
}

/** Returns the key and the revision of a large value. */
export function versionIn(row: string): { readonly key: Key; readonly revision: Revision } {
  return { key: row.slice(KIND_BYTES + NUMBER_BYTES), revision: numberIn(row) };
}

/** Returns the two's complement of the id, the high byte first. */
function nameOfLease(lease: LeaseId): string {
  if (typeof lease === 'number' && lease >= 0) return `\0${ascending(lease)}`;
  const bits = BigInt(lease);
  const half = (shift: bigint): string => ascending(Number(BigInt.asUintN(32, bits >> shift)));
  return half(32n).slice(-LEASE_BYTES / 2) + half(0n).slice(-LEASE_BYTES / 2);
}

export function leaseRow(lease: LeaseId): string {
  return Row.lease + nameOfLease(lease);
}

export function leaseIn(row: string): LeaseId {
  let bits = 0n;
  for (let at = KIND_BYTES; at < KIND_BYTES + LEASE_BYTES; at += 1) {
    bits = (bits << 8n) | BigInt(row.charCodeAt(at));
  }
  return int64Of(bits);
}

/** The row has the revision at which the key joined the lease. */
export function heldRow(lease: LeaseId, key: Key): string {
  return Row.held + nameOfLease(lease) + key;
}

export function heldKeyIn(row: string): Key {
  return row.slice(KIND_BYTES + LEASE_BYTES);
}

export function packLease(row: LeaseRow): Uint8Array {
  const { ttlMs, endMs, heldBytes, keys, start, owner, endsWithKeys } = row;
  packer.stamp().number(ttlMs).number(endMs).number(heldBytes).number(keys);
  packer.number(Number(row.hasDeadline)).number(row.founded);
  return packer.text(start).text(owner).number(Number(endsWithKeys)).take();
}

export function unpackLease(bytes: Uint8Array): LeaseRow {
  const from = new Unpacker(bytes);
  const [ttlMs, endMs] = [from.number(), from.number()];
  const [heldBytes, keys] = [from.number(), from.number()];
  const [hasDeadline, founded] = [from.number() > 0, from.number()];
  const [start, owner] = [from.text(), from.text()];
  const endsWithKeys = from.number() > 0;
  return { ttlMs, endMs, hasDeadline, founded, heldBytes, keys, start, owner, endsWithKeys };
}

export function packState(state: SpaceState): Uint8Array {
  const { revision, compacted, historyBytes, trimmed, kept, block, blockBytes, deleted } = state;
  const numbers = [revision, compacted, historyBytes - blockBytes, trimmed, kept, block, deleted];
  numbers.push(Number(state.hasDeadlines));
  const gaps = state.gaps.flatMap(({ after, end }) => [after, end]);
  return packed([...numbers, state.parts, state.trimmedParts, state.gaps.length, ...gaps]);
}

/** Returns the state without what other rows have, such as the transactions of the newest block. */
export function unpackState(bytes: Uint8Array): SpaceState {
  const from = new Unpacker(bytes);
  return {
    revision: from.number(),
    compacted: from.number(),
    historyBytes: from.number(),
    trimmed: from.number(),
    kept: from.number(),
    block: from.number(),
    blockBytes: 0,
    deleted: from.number(),
    hasDeadlines: from.number() > 0,
    parts: from.number(),
    trimmedParts: from.number(),
    gaps: Array.from({ length: from.number() }, () => ({
      after: from.number(),
      end: from.number(),
    })),
    rangeTombstone: null,
  };
}

/** A transaction, and the first one of its block or the negative number of its part. */
export interface BlockPosition {
  readonly revision: Revision;
  readonly block: Revision;
}

/** What leads from a version to former ones. */
export interface Ancestry extends BlockPosition {
  /** Number of this change of the key, from the oldest one in the history on. */
  readonly changes: number;
  /** The latest earlier changes whose numbers are multiples of 16, of 256, and so on. */
  readonly skips: readonly BlockPosition[];
}

const SKIPPED = 16;

/** Returns the ancestry of the version that replaces `former`. */
export function ancestryAfter(
  former: Ancestry | null,
  { revision, block }: BlockPosition,
): Ancestry {
  if (former === null) return { revision, block, changes: 1, skips: [] };
  const { changes } = former;
  if (changes % SKIPPED !== 0)
    return { revision, block, changes: changes + 1, skips: former.skips };
  const skips = Array.from(former.skips);
  for (let step = SKIPPED, level = 0; step <= changes && changes % step === 0; step *= SKIPPED) {
    skips[level] = { revision: former.revision, block: former.block };
    level += 1;
  }
  return { revision, block, changes: changes + 1, skips };
}

/** Packs the row of a key. The value is left out if it is larger than `mostBytes`. */
export function packVersion(
  into: Packer,
  version: KeyVersion,
  ancestry: Ancestry,
  mostBytes = COPIED_BYTES,
): void {
  const { value, created, modified, writes, lease } = version;
  const { block, changes, skips } = ancestry;
  into.stamp().number(modified).number(created).number(writes).int64(lease);
  into.number(modified - block).number(changes);
  for (const skip of skips)
    into.number(modified - skip.revision).number(skip.revision - skip.block);
  if (value === null) return;
  const isApart = value.length > mostBytes;
  into.number(isApart ? value.length : 0);
  if (!isApart) into.add(value);
}

/**
 * Returns a version from the row of its key. The value is a part of `bytes`, or `APART`. A deletion
 * has no value. `at`: where the row begins in `bytes`.
 */
export function unpackVersion(key: Key, bytes: Uint8Array, at = 0): KeyVersion {
  const from = new Unpacker(bytes, at);
  const modified = from.number();
  const created = from.number();
  const writes = from.number();
  const lease = from.int64();
  if (created === 0) return { key, value: null, created, modified, writes, lease };
  from.number();
  for (let left = 2 * levelsOf(from.number()); left > 0; left -= 1) from.number();
  const apartBytes = from.number();
  if (apartBytes > 0)
    return new ApartVersion(key, { created, modified, writes, lease }, apartBytes);
  return { key, value: from.rest(), created, modified, writes, lease };
}

/** A version whose value has a row of its own. A copy of its fields does not have the length. */
class ApartVersion implements KeyVersion {
  readonly value = APART;
  readonly created: Revision;
  readonly modified: Revision;
  readonly writes: number;
  readonly lease: LeaseId;
  readonly #valueBytes: number;

  constructor(
    readonly key: Key,
    numbers: Omit<KeyVersion, 'key' | 'value'>,
    valueBytes: number,
  ) {
    this.created = numbers.created;
    this.modified = numbers.modified;
    this.writes = numbers.writes;
    this.lease = numbers.lease;
    this.#valueBytes = valueBytes;
  }

  get valueBytes(): number {
    return this.#valueBytes;
  }
}

/** Returns the length of a value without reading it; undefined if the version does not know it. */
export function valueBytesOf(version: KeyVersion): number | undefined {
  if (version instanceof ApartVersion) return version.valueBytes;
  return version.value === APART ? undefined : version.value!.length;
}

/** What a write needs to know of the version that it replaces. */
export interface Former extends Ancestry {
  /** The row of the key without its stamp. It may be valid only until the next write. */
  readonly row: Uint8Array;
  /** 0 if the key was deleted. */
  readonly created: Revision;
  readonly writes: number;
  readonly lease: LeaseId;
  /** Size of a value that has a row of its own; otherwise 0. */
  readonly apartBytes: number;
}

export function unpackFormer(row: Uint8Array): Former {
  const from = new Unpacker(row);
  const revision = from.number();
  const created = from.number();
  const writes = from.number();
  const lease = from.int64();
  const block = revision - from.number();
  const changes = from.number();
  const skips: BlockPosition[] = [];
  for (let left = levelsOf(changes); left > 0; left -= 1) {
    const skipped = revision - from.number();
    skips.push({ revision: skipped, block: skipped - from.number() });
  }
  const apartBytes = created > 0 ? from.number() : 0;
  return { row, revision, block, changes, skips, created, writes, lease, apartBytes };
}

/** Returns a row of a key, without its stamp, with an empty value. */
export function withoutValue(former: Former): Uint8Array {
  const row = new Packer();
  packVersion(row, { ...former, key: '', value: APART, modified: former.revision }, former);
  return row.take().slice(STAMP_BYTES);
}

/** True if a former row of the history is neither missing nor a deletion. */
export function hasValue(former: Uint8Array): boolean {
  return former.length > 0 && unpackFormer(former).created > 0;
}

/** Returns the number of skips of a version. */
function levelsOf(changes: number): number {
  let levels = 0;
  for (let step = SKIPPED; step < changes; step *= SKIPPED) levels += 1;
  return levels;
}

/** Describes a stored key of any namespace for users. `show` makes a key printable. */
export function describeRecord(
  stored: Key,
  { namespaces }: Pick<View, 'namespaces'>,
  show: (key: Key) => string = JSON.stringify,
): string {
  const number = namespaceOf(stored);
  const space = number === 0 ? DEFAULT_NAMESPACE : namespaces.get(number);
  return `${describeRow(stored, show)} of namespace ${space?.name ?? number}`;
}

function describeRow(stored: Key, show: (key: Key) => string): string {
  const row = plainKey(stored);
  if (!isOrdered(stored)) return `key ${show(row)}`;
  if (isUserKey(stored)) return `key ${show(keyOfNewest(row))}`;
  if (row.startsWith(Row.value)) return `a value of key ${show(versionIn(row).key)}`;
  if (row.startsWith(Row.deleted)) return `the deletion of key ${show(keyOfNewest(nameIn(row)))}`;
  if (row === Row.rangeTombstone) return 'the last large delete';
  return row.startsWith(Row.lease) ? `lease ${leaseIn(row)}` : 'the history';
}
