// One server with ten times its memory in LevelDB's tables: written, used, restarted and copied.
import type { Buffer } from 'node:buffer';
import { createHash } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';

import { parseSize } from '../../../cli/options.js';
import { count, size } from '../../../cli/output.js';
import { Latencies } from '../../../cli/workload/latencies.js';
import { connect, type KvsClient } from '../../../client/index.js';
import { MemoryCells } from '../../chaos/fuzz.js';
import type { Daemon, LocalCluster } from '../../harness/local-cluster.js';
import { threeDigits } from '../figures.js';
import { option, type Runner, type Scenario } from '../runner.js';
import { dataBytes, measureStep, restart } from './step.js';

/** Too small for value files, so compactions rewrite the values. */
const VALUE_BYTES = 1024;
/** The write rate is recorded for each of these parts of the records. */
const PARTS = 10;
const CALLERS = { fill: 256, mixed: 64, light: 4 } as const;
const LIGHT_PAUSE_MS = 20;
/** Shares of the mixed load. The rest are gets. */
const SHARES = { sets: 0.45, scans: 0.05 } as const;
const SCAN_RECORDS = 10;
const COPY_MS = 3_600_000;
const GIVE_UP_MS = 120_000;
const PROGRESS_MS = 15_000;

interface Options {
  /** Bytes of all values. */
  readonly size: number;
  readonly limit: number;
  readonly seconds: number;
}

export const LARGE: Scenario<Options> = {
  title: 'Data beyond memory',
  rounds: 1,
  options: [
    option('--size <size>', 'of all values', parseSize, 10e9),
    option('--limit <size>', 'of the memory of a server', parseSize, parseSize('1GiB')),
    option('--seconds <n>', 'of each mixed load', Number, 30),
  ],
  extentOf: (options) => `${gigabytes(options.size)} in ${size(options.limit)} of memory`,
  async measure(runner, options) {
    for (const [round] of runner.inTurns(['kvs'])) {
      await runner.within(async ({ create, defer }) => {
        const cells = new MemoryCells(options.limit);
        if (!cells.isHere) throw new Error('a memory limit needs root and control groups');
        const cluster = create({ place: cells.place });
        defer(() => cluster.killAll().then(() => cells.remove()));
        await cluster.start(1);
        const client = await connect(cluster.clientOptions);
        defer(() => client.close({ timeoutMs: 0 }));
        await measureSteps({ runner, round, cluster, client }, options);
      });
    }
  },
};

interface Trial {
  readonly runner: Runner;
  readonly round: number;
  readonly cluster: LocalCluster;
  readonly client: KvsClient;
}

async function measureSteps({ runner, round, cluster, client }: Trial, options: Options) {
  const perPart = Math.ceil(options.size / VALUE_BYTES / PARTS);
  const records = new CheckedRecords(client, PARTS * perPart);
  const step = async (row: string, server: Daemon, work: (calls: Calls) => Promise<unknown>) => {
    const calls = new Calls(server);
    const progress = setInterval(() => runner.note(`  ${row}: ${calls.progress}`), PROGRESS_MS);
    const used = await measureStep(server, () => work(calls)).finally(() =>
      clearInterval(progress),
    );
    const figures = { ...used, ...calls.figuresIn(used.seconds) };
    runner.add({ row, side: 'kvs', round, figures, faults: calls.faults });
  };
  const mixed = (calls: Calls) => records.mix(calls, CALLERS.mixed, pause(options.seconds * 1000));

  const first = cluster.servers[0]!;
  const order = shuffled(PARTS * perPart);
  for (let part = 1; part <= PARTS; part += 1) {
    const some = order.subarray((part - 1) * perPart, part * perPart);
    const row = `write up to ${gigabytes((part * options.size) / PARTS)}`;
    await step(row, first, (calls) => records.fill(calls, some));
  }
  await step('mixed load', first, mixed);
  await step('restart after a kill, until the first read', first, async () => {
    await restart(first);
    await records.get(0);
  });
  await step('mixed load after the restart', first, mixed);
  const second = await cluster.addServer();
  await step('copy to a second server, under a light load', second, (calls) => {
    return records.mix(calls, CALLERS.light, cluster.settled(2, COPY_MS), LIGHT_PAUSE_MS);
  });
  const { id } = first.ports!;
  await client.admin.settings.change({ minInSync: 1 });
  await client.admin.servers.drain(id);
  await cluster.drained(id, COPY_MS);
  await first.stop();
  await step('scan all records of the copy', second, () => records.scan());
}

/** The calls of one step. */
class Calls {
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
class CheckedRecords {
  /** Each value is another part of these bytes, which do not compress. */
  private readonly noise = createHash('shake128', { outputLength: 2 ** 24 + VALUE_BYTES }).digest();
  private readonly overwrites: Uint8Array;

  constructor(
    private readonly client: KvsClient,
    private readonly records: number,
  ) {
    this.overwrites = new Uint8Array(records);
  }

  async fill(calls: Calls, order: Uint32Array): Promise<void> {
    let next = 0;
    const caller = async (): Promise<void> => {
      while (next < order.length) await this.set(calls, order[next++]!);
    };
    await Promise.all(Array.from({ length: CALLERS.fill }, caller));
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
    const start = (at * (2 * VALUE_BYTES + 1) + this.overwrites[at]!) % 2 ** 24;
    return this.noise.subarray(start, start + VALUE_BYTES);
  }
}

function keyAt(at: number): string {
  return `key${String(at).padStart(13, '0')}`;
}

function below(limit: number): number {
  return Math.floor(Math.random() * limit);
}

/** Returns the numbers below `length` in random order (Fisher and Yates). */
function shuffled(length: number): Uint32Array {
  const order = new Uint32Array(length);
  for (let at = 0; at < length; at += 1) {
    const other = below(at + 1);
    order[at] = order[other]!;
    order[other] = at;
  }
  return order;
}

function gigabytes(bytes: number): string {
  return `${threeDigits(bytes / 1e9)} GB`;
}
