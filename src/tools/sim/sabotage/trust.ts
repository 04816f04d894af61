import { LogCheck } from '../../../core/replication/log-check.js';
import { CatchUpSender } from '../../../core/replication/catch-up-sender.js';
import { NextView } from '../../../core/view-leader/next-view.js';
import { FailureDetector } from '../../../core/view-leader/failures/failure-detector.js';
import { SealedLogs } from '../../../core/view-leader/failures/sealed-logs.js';
import { Primary } from '../../../core/replication/primary.js';
import { Replicas } from '../../../core/server/replicas.js';
import { StorageServer } from '../../../core/server/storage-server.js';
import {
  crashAfterCheck,
  cutPowerOfTwo,
  DISK_FAULTS,
  restoreBesideDeposed,
  restoreLoneCopy,
} from '../faults/disk-faults.js';
import { changeView, crashOne } from '../faults/faults.js';
import { restartBeforeAnswer } from '../faults/late-proposals.js';
import { stopInTurn } from '../faults/planned-stops.js';
import { together, wrap, wrapGetter } from './patch.js';
import { type Settings, twoReplicas } from '../settings.js';
import { quiet, replicated, type Sabotage } from './sabotage.js';

/** One bucket on two servers, each of which may continue alone. No checkpoint has its commits. */
function onePair(drawn: Settings): Settings {
  const two = twoReplicas(drawn);
  return {
    ...two,
    servers: 2,
    joinsLater: 0,
    view: { ...two.view, bucketCount: 1, minInSync: 1, rebalanceRateBytes: 0 },
    leader: { ...two.leader, replaceAfterMs: 60_000 },
    checkpointEveryMs: 60_000,
  };
}

/** Three servers with three replicas, of which writes need two, and three clients. */
function threeServers(drawn: Settings): Settings {
  const calm = quiet({ servers: 3, clients: 3, thinkMs: 100, faultEveryMs: 4_000 })(drawn);
  return { ...calm, view: { ...calm.view, replicaCount: 3 } };
}

/** Sabotages of what a replica must prove before other servers rely on it. */
export const TRUST: readonly Sabotage[] = [
  {
    name: 'trust-disk',
    breaks: 'D2: a server that started again leads and acknowledges with whatever its disk has',
    settings: replicated(),
    faults: DISK_FAULTS,
    install: () => wrap(LogCheck.prototype, 'tick', () => true),
  },
  {
    name: 'trust-own-commit-point',
    breaks: 'D2: a new primary gives a replica only what it knows to be committed',
    settings: onePair,
    faults: [crashAfterCheck],
    install: () =>
      wrap(Primary.prototype, 'onTailRequest', (original, self, args) => {
        self['inherited'] = { last: 0, lastBallot: 0 };
        return original(...args);
      }),
  },
  {
    name: 'trust-old-view',
    breaks: 'D2: a server with an old view takes itself for a new learner',
    settings: onePair,
    faults: [restoreLoneCopy],
    install: () => wrapGetter(StorageServer.prototype, 'isKnown', () => true),
  },
  {
    name: 'trust-deposed-primary',
    breaks: 'D2: a secondary with an older disk compares its log with a deposed primary only',
    settings: replicated((drawn) => ({
      servers: 3,
      joinsLater: 0,
      faultEveryMs: 4_000,
      chaosMs: 15_000,
      view: { ...onePair(drawn).view, replicaCount: 3 },
      leader: onePair(drawn).leader,
      server: { ...drawn.server, viewWaitMs: 0 },
    })),
    faults: [restoreBesideDeposed],
    install: () =>
      together(
        wrap(Replicas.prototype, 'adopt', (original, _, [before]) => original(before, true)),
        wrapGetter(LogCheck.prototype, 'asked', (original, self) =>
          self['leads'] ? original() : self.row.replicas.slice(0, 1),
        ),
      ),
  },
  {
    name: 'take-out-one-by-one',
    breaks: 'D2: of servers that lose power together, the last one stays alone in its sets',
    // The server that is left waits for the other one, until that is replaced.
    settings: (drawn) => ({
      ...twoReplicas(drawn),
      checkpointEveryMs: 60_000,
      leader: { ...drawn.leader, replaceAfterMs: 500 },
    }),
    faults: [cutPowerOfTwo],
    install: () =>
      together(
        wrap(FailureDetector.prototype, 'awaitsOthers', () => false),
        wrap(NextView.prototype, 'epochWithout', () => 0),
      ),
  },
  {
    name: 'forget-proposals',
    breaks: 'D2: a primary that starts again does not know that it had proposed a learner',
    // Otherwise the answer of the view leader arrives while the primary still waits.
    settings: (drawn) => ({ ...twoReplicas(drawn), server: { ...drawn.server, viewWaitMs: 0 } }),
    faults: [restartBeforeAnswer, changeView],
    install: () => wrap(CatchUpSender.prototype, 'mayPropose', () => true),
  },
  {
    name: 'answer-below-floor',
    breaks: 'D2: a write is acknowledged by fewer replicas than --min-in-sync',
    settings: replicated(({ view }) => ({ view: { ...view, replicaCount: 2, minInSync: 2 } })),
    faults: [crashOne],
    install: () => wrapGetter(Primary.prototype, 'hasEnough', () => true),
  },
  {
    name: 'resume-incomplete-copy',
    breaks: 'D2: after a planned stop, a log resumes from a copy that does not end with its seal',
    settings: threeServers,
    faults: [stopInTurn],
    install: () =>
      together(
        wrap(SealedLogs.prototype, 'isEligible', (original, _, [row, server, copy]) => {
          const { last, ballot } = row.seal!;
          return original(row, server, { ...copy, last, ballot });
        }),
        wrapGetter(LogCheck.prototype, 'asked', (original, self) =>
          self.row.seal?.resumed === true ? [] : original(),
        ),
      ),
  },
  {
    name: 'stop-without-seal',
    breaks: 'D6: after a planned stop, the cluster needs the server that was stopped last',
    settings: (drawn) => ({ ...threeServers(drawn), chaosMs: 2_000 }),
    faults: [crashOne],
    install: () => wrap(Replicas.prototype, 'sealLogs', () => undefined),
  },
];
