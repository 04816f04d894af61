import type { Operation } from '../../../core/common/operation.js';
import { LeaseAccess } from '../../../core/ordered/leases/lease-access.js';
import { LeaseEndings } from '../../../core/ordered/leases/lease-endings.js';
import { OperationRouter } from '../../../core/server/operation-router.js';
import { Revocations } from '../../../core/server/revocations.js';
import { Coordinator } from '../../../core/transactions/coordinator.js';
import { twoReplicas } from '../settings.js';
import { during, together, type Undo, wrap } from './patch.js';
import { contended, type Sabotage } from './sabotage.js';

/** Skips both checks of a revocation: when it arrives, and when the keys are deleted. */
function revokeUnchecked(): Undo {
  const undoArrival = wrap(LeaseAccess.prototype, 'admitted', (original, _, args) =>
    args[1].ordered?.type === 'revoke' ? args[3] : original(...args),
  );
  const undoEnd = wrap(LeaseEndings.prototype, 'finish', (original, _, args) =>
    during(
      wrap(LeaseAccess.prototype, 'mayDelete', () => true),
      () => original(...args),
    ),
  );
  return together(undoArrival, undoEnd);
}

/** Routes a request without its user from the second time on. */
function checkOnArrival(): Undo {
  const routed = new WeakSet<Operation>();
  return wrap(OperationRouter.prototype, 'route', (original, _, [request, operation]) => {
    if (routed.has(operation)) return original(request, { ...operation, identity: '' });
    routed.add(operation);
    return original(request, operation);
  });
}

/** Sabotages of the moment at which permissions are checked, and of the keys that count. */
export const PERMISSIONS: readonly Sabotage[] = [
  {
    name: 'permission-on-arrival',
    breaks: 'S2: a write that waited takes effect without a permission',
    users: true,
    // Writes often wait for the locks of transactions, and get them a moment later.
    settings: (drawn) => ({ ...contended(drawn), chaosMs: 15_000 }),
    install: checkOnArrival,
  },
  {
    name: 'watch-keeps-permission',
    breaks: 'S2: a watch that waits gets changes after its permission was revoked',
    users: true,
    watchers: 2,
    install: () =>
      wrap(Revocations.prototype, 'refusalOf', (original, _, args) =>
        args[0].ordered?.type === 'follow' ? null : original(...args),
      ),
  },
  {
    name: 'commit-keeps-permission',
    breaks: 'S2: a transaction commits although its permission was revoked during the vote',
    users: true,
    settings: (drawn) => ({
      ...twoReplicas(drawn),
      clients: 6,
      thinkMs: 4,
      faultEveryMs: 100_000,
      view: { ...twoReplicas(drawn).view, bucketCount: 16 },
      weather: { ...drawn.weather, maxDelayMs: 10 },
    }),
    install: () => wrap(Coordinator.prototype, 'revocationOf', () => null),
  },
  {
    name: 'lease-revoked-by-any-writer',
    breaks: 'S2: a user deletes keys that it may not write, by revoking their lease',
    users: true,
    ordered: 3,
    install: revokeUnchecked,
  },
  {
    name: 'replaced-values-shown',
    breaks: 'S2: a transaction shows the values that it replaced to a user that may only write',
    users: true,
    ordered: 3,
    install: () =>
      wrap(Revocations.prototype, 'delivered', (original, self, args) =>
        self.revocationOf(args[0]) === null ? args[1] : original(...args),
      ),
  },
];
