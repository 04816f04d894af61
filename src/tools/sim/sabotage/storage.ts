import { toBytes } from '../../checkers/history.js';
import { BeaconSender } from '../../../core/replication/beacon-sender.js';
import { CatchUpReceiver } from '../../../core/replication/catch-up-receiver.js';
import { DamagedBucket } from '../../../core/protocol/outbox.js';
import { CopyRelease } from '../../../core/integrity/copy-release.js';
import { Repair } from '../../../core/integrity/repair.js';
import { Scrub } from '../../../core/integrity/scrub.js';
import { RowCache } from '../row-cache.js';
import { SimulatedStore } from '../store.js';
import { changeView, damageRecord } from '../faults/faults.js';
import { wrap } from './patch.js';
import { quiet, type Sabotage, stormy } from './sabotage.js';

/** Sabotages of the protection of stored data. */
export const STORAGE: readonly Sabotage[] = [
  {
    name: 'serve-damaged',
    breaks: 'D7: a record is served although its checksum is wrong',
    install: () =>
      wrap(SimulatedStore.prototype, 'get', (original, self, args) => {
        try {
          return original(...args);
        } catch (error) {
          if (!(error instanceof DamagedBucket)) throw error;
          const [bucket, name] = args;
          const record = self.records(bucket).find(({ key }) => key === name);
          return record && { ...record, value: toBytes('rotten') };
        }
      }),
  },
  {
    name: 'serve-overtaken',
    breaks: 'D1: a fetched row is served although a write has overtaken its fetch',
    settings: quiet({
      clients: 6,
      keys: 3,
      thinkMs: 4,
      chaosMs: 5000,
      faultEveryMs: 100_000,
      cold: { rows: 1, fetchMs: 40 },
    }),
    install: () => wrap(RowCache.prototype, 'voidFetches', () => undefined),
  },
  {
    name: 'lose-pieces',
    breaks: 'D4: of the state beside the records only the first piece reaches a new replica',
    settings: stormy(({ weather }) => ({ weather: { ...weather, loss: 0.1 }, attemptMs: 400 })),
    faults: [changeView],
    install: () =>
      wrap(CatchUpReceiver.prototype, 'onChunk', (original, _, [message, host]) => {
        return original(
          message.index === 0
            ? message
            : { ...message, meta: { ...message.meta, dedup: [], intents: [], decisions: [] } },
          host,
        );
      }),
  },
  {
    name: 'full-disk-unsaid',
    breaks: 'D2: a server whose disk has no space does not say so to its primaries',
    install: () =>
      wrap(BeaconSender.prototype, 'answerTo', (original, _, [beacon]) => {
        return { ...original(beacon), isFull: false };
      }),
  },
  {
    name: 'keep-damaged',
    breaks: 'D7: a damaged record is not fetched from another replica',
    faults: [damageRecord],
    install: () => wrap(Repair.prototype, 'onDamage', () => 'repairing' as const),
  },
  {
    name: 'repair-from-one',
    breaks: 'D7: a record counts as lost although only one other replica was asked',
    faults: [damageRecord],
    install: () =>
      wrap(Repair.prototype, 'onPage', (original, self, args) => {
        original(...args);
        for (const { asked } of self['works'].values()) {
          for (const server of self['host'].view.members.keys()) asked.add(server);
        }
      }),
  },
  {
    name: 'compare-unequal-ranges',
    breaks: 'D7: the scrub compares the digests of replicas that have stopped at different keys',
    settings: stormy(({ server }) => ({ server: { ...server, digestEveryMs: 100 } })),
    install: () =>
      wrap(Scrub.prototype, 'onReport', (original, _, [from, report]) => {
        original(from, { ...report, end: '' });
      }),
  },
  {
    name: 'drop-unreleased',
    breaks: 'M2: a copy is deleted although those that stay may be damaged',
    // No read finds the damage before the replica set shrinks to one server.
    settings: quiet({ faultEveryMs: 400, thinkMs: 200 }, 1),
    faults: [damageRecord, damageRecord, changeView],
    install: () => wrap(CopyRelease.prototype, 'isReleased', () => true),
  },
];
