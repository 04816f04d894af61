/** The write rate without a backlog: 128 MiB/s. */
const FIRST_BYTES_PER_MS = (128 * 2 ** 20) / 1000;
/** Well below the timeouts of clients. Beyond this delay, only refusals limit the writes. */
const MOST_MS = 1000;
/** Answers leave together at this interval, so that the next writes still come in batches. */
const STEP_MS = 25;

/**
 * Delays the answers to writes while compactions or checkpoints are behind, so that writers slow
 * down long before they are refused (compare RocksDB's delayed write rate). Reads, replication and
 * heartbeats do not wait.
 */
export class WriteDelay {
  /** When the rate allows the last answer, monotonic ms. */
  private dueMs = 0;

  /** Returns the delay of an answer, ms. Each unit of `Storage.backlog` halves the rate. */
  next(bytes: number, backlog: number, now: number): number {
    const costMs = (bytes / FIRST_BYTES_PER_MS) * 2 ** backlog;
    this.dueMs = Math.min(now + MOST_MS, Math.max(now, this.dueMs) + costMs);
    return Math.max(0, Math.ceil(this.dueMs - (this.dueMs % STEP_MS) - now));
  }
}
