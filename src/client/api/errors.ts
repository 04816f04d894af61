import type { ErrorCode, FailureOutcome } from '../../runtime/error-code.js';
import { KvsError as ErrorClass } from '../../runtime/kvs-error.js';

/**
 * The error of every call. Its stack has the frames of the functions that await the call.
 *
 * @example
 * if (error instanceof KvsError && error.code === 'CONDITION_NOT_MET') …
 */
export interface KvsError extends Error {
  /** `AbortError` for the code `ABORTED`, and `KvsError` otherwise. */
  readonly name: 'KvsError' | 'AbortError';
  /** What went wrong, for programs. The text of `message` may change. */
  readonly code: ErrorCode;
  /** `not-done`: the call had no effect. `unknown`: it may have taken effect, or may still. */
  readonly outcome: FailureOutcome;
  /** True if the same call may succeed later. Check `outcome` before you repeat a write. */
  readonly retryable: boolean;
  /** Human-readable advice on what to do next. */
  readonly hint: string;
  /** With `COMPACTED` in an ordered namespace: the oldest revision to read at or watch after. */
  readonly oldestRevision?: number;
  /** The key of a step of a `setr` that cannot be done, without the prefix of the handle. */
  readonly key?: string | Buffer;
}

/** For `instanceof`, which also holds between the ES module and CommonJS forms of the package. */
export const KvsError: abstract new (...internal: never[]) => KvsError = ErrorClass;
