import type { Prng } from '../../checkers/prng.js';
import type { Injector } from './injector.js';
import { LEADER_NODE } from '../network.js';
import type { World } from '../world.js';

/** Returns the duration of a fault that ends with the fault phase at the latest. */
function durationMs({ clock, settings }: World, random: Prng): number {
  return Math.max(0, Math.min(random.pick([300, 1_500, 4_000]), settings.chaosMs - clock.now));
}

/** Pauses a server again and again, each time too briefly to be down. */
export const stutter: Injector = (world, random) => {
  const { clock, settings } = world;
  const host = random.pick(world.hosts);
  const forMs = durationMs(world, random);
  const untilMs = clock.now + forMs;
  const pauseMs = settings.view.slowAfterMs * random.pick([0.45, 1.5, 3]);
  const runMs = pauseMs * random.pick([0.1, 2]);
  const pause = (): void => {
    if (clock.now >= untilMs) return;
    host.process?.pause(pauseMs);
    clock.after(pauseMs + runMs, pause);
  };
  pause();
  const what = `paused for ${pauseMs} ms of every ${pauseMs + runMs}`;
  return `server on host ${host.node} ${what}, for ${forMs.toFixed(0)} ms`;
};

const slowDisk: Injector = (world, random) => {
  const { node, disk } = random.pick(world.hosts);
  const forMs = durationMs(world, random);
  const extraMs = world.settings.view.slowAfterMs * random.pick([0.3, 1, 3]);
  disk.log.extraMs = extraMs;
  world.clock.after(forMs, () => (disk.log.extraMs = 0));
  return `flushes on host ${node} slower by ${extraMs} ms for ${forMs.toFixed(0)} ms`;
};

/** Delays all messages to a server, and in some runs those from it. */
const slowLinks: Injector = (world, random) => {
  const { network, clock, hosts, settings } = world;
  const { node } = random.pick(hosts);
  const forMs = durationMs(world, random);
  const extraMs = settings.view.slowAfterMs * random.pick([0.5, 2, 7.5]);
  const isBothWays = random.chance(0.5);
  const delay = (ms: number): void => {
    for (const other of [LEADER_NODE, ...hosts.map((host) => host.node)]) {
      network.slowDown(other, node, ms);
      if (isBothWays) network.slowDown(node, other, ms);
    }
  };
  delay(extraMs);
  clock.after(forMs, () => delay(0));
  const links = `links ${isBothWays ? 'of' : 'to'} host ${node}`;
  return `${links} slower by ${extraMs} ms for ${forMs.toFixed(0)} ms`;
};

/** Faults that make one server slow. Their sizes follow `slowAfterMs`, which must not be 0. */
export const SLOW_FAULTS: readonly Injector[] = [stutter, slowDisk, slowLinks];
