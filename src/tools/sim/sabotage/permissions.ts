import { isWrite, keysOf } from '../../../core/common/operation.js';
import { LeaseAccess } from '../../../core/ordered/leases/lease-access.js';
import { LeaseEndings } from '../../../core/ordered/leases/lease-endings.js';
import { OperationRouter } from '../../../core/server/operation-router.js';
import { Revocations } from '../../../core/server/revocations.js';
import { accessObjection } from '../../../core/view/access.js';
import { during, together, type Undo, wrap } from './patch.js';
import type { Sabotage } from './sabotage.js';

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

/** Routes a write without its user, if that user was allowed to write these keys before. */
function cachePermissions(): Undo {
  const allowed = new Set<string>();
  return wrap(OperationRouter.prototype, 'route', (original, self, [request, operation]) => {
    const name = JSON.stringify([operation.identity, keysOf(operation)]);
    if (!isWrite(operation) || operation.ordered !== null) return original(request, operation);
    if (accessObjection(operation, self['host'].view) === null) allowed.add(name);
    else if (allowed.has(name)) return original(request, { ...operation, identity: '' });
    return original(request, operation);
  });
}

/** Sabotages of the moment at which permissions are checked, and of the keys that count. */
export const PERMISSIONS: readonly Sabotage[] = [
  {
    name: 'permission-cached',
    breaks: 'S2: a write that arrives after a revocation takes effect',
    users: true,
    install: cachePermissions,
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
        self['revoked'].has(args[0]) ? original(...args) : args[1],
      ),
  },
];
