import type { BucketId, Key } from '../../core/common/ids.js';
import type { StoredRecord } from '../../core/common/operation.js';
import type { NeededRow } from '../../core/protocol/outbox.js';
import type { Prng } from '../checkers/prng.js';

/** How the store of each server misses its memory. */
export interface ColdReads {
  /** Rows that fit into memory. */
  readonly rows: number;
  /** Longest time of a fetch. */
  readonly fetchMs: number;
}

/** A row as it was read from the disk. */
interface Cached {
  readonly record: StoredRecord | undefined;
  readonly isHead: boolean;
}

/** The memory of a simulated store. Reads are served from it, so a stale row reaches clients. */
export class RowCache {
  isSlow = true;
  /** Reads that had to wait for a slow disk. */
  blocked = 0;
  private readonly rows = new Map<string, Cached>();
  private readonly pending = new Set<Map<string, Cached>>();

  constructor(
    private readonly settings: ColdReads,
    private readonly random: Prng,
    private readonly stored: (bucket: BucketId, key: Key) => StoredRecord | undefined,
  ) {}

  warm(row: NeededRow): boolean {
    if (!this.isSlow) this.read(row);
    return this.find(row) !== undefined;
  }

  read(row: NeededRow): StoredRecord | undefined {
    const cached = this.find(row);
    if (cached !== undefined) return cached.record;
    if (this.isSlow) this.blocked += 1;
    else this.isSlow = this.random.chance(0.05);
    const record = this.stored(row.bucket, row.key);
    this.add(nameOf(row), { record, isHead: row.isHead });
    return record;
  }

  /** Reads the rows now. They reach memory with `finish`. */
  fetch(rows: readonly NeededRow[]): { readonly ms: number; readonly finish: () => void } {
    const read = new Map<string, Cached>();
    for (const row of rows) {
      const isHead = row.isHead && read.get(nameOf(row))?.isHead !== false;
      read.set(nameOf(row), { record: this.stored(row.bucket, row.key), isHead });
    }
    this.pending.add(read);
    const finish = (): void => {
      if (!this.pending.delete(read)) return;
      for (const [name, cached] of read) {
        if (this.rows.get(name)?.isHead !== false) this.add(name, cached);
      }
      if (this.random.chance(0.01)) this.isSlow = false;
    };
    return { ms: this.random.between(0.1, this.settings.fetchMs), finish };
  }

  onWritten(bucket: BucketId, key: Key): void {
    const row = { bucket, key, isHead: true };
    this.read(row);
    this.voidFetches(nameOf(row));
    this.add(nameOf(row), { record: this.stored(bucket, key), isHead: false });
  }

  clear(): void {
    this.rows.clear();
    this.pending.clear();
  }

  private voidFetches(name: string): void {
    for (const read of this.pending) read.delete(name);
  }

  private find(row: NeededRow): Cached | undefined {
    const cached = this.rows.get(nameOf(row));
    return cached?.isHead === true && !row.isHead ? undefined : cached;
  }

  private add(name: string, cached: Cached): void {
    const { rows } = this;
    rows.delete(name);
    rows.set(name, cached);
    if (rows.size > this.settings.rows) rows.delete(rows.keys().next().value!);
  }
}

function nameOf({ bucket, key }: NeededRow): string {
  return `${bucket}/${key}`;
}
