// Peak throughput by the number of servers. Each event loop gets the same part of a core, so that
// one machine stands for several. The other threads have no limit, because a larger machine has
// more cores for them, but no faster loop.
import { setTimeout as sleep } from 'node:timers/promises';

import { wholeNumber } from '../../cli/options.js';
import { count } from '../../cli/output.js';
import type { Mix } from '../../cli/workload/mix.js';
import { internals } from '../../client/internal.js';
import { isSlow } from '../../core/view/slow-members.js';
import { isUp } from '../../core/view/view.js';
import { CpuCell } from '../harness/cpu-cell.js';
import { errorsOf, figuresOf, loopCpuMs } from './figures.js';
import { type KvsSystem, startKvs } from './kvs.js';
import { READ, transactions, WRITE } from './mixes.js';
import { namesIn, type Sample } from './results.js';
import { ONLY, option, type Runner, type Scenario, type Settings } from './runner.js';
import type { Surroundings } from './system.js';
import { markdown, ratioText } from './tables.js';

/** `cores`: the limit of each loop. `warmUp`: its share of the warm-up. */
interface Row {
  readonly row: string;
  readonly mix: Mix;
  readonly cores: number;
  readonly warmUp: number;
}

const TAGGED: Mix = { ...transactions(2), hasTags: true };
const WRITES: readonly Row[] = [
  { row: 'set', mix: WRITE, cores: 0.15, warmUp: 0.25 },
  { row: 'setr of random keys', mix: transactions(2), cores: 0.15, warmUp: 0.5 },
  { row: 'setr with a hash tag', mix: TAGGED, cores: 0.15, warmUp: 0.2 },
];
/** With a higher limit, the clients could not saturate six servers. */
const READS: Row = { row: 'get, shared role', mix: READ, cores: 0.1, warmUp: 0.05 };

/** Callers for each server. With fewer, the rate would show the size of batches, not a capacity. */
const CALLERS = 1024;
/** Small batches run the code of each message often, and large ones that of each operation. */
const WARM_UP_CALLERS = [16, 256];
/** Load before a turn is measured, in which the queues fill. */
const LEAD_SECONDS = 1.5;
/** Reads need no long turn, because no write-back falls into it. */
const READ_SECONDS = 3;
/** A team shares the role of its primary after 30 s of saturation. */
const SHARING = { seconds: 35, attempts: 3 } as const;

interface Options extends Settings {
  readonly servers: readonly number[];
  readonly seconds: number;
  readonly warmUp: number;
  readonly records: number;
}

export const SCALE_OUT: Scenario<Options> = {
  title: 'Throughput by the number of servers',
  options: [
    option('--servers <list>', 'sizes of the clusters', sizesOf, [3, 4, 6]),
    // A shorter turn may miss the bursts in which servers write to their storage engine.
    option('--seconds <n>', 'of a turn of writes', Number, 8),
    option('--warm-up <seconds>', 'for each server of a cluster, without the limit', Number, 7),
    // Three times what a server collects before it writes to its storage engine.
    option('--records <n>', 'records for each server', wholeNumber(100, 2 ** 31), 40_000),
    ONLY,
  ],
  statedOptions: ['seconds', 'warmUp', 'records'],
  extentOf: ({ seconds, records, warmUp }) =>
    `${seconds} s, with ${count(records)} records and ${warmUp} s of warm-up for each server`,
  summaryOf,
  async measure(runner, settings) {
    // Without the permission, the run ends here.
    new CpuCell('trial').remove();
    await runner.within((around) => measureSizes(runner, around, settings));
  },
};

function sizesOf(list: string): number[] {
  return list.split(',').map((size) => wholeNumber(1, 100)(size));
}

/** The clusters take turns in each row, because the speed of a machine drifts within minutes. */
async function measureSizes(
  runner: Runner,
  around: Surroundings,
  { servers: sizes, seconds, warmUp, records }: Options,
): Promise<void> {
  const rows = [...WRITES, READS].filter(({ row }) => runner.selects(row));
  const clusters: LimitedCluster[] = [];
  for (const servers of sizes) {
    const cluster = await LimitedCluster.start(runner, around, servers, records * servers);
    await cluster.prepare(rows, warmUp * servers);
    clusters.push(cluster);
  }
  // The reads come last, because writes would run on the additional logs.
  for (const row of rows) {
    if (row === READS) for (const cluster of clusters) await cluster.shareRoles();
    for (const [round, cluster] of runner.inTurns(clusters)) {
      await cluster.measure(row, round, row === READS ? READ_SECONDS : seconds);
    }
  }
}

/** A cluster whose servers have their event loops in control groups. The view leader is in none. */
class LimitedCluster {
  private readonly side: string;
  private readonly takeViews: ReturnType<typeof watchViews>;

  private constructor(
    private readonly runner: Runner,
    private readonly system: KvsSystem,
    private readonly cells: readonly CpuCell[],
    private readonly records: number,
  ) {
    this.side = `${cells.length} servers`;
    this.takeViews = watchViews(system);
  }

  static async start(runner: Runner, around: Surroundings, servers: number, records: number) {
    const cells = Array.from({ length: servers }, (_, at) => new CpuCell(`${at}-of-${servers}`));
    const create: Surroundings['create'] = (options) => {
      // The scrub comes in bursts, which would use up a small limit during a turn.
      const cluster = around.create({ ...options, serverOptions: ['--scrub-interval', '1h'] });
      around.defer(async () => {
        await cluster.killAll();
        for (const cell of cells) cell.remove();
      });
      return cluster;
    };
    const side = { name: 'kvs', servers, clientOptions: { hasDefaultTimeout: true } };
    const system = await startKvs(side, { ...around, create });
    return new LimitedCluster(runner, system, cells, records);
  }

  /** Fills and warms up without the limit, under which compiling would take minutes. */
  async prepare(rows: readonly Row[], seconds: number): Promise<void> {
    const { system, cells, records } = this;
    const withKeys = new Set(rows.map(({ mix }) => (mix === TAGGED ? mix : WRITE)));
    for (const mix of withKeys) await system.fill(mix, records);
    for (const callers of WARM_UP_CALLERS) {
      for (const { mix, warmUp } of rows) {
        await this.unmeasured(mix, callers, (warmUp * seconds) / WARM_UP_CALLERS.length);
      }
    }
    await system.cluster.settled(cells.length);
    for (const [at, pid] of system.servers().entries()) cells[at]!.take(pid);
  }

  /** Saturates the primaries with reads until every server is one. */
  async shareRoles(): Promise<void> {
    const { system, cells } = this;
    for (const cell of cells) cell.limit(READS.cores);
    for (let attempts = 0; ; attempts += 1) {
      const { logs } = await internals(system.client).view();
      const primaries = new Set(Array.from(logs.values(), ({ replicas }) => replicas[0]));
      if (primaries.size === cells.length) return;
      if (attempts === SHARING.attempts) throw new Error('a team has not shared its role');
      await this.unmeasured(READ, CALLERS, SHARING.seconds);
    }
  }

  async measure({ row, mix, cores }: Row, round: number, seconds: number): Promise<void> {
    for (const cell of this.cells) cell.limit(cores);
    const [{ figures, faults }, used] = await Promise.all([
      this.load(mix, CALLERS, seconds, LEAD_SECONDS),
      sleep(1000 * LEAD_SECONDS).then(() => coresOfLoops(this.system.servers(), seconds)),
    ]);
    const loopMicroseconds = (1e6 * used.reduce((sum, one) => sum + one)) / figures.perSecond!;
    const loops = { loopMicroseconds, loopPercent: (100 * Math.max(...used)) / cores };
    this.runner.add({ row, side: this.side, round, figures: { ...figures, ...loops }, faults });
  }

  private async unmeasured(mix: Mix, callers: number, seconds: number): Promise<void> {
    const { faults } = await this.load(mix, callers, seconds, 0);
    for (const fault of faults) this.runner.fail(`warm-up; ${this.side}: ${fault}`);
  }

  /** Two processes have their own connections, so that the calls do not move in one convoy. */
  private async load(mix: Mix, callers: number, seconds: number, leadSeconds: number) {
    const { side: name, records, cells } = this;
    const turn = { name, mix, records, seconds, leadSeconds, processes: 2 };
    const reports = await this.system.load({ ...turn, inFlight: callers * cells.length });
    const { epochs, marks } = this.takeViews();
    return { figures: { ...figuresOf(reports), epochs }, faults: [...errorsOf(reports), ...marks] };
  }
}

/** Resolves to the part of a core that the main thread of each process uses during `seconds`. */
async function coresOfLoops(pids: readonly number[], seconds: number): Promise<number[]> {
  const [before, beganMs] = [pids.map(loopCpuMs), performance.now()];
  await sleep(1000 * seconds);
  return pids.map((pid, at) => (loopCpuMs(pid) - before[at]!) / (performance.now() - beganMs));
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

function summaryOf(samples: readonly Sample[]): string | undefined {
  const [first = '', ...sides] = namesIn(samples, 'side');
  if (sides.length === 0) return undefined;
  const lines = namesIn(samples, 'row').map((row) => {
    const cells = sides.map((side) => ({ row, side, figure: 'perSecond' as const }));
    return [row, ...cells.map((cell) => ratioText(samples, cell, first))];
  });
  return markdown([[`peak rate ÷ ${first}`, ...sides], ...lines], 1);
}
