import { Primary } from '../../../core/replication/primary.js';
import { SleepDetector } from '../../../core/common/sleep-detector.js';
import { sleepServer } from '../faults/clock-faults.js';
import { RESTARTS } from '../faults/faults.js';
import { wrap } from './patch.js';
import { type Sabotage, stormy } from './sabotage.js';

/** Sabotages of the servers' clocks. */
export const CLOCKS: readonly Sabotage[] = [
  {
    name: 'time-stands-still',
    breaks: 'TTL: a new primary goes on from the time of the last entry',
    causal: 3,
    settings: stormy(() => ({ clients: 1, thinkMs: 60 })),
    faults: RESTARTS,
    install: () =>
      wrap(Primary.prototype, 'logBegin', (original, self) => {
        self.state.clock.set(self.state.clockMs, self['host'].now);
        return original();
      }),
  },
  {
    name: 'sleep-unnoticed',
    breaks: 'D1, V2: a server that slept relies on leases that ended meanwhile',
    settings: stormy(() => ({ thinkMs: 4, keys: 1 })),
    faults: [sleepServer],
    install: () => wrap(SleepDetector.prototype, 'read', () => false),
  },
];
