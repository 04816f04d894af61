import { Metadata, type ServiceError, status } from '@grpc/grpc-js';

import type { ErrorCode } from '../runtime/error-code.js';
import { type Code, CODES } from '../core/common/codes.js';
import { CODE_FIELD, LEADER_FIELD, STANDBY } from './grpc/call-error.js';

/** Creates the gRPC error of a refusal: status, one line, and its stable name in the metadata. */
export function serviceError(code: Code, detail: string): Partial<ServiceError> {
  const { name, grpcStatus, hint } = CODES[code];
  return { code: grpcStatus, details: `${detail}; ${hint}`, metadata: codeMetadata(name) };
}

/** Creates a refusal that is not in the table of operations, such as that of a registration. */
export function preconditionError(code: ErrorCode, detail: string): Partial<ServiceError> {
  return { code: status.FAILED_PRECONDITION, details: detail, metadata: codeMetadata(code) };
}

/** Creates an error for a request that may succeed soon. */
export function unavailableError(code: ErrorCode, detail: string): Partial<ServiceError> {
  return { code: status.UNAVAILABLE, details: detail, metadata: codeMetadata(code) };
}

/** Creates the refusal of a standby. `active`: address of the active view leader; '' if unknown. */
export function standbyError(active: string): Partial<ServiceError> {
  const next = active === '' ? 'try another view leader' : `the active one is at ${active}`;
  const error = unavailableError(STANDBY, `this view leader is a standby; ${next}`);
  if (/^[\x21-\x7e]+$/.test(active)) error.metadata!.set(LEADER_FIELD, active);
  return error;
}

/** Creates the refusal of a request whose sender is unknown or has no permission. */
export function refusalError(
  grpcStatus: status,
  code: ErrorCode,
  detail: string,
): Partial<ServiceError> {
  return { code: grpcStatus, details: detail, metadata: codeMetadata(code) };
}

/** Returns the name of a refusal, or else that of the status. */
export function codeOf(error: ServiceError): string {
  return String(error.metadata.get(CODE_FIELD)[0] ?? status[error.code]);
}

function codeMetadata(name: string): Metadata {
  const metadata = new Metadata();
  metadata.set(CODE_FIELD, name);
  return metadata;
}
