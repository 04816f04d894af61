import { valueOf } from '../transport/http2/hpack.js';
import { standbyError } from '../transport/grpc-errors.js';
import { type Guard, TOKEN_FIELD } from '../transport/security/guard.js';
import { type Identity, Role } from '../transport/security/identity.js';
import { Rule } from '../transport/security/rules.js';
import type { Roles } from './roles.js';

/**
 * Returns a guard that leaves tokens and permissions to the active view leader. A standby knows
 * users only as of its last read of the store, so it would refuse a new token or administrator.
 * It checks certificates itself.
 */
export function standbyGuard(guard: Guard, roles: Roles): Guard {
  const bearers = new WeakSet<Identity>();
  const overrides: Pick<Guard, 'identityOf' | 'refusal'> = {
    identityOf: (peer, fields) => {
      const sender = guard.identityOf(peer, fields);
      const token = valueOf(fields, 'authorization') ?? valueOf(fields, TOKEN_FIELD);
      if (sender !== peer && token !== undefined) bearers.add(sender);
      return sender;
    },
    refusal: (rule, sender, method) => {
      const isUnknownToken = bearers.has(sender) && sender.role === Role.Unknown;
      const needsUsers =
        rule === Rule.Admin || rule === Rule.Monitor
          ? isUnknownToken || sender.role === Role.User
          : rule === Rule.User && isUnknownToken;
      const list = needsUsers ? roles.list() : null;
      if (list !== null && list.role !== 'active') return standbyError(list.active);
      return guard.refusal(rule, sender, method);
    },
  };
  return Object.assign(Object.create(guard) as Guard, overrides);
}
