import { ReplicaState } from '../../../core/replication/replica-state.js';
import { CatchUpSender } from '../../../core/replication/catch-up-sender.js';
import { RequestResults } from '../../../core/protocol/request-results.js';
import { ballotEpoch } from '../../../core/common/ids.js';
import { Primary } from '../../../core/replication/primary.js';
import { LogReplay } from '../../../core/server/log-replay.js';
import { Replicas } from '../../../core/server/replicas.js';
import { onPrepare } from '../../../core/replication/secondary.js';
import type { ServerProcess } from '../server-process.js';
import { delayRequests } from '../faults/link-faults.js';
import { crashAlone, crashOne, crashSeveral, partition, pauseServer } from '../faults/faults.js';
import { isolateAfterProposal } from '../faults/late-proposals.js';
import { twoReplicas } from '../settings.js';
import { wrap } from './patch.js';
import { contended, replicated, type Sabotage, stormy } from './sabotage.js';

/** Sabotages of the log, the flush and the catch-up. */
export const REPLICATION: readonly Sabotage[] = [
  {
    name: 'ack-before-flush',
    breaks: 'D2: what must wait for the disk leaves at once',
    settings: replicated(({ disk }) => ({ disk: { ...disk, minFlushMs: 10, maxFlushMs: 20 } })),
    faults: [crashSeveral],
    outbox: (process) =>
      Object.create(process, {
        sendAfter: { value: process.leaveAtOnce.bind(process) },
      }) as ServerProcess,
  },
  {
    name: 'drop-log-tail',
    breaks: 'D2: a crash takes log records that were flushed',
    settings: replicated(),
    faults: [crashSeveral],
    lostLogRecords: 5,
  },
  {
    name: 'count-unlogged',
    breaks: 'D2: a primary counts entries as durable that its log has not flushed yet',
    settings: (drawn) => ({ ...contended(drawn), chaosMs: 3_000, faultEveryMs: 400 }),
    faults: [crashOne],
    install: () =>
      wrap(Primary.prototype, 'flush', (original, self) => {
        original();
        self.onLogged(self.ballot, self.state.last);
      }),
  },
  {
    name: 'skip-secondary-ack',
    breaks: 'D2: a write is committed before the secondaries have it',
    install: () =>
      wrap(Primary.prototype, 'tryCommit', (original, self) => {
        for (const follower of self.followers.values()) follower.counted = false;
        original();
        for (const follower of self.followers.values()) follower.counted = !follower.learner;
      }),
  },
  {
    name: 'accept-stale-epoch',
    breaks: 'V1: a replica follows whoever sends a prepare, under whatever bucket epoch',
    settings: replicated(),
    faults: [partition, pauseServer],
    install: () =>
      wrap(Replicas.prototype, 'onPrepare', (_, self, [from, prepare]) => {
        const host = self['host'];
        const held = self.get(prepare.log);
        if (held === undefined || from === host.self) return;
        const stale = ballotEpoch(prepare.ballot) < (host.view.logs.get(prepare.log)?.epoch ?? 0);
        if (stale) held.state.promised = prepare.ballot;
        onPrepare(held.state, from, prepare, host);
      }),
  },
  {
    name: 'skip-reconciliation',
    breaks: 'D1: a new primary takes the logs of the others to be like its own',
    settings: replicated(),
    faults: [crashAlone, crashOne],
    install: () =>
      wrap(Primary.prototype, 'follow', (original, self, args) => {
        original(...args);
        for (const follower of self.followers.values()) {
          if (!follower.learner) follower.match = self.state.last;
        }
      }),
  },
  {
    name: 'serve-uncommitted',
    breaks: 'D1: a new primary serves before what it had prepared is committed',
    install: () =>
      wrap(Primary.prototype, 'beginWhenReady', (original, self) => {
        self['settleThrough'] = 0;
        return original();
      }),
  },
  {
    name: 'promote-early',
    breaks: 'D2: a learner is proposed before it has caught up',
    install: () =>
      wrap(CatchUpSender.prototype, 'propose', (original, self) => {
        for (const follower of self['primary'].followers.values()) {
          if (!follower.learner) continue;
          follower.mode = 'replicate';
          follower.counted = true;
          follower.countedFrom = 0;
        }
        return original();
      }),
  },
  {
    name: 'propose-uncounted',
    breaks: 'D2: commits do not wait for a learner that the view leader may already count on',
    settings: (drawn) => {
      const { view, ...rest } = twoReplicas(drawn);
      return { ...rest, view: { ...view, minInSync: 1 }, clients: 6, thinkMs: 15 };
    },
    faults: [crashOne, isolateAfterProposal],
    install: () =>
      wrap(CatchUpSender.prototype, 'propose', (original, self) => {
        original();
        const learners = [...self['primary'].followers.values()].filter(({ learner }) => learner);
        for (const follower of learners) follower.counted = false;
      }),
  },
  {
    name: 'lose-dedup',
    breaks: 'D4: a retried request is not recognised',
    install: () => wrap(RequestResults.prototype, 'lookup', () => 'new' as const),
  },
  {
    name: 'revive-resolved',
    breaks: 'D4: a request that its client has given up is taken for a new one',
    settings: stormy(() => ({ orderedLinks: false, attemptMs: 100, thinkMs: 15 })),
    faults: [delayRequests],
    install: () =>
      wrap(RequestResults.prototype, 'lookup', (original, _, args) => {
        const verdict = original(...args);
        return verdict === 'resolved' ? 'new' : verdict;
      }),
  },
  {
    name: 'lose-dedup-at-handoff',
    breaks: 'D4: a snapshot or checkpoint does not carry the results of requests',
    settings: replicated(({ weather }) => ({
      checkpointEveryMs: 20,
      weather: { ...weather, loss: 0.1 },
    })),
    faults: [crashSeveral],
    install: () =>
      wrap(ReplicaState.prototype, 'meta', (original) => ({
        ...original(),
        dedup: [],
      })),
  },
  {
    name: 'apply-uncommitted',
    breaks: 'D1: a restart applies what was only prepared',
    settings: replicated(),
    faults: [crashAlone, crashOne],
    install: () =>
      wrap(LogReplay.prototype, 'replayEntry', (original, _, [bucket, entry]) =>
        original(bucket, entry, entry.sequence),
      ),
  },
];
