import type { Buffer } from 'node:buffer';

import type { BucketId, Key, Version } from '../../core/common/ids.js';
import { BLOCK_BYTES, isBlock } from '../../core/records/history-block.js';
import { placedPart } from '../../core/view/namespace.js';
import { ByteWriter } from '../codec/bytes.js';
import type { BlockFiles } from './block-files.js';
import type { Database } from './open.js';
import {
  type CountsRow,
  countsRow,
  encodeLink,
  encodeRecord,
  keyOf,
  linkIn,
  witnessKey,
} from './rows.js';

/** The blocks of one namespace. They get a file of their own, as each has its time of history. */
interface Gathered {
  readonly number: number;
  readonly rowKeys: Buffer[];
  readonly out: ByteWriter;
}

/** Memory of the last file, for the next one. */
let spare: ByteWriter | null = null;

/** Changes of records that become durable in one step. Complete blocks go into `BlockFiles`. */
export class RowBatch {
  private readonly batch: ReturnType<Database['batch']>;
  private readonly gathered = new Map<Key, Gathered>();
  /** Files that lose links. */
  private readonly left = new Set<number>();

  constructor(
    private readonly database: Database,
    private readonly blocks: BlockFiles,
  ) {
    this.batch = database.batch();
  }

  /** `value`: null deletes the record. `stored`: size of the record that the engine has, or 0. */
  put(rowKey: Buffer, value: Uint8Array | null, version: Version, stored: number): void {
    if (isCompleteBlock(rowKey, stored)) {
      const row = this.database.getSync(rowKey);
      const link = row === undefined ? null : linkIn(rowKey, row);
      if (link !== null) this.left.add(link.file);
    }
    if (value === null) {
      this.batch.del(rowKey);
      return;
    }
    const row = encodeRecord(rowKey, value, version);
    const isApart = isCompleteBlock(rowKey, value.length);
    this.batch.put(rowKey, isApart ? this.gather(rowKey, row, version) : row);
  }

  putCounts(bucket: BucketId, counts: CountsRow, isFirst: boolean): void {
    const { key, value } = countsRow(bucket, counts);
    this.batch.put(key, value);
    if (isFirst) this.batch.put(witnessKey(bucket), key);
  }

  async write(): Promise<void> {
    const files = Array.from(this.gathered.values(), (one) => {
      return { ...one, bytes: one.out.written() };
    });
    await this.blocks.write(files, () => this.batch.write({ sync: true }));
    spare = files[0]?.out ?? spare;
    this.blocks.recheck(this.left);
  }

  /** Adds a row to the file of its namespace. Returns the link to it. */
  private gather(rowKey: Buffer, row: Buffer, version: Version): Buffer {
    const prefix = placedPart(keyOf(rowKey));
    let file = this.gathered.get(prefix);
    if (file === undefined) {
      file = { number: this.blocks.nextNumber(), rowKeys: [], out: spare ?? new ByteWriter() };
      spare = null;
      file.out.at = 0;
      this.gathered.set(prefix, file);
    }
    const offset = file.out.skip(row.length);
    row.copy(file.out.buffer, offset);
    file.rowKeys.push(rowKey);
    return encodeLink(rowKey, { file: file.number, offset, length: row.length }, version);
  }
}

function isCompleteBlock(rowKey: Buffer, bytes: number): boolean {
  return bytes >= BLOCK_BYTES && isBlock(keyOf(rowKey));
}
