import { BUILD } from '../../core/common/build.js';
import {
  DEFAULT_SERVER_SETTINGS,
  type ServerSettings,
} from '../../core/protocol/server-context.js';
import type { FailureDomains } from '../../core/view/failure-domains.js';
import type { LeaderSettings } from '../../core/view-leader/view-leader.js';
import type { ViewParameters } from '../../core/view/view.js';
import type { DiskSpeed } from './log.js';
import type { Node, Weather } from './network.js';
import type { Prng } from '../checkers/prng.js';
import type { ColdReads } from './row-cache.js';

/** All settings that a seed determines before the run starts. Times in milliseconds. */
export interface Settings {
  /** Number of servers at the start, and of those that may join later. */
  readonly servers: number;
  readonly joinsLater: number;
  /** Failure domains of the servers, by node; further servers begin the list again. */
  readonly locations: readonly FailureDomains[];
  /** Number of view leaders; default: 1. */
  readonly viewLeaders?: number;
  readonly clients: number;
  readonly keys: number;
  readonly accounts: number;
  readonly lists: number;
  readonly view: ViewParameters;
  readonly server: ServerSettings;
  readonly leader: {
    readonly startupGraceMs: number;
    readonly joinWindowMs: number;
    readonly handoverWindowMs: number;
    readonly downAfterMs: number;
    readonly replaceAfterMs: number;
  };
  readonly disk: DiskSpeed;
  readonly weather: Weather;
  readonly orderedLinks: boolean;
  /** True if messages are encoded as on the real wire. */
  readonly wireBytes: boolean;
  /** Probability that a snapshot chunk loses a record on the way, during the fault phase. */
  readonly shortChunks: number;
  /** Most that a process clock may be faster than virtual time, as a factor. */
  readonly drift: number;
  readonly checkpointEveryMs: number;
  readonly chaosMs: number;
  /** Average interval between faults. */
  readonly faultEveryMs: number;
  readonly thinkMs: number;
  readonly attemptMs: number;
  readonly slowness?: Slowness;
  readonly cold?: ColdReads;
  /** Set if keys have hash tags: see `tagged`. Pages then also end among the rows of other logs. */
  readonly tags?: 'several' | 'large';
  /** True if every client sends through a `Balancer`; otherwise half of them do. */
  readonly isBalanced?: boolean;
}

/** Slowness that lasts for the whole run, also after the faults have healed. */
export interface Slowness {
  /** Machines of the slow servers. */
  readonly nodes: readonly Node[];
  /** Added to each message from or to one of them, ms. */
  readonly linkMs: number;
  readonly disk: DiskSpeed;
}

/** Clocks may differ by less than grace / lease - 1; see `replication/primary-lease.ts`. */
const GRACE = 1.25;

/** Four servers, two replicas per bucket, and disks without stalls, so that only faults matter. */
export function twoReplicas(drawn: Settings): Settings {
  return {
    ...drawn,
    servers: 3,
    joinsLater: 1,
    faultEveryMs: 600,
    view: { ...drawn.view, replicaCount: 2, policy: 'ring', shardCount: 0 },
    disk: { ...drawn.disk, stall: 0 },
  };
}

/**
 * Settings in which every replica counts and restarted servers have old disks, because checkpoints
 * are rare.
 */
function fewReplicas(drawn: Settings): Settings {
  return { ...twoReplicas(drawn), checkpointEveryMs: 60_000 };
}

/**
 * Makes the links or the disks of one server or of all slower than `resendMs` for the whole run.
 * The lease and the timeouts are long enough for such a cluster.
 */
export function withSlowness(drawn: Settings, random: Prng): Settings {
  const all = Array.from({ length: drawn.servers + drawn.joinsLater }, (_, at) => at + 1);
  const nodes = random.chance(0.3) ? all : [random.pick(all)];
  const linkMs = random.chance(0.6) ? random.whole(120, 250) : 0;
  const sound = { ...drawn.disk, stall: 0 };
  const disk = linkMs > 0 ? sound : { minFlushMs: 250, maxFlushMs: 500, stall: 0 };
  const { heartbeatIntervalMs, resendMs, intentAgeMs, chunkBytes, windowBytes } =
    DEFAULT_SERVER_SETTINGS;
  const server = { heartbeatIntervalMs, resendMs, intentAgeMs, chunkBytes, windowBytes };
  return {
    ...drawn,
    slowness: { nodes, linkMs, disk },
    disk: sound,
    view: { ...drawn.view, leaseMs: 1000, graceMs: 1000 * GRACE, rebalanceRateBytes: 0 },
    server: { ...drawn.server, ...server },
    leader: { ...drawn.leader, downAfterMs: 2000, startupGraceMs: 4000 },
    chaosMs: drawn.chaosMs * 3,
    faultEveryMs: drawn.faultEveryMs * 3,
    attemptMs: 5000,
  };
}

/** Gives the stores little memory and slow reads, in a fifth of the runs. */
export function withColdReads(drawn: Settings, random: Prng): Settings {
  if (!random.chance(0.2)) return drawn;
  return { ...drawn, cold: { rows: random.pick([4, 16, 64]), fetchMs: random.pick([1, 5]) } };
}

/** Gives keys hash tags, in half of the runs. */
export function withTags(drawn: Settings, random: Prng): Settings {
  return random.chance(0.5)
    ? { ...drawn, tags: random.pick(['several', 'large'] as const) }
    : drawn;
}

/** Lets slow servers leave the write path, in half of the runs. */
export function withSlowAfter(drawn: Settings, random: Prng): Settings {
  return { ...drawn, view: { ...drawn.view, slowAfterMs: random.pick([0, 0, 0, 10, 40, 100]) } };
}

/**
 * Returns the time within which a healed cluster answers every operation and every watcher catches
 * up, ms. A slow cluster gets more, because its attempts and round trips are longer.
 */
export function answeredWithinMs({ slowness }: Settings): number {
  return slowness === undefined ? 30_000 : 90_000;
}

/** Share of the runs with few replicas. They found most of the bugs that lose data. */
const FEW_REPLICAS = 0.25;

export function drawSettings(random: Prng): Settings {
  const drawn = drawAll(random);
  return random.fork('few replicas').chance(FEW_REPLICAS) ? fewReplicas(drawn) : drawn;
}

/** Half of the runs are on one machine. */
function drawLocations(random: Prng): FailureDomains[] {
  const [zones, machines] = random.chance(0.5) ? [1, 1] : [random.whole(1, 3), random.whole(2, 3)];
  return Array.from({ length: 8 }, () => {
    const zone = `zone ${random.whole(1, zones)}`;
    return { zone, machine: `${zone} machine ${random.whole(1, machines)}` };
  });
}

/** Returns where the process of a host or a view leader runs. */
export function locationOf({ locations }: Settings, node: number): FailureDomains {
  return locations[Math.abs(node) % locations.length]!;
}

function drawAll(random: Prng): Settings {
  const servers = random.whole(1, 5);
  const leaseMs = random.pick([60, 160, 400]);
  const downAfterMs = leaseMs * random.whole(1, 4) + 100;
  const replicaCount = random.whole(1, 3);
  const policy = random.pick(servers < 2 ? ['ring'] : ['ring', 'ring', 'modulo', 'shards']);
  // A shard of one server is allowed.
  const shardSize = random.fork('shard size').chance(0.3) ? 1 : 2;
  return {
    servers,
    joinsLater: random.whole(0, servers < 5 ? 1 : 0),
    locations: drawLocations(random.fork('locations')),
    viewLeaders: random.fork('view leaders').pick([1, 1, 2, 3]),
    clients: random.whole(2, 6),
    keys: random.whole(1, 6),
    accounts: random.whole(2, 4),
    lists: random.whole(2, 3),
    view: {
      bucketCount: random.pick([1, 2, 3, 4, 8, 16]),
      replicaCount,
      minInSync: random.whole(1, Math.min(2, replicaCount)),
      policy,
      shardCount: policy === 'shards' ? random.whole(1, Math.floor(servers / shardSize)) : 0,
      shardSpread: random.pick(['even', 'seeded']),
      leaseMs,
      graceMs: leaseMs * GRACE,
      rebalanceRateBytes: random.pick([0, 0, 2_000, 50_000]),
      rebalancePaused: false,
      slowAfterMs: 0,
      protocol: BUILD.newestProtocol,
    },
    server: {
      tickMs: 20,
      restAfterMs: random.fork('rest').pick([0, 50, 500]),
      heartbeatIntervalMs: random.pick([20, 50, 100]),
      resendMs: random.pick([20, 60, 200]),
      viewWaitMs: 2000,
      gossipPaceMs: random.fork('gossip pace').pick([3, 10]),
      intentAgeMs: random.pick([50, 200, 500]),
      leaseCheckpointMs: random.fork('lease checkpoints').pick([10, 100, 5000]),
      leasesUseWallClock: false,
      holdMs: random.fork('holds').pick([100, 1000]),
      transfersAtOnce: random.pick([1, 4, 16]),
      chunkBytes: random.pick([1, 64, 4096]),
      digestEveryMs: random.pick([100, 1_000, 60_000]),
      digestLimits: { records: random.fork('digests').pick([2, 16, 8192]), bytes: 4096, ms: 50 },
      bounds: random.pick([{ operations: 24 * 1024, votes: 2048, pages: 2, collected: 1 }, {}]),
      sliceBytes: random.fork('slices').chance(0.2) ? 1 : 8 * 1024 * 1024,
      deletedAtOnce: random.fork('deletes').pick([1, 2, 1024]),
      windowBytes: random.fork('window').pick([1, 1000, 4 * 1024 * 1024]),
      cacheBytes: random.fork('ranges').pick([1000, 20_000, 4 * 1024 * 1024]),
    },
    leader: {
      startupGraceMs: downAfterMs * 2,
      joinWindowMs: random.pick([20, 300]),
      handoverWindowMs: random.pick([0, 20, 200]),
      downAfterMs,
      replaceAfterMs: random.pick([500, 2_000, 60_000]),
    },
    disk: {
      minFlushMs: 0.1,
      maxFlushMs: random.pick([0.5, 3, 20]),
      stall: random.pick([0, 0.001, 0.01]),
    },
    weather: {
      minDelayMs: 0.1,
      maxDelayMs: random.pick([0.5, 2, 10]),
      tail: random.pick([0, 0.001, 0.02]),
      loss: random.pick([0, 0, 0.001, 0.02, 0.1]),
      duplication: random.pick([0, 0, 0.01, 0.1]),
    },
    orderedLinks: random.chance(0.5),
    wireBytes: random.chance(0.15),
    shortChunks: random.chance(0.1) ? 0.3 : 0,
    drift: 1 + (GRACE - 1) * 0.9,
    checkpointEveryMs: random.pick([200, 1_000, 5_000, 60_000]),
    chaosMs: random.whole(3_000, 12_000),
    faultEveryMs: random.pick([200, 600, 2_000, 100_000]),
    thinkMs: random.pick([4, 15, 60]),
    attemptMs: random.pick([100, 400, 1_500]),
  };
}

/** Returns the settings with which the view leader starts. */
export function leaderSettingsOf(settings: Settings): LeaderSettings {
  const { view, leader } = settings;
  return { parameters: view, ...leader };
}
