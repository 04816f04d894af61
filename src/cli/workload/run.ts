import { Latencies } from './latencies.js';
import { RequestKind } from './mix.js';

/** The source of a run's operations, such as a `Workload`. */
export interface Operations<Store> {
  draw(): RequestKind;
  /** `startMs`: the monotonic time from which the latency counts. */
  begin(kind: RequestKind, store: Store, startMs: number): Promise<unknown>;
}

export interface RunOptions {
  /** Number of operations in flight; with a `rate`, at most this number. */
  readonly concurrency: number;
  readonly forMs: number;
  /** Time before counting starts. */
  readonly warmMs?: number;
  /**
   * Open loop: operations that begin per second, whether or not earlier ones have finished.
   * Latencies count from the scheduled start, so that delays of a slow store are included.
   */
  readonly rate?: number;
  /** Waits for the schedule that are shorter than this poll, because timers are late. Default 2. */
  readonly pollMs?: number;
  readonly interrupted?: AbortSignal;
  /** Called when counting begins and stops. */
  readonly onEdge?: (edge: 'begin' | 'end') => void;
  /** Called for each operation that fails, also before and after the counted time. */
  readonly onFailure?: (error: unknown) => void;
  /** Called periodically with the number of counted operations. */
  readonly onProgress?: (operations: number) => void;
}

/** The counted operations. A read-modify-write counts as a write, a scan as a read. */
export interface WorkloadResult {
  readonly seconds: number;
  readonly reads: Latencies;
  readonly writes: Latencies;
  readonly errors: number;
  readonly firstError: string;
}

const PROGRESS_MS = 100;
const POLL_MS = 2;

/** Runs a workload. The operations in flight are spread evenly over the stores. */
export async function run<Store>(
  stores: readonly Store[],
  workload: Operations<Store>,
  options: RunOptions,
): Promise<WorkloadResult> {
  const { concurrency, rate } = options;
  const runner = new Runner(workload, options);
  if (rate !== undefined) return runner.finish(runner.open(stores, rate));
  const workers = Array.from({ length: concurrency }, (_, worker) => {
    return runner.closed(stores[worker % stores.length]!);
  });
  return runner.finish(Promise.all(workers));
}

class Runner<Store> {
  private readonly reads = new Latencies();
  private readonly writes = new Latencies();
  private counting = false;
  private stopping = false;
  private errors = 0;
  private firstError = '';
  private beganMs = 0;
  private inFlight = 0;
  private onAnswer: (() => void) | null = null;

  constructor(
    private readonly workload: Operations<Store>,
    private readonly options: RunOptions,
  ) {}

  async finish(workers: Promise<unknown>): Promise<WorkloadResult> {
    const { warmMs = 0, forMs, interrupted, onEdge, onProgress } = this.options;
    const ticker = setInterval(() => {
      onProgress?.(this.reads.count + this.writes.count);
    }, PROGRESS_MS);
    let endMs = this.beganMs;
    try {
      await pause(warmMs, interrupted);
      this.beganMs = performance.now();
      onEdge?.('begin');
      this.counting = true;
      await pause(forMs, interrupted);
      this.counting = false;
      endMs = performance.now();
      onEdge?.('end');
    } finally {
      this.stopping = true;
      clearInterval(ticker);
    }
    await workers;
    const { reads, writes, errors, firstError } = this;
    return { seconds: (endMs - this.beganMs) / 1000, reads, writes, errors, firstError };
  }

  /** Closed loop. Awaits the store's promise directly, without another one in between. */
  async closed(store: Store): Promise<void> {
    const { workload } = this;
    let startMs = performance.now();
    while (!this.stopping) {
      const kind = workload.draw();
      try {
        await workload.begin(kind, store, startMs);
        const endMs = performance.now();
        if (this.counting) this.count(kind, endMs - startMs);
        startMs = endMs;
      } catch (error) {
        await this.fail(error);
        startMs = performance.now();
      }
    }
  }

  /** Open loop. Begins each operation when it is due, or late if too many are in flight. */
  async open(stores: readonly Store[], rate: number): Promise<void> {
    const { concurrency, pollMs = POLL_MS } = this.options;
    const startMs = performance.now();
    for (let begun = 0; !this.stopping;) {
      const dueMs = startMs + (begun * 1000) / rate;
      const leftMs = dueMs - performance.now();
      if (this.inFlight >= concurrency) await this.nextAnswer();
      else if (leftMs > pollMs) await pause(Math.min(PROGRESS_MS, leftMs - pollMs));
      else if (leftMs > 0) await turn();
      else void this.operate(stores[begun++ % stores.length]!, dueMs);
    }
    while (this.inFlight > 0) await this.nextAnswer();
  }

  private async operate(store: Store, dueMs: number): Promise<void> {
    const kind = this.workload.draw();
    this.inFlight += 1;
    try {
      await this.workload.begin(kind, store, dueMs);
      if (this.counting) this.count(kind, performance.now() - dueMs);
    } catch (error) {
      await this.fail(error);
    }
    this.inFlight -= 1;
    this.onAnswer?.();
    this.onAnswer = null;
  }

  private nextAnswer(): Promise<void> {
    return new Promise((resolve) => (this.onAnswer = resolve));
  }

  private count(kind: RequestKind, ms: number): void {
    const read = kind === RequestKind.Read || kind === RequestKind.Scan;
    (read ? this.reads : this.writes).add(ms);
  }

  /** Yields to the event loop, because immediate failures would starve the timers. */
  private fail(error: unknown): Promise<void> {
    this.options.onFailure?.(error);
    if (this.counting) {
      this.errors += 1;
      if (this.errors === 1) this.firstError = String(error);
    }
    return turn();
  }
}

function turn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

function pause(ms: number, interrupted?: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (interrupted?.aborted === true) {
      resolve();
      return;
    }
    const end = (): void => {
      clearTimeout(timer);
      interrupted?.removeEventListener('abort', end);
      resolve();
    };
    const timer = setTimeout(end, ms);
    interrupted?.addEventListener('abort', end);
  });
}
