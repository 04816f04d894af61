import { KvsError } from '../../runtime/kvs-error.js';
import { STATUS } from '../../transport/grpc/call-error.js';
import { serviceErrorOf } from '../gateway/requests.js';

/** A refusal as a client of etcd receives it. It has the shape of a gRPC error. */
export class EtcdError extends Error {
  override readonly name = 'EtcdError';

  constructor(
    /** One of `STATUS`. */
    readonly code: number,
    readonly details: string,
  ) {
    super(details);
  }
}

function known(code: keyof typeof STATUS, text: string): EtcdError {
  return new EtcdError(STATUS[code], `etcdserver: ${text}`);
}

/** Clients compare these texts, so they must be exactly etcd's, without a hint. */
export const ERRORS = {
  emptyKey: known('INVALID_ARGUMENT', 'key is not provided'),
  keyNotFound: known('INVALID_ARGUMENT', 'key not found'),
  valueProvided: known('INVALID_ARGUMENT', 'value is provided'),
  leaseProvided: known('INVALID_ARGUMENT', 'lease is provided'),
  tooManyOperations: known('INVALID_ARGUMENT', 'too many operations in txn request'),
  duplicateKey: known('INVALID_ARGUMENT', 'duplicate key given in txn request'),
  invalidSort: known('INVALID_ARGUMENT', 'invalid sort option'),
  tooLarge: known('INVALID_ARGUMENT', 'request is too large'),
  compacted: known('OUT_OF_RANGE', 'mvcc: required revision has been compacted'),
  futureRevision: known('OUT_OF_RANGE', 'mvcc: required revision is a future revision'),
  noSpace: known('RESOURCE_EXHAUSTED', 'mvcc: database space exceeded'),
  tooManyRequests: known('RESOURCE_EXHAUSTED', 'too many requests'),
  leaseNotFound: known('NOT_FOUND', 'requested lease not found'),
  leaseExists: known('FAILED_PRECONDITION', 'lease already exists'),
  leaseTooLong: known('OUT_OF_RANGE', 'too large lease TTL'),
  noUser: known('INVALID_ARGUMENT', 'user name is empty'),
  invalidToken: known('UNAUTHENTICATED', 'invalid auth token'),
  wrongPassword: known('INVALID_ARGUMENT', 'authentication failed, invalid user ID or password'),
  noAuthentication: known('FAILED_PRECONDITION', 'authentication is not enabled'),
  permissionDenied: known('PERMISSION_DENIED', 'permission denied'),
  noLeader: known('UNAVAILABLE', 'no leader'),
  timedOut: known('UNAVAILABLE', 'request timed out'),
  stopped: known('UNAVAILABLE', 'server stopped'),
  corrupt: known('DATA_LOSS', 'corrupt cluster'),
  cancelled: new EtcdError(STATUS.CANCELLED, 'context canceled'),
} as const;

/** By the name of a code of kvs. Other refusals keep their own status, text and hint. */
const OF_CODE: Readonly<Record<string, EtcdError>> = {
  COMPACTED: ERRORS.compacted,
  FUTURE_REVISION: ERRORS.futureRevision,
  KEY_NOT_FOUND: ERRORS.keyNotFound,
  DUPLICATE_KEY: ERRORS.duplicateKey,
  TOO_MANY_STEPS: ERRORS.tooManyOperations,
  LEASE_ENDED: ERRORS.leaseNotFound,
  LEASE_EXISTS: ERRORS.leaseExists,
  DISK_FULL: ERRORS.noSpace,
  QUOTA_EXCEEDED: ERRORS.noSpace,
  OVERLOADED: ERRORS.tooManyRequests,
  NOT_ALLOWED: ERRORS.permissionDenied,
  DAMAGED: ERRORS.corrupt,
};

/** Returns what the client receives for anything that a handler has thrown. */
export function etcdErrorOf(error: unknown): EtcdError {
  if (error instanceof EtcdError) return error;
  if (error instanceof KvsError) {
    // The gateway has retried until the timeout. Clients assume that such a write may take effect.
    const found = OF_CODE[error.code] ?? (error.retryable ? ERRORS.timedOut : undefined);
    if (found !== undefined) return found;
  }
  const { code = STATUS.INTERNAL, details } = serviceErrorOf(error);
  return new EtcdError(code, `kvs: ${details}`);
}

/** Returns a refusal that etcd does not have. */
export function ownError(code: keyof typeof STATUS, why: string, hint: string): EtcdError {
  return new EtcdError(STATUS[code], `kvs: ${why}; ${hint}`);
}
