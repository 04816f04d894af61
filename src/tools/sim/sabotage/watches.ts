import { Operation } from '../../../core/common/operation.js';
import { ChangeHistory } from '../../../core/hashed/change-history.js';
import { LogFeed } from '../../../core/hashed/log-feed.js';
import { ReplacedValues } from '../../../core/hashed/replaced-values.js';
import { Serving } from '../../../core/operations/serving.js';
import { Participant } from '../../../core/transactions/participant.js';
import { LogPositions } from '../../../core/view/log-positions.js';
import { changeView } from '../faults/faults.js';
import { during, together, wrap } from './patch.js';
import { type Sabotage, stormy } from './sabotage.js';
import { HashedRecords } from '../../../core/hashed/hashed-records.js';

const WATCHERS = 2;

/** Copies an operation with another position to continue from. */
function fromPosition(operation: Operation, after: number): Operation {
  const { ordered } = operation;
  const follow = ordered?.type === 'follow' ? { ...ordered, after } : ordered;
  return Object.assign(Object.create(Operation.prototype), operation, { ordered: follow });
}

/** Sabotages of watches of hashed keys. */
export const WATCHES: readonly Sabotage[] = [
  {
    name: 'watch-gap-at-regrouping',
    breaks: 'W1: what a watch has not seen of a log is skipped when its buckets get another one',
    settings: stormy(({ view }) => ({
      view: { ...view, bucketCount: 8, replicaCount: 2, policy: 'ring', shardCount: 0 },
    })),
    faults: [changeView],
    watchers: WATCHERS,
    install: () =>
      wrap(LogFeed.prototype, 'submit', (original, self, [request, operation]) => {
        const { ordered } = operation;
        const end = Math.max(0, ...self['primary'].state.origins.map(({ last }) => last));
        const isFormer = ordered?.type === 'follow' && ordered.epoch > 0 && ordered.after < end;
        original(request, isFormer ? fromPosition(operation, end) : operation);
      }),
  },
  {
    name: 'watch-gap-in-history',
    breaks: 'W1: a watch continues with what is left of the history, without an error',
    settings: stormy(({ server }) => ({
      server: { ...server, cacheBytes: 1000 },
      checkpointEveryMs: 200,
    })),
    watchers: WATCHERS,
    install: () =>
      wrap(ChangeHistory.prototype, 'askNext', (original, self, [search]) => {
        const { request, place } = search;
        if (self['nextServer'](search) !== undefined) original(search);
        else self['answer'](request, place, { changes: [], upTo: place.after + 1 });
      }),
  },
  {
    name: 'watch-repeats',
    breaks: 'W1: a client that continues with a token gets the last change again',
    watchers: WATCHERS,
    install: () =>
      wrap(LogPositions, 'read', (original, _, args) => {
        const positions = original(...args);
        const all = positions?.['all'].map(({ sequence, epoch }) => ({
          sequence: sequence - 1,
          epoch,
        }));
        return positions && Object.assign(positions, { all });
      }),
  },
  {
    name: 'watch-uncommitted',
    breaks: 'W1: a change is delivered when it is logged, and may never be committed',
    watchers: WATCHERS,
    install: () => {
      let isLogged = false;
      const undoFeed = wrap(LogFeed.prototype, 'onCommitted', (original, _, args) => {
        if (isLogged) original(...args);
      });
      const undoLog = wrap(Serving.prototype, 'log', (original, self, args) => {
        const entry = original(...args);
        isLogged = true;
        self.hashed.feed.onCommitted(entry);
        isLogged = false;
        return entry;
      });
      // The next request comes before the entry is committed.
      const undoSubmit = wrap(LogFeed.prototype, 'submit', (original, self, [request, asked]) => {
        const { ordered } = asked;
        const after = ordered?.type === 'follow' ? ordered.after : 0;
        const position = Math.min(after, self['primary'].state.commitPoint);
        original(request, fromPosition(asked, position));
      });
      return together(undoFeed, undoLog, undoSubmit);
    },
  },
  {
    name: 'watch-stale-previous',
    breaks: 'W1: a write logs the committed value as replaced, although a newer one is logged',
    watchers: WATCHERS,
    install: () =>
      wrap(ReplacedValues.prototype, 'copies', (original, _, args) => {
        const undo = wrap(HashedRecords.prototype, 'preparedOf', () => undefined);
        return during(undo, () => original(...args));
      }),
  },
  {
    name: 'watch-without-intents',
    breaks: 'W1: the writes of a transaction are lost if its intent was logged earlier',
    watchers: WATCHERS,
    install: () => wrap(Participant.prototype, 'intentOf', () => null),
  },
];
