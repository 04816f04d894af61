import { setTimeout as pause } from 'node:timers/promises';

import { RequestKind } from '../../cli/workload/mix.js';
import { run, type RunOptions } from '../../cli/workload/run.js';

const VALUE_BYTES = 128;
const LOADERS = 512;
const SLOW_MS = 500;
/** The longest time that a timer can wait. */
const ENDLESS_MS = 2 ** 31 - 1;
const MOST_IN_FLIGHT = 100_000;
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

/** The workload for faults: half reads, half writes. It checks every read (D1). */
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
  private stopping = new AbortController();
  private done: Promise<unknown> = Promise.resolve();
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
  saturate(callers: number, forMs: number): Promise<number> {
    return this.generate({ concurrency: callers, forMs }, SLOW_MS);
  }

  /** Starts an open loop. It does not poll, because that would take a core from the servers. */
  start(): void {
    this.stopping = new AbortController();
    const schedule = { rate: this.perSecond, concurrency: MOST_IN_FLIGHT, pollMs: 0 };
    const interrupted = this.stopping.signal;
    this.done = this.generate({ ...schedule, forMs: ENDLESS_MS, interrupted }, 0);
  }

  /** Resolves when the operations in flight have ended. */
  async stop(): Promise<void> {
    this.stopping.abort();
    await this.done;
  }

  /** Samples operations that fail or take at least `sampledMs`. Returns the number of all. */
  private async generate(options: RunOptions, sampledMs: number): Promise<number> {
    let drawn = 0;
    const draw = (): RequestKind => (++drawn % 2 === 0 ? RequestKind.Update : RequestKind.Read);
    const begin = async (kind: RequestKind, _: unknown, startMs: number): Promise<void> => {
      const isWrite = kind === RequestKind.Update;
      // Writes and reads visit all records in two scattered orders.
      const record = ((drawn >> 1) * (isWrite ? WRITE_STEP : READ_STEP)) % this.records;
      let hasFailed = false;
      try {
        await (isWrite ? this.write(record) : this.read(record));
      } catch (error) {
        hasFailed = true;
        this.failures.push(String(error));
      }
      const ms = performance.now() - startMs;
      if (hasFailed || ms >= sampledMs) this.samples.push({ startMs, ms, isWrite, hasFailed });
      // A closed loop of immediate refusals would fill the memory with samples.
      if (hasFailed) await pause(1);
    };
    await run([this.client], { draw, begin }, options);
    return drawn;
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

/**
 * Texts like the JSON of small records, which an engine can compress by about half. Random bytes
 * would hide what compression gives, and repeated ones would exaggerate it.
 */
const TEXTS = Array.from({ length: 1024 }, () => {
  const id = digits(36, 10);
  const place = `"lat":${digits(10, 8)},"lon":${digits(10, 8)}`;
  return `{"id":"${id}","mail":"${digits(36, 7)}@example.com",${place},"state":"active"}`;
});

/** Returns a text of `bytes` that begins with `start`. */
export function textOf(start: string, bytes: number): string {
  const text = start + TEXTS[Math.floor(Math.random() * TEXTS.length)]!;
  return text.slice(0, bytes).padEnd(bytes);
}

/** Returns random digits to the base. */
function digits(base: number, length: number): string {
  return Array.from({ length }, () => Math.floor(Math.random() * base).toString(base)).join('');
}
