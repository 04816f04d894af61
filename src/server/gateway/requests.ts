import type { Conditions } from '../../client/api/namespace.js';
import type { KeyWrite } from '../../client/store/store.js';
import { Code, CODES } from '../../core/common/codes.js';
import { LIMITS } from '../../core/common/limits.js';
import { ConditionKind } from '../../core/common/operation.js';
import { type KeyRange, only } from '../../core/common/ordered.js';
import { justAfter } from '../../core/records/scan-pages.js';
import { KvsError, refusedKeyOf } from '../../runtime/kvs-error.js';
import { refusalError } from '../../transport/grpc-errors.js';
import { STATUS } from '../../transport/grpc/call-error.js';
import type { ServiceError } from '../../transport/grpc/handlers.js';
import { fromBinary, toBinary } from '../../wire/binary.js';
import type { Range, SetRRequest, SetRStep, Write } from '../../wire/gen/kvs/v1/kv.js';
import type { IdempotencyKey } from './gateway-call.js';

/** Converts the fields of gRPC requests into the arguments of a store. All throw `INVALID`. */

/** An answer ends with the record that reaches this size, because gRPC clients accept 4 MiB. */
export const FULL_BYTES = 1024 * 1024;

/** Trailing metadata with the key of the step that a transaction cannot do. */
const KEY_FIELD = 'kvs-key-bin';
const NO_VALUE = Buffer.alloc(0);
const STATUSES = new Map<string, number>(
  Object.values(CODES).map(({ name, grpcStatus }) => [name, grpcStatus]),
);

export function invalid(why: string, hint?: string): KvsError {
  return KvsError.ofCode(Code.Invalid, why, hint);
}

/** Returns the gRPC error of a call that has thrown. */
export function serviceErrorOf(error: unknown): Partial<ServiceError> {
  if (!(error instanceof KvsError)) {
    const details = `the request failed with an internal error of the server: ${error}`;
    return { code: STATUS.INTERNAL, details };
  }
  const { code, message, hint } = error;
  const refusal = refusalError(STATUSES.get(code) ?? STATUS.INTERNAL, code, `${message}; ${hint}`);
  const key = refusedKeyOf(error);
  if (key !== undefined) refusal.trailers![KEY_FIELD] = fromBinary(key).toString('base64');
  return refusal;
}

export function keyRangeOf(range: Range | undefined): KeyRange {
  const [prefix = '', start = '', end = '', key = ''] =
    range === undefined ? [] : [range.prefix, range.start, range.end, range.key].map(toBinary);
  if ([prefix, start + end, key].filter((form) => form !== '').length > 1) {
    throw invalid(
      'the range is given in more than one way',
      'set only one of: `prefix`, `start` and `end`, or `key`',
    );
  }
  if (key !== '') return only(key);
  return prefix === '' ? { start, end } : { start: prefix, end: justAfter(prefix) };
}

/** A version without its condition is refused, because it would have no effect. */
export function conditionsOf(request: { condition: number; ifVersion: number }): Conditions {
  const { condition, ifVersion } = request;
  if (condition === ConditionKind.IfVersion) return { ifVersion };
  if (condition > ConditionKind.IfVersion)
    throw invalid(
      `the field \`condition\` is ${condition}, which this gRPC method does not support`,
      'use CONDITION_KIND_IF_ABSENT, CONDITION_KIND_IF_VERSION or no condition',
    );
  if (ifVersion > 0)
    throw invalid('`if_version` is set, but `condition` is not CONDITION_KIND_IF_VERSION');
  return { ifAbsent: condition === ConditionKind.IfAbsent };
}

export function stepsOf({ writes, steps }: SetRRequest): KeyWrite[] {
  if (writes.length > 0 && steps.length > 0) throw invalid('set only one of `writes` and `steps`');
  const all = [...writes.map(keyWriteOf), ...steps.map(stepOf)];
  if (all.some(({ check }) => check !== true)) return all;
  throw invalid('a multi-key write (setr) needs a key to write');
}

function stepOf(step: SetRStep): KeyWrite {
  const { action, condition, ifVersion, ttlMs, keepTtl } = step;
  if (action === undefined || action.value === false) {
    throw invalid('a step needs one of `value`, `delete`, `add` and `check`');
  }
  if (keepTtl && (action.$case !== 'value' || ttlMs > 0)) {
    throw invalid('`keep_ttl` needs a value, and excludes `ttl_ms`');
  }
  if (action.$case === 'add') {
    const ifNotNegative = condition === (ConditionKind.IfNotNegative as number);
    if (ifVersion > 0 || (condition > 0 && !ifNotNegative)) {
      throw invalid('the only condition of an add is CONDITION_KIND_IF_NOT_NEGATIVE');
    }
    const add = { add: action.value, ifNotNegative, ttlMs: ttlMs || undefined };
    return { key: toBinary(step.key), value: null, ...add };
  }
  const check = action.$case === 'check';
  if (check && condition === 0) throw invalid('a check needs a condition');
  const value = action.$case === 'value' ? action.value : NO_VALUE;
  return { ...keyWriteOf({ ...step, value, delete: action.$case !== 'value' }), check, keepTtl };
}

function keyWriteOf(write: Write): KeyWrite {
  const { key, value, ttlMs } = write;
  if (ttlMs > LIMITS.ttlMs) throw invalid('the time to live must be from 1 ms to 10 years');
  if (write.delete && ttlMs + value.length > 0) {
    throw invalid('a delete or a check cannot have a value or a time to live');
  }
  const content = { value: write.delete ? null : value, ttlMs: ttlMs || undefined };
  return { key: toBinary(key), ...content, ...conditionsOf(write) };
}

/** The optional idempotency key of a write. */
export interface NumberedRequest {
  readonly client?: Uint8Array;
  readonly clientSequence?: number;
}

/** Returns the idempotency key of a request, if it has one. */
export function numberedBy(request: NumberedRequest): IdempotencyKey | undefined {
  const { client, clientSequence = 0 } = request;
  if (!client?.length && clientSequence === 0) return undefined;
  if (client?.length !== 16 || clientSequence === 0) {
    throw invalid(
      'an idempotency key needs a `client` of 16 bytes and a `client_sequence` of at least 1',
    );
  }
  return { client: toBinary(client), clientSequence };
}
