import type { EpochEvent } from '../../reports/epoch-event.js';
import type { Key } from '../../common/ids.js';
import { LIMITS } from '../../common/limits.js';
import { namespaceNamed } from '../../view/namespace.js';
import type { NextView } from '../next-view.js';
import { type OperatorRefusal, unchanged } from '../operator-refusal.js';
import {
  type Grant,
  isExpired,
  isUserName,
  Right,
  ROOT,
  tokenIdOf,
  type User,
  type Users,
} from '../../view/access.js';

export type UserAnswer = { readonly ok: true } | OperatorRefusal;

/** Permissions to grant or to revoke. */
export interface PermissionChange {
  /** To do everything. The other fields are not used then. */
  readonly admin: boolean;
  /** Name of the namespace; '' means `default`. */
  readonly namespace: string;
  readonly prefix: Key;
  readonly read: boolean;
  readonly write: boolean;
}

const DONE: UserAnswer = { ok: true };
/** Upper limits of the encoded sizes without name and prefix. */
const USER_BYTES = 64;
const TOKEN_BYTES = 48;
const GRANT_BYTES = 16;

/** Commands for users, which are in the view so that every server knows their permissions. */
export class UserCommands {
  constructor(private readonly draft: NextView) {}

  /** The users after all commands so far, including those that are not durable yet. */
  get all(): Users {
    return this.draft.users;
  }

  /** Adds permissions. Changes nothing if the user has them already. */
  grant(name: string, access: PermissionChange): UserAnswer {
    if (name === ROOT) return alwaysAdmin();
    if (!isUserName(name)) return badName(name);
    const user = this.userNamed(name);
    if (access.admin) {
      if (user.isAdmin) return DONE;
      return this.change({ ...user, isAdmin: true }, { kind: 'user-promoted', user: name });
    }
    const wanted = this.grantsFor(access);
    if ('code' in wanted) return wanted;
    const added = wanted.filter((grant) => !has(user, grant));
    if (added.length === 0) return DONE;
    if (user.grants.length + added.length > LIMITS.grants) {
      return unchanged('TOO_MANY', `a user can have at most ${LIMITS.grants} permissions`);
    }
    return this.change(
      { ...user, grants: [...user.grants, ...added] },
      { kind: 'user-granted', user: name },
    );
  }

  /** Removes permissions. Refused unless they were granted with the same namespace and prefix. */
  revoke(name: string, access: PermissionChange): UserAnswer {
    if (name === ROOT) return alwaysAdmin();
    const user = this.userNamed(name);
    const reason = { kind: 'user-revoked', user: name } as const;
    if (access.admin) {
      if (user.isAdmin) return this.change({ ...user, isAdmin: false }, reason);
      return unchanged('NOT_FOUND', `${name} is not an administrator`);
    }
    const unwanted = this.grantsFor(access);
    if ('code' in unwanted) return unwanted;
    if (!unwanted.every((grant) => has(user, grant))) {
      const what = 'revoke a permission with the same namespace and prefix as it was granted with';
      return unchanged('NOT_FOUND', `${name} has no such permission: ${what}`);
    }
    const grants = user.grants.filter((grant) => !unwanted.some((one) => isSame(one, grant)));
    return this.change({ ...user, grants }, reason);
  }

  /** Binds a user to an ordered namespace, or to none if `namespace` is ''. Grants nothing. */
  bind(name: string, namespace: string): UserAnswer {
    if (!isUserName(name)) return badName(name);
    const { bound = '', ...user } = this.userNamed(name);
    if (bound === namespace) return DONE;
    if (namespace === '') return this.change(user, { kind: 'user-unbound', user: name });
    const space = namespaceNamed(this.draft, namespace);
    if (space === undefined) return unchanged('NOT_FOUND', `there is no namespace ${namespace}`);
    if (space.history === undefined) {
      const why = 'a user can be bound only to one that was created with --kind ordered';
      return unchanged('INVALID', `namespace ${namespace} is not ordered, and ${why}`);
    }
    return this.change(
      { ...user, bound: namespace },
      { kind: 'user-bound', user: name, namespace },
    );
  }

  /** Removes a user with all its permissions and tokens. */
  remove(name: string): UserAnswer {
    if (!this.draft.users.has(name)) return unchanged('NOT_FOUND', `there is no user ${name}`);
    return this.change({ ...NOTHING, name }, { kind: 'user-removed', user: name });
  }

  /** Adds a token to those of the user, and drops the ones that have expired at `wallMs`. */
  createToken(name: string, hash: string, expiresMs: number, wallMs: number): UserAnswer {
    if (!isUserName(name)) return badName(name);
    const user = this.userNamed(name);
    // A client repeats a command that was not answered.
    if (user.tokens.some((one) => one.hash === hash)) return DONE;
    const token = { hash, expiresMs };
    if (isExpired(token, wallMs)) {
      return unchanged('INVALID', 'the expiry time of the new token is in the past');
    }
    const valid = user.tokens.filter((one) => !isExpired(one, wallMs));
    if (valid.length >= LIMITS.tokens) {
      return unchanged('TOO_MANY', `${name} has ${valid.length} tokens; revoke one of them first`);
    }
    return this.change(
      { ...user, tokens: [...valid, token] },
      { kind: 'token-created', user: name, token: tokenIdOf(hash) },
    );
  }

  /** Revokes the token with this id at once, or all tokens of the user if `id` is null. */
  revokeToken(name: string, id: string | null): UserAnswer {
    const user = this.userNamed(name);
    const tokens = user.tokens.filter(({ hash }) => id !== null && tokenIdOf(hash) !== id);
    if (tokens.length === user.tokens.length) {
      return unchanged('NOT_FOUND', `${name} has no token${id === null ? '' : ` ${id}`}`);
    }
    return this.change(
      { ...user, tokens },
      { kind: 'token-revoked', user: name, ...(id !== null && { token: id }) },
    );
  }

  /**
   * Adds the users of a backup, all or none. Existing users lose no permission and no token, and
   * keep their other fields unless `replaces`. Grants name namespaces of this cluster.
   */
  restore(users: readonly User[], replaces: boolean): UserAnswer {
    const { namespaces } = this.draft;
    let next = this.draft.users;
    for (const restored of users) {
      const { name } = restored;
      if (!isUserName(name)) return badName(name);
      const isGone = ({ namespace }: Grant): boolean =>
        namespace > 0 && namespaces.get(namespace)?.deleted !== false;
      if (restored.grants.some(isGone)) {
        return unchanged('NOT_FOUND', `${name} has a permission for a namespace that is gone`);
      }
      const user = joined(next.get(name) ?? { ...NOTHING, name }, restored, replaces);
      if (user.grants.length > LIMITS.grants || user.tokens.length > LIMITS.tokens) {
        const most = `${LIMITS.grants} permissions or ${LIMITS.tokens} tokens`;
        return unchanged('TOO_MANY', `${name} would have more than ${most}; revoke some first`);
      }
      next = withUser(next, user);
    }
    return this.changeAll(next, { kind: 'users-restored' });
  }

  private userNamed(name: string): User {
    return this.draft.users.get(name) ?? { ...NOTHING, name };
  }

  private change(user: User, reason: EpochEvent): UserAnswer {
    return this.changeAll(withUser(this.draft.users, user), reason);
  }

  private changeAll(next: Users, reason: EpochEvent): UserAnswer {
    const { users } = this.draft;
    if (next.size > LIMITS.users && next.size > users.size) {
      return unchanged('TOO_MANY', `a cluster can have at most ${LIMITS.users} users`);
    }
    const bytes = sizeOf(next);
    if (bytes > LIMITS.accessBytes && bytes > sizeOf(users)) {
      return unchanged('TOO_MANY', 'the permissions of all users must not exceed 4 MiB together');
    }
    this.draft.setUsers(next, reason);
    return DONE;
  }

  private grantsFor({
    namespace: name,
    prefix,
    read,
    write,
  }: PermissionChange): Grant[] | OperatorRefusal {
    if (!read && !write)
      return unchanged('NO_RIGHT', 'a permission must allow reading, writing or both');
    if (prefix.length > LIMITS.grantPrefixBytes) {
      const most = LIMITS.grantPrefixBytes;
      return unchanged('INVALID', `the prefix of a permission must have at most ${most} bytes`);
    }
    const space = namespaceNamed(this.draft, name);
    if (name !== '' && space === undefined) {
      return unchanged('NOT_FOUND', `there is no namespace ${name}`);
    }
    const namespace = space?.number ?? 0;
    const rights = [...(read ? [Right.Read] : []), ...(write ? [Right.Write] : [])];
    return rights.map((right) => ({ namespace, prefix, right }));
  }
}

/** Returns the users without permissions for a namespace, or null if no user has any. */
export function withoutNamespace(users: Users, namespace: number): Users | null {
  let next = users;
  for (const user of users.values()) {
    const grants = user.grants.filter((grant) => grant.namespace !== namespace);
    if (grants.length < user.grants.length) next = withUser(next, { ...user, grants });
  }
  return next === users ? null : next;
}

const NOTHING = { isAdmin: false, grants: [], tokens: [] } as const;

/** Returns the users with this one changed, or without it if nothing is left of it. */
function withUser(users: Users, user: User): Users {
  const next = new Map(users);
  const isUsed = user.isAdmin || user.grants.length > 0 || user.tokens.length > 0;
  if (isUsed || user.bound !== undefined) next.set(user.name, user);
  else next.delete(user.name);
  return next;
}

function joined(present: User, restored: User, replaces: boolean): User {
  const grants = [...present.grants];
  for (const grant of restored.grants)
    if (!grants.some((one) => isSame(one, grant))) grants.push(grant);
  const tokens = new Map([...restored.tokens, ...present.tokens].map((one) => [one.hash, one]));
  const others = replaces ? { ...present, ...restored } : { ...restored, ...present };
  const isAdmin = present.isAdmin || restored.isAdmin;
  return { ...others, isAdmin, grants, tokens: Array.from(tokens.values()) };
}

/** Upper limit of the encoded size in bytes. */
function sizeOf(users: Users): number {
  let bytes = 0;
  for (const { name, grants, tokens, bound = '' } of users.values()) {
    bytes += USER_BYTES + name.length + bound.length + tokens.length * TOKEN_BYTES;
    for (const { prefix } of grants) bytes += GRANT_BYTES + prefix.length;
  }
  return bytes;
}

function has(user: User, grant: Grant): boolean {
  return user.grants.some((one) => isSame(one, grant));
}

function isSame(left: Grant, right: Grant): boolean {
  const isSamePlace = left.namespace === right.namespace && left.prefix === right.prefix;
  return isSamePlace && left.right === right.right;
}

function badName(name: string): OperatorRefusal {
  const accepted = `1 to ${LIMITS.userNameBytes} of A-Z, a-z, 0-9, '.', '_', '@' and '-'`;
  return unchanged(
    'INVALID',
    `${JSON.stringify(name)} is not a valid name for a user: ${accepted}`,
  );
}

function alwaysAdmin(): OperatorRefusal {
  return unchanged('ALWAYS_ADMIN', `${ROOT} is always an administrator; this cannot be changed`);
}
