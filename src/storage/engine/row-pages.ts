import { Buffer } from 'node:buffer';

import type { Iterator, IteratorOptions } from 'classic-level';

import type { Database } from './open.js';
import { type KeyedRow, rowsIn } from './packed-rows.js';

const NO_ROWS = Buffer.alloc(0);

/** An iterator that takes one buffer from LevelDB for each page, instead of two for each row. */
export class RowPages {
  private readonly iterator: Iterator<Database, Buffer, Buffer>;

  constructor(database: Database, options: IteratorOptions<Buffer, Buffer>) {
    const packed = { ...options, packed: true };
    this.iterator = database.iterator(packed);
  }

  /**
   * Reads up to `size` rows, and ends after `highWaterMarkBytes`. A row that is kept holds the
   * memory of its whole page.
   */
  async nextv(size: number): Promise<KeyedRow[]> {
    return rowsIn(await this.nextPage(size));
  }

  /** Like `nextv`, but leaves the rows packed. */
  async nextPage(size: number): Promise<Buffer> {
    const [entry] = await this.iterator.nextv(size);
    return entry?.[1] ?? NO_ROWS;
  }

  seek(rowKey: Buffer): void {
    this.iterator.seek(rowKey);
  }

  close(): Promise<void> {
    return this.iterator.close();
  }
}
