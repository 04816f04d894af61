import { PrimaryLease, TakeoverWait } from '../../../core/replication/primary-lease.js';
import { Primary } from '../../../core/replication/primary.js';
import { StorageServer } from '../../../core/server/storage-server.js';
import { Tenure } from '../../../core/election/tenure.js';
import { NextView } from '../../../core/view-leader/next-view.js';
import type { ServerProcess } from '../server-process.js';
import { changeView, partition } from '../faults/faults.js';
import { wrap, wrapGetter } from './patch.js';
import { replicated, type Sabotage, stormy } from './sabotage.js';

/** Sabotages of leases, takeovers and epochs. */
export const VIEWS: readonly Sabotage[] = [
  {
    name: 'serve-without-lease',
    breaks: 'V2: a primary answers reads although its lease is over',
    settings: replicated(),
    faults: [partition],
    install: () => wrapGetter(Primary.prototype, 'holdsLease', (_, self) => self.ready),
  },
  {
    name: 'skip-grace',
    breaks: 'V2: a new primary does not wait for the lease of the former one',
    install: () => wrap(PrimaryLease.prototype, 'waits', () => new TakeoverWait(0, new Map())),
  },
  {
    name: 'lease-from-receipt',
    breaks: 'V2: the lease counts from after the answer arrived, not from when the beacon left',
    settings: stormy(({ leader, view }) => ({
      leader: { ...leader, downAfterMs: view.leaseMs / 2 + 100 },
      thinkMs: 4,
      keys: 1,
    })),
    faults: [partition],
    install: () =>
      wrap(StorageServer.prototype, 'dispatch', (original, self, [from, message]) => {
        original(from, message);
        if (message.type !== 'beaconAnswer') return;
        const later = self.now + self.view.parameters.leaseMs / 4;
        self.lease.sent(later);
        self.lease.answer(from, message.epoch, later, self.view.epoch);
      }),
  },
  {
    name: 'count-newer-answers',
    breaks: 'V2: an answer given under a view that the primary has not adopted keeps its lease',
    settings: replicated(),
    faults: [partition, changeView],
    install: () =>
      wrap(PrimaryLease.prototype, 'answer', (original, _, [from, _epoch, sentMs]) =>
        original(from, 0, sentMs, 0),
      ),
  },
  {
    name: 'forget-the-view',
    breaks: 'V1: a restarted server starts from an older view than it had adopted',
    outbox: (process) =>
      Object.create(process, {
        persist: {
          value: (record: Parameters<ServerProcess['persist']>[0]) => {
            // Drops all deltas, because a single missing one would be detected.
            if (record.type !== 'viewDelta') process.persist(record);
            else process.onPersist?.(record);
          },
        },
      }) as ServerProcess,
  },
  {
    name: 'tell-before-durable',
    breaks: 'V1: the view leader tells an epoch before it is durable, and may give it out again',
    install: () =>
      wrap(Tenure.prototype, 'flush', (original, self, args) => {
        const needsCall = original(...args);
        if (self.next !== null) self['outbox'].publish(self.next.delta, self.next.view);
        return needsCall;
      }),
  },
  {
    name: 'give-up-last-copy',
    breaks: 'D6: a bucket whose replicas are all down is founded again elsewhere',
    install: () =>
      wrap(NextView.prototype, 'rows', (original, _, args) => {
        return original(...args).map((row) => {
          const target = row.target.filter((server) => !row.replicas.includes(server));
          return target.length > 0 ? { ...row, replicas: target } : row;
        });
      }),
  },
];
