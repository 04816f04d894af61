// Rows in one buffer, as LevelDB returns and loads them, and as servers send them in a copy. Each
// key and each row follows its length: 32 bits, little-endian.
import { Buffer } from 'node:buffer';

import { BufferView } from '../codec/bytes.js';

export type KeyedRow = readonly [rowKey: Buffer, row: Buffer];

/** Size of the length before a key or a row. */
export const LENGTH_BYTES = 4;

/** Returns the end of the key or row whose length is at `at`. */
export function endOfPart(page: Buffer, at: number): number {
  const length = page[at]! | (page[at + 1]! << 8) | (page[at + 2]! << 16) | (page[at + 3]! << 24);
  return at + LENGTH_BYTES + (length >>> 0);
}

/** Returns the offset of each row, and then the end of the last, which may be beyond the page. */
export function startsIn(page: Buffer): number[] {
  const starts = [0];
  for (let at = 0; at < page.length;) starts.push((at = endOfPart(page, endOfPart(page, at))));
  return starts;
}

/** Returns views of the key and the row at an offset. */
export function rowAt(page: Buffer, at: number): KeyedRow {
  const { buffer, byteOffset } = page;
  const keyEnd = endOfPart(page, at);
  const keyStart = at + LENGTH_BYTES;
  const start = keyEnd + LENGTH_BYTES;
  return [
    new BufferView(buffer, byteOffset + keyStart, keyEnd - keyStart),
    new BufferView(buffer, byteOffset + start, endOfPart(page, keyEnd) - start),
  ];
}

export function rowsIn(page: Buffer): KeyedRow[] {
  const starts = startsIn(page);
  starts.pop();
  return starts.map((at) => rowAt(page, at));
}

/** Like `Buffer.compare` of the key at an offset with `rowKey`, but without a native call. */
export function compareKeyAt(page: Buffer, at: number, rowKey: Buffer): number {
  const start = at + LENGTH_BYTES;
  const length = endOfPart(page, at) - start;
  for (let index = 0, most = Math.min(length, rowKey.length); index < most; index += 1) {
    const order = page[start + index]! - rowKey[index]!;
    if (order !== 0) return order;
  }
  return length - rowKey.length;
}

export function packed(rows: readonly KeyedRow[]): Buffer {
  const size = rows.reduce(
    (sum, [key, row]) => sum + 2 * LENGTH_BYTES + key.length + row.length,
    0,
  );
  const page = Buffer.allocUnsafe(size);
  let at = 0;
  for (const row of rows) {
    for (const part of row) {
      at = page.writeUInt32LE(part.length, at);
      page.set(part, at);
      at += part.length;
    }
  }
  return page;
}
