import { CatchUpSender } from '../../../core/replication/catch-up-sender.js';
import { Backfill } from '../../../core/replication/backfill.js';
import { Donor } from '../../../core/replication/donor.js';
import { CopyRemover } from '../../../core/server/copy-remover.js';
import { Replicas } from '../../../core/server/replicas.js';
import { type LogRow, NO_CHANGE, tableOf } from '../../../core/view/view.js';
import { LeaderProcess } from '../leader-process.js';
import { changeView, crashLeader, crashOne } from '../faults/faults.js';
import { CALM } from '../network.js';
import { together, wrap } from './patch.js';
import { replicated, type Sabotage, stormy } from './sabotage.js';

function aimless(row: LogRow): LogRow {
  return { ...row, target: row.replicas };
}

/** Sabotages of view changes. */
export const CHANGES: readonly Sabotage[] = [
  {
    name: 'count-ignored',
    breaks: 'V4: a receiver accepts a page that does not have all its records',
    settings: stormy(() => ({ shortChunks: 0.3 })),
    faults: [changeView],
    install: () => wrap(Backfill.prototype, 'isWhole', () => true),
  },
  {
    name: 'copy-starts-over',
    breaks: 'M1: a learner receives the records again that it already has',
    longMove: true,
    install: () =>
      wrap(Donor.prototype, 'onRequest', (original, _, [from, request]) => {
        return original(from, { ...request, hashes: [] });
      }),
  },
  {
    name: 'lagging-copy-deleted',
    breaks: 'M2: a server deletes a copy because it is not in sync',
    longMove: true,
    install: () =>
      wrap(CopyRemover.prototype, 'deletable', (original, self, [row, state]) => {
        const isBehind = state?.exact && !state.empty && !row.replicas.includes(self['host'].self);
        return isBehind ? row.buckets : original(row, state);
      }),
  },
  {
    name: 'page-overwrites-entries',
    breaks: 'D2: a learner applies entries while an older page is under way',
    // Writes commit faster than a page is read, and digests are compared before the next write.
    settings: stormy(({ view, server }) => ({
      clients: 6,
      keys: 24,
      thinkMs: 10,
      chaosMs: 4_000,
      view: { ...view, replicaCount: 2, policy: 'ring', shardCount: 0, rebalanceRateBytes: 0 },
      server: { ...server, chunkBytes: 4096, digestEveryMs: 100 },
      disk: { minFlushMs: 0.1, maxFlushMs: 0.5, stall: 0 },
      weather: { ...CALM, minDelayMs: 0.1, maxDelayMs: 0.5 },
    })),
    faults: [changeView],
    install: () =>
      together(
        wrap(Backfill.prototype, 'isTimely', () => true),
        wrap(Backfill.prototype, 'request', (original, _, [pass]) => {
          const isSent = original(pass);
          for (const { state } of pass.parts) state.awaitsPage = false;
          return isSent;
        }),
      ),
  },
  {
    name: 'page-skips-ahead',
    breaks: 'V4: a learner accepts a page although the one before it is missing',
    longMove: true,
    install: () =>
      wrap(Backfill.prototype, 'onPage', (original, self, [from, page]) => {
        const pass = Array.from(self['passes']).find(({ pending }) => pending?.id === page.id);
        const cursor = pass?.first.cursor ?? page.start;
        original(from, page.start > cursor ? { ...page, start: cursor } : page);
      }),
  },
  {
    name: 'donor-deletes-early',
    breaks: 'V4: a replica that is to leave drops the bucket before the hand-over',
    install: () =>
      wrap(Replicas.prototype, 'takeRole', (original, self, [row, ...rest]) => {
        const host = self['host'];
        const { replicas, target } = row;
        const leaves = replicas[0] !== host.self && !target.includes(host.self);
        const left = leaves ? replicas.filter((server) => server !== host.self) : replicas;
        return original({ ...row, replicas: left }, ...rest);
      }),
  },
  {
    name: 'handover-without-tail',
    breaks: 'V4: a bucket is handed over with its snapshot, without what was written since',
    settings: replicated(({ server }) => ({ server: { ...server, chunkBytes: 1 } })),
    faults: [changeView],
    install: () =>
      wrap(CatchUpSender.prototype, 'onChunkAck', (original, self, [from, message]) => {
        const primary = self['primary'];
        const follower = primary.followers.get(from);
        const chunk = follower?.transfer?.sent.at(-1);
        original(from, message);
        if (follower === undefined || !chunk?.last || follower.transfer !== null) return;
        if (message.index !== chunk.index) return;
        follower.mode = 'replicate';
        follower.match = primary.state.last;
        follower.next = primary.state.last + 1;
      }),
  },
  {
    name: 'plan-forgotten',
    breaks: 'V4: a view leader that starts again has forgotten what was to move',
    settings: stormy(),
    faults: [crashOne, crashLeader],
    install: () =>
      wrap(LeaderProcess.prototype, 'begin', (original, _, [view, isTakeover]) => {
        if (view === null) return original(view, isTakeover);
        const change = { ...NO_CHANGE, cancelled: true };
        const table = tableOf(Array.from(view.logs.values(), aimless));
        return original({ ...view, change, ...table }, isTakeover);
      }),
  },
];
