// Throughput by the number of servers. Each server gets the same share of a core, so that one
// machine stands for several.
import { wholeNumber } from '../../cli/options.js';
import { count } from '../../cli/output.js';
import type { Mix } from '../../cli/workload/mix.js';
import { internals } from '../../client/internal.js';
import { isSlow } from '../../core/view/slow-members.js';
import { isUp } from '../../core/view/view.js';
import { CpuCell } from '../harness/cpu-cell.js';
import type { Place } from '../harness/local-cluster.js';
import { errorsOf, figuresOf, ratiosText } from './figures.js';
import { type KvsSystem, startKvs } from './kvs.js';
import { READ, transactions, WRITE } from './mixes.js';
import { namesIn, type Sample, valueOf } from './results.js';
import { option, type Runner, type Scenario, type Settings } from './runner.js';
import type { Surroundings } from './system.js';
import { markdown } from './tables.js';

const CORES = 0.25;
const MIXES = { set: WRITE, get: READ, setr: transactions(2) } as const;

/** `callers`: for each server. Kubernetes enforces CPU limits in periods of 100 ms. */
const SHORT = { name: 'period 10 ms', periodMs: 10, callers: 64 };
const LONG = { name: 'period 100 ms', periodMs: 100, callers: 64 };
const CROWDED = { name: 'period 100 ms, 16 times the callers', periodMs: 100, callers: 1024 };
type Condition = typeof SHORT;
/** Load before a turn is measured, in which the queues fill. */
const LEAD_SECONDS = 1;

/**
 * Shares of the warm-up. Transactions have the most code to compile. The mixes repeat, because
 * a new kind of operation makes V8 discard code that it has optimised for the others.
 */
const WARM_UP = [
  { ...LONG, mix: MIXES.set, share: 0.1 },
  { ...LONG, mix: MIXES.get, share: 0.05 },
  { ...LONG, mix: MIXES.setr, share: 0.3 },
  ...Object.values(MIXES).map((mix) => ({ ...CROWDED, mix, share: 0.05 })),
  { ...LONG, mix: MIXES.setr, share: 0.2 },
  { ...LONG, mix: MIXES.get, share: 0.05 },
  { ...LONG, mix: MIXES.set, share: 0.15 },
];

interface Options extends Settings {
  readonly servers: readonly number[];
  readonly seconds: number;
  readonly warmUp: number;
  readonly records: number;
}

export const SCALE_OUT: Scenario<Options> = {
  title: 'Throughput by the number of servers',
  options: [
    option('--servers <list>', 'sizes of the clusters', sizesOf, [3, 4, 5, 6]),
    // A shorter turn may miss the bursts in which servers write to their storage engine.
    option('--seconds <n>', 'of a turn', Number, 8),
    option('--warm-up <seconds>', 'for each server of a cluster, without the limit', Number, 15),
    option('--records <n>', 'number of records', wholeNumber(100, 2 ** 31), 50_000),
  ],
  statedOptions: ['seconds', 'warmUp', 'records'],
  extentOf: ({ seconds, records, warmUp }) =>
    `${seconds} s on ${count(records)} records, after ${warmUp} s of warm-up for each server`,
  summaryOf,
  async measure(runner, settings) {
    // Without the permission, the run ends here.
    new CpuCell('trial').remove();
    // One cluster runs at a time, because idle ones would take CPU time from it.
    for (const servers of settings.servers) {
      await runner.attempt(`${servers} servers`, () => {
        return runner.within((around) => measureSize(runner, around, servers, settings));
      });
    }
  },
};

function sizesOf(list: string): number[] {
  return list.split(',').map((size) => wholeNumber(1, 100)(size));
}

function rowOf(operation: string, { name }: Condition): string {
  return `${operation}, ${name}`;
}

async function measureSize(
  runner: Runner,
  around: Surroundings,
  servers: number,
  { rounds, seconds, warmUp, records }: Options,
): Promise<void> {
  const side = `${servers} servers`;
  const { system, cells } = await startInCells(servers, around);
  const takeViews = watchViews(system);
  const load = async (mix: Mix, callers: number, forSeconds: number, leadSeconds = 0) => {
    const turn = { name: side, mix, records, inFlight: callers * servers, leadSeconds };
    const reports = await system.load({ ...turn, seconds: forSeconds });
    const { epochs, marks } = takeViews();
    return { figures: { ...figuresOf(reports), epochs }, faults: [...errorsOf(reports), ...marks] };
  };
  await system.fill(WRITE, records);
  // Under the limit, the threads of the compiler would use up the quota.
  runner.note(`${side}: warming up for ${warmUp * servers} s`);
  for (const { mix, callers, share } of WARM_UP) {
    const { faults } = await load(mix, callers, share * warmUp * servers);
    for (const fault of faults) runner.fail(`warm-up; ${side}: ${fault}`);
  }
  await system.cluster.settled(servers);
  for (let round = 1; round <= rounds; round += 1) {
    for (const [operation, mix] of Object.entries(MIXES)) {
      for (const condition of [SHORT, LONG, CROWDED]) {
        for (const cell of cells) cell.limit(CORES, condition.periodMs);
        const measured = await load(mix, condition.callers, seconds, LEAD_SECONDS);
        runner.add({ row: rowOf(operation, condition), side, round, ...measured });
      }
    }
  }
}

/** Starts each server in a control group of its own. The view leader is in none. */
async function startInCells(servers: number, around: Surroundings) {
  const cells: CpuCell[] = [];
  const place = (name: string): Place => {
    const cell = name.startsWith('server') ? new CpuCell(`${name}-of-${servers}`) : null;
    if (cell !== null) cells.push(cell);
    return { prefix: cell?.prefix ?? [], host: '127.0.0.1' };
  };
  const create: Surroundings['create'] = (options) => {
    const cluster = around.create({ ...options, place });
    around.defer(async () => {
      await cluster.killAll();
      for (const cell of cells) cell.remove();
    });
    return cluster;
  };
  const side = { name: 'kvs', servers, clientOptions: { hasDefaultTimeout: true } };
  return { system: await startKvs(side, { ...around, create }), cells };
}

/** Returns a function that reports the epochs and the slow or down servers since its last call. */
function watchViews({ client }: KvsSystem): () => { epochs: number; marks: string[] } {
  let [reported, newest] = [0, 0];
  const marks = new Set<string>();
  internals(client).watchView((view) => {
    newest = view.epoch;
    reported ||= newest;
    for (const server of view.members.keys()) {
      if (!isUp(view, server)) marks.add(`server ${server} was marked down`);
      else if (isSlow(view, server)) marks.add(`server ${server} was marked slow`);
    }
  });
  return () => {
    const news = { epochs: newest - reported, marks: [...marks] };
    reported = newest;
    marks.clear();
    return news;
  };
}

/** Divides medians, because the rounds of different clusters do not run at the same time. */
function summaryOf(samples: readonly Sample[]): string {
  const sides = namesIn(samples, 'side');
  const [first = ''] = sides;
  const rate = (operation: string, condition: Condition, side: string): number => {
    return valueOf(samples, { row: rowOf(operation, condition), side, figure: 'perSecond' }) ?? NaN;
  };
  const lines = [['ratio of throughput', ...sides]];
  const add = (name: string, ratio: (side: string) => number): void => {
    lines.push([name, ...sides.map((side) => ratiosText([ratio(side)].filter(Number.isFinite)))]);
  };
  for (const at of [SHORT, LONG]) {
    for (const name of ['set', 'get']) {
      add(`${name} ÷ ${first}, ${at.name}`, (side) => rate(name, at, side) / rate(name, at, first));
    }
    add(`setr ÷ set, ${at.name}`, (side) => rate('setr', at, side) / rate('set', at, side));
  }
  for (const name of Object.keys(MIXES)) {
    add(`${name}, 16 times the callers ÷ the best rate, ${LONG.name}`, (side) => {
      const crowded = rate(name, CROWDED, side);
      return crowded / Math.max(crowded, rate(name, LONG, side));
    });
  }
  return markdown(lines, 1);
}
