import { Buffer } from 'node:buffer';

import type { BucketId, Key } from '../../core/common/ids.js';
import { beyond } from './binary-search.js';
import { BucketCounts } from './bucket-counts.js';
import { compareKeyAt, rowAt, rowsIn, startsIn } from './packed-rows.js';

interface Page {
  readonly rows: Buffer<ArrayBuffer>;
  /** Offset of the last row. */
  readonly last: number;
  /** Offsets of all rows; null until a key is looked up in the page. */
  starts: number[] | null;
}

/** The pages of one table, in key order. */
interface Table {
  readonly copy: number;
  readonly pages: Page[];
}

/** The copied rows of a layer, which bypass the cache and go into LevelDB as whole tables. */
export class LoadedRows {
  /** What the rows add to each bucket. */
  readonly counts = new Map<BucketId, BucketCounts>();
  private readonly tables: Table[] = [];
  /** The pages that `unlisted` has not returned yet. */
  private hidden: Page[] = [];

  /** The pages of each table. */
  get pages(): Buffer[][] {
    return this.tables.map(({ pages }) => pages.map(({ rows }) => rows));
  }

  count(bucket: BucketId, key: Key, size: number): void {
    this.counts.getOrInsertComputed(bucket, noCounts).change(key, null, size);
  }

  /** Takes packed rows that are in key order, and were counted, with all of their memory. */
  add(copy: number, rows: Buffer<ArrayBuffer>): void {
    const page = { rows, last: startsIn(rows).at(-2)!, starts: null };
    const table = this.tables.findLast((one) => one.copy === copy);
    const before = table?.pages.at(-1);
    if (before !== undefined && isBefore(before, rowAt(rows, 0)[0])) table!.pages.push(page);
    else this.tables.push({ copy, pages: [page] });
    this.hidden.push(page);
  }

  /** Returns a copy of the row with this key. */
  find(rowKey: Buffer): Buffer | undefined {
    for (const { pages } of this.tables) {
      const page = pages[beyond(pages, (one) => !isBefore(one, rowKey))];
      if (page === undefined || compareKeyAt(page.rows, 0, rowKey) > 0) continue;
      const { rows } = page;
      const starts = (page.starts ??= startsIn(rows).slice(0, -1));
      const at = starts[beyond(starts, (one) => compareKeyAt(rows, one, rowKey) >= 0)]!;
      if (compareKeyAt(rows, at, rowKey) === 0) return Buffer.from(rowAt(rows, at)[1]);
    }
    return undefined;
  }

  /** Returns the keys of the rows that no earlier call has returned, if any is in these buckets. */
  unlisted(buckets: readonly BucketId[]): Buffer[] {
    if (this.hidden.length === 0 || !buckets.some((one) => this.counts.has(one))) return [];
    return this.hidden.splice(0).flatMap(({ rows }) => rowsIn(rows).map(([rowKey]) => rowKey));
  }

  /** Frees the memory now. V8 would wait for a major garbage collection. */
  free(): void {
    for (const rows of this.pages.flat()) (rows.buffer as ArrayBuffer).transfer(0);
  }
}

function noCounts(): BucketCounts {
  return new BucketCounts();
}

/** True if all rows of the page are before this key. */
function isBefore({ rows, last }: Page, rowKey: Buffer): boolean {
  return compareKeyAt(rows, last, rowKey) < 0;
}
