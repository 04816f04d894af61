import { Buffer } from 'node:buffer';
import { crc32 } from 'node:zlib';

import type { Version } from '../../core/common/ids.js';
import { BLOCK_BYTES, isBlock } from '../../core/records/history-block.js';
import { headOfValue } from '../../core/records/value-head.js';
import { ByteWriter } from '../codec/bytes.js';
import { compress, decompress } from '../codec/compression.js';
import { bucketOf, keyOf, type Link } from './rows.js';

/**
 * A value file is a sequence of entries. An entry has a CRC-32 of its other bytes, its length (u32
 * each), the length of its row key (u16), that key, and the value, compressed if that saves space.
 * The link to it has the same checksum, so no other entry is ever taken for it (D7).
 */
const HEADER_BYTES = 10;

/** Values of this size and more are stored in value files. See docs/decisions/0028. */
export const LARGE_BYTES = 2048;

/** An entry with its row key, and its place among other entries. */
export interface ValueEntry {
  readonly rowKey: Buffer;
  readonly offset: number;
  readonly bytes: Buffer;
}

/** Reused, because V8 starts a major collection after a few new large buffers. */
const spares: ByteWriter[] = [];
const MOST_SPARES = 2;

/** Entries for the end of a value file. */
export class NewEntries {
  /** The offsets count from the first entry, and the file is not known yet. */
  readonly links: (readonly [rowKey: Buffer, link: Link])[] = [];
  /** Size of the values before compression. */
  valueBytes = 0;
  private out: ByteWriter | null = null;

  /** Returns all entries. They are valid until `release`. */
  get bytes(): Buffer {
    return this.writer.written();
  }

  add(rowKey: Buffer, value: Uint8Array, version: Version): void {
    // Compressing history would slow down the small writes of ordered namespaces.
    const isHistory = value.length >= BLOCK_BYTES && isBlock(keyOf(rowKey));
    const stored = isHistory ? value : (compress(value) ?? value);
    const length = HEADER_BYTES + rowKey.length + stored.length;
    const out = this.writer;
    const offset = out.skip(length);
    const { buffer } = out;
    buffer.writeUInt32BE(length, offset + 4);
    buffer.writeUInt16BE(rowKey.length, offset + 8);
    buffer.set(rowKey, offset + HEADER_BYTES);
    buffer.set(stored, offset + HEADER_BYTES + rowKey.length);
    const sum = crc32(buffer.subarray(offset + 4, out.at));
    buffer.writeUInt32BE(sum, offset);
    const head = Buffer.from(headOfValue(bucketOf(rowKey), value));
    const valueBytes = value.length;
    this.note(rowKey, { version, file: 0, offset, length, valueBytes, checksum: sum, head });
  }

  /** Adds the entry of another file as it is. */
  copy({ rowKey, bytes }: ValueEntry, link: Link): void {
    const offset = this.writer.skip(bytes.length);
    this.writer.buffer.set(bytes, offset);
    this.note(rowKey, { ...link, offset });
  }

  /** Call when the entries are written. */
  release(): void {
    if (this.out !== null && spares.length < MOST_SPARES) spares.push(this.out);
    this.out = null;
  }

  private note(rowKey: Buffer, link: Link): void {
    this.links.push([rowKey, link]);
    this.valueBytes += link.valueBytes;
  }

  private get writer(): ByteWriter {
    if (this.out === null) {
      this.out = spares.pop() ?? new ByteWriter();
      this.out.at = 0;
    }
    return this.out;
  }
}

/** Returns the entries of a file by their headers, up to the first whose lengths are impossible. */
export function entriesIn(file: Buffer): ValueEntry[] {
  const entries: ValueEntry[] = [];
  for (let offset = 0; offset + HEADER_BYTES < file.length;) {
    const end = offset + file.readUInt32BE(offset + 4);
    const keyEnd = offset + HEADER_BYTES + file.readUInt16BE(offset + 8);
    if (keyEnd === offset + HEADER_BYTES || keyEnd >= end || end > file.length) break;
    const rowKey = file.subarray(offset + HEADER_BYTES, keyEnd);
    entries.push({ rowKey, offset, bytes: file.subarray(offset, end) });
    offset = end;
  }
  return entries;
}

/** True if the entry is undamaged, and is the one that `link` names, if that is given. */
export function isIntactEntry(entry: Buffer, link?: Link): boolean {
  if (entry.length <= HEADER_BYTES) return false;
  const sum = entry.readUInt32BE();
  return sum === (link?.checksum ?? sum) && sum === crc32(entry.subarray(4));
}

/** Returns the value of an intact entry. */
export function valueIn(entry: Buffer, { valueBytes }: Link): Buffer {
  const stored = entry.subarray(HEADER_BYTES + entry.readUInt16BE(8));
  return stored.length === valueBytes ? stored : decompress(stored);
}
