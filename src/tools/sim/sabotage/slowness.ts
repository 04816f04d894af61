import { PaceMonitor } from '../../../core/replication/pace-monitor.js';
import { SlowServers } from '../../../core/view-leader/failures/slow-servers.js';
import { partition } from '../faults/faults.js';
import { stutter } from '../faults/slow-faults.js';
import { wrap } from './patch.js';
import { type Sabotage, stormy } from './sabotage.js';

/** Sets of two, on disks that are fast enough for a slow server to stand out. */
function pairs(minInSync: number): ReturnType<typeof stormy> {
  return stormy(({ view }) => ({
    view: { ...view, policy: 'ring', shardCount: 0, replicaCount: 2, minInSync, slowAfterMs: 30 },
    disk: { minFlushMs: 0.1, maxFlushMs: 1, stall: 0 },
  }));
}

/** Sabotages of the removal of slow replicas. */
export const SLOWNESS: readonly Sabotage[] = [
  {
    name: 'left-out-before-stored',
    breaks: 'D2: a primary commits without a slow replica before a view has left it out',
    settings: pairs(1),
    faults: [partition],
    install: () =>
      wrap(PaceMonitor.prototype, 'report', (report, self, args) => {
        const { ordinal } = args[0];
        for (const primary of self['primaries']()) {
          const follower = primary.followers.get(ordinal);
          if (follower !== undefined) follower.counted = false;
          primary.tryCommit();
        }
        return report(...args);
      }),
  },
  {
    name: 'slow-below-floor',
    breaks: 'H2: a slow replica leaves a set that then has fewer replicas than its floor',
    settings: pairs(2),
    faults: [stutter],
    install: () => wrap(SlowServers.prototype, 'leastOf', () => 1),
  },
];
