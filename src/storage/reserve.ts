import { randomBytes } from 'node:crypto';
import { open, stat, truncate } from 'node:fs/promises';
import { join } from 'node:path';

import type { DiskUse } from '../core/protocol/disk-use.js';
import { freeBytesAt } from './disk-space.js';

export const RESERVE = 'reserve';
/** What a start and some deletes need in a directory without data. */
const LEAST_BYTES = 256 * 1024;
/** What a start may need: a compaction of 144 MiB, which LevelDB begins, and replayed rows. */
const START_BYTES = 192 * 1024 * 1024;
/** The reserve follows the size of the tables in such steps, so that the file rarely changes. */
const TABLE_STEP_BYTES = 16 * 1024 * 1024;
const STEP_BYTES = 1024 * 1024;

/**
 * Frees the whole reserve of the data directory `path` if its disk is nearly full. Call it before
 * a start writes anything. Never throws, because the start reports what is wrong with the path.
 */
export async function releaseReserve(path: string, minFreeBytes: number): Promise<void> {
  try {
    if ((await freeBytesAt(path)) < minFreeBytes / 2) await truncate(join(path, RESERVE));
  } catch {
    // There is none.
  }
}

/** Frees `bytes` of the reserve, or all of it, for a start that lacks them. Never throws. */
export async function shrinkReserve(path: string, bytes: number): Promise<void> {
  if (bytes <= 0) return;
  try {
    const file = join(path, RESERVE);
    await truncate(file, Math.max(0, Math.floor((await stat(file)).size - bytes)));
  } catch {
    // There is none.
  }
}

/**
 * A file without content that keeps space for a server, because other programs can fill its disk,
 * and a start, a delete and a compaction all write before they free anything.
 *
 * - It has three shares. Each is as large as the data, and at most a quarter of `minFreeBytes`.
 * - When less than half of `minFreeBytes` is free, two are freed for deletes. Then less than
 *   `minFreeBytes` is free, so other writes stay refused.
 * - Only a start frees the third, because the program that fills the disk may take the first two.
 *   It also has space to compact the tables, up to `START_BYTES` or 1.25 times `minFreeBytes`.
 */
export class Reserve {
  private readonly file: string;
  private adjusting: Promise<void> | null = null;
  /** The adjustment for a newer measurement. It cancels the growth that an older one allowed. */
  private next: (() => Promise<void>) | null = null;
  private isClosed = false;
  private fileSystem: string | null = null;

  constructor(
    private readonly directory: string,
    private readonly minFreeBytes: number,
    private readonly machine = '',
  ) {
    this.file = join(directory, RESERVE);
  }

  /**
   * Grows or shrinks the file. `usedBytes`: size of the engine and the log. `tableBytes`: the part
   * that LevelDB has. `extraBytes`: see `Storage.extraFreeBytes`. Never rejects.
   */
  adjust(freeBytes: number, usedBytes: number, tableBytes = 0, extraBytes = 0): Promise<void> {
    this.next = () => this.resize(freeBytes, usedBytes, tableBytes, extraBytes);
    return (this.adjusting ??= this.follow());
  }

  async measure(): Promise<Pick<DiskUse, 'reserveBytes' | 'minFreeBytes' | 'fileSystem'>> {
    // The host name stands in for a boot id, and may be long.
    this.fileSystem ??= `${(await stat(this.directory)).dev} ${this.machine}`.slice(0, 63);
    const { size } = await stat(this.file).catch(() => ({ size: 0 }));
    return { reserveBytes: size, minFreeBytes: this.minFreeBytes, fileSystem: this.fileSystem };
  }

  async close(): Promise<void> {
    this.isClosed = true;
    await this.adjusting;
  }

  private async follow(): Promise<void> {
    for (let resize = this.next; resize !== null; resize = this.next) {
      this.next = null;
      // The next call tries again, and a broken disk is reported by the writes that matter.
      await resize().catch(() => undefined);
    }
    this.adjusting = null;
  }

  private async resize(
    freeBytes: number,
    usedBytes: number,
    tableBytes: number,
    extraBytes: number,
  ): Promise<void> {
    const { file, minFreeBytes } = this;
    if (this.isClosed) return;
    const { size } = await stat(file).catch(() => ({ size: 0 }));
    // A power of two, so that the file rarely changes.
    const needed = 2 ** Math.ceil(Math.log2(Math.max(LEAST_BYTES, usedBytes)));
    const share = Math.floor(Math.min(minFreeBytes / 4, needed));
    // Twice the size of the tables, because the file must grow before the disk is full.
    const forTables = 2 * TABLE_STEP_BYTES * Math.floor(tableBytes / TABLE_STEP_BYTES);
    const mostLast = Math.max(share, Math.floor(Math.min(START_BYTES, 1.25 * minFreeBytes)));
    const last = Math.min(mostLast, share + forTables);
    const spareBytes = Math.max(0, freeBytes - extraBytes);
    // After a start on a full disk, at least half of the space stays free.
    const least = Math.min(last, Math.max(size, Math.floor((spareBytes + size) / 2)));
    const most = spareBytes < minFreeBytes / 2 ? least : 2 * share + last;
    // The reserve never makes a disk count as full.
    const mostGrowth =
      spareBytes < minFreeBytes ? Infinity : Math.floor(spareBytes - 1.25 * minFreeBytes);
    const wanted = Math.min(freeBytes > 2 * minFreeBytes ? most : least, size + mostGrowth);
    await (size > most ? truncate(file, most) : this.grow(size, wanted));
  }

  private async grow(size: number, wanted: number): Promise<void> {
    if (size >= wanted) return;
    // A file system may compress zeros to nothing.
    const noise = randomBytes(Math.min(STEP_BYTES, wanted - size));
    const file = await open(this.file, 'a');
    try {
      while (size < wanted && !this.isClosed) {
        size += (await file.write(noise.subarray(0, wanted - size))).bytesWritten;
        // In steps, because one large flush would hold up those of the log.
        await file.datasync();
        if (this.next !== null) break;
      }
    } finally {
      await file.close();
    }
  }
}
