import { damaged, StorageError, systemCode } from '../storage-error.js';
import type { BatchMark } from './batch-mark.js';
import { Pace, type PauseAfter } from './pace.js';
import { TableCheck } from './table-check.js';

/** A running server checks this much at this interval: a GB in about five minutes. */
const STEP = { bytes: 16 * 1024 * 1024, ms: 5000 } as const;

interface ScrubCallbacks {
  readonly onFatal: (error: StorageError) => void;
  readonly onDamage?: (error: StorageError) => void;
}

/** Checks the engine's tables: all of them before it opens, then one after the other for ever. */
export class TableScrub {
  private readonly tables: TableCheck;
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

  /** Throws StorageError DAMAGED if a table is damaged, or was found so before. */
  async checkAll(): Promise<void> {
    const name = this.mark.hasDamagedTable ? 'a table' : await this.tables.all();
    if (name !== null) throw await this.noted(name);
  }

  start(pauseAfter: PauseAfter): void {
    const begin = (): void => void (this.step ??= this.checkNext(new Pace(pauseAfter)));
    this.timer = setInterval(begin, STEP.ms).unref();
  }

  async stop(): Promise<void> {
    clearInterval(this.timer);
    await this.step;
  }

  private async checkNext(pace: Pace): Promise<void> {
    const name = await this.tables.next(STEP.bytes, pace).catch((error: unknown) => {
      // Other errors, such as too many open files, are no sign of damage.
      return systemCode(error) === 'EIO' ? 'a file that cannot be read' : null;
    });
    if (name !== null) this.callbacks.onFatal(await this.noted(name));
    this.step = null;
  }

  private async noted(name: string): Promise<StorageError> {
    // If this write fails too, the next start finds the table, unless a compaction has replaced it.
    await this.mark.noteDamagedTable().catch(() => undefined);
    return damaged(
      `The state engine in ${this.directory} has lost a part of ${name}. ` +
        'With --if-damaged salvage, the rest of an only copy can be backed up.',
    );
  }
}
