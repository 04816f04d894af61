import { Buffer } from 'node:buffer';
import { existsSync } from 'node:fs';
import { dirname } from 'node:path';
import { crc32 } from 'node:zlib';

import { type LogFile, readFully, realFiles, writeFully } from '../log/files.js';
import { readNumber } from '../codec/bytes.js';

/** A number and its CRC-32. */
const MARK_BYTES = 12;
/** Stands in place of the number once a table was found damaged. */
const DAMAGED_TABLE = Number.MAX_SAFE_INTEGER;

/**
 * The high-water mark of the engine's batches, in a file beside the engine's directory. An engine
 * that lost its last batches looks like one that crashed earlier, so only this shows the loss.
 */
export class BatchMark {
  /** Resolves when the last write has finished. */
  private written: Promise<void> = Promise.resolve();

  private constructor(
    private readonly file: LogFile,
    /** Number of a batch that was durable; 0 if the file is new, torn or damaged. */
    public number: number,
  ) {}

  /** Opens or creates the mark of the engine in `directory`. */
  static async open(directory: string): Promise<BatchMark> {
    const path = `${directory}.mark`;
    // A missing engine is replaced by a new one, if the log can fill it: see `openStorage`.
    if (existsSync(path) && !existsSync(directory)) await realFiles.remove(path);
    const file = await realFiles.open(path, existsSync(path) ? 'r+' : 'wx+');
    try {
      await realFiles.syncDirectory(dirname(path));
      const bytes = Buffer.alloc(MARK_BYTES);
      await readFully(file, bytes, 0);
      const number = readNumber(bytes);
      return new BatchMark(file, bytes.equals(encode(number)) ? number : 0);
    } catch (error) {
      await file.close();
      throw error;
    }
  }

  get hasDamagedTable(): boolean {
    return this.number === DAMAGED_TABLE;
  }

  /** Notes a damaged table for all later starts, because a compaction may hide the damage. */
  noteDamagedTable(): Promise<void> {
    return this.set(DAMAGED_TABLE);
  }

  /** Raises the number durably. It is written in place, so the flush changes no metadata. */
  set(number: number): Promise<void> {
    this.written = this.written.then(() => this.write(Math.max(number, this.number)));
    return this.written;
  }

  private async write(number: number): Promise<void> {
    await writeFully(this.file, encode(number), 0);
    this.number = number;
  }

  close(): Promise<void> {
    return this.file.close();
  }
}

function encode(number: number): Buffer {
  const bytes = Buffer.alloc(MARK_BYTES);
  bytes.writeDoubleBE(number);
  bytes.writeUInt32BE(crc32(bytes.subarray(0, 8)), 8);
  return bytes;
}
