/** Writes under way at once. This number keeps a cluster busy. */
const WRITES = 1024;
/**
 * Bounds of the bytes under way. The limit grows while writes take less than `TARGET_MS`, and
 * shrinks otherwise, because a write that waits 60 s for a slow link fails.
 */
const BYTES = { least: 2 * 1024 * 1024, most: 16 * 1024 * 1024 } as const;
const TARGET_MS = 5000;

/** Runs many writes at once, within limits. Writes of one key run one after the other. */
export class WritePool {
  private readonly underWay = new Map<string, Promise<void>>();
  private bytes = 0;
  private limit: number = BYTES.least;
  private wake: () => void = () => undefined;

  /** Number of writes that have begun and not ended. */
  get size(): number {
    return this.underWay.size;
  }

  /** Resolves when the write has begun. `write` must not reject. */
  async add(key: string, bytes: number, write: () => Promise<void>): Promise<void> {
    await this.underWay.get(key);
    while (this.underWay.size >= WRITES || (this.bytes + bytes > this.limit && this.bytes > 0)) {
      await new Promise<void>((resolve) => {
        this.wake = resolve;
      });
    }
    this.bytes += bytes;
    const run = async (): Promise<void> => {
      const beganMs = performance.now();
      await write();
      const change = performance.now() - beganMs < TARGET_MS ? bytes : -bytes / 2;
      this.limit = Math.min(BYTES.most, Math.max(BYTES.least, this.limit + change));
      this.bytes -= bytes;
      this.underWay.delete(key);
      this.wake();
    };
    this.underWay.set(key, run());
  }

  async end(): Promise<void> {
    await Promise.all(this.underWay.values());
  }
}
