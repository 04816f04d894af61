import { Election } from '../../../core/election/election.js';
import type { StoreRecord } from '../../../core/election/record.js';
import { splitLeaders, troubleStore } from '../faults/election-faults.js';
import type { Injector } from '../faults/injector.js';
import { together, wrap } from './patch.js';
import { type Sabotage, stormy } from './sabotage.js';

/** Adds an epoch every 20 ms to a fault, for 2 s. */
function withEpochs(fault: Injector): Injector {
  return (world, random, defer) => {
    const { leader, clock } = world;
    for (let at = 1; at <= 100; at += 1) {
      clock.after(20 * at, () => leader.setRate(1_000_000 + at));
    }
    return fault(world, random, defer);
  };
}

/** Sabotages of the election, and of the storing of views. */
export const ELECTION: readonly Sabotage[] = [
  {
    name: 'stale-leader-publishes',
    breaks: 'V1: a view leader that was replaced publishes the epoch that the store has refused',
    settings: stormy(() => ({ viewLeaders: 2 })),
    faults: [withEpochs(splitLeaders)],
    install: () =>
      wrap(Election.prototype, 'onWritten', (original, self, [call, version, now]) => {
        return original(call, self.tenure === null ? version : (version ?? 'stale'), now);
      }),
  },
  {
    name: 'unknown-is-failure',
    breaks: 'V1: a write without an answer counts as failed, so its epoch is overwritten',
    settings: stormy(),
    faults: [withEpochs(troubleStore)],
    install: () => {
      const believed = new WeakMap<object, StoreRecord>();
      return together(
        wrap(Election.prototype, 'onFailed', (original, self, args) => {
          original(...args);
          if (!self.tenure?.next) return;
          believed.set(self, self.record);
          self['resign']('its write has failed');
        }),
        wrap(Election.prototype, 'onRead', (original, self, [call, found, now]) => {
          const { version, record } = found;
          const former = self.tenure === null ? believed.get(self) : undefined;
          const isOwn = former !== undefined && former.active?.id === record.active?.id;
          return original(call, isOwn ? { version, record: former } : found, now);
        }),
      );
    },
  },
];
