import type { Prng } from '../../checkers/prng.js';
import type { Injector } from './injector.js';
import type { World } from '../world.js';

/** Kills the view leader or a server, or removes one, and lets it return. */
function strike(world: World, random: Prng): void {
  const { clock, leader, settings } = world;
  const backMs = random.pick([5, 300, 2_000]);
  const draw = random.real();
  if (draw < 0.1) leader.pause(backMs);
  else if (draw < 0.4) {
    leader.crash();
    clock.after(backMs, () => {
      world.leaders.restart(leader);
    });
  } else {
    const host = random.pick(world.hosts);
    const removedMs = draw < 0.7 ? settings.leader.downAfterMs * random.between(1, 2) : 0;
    host.crash();
    if (removedMs > 0) clock.after(removedMs, () => world.remove(host));
    clock.after(removedMs + backMs, () => host.start());
  }
}

/** Moves buckets, and strikes once or twice while their logs are split or joined. */
export const disturbRegrouping: Injector = (world, random, defer) => {
  const onHappened = defer();
  const { clock, leader, settings } = world;
  const { disk } = random.pick(world.hosts);
  const forMs = random.pick([300, 2_000]);
  const withinMs = random.pick([2, 10, 50]) + 8 * settings.disk.maxFlushMs * random.real();
  leader.onPublish = ({ rows }) => {
    if (rows.every(({ ending }) => ending === null)) return;
    leader.onPublish = null;
    onHappened();
    for (let strikes = random.whole(1, 2); strikes > 0; strikes -= 1) {
      clock.after(random.between(0, withinMs), () => {
        if (clock.now < settings.chaosMs) strike(world, random);
      });
    }
  };
  leader.drain(disk.id, false);
  clock.after(forMs, () => world.leader.drain(disk.id, true));
  return `drain server ${disk.ordinal} for ${forMs} ms; kill or remove a process as logs end`;
};
