import { Buffer } from 'node:buffer';
import { closeSync, openSync, readSync } from 'node:fs';
import { join } from 'node:path';

import type { ClassicLevel } from 'classic-level';

import { systemCode } from '../storage-error.js';

// The layout of a table is in doc/table_format.md of LevelDB.
const FOOTER_BYTES = 48;
const MAGIC = 0xdb4775248b80fb57n;
/** The compression type and the checksum that follow a block. */
const TRAILER_BYTES = 5;
/** The only entry of the metaindex begins with three lengths and the name of the filter. */
const FILTER_HANDLE_AT = 3 + 'filter.leveldb.BuiltinBloomFilter2'.length;

/** CRC-32C of each byte. */
const CRC = Int32Array.from({ length: 256 }, (_, byte) => {
  let sum = byte;
  for (let bit = 0; bit < 8; bit += 1) sum = (sum >>> 1) ^ (sum & 1 ? 0x82f63b78 : 0);
  return sum;
});

/**
 * Names a table that is short, or whose footer, index or Bloom filter is damaged; null if none is.
 * LevelDB checks none of this, and would skip rows of the table and return older ones. The blocks
 * with the rows are not read, because a start would then take as long as reading all data.
 */
export function damagedTable(
  database: Pick<ClassicLevel, 'getProperty' | 'location'>,
): string | null {
  const tables = database.getProperty('leveldb.sstables').matchAll(/^ (\d+):(\d+)\[/gm);
  for (const [, number = '', bytes] of tables) {
    const name = `${number.padStart(6, '0')}.ldb`;
    let file: number | undefined;
    try {
      file = openSync(join(database.location, name), 'r');
      if (!isIntact(file, Number(bytes))) return `a part of ${name}`;
    } catch (error) {
      // The file existed when LevelDB opened, so a compaction has replaced it.
      if (systemCode(error) !== 'ENOENT') throw error;
    } finally {
      if (file !== undefined) closeSync(file);
    }
  }
  return null;
}

/** `tableBytes`: the size according to the manifest. */
function isIntact(file: number, tableBytes: number): boolean {
  const read = (offset: number, length: number): Buffer => {
    const bytes = Buffer.alloc(length);
    readSync(file, bytes, 0, length, offset);
    return bytes;
  };
  const block = ([offset = 0, length = 0]: number[]): Buffer | null => {
    if (!(offset + length < tableBytes)) return null;
    const bytes = read(offset, length + TRAILER_BYTES);
    return bytes.readUInt32LE(length + 1) === maskedCrc(bytes, length + 1) ? bytes : null;
  };
  const footer = read(tableBytes - FOOTER_BYTES, FOOTER_BYTES);
  if (footer.readBigUInt64LE(FOOTER_BYTES - 8) !== MAGIC) return false;
  const handles = varints(footer);
  const metaindex = block(handles);
  if (metaindex === null || block(handles.slice(2)) === null) return false;
  return block(varints(metaindex.subarray(FILTER_HANDLE_AT))) !== null;
}

function varints(bytes: Buffer): number[] {
  const numbers: number[] = [];
  let [number, factor] = [0, 1];
  for (const byte of bytes) {
    number += (byte & 0x7f) * factor;
    factor *= 0x80;
    if (byte >= 0x80) continue;
    numbers.push(number);
    [number, factor] = [0, 1];
  }
  return numbers;
}

/** Returns the CRC-32C of the first bytes, in the form that LevelDB stores. */
function maskedCrc(bytes: Buffer, length: number): number {
  let sum = ~0;
  for (let at = 0; at < length; at += 1) sum = CRC[(sum ^ bytes[at]!) & 0xff]! ^ (sum >>> 8);
  return (((~sum >>> 15) | (~sum << 17)) + 0xa282ead8) >>> 0;
}
