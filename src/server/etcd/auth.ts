import { BEARER } from '../../transport/security/guard.js';
import { Role, unknown } from '../../transport/security/identity.js';
import { Rule } from '../../transport/security/rules.js';
import { AuthService } from '../../wire/gen/etcd/rpc.js';
import { ERRORS, ownError } from './errors.js';
import type { EtcdHandlers } from './handlers.js';

const OWN_USERS = ownError(
  'UNIMPLEMENTED',
  "etcd's calls for users and roles are not supported",
  'give permissions with `kvs-client user grant`, and passwords with `kvs-client token create`',
);
const BY_CERTIFICATES = ownError(
  'UNIMPLEMENTED',
  "authentication cannot be turned on or off through etcd's API",
  'start the servers with --certs-dir to turn it on, or without to turn it off',
);

/** The users are those of kvs, and a password is one of the user's tokens. */
export const AUTH: EtcdHandlers<typeof AuthService> = {
  authStatus: ({ server, sender }) => ({
    header: server.header(server.storeOf(sender), 0),
    enabled: server.host.guard.tls !== null,
    authRevision: 0,
  }),

  /** Returns the password as the token. So every server accepts it, until it is revoked (S2). */
  authenticate: ({ server, sender: { address } }, { name, password }) => {
    const { guard } = server.host;
    if (guard.tls === null) throw ERRORS.noAuthentication;
    // Otherwise a valid password would be reported as wrong.
    if (server.gateway.view === null) throw ERRORS.noLeader;
    const token = BEARER + password.trim();
    let user = guard.identityOf(unknown(address, ''), [['authorization', token]]);
    if (user.role === Role.User && user.name !== name) {
      user = unknown(address, 'the token belongs to another user', user.name);
    }
    const refusal = guard.refusal(Rule.User, user, AuthService.authenticate.path);
    if (refusal !== null) throw ERRORS.wrongPassword;
    return { header: server.header(server.storeOf(user), 0), token };
  },

  authEnable: BY_CERTIFICATES,
  authDisable: BY_CERTIFICATES,
  userAdd: OWN_USERS,
  userGet: OWN_USERS,
  userList: OWN_USERS,
  userDelete: OWN_USERS,
  userChangePassword: OWN_USERS,
  userGrantRole: OWN_USERS,
  userRevokeRole: OWN_USERS,
  roleAdd: OWN_USERS,
  roleGet: OWN_USERS,
  roleList: OWN_USERS,
  roleDelete: OWN_USERS,
  roleGrantPermission: OWN_USERS,
  roleRevokePermission: OWN_USERS,
};
