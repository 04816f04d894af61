import { LogReplay } from '../../../core/server/log-replay.js';
import { Primary } from '../../../core/replication/primary.js';
import { ReplicaState } from '../../../core/replication/replica-state.js';
import { Replicas } from '../../../core/server/replicas.js';
import { wrap, wrapGetter } from './patch.js';
import { changeView, crashOne } from '../faults/faults.js';
import { CALM } from '../network.js';
import type { Sabotage } from './sabotage.js';

/** Sabotages of the logs that buckets share, and of their division and joining. */
export const SHARING: readonly Sabotage[] = [
  {
    name: 'regroup-uncommitted',
    breaks: 'D2: what a replica has not applied when a log ends is forgotten',
    install: () =>
      wrap(ReplicaState.prototype, 'commitAll', (_, self) => self.cutAfter(self.commitPoint)),
  },
  {
    name: 'regroup-forgetful',
    breaks: 'D4: new logs do not know the requests that were answered in the former ones',
    // Many requests are open when the log is split, and answers are lost.
    settings: (drawn) => ({
      ...drawn,
      servers: 3,
      joinsLater: 1,
      clients: 6,
      attemptMs: 100,
      weather: { ...drawn.weather, loss: 0.1 },
      view: { ...drawn.view, replicaCount: 3, bucketCount: 8, policy: 'ring', shardCount: 0 },
    }),
    install: () =>
      wrap(Replicas.prototype, 'regroup', (original, self, args) => {
        const before = new Set(self.all.keys());
        original(...args);
        for (const [log, { state }] of self.all) if (!before.has(log)) state.dedup.load([]);
      }),
  },
  {
    name: 'write-past-the-end',
    breaks: 'D2: a primary takes writes while its log is about to end',
    install: () => wrapGetter(Primary.prototype, 'writable', () => true),
  },
  {
    name: 'replay-over-copies',
    breaks: 'D2: after a crash, old entries of a former log overwrite what was copied since',
    // A log is split, buckets move, and the crash comes before a checkpoint. With many keys,
    // no later write hides the old value.
    settings: (drawn) => ({
      ...drawn,
      servers: 3,
      joinsLater: 1,
      clients: 2,
      keys: 40,
      thinkMs: 30,
      faultEveryMs: 600,
      view: {
        ...drawn.view,
        replicaCount: 2,
        bucketCount: 8,
        policy: 'ring',
        shardCount: 0,
        rebalanceRateBytes: 0,
      },
      weather: CALM,
      checkpointEveryMs: 60_000,
    }),
    faults: [changeView, crashOne],
    install: () =>
      wrap(LogReplay.prototype, 'replaced', (original, _, [one]) =>
        original({ ...one, buckets: [] }),
      ),
  },
];
