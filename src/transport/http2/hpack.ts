import { Buffer } from 'node:buffer';

import { HpackError } from './hpack-error.js';
import { unpack } from './huffman.js';

/** Header fields in order. Names and values have one byte per character. */
export type HeaderField = readonly [name: string, value: string];
export type HeaderFields = readonly HeaderField[];

/** Fields that both ends know from the start (RFC 7541, Appendix A), `name` or `name=value`. */
const STATIC: HeaderFields = (
  ':authority|:method=GET|:method=POST|:path=/|:path=/index.html|:scheme=http|:scheme=https|' +
  ':status=200|:status=204|:status=206|:status=304|:status=400|:status=404|:status=500|' +
  'accept-charset|accept-encoding=gzip, deflate|accept-language|accept-ranges|accept|' +
  'access-control-allow-origin|age|allow|authorization|cache-control|content-disposition|' +
  'content-encoding|content-language|content-length|content-location|content-range|' +
  'content-type|cookie|date|etag|expect|expires|from|host|if-match|if-modified-since|' +
  'if-none-match|if-range|if-unmodified-since|last-modified|link|location|max-forwards|' +
  'proxy-authenticate|proxy-authorization|range|referer|refresh|retry-after|server|set-cookie|' +
  'strict-transport-security|transfer-encoding|user-agent|vary|via|www-authenticate'
)
  .split('|')
  .map((text) => {
    const [name = '', value = ''] = text.split('=');
    return [name, value];
  });

/** Size of a table entry in addition to its text (RFC 7541, §4.1). */
const ENTRY_BYTES = 32;
/** Size of the header table: the default, which our settings do not change. */
export const TABLE_BYTES = 4096;
/** Largest size of all decoded fields of a block, because a small block can repeat large fields. */
export const LIST_BYTES = 64 * 1024;

/** Larger blocks are not cached. */
const KEPT_BYTES = 512;

/**
 * Decodes the field blocks of one direction of a connection (HPACK, RFC 7541), with the table that
 * their sender fills.
 */
export class HpackDecoder {
  /** Why the last block was decoded but must be rejected; '' if it is valid. */
  problem = '';
  /** The dynamic table, the newest field last. */
  private readonly table: HeaderField[] = [];
  private tableBytes = 0;
  /** Number of changes to the table. */
  private changes = 0;
  private limit = TABLE_BYTES;
  private block: Buffer = Buffer.alloc(0);
  private at = 0;
  /** The last block, if it left the table unchanged. Most clients repeat the same block. */
  private former: { readonly block: Buffer; readonly fields: HeaderFields } | null = null;
  /** Invalid fields in the table. Most connections have none. */
  private readonly invalid = new Set<HeaderField>();

  /**
   * Throws HpackError, after which the table is unusable. Drops what exceeds `LIST_BYTES`. An equal
   * block may return the same object.
   */
  decode(block: Buffer): HeaderFields {
    this.problem = '';
    if (this.former?.block.equals(block) === true) return this.former.fields;
    this.block = block;
    this.at = 0;
    this.former = null;
    const { changes } = this;
    const fields: HeaderField[] = [];
    let bytes = 0;
    while (this.at < block.length) {
      const field = this.next(fields.length === 0);
      if (field === null) continue;
      bytes += sizeOf(field);
      if (this.invalid.size > 0 && this.invalid.has(field)) this.problem = INVALID;
      if (bytes <= LIST_BYTES) fields.push(field);
    }
    if (bytes > LIST_BYTES)
      this.problem = `the received HTTP/2 header fields exceed ${LIST_BYTES} bytes`;
    if (this.problem === '' && this.changes === changes && block.length <= KEPT_BYTES) {
      this.former = { block: Buffer.from(block), fields };
    }
    return fields;
  }

  /** Returns null for a change of the table size, which is allowed only at the start (§4.2). */
  private next(isFirst: boolean): HeaderField | null {
    const first = this.block[this.at] ?? 0;
    if (first >= 0x80) return this.known(this.number(7));
    if (first >= 0x40) {
      const field = this.literal(6);
      this.add(field);
      return field;
    }
    if (first < 0x20) return this.literal(4);
    const limit = this.number(5);
    if (limit > TABLE_BYTES)
      throw new HpackError(`the table size ${limit} exceeds the limit of ${TABLE_BYTES} bytes`);
    if (!isFirst) throw new HpackError('the table size changes in the middle of a header block');
    this.limit = limit;
    this.changes += 1;
    this.evict();
    return null;
  }

  private known(index: number): HeaderField {
    const field = STATIC[index - 1] ?? this.table[this.table.length - index + STATIC.length];
    if (field === undefined)
      throw new HpackError(`the table has no header field with index ${index}`);
    return field;
  }

  private literal(bits: number): HeaderField {
    const index = this.number(bits);
    const name = index === 0 ? this.text() : this.known(index)[0];
    const field: HeaderField = [name, this.text()];
    if (!isValid(field)) this.problem = INVALID;
    return field;
  }

  private add(field: HeaderField): void {
    this.changes += 1;
    this.table.push(field);
    if (!isValid(field)) this.invalid.add(field);
    this.tableBytes += sizeOf(field);
    this.evict();
  }

  private evict(): void {
    while (this.tableBytes > this.limit) {
      const field = this.table.shift()!;
      this.tableBytes -= sizeOf(field);
      this.invalid.delete(field);
    }
  }

  /** Reads a number that begins in the last `bits` of a byte (§5.1). */
  private number(bits: number): number {
    const most = 2 ** bits - 1;
    let value = this.byte() & most;
    if (value < most) return value;
    for (let factor = 1; factor <= LIST_BYTES; factor *= 128) {
      const byte = this.byte();
      value += (byte & 0x7f) * factor;
      if (byte < 0x80 && value <= LIST_BYTES) return value;
    }
    throw new HpackError('an integer is too large');
  }

  private text(): string {
    const isHuffman = (this.block[this.at] ?? 0) >= 0x80;
    const start = this.number(7) + this.at;
    const { block, at } = this;
    if (start > block.length) throw new HpackError('a header field is truncated');
    this.at = start;
    return isHuffman ? unpack(block.subarray(at, start)) : block.toString('latin1', at, start);
  }

  private byte(): number {
    const byte = this.block[this.at++];
    if (byte === undefined) throw new HpackError('a header field is truncated');
    return byte;
  }
}

const INVALID = 'a received HTTP/2 header field has characters that are not allowed';

/**
 * Names have visible characters, no capital letters, and a colon only at the beginning. Values have
 * neither line ends nor zeros, and no space around them (RFC 9113, §8.2.1).
 */
function isValid([name, value]: HeaderField): boolean {
  // oxlint-disable-next-line no-control-regex -- these are what is not allowed
  return /^:?[!-9;-@[-~]+$/.test(name) && !/[\0\r\n]|^[ \t]|[ \t]$/.test(value);
}

/** Returns the first field of that name. A linear search is cheaper than a map for a few fields. */
export function valueOf(fields: HeaderFields, wanted: string): string | undefined {
  for (const [name, value] of fields) if (name === wanted) return value;
  return undefined;
}

function sizeOf([name, value]: HeaderField): number {
  return name.length + value.length + ENTRY_BYTES;
}

/** Encodes fields without the dynamic table, so every peer can decode them at any time. */
export function encodeFields(fields: HeaderFields): Buffer {
  const parts: Buffer[] = [];
  for (const [name, value] of fields) {
    const known = STATIC.findIndex((field) => field[0] === name && field[1] === value);
    if (known >= 0 && value !== '') parts.push(Buffer.of(0x80 + known + 1));
    else parts.push(Buffer.of(0), encodeText(name), encodeText(value));
  }
  return Buffer.concat(parts);
}

/** Decodes a block that `encodeFields` has made. */
export function decodeFields(block: Buffer): HeaderFields {
  return new HpackDecoder().decode(block);
}

/** Encodes length and bytes, without Huffman coding. */
function encodeText(text: string): Buffer {
  const most = 127;
  const length = [Math.min(text.length, most)];
  if (text.length >= most) {
    let rest = text.length - most;
    for (; rest >= 128; rest = Math.floor(rest / 128)) length.push((rest % 128) + 128);
    length.push(rest);
  }
  return Buffer.concat([Buffer.from(length), Buffer.from(text, 'latin1')]);
}
