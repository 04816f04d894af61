import { Right, tokenIdOf, type User } from '../core/view/access.js';
import type { ClusterSettings } from '../core/view-leader/commands/cluster-settings.js';
import { unchanged } from '../core/view-leader/operator-refusal.js';
import type { UserAnswer, UserCommands } from '../core/view-leader/commands/user-commands.js';
import type { View } from '../core/view/view.js';
import type { Handlers } from '../transport/grpc/handlers.js';
import { fromBinary, toBinary } from '../wire/binary.js';
import { userFromWire } from '../wire/convert-view.js';
import type {
  GrantAccessRequest,
  GrantedScope,
  LeaderServiceService,
  UserAccess,
} from '../wire/gen/kvs/v1/leader.js';
import type { WhenReady } from './when-ready.js';

const VERSIONS_AHEAD = unchanged(
  'VERSIONS_AHEAD',
  'the restore was refused, because key versions are based on time, and it would raise them ' +
    "ahead of the view leader's clock; correct that clock or the one of this machine, or add " +
    '--with-versions',
);

/** The operations of the view leader's service on users and backups, for administrators. */
export function userService(
  whenReady: WhenReady,
): Pick<
  Handlers<typeof LeaderServiceService>,
  | 'grantAccess'
  | 'revokeAccess'
  | 'bindUser'
  | 'createToken'
  | 'revokeToken'
  | 'restoreView'
  | 'recordBackup'
  | 'listUsers'
> {
  /** Returns a handler that carries out a change, and answers with the epoch that has it. */
  const change = <Request>(
    command: (request: Request, users: UserCommands, settings: ClusterSettings) => UserAnswer,
    grows: (request: Request) => boolean = () => false,
  ) =>
    whenReady<Request, { epoch: number }>(async (driver, { request }) => {
      const { clusterSettings: settings } = driver.machine;
      const answer = await driver.users((all) => command(request, all, settings), grows(request));
      return answer.ok ? { epoch: driver.view.epoch } : answer;
    });
  return {
    grantAccess: change(
      (request, users) => ambiguityOf(request) ?? users.grant(request.name, accessOf(request)),
      () => true,
    ),
    revokeAccess: change((request, users) => {
      const ambiguity = ambiguityOf(request);
      if (ambiguity !== null) return ambiguity;
      if (request.all) return users.remove(request.name);
      return users.revoke(request.name, accessOf(request));
    }),
    bindUser: change(
      ({ name, namespace }, users) => users.bind(name, namespace),
      ({ namespace }) => namespace !== '',
    ),
    createToken: change(
      ({ name, hash, expiresMs }, users) =>
        users.createToken(name, hash.toString('hex'), expiresMs, Date.now()),
      () => true,
    ),
    revokeToken: change(({ name, id }, users) => users.revokeToken(name, id ?? null)),
    restoreView: change(
      ({ versionFloor, users, replace, mayBeAhead }, all, settings) => {
        if (!mayBeAhead && settings.isAhead(versionFloor)) return VERSIONS_AHEAD;
        const answer = users.length > 0 ? all.restore(users.map(userFromWire), replace) : null;
        if (answer?.ok === false) return answer;
        settings.raiseVersions(versionFloor);
        return { ok: true };
      },
      () => true,
    ),
    recordBackup: change(({ ageMs }, _users, settings) => {
      settings.recordBackup(Math.max(1, Date.now() - ageMs));
      return { ok: true };
    }),
    listUsers: whenReady((driver) => {
      const { users, namespaces } = driver.view;
      return { users: Array.from(users.values(), (user) => userToWire(user, namespaces)) };
    }),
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
    const granted = right === Right.Read ? { read: true } : { write: true };
    scopes.set(place, { ...known, ...scopes.get(place), ...granted });
  }
  return {
    name: user.name,
    admin: user.isAdmin,
    bound: user.bound,
    grants: Array.from(scopes.values()),
    tokens: user.tokens.map(({ hash, expiresMs }) => ({ id: tokenIdOf(hash), expiresMs })),
  };
}
