import { CausalServer } from '../../../core/causal/causal-server.js';
import { CausalBucket } from '../../../core/causal/bucket.js';
import { Confirmation } from '../../../core/causal/confirmation.js';
import { ContextProofs } from '../../../core/causal/context-proofs.js';
import { CausalGossip } from '../../../core/causal/gossip.js';
import { CausalReads } from '../../../core/causal/reads.js';
import { CausalWrites } from '../../../core/causal/writes.js';
import { Expiry } from '../../../core/hashed/expiry.js';
import { DISK_FAULTS } from '../faults/disk-faults.js';
import { separateServers } from '../faults/link-faults.js';
import { CALM, Network } from '../network.js';
import { crashAlone, drainWriter, loseDisk, retireWriter, stepWall } from '../faults/faults.js';
import { together, type Undo, wrap, wrapGetter } from './patch.js';
import { type Sabotage, stormy } from './sabotage.js';
import { Result } from '../../../core/common/operation.js';
import type { Settings } from '../settings.js';
import { HashedRecords } from '../../../core/hashed/hashed-records.js';

const CLIENTS = 4;

/** The tombstone is gone after each delay. After a short one its key is more often absent. */
const LATE_MS = [1500, 3000, 5000, 8000];

/** Not a sabotage: sends the changes of a server to its peers again, after a long time. */
function lateCopies(): Undo {
  return wrap(Network.prototype, 'send', (original, self, args) => {
    original(...args);
    const kind = args[2];
    if (kind !== 'causalPush') return;
    for (const lateMs of LATE_MS) self['clock'].after(lateMs, () => original(...args));
  });
}

const withPatientSession = ({ view, ...drawn }: Settings): Settings => ({
  ...drawn,
  servers: 4,
  joinsLater: 0,
  clients: 1,
  view: { ...view, bucketCount: 1, replicaCount: 3, policy: 'ring', shardCount: 0 },
  weather: CALM,
  chaosMs: 30_000,
  faultEveryMs: 5000,
  thinkMs: 50,
  attemptMs: 4000,
});

/** Sabotages of causal namespaces. */
export const CAUSAL: readonly Sabotage[] = [
  {
    name: 'context-ignored',
    breaks: 'D5: a replica answers although it lacks what the session has seen',
    causal: CLIENTS,
    install: () => wrap(CausalReads.prototype, 'missing', () => null),
  },
  {
    name: 'context-believed',
    breaks: 'S2: a server stores whatever a session claims to have seen',
    causal: CLIENTS,
    install: () => wrap(ContextProofs.prototype, 'hasEvidence', () => true),
  },
  {
    name: 'old-disk-believed',
    breaks: 'D5: a server with an old copy of its disk uses the numbers of its writes again',
    faults: DISK_FAULTS,
    causal: CLIENTS,
    install: () =>
      together(
        wrap(CausalWrites.prototype, 'skip', () => undefined),
        wrap(Confirmation.prototype, 'consider', () => undefined),
        wrap(Confirmation.prototype, 'isConfirmed', () => true),
      ),
  },
  {
    name: 'told-before-durable',
    breaks: 'D5: a write is answered, seen and sent on before it is durable anywhere',
    causal: CLIENTS,
    settings: stormy(({ disk }) => ({ disk: { ...disk, minFlushMs: 20, maxFlushMs: 40 } })),
    faults: [crashAlone],
    install: () =>
      wrap(CausalWrites.prototype, 'log', (original, self, args) => {
        original(...args);
        self.onDurable(self['number']);
      }),
  },
  {
    name: 'given-up-awaited',
    breaks: 'D5: a session waits for ever for what went with a server that was given up',
    causal: CLIENTS,
    settings: stormy(),
    faults: [loseDisk],
    install: () =>
      together(
        wrap(CausalServer.prototype, 'hasRest', () => false),
        wrap(CausalServer.prototype, 'absorb', () => undefined),
      ),
  },
  {
    name: 'tombstones-dropped-early',
    breaks: 'D5: a tombstone goes before every holder has seen it',
    causal: CLIENTS,
    // An older write arrives after the tombstone is gone. Long attempts make sessions wait for the
    // end of the cut, so that they read the key before it is overwritten.
    settings: ({ view, leader, ...drawn }) => ({
      ...drawn,
      servers: 3,
      joinsLater: 0,
      clients: 1,
      view: { ...view, bucketCount: 1, replicaCount: 3, policy: 'ring', shardCount: 0 },
      leader: { ...leader, replaceAfterMs: 60_000 },
      weather: CALM,
      chaosMs: 60_000,
      faultEveryMs: 2500,
      thinkMs: 50,
      attemptMs: 1800,
    }),
    faults: [separateServers],
    install: () => wrap(CausalGossip.prototype, 'allKnow', () => true),
  },
  {
    name: 'known-forgotten',
    breaks: 'D5: a late copy of what was deleted counts as new',
    causal: CLIENTS,
    install: () =>
      together(
        lateCopies(),
        wrap(CausalBucket.prototype, 'knows', () => false),
        wrap(CausalServer.prototype, 'onPush', (original, self, args) => {
          const [, { records }, bucket] = args;
          self['change'](bucket, { records });
          return original(...args);
        }),
      ),
  },
  {
    name: 'gossip-said-once',
    breaks: 'D5: what a replica took is sent once, and replicas never compare',
    causal: CLIENTS,
    install: () => wrap(CausalGossip.prototype, 'tick', () => undefined),
  },
  {
    name: 'learner-without-causal-store',
    breaks: 'D5: a learner is admitted that lacks the causal store, and is never compared',
    causal: CLIENTS,
    install: () =>
      together(
        wrap(CausalServer.prototype, 'isReady', () => true),
        wrap(Network.prototype, 'send', (original, _, args) => {
          if (args[2] !== 'causalDigest') original(...args);
        }),
      ),
  },
  {
    name: 'expired-served',
    breaks: 'TTL: a value is served although its time is over',
    causal: CLIENTS,
    install: () => wrap(Expiry.prototype, 'isDue', () => false),
  },
  {
    name: 'expiry-not-agreed',
    breaks: 'TTL: the primary answers that a value has expired, and does not log that',
    causal: 1,
    settings: ({ view, server, disk, ...drawn }) => ({
      ...drawn,
      servers: 1,
      joinsLater: 0,
      clients: 0,
      view: { ...view, policy: 'ring', shardCount: 0, minInSync: 1, leaseMs: 60, graceMs: 75 },
      server: { ...server, digestEveryMs: 60_000 },
      disk: { ...disk, stall: 0 },
      weather: CALM,
      chaosMs: 30_000,
      faultEveryMs: 600,
      thinkMs: 60,
      attemptMs: 100,
    }),
    faults: [stepWall],
    install: () =>
      together(
        // The value returns only if the wall clock goes back.
        wrap(HashedRecords.prototype, 'sweep', () => false),
        wrap(HashedRecords.prototype, 'awaitsEnd', (_, self, [request, , records]) => {
          if (!records.some((record) => self['expiry'].isDue(record))) return false;
          const host = self['host'];
          host.requests.answer(request, Result.from(host, 0));
          return true;
        }),
      ),
  },
  {
    name: 'leaves-with-its-writes',
    breaks: 'D5: a server drops a bucket although others lack what it took for it',
    // Gossip is much faster than a move, so a server leaves with writes only if its gossip is lost.
    // Any later write to the key hides the loss, so there is one session, whose reads are patient.
    causal: 1,
    settings: withPatientSession,
    faults: [drainWriter],
    install: () => wrap(CausalGossip.prototype, 'awaited', () => []),
  },
  {
    name: 'drained-too-early',
    breaks: 'D5: a drain ends although holders lack causal writes of the server',
    causal: 1,
    settings: withPatientSession,
    faults: [retireWriter],
    install: () => wrapGetter(CausalServer.prototype, 'handsOverTo', () => []),
  },
  {
    name: 'marks-to-former-members',
    breaks: 'M1: a server that was drained and stopped gets messages for ever',
    causal: 1,
    settings: withPatientSession,
    faults: [retireWriter],
    install: () =>
      wrap(CausalGossip.prototype, 'tick', (original, self) => {
        original();
        for (const server of self['host'].view.members.keys()) self.mark(server);
      }),
  },
];
