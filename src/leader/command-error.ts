import { cannot, type OperatorRefusal } from '../core/view-leader/operator-refusal.js';
import { preconditionError, refusalError, standbyError } from '../transport/grpc-errors.js';
import { STATUS } from '../transport/grpc/call-error.js';
import type { ServiceError } from '../transport/grpc/handlers.js';

/** The answer to a command whose epoch may have been stored, or may still be. */
export const UNKNOWN_OUTCOME = cannot(
  'OUTCOME_UNKNOWN',
  'the change may or may not take effect, because the view leader lost access to its store ' +
    'or stopped being active while saving it; check whether the change was made, and if not, ' +
    'repeat the command',
);

/** The answer to a command that arrived while the view leader lost its role. */
export const DEPOSED = cannot('STANDBY', 'this view leader is a standby');

/** Returns the gRPC error for a command that did not succeed. */
export function commandError(refusal: OperatorRefusal): Partial<ServiceError> {
  if (refusal === DEPOSED) return standbyError('');
  if (refusal !== UNKNOWN_OUTCOME) return preconditionError(refusal.code, refusal.message);
  return refusalError(STATUS.UNKNOWN, refusal.code, refusal.message);
}
