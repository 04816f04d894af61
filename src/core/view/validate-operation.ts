import type { Version } from '../common/ids.js';
import { DECIMAL_RANGE, fromDecimal } from '../common/decimal.js';
import {
  changesOf,
  type ConditionalWrite,
  ConditionKind,
  isAdd,
  isCheck,
  KEPT_TTL,
  keysOf,
  lockOf,
  NO_TTL,
  type Operation,
  sizeOf,
} from '../common/operation.js';
import { type KeyRead, Part, takes, TRAITS, OperationKind } from '../common/operation-kinds.js';
import { isNamed, isOrdered, plainKey, SPACE_BYTES } from './namespace.js';
import {
  type Branches,
  isInRange,
  type KeyRange,
  type KeyStep,
  type KeyVersion,
  nestedIn,
  type DeletedRange,
  FIRST_REVISION,
  type LeaseGrant,
  type OrderedRequest,
  type ReadOptions,
  type RestorePart,
  type Step,
  stepsIn,
  writesIn,
} from '../common/ordered.js';
import { Code } from '../common/codes.js';
import { LIMITS } from '../common/limits.js';
import type { View } from './view.js';

/** Why an operation cannot be accepted at all, or null. Every limit is named in its text (U3). */
export function objection(
  operation: Operation,
  { rows, epoch }: Pick<View, 'rows' | 'epoch'>,
): { readonly code: Code; readonly detail: string } | null {
  const { context, kind, ttlMs } = operation;
  // An operation on a namespace's key has a context.
  if (context === null && namesAny(operation)) {
    return invalid('keys that begin with the bytes ff ff are reserved for namespaces');
  }
  if (ttlMs !== 0 && !(ttlMs === NO_TTL && kind === OperationKind.Set)) {
    const problem = ttlObjection(takes(kind, Part.Ttl), ttlMs);
    if (problem !== null) return problem;
  }
  if (context !== null && !isForOrdered(operation) && keysOf(operation).some(isOrdered)) {
    return invalid(
      'an ordered namespace does not accept this operation on its own; send it as a step of ' +
        'a transaction',
    );
  }
  const field = foreignField(operation);
  if (field !== null) {
    return invalid(`this request (kind ${kind}) cannot have the field \`${field}\`; remove it`);
  }
  switch (operation.kind) {
    case OperationKind.OrderedRead:
    case OperationKind.OrderedWrite:
      return orderedObjection(operation);
    case OperationKind.Delete:
    case OperationKind.Set:
      if (operation.condition > ConditionKind.IfVersion && !isIfMissing(operation)) {
        return invalid(
          `the field \`condition\` is ${operation.condition}, which is not valid for a set ` +
            'or a delete; see `ConditionKind` in kv.proto',
        );
      }
      return (
        keyObjection(operation.key) ??
        valueObjection(operation.value) ??
        versionObjection(operation.ifVersion)
      );
    case OperationKind.Add:
      return keyObjection(operation.key) ?? addObjection(operation);
    case OperationKind.Expire:
      if (operation.condition === ConditionKind.None) return keyObjection(operation.key);
      return invalid('an expire operation cannot have a condition');
    case OperationKind.SetR:
      return writesObjection(operation);
    case OperationKind.GetR:
      return keysObjection(operation.reads?.keys ?? []);
    case OperationKind.ScanLog:
    case OperationKind.Count:
    case OperationKind.Clear:
    case OperationKind.Snapshot:
    case OperationKind.Follow:
      if (kind === OperationKind.Clear && operation.client === '') {
        return invalid(
          'a clear operation needs a client id and a request number; set `client` and ' +
            '`client_sequence`',
        );
      }
      if (kind === OperationKind.Clear && operation.condition !== ConditionKind.None) {
        return invalid('a clear operation cannot have a condition');
      }
      if (kind === OperationKind.Follow && !isFollow(operation)) {
        return invalid(
          'the watch request is malformed: `ordered` must hold a `follow` request, and `key` ' +
            'must be empty or the prefix of a namespace that is not ordered',
        );
      }
      // A newer view may have this bucket.
      if (rows.length > 0 && operation.bucket >= rows.length && (context?.epoch ?? 0) <= epoch) {
        return invalid(
          `bucket ${operation.bucket} does not exist: the cluster has ${rows.length} buckets`,
        );
      }
      if (kind === OperationKind.ScanLog && operation.limit === 0) {
        return invalid('a scan request needs a `limit` of at least 1');
      }
      // Their rows are no keys, so permissions for prefixes do not apply to them.
      if (isOrdered(operation.prefix)) {
        return invalid(
          'this operation does not work on an ordered namespace; send a range read ' +
            '(ORDERED_READ) instead',
        );
      }
      if (kind === OperationKind.Snapshot && operation.snapshot === null) {
        return invalid('the snapshot operation lacks its field `snapshot`');
      }
      return null;
    default:
      operation.kind satisfies KeyRead;
      return keyObjection(operation.key);
  }
}

function isIfMissing({ kind, condition }: Operation): boolean {
  return kind === OperationKind.Set && condition === ConditionKind.IfMissing;
}

/** Names a field that the checks of this kind do not look at, such as the writes of a read. */
function foreignField(operation: Operation): string | null {
  const { kind, end, ordered, reads, writes, after, client, snapshot, isQueued } = operation;
  if (after !== null && (client === '' || !takes(kind, Part.After))) return 'after';
  if (writes !== null && !takes(kind, Part.Writes)) return 'writes';
  if (reads !== null && !takes(kind, Part.Reads)) return 'keys';
  if (snapshot !== null && !takes(kind, Part.Snapshot)) return 'snapshot';
  if (ordered !== null && !takes(kind, Part.Ordered)) return 'ordered';
  if (end !== '' && !takes(kind, Part.End)) return 'end';
  if (operation.ticket > 0 && !takes(kind, Part.Ticket)) return 'ticket';
  return isQueued && !takes(kind, Part.Queued) ? 'queued' : null;
}

/** True if the operation may name a key of an ordered namespace. */
function isForOrdered({ kind, ttlMs }: Operation): boolean {
  return ttlMs === 0 && TRAITS[kind].alsoIn.includes('ordered');
}

function isFollow({ key, ordered }: Operation): boolean {
  const isSpace = key === '' || (isNamed(key) && key.length === SPACE_BYTES && !isOrdered(key));
  return ordered?.type === 'follow' && isSpace;
}

/** True when a key of the operation belongs to a namespace. */
function namesAny(operation: Operation): boolean {
  if (isNamed(operation.key)) return true;
  if (operation.writes === null && operation.reads === null) return false;
  return keysOf(operation).some(isNamed);
}

/** Why a request to an ordered namespace is refused, or null. */
function orderedObjection({
  key,
  kind,
  client,
  ordered,
}: Operation): { code: Code; detail: string } | null {
  if (ordered === null)
    return invalid('the operation on an ordered namespace lacks its field `ordered`');
  if (!isOrdered(key) || key.length !== SPACE_BYTES)
    return invalid(
      'this operation was sent to a namespace of the wrong kind: it needs an ordered namespace ' +
        '(`kvs-client namespace create NAME --kind ordered`)',
    );
  if (
    ordered.type === 'follow' ||
    changesNamespace(ordered) !== (kind === OperationKind.OrderedWrite)
  ) {
    return invalid(
      'an operation of kind ' +
        `${kind === OperationKind.OrderedWrite ? 'ORDERED_WRITE' : 'ORDERED_READ'} cannot carry ` +
        `this "${ordered.type}" request; ORDERED_WRITE is for changes, ORDERED_READ for reads ` +
        'and renewals, and FOLLOW for watches of hashed keys',
    );
  }
  if (ordered.type === 'restore') return restoreObjection(ordered);
  if (ordered.type === 'grant') return grantObjection(ordered);
  if (ordered.type === 'revoke' && client === '') {
    return invalid(
      'revoking a lease needs a client id and a request number; set `client` and ' +
        '`client_sequence`',
    );
  }
  if (ordered.type === 'read') return readObjection(ordered.range, ordered.options);
  if (ordered.type !== 'transact') return null;
  if (kind === OperationKind.OrderedWrite && client === '') {
    return invalid(
      'a transaction needs a client id and a request number; set `client` and `client_sequence`',
    );
  }
  const tooMany = sizeObjection(nestedIn(ordered));
  if (tooMany !== null) return tooMany;
  const { conditions, success, failure } = ordered;
  const isSingle = conditions.length + failure.length === 0 && success.length === 1;
  for (const step of stepsIn(ordered)) {
    if ((step.type === 'expire' || step.type === 'clear') && !(isSingle && step === success[0])) {
      return invalid(
        'the transaction combines an `expire` or `clear` step with other steps or conditions; ' +
          'send that step alone',
      );
    }
    const problem = stepObjection(key, step);
    if (problem !== null) return problem;
  }
  return branchObjection(success) ?? branchObjection(failure);
}

/** `all`: a transaction and those that are nested in it. */
function sizeObjection(all: readonly Branches[]): { code: Code; detail: string } | null {
  const { setrWrites, nestedTransactions, transactionParts } = LIMITS;
  let [parts, longest] = [0, 0];
  for (const { conditions, success, failure } of all) {
    parts += conditions.length + success.length + failure.length;
    longest = Math.max(longest, conditions.length, success.length, failure.length);
  }
  // Each write of a setr may have a condition.
  if (longest <= setrWrites && parts <= transactionParts && all.length - 1 <= nestedTransactions) {
    return null;
  }
  const detail =
    `the transaction is too large: it can have at most ${setrWrites} conditions, ${setrWrites} ` +
    `steps in each branch, ${nestedTransactions} nested transactions, and ${transactionParts} ` +
    'conditions and steps in all';
  return { code: Code.TooManySteps, detail };
}

/** Permissions are checked for the range, and a sorted read looks at the key `after` (S2). */
function readObjection(
  range: KeyRange,
  options?: ReadOptions,
): { code: Code; detail: string } | null {
  if (options?.after === undefined || isInRange(options.after, range)) return null;
  return invalid('the pagination key `after` is outside the range of keys that is read');
}

function stepObjection(space: string, step: KeyStep): { code: Code; detail: string } | null {
  if (step.type === 'read') return readObjection(step.range, step.options);
  if (!('key' in step)) return null;
  if (step.type !== 'put') {
    const grant = step.type === 'add' ? step.ifNew : step.grant;
    return keyObjection(space + step.key) ?? (grant ? grantObjection(grant) : null);
  }
  if (step.keepsValue === true && step.value.length > 0) {
    return invalid("a put cannot both keep the key's current value and set a new one");
  }
  if (step.keepsLease === true && step.lease !== 0) {
    return invalid("a put cannot both keep the key's current lease and set a new one");
  }
  return keyObjection(space + step.key) ?? valueObjection(step.value);
}

/** Returns the kind of the operation that carries the request. */
export function kindOf(ordered: OrderedRequest): OperationKind {
  return changesNamespace(ordered) ? OperationKind.OrderedWrite : OperationKind.OrderedRead;
}

/** True when the request may write to the log under its number. */
export function changesNamespace(ordered: OrderedRequest): boolean {
  if (ordered.type === 'grant' || ordered.type === 'compact') return true;
  if (ordered.type === 'restore' || ordered.type === 'revoke') return true;
  if (ordered.type !== 'transact') return false;
  return stepsIn(ordered).some(({ type }) => type !== 'read');
}

/** Returns the keys that the steps may write, or null if they may write one of them twice. */
function writtenBy(steps: readonly Step[]): Set<string> | null {
  const keys = new Set<string>();
  for (const step of steps) {
    let own: Iterable<string> = 'key' in step ? [step.key] : [];
    if (step.type === 'transact') {
      const [success, failure] = [writtenBy(step.success), writtenBy(step.failure)];
      if (success === null || failure === null) return null;
      own = new Set([...success, ...failure]);
    }
    for (const key of own) if (keys.size === keys.add(key).size) return null;
  }
  return keys;
}

function branchObjection(steps: readonly Step[]): { code: Code; detail: string } | null {
  if (writtenBy(steps) === null) {
    return { code: Code.DuplicateKey, detail: 'a key is written twice in the transaction' };
  }
  const bytes = sizeOf(writesIn(stepsIn({ conditions: [], success: steps, failure: [] })));
  if (bytes <= LIMITS.setrBytes) return null;
  return tooLarge(`the transaction has ${bytes} bytes; the limit is ${LIMITS.setrBytes} (3 MiB)`);
}

function grantObjection({ lease, ttlMs }: LeaseGrant): { code: Code; detail: string } | null {
  if (lease === 0) return invalid('the id of a lease must not be 0');
  if (ttlMs < 1) return invalid('the time to live of a lease must be at least 1 ms');
  if (ttlMs <= LIMITS.leaseTtlMs) return null;
  return tooLarge(`the time to live is ${ttlMs} ms; the limit is ${LIMITS.leaseTtlMs}`);
}

function restoreObjection(part: RestorePart): { code: Code; detail: string } | null {
  const { oldest, keys, changes, leases, isLast } = part;
  if ((isLast || part.backup === 0) && keys.length + changes.length + leases.length > 0) {
    return invalid(
      'this restore request carries keys, changes or leases, but it lacks a backup id or is ' +
        'marked as the last one; send the data in earlier requests, with the backup id',
    );
  }
  const isLater = keys.some((one) => one.value === null || one.modified > oldest);
  if (isLater || !arePossible(keys) || repeatKeys(keys)) {
    return invalid(`the backup is invalid: its keys at revision ${oldest} are inconsistent`);
  }
  for (const { revision, versions, deleted = [] } of changes) {
    const isOwn = versions.length > 0 && versions.every(({ modified }) => modified === revision);
    const fitsRanges = deleted.length === 0 || (areInOrder(deleted) && !repeatKeys(versions));
    if (isOwn && revision > FIRST_REVISION && arePossible(versions) && fitsRanges) continue;
    return invalid(`the backup is invalid: its changes at revision ${revision} are inconsistent`);
  }
  return leases.map(grantObjection).find((problem) => problem !== null) ?? null;
}

/** True if no range is empty, each ends before the next one begins, and a lease has only one. */
function areInOrder(ranges: readonly DeletedRange[]): boolean {
  return ranges.every(({ start, end, lease }, at) => {
    if (lease !== undefined && ranges.length > 1) return false;
    const next = ranges[at + 1];
    return end === '' ? next === undefined : start < end && end <= (next?.start ?? end);
  });
}

function repeatKeys(versions: readonly KeyVersion[]): boolean {
  return new Set(versions.map(({ key }) => key)).size < versions.length;
}

/** True if transactions can have made the versions. */
function arePossible(versions: readonly KeyVersion[]): boolean {
  return versions.every(({ key, value, created, modified, writes, lease }) => {
    if (key === '' || key.length > LIMITS.keyBytes) return false;
    if (value === null) return created + writes === 0 && lease === 0;
    return created > 0 && created <= modified && writes > 0;
  });
}

/** Why a key is refused, or null. */
export function keyObjection(stored: string): { code: Code; detail: string } | null {
  const key = plainKey(stored);
  if (key.length === 0) return invalid('the key is empty');
  if (key.length > LIMITS.keyBytes) {
    return tooLarge(`the key has ${key.length} bytes; the limit is ${LIMITS.keyBytes} (4 KiB)`);
  }
  return null;
}

/** Why a value is refused, or null. */
export function valueObjection(value: Uint8Array | null): { code: Code; detail: string } | null {
  if (value === null || value.length <= LIMITS.valueBytes) return null;
  const limit = `${LIMITS.valueBytes} (${LIMITS.valueBytes / 2 ** 20} MiB)`;
  return tooLarge(`the value has ${value.length} bytes; the limit is ${limit}`);
}

/** Why the version that a condition names is refused, or null. */
function versionObjection(version: Version): { code: Code; detail: string } | null {
  if (Number.isSafeInteger(version) && version >= 0) return null;
  return invalid(`a version must be a whole number of at least 0, not ${version}`);
}

function ttlObjection(mayExpire: boolean, ttlMs: number): { code: Code; detail: string } | null {
  if (!mayExpire)
    return invalid('only a write of a value can have a time to live; remove it from this request');
  return ttlMs > 0 && ttlMs <= LIMITS.ttlMs
    ? null
    : invalid('the time to live must be from 1 ms to 10 years');
}

function addObjection({ value, condition }: Operation): { code: Code; detail: string } | null {
  if (condition === ConditionKind.None || condition === ConditionKind.IfNotNegative) {
    return amountObjection(value);
  }
  return invalid('an increment (add) cannot have a condition on the version');
}

function addOrCheckObjection(step: ConditionalWrite): { code: Code; detail: string } | null {
  if (isAdd(step)) return amountObjection(step.value);
  return isCheck(step) && step.value !== null ? invalid('a check cannot have a value') : null;
}

function amountObjection(value: Uint8Array | null): { code: Code; detail: string } | null {
  if (fromDecimal(value) !== null) return null;
  return invalid(`an increment (add) needs a whole number from ${DECIMAL_RANGE}`);
}

function keysObjection(keys: readonly string[]): { code: Code; detail: string } | null {
  if (keys.length === 0) return invalid('a multi-key read (getr) needs at least one key');
  if (keys.length > LIMITS.getrKeys) {
    return tooLarge(
      `the multi-key read (getr) has ${keys.length} keys; the limit is ${LIMITS.getrKeys}`,
    );
  }
  if (new Set(keys).size < keys.length)
    return invalid('a key appears twice in the multi-key read (getr)');
  for (const key of keys) {
    const problem = keyObjection(key);
    if (problem !== null) return problem;
  }
  return null;
}

function writesObjection(operation: Operation): { code: Code; detail: string } | null {
  const lock = lockOf(operation);
  if (lock !== null && !isOrdered(lock.key)) {
    return invalid(
      'the write names a lock outside an ordered namespace, where no locks exist; take the lock ' +
        'in an ordered one (`kvs-client namespace create NAME --kind ordered`)',
    );
  }
  if (lock !== null && lock.value !== null) {
    return invalid('the multi-key write (setr) gives a value for its lock (IF_HELD); omit it');
  }
  const writes = changesOf(operation);
  if (writes.every(isCheck)) return invalid('a multi-key write (setr) needs a key to write');
  if (writes.length > LIMITS.setrWrites) {
    return tooLarge(
      `the multi-key write (setr) has ${writes.length} keys; the limit is ${LIMITS.setrWrites}`,
    );
  }
  if (operation.client === '')
    return invalid(
      'a multi-key write (setr) needs a client id and a request number; set `client` and ' +
        '`client_sequence`',
    );
  const keys = new Set<string>();
  for (const write of writes) {
    const { key, value, condition, ifVersion, ttlMs = 0 } = write;
    if (condition === ConditionKind.IfHeld)
      return invalid('a multi-key write (setr) can depend on at most one lock');
    if (condition === ConditionKind.IfMissing)
      return invalid(
        'a multi-key write (setr) does not support the condition IF_MISSING; use IF_ABSENT, or ' +
          'write the key with `set`',
      );
    const isExpire = writes.length === 1 && value !== null && ttlMs !== KEPT_TTL;
    if (condition === ConditionKind.KeepsValue && !isExpire) {
      return invalid(
        "a change of only a key's time to live cannot be combined with other writes or a " +
          'delete; send it as a separate request',
      );
    }
    if (isOrdered(key)) {
      return invalid(
        'this multi-key write (setr) has a key of an ordered namespace; write such keys with ' +
          'a transaction, and use only locks of the same namespace',
      );
    }
    if (ttlMs !== 0 && ttlMs !== KEPT_TTL) {
      const refusal = ttlObjection(value !== null, ttlMs);
      if (refusal !== null) return refusal;
    }
    const problem =
      keyObjection(key) ??
      valueObjection(value) ??
      versionObjection(ifVersion) ??
      addOrCheckObjection(write);
    if (problem !== null) return problem;
    if (keys.has(key)) return invalid('a key appears twice in the multi-key write (setr)');
    keys.add(key);
  }
  const bytes = sizeOf(writes);
  if (bytes > LIMITS.setrBytes) {
    return tooLarge(
      `the multi-key write (setr) has ${bytes} bytes; the limit is ${LIMITS.setrBytes} (3 MiB)`,
    );
  }
  return null;
}

function invalid(detail: string): { code: Code; detail: string } {
  return { code: Code.Invalid, detail };
}

function tooLarge(detail: string): { code: Code; detail: string } {
  return { code: Code.TooLarge, detail };
}
