import type { Buffer } from 'node:buffer';
import { performance } from 'node:perf_hooks';

import type { BucketId, Key } from '../../core/common/ids.js';
import { sizeOf, type StoredRecord } from '../../core/common/operation.js';
import { FETCH_BYTES, type NeededRow } from '../../core/protocol/outbox.js';
import type { Database } from './open.js';
import { NOWHERE } from './place-table.js';
import type { RowMemory } from './row-memory.js';
import { linkIn } from './rows.js';
import type { ValueFiles } from './value-files.js';

/** Memory for each of the two generations of links, and that of one link beside its bytes. */
const LINKS_BYTES = 2 * 1024 * 1024;
const LINK_BYTES = 256;
/** Reads of one fetch at a time, so that a large one does not fill the queue. */
const READS_AT_ONCE = 20;

/**
 * Takes rows of the engine into memory, at once or in the thread pool.
 *
 * A read in the pool begins only while memory lacks the row, so the engine has its newest write.
 * A later write voids the read. It is not enough to look into memory at the end of the read,
 * because the written row may have been stored and evicted by then.
 */
export class RowLoader {
  /** Number of rows that were read from the engine. */
  misses = 0;
  /** The reads under way that are not void. Each resolves to the bytes that it has loaded. */
  private readonly pending = new Map<string, Promise<number>>();
  /** Rows that link to large values, for their heads and sizes. The values may have moved since. */
  private links = new Map<string, Buffer>();
  private olderLinks = new Map<string, Buffer>();
  private linksBytes = 0;

  constructor(
    private readonly database: Database,
    private readonly values: ValueFiles,
    private readonly memory: RowMemory,
    private readonly rowKeyOf: (bucket: BucketId, key: Key) => Buffer,
    /** Returns a row that has bypassed memory, and may not be in LevelDB yet. */
    private readonly loadedRow: (rowKey: Buffer) => Buffer | undefined,
  ) {}

  /** Returns the row of a key that is not in memory. `isHead`: its link will not be followed. */
  rowOf(bucket: BucketId, key: Key, rowKey: Buffer, isHead: boolean): Buffer | undefined {
    if (!this.memory.mayLack(bucket, key)) return undefined;
    const link = isHead ? this.linkOf(bucket, key) : undefined;
    if (link !== undefined) return link;
    this.misses += 1;
    const beganMs = performance.now();
    const row = this.loadedRow(rowKey) ?? this.database.getSync(rowKey);
    this.values.reads.onBlocked(beganMs);
    return row;
  }

  /** Reads a record that is not in memory. Its value stays valid. Throws DamagedBucket. */
  load(bucket: BucketId, key: Key, isHead: boolean): StoredRecord | undefined {
    const rowKey = this.rowKeyOf(bucket, key);
    const row = this.rowOf(bucket, key, rowKey, isHead);
    const record = row && this.values.decode(rowKey, row, isHead);
    this.keep({ bucket, key, isHead }, rowKey, row, record);
    return record;
  }

  /** See `StateStore.warm`. */
  warm(needed: NeededRow): boolean {
    if (this.has(needed)) return true;
    if (!this.values.reads.mayBlock) return false;
    try {
      this.load(needed.bucket, needed.key, needed.isHead);
    } catch {
      // The reader of the row gets the error.
    }
    return true;
  }

  /** See `Outbox.fetch`. */
  async fetch(rows: readonly NeededRow[], isUrgent: boolean): Promise<void> {
    let [next, bytes] = [0, 0];
    const readAll = async (): Promise<void> => {
      while (next < rows.length && bytes < FETCH_BYTES) {
        const loaded = await this.fetchOne(rows[next++]!, isUrgent);
        bytes += loaded;
      }
    };
    await Promise.all(rows.slice(0, READS_AT_ONCE).map(readAll));
  }

  onWritten(bucket: BucketId, key: Key): void {
    if (this.pending.size + this.links.size + this.olderLinks.size === 0) return;
    // Writes to a fast disk do not pay for what is left of a slow period.
    if (!this.values.reads.isSlow) return this.forgetAll();
    const name = nameOf(bucket, key);
    this.pending.delete(name);
    this.links.delete(name);
    this.olderLinks.delete(name);
  }

  forgetAll(): void {
    this.pending.clear();
    this.links.clear();
    this.olderLinks.clear();
  }

  private has({ bucket, key, isHead }: NeededRow): boolean {
    if (!this.memory.mayLack(bucket, key) || this.memory.find(bucket, key) !== NOWHERE) return true;
    return isHead && this.linkOf(bucket, key) !== undefined;
  }

  private linkOf(bucket: BucketId, key: Key): Buffer | undefined {
    if (this.links.size + this.olderLinks.size === 0) return undefined;
    const name = nameOf(bucket, key);
    return this.links.get(name) ?? this.olderLinks.get(name);
  }

  private fetchOne(needed: NeededRow, isUrgent: boolean): Promise<number> | number {
    if (this.has(needed)) return 0;
    const { pending, values } = this;
    const name = nameOf(needed.bucket, needed.key);
    const begun = pending.get(name);
    if (begun !== undefined) return begun;
    const rowKey = this.rowKeyOf(needed.bucket, needed.key);
    const read = async (): Promise<number> => {
      // The reader of the row gets any error, because the row stays out of memory.
      const found = await this.read(rowKey, needed.isHead).catch(() => null);
      if (pending.get(name) !== reading) return 0;
      pending.delete(name);
      if (found === null || this.has(needed)) return 0;
      this.keep(needed, rowKey, found.row, found.record);
      return found.record?.value.length ?? 0;
    };
    const reading = values.reads.inPool(read, isUrgent);
    pending.set(name, reading);
    return reading;
  }

  /** Holds no value file. If garbage collection moves the value meanwhile, the read fails. */
  private async read(rowKey: Buffer, isHead: boolean) {
    this.misses += 1;
    const row = this.loadedRow(rowKey) ?? (await this.database.get(rowKey));
    const link = row === undefined || isHead ? null : linkIn(rowKey, row);
    const entry = link === null ? undefined : await this.values.fetch(link);
    return { row, record: row && this.values.decode(rowKey, row, isHead, entry) };
  }

  private keep(needed: NeededRow, rowKey: Buffer, row?: Buffer, record?: StoredRecord): void {
    const { bucket, key, isHead } = needed;
    // A head must not be taken for the whole value.
    if (isHead && row !== undefined && linkIn(rowKey, row) !== null) {
      if (this.values.reads.isSlow) this.keepLink(nameOf(bucket, key), row);
      return;
    }
    const { value = null, version = 0 } = record ?? {};
    this.memory.add(bucket, key, value, version, record === undefined ? null : sizeOf([record]));
  }

  private keepLink(name: string, row: Buffer): void {
    if (this.linksBytes >= LINKS_BYTES) {
      [this.olderLinks, this.links, this.linksBytes] = [this.links, new Map(), 0];
    }
    this.links.set(name, row);
    this.linksBytes += LINK_BYTES + name.length + row.length;
  }
}

function nameOf(bucket: BucketId, key: Key): string {
  return `${bucket} ${key}`;
}
