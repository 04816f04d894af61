import { LogSnapshots } from '../../../core/operations/log-snapshots.js';
import type { Settings } from '../settings.js';
import { together, wrap } from './patch.js';
import type { Sabotage } from './sabotage.js';

/** Several logs, and clients that write all the time. */
function busyLogs(drawn: Settings): Settings {
  const placement = { bucketCount: 16, replicaCount: 2, policy: 'ring', shardCount: 0 };
  const view = { ...drawn.view, ...placement };
  return { ...drawn, view, servers: 4, clients: 6, accounts: 4, thinkMs: 4 };
}

/** Sabotages of snapshots of the cluster. */
export const BACKUPS: readonly Sabotage[] = [
  {
    name: 'backup-of-two-instants',
    breaks: 'B1: a log keeps its part of a snapshot although it has committed since its pause',
    backups: true,
    settings: busyLogs,
    install: () =>
      together(
        wrap(LogSnapshots.prototype, 'hasMoved', () => false),
        wrap(LogSnapshots.prototype, 'pause', (original, _, [request, operation, primary]) => {
          original(request, operation, primary);
          primary.isPaused = false;
        }),
      ),
  },
  {
    name: 'backup-without-intents',
    breaks: 'B1: a snapshot lacks the writes of committed transactions that are not resolved yet',
    backups: true,
    settings: busyLogs,
    install: () => wrap(LogSnapshots.prototype, 'unresolved', () => []),
  },
];
