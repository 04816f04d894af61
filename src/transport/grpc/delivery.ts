import { type CallOptions, credentials, Metadata, type ServiceError, status } from '@grpc/grpc-js';

import { Code, CODES } from '../../core/common/codes.js';
import { codeOf, hasCode } from '../grpc-errors.js';

/** Statuses that only a process sends which has not carried out the request. */
const REFUSALS: ReadonlySet<status> = new Set([
  status.INVALID_ARGUMENT,
  status.NOT_FOUND,
  status.PERMISSION_DENIED,
  status.FAILED_PRECONDITION,
  status.UNIMPLEMENTED,
  status.UNAUTHENTICATED,
]);

/**
 * Records whether the request of one gRPC call was sent, which decides its outcome (D4). The gRPC
 * library asks the credentials of a call for metadata when it has a connection, just before it
 * sends the request.
 */
export class Delivery {
  /** Pass these to the call. */
  readonly options: CallOptions;
  private isSent = false;

  /** `deadline`: ms since 1970, or Infinity. */
  constructor(deadline: number) {
    const notice = credentials.createFromMetadataGenerator((_, done) => {
      this.isSent = true;
      done(null, new Metadata());
    });
    this.options = { deadline, credentials: notice };
  }

  /** True if the request was sent, and `error` is no refusal by its receiver. */
  mayHaveEffect(error: ServiceError): boolean {
    if (hasCode(error)) return codeOf(error) === CODES[Code.OutcomeUnknown].name;
    return this.isSent && !REFUSALS.has(error.code);
  }
}
