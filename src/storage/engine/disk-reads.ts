import { performance } from 'node:perf_hooks';
import process from 'node:process';

/** A read from the page cache takes less than this, plus the time for its bytes. */
const CACHED = { ms: 0.2, bytesPerMs: 256 * 1024 } as const;
/** The disk is slow when blocking reads have taken this much longer than cached ones. */
const MOST_EXCESS_MS = 16;
/** One read counts for at most this, because the process may only have lost the CPU. */
const LONGEST_MS = 4;
/** Pause after a slow read before the next one may block, to measure the disk again. */
const MEASURE_EVERY_MS = 1000;
/** After this time without a slow read, requests stop paying for the search for cold rows. */
const FORGET_MS = 10_000;
/** Threads of libuv's pool that reads leave to the write-ahead log and the engine's writes. */
const SPARED_THREADS = 4;
const THREADS = Number(process.env['UV_THREADPOOL_SIZE']) || 4;

/**
 * Chooses where the engine reads (docs/decisions/0045). A read from the page cache costs several
 * times more in the thread pool than on the event loop, so reads block until they prove slow.
 */
export class DiskReads {
  /** True from the time when the excess reaches its limit until it is 0 again, or `FORGET_MS`. */
  isSlow = false;
  /** Reads that have blocked the event loop while the disk was slow, measurements included. */
  blocked = 0;
  private excessMs = 0;
  private measuresAtMs = 0;
  private forgetting: NodeJS.Timeout | undefined;
  /** Callers bound these queues: see `Fetches`. */
  private readonly urgent: (() => void)[] = [];
  private readonly others: (() => void)[] = [];
  private turns = 0;

  constructor(private freeThreads = Math.max(THREADS - SPARED_THREADS, Math.ceil(THREADS / 2))) {}

  /** True if the next read should block. Only that shows the disk's speed in a busy process. */
  get mayBlock(): boolean {
    return !this.isSlow || performance.now() >= this.measuresAtMs;
  }

  /** Call after each blocking read. */
  onBlocked(beganMs: number, bytes = 0): void {
    const now = performance.now();
    const excessMs = Math.min(LONGEST_MS, now - beganMs - CACHED.ms - bytes / CACHED.bytesPerMs);
    if (this.isSlow) this.blocked += 1;
    this.excessMs = Math.max(0, Math.min(MOST_EXCESS_MS, this.excessMs + excessMs));
    if (this.excessMs === 0) this.isSlow = false;
    else if (this.excessMs === MOST_EXCESS_MS) {
      this.isSlow = true;
      this.measuresAtMs = now + MEASURE_EVERY_MS;
      // The excess stays, so the next slow read suffices.
      this.forgetting ??= setTimeout(() => (this.isSlow = false), FORGET_MS).unref();
      this.forgetting.refresh();
      // The first read of a measurement finds the CPU's caches cold.
      this.excessMs -= 4 * CACHED.ms;
    }
  }

  /** Runs work that uses one thread at a time. Urgent work gets three of four turns. */
  async inPool<T>(work: () => Promise<T>, isUrgent = false): Promise<T> {
    const { urgent, others } = this;
    if (this.freeThreads > 0) this.freeThreads -= 1;
    else await new Promise<void>((begin) => void (isUrgent ? urgent : others).push(begin));
    try {
      return await work();
    } finally {
      const [first, second] = ++this.turns % 4 === 0 ? [others, urgent] : [urgent, others];
      const next = first.shift() ?? second.shift();
      if (next === undefined) this.freeThreads += 1;
      else next();
    }
  }
}
