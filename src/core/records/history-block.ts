import type { BucketId, Key, Version } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import type { Revision } from '../common/ordered.js';
import { isOrdered, placedPart, SPACE_BYTES } from '../view/namespace.js';
import type { EntryWrite } from '../protocol/entry.js';
import { DamagedBucket, type RecordWriter } from '../protocol/outbox.js';
import { Packer, Unpacker } from './packing.js';
import { STAMP_BYTES } from './stored-value.js';
import { NO_RANGES, packRanges, type RangeList, unpackRanges } from './range-lists.js';

/**
 * The history of an ordered namespace is stored in blocks of transactions, because a row for each
 * of them would cost more than the write itself.
 *
 * A transaction logs one write to the row of a key, with all that it changes. So replicas need not
 * look at former values, and a replay may repeat it. Its value is a record:
 *
 *   stamp, length of the rest, first transaction of its block, clock of the log (ms), `Effect` of
 *   all keys together, number of keys, and for each key: its `Effect`, the name of its row, the
 *   former row without its stamp, the new row; then the deleted ranges, if `Effect` says so
 *
 * Each replica writes the new rows, and appends the record to the block. The row of a deleted key
 * has another name, so that reads of present keys do not pass over it.
 *
 * The keys of deleted ranges follow later, in *parts*. A part is a record in a row of its own, and
 * the parts of a namespace are numbered from 1. Where a block is named, part N is block -N.
 */
export const BLOCK = '\0\0h';
export const PART = '\0\0p';
export const DELETED = '\0\0d';
/** A block is complete when it has this size. */
export const BLOCK_BYTES = 32 * 1024;

/** What a change of a key does besides writing a value. Flags. Only records have the last two. */
export const Effect = {
  /** Only for watchers: see `Change.versions`. It has no former row, and a value of any size. */
  Superseded: 64,
  Deletes: 1,
  Recreates: 2,
  ReplacesLarge: 4,
  Creates: 8,
  DeletesRanges: 16,
  IsPart: 32,
} as const;

/** Length of a number in the name of a row. */
export const NUMBER_BYTES = 7;
const HEAD_BYTES = STAMP_BYTES + 4;

/** Returns a number as seven characters whose order is that of the numbers. */
export function ascending(number: number): string {
  let text = '';
  for (let rest = number, at = 0; at < NUMBER_BYTES; at += 1, rest = Math.floor(rest / 256)) {
    text = String.fromCharCode(rest % 256) + text;
  }
  return text;
}

/** True for the stored key of a block. */
export function isBlock(key: Key): boolean {
  const isNamed = key.length === SPACE_BYTES + BLOCK.length + NUMBER_BYTES;
  return isNamed && isOrdered(key) && key.startsWith(BLOCK, SPACE_BYTES);
}

/** A write with the changes of a transaction. */
export interface TransactionWrite extends EntryWrite {
  readonly value: Uint8Array;
}

/** True if the write is a transaction. Other rows of ordered namespaces have names with 00 00. */
export function isTransaction(write: EntryWrite): write is TransactionWrite {
  const { key, value } = write;
  if (value === null || !isOrdered(key)) return false;
  return key.charCodeAt(SPACE_BYTES) !== 0 || key.charCodeAt(SPACE_BYTES + 1) !== 0;
}

/** Packs the record of a transaction, in the order of the methods. */
export class TransactionPacker {
  private readonly packer = new Packer();
  private rest = 0;
  private row = 0;
  /** Place of the effects of all keys together. */
  private all = 0;
  private effects = 0;

  begin(block: Revision, atMs: number, changes: number): void {
    // The last transaction may have been given up, because a row was damaged.
    this.packer.length = 0;
    this.effects = block < 0 ? Effect.IsPart : 0;
    this.rest = this.packer.stamp().begin();
    this.all = this.packer.number(Math.abs(block)).number(atMs).length;
    this.packer.number(0).number(changes);
  }

  /** `former`: the row that is replaced, without its stamp; null if there is none. */
  beginRow(effects: number, name: string, former: Uint8Array | null): Packer {
    const { packer } = this;
    this.effects |= effects;
    const start = packer.number(effects).text(name).begin();
    if (former !== null) packer.add(former);
    this.row = packer.end(start).begin();
    return packer;
  }

  endRow(): void {
    this.packer.end(this.row);
  }

  end(deleted = NO_RANGES): Uint8Array {
    if (deleted.length > 0) {
      this.effects |= Effect.Deletes | Effect.DeletesRanges;
      packRanges(this.packer, deleted);
    }
    this.packer.replace(this.all, this.effects);
    return this.packer.end(this.rest).take();
  }
}

/** Returns the first transaction of the block that gets this one, and its effects. */
export function headOf({ value }: TransactionWrite): { block: Revision; effects: number } {
  const from = new Unpacker(value, HEAD_BYTES);
  const block = from.number();
  from.number();
  const effects = from.number();
  return { block: signed(block, effects), effects };
}

function signed(block: number, effects: number): number {
  return (effects & Effect.IsPart) === 0 ? block : -block;
}

/**
 * Visits the rows that a transaction writes, as they are stored. Null: the row is removed. Returns
 * its block.
 */
export function visitRows(
  { key, value }: TransactionWrite,
  visit: (key: Key, row: Uint8Array | null) => void,
): Revision {
  const from = new Unpacker(value, HEAD_BYTES);
  const number = from.number();
  from.number();
  const block = signed(number, from.number());
  for (let left = from.number(), isFirst = true; left > 0; left -= 1, isFirst = false) {
    const effects = from.number();
    // The write names the first one.
    const stored = isFirst ? key : placedPart(key) + from.text();
    if (isFirst) from.skipText();
    from.at = from.partEnd();
    const row = from.part();
    if ((effects & Effect.Superseded) !== 0) continue;
    const isDeleted = (effects & Effect.Deletes) !== 0;
    visit(stored, isDeleted ? null : row);
    if (!isDeleted && (effects & Effect.Recreates) === 0) continue;
    visit(placedPart(key) + DELETED + stored.slice(SPACE_BYTES), isDeleted ? row : null);
  }
  return block;
}

/**
 * True if the write has a whole record. It came from another server, so its lengths are not to be
 * trusted.
 */
function isWhole({ value }: TransactionWrite): boolean {
  const from = new Unpacker(value, STAMP_BYTES);
  if (value.length < HEAD_BYTES || from.partEnd() !== value.length) return false;
  from.number();
  from.number();
  const hasRanges = (from.number() & Effect.DeletesRanges) !== 0;
  for (let left = from.number(); left > 0; left -= 1) {
    from.number();
    const nameBytes = from.number();
    // The name of a row may have one byte more than its key.
    if (nameBytes > LIMITS.keyBytes + 1) return false;
    from.at += nameBytes;
    from.at = from.partEnd();
    from.at = from.partEnd();
    if (!(from.at <= value.length)) return false;
  }
  for (let left = hasRanges ? 2 * from.number() : 0; left > 0; left -= 1) {
    const boundBytes = from.number();
    from.at += boundBytes;
    if (left % 2 === 1) from.int64();
    if (boundBytes > 2 * LIMITS.keyBytes || !(from.at <= value.length)) return false;
  }
  return from.isAtEnd;
}

/**
 * Applies a transaction. Does nothing to a block that has it already. Throws DamagedBucket, also if
 * the record is malformed.
 */
export function applyTransaction(
  write: TransactionWrite,
  version: Version,
  bucket: BucketId,
  store: RecordWriter,
): void {
  const { key, value } = write;
  if (!isWhole(write))
    throw new DamagedBucket(bucket, 'a transaction in the replicated log is malformed', key);
  const block = visitRows(write, (row, bytes) => {
    if (bytes === null) store.remove(bucket, row);
    else store.put(bucket, { key: row, value: bytes, version });
  });
  if (block < 0)
    store.put(bucket, { key: placedPart(key) + PART + ascending(-block), value, version });
  else store.append(bucket, { key: blockKey(placedPart(key), block), value, version });
}

let lastBlock = { prefix: '', block: 0, key: '' };

/** Returns the stored key of a block. About 100 transactions in a row need the same one. */
function blockKey(prefix: Key, block: Revision): Key {
  if (lastBlock.block !== block || lastBlock.prefix !== prefix) {
    lastBlock = { prefix, block, key: [prefix, BLOCK, ascending(block)].join('') };
  }
  return lastBlock.key;
}

/** A key that a transaction changed. */
export interface ChangedRow {
  readonly effects: number;
  /** Without the prefix of the namespace. */
  readonly name: string;
  /** Without the stamp; empty if there was none. */
  readonly former: Uint8Array;
  /** As it is stored. */
  readonly row: Uint8Array;
}

/** Returns what the write of a transaction changes. */
export function changesIn({ value }: TransactionWrite): ChangedRow[] {
  const all = unpackChanges(new Unpacker(value, HEAD_BYTES));
  return all.filter(({ effects }) => (effects & Effect.Superseded) === 0);
}

/** A transaction in a block: `from` is at its first byte after the length. */
interface Placed {
  readonly from: Unpacker;
  readonly end: number;
}

/** Yields the transactions of a block, from the one at `index` on. `block`: without its stamp. */
function* placedIn(block: Uint8Array, index = 0): Generator<Placed> {
  const from = new Unpacker(block);
  for (let at = 0; !from.isAtEnd; at += 1) {
    const end = from.partEnd();
    if (at >= index) yield { from, end };
    // The next one begins with a stamp, too.
    from.at = end + STAMP_BYTES;
  }
}

/** Yields the changes of each transaction of a block: see `placedIn`. */
export function* recordsIn(block: Uint8Array, index = 0): Generator<readonly ChangedRow[]> {
  for (const { from } of placedIn(block, index)) yield unpackChanges(from);
}

/** A transaction in the history. */
export interface Recorded {
  readonly changed: readonly ChangedRow[];
  /** See `Change.deleted`. */
  readonly deleted?: RangeList;
}

/** Like `recordsIn`, with the deleted ranges. */
export function* transactionsIn(block: Uint8Array, index = 0): Generator<Recorded> {
  for (const { from, end } of placedIn(block, index)) {
    const changed = unpackChanges(from);
    yield from.at < end ? { changed, deleted: unpackRanges(from) } : { changed };
  }
}

/** What a block has, without the changes themselves. */
export interface BlockSummary {
  /** Number of transactions. */
  readonly count: number;
  /** Clock of the log at the first and at the last one, ms. */
  readonly firstMs: number;
  readonly lastMs: number;
  readonly effects: number;
}

/** `block`: without its stamp. */
export function summaryOf(block: Uint8Array): BlockSummary {
  let [count, firstMs, lastMs, effects] = [0, 0, 0, 0];
  for (const { from } of placedIn(block)) {
    from.number();
    lastMs = from.number();
    if (count === 0) firstMs = lastMs;
    effects |= from.number();
    count += 1;
  }
  return { count, firstMs, lastMs, effects };
}

/** Yields the changes of a block with one of these effects, without a look at the others. */
export function* changesWith(block: Uint8Array, wanted: number): Generator<ChangedRow> {
  for (const { from } of placedIn(block)) {
    from.number();
    from.number();
    if ((from.number() & wanted) === 0) continue;
    for (let left = from.number(); left > 0; left -= 1) {
      const { at } = from;
      if ((from.number() & wanted) === 0) {
        from.skipText();
        from.at = from.partEnd();
        from.at = from.partEnd();
        continue;
      }
      from.at = at;
      yield unpackChange(from);
    }
  }
}

function unpackChanges(from: Unpacker): ChangedRow[] {
  from.number();
  from.number();
  from.number();
  return Array.from({ length: from.number() }, () => unpackChange(from));
}

function unpackChange(from: Unpacker): ChangedRow {
  const effects = from.number();
  return { effects, name: from.text(), former: from.part(), row: from.part() };
}
