import { Code, CODES } from '../core/common/codes.js';
import type { Key } from '../core/common/ids.js';
import type { Result } from '../core/common/operation.js';
import type { ErrorCode, FailureOutcome } from './error-code.js';

/** Marks the errors of all copies of this module, such as its ES module and its CommonJS form. */
const BRAND = Symbol.for('kvs.KvsError');

type Traits = Pick<KvsError, 'exitCode' | 'retryable' | 'outcome'>;

/** The traits of a code that is not in `TRAITS`. */
const FAILED: Traits = { exitCode: 1, retryable: false, outcome: 'not-done' };
const TRAITS = new Map<ErrorCode | 'OK', Traits>([
  ['LOCK_TIMEOUT', { exitCode: 5, retryable: true, outcome: 'not-done' }],
]);
for (const { name, exitCode, retryable, noEffect } of Object.values(CODES)) {
  TRAITS.set(name, { exitCode, retryable, outcome: noEffect ? 'not-done' : 'unknown' });
}
// The attempt is not applied again, but the write has taken effect.
TRAITS.set('ALREADY_RESOLVED', { ...TRAITS.get('OUTCOME_UNKNOWN')!, retryable: false });

const REFUSED_KEYS = new WeakMap<object, Key>();

/** Returns the key of the step because of which a transaction has failed, as a store names it. */
export function refusedKeyOf(error: unknown): Key | undefined {
  return REFUSED_KEYS.get(error as object);
}

/** Every error that the library, the daemons and the command line show (U1). */
export class KvsError extends Error {
  /** `AbortError` for the code `ABORTED`, because other libraries recognise an abort by that. */
  override readonly name: 'KvsError' | 'AbortError';
  readonly exitCode: number;
  readonly retryable: boolean;
  readonly outcome: FailureOutcome;
  /** With `COMPACTED` in an ordered namespace: the oldest revision to read at or watch after. */
  declare readonly oldestRevision?: number;

  constructor(
    /** Stable name for programs: `CONDITION_NOT_MET`, `ADDRESS_IN_USE`, … */
    readonly code: ErrorCode,
    message: string,
    /** What to do next. */
    readonly hint: string,
    /** What differs from the table of codes. Another error passes on all its traits. */
    traits: Partial<Traits> & { readonly cause?: unknown } = {},
  ) {
    super(message, traits.cause === undefined ? undefined : { cause: traits.cause });
    const usual = TRAITS.get(code) ?? FAILED;
    this.exitCode = traits.exitCode ?? usual.exitCode;
    this.retryable = traits.retryable ?? usual.retryable;
    this.outcome = traits.outcome ?? usual.outcome;
    this.name = code === 'ABORTED' ? 'AbortError' : 'KvsError';
  }

  static {
    // Bundlers rename a class that refers to itself, and Node.js prints that name with the error.
    Object.defineProperty(this, 'name', { value: 'KvsError' });
  }

  get [BRAND](): true {
    return true;
  }

  static override [Symbol.hasInstance](value: unknown): value is KvsError {
    return typeof value === 'object' && value !== null && BRAND in value;
  }

  /** `hint` replaces the default one if the cause is known more precisely. */
  static ofCode(code: Code, detail: string, hint = CODES[code].hint): KvsError {
    const { name } = CODES[code];
    return new KvsError(name === 'OK' ? 'INTERNAL' : name, detail, hint, TRAITS.get(name));
  }

  /** Creates the error of an operation that was refused. */
  static ofResult({ code, detail, version, records }: Result): KvsError {
    const error = KvsError.ofCode(code, detail);
    if (records.length > 0) REFUSED_KEYS.set(error, records[0]!.key);
    const hasOldest = code === Code.Compacted && version > 0;
    return hasOldest ? Object.assign(error, { oldestRevision: version }) : error;
  }

  /** Creates the error of a process that cannot start or continue. */
  static ofProcess(code: ErrorCode, message: string, hint: string, cause?: unknown): KvsError {
    return new KvsError(code, message, hint, { ...FAILED, cause });
  }
}
