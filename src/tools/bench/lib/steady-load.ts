import { setTimeout as pause } from 'node:timers/promises';

import { quantile } from './load.js';
import { textOf } from './texts.js';

const VALUE_BYTES = 128;
const LOADERS = 512;
const SLOW_MS = 500;
/** Prime numbers, so that the steps visit every record. */
const WRITE_STEP = 7919;
const READ_STEP = 104_729;

/** The calls that the load needs. A `KvsClient` has them. */
export interface LoadClient {
  get(key: string): Promise<{ readonly value: Uint8Array } | null>;
  set(key: string, value: string): Promise<unknown>;
}

export interface Sample {
  readonly startMs: number;
  readonly ms: number;
  readonly isWrite: boolean;
  readonly hasFailed: boolean;
}

/** Reads and writes at a fixed rate, half of each, and checks every read (D1). */
export class SteadyLoad {
  readonly samples: Sample[] = [];
  readonly failures: string[] = [];
  readonly stale: string[] = [];
  /**
   * For each record the number of the last acknowledged value, and of the one that is being
   * written. Not objects, because collecting a million of them would delay the operations.
   */
  private readonly acknowledged: Int32Array;
  private readonly writing: Int32Array;
  private stopping = false;
  private open = 0;
  private done: Promise<void> = Promise.resolve();
  private writes = 0;

  constructor(
    private readonly client: LoadClient,
    private readonly records: number,
    /** Operations that begin in a second. */
    private readonly perSecond: number,
  ) {
    this.acknowledged = new Int32Array(records);
    this.writing = new Int32Array(records);
  }

  /** Writes every record once. */
  fill(): Promise<void> {
    return this.forEachRecord((record) => this.write(record));
  }

  /** Reads every record once. A lost write appears in `stale`. */
  verify(): Promise<void> {
    return this.forEachRecord((record) => this.read(record));
  }

  /**
   * Closed loop: `callers` begin an operation as soon as their last one has ended, for `forMs`.
   * Keeps only the samples of slow and of failed operations. Returns the number of operations.
   */
  async saturate(callers: number, forMs: number): Promise<number> {
    const endMs = performance.now() + forMs;
    let turns = 0;
    const caller = async (_: unknown, index: number): Promise<void> => {
      for (let nowMs = performance.now(); nowMs < endMs; nowMs = performance.now()) {
        turns += 1;
        const sample = await this.operate(turns, index % 2 === 0, nowMs);
        if (sample.hasFailed || sample.ms > SLOW_MS) this.samples.push(sample);
        // A loop of immediate refusals would let nothing else run.
        if (sample.hasFailed) await pause(1);
      }
    };
    await Promise.all(Array.from({ length: callers }, caller));
    return turns;
  }

  start(): void {
    this.done = this.run();
  }

  async stop(): Promise<void> {
    this.stopping = true;
    await this.done;
  }

  /** Returns the p99 in ms of the operations that were due between two times. */
  p99(fromMs: number, toMs: number): number {
    const within = this.samples.filter(({ startMs }) => startMs >= fromMs && startMs < toMs);
    return quantile(
      within.map(({ ms }) => ms),
      0.99,
    );
  }

  /** Open loop: operations begin on schedule, regardless of earlier ones. */
  private async run(): Promise<void> {
    const beganMs = performance.now();
    let begun = 0;
    while (!this.stopping || this.open > 0) {
      const due = Math.ceil(((performance.now() - beganMs) * this.perSecond) / 1000);
      while (!this.stopping && begun < due) {
        const intendedMs = beganMs + (begun * 1000) / this.perSecond;
        begun += 1;
        this.open += 1;
        void this.operate(begun >> 1, begun % 2 === 0, intendedMs).then((sample) => {
          this.open -= 1;
          return this.samples.push(sample);
        });
      }
      await pause(1);
    }
  }

  /** Times from `startMs`, the scheduled start, so that delays of the generator are included. */
  private async operate(turn: number, isWrite: boolean, startMs: number): Promise<Sample> {
    // Writes and reads visit all records in two scattered orders.
    const record = (turn * (isWrite ? WRITE_STEP : READ_STEP)) % this.records;
    let hasFailed = false;
    try {
      await (isWrite ? this.write(record) : this.read(record));
    } catch (error) {
      hasFailed = true;
      this.failures.push(String(error));
    }
    return { startMs, ms: performance.now() - startMs, isWrite, hasFailed };
  }

  private async forEachRecord(work: (record: number) => Promise<void>): Promise<void> {
    let next = 0;
    const loader = async (): Promise<void> => {
      while (next < this.records) await work(next++);
    };
    await Promise.all(Array.from({ length: LOADERS }, loader));
  }

  private async write(record: number): Promise<void> {
    // An earlier write is in flight or has an unknown outcome. Two would have no known order.
    if (this.writing[record]! > 0) return pause(0);
    this.writes += 1;
    const number = this.writes;
    this.writing[record] = number;
    await this.client.set(keyOf(record), textOf(`${number}/`, VALUE_BYTES));
    this.acknowledged[record] = number;
    this.writing[record] = 0;
  }

  private async read(record: number): Promise<void> {
    const least = this.acknowledged[record]!;
    const found = await this.client.get(keyOf(record));
    const seen = found === null ? 0 : Number.parseInt(Buffer.from(found.value).toString(), 10);
    const most = Math.max(this.acknowledged[record]!, this.writing[record]!);
    if (seen < least || seen > most) {
      this.stale.push(`${keyOf(record)}: ${seen}, not from ${least} to ${most}`);
    }
  }
}

function keyOf(record: number): string {
  return `record/${String(record).padStart(9, '0')}`;
}
