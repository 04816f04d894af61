import type { Buffer } from 'node:buffer';

import type { Iterator, IteratorOptions } from 'classic-level';

import { BufferView } from '../codec/bytes.js';
import type { Database } from './open.js';

export type KeyedRow = readonly [rowKey: Buffer, row: Buffer];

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
    const entries = await this.iterator.nextv(size);
    return entries.length > 0 ? rowsIn(entries[0]![1]) : entries;
  }

  seek(rowKey: Buffer): void {
    this.iterator.seek(rowKey);
  }

  close(): Promise<void> {
    return this.iterator.close();
  }
}

/** Each key and each row follows its length: 32 bits, little-endian. */
function rowsIn(page: Buffer): KeyedRow[] {
  const { buffer, byteOffset } = page;
  const part = (from: number, to: number): Buffer =>
    new BufferView(buffer, byteOffset + from, to - from);
  const rows: KeyedRow[] = [];
  for (let at = 0; at < page.length;) {
    const keyEnd = at + 4 + page.readUInt32LE(at);
    const end = keyEnd + 4 + page.readUInt32LE(keyEnd);
    rows.push([part(at + 4, keyEnd), part(keyEnd + 4, end)]);
    at = end;
  }
  return rows;
}
