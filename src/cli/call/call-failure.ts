import { causeOf } from '../../client/causes.js';
import { Code, CODES } from '../../core/common/codes.js';
import { type CallError, STATUS } from '../../transport/grpc/call-error.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { Exit } from '../exit-code.js';

/** Exit codes of refusals that have no row in `CODES`. All others exit with `Exit.Refused`. */
const EXIT_CODES: ReadonlyMap<number, number> = new Map([
  [STATUS.INVALID_ARGUMENT, Exit.Usage],
  [STATUS.NOT_FOUND, Exit.NotFound],
  [STATUS.UNAVAILABLE, Exit.Unavailable],
  [STATUS.RESOURCE_EXHAUSTED, Exit.Unavailable],
]);

/** Converts the gRPC error of any method of the process at `address`. */
export function failureOfCall(error: CallError, address: string, mayHaveEffect: boolean): KvsError {
  const name = error.errorCode;
  const isOfProcess = error.refusal !== '';
  const row = Object.values(CODES).find((one) => one.name === name);
  if (isOfProcess && row !== undefined) {
    // The text for clients of other languages ends with the hint.
    const what = error.details.replace(`; ${row.hint}`, '');
    return new KvsError(name, what, row.hint, { cause: error });
  }
  const denial = error.denial();
  if (denial !== null) return denial;
  if (!isOfProcess && mayHaveEffect) {
    const { what } = causeOf(error.reason, address);
    const hint =
      'the call may have taken effect, or may do so later: read the affected data to find out';
    return KvsError.ofCode(Code.OutcomeUnknown, what, hint);
  }
  if (!isOfProcess && [STATUS.UNAVAILABLE, STATUS.DEADLINE_EXCEEDED].includes(error.status)) {
    const { what, hint } = causeOf(error.reason, address);
    return KvsError.ofCode(Code.Unavailable, what, hint === '' ? undefined : hint);
  }
  const exitCode = EXIT_CODES.get(error.status) ?? Exit.Refused;
  const hint =
    exitCode === Exit.Usage
      ? 'add --describe to see what the method takes'
      : 'see `kvs-client status`';
  const traits = { exitCode, retryable: exitCode === Exit.Unavailable, cause: error };
  return new KvsError(name, error.reason, hint, { ...traits, outcome: 'not-done' });
}
