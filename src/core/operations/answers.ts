import type { ReplicaState } from '../replication/replica-state.js';
import { type Entry, EntryKind } from '../protocol/entry.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import type { BucketId, Key } from '../common/ids.js';
import type { DedupResult } from '../protocol/messages.js';
import { toDecimal } from '../common/decimal.js';
import { OperationKind, Result } from '../common/operation.js';
import { Code } from '../common/codes.js';
import { bare } from '../records/stored-value.js';

/** Why a write waits while the log ends. */
export const ENDS = 'the bucket gets another log';
/** Why the outcome of a write is unknown. */
export const TOO_FEW = 'it is logged, on fewer replicas than a write needs';

const EMPTY = new Uint8Array(0);

/** Makes the answer for the last applied entry. `key` is the requested one, or the first one. */
export function writtenBy(
  entry: Entry,
  key: Key,
  log: ReplicaState,
  host: ReplicationContext,
): Result {
  const { kind, version, transaction } = entry;
  const bucket = log.bucketOf(key);
  if (kind === EntryKind.Commit && transaction !== null) {
    const { commit, detail, participants, refusal = Code.ConditionNotMet } = transaction;
    const result = Result.from(host, bucket, commit ? Code.Ok : refusal);
    result.version = version;
    result.detail = detail;
    result.participants = participants.length;
    return result;
  }
  if (kind === EntryKind.Add) {
    const value = bare({ key: entry.key, value: entry.value ?? EMPTY });
    return Result.read(host, bucket, value, version);
  }
  const result = Result.from(host, bucket);
  result.version = version;
  result.previous = log.previousOf(entry);
  result.found = kind === EntryKind.Delete && result.previous > 0;
  return result;
}

/** Makes the original answer again, for a retry of a write that took effect (D4). */
export function recalled(
  known: DedupResult,
  write: OperationKind,
  bucket: BucketId,
  host: ReplicationContext,
): Result {
  const { committed, found, version, previous, participants } = known;
  if (write === OperationKind.Add) {
    const sum = toDecimal(found ? -previous : previous);
    return Result.read(host, bucket, sum, version);
  }
  const result = Result.from(host, bucket, committed ? Code.Ok : Code.Conflict);
  result.found = found;
  result.version = version;
  result.previous = previous;
  result.participants = participants;
  if (!committed) result.detail = 'the commit was aborted';
  return result;
}
