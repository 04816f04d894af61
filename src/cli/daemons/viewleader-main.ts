import { hostname } from 'node:os';

import type { Option, OptionValues } from 'commander';

import { DEFAULT_BUCKETS, LIMITS, MOST_BUCKETS } from '../../core/common/limits.js';
import { POLICIES } from '../../core/placement/place.js';
import { SPREADS } from '../../core/view-leader/commands/shard-commands.js';
import type { ViewLeaderOptions } from '../../leader/leader-process.js';
import { FOUNDING_FLAGS } from '../../leader/founding.js';
import {
  formatAddress,
  isLoopback,
  isWildcard,
  LEADER_HTTP_PORT,
  LEADER_PORT,
  parseAddress,
} from '../../transport/address.js';
import {
  auditOptions,
  commandToOpen,
  DAEMON_HELP_GROUPS,
  daemonProgram,
  guardOptions,
  runDaemon,
} from './daemon.js';
import { etcdOptionsOf } from '../etcd/credentials.js';
import { CommandError } from '../exit-code.js';
import { groupHelp } from '../help-groups.js';
import { addLocationOptions, locationOptions } from './location.js';
import { parseDuration, parseSize, parseSlowAfter, wholeNumber } from '../options.js';

type Settings = Omit<ViewLeaderOptions, 'log'>;

const USUAL_LISTEN = `127.0.0.1:${LEADER_PORT}`;
const MOST_SHARDS = 1024;
/** A multiple of most small numbers of servers, so that hash mod buckets mod N is hash mod N. */
const MODULO_BUCKETS = 5040;

const HELP_GROUPS = {
  'Common options': '--data-dir --listen --advertise --http --replicas --min-in-sync',
  Placement: '--zone --machine --policy --buckets --shards --shard-spread --rebalance-rate',
  Failover:
    '--heartbeat-interval --down-after --slow-after --replace-after --degrade-after --lease ' +
    '--max-drift',
  'View store, for standby view leaders':
    '--view-store --move-from --insecure-view-store --etcd-cacert --etcd-cert --etcd-key ' +
    '--etcd-user --etcd-password-file --kubeconfig --kube-context',
  Recovery: '--recover --recover-without',
  ...DAEMON_HELP_GROUPS,
};

/** Runs `kvs-viewleader` with the arguments after its name; resolves to its exit code. */
export function main(argv: string[]): Promise<number> {
  const replicas = wholeNumber(1, LIMITS.replicas);
  const program = daemonProgram('kvs-viewleader', 'The view leader of a kvs cluster.')
    .setting(
      '--listen <host[:port]>',
      `address for servers and clients; default: as --advertise, or ${USUAL_LISTEN}`,
    )
    .setting('--http <host[:port]>', 'address for the console, health checks and metrics', {
      usual: `127.0.0.1:${LEADER_HTTP_PORT}`,
    })
    .setting(
      '--advertise <host[:port]>',
      'address under which other processes reach this view leader; default: as --listen',
    )
    .setting('--data-dir <directory>', 'directory for the view', { usual: './kvs-leader' })
    .setting(
      '--view-store <place>',
      'where the view is kept: a directory, etcd://HOST:PORT,…/NAME or ' +
        'kubernetes://NAMESPACE/NAME; several view leaders can share the last two; default: ' +
        '--data-dir',
    )
    .setting(
      '--insecure-view-store',
      'with certificates, accept a view store that unauthenticated callers can write, which ' +
        'lets them become root',
    )
    .setting('--move-from <place>', 'first move the view from this store to --view-store')
    .setting(
      '--etcd-cacert <file>',
      'CA of the etcd view store; default: etcd-ca.crt in --certs-dir, or ETCDCTL_CACERT',
    )
    .setting(
      '--etcd-cert <file>',
      'client certificate for etcd; default: etcd-client.crt in --certs-dir, or ETCDCTL_CERT',
    )
    .setting(
      '--etcd-key <file>',
      'key of that certificate; default: etcd-client.key in --certs-dir, or ETCDCTL_KEY',
    )
    .setting('--etcd-user <name>', 'user in etcd; default: ETCDCTL_USER')
    .setting(
      '--etcd-password-file <file>',
      'file with the password of that user; default: the password in ETCDCTL_PASSWORD',
    )
    .setting(
      '--kubeconfig <file>',
      'credentials for the Kubernetes view store; default: as kubectl, or those of the pod',
    )
    .setting('--kube-context <name>', 'context in the kubeconfig; default: the current one')
    .setting(
      '--buckets <number>',
      `number of buckets, which cannot be changed later; default: ${DEFAULT_BUCKETS}, which ` +
        'is enough for 1,000 servers, or 5040 with --policy modulo',
      { parse: wholeNumber(1, MOST_BUCKETS) },
    )
    .setting('--replicas <number>', 'number of copies of each record', {
      parse: replicas,
      usual: 3,
    })
    .setting('--policy <name>', 'placement policy; cannot be changed later', {
      choices: POLICIES,
      usual: 'ring',
    })
    .setting(
      '--shards <number>',
      'number of shards, with --policy shards; each needs a server, better two',
      { parse: wholeNumber(1, MOST_SHARDS) },
    )
    .setting(
      '--shard-spread <how>',
      'how servers are assigned to shards: in order, or by a seeded hash',
      { choices: SPREADS, usual: 'even' },
    )
    .setting(
      '--min-in-sync <number>',
      'copies that must have a write on disk; default: 2, or --replicas if less',
      { parse: replicas },
    )
    .setting('--heartbeat-interval <duration>', 'time between two heartbeats of a server', {
      parse: parseDuration,
      usualText: '250ms',
    })
    .setting(
      '--down-after <duration>',
      'time without heartbeats after which a server counts as down',
      { parse: parseDuration, usualText: '1s' },
    )
    .setting(
      '--slow-after <duration>',
      'delay from which a replica that is much slower than the others leaves the write ' +
        'path; or off',
      { parse: parseSlowAfter, usualText: '100ms' },
    )
    .setting(
      '--replace-after <duration>',
      'time after which the copies of a server that is down are rebuilt elsewhere; at most ' +
        '30s if writes wait for them',
      { parse: parseDuration, usualText: '5m' },
    )
    .setting(
      '--degrade-after <duration>',
      'time after which writes continue with fewer copies than --min-in-sync, if no server can ' +
        'make another; by default never, but a set of two copies continues after 30s',
      { parse: parseDuration },
    )
    .setting(
      '--lease <duration>',
      'time for which a primary may answer reads alone; cannot be changed later',
      { parse: parseDuration, usualText: '700ms' },
    )
    .setting(
      '--max-drift <percent>',
      'largest difference in speed between two clocks; cannot be changed later',
      { parse: wholeNumber(1, 100), usual: 15 },
    )
    .setting(
      '--rebalance-rate <size>',
      'limit for moved data that a server fetches per second; 0: as fast as the load allows',
      { parse: parseSize, usual: 0 },
    )
    .setting('--recover', 'rebuild a lost view from what the servers know')
    .setting(
      '--recover-without <id,…>',
      'ids of servers that are gone for good, for which --recover does not wait',
    )
    .addHelpText('after', '\nExample:\n  $ kvs-viewleader --data-dir /var/lib/kvs-leader');
  addLocationOptions(program);
  groupHelp(program, HELP_GROUPS);
  const isGiven = (option: Option): boolean => {
    const source = program.getOptionValueSource(option.attributeName());
    return source !== undefined && source !== 'default';
  };
  return runDaemon<Settings>(program, argv, {
    settings: (options) => {
      const names = program.options.filter(isGiven).map((option) => option.name());
      return { ...settings(options), given: names.filter((name) => FOUNDING_FLAGS.includes(name)) };
    },
    start: async (chosen, log) => {
      const { startViewLeader } = await import('../../leader/leader-process.js');
      const { externalHost, listenFor } = await import('../../transport/this-machine.js');
      const isDefault = program.opts()['listen'] === undefined;
      const { advertise } = chosen;
      const listen =
        isDefault && advertise ? await listenFor(advertise, LEADER_PORT) : chosen.listen;
      const leader = await startViewLeader({ ...chosen, listen, log });
      const how = `servers and clients reach this view leader with --leader ${leader.advertised}`;
      if (isLoopback(parseAddress(leader.listen, 0)[0])) {
        const [, port] = parseAddress(leader.listen, 0);
        // Standbys need an address to connect to.
        const host = chosen.viewStore.includes('://') ? externalHost(hostname()) : '0.0.0.0';
        const open = commandToOpen(program, argv, '--listen', formatAddress(host, port));
        log.info(`${how}, on this machine only; ${open}`);
      } else log.info(how);
      return leader;
    },
  });
}

function withPort(address: string, defaultPort: number): string {
  return formatAddress(...parseAddress(address, defaultPort));
}

function placeOptions(
  options: OptionValues,
): Pick<Settings, 'viewStore' | 'moveFrom' | 'advertise'> {
  const { dataDir, viewStore = dataDir, moveFrom, advertise, listen = USUAL_LISTEN } = options;
  // Settings are printed by --check-config.
  if ([viewStore, moveFrom].some((place) => /:\/\/.*@/.test(place))) {
    throw CommandError.usage(
      'the URL in --view-store or --move-from contains credentials',
      'pass them with options such as --etcd-user and --etcd-password-file instead',
    );
  }
  if (moveFrom === viewStore) {
    throw CommandError.usage(
      '--move-from and --view-store name the same store',
      'name the old store with --move-from, and the new one with --view-store',
    );
  }
  if (
    viewStore.includes('://') &&
    advertise === undefined &&
    isWildcard(parseAddress(listen, 0)[0])
  ) {
    const what = `other view leaders cannot connect to ${listen}, which is a wildcard address`;
    throw CommandError.usage(what, "give this machine's address with --advertise");
  }
  return {
    viewStore,
    ...(moveFrom !== undefined && { moveFrom }),
    ...(advertise !== undefined && { advertise }),
  };
}

function credentialOptions(
  options: OptionValues,
): Pick<Settings, 'etcd' | 'kubernetes' | 'insecureViewStore'> {
  return {
    ...(options['insecureViewStore'] === true && { insecureViewStore: true }),
    etcd: etcdOptionsOf(options),
    kubernetes: { kubeconfig: options['kubeconfig'], context: options['kubeContext'] },
  };
}

function settings(options: OptionValues): Omit<Settings, 'given'> {
  const { replicas, heartbeatInterval, downAfter, replaceAfter } = options;
  const minInSync = options['minInSync'] ?? Math.min(2, replicas);
  if (minInSync > replicas) {
    const what = `--min-in-sync ${minInSync} is more than --replicas ${replicas}`;
    throw CommandError.usage(
      what,
      'no write could succeed; lower --min-in-sync or raise --replicas',
    );
  }
  if (heartbeatInterval * 2 > downAfter) {
    const what = '--heartbeat-interval is more than half of --down-after';
    throw CommandError.usage(what, '--down-after must allow at least two heartbeats');
  }
  if (replaceAfter < downAfter) {
    const what = '--replace-after is shorter than --down-after';
    throw CommandError.usage(
      what,
      'raise --replace-after: a server is replaced only after it counts as down',
    );
  }
  const { policy, shards } = options;
  if ((policy === 'shards') !== (shards !== undefined)) {
    const what = '--policy shards and --shards require each other';
    throw CommandError.usage(what, 'give both, or neither');
  }
  return {
    ...guardOptions(options),
    ...auditOptions(options),
    ...locationOptions(options),
    listen: withPort(options['listen'] ?? options['advertise'] ?? USUAL_LISTEN, LEADER_PORT),
    http: withPort(options['http'], LEADER_HTTP_PORT),
    ...placeOptions(options),
    ...credentialOptions(options),
    buckets: options['buckets'] ?? (policy === 'modulo' ? MODULO_BUCKETS : DEFAULT_BUCKETS),
    replicas,
    policy,
    shards: shards ?? 0,
    shardSpread: options['shardSpread'],
    minInSync,
    heartbeatIntervalMs: heartbeatInterval,
    downAfterMs: downAfter,
    replaceAfterMs: replaceAfter,
    degradeAfterMs: options['degradeAfter'],
    slowAfterMs: options['slowAfter'],
    leaseMs: options['lease'],
    maxDriftPercent: options['maxDrift'],
    rebalanceRateBytes: options['rebalanceRate'],
    recover: options['recover'] === true || options['recoverWithout'] !== undefined,
    recoverWithout: String(options['recoverWithout'] ?? '')
      .split(/[,\s]+/)
      .filter((id) => id !== ''),
  };
}
