import type { ErrorCode } from '../runtime/error-code.js';
import { type Code, CODES } from '../core/common/codes.js';
import { CODE_FIELD, LEADER_FIELD, STANDBY, STATUS } from './grpc/call-error.js';
import type { ServiceError } from './grpc/handlers.js';

/** Creates the gRPC error of a refusal: status, one line, and its stable name in the trailers. */
export function serviceError(code: Code, detail: string): Partial<ServiceError> {
  const { name, grpcStatus, hint } = CODES[code];
  return { code: grpcStatus, details: `${detail}; ${hint}`, trailers: { [CODE_FIELD]: name } };
}

/** Creates a refusal that is not in the table of operations, such as that of a registration. */
export function preconditionError(code: ErrorCode, detail: string): Partial<ServiceError> {
  return refusalError(STATUS.FAILED_PRECONDITION, code, detail);
}

/** Creates an error for a request that may succeed soon. */
export function unavailableError(code: ErrorCode, detail: string): Partial<ServiceError> {
  return refusalError(STATUS.UNAVAILABLE, code, detail);
}

/** Creates the refusal of a standby. `active`: address of the active view leader; '' if unknown. */
export function standbyError(active: string): Partial<ServiceError> {
  const next = active === '' ? 'try another view leader' : `the active one is at ${active}`;
  const error = unavailableError(STANDBY, `this view leader is a standby; ${next}`);
  if (/^[\x21-\x7e]+$/.test(active)) error.trailers![LEADER_FIELD] = active;
  return error;
}

/** Creates the refusal of a request whose sender is unknown or has no permission. */
export function refusalError(
  grpcStatus: number,
  code: ErrorCode,
  detail: string,
): Partial<ServiceError> {
  return { code: grpcStatus, details: detail, trailers: { [CODE_FIELD]: code } };
}
