import { LogCheck } from '../../../core/replication/log-check.js';
import { Replicas } from '../../../core/server/replicas.js';
import { ServerPeers } from '../../../core/server/server-peers.js';
import { learnersOf } from '../../../core/view/view.js';
import { crashOne } from '../faults/faults.js';
import { wrap, wrapGetter } from './patch.js';
import type { Sabotage } from './sabotage.js';
import { type Settings, twoReplicas } from '../settings.js';

/** Four servers, whose logs are split when one leaves. The phase of random faults is short. */
function fourServers(drawn: Settings): Settings {
  const { view, leader, ...rest } = twoReplicas(drawn);
  const sizes = { servers: 4, joinsLater: 0, keys: 6, clients: 2, chaosMs: 1_000 };
  return {
    ...rest,
    ...sizes,
    view: { ...view, bucketCount: 16 },
    leader: { ...leader, replaceAfterMs: 2_000 },
  };
}

/** One replica is enough for writes, so V3 promises them while the other one is a learner. */
function servedByOne(drawn: Settings): Settings {
  const settings = fourServers(drawn);
  return { ...settings, view: { ...settings.view, minInSync: 1 } };
}

const SETUP = { settings: fourServers, faults: [crashOne] };

/** Sabotages that let a wait last for ever. */
export const LIVENESS: readonly Sabotage[] = [
  {
    name: 'end-unanswered',
    breaks: 'V3: only the view leader tells other replicas that former logs have ended',
    ...SETUP,
    install: () => wrap(Replicas.prototype, 'onOtherLog', () => undefined),
  },
  {
    name: 'views-from-leader-only',
    breaks: 'V3: servers do not send their view to peers that are behind',
    ...SETUP,
    lasting: 'behind',
    install: () => wrap(ServerPeers.prototype, 'onEpoch', () => undefined),
  },
  {
    name: 'learner-awaits-leader',
    breaks: 'V3: a restarted learner, for which commits wait, waits for the view leader',
    ...SETUP,
    settings: servedByOne,
    lasting: 'learner',
    install: () => wrapGetter(LogCheck.prototype, 'mayFollow', () => false),
  },
  {
    name: 'await-removed-server',
    breaks: 'D6: a restarted primary waits for a learner that was removed',
    ...SETUP,
    lasting: 'removed',
    install: () =>
      wrapGetter(LogCheck.prototype, 'asked', (original, self) =>
        self['isAlone'] && self['hasBeenAway'] ? learnersOf(self['row']) : original(),
      ),
  },
];
