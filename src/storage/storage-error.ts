import { types } from 'node:util';

/**
 * - IN_USE: another process has the directory open
 * - NOT_A_DATA_DIRECTORY: the path is a file, or a directory of something else
 * - NO_ACCESS: the file system refuses to read or write there
 * - DAMAGED: what is on the disk is not what was written (D7)
 * - EXHAUSTED: the directory was opened more often than a ballot can count
 * - NO_ENGINE: no binary of LevelDB loads, and none can be compiled
 * - UNSUPPORTED: this platform cannot make files durable
 * - FAILED: a write, flush or read failed; the process must not continue
 */
export type StorageErrorCode =
  | 'IN_USE'
  | 'NOT_A_DATA_DIRECTORY'
  | 'NO_ACCESS'
  | 'DAMAGED'
  | 'EXHAUSTED'
  | 'NO_ENGINE'
  | 'UNSUPPORTED'
  | 'FAILED';

/** An error of the storage. Its message states the cause, what was kept, and what to do (U1). */
export class StorageError extends Error {
  override readonly name = 'StorageError';

  constructor(
    readonly code: StorageErrorCode,
    message: string,
    options?: ErrorOptions,
  ) {
    super(message, options);
  }
}

/** Returns the error for a data directory that cannot be used. `what`: whole sentences. */
export function damaged(what: string, cause?: unknown): StorageError {
  const remedy =
    'If other servers have this data, start the server with --if-damaged replace: it sets the ' +
    'damaged files aside, and copies the data from those servers. Otherwise restore a backup.';
  return new StorageError('DAMAGED', `${what} ${remedy}`, { cause });
}

/** Returns a failed system call on the directory `path` as a StorageError; other errors as is. */
export function typed(error: unknown, path: string): unknown {
  const cause = toError(error);
  if (!('syscall' in cause)) return error;
  const failure = `${path} cannot be used: ${cause.message}.`;
  if (systemCode(cause) === 'EIO') return damaged(`${failure} Check the disk.`, cause);
  return new StorageError('FAILED', `${failure} ${remedyFor(cause)}`, { cause });
}

/**
 * Returns a failure of the open engine as a StorageError; other errors as is. It is not noted as
 * damage, because it may pass: see `suspectTables`.
 */
export function typedEngineError(error: Error): Error {
  const cause = systemCode(error) === 'FAILED' ? toError(error.cause ?? error) : error;
  if (systemCode(cause) === 'LEVEL_CORRUPTION') {
    const message =
      `The storage engine has read a damaged block, which was not served: ${cause.message}. ` +
      'Check the disk, and start the server again: it then checks its data files, and the option ' +
      '--if-damaged decides what happens to damaged ones.';
    return new StorageError('DAMAGED', message, { cause });
  }
  // A synchronous read has no code for it.
  if (!error.message.startsWith('IO error: ')) return error;
  const message = `The storage engine has failed: ${error.message}. ${remedyFor(error)}`;
  return new StorageError('FAILED', message, { cause: error });
}

/** Returns the error text for a stored row that does not match its checksum (D7). */
export function damageOf(what: string): string {
  return `${what} does not match its checksum; it was not served and nothing was changed`;
}

/** Returns the system's code of a failed call, such as ENOENT; '' if it has none. */
export function systemCode(error: unknown): string {
  if (typeof error === 'object' && error !== null && 'code' in error) return String(error.code);
  return '';
}

/**
 * True if the engine reports lost or changed bytes. After other failures the data may be intact.
 * The engine has one code for all failed system calls, so only its text has the cause.
 */
export function isDamage({ message }: Error): boolean {
  return /^Corruption|does not exist|No such file|Input\/output error/.test(message);
}

/** Remedies by the system's text, because the engine gives no code. */
const REMEDIES: readonly (readonly [RegExp, string])[] = [
  [/too many open files/i, 'Raise the limit of open files (`ulimit -n`, or `LimitNOFILE`)'],
  [/file too large/i, 'Raise the limit of file sizes (`ulimit -f`)'],
  [/no space left|quota exceeded/i, 'Free up disk space'],
  [/permission denied|not permitted|read-only/i, 'Let this user read and write there'],
  [/cannot allocate memory|not enough memory/i, 'Give the process more memory'],
];

/** Returns the sentence that tells an operator what to do after a failed call. */
export function remedyFor({ message }: Error): string {
  const [, remedy = 'Check the disk (space, health)'] =
    REMEDIES.find(([text]) => text.test(message)) ?? [];
  return `${remedy}, then start the server again.`;
}

export function toError(error: unknown): Error {
  // Under Jest, the errors of the engine come from another realm.
  return error instanceof Error || types.isNativeError(error) ? error : new Error(String(error));
}
