import type { ErrorCode } from '../runtime/error-code.js';
import { escapeLine } from '../runtime/escapes.js';

/** Exit codes of every program; scripts depend on them. */
export const Exit = {
  Done: 0,
  /** Refused or failed. Nothing changed. */
  Refused: 1,
  Usage: 2,
  NotFound: 3,
  /** A condition was not met, or a transaction was aborted. Nothing changed. */
  NotMet: 4,
  /** Not available in time. Nothing changed. */
  Unavailable: 5,
  /** The operation may have taken effect. */
  Unknown: 6,
  /** The client has no permission. Nothing changed. */
  NotAllowed: 7,
  Interrupted: 130,
  /** The reader has closed standard output. Shells report this code after SIGPIPE. */
  ClosedPipe: 141,
} as const;

/** A failure as programs report it. `KvsError` has these fields, too. */
export interface Failure {
  /** Stable, for programs: `NOT_FOUND`, `UNAVAILABLE`, … */
  readonly code: ErrorCode;
  readonly message: string;
  /** What to do next. */
  readonly hint: string;
  readonly exitCode: number;
  readonly retryable: boolean;
  readonly oldestRevision?: number;
  /** The key of the step of a `setr` that cannot be done. */
  readonly key?: string | Uint8Array;
}

/** A failure that the command line detects. */
export class CommandError extends Error implements Failure {
  override readonly name = 'CommandError';
  readonly retryable = false;

  constructor(
    readonly code: ErrorCode,
    message: string,
    readonly hint: string,
    readonly exitCode: number,
  ) {
    super(message);
  }

  static usage(message: string, hint: string): CommandError {
    return new CommandError('USAGE', message, hint, Exit.Usage);
  }
}

/** Creates the error for a file that cannot be imported. */
export function badFile(message: string, hint: string): CommandError {
  return new CommandError('BAD_FILE', message, `${hint}; nothing was written`, Exit.Refused);
}

/** Converts any thrown value into a failure that can be shown (U1). */
export function failureOf(error: unknown): Failure {
  const message = error instanceof Error ? error.message : String(error);
  const { code, path, syscall, hint, exitCode, retryable, oldestRevision, key } =
    error as Partial<SomeError>;
  if (code === 'ENOSPC' || code === 'EDQUOT' || code === 'EFBIG') {
    const what = path === undefined ? message : `${path} cannot be written: ${code}`;
    const advice = code === 'EFBIG' ? 'raise the limit on the size of files' : 'free up disk space';
    const rest = { exitCode: Exit.Refused, retryable: false };
    return { code: 'DISK_FULL', message: what, hint: advice, ...rest };
  }
  if (code !== undefined && path !== undefined) return fileFailure(code, path);
  const ours = typeof code === 'string' && syscall === undefined && !code.startsWith('ERR_');
  return {
    code: ours ? code : 'INTERNAL',
    message,
    hint: hint ?? (ours ? '' : 'this is a bug in kvs; please report it'),
    exitCode: exitCode ?? Exit.Refused,
    retryable: retryable ?? false,
    ...(oldestRevision !== undefined && { oldestRevision }),
    ...(key !== undefined && { key }),
  };
}

/** kvs errors have a code and some of the other fields; errors of Node.js have `syscall`. */
interface SomeError extends Omit<Failure, 'code'> {
  readonly code: ErrorCode | 'ENOSPC' | 'EDQUOT' | 'EFBIG';
  readonly path: string;
  readonly syscall: string;
}

/** Returns `program: CODE: cause; what to do` on one line. */
export function failureLine(program: string, { code, message, hint }: Failure): string {
  const what = message.replaceAll(/\s*\n\s*/g, ' ');
  const line = `${program}: ${code}: ${what}${hint === '' ? '' : `; ${hint}`}`;
  return `${escapeLine(line)}\n`;
}

/** Returns the failure as JSON, for programs. `more`: further fields. */
export function failureJson(failure: Failure, more: object = {}): string {
  const { code, message, hint, retryable, oldestRevision } = failure;
  const error = { code, message, hint, retryable, oldest_revision: oldestRevision?.toString() };
  return `${escapeLine(JSON.stringify({ error: { ...error, ...more } }))}\n`;
}

function fileFailure(systemCode: string, path: string): Failure {
  const kind = path.endsWith('/') ? 'directory' : 'file';
  const rows: Record<string, [ErrorCode, string, string]> = {
    ENOENT: ['FILE_NOT_FOUND', `there is no ${kind} ${path}`, 'check the name'],
    EACCES: ['NO_ACCESS', `access to ${path} is denied`, 'check its permissions'],
    EEXIST: ['FILE_EXISTS', `${path} exists`, 'name another file'],
    EISDIR: ['NOT_A_FILE', `${path} is a directory`, 'name a file'],
  };
  const other = ['FILE', `${path}: ${systemCode}`, 'check the file'] as const;
  const [code, message, hint] = rows[systemCode] ?? other;
  return { code, message, hint, exitCode: Exit.Refused, retryable: false };
}
