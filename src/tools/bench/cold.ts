// Reads and writes of records that are not in memory, on a disk that takes 1 ms for a read.
import { randomBytes, randomInt } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';

import { Latencies } from '../../cli/workload/latencies.js';
import { connect, type KvsClient } from '../../client/index.js';
import { internals } from '../../client/internal.js';
import { MemberState } from '../../core/view/view.js';
import type { LocalCluster } from '../harness/local-cluster.js';
import { SlowDisk } from '../harness/slow-disk.js';
import { cpuMs, type Figures } from './figures.js';
import { ONLY, type Runner, type Scenario } from './runner.js';
import type { Surroundings } from './system.js';

const SECONDS = 3;
const PROBE_EVERY_MS = 5;
/** Together, the sets are five times larger than the memory. Values of 1 KB stay in tables. */
const SETS = {
  large: { kind: 'hashed', records: 30_000, valueBytes: 4096 },
  small: { kind: 'hashed', records: 40_000, valueBytes: 1000 },
  ordered: { kind: 'ordered', records: 10_000, valueBytes: 4096 },
  causal: { kind: 'causal', records: 10_000, valueBytes: 4096 },
} as const;
type SetName = keyof typeof SETS;
const NOISE = randomBytes(2 ** 20);

interface Load {
  readonly row: string;
  readonly set: SetName;
  readonly callers: number;
  readonly call: (kvs: KvsClient, set: SetName, key: string) => Promise<unknown>;
  readonly isFast?: boolean;
}

const read: Load['call'] = async (kvs, set, key) => {
  if (!(await kvs.namespace(set).get(key))) throw new Error(`${key} is missing`);
};
const write: Load['call'] = (kvs, set, key) => {
  const { valueBytes } = SETS[set];
  const start = randomInt(NOISE.length - valueBytes);
  return kvs.namespace(set).set(key, NOISE.subarray(start, start + valueBytes));
};
const mixed: Load['call'] = (...all) => (randomInt(2) === 0 ? read : write)(...all);
const scan: Load['call'] = async (kvs, set, key) => {
  const keys = [];
  for await (const entry of kvs.namespace(set).scan({ prefix: key.slice(0, -1) }))
    keys.push(entry.key);
  if (keys.length !== 10) throw new Error(`a scan has found ${keys.length} of 10 keys`);
};

const LOADS: readonly Load[] = [
  { row: 'reads, 64 callers, no delay', set: 'large', callers: 64, call: read, isFast: true },
  { row: 'reads, 1 caller', set: 'large', callers: 1, call: read },
  { row: 'reads, 64 callers', set: 'large', callers: 64, call: read },
  { row: 'reads, 1,000 callers', set: 'large', callers: 1000, call: read },
  { row: 'scans of 10, 64 callers', set: 'large', callers: 64, call: scan },
  { row: 'ordered scans of 10, 64 callers', set: 'ordered', callers: 64, call: scan },
  { row: 'writes of 1 KB, 1,000 callers', set: 'small', callers: 1000, call: write },
  { row: 'mixed, 1,000 callers', set: 'large', callers: 1000, call: mixed },
  { row: 'ordered mixed, 1,000 callers', set: 'ordered', callers: 1000, call: mixed },
  { row: 'causal mixed, 1,000 callers', set: 'causal', callers: 1000, call: mixed },
];

export const COLD: Scenario = {
  title: 'A slow disk',
  rounds: 1,
  options: [ONLY],
  extentOf: () => `${SECONDS} s`,
  measure: (runner) => runner.within((surroundings) => measure(runner, surroundings)),
};

async function measure(runner: Runner, { create, directory, defer }: Surroundings): Promise<void> {
  const disk = new SlowDisk(directory);
  const cluster = create({ serverOptions: ['--memory', '64MiB'], place: disk.place });
  await cluster.start(3);
  await cluster.settled(3);
  const [kvs, other] = [await connect(cluster.clientOptions), await connect(cluster.clientOptions)];
  for (const client of [kvs, other]) defer(() => client.close({ timeoutMs: 0 }));
  const loads = LOADS.filter(({ row }) => runner.selects(row));
  for (const set of new Set(loads.map((load) => load.set).toReversed())) await fill(kvs, set);
  await other.set('hot', 'value');
  await cluster.settled(3);
  const faults = new Set<string>();
  internals(other).watchView(({ members, reason }) => {
    runner.note(`view: ${reason}`);
    for (const [server, { state }] of members) {
      if (state !== MemberState.Up) faults.add(`server ${server} was declared down`);
    }
  });
  for (const [round, side] of runner.inTurns(['kvs'])) {
    for (const load of loads) {
      disk.setDelayed(load.isFast !== true);
      const figures = await turn(load, { cluster, kvs, other, faults });
      runner.add({ row: load.row, side, round, figures, faults: [...faults] });
      faults.clear();
    }
  }
}

async function fill(kvs: KvsClient, set: SetName): Promise<void> {
  const { kind, records } = SETS[set];
  await kvs.admin.namespaces.create(set, { kind });
  let next = 0;
  const writeAll = async (): Promise<void> => {
    while (next < records) await write(kvs, set, keyOf(next++));
  };
  await Promise.all(Array.from({ length: 128 }, writeAll));
}

/** Meanwhile `other` reads one cached key and writes another. */
async function turn(
  { set, callers, call }: Load,
  {
    cluster,
    kvs,
    other,
    faults,
  }: { cluster: LocalCluster; kvs: KvsClient; other: KvsClient; faults: Set<string> },
): Promise<Figures> {
  const [calls, probes] = [new Latencies(), new Latencies()];
  const pids = cluster.servers.map(({ pid }) => pid);
  const [blockedBefore, cpuBeforeMs, beganMs] = [
    await blockingReads(cluster),
    cpuMs(pids),
    performance.now(),
  ];
  let failed = 0;
  const repeat = async (latencies: Latencies, work: () => Promise<unknown>, pauseMs = 0) => {
    for (let atMs = performance.now(); atMs < beganMs + 1000 * SECONDS; atMs = performance.now()) {
      try {
        await work();
        latencies.add(performance.now() - atMs);
      } catch (error) {
        if (++failed === 1) faults.add(String(error));
      }
      if (pauseMs > 0) await sleep(pauseMs);
    }
  };
  const callOne = () => call(kvs, set, keyOf(randomInt(SETS[set].records)));
  await Promise.all([
    ...Array.from({ length: callers }, () => repeat(calls, callOne)),
    repeat(probes, () => other.get('hot'), PROBE_EVERY_MS),
    repeat(probes, () => other.set('other', 'value'), PROBE_EVERY_MS),
  ]);
  return {
    perSecond: (1000 * calls.count) / (performance.now() - beganMs),
    p99Ms: calls.quantile(0.99),
    serverMicroseconds: (1000 * (cpuMs(pids) - cpuBeforeMs)) / calls.count,
    probeP50Ms: probes.quantile(0.5),
    probeP99Ms: probes.quantile(0.99),
    blockingReads: (await blockingReads(cluster)) - blockedBefore,
    failed,
  };
}

async function blockingReads({ servers }: LocalCluster): Promise<number> {
  let sum = 0;
  for (const { ports } of servers) {
    const page = await (await fetch(`http://${ports!.http}/metrics`)).text();
    sum += Number(/^kvs_blocking_reads_total (\d+)/m.exec(page)![1]);
  }
  return sum;
}

function keyOf(number: number): string {
  return String(number).padStart(8, '0');
}
