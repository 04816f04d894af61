import type { ReplicaState } from '../replication/replica-state.js';
import { type Entry, EntryKind, hasFound } from '../protocol/entry.js';
import type { Environment } from '../protocol/server-context.js';
import type { BucketId } from '../common/ids.js';
import type { DedupResult } from '../protocol/messages.js';
import { toDecimal } from '../common/decimal.js';
import { type Draft, namingKey, NO_SUMS, type Operation, Result } from '../common/operation.js';
import { OperationKind } from '../common/operation-kinds.js';
import { Code } from '../common/codes.js';
import { bare } from '../records/stored-value.js';
import { plainKey } from '../view/namespace.js';

const EMPTY = new Uint8Array(0);

/** Makes the answer for the last applied entry. */
export function writtenBy(
  entry: Entry,
  operation: Operation,
  log: ReplicaState,
  host: Environment,
): Draft<Result> {
  const { kind, version, transaction } = entry;
  const bucket = bucketFor(operation, log);
  if (kind === EntryKind.Commit && transaction !== null) {
    const { commit, detail, participants, refusal = Code.ConditionNotMet } = transaction;
    const result = Result.from(host, bucket, commit ? Code.Ok : refusal);
    result.version = version;
    result.detail = detail;
    result.participants = participants.length;
    result.count = entry.deleted;
    result.sums = transaction.sums ?? NO_SUMS;
    const isOfStep = result.code === Code.ConditionNotMet || result.code === Code.CannotAdd;
    if (isOfStep) result.records = namingKey(plainKey(entry.key));
    if (operation.kind === OperationKind.Clear) {
      result.log = log.id;
      result.more = entry.key !== '';
      if (result.more) result.records = [{ key: entry.key, value: EMPTY, version }];
    }
    return result;
  }
  if (kind === EntryKind.Add) {
    const value = bare({ value: entry.value ?? EMPTY });
    return Result.read(host, bucket, value, version);
  }
  const result = Result.from(host, bucket);
  result.version = version;
  result.previous = log.previousOf(entry);
  result.found = hasFound(entry);
  return result;
}

/** Returns the bucket to which a write and its retries are routed. */
export function bucketFor({ kind, bucket, key }: Operation, log: ReplicaState): BucketId {
  return kind === OperationKind.Clear ? bucket : log.bucketOf(key);
}

/** Makes the original answer again, for a retry of a write that took effect (D4). */
export function recalled(
  known: DedupResult,
  write: OperationKind,
  bucket: BucketId,
  host: Environment,
): Draft<Result> {
  const { committed, found, version, previous, participants, deleted = 0, sum = 0 } = known;
  if (write === OperationKind.Add) return Result.read(host, bucket, toDecimal(sum), version);
  const result = Result.from(host, bucket, committed ? Code.Ok : Code.Conflict);
  result.found = found;
  result.version = version;
  result.count = deleted;
  result.sums = known.sums ?? NO_SUMS;
  result.previous = previous;
  // The table does not have where the step stopped, so the next one begins at the same key.
  result.more = write === OperationKind.Clear;
  result.participants = participants;
  if (!committed) result.detail = 'the transaction was aborted';
  return result;
}
