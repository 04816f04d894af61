import { ReplicaState } from '../../../core/replication/replica-state.js';
import { Coordinator } from '../../../core/transactions/coordinator.js';
import { TransactionRouter } from '../../../core/transactions/transaction-router.js';
import { KeyLocks } from '../../../core/transactions/key-locks.js';
import { WaitingVotes } from '../../../core/transactions/waiting-votes.js';
import { SnapshotReads } from '../../../core/hashed/snapshot-reads.js';
import { changesOf } from '../../../core/common/operation.js';
import { OperationKind } from '../../../core/common/operation-kinds.js';
import { Participant } from '../../../core/transactions/participant.js';
import { Code } from '../../../core/common/codes.js';
import { crashAtVote } from '../faults/vote-faults.js';
import { CALM } from '../network.js';
import { resetConnections } from '../faults/client-faults.js';
import { crashSeveral } from '../faults/faults.js';
import { twoReplicas } from '../settings.js';
import { wrap, during } from './patch.js';
import { contended, type Sabotage, stormy } from './sabotage.js';
import { HashedKeys } from '../../../core/hashed/hashed-keys.js';
import { HashedRecords } from '../../../core/hashed/hashed-records.js';
import { Admission } from '../../../core/operations/admission.js';
import { PROCEED } from '../../../core/protocol/verdict.js';

/** One replica on a slow disk, so that a crash loses the entry that was just logged. */
const slowSingleCopies = stormy(({ view }) => ({
  view: { ...view, bucketCount: 16, replicaCount: 1, minInSync: 1, policy: 'ring', shardCount: 0 },
  disk: { minFlushMs: 20, maxFlushMs: 40, stall: 0 },
  weather: CALM,
}));

/** Sabotages of conditions and of the distributed commit. */
export const COMMIT: readonly Sabotage[] = [
  {
    name: 'forget-locks',
    breaks: 'D3: a distributed commit does not hold its keys',
    install: () => wrap(KeyLocks.prototype, 'holder', () => undefined),
  },
  {
    name: 'decide-by-number',
    breaks: 'D3: a decision also resolves the intents of other requests with the same number',
    hostile: true,
    settings: (drawn) => ({ ...contended(drawn), servers: 4, clients: 2, disk: drawn.disk }),
    install: () =>
      wrap(Coordinator.prototype, 'groupOf', (original, _self, [members]) => {
        const { operation, departures, group } = members[0]!;
        if (group !== null) return original(members);
        const name = `${operation.clientSequence} ${departures} ${operation.client}`;
        return during(
          wrap(TransactionRouter.prototype, 'newName', () => name),
          () => original(members),
        );
      }),
  },
  {
    name: 'commit-whole-group',
    breaks: 'D3: the yes for one member of a group counts for those that had to leave it, too',
    groups: true,
    settings: contended,
    install: () =>
      wrap(Coordinator.prototype, 'count', (original, _self, [vote, group]) => {
        const prepared = vote.prepared.length > 0 ? group.members.map((_, at) => at) : [];
        original({ ...vote, prepared }, group);
      }),
  },
  {
    name: 'youngest-first',
    breaks: 'T1: the youngest transaction gets a key, so that old ones starve',
    contention: true,
    install: () =>
      wrap(WaitingVotes.prototype, 'placeOf', (original, self, [request]) => {
        const place = original(request);
        return self.has(request.group) ? place : { ...place, sinceMs: -place.sinceMs };
      }),
  },
  {
    name: 'queued-past-the-end',
    breaks: 'M1: a getr keeps its place in a queue, so that it and an ending log await each other',
    contention: true,
    install: () =>
      wrap(Admission.prototype, 'stop', (original, self, [request, operation, stop]) => {
        if (stop.type !== 'wait' || stop.code !== Code.Unavailable)
          return original(request, operation, stop);
        const log = self['primary'].state.id;
        self['host'].parking.add(request, operation, stop.at ?? log, stop.code, stop.why, stop.key);
      }),
  },
  {
    name: 'lock-in-any-order',
    breaks: 'T1: transactions lock their logs in different orders, and wait for each other',
    contention: true,
    install: () =>
      wrap(Coordinator.prototype, 'partsOf', (original, self, args) => {
        const parts = original(...args);
        return self['host'].self % 2 === 0 ? parts : parts.toReversed();
      }),
  },
  {
    name: 'resolve-in-any-order',
    breaks: 'T1: transactions that share a lock are not applied in the order of their versions',
    contention: true,
    install: () =>
      wrap(ReplicaState.prototype, 'resolve', (original, _self, args) => {
        const later: (() => void)[] = [];
        const undo = wrap(ReplicaState.prototype, 'applyWrites', (apply, _state, writes) => {
          later.unshift(() => apply(...writes));
        });
        during(undo, () => original(...args));
        for (const apply of later) apply();
      }),
  },
  {
    name: 'forget-intents',
    breaks: 'D3: a snapshot or checkpoint does not carry the intents',
    settings: (drawn) => ({
      ...twoReplicas(drawn),
      clients: 6,
      thinkMs: 15,
      checkpointEveryMs: 20,
    }),
    faults: [crashSeveral],
    install: () =>
      wrap(ReplicaState.prototype, 'meta', (original) => {
        return { ...original(), intents: [] };
      }),
  },
  {
    name: 'vote-before-durable',
    breaks: 'D3: a participant votes yes before its intent is on every replica',
    settings: slowSingleCopies,
    faults: [crashAtVote('participant')],
    install: () =>
      wrap(Participant.prototype, 'logIntent', (original, self, args) => {
        const intent = original(...args);
        self['voteFor']({ intent, refusals: args[1].refusals });
        return intent;
      }),
  },
  {
    name: 'answer-before-decision',
    breaks: 'D3: the client hears of a commit before the decision is on every replica',
    settings: slowSingleCopies,
    faults: [crashAtVote('coordinator')],
    install: () =>
      wrap(Coordinator.prototype, 'decide', (original, self, [group]) => {
        original(group);
        self['answer'](group);
      }),
  },
  {
    name: 'abort-unrecorded',
    breaks: 'D3: a participant is told of an abort that the coordinator did not record',
    // A participant queries while the slow disk of the coordinator is still logging the commit.
    settings: (drawn) => ({
      ...slowSingleCopies(drawn),
      server: { ...drawn.server, intentAgeMs: 50, resendMs: 20 },
      attemptMs: 200,
    }),
    faults: [crashAtVote('coordinator')],
    install: () =>
      wrap(Coordinator.prototype, 'onQuery', (original, self, [query]) => {
        if (self['groups'].get(query.group)?.phase === 'decided') return original(query);
        const { group, bucket, coordinatorBucket } = query;
        const part = { group, bucket, coordinatorBucket };
        self['host'].peers.sendToPrimary(bucket, { type: 'decide', ...part, versions: [] });
      }),
  },
  {
    name: 'collect-once',
    breaks: 'D3: a getr does not look whether a key changed while it was read',
    install: () => wrap(SnapshotReads.prototype, 'undisturbed', () => true),
  },
  {
    name: 'read-past-locks',
    breaks: 'D3: a getr does not wait for a commit that holds one of its keys',
    install: () =>
      wrap(Admission.prototype, 'locks', (original, _self, args) => {
        if (args[1].kind !== OperationKind.GetR) return original(...args);
        const undo = wrap(Admission.prototype, 'lock', () => PROCEED);
        return during(undo, () => original(...args));
      }),
  },
  {
    name: 'commit-by-halves',
    breaks: 'D3: a commit is carried out in part',
    install: () =>
      wrap(ReplicaState.prototype, 'applyWrites', (original, _self, [writes, ...rest]) => {
        return original(writes.slice(0, Math.ceil(writes.length / 2)), ...rest);
      }),
  },
  {
    name: 'commit-past-locks',
    breaks: 'D3: a commit of one bucket does not wait for another that holds one of its keys',
    settings: contended,
    install: () =>
      wrap(Admission.prototype, 'locks', (original, _self, args) => {
        return args[1].kind === OperationKind.SetR ? PROCEED : original(...args);
      }),
  },
  {
    name: 'commit-unrecorded',
    breaks:
      'D3: a commit of one bucket is refused by what may never be committed, and leaves no trace',
    settings: (drawn) => ({ ...contended(drawn), servers: 1, keys: 1, faultEveryMs: 400 }),
    faults: [crashSeveral],
    install: () =>
      wrap(HashedKeys.prototype, 'commit', (original, self, args) => {
        const [request, operation] = args;
        const unmet = changesOf(operation)
          .map((step) => self['records'].unmet(step))
          .find(Boolean);
        if (unmet) self['host'].requests.refuse(request, 0, unmet.code, unmet.detail);
        else original(...args);
      }),
  },
  {
    name: 'scan-past-commits',
    breaks: 'D3: a scan does not wait for a transaction that is not resolved in its bucket',
    settings: stormy(() => ({ clients: 6, thinkMs: 4 })),
    install: () => wrap(Admission.prototype, 'earlierTransactions', () => PROCEED),
  },
  {
    name: 'judge-committed-only',
    breaks: 'D1: a condition is judged without the writes that are under way',
    install: () => wrap(HashedRecords.prototype, 'preparedOf', () => undefined),
  },
  {
    name: 'add-to-committed',
    breaks: 'D1: an add counts on from the committed value, without the adds that are under way',
    install: () =>
      wrap(HashedRecords.prototype, 'newest', (_original, self, [key]) =>
        self['primary'].state.recordOf(key, self['host'].store),
      ),
  },
  {
    name: 'forget-sums',
    breaks: 'D4: a retry of an add does not get the sum that the first attempt made',
    settings: stormy(() => ({ clients: 6, chaosMs: 3_000, faultEveryMs: 100 })),
    faults: [resetConnections],
    install: () =>
      wrap(ReplicaState.prototype, 'applyAdd', (_original, self, [entry, bucket, store]) => {
        const { key, value, version } = entry;
        store.put(bucket, { key, value: value!, version });
        self['recordResult'](entry, bucket, true, 0);
      }),
  },
];
