import type { Epoch } from '../../../core/common/ids.js';
import { Reachability } from '../../../core/view-leader/failures/reachability.js';
import { HeartbeatSender } from '../../../core/server/heartbeat-sender.js';
import { WriteFloors } from '../../../core/view-leader/failures/write-floors.js';
import { type Settings, twoReplicas } from '../settings.js';
import { type Undo, wrap } from './patch.js';
import type { Sabotage } from './sabotage.js';

function forgetPeersWithEachView(): Undo {
  const epochs = new WeakMap<HeartbeatSender, Epoch>();
  return wrap(HeartbeatSender.prototype, 'unheard', (original, self, args) => {
    const { epoch } = self['host'].view;
    if (epochs.get(self) !== epoch) {
      epochs.set(self, epoch);
      for (const peer of self['peers'].keys()) self['peers'].set(peer, self['host'].now);
    }
    return original(...args);
  });
}

/** Two servers that hold all buckets, so that every lasting fault concerns every key. */
function onePair(drawn: Settings): Settings {
  const { view, leader, ...rest } = twoReplicas(drawn);
  return {
    ...rest,
    servers: 2,
    joinsLater: 0,
    chaosMs: 1_000,
    view: { ...view, minInSync: 2 },
    leader: { ...leader, replaceAfterMs: 500 },
  };
}

/** Sabotages of the rules for unreachable servers and cut links. */
export const REACH: readonly Sabotage[] = [
  {
    name: 'trust-heartbeats',
    breaks: 'V5: a server that only the view leader hears keeps the buckets that it leads',
    settings: onePair,
    lasting: 'deaf',
    install: () =>
      wrap(Reachability.prototype, 'tried', (original, _, [server, , now]) =>
        original(server, '', now),
      ),
  },
  {
    name: 'silence-since-the-view',
    breaks: 'D1: the silence of a peer counts from the last epoch on, however many there are',
    settings: onePair,
    lasting: 'cut',
    install: forgetPeersWithEachView,
  },
  {
    name: 'wait-for-the-dead',
    breaks: 'D2: writes wait for ever for a copy that no server can make',
    settings: onePair,
    lasting: 'dead',
    install: () => wrap(WriteFloors.prototype, 'settle', () => undefined),
  },
];
