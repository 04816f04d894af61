import { Buffer } from 'node:buffer';

import type { Iterator, IteratorOptions } from 'classic-level';

import { IS_PATCHED } from '../leveldb.js';
import type { Database } from './open.js';

export type KeyedRow = readonly [rowKey: Buffer, row: Buffer];

/** Rows in one buffer. Each key and each row follows its length: 32 bits, little-endian. */
export interface RowPage {
  readonly bytes: Buffer;
  readonly lastKey: Buffer;
}

/** An iterator that takes one buffer from LevelDB for each page, instead of two for each row. */
export class RowPages {
  private readonly iterator: Iterator<Database, Buffer, Buffer>;

  constructor(database: Database, options: IteratorOptions<Buffer, Buffer>) {
    const packed = { ...options, packed: true };
    this.iterator = database.iterator(packed);
  }

  /** Reads up to `size` rows, and ends after `highWaterMarkBytes`. Null: no row is left. */
  async nextPage(size: number): Promise<RowPage | null> {
    const entries = await this.iterator.nextv(size);
    const last = entries.at(-1);
    if (last === undefined) return null;
    return { bytes: IS_PATCHED ? last[1] : packRows(entries), lastKey: last[0] };
  }

  /** Like `nextPage`. A row that is kept holds the memory of its whole page. */
  async nextv(size: number): Promise<KeyedRow[]> {
    const entries = await this.iterator.nextv(size);
    return IS_PATCHED && entries.length > 0 ? rowsIn(entries[0]![1]) : entries;
  }

  seek(rowKey: Buffer): void {
    this.iterator.seek(rowKey);
  }

  close(): Promise<void> {
    return this.iterator.close();
  }
}

/** Makes a Buffer on existing memory in a third of the time of `subarray`. */
const View: new (memory: ArrayBufferLike, offset: number, length: number) => Buffer = Reflect.get(
  Buffer,
  Symbol.species,
);

function rowsIn(page: Buffer): KeyedRow[] {
  const { buffer, byteOffset } = page;
  const part = (from: number, to: number): Buffer => new View(buffer, byteOffset + from, to - from);
  const rows: KeyedRow[] = [];
  for (let at = 0; at < page.length;) {
    const keyEnd = at + 4 + page.readUInt32LE(at);
    const end = keyEnd + 4 + page.readUInt32LE(keyEnd);
    rows.push([part(at + 4, keyEnd), part(keyEnd + 4, end)]);
    at = end;
  }
  return rows;
}

/** Does for the stock binary what the patched one does by itself. */
function packRows(rows: readonly KeyedRow[]): Buffer {
  const parts = rows.flat();
  const page = Buffer.allocUnsafe(parts.reduce((sum, part) => sum + 4 + part.length, 0));
  let at = 0;
  for (const part of parts) {
    page.set(part, page.writeUInt32LE(part.length, at));
    at += 4 + part.length;
  }
  return page;
}
