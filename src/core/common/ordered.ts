import { toDecimal } from './decimal.js';
import type { BucketId, Epoch, Key, LogId, Ordinal, Sequence } from './ids.js';
import type { Int64 } from './int64.js';

/**
 * Requests to an ordered namespace and their answers. Keys are the user's part: the operation's own
 * key names the namespace. Watches of hashed keys (`follow`) use the same types.
 */

/** Number of a transaction of an ordered namespace: 2, 3, 4, … (promise O1). */
export type Revision = number;

/** The revision of a new namespace, as in etcd. No transaction has it. */
export const FIRST_REVISION: Revision = 1;

/** Chosen by the client; 0: none. */
export type LeaseId = Int64;

/** An ordered namespace on this server. */
export interface Space {
  readonly bucket: BucketId;
  /** Beginning of its stored keys. */
  readonly prefix: Key;
  /** The user whose share the reads of the store count for; absent: the server's own work. */
  readonly user?: string;
}

/** The keys from `start` on and before `end`; '' as `end`: all from `start` on. */
export interface KeyRange {
  readonly start: Key;
  readonly end: Key;
}

/** A range whose keys a transaction has deleted. */
export interface DeletedRange extends KeyRange {
  /** If set, only the keys that had this lease were deleted. */
  readonly lease?: LeaseId;
}

/** What an ordered namespace knows of a key beside its value. */
export interface Lineage {
  /** The transaction that created the key. */
  readonly created: Revision;
  /** Number of writes since the key was created. */
  readonly writes: number;
  readonly lease: LeaseId;
}

/** A key as a transaction left it. */
export interface KeyVersion extends Lineage {
  readonly key: Key;
  /** Null: the transaction deleted the key. */
  readonly value: Uint8Array | null;
  /** The transaction that made this version. */
  readonly modified: Revision;
}

/** What a condition compares. The numbers are those of `ComparedField` on the wire. */
export const Field = { Value: 1, Created: 2, Modified: 3, Writes: 4, Lease: 5 } as const;
export type Field = (typeof Field)[keyof typeof Field];

/** The numbers are those of `Relation` on the wire. */
export const Relation = { Equal: 1, NotEqual: 2, Greater: 3, Less: 4 } as const;
export type Relation = (typeof Relation)[keyof typeof Relation];

/**
 * A condition on every key of a range. An absent key has the number 0 in each field, and no
 * comparison of its value holds.
 */
export interface Comparison {
  readonly range: KeyRange;
  readonly field: Field;
  readonly relation: Relation;
  readonly number: Int64;
  /** For `Field.Value`. */
  readonly value: Uint8Array;
}

/** A lease that a step grants also is revoked when its last key leaves it. */
export interface LeaseGrant {
  readonly lease: LeaseId;
  readonly ttlMs: number;
}

/** A lock is held as long as its key has this create revision. */
export interface HeldLock {
  readonly key: Key;
  readonly created: Revision;
}

/** Runs `success` if all conditions hold in the state before the transaction, else `failure`. */
export interface Branches {
  readonly conditions: readonly Comparison[];
  readonly success: readonly Step[];
  readonly failure: readonly Step[];
}

/** One part of a transaction. */
export type Step = KeyStep | ({ readonly type: 'transact' } & Branches);

/** A step that reads or writes keys. The result of a write has the versions that it replaced. */
export type KeyStep =
  /** Sees the earlier steps, unless the options name a revision. Default: `PLAIN_READ`. */
  | { readonly type: 'read'; readonly range: KeyRange; readonly options?: ReadOptions }
  | {
      readonly type: 'put';
      readonly key: Key;
      readonly value: Uint8Array;
      readonly lease: LeaseId;
      /** If set, the step grants the lease with this time to live. */
      readonly ttlMs?: number;
      /** The key must exist, and keeps its value or its lease. */
      readonly keepsValue?: boolean;
      readonly keepsLease?: boolean;
      /** With `keepsLease`: a key that does not exist is created, without a lease. */
      readonly mayCreate?: boolean;
      /** The result has no versions. */
      readonly countOnly?: boolean;
    }
  /**
   * Gives an existing key the lease that it grants, or none. The result has no value. It is the
   * only step of its transaction.
   */
  | { readonly type: 'expire'; readonly key: Key; readonly grant?: LeaseGrant }
  /**
   * Deletes the first `LIMITS.clearedKeys` keys of the range. The result has no values. It is the
   * only step of its transaction.
   */
  | { readonly type: 'clear'; readonly range: KeyRange }
  /** If `sumOf` has no sum, the whole transaction is refused with its code. */
  | {
      readonly type: 'add';
      readonly key: Key;
      readonly amount: number;
      /** Granted for the key if the step creates it. An existing key keeps its lease. */
      readonly ifNew?: LeaseGrant;
      readonly ifNotNegative?: boolean;
    }
  /**
   * With `countOnly`, the result has no versions, and the range may have any number of keys.
   * Otherwise more than `LIMITS.orderedKeys` are refused, unless the transaction `isPaged`.
   */
  | { readonly type: 'delete'; readonly range: KeyRange; readonly countOnly?: boolean };

/** Inclusive bounds of the revisions of the keys that a read returns; 0: none. */
export interface RevisionFilter {
  readonly minCreated: Revision;
  readonly maxCreated: Revision;
  readonly minModified: Revision;
  readonly maxModified: Revision;
}

/** A read with `holdsHistory` keeps its history for at least this time and at most twice, ms. */
export const HOLD_MS = 15_000;

export interface ReadOptions {
  /** The state that this transaction left; 0: the newest one. */
  readonly revision: Revision;
  /** 0: none. One page has at most `LIMITS.rangeKeys` keys and 3 MiB in any case. */
  readonly limit: number;
  readonly isReverse: boolean;
  readonly keysOnly: boolean;
  /** With `keysOnly`, for the keys of a `DeletedRange`: see `names_only` in `ordered.proto`. */
  readonly namesOnly?: boolean;
  /** With `keysOnly`: each value is the length of the stored one. See `lengthIn`. */
  readonly withLengths?: boolean;
  /**
   * For the pages of one answer, outside of transactions: the revision may be compacted if its
   * history is still there, and that history then stays for `HOLD_MS`.
   */
  readonly holdsHistory?: boolean;
  /** The result has no versions, and its count is that of `withTotal`. */
  readonly countOnly: boolean;
  /** The count is that of all keys in the range, whatever the other options leave out. */
  readonly withTotal?: boolean;
  /** Default: by key. Keys with equal fields are in ascending order, also with `isReverse`. */
  readonly sortBy?: Field;
  /** With `sortBy`: only this number of keys from the start of the range take part. */
  readonly sortedKeys?: number;
  readonly filter?: RevisionFilter;
  /** Continues after this key: the last one of the previous page, at the same revision. */
  readonly after?: Key;
}

/** Returns what stands for a value of this length in a read `withLengths`. */
export function lengthAsValue(length: number): Uint8Array {
  return Uint8Array.of(length >> 16, length >> 8, length);
}

export function lengthIn(value: Uint8Array): number {
  return (value[0]! << 16) | (value[1]! << 8) | value[2]!;
}

/** Reads the newest versions of all keys of a range, in key order. */
export const PLAIN_READ: ReadOptions = {
  revision: 0,
  limit: 0,
  isReverse: false,
  keysOnly: false,
  countOnly: false,
};

/** Reads the keys that were created last up to a revision, the newest first, without values. */
export function newestUpTo(maxCreated: Revision, limit: number): ReadOptions {
  const filter = { minCreated: 0, maxCreated, minModified: 0, maxModified: 0 };
  return { ...PLAIN_READ, limit, isReverse: true, keysOnly: true, sortBy: Field.Created, filter };
}

/** True if a read takes the keys as they come from one end of its range. */
export function isUnsorted({ sortBy, sortedKeys, filter, after }: ReadOptions): boolean {
  return (sortBy ?? sortedKeys ?? filter ?? after) === undefined;
}

export type OrderedRequest =
  /** Reads a range of keys in order. */
  | { readonly type: 'read'; readonly range: KeyRange; readonly options: ReadOptions }
  /** Carries out one of two branches atomically. */
  | (Branches & {
      readonly type: 'transact';
      /** If this lock is lost, the transaction is refused and neither branch runs. */
      readonly under?: HeldLock;
      /**
       * Results that exceed the answer are truncated: see `restAt`. Otherwise they are
       * refused.
       */
      readonly isPaged?: boolean;
      /**
       * Puts and deletes return previous versions without values. If a write without `failure`
       * fails, its only result has the index of the condition as `count`, and the key that failed.
       */
      readonly isBare?: boolean;
      /** Watchers receive the changes of each step, as in etcd: see `Change.versions`. */
      readonly isStepwise?: boolean;
      /** The part of the reserve beyond a quota or a full disk that it may use. Default: 0. */
      readonly reservePercent?: number;
    })
  /**
   * Returns the transactions after a revision that changed keys of the range; waits for one. If
   * `after` is in the future, the revision of an empty answer may be lower.
   */
  | {
      readonly type: 'changes';
      readonly range: KeyRange;
      readonly after: Revision;
      readonly waitMs: number;
      /** The answer also has the versions that each transaction replaced. */
      readonly previous: boolean;
      /** The answer may leave out keys outside these ranges, which are disjoint and in order. */
      readonly within?: readonly KeyRange[];
    }
  /**
   * Creates a lease; keys that have it are deleted when it expires or is revoked. Refusal:
   * `LeaseExists`.
   */
  | { readonly type: 'grant'; readonly lease: LeaseId; readonly ttlMs: number }
  /** Begins the times to live of leases again. */
  | { readonly type: 'renew'; readonly leases: readonly LeaseId[] }
  /** Revokes a lease now. Refusal: `LeaseEnded`. */
  | { readonly type: 'revoke'; readonly lease: LeaseId }
  /** Lists the leases after this one, in the order of their ids as unsigned numbers. */
  | { readonly type: 'leases'; readonly after: LeaseId }
  /** Returns the state of a lease, without renewing it. `after`: the last key of a former page. */
  | {
      readonly type: 'timeToLive';
      readonly lease: LeaseId;
      readonly withKeys: boolean;
      readonly after?: Key;
      /** Leaves out keys that joined the lease after this revision, so the list never grows. */
      readonly joinedBy?: Revision;
    }
  /** Drops the history before a revision. Refusals: `Compacted`, `FutureRevision`. */
  | { readonly type: 'compact'; readonly revision: Revision }
  | ({ readonly type: 'restore' } & RestorePart)
  | Follow;

export interface RestoredLease extends LeaseGrant {
  /** The user that it was granted to. */
  readonly owner: string;
  /** True if a step has granted it. */
  readonly endsWithKeys: boolean;
  /** Time until it expires unless it is renewed, ms. Default: `ttlMs`. */
  readonly leftMs?: number | undefined;
}

/** A part of a backup: see `OrderedRestore` in `ordered.proto`. */
export interface RestorePart {
  /** Identifies the backup. 0: see `RAISE` and `PROBE`. */
  readonly backup: number;
  /** The oldest revision that can be read. */
  readonly oldest: Revision;
  /** Keys as that revision left them. */
  readonly keys: readonly KeyVersion[];
  /**
   * Later transactions, without gaps. That of `oldest` may come first, for watchers. Its `previous`
   * names the keys that it deleted and created again.
   */
  readonly changes: readonly Omit<Change, 'block'>[];
  readonly leases: readonly RestoredLease[];
  readonly isLast: boolean;
}

/** The part that only raises the revision of a namespace to the floor of versions (B1). */
export const RAISE: RestorePart = {
  backup: 0,
  oldest: 0,
  keys: [],
  changes: [],
  leases: [],
  isLast: true,
};

/** The part that changes nothing, and succeeds if the namespace can begin a restore. */
export const PROBE: RestorePart = { ...RAISE, isLast: false };

/** Returns all versions of keys that a part of a backup has. */
export function versionsOf({ keys, changes }: RestorePart): KeyVersion[] {
  return [...keys, ...changes.flatMap(({ versions }) => versions)];
}

/**
 * Returns the next changes of hashed keys in the log of a bucket after a position; waits for one.
 * The number of a change is its sequence in the log.
 */
export interface Follow {
  readonly type: 'follow';
  /** The answer has keys as they are stored. */
  readonly range: KeyRange;
  readonly after: Sequence;
  /** Epoch of the answer that gave the position; 0: none, the present position is wanted. */
  readonly epoch: Epoch;
  readonly waitMs: number;
  /** The answer also has the versions that each change replaced. */
  readonly previous: boolean;
  /** Set by a primary that searches this log on another server; otherwise 0. */
  readonly log: LogId;
  /** The server that is searched; otherwise 0. */
  readonly server: Ordinal;
}

/** The keys that a step read or deleted. */
export interface StepResult {
  /** In the order of the read, without deleted keys. */
  readonly versions: readonly KeyVersion[];
  /** Number of `versions`, of the keys that a write replaced, or see `withTotal`. */
  readonly count: number;
  /** In a transaction: further keys follow. The answer to a read has `Result.more` instead. */
  readonly hasMore?: boolean;
  /**
   * Set for each result that has or omits keys, if one of them ends before its limit, or if a paged
   * transaction that has written returns more than 256 KiB: a read at this revision has the whole
   * result. If the range was changed both before the step and from it on, this is a revision that
   * has the range as it was before the transaction, and the caller must apply the earlier steps to
   * what it reads.
   */
  readonly restAt?: Revision;
  /** True if the conditions of a nested transaction held. The results of its steps follow. */
  readonly succeeded?: boolean;
}

/** A transaction, as a watcher sees it. */
export interface Change {
  readonly revision: Revision;
  /**
   * A stepwise transaction without `deleted` has a version for each step that changed a key. The
   * last one of a key stays; the earlier ones are *superseded*, and only watchers see them.
   */
  readonly versions: readonly KeyVersion[];
  /**
   * The versions that the transaction replaced, if the watcher asked for them. A value that is null
   * must be read at the revision before: it was too large for the answer, or it is compacted.
   */
  readonly previous?: readonly KeyVersion[];
  /**
   * Ranges in key order whose other keys it deleted, too. A read at the revision before has these
   * keys, which may be none. Absent if `versions` has all changes.
   */
  readonly deleted?: readonly DeletedRange[];
  /** At the primary: the first transaction of the block of the history that has this one. */
  readonly block?: Revision;
}

export interface LeaseStatus {
  readonly lease: LeaseId;
  /** Time to live, ms; 0: the lease has expired or was revoked. */
  readonly ttlMs: number;
  /** Only for `leases`, `timeToLive` and an add: the time left, by the clock of the primary. */
  readonly remainingMs?: number;
  /** Only for `leases` and `timeToLive`: the number of keys that the lease holds. */
  readonly keys?: number;
  /** Only for `timeToLive` with `withKeys`: a page of these keys, in order. */
  readonly held?: readonly Key[];
}

export interface OrderedAnswer {
  /** Newest transaction that the answer takes into account. */
  readonly revision: Revision;
  /** True if the conditions of a transaction held. */
  readonly succeeded: boolean;
  readonly results: readonly StepResult[];
  readonly changes: readonly Change[];
  /** Leases whose state is known: those that are being granted or removed are left out. */
  readonly leases: readonly LeaseStatus[];
  /** The buckets of hashed keys that the answer to a `follow` covers, as `BucketSpans`. */
  readonly buckets: readonly number[];
  /** For a read at a former revision: the newest one. */
  readonly newest?: Revision;
}

const NONE: readonly never[] = [];
const NO_BYTES = new Uint8Array(0);

/** Returns an answer that names the newest transaction, and what else is given. */
export function answerAt(revision: Revision, more: Partial<OrderedAnswer> = {}): OrderedAnswer {
  const { succeeded = true, results = NONE, changes = NONE, leases = NONE, buckets = NONE } = more;
  return { revision, succeeded, results, changes, leases, buckets };
}

export function isInRange(key: Key, { start, end }: KeyRange): boolean {
  return key >= start && (end === '' || key < end);
}

export function meet(one: KeyRange, other: KeyRange): boolean {
  return isInRange(one.start, other) || isInRange(other.start, one);
}

/** The range of one key. */
export function only(key: Key): KeyRange {
  return { start: key, end: `${key}\0` };
}

/** Returns the keys that a step reads or writes. */
export function rangeOfStep(step: KeyStep): KeyRange {
  return 'key' in step ? only(step.key) : step.range;
}

/** Returns the transaction and all that are nested in it. */
export function nestedIn(transaction: Branches): Branches[] {
  const all = [transaction];
  for (const { success, failure } of all) {
    for (const step of success) if (step.type === 'transact') all.push(step);
    for (const step of failure) if (step.type === 'transact') all.push(step);
  }
  return all;
}

/** Returns the conditions of a transaction, with the nested ones. */
export function conditionsIn(transaction: Branches): Comparison[] {
  const all: Comparison[] = [];
  for (const { conditions } of nestedIn(transaction)) for (const one of conditions) all.push(one);
  return all;
}

/** Returns the steps of all branches of a transaction, with the nested ones. */
export function stepsIn(transaction: Branches): KeyStep[] {
  const steps: KeyStep[] = [];
  for (const { success, failure } of nestedIn(transaction)) {
    for (const step of success) if (step.type !== 'transact') steps.push(step);
    for (const step of failure) if (step.type !== 'transact') steps.push(step);
  }
  return steps;
}

/** Returns the step of each result of the answer to a transaction. */
export function stepsThatRan(
  { success, failure }: Branches,
  { succeeded, results }: Pick<OrderedAnswer, 'succeeded' | 'results'>,
): Step[] {
  const steps: Step[] = [];
  const left = (succeeded ? success : failure).toReversed();
  for (let step = left.pop(); step !== undefined; step = left.pop()) {
    const isMet = results[steps.length]?.succeeded === true;
    steps.push(step);
    if (step.type === 'transact') left.push(...(isMet ? step.success : step.failure).toReversed());
  }
  return steps;
}

/** Returns the key if the range has only this one, else null. */
export function onlyKeyOf({ start, end }: KeyRange): Key | null {
  return end.length === start.length + 1 && end.endsWith('\0') && end.startsWith(start)
    ? start
    : null;
}

/** Returns the part of the reserve that a request may use, in percent. */
export function reservePercentOf(request: OrderedRequest | null): number {
  return (request?.type === 'transact' && request.reservePercent) || 0;
}

/** Returns the values that a request may add to the namespace. */
export function putsOf(request: OrderedRequest): Pick<KeyVersion, 'key' | 'value'>[] {
  if (request.type === 'restore') {
    return [...versionsOf(request), ...request.leases.map(() => ({ key: '', value: NO_BYTES }))];
  }
  if (request.type !== 'transact') return [];
  return writesIn(stepsIn(request));
}

/**
 * Returns the keys that the steps give a value. For an add, the amount stands for the value, and
 * for an expire an empty one.
 */
export function writesIn(
  steps: readonly Step[],
): { readonly key: Key; readonly value: Uint8Array }[] {
  return steps
    .filter((step) => 'key' in step)
    .map((step) => {
      if (step.type === 'put') return step;
      return { key: step.key, value: step.type === 'add' ? toDecimal(step.amount) : NO_BYTES };
    });
}

/** Reason for users why a write that names the lease is refused. */
export function hasEnded(lease: LeaseId): string {
  return `lease ${lease} has expired, was revoked, or never existed`;
}

/** Reason for users why a read or a compaction is refused with `FutureRevision`. */
export function isInFuture(revision: Revision, newest: Revision): string {
  return `revision ${revision} does not exist yet; the newest one is ${newest}`;
}
