/** Writes under way at once. This number keeps a cluster busy. */
const WRITES = 1024;
const BYTES = 16 * 1024 * 1024;

/** Runs many writes at once, within limits. Writes of one key run one after the other. */
export class WritePool {
  private readonly underWay = new Map<string, Promise<void>>();
  private bytes = 0;
  private wake: () => void = () => undefined;

  /** Number of writes that have begun and not ended. */
  get size(): number {
    return this.underWay.size;
  }

  /** Resolves when the write has begun. `write` must not reject. */
  async add(key: string, bytes: number, write: () => Promise<void>): Promise<void> {
    await this.underWay.get(key);
    while (this.underWay.size >= WRITES || (this.bytes + bytes > BYTES && this.bytes > 0)) {
      await new Promise<void>((resolve) => {
        this.wake = resolve;
      });
    }
    this.bytes += bytes;
    const run = async (): Promise<void> => {
      await write();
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
