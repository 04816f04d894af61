import type { Prng } from '../../checkers/prng.js';
import { bucketInPool } from '../../../core/view/key-location.js';
import type { Key, Ordinal } from '../../../core/common/ids.js';
import type { Host, World } from '../world.js';

/** Largest `replaceAfterMs` for these faults, as writes wait that time for a missing copy. */
const LONGEST_WAIT_MS = 2_000;
const LOOK_MS = 20;

/** Number of the lasting faults among the faults of a run. */
export const LASTING = 0;

/** The kinds of lasting faults, with their cumulative probabilities. */
const KINDS = { removed: 0.25, dead: 0.5, deaf: 0.75, cut: 1 } as const;
export const LASTING_KINDS = Object.keys(KINDS);
/** `learner` and `behind` are never drawn; a sabotage chooses them. */
export type LastingKind = keyof typeof KINDS | 'learner' | 'behind';

/** A fault that continues while clients expect answers. */
export interface LastingFault {
  readonly what: string;
  end(): void;
}

/**
 * Begins a fault that does not end by itself, in an otherwise healthy cluster. Other servers have
 * all data of the victim, so every key must become available again during the fault. Returns null
 * if no server can be spared.
 */
export async function beginLastingFault(
  world: World,
  random: Prng,
  keys: readonly Key[],
  chosen?: LastingKind,
): Promise<LastingFault | null> {
  const { settings, network, hosts } = world;
  if (settings.leader.replaceAfterMs > LONGEST_WAIT_MS || settings.disk.stall > 0) return null;
  const spare = hosts.filter((host) => isSpare(world, host.disk.ordinal, keys));
  if (spare.length === 0) return null;
  // Cancels pending crashes of servers at their next log record, which would be a second fault.
  for (const { process } of hosts) if (process !== null) process.onPersist = null;
  const victim = random.pick(spare);
  const who = `until the end: server on host ${victim.node}`;
  if (chosen === 'learner') return restartProposedLearner(world, victim);
  if (chosen === 'behind') return leaveBehind(world, victim);
  const draw = chosen === undefined ? random.real() : KINDS[chosen];
  if (draw <= KINDS.dead) {
    victim.crash();
    if (draw <= KINDS.removed && (await removeWhileOthersRestart(world, random, victim))) {
      world.coverage.count('fault lasting removed');
      return { what: `${who} removed while the others restart`, end: () => victim.start() };
    }
    world.coverage.count('fault lasting dead');
    return { what: `${who} dead`, end: () => victim.start() };
  }
  if (draw <= KINDS.deaf) {
    network.deafen(victim.node);
    world.coverage.count('fault lasting deaf');
    return { what: `${who} deaf`, end: () => network.undeafen(victim.node) };
  }
  const { node } = random.pick(hosts.filter((host) => host !== victim));
  network.cut(victim.node, node);
  network.cut(node, victim.node);
  const calm = makeEpochs(world);
  const end = (): void => {
    calm();
    network.calm();
  };
  world.coverage.count('fault lasting cut');
  return { what: `${who} cut off from host ${node}, an epoch in each lease`, end };
}

/**
 * Removes a dead server once the others have continued without it. They restart before they have
 * the view with the removal. Returns false if the server is still needed.
 */
async function removeWhileOthersRestart(
  world: World,
  random: Prng,
  victim: Host,
): Promise<boolean> {
  const { clock, leader, hosts, settings } = world;
  const { ordinal, id } = victim.disk;
  await clock.passWhile(() => leader.dependsOn(ordinal), 3 * settings.leader.downAfterMs, LOOK_MS);
  if (leader.dependsOn(ordinal)) return false;
  leader.remove(id);
  for (const host of hosts) {
    if (host === victim) continue;
    host.crash();
    clock.after(random.between(1, settings.leader.downAfterMs / 2), () => host.start());
  }
  return true;
}

/**
 * A server returns as a learner. The view leader dies as a primary proposes the learner, so commits
 * wait for it, and then the learner restarts.
 */
async function restartProposedLearner(world: World, victim: Host): Promise<LastingFault> {
  const { clock, network, leaders, settings } = world;
  victim.crash();
  await clock.pass(2 * settings.leader.downAfterMs);
  victim.start();
  network.onArrival = (kind) => {
    if (kind !== 'reconfigure') return;
    network.onArrival = null;
    for (const process of leaders.all) process.crash();
    victim.crash();
    clock.after(1, () => victim.start());
  };
  await clock.pass(LONGEST_WAIT_MS);
  network.onArrival = null;
  const what = `until the end: the view leader dead; the learner on host ${victim.node} restarts`;
  return { what, end: () => world.restartLeader() };
}

/** The view leader dies after all servers but one have received its last epoch. */
async function leaveBehind(world: World, victim: Host): Promise<LastingFault> {
  const { clock, network, leader, leaders, settings } = world;
  network.cut(leader.node, victim.node);
  leader.setRate(1_000_000);
  await clock.pass(settings.leader.downAfterMs / 2);
  for (const process of leaders.all) process.crash();
  network.calm();
  const what = `until the end: the view leader dead; host ${victim.node} has missed its last epoch`;
  return { what, end: () => world.restartLeader() };
}

/** Changes settings in every lease, so no view lasts until its peers have been silent for long. */
function makeEpochs({ leader, clock, settings }: World): () => void {
  let continues = true;
  const next = (rateBytes: number): void => {
    if (!continues) return;
    leader.setRate(rateBytes);
    clock.after(settings.view.leaseMs, () => next(rateBytes + 1));
  };
  next(1_000_000);
  return () => {
    continues = false;
  };
}

/** True if another in-sync replica has everything that the server has of these keys. */
function isSpare({ view, settings }: World, server: Ordinal, keys: readonly Key[]): boolean {
  return keys.every((key) => {
    const replicas = view.rows[bucketInPool(key, settings.view)]?.replicas ?? [];
    return !replicas.includes(server) || replicas.length > 1;
  });
}
