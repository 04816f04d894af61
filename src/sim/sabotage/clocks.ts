import type { ReplicaState } from '../../core/replication/replica-state.js';
import { Primary } from '../../core/replication/primary.js';
import { SleepDetector } from '../../core/common/sleep-detector.js';
import { replace, wrap } from './patch.js';
import type { Sabotage } from './sabotage.js';

interface Role {
  readonly bucket: ReplicaState;
  readonly host: { readonly now: number };
}

/** Sabotages of the servers' clocks. */
export const CLOCKS: readonly Sabotage[] = [
  {
    name: 'time-stands-still',
    breaks: 'TTL: a new primary goes on from the time of the last entry',
    causal: 3,
    install: () =>
      wrap<Role>(Primary.prototype, 'logBegin', (original, { bucket, host }) => {
        bucket.clock.set(bucket.clockMs, host.now);
        return original();
      }),
  },
  {
    name: 'sleep-unnoticed',
    breaks: 'D1, V2: a server that slept relies on leases that ended meanwhile',
    seedFrom: 308,
    early: true,
    install: () => replace(SleepDetector.prototype, { read: { value: () => false } }),
  },
];
