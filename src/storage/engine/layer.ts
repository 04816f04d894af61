import { spansOf } from '../../core/view/bucket-spans.js';
import type { BucketId, Key } from '../../core/common/ids.js';
import type { KeptWrite, PageRequest } from '../../core/protocol/outbox.js';
import { beyond } from './binary-search.js';
import type { LoadedRows } from './loaded-rows.js';
import { NOWHERE, type RowPlace } from './place-table.js';
import type { Pace } from './pace.js';
import type { RowMemory } from './row-memory.js';
import { LARGE_BYTES } from './value-entries.js';
import { sized } from '../test-sizes.js';

/** Longer lists are not merged, because a merge cannot pause. */
const MOST_MERGED = 16_384;

/** Rows that are sorted in one turn of the event loop: about 2 ms. */
export const SORTED_AT_ONCE = sized('sortedRows', 2048);
/** Rows that are merged before the clock is read again. */
const MERGED_AT_ONCE = 256;
/** Lists that one merge reads. It compares the first rows of all of them for each row. */
const MERGED_LISTS = 6;

interface Keyed {
  readonly key: Key;
}

interface OrderedRow {
  readonly key: Key;
  readonly bucket: BucketId;
  readonly place: RowPlace;
}

/**
 * The key order of the rows of some buckets, computed when a scan needs it. Each list is at least
 * twice as long as the next one, or has `MOST_MERGED` rows. So frequent scans do not merge a row
 * more often than rare ones.
 */
class RowOrder {
  private readonly lists: OrderedRow[][] = [];
  /** Number of rows that the lists have of each bucket. */
  private readonly known: number[];
  /** Number of all rows that the lists have. */
  size = 0;
  /** `Layer.added` when the lists were last completed. */
  added = 0;

  constructor(private readonly buckets: readonly BucketId[]) {
    this.known = buckets.map(() => 0);
  }

  /** Adds at most `most` rows to the lists, and returns them. */
  of(layer: Layer, memory: RowMemory, most: number): readonly (readonly OrderedRow[])[] {
    const { buckets, known, lists } = this;
    if (this.added === layer.added) return lists;
    let added: OrderedRow[] = [];
    for (const [index, bucket] of buckets.entries()) {
      const rows = layer.buckets.get(bucket)?.rows;
      if (rows === undefined || rows.length === known[index]) continue;
      const places = rows.slice(known[index], known[index]! + most - added.length);
      for (const place of places) added.push({ key: memory.key(place), bucket, place });
      known[index]! += places.length;
      if (added.length === most) break;
    }
    if (added.length < most) this.added = layer.added;
    if (added.length === 0) return lists;
    added.sort(byKey);
    this.size += added.length;
    while (lists.length > 0 && lists.at(-1)!.length < Math.min(2 * added.length, MOST_MERGED)) {
      added = merged(lists.pop()!, added);
    }
    lists.push(added);
    return lists;
  }
}

function byKey(left: Keyed, right: Keyed): number {
  return left.key < right.key ? -1 : 1;
}

function merged(left: readonly OrderedRow[], right: readonly OrderedRow[]): OrderedRow[] {
  const all: OrderedRow[] = [];
  let at = 0;
  for (const row of left) {
    while (at < right.length && right[at]!.key < row.key) all.push(right[at++]!);
    all.push(row);
  }
  for (; at < right.length; at += 1) all.push(right[at]!);
  return all;
}

/** Rows of one bucket that the engine lacks. */
interface BucketLayer {
  /** True if the rows of the bucket in the engine and in older layers are void. */
  cleared: boolean;
  rows: RowPlace[];
}

/** Rows in memory that are on their way into the engine. */
export class Layer {
  readonly buckets = new Map<BucketId, BucketLayer>();
  /** Null if no row of the layer has bypassed the cache. */
  loaded: LoadedRows | null = null;
  /** Number of rows that were ever added, including the loaded ones. */
  added = 0;
  /** Size of the rows in memory. */
  bytes = 0;
  /** The part of `bytes` that rows took to grow by appends. */
  appendedBytes = 0;
  /** The part of `bytes` that large values have. */
  largeBytes = 0;
  /** Orders by the buckets that were read together. */
  private readonly orders = new Map<string, RowOrder>();

  /**
   * Work of writing the layer, in bytes of small rows. Appended bytes count a quarter, because the
   * engine's time depends more on the number of rows than on their size.
   */
  get cost(): number {
    return this.bytes - 0.75 * this.appendedBytes;
  }

  get empty(): boolean {
    return this.buckets.size === 0 && this.loaded === null;
  }

  add(bucket: BucketId, place: RowPlace, bytes: number, valueBytes = 0): void {
    this.bucket(bucket).rows.push(place);
    this.added += 1;
    this.bytes += bytes;
    if (valueBytes >= LARGE_BYTES) this.largeBytes += valueBytes;
  }

  clear(bucket: BucketId): void {
    const layer = this.bucket(bucket);
    layer.cleared = true;
    layer.rows = [];
    this.orders.clear();
  }

  isCleared(bucket: BucketId): boolean {
    return this.buckets.get(bucket)?.cleared ?? false;
  }

  /** Returns an upper bound of the number of rows that `ordered` has to sort. */
  unordered(buckets: readonly BucketId[]): number {
    if (this.empty) return 0;
    return this.added - (this.orders.get(spansOf(buckets).join())?.added ?? 0);
  }

  /**
   * Returns the rows of these buckets in several lists, each in key order. Leaves out what it
   * would have to sort beyond `most` rows.
   */
  ordered(
    buckets: readonly BucketId[],
    memory: RowMemory,
    most = Infinity,
  ): readonly (readonly OrderedRow[])[] {
    if (this.empty) return [];
    const name = spansOf(buckets).join();
    let order = this.orders.get(name);
    if (order === undefined) {
      if (this.hasTooManyOrders()) this.orders.clear();
      order = new RowOrder(buckets);
      this.orders.set(name, order);
    }
    return order.of(this, memory, most);
  }

  /** True if the orders have each row more than twice, on average. */
  private hasTooManyOrders(): boolean {
    let spare = 0;
    for (const { rows } of this.buckets.values()) spare += 2 * rows.length;
    for (const { size } of this.orders.values()) spare -= size;
    return spare < 0;
  }

  private bucket(id: BucketId): BucketLayer {
    let layer = this.buckets.get(id);
    if (layer === undefined) {
      layer = { cleared: false, rows: [] };
      this.buckets.set(id, layer);
    }
    return layer;
  }
}

/** Writes that the engine may lack, in the order of a scan. */
export interface NewerRecords {
  readonly writes: readonly KeptWrite[];
  /** True if writes after the last one were left out. */
  readonly isCut: boolean;
}

/**
 * Copies the writes in the layers that a page may need: one record more than fits into it, which
 * tells that there are more, and at most `mostDeletes` deletes.
 */
export function recordsOf(
  layers: readonly Layer[],
  memory: RowMemory,
  { buckets, start, end, isReverse = false, records, bytes, isHead }: PageRequest,
  mostDeletes = Infinity,
): NewerRecords {
  const lists = layers.flatMap((layer) => layer.ordered(buckets, memory));
  const next = lists.map((rows) => {
    if (!isReverse) return beyond(rows, ({ key }) => key >= start);
    return (end === '' ? rows.length : beyond(rows, ({ key }) => key >= end)) - 1;
  });
  const writes: KeptWrite[] = [];
  let [count, size, deletes] = [0, 0, 0];
  for (;;) {
    const first = takeFirst(lists, next, isReverse);
    if (first === null || first.key < start || (end !== '' && first.key >= end)) {
      return { writes, isCut: false };
    }
    const { key, bucket } = first;
    const place = memory.placeNow(first.place);
    // Both layers may list a row.
    if (place === NOWHERE || key === writes.at(-1)?.key) continue;
    const record = memory.record(place, key, isHead) ?? null;
    writes.push({ key, bucket, record });
    const isLast =
      record === null ? ++deletes >= mostDeletes : count >= records || (count > 0 && size >= bytes);
    if (isLast) return { writes, isCut: true };
    if (record === null) continue;
    count += 1;
    size += key.length + record.value.length;
  }
}

/**
 * Sorts the writes from the key `start` on, in short turns. Of those with the same key, the one of
 * the earliest source stays.
 */
export async function inKeyOrder(
  sources: readonly Iterable<KeptWrite>[],
  start: Key,
  pace: Pace,
): Promise<KeptWrite[]> {
  let lists: KeptWrite[][] = [];
  let read = 0;
  for (const source of sources) {
    let list: KeptWrite[] = [];
    for (const write of source) {
      if (write.key >= start) list.push(write);
      if (++read % SORTED_AT_ONCE > 0) continue;
      lists.push(list.toSorted(byKey));
      list = [];
      await pace.rest();
    }
    lists.push(list.toSorted(byKey));
  }
  do {
    const longer: KeptWrite[][] = [];
    for (let at = 0; at < lists.length; at += MERGED_LISTS) {
      longer.push(await mergedInTurns(lists.slice(at, at + MERGED_LISTS), pace));
    }
    lists = longer;
  } while (lists.length > 1);
  return lists[0] ?? [];
}

async function mergedInTurns(lists: readonly KeptWrite[][], pace: Pace): Promise<KeptWrite[]> {
  const next = lists.map(() => 0);
  const writes: KeptWrite[] = [];
  for (let taken = 1; ; taken += 1) {
    const first = takeFirst(lists, next, false);
    if (first === null) return writes;
    if (first.key !== writes.at(-1)?.key) writes.push(first);
    if (taken % MERGED_AT_ONCE === 0 && pace.isOver) await pace.rest();
  }
}

/** Returns the first of the rows that `next` names in the lists, and advances its list. */
function takeFirst<Row extends Keyed>(
  lists: readonly (readonly Row[])[],
  next: number[],
  isReverse: boolean,
): Row | null {
  let from = -1;
  let first: Row | null = null;
  for (let index = 0; index < lists.length; index += 1) {
    const row = next[index]! < 0 ? undefined : lists[index]![next[index]!];
    if (row === undefined || (first !== null && row.key < first.key === isReverse)) continue;
    from = index;
    first = row;
  }
  if (first !== null) next[from]! += isReverse ? -1 : 1;
  return first;
}
