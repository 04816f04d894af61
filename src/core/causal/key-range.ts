import type { KeyStamp } from '../protocol/causal-messages.js';
import {
  recordWireBytes,
  type CausalRecord,
  fromStored,
  isLost,
} from '../protocol/causal-record.js';
import { partsOf } from './lost-record.js';
import { murmur3 } from '../common/hash.js';
import type { StoredRecord } from '../common/operation.js';
import type { SharedWalks } from './shared-walks.js';
import type { BucketId, Key } from '../common/ids.js';

const MOST_LEAVES = 64;
/** Approximate bytes of a stamp on the wire, without its key. */
const STAMP_BYTES = 32;

/** Stamps of the records that a server holds in a range of keys of a causal store. */
export interface RangeStamps {
  readonly stamps: readonly KeyStamp[];
  /** Last key of the range, or '' for the end of the bucket. */
  readonly end: Key;
}

/**
 * Reads the stamps of the records after `after`, up to `end` or to `mostBytes`, but at least one.
 * `done` gets null if a record is damaged.
 */
export function readRange(
  walks: SharedWalks,
  bucket: BucketId,
  after: Key,
  end: Key,
  mostBytes: number,
  done: (range: RangeStamps | null) => void,
): void {
  const stamps: KeyStamp[] = [];
  let bytes = 0;
  let last = end;
  const page = (records: readonly StoredRecord[]): boolean => {
    for (const stored of records) {
      if (bytes >= mostBytes) {
        last = stamps.at(-1)!.key;
        return false;
      }
      const { key, clock, origin, writer, number } = fromStored(stored);
      stamps.push({ key, clock, origin, writer, number });
      bytes += stampBytes(key);
    }
    return true;
  };
  walks.add({
    bucket,
    start: `${after}\0`,
    end: end === '' ? '' : `${end}\0`,
    page,
    done: (isIntact) => done(isIntact ? { stamps, end: last } : null),
  });
}

/** Returns the part of a range after a key; null if it ends there. */
export function rangeAfter({ stamps, end }: RangeStamps, after: Key): RangeStamps | null {
  if (end !== '' && end <= after) return null;
  return { stamps: stamps.filter(({ key }) => key > after), end };
}

/** Approximate bytes of a stamp of that key on the wire. */
export function stampBytes(key: Key): number {
  return STAMP_BYTES + key.length;
}

/** Returns items from index `from` on, up to `mostBytes` together, but at least one. */
export function portionOf<Item>(
  items: readonly Item[],
  from: number,
  mostBytes: number,
  bytesOfItem: (item: Item) => number,
): Item[] {
  let bytes = 0;
  let to = from;
  while (to < items.length && bytes < mostBytes) bytes += bytesOfItem(items[to++]!);
  return items.slice(from, to);
}

/** Returns the records of the first keys, up to `mostBytes`, and the number of these keys. */
export function recordsOf(
  keys: readonly Key[],
  mostBytes: number,
  recordOf: (key: Key) => CausalRecord | null,
): { readonly records: CausalRecord[]; readonly keys: number } {
  const records: CausalRecord[] = [];
  let bytes = 0;
  let done = 0;
  for (const key of keys) {
    if (bytes >= mostBytes) break;
    done += 1;
    const record = recordOf(key);
    if (record === null) continue;
    if (isLost(record)) records.push(...partsOf(record));
    else records.push(record);
    bytes += recordWireBytes(record);
  }
  return { records, keys: done };
}

/** Number of leaves for a range. Most buckets of a small namespace have only a few records. */
export function leavesFor({ stamps }: RangeStamps): number {
  return Math.min(MOST_LEAVES, 1 + (stamps.length >> 2));
}

/** Returns the digest group of a key. With groups, one difference does not expose all records. */
export function leafOf(key: Key, leaves: number): number {
  return murmur3(key, 1) % leaves;
}

/** Returns for each leaf the sum of the hashes of its stamps, in which order does not matter. */
export function digestsOf(stamps: readonly KeyStamp[], leaves: number): number[] {
  const digests = Array.from({ length: leaves }, () => 0);
  for (const { key, clock, writer, number } of stamps) {
    const leaf = leafOf(key, leaves);
    const text = `${key}/${clock}/${writer}/${number}`;
    const hash = murmur3(text, 2) + (murmur3(text, 3) & 0xffff) * 2 ** 32;
    digests[leaf] = ((digests[leaf] ?? 0) + hash) % 2 ** 48;
  }
  return digests;
}
