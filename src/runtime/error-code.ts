/** The stable name of a failure, for programs. */
export type ErrorCode = CallErrorCode | AdminErrorCode | ProcessErrorCode;

/** Failures of `connect`, and of calls on keys, locks and leases. */
export type CallErrorCode =
  /** The `signal` of the call was aborted. `cause` is its reason. */
  | 'ABORTED'
  /** The write took effect, but its result is not known any more. */
  | 'ALREADY_RESOLVED'
  /** The value is not a whole number, or the sum would be beyond ±(2^53 − 1). */
  | 'CANNOT_ADD'
  /** The certificates or the key cannot be used. */
  | 'CERTIFICATES'
  /** The client is closed. */
  | 'CLOSED'
  /** The history does not go back that far. */
  | 'COMPACTED'
  /** The key does not satisfy `ifVersion` or `ifAbsent`. */
  | 'CONDITION_NOT_MET'
  /** Other writes of the same keys interfered until the timeout. */
  | 'CONFLICT'
  /** The only copy of a record is damaged. */
  | 'DAMAGED'
  /** A server has no free space. Reads and deletes continue. */
  | 'DISK_FULL'
  /** An argument is wrong, or the namespace does not exist or is of another kind. */
  | 'INVALID'
  /** The lease was not renewed in time, or was revoked. */
  | 'LEASE_ENDED'
  /** A write `under` a lock was refused, because the lock is lost. */
  | 'LOCK_LOST'
  /** The lock was not free in time. */
  | 'LOCK_TIMEOUT'
  /** The user lacks a permission. */
  | 'NOT_ALLOWED'
  /** Too few copies are in sync to accept writes. */
  | 'NOT_ENOUGH_REPLICAS'
  /** No answer arrived in time, and the write may have taken effect. */
  | 'OUTCOME_UNKNOWN'
  /** A shared resource, or the user's share of it, was full until the timeout. */
  | 'OVERLOADED'
  /** A key, a value or a list exceeds a limit. */
  | 'TOO_LARGE'
  /** The certificate or the token is not valid. */
  | 'UNAUTHENTICATED'
  /** The servers cannot be reached. */
  | 'UNAVAILABLE'
  /** A stored value is not the text or the JSON that the handle expects. */
  | 'UNDECODABLE'
  /** The cluster was replaced, or a token, cursor or lock is of another one. */
  | 'WRONG_CLUSTER'
  /** The namespace was deleted, or a token, cursor or lock is of another one. */
  | 'WRONG_NAMESPACE';

/** Refusals of administrative commands. The message has the details. */
export type AdminErrorCode =
  | 'ALWAYS_ADMIN'
  | 'AMBIGUOUS'
  | 'BAD_EXPIRY'
  | 'BAD_MODE'
  | 'BAD_NAME'
  | 'BAD_PREFIX'
  | 'BAD_REPLICAS'
  | 'BAD_TTL'
  | 'DATA_LOSS'
  | 'EXISTS'
  | 'LAST_SHARD'
  | 'NOT_FOUND'
  | 'NOT_LEADER'
  | 'NOT_WITH_SHARDS'
  | 'NOT_YET_KNOWN'
  | 'NO_RIGHT'
  | 'NO_SERVERS'
  | 'NO_SHARDS'
  | 'SERVER_IS_GIVEN_UP'
  | 'SERVER_IS_REPLACED'
  | 'SERVER_IS_UP'
  | 'TOO_EARLY'
  | 'TOO_FEW_SERVERS'
  | 'TOO_MANY'
  | 'TOO_MANY_BUCKETS'
  | 'TOO_MANY_SERVERS'
  | 'UNKNOWN_SERVER'
  | 'UNKNOWN_SHARD'
  | 'VIEW_STORE_FULL';

/** Reasons why a server or a view leader cannot start or continue. */
export type ProcessErrorCode =
  | 'ADDRESS_IN_USE'
  | 'EXHAUSTED'
  | 'FAILED'
  | 'FOREIGN_CLUSTER'
  | 'INSECURE'
  | 'IN_USE'
  | 'MOVE_REFUSED'
  | 'NOTHING_TO_RECOVER'
  | 'NOT_A_DATA_DIRECTORY'
  | 'NOT_STANDALONE'
  | 'NO_ACCESS'
  | 'UNSUPPORTED'
  | 'VIEW_LOST'
  | 'VIEW_MOVED'
  | 'VIEW_STORE_UNAVAILABLE';

/** Whether a failed call can have had an effect. */
export type FailureOutcome = 'not-done' | 'unknown';
