import { RedisQueueBackend } from 'bullmq';

import { Code } from '../../../core/common/codes.js';
import { KvsError } from '../../../runtime/kvs-error.js';

export { ErrorCode as Refusal } from 'bullmq';

/**
 * Returns BullMQ's own error for a refusal, because applications compare its text. The method needs
 * no connection. BullMQ recognises errors by their name, so it may come from another copy of it.
 */
export function refusal(
  code: number,
  jobId: string,
  command: string,
  details: { readonly state?: string; readonly parentKey?: string } = {},
): Error {
  const fields = { code, jobId, command, state: 'active', ...details };
  return RedisQueueBackend.prototype.finishedErrors(fields);
}

export function hasCode(error: unknown, code: KvsError['code']): error is KvsError {
  return error instanceof KvsError && error.code === code;
}

/** True for an outage or an overload. */
export function isTransient(error: unknown): error is KvsError {
  return error instanceof KvsError && error.retryable;
}

/** True if a quota or a disk is full. */
export function isOutOfSpace(error: unknown): error is KvsError {
  return hasCode(error, 'QUOTA_EXCEEDED') || hasCode(error, 'DISK_FULL');
}

/** True for a failure that can end without a change of the call. */
export function isOutage(error: unknown): error is KvsError {
  return isTransient(error) || isOutOfSpace(error);
}

/** True if the answer to a commit was lost, or has left the history before the client's retry. */
export function mayHaveCommitted(error: unknown): error is KvsError {
  return error instanceof KvsError && error.outcome === 'unknown';
}

/** True if a transaction exceeds a limit of its bytes or its steps. */
export function isOversized(error: unknown): error is KvsError {
  return hasCode(error, 'TOO_LARGE') || hasCode(error, 'TOO_MANY_STEPS');
}

export function tooLarge(what: string, hint: string): KvsError {
  return KvsError.ofCode(Code.TooLarge, `${what}; nothing was changed`, hint);
}

export function notMet(what: string): KvsError {
  const why = `${what}; no job was added, and nothing was written`;
  return KvsError.ofCode(
    Code.ConditionNotMet,
    why,
    'read the keys again, and retry with their current versions',
  );
}
