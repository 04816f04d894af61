import { hostname, totalmem } from 'node:os';
import process from 'node:process';
import { setFlagsFromString } from 'node:v8';

import { InvalidArgumentError, type OptionValues } from 'commander';

import { WEIGHTS } from '../../core/view-leader/registration.js';
import type { Logger } from '../../runtime/logger.js';
import { ETCD_DEFAULTS } from '../../server/etcd/settings.js';
import type { RunningServer, ServerOptions } from '../../server/server-process.js';
import { parseUrl } from '../../transport/address.js';
import {
  auditOptions,
  commandToOpen,
  DAEMON_HELP_GROUPS,
  daemonProgram,
  guardOptions,
  runDaemon,
} from './daemon.js';
import { DEV_ADDRESS, type DevSettings, devSettings, startDev } from './dev.js';
import { CommandError, Exit, failureOf } from '../exit-code.js';
import { groupHelp } from '../help-groups.js';
import { directoryInUse, recordLaunch } from './launch.js';
import { addLocationOptions, locationOptions } from './location.js';
import { parseDuration, parseSize, wholeNumber } from '../options.js';

const MEMORY_BYTES = { least: 64 * 2 ** 20, most: 8 * 2 ** 30 } as const;
/** Share of the machine's memory that a server uses for caches by default. */
const MEMORY_SHARE = 1 / 8;
/**
 * Lets the heap grow to four times its live size between two major collections, which is the most
 * that V8 chooses itself. V8 counts received buffers as growth, but not in the rate from which it
 * chooses. A secondary with a heap of 20 MiB then spent a quarter of its time in collections.
 */
const HEAP_GROWTH = '--heap-growing-percent=300';

type Settings = Omit<ServerOptions, 'log'>;
/** Work on the directories of stopped servers. */
type Task = { migrate: string[] } | { extract: string; dataDir: string };

const HELP_GROUPS = {
  'Common options': '--dev --leader --data-dir --listen --advertise --http',
  Placement: '--zone --machine --weight',
  'Memory and disk': '--memory --min-free --scrub-interval --if-damaged --migrate --extract',
  'Limits for clients': '--client-operations --client-bytes --client-connections',
  "etcd's API": '--etcd-listen --etcd-max-request --etcd-progress-interval --etcd-json-calls',
  ...DAEMON_HELP_GROUPS,
};

/** Runs `kvs-server` with the arguments after its name; resolves to its exit code. */
export function main(argv: string[]): Promise<number> {
  const program = daemonProgram('kvs-server', 'A storage server of kvs.')
    .setting(
      '--leader <host[:port],…>',
      'addresses or URL of the view leader; default: KVS_URL; required without --dev',
    )
    .option(
      '--dev',
      'run a whole store for development: a view leader and one server, by default at ' +
        `${DEV_ADDRESS}; without --data-dir, the data is removed at exit`,
    )
    .setting(
      '--listen <host[:port]>',
      'address for clients and other servers; default: as --advertise, or a free port on the ' +
        'address from which this machine reaches the view leader',
    )
    .setting(
      '--advertise <host[:port]>',
      'address under which clients and other servers reach this server; default: as --listen',
    )
    .setting('--http <host[:port]>', 'address for health checks and metrics', {
      usual: '127.0.0.1:0',
    })
    .setting(
      '--data-dir <directory>',
      'directory for the data; a new server starts with an empty one',
      { usual: './kvs-server' },
    )
    .setting('--weight <number>', 'share of the data, relative to other servers', {
      parse: weight,
      usual: 1,
    })
    .setting(
      '--scrub-interval <duration>',
      'least time between checks, each of which compares the replicas of some buckets',
      { parse: parseDuration, usualText: '10s' },
    )
    .setting(
      '--memory <size>',
      'memory for all caches together, from 64MiB to 8GiB; default: an eighth of what this ' +
        'machine or its control group has',
      { parse: memorySize },
    )
    .setting(
      '--min-free <size>',
      'refuse writes other than deletes when the disk has less free space',
      { parse: parseSize, usualText: '256MiB' },
    )
    .setting(
      '--if-damaged <action>',
      'what a start does with a damaged data directory; replace: set it aside and copy from ' +
        'other servers; auto: do so for a damaged table, if the cluster continues without ' +
        'this server; salvage: serve damaged tables, to back up the only copy',
      { choices: ['auto', 'refuse', 'replace', 'salvage'], usual: 'auto' },
    )
    .option(
      '--migrate <directories...>',
      'after NOT_MIGRATED: move the keys in the data directories of all servers of a stopped ' +
        'cluster to the buckets of their hash tags, then exit',
    )
    .option(
      '--extract <directory>',
      'copy the data of this stopped server into a new embedded store, then exit; ' +
        '`kvs-client --data-dir` reads it',
    )
    .setting(
      '--client-operations <number>',
      'operations/s for each client; a faster client is slowed down; 0: unlimited',
      { parse: wholeNumber(0, 1e9), usual: 0 },
    )
    .setting(
      '--client-bytes <size>',
      'bytes/s of requests and responses for each client; 0: unlimited',
      { parse: parseSize, usual: 0 },
    )
    .setting('--client-connections <number>', 'connections of each client; 0: unlimited', {
      parse: wholeNumber(0, 1e9),
      usual: 0,
    })
    .setting(
      '--etcd-listen <host:port>',
      'with --dev, the address for clients of etcd; default: 127.0.0.1:2379, or a free port if ' +
        'that is in use or --listen takes a free port',
    )
    .setting('--etcd-max-request <size>', "largest request to etcd's API", {
      parse: parseSize,
      usual: ETCD_DEFAULTS.requestBytes,
      usualText: '1.5MiB',
    })
    .setting(
      '--etcd-progress-interval <duration>',
      "time between progress notifications to idle watches of etcd's API",
      { parse: parseDuration, usual: ETCD_DEFAULTS.progressMs, usualText: '10m' },
    )
    .setting(
      '--etcd-json-calls <number>',
      "calls of each user to etcd's JSON gateway that run at once, while more wait; 0: unlimited",
      { parse: wholeNumber(0, 1e9), usual: ETCD_DEFAULTS.jsonCalls },
    )
    .addHelpText(
      'after',
      '\nExamples:\n  $ kvs-server --dev\n' +
        '  $ kvs-server --leader 127.0.0.1:7400 --data-dir /var/lib/kvs',
    );
  addLocationOptions(program);
  groupHelp(program, HELP_GROUPS);
  const launchOf = recordLaunch(program);
  return runDaemon<Settings | DevSettings | Task>(program, argv, {
    settings: (options) => {
      const { migrate, extract } = options;
      if (migrate !== undefined) return { migrate };
      if (extract !== undefined) return { extract, dataDir: options['dataDir'] };
      const { listen, advertise, http, dataDir, scrubInterval } = options;
      const { weight: share, memory: memoryBytes = usualMemoryBytes() } = options;
      const common = {
        http,
        ...locationOptions(options),
        weight: share,
        scrubIntervalMs: scrubInterval,
        memoryBytes,
        minFreeBytes: options['minFree'],
        ifDamaged: options['ifDamaged'],
        etcd: {
          requestBytes: options['etcdMaxRequest'],
          progressMs: options['etcdProgressInterval'],
          jsonCalls: options['etcdJsonCalls'],
        },
        ...limitOptions(options),
      };
      if (options['dev'] === true) return { ...common, ...devSettings(program) };
      if (options['etcdListen'] !== undefined) {
        const hint = "a server answers etcd's API at the address of --listen";
        throw CommandError.usage('--etcd-listen requires --dev', hint);
      }
      const named = options['leader'] ?? (process.env['KVS_URL'] || undefined);
      if (named === undefined) {
        const hint = 'give --leader HOST[:PORT], or --dev for a store without a cluster';
        throw CommandError.usage('the address of the view leader is missing', hint);
      }
      const { addresses: leader, isSecure } = parseUrl(named, 'the URL of the view leader');
      if (isSecure && options['certsDir'] === undefined) {
        throw CommandError.usage(
          'a kvss:// URL needs TLS, but this server has no certificate',
          'give --certs-dir',
        );
      }
      const reachable = {
        ...(listen !== undefined && { listen }),
        ...(advertise !== undefined && { advertise }),
      };
      const security = { ...guardOptions(options), ...auditOptions(options) };
      return { leader, ...reachable, dataDir, ...common, ...security };
    },
    start: async (settings, log) => {
      if ('migrate' in settings || 'extract' in settings) return runAndExit(settings, log);
      const { externalHost } = await import('../../transport/this-machine.js');
      const isChosen = !('listen' in settings || 'advertise' in settings);
      const host = externalHost(hostname());
      const howToOpen = isChosen ? commandToOpen(program, argv, '--advertise', host) : undefined;
      return 'dev' in settings
        ? await startDev(settings, log)
        : await startMember({ ...settings, log, howToOpen, launch: launchOf(settings.leader) });
    },
    // Set last, because V8 rejects cached code once a flag has changed.
    onStarted: () => setFlagsFromString(HEAP_GROWTH),
  });
}

async function startMember(options: ServerOptions): Promise<RunningServer> {
  const { startServer } = await import('../../server/start.js');
  return startServer(options).catch((error: unknown) => {
    const { launch } = options;
    throw launch && failureOf(error).code === 'IN_USE' ? directoryInUse(launch) : error;
  });
}

async function runAndExit(task: Task, log: Logger): Promise<never> {
  const { loadEngine } = await import('../../storage/leveldb.js');
  await loadEngine((line) => log.warn(line));
  if ('migrate' in task) {
    const { migrate } = await import('../../storage/migration/migrate.js');
    await migrate(task.migrate, (line) => log.info(line));
    log.info('now start the servers');
  } else {
    const { extract } = await import('../../embedded/extract.js');
    await extract(task.dataDir, task.extract, log);
  }
  process.exit(Exit.Done);
}

function limitOptions(options: OptionValues): Pick<Settings, 'clientLimits'> {
  const { clientOperations: operations, clientBytes: bytes, clientConnections } = options;
  const clientLimits = { operations, bytes, connections: clientConnections };
  return Object.values(clientLimits).some((limit) => limit > 0) ? { clientLimits } : {};
}

function weight(text: string): number {
  const number = Number(text);
  const { least, most } = WEIGHTS;
  if (number >= least && number <= most) return number;
  throw new InvalidArgumentError(`Write a number from ${least} to ${most}.`);
}

function memorySize(text: string): number {
  const bytes = parseSize(text);
  if (bytes >= MEMORY_BYTES.least && bytes <= MEMORY_BYTES.most) return bytes;
  throw new InvalidArgumentError('Write a size from 64MiB to 8GiB.');
}

function usualMemoryBytes(): number {
  // 0 if the process has no limit of its own.
  const limit = process.constrainedMemory() || Infinity;
  const share = Math.floor(Math.min(totalmem(), limit) * MEMORY_SHARE);
  return Math.min(Math.max(share, MEMORY_BYTES.least), MEMORY_BYTES.most);
}
