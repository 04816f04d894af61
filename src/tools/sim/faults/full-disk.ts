import { bucketInPool } from '../../../core/view/key-location.js';
import type { Ordinal } from '../../../core/common/ids.js';
import { Code } from '../../../core/common/codes.js';
import type { LogRow } from '../../../core/view/view.js';
import type { Call, Violation } from '../../checkers/history.js';
import type { Script } from '../clients/client.js';
import type { Injector } from './injector.js';
import { type Playground, remove, set } from '../clients/workload.js';
import type { World } from '../world.js';

/** Fills one disk for a while, regardless of other faults. */
export const fillDisk: Injector = (world, random) => {
  const host = random.pick(world.hosts);
  const forMs = random.pick([100, 1_000, 5_000]);
  host.fill(true);
  world.clock.after(forMs, () => host.fill(false));
  return `the disk of host ${host.node} is full for ${forMs} ms`;
};

/**
 * Writes and deletes every plain key while the disk of `full` has no space and the rest of the
 * cluster is healthy. Writes must be refused if that server is a replica, deletes must not.
 */
export function* writeToFullDisk(
  world: World,
  play: Playground,
  full: Ordinal,
  violations: Violation[],
): Script {
  for (const key of play.keys) {
    const row = (): LogRow | undefined => world.view.rows[bucketInPool(key, world.settings.view)];
    const before = row();
    const written: Call | null = yield set(key, play.values.unique('f'));
    const isRefused = written?.result?.code === Code.DiskFull;
    const deleted: Call | null = yield remove(key);
    if (before === undefined || before !== row()) continue;
    const report = (what: string): void => {
      const where = `the disk of server ${full} is full: ${what}`;
      violations.push({ promise: 'D2', what: where, keys: [key] });
    };
    const { replicas, target } = before;
    if (replicas.includes(full) && !isRefused) report('it took a write');
    // A new replica counts before it is in the view.
    const isFree = !replicas.includes(full) && !target.includes(full);
    if (isFree && isRefused) report('a write was refused that it has nothing to do with');
    if (deleted?.result?.code === Code.DiskFull) report('a delete was refused');
  }
}
