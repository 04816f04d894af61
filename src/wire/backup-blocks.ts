import { Buffer } from 'node:buffer';
import { crc32 } from 'node:zlib';

import { LIMITS } from '../core/common/limits.js';
import { BackupBlock } from './gen/kvs/v1/backup.js';

/** Size of the length and checksum before each block. */
export const HEAD_BYTES = 8;
/** Size of a part by `loggedBytes`, unless one transaction is larger. */
const PART_BYTES = 1024 * 1024;
const NO_BLOCK: BackupBlock = {
  header: undefined,
  page: undefined,
  history: undefined,
  end: undefined,
};

interface BlockSink {
  write(bytes: Buffer): Promise<void>;
  rewind?(): Promise<void>;
}

/** Writes blocks as `proto/kvs/v1/backup.proto` describes them. */
export class BlockWriter {
  /** Size of the output in bytes. */
  bytes = 0;
  private checksum = 0;

  constructor(private readonly sink: BlockSink) {}

  async write(block: Partial<BackupBlock>): Promise<void> {
    const bytes = encoded(block);
    const all = Buffer.allocUnsafe(HEAD_BYTES + bytes.length);
    this.checksum = crc32(bytes, this.checksum);
    all.writeUInt32LE(bytes.length);
    all.writeUInt32LE(this.checksum, 4);
    all.set(bytes, HEAD_BYTES);
    await this.sink.write(all);
    this.bytes += all.length;
  }

  /** Returns what `bytes` would be after this block. */
  bytesWith(block: Partial<BackupBlock>): number {
    return this.bytes + HEAD_BYTES + encoded(block).length;
  }

  /** Discards all blocks, if the sink can. */
  async rewind(): Promise<void> {
    if (this.sink.rewind === undefined) return;
    await this.sink.rewind();
    this.bytes = 0;
    this.checksum = 0;
  }
}

function encoded(block: Partial<BackupBlock>): Uint8Array {
  return BackupBlock.encode({ ...NO_BLOCK, ...block }).finish();
}

/** Groups items into those of one part each. */
export async function* batchesOf<T>(
  items: AsyncIterable<T>,
  bytesOf: (item: T) => number,
): AsyncGenerator<T[]> {
  let batch: T[] = [];
  let bytes = 0;
  for await (const item of items) {
    const own = bytesOf(item);
    if (batch.length === LIMITS.restoredItems || (batch.length > 0 && bytes + own > PART_BYTES)) {
      yield batch;
      batch = [];
      bytes = 0;
    }
    batch.push(item);
    bytes += own;
  }
  if (batch.length > 0) yield batch;
}
