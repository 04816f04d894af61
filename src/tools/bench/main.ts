import { availableParallelism } from 'node:os';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

import { Command } from 'commander';

import { MemoryCell } from '../harness/memory-cell.js';
import type { LocalCluster, LocalClusterOptions, Place } from '../harness/local-cluster.js';
import { parseSize, wholeNumber } from '../../cli/options.js';
import { connect, type KvsClient } from '../../client/index.js';
import { exitOnInterrupt, withClusters } from '../harness/temporary-clusters.js';
import { DOCS } from './lib/docs.js';
import { measureCommits } from './scenarios/commits.js';
import { measureFailover } from './scenarios/failover.js';
import { measureGrowth, PART_NAMES, partsOf } from './scenarios/growth.js';
import { measureLeaderless } from './scenarios/leaderless.js';
import { measureMemory, measureRest } from './scenarios/memory.js';
import { measureCaches, measureYcsb } from './scenarios/mixes.js';
import { measureModes } from './scenarios/modes.js';
import {
  measureOrdered,
  ORDERED_PARTS,
  type OrderedOptions,
  orderedPartsOf,
} from './scenarios/ordered.js';
import { tellPlacement } from './scenarios/placement.js';
import { type Build, writeProfile } from './profile/profile.js';
import { measureRestart } from './scenarios/restart.js';
import { measureScale } from './scenarios/scale.js';
import { measureWeather, rowsOf } from './scenarios/weather.js';
import { ROW_NAMES } from './weather/goals.js';
import type { WeatherOptions } from './weather/trial.js';
import { measureInTurns, type Turns } from './turns.js';

function say(line: string): void {
  process.stdout.write(`${line}\n`);
}

function note(line: string): void {
  process.stderr.write(`${line}\n`);
}

exitOnInterrupt();

/** Runs one measurement on a new cluster and removes it afterwards. */
function onCluster(
  measure: (cluster: LocalCluster) => Promise<void>,
  leaderOptions: readonly string[] = [],
  more: Omit<LocalClusterOptions, 'directory'> = {},
): Promise<void> {
  return withClusters((create) => measure(create({ leaderOptions, ...more })));
}

/** Returns this build and the one in `before`. */
function buildsWith(before: string | undefined): Build[] {
  const now = { name: 'now', directory: fileURLToPath(new URL('../../..', import.meta.url)) };
  return before === undefined ? [now] : [{ name: 'before', directory: before }, now];
}

const open = (leader: string): Promise<KvsClient> => connect({ leader, timeoutMs: 30_000 });

interface TurnsOptions extends Omit<Turns, 'work'> {
  readonly before?: string;
  readonly reads: boolean;
  readonly tls: boolean;
}

const program = new Command('bench')
  .description('Measures real clusters on this machine.')
  .showHelpAfterError();
program
  .command('failover')
  .description('how long writes wait when a server is killed, at default settings')
  .option('--rounds <n>', 'kills', Number, 20)
  .action(({ rounds }: { rounds: number }) =>
    onCluster((cluster) => measureFailover(cluster, open, rounds, say)),
  );
program
  .command('commits')
  .description('commits of two keys that want the same keys seldom, often, and always')
  .option('--seconds <n>', 'for each point', Number, 4)
  .action(({ seconds }: { seconds: number }) =>
    onCluster((cluster) => measureCommits(cluster, open, seconds, say)),
  );
program
  .command('growth')
  .description('what more servers, more records and a fourth server cost; prints a table')
  .option('--only <parts>', 'separated by commas', partsOf, PART_NAMES)
  .option('--seconds <n>', 'for each point', Number, 2)
  .option('--keep', 'put the rows into the table of the documentation', false)
  .action(async (asked: { only: readonly string[]; seconds: number; keep: boolean }) => {
    const { only, seconds, keep } = asked;
    if (!(await measureGrowth(only, seconds, say, note, keep ? DOCS : null))) process.exitCode = 1;
  });
program
  .command('leaderless')
  .description('what the absence of the view leader costs writes')
  .action(() => onCluster((cluster) => measureLeaderless(cluster, open, say)));
program
  .command('memory')
  .description('more data than one server may use memory: load, reads, kill -9, restart, reads')
  .option('--records <n>', 'records', Number, 4_000_000)
  .option('--value <size>', 'bytes of a value', parseSize, 1024)
  .option('--limit <size>', 'memory of the server', parseSize, 512 * 2 ** 20)
  .action(async (asked: { records: number; value: number; limit: number }) => {
    const cell = MemoryCell.make(asked.limit);
    const { records, value: valueBytes } = asked;
    const place = (name: string): Place => ({
      prefix: name.startsWith('server') ? (cell?.prefix ?? []) : [],
      host: '127.0.0.1',
    });
    try {
      await onCluster(
        (cluster) => measureMemory(cluster, open, cell, { records, valueBytes }, say),
        ['--replicas', '1'],
        { place },
      );
    } finally {
      cell?.remove();
    }
  });
program
  .command('rest')
  .description('what records cost at rest, on the disk and in memory, at several sizes')
  .action(() =>
    onCluster(
      (cluster) => measureRest(cluster, open, [250_000, 500_000, 1_000_000], say),
      ['--replicas', '1'],
    ),
  );
program
  .command('restart')
  .description('how long a restarted server takes to serve, alone and in a cluster')
  .option('--records <n>', 'records of 128 bytes', Number, 1_000_000)
  .option('--rounds <n>', 'of each way to restart', Number, 5)
  .option('--servers <n>', 'servers, and replicas', Number, 3)
  .action((asked: { records: number; rounds: number; servers: number }) =>
    onCluster(
      (cluster) => measureRestart(cluster, asked, say),
      ['--replicas', String(asked.servers)],
    ),
  );
program
  .command('modes')
  .description('writes in a causal namespace beside strong ones: latency alone, rate of 64')
  .action(() => onCluster((cluster) => measureModes(cluster, open, say)));
program
  .command('ordered')
  .description('an ordered namespace: beside a hashed one, scans, watchers, leases; a large one')
  .option('--only <parts>', 'separated by commas', orderedPartsOf, ORDERED_PARTS)
  .option('--seconds <n>', 'for each point', Number, 2)
  .option('--watchers <n>', 'watchers of separate prefixes', Number, 1000)
  .option('--changes <n>', 'changes a second for the watchers', Number, 10_000)
  .option('--leases <n>', 'leases that are kept alive', Number, 10_000)
  .option('--records <n>', 'of a large namespace: memory, restarts, catch-up', Number, 0)
  .action((options: OrderedOptions) =>
    // The servers and the load share the cores, so heartbeats may be late.
    onCluster((cluster) => measureOrdered(cluster, options, say, note), ['--down-after', '10s']),
  );
program
  .command('scale')
  .description('placement and view changes of a large cluster: time, memory, sizes, CPU')
  .option('--servers <n>', 'servers, of which the view leader sees heartbeats', Number, 1000)
  .action(({ servers }: { servers: number }) =>
    onCluster((cluster) => measureScale(cluster, servers, say), ['--buckets', '16384']),
  );
program
  .command('placement')
  .description('balance and movement of the placement policies, as a table')
  .action(() => tellPlacement(say));
program
  .command('load')
  .description('the mixes of YCSB, from one client process and from sixteen')
  .option('--seconds <n>', 'for each point', Number, 3)
  .action(({ seconds }: { seconds: number }) =>
    onCluster((cluster) => measureYcsb(cluster, seconds, say)),
  );
program
  .command('caches')
  .description('mixes of production caches')
  .option('--seconds <n>', 'for each mix', Number, 5)
  .action(({ seconds }: { seconds: number }) =>
    onCluster((cluster) => measureCaches(cluster, seconds, say)),
  );
program
  .command('profile')
  .description('where a microsecond goes, for a read and a write; writes a page')
  .option('--seconds <n>', 'for each point', Number, 5)
  .option('--before <directory>', 'of another build, to be measured beside this one')
  .option('--page <file>', 'what to write', 'docs/internals/profile.md')
  .action((asked: { seconds: number; before?: string; page: string }) => {
    const { before, seconds, page } = asked;
    return writeProfile(buildsWith(before), seconds, page, say);
  });
program
  .command('turns')
  .description('this build beside another one: both loaded in turns, medians')
  .option('--before <directory>', 'of the other build')
  .option('--buckets <n>', 'of each cluster', Number, 64)
  .option('--rounds <n>', 'turns of each', Number, 7)
  .option('--seconds <n>', 'for each point', Number, 2)
  .option('--reads', 'reads, not writes', false)
  .option('--tls', 'this build with certificates beside itself without', false)
  .action(({ before, reads, tls, ...asked }: TurnsOptions) => {
    const builds = buildsWith(before);
    if (tls) builds.push({ ...builds.at(-1)!, name: 'tls', hasTls: true });
    return measureInTurns(builds, { ...asked, work: reads ? 'read' : 'write' }, say);
  });
program
  .command('weather')
  .description('a steady load while one machine is slow or gone, beside etcd; writes a table')
  .option('--only <rows>', 'separated by commas', rowsOf, ROW_NAMES)
  .option('--seconds <n>', 'for each condition; the store is away twice as long', Number, 30)
  .option('--rounds <n>', 'of each condition; the table shows medians', wholeNumber(1, 100), 1)
  .option('--kills <n>', 'machines that are killed or cut off', wholeNumber(1, 1000), 20)
  .option('--minutes <n>', 'of full load beside busy processes', Number, 10)
  .option('--busy <n>', 'busy processes', wholeNumber(0, 10_000), 4 * availableParallelism())
  .option('--keep', 'keep the logs and the data of all processes', false)
  .option('--untimed', 'run only kvs, require only that nothing fails, write no table', false)
  .option('--docs <directory>', 'where benchmarks.md and benchmarks/ are written', DOCS)
  .action(async (options: WeatherOptions) => {
    if (!(await measureWeather(options, say))) process.exitCode = 1;
  });
await program.parseAsync();
