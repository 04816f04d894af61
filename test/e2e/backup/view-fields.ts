import type { Grant, Token, User } from '../../../src/core/view/access.js';
import type { HistoryLimits, Namespace } from '../../../src/core/view/namespace.js';
import type { View, ViewParameters } from '../../../src/core/view/view.js';

/** restored: `Restore` brings it back · own: each cluster has its own, and a restore leaves it */
type Fate = 'restored' | 'own';
type Fates<T> = Readonly<Record<keyof T, Fate>>;

/**
 * What a restore does with each field of the view, all of which are in a backup. A new field does
 * not compile until it is listed here. `backup.test.ts` fails until a field that is listed
 * as restored has a value of its own there, and comes back.
 */
export const VIEW_FIELDS = {
  view: {
    clusterId: 'own',
    epoch: 'own',
    parameters: 'restored',
    members: 'own',
    rows: 'own',
    logs: 'own',
    change: 'own',
    namespaces: 'restored',
    users: 'restored',
    reason: 'own',
    atMs: 'own',
  } satisfies Fates<View>,
  parameters: {
    bucketCount: 'own',
    replicaCount: 'restored',
    minInSync: 'restored',
    policy: 'own',
    shardCount: 'own',
    shardSpread: 'own',
    leaseMs: 'own',
    graceMs: 'own',
    rebalanceRateBytes: 'restored',
    rebalancePaused: 'own',
    slowAfterMs: 'restored',
    defaultMaxBytes: 'restored',
    versionFloor: 'own',
    backupMs: 'own',
    absorbedEpoch: 'own',
    protocol: 'own',
    partial: 'own',
  } satisfies Fates<ViewParameters>,
  namespace: {
    number: 'own',
    name: 'restored',
    mode: 'restored',
    ttlMs: 'restored',
    replicas: 'restored',
    pool: 'own',
    deleted: 'own',
    history: 'restored',
    previous: 'restored',
    maxBytes: 'restored',
    firstRevision: 'own',
  } satisfies Fates<Namespace>,
  history: { ms: 'restored', bytes: 'restored' } satisfies Fates<HistoryLimits>,
  user: {
    name: 'restored',
    isAdmin: 'restored',
    grants: 'restored',
    tokens: 'restored',
    bound: 'restored',
  } satisfies Fates<User>,
  // A grant gets the number that its namespace has in the new cluster.
  grant: { namespace: 'own', prefix: 'restored', right: 'restored' } satisfies Fates<Grant>,
  token: { hash: 'restored', expiresMs: 'restored' } satisfies Fates<Token>,
} as const;
