import { ConditionKind, KEPT_TTL } from '../../../core/common/operation.js';
import { HashedKeys } from '../../../core/hashed/hashed-keys.js';
import { HashedRecords } from '../../../core/hashed/hashed-records.js';
import { Evaluation } from '../../../core/ordered/evaluation.js';
import type { DedupResult } from '../../../core/protocol/messages.js';
import { RequestResults } from '../../../core/protocol/request-results.js';
import { Coordinator } from '../../../core/transactions/coordinator.js';
import { KeyLocks } from '../../../core/transactions/key-locks.js';
import { Participant } from '../../../core/transactions/participant.js';
import { resetConnections } from '../faults/client-faults.js';
import { crashAtVote } from '../faults/vote-faults.js';
import type { Settings } from '../settings.js';
import { during, together, type Undo, wrap } from './patch.js';
import { contended, type Sabotage } from './sabotage.js';

/** Several logs without faults, and few plain writes, so that most transactions commit. */
function busy(drawn: Settings): Settings {
  return { ...contended(drawn), disk: drawn.disk, thinkMs: 500 };
}

function lockOnlyWrites(): Undo {
  return wrap(KeyLocks.prototype, 'lock', (original, _self, [locked, group]) => {
    const written = locked.filter((one) => 'value' in one);
    return original(written, group);
  });
}

/** Changes what the table of results keeps for a `setr` with adds. Null: nothing. */
function recording(change: (result: DedupResult) => DedupResult | null): Undo {
  return wrap(RequestResults.prototype, 'record', (original, _self, args) => {
    const [client, number, resolvedBelow, atMs, result] = args;
    const kept = result.sums === undefined ? result : change(result);
    if (kept !== null) original(client, number, resolvedBelow, atMs, kept);
  });
}

const ALL: readonly Sabotage[] = [
  {
    name: 'check-without-lock',
    breaks: 'D3: a checked key is not locked, which allows write skew',
    settings: busy,
    install: lockOnlyWrites,
  },
  {
    name: 'check-lock-forgotten',
    breaks: 'D3: a new primary does not lock the keys that a prepared transaction has checked',
    faults: [crashAtVote('participant')],
    install: () =>
      wrap(Participant.prototype, 'begin', (original) => during(lockOnlyWrites(), original)),
  },
  {
    name: 'add-twice',
    breaks: 'D4: the retry of a setr adds again',
    faults: [resetConnections],
    install: () => recording(() => null),
  },
  {
    name: 'retry-without-sums',
    breaks: 'D4: the retry of a setr gets no sums',
    faults: [resetConnections],
    install: () => recording((result) => ({ ...result, sums: [] })),
  },
  {
    name: 'retry-with-other-sums',
    breaks: 'D4: the retry of a setr gets its sums in another order',
    faults: [resetConnections],
    install: () => recording((result) => ({ ...result, sums: result.sums!.toReversed() })),
  },
  {
    name: 'negative-stock',
    breaks: 'D3: ifNotNegative is judged without the adds of earlier members of the group',
    install: () =>
      together(
        wrap(HashedRecords.prototype, 'unmet', (original, _self, [step]) => original(step)),
        wrap(HashedRecords.prototype, 'storedSum', (original, _self, [add, counters]) =>
          original({ ...add, condition: ConditionKind.Add }, counters),
        ),
      ),
  },
  {
    name: 'negative-ordered-stock',
    breaks: 'D3: an add in an ordered namespace ignores ifNotNegative',
    install: () =>
      wrap(Evaluation.prototype, 'add', (original, _self, [step, found]) =>
        original({ ...step, ifNotNegative: false }, found),
      ),
  },
  {
    name: 'count-aborted-adds',
    breaks: 'D3: a sum includes the add of an earlier member of the group that does not commit',
    install: () => wrap(Coordinator.prototype, 'regroupMiscounted', () => undefined),
  },
  {
    name: 'refuse-for-aborted-adds',
    breaks: 'D3: an add is refused because of earlier members of the group, which may not commit',
    settings: busy,
    install: () =>
      wrap(Participant.prototype, 'objection', (original, self, args) => {
        const [[steps, , , counters], objection] = [args, original(...args)];
        if (objection !== 'leave') return objection;
        return steps.map((step) => self['serving'].records.unmet(step, counters)).find(Boolean)!;
      }),
  },
  {
    name: 'name-first-key',
    breaks: 'D3: a refusal names the first key, whichever step cannot be done',
    install: () =>
      wrap(HashedKeys.prototype, 'abortOf', (original, _self, [operation, steps]) => {
        const refusal = original(operation, steps);
        return refusal && { ...refusal, key: steps[0]!.key };
      }),
  },
  {
    name: 'kept-ttl-dropped',
    breaks: 'TTL: a write with keepTtl removes the time to live',
    install: () =>
      wrap(HashedRecords.prototype, 'storedWrite', (original, _self, [write]) =>
        original(write.ttlMs === KEPT_TTL ? { ...write, ttlMs: 0 } : write),
      ),
  },
];

/** Sabotages of the adds, the checks and the kept times to live of a `setr`. */
export const CHECKOUTS: readonly Sabotage[] = ALL.map((one) => ({ ...one, checkouts: true }));
