import { Metadata, type ServiceError, status } from '@grpc/grpc-js';

import { type Code, CODES } from '../core/common/codes.js';
import { KvsError } from '../runtime/kvs-error.js';

/** Metadata key that carries the name of a refusal over gRPC. */
const CODE_KEY = 'kvs-code';

/** Creates the gRPC error of a refusal: status, one line, and its stable name in the metadata. */
export function serviceError(code: Code, detail: string): Partial<ServiceError> {
  const { name, grpcStatus, hint } = CODES[code];
  return { code: grpcStatus, details: `${detail}; ${hint}`, metadata: codeMetadata(name) };
}

/** Creates a refusal that is not in the table of operations, such as that of a registration. */
export function preconditionError(code: string, detail: string): Partial<ServiceError> {
  return { code: status.FAILED_PRECONDITION, details: detail, metadata: codeMetadata(code) };
}

/** Creates an error for a request that may succeed soon. */
export function unavailableError(code: string, detail: string): Partial<ServiceError> {
  return { code: status.UNAVAILABLE, details: detail, metadata: codeMetadata(code) };
}

/** Code of every refusal by a standby view leader. It proves that nothing was changed. */
export const STANDBY = 'STANDBY';
/** Metadata key of such a refusal that carries the address of the active view leader. */
const LEADER_KEY = 'kvs-leader';

/** Creates the refusal of a standby. `active`: address of the active view leader; '' if unknown. */
export function standbyError(active: string): Partial<ServiceError> {
  const next = active === '' ? 'try another one' : `the active one is at ${active}`;
  const error = unavailableError(STANDBY, `this view leader is a standby; ${next}`);
  if (/^[\x21-\x7e]+$/.test(active)) error.metadata!.set(LEADER_KEY, active);
  return error;
}

/** Returns the address of the active view leader in the refusal of a standby; '' if it has none. */
export function activeIn(error: ServiceError): string {
  return String(error.metadata.get(LEADER_KEY)[0] ?? '');
}

/** Creates the refusal of a request whose sender is unknown or has no permission. */
export function refusalError(
  grpcStatus: status,
  code: string,
  detail: string,
): Partial<ServiceError> {
  return { code: grpcStatus, details: detail, metadata: codeMetadata(code) };
}

/** Exit code when a client is unknown or has no permission. */
const NOT_ALLOWED = 7;

/** Returns the error if a call was refused because its client is unknown or has no permission. */
export function denialIn(error: ServiceError): KvsError | null {
  const isUnknown = error.code === status.UNAUTHENTICATED;
  if (!isUnknown && error.code !== status.PERMISSION_DENIED) return null;
  const hint = isUnknown
    ? 'name a valid certificate (--certs-dir, --user) or token (--token-file)'
    : 'an administrator may change permissions with `kvs-client user grant`';
  return new KvsError(codeOf(error), error.details, hint, NOT_ALLOWED, false, 'not-done', error);
}

export function codeOf(error: ServiceError): string {
  return String(error.metadata.get(CODE_KEY)[0] ?? status[error.code]);
}

/** True if a kvs process sent the error. Other errors are those of the gRPC library. */
export function hasCode(error: ServiceError): boolean {
  return error.metadata.get(CODE_KEY).length > 0;
}

/** Returns the cause of a failed call, without the text that the gRPC library adds. */
export function reasonOf({ details }: Pick<ServiceError, 'details'>): string {
  // After the deadline, grpc-js lists how long each of its steps took.
  if (details.startsWith('Deadline exceeded')) return 'no answer in time';
  const reason = /Last error: (?:Error: )?(.*?)\.? Resolution note/.exec(details)?.[1] ?? details;
  return TLS_REASONS.find(([pattern]) => pattern.test(reason))?.[1] ?? reason;
}

/** Plain words for errors of connections of which one end, or neither, trusts the other. */
const TLS_REASONS: readonly (readonly [RegExp, string])[] = [
  [/^Failed to connect/, 'it refuses connections without TLS (see --certs-dir)'],
  [/wrong version number/, 'it has no TLS, but this process does (see --certs-dir)'],
  [/certificate has expired/, 'its certificate has expired; create it again with --force'],
  [/altnames/, 'its certificate is for other names; create it again with this one'],
  [/self-signed|unable to (?:get|verify)/, 'its certificate is from another CA than ca.crt here'],
];

function codeMetadata(name: string): Metadata {
  const metadata = new Metadata();
  metadata.set(CODE_KEY, name);
  return metadata;
}
