import { type ServiceError, status } from '@grpc/grpc-js';

import { causeOf } from '../../client/causes.js';
import { Code, CODES } from '../../core/common/codes.js';
import { codeOf, denialIn, hasCode, reasonOf } from '../../transport/grpc-errors.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { Exit } from '../exit-code.js';

/** Exit codes of refusals that have no row in `CODES`. All others end with `Exit.Refused`. */
const EXIT_CODES: ReadonlyMap<status, number> = new Map([
  [status.INVALID_ARGUMENT, Exit.Usage],
  [status.NOT_FOUND, Exit.NotFound],
  [status.UNAVAILABLE, Exit.Unavailable],
  [status.RESOURCE_EXHAUSTED, Exit.Unavailable],
]);

/** Converts the gRPC error of any method of the process at `address`. */
export function failureOfCall(
  error: ServiceError,
  address: string,
  mayHaveEffect: boolean,
): KvsError {
  const name = codeOf(error);
  const isOfProcess = hasCode(error);
  const row = Object.values(CODES).find((one) => one.name === name);
  if (isOfProcess && row !== undefined) {
    const { hint, exitCode, retryable, noEffect } = row;
    // The text for clients of other languages ends with the hint.
    const what = error.details.replace(`; ${hint}`, '');
    const outcome = noEffect ? 'not-done' : 'unknown';
    return new KvsError(name, what, hint, exitCode, retryable, outcome, error);
  }
  const denial = denialIn(error);
  if (denial !== null) return denial;
  if (!isOfProcess && mayHaveEffect) {
    const { what } = causeOf(reasonOf(error), address);
    const hint = 'it may have taken effect, or may do so later: read what it changes';
    return KvsError.ofCode(Code.OutcomeUnknown, what, hint);
  }
  if (!isOfProcess && [status.UNAVAILABLE, status.DEADLINE_EXCEEDED].includes(error.code)) {
    const { what, hint } = causeOf(reasonOf(error), address);
    return KvsError.ofCode(Code.Unavailable, what, hint === '' ? undefined : hint);
  }
  const exitCode = EXIT_CODES.get(error.code) ?? Exit.Refused;
  const hint =
    exitCode === Exit.Usage
      ? 'add --describe to see what the method takes'
      : 'see `kvs-client status`';
  const isRetryable = exitCode === Exit.Unavailable;
  return new KvsError(name, reasonOf(error), hint, exitCode, isRetryable, 'not-done', error);
}
