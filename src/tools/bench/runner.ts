import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';

import { UPDATES } from '../../cli/workload/mix.js';
import { withClusters } from '../harness/temporary-clusters.js';
import { type Figures, figuresOf, quantile, type Report, threadsCpuMs } from './figures.js';
import { type KvsSystem, startKvs } from './kvs.js';
import { occasionOf, versionOf } from './machine.js';
import { startEtcd, startRedis, startValkey } from './peers.js';
import type { ClusterEvent, Load, Scenario, Side, Surroundings, System } from './scenario.js';
import { SteadyLoad } from './steady-load.js';

export const RECORDS = 10_000;
/** Operations per second during events. */
export const EVENT_RATE = 1000;
/** The row of clusters without load. It begins after `warmUps`, when the scrub rests. */
export const IDLE = { row: 'idle', records: 100, warmUps: 5, turns: 2 } as const;
/** Many client processes need more warm-up, at a high rate, because each compiles its own code. */
const MANY_PROCESSES = { inFlight: 1024, warmUps: 3 } as const;
const PEERS = { etcd: startEtcd, redis: startRedis, valkey: startValkey } as const;

export interface Settings {
  readonly rounds: number;
  /** Measured time of a turn. */
  readonly seconds: number;
  /** Seconds of load before the first round, because JavaScript is compiled while it runs. */
  readonly warmUp: number;
  /** Upper bound for the number of records. */
  readonly records?: number;
}

/** One turn of one side. `row`: the name of the load or the event. */
export interface Sample {
  readonly row: string;
  readonly side: string;
  readonly round: number;
  readonly figures: Figures;
}

/** The results of one scenario. */
export interface Measured {
  /** Date, commit, versions and machine. */
  readonly occasion: string;
  readonly rounds: number;
  readonly seconds: number;
  readonly samples: readonly Sample[];
}

/** A side whose system runs. */
export interface Started<Running = System> {
  readonly side: Side;
  readonly system: Running;
}

/** Receives each sample, with the first error of its turn, or ''. */
type OnSample = (sample: Sample, error: string) => void;

/**
 * Starts all sides of a scenario and measures them in turns, because the speed of a machine changes
 * from minute to minute. Throws if a program is missing, or if a value is lost or stale.
 */
export function measure(
  scenario: Scenario,
  settings: Settings,
  onSample: OnSample,
): Promise<Measured> {
  const { sides, loads = [], events = [] } = scenario;
  const versions = loads.some(({ isUnary }) => isUnary) ? [`h2load ${versionOf('h2load')}`] : [];
  const samples: Sample[] = [];
  const keep: OnSample = (sample, error) => {
    samples.push(sample);
    onSample(sample, error);
  };
  return withSurroundings(async (surroundings) => {
    const all: Started[] = [];
    for (const side of sides) {
      const around = {
        ...surroundings,
        directory: join(surroundings.directory, `side-${all.length}`),
      };
      mkdirSync(around.directory);
      const system = await (side.peer ? PEERS[side.peer](around) : startKvs(side, around));
      all.push({ side, system });
    }
    const peers = new Set(all.flatMap(({ system }) => system.versions));
    const occasion = occasionOf([...peers, ...versions]);
    if (scenario.hasIdleRow === true) await measureIdle(all, settings, keep);
    await measureLoads(all, loads, settings, keep);
    const ofKvs = all.filter((one): one is Started<KvsSystem> => one.side.peer === undefined);
    if (events.length > 0) await measureEvents(ofKvs, events, settings, keep);
    return { occasion, rounds: settings.rounds, seconds: settings.seconds, samples };
  });
}

/**
 * Runs `work`, then stops the systems that it has started and removes their data. With `onKept` the
 * data stays, and `onKept` receives its directory.
 */
export function withSurroundings<T>(
  work: (surroundings: Surroundings) => Promise<T>,
  onKept?: (directory: string) => void,
): Promise<T> {
  return withClusters(
    async (create, directory) => {
      const cleanups: (() => unknown)[] = [];
      try {
        return await work({
          create,
          directory,
          defer: (cleanup) => void cleanups.unshift(cleanup),
        });
      } finally {
        for (const cleanup of cleanups) await cleanup();
      }
    },
    onKept,
    onKept !== undefined,
  );
}

/** Measures all sides at once, because they do not compete for the cores. */
async function measureIdle(
  all: readonly Started[],
  { rounds, seconds, warmUp }: Settings,
  onSample: OnSample,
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
      onSample(
        { row: IDLE.row, side: all[at]!.side.name, round, figures: { idleMsPerSecond } },
        '',
      );
    }
  }
}

export async function measureLoads(
  all: readonly Started[],
  loads: readonly Load[],
  settings: Settings,
  onSample: OnSample,
): Promise<void> {
  const { rounds, seconds } = settings;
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
      return { ...load, records, seconds, leadSeconds: seconds / 2 };
    };
    for (const { side, system } of serving) {
      const records = Math.max(recordsOf(side, settings), turnOf(side).records);
      const has = filled.get(side);
      if (has?.valueBytes !== valueBytes || has.records < records) {
        await system.fill(load.mix, records);
        filled.set(side, { valueBytes, records });
      }
      const runsJavaScript = side.peer === undefined || side.peer === 'valkey';
      if (!runsJavaScript || warmUp === 0) continue;
      const turn = { ...turnOf(side), seconds: warmUp, leadSeconds: 0 };
      if (load.processes !== undefined) {
        const { inFlight, warmUps } = MANY_PROCESSES;
        await system.load({ ...turn, inFlight, seconds: warmUps * warmUp });
      }
      const error = errorOf(await system.load(turn));
      if (error !== '') throw new Error(`warm-up of ${load.name}; ${side.name}: ${error}`);
    }
    for (const [round, { side, system }] of inTurns(serving, rounds)) {
      const reports = await system.load(turnOf(side));
      const error = errorOf(reports);
      onSample({ row: load.name, side: side.name, round, figures: figuresOf(reports) }, error);
    }
  }
}

function errorOf(reports: readonly Report[]): string {
  return reports.find(({ errors }) => errors > 0)?.firstError ?? '';
}

async function measureEvents(
  all: readonly Started<KvsSystem>[],
  events: readonly ClusterEvent[],
  settings: Settings,
  onSample: OnSample,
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
  for (const [round, { side, system, load }] of inTurns(loaded, settings.rounds)) {
    for (const { name, happen } of events) {
      const figures = await during(load, settings, () => happen(system.cluster, system.client));
      onSample({ row: name, side: side.name, round, figures }, load.failures[0] ?? '');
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
  settings: Settings,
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

/** Yields each round with each side. The order alternates, so that no side is always the first. */
export function* inTurns<T>(sides: readonly T[], rounds: number): Generator<[number, T]> {
  for (let round = 1; round <= rounds; round += 1) {
    for (const side of round % 2 === 1 ? sides : sides.toReversed()) yield [round, side];
  }
}

function recordsOf({ records = RECORDS }: Side, settings: Settings): number {
  return Math.min(records, settings.records ?? records);
}
