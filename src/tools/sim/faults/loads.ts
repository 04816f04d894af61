import type { Prng } from '../../checkers/prng.js';
import type { World } from '../world.js';

/**
 * Servers have no processor time left, one after the other, until the faults end. The view leader
 * then gives their buckets other primaries, which ends logs and makes new ones.
 */
export function changeLoads(world: World, random: Prng): void {
  const { clock, settings } = world;
  const change = (): void => {
    const isOver = clock.now >= settings.chaosMs;
    for (const { machine } of world.running) machine.isBusy = !isOver && random.chance(0.3);
    if (!isOver) clock.after(random.between(200, 4_000), change);
  };
  clock.after(random.between(200, 4_000), change);
}
