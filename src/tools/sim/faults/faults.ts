import type { Prng } from '../../checkers/prng.js';
import type { Key } from '../../../core/common/ids.js';
import { causalStore } from '../../../core/protocol/causal-record.js';
import { CLIENT_FAULTS } from './client-faults.js';
import { CLOCK_FAULTS, restartPrimary } from './clock-faults.js';
import { cutPower, DISK_FAULTS, restoreBesideDeposed } from './disk-faults.js';
import { ELECTION_FAULTS } from './election-faults.js';
import { EmptyLeader } from './empty-leader.js';
import { cutGroups, type Injector } from './injector.js';
import {
  beginLastingFault,
  LASTING,
  LASTING_KINDS,
  type LastingFault,
  type LastingKind,
} from './lasting-faults.js';
import { beginLeaderless } from './leaderless.js';
import { fillDisk } from './full-disk.js';
import { LINK_FAULTS } from './link-faults.js';
import { OPERATOR_FAULTS, replaceDisk, retire } from './operator-faults.js';
import { beginPlannedStop, stopInTurn } from './planned-stops.js';
import { disturbRegrouping } from './regrouping-faults.js';
import type { Settings } from '../settings.js';
import { SLOW_FAULTS } from './slow-faults.js';
import type { Host, World } from '../world.js';

/** A fault that was injected, and when. */
export interface Fault {
  /** Counts from 1; `LASTING` for the fault that lasts until the end. */
  readonly number: number;
  readonly atMs: number;
  readonly what: string;
}

/** Time to wait for a broken server that has the only copy of some data, ms. */
const MISSED_MS = 5_000;

export const crashOne: Injector = (world, random) => {
  const host = random.pick(world.hosts);
  const backMs = random.pick([1, 50, 400, 3_000]) * random.between(0.5, 1.5);
  const isSilent = random.fork('power').chance(0.5);
  if (isSilent) host.crash();
  else host.kill();
  world.clock.after(backMs, () => host.start());
  const what = isSilent ? 'cut the power of' : 'kill -9';
  return `${what} server on host ${host.node}, back in ${backMs.toFixed(0)} ms`;
};

export const crashSeveral: Injector = (world, random) => {
  const all = random.chance(0.4);
  const victims = world.hosts.filter((host) => host.up && (all || random.chance(0.6)));
  const mostMs = random.pick([5, 100, 1_500]);
  for (const host of victims) {
    host.kill();
    world.clock.after(random.between(0, mostMs), () => host.start());
  }
  const names = victims.map(({ node }) => node).join(', ');
  return `kill -9 servers on hosts ${names} at once, back within ${mostMs} ms`;
};

export const crashLeader: Injector = (world, random) => {
  const backMs = random.pick([5, 200, 3_000]);
  world.leader.crash();
  const { leader } = world;
  world.clock.after(backMs, () => {
    world.leaders.restart(leader);
  });
  void new EmptyLeader(world, random.fork('empty leader'));
  return `kill -9 the view leader, back in ${backMs} ms; until then one with an empty disk`;
};

/** Crashes the view leader at the worst moment, while an epoch is being written to the disk. */
const crashLeaderAtEpoch: Injector = (world, random, defer) => {
  const onHappened = defer();
  const { leader } = world;
  const backMs = random.pick([5, 200]);
  leader.onPublish = () => {
    leader.onPublish = null;
    world.clock.after(random.between(0, 10), () => {
      onHappened();
      leader.crash();
      world.clock.after(backMs, () => {
        world.leaders.restart(leader);
      });
    });
  };
  return `kill -9 the view leader as it makes its next epoch, back in ${backMs} ms`;
};

/** Crashes a server at the worst moment, after it has logged an important record. */
const crashAtRecord: Injector = (world, random, defer) => {
  const onHappened = defer();
  const host = random.pick(world.hosts);
  const type = random.pick(['dropped', 'installed', 'copied', 'cut', 'viewDelta'] as const);
  const { process } = host;
  if (process === null) return null;
  process.onPersist = (record) => {
    if (record.type !== type) return;
    process.onPersist = null;
    world.clock.after(random.between(0, 4), () => {
      if (host.process !== process) return;
      onHappened();
      host.kill();
      world.clock.after(random.pick([1, 300]), () => host.start());
    });
  };
  return `kill -9 server on host ${host.node} as it logs ${type}`;
};

/** Restarts a server that was cut off from the others, so only its disk has its last writes. */
export const crashAlone: Injector = (world, random) => {
  const host = random.pick(world.hosts);
  const aloneMs = 100;
  const others = world.hosts.filter((other) => other !== host).map(({ node }) => node);
  cutGroups(world, [host.node], others, aloneMs, false);
  world.clock.after(aloneMs, () => {
    host.crash();
    world.clock.after(1, () => host.start());
  });
  return `server on host ${host.node} alone for ${aloneMs} ms, then restarted`;
};

/** Restarts a server with another weight, so buckets move. */
const reweigh: Injector = (world, random) => {
  const host = random.pick(world.hosts);
  host.weight = random.pick([0.25, 1, 4]);
  host.crash();
  world.clock.after(random.pick([1, 300]), () => host.start());
  return `restart server on host ${host.node} with weight ${host.weight}`;
};

/** An operator removes a server that seems dead, but it returns. */
const removeServer: Injector = (world, random) => {
  const host = random.pick(world.hosts);
  const afterMs = world.settings.leader.downAfterMs * random.between(0.5, 3);
  const backMs = afterMs + random.pick([10, 500, 3_000]);
  host.crash();
  world.clock.after(afterMs, () => world.remove(host));
  world.clock.after(backMs, () => host.start());
  return `kill -9 server on host ${host.node}, remove it, back in ${backMs.toFixed(0)} ms`;
};

/** An operator drains a server and cancels that later. */
const drainServer: Injector = (world, random) => {
  const host = random.pick(world.hosts);
  const forMs = random.pick([50, 500, 3_000]);
  world.leader.drain(host.disk.id, false);
  world.clock.after(forMs, () => world.leader.drain(host.disk.id, true));
  return `drain server on host ${host.node} for ${forMs} ms`;
};

/** Time for which the gossip of a writer is lost, ms. */
const UNHEARD_MS = 2_500;

/**
 * Loses the gossip of the next server that takes a causal write, so that only it has the write. A
 * cut would also hold up the release of its copy (M2).
 */
function muteNextWriter(world: World, onMuted: (host: Host) => void): void {
  const { onCausal } = world;
  let isArmed = true;
  world.onCausal = (server, change, bucket) => {
    onCausal?.(server, change, bucket);
    const host = world.host(server);
    if (!isArmed || !host || !change.records.some(({ writer }) => writer === server)) return;
    isArmed = false;
    if (world.clock.now >= world.settings.chaosMs) return;
    world.network.loses = (kind, from) => from === host.node && kind.startsWith('causal');
    world.clock.after(UNHEARD_MS, () => (world.network.loses = null));
    onMuted(host);
  };
}

export const drainWriter: Injector = (world, _, defer) => {
  const onHappened = defer();
  muteNextWriter(world, ({ disk }) => {
    onHappened();
    world.clock.after(200, () => world.leader.drain(disk.id, false));
    world.clock.after(UNHEARD_MS + 1_000, () => world.leader.drain(disk.id, true));
  });
  return `the next server with a causal write is drained, and its gossip lost for ${UNHEARD_MS} ms`;
};

export const retireWriter: Injector = (world, random, defer) => {
  const onHappened = defer();
  muteNextWriter(world, (host) => {
    world.clock.after(200, () => retire(world, host, random, onHappened));
  });
  return `the next server with a causal write is retired, and its gossip lost for ${UNHEARD_MS} ms`;
};

export const retireServer: Injector = (world, random, defer) => {
  const host = random.pick(world.hosts);
  retire(world, host, random, defer());
  return `drain server on host ${host.node}, and destroy it when the drain ends`;
};

/** An operator cancels a rebalance, or pauses it and changes its rate. */
const steerRebalance: Injector = (world, random) => {
  const forMs = random.pick([20, 300, 2_000]);
  if (random.chance(0.3)) {
    world.leader.steer({ cancel: true });
    world.wasCancelled = true;
    return 'cancel the rebalance';
  }
  const rateBytes = random.pick([0, 2_000, 50_000]);
  world.leader.steer({ paused: true });
  world.leader.setRate(rateBytes);
  world.clock.after(forMs, () => world.leader.steer({ paused: false }));
  return `pause the rebalance for ${forMs} ms, then ${rateBytes} bytes a second`;
};

/** An operator chooses the servers that hold the data, and sometimes all of them again later. */
export const changeView: Injector = (world, random) => {
  const chosen = world.hosts.filter(() => random.chance(0.6));
  // This server would have the only copy.
  if (chosen.every((host) => host === world.suspect)) return null;
  world.leader.changeView(chosen.map(({ disk }) => disk.id));
  const afterMs = random.pick([100, 1_000, 4_000]);
  world.clock.after(afterMs, () => world.leader.changeView(world.hosts.map(({ disk }) => disk.id)));
  const names = chosen.map(({ node }) => node).join(', ');
  return `hosts ${names} are to hold the data for ${afterMs} ms`;
};

/** Changes the number of shards. Refused if there are none. */
const reshard: Injector = (world, random) => {
  const shardCount = random.whole(1, Math.max(1, Math.floor(world.hosts.length / 2)));
  world.leader.reshard(shardCount);
  return world.settings.view.policy === 'shards' ? `reshard to ${shardCount}` : null;
};

/**
 * Damages a record on each replica of a bucket, often a different one. Another replica that stays
 * keeps an intact copy of each.
 */
export const damageRecord: Injector = (world, random) => {
  const { rows, parameters } = world.view;
  const bucket = random.whole(0, world.settings.view.bucketCount - 1);
  const { replicas = [], target = [] } = rows[bucket] ?? {};
  const hosts = replicas.flatMap((ordinal) => world.host(ordinal) ?? []);
  // The intact replica may be taken out as slow, if the others are enough for writes.
  const mayLeave = parameters.slowAfterMs === 0 ? 0 : hosts.length - parameters.minInSync;
  const hurt = hosts.flatMap((host) => {
    const { store } = host.disk;
    const storeIds = [bucket, causalStore(bucket)].filter((one) => store.records(one).length > 0);
    if (storeIds.length === 0) return [];
    const storeId = random.pick(storeIds);
    const { key, version } = random.pick(store.records(storeId));
    const intact = hosts.filter(({ disk }) => {
      if (disk === host.disk || !target.includes(disk.ordinal)) return false;
      return (
        !disk.store.isDamaged(storeId, key) && disk.store.get(storeId, key)?.version === version
      );
    });
    if (version === 0 || intact.length <= Math.max(0, mayLeave)) return [];
    world.damaged.add(bucket);
    store.damage(storeId, key);
    return `${key} rots on host ${host.node}`;
  });
  return hurt.length === 0 ? null : hurt.join(', ');
};

/**
 * A disk breaks, in some runs after its server was cut off, so no other server has its last writes.
 * The cluster continues, and a new server with an empty disk takes its place.
 */
export const loseDisk: Injector = (world, random, defer) => {
  const onHappened = defer();
  const host = random.pick(world.hosts);
  const aloneMs = random.pick([0, 200, 800]);
  const afterMs = world.settings.leader.downAfterMs * random.between(0, 2);
  const others = world.hosts.filter((other) => other !== host).map(({ node }) => node);
  if (aloneMs > 0) cutGroups(world, [host.node], others, aloneMs + afterMs, false);
  world.clock.after(aloneMs, () => {
    // One at a time, so that only a minority is lost.
    if (world.suspect !== null || world.hosts.some(({ broken }) => broken)) return;
    onHappened();
    host.breakDown();
    const untilMs = world.clock.now + afterMs + MISSED_MS;
    world.clock.after(afterMs, () => replaceDisk(world, host, random, untilMs));
  });
  return `server on host ${host.node} alone for ${aloneMs} ms, killed, its disk lost`;
};

export const partition: Injector = (world, random) => {
  const nodes = [...world.leaders.all, ...world.hosts].map(({ node }) => node);
  const one = nodes.filter(() => random.chance(0.5));
  const other = nodes.filter((node) => !one.includes(node));
  const forMs = random.pick([100, 600, 2_500]);
  const oneWay = random.chance(0.3);
  cutGroups(world, one, other, forMs, oneWay);
  const arrow = oneWay ? 'to' : 'from';
  return `partition: [${one.join()}] cut ${arrow} [${other.join()}] for ${forMs} ms`;
};

const cutLink: Injector = (world, random) => {
  const nodes = [...world.leaders.all, ...world.hosts].map(({ node }) => node);
  const from = random.pick(nodes);
  const to = random.pick(nodes);
  const forMs = random.pick([100, 600, 2_500]);
  const oneWay = random.chance(0.5);
  cutGroups(world, [from], [to], forMs, oneWay);
  return `link ${from} ${oneWay ? '→' : '↔'} ${to} cut for ${forMs} ms`;
};

export const pauseServer: Injector = (world, random) => {
  const host = random.pick(world.hosts);
  const { leaseMs } = world.settings.view;
  const forMs = leaseMs * random.pick([0.5, 1.1, 1.5, 4, 20]);
  host.process?.pause(forMs);
  return `pause server on host ${host.node} for ${forMs.toFixed(0)} ms`;
};

const pauseLeader: Injector = (world, random) => {
  const forMs = random.pick([50, 500, 3_000]);
  world.leader.pause(forMs);
  return `pause the view leader for ${forMs} ms`;
};

const slowLink: Injector = (world, random) => {
  const nodes = [...world.leaders.all, ...world.hosts].map(({ node }) => node);
  const from = random.pick(nodes);
  const to = random.pick(nodes);
  const extraMs = random.pick([5, 50, 500]);
  const forMs = random.pick([300, 2_000]);
  world.network.slowDown(from, to, extraMs);
  world.clock.after(forMs, () => world.network.slowDown(from, to, 0));
  return `link ${from} → ${to} slower by ${extraMs} ms for ${forMs} ms`;
};

const lossBurst: Injector = (world, random) => {
  const { weather } = world.settings;
  const loss = random.pick([0.1, 0.4, 0.9]);
  const forMs = random.pick([50, 300, 1_000]);
  world.network.weather = { ...weather, loss };
  world.clock.after(forMs, () => {
    if (world.network.weather.loss === loss) world.network.weather = weather;
  });
  return `${loss * 100} % of messages lost for ${forMs} ms`;
};

export const stepWall: Injector = (world, random) => {
  const { running } = world;
  if (running.length === 0) return null;
  const process = random.pick(running);
  const byMs = world.allowedWallStep(Math.floor(random.between(-7_200_000, 7_200_000)));
  process.stepWall(byMs);
  return `wall clock on host ${process.node} set by ${byMs} ms`;
};

const INJECTORS: readonly Injector[] = [
  crashOne,
  crashSeveral,
  crashLeader,
  crashLeaderAtEpoch,
  crashAtRecord,
  reweigh,
  removeServer,
  drainServer,
  steerRebalance,
  changeView,
  reshard,
  partition,
  cutLink,
  pauseServer,
  pauseLeader,
  slowLink,
  lossBurst,
  stepWall,
];

/**
 * Damaged records can be repaired only while another server has them. So these faults have their
 * own runs, in which no disk is lost.
 */
const ROT: readonly Injector[] = [damageRecord, stepWall, damageRecord, changeView, restartPrimary];

/** Also in runs of their own, because values with a time to live must expire in time. */
export const RESTARTS: readonly Injector[] = [restartPrimary];

/** Drawn separately, so that runs without them keep their events. */
const COMBINED = [
  ...LINK_FAULTS,
  ...DISK_FAULTS,
  ...CLOCK_FAULTS,
  ...OPERATOR_FAULTS,
  cutPower,
  fillDisk,
  disturbRegrouping,
  disturbRegrouping,
  ...ELECTION_FAULTS,
  retireServer,
  restoreBesideDeposed,
  stopInTurn,
];

/** Every kind of fault that a run may draw. */
export const FAULT_KINDS: readonly string[] = [
  ...[
    ...INJECTORS,
    ...ROT,
    ...RESTARTS,
    ...COMBINED,
    ...SLOW_FAULTS,
    ...CLIENT_FAULTS,
    loseDisk,
  ].map(({ name }) => name),
  ...[...LASTING_KINDS, 'leaderless', 'stopped', 'full disk'].map((kind) => `lasting ${kind}`),
].map((name) => `fault ${name}`);

/** `whenOthersHoldAll` leaves these out once ordered clients or watchers have their namespaces. */
export const LYING_DISK_KINDS = [...DISK_FAULTS, cutPower].map(({ name }) => `fault ${name}`);

const RESTART_EVERY_MS = 400;

function rots({ disk, weather }: Settings, random: Prng): boolean {
  const calm = disk.stall === 0 && weather.tail === 0 && weather.loss <= 0.001;
  return calm && random.chance(0.5);
}

/** True for runs with only `restoreBesideDeposed`: other faults seldom leave it three replicas. */
function deposes({ servers, view }: Settings, random: Prng): boolean {
  return Math.min(servers, view.replicaCount) >= 3 && random.chance(0.3);
}

/**
 * Injects faults until `untilMs`. Each run draws the kinds of faults that it uses (swarm testing:
 * Groce et al. 2012), so that some runs have many of one kind.
 */
export class Faults {
  readonly injected: Fault[] = [];
  private readonly kinds: readonly Injector[];
  /** Each fault has its own random stream, so that the others do not change when it is left out. */
  private readonly draws: Prng;
  private over = false;

  constructor(
    private readonly world: World,
    private readonly random: Prng,
    private readonly settings: Settings,
    /** Numbers of the faults that happen; null: all. */
    private readonly only: ReadonlySet<number> | null,
    /** The kinds of faults; drawn at random if undefined. */
    chosen: readonly Injector[] | undefined,
  ) {
    this.draws = random.fork('each fault');
    const others = rots(settings, random) ? ROT : INJECTORS;
    const isDrawn = chosen === undefined && random.fork('restarts').chance(0.1);
    world.isPunctual = isDrawn || chosen === RESTARTS;
    if (world.isPunctual) world.network.weather = { ...settings.weather, tail: 0, loss: 0 };
    const known = world.isPunctual ? RESTARTS : others;
    const kinds = known.filter(() => random.chance(0.5));
    const drawn = kinds.length > 0 ? kinds : known;
    const isMixed = known === INJECTORS;
    const loses = isMixed && random.fork('disks').chance(0.3);
    const combined = random.fork('combined');
    const more = isMixed ? COMBINED.filter(() => combined.chance(0.25)) : [];
    const slow = isMixed && settings.view.slowAfterMs > 0 ? SLOW_FAULTS : [];
    const links = random.fork('clients');
    const ofClients = world.isPunctual ? [] : CLIENT_FAULTS.filter(() => links.chance(0.3));
    const all = [...drawn, ...(loses ? [loseDisk, loseDisk] : []), ...more, ...slow, ...ofClients];
    const isDeposing = !world.isPunctual && deposes(settings, random.fork('deposed'));
    this.kinds = chosen ?? (isDeposing ? [restoreBesideDeposed] : all);
    this.next();
  }

  /** Begins the healing phase: ends all faults and restarts every process. */
  end(): void {
    const { world } = this;
    this.over = true;
    world.network.calm();
    world.shortChunks = 0;
    world.leaders.heal();
    for (const host of world.hosts) {
      host.process?.wake();
      host.disk.retains = true;
      host.fill(false);
      // Clocks that other faults have set are correct again; one may still be wrong.
      host.setWall(host.wallErrorMs);
      host.start();
      world.leader.drain(host.disk.id, true);
    }
    world.leader.steer({ paused: false });
  }

  /** Begins a fault that lasts, after the healing phase of some runs. */
  async beginLast(keys: readonly Key[], chosen?: LastingKind): Promise<LastingFault | null> {
    const { world, random, only } = this;
    const own = random.fork('lasting');
    const happens = chosen !== undefined || own.chance(0.6);
    if (!happens || only?.has(LASTING) === false) return null;
    const fault = await beginLastingFault(world, own, keys, chosen);
    if (fault === null) return null;
    this.injected.unshift({ number: LASTING, atMs: world.clock.now, what: fault.what });
    return fault;
  }

  /**
   * Kills the view leader during a view change, after the healing phase of some runs. `onBegin` is
   * called before the change.
   */
  async beginLeaderless(onBegin: () => void): Promise<LastingFault | null> {
    const { world, random, only } = this;
    const own = random.fork('leaderless');
    if (!own.chance(0.6) || only?.has(LASTING) === false) return null;
    const atMs = world.clock.now;
    const fault = await beginLeaderless(world, own, onBegin);
    if (fault !== null) this.injected.unshift({ number: LASTING, atMs, what: fault.what });
    return fault;
  }

  /** Stops all servers in turn after the healing phase, if the cluster can spare one. */
  async beginStopped(onBegin: () => void): Promise<LastingFault | null> {
    const { world, random, only } = this;
    if (only?.has(LASTING) === false) return null;
    const atMs = world.clock.now;
    const fault = await beginPlannedStop(world, random.fork('stopped'), onBegin);
    if (fault !== null) this.injected.unshift({ number: LASTING, atMs, what: fault.what });
    return fault;
  }

  private inject(injector: Injector, random: Prng): string {
    const count = (): void => this.world.coverage.count(`fault ${injector.name}`);
    let isDeferred = false;
    const what = injector(this.world, random, () => {
      isDeferred = true;
      return count;
    });
    if (what !== null && !isDeferred) count();
    return what ?? `${injector.name} is not possible now`;
  }

  private next(number = 1): void {
    const { world, random, settings, only } = this;
    const everyMs = world.isPunctual ? RESTART_EVERY_MS : settings.faultEveryMs;
    world.clock.after(random.between(0.1, 1.9) * everyMs, () => {
      if (this.over) return;
      this.next(number + 1);
      if (only?.has(number) === false) return;
      const own = this.draws.fork(String(number));
      const what = this.inject(own.pick(this.kinds), own);
      this.injected.push({ number, atMs: world.clock.now, what });
      world.trace.note('fault', world.clock.now, number, 0);
    });
  }
}
