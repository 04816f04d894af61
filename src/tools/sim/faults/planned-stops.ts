import type { Prng } from '../../checkers/prng.js';
import { stageOf, type View } from '../../../core/view/view.js';
import type { Injector } from './injector.js';
import type { LastingFault } from './lasting-faults.js';
import type { Host, World } from '../world.js';

const LOOK_MS = 20;
/** Largest `replaceAfterMs` at which writes resume in time although a set stays too small. */
const LONGEST_WAIT_MS = 2_000;

/**
 * Stops all servers one after the other, most of them cleanly, and starts them in another order.
 * The one that was stopped last returns late, so other servers may resume its logs.
 */
export const stopInTurn: Injector = (world, random) => {
  const { clock, settings } = world;
  const hosts = shuffled(
    world.hosts.filter(({ up }) => up),
    random,
  );
  const gapMs = random.pick([5, 60, 300, 2 * settings.leader.downAfterMs]);
  const lateMs = random.pick([0, 500, 3_000]);
  const endMs = hosts.length * gapMs + 300;
  for (const [at, host] of hosts.entries()) {
    const isLast = at === hosts.length - 1;
    const isClean = random.chance(isLast ? 0.9 : 0.6);
    clock.after(at * gapMs, () => {
      if (clock.now >= settings.chaosMs) return;
      if (isClean) host.stop();
      else host.kill();
    });
    const startWhenStopped = (): void => {
      if (host.process?.isStopping === true) clock.after(LOOK_MS, startWhenStopped);
      else host.start();
    };
    clock.after(endMs + random.between(0, 500) + (isLast ? lateMs : 0), startWhenStopped);
  }
  const names = hosts.map(({ node }) => node).join(', ');
  return `stop hosts ${names}, ${gapMs} ms apart; the last one returns ${lateMs} ms late`;
};

/**
 * Stops the servers of a healthy cluster cleanly, one after the other, and starts all but one
 * again, mostly the last. These must serve every key. Returns null if they could not do that after
 * a crash of that server, either; otherwise `onBegin` was called before the first stop.
 */
export async function beginPlannedStop(
  world: World,
  random: Prng,
  onBegin: () => void,
): Promise<LastingFault | null> {
  const { clock, settings, leaders } = world;
  const spare = settings.leader.replaceAfterMs > LONGEST_WAIT_MS ? 1 : 0;
  const isHealthy = Array.from(world.view.logs.values()).every(({ replicas, target, floor }) => {
    return floor > 1 && replicas.length >= floor + spare && replicas.join() === target.join();
  });
  const isSound = world.damaged.size === 0 && world.hosts.every((host) => host.isVerified);
  if (!isHealthy || !isSound || settings.disk.stall > 0 || settings.slowness) return null;
  for (const process of world.running) process.onPersist = null;
  onBegin();
  const hosts = shuffled(world.hosts, random);
  const choice = random.fork('absent');
  const absent = choice.chance(0.5) ? hosts.at(-1)! : choice.pick(hosts);
  const end = (): void => absent.start();
  let isPlanned = true;
  for (const host of hosts) {
    await clock.pass(random.pick([1, 100]));
    host.stop();
    await clock.passWhile(() => host.up, Infinity, LOOK_MS);
    isPlanned &&= !hasGivenUp(world.view);
  }
  if (random.chance(0.5)) {
    const { leader } = world;
    leader.crash();
    clock.after(random.between(0, 300), () => leaders.restart(leader));
  }
  for (const host of hosts)
    if (host !== absent) clock.after(random.between(0, 300), () => host.start());
  const what = `hosts ${hosts.map(({ node }) => node).join(', ')} stopped in turn`;
  if (!isPlanned) {
    end();
    return { what: `${what}, too slowly, so all return`, end };
  }
  world.coverage.count('fault lasting stopped');
  return { what: `until the end: ${what}, and ${absent.node} stays away`, end };
}

/** True if the view leader no longer waits for a server, so that copies or writes have begun. */
function hasGivenUp({ members, rows }: View): boolean {
  const isReplaced = Array.from(members.values()).some((one) => stageOf(one) === 'replaced');
  return isReplaced || rows.some(({ floor }) => floor < 2);
}

function shuffled(hosts: readonly Host[], random: Prng): Host[] {
  const left = [...hosts];
  return hosts.flatMap(() => left.splice(random.whole(0, left.length - 1), 1));
}
