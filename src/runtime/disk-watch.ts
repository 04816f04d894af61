import { statfsSync } from 'node:fs';
import { statfs } from 'node:fs/promises';

/** Space is scarce below this multiple of the limit. */
const SCARCE = 2;
/** The level improves only at this multiple of the threshold at which it got worse (hysteresis). */
const AGAIN = 1.25;

/** scarce: free what can be spared · none: accept no more data */
export type DiskSpaceLevel = 'enough' | 'scarce' | 'none';

/** Measures the free space on the disk of a directory. Its owner calls `look` at intervals. */
export class DiskWatch {
  /** The file system at the last look; null before the first. */
  space: { readonly freeBytes: number; readonly sizeBytes: number } | null = null;
  /** Returns the space that must stay free now beyond the given limit. */
  extraFor: (freeBytes: number) => number = () => 0;
  private extraBytes = 0;
  /** Called with each measurement. */
  onLook: (freeBytes: number, extraBytes: number) => void = () => undefined;
  private level: DiskSpaceLevel = 'enough';
  private looking = false;
  private isStopped = false;

  /** The level is `none` when less than `minFreeBytes` are free. The first level is a change. */
  constructor(
    private readonly directory: string,
    private readonly limitBytes: number,
    private readonly onChange: (level: DiskSpaceLevel, freeBytes: number) => void,
  ) {
    void this.look();
  }

  get minFreeBytes(): number {
    return this.limitBytes + this.extraBytes;
  }

  get isFull(): boolean {
    return this.level === 'none';
  }

  /** The part of the reserve that is free. The reserve is the upper half of the limit. */
  get freeReservePercent(): number {
    const freeBytes = (this.space?.freeBytes ?? 0) - this.extraBytes;
    const part = (2 * freeBytes) / this.limitBytes - 1;
    return Math.floor(100 * Math.min(Math.max(part, 0), 1)) || 0;
  }

  stop(): void {
    this.isStopped = true;
  }

  /** `mayBlock`: no client waits, so the call may save the two wake-ups of the thread pool. */
  async look(mayBlock = false): Promise<void> {
    if (this.looking || this.isStopped) return;
    this.looking = true;
    try {
      const { bavail, blocks, frsize } = await (mayBlock ? statfsSync : statfs)(this.directory);
      const freeBytes = bavail * frsize;
      const isFirst = this.space === null;
      this.space = { freeBytes, sizeBytes: blocks * frsize };
      const { level } = this;
      this.extraBytes = this.extraFor(freeBytes);
      this.level = this.levelWith(freeBytes - this.extraBytes);
      if (isFirst || this.level !== level) this.onChange(this.level, freeBytes);
      this.onLook(freeBytes, this.extraBytes);
    } catch {
      // If statfs fails, the next write to the disk reports the cause.
    }
    this.looking = false;
  }

  private levelWith(freeBytes: number): DiskSpaceLevel {
    const { level, limitBytes } = this;
    if (freeBytes < limitBytes * (level === 'none' ? AGAIN : 1)) return 'none';
    return freeBytes < SCARCE * limitBytes * (level === 'enough' ? 1 : AGAIN) ? 'scarce' : 'enough';
  }
}
