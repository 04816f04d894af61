import { type FileHandle, open, readdir } from 'node:fs/promises';
import { join } from 'node:path';

import { freeBytesAt } from '../disk-space.js';

/** Most files that are held. The newest ones are compacted most often. */
const MOST_FILES = 128;
/** With less free space none is held, because the next compaction may need theirs at once. */
const AMPLE_BYTES = 2 * 1024 ** 3;
const INTERVAL_MS = 500;
/** All files are released after this number of intervals without a write or a changed file. */
const QUIET_INTERVALS = 20;

/**
 * Keeps LevelDB's files open, so that their space is not freed while LevelDB deletes them (H2).
 * LevelDB 1.20 holds its mutex meanwhile, and every read of the event loop waits for that. Freeing
 * the tables of one compaction takes 100 ms or more, above all on a file system with `discard`.
 * Here the last descriptor is closed in the thread pool instead.
 */
export class HeldFiles {
  private readonly held = new Map<string, FileHandle>();
  private quietIntervals = 0;
  /** Null while no files are held. */
  private timer: NodeJS.Timeout | null = null;
  private updated: Promise<void> = Promise.resolve();
  private isClosed = false;

  constructor(
    private readonly directory: string,
    private readonly freeBytes: (path: string) => Promise<number> = freeBytesAt,
  ) {}

  /** Call when a compaction may begin. */
  onWrite(): void {
    this.quietIntervals = 0;
    if (this.timer === null) this.updateIn(0);
  }

  /** Releases all files, for good. */
  async close(): Promise<void> {
    this.isClosed = true;
    await this.updated;
    await this.holdOnly([]);
  }

  private updateIn(ms: number): void {
    this.timer = setTimeout(() => {
      if (!this.isClosed) this.updated = this.update();
    }, ms).unref();
  }

  private async update(): Promise<void> {
    this.quietIntervals += 1;
    const isQuiet = this.quietIntervals > QUIET_INTERVALS;
    // LevelDB reports a directory that cannot be read.
    await this.holdOnly(isQuiet ? [] : await this.newest().catch(() => []));
    if (isQuiet && this.quietIntervals > 0) this.timer = null;
    else this.updateIn(INTERVAL_MS);
  }

  private async newest(): Promise<string[]> {
    if ((await this.freeBytes(this.directory)) < AMPLE_BYTES) return [];
    return (await readdir(this.directory))
      .filter((name) => name.endsWith('.ldb') || name.endsWith('.log'))
      .toSorted((a, b) => Number.parseInt(b, 10) - Number.parseInt(a, 10))
      .slice(0, MOST_FILES);
  }

  /** Handles one file at a time, because the log needs the thread pool, too. */
  private async holdOnly(names: readonly string[]): Promise<void> {
    const { held } = this;
    for (const [name, file] of held) {
      if (names.includes(name)) continue;
      held.delete(name);
      await file.close().catch(() => undefined);
    }
    for (const name of names.filter((one) => !held.has(one))) {
      const file = await open(join(this.directory, name), 'r').catch(() => null);
      if (file === null) continue;
      held.set(name, file);
      this.quietIntervals = 0;
    }
  }
}
