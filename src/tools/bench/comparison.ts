// Scenarios in which several clusters run at once, and get the same loads or events in turns.
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';

import { count } from '../../cli/output.js';
import { UPDATES } from '../../cli/workload/mix.js';
import { errorsOf, type Figures, figuresOf, quantile, threadsCpuMs } from './figures.js';
import { type KvsSystem, startKvs } from './kvs.js';
import { versionOf } from './machine.js';
import { startEtcd, startRedis, startValkey } from './peers.js';
import {
  ONLY,
  option,
  RECORDS_OPTION,
  type Runner,
  type Scenario,
  type Settings,
} from './runner.js';
import { SteadyLoad } from './steady-load.js';
import type { ClusterEvent, Load, Side, System } from './system.js';

export const RECORDS = 10_000;
/** Operations per second during events. */
const EVENT_RATE = 1000;
/** The row of clusters without load. It begins after `warmUps`, when the scrub rests. */
const IDLE = { row: 'idle', records: 100, warmUps: 5, turns: 2 } as const;
/** Many client processes need more warm-up, at a high rate, because each compiles its own code. */
const MANY_PROCESSES = { inFlight: 1024, warmUps: 3 } as const;
const MOST_LEAD_SECONDS = 2;
const PEERS = { etcd: startEtcd, redis: startRedis, valkey: startValkey } as const;

/** Each load or event is measured on each side. */
export interface Comparison {
  readonly title: string;
  /** The first side is compared with the others. */
  readonly sides: readonly Side[];
  /** Measured in this order, each with all of its rounds before the next one. */
  readonly loads?: readonly Load[];
  /** Happen in this order in each round, and leave the cluster with the servers that it had. */
  readonly events?: readonly ClusterEvent[];
  /** True if the row `IDLE` is measured before the loads. */
  readonly hasIdleRow?: boolean;
  /** The default of `--seconds`. Default 2. */
  readonly seconds?: number;
}

interface Options extends Settings {
  /** Measured time of a turn. */
  readonly seconds: number;
  /** Seconds of load before the first round, because JavaScript is compiled while it runs. */
  readonly warmUp: number;
  /** Upper bound for the number of records. */
  readonly records?: number;
  /** Directory of another built checkout. */
  readonly before?: string;
}

/** A side whose system runs. */
export interface Started<Running = System> {
  readonly side: Side;
  readonly system: Running;
}

export function comparison(compared: Comparison): Scenario<Options> {
  return {
    title: compared.title,
    options: [
      ...(compared.loads === undefined ? [] : [ONLY]),
      option('--seconds <n>', 'of a turn, or before an event', Number, compared.seconds ?? 2),
      option('--warm-up <seconds>', 'of each load, before its first round', Number, 8),
      RECORDS_OPTION,
      option('--before <directory>', 'compare the first side with another built checkout', String),
    ],
    extentOf: (settings) => extentOf(compared, settings),
    measure: (runner, settings) => measure(runner, compared, settings),
  };
}

/** States the number of records if all rows and sides have the same. */
function extentOf({ sides, loads }: Comparison, settings: Options): string {
  const turns = sides.flatMap((side) => (loads ?? [{}]).map((load) => ({ ...side, ...load })));
  const [records = 0, ...others] = new Set(turns.map((turn) => recordsOf(turn, settings)));
  const time = loads === undefined ? 'each event' : `${settings.seconds} s`;
  return others.length === 0 ? `${time} on ${count(records)} records` : time;
}

/**
 * Starts all sides and measures them in turns, because the speed of a machine changes from minute
 * to minute. Throws if a program is missing, or if a value is lost or stale.
 */
function measure(runner: Runner, compared: Comparison, settings: Options): Promise<void> {
  const { before } = settings;
  const { events = [], hasIdleRow = false } = compared;
  const now = { ...compared.sides[0]!, name: 'now' };
  const sides = before ? [now, { ...now, name: 'before', checkout: before }] : compared.sides;
  const loads = compared.loads?.filter(({ name }) => runner.selects(name)) ?? [];
  return runner.within(async (surroundings) => {
    if (loads.some(({ isUnary }) => isUnary)) runner.uses(`h2load ${versionOf('h2load')}`);
    const all: Started[] = [];
    for (const side of sides) {
      const around = {
        ...surroundings,
        directory: join(surroundings.directory, `side-${all.length}`),
      };
      mkdirSync(around.directory);
      const system = await (side.peer ? PEERS[side.peer](around) : startKvs(side, around));
      runner.uses(...system.versions);
      all.push({ side, system });
    }
    if (hasIdleRow && runner.selects(IDLE.row)) await measureIdle(runner, all, settings);
    await measureLoads(runner, all, loads, settings);
    const ofKvs = all.filter((one): one is Started<KvsSystem> => one.side.peer === undefined);
    if (events.length > 0) await measureEvents(runner, ofKvs, events, settings);
  });
}

/** Measures all sides at once, because they do not compete for the cores. */
async function measureIdle(
  runner: Runner,
  all: readonly Started[],
  { rounds, seconds, warmUp }: Options,
): Promise<void> {
  for (const { system } of all) await system.fill(UPDATES, IDLE.records);
  await pause(IDLE.warmUps * warmUp * 1000);
  const used = () =>
    all.map(({ system }) => threadsCpuMs(system.servers()) / system.servers().length);
  for (let round = 1; round <= rounds; round += 1) {
    const [before, beganMs] = [used(), performance.now()];
    await pause(IDLE.turns * seconds * 1000);
    for (const [at, after] of used().entries()) {
      const idleMsPerSecond = (1000 * (after - before[at]!)) / (performance.now() - beganMs);
      runner.add({ row: IDLE.row, side: all[at]!.side.name, round, figures: { idleMsPerSecond } });
    }
  }
}

export async function measureLoads(
  runner: Runner,
  all: readonly Started[],
  loads: readonly Load[],
  settings: Options,
): Promise<void> {
  const { seconds } = settings;
  const filled = new Map<Side, { valueBytes: number; records: number }>();
  for (const load of loads) {
    const { valueBytes } = load.mix;
    const warmUp = settings.warmUp * (load.warmUps ?? 1);
    const serving = all.filter(({ side, system }) => {
      return system.serves(load) && (load.sides?.includes(side.name) ?? true);
    });
    const turnOf = (side: Side) => {
      const records = recordsOf({ ...side, ...load }, settings);
      // The lead absorbs the work that the previous side has left, such as compaction.
      return { ...load, records, seconds, leadSeconds: Math.min(MOST_LEAD_SECONDS, seconds / 2) };
    };
    for (const { side, system } of serving) {
      const records = Math.max(recordsOf(side, settings), turnOf(side).records);
      const has = filled.get(side);
      if (load.startsEmpty) await system.clear?.();
      if (load.startsEmpty || has?.valueBytes !== valueBytes || has.records < records) {
        await system.fill(load.mix, records);
        filled.set(side, { valueBytes, records });
      }
    }
    for (const { system } of load.startsRested ? serving : []) await system.rest?.();
    for (const { side, system } of serving) {
      const runsJavaScript = side.peer === undefined || side.peer === 'valkey';
      if (!runsJavaScript || warmUp === 0) continue;
      const turn = { ...turnOf(side), seconds: warmUp, leadSeconds: 0 };
      if (load.processes !== undefined) {
        const { inFlight, warmUps } = MANY_PROCESSES;
        await system.load({ ...turn, inFlight, seconds: warmUps * warmUp });
      }
      const [error] = errorsOf(await system.load(turn));
      if (error !== undefined) throw new Error(`warm-up of ${load.name}; ${side.name}: ${error}`);
    }
    for (const [round, { side, system }] of runner.inTurns(serving)) {
      const reports = await system.load(turnOf(side));
      const [figures, faults] = [figuresOf(reports), errorsOf(reports)];
      runner.add({ row: load.name, side: side.name, round, figures, faults });
    }
  }
}

async function measureEvents(
  runner: Runner,
  all: readonly Started<KvsSystem>[],
  events: readonly ClusterEvent[],
  settings: Options,
): Promise<void> {
  const loaded = all.map(({ side, system }) => {
    const load = new SteadyLoad(system.client, recordsOf(side, settings), EVENT_RATE);
    return { side, system, load };
  });
  for (const { load } of loaded) {
    await load.fill();
    load.start();
    await pause(settings.warmUp * 1000);
    await load.stop();
  }
  for (const [round, { side, system, load }] of runner.inTurns(loaded)) {
    for (const { name, happen } of events) {
      const figures = await during(load, settings, () => happen(system.cluster, system.client));
      runner.add({ row: name, side: side.name, round, figures, faults: load.failures.slice(0, 1) });
    }
  }
  for (const { load } of loaded) {
    await load.verify();
    const { stale } = load;
    if (stale.length > 0) throw new Error(`${stale.length} lost or stale values: ${stale[0]}`);
  }
}

/** Measures the operations that are in flight during an event. */
async function during(
  load: SteadyLoad,
  settings: Options,
  happen: () => Promise<unknown>,
): Promise<Figures> {
  load.samples.length = 0;
  load.failures.length = 0;
  load.start();
  await pause(settings.seconds * 1000);
  const beganMs = performance.now();
  let endedMs = beganMs;
  try {
    await happen();
    endedMs = performance.now();
  } finally {
    await load.stop();
  }
  const times = load.samples
    .filter(({ startMs, ms }) => startMs + ms >= beganMs)
    .map(({ ms }) => ms);
  return {
    seconds: (endedMs - beganMs) / 1000,
    p50Ms: quantile(times, 0.5),
    p99Ms: quantile(times, 0.99),
    longestMs: quantile(times, 1),
    failed: load.failures.length,
  };
}

function recordsOf({ records = RECORDS }: Side, settings: Options): number {
  return Math.min(records, settings.records ?? records);
}
