import type { Prng } from '../../checkers/prng.js';
import type { Injector } from './injector.js';
import type { World } from '../world.js';
import { dayAhead } from './wrong-day.js';

function somePrimary(world: World, random: Prng): World['hosts'][number] | undefined {
  const { rows } = world.view;
  return rows.length === 0 ? undefined : world.host(random.pick(rows).replicas[0] ?? 0);
}

/**
 * Kills the primary of a bucket and restarts it at once, while the other replicas run and have
 * nothing to catch up with. The time of the cluster must continue.
 */
export const restartPrimary: Injector = (world, random) => {
  const primary = somePrimary(world, random);
  const isWhole = world.hosts.every(({ process }) => {
    const held = Array.from(process?.machine.held().values() ?? []);
    return process?.alive === true && held.every(({ state }) => state.verified);
  });
  const isAlone = world.view.rows.some(({ replicas }) => replicas.length < 2);
  if (primary === undefined || !isWhole || isAlone) return null;
  primary.crash();
  world.clock.after(random.between(1, 20), () => primary.start());
  return `kill -9 server on host ${primary.node}, back at once`;
};

/** In leases: some sleeps go unnoticed, some exceed the time after which a server is down. */
const SLEEPS = [0.04, 1, 6, 20];

export const sleepServer: Injector = (world, random) => {
  const host = somePrimary(world, random) ?? random.pick(world.hosts);
  const forMs = world.settings.view.leaseMs * random.pick(SLEEPS);
  host.process?.sleep(forMs);
  return `host ${host.node} sleeps for ${forMs.toFixed(0)} ms`;
};

const sleepLeader: Injector = (world, random) => {
  const forMs = random.pick([50, 500, 3_000]);
  world.leader.sleep(forMs);
  return `the view leader sleeps for ${forMs} ms`;
};

/** Suspends all machines, like closing the laptop that runs the whole cluster. */
const sleepAll: Injector = (world, random) => {
  const forMs = world.settings.view.leaseMs * random.pick(SLEEPS);
  for (const process of world.running) process.sleep(forMs * random.between(1, 1.1));
  world.leader.sleep(forMs);
  return `all machines sleep for ${forMs.toFixed(0)} ms`;
};

const wrongWall: Injector = (world, random) => {
  const host = random.pick(world.hosts);
  const { process } = host;
  if (process === null) return null;
  const byMs = world.allowedWallStep(random.pick([-3_600_000, -500, 500, 3_600_000]));
  const forMs = random.pick([10, 300, 3_000]);
  process.stepWall(byMs);
  world.clock.after(forMs, () => process.setWall(host.wallErrorMs));
  return `wall clock on host ${process.node} wrong by ${byMs} ms for ${forMs} ms`;
};

/** Machines that sleep, and clocks that are temporarily wrong. */
export const CLOCK_FAULTS: readonly Injector[] = [
  sleepServer,
  sleepLeader,
  sleepAll,
  wrongWall,
  dayAhead,
];
