import type { sendUnaryData, ServiceError } from '@grpc/grpc-js';

import { Right, tokenIdOf, type User } from '../core/view/access.js';
import type { ClusterSettings } from '../core/view-leader/cluster-settings.js';
import { unchanged } from '../core/view-leader/operator-refusal.js';
import type { UserAnswer, UserCommands } from '../core/view-leader/user-commands.js';
import type { View } from '../core/view/view.js';
import { fromBinary, toBinary } from '../wire/binary.js';
import { userFromWire } from '../wire/convert-view.js';
import type {
  GrantAccessRequest,
  GrantedScope,
  LeaderServiceServer,
  UserAccess,
} from '../wire/gen/kvs/v1/leader.js';
import { commandError } from './command-error.js';
import type { LeaderDriver } from './driver.js';

type Ready = (refuse: (error: Partial<ServiceError>) => void) => LeaderDriver | null;

const VERSIONS_AHEAD = unchanged(
  'VERSIONS_AHEAD',
  "the versions of the whole cluster would be ahead of the view leader's clock; correct that " +
    'clock or the one of this machine, or add --with-versions',
);

/** The operations of the view leader's service on users and backups, for administrators. */
export function userService(
  ready: Ready,
): Pick<
  LeaderServiceServer,
  | 'grantAccess'
  | 'revokeAccess'
  | 'bindUser'
  | 'createToken'
  | 'revokeToken'
  | 'restoreView'
  | 'recordBackup'
  | 'listUsers'
> {
  /** Carries out a change, and answers with the epoch that has it. */
  const change = async (
    done: sendUnaryData<{ epoch: number }>,
    command: (users: UserCommands, settings: ClusterSettings) => UserAnswer,
    grows = false,
  ): Promise<void> => {
    const driver = ready(done);
    if (driver === null) return;
    const { clusterSettings } = driver.machine;
    const answer = await driver.users((users) => command(users, clusterSettings), grows);
    if (answer.ok) done(null, { epoch: driver.view.epoch });
    else done(commandError(answer));
  };
  return {
    grantAccess: ({ request }, done) =>
      change(
        done,
        (users) => ambiguityOf(request) ?? users.grant(request.name, accessOf(request)),
        true,
      ),
    revokeAccess: ({ request }, done) =>
      change(done, (users) => {
        const ambiguity = ambiguityOf(request);
        if (ambiguity !== null) return ambiguity;
        if (request.all) return users.remove(request.name);
        return users.revoke(request.name, accessOf(request));
      }),
    bindUser: ({ request: { name, namespace } }, done) =>
      change(done, (users) => users.bind(name, namespace), namespace !== ''),
    createToken: ({ request: { name, hash, expiresMs } }, done) =>
      change(
        done,
        (users) => users.createToken(name, hash.toString('hex'), expiresMs, Date.now()),
        true,
      ),
    revokeToken: ({ request }, done) =>
      change(done, (users) => users.revokeToken(request.name, request.id ?? null)),
    restoreView: ({ request: { versionFloor, users, replace, mayBeAhead } }, done) => {
      const restore = (all: UserCommands, settings: ClusterSettings): UserAnswer => {
        if (!mayBeAhead && settings.isAhead(versionFloor)) return VERSIONS_AHEAD;
        const answer = users.length > 0 ? all.restore(users.map(userFromWire), replace) : null;
        if (answer?.ok === false) return answer;
        settings.raiseVersions(versionFloor);
        return { ok: true };
      };
      return change(done, restore, true);
    },
    recordBackup: ({ request: { ageMs } }, done) =>
      change(done, (_, settings) => {
        settings.recordBackup(Math.max(1, Date.now() - ageMs));
        return { ok: true };
      }),
    listUsers: (_call, done) => {
      const driver = ready(done);
      if (driver === null) return;
      const { users, namespaces } = driver.view;
      done(null, { users: Array.from(users.values(), (user) => userToWire(user, namespaces)) });
    },
  };
}

/** Refuses a request that names keys and also everything, because it would do more than it says. */
function ambiguityOf(request: GrantAccessRequest & { all?: boolean }): UserAnswer | null {
  const { admin, all = false, namespace, prefix, read, write } = request;
  const hasScope = namespace !== '' || prefix.length > 0 || read || write;
  if ([admin, all, hasScope].filter(Boolean).length <= 1) return null;
  return unchanged('AMBIGUOUS', 'give only one of `admin`, `all` and a permission for keys');
}

function accessOf({ prefix, ...access }: GrantAccessRequest): Parameters<UserCommands['grant']>[1] {
  return { ...access, prefix: toBinary(prefix) };
}

/** Joins the permissions to read and to write the same keys. */
function userToWire(user: User, namespaces: View['namespaces']): UserAccess {
  const scopes = new Map<string, GrantedScope>();
  for (const { namespace, prefix, right } of user.grants) {
    const place = `${namespace} ${prefix}`;
    const name = namespaces.get(namespace)?.name ?? '';
    const known = { namespace: name, prefix: fromBinary(prefix), read: false, write: false };
    const scope = scopes.get(place) ?? known;
    scopes.set(place, scope);
    if (right === Right.Read) scope.read = true;
    else scope.write = true;
  }
  return {
    name: user.name,
    admin: user.isAdmin,
    bound: user.bound,
    grants: Array.from(scopes.values()),
    tokens: user.tokens.map(({ hash, expiresMs }) => ({ id: tokenIdOf(hash), expiresMs })),
  };
}
