import type { RefusalCode } from './refusal-codes.js';

/** Every answer code an operation can have. The numbers are those of `ResultCode` on the wire. */
export const Code = {
  Ok: 1,
  ConditionNotMet: 2,
  Conflict: 3,
  NotPrimary: 4,
  StaleEpoch: 5,
  Unavailable: 6,
  OutcomeUnknown: 7,
  NotEnoughReplicas: 8,
  Invalid: 9,
  TooLarge: 10,
  Overloaded: 11,
  AlreadyResolved: 12,
  Damaged: 13,
  DiskFull: 14,
  NotAllowed: 15,
  CannotAdd: 16,
  Compacted: 17,
  LockLost: 18,
  KeyNotFound: 19,
  DuplicateKey: 20,
  TooManySteps: 21,
  LeaseEnded: 30,
  LeaseExists: 31,
  FutureRevision: 32,
  QuotaExceeded: 40,
  WrongCluster: 45,
  WrongNamespace: 46,
  IncompatibleBuild: 47,
  StaleClock: 60,
} as const;

export type Code = (typeof Code)[keyof typeof Code];

/** The properties of a code. All layers use this one table. */
export interface CodeRow {
  /** Stable name, as in JSON output and error lines. */
  readonly name: RefusalCode | 'OK';
  /** gRPC status number. */
  readonly grpcStatus: number;
  /** Exit code of the command line. */
  readonly exitCode: number;
  /** True if a client may send the same request again, with the same request number. */
  readonly retryable: boolean;
  /** True if this code proves that the refused attempt changed nothing. */
  readonly noEffect: boolean;
  /** Advice for the user, shown with the error. */
  readonly hint: string;
}

const GRPC = {
  ok: 0,
  unknown: 2,
  invalidArgument: 3,
  alreadyExists: 6,
  permissionDenied: 7,
  outOfRange: 11,
  resourceExhausted: 8,
  failedPrecondition: 9,
  aborted: 10,
  unavailable: 14,
  dataLoss: 15,
} as const;

function row(
  name: RefusalCode | 'OK',
  grpcStatus: number,
  exitCode: number,
  retryable: boolean,
  noEffect: boolean,
  hint: string,
): CodeRow {
  return { name, grpcStatus, exitCode, retryable, noEffect, hint };
}

/** Code → gRPC status, exit code, whether to retry, whether anything can have changed, hint. */
export const CODES: Readonly<Record<Code, CodeRow>> = {
  [Code.Ok]: row('OK', GRPC.ok, 0, false, false, ''),
  [Code.ConditionNotMet]: row(
    'CONDITION_NOT_MET',
    GRPC.failedPrecondition,
    4,
    false,
    true,
    'read the key again, and retry if the write still applies',
  ),
  [Code.Conflict]: row(
    'CONFLICT',
    GRPC.aborted,
    4,
    false,
    true,
    'another transaction has locked one of the keys; try again',
  ),
  [Code.NotPrimary]: row(
    'NOT_PRIMARY',
    GRPC.unavailable,
    5,
    true,
    true,
    "refresh the cluster view, and send the request to the key's primary server",
  ),
  [Code.StaleEpoch]: row(
    'STALE_EPOCH',
    GRPC.unavailable,
    5,
    false,
    true,
    'check whether an earlier attempt took effect; if not, send the request as a new write',
  ),
  [Code.Unavailable]: row(
    'UNAVAILABLE',
    GRPC.unavailable,
    5,
    true,
    true,
    'try again; `kvs-client status` shows what is missing',
  ),
  [Code.OutcomeUnknown]: row(
    'OUTCOME_UNKNOWN',
    GRPC.unknown,
    6,
    true,
    false,
    'read the key to learn whether the write took effect',
  ),
  [Code.NotEnoughReplicas]: row(
    'NOT_ENOUGH_REPLICAS',
    GRPC.unavailable,
    5,
    true,
    true,
    'start the missing servers again; `kvs-client status` names them',
  ),
  [Code.Invalid]: row('INVALID', GRPC.invalidArgument, 2, false, true, 'correct the request'),
  [Code.TooLarge]: row(
    'TOO_LARGE',
    GRPC.invalidArgument,
    1,
    false,
    true,
    'store less under one key, or split it over several',
  ),
  [Code.Overloaded]: row(
    'OVERLOADED',
    GRPC.resourceExhausted,
    5,
    true,
    true,
    'slow down and try again',
  ),
  [Code.AlreadyResolved]: row(
    'ALREADY_RESOLVED',
    GRPC.failedPrecondition,
    1,
    false,
    true,
    'use a new request number for a new write',
  ),
  [Code.Damaged]: row(
    'DAMAGED',
    GRPC.dataLoss,
    1,
    false,
    true,
    'start all servers, as one may have an intact copy; otherwise overwrite or delete the key, ' +
      'or restore it: `kvs-client restore FILE --existing keep`; for ordered namespaces, see ' +
      '"Lost keys" in docs/troubleshooting.md',
  ),
  [Code.DiskFull]: row(
    'DISK_FULL',
    GRPC.resourceExhausted,
    5,
    false,
    true,
    'delete records, or free up space on the full disk; reads and deletes continue',
  ),
  [Code.QuotaExceeded]: row(
    'QUOTA_EXCEEDED',
    GRPC.resourceExhausted,
    1,
    false,
    true,
    'delete keys in the namespace, or raise its quota: `kvs-client namespace set NAME ' +
      '--max-size SIZE`',
  ),
  [Code.Compacted]: row(
    'COMPACTED',
    GRPC.outOfRange,
    1,
    false,
    true,
    'read the current values instead; restart a watch from a snapshot of the current values',
  ),
  [Code.LockLost]: row(
    'LOCK_LOST',
    GRPC.failedPrecondition,
    4,
    false,
    true,
    'stop the work that needs the lock, and acquire it again',
  ),
  [Code.LeaseEnded]: row(
    'LEASE_ENDED',
    GRPC.failedPrecondition,
    4,
    false,
    true,
    'stop the work that needs the lease, and acquire a new one',
  ),
  [Code.KeyNotFound]: row(
    'KEY_NOT_FOUND',
    GRPC.failedPrecondition,
    4,
    false,
    true,
    'write the key with a value, or add the condition that it exists',
  ),
  [Code.DuplicateKey]: row(
    'DUPLICATE_KEY',
    GRPC.invalidArgument,
    2,
    false,
    true,
    'write each key at most once in each branch of the transaction',
  ),
  [Code.TooManySteps]: row(
    'TOO_MANY_STEPS',
    GRPC.invalidArgument,
    1,
    false,
    true,
    'split the transaction into several',
  ),
  [Code.LeaseExists]: row(
    'LEASE_EXISTS',
    GRPC.alreadyExists,
    4,
    false,
    true,
    'choose another id, or renew that lease',
  ),
  [Code.FutureRevision]: row(
    'FUTURE_REVISION',
    GRPC.outOfRange,
    1,
    false,
    true,
    'use a revision that exists; if the namespace was deleted and created again, its revisions ' +
      'have restarted',
  ),
  [Code.WrongCluster]: row(
    'WRONG_CLUSTER',
    GRPC.failedPrecondition,
    1,
    false,
    true,
    'correct the addresses, or connect again if the cluster was replaced on purpose',
  ),
  [Code.WrongNamespace]: row(
    'WRONG_NAMESPACE',
    GRPC.failedPrecondition,
    1,
    false,
    true,
    'open the namespace again by its name; `kvs-client namespace list` shows those that exist',
  ),
  [Code.IncompatibleBuild]: row(
    'INCOMPATIBLE_BUILD',
    GRPC.failedPrecondition,
    1,
    false,
    true,
    'use versions of kvs that are at most one minor version apart, such as 0.1 and 0.2',
  ),
  [Code.NotAllowed]: row(
    'NOT_ALLOWED',
    GRPC.permissionDenied,
    7,
    false,
    true,
    'ask an administrator to give you the permission with `kvs-client user grant`',
  ),
  [Code.CannotAdd]: row(
    'CANNOT_ADD',
    GRPC.failedPrecondition,
    1,
    false,
    true,
    'set the key to a whole number, or delete it to count from 0',
  ),
  [Code.StaleClock]: row(
    'STALE_CLOCK',
    GRPC.unavailable,
    5,
    true,
    true,
    'try again with a timestamp later than the version in the answer',
  ),
};
