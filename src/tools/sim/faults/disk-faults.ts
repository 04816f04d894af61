import { hasCausal } from '../../../core/view/namespace.js';
import type { DiskCopy } from '../disk.js';
import { cutGroups, type Injector } from './injector.js';
import type { Host, World } from '../world.js';

const AGAIN_MS = 50;

/**
 * Calls `lie`, which loses data of one disk, if another server of each replica set has everything
 * that this one acknowledged. Then no data may be lost. Only one disk lies at a time. `lost`:
 * number of records that disappear from the end of its log.
 */
function whenOthersHoldAll(world: World, host: Host, lie: () => void, lost = 0): void {
  const { ordinal } = host.disk;
  // Includes the replica sets after an imminent hand-over.
  const sets = world.leader.views.flatMap(({ rows }) =>
    rows.flatMap(({ replicas, target }) => [replicas, target]),
  );
  const others = sets.every((set) => !set.includes(ordinal) || set.length > 1);
  const { suspect, clock, settings, view } = world;
  if (clock.now >= settings.chaosMs || suspect !== null || !host.up || !others) return;
  if (world.hosts.some(({ broken }) => broken)) return;
  const hasOrdered = Array.from(view.namespaces.values()).some(({ history }) => history);
  if (hasOrdered || (view.namespaces.size > 0 && !hasCausal(view))) return;
  if (world.leader.isBehind) return;
  // The engine has emptied the bucket, but the log would have it complete. No server starts then.
  if (host.disk.log.last(lost).some(({ type }) => type === 'dropped')) return;
  world.suspect = host;
  world.watch.forget(ordinal);
  lie();
  let fetchedEnd = Infinity;
  const untilSound = (): void => {
    const { log } = host.disk;
    // The disk is sound again when the entries that the check has fetched are durable.
    fetchedEnd = host.isVerified ? Math.min(fetchedEnd, log.end) : Infinity;
    if (log.durableEnd >= fetchedEnd) world.suspect = null;
    else world.clock.after(AGAIN_MS, untilSound);
  };
  world.clock.after(AGAIN_MS, untilSound);
}

const loseTail: Injector = (world, random, defer) => {
  const onHappened = defer();
  const host = random.pick(world.hosts);
  const lost = random.pick([1, 3, 30]);
  const backMs = random.pick([1, 300, 3_000]);
  whenOthersHoldAll(
    world,
    host,
    () => {
      onHappened();
      host.crash(lost);
      world.clock.after(backMs, () => host.start());
    },
    lost,
  );
  return `server on host ${host.node} killed, its disk loses ${lost} records, back in ${backMs} ms`;
};

const restoreCopy: Injector = (world, random, defer) => {
  const onHappened = defer();
  const host = random.pick(world.hosts);
  const copy = host.disk.copy();
  const { disk } = host;
  const laterMs = random.pick([50, 500, 3_000]);
  const backMs = random.pick([1, 300, 3_000]);
  const all = random.chance(0.3);
  const losesEngine = random.fork('engine').chance(0.3);
  world.clock.after(laterMs, () => {
    if (host.disk !== disk) return;
    whenOthersHoldAll(world, host, () => {
      onHappened();
      host.kill();
      // No server starts without its engine if the log is incomplete.
      if (losesEngine && disk.log.isWhole) disk.loseEngine();
      else disk.restore(copy);
      world.clock.after(backMs, () => host.start());
      if (!all) return;
      for (const other of world.hosts) {
        if (other === host || !other.up) continue;
        other.kill();
        world.clock.after(random.between(0, backMs), () => other.start());
      }
    });
  });
  const who = all ? 'all servers killed' : 'killed';
  const what = losesEngine ? 'state engine lost, or copy restored' : 'copy restored';
  return `server on host ${host.node}: disk copied, ${who} ${laterMs} ms later, ${what}`;
};

/** All servers lose power together until the view leader notices; one disk loses its tail. */
export const cutPower: Injector = (world, random, defer) => {
  const onHappened = defer();
  const host = random.pick(world.hosts);
  const lost = random.pick([1, 3, 30]);
  const { downAfterMs } = world.settings.leader;
  // Longer than a server alone waits for entries that other servers may have.
  const laterMs = random.pick([0, 4_000]);
  whenOthersHoldAll(
    world,
    host,
    () => {
      onHappened();
      for (const one of world.hosts) {
        if (!one.up) continue;
        one.crash(one === host ? lost : 0);
        const backMs = downAfterMs * random.between(1.5, 3) + (one === host ? 0 : laterMs);
        world.clock.after(backMs, () => one.start());
      }
    },
    lost,
  );
  return `all servers lose power, and host ${host.node} the last ${lost} records of its disk`;
};

/**
 * Two servers lose power within a moment. The disk of the second one loses its tail, and the first
 * one stays away for longer than the cluster waits for it.
 */
export const cutPowerOfTwo: Injector = (world, random) => {
  const { clock, hosts, settings } = world;
  const { downAfterMs, replaceAfterMs } = settings.leader;
  const running = hosts.filter(({ up }) => up);
  if (running.length < settings.servers || world.suspect !== null) return null;
  const first = random.pick(running);
  const second = random.pick(running.filter((host) => host !== first));
  const lost = 30;
  const loseSecond = (): void => {
    second.crash(lost);
    clock.after(2 * downAfterMs, () => second.start());
  };
  first.crash();
  clock.after(downAfterMs / 4, () => whenOthersHoldAll(world, second, loseSecond, lost));
  clock.after(4 * downAfterMs + 2 * replaceAfterMs, () => first.start());
  return `hosts ${first.node} and ${second.node} lose power, the second also ${lost} records`;
};

/** Calls `action` as soon as `isDue`, unless the faults end before. */
function when(world: World, isDue: () => boolean, action: () => void): void {
  if (world.clock.now >= world.settings.chaosMs) return;
  if (isDue()) action();
  else world.clock.after(AGAIN_MS, () => when(world, isDue, action));
}

/** Returns the replicas of the first bucket if there are several, all with checked logs. */
function soundReplicas(world: World): Host[] {
  const hosts = world.view.rows[0]?.replicas.flatMap((one) => world.host(one) ?? []) ?? [];
  const areSound = world.suspect === null && hosts.every(({ isVerified }) => isVerified);
  return areSound && hosts.length > 1 ? hosts : [];
}

/**
 * A primary and its secondary restart, and the disk of the secondary loses its tail. The primary
 * dies as soon as the secondary has checked its log, so the secondary takes over with just that.
 */
export const crashAfterCheck: Injector = (world) => {
  const { clock, network, settings } = world;
  const [primary, secondary] = soundReplicas(world);
  if (primary === undefined || secondary === undefined) return null;
  const lost = 3;
  const awayMs = 3 * settings.leader.downAfterMs;
  const crashIfChecked = (): void => {
    if (network.onArrival === null || !secondary.isVerified) return;
    network.onArrival = null;
    if (clock.now >= settings.chaosMs) return;
    cutGroups(world, [primary.node], [secondary.node], awayMs, false);
    primary.crash();
    clock.after(awayMs, () => primary.start());
  };
  const restartBoth = (): void => {
    primary.crash();
    secondary.crash(lost);
    for (const host of [primary, secondary]) clock.after(1, () => host.start());
    network.onArrival = () => clock.after(0, crashIfChecked);
  };
  whenOthersHoldAll(world, secondary, restartBoth, lost);
  return `hosts ${primary.node} and ${secondary.node} restart, the second loses ${lost} records`;
};

/**
 * The disk of a primary is copied while that is the only replica. When its secondary is back, the
 * primary starts from the copy, cut off from all that could tell it of the newer view.
 */
export const restoreLoneCopy: Injector = (world) => {
  const { clock, hosts, leaders, settings } = world;
  const [primary, secondary] = soundReplicas(world);
  if (primary === undefined || secondary === undefined) return null;
  const others = [...leaders.all, ...hosts]
    .filter((one) => one !== primary)
    .map(({ node }) => node);
  const isAlone = (): boolean => primary.process?.machine.view.rows[0]?.replicas.length === 1;
  const restore = (copy: DiskCopy): void =>
    whenOthersHoldAll(world, primary, () => {
      cutGroups(world, [primary.node], others, 4 * settings.leader.downAfterMs, false);
      primary.crash();
      primary.disk.restore(copy);
      clock.after(1, () => primary.start());
    });
  secondary.crash();
  when(world, isAlone, () => {
    const copy = primary.disk.copy();
    secondary.start();
    when(
      world,
      () => soundReplicas(world).length > 0,
      () => restore(copy),
    );
  });
  return `disk of host ${primary.node} copied while host ${secondary.node} is down, then restored`;
};

/**
 * A primary is cut off and deposed. Its successor serves, and starts from an older disk while it
 * reaches only the deposed primary. The other secondaries are cut off for that time.
 */
export const restoreBesideDeposed: Injector = (world, random) => {
  const { clock, hosts, leaders, network, settings } = world;
  const [deposed, ...others] = soundReplicas(world);
  if (deposed === undefined || others.length < 2) return null;
  const copies = new Map(others.map(({ disk }) => [disk, disk.copy()]));
  const nodes = [...leaders.all, ...hosts]
    .map(({ node }) => node)
    .filter((one) => one !== deposed.node);
  const laterMs = 2 * (settings.leader.downAfterMs + settings.view.graceMs);
  // The view leader does not notice so short an absence, and the successor keeps its role.
  const apartMs = random.between(0.2, 0.5) * settings.leader.downAfterMs;
  cutGroups(world, [deposed.node], nodes, laterMs + apartMs, false);
  clock.after(laterMs, () => {
    const [successor, ...rest] = soundReplicas(world);
    const copy = successor && copies.get(successor.disk);
    if (successor === undefined || copy === undefined) return;
    // After its wait, only a replica of the former set can reveal the newer view.
    if (!rest.some((host) => others.includes(host))) return;
    whenOthersHoldAll(world, successor, () => {
      const { node } = successor;
      cutGroups(
        world,
        [node],
        nodes.filter((one) => one !== node),
        apartMs,
        false,
      );
      network.reconnect(node, deposed.node);
      network.reconnect(deposed.node, node);
      successor.crash();
      successor.disk.restore(copy);
      clock.after(1, () => successor.start());
    });
  });
  return `host ${deposed.node} cut off; ${laterMs} ms later its successor gets an older disk`;
};

/** Disks that lose their tail, return as an old copy, or lose the state engine. */
export const DISK_FAULTS: readonly Injector[] = [loseTail, restoreCopy];
