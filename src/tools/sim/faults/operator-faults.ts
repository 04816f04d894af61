import type { Ordinal } from '../../../core/common/ids.js';
import { EntryKind } from '../../../core/protocol/entry.js';
import type { ReplicaState } from '../../../core/replication/replica-state.js';
import { isDrained } from '../../../core/view/view.js';
import type { Prng } from '../../checkers/prng.js';
import type { Injector } from './injector.js';
import type { Host, World } from '../world.js';

const LOOK_MS = 50;
const RETIRE_MS = 5;
const GIVE_UP_AGAIN_MS = 200;
/** Time that an operator waits for a server to be alone, or for a precondition, ms. */
const PATIENCE_MS = 4_000;
/** Entries that change no record and produce no answer. */
const WITHOUT_EFFECT = new Set<EntryKind>([EntryKind.Begin, EntryKind.Propose, EntryKind.Digest]);

/** Changes settings permanently. A restarted view leader must keep them. */
const changeSettings: Injector = (world, random) => {
  const replicas = random.whole(2, 4);
  const minInSync = random.whole(1, 2);
  world.leader.changeSettings({ replicas, minInSync });
  return `settings: replicas=${replicas} min-in-sync=${minInSync}`;
};

/** Most servers die together, and an operator removes some of them, but they return. */
const removeMost: Injector = (world, random) => {
  const { downAfterMs } = world.settings.leader;
  const victims = world.hosts.filter((host) => host.up && random.chance(0.7));
  for (const host of victims) {
    const afterMs = downAfterMs * random.between(0.5, 4);
    host.crash();
    if (random.chance(0.7)) world.clock.after(afterMs, () => world.remove(host));
    world.clock.after(afterMs + random.pick([10, 500, 3_000]), () => host.start());
  }
  const names = victims.map(({ node }) => node).join(', ');
  return `kill -9 servers on hosts ${names} at once, remove some of them, back later`;
};

/**
 * One server continues alone, then its disk is lost. The others return, and an operator accepts the
 * loss of data that only this server had. See `losesNothing`.
 */
export const loseTheLast: Injector = (world, random, defer) => {
  const onHappened = defer();
  const last = random.pick(world.hosts);
  const others = world.hosts.filter((host) => host !== last);
  const { clock, settings } = world;
  const name = `all but the server on host ${last.node} killed, then its disk lost`;
  if (!last.up || world.hosts.some(({ broken }) => broken)) return null;
  for (const host of others) host.crash();
  const untilMs = clock.now + PATIENCE_MS;
  const look = (): void => {
    const { ordinal } = last.disk;
    const isAlone = world.view.rows.some(({ replicas }) => replicas.join() === String(ordinal));
    if (!isAlone && last.up && clock.now < untilMs) {
      clock.after(LOOK_MS, look);
      return;
    }
    for (const host of others) host.start();
    if (!isAlone || !last.up || clock.now >= settings.chaosMs) return;
    onHappened();
    last.breakDown();
    replaceDisk(world, last, random, clock.now + PATIENCE_MS);
  };
  clock.after(LOOK_MS, look);
  return name;
};

/**
 * Loses the disk of a dead server after the cluster has continued without it. From then on, only
 * two failures could lose data that other servers need, apart from causal writes. The operator
 * removes the server and starts a new one in its place.
 */
export function replaceDisk(world: World, host: Host, random: Prng, untilMs: number): void {
  const { id } = host.disk;
  // The server may not have received its ordinal from the view leader.
  const known = Array.from(world.view.members.values()).find((member) => member.id === id);
  const ordinal = known?.ordinal ?? host.disk.ordinal;
  const isNeeded = ordinal === 0 || world.leader.dependsOn(ordinal);
  if (!isNeeded) {
    world.lost.add(ordinal);
    giveUp(world, id, ordinal);
    host.repair(world.newDisk(host.node, random.fork('new disk')));
  } else if (world.clock.now >= untilMs) host.repair(host.disk);
  else {
    if (losesNothing(world, host)) world.leader.remove(id, () => losesNothing(world, host));
    world.clock.after(GIVE_UP_AGAIN_MS, () => replaceDisk(world, host, random, untilMs));
  }
}

/**
 * Drains a server, destroys it as soon as the drain has ended, and starts a new one in its place.
 * Unlike after `replaceDisk`, the checkers forgive no lost write, and it is not given up (D5).
 */
export function retire(world: World, host: Host, random: Prng, onRetired: () => void): void {
  const { clock, settings } = world;
  const { id, ordinal } = host.disk;
  const isOver = (): boolean => clock.now >= settings.chaosMs || host.disk.id !== id;
  if (isOver() || ordinal === 0) return;
  // Another fault may have cancelled the drain just now, so that the server has buckets again.
  const watch = (): void => {
    if (isDrained(world.view.members.get(ordinal))) clock.after(GIVE_UP_AGAIN_MS, watch);
    else giveUp(world, id, ordinal);
  };
  const look = (): void => {
    if (isOver()) return;
    if (host.broken || world.suspect === host || !isDrained(world.view.members.get(ordinal))) {
      clock.after(RETIRE_MS, look);
      return;
    }
    onRetired();
    host.breakDown();
    world.retired.add(ordinal);
    host.repair(world.newDisk(host.node, random.fork('new disk')));
    watch();
  };
  world.leader.drain(id, false);
  look();
}

/** Repeats the removal until the view contains it. */
function giveUp(world: World, id: string, ordinal: Ordinal): void {
  if ((world.view.members.get(ordinal)?.givenUp ?? 0) > 0) return;
  const isNotNeeded = (): boolean => !world.leader.dependsOn(ordinal);
  if (isNotNeeded()) world.leader.remove(id, isNotNeeded);
  world.clock.after(GIVE_UP_AGAIN_MS, () => giveUp(world, id, ordinal));
}

/**
 * True if the disk of a dead server can be lost without losing data, provided that the right copy
 * is chosen among the live servers that the view leader knows. For each log whose only in-sync copy
 * was on the disk, a live server must have all entries with an effect.
 */
function losesNothing(world: World, { disk }: Host): boolean {
  const { view, suspect, running, leader } = world;
  // Causal namespaces are excluded, because this function does not compare their copies.
  if (suspect !== null || view.namespaces.size > 0) return false;
  const only = Array.from(view.logs.values()).filter(({ replicas }) => {
    return replicas.join() === String(disk.ordinal);
  });
  return only.every(({ log }) =>
    running.some(({ machine }) => {
      if (!leader.hears(machine.self)) return false;
      const copy = machine.held().get(log)?.state;
      return copy !== undefined && copy.exact && !copy.empty && hasAll(copy, disk);
    }),
  );
}

function hasAll({ id, last, newestBallot }: ReplicaState, { log }: Host['disk']): boolean {
  const [same, ...more] = log.entriesFrom(id, last, Infinity) ?? [];
  return same?.ballot === newestBallot && more.every(({ kind }) => WITHOUT_EFFECT.has(kind));
}

/** Operators that drain, remove and change settings at the worst moment. */
export const OPERATOR_FAULTS: readonly Injector[] = [changeSettings, removeMost, loseTheLast];
