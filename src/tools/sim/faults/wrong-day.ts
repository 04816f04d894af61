import type { Injector } from './injector.js';

const DAY_MS = 24 * 3_600_000;

/**
 * Sets the wall clock of one machine, always the same, a day ahead, maybe until the end of the run.
 * In half of the runs the server starts with it.
 */
export const dayAhead: Injector = (world, random) => {
  const [host] = world.hosts;
  if (host === undefined || world.hosts.length < 2) return null;
  if (host.wallErrorMs !== 0) return null;
  const forMs = random.pick([500, 3_000, Infinity]);
  const restarts = random.chance(0.5);
  host.setWall(DAY_MS);
  if (restarts) {
    host.crash();
    world.clock.after(10, () => host.start());
  }
  if (forMs < Infinity) world.clock.after(forMs, () => host.setWall(0));
  const until = forMs < Infinity ? `for ${forMs} ms` : 'for good';
  const how = restarts ? ', and the server restarted' : '';
  return `wall clock on host ${host.node} a day ahead ${until}${how}`;
};
