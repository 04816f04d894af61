// BullMQ on kvs, PostgreSQL and Valkey. Each turn has a new queue, and runs all of its jobs.
import { createRequire } from 'node:module';
import process from 'node:process';
import { setTimeout as pause } from 'node:timers/promises';

import { ClientProcess } from '../harness/client-process.js';
import type { Target, Task, Work } from './bullmq-process.js';
import { cpuMs, type Figures, quantile } from './figures.js';
import { startKvs } from './kvs.js';
import { versionOf } from './machine.js';
import { startReplicated } from './peers.js';
import { startPostgres } from './postgres.js';
import { ONLY, option, type Scenario } from './runner.js';
import type { Surroundings } from './system.js';
import { untilIdle } from './usage.js';
import { installValkeyClient, PACKAGES, versionOfPackage } from './valkey-client/store.js';

const PROGRAM = new URL('bullmq-process.js', import.meta.url);
const ROWS = [
  { row: 'jobs, 1 worker process', processes: 1, hasBacklog: true },
  { row: 'jobs, 4 worker processes', processes: 4, hasBacklog: true },
  { row: 'from `add` to the start of a job', processes: 1, hasBacklog: false },
] as const;
/** A backlog is sized for the last measured rate, but at least for this one, jobs/s. */
const LEAST_RATE = 1000;
/** The durations of the turns that do not count, as multiples of `--seconds`. */
const WARM_UPS = { backlog: [1, 2], trickle: [0.5] } as const;
/** This share of a backlog at each end does not count, because not all loops are busy then. */
const EDGE = 0.1;
const POLL_MS = 100;
/** The remaining jobs are lost if none completes for this time. */
const LOST_MS = 30_000;

interface Backend {
  readonly side: string;
  readonly target: Target;
  pids(): number[];
  /** Prepares the server for a new backlog. */
  afterFill?(): Promise<void>;
}

type Turn = (
  row: (typeof ROWS)[number],
  seconds: number,
) => Promise<{ figures: Figures; faults: string[] }>;

export const BULLMQ: Scenario<{ seconds: number }> = {
  title: 'BullMQ beside PostgreSQL and Valkey',
  options: [option('--seconds <n>', 'approximate duration of a turn', Number, 2), ONLY],
  extentOf: ({ seconds }) => `about ${seconds} s`,
  measure: (runner, { seconds }) =>
    runner.within(async (surroundings) => {
      runner.uses(`PostgreSQL ${versionOf('postgres')}`, `Valkey ${versionOf('valkey-server')}`);
      await installValkeyClient();
      const { version } = createRequire(import.meta.url)('bullmq/package.json');
      runner.uses(`bullmq ${version}`, versionOfPackage('pg'), versionOfPackage('ioredis'));
      // BullMQ requires `pg` and `ioredis` in the child processes.
      process.env['NODE_PATH'] = PACKAGES;
      const sides = (await startBackends(surroundings)).map((backend) => {
        return [backend.side, turnsOf(backend, surroundings)] as const;
      });
      for (const load of ROWS.filter(({ row }) => runner.selects(row))) {
        for (const [side, turn] of sides) {
          for (const share of WARM_UPS[load.hasBacklog ? 'backlog' : 'trickle']) {
            const { faults } = await turn(load, share * seconds);
            for (const fault of faults) runner.fail(`${load.row}; ${side}, warm-up: ${fault}`);
          }
        }
        for (const [round, [side, turn]] of runner.inTurns(sides)) {
          runner.add({ row: load.row, side, round, ...(await turn(load, seconds)) });
        }
      }
    }),
};

async function startBackends(surroundings: Surroundings): Promise<Backend[]> {
  const { cluster, pids } = await startKvs({ name: 'kvs' }, surroundings);
  const postgres = await startPostgres(surroundings);
  const valkey = await startReplicated('valkey-server', surroundings);
  return [
    { side: 'kvs', target: { backend: 'kvs', connection: cluster.clientOptions }, pids },
    {
      side: 'PostgreSQL',
      target: { backend: 'postgres', connection: { ...postgres.connection, migrate: true } },
      pids: postgres.pids,
      // A turn is too short for autovacuum, and the planner needs its statistics.
      afterFill: () => postgres.query('VACUUM ANALYZE'),
    },
    {
      side: 'Valkey',
      target: { backend: 'redis', connection: { host: '127.0.0.1', port: valkey.master } },
      pids: () => valkey.pids,
    },
  ];
}

function turnsOf(backend: Backend, { defer }: Surroundings): Turn {
  // The processes stay from turn to turn, because a new one has to compile its JavaScript again.
  const all: ClientProcess<Task>[] = [];
  const processAt = (index: number) => (all[index] ??= new ClientProcess(PROGRAM));
  defer(() => Promise.all(all.map((one) => one.kill())));
  let [turns, rate] = [0, 0];
  return async ({ processes, hasBacklog }, seconds) => {
    const queue = { target: backend.target, name: `turn-${++turns}` };
    const producer = processAt(0);
    const workers = Array.from({ length: processes }, (_, index) => processAt(index + 1));
    const askAll = <T>(task: Task) => Promise.all(workers.map((one) => one.ask<T>(task)));
    const used = () => ({
      serverMs: cpuMs(backend.pids(), { withChildren: true }),
      workerMs: cpuMs(workers.map(({ pid }) => pid)),
    });

    let jobs = hasBacklog ? Math.ceil(Math.max(rate || 0, LEAST_RATE) * seconds) : 0;
    await producer.ask({ type: 'fill', ...queue, jobs });
    await backend.afterFill?.();
    await askAll({ type: 'open', ...queue });
    await untilIdle(backend);
    const before = used();
    await askAll({ type: 'run' });
    if (!hasBacklog) jobs = await producer.ask({ type: 'trickle', ...queue, seconds });
    const completed = await untilCompleted(jobs, () => askAll({ type: 'count' }));
    const after = used();
    const works = await askAll<Work>({ type: 'close' });
    await untilIdle(backend);

    const runs = works.flatMap((work) => work.runs);
    const faults = [...new Set(works.flatMap(({ errors }) => errors))];
    const distinct = new Set(runs.map(({ index }) => index)).size;
    if ([distinct, runs.length, completed].some((count) => count !== jobs)) {
      faults.push(`of ${jobs} jobs, ${distinct} ran ${runs.length} times; ${completed} completed`);
    }
    if (!hasBacklog) {
      const waits = runs.map(({ addedMs, startedMs }) => startedMs - addedMs);
      return { figures: { p50Ms: quantile(waits, 0.5), p99Ms: quantile(waits, 0.99) }, faults };
    }
    const starts = runs.map(({ startedMs }) => startedMs);
    rate = (1000 * (1 - 2 * EDGE) * jobs) / (quantile(starts, 1 - EDGE) - quantile(starts, EDGE));
    const serverMicroseconds = (1000 * (after.serverMs - before.serverMs)) / jobs;
    const clientMicroseconds = (1000 * (after.workerMs - before.workerMs)) / jobs;
    return { figures: { perSecond: rate, serverMicroseconds, clientMicroseconds }, faults };
  };
}

/** Returns the number of completed jobs, when it has reached `jobs` or no longer grows. */
async function untilCompleted(jobs: number, counts: () => Promise<number[]>): Promise<number> {
  let completed = 0;
  for (let quietMs = 0; completed < jobs && quietMs < LOST_MS;) {
    await pause(POLL_MS);
    const sum = (await counts()).reduce((one, other) => one + other);
    [quietMs, completed] = [sum > completed ? 0 : quietMs + POLL_MS, sum];
  }
  return completed;
}
