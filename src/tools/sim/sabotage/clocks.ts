import type { ReplicaState } from '../../../core/replication/replica-state.js';
import { Primary } from '../../../core/replication/primary.js';
import { SleepDetector } from '../../../core/common/sleep-detector.js';
import { sleepServer } from '../faults/clock-faults.js';
import { RESTARTS } from '../faults/faults.js';
import { replace, wrap } from './patch.js';
import { type Sabotage, stormy } from './sabotage.js';

interface Role {
  readonly state: ReplicaState;
  readonly host: { readonly now: number };
}

/** Sabotages of the servers' clocks. */
export const CLOCKS: readonly Sabotage[] = [
  {
    name: 'time-stands-still',
    breaks: 'TTL: a new primary goes on from the time of the last entry',
    causal: 3,
    settings: stormy(() => ({ clients: 1, thinkMs: 60 })),
    faults: RESTARTS,
    install: () =>
      wrap<Role>(Primary.prototype, 'logBegin', (original, { state, host }) => {
        state.clock.set(state.clockMs, host.now);
        return original();
      }),
  },
  {
    name: 'sleep-unnoticed',
    breaks: 'D1, V2: a server that slept relies on leases that ended meanwhile',
    settings: stormy(() => ({ thinkMs: 4, keys: 1 })),
    faults: [sleepServer],
    install: () => replace(SleepDetector.prototype, { read: { value: () => false } }),
  },
];
