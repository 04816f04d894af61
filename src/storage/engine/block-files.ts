import { Buffer } from 'node:buffer';
import { closeSync, openSync, readSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';

import type { BucketId } from '../../core/common/ids.js';
import type { StoredRecord } from '../../core/common/operation.js';
import { realFiles, writeFully } from '../log/files.js';
import type { Database } from './open.js';
import { bucketOf, decodeRecord, type Link, linkIn } from './rows.js';

/** The name of a file has its number, and the lowest and the highest row key in hexadecimal. */
const NAME = /^(\d+)-((?:[0-9a-f]{2}){4,})-((?:[0-9a-f]{2}){4,})$/;
/** Errors that mean that the bytes are lost. The bucket is then copied from another replica. */
const LOST = new Set(['ENOENT', 'EIO']);

interface BlockFile {
  readonly name: string;
  /** False until the engine has the links to it. */
  isLinked: boolean;
}

/** Rows for one file. */
export interface NewFile {
  readonly number: number;
  readonly rowKeys: readonly Buffer[];
  readonly bytes: Buffer;
}

/**
 * Files with complete blocks of history, beside the engine, which has only links to them. The
 * engine would write each block four times, although it never changes (key-value separation: Lu et
 * al., "WiscKey", FAST 2016). Blocks are removed oldest first, so no file is ever rewritten.
 *
 * A file is durable before any link to it is written. It is removed when the engine durably has no
 * link to it, and all readers have ended that may have seen one.
 */
export class BlockFiles {
  private readonly files = new Map<number, BlockFile>();
  private lastNumber = 0;
  /** Files that may have lost their last link. */
  private readonly doubted = new Set<number>();
  /** Files without links, each with the last reader that may need it. */
  private readonly unlinked = new Map<number, number>();
  /** Readers that have not ended, in ascending order, each with the last file that it may need. */
  private readonly readers = new Map<number, number>();
  private lastReader = 0;
  /** The last reader that may need any file of `unlinked`. */
  private lastHolder = 0;
  private cleaning: Promise<void> = Promise.resolve();
  private isStopped = false;

  private constructor(
    private readonly database: Database,
    private readonly directory: string,
  ) {}

  /** Opens the files of an engine. Those that a crash left without links are removed soon. */
  static async open(database: Database): Promise<BlockFiles> {
    const blocks = new BlockFiles(database, join(database.location, 'blocks'));
    await realFiles.makeDirectory(blocks.directory);
    await realFiles.syncDirectory(database.location);
    for (const name of await realFiles.list(blocks.directory)) {
      if (!NAME.test(name)) continue;
      const number = Number.parseInt(name, 10);
      blocks.files.set(number, { name, isLinked: true });
      blocks.lastNumber = Math.max(blocks.lastNumber, number);
    }
    blocks.recheck(blocks.files.keys());
    return blocks;
  }

  /** Returns the number for a new file. */
  nextNumber(): number {
    return ++this.lastNumber;
  }

  /** Writes files durably, and then calls `link`, which must write the links durably. */
  async write(added: readonly NewFile[], link: () => Promise<void>): Promise<void> {
    for (const { number, rowKeys, bytes } of added) {
      const keys = rowKeys.map((key) => key.toString('hex')).toSorted();
      const name = `${number}-${keys[0]}-${keys.at(-1)}`;
      const file = await realFiles.open(join(this.directory, name), 'wx+');
      try {
        await writeFully(file, bytes, 0);
      } finally {
        await file.close();
      }
      this.files.set(number, { name, isLinked: false });
    }
    if (added.length > 0) await realFiles.syncDirectory(this.directory);
    await link();
    for (const { number } of added) this.files.get(number)!.isLinked = true;
  }

  /** Returns the record that a row of the engine has or links to. Throws DamagedBucket. */
  readonly decode = (rowKey: Buffer, row: Buffer): StoredRecord => {
    const link = linkIn(rowKey, row);
    return decodeRecord(rowKey, link === null ? row : this.read(link));
  };

  /** Keeps the files that the engine links to now, until the returned function is called. */
  hold(): () => void {
    const reader = ++this.lastReader;
    this.readers.set(reader, this.lastNumber);
    return () => {
      this.readers.delete(reader);
      if (reader <= this.lastHolder) this.recheck([]);
    };
  }

  /** Removes those of these files that have no link any more, in the background. */
  recheck(numbers: Iterable<number>): void {
    for (const number of numbers) this.doubted.add(number);
    if (this.doubted.size === 0 && this.unlinked.size === 0) return;
    // A failure only wastes space until the next start. The next write reports a broken disk.
    this.cleaning = this.cleaning.then(() => this.clean()).catch(() => undefined);
  }

  /** Call when all rows of a bucket are durably deleted. */
  onEmptied(bucket: BucketId): void {
    const own = Array.from(this.files).filter(([, file]) => bucketOf(rangeOf(file).gte) === bucket);
    this.recheck(own.map(([number]) => number));
  }

  /** Stops removing files. The next start goes on with it. */
  async stop(): Promise<void> {
    this.isStopped = true;
    await this.cleaning;
  }

  /** Returns the bytes that are left of a row. Its checksum tells if they are right. */
  private read({ file, offset, length }: Link): Buffer {
    const row = Buffer.allocUnsafe(length);
    const name = this.files.get(file)?.name;
    if (name === undefined) return row.subarray(0, 0);
    let descriptor = -1;
    try {
      descriptor = openSync(join(this.directory, name), 'r');
      return row.subarray(0, readSync(descriptor, row, 0, length, offset));
    } catch (error) {
      if (!LOST.has((error as NodeJS.ErrnoException).code ?? '')) throw error;
      return row.subarray(0, 0);
    } finally {
      if (descriptor >= 0) closeSync(descriptor);
    }
  }

  /** True if a reader up to `lastReader` is open that began after the file was made. */
  private isHeld(file: number, lastReader: number): boolean {
    for (const [reader, lastFile] of this.readers) {
      if (lastFile >= file) return reader <= lastReader;
    }
    return false;
  }

  private async clean(): Promise<void> {
    for (const number of this.doubted) {
      if (this.isStopped) return;
      this.doubted.delete(number);
      const file = this.files.get(number);
      if (file?.isLinked !== true || (await this.hasLink(number, file))) continue;
      file.isLinked = false;
      this.unlinked.set(number, this.lastReader);
      this.lastHolder = this.lastReader;
    }
    for (const [next, lastReader] of this.unlinked) {
      if (this.isStopped) return;
      if (this.isHeld(next, lastReader)) continue;
      const { name } = this.files.get(next)!;
      this.unlinked.delete(next);
      this.files.delete(next);
      await rm(join(this.directory, name), { force: true });
    }
  }

  private async hasLink(number: number, file: BlockFile): Promise<boolean> {
    for await (const [rowKey, row] of this.database.iterator(rangeOf(file))) {
      if (linkIn(rowKey, row)?.file === number) return true;
    }
    return false;
  }
}

function rangeOf({ name }: BlockFile): { gte: Buffer; lte: Buffer } {
  const [, first = '', last = ''] = name.split('-');
  return { gte: Buffer.from(first, 'hex'), lte: Buffer.from(last, 'hex') };
}
