import { answerAt, type Revision } from '../../../core/common/ordered.js';
import { Serving } from '../../../core/operations/serving.js';
import { ChangeFeed } from '../../../core/ordered/change-feed.js';
import { Cohort } from '../../../core/watches/cohort.js';
import { FormerVersions } from '../../../core/ordered/former-versions.js';
import { HistoryTrimmer } from '../../../core/ordered/history-trimmer.js';
import { LeaseEndings } from '../../../core/ordered/leases/lease-endings.js';
import { LeaseGrants } from '../../../core/ordered/leases/lease-grants.js';
import { LeaseRecovery } from '../../../core/ordered/leases/lease-recovery.js';
import { LeaseTables } from '../../../core/ordered/leases/lease-tables.js';
import { LeaseTimers } from '../../../core/ordered/leases/lease-timers.js';
import { Leases } from '../../../core/ordered/leases/leases.js';
import { OrderedSpaces } from '../../../core/ordered/ordered-spaces.js';
import {
  ENDED_LEASE,
  leaseRow,
  packLease,
  unpackFormer,
  type SpaceState,
} from '../../../core/ordered/rows.js';
import { KeySegments } from '../../../core/ordered/key-segments.js';
import { ReadSets } from '../../../core/ordered/read-sets.js';
import { SpaceRows } from '../../../core/ordered/space-rows.js';
import { OrderedTransactions } from '../../../core/ordered/transactions.js';
import { Watchers } from '../../../core/watches/watchers.js';
import type { EntryWrite } from '../../../core/protocol/entry.js';
import { recordsIn } from '../../../core/records/history-block.js';
import { STAMP_BYTES } from '../../../core/records/stored-value.js';
import { pauseServer } from '../faults/faults.js';
import { during, together, type Undo, wrap } from './patch.js';
import { contended, type Sabotage, stormy } from './sabotage.js';

const CLIENTS = 3;

function stateWith(change: (state: SpaceState) => SpaceState): Undo {
  return wrap(SpaceRows.prototype, 'stateOf', (original, _, args) => change(original(...args)));
}

/** Ends an answer to a watch after the first key of a transaction. The next one has the others. */
function tearTransactions(): Undo {
  const torn = new Set<Revision>();
  return wrap(OrderedSpaces.prototype, 'answer', (original, _, [request, space, whole, more]) => {
    const [first] = whole.changes;
    if (first === undefined || first.versions.length < 2)
      return original(request, space, whole, more);
    const { revision, versions } = first;
    const isRest = torn.delete(revision);
    if (!isRest) torn.add(revision);
    const changes = [{ ...first, versions: isRest ? versions.slice(1) : versions.slice(0, 1) }];
    return original(request, space, answerAt(isRest ? revision : revision - 1, { changes }), more);
  });
}

/** Lets each new primary log the leases again that the former one has ended. */
function reviveLeases(): Undo {
  const ended: EntryWrite[] = [];
  const primaries = new WeakSet<Leases>();
  const undoFinish = wrap(LeaseEndings.prototype, 'finish', (original, self, args) => {
    const [space, , lease] = args;
    const { ttlMs = 0 } = self['spaces'].rows.leaseOf(space, lease) ?? {};
    ended.push({ key: leaseRow(lease), value: packLease({ ...ENDED_LEASE, ttlMs }) });
    return original(...args);
  });
  const undoTick = wrap(Leases.prototype, 'tick', (original, self, [space]) => {
    if (!primaries.has(self)) {
      primaries.add(self);
      const spaces = self.tables['spaces'];
      const gone = ended.splice(0).filter(({ key }) => spaces.rows.newest(space, key) === null);
      spaces.logRows(null, space, gone, answerAt(spaces.rows.stateOf(space, false).revision));
    }
    return original(space);
  });
  return together(undoFinish, undoTick);
}

/** Sabotages of ordered namespaces. */
export const ORDERED: readonly Sabotage[] = [
  {
    name: 'revision-reused',
    breaks: 'O1: a new primary gives its first transaction the revision of the last one',
    ordered: CLIENTS,
    install: () => {
      const begun = new WeakSet<OrderedSpaces>();
      return wrap(OrderedSpaces.prototype, 'write', (original, self, args) => {
        if (begun.has(self)) return original(...args);
        begun.add(self);
        const undo = stateWith((state) => {
          return { ...state, revision: Math.max(0, state.revision - 1) };
        });
        return during(undo, () => original(...args));
      });
    },
  },
  {
    name: 'uncommitted-ignored',
    breaks: 'O1: a transaction is judged by the committed state, without the logged one',
    ordered: CLIENTS,
    install: () =>
      wrap(SpaceRows.prototype, 'newest', (_, rows, [space, name]) => rows.committed(space, name)),
  },
  {
    name: 'logged-value-read',
    breaks: 'O1: a read of a key returns a value that is logged and not committed',
    // With slow disks, the next read of a range is still at an older revision.
    settings: (drawn) => ({ ...contended(drawn), clients: 1 }),
    ordered: CLIENTS,
    install: () =>
      wrap(SpaceRows.prototype, 'peek', (_, rows, [space, key]) =>
        rows.versionOf(space, key, false),
      ),
  },
  {
    name: 'compacted-served',
    breaks: 'O1: a read at an old revision is answered from what is left of the history',
    ordered: CLIENTS,
    install: () => stateWith((state) => ({ ...state, compacted: 0 })),
  },
  {
    name: 'former-version-late',
    breaks: 'O1: a read at a revision returns what the next transaction left',
    ordered: CLIENTS,
    install: () =>
      wrap(FormerVersions.prototype, 'at', (original, _, [space, key, revision, row]) =>
        original(space, key, revision + 1, row),
      ),
  },
  {
    name: 'visible-version-compacted',
    breaks: 'O1: compaction also removes the old versions that no transaction has replaced',
    ordered: CLIENTS,
    install: () =>
      wrap(HistoryTrimmer.prototype, 'endOf', (original, self, args) => {
        const [space, block, removed] = args;
        for (const { name, row } of Array.from(recordsIn(block)).flat()) {
          const { revision } = unpackFormer(row.subarray(STAMP_BYTES));
          const isVisible = self['spaces'].rows.formerOf(space, name)?.revision === revision;
          if (isVisible) removed.push({ key: name, value: null });
        }
        return original(...args);
      }),
  },
  {
    name: 'transaction-torn',
    breaks: 'W1: a watcher gets the keys of one transaction in two messages',
    ordered: CLIENTS,
    install: tearTransactions,
  },
  {
    name: 'watch-forgets',
    breaks: 'W1: a change between two requests of a watcher is not noted',
    ordered: CLIENTS,
    install: () =>
      wrap(Watchers.prototype, 'noted', (original, _, args) => original(...args) && []),
  },
  {
    name: 'watch-skips',
    breaks: 'W1: a new primary takes a watcher to be up to date',
    ordered: CLIENTS,
    install: () =>
      wrap(Watchers.prototype, 'since', (original, _, args) => original(...args) ?? []),
  },
  {
    name: 'cohort-too-far',
    breaks: 'W1: a watcher that is behind shares a read which begins after its position',
    // Lost answers leave watchers at different positions, which the cache no longer has. Their
    // requests gather during a pause that is too short for a failover, and so share a read.
    settings: stormy(({ server, view, leader, weather }) => ({
      server: { ...server, cacheBytes: 1 },
      view: { ...view, leaseMs: 60, graceMs: 75 },
      leader: { ...leader, downAfterMs: 2000 },
      weather: { ...weather, maxDelayMs: 2, loss: 0.05 },
      attemptMs: 100,
      thinkMs: 4,
      chaosMs: 5000,
    })),
    faults: [pauseServer],
    ordered: CLIENTS,
    install: () =>
      wrap(Cohort.prototype, 'join', (original, self, [watcher]) => {
        const { upTo } = self;
        self.upTo = 0;
        original(watcher);
        self.upTo = upTo;
      }),
  },
  {
    name: 'present-as-previous',
    breaks: 'W1: a watcher gets the present version of a key as the one that was replaced',
    ordered: CLIENTS,
    install: () =>
      wrap(ChangeFeed.prototype, 'shownTo', (original, self, [watcher, change]) => {
        const shown = original(watcher, change);
        if (shown.previous === undefined) return shown;
        const { space } = watcher;
        const { rows } = self['spaces'];
        const previous = shown.previous.flatMap(
          ({ key }) => rows.versionOf(space, key, true) ?? [],
        );
        return { ...shown, previous };
      }),
  },
  {
    name: 'lease-counted-by-none',
    breaks: 'L1: a new primary takes the leases of the former one to be over',
    ordered: CLIENTS,
    install: () =>
      wrap(LeaseRecovery.prototype, 'resume', (original, _, args) => {
        const [{ timers }, lease] = args;
        const isOwn = timers.has(lease);
        original(...args);
        const timer = timers.get(lease);
        if (!isOwn && timer !== undefined) timers.start(lease, 0, -Infinity, timer.owner);
      }),
  },
  {
    name: 'checkpoint-kept',
    breaks: 'L1: a renewal leaves the checkpoint in the log, and the next primary ends the lease',
    ordered: CLIENTS,
    settings: stormy(({ server }) => ({ server: { ...server, leaseCheckpointMs: 1 } })),
    install: () =>
      wrap(LeaseGrants.prototype, 'logLeases', (original, self, [space, leases]) => {
        const { rows } = self['spaces'];
        const first = leases.filter(([lease]) => rows.leaseOf(space, lease)?.endMs === 0);
        return original(space, first);
      }),
  },
  {
    name: 'lease-restarted',
    breaks: 'L1: a lease that had ended lives again at a new primary',
    ordered: CLIENTS,
    install: reviveLeases,
  },
  {
    name: 'lease-not-renewed',
    breaks: 'L1: a renewal is confirmed, and the time to live continues as before',
    ordered: CLIENTS,
    install: () =>
      wrap(LeaseTables.prototype, 'start', (original, self, args) => {
        const [space, lease] = args;
        const { timers } = self.of(space);
        return timers.has(lease) ? undefined : original(...args);
      }),
  },
  {
    name: 'lease-leaves-keys',
    breaks: 'L1: only one key of an ended lease is deleted',
    ordered: CLIENTS,
    install: () =>
      wrap(LeaseEndings.prototype, 'finish', (original, _, [space, table, lease, keys]) =>
        original(space, table, lease, keys.slice(0, 1)),
      ),
  },
  {
    name: 'lost-lease-accepted',
    breaks: 'L1: a key is written under a lease that has ended',
    ordered: CLIENTS,
    install: () => wrap(LeaseTables.prototype, 'isThere', () => true),
  },
  {
    name: 'lost-lock-accepted',
    breaks: 'L1: a transaction takes effect although its client has lost the lock',
    ordered: CLIENTS,
    install: () => wrap(Serving.prototype, 'hasLost', () => false),
  },
  {
    name: 'retry-judged-again',
    breaks: 'D4: a retried transaction gets an answer from the present state',
    ordered: CLIENTS,
    install: () =>
      wrap(OrderedTransactions.prototype, 'answerAgain', (original, self, args) => {
        const [request, operation, space, transaction, known] = args;
        const revision: Revision = self['spaces'].rows.stateOf(space, true).revision;
        const again = { ...known, revision, committed: false };
        return original(request, operation, space, transaction, again);
      }),
  },
  {
    name: 'count-stale',
    breaks: 'O1: the count of a range misses keys that were created or deleted since the last one',
    ordered: CLIENTS,
    install: () => wrap(KeySegments.prototype, 'onApplied', () => undefined),
  },
  {
    name: 'read-set-unchecked',
    breaks: 'O1: a transaction is logged although the keys that it read have changed since',
    ordered: CLIENTS,
    install: () => wrap(ReadSets.prototype, 'onLogged', () => undefined),
  },
  {
    name: 'range-misses-logged',
    breaks: 'O1: a range in a transaction lacks the writes that are logged and not committed',
    ordered: CLIENTS,
    install: () => wrap(OrderedSpaces.prototype, 'uncommittedIn', () => new Map()),
  },
  {
    name: 'refusal-unrecorded',
    breaks: 'D4: a late copy takes effect after the client was told that the conditions fail',
    ordered: CLIENTS,
    install: () =>
      wrap(OrderedSpaces.prototype, 'logRows', (original, _, args) => {
        const [operation, space, rows, answer] = args;
        const isRecord = rows.length === 0;
        return original(isRecord ? null : operation, space, rows, answer);
      }),
  },
  {
    name: 'revoke-unnumbered',
    breaks: 'D4: the retry of a revoke that took effect is told that the lease does not exist',
    ordered: CLIENTS,
    install: () =>
      wrap(LeaseTimers.prototype, 'revoke', (original, _, [lease, revoker]) =>
        original(lease, { ...revoker, operation: { ...revoker.operation, client: '' } }),
      ),
  },
  {
    name: 'future-as-progress',
    breaks: 'W1: a watcher that begins in the future reports that revision as progress',
    ordered: CLIENTS,
    install: () => wrap(SpaceRows.prototype, 'atMost', (_, __, [, revision]) => revision),
  },
  {
    name: 'sweep-skips-keys',
    breaks: 'O1: keys that a range tombstone has deleted are back after its sweep',
    ordered: CLIENTS,
    install: () =>
      wrap(OrderedSpaces.prototype, 'sweep', (original, _, [space, keys]) =>
        original(space, keys.length > 1 ? keys.slice(1) : keys),
      ),
  },
  {
    name: 'tombstone-ignored',
    breaks: 'O1: a key that a range tombstone has deleted is read until it is swept',
    ordered: CLIENTS,
    install: () => wrap(SpaceRows.prototype, 'unlessHidden', (_, __, [, version]) => version),
  },
  {
    name: 'transaction-ignores-lock',
    breaks: 'L1: a transaction under a lost lock is carried out',
    ordered: CLIENTS,
    install: () => wrap(OrderedTransactions.prototype, 'refusesIfLockLost', () => false),
  },
  {
    name: 'counter-ends-early',
    breaks: 'L1: the key that an add creates ends before its time to live',
    ordered: CLIENTS,
    install: () =>
      wrap(LeaseGrants.prototype, 'provide', (original, _, [space, grant, owner]) =>
        original(space, { ...grant, ttlMs: 1 }, owner),
      ),
  },
];
