import { StorageServer } from '../../../core/server/storage-server.js';
import { LeaseQueries } from '../../../core/ordered/leases/lease-queries.js';
import { SleepDetector } from '../../../core/common/sleep-detector.js';
import { WallClock } from '../../../core/server/wall-clock.js';
import { sleepServer } from '../faults/clock-faults.js';
import { wrap, wrapGetter } from './patch.js';
import { type Sabotage, stormy } from './sabotage.js';

/** Sabotages of the servers' clocks. */
export const CLOCKS: readonly Sabotage[] = [
  {
    name: 'stops-uncounted',
    breaks: 'TTL: values expire by the monotonic clock, which counts no stop',
    stops: true,
    install: () => wrapGetter(StorageServer.prototype, 'wallMs', (_, { now }) => Math.round(now)),
  },
  {
    name: 'overdue-keys-served',
    breaks: 'TTL: an ordered namespace answers before it has deleted what has expired',
    stops: true,
    install: () => wrap(LeaseQueries.prototype, 'awaitsExpired', () => false),
  },
  {
    name: 'wrong-clock-believed',
    breaks: 'TTL: a primary expires values by a clock with which both other replicas disagree',
    stops: true,
    install: () => wrap(WallClock.prototype, 'at', (_, self, [now]) => self.ownAt(now)),
  },
  {
    name: 'jump-unnoticed',
    breaks: 'TTL: a primary expires values before it has compared a clock that has jumped',
    stops: true,
    install: () => wrap(WallClock.prototype, 'isComparedWith', () => true),
  },
  {
    name: 'sleep-unnoticed',
    breaks: 'D1, V2: a server that slept relies on leases that ended meanwhile',
    settings: stormy(() => ({ thinkMs: 4, keys: 1 })),
    faults: [sleepServer],
    install: () => wrap(SleepDetector.prototype, 'read', () => false),
  },
];
