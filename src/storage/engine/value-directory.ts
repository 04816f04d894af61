import { Buffer } from 'node:buffer';
import { closeSync, openSync, read, readSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { type LogFile, readFully, realFiles, writeFully } from '../log/files.js';
import { systemCode } from '../storage-error.js';
import type { Link } from './rows.js';

const NAME = /^\d+$/;
/** Errors that mean that the bytes are lost. The records are then fetched from other replicas. */
const LOST = new Set(['ENOENT', 'EIO']);
/** Files that stay open for reads. */
export const OPEN_VALUE_FILES = 64;
const NO_BYTES = Buffer.alloc(0);

/** The value files on the disk. `ValueFiles` decides what they contain, and how long they stay. */
export class ValueDirectory {
  /** Descriptors by file, in the order of opening. */
  private readonly descriptors = new Map<number, number>();
  /** The file that `append` writes to. */
  private last: LogFile | null = null;
  /** Memory for `readAll`. */
  private content = NO_BYTES;

  constructor(readonly path: string) {}

  /** Creates the directory if it is missing. Returns the numbers of its files. */
  async open(): Promise<number[]> {
    await realFiles.makeDirectory(this.path);
    await realFiles.syncDirectory(dirname(this.path));
    return (await realFiles.list(this.path)).filter((name) => NAME.test(name)).map(Number);
  }

  /** Creates an empty file durably, and closes the one before it. */
  async create(file: number): Promise<void> {
    await this.seal();
    this.last = await realFiles.open(this.pathOf(file), 'wx+');
    await realFiles.syncDirectory(this.path);
  }

  /** Writes durably to the file that was created last. */
  async append(bytes: Buffer, offset: number): Promise<void> {
    await writeFully(this.last!, bytes, offset);
  }

  /** Closes the file that was created last. */
  async seal(): Promise<void> {
    const { last } = this;
    this.last = null;
    await last?.close();
  }

  /** Returns the bytes that are left of an entry. Its checksum shows if they are right. */
  read({ file, offset, length }: Link): Buffer {
    const entry = Buffer.allocUnsafe(length);
    try {
      return entry.subarray(0, readSync(this.descriptorOf(file), entry, 0, length, offset));
    } catch (error) {
      if (!LOST.has(systemCode(error))) throw error;
      return NO_BYTES;
    }
  }

  /**
   * Like `read`, in the thread pool. The descriptor may be closed or reused meanwhile, so wrong
   * bytes are no proof of damage.
   */
  fetch({ file, offset, length }: Link): Promise<Buffer> {
    const entry = Buffer.allocUnsafe(length);
    return new Promise((resolve, reject) => {
      read(this.descriptorOf(file), entry, 0, length, offset, (error, bytes) => {
        if (error === null) resolve(entry.subarray(0, bytes));
        else reject(error);
      });
    });
  }

  /** Returns the bytes that are left of a file. They are valid until the next call. */
  async readAll(file: number): Promise<Buffer> {
    let handle: LogFile | null = null;
    try {
      handle = await realFiles.open(this.pathOf(file), 'r+');
      const { size } = await handle.stat();
      if (size > this.content.length) this.content = Buffer.allocUnsafeSlow(size + (size >>> 2));
      return this.content.subarray(0, await readFully(handle, this.content.subarray(0, size), 0));
    } catch (error) {
      if (!LOST.has(systemCode(error))) throw error;
      return NO_BYTES;
    } finally {
      await handle?.close();
    }
  }

  async remove(file: number): Promise<void> {
    this.forget(file);
    try {
      await realFiles.remove(this.pathOf(file));
    } catch (error) {
      if (systemCode(error) !== 'ENOENT') throw error;
    }
  }

  /** Closes the files that are open for reads. */
  closeReads(): void {
    for (const file of this.descriptors.keys()) this.forget(file);
  }

  async close(): Promise<void> {
    this.closeReads();
    await this.seal();
  }

  private pathOf(file: number): string {
    return join(this.path, String(file).padStart(8, '0'));
  }

  private descriptorOf(file: number): number {
    const { descriptors } = this;
    let descriptor = descriptors.get(file);
    if (descriptor === undefined) {
      if (descriptors.size === OPEN_VALUE_FILES) this.forget(descriptors.keys().next().value!);
      descriptor = openSync(this.pathOf(file), 'r');
      descriptors.set(file, descriptor);
    }
    return descriptor;
  }

  private forget(file: number): void {
    const descriptor = this.descriptors.get(file);
    this.descriptors.delete(file);
    if (descriptor !== undefined) closeSync(descriptor);
  }
}
