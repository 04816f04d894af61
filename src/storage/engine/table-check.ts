import { Buffer } from 'node:buffer';
import { accessSync, constants, existsSync, statSync } from 'node:fs';
import { open, readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';

import { readFully, realFiles, writeFully } from '../log/files.js';
import { systemCode } from '../storage-error.js';
import type { Pace } from './pace.js';
import { blocksIn, correctBit, isIntactBlock, tablesIn } from './table-format.js';

/** Tables that a start reads at a time, so that the disk works while checksums are computed. */
const READERS = 3;

/** The number of a table, and its size in bytes. */
export type Table = readonly [number, number];

/** Throws if this user may not read a file of LevelDB, which would otherwise show much later. */
export async function checkReadable(directory: string): Promise<void> {
  for (const name of existsSync(directory) ? await readdir(directory) : []) {
    accessSync(join(directory, name), constants.R_OK);
  }
}

/**
 * Verifies every block of LevelDB's tables (D7), also those that nothing reads. A single flipped
 * bit is corrected in its file, because it would otherwise cost the whole copy.
 */
export class TableCheck {
  /** Tables that `next` has yet to check in this round. Newer ones wait for the next round. */
  private round: Table[] = [];

  constructor(
    private readonly directory: string,
    private readonly onCorrected: (path: string) => void = () => undefined,
  ) {}

  /** True if the last call of `next` has finished a round. */
  get isRoundOver(): boolean {
    return this.round.length === 0;
  }

  /**
   * Checks all tables, or only their sizes if they have more than `mostBytes` together. Call it
   * before LevelDB opens them. Names a damaged one, or returns null.
   */
  async all(mostBytes = Infinity): Promise<string | null> {
    const tables = await this.tables();
    if (tables.reduce((sum, [, bytes]) => sum + bytes, 0) > mostBytes) {
      const truncated = tables.find(([number, bytes]) => {
        const file = statSync(join(this.directory, nameOf(number)), { throwIfNoEntry: false });
        // LevelDB refuses to open without a table.
        return file !== undefined && file.size < bytes;
      });
      return truncated === undefined ? null : nameOf(truncated[0]);
    }
    const readers = Array.from({ length: READERS }, () => this.firstDamaged(tables));
    return (await Promise.all(readers)).find((name) => name !== null) ?? null;
  }

  /** Like `all`, for the next tables of about `bytes` together, while LevelDB has them open. */
  next(live: () => Table[], bytes: number, pace: Pace): Promise<string | null> {
    if (this.round.length === 0) this.round = live();
    const last = this.round.findIndex(([, size]) => (bytes -= size) <= 0);
    return this.firstDamaged(this.round.splice(0, last < 0 ? Infinity : last + 1), pace);
  }

  /** Returns the tables in the manifest. */
  private async tables(): Promise<Table[]> {
    const { directory } = this;
    try {
      const name = await readFile(join(directory, 'CURRENT'), 'latin1');
      // LevelDB refuses a damaged name, and a missing manifest, by itself.
      if (!/^MANIFEST-\d+\n$/.test(name)) return [];
      return Array.from(tablesIn(await readFile(join(directory, name.trimEnd()))));
    } catch (error) {
      if (systemCode(error) !== 'ENOENT') throw error;
      return [];
    }
  }

  /** Takes tables from the list until it is empty. */
  private async firstDamaged(tables: Table[], pace?: Pace): Promise<string | null> {
    let memory = Buffer.alloc(0);
    for (let next = tables.pop(); next !== undefined; next = tables.pop()) {
      const [number, bytes] = next;
      const name = nameOf(number);
      if (bytes > memory.length) memory = Buffer.allocUnsafeSlow(bytes + (bytes >>> 3));
      try {
        if (await this.isIntact(join(this.directory, name), memory.subarray(0, bytes), pace)) {
          continue;
        }
        return name;
      } catch (error) {
        // A compaction has replaced the table, or LevelDB will refuse to open without it.
        if (systemCode(error) !== 'ENOENT') throw error;
      }
    }
    return null;
  }

  /** `table`: memory of the size that the manifest states. */
  private async isIntact(path: string, table: Buffer, pace?: Pace): Promise<boolean> {
    const file = await open(path, 'r');
    if ((await readFully(file, table, 0).finally(() => file.close())) < table.length) return false;
    for (const block of blocksIn(table)) {
      if (block === null) return false;
      if (pace?.isOver === true) await pace.rest();
      if (isIntactBlock(table, block)) continue;
      const at = correctBit(table, block);
      if (at < 0) return false;
      const writable = await realFiles.open(path, 'r+');
      await writeFully(writable, table.subarray(at, at + 1), at).finally(() => writable.close());
      this.onCorrected(path);
    }
    return true;
  }
}

function nameOf(table: number): string {
  return `${String(table).padStart(6, '0')}.ldb`;
}
