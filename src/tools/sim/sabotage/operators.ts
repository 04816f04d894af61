import { Spread } from '../../../core/placement/spread.js';
import { ViewLeader } from '../../../core/view-leader/view-leader.js';
import { ServerRemoval } from '../../../core/view-leader/commands/server-removal.js';
import { crashLeader } from '../faults/faults.js';
import { loseTheLast, OPERATOR_FAULTS } from '../faults/operator-faults.js';
import { wrap } from './patch.js';
import { quiet, type Sabotage, stormy } from './sabotage.js';

/** Sabotages of the checks of operator commands. */
export const OPERATORS: readonly Sabotage[] = [
  {
    name: 'wipe-live-copies',
    breaks: 'D6: buckets of a removed server begin empty although a live server has a copy',
    // The operator accepts the loss only if the last server has logged no write alone.
    settings: (drawn) => {
      const { view, leader, ...rest } = quiet({ servers: 4, accounts: 24, thinkMs: 2_000 })(drawn);
      return {
        ...rest,
        view: { ...view, bucketCount: 8, leaseMs: 60, graceMs: 75 },
        leader: { ...leader, downAfterMs: 300 },
        faultEveryMs: 3_000,
      };
    },
    faults: [loseTheLast],
    install: () =>
      wrap(ServerRemoval.prototype, 'orphans', (original, _, [only, live]) =>
        original(only, live).map(({ row, survivors }) => {
          // A server with a copy would keep it if it were among the new replicas.
          const empty = live.find(({ ordinal }) => !survivors?.replicas.includes(ordinal));
          const chosen = empty && { replicas: [empty.ordinal], records: 0 };
          return { row, survivors: chosen ?? null, isEnding: false, kept: 0 };
        }),
      ),
  },
  {
    name: 'copies-share-a-machine',
    breaks: 'H3: placement takes every set of servers for well spread',
    settings: (drawn) => ({
      ...drawn,
      servers: 4,
      locations: ['1', '1', '2', '2'].map((machine) => ({ zone: '', machine })),
      view: { ...drawn.view, policy: 'modulo', shardCount: 0, bucketCount: 8, replicaCount: 2 },
    }),
    install: () => wrap(Spread.prototype, 'isBest', () => true),
  },
  {
    name: 'restart-resets-settings',
    breaks: 'D2: a view leader that starts again replaces the settings of the cluster by its own',
    settings: stormy(),
    faults: [...OPERATOR_FAULTS, crashLeader],
    install: () => {
      const begun = new WeakSet<object>();
      return wrap(ViewLeader.prototype, 'tick', (original, self, args) => {
        const { replicaCount: replicas, minInSync } = self['settings'].parameters;
        if (!begun.has(self)) self.clusterSettings.change({ replicas, minInSync }, false);
        begun.add(self);
        return original(...args);
      });
    },
  },
];
