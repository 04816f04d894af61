import type { Key } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import { isAddOrCheck, isCheck, type Operation } from '../common/operation.js';
import { isRead, isOfBucket, OperationKind, type KeyRead } from '../common/operation-kinds.js';
import {
  conditionsIn,
  type KeyRange,
  only,
  onlyKeyOf,
  type OrderedRequest,
  rangeOfStep,
  stepsIn,
} from '../common/ordered.js';
import {
  isNamed,
  type Namespace,
  namespaceOf,
  namespaceText,
  plainKey,
  SPACE_BYTES,
} from './namespace.js';

/** The numbers are those of `AccessRight` on the wire. Neither right includes the other. */
export const Right = { Read: 1, Write: 2 } as const;
export type Right = (typeof Right)[keyof typeof Right];

/** Permission for all keys of a namespace that begin with `prefix`. */
export interface Grant {
  /** Number of the namespace; 0: `default`. */
  readonly namespace: number;
  /** Beginning of the user's part of the keys. */
  readonly prefix: Key;
  readonly right: Right;
}

/** A client, by the name of its certificate or of its token. */
export interface User {
  readonly name: string;
  /** An administrator may do everything. */
  readonly isAdmin: boolean;
  readonly grants: readonly Grant[];
  /** Oldest first. Several are valid at once, so that programs can change to a new one. */
  readonly tokens: readonly Token[];
  /**
   * The ordered namespace for requests of protocols that cannot name one. It is a name, so that the
   * user never falls back to another namespace when this one is deleted.
   */
  readonly bound?: string | undefined;
}

/** A bearer token, as far as the cluster knows it. */
export interface Token {
  /** SHA-256 of the token in hexadecimal. */
  readonly hash: string;
  /** Wall clock at which it expires, ms since 1970; 0: never. */
  readonly expiresMs: number;
}

/** Returns the id by which operators name a token: the beginning of its hash. */
export function tokenIdOf(hash: string): string {
  return hash.slice(0, LIMITS.tokenIdBytes);
}

export function isExpired({ expiresMs }: Token, wallMs: number): boolean {
  return expiresMs > 0 && expiresMs <= wallMs;
}

/** Users by name. */
export type Users = ReadonlyMap<string, User>;

/** A client with this name is always an administrator, whatever the view says. */
export const ROOT = 'root';
/** A client with this name sees the names and sizes of all namespaces, and the metrics. */
export const MONITOR = 'monitor';

const USER_NAME = new RegExp(`^[A-Za-z0-9._@-]{1,${LIMITS.userNameBytes}}$`);
/** Longest key that a refusal repeats. */
const SHOWN_BYTES = 100;
const PRINTABLE = /^[\x20-\x7e]+$/;
const NO_GRANTS: readonly Grant[] = [];

/** True for a name that a user may have, and therefore the certificate of a client. */
export function isUserName(name: string): boolean {
  return USER_NAME.test(name);
}

export function isAdmin(users: Users, name: string): boolean {
  return name === ROOT || users.get(name)?.isAdmin === true;
}

/** True if no names and sizes are hidden from the client; '' is a server or a trusted client. */
export function seesAll(users: Users, name: string): boolean {
  return name === '' || name === MONITOR || isAdmin(users, name);
}

/** True if the client may know that the namespace exists, and its name and settings (S4). */
export function sees(users: Users, name: string, space: Namespace): boolean {
  if (space.number === 0 || seesAll(users, name)) return true;
  return hasGrantIn(users.get(name)?.grants ?? NO_GRANTS, space.number);
}

/** The size needs a permission for all keys, because tenants can share a namespace by prefixes. */
export function seesSize(users: Users, name: string, number: number): boolean {
  const { grants = NO_GRANTS } = users.get(name) ?? {};
  return (
    seesAll(users, name) || grants.some((one) => one.namespace === number && one.prefix === '')
  );
}

/** Returns the words for a namespace in a refusal. An operation can carry any number. */
export function namespaceTextFor(users: Users, name: string, space: Namespace): string {
  return namespaceText(sees(users, name, space) ? space.name : '');
}

function hasGrantIn(grants: readonly Grant[], number: number): boolean {
  for (const { namespace } of grants) if (namespace === number) return true;
  return false;
}

/** True when the client `name` may carry out the operation. Allocates nothing. */
export function mayCarryOut(users: Users, name: string, operation: Operation): boolean {
  return forbiddenKey(users, name, operation) === null;
}

/** True when the client `name` may read a stored key; '' is a client of a cluster without users. */
export function mayRead(users: Users, name: string, key: Key): boolean {
  const { grants = NO_GRANTS } = users.get(name) ?? {};
  return name === '' || isAdmin(users, name) || isGranted(grants, Right.Read, key);
}

/** True when the client `name` may write all stored keys that begin with `start`. */
export function mayChange(users: Users, name: string, start: Key): boolean {
  const { grants = NO_GRANTS } = users.get(name) ?? {};
  return name === '' || isAdmin(users, name) || isGranted(grants, Right.Write, start);
}

/** True when the user had a token before that it does not have any more. */
export function hasLostToken(before: Users, users: Users, name: string): boolean {
  const { tokens = [] } = users.get(name) ?? {};
  const { tokens: former = [] } = before.get(name) ?? {};
  return former.some(({ hash }) => !tokens.some((token) => token.hash === hash));
}

/** Why the client of the operation may not carry it out, or null. */
export function accessObjection(
  operation: Operation,
  { users, namespaces }: { users: Users; namespaces: ReadonlyMap<number, Namespace> },
): string | null {
  const { identity, kind } = operation;
  const forbidden = forbiddenKey(users, identity, operation);
  if (forbidden === null) return null;
  const { Add, Snapshot } = OperationKind;
  if (kind === Snapshot) {
    return `only an administrator may use snapshots, and ${identity} is not one`;
  }
  if (operation.ordered?.type === 'restore') {
    return `only an administrator may restore a history, and ${identity} is not one`;
  }
  const isChecked = operation.writes?.some((one) => one.key === forbidden && isCheck(one)) ?? false;
  const writes = !isRead(kind) && !isChecked;
  // A write may depend on what it reads.
  const { grants = NO_GRANTS } = users.get(identity) ?? {};
  const isWriter = isGranted(grants, Right.Write, forbidden);
  const verb = kind === Add ? 'both read and write' : writes && !isWriter ? 'write' : 'read';
  const key = plainKey(forbidden);
  const isShown = key.length <= SHOWN_BYTES && PRINTABLE.test(key);
  const name = isShown ? ` ${JSON.stringify(key)}` : '';
  const start = key === '' ? '' : isShown ? ` that begin with${name}` : ' with this prefix';
  const what = isOfBucket(kind) ? `all keys${start}` : `the key${name}`;
  const space = namespaces.get(namespaceOf(forbidden));
  const place =
    space === undefined || !sees(users, identity, space) ? '' : ` in namespace ${space.name}`;
  return `${identity} may not ${verb} ${what}${place}`;
}

/** Returns the first key of the operation, or range of keys, that the client may not use. */
function forbiddenKey(users: Users, name: string, operation: Operation): Key | null {
  const user = users.get(name);
  if (name === ROOT || user?.isAdmin === true) return null;
  const grants = user?.grants ?? NO_GRANTS;
  const { key } = operation;
  switch (operation.kind) {
    case OperationKind.Set:
    case OperationKind.Delete:
    case OperationKind.Expire:
      return isGranted(grants, Right.Write, key) ? null : key;
    case OperationKind.Add:
      // The answer shows the value.
      return isGranted(grants, Right.Read, key) && isGranted(grants, Right.Write, key) ? null : key;
    case OperationKind.SetR:
      for (const write of operation.writes ?? []) {
        if (!isCheck(write) && !isGranted(grants, Right.Write, write.key)) return write.key;
        if (isAddOrCheck(write) && !isGranted(grants, Right.Read, write.key)) return write.key;
      }
      return null;
    case OperationKind.GetR:
      for (const one of operation.reads?.keys ?? []) {
        if (!isGranted(grants, Right.Read, one)) return one;
      }
      return null;
    case OperationKind.ScanLog: {
      const { prefix } = operation;
      // A scan that starts in a namespace continues with later ones, unless its prefix ends it.
      const isOfAll = isNamed(key) && !isNamed(prefix);
      return !isOfAll && isGranted(grants, Right.Read, prefix) ? null : prefix;
    }
    case OperationKind.Count:
    case OperationKind.Clear: {
      const first = plainKey(key);
      const space = key.slice(0, key.length - first.length);
      const start = space + commonStart({ start: first, end: operation.end });
      const right = operation.kind === OperationKind.Count ? Right.Read : Right.Write;
      return isGranted(grants, right, start) ? null : start;
    }
    case OperationKind.Snapshot:
      return '';
    case OperationKind.Follow: {
      if (operation.ordered?.type !== 'follow') return key;
      const start = key + commonStart(operation.ordered.range);
      return isGranted(grants, Right.Read, start) ? null : start;
    }
    case OperationKind.OrderedRead:
    case OperationKind.OrderedWrite:
      return forbiddenRange(grants, key, operation.ordered);
    default:
      operation.kind satisfies KeyRead;
      return isGranted(grants, Right.Read, key) ? null : key;
  }
}

/** Returns the beginning of the first range of an ordered namespace that may not be used. */
function forbiddenRange(
  grants: readonly Grant[],
  space: Key,
  ordered: OrderedRequest | null,
): Key | null {
  const isFree = (right: Right, range: KeyRange): boolean =>
    isGranted(grants, right, space + commonStart(range));
  switch (ordered?.type) {
    case 'read':
    case 'changes':
      return isFree(Right.Read, ordered.range) ? null : space + ordered.range.start;
    case 'transact': {
      const { under } = ordered;
      if (under !== undefined && !isFree(Right.Read, only(under.key))) return space + under.key;
      const read = conditionsIn(ordered).find(({ range }) => !isFree(Right.Read, range));
      if (read !== undefined) return space + read.range.start;
      for (const step of stepsIn(ordered)) {
        const range = rangeOfStep(step);
        const right = step.type === 'read' ? Right.Read : Right.Write;
        if (!isFree(right, range)) return space + range.start;
        // The answer shows the value.
        if (step.type === 'add' && !isFree(Right.Read, range)) return space + range.start;
      }
      // The answer to a transaction without keys still shows the revision.
      return hasGrantIn(grants, namespaceOf(space)) ? null : space;
    }
    case 'compact':
    case 'leases':
      return isGranted(grants, Right.Write, space) ? null : space;
    // The primary also checks the keys that the lease holds: see `LeaseAccess`.
    case 'grant':
    case 'renew':
    case 'timeToLive':
    case 'revoke': {
      const namespace = namespaceOf(space);
      const isWriter = grants.some(
        (one) => one.namespace === namespace && one.right === Right.Write,
      );
      return isWriter ? null : space;
    }
    case 'restore':
    case 'follow':
    case undefined:
      return space;
  }
}

/** Returns what all keys of the range begin with. */
export function commonStart({ start, end }: KeyRange): Key {
  const single = onlyKeyOf({ start, end });
  if (single !== null) return single;
  // The range of a prefix ends where its last character is one higher.
  const at = end.length - 1;
  const isOfPrefix =
    at >= 0 &&
    start.slice(0, at) === end.slice(0, at) &&
    start.charCodeAt(at) + 1 === end.charCodeAt(at);
  if (isOfPrefix || end === '') {
    // No byte follows ff, so the range of a prefix that ends with it has the end of a shorter one.
    let { length } = end;
    while (start.charCodeAt(length) === 0xff) length += 1;
    return start.slice(0, length);
  }
  let length = 0;
  while (length < at && start.charCodeAt(length) === end.charCodeAt(length)) length += 1;
  return start.slice(0, length);
}

/**
 * True when one of the grants covers all stored keys that begin with `start`. If `start` is not in
 * a namespace, these are only keys without one.
 */
function isGranted(grants: readonly Grant[], right: Right, start: Key): boolean {
  const isInSpace = isNamed(start);
  const namespace = isInSpace ? namespaceOf(start) : 0;
  // A beginning that is too short for the number of a namespace is that of several.
  if (isInSpace && namespace === 0) return false;
  const at = isInSpace ? SPACE_BYTES : 0;
  for (const grant of grants) {
    if (grant.right !== right || grant.namespace !== namespace) continue;
    if (start.startsWith(grant.prefix, at)) return true;
  }
  return false;
}
