// What an operator waits for on one large server: a restart, a backup, a copy, a drain and a move.
import { once } from 'node:events';
import { setTimeout as pause } from 'node:timers/promises';

import { size } from '../../../cli/output.js';
import { connect, type KvsClient } from '../../../client/index.js';
import { deferralMs } from '../../../storage/engine/restart-reads.js';
import type { Daemon, LocalCluster } from '../../harness/local-cluster.js';
import { type Figure, threeDigits } from '../figures.js';
import { namesIn, type Sample, valueOf } from '../results.js';
import type { Runner } from '../runner.js';
import { markdown } from '../tables.js';
import {
  CheckedRecords,
  gigabytes,
  KEY_BYTES,
  shuffled,
  stepsOf,
  VALUE_BYTES,
} from './checked-records.js';
import { dataBytes, ioOf, MOST_RESTART_BYTES, restart } from './step.js';

const MEMORY = '256MiB';
const MOVE_MS = 3_600_000;
const POLL_MS = 1000;
/** Compactions have ended when a server writes less than this in `POLL_MS`. */
const IDLE_BYTES = 1e6;
/** Overwrites that begin before the kill, and the time until it. */
const KILL = { records: 50_000, afterMs: 1500 } as const;
/** The rate of a backup is that of its beginning. */
const BACKUP_BYTES = 2e9;
/** The last step waits for this part of the moved bytes, at most a fixed time and one for each. */
const FREED = { part: 0.8, ms: 120_000, msPerByte: 120e-6 } as const;

/** Each step needs those before it. */
const ROWS = {
  fill: 'fill',
  restart: 'restart after a kill',
  backup: 'backup',
  copy: 'copy to a new server',
  release: 'release of a copy',
  scrub: 'longest snapshot of the scrub',
  freed: 'space after giving half away',
} as const;
type Step = keyof typeof ROWS;

/** Measures the steps up to the last one that `--only` selects, as rows like "1 GB: backup". */
export async function measureOperations(runner: Runner, round: number, bytes: number) {
  const rowOf = (name: Step): string => `${gigabytes(bytes)}: ${ROWS[name]}`;
  const names = Object.keys(ROWS) as Step[];
  const chosen = names.slice(0, 1 + names.findLastIndex((name) => runner.selects(rowOf(name))));
  if (chosen.length === 0) return;
  await runner.within(async ({ create, defer }) => {
    const cluster = create({ serverOptions: ['--memory', MEMORY] });
    await cluster.start(1);
    const client = await connect({ ...cluster.clientOptions, timeoutMs: 60_000 });
    defer(() => client.close({ timeoutMs: 0 }));
    const steps = new Operations(runner, round, cluster, client, bytes);
    for (const name of chosen) await steps[name](rowOf(name));
  });
}

class Operations {
  private readonly step: ReturnType<typeof stepsOf>;
  private readonly records: CheckedRecords;
  /** The server that has all records. */
  private server: Daemon;
  private snapshotSeconds = Number.NaN;

  constructor(
    private readonly runner: Runner,
    private readonly round: number,
    private readonly cluster: LocalCluster,
    private readonly client: KvsClient,
    private readonly bytes: number,
  ) {
    this.step = stepsOf(runner, round);
    this.records = new CheckedRecords(client, Math.round(bytes / (KEY_BYTES + VALUE_BYTES)));
    this.server = cluster.servers[0]!;
  }

  /** Includes the compactions that follow the writes. */
  fill(row: string): Promise<void> {
    const { server, records } = this;
    return this.step(row, server, async (calls) => {
      await records.fillInBatches(calls, shuffled(records.records));
      await untilCompacted(server);
      await this.noteSnapshots();
      return {
        writtenPerByte: ioOf(server).writtenBytes / this.bytes,
        openTablesMiB: (await metricOf(server, 'kvs_engine_open_table_bytes')) / 2 ** 20,
      };
    });
  }

  /** The writes repeat the present values, so it does not matter which of them are done. */
  async restart(row: string): Promise<void> {
    const { server, records } = this;
    const some = shuffled(records.records).subarray(0, KILL.records);
    const state = { isKilled: false };
    const writing = records.rewrite(some, () => state.isKilled);
    await Promise.race([writing, pause(KILL.afterMs)]);
    await this.step(row, server, async () => {
      state.isKilled = true;
      await restart(server);
      await records.get(0);
      const { readBytes } = ioOf(server);
      if (readBytes > MOST_RESTART_BYTES) this.runner.fail(`${row}: read ${size(readBytes)}`);
      return { readMegabytes: readBytes / 1e6 };
    });
    await writing;
    // The work that waits after a start would slow down the backup.
    await pause(deferralMs(this.bytes));
    await untilCompacted(server);
  }

  backup(row: string): Promise<void> {
    return this.step(row, this.server, async () => {
      const beganMs = performance.now();
      const child = this.cluster.spawnClient(['backup', '-']);
      const closed = once(child, 'close');
      child.stderr.resume();
      let bytes = 0;
      for await (const chunk of child.stdout as AsyncIterable<Uint8Array>) {
        if ((bytes += chunk.length) >= BACKUP_BYTES) break;
      }
      const megabytesPerSecond = rateOf(bytes, beganMs);
      if (bytes >= BACKUP_BYTES) child.kill();
      const [code] = await closed;
      if (code !== 0 && bytes < BACKUP_BYTES) throw new Error(`the backup has failed (${code})`);
      return { megabytesPerSecond };
    });
  }

  async copy(row: string): Promise<void> {
    const learner = await this.cluster.addServer();
    await this.step(row, learner, async (calls) => {
      const beganMs = performance.now();
      await this.records.lightly(calls, this.cluster.settled(2, MOVE_MS));
      const megabytesPerSecond = rateOf(this.bytes, beganMs);
      await untilCompacted(learner);
      return { megabytesPerSecond, writtenPerByte: ioOf(learner).writtenBytes / this.bytes };
    });
  }

  /** A drain that leaves fewer copies waits until the other server has read all its records. */
  async release(row: string): Promise<void> {
    const { cluster, client, server: leaving } = this;
    const { id } = leaving.ports!;
    await client.admin.settings.change({ minInSync: 1 });
    await this.step(row, cluster.servers[1]!, async (calls) => {
      const beganMs = performance.now();
      await client.admin.servers.drain(id);
      await this.records.lightly(calls, cluster.drained(id, MOVE_MS));
      return { megabytesPerSecond: rateOf(this.bytes, beganMs) };
    });
    await this.noteSnapshots();
    await leaving.kill();
    this.server = cluster.servers[1]!;
  }

  async scrub(row: string): Promise<void> {
    const figures = { seconds: this.snapshotSeconds };
    this.runner.add({ row, side: 'kvs', round: this.round, figures });
  }

  /** No client writes meanwhile. The duration begins at the end of the move. */
  async freed(row: string): Promise<void> {
    const { cluster, client, server } = this;
    await client.admin.settings.change({ replicas: 1 });
    const before = dataBytes(server);
    const { id } = (await cluster.addServer()).ports!;
    const { members } = await cluster.settled(2, MOVE_MS);
    const taken = members.find(({ member }) => member?.id === id)!.buckets;
    const movedBytes = (this.bytes * taken) / members.reduce((sum, one) => sum + one.buckets, 0);
    const freed = (): number => (before - dataBytes(server)) / movedBytes;
    await this.step(row, server, async () => {
      const untilMs = performance.now() + FREED.ms + FREED.msPerByte * this.bytes;
      while (freed() < FREED.part && performance.now() < untilMs) await pause(POLL_MS);
      return { freedPercent: 100 * freed() };
    });
    const found = await client.count();
    if (found !== this.records.records) throw new Error(`${found} records are left after a move`);
  }

  private async noteSnapshots(): Promise<void> {
    for (const server of this.cluster.servers.filter(({ alive }) => alive)) {
      const seconds = await metricOf(server, 'kvs_scrub_snapshot_seconds_max');
      if (!(seconds <= this.snapshotSeconds)) this.snapshotSeconds = seconds;
    }
  }
}

function rateOf(bytes: number, beganMs: number): number {
  return bytes / 1000 / (performance.now() - beganMs);
}

async function untilCompacted(server: Daemon): Promise<void> {
  for (let before = -Infinity; ioOf(server).writtenBytes - before > IDLE_BYTES;) {
    before = ioOf(server).writtenBytes;
    await pause(POLL_MS);
  }
}

/** Resolves to NaN if the server has no such metric. */
async function metricOf({ ports }: Daemon, name: string): Promise<number> {
  const page = await (await fetch(`http://${ports!.http}/metrics`)).text();
  return Number(RegExp(`^${name} (\\S+)`, 'm').exec(page)?.[1]);
}

/** The label, the step and the figure of each line. Some rates are divided by the backup's. */
const LINES: readonly (readonly [string, Step, Figure, 'relative'?])[] = [
  ['bytes written for each byte stored', 'fill', 'writtenPerByte'],
  [`open tables with \`--memory ${MEMORY}\`, MiB`, 'fill', 'openTablesMiB'],
  ['restart after a kill under load, MB read', 'restart', 'readMegabytes'],
  ['its time until the first read, s', 'restart', 'seconds'],
  ['longest snapshot of the scrub, s', 'scrub', 'seconds'],
  ['backup, MB/s', 'backup', 'megabytesPerSecond'],
  [
    'check before a copy is released ÷ rate of the backup',
    'release',
    'megabytesPerSecond',
    'relative',
  ],
  ['copy to a new server ÷ rate of the backup', 'copy', 'megabytesPerSecond', 'relative'],
  ['bytes that the new server writes for each byte', 'copy', 'writtenPerByte'],
  ['p99 of a light load beside the copy, ms', 'copy', 'p99Ms'],
  ['space freed after giving half away, % of the moved bytes', 'freed', 'freedPercent'],
  ['its time, s', 'freed', 'seconds'],
];

/** Returns the figures of `measureOperations`, with a column for each size. */
export function operationsTable(samples: readonly Sample[]): string | undefined {
  const fills = namesIn(samples, 'row').filter((row) => row.endsWith(`: ${ROWS.fill}`));
  const sizes = fills.map((row) => row.split(':')[0]!);
  if (sizes.length === 0) return undefined;
  sizes.sort((a, b) => Number.parseFloat(a) - Number.parseFloat(b));
  const lines = LINES.map(([label, step, figure, relative]) => {
    const cells = sizes.map((one) => {
      const of = (name: Step): number =>
        valueOf(samples, { row: `${one}: ${ROWS[name]}`, side: 'kvs', figure }) ?? Number.NaN;
      const value = of(step) / (relative === undefined ? 1 : of('backup'));
      return Number.isNaN(value) ? '' : threeDigits(value);
    });
    return [label, ...cells];
  });
  return markdown([['one server without a memory limit', ...sizes], ...lines], 1);
}
