import {
  type Lineage,
  type OrderedAnswer,
  type OrderedRequest,
  type ReadOptions,
  stepsIn,
} from './ordered.js';
import type { Context } from './session-context.js';
import { LIMITS } from './limits.js';
import type { Ballot, BucketId, ClientId, Epoch, Key, LogId, Ordinal, Version } from './ids.js';
import { Code, CODES } from './codes.js';
import { isRead, OperationKind } from './operation-kinds.js';
import type { SnapshotAnswer, SnapshotRequest } from './snapshot.js';

/** The numbers are those of `ConditionKind` on the wire. */
export const ConditionKind = {
  None: 0,
  IfAbsent: 1,
  IfVersion: 2,
  /** Only in a `setr`: see `lockOf`. */
  IfHeld: 3,
  /** Only for the single write of a `setr`: the key exists, and only its time to live changes. */
  KeepsValue: 4,
  /**
   * Only for a set of a restore: the key has no intact value. In a causal namespace it counts
   * as written at the clock `ifVersion`, or just after the delete that it replaces.
   */
  IfMissing: 5,
  /** Only for an add: the sum is at least 0. In a `setr` it is an `Add` with that condition. */
  IfNotNegative: 6,
  /** Only in a `setr`: the value is a number to add, and the time to live is that of a new key. */
  Add: 7,
  /** Only in a `setr`: like `IfVersion`, for a key that is not changed. The value is null. */
  Check: 8,
} as const;
export type ConditionKind = (typeof ConditionKind)[keyof typeof ConditionKind];

/** No record has this version, so a write with this condition tests a server without an effect. */
export const NO_SUCH_VERSION = Number.MAX_SAFE_INTEGER;

/** One key of a transaction (`setr`); a null `value` deletes it, unless it is only checked. */
export interface ConditionalWrite {
  readonly key: Key;
  readonly value: Uint8Array | null;
  readonly condition: ConditionKind;
  readonly ifVersion: Version;
  /**
   * Time to live, ms; absent: the default of the namespace, or none with `KeepsValue`. `KEPT_TTL`:
   * the value expires when the one that it replaces would.
   */
  readonly ttlMs?: number;
}

/** The first protocol version with adds and checks in a `setr`. */
export const STEPS_PROTOCOL = 2;
export const BEFORE_STEPS = {
  why:
    'the cluster has not finished its upgrade to kvs 0.2, so it does not support `add`, `check` ' +
    'and `keepTtl` in a transaction, or an update of several keys',
  hint: 'upgrade all servers and view leaders, and run `kvs-client upgrade finalize`',
} as const;

export function isAdd({ condition }: Partial<ConditionalWrite>): boolean {
  return condition === ConditionKind.Add || condition === ConditionKind.IfNotNegative;
}

export function isCheck({ condition }: ConditionalWrite): boolean {
  return condition === ConditionKind.Check;
}

/** True for the steps of a `setr` that need `STEPS_PROTOCOL`. */
export function isAddOrCheck(write: ConditionalWrite): boolean {
  return isAdd(write) || isCheck(write);
}

/** Returns the steps that change their keys. */
export function withoutChecks(steps: readonly ConditionalWrite[]): readonly ConditionalWrite[] {
  return steps.some(isCheck) ? steps.filter((step) => !isCheck(step)) : steps;
}

/** Why a transaction aborts. */
export interface Refusal {
  readonly code: Code;
  readonly detail: string;
  /** The key of the step that cannot be done, if that is the reason. */
  readonly key?: Key;
}

export const KEPT_TTL = LIMITS.ttlMs + 1;
/** `Operation.ttlMs` of a set whose value never expires, whatever the default of its namespace. */
export const NO_TTL = LIMITS.ttlMs + 2;

/**
 * Returns the lock that a `setr` depends on, or null. It is the first write, and changes nothing:
 * the key of a lock in its ordered namespace, with the revision that created the key.
 */
export function lockOf({ writes }: Pick<Operation, 'writes'>): ConditionalWrite | null {
  const first = writes?.[0];
  return first?.condition === ConditionKind.IfHeld ? first : null;
}

/** Returns what a `setr` writes or checks. All of these keys are hashed keys. */
export function changesOf(operation: Pick<Operation, 'writes'>): readonly ConditionalWrite[] {
  const { writes } = operation;
  return (lockOf(operation) === null ? writes : writes?.slice(1)) ?? NO_WRITES;
}

/** What a `getr` reads. */
export interface ReadSet {
  readonly keys: readonly Key[];
  /** Time for which writes of these keys wait, after they disturbed an earlier read; 0: none. */
  readonly holdMs: number;
}

/** Where a write stands in the order of all writes of a causal namespace. */
export interface WriteStamp {
  /** Chosen once by the client, so that all copies of the write are the same: see `Stamp`. */
  readonly clock: number;
  /**
   * True when an earlier attempt may have taken effect. The clock cannot change any more then, so
   * the write is accepted even if a later write has replaced it.
   */
  readonly isFirm: boolean;
}

/**
 * An object of a hot path that its creator is still filling in. The constructor has assigned every
 * field, so all instances have one shape, and no object with options is allocated.
 */
export type Draft<T> = { -readonly [K in keyof T]: T[K] };

/** Request of a client. One class with a fixed shape for every kind. */
export class Operation {
  readonly kind: OperationKind;
  /** First key of a transaction or getr; key that a scan starts after; start of a range. */
  readonly key: Key;
  /** End of the range of a count or clear, without the bytes of the namespace; '': no end. */
  readonly end: Key;
  /** For an add, the number to add: see `decimal.ts`. */
  readonly value: Uint8Array | null;
  readonly condition: ConditionKind;
  readonly ifVersion: Version;
  readonly client: ClientId;
  /** 0 for reads. */
  readonly clientSequence: number;
  readonly resolvedBelow: number;
  /**
   * Epoch of the client's view when it numbered the write; 0 if it has no view. A log that was
   * founded later may have lost the result of an earlier attempt (D4).
   */
  readonly firstEpoch: Epoch;
  /**
   * Numbers of writes of the client that must take effect first (D8). The operation is refused
   * unless the log of its key has them. Only for a write or a get.
   */
  readonly after: readonly number[] | null;
  readonly writes: readonly ConditionalWrite[] | null;
  /** Set for a scan, count, clear, snapshot or follow; otherwise it follows from the key. */
  readonly bucket: BucketId;
  /** Largest number of records that a scan returns. */
  readonly limit: number;
  /** Newest bucket epoch the sender knows; 0 when none. */
  readonly bucketEpoch: Epoch;
  /** Time for which the sender still waits, in ms. */
  readonly timeoutMs: number;
  readonly hops: number;
  readonly reads: ReadSet | null;
  /** Set for keys in a namespace. In a strong one, only the epoch of the client's view counts. */
  readonly context: Context | null;
  /**
   * Time to live of the value; 0: the default of the namespace, or none for an expire. An add uses
   * it only if the key does not exist.
   */
  readonly ttlMs: number;
  /** The clock of a causal write; null: the server that takes the write chooses it. */
  readonly stamp: WriteStamp | null;
  readonly snapshot: SnapshotRequest | null;
  /** Beginning of the stored keys that a scan returns. */
  readonly prefix: Key;
  /**
   * Name of the client for which the sender carries this out; '' if it is a server's own
   * operation, or the cluster has no certificates.
   */
  readonly identity: string;
  /** Set for an ordered namespace, and for a follow. Its stored keys begin with `key`. */
  readonly ordered: OrderedRequest | null;
  /**
   * The scan reads backwards: the records before `key`, or from the end if `key` is not after
   * `prefix`.
   */
  readonly isReverse: boolean;
  /** The scan or get returns empty values. */
  readonly keysOnly: boolean;
  /**
   * The get of an update that waits behind the other updates of its key: see `UpdateTurns`. Or a
   * `setr` whose client wants to know that it waits for other ones: see `stillQueued`. Or a read of
   * several keys that reserves them for its `ticket`.
   */
  readonly isQueued: boolean;
  /** The age of the update that this read is for: see `UpdateReservations`. 0: none. */
  readonly ticket: number;

  private constructor(kind: OperationKind, key: Key) {
    this.kind = kind;
    this.key = key;
    this.end = '';
    this.value = null;
    this.condition = ConditionKind.None;
    this.ifVersion = 0;
    this.client = '';
    this.clientSequence = 0;
    this.resolvedBelow = 0;
    this.firstEpoch = 0;
    this.after = null;
    this.writes = null;
    this.bucket = 0;
    this.limit = 0;
    this.bucketEpoch = 0;
    this.timeoutMs = 0;
    this.hops = 0;
    this.reads = null;
    this.context = null;
    this.ttlMs = 0;
    this.stamp = null;
    this.snapshot = null;
    this.prefix = '';
    this.identity = '';
    this.ordered = null;
    this.isReverse = false;
    this.keysOnly = false;
    this.isQueued = false;
    this.ticket = 0;
  }

  /** Returns an operation whose other fields are empty, for the caller to assign. */
  static draft(kind: OperationKind, key: Key): Draft<Operation> {
    return new Operation(kind, key);
  }

  /** Like `draft`, outside of hot paths. Fields that are left out are empty. */
  static of(fields: Pick<Operation, 'kind' | 'key'> & Partial<Operation>): Operation {
    return Object.assign(new Operation(fields.kind, fields.key), fields);
  }
}

/** Copies an operation with the fields that an attempt or a forward changes. */
export function readdressed(
  operation: Operation,
  bucketEpoch: Epoch,
  timeoutMs: number,
  hops: number,
  stamp = operation.stamp,
): Operation {
  const draft = Operation.draft(operation.kind, operation.key);
  draft.end = operation.end;
  draft.value = operation.value;
  draft.condition = operation.condition;
  draft.ifVersion = operation.ifVersion;
  draft.client = operation.client;
  draft.clientSequence = operation.clientSequence;
  draft.resolvedBelow = operation.resolvedBelow;
  draft.firstEpoch = operation.firstEpoch;
  draft.after = operation.after;
  draft.writes = operation.writes;
  draft.bucket = operation.bucket;
  draft.limit = operation.limit;
  draft.bucketEpoch = bucketEpoch;
  draft.timeoutMs = timeoutMs;
  draft.hops = hops;
  draft.reads = operation.reads;
  draft.context = operation.context;
  draft.ttlMs = operation.ttlMs;
  draft.stamp = stamp;
  draft.snapshot = operation.snapshot;
  draft.prefix = operation.prefix;
  draft.identity = operation.identity;
  draft.ordered = operation.ordered;
  draft.isReverse = operation.isReverse;
  draft.keysOnly = operation.keysOnly;
  draft.isQueued = operation.isQueued;
  draft.ticket = operation.ticket;
  return draft;
}

/** Copies a write with another stamp. */
export function stamped(operation: Operation, stamp: WriteStamp | null): Operation {
  const { bucketEpoch, timeoutMs, hops } = operation;
  return readdressed(operation, bucketEpoch, timeoutMs, hops, stamp);
}

/** True when the operation logs a stored value again, with another time to live. */
export function keepsValue({ kind, writes, ordered }: Operation): boolean {
  if (writes !== null) return writes.at(-1)?.condition === ConditionKind.KeepsValue;
  if (ordered?.type !== 'transact') return kind === OperationKind.Expire;
  return stepsIn(ordered).some(
    (step) => step.type === 'expire' || (step.type === 'put' && step.keepsValue === true),
  );
}

/** True when the operation changes data, so that its outcome may be unknown. */
export function isWrite({ kind }: Operation): boolean {
  return !isRead(kind);
}

/** True when the operation waits for a change, unless there is one already. */
export function isLongPoll({ ordered }: Operation): boolean {
  return ordered !== null && 'waitMs' in ordered && ordered.waitMs > 0;
}

/** True for the requests of leases, watches and holds, which expire or fall behind if they wait. */
export function keepsAlive({ ordered }: Operation): boolean {
  if (ordered === null) return false;
  if (ordered.type === 'read') return isHold(ordered.options);
  return 'waitMs' in ordered || ordered.type === 'renew' || ordered.type === 'grant';
}

/** True for a read that only renews a hold of the history. */
export function isHold({ keysOnly, holdsHistory }: ReadOptions): boolean {
  return keysOnly && holdsHistory === true;
}

/** Keys that the operation names. */
export function keysOf({ key, writes, reads }: Operation): readonly Key[] {
  if (writes === null && reads === null) return [key];
  return [key, ...(writes ?? []).map((write) => write.key), ...(reads?.keys ?? [])];
}

export interface StoredRecord {
  readonly key: Key;
  readonly value: Uint8Array;
  readonly version: Version;
}

/** A record in an answer. */
export interface AnsweredRecord extends StoredRecord {
  /** Remaining lifetime in ms, if a scan returns a record that expires. */
  readonly ttlMs?: number;
}

/** Bytes of keys and values. */
export function sizeOf(
  records: readonly { readonly key: Key; readonly value: Uint8Array | null }[],
): number {
  return records.reduce((sum, { key, value }) => sum + key.length + (value?.length ?? 0), 0);
}

export const NO_RECORDS: readonly AnsweredRecord[] = [];
export const NO_SUMS: readonly number[] = [];
/** Why a write under a lock is refused. */
export const LOCK_LOST = 'the lock was lost, so nothing was written';
/** Why an operation is refused that names earlier writes in `after`. */
export const OUT_OF_ORDER =
  "this call was not run, because this client's earlier write to the same key has not taken effect";
const NO_WRITES: readonly ConditionalWrite[] = [];

/** The server that answers an operation. */
interface Responder {
  readonly self: Ordinal;
  readonly view: { readonly epoch: Epoch };
}

/** The answer to one operation. One class with a fixed shape. */
export class Result {
  readonly code: Code;
  /** True when the key of a read exists, or the key of a delete or expire existed. */
  readonly found: boolean;
  /** The value that was read, or the sum of an add. */
  readonly value: Uint8Array | null;
  /**
   * Version of the record: a revision in an ordered namespace, a clock in a causal one. A refusal
   * names the version that caused it, such as the oldest revision left for `Code.Compacted`, or the
   * number of a write that is below the floor of its client.
   */
  readonly version: Version;
  /** Version that a write replaced; 0 when there was none. */
  readonly previous: Version;
  /** Epoch of the answering server's view. */
  readonly epoch: Epoch;
  readonly bucket: BucketId;
  /** Server that holds the key; in a refusal the server that is believed to hold it. */
  readonly server: Ordinal;
  readonly detail: string;
  /** In the refusal of a transaction, the key of its `Refusal`: see `namingKey`. */
  readonly records: readonly AnsweredRecord[];
  readonly more: boolean;
  /** The key after which the next page begins, unless that is the last record's; otherwise ''. */
  readonly passed: Key;
  /** Buckets that took part in a transaction or getr. */
  readonly participants: number;
  /** What the session has seen after this operation, in a causal namespace. */
  readonly context: Context | null;
  /** The answer to a request to an ordered namespace. */
  readonly ordered: OrderedAnswer | null;
  /** Set for a value that was read in an ordered namespace. */
  readonly lineage: Lineage | null;
  /** Number of records of a count, or of existing keys that a clear or a `setr` deleted. */
  readonly count: number;
  /** Remaining time to live of the key of a get or add, ms; 0: unlimited. */
  readonly ttlMs: number;
  /** The sum of each add of a `setr`, in the order of its steps. */
  readonly sums: readonly number[];
  readonly snapshot: SnapshotAnswer | null;
  /** The log of a `ScanLog`, a clear or a step of a snapshot. */
  readonly log: LogId;
  /** Set for a getr in one log. They change if an absent key may have: see `SnapshotReads`. */
  readonly ballot: Ballot;
  readonly deletes: number;

  private constructor(code: Code) {
    this.code = code;
    this.found = false;
    this.value = null;
    this.version = 0;
    this.previous = 0;
    this.epoch = 0;
    this.bucket = 0;
    this.server = 0;
    this.detail = '';
    this.records = NO_RECORDS;
    this.more = false;
    this.passed = '';
    this.participants = 0;
    this.context = null;
    this.ordered = null;
    this.lineage = null;
    this.count = 0;
    this.ttlMs = 0;
    this.sums = NO_SUMS;
    this.snapshot = null;
    this.log = 0;
    this.ballot = 0;
    this.deletes = 0;
  }

  /** Returns a result whose other fields are empty, for the caller to assign. */
  static draft(code: Code): Draft<Result> {
    return new Result(code);
  }

  /** Like `draft`, outside of hot paths. Fields that are left out are empty. */
  static of(fields: Pick<Result, 'code'> & Partial<Result>): Result {
    return Object.assign(new Result(fields.code), fields);
  }

  /** Returns the answer of a server, without data. */
  static from({ view, self }: Responder, bucket: BucketId, code: Code = Code.Ok): Draft<Result> {
    const result = Result.draft(code);
    result.epoch = view.epoch;
    result.bucket = bucket;
    result.server = self;
    return result;
  }

  /** Returns the answer to a transaction that aborts. The key has no prefix of a namespace. */
  static aborted(
    server: Responder,
    bucket: BucketId,
    { code, detail, key }: Refusal,
  ): Draft<Result> {
    const result = Result.from(server, bucket, code);
    result.detail = detail;
    if (key !== undefined) result.records = namingKey(key);
    return result;
  }

  /** Returns the answer of a server that has found what was requested. */
  static read(
    server: Responder,
    bucket: BucketId,
    value: Uint8Array | null,
    version: Version,
  ): Draft<Result> {
    const result = Result.from(server, bucket);
    result.found = true;
    result.value = value;
    result.version = version;
    return result;
  }

  /** Returns the answer of a server to a scan or a getr. */
  static page(
    server: Responder,
    bucket: BucketId,
    records: readonly AnsweredRecord[],
  ): Draft<Result> {
    const result = Result.read(server, bucket, null, 0);
    result.records = records;
    return result;
  }
}

/** Makes the answer to a refused operation; `from`: what is known of the refusing server. */
export function refused(
  code: Code,
  detail: string,
  from: Partial<Pick<Result, 'epoch' | 'bucket' | 'server' | 'version'>> = {},
): Result {
  const { epoch = 0, bucket = 0, server = 0, version = 0 } = from;
  const result = Result.draft(code);
  result.version = version;
  result.epoch = epoch;
  result.bucket = bucket;
  result.server = server;
  result.detail = detail;
  return result;
}

/** Returns the `records` of a refusal because of a key, which has no prefix of a namespace. */
export function namingKey(key: Key): readonly AnsweredRecord[] {
  return [{ key, value: new Uint8Array(0), version: 0 }];
}

/**
 * True when the primary recorded the refusal under the request's number before it answered. Such a
 * refusal holds for every attempt (D3, D4).
 */
export function isRecordedAbort(operation: Operation, { code, participants }: Result): boolean {
  const { Conflict, ConditionNotMet, LeaseEnded, LockLost } = Code;
  const type = operation.ordered?.type;
  if (type === 'grant') return code === Code.LeaseExists;
  if (type === 'revoke') return code === LeaseEnded;
  if (type === 'compact') return code === Code.Compacted || code === Code.FutureRevision;
  const aborted =
    code === Conflict || code === ConditionNotMet || code === LockLost || code === LeaseEnded;
  // Only the answer from a logged decision counts participants, whatever the reason of the abort.
  return (aborted || participants > 0) && operation.kind === OperationKind.SetR;
}

/**
 * Returns the answer to an operation of which an earlier attempt may have taken effect, or may
 * still. A refusal proves "no effect" for its own attempt only, so the outcome is unknown (D4).
 */
export function afterUncertainty(operation: Operation, result: Result): Result {
  if (!isWrite(operation) || !CODES[result.code].noEffect) return result;
  if (isRecordedAbort(operation, result)) return result;
  const { code, epoch, bucket, server } = result;
  // A lease is deleted with its namespace, whatever the earlier attempt did.
  const isGone = code === Code.WrongNamespace || code === Code.WrongCluster;
  if (isGone && operation.ordered?.type === 'revoke') return result;
  const detail = `an earlier attempt may have taken effect; last error: ${result.detail}`;
  return refused(Code.OutcomeUnknown, detail, { epoch, bucket, server });
}
