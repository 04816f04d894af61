import { Primary } from '../../../core/replication/primary.js';
import { StoppedTime } from '../../../core/replication/stopped-time.js';
import { Leases } from '../../../core/ordered/leases/leases.js';
import { ServerClocks } from '../../../core/protocol/server-clocks.js';
import { SleepDetector } from '../../../core/common/sleep-detector.js';
import { sleepServer } from '../faults/clock-faults.js';
import { RESTARTS } from '../faults/faults.js';
import { during, together, type Undo, wrap } from './patch.js';
import { type Sabotage, stormy } from './sabotage.js';

export function ignoreStops(): Undo {
  return wrap(StoppedTime.prototype, 'countBy', () => true);
}

/** Sabotages of the servers' clocks. */
export const CLOCKS: readonly Sabotage[] = [
  {
    name: 'time-stands-still',
    breaks: 'TTL: a new primary continues from the time of the last entry',
    causal: 3,
    settings: stormy(() => ({ clients: 1, thinkMs: 60 })),
    faults: RESTARTS,
    install: () =>
      together(
        ignoreStops(),
        wrap(Primary.prototype, 'logBegin', (original, self) => {
          self.state.clock.set(self.state.clockMs, self['host'].now);
          return original();
        }),
      ),
  },
  {
    name: 'stops-uncounted',
    breaks: 'TTL: the time in which a cluster was stopped or suspended does not count',
    stops: true,
    install: ignoreStops,
  },
  {
    name: 'stop-given-up',
    breaks: 'TTL: a primary assigns a time to live before a second clock has confirmed a stop',
    stops: true,
    install: () =>
      wrap(StoppedTime.prototype, 'countBy', (original, self, args) => {
        const mayServe = original(...args);
        self.isInDoubt = false;
        return mayServe;
      }),
  },
  {
    name: 'one-clock-confirms',
    breaks: 'TTL: a primary takes the length of a stop from its own clock',
    stops: true,
    install: () =>
      wrap(StoppedTime.prototype, 'countBy', (original, self, args) => {
        const ownEverywhere = wrap(ServerClocks.prototype, 'all', (all) => {
          const own = all().get(self['host'].self)!;
          return new Map(Array.from(all(), ([one, { machine }]) => [one, { ...own, machine }]));
        });
        return during(ownEverywhere, () => original(...args));
      }),
  },
  {
    name: 'overdue-keys-served',
    breaks: 'TTL: an ordered namespace answers before it has deleted what expired during a stop',
    stops: true,
    install: () => wrap(Leases.prototype, 'awaitsOverdue', () => false),
  },
  {
    name: 'sleep-unnoticed',
    breaks: 'D1, V2: a server that slept relies on leases that ended meanwhile',
    settings: stormy(() => ({ thinkMs: 4, keys: 1 })),
    faults: [sleepServer],
    install: () => wrap(SleepDetector.prototype, 'read', () => false),
  },
];
