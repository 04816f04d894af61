import type { BucketId, Key } from '../../core/common/ids.js';
import type { StoredRecord } from '../../core/common/operation.js';
import { NOWHERE, type RowPlace } from './place-table.js';
import type { RowMemory } from './row-memory.js';

interface OrderedRow {
  readonly key: Key;
  readonly place: RowPlace;
}

/**
 * The key order of a growing list of rows, computed when a scan needs it. Each list is at least
 * twice as long as the next one, so frequent scans do not merge a row more often than rare ones.
 */
class RowOrder {
  private readonly lists: OrderedRow[][] = [];
  /** Number of rows that the lists have. */
  private known = 0;

  of(rows: readonly RowPlace[], memory: RowMemory): readonly (readonly OrderedRow[])[] {
    const { lists } = this;
    if (this.known === rows.length) return lists;
    let added = rows.slice(this.known).map((place) => ({ key: memory.key(place), place }));
    added.sort((left, right) => (left.key < right.key ? -1 : 1));
    this.known = rows.length;
    while (lists.length > 0 && lists.at(-1)!.length < 2 * added.length) {
      added = merged(lists.pop()!, added);
    }
    lists.push(added);
    return lists;
  }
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
  order: RowOrder;
}

/** Rows in memory that are on their way into the engine. */
export class Layer {
  readonly buckets = new Map<BucketId, BucketLayer>();
  /** Size of the rows in memory. */
  bytes = 0;
  /** The part of `bytes` that rows took to grow by appends. */
  appendedBytes = 0;

  /**
   * Work of writing the layer, in bytes of small rows. Appended bytes count a quarter, because the
   * engine's time depends more on the number of rows than on their size.
   */
  get cost(): number {
    return this.bytes - 0.75 * this.appendedBytes;
  }

  get empty(): boolean {
    return this.buckets.size === 0;
  }

  add(bucket: BucketId, place: RowPlace, bytes: number): void {
    this.bucket(bucket).rows.push(place);
    this.bytes += bytes;
  }

  clear(bucket: BucketId): void {
    const layer = this.bucket(bucket);
    layer.cleared = true;
    layer.rows = [];
    layer.order = new RowOrder();
  }

  isCleared(bucket: BucketId): boolean {
    return this.buckets.get(bucket)?.cleared ?? false;
  }

  /** Returns the rows of a bucket in several lists, each in key order. */
  ordered(bucket: BucketId, memory: RowMemory): readonly (readonly OrderedRow[])[] {
    const layer = this.buckets.get(bucket);
    return layer === undefined ? [] : layer.order.of(layer.rows, memory);
  }

  private bucket(id: BucketId): BucketLayer {
    let layer = this.buckets.get(id);
    if (layer === undefined) {
      layer = { cleared: false, rows: [], order: new RowOrder() };
      this.buckets.set(id, layer);
    }
    return layer;
  }
}

/** Selects records of a bucket; all by default. */
export type PageOfRecords = [after?: Key, limit?: number, isReverse?: boolean, limitBytes?: number];

/**
 * Copies the records of a bucket after `after` that are in the layers, in key order, up to `limit`
 * of them. Null: the key has no record any more; these do not count. In reverse: see `rangeAfter`.
 * Ends with the first record that comes after `limitBytes` of keys and values.
 */
export function recordsOf(
  layers: readonly Layer[],
  memory: RowMemory,
  bucket: BucketId,
  ...[after = '', limit = Infinity, isReverse = false, limitBytes = Infinity]: PageOfRecords
): (readonly [Key, StoredRecord | null])[] {
  const lists = layers.flatMap((layer) => layer.ordered(bucket, memory));
  const step = isReverse ? -1 : 1;
  const next = lists.map((rows) => {
    if (!isReverse) return beyond(rows, ({ key }) => key > after);
    return (after === '' ? rows.length : beyond(rows, ({ key }) => key >= after)) - 1;
  });
  const records: (readonly [Key, StoredRecord | null])[] = [];
  let count = 0;
  let bytes = 0;
  let last = after;
  while (count < limit) {
    let from = -1;
    let first: OrderedRow | null = null;
    for (const [index, rows] of lists.entries()) {
      const row = rows[next[index]!];
      const isFirst = first === null || (row !== undefined && row.key < first.key !== isReverse);
      if (row === undefined || !isFirst) continue;
      from = index;
      first = row;
    }
    if (first === null) break;
    next[from]! += step;
    const { key } = first;
    const place = memory.placeNow(first.place);
    // Both layers may list a row.
    if (place === NOWHERE || key === last) continue;
    last = key;
    const record = memory.record(place, key) ?? null;
    records.push([key, record]);
    if (record === null) continue;
    if (count > 0 && bytes >= limitBytes) break;
    count += 1;
    bytes += key.length + record.value.length;
  }
  return records;
}

/** Returns the index of the first row that is beyond a place; all later ones are, too. */
function beyond(rows: readonly OrderedRow[], isBeyond: (row: OrderedRow) => boolean): number {
  let [low, high] = [0, rows.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (isBeyond(rows[middle]!)) high = middle;
    else low = middle + 1;
  }
  return low;
}
