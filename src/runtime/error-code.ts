import type {
  AdminErrorCode,
  CallErrorCode,
  ProtocolErrorCode,
} from '../core/common/refusal-codes.js';

/** The stable name of a failure, for programs. */
export type ErrorCode =
  | CallErrorCode
  | AdminErrorCode
  | ProtocolErrorCode
  | ProcessErrorCode
  | BackupErrorCode
  | CommandErrorCode;

/** Reasons why a server or a view leader cannot start or continue. */
export type ProcessErrorCode =
  /** Another process listens on the address. */
  | 'ADDRESS_IN_USE'
  /** The data directory has reached the limit of times that it can be opened. */
  | 'EXHAUSTED'
  /** The disk or the process has failed. The message has the cause. */
  | 'FAILED'
  /** Other machines could reach a port that has no certificates. */
  | 'INSECURE'
  /** Another process has the data directory open. */
  | 'IN_USE'
  /** The view was not moved to another view store. */
  | 'MOVE_REFUSED'
  /** `--recover` was given, but the view store has a view. */
  | 'NOTHING_TO_RECOVER'
  /** The directory contains other files. */
  | 'NOT_A_DATA_DIRECTORY'
  /** The data has keys from a build without hash tags, and needs `kvs-server --migrate`. */
  | 'NOT_MIGRATED'
  /** The store has grown into a cluster, or a part of its directory is missing. */
  | 'NOT_STANDALONE'
  /** A directory or a file cannot be read or written. */
  | 'NO_ACCESS'
  /** The package has no storage engine for this machine, and it cannot be compiled. */
  | 'NO_ENGINE'
  /** The data was written by a version of kvs with another format. */
  | 'UNKNOWN_FORMAT'
  /** A server cannot run on this platform, which is Windows. */
  | 'UNSUPPORTED'
  /** The view has moved to another view store. */
  | 'VIEW_MOVED'
  /** The view store cannot be used. */
  | `VIEW_STORE_${StoreProblem}`;

/** Why etcd or Kubernetes cannot be used. Only `UNAVAILABLE` can resolve without an operator. */
export type StoreProblem =
  | 'UNAVAILABLE'
  | 'SETTINGS'
  | 'CERTIFICATE'
  | 'LOGIN'
  | 'DENIED'
  | 'INSECURE'
  | 'FULL'
  | 'TOO_LARGE'
  | 'COMPACTED'
  | 'FOREIGN';

/** Failures of the target of a backup. */
export type BackupErrorCode =
  /** The file cannot be written, for another reason than the following ones. */
  | 'FILE'
  /** The file exists, and was not replaced. */
  | 'FILE_EXISTS'
  /** The directory does not exist. */
  | 'FILE_NOT_FOUND'
  /** The path is a directory. */
  | 'NOT_A_FILE'
  /** S3 has refused the credentials, or there are none. */
  | 'S3_DENIED'
  /** S3 has refused a request. */
  | 'S3_REFUSED'
  /** S3 does not answer. */
  | 'S3_UNAVAILABLE';

/** Failures that the command lines detect. */
export type CommandErrorCode =
  /** The file is not a backup, or is damaged. */
  | 'BAD_BACKUP'
  /** The file cannot be imported. */
  | 'BAD_FILE'
  /** Another command has undone the move for which this one waited. */
  | 'CANCELLED'
  /** A command that `kvs-client` has started has failed. */
  | 'COMMAND_FAILED'
  /** A bug in kvs. */
  | 'INTERNAL'
  /** The namespace does not fit the data that is to be restored or imported. */
  | 'NAMESPACE'
  /** The target has data already. */
  | 'NOT_EMPTY'
  /** The file lacks the named column. */
  | 'NO_COLUMN'
  /** The program that was to be started does not exist. */
  | 'NO_PROGRAM'
  /** The view leader does not report the state of a move. */
  | 'OLD_LEADER'
  /** The output could not be written. */
  | 'OUTPUT'
  /** The command line is wrong. */
  | 'USAGE'
  /** The source of `import-etcd` cannot be used. */
  | `ETCD_${StoreProblem}`;

/** Whether a failed call can have had an effect. */
export type FailureOutcome = 'not-done' | 'unknown';
