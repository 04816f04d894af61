import { CausalServer } from '../../../core/causal/causal-server.js';
import { CausalBucket } from '../../../core/causal/bucket.js';
import { Confirmation } from '../../../core/causal/confirmation.js';
import { ContextProofs } from '../../../core/causal/context-proofs.js';
import { CausalGossip } from '../../../core/causal/gossip.js';
import { CausalReads } from '../../../core/causal/reads.js';
import { CausalWrites } from '../../../core/causal/writes.js';
import { Expiry } from '../../../core/operations/expiry.js';
import type { Ordinal } from '../../../core/common/ids.js';
import type { CausalChange } from '../../../core/protocol/causal-change.js';
import type { CausalPush } from '../../../core/protocol/causal-messages.js';
import type { StoredRecord } from '../../../core/common/operation.js';
import { Code } from '../../../core/common/codes.js';
import { resultFrom } from '../../../core/operations/answers.js';
import type { ReplicationContext } from '../../../core/replication/replication-context.js';
import { Serving } from '../../../core/operations/serving.js';
import type { Clock } from '../clock.js';
import { DISK_FAULTS } from '../faults/disk-faults.js';
import { Network } from '../network.js';
import { crashSeveral, loseDisk } from '../faults/faults.js';
import { replace, wrap } from './patch.js';
import { type Sabotage, stormy } from './sabotage.js';

const CLIENTS = 4;

/** Fields of `Serving` that a sabotage uses. */
interface ServesReads {
  readonly expiry: Expiry;
  readonly host: ReplicationContext;
}

interface Taker {
  readonly number: number;
  onDurable(number: number): void;
}

/** The tombstone is gone after each delay. After a short one its key is more often absent. */
const LATE_MS = [1500, 3000, 5000, 8000];

/** Part of `CausalServer`. */
interface TakesPushes {
  change(bucket: CausalBucket, change: Partial<CausalChange>): void;
}

interface Carrier {
  readonly clock: Clock;
}

/** Not a sabotage: sends the changes of a server to its peers again, after a long time. */
function lateCopies(): () => void {
  return wrap<Carrier>(Network.prototype, 'send', (original, { clock }, args) => {
    original(...args);
    const kind = args[2];
    if (kind !== 'causalPush') return;
    for (const lateMs of LATE_MS) clock.after(lateMs, () => original(...args));
  });
}

/** Sabotages of causal namespaces. */
export const CAUSAL: readonly Sabotage[] = [
  {
    name: 'context-ignored',
    breaks: 'D5: a replica answers although it lacks what the session has seen',
    causal: CLIENTS,
    install: () => replace(CausalReads.prototype, { missing: { value: () => null } }),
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
    seedFrom: 2,
    faults: DISK_FAULTS,
    causal: CLIENTS,
    install: () => {
      const reuses = replace(CausalWrites.prototype, { skip: { value: () => undefined } });
      const trusts = replace(Confirmation.prototype, {
        consider: { value: () => undefined },
        isConfirmed: { value: () => true },
      });
      return () => {
        trusts();
        reuses();
      };
    },
  },
  {
    name: 'told-before-durable',
    breaks: 'D5: a write is answered, seen and sent on before it is durable anywhere',
    causal: CLIENTS,
    settings: stormy(({ disk }) => ({ disk: { ...disk, minFlushMs: 20, maxFlushMs: 40 } })),
    faults: [crashSeveral],
    install: () =>
      wrap<Taker>(CausalWrites.prototype, 'log', (original, self, args) => {
        original(...args);
        self.onDurable(self.number);
      }),
  },
  {
    name: 'given-up-awaited',
    breaks: 'D5: a session waits for ever for what went with a server that was given up',
    causal: CLIENTS,
    settings: stormy(),
    faults: [loseDisk],
    install: () => replace(CausalServer.prototype, { hasRest: { value: () => false } }),
  },
  {
    name: 'tombstones-dropped-early',
    breaks: 'D5: a tombstone goes before every holder has seen it',
    seedFrom: 460,
    causal: CLIENTS,
    install: () => replace(CausalGossip.prototype, { allKnow: { value: () => true } }),
  },
  {
    name: 'known-forgotten',
    breaks: 'D5: a late copy of what was deleted counts as new',
    causal: CLIENTS,
    install: () => {
      const late = lateCopies();
      const forgotten = replace(CausalBucket.prototype, { knows: { value: () => false } });
      const taken = wrap<TakesPushes>(CausalServer.prototype, 'onPush', (original, self, args) => {
        const [, message, bucket] = args as [Ordinal, CausalPush, CausalBucket];
        self.change(bucket, { records: message.records });
        return original(...args);
      });
      return () => {
        taken();
        forgotten();
        late();
      };
    },
  },
  {
    name: 'gossip-said-once',
    breaks: 'D5: what a replica took is sent once, and nobody compares',
    causal: CLIENTS,
    install: () => replace(CausalGossip.prototype, { tick: { value: () => undefined } }),
  },
  {
    name: 'learner-without-causal-half',
    breaks: 'D5: a learner is admitted that lacks the causal half, and is never compared',
    causal: CLIENTS,
    install: () => {
      const admits = replace(CausalServer.prototype, { isReady: { value: () => true } });
      const silent = wrap(Network.prototype, 'send', (original, _, args) => {
        if (args[2] !== 'causalDigest') original(...args);
      });
      return () => {
        silent();
        admits();
      };
    },
  },
  {
    name: 'expired-served',
    breaks: 'TTL: a value is served although its time is over',
    causal: CLIENTS,
    install: () => replace(Expiry.prototype, { isDue: { value: () => false } }),
  },
  {
    name: 'expiry-not-agreed',
    breaks: 'TTL: the primary answers that a value is over, and nobody else hears of it',
    causal: CLIENTS,
    settings: stormy(() => ({ clients: 1, thinkMs: 150 })),
    faults: [crashSeveral],
    install: () => {
      const undo = replace(Serving.prototype, { sweep: { value: () => false } });
      const answer = 'awaitsEnd';
      const redo = wrap<ServesReads>(
        Serving.prototype,
        answer,
        (_, serving, [request, , records]) => {
          const isDue = (record: StoredRecord): boolean => serving.expiry.isDue(record);
          if (!(records as StoredRecord[]).some(isDue)) return false;
          const nothing = resultFrom(serving.host, 0, Code.Ok, false, null, 0);
          serving.host.answer(request as number, nothing);
          return true;
        },
      );
      return () => {
        redo();
        undo();
      };
    },
  },
  {
    name: 'leaves-with-its-writes',
    seedFrom: 8,
    breaks: 'D5: a server drops a bucket although others lack what it took for it',
    causal: CLIENTS,
    install: () => replace(CausalGossip.prototype, { isDrained: { value: () => true } }),
  },
];
