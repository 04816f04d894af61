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
/** On a disk that is short of space, deleting these bytes is worth another compaction. */
const DELETED_BYTES = 16 * 1024 * 1024;
/** The pause after a compaction is this many times as long as the compaction. */
const PAUSE_FACTOR = 4;
/** Most looks between two compactions that leave too much garbage. */
const MOST_LOOKS = 720;

/**
 * Frees the space of replaced and deleted records without further writes, which LevelDB does not,
 * and measures the data directory. It compares sizes on the disk, so a restart loses nothing.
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

  constructor(
    private readonly engine: Engine,
    private readonly logDirectory: string,
    private readonly reserve: Reserve,
  ) {}

  start(): void {
    this.timer = setInterval(() => void this.look(), LOOK_MS).unref();
    void this.look();
  }

  /** Resolves when the present step of a compaction has ended. */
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
    void engine.values.collect();
    try {
      if (this.isShort && this.compacting === null) await engine.removeReplacedTables();
      const { tableBytes, neededBytes, valueBytes } = await engine.space();
      const logBytes = await bytesIn(logDirectory);
      const freeBytes = await freeBytesAt(logDirectory);
      const reserved = await this.reserve.measure();
      this.tableBytes = tableBytes;
      this.use = { dataBytes: tableBytes + valueBytes, logBytes, freeBytes, ...reserved };
      if (this.isDue(tableBytes, neededBytes)) this.compacting ??= this.compact();
    } catch {
      // The storage was closed meanwhile, or the disk is broken, which the next write reports.
    }
    this.isLooking = false;
  }

  private isDue(tableBytes: number, neededBytes: number): boolean {
    const { layeredBytes, recordBytes, keepsGarbage } = this.engine;
    const { part, bytes } =
      GARBAGE[layeredBytes - this.layeredBytes > BUSY_BYTES ? 'busy' : 'usual'];
    this.layeredBytes = layeredBytes;
    this.mostBytes = Math.max(this.mostBytes, recordBytes);
    const hasGarbage = tableBytes > (1 + part) * neededBytes + bytes;
    if (!hasGarbage) this.attempts = 0;
    if (this.timer === null || keepsGarbage) return false;
    if (this.isShort && recordBytes <= this.mostBytes - DELETED_BYTES) return true;
    return hasGarbage && performance.now() >= this.nextMs;
  }

  private async compact(): Promise<void> {
    const beganMs = performance.now();
    this.mostBytes = this.engine.recordBytes;
    const isWhole = await this.engine.compact(() => this.timer === null, this.attempts > 0);
    if (isWhole) this.attempts += 1;
    else this.mostBytes = Infinity;
    const now = performance.now();
    const looks = Math.min(2 ** this.attempts, MOST_LOOKS);
    const pauseMs = this.isShort ? 0 : PAUSE_FACTOR * (now - beganMs);
    this.nextMs = now + Math.max(pauseMs, looks * LOOK_MS);
    this.compacting = null;
  }
}
