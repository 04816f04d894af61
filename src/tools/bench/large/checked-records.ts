// A load on one large store that checks every answer.
import type { Buffer } from 'node:buffer';
import { createHash } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';

import { count } from '../../../cli/output.js';
import { Latencies } from '../../../cli/workload/latencies.js';
import type { KvsClient } from '../../../client/index.js';
import { inParallel } from '../../harness/etcd-requests.js';
import type { Daemon } from '../../harness/local-cluster.js';
import { type Figures, threeDigits } from '../figures.js';
import type { Runner } from '../runner.js';
import { dataBytes, measureStep } from './step.js';

/** Too small for value files, so compactions rewrite the values. */
export const VALUE_BYTES = 1024;
export const KEY_BYTES = 16;
const CALLERS = { fill: 256, batches: 6, gets: 64, light: 4 } as const;
const BATCH_BYTES = 64 * 1024;
const LIGHT_PAUSE_MS = 20;
/** Shares of the mixed load. The rest are gets. */
const SHARES = { sets: 0.45, scans: 0.05 } as const;
const SCAN_RECORDS = 10;
const GIVE_UP_MS = 120_000;
const PROGRESS_MS = 15_000;

/** Returns a function that measures a step as a row. Its `work` may resolve to further figures. */
export function stepsOf(runner: Runner, round: number) {
  return async (row: string, server: Daemon, work: (calls: Calls) => Promise<Figures | void>) => {
    const calls = new Calls(server);
    const progress = setInterval(() => runner.note(`  ${row}: ${calls.progress}`), PROGRESS_MS);
    let more: Figures | void = undefined;
    const measured = measureStep(server, async () => (more = await work(calls)));
    const used = await measured.finally(() => clearInterval(progress));
    const figures = Object.assign({ ...used, ...calls.figuresIn(used.seconds) }, more);
    runner.add({ row, side: 'kvs', round, figures, faults: calls.faults });
  };
}

/** The calls of one step. */
export class Calls {
  /** The first failure. */
  readonly faults: string[] = [];
  private failed = 0;
  private readonly latencies = new Latencies();

  constructor(private readonly server: Daemon) {}

  /** A failure fails the run. The call is repeated, so that the later steps are still measured. */
  async make<T>(call: () => Promise<T>): Promise<T> {
    for (const startMs = performance.now(); ; await pause(LIGHT_PAUSE_MS)) {
      try {
        const answer = await call();
        this.latencies.add(performance.now() - startMs);
        return answer;
      } catch (error) {
        if (this.failed++ === 0) this.faults.push(String(error));
        if (this.server.alive && performance.now() - startMs < GIVE_UP_MS) continue;
        throw new Error(`${String(error)}\n${this.server.logTail()}`, { cause: error });
      }
    }
  }

  get progress(): string {
    const { latencies, failed, server } = this;
    return `${count(latencies.count)} calls, ${failed} failed, ${gigabytes(dataBytes(server))}`;
  }

  figuresIn(seconds: number) {
    const { latencies, failed } = this;
    if (latencies.count === 0) return {};
    const [p99Ms, longestMs] = [latencies.quantile(0.99), latencies.quantile(1)];
    return { perSecond: latencies.count / seconds, p99Ms, longestMs, failed };
  }
}

/** Numbered records whose values follow from their number of writes. A wrong answer throws. */
export class CheckedRecords {
  /** Each value is another part of these bytes, which do not compress. */
  private readonly noise: Buffer;
  private readonly overwrites: Uint8Array;

  constructor(
    private readonly client: KvsClient,
    readonly records: number,
    private readonly valueBytes = VALUE_BYTES,
  ) {
    this.noise = createHash('shake128', { outputLength: 2 ** 24 + valueBytes }).digest();
    this.overwrites = new Uint8Array(records);
  }

  async fill(calls: Calls, order: Uint32Array): Promise<void> {
    let next = 0;
    const caller = async (): Promise<void> => {
      while (next < order.length) await this.set(calls, order[next++]!);
    };
    await Promise.all(Array.from({ length: CALLERS.fill }, caller));
  }

  /** Like `fill`, with less CPU time. */
  async fillInBatches(calls: Calls, order: Uint32Array): Promise<void> {
    const size = Math.ceil(BATCH_BYTES / this.valueBytes);
    await inParallel(Math.ceil(order.length / size), CALLERS.batches, (part) => {
      const batch = Array.from(order.subarray(part * size, (part + 1) * size), (at) => {
        return { key: keyAt(at), value: this.valueAt(at) };
      });
      return calls.make(() => this.client.setr(batch));
    });
  }

  overwrite(calls: Calls, order: Uint32Array): Promise<void> {
    for (const at of order) this.overwrites[at]! += 1;
    return this.fill(calls, order);
  }

  /** Writes the present values again, until `isOver`. Then calls may fail. */
  async rewrite(order: Uint32Array, isOver: () => boolean): Promise<void> {
    await inParallel(order.length, CALLERS.fill, async (index) => {
      if (isOver()) return;
      await this.client.set(keyAt(order[index]!), this.valueAt(order[index]!)).catch((error) => {
        if (!isOver()) throw error;
      });
    });
  }

  async getAll(calls: Calls, order: Uint32Array): Promise<void> {
    await inParallel(order.length, CALLERS.gets, (at) => calls.make(() => this.get(order[at]!)));
  }

  /** Runs a mixed load of at most 200 ops/s until `end`. */
  lightly(calls: Calls, end: Promise<unknown>): Promise<void> {
    return this.mix(calls, CALLERS.light, end, LIGHT_PAUSE_MS);
  }

  /** Each caller has a range of its own, so that only one answer is right. */
  async mix(calls: Calls, callers: number, end: Promise<unknown>, pauseMs = 0): Promise<void> {
    const span = Math.floor(this.records / callers);
    const state = { isOver: false };
    const caller = async (_: unknown, index: number): Promise<void> => {
      while (!state.isOver) {
        const [at, kind] = [index * span + below(span - SCAN_RECORDS), Math.random()];
        if (kind < SHARES.sets) {
          this.overwrites[at]! += 1;
          await this.set(calls, at);
        } else if (kind < SHARES.sets + SHARES.scans) {
          await calls.make(() => this.scan(at, SCAN_RECORDS));
        } else await calls.make(() => this.get(at));
        if (pauseMs > 0) await pause(pauseMs);
      }
    };
    const all = Array.from({ length: callers }, caller);
    await Promise.all([...all, end.finally(() => (state.isOver = true))]);
  }

  async get(at: number): Promise<void> {
    this.check(at, (await this.client.get(keyAt(at)))?.value);
  }

  async scan(first = 0, records = this.records): Promise<void> {
    const end = first + records;
    let at = first;
    for await (const { value } of this.client.scan({ start: keyAt(first), end: keyAt(end) })) {
      this.check(at++, value);
    }
    if (at !== end) throw new Error(`a scan has ${at - first} of ${records} records`);
  }

  private set(calls: Calls, at: number): Promise<unknown> {
    return calls.make(() => this.client.set(keyAt(at), this.valueAt(at)));
  }

  private check(at: number, value: Uint8Array | undefined): void {
    if (value === undefined) throw new Error(`${keyAt(at)} is missing`);
    if (!this.valueAt(at).equals(value)) throw new Error(`${keyAt(at)} has a wrong value`);
  }

  private valueAt(at: number): Buffer {
    // Neighbours have no bytes in common. The odd factor gives each record another start.
    const start = (at * (2 * this.valueBytes + 1) + this.overwrites[at]!) % 2 ** 24;
    return this.noise.subarray(start, start + this.valueBytes);
  }
}

function keyAt(at: number): string {
  return `key${String(at).padStart(KEY_BYTES - 3, '0')}`;
}

function below(limit: number): number {
  return Math.floor(Math.random() * limit);
}

/** Returns the numbers below `length` in random order (Fisher and Yates). */
export function shuffled(length: number): Uint32Array {
  const order = new Uint32Array(length);
  for (let at = 0; at < length; at += 1) {
    const other = below(at + 1);
    order[at] = order[other]!;
    order[other] = at;
  }
  return order;
}

export function gigabytes(bytes: number): string {
  return `${threeDigits(bytes / 1e9)} GB`;
}
