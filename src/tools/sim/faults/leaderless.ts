import type { Prng } from '../../checkers/prng.js';
import type { Ordinal } from '../../../core/common/ids.js';
import { isUp, type View } from '../../../core/view/view.js';
import type { LastingFault } from './lasting-faults.js';
import type { World } from '../world.js';

/** The view leader dies after this time at the latest, also if it makes too few epochs, ms. */
const CHANGE_MS = 1_000;

function isEnding({ rows }: View): boolean {
  return rows.some(({ ending }) => ending !== null);
}

/** True if V3 promises service under this view: all replica sets are up, and large enough. */
function isServed(view: View): boolean {
  return Array.from(view.logs.values()).every(({ replicas, floor }) => {
    return replicas.length >= floor && replicas.every((server) => isUp(view, server));
  });
}

/** True if V3 lets the server restart under this view, because it has no single in-sync copy. */
function mayRestart({ rows }: View, server: Ordinal): boolean {
  return rows.every(({ replicas }) => replicas.length > 1 || replicas[0] !== server);
}

/**
 * Begins a view change in a healthy cluster, and kills the view leader at one of its steps. Only
 * some servers may receive the last view, and some restart. Returns null if the cluster is not
 * healthy; otherwise `onBegin` was called before the change.
 */
export async function beginLeaderless(
  world: World,
  random: Prng,
  onBegin: () => void,
): Promise<LastingFault | null> {
  const { leader, hosts, clock, network, settings } = world;
  const views = [...leader.views, ...world.running.map(({ machine }) => machine.view)];
  const isSound = world.damaged.size === 0 && hosts.every((host) => host.isVerified);
  if (!isSound || !views.every(isServed)) return null;
  // Cancels pending crashes of servers at their next log record.
  for (const process of world.running) process.onPersist = null;
  const { disk } = random.pick(hosts);
  const end = (): void => {
    network.calm();
    world.restartLeader();
    world.leader.drain(disk.id, true);
  };
  leader.setRate(0);
  onBegin();
  // Counts all epochs, or only those in which logs end.
  const isAimed = random.chance(0.5);
  let epochs = isAimed ? random.pick([1, 1, 2]) : random.whole(1, 6);
  let deathMs = clock.now + CHANGE_MS;
  leader.onPublish = (view) => {
    views.push(view);
    if (!isAimed || isEnding(view)) epochs -= 1;
    if (epochs > 0) return;
    epochs = Infinity;
    deathMs = clock.now + random.between(0, random.pick([15, 100]));
    if (random.chance(0.5)) return;
    for (const { node } of hosts) if (random.chance(0.6)) network.cut(leader.node, node);
  };
  leader.drain(disk.id, false);
  const undoMs = random.pick([50, 300, Infinity]) + clock.now;
  while (clock.now < deathMs) {
    await clock.pass(1);
    if (clock.now >= undoMs && clock.now < undoMs + 1) leader.drain(disk.id, true);
  }
  for (const process of world.leaders.all) process.crash();
  views.push(...leader.views);
  const step = `epoch ${world.view.epoch} (${world.view.reason})`;
  const what = `server ${disk.ordinal} drained, the view leader dead after ${step}`;
  // A stalled disk has taken a server out, which only the view leader can bring back.
  if (!views.every(isServed)) {
    end();
    return { what: `${what}, back at once`, end };
  }
  const restarted = hosts.filter((host) => {
    return random.chance(0.4) && views.every((view) => mayRestart(view, host.disk.ordinal));
  });
  for (const host of restarted) {
    clock.after(random.between(0, random.pick([20, settings.view.leaseMs])), () => {
      host.crash();
      clock.after(random.pick([1, 300]), () => host.start());
    });
  }
  world.coverage.count('fault lasting leaderless');
  const names = restarted.map(({ node }) => node).join(', ');
  return { what: `until the end: ${what}; hosts [${names}] restart`, end };
}
