import type { Prng } from '../../checkers/prng.js';
import type { Node } from '../network.js';
import type { World } from '../world.js';

/**
 * Begins one fault and returns its description, or null if it is not possible now. The fault is
 * counted under the name of the function. One that depends on a condition calls `defer`, and the
 * returned function if it happens.
 */
export type Injector = (world: World, random: Prng, defer: () => () => void) => string | null;

/** Cuts every link between two groups for a while, in one or both directions. */
export function cutGroups(
  world: World,
  one: readonly Node[],
  other: readonly Node[],
  forMs: number,
  oneWay: boolean,
): void {
  const links = one.flatMap((from) => other.map((to) => [from, to] as const));
  for (const [from, to] of links) {
    world.network.cut(from, to);
    if (!oneWay) world.network.cut(to, from);
  }
  world.clock.after(forMs, () => {
    for (const [from, to] of links) {
      world.network.reconnect(from, to);
      world.network.reconnect(to, from);
    }
  });
}
