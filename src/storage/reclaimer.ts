import type { DiskUse } from '../core/protocol/disk-use.js';
import { bytesIn, freeBytesAt } from './disk-space.js';
import type { Engine } from './engine/engine.js';
import type { Reserve } from './reserve.js';
import { sized } from './test-sizes.js';

const LOOK_MS = sized('reclaimMs', 5000);
/** With more writes between two looks, the engine compacts enough by itself for most garbage. */
const BUSY_BYTES = 512 * 1024;
/** Garbage that may stay in the engine's tables: a part of their live bytes, and a fixed size. */
const GARBAGE = {
  usual: { part: 0.5, bytes: 256 * 1024 },
  busy: { part: 1, bytes: sized('garbage', 256 * 1024 * 1024) },
} as const;
/**
 * If the records have shrunk by a part of their peak and a fixed size, as after a move, all garbage
 * is removed from tables and value files. That rewrites them, so a busy server needs a larger part.
 */
const SHRINKAGE = {
  usual: { part: 1 / 32, bytes: sized('shrinkage', 1024 * 1024) },
  busy: { part: 1 / 16, bytes: GARBAGE.busy.bytes },
} as const;
/** With a greater loss between two looks, the deletes continue, and a compaction waits. */
const SHRINKING_BYTES = SHRINKAGE.usual.bytes / 16;
/** On a disk that is short of space, deleting these bytes is worth another compaction. */
const DELETED_BYTES = 16 * 1024 * 1024;
/** The pause after a compaction is this many times as long as the compaction. */
const PAUSE_FACTOR = 4;
/** Most looks between two compactions that leave too much garbage. */
const MOST_LOOKS = 720;

type Load = keyof typeof GARBAGE;

/**
 * Frees the space of replaced and deleted records without further writes, which LevelDB does not,
 * and measures the data directory. It compares sizes on the disk, and stores that the records have
 * shrunk, so a restart loses nothing.
 */
export class Reclaimer {
  /** Null until it is measured. */
  use: DiskUse | null = null;
  /** The part of `use.dataBytes` that LevelDB has. */
  tableBytes = 0;
  private timer: NodeJS.Timeout | null = null;
  private isLooking = false;
  private compacting: Promise<void> | null = null;
  private isShort = false;
  /** `Engine.layeredBytes` at the last look. */
  private layeredBytes = 0;
  /** Most `Engine.recordBytes` since the last compaction on a disk that is short of space. */
  private mostBytes = 0;
  /** Before this time, only deletes on a short disk start a compaction; monotonic ms. */
  private nextMs = 0;
  /** Compactions since the engine last had little garbage. */
  private attempts = 0;
  /** Most `Engine.recordBytes` since they last shrank, and their size at the last look. */
  private peakBytes = 0;
  private recordBytes = Infinity;
  /** Times that the records have shrunk since the last compaction for that reason began. */
  private shrinkages = 0;

  constructor(
    private readonly engine: Engine,
    private readonly logDirectory: string,
    private readonly reserve: Reserve,
  ) {}

  start(): void {
    this.peakBytes = this.engine.recordBytes;
    this.shrinkages = Number(this.engine.saved.hasShrunk);
    this.timer = setInterval(() => void this.look(), LOOK_MS).unref();
    void this.look();
  }

  /** Resolves when the present step of a compaction has finished. */
  async stop(): Promise<void> {
    if (this.timer !== null) clearInterval(this.timer);
    this.timer = null;
    await this.compacting;
  }

  /** Sets whether the disk is short of space. If so, all garbage is worth a compaction. */
  save(isShort: boolean): void {
    this.isShort = isShort;
    this.engine.values.isShort = isShort;
    this.mostBytes = Infinity;
    this.nextMs = 0;
    void this.look();
  }

  private async look(): Promise<void> {
    if (this.isLooking || this.timer === null) return;
    this.isLooking = true;
    const { engine, logDirectory } = this;
    if (!engine.isStarting) void engine.values.collect();
    try {
      if (this.isShort && this.compacting === null) await engine.removeReplacedTables();
      const { tableBytes, neededBytes, valueBytes } = await engine.space();
      const logBytes = await bytesIn(logDirectory);
      const freeBytes = await freeBytesAt(logDirectory);
      const reserved = await this.reserve.measure();
      this.tableBytes = tableBytes;
      this.use = { dataBytes: tableBytes + valueBytes, logBytes, freeBytes, ...reserved };
      const load = engine.layeredBytes - this.layeredBytes > BUSY_BYTES ? 'busy' : 'usual';
      this.layeredBytes = engine.layeredBytes;
      const isShrinking = this.noteShrinkage(load);
      const isDue = this.isDue(tableBytes, neededBytes, load);
      if (this.timer !== null && !engine.keepsGarbage && !engine.isStarting) {
        // A disk that is short of space has stricter rules, which do not wait for readers.
        const hasShrunk = this.shrinkages > 0 && !isShrinking && !this.isShort;
        if (hasShrunk && performance.now() >= this.nextMs) this.compacting ??= this.compactAll();
        else if (isDue) this.compacting ??= this.compact();
      }
    } catch {
      // The storage was closed meanwhile, or the disk is broken, which the next write reports.
    }
    this.isLooking = false;
  }

  /** Returns true if records are still being deleted, and at the first look. */
  private noteShrinkage(load: Load): boolean {
    const { engine } = this;
    const { recordBytes } = engine;
    const isShrinking = recordBytes < this.recordBytes - SHRINKING_BYTES;
    this.recordBytes = recordBytes;
    this.peakBytes = Math.max(this.peakBytes, recordBytes);
    const { part, bytes } = SHRINKAGE[load];
    if (this.peakBytes - recordBytes < part * this.peakBytes + bytes) return isShrinking;
    this.peakBytes = recordBytes;
    this.shrinkages += 1;
    // The rows of cleared buckets are deleted only after their layer. The engine reports failures.
    engine.settled(false).catch(() => undefined);
    if (this.shrinkages === 1) engine.saved.setShrunk(true).catch(() => undefined);
    return true;
  }

  private isDue(tableBytes: number, neededBytes: number, load: Load): boolean {
    const { recordBytes } = this.engine;
    const { part, bytes } = GARBAGE[load];
    this.mostBytes = Math.max(this.mostBytes, recordBytes);
    const hasGarbage = tableBytes > (1 + part) * neededBytes + bytes;
    if (!hasGarbage) this.attempts = 0;
    if (this.isShort && recordBytes <= this.mostBytes - DELETED_BYTES) return true;
    return hasGarbage && performance.now() >= this.nextMs;
  }

  /** Removes all garbage from the tables and the value files. */
  private compactAll(): Promise<void> {
    const { engine, shrinkages } = this;
    const { values, housekeeping } = engine;
    const isDone = (): boolean => this.timer === null || this.isShort;
    const run = async (): Promise<boolean> => {
      await engine.settled(false);
      // A snapshot from before the deletes would keep the records.
      await values.readersEnded(isDone);
      const hadSpace = await values.compact(isDone, housekeeping.pauseAfter);
      if (!(await engine.compact(isDone, true)) || !hadSpace || isDone()) return false;
      this.shrinkages -= shrinkages;
      if (this.shrinkages === 0) await engine.saved.setShrunk(false);
      return true;
    };
    // The engine was closed meanwhile, or it is broken, which the next write reports.
    return this.paced(run().catch(() => false));
  }

  private compact(): Promise<void> {
    return this.paced(this.engine.compact(() => this.timer === null, this.attempts > 0));
  }

  /** Sets the pause after a compaction, which resolves to false if it had to stop early. */
  private async paced(compaction: Promise<boolean>): Promise<void> {
    const beganMs = performance.now();
    this.mostBytes = this.engine.recordBytes;
    if (await compaction) this.attempts += 1;
    else this.mostBytes = Infinity;
    const now = performance.now();
    const looks = Math.min(2 ** this.attempts, MOST_LOOKS);
    const pauseMs = this.isShort ? 0 : PAUSE_FACTOR * (now - beganMs);
    this.nextMs = now + Math.max(pauseMs, looks * LOOK_MS);
    this.compacting = null;
  }
}
