import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import process from 'node:process';

import { Command, Option } from 'commander';

import type { LocalCluster, LocalClusterOptions } from '../harness/local-cluster.js';
import { makeCertificates } from '../harness/certificates.js';
import { exitOnInterrupt, withClusters } from '../harness/temporary-clusters.js';
import { age, type AgeingOptions } from './ageing/run.js';
import { ATTACKS } from './attacks.js';
import { backlog, BACKLOG_OPTIONS, type BacklogOptions } from './backlog.js';
import { backUpBanks, type BankOptions } from './bank.js';
import { failPoints, killCoordinators } from './coordinators.js';
import { cutInTwo } from './cut.js';
import { etcdHistory, type HistoryOptions, SERVER_OPTIONS } from './etcd/history.js';
import { flipBits } from './files/flipped-bits.js';
import { faultMatrix, type MatrixOptions } from './files/matrix.js';
import { fuzz, type FuzzOptions, MemoryCells, PROTOCOL, READS } from './fuzz.js';
import { mostGone, SERVERS } from './gone.js';
import { grow, type GrowthOptions, SHRINK, STEPS } from './growth.js';
import { idleBesideBusy } from './idle.js';
import { Islands } from './islands.js';
import { ALL_JOBS, standingBacklog } from './jobs/backlog.js';
import { jobsUnderFaults } from './jobs/faults.js';
import { joinBesideCrowd, restartWithFleet } from './large-cluster.js';
import { mixedLoad, type MixedOptions } from './mixed/run.js';
import { killMovers, MOVE_OPTIONS } from './moves.js';
import { oldDisks } from './old-disks.js';
import { lockQueue, type LockScenarioOptions } from './ordered/lock.js';
import { watchUnderKills, type WatchOptions } from './ordered/watch.js';
import { kills, pauses, stalls, underFaults } from './scenarios.js';
import { cutPeers, deafServer, onIslands } from './unheard.js';
import { burst } from './burst.js';
import { coverage, FAULTS } from './coverage.js';
import { storageAgainstModel, type StorageOptions } from './storage/run.js';

const FUZZ_KINDS = [...Object.keys(ATTACKS), PROTOCOL];

type FuzzFlags = Omit<FuzzOptions, 'kinds'> & { kinds?: string[]; memory: number; tls: boolean };

function say(line: string): void {
  process.stdout.write(`${line}\n`);
}

function sayKept(directory: string): void {
  say(`data and logs: ${directory}`);
}

/** CI must not pass by leaving a scenario out. */
function skip(obstacle: string): void {
  say(`not run: ${obstacle}`);
  coverage.counts.clear();
  if (process.env['CI']) process.exitCode = 1;
}

exitOnInterrupt();

/** More client processes on one machine delay the heartbeats of servers, which needs `PATIENT`. */
const CROWD = 100;
const PATIENT = ['--down-after', '3s', '--lease', '2s'];

/** Runs a scenario on a new cluster. Its data and logs are kept if a promise is broken. */
function run(
  harm: (cluster: LocalCluster) => Promise<void>,
  leaderOptions: readonly string[] = [],
  place?: LocalClusterOptions['place'],
  hasTls = false,
): Promise<void> {
  return withClusters((create, directory) => {
    const cluster = create({
      leaderOptions,
      ...(place === undefined ? {} : { place }),
      ...(hasTls && { certsDir: makeCertificates(join(directory, 'certs')) }),
    });
    return harm(cluster);
  }, sayKept);
}

const program = new Command('chaos')
  .description('Real processes under faults; what clients saw is checked.')
  .showHelpAfterError();
program
  .command('pause')
  .description('SIGSTOP of servers beyond their lease')
  .option('--times <n>', 'how often', Number, 50)
  .action(({ times }: { times: number }) =>
    run((cluster) => underFaults(cluster, pauses(times), say)),
  );
program
  .command('burst')
  .description('2,000 callers on six new servers, of which one is paused')
  .option('--times <n>', 'how many clusters', Number, 10)
  .action(async ({ times }: { times: number }) => {
    for (let left = times; left > 0; left -= 1) await run((cluster) => burst(cluster, say));
  });
program
  .command('backlog')
  .description('one process keeps a backlog of calls, and holds a lock and a watch beside it')
  .option('--seconds <n>', 'time that the backlog needs', Number, 30)
  .option('--failover', 'a primary is killed meanwhile', false)
  .action((options: BacklogOptions) =>
    withClusters(
      (create) => backlog(create({ serverOptions: BACKLOG_OPTIONS }), options, say),
      sayKept,
    ),
  );
program
  .command('idle')
  .description('an idle cluster beside four busy processes; no server may be slow or down')
  .option('--seconds <n>', 'how long', Number, 600)
  .action(({ seconds }: { seconds: number }) =>
    run((cluster) => idleBesideBusy(cluster, seconds, say)),
  );
program
  .command('fleet')
  .description('the view leader of many stand-ins for servers restarts; none may be down')
  .option('--servers <n>', 'how many', Number, 1000)
  .action(({ servers }: { servers: number }) =>
    run((cluster) => restartWithFleet(cluster, servers, say)),
  );
program
  .command('crowd')
  .description('clients fill the port of the view leader; servers and status must get in')
  .option('--clients <n>', 'how many', Number, 12_000)
  .option('--files <n>', 'limit of open files of the daemons; default: that of this process')
  .option('--tls', 'the cluster has certificates', false)
  .action(({ clients, files, tls }: { clients: number; files?: string; tls: boolean }) => {
    const limited = ['sh', '-c', 'ulimit -n "$0" && exec "$@"'];
    const place = () => ({ prefix: files ? [...limited, files] : [], host: '127.0.0.1' });
    return run((cluster) => joinBesideCrowd(cluster, clients, say), [], place, tls);
  });
program
  .command('stall')
  .description('kill -9 of servers while all processes often stand still for half a second')
  .option('--times <n>', 'how often', Number, 10)
  .action(({ times }: { times: number }) =>
    run((cluster) => underFaults(cluster, stalls(times), say)),
  );
program
  .command('kill')
  .description('kill -9 of a random process every two seconds')
  .option('--seconds <n>', 'how long', Number, 180)
  .action(({ seconds }: { seconds: number }) =>
    run((cluster) => underFaults(cluster, kills(seconds * 1000), say)),
  );
program
  .command('disk')
  .description('a server starts from an old copy of its disk')
  .option('--times <n>', 'how often', Number, 10)
  .action(({ times }: { times: number }) =>
    run((cluster) => underFaults(cluster, oldDisks(times), say)),
  );
program
  .command('deaf')
  .description('a server whose port refuses connections; it still reaches all others')
  .option('--times <n>', 'how often', Number, 5)
  .action(({ times }: { times: number }) =>
    run((cluster) => underFaults(cluster, deafServer(times), say)),
  );
program
  .command('peers')
  .description('two servers cut apart that both reach the view leader; needs root')
  .option('--times <n>', 'how often', Number, 5)
  .action(async ({ times }: { times: number }) => {
    const obstacle = Islands.obstacle();
    if (obstacle !== null) {
      skip(obstacle);
      return;
    }
    await onIslands((islands, place) =>
      run((cluster) => underFaults(cluster, cutPeers(islands, times), say), [], place),
    );
  });
program
  .command('gone')
  .description('two of three servers are lost for good, an operator brings the cluster back')
  .option('--times <n>', 'how often', Number, 4)
  .action(({ times }: { times: number }) =>
    run((cluster) => underFaults(cluster, mostGone(times), say, SERVERS)),
  );
program
  .command('setr')
  .description('kill -9 of the coordinator of a setr, before and after its decision')
  .option('--times <n>', 'how often at each point', Number, 20)
  .option('--untimed', 'transactions may take long: the machine is busy')
  .action(({ times, untimed = false }: { times: number; untimed?: boolean }) =>
    withClusters((create, directory) => {
      const cluster = create({ serverNodeOptions: failPoints(directory) });
      return killCoordinators(cluster, directory, times, say, !untimed);
    }, sayKept),
  );
program
  .command('move')
  .description('kill -9 of donor, receiver and view leader in the middle of a move')
  .option('--times <n>', 'how often each', Number, 10)
  .action(({ times }: { times: number }) =>
    run((cluster) => killMovers(cluster, times, say), MOVE_OPTIONS),
  );
program
  .command('growth')
  .description('servers join, leave, die and restart below much data and constant writes')
  .option('--records <n>', 'how many', Number, 5_000_000)
  .option('--value-bytes <n>', 'size of each value', Number, 128)
  .addOption(
    new Option('--steps <names...>', 'what happens').choices([...STEPS, SHRINK]).default(STEPS),
  )
  .action((options: GrowthOptions) =>
    withClusters((create) => grow(create(), options, say), sayKept),
  );
program
  .command('backup')
  .description('backups of a bank while a server is killed and another joins; each is restored')
  .option('--servers <n...>', 'sizes of the clusters', ['4', '6', '9'])
  .option('--times <n>', 'backups of each cluster', Number, 20)
  .action(({ servers, times }: { servers: string[] } & Pick<BankOptions, 'times'>) =>
    withClusters(
      (create, directory) =>
        backUpBanks(create, directory, { servers: servers.map(Number), times }, say),
      sayKept,
    ),
  );
program
  .command('watch')
  .description('watchers of an ordered namespace while servers and watchers are killed')
  .option('--changes <n>', 'transactions', Number, 1_000_000)
  .option('--watchers <n>', 'in processes of ten', Number, 100)
  .option('--faults <n>', 'servers that are killed, and one that joins', Number, 50)
  .action((options: WatchOptions) => run((cluster) => watchUnderKills(cluster, options, say)));
program
  .command('lock')
  .description('processes in the queue of one lock, whose holders are killed and stopped')
  .option('--processes <n>', 'processes', Number, 500)
  .option('--faults <n>', 'holders that are killed, and as many that are stopped', Number, 3)
  .option('--ttl-ms <n>', 'time to live of each lease', Number, 10_000)
  .action((options: LockScenarioOptions) =>
    run((cluster) => lockQueue(cluster, options, say), options.processes > CROWD ? PATIENT : []),
  );
program
  .command('jobs')
  .description('four workers of BullMQ under kills and pauses of the primary, and kills of workers')
  .option('--times <n>', 'how often each', Number, 10)
  .action(({ times }: { times: number }) =>
    withClusters((create, directory) => jobsUnderFaults(create(), directory, times, say), sayKept),
  );
program
  .command('job-backlog')
  .description('jobs of BullMQ pass through a standing backlog; nothing may grow')
  .option('--jobs <n>', 'how many; the backlog has a tenth of them', Number, ALL_JOBS)
  .action(({ jobs }: { jobs: number }) =>
    withClusters((create) => standingBacklog(create, jobs, say), sayKept),
  );
program
  .command('etcd')
  .description("random requests and watches of etcd's API under kills, pauses and a join")
  .option('--seconds <n>', 'how long', Number, 60)
  .option('--seed <n>', 'of the requests and faults', Number, Date.now() % 1_000_000)
  .action((options: HistoryOptions) =>
    withClusters(
      (create) => etcdHistory(create({ serverOptions: SERVER_OPTIONS }), options, say),
      sayKept,
    ),
  );
program
  .command('mixed')
  .description('an hour of mixed load with TLS, and a fault, move or backup every minute')
  .option('--rounds <n>', 'how many faults, moves and backups', Number, 60)
  .option('--seconds <n>', 'least duration of a round', Number, 60)
  .option('--records <n>', 'records of 1 kB that are stored and overwritten', Number, 50_000)
  .option('--pace <factor>', 'multiplies the rate of the steady load', Number, 1)
  .action((options: MixedOptions) =>
    run((cluster) => mixedLoad(cluster, options, say), [], undefined, true),
  );
program
  .command('storage')
  .description('the log and the engine with very small sizes, under kills, against a model')
  .option('--seed <n>', 'the first one', Number, Date.now() % 1_000_000_000)
  .option('--seeds <n>', 'least number of seeds', Number, 10)
  .option('--seconds <n>', 'least duration', Number, 0)
  .action((options: StorageOptions) =>
    withClusters((_, directory) => storageAgainstModel(directory, options, say), sayKept),
  );

program
  .command('ageing')
  .description('constant data is turned over 108 times, with joins and drains; nothing may grow')
  .option('--rounds <n>', 'joins and drains; each round turns the data over six times', Number, 18)
  .option(
    '--seed <n>',
    'of the sizes of caches and files; the default draws cheap ones',
    Number,
    1_297_639,
  )
  .action((options: AgeingOptions) =>
    withClusters((create, directory) => age(create, directory, options, say), sayKept),
  );

program
  .command('fuzz')
  .description('every port gets what no client should send, beside a normal client')
  .option('--seconds <n>', 'how long', Number, 30)
  .option('--seed <n>', 'of the first connection; each has the next one', Number, 1)
  .option('--kinds <names...>', `what is sent: ${FUZZ_KINDS.join(', ')}; on request: ${READS}`)
  .option('--memory <mib>', 'hard limit for each process; needs root', Number, 512)
  .option('--tls', 'the cluster has certificates, and half of the connections use TLS', false)
  .action(async ({ memory, tls, ...asked }: FuzzFlags) => {
    const options = { kinds: FUZZ_KINDS, ...asked };
    const cells = new MemoryCells(memory * 2 ** 20);
    say(cells.isHere ? `limit of memory: ${memory} MiB` : 'no right to limit the memory');
    try {
      await run((cluster) => fuzz(cluster, options, say), [], cells.place, tls);
    } finally {
      cells.remove();
    }
  });
program
  .command('cut')
  .description('two servers cut apart in network namespaces of their own; needs root')
  .option('--seconds <n>', 'how long', Number, 30)
  .option('--untimed', 'healing may take long: the machine is busy')
  .action(async ({ seconds, untimed = false }: { seconds: number; untimed?: boolean }) => {
    const obstacle = Islands.obstacle();
    if (obstacle !== null) {
      skip(obstacle);
      return;
    }
    await withClusters((create) => cutInTwo(create, seconds, say, !untimed), sayKept);
  });
program
  .command('files')
  .description('one fault in one file of a server or view leader, in every cell of the matrix')
  .option('--placements <n>', 'how many faults; 1,000 reach every cell', Number, 100)
  .option('--seed <n>', 'of the first placement; each has the next one', Number, 1)
  .option('--rows <kinds...>', 'only these kinds of files, such as kvs-server:engine/N.ldb')
  .action(async (options: MatrixOptions) => {
    if (spawnSync('strace', ['-o', '/dev/null', 'true']).status !== 0) {
      skip('strace cannot run');
      return;
    }
    // Fewer placements cannot have every fault.
    if (options.placements < 2 * FAULTS.files.length) coverage.counts.clear();
    await withClusters((_, directory) => faultMatrix(directory, options, say), sayKept);
  });
program
  .command('bits')
  .description('bits flip in the tables of running servers')
  .option('--bits <n>', 'how many; at least 20', Number, 300)
  .option('--tls', 'the cluster has certificates', false)
  .action(async ({ bits, tls }: { bits: number; tls: boolean }) => {
    await run((cluster) => flipBits(cluster, bits, say), [], undefined, tls);
  });
for (const [name, faults] of Object.entries(FAULTS)) {
  const command = program.commands.find((known) => known.name() === name);
  if (command === undefined) throw new Error(`no run has the faults of ${name}`);
  command.hook('preAction', () => {
    const expected = command.opts<Partial<GrowthOptions>>().steps ?? faults;
    coverage.expect(...expected.map((fault) => `fault ${fault}`));
  });
}
if (program.commands.length > Object.keys(FAULTS).length) throw new Error('FAULTS lacks a run');
try {
  await program.parseAsync();
} finally {
  if (coverage.counts.size > 0) say(coverage.table());
}
if (coverage.problems.length > 0) throw new Error(coverage.problems.join('; '));
