import { CatchUpSender } from '../../../core/replication/catch-up-sender.js';
import { CatchUpReceiver } from '../../../core/replication/catch-up-receiver.js';
import { Replicas } from '../../../core/server/replicas.js';
import { type LogRow, NO_CHANGE, tableOf } from '../../../core/view/view.js';
import { LeaderProcess } from '../leader-process.js';
import { changeView, crashLeader, crashOne } from '../faults/faults.js';
import { wrap } from './patch.js';
import { type Sabotage, stormy } from './sabotage.js';

function aimless(row: LogRow): LogRow {
  return { ...row, target: row.replicas };
}

/** Sabotages of view changes. */
export const CHANGES: readonly Sabotage[] = [
  {
    name: 'count-ignored',
    breaks: 'V4: a receiver keeps a snapshot that does not have all its records',
    settings: stormy(() => ({ shortChunks: 0.3 })),
    faults: [changeView],
    install: () => wrap(CatchUpReceiver.prototype, 'isWhole', () => true),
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
