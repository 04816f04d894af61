import { OrderedStore } from '../../../client/ordered/ordered-store.js';
import { Router } from '../../../client/router.js';
import { KeyWatch } from '../../../client/watch/key-watch.js';
import { isWrite } from '../../../core/common/operation.js';
import { resetConnections } from '../faults/client-faults.js';
import { crashOne } from '../faults/faults.js';
import { wrap } from './patch.js';
import { type Sabotage, stormy } from './sabotage.js';

const BUSY = stormy(() => ({ clients: 6, thinkMs: 4, faultEveryMs: 100 }));

/** Sabotages of the shipped client library. */
export const LIBRARY: readonly Sabotage[] = [
  {
    name: 'client-renumbers-retry',
    breaks: 'D4: the client repeats a write with a new number after its connection broke',
    settings: BUSY,
    faults: [resetConnections],
    install: () =>
      wrap(Router.prototype, 'onBroken', (original, self, args) => {
        const [call] = args;
        if (isWrite(call.operation)) call.operation.clientSequence = self.numbering.next();
        original(...args);
      }),
  },
  {
    name: 'client-forgets-attempt',
    breaks: 'D4: the client reports a write as not done although an attempt is unanswered',
    settings: stormy(() => ({ attemptMs: 100 })),
    install: () =>
      wrap(Router.prototype, 'giveUp', (original, _, args) => {
        args[0].open = 0;
        original(...args);
      }),
  },
  {
    name: 'client-watch-skips',
    breaks: 'W1: after a new view, the client continues a watch at the present position',
    settings: stormy(),
    faults: [crashOne],
    watchers: 2,
    install: () =>
      wrap(KeyWatch.prototype, 'ask', (original, self, [bucket, position, waitMs]) => {
        const isOld = position.epoch < self['view'].epoch;
        return original(bucket, isOld ? { after: 0, epoch: 0 } : position, waitMs);
      }),
  },
  {
    name: 'client-watch-omits-ranges',
    breaks: 'W1: the client does not list the keys of a deleted range for a watch',
    ordered: 3,
    install: () =>
      wrap(OrderedStore.prototype, 'withDeleted', (original, _, [listed, change, options]) =>
        original(listed, { ...change, deleted: [] }, options),
      ),
  },
  {
    name: 'queue-jumped',
    breaks: 'L1: a waiter takes the lock when one key before it is gone, although others are left',
    ordered: 3,
    install: () =>
      wrap(OrderedStore.prototype, 'ask', async (original, _, [request, options]) => {
        const result = await original(request, options);
        if (request.type !== 'read' || !request.range.start.startsWith('lock/')) return result;
        const versions = result.ordered.results[0]!.versions.slice(0, request.options.limit - 1);
        const results = [{ versions, count: versions.length }];
        return { ...result, more: false, ordered: { ...result.ordered, results } };
      }),
  },
];
