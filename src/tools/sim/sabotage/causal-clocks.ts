import { CausalServer } from '../../../core/causal/causal-server.js';
import { CausalBucket } from '../../../core/causal/bucket.js';
import { CausalClock } from '../../../core/causal/clock.js';
import { RecordComparison } from '../../../core/causal/record-comparison.js';
import { CausalWrites } from '../../../core/causal/writes.js';
import { stamped } from '../../../core/common/operation.js';
import { loneServer } from '../clients/lone-writer.js';
import { delayCausalRequests } from '../faults/link-faults.js';
import { CALM } from '../network.js';
import type { Settings } from '../settings.js';
import { crashAlone, crashOne } from '../faults/faults.js';
import { wrap } from './patch.js';
import { type Sabotage, stormy } from './sabotage.js';

const CLIENTS = 4;

/** Three servers that hold one bucket, on a calm network, with `more` changes. */
function threeCopies(more: Partial<Settings>): (drawn: Settings) => Settings {
  return stormy(({ view, disk }) => ({
    servers: 3,
    joinsLater: 0,
    clients: 1,
    view: { ...view, bucketCount: 1, replicaCount: 3, policy: 'ring', shardCount: 0 },
    disk: { ...disk, stall: 0 },
    weather: CALM,
    ...more,
  }));
}

/** Sabotages of the clocks, copies and comparisons of causal namespaces. */
export const CAUSAL_CLOCKS: readonly Sabotage[] = [
  {
    name: 'copies-stamped-again',
    breaks: 'D4: a server chooses the clock of a write, so that each copy takes effect',
    settings: threeCopies({ weather: { ...CALM, loss: 0.1 }, attemptMs: 100, thinkMs: 15 }),
    causal: CLIENTS,
    install: () =>
      wrap(CausalWrites.prototype, 'take', (original, _, [request, operation, bucket]) =>
        original(request, stamped(operation, null), bucket),
      ),
  },
  {
    name: 'horizon-forgotten',
    breaks: 'D4: a late copy of a write brings back what was deleted',
    // Writes are rare, so that a deleted key is still absent when the copy arrives.
    settings: threeCopies({
      orderedLinks: false,
      chaosMs: 20_000,
      thinkMs: 300,
      attemptMs: 100,
      isBalanced: true,
    }),
    faults: [delayCausalRequests(CLIENTS)],
    causal: CLIENTS,
    install: () =>
      wrap(CausalBucket.prototype, 'apply', (original, bucket, args) => {
        const logged = original(...args);
        bucket.horizon = 0;
        return logged;
      }),
  },
  {
    name: 'lone-replica-refuses',
    breaks: 'D5: a replica that the view leader took out of the in-sync set takes no writes',
    // The replica is not replaced, and the cut lasts until its write is due.
    settings: stormy(({ view, leader }) => ({
      view: { ...view, replicaCount: 3, policy: 'ring', shardCount: 0 },
      leader: { ...leader, replaceAfterMs: 60_000 },
      chaosMs: 10_000,
      faultEveryMs: 3_000,
    })),
    faults: [loneServer],
    causal: CLIENTS,
    install: () =>
      wrap(CausalServer.prototype, 'serves', (original, self, [id, row]) => {
        return row.replicas.includes(self['host'].self) && original(id, row);
      }),
  },
  {
    name: 'expired-by-own-clock',
    breaks: 'D5: a replica serves what its reader has already seen to expire',
    settings: threeCopies({ chaosMs: 8_000, faultEveryMs: 1_000, thinkMs: 30, isBalanced: true }),
    faults: [crashOne],
    causal: CLIENTS,
    install: () => wrap(CausalClock.prototype, 'timeFor', (_, { time }) => time),
  },
  {
    name: 'comparison-ends-early',
    breaks: 'D5: a comparison stops after the first range of keys, as if there were no other',
    settings: stormy(({ server }) => ({
      server: { ...server, chunkBytes: 1 },
      clients: 1,
      thinkMs: 150,
    })),
    faults: [crashAlone, crashOne],
    causal: CLIENTS,
    install: () =>
      wrap(RecordComparison.prototype, 'onStamps', (original, _, [from, message, bucket]) => {
        return original(from, { ...message, end: '' }, bucket);
      }),
  },
];
