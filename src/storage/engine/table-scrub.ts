import { randomInt } from 'node:crypto';
import { existsSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { ScrubRest } from '../../core/common/scrub-rest.js';
import { correctedBlocks } from '../leveldb.js';
import { damaged, remedyFor, StorageError, systemCode, toError } from '../storage-error.js';
import type { BatchMark } from './batch-mark.js';
import { Pace, type PauseAfter } from './pace.js';
import { type Table, TableCheck } from './table-check.js';
import { sized } from '../test-sizes.js';

/** A running server checks this much at this interval: a GB in about five minutes. */
const STEP = {
  bytes: sized('tableScrub', 16 * 1024 * 1024),
  ms: sized('tableScrubMs', 5000),
} as const;

interface ScrubCallbacks {
  readonly onFatal: (error: StorageError) => void;
  readonly onDamage?: (error: StorageError) => void;
}

/** A file in the engine's directory, which makes the next start verify all tables. */
const SUSPECT = 'SUSPECT';

/**
 * Call it when a read of the engine in `directory` has failed. The error may pass, so it proves no
 * damage. If the note is lost, a read or the scrub finds the damage again.
 */
export function suspectTables(directory: string): void {
  try {
    writeFileSync(join(directory, SUSPECT), '');
  } catch {
    // See above.
  }
}

/** Checks the engine's tables: before it opens, then in rounds, with rests. */
export class TableScrub {
  private readonly tables: TableCheck;
  private readonly rest = new ScrubRest();
  private corrected = correctedBlocks();
  private isFirstRound = true;
  private timer: NodeJS.Timeout | undefined;
  private step: Promise<void> | null = null;

  constructor(
    private readonly directory: string,
    private readonly mark: BatchMark,
    private readonly callbacks: ScrubCallbacks,
  ) {
    this.tables = new TableCheck(directory, (path) => {
      const message = `A bit of ${path} had flipped, and was corrected. Check the disk.`;
      callbacks.onDamage?.(new StorageError('DAMAGED', message));
    });
  }

  /**
   * Throws StorageError DAMAGED if a table is damaged, or was found so before. `mostBytes`: see
   * `TableCheck.all`; it does not apply after `suspectTables`.
   */
  async checkAll(mostBytes: number): Promise<void> {
    const suspect = join(this.directory, SUSPECT);
    const isSuspect = existsSync(suspect);
    if (this.mark.hasDamagedTable) throw await this.noted('a table');
    const name = await this.tables.all(isSuspect ? Infinity : mostBytes);
    if (name !== null) throw await this.noted(name);
    if (isSuspect) rmSync(suspect);
  }

  /**
   * `live` lists the tables, because LevelDB changes the manifest while it is open. `uses`:
   * see `ScrubRest`.
   */
  start(live: () => Table[], uses: () => number, pauseAfter: PauseAfter): void {
    // The first round begins at any table, because it may take longer than the process lives.
    const rotated = (): Table[] => {
      const tables = live();
      return [...tables.splice(randomInt(tables.length + 1)), ...tables];
    };
    const begin = (): void => {
      this.reportCorrections();
      if (this.rest.isResting(performance.now(), uses())) return;
      const tables = this.isFirstRound ? rotated : live;
      this.step ??= this.checkNext(tables, new Pace(pauseAfter)).finally(() => (this.step = null));
      this.isFirstRound = false;
    };
    this.timer = setInterval(begin, STEP.ms).unref();
  }

  async stop(): Promise<void> {
    clearInterval(this.timer);
    await this.step;
  }

  /** A compaction may replace such a table before it is checked here. */
  private reportCorrections(): void {
    if (this.corrected === correctedBlocks()) return;
    this.corrected = correctedBlocks();
    const message = `A read in ${this.directory} has corrected a flipped bit. Check the disk.`;
    this.callbacks.onDamage?.(new StorageError('DAMAGED', message));
  }

  private async checkNext(live: () => Table[], pace: Pace): Promise<void> {
    const beganMs = performance.now();
    try {
      const name = await this.tables.next(live, STEP.bytes, pace);
      if (name !== null) this.callbacks.onFatal(await this.noted(name));
      else if (this.tables.isRoundOver) this.rest.onRoundEnd(beganMs);
    } catch (error) {
      // Other errors, such as too many open files, are no sign of a bad disk.
      if (systemCode(error) !== 'EIO') return;
      // It may pass, so it is not noted as damage: see `suspectTables`.
      const cause = toError(error);
      const message =
        `A data file of the storage engine cannot be read: ${cause.message}. ` + remedyFor(cause);
      this.callbacks.onFatal(new StorageError('FAILED', message, { cause }));
    }
  }

  private async noted(name: string): Promise<StorageError> {
    // If this write fails too, the next start finds the table, unless a compaction has replaced it.
    await this.mark.noteDamagedTable().catch(() => undefined);
    return damaged(
      `The storage engine in ${this.directory} has lost a part of ${name}. If there is no other ` +
        'copy, start with `kvs-server --if-damaged salvage` to back up the remaining data.',
    );
  }
}
