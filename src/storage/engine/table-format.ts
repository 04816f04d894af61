// Reads the files of LevelDB 1.20 without LevelDB. See its doc/table_format.md and log_format.md.
import { Buffer } from 'node:buffer';

import { nativeCrc } from '../leveldb.js';

const FOOTER_BYTES = 48;
const MAGIC = 0xdb4775248b80fb57n;
/** The compression type and the checksum that follow a block. */
const TRAILER_BYTES = 5;
const SNAPPY = 1;
/** A manifest has pages of this size, and no fragment of a record crosses one. */
const PAGE_BYTES = 32 * 1024;
/** The checksum, length and type before a fragment. */
const FRAGMENT_HEADER_BYTES = 7;
const Fragment = { Full: 1, First: 2, Last: 4 } as const;
const Tag = { Comparator: 1, CompactPointer: 5, DeletedFile: 6, NewFile: 7 } as const;

/** The polynomial of CRC-32C, reflected. */
const POLYNOMIAL = 0x82f63b78 | 0;
const MASK_DELTA = 0xa282ead8;

/** A block of a table, without its trailer. */
export interface BlockHandle {
  readonly offset: number;
  readonly length: number;
}

class Cursor {
  at = 0;

  constructor(private readonly bytes: Buffer) {}

  get isOver(): boolean {
    return this.at >= this.bytes.length;
  }

  varint(): number {
    for (let number = 0, factor = 1; ; factor *= 0x80) {
      const byte = this.bytes[this.at++] ?? 0;
      number += (byte & 0x7f) * factor;
      if (byte < 0x80) return number;
    }
  }

  littleEndian(length: number): number {
    this.at += length;
    return this.bytes.readUIntLE(this.at - length, length);
  }

  skipString(): void {
    const length = this.varint();
    this.at += length;
  }

  handle(): BlockHandle {
    return { offset: this.varint(), length: this.varint() };
  }
}

/** Returns the sizes of the live tables by their numbers. */
export function tablesIn(manifest: Buffer): Map<number, number> {
  const tables = new Map<number, number>();
  for (const record of recordsIn(manifest)) {
    for (const edit = new Cursor(record); !edit.isOver;) {
      const tag = edit.varint();
      if (tag === Tag.Comparator) edit.skipString();
      // A level, or the only number of the other tags.
      else edit.varint();
      if (tag === Tag.CompactPointer) edit.skipString();
      if (tag === Tag.DeletedFile) tables.delete(edit.varint());
      if (tag !== Tag.NewFile) continue;
      tables.set(edit.varint(), edit.varint());
      edit.skipString();
      edit.skipString();
    }
  }
  return tables;
}

/** Skips the rest of a page after an invalid fragment, as LevelDB does unless it refuses. */
function* recordsIn(manifest: Buffer): Generator<Buffer> {
  let parts: Buffer[] | null = null;
  for (let start = 0; start < manifest.length; start += PAGE_BYTES) {
    const page = manifest.subarray(start, start + PAGE_BYTES);
    for (let at = 0; at + FRAGMENT_HEADER_BYTES <= page.length;) {
      const typeAt = at + FRAGMENT_HEADER_BYTES - 1;
      const end = typeAt + 1 + page.readUInt16LE(at + 4);
      if (
        end > page.length ||
        page.readUInt32LE(at) !== masked(nativeCrc(page.subarray(typeAt, end)))
      ) {
        parts = null;
        break;
      }
      const type = page[typeAt];
      if (type === Fragment.Full || type === Fragment.First) parts = [];
      parts?.push(page.subarray(typeAt + 1, end));
      if (parts !== null && (type === Fragment.Full || type === Fragment.Last)) {
        yield Buffer.concat(parts);
      }
      at = end;
    }
  }
}

/**
 * Lists all blocks of a table; null stands for a damaged footer. The caller must verify each block
 * before it requests the next one, because the indexes are read without a check.
 */
export function* blocksIn(table: Buffer): Generator<BlockHandle | null> {
  if (table.length < FOOTER_BYTES || table.readBigUInt64LE(table.length - 8) !== MAGIC) yield null;
  const footer = new Cursor(table.subarray(-FOOTER_BYTES));
  // The metaindex lists the Bloom filter, and the index the blocks with rows.
  for (const index of [footer.handle(), footer.handle()]) {
    yield index;
    const end = index.offset + index.length;
    const stored = table.subarray(index.offset, end);
    const block = table[end] === SNAPPY ? uncompressed(stored) : stored;
    const restarts = block.readUInt32LE(block.length - 4);
    for (const entries = new Cursor(block.subarray(0, -4 * (restarts + 1))); !entries.isOver;) {
      entries.varint();
      const keyBytes = entries.varint();
      entries.varint();
      entries.at += keyBytes;
      yield entries.handle();
    }
  }
}

export function isIntactBlock(table: Buffer, { offset, length }: BlockHandle): boolean {
  if (!(offset + length + TRAILER_BYTES <= table.length)) return false;
  const end = offset + length + 1;
  return table.readUInt32LE(end) === masked(nativeCrc(table.subarray(offset, end)));
}

/**
 * Corrects a block that differs from its checksum by one bit, and returns the offset of the changed
 * byte; otherwise -1. Other damage to a block of 4 KiB passes for that once in 130,000 times.
 */
export function correctBit(table: Buffer, { offset, length }: BlockHandle): number {
  if (!(offset + length + TRAILER_BYTES <= table.length)) return -1;
  const end = offset + length + 1;
  const [sum, stored] = [nativeCrc(table.subarray(offset, end)), table.readUInt32LE(end)];
  const flip = (bit: number): number => {
    const at = Math.floor(bit / 8);
    table[at]! ^= 1 << (bit % 8);
    return at;
  };
  const inChecksum = masked(sum) ^ stored;
  if ((inChecksum & (inChecksum - 1)) === 0) return flip(8 * end + 31 - Math.clz32(inChecksum));
  // A CRC is linear, so the difference depends only on the distance of the bit from the end.
  let difference = POLYNOMIAL;
  for (let bit = 8 * end - 1; bit >= 8 * offset; bit -= 1) {
    if (masked(sum ^ difference) === stored) return flip(bit);
    difference = shifted(difference);
  }
  return -1;
}

/** See format_description.txt of Snappy. */
function uncompressed(bytes: Buffer): Buffer {
  const input = new Cursor(bytes);
  const output = Buffer.alloc(input.varint());
  for (let at = 0; !input.isOver;) {
    const tag = input.littleEndian(1);
    const [kind, rest] = [tag & 3, tag >> 2];
    if (kind === 0) {
      const length = 1 + (rest < 60 ? rest : input.littleEndian(rest - 59));
      for (const end = at + length; at < end; at += 1) output[at] = bytes[input.at++]!;
      continue;
    }
    const length = kind === 1 ? 4 + (rest & 7) : 1 + rest;
    const back = input.littleEndian(1 << (kind - 1)) + (kind === 1 ? (rest >> 3) << 8 : 0);
    for (const end = at + length; at < end; at += 1) output[at] = output[at - back]!;
  }
  return output;
}

function shifted(sum: number): number {
  return (sum >>> 1) ^ (sum & 1 ? POLYNOMIAL : 0);
}

/** Returns a CRC in the form that LevelDB stores. */
function masked(sum: number): number {
  return (((sum >>> 15) | (sum << 17)) + MASK_DELTA) >>> 0;
}
