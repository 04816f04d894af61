import type { ErrorCode } from '../../runtime/error-code.js';
import { Code, CODES } from '../../core/common/codes.js';
import { KvsError } from '../../runtime/kvs-error.js';

/** The status codes of gRPC, by number. */
export const STATUS_NAMES = [
  'OK',
  'CANCELLED',
  'UNKNOWN',
  'INVALID_ARGUMENT',
  'DEADLINE_EXCEEDED',
  'NOT_FOUND',
  'ALREADY_EXISTS',
  'PERMISSION_DENIED',
  'RESOURCE_EXHAUSTED',
  'FAILED_PRECONDITION',
  'ABORTED',
  'OUT_OF_RANGE',
  'UNIMPLEMENTED',
  'INTERNAL',
  'UNAVAILABLE',
  'DATA_LOSS',
  'UNAUTHENTICATED',
] as const;

/** The status codes of gRPC, by name. */
export const STATUS = Object.fromEntries(
  STATUS_NAMES.map((name, code) => [name, code]),
) as Readonly<Record<(typeof STATUS_NAMES)[number], number>>;

/** Field of a request that names the cluster for which it is meant (I1). It is optional. */
export const CLUSTER_FIELD = 'kvs-cluster';
/** Field with which a server accepts a call before its request. No other program sends it. */
export const ACCEPTED_FIELD = 'kvs-accepted';
/** Field that carries the name of a refusal. */
export const CODE_FIELD = 'kvs-code';
/** Code of every refusal by a standby view leader. It proves that nothing was changed. */
export const STANDBY = 'STANDBY';
/** Field of such a refusal that carries the address of the active view leader. */
export const LEADER_FIELD = 'kvs-leader';

/** Why a call has failed, if neither the system nor the peer has given a reason. */
export const NO_ANSWER = 'no answer in time';
export const NO_PONG = 'no answer to a ping';
export const NOT_SERVED = 'the requested gRPC method is not served here';

/** Statuses that only a process sends which has not carried out the request. */
const REFUSALS: ReadonlySet<number> = new Set([
  STATUS.INVALID_ARGUMENT,
  STATUS.NOT_FOUND,
  STATUS.PERMISSION_DENIED,
  STATUS.FAILED_PRECONDITION,
  STATUS.UNIMPLEMENTED,
  STATUS.UNAUTHENTICATED,
]);

/** Codes of statuses without the name of a refusal, such as those of a proxy. */
const ERROR_CODES: ReadonlyMap<number, ErrorCode> = new Map([
  [STATUS.INVALID_ARGUMENT, 'INVALID'],
  [STATUS.NOT_FOUND, 'NOT_FOUND'],
  [STATUS.PERMISSION_DENIED, 'NOT_ALLOWED'],
  [STATUS.RESOURCE_EXHAUSTED, 'OVERLOADED'],
  [STATUS.UNAUTHENTICATED, 'UNAUTHENTICATED'],
]);

/** For a client that is unknown or has no permission, whatever the name of the refusal. */
const DENIED = { exitCode: 7, retryable: false, outcome: 'not-done' } as const;

/** Why an outgoing call has failed. */
export class CallError extends Error {
  override readonly name = 'CallError';
  /** True if the request has left this process, which decides the outcome (D4). */
  isSent = false;
  /** True if the call was given up because its route gave no sign of life. Another one may. */
  isSilent = false;

  constructor(
    /** One of `STATUS`. */
    readonly status: number,
    readonly details: string,
    /** Name of the refusal if a kvs process sent the error, otherwise ''. */
    readonly refusal = '',
    /** In the refusal of a standby: address of the active view leader; '' if unknown. */
    readonly active = '',
  ) {
    super(details);
  }

  /** Name of the refusal, or else of the status. */
  get code(): string {
    return this.refusal || (STATUS_NAMES[this.status] ?? 'UNKNOWN');
  }

  /** The code for users. The compiler has checked the name of a refusal at its sender. */
  get errorCode(): ErrorCode {
    return (this.refusal as ErrorCode | '') || (ERROR_CODES.get(this.status) ?? 'FAILED');
  }

  /** The cause in plain words. */
  get reason(): string {
    return reasonOf(this.details);
  }

  /** True if the request was sent, and the error is no refusal by its receiver. */
  get mayHaveEffect(): boolean {
    if (this.refusal !== '') return this.refusal === CODES[Code.OutcomeUnknown].name;
    return this.isSent && !REFUSALS.has(this.status);
  }

  /** Returns the refusal if the client is unknown, has no permission, or an incompatible build. */
  denial(): KvsError | null {
    if (this.refusal === CODES[Code.IncompatibleBuild].name) {
      return KvsError.ofCode(Code.IncompatibleBuild, this.details);
    }
    const isUnknown = this.status === STATUS.UNAUTHENTICATED;
    if (!isUnknown && this.status !== STATUS.PERMISSION_DENIED) return null;
    const hint = isUnknown
      ? 'give a valid certificate (option tls, or --certs-dir and --user) or token (option ' +
        'token, or --token-file)'
      : 'an administrator may change permissions with `kvs-client user grant`';
    return new KvsError(this.errorCode, this.details, hint, { ...DENIED, cause: this });
  }
}

/** Returns plain words for the text of a failed call. */
export function reasonOf(details: string): string {
  return TLS_REASONS.find(([pattern]) => pattern.test(details))?.[1] ?? details;
}

/** Returns the error of the system that grpc-js has wrapped in a text of its own. */
export function reasonOfGrpcJs(details: string): string {
  return (
    /Last error: (?:\w*Error: )?(.*?)(?:\. Resolution note.*)?$/s.exec(details)?.[1] ?? details
  );
}

/** True if the text says that no process listens at the address. Use it only to choose a hint. */
export function isRefusedConnection(details: string): boolean {
  return details.includes('ECONNREFUSED');
}

/** Errors of connections of which one end, or neither, trusts the other. */
const TLS_REASONS: readonly (readonly [RegExp, string])[] = [
  [
    /wrong version number|packet length too long|WRONG_VERSION_NUMBER/,
    'the server has no TLS, but this process connects with TLS (because of kvss://, the option ' +
      'tls or --certs-dir)',
  ],
  [
    /certificate has expired/,
    "the server's certificate has expired; create it again with `kvs-client cert create-node " +
      '--force`',
  ],
  [
    /altnames/,
    "the server's certificate is for other names than the host in this address; create it " +
      'again for that host with `kvs-client cert create-node --force`',
  ],
  [
    /self.signed|unable to (?:get|verify)|certificate signature failure/,
    "the server's certificate is from another CA than those trusted here (tls.ca, or ca.crt)",
  ],
];
