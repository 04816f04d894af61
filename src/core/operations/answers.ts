import type { ReplicaState } from '../replication/replica-state.js';
import { type Entry, EntryKind } from '../protocol/entry.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import type { BucketId, Key, Version } from '../common/ids.js';
import type { DedupResult } from '../protocol/messages.js';
import { toDecimal } from '../common/decimal.js';
import { NO_RECORDS, OperationKind, Result } from '../common/operation.js';
import { Code } from '../common/codes.js';
import { bare } from '../records/stored-value.js';

/** Why a write waits while the log ends. */
export const ENDS = 'the bucket gets another log';
/** Why the outcome of a write is unknown. */
export const TOO_FEW = 'it is logged, on fewer replicas than a write needs';

const EMPTY = new Uint8Array(0);

/** Makes the answer of a primary. */
export function resultFrom(
  { view, self }: ReplicationContext,
  bucket: BucketId,
  code: Code,
  found: boolean,
  value: Uint8Array | null,
  version: Version,
  previous: Version = 0,
  detail = '',
  participants = 0,
): Result {
  const { epoch } = view;
  return new Result(
    code,
    found,
    value,
    version,
    previous,
    epoch,
    bucket,
    self,
    detail,
    NO_RECORDS,
    false,
    participants,
  );
}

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
    const code = commit ? Code.Ok : refusal;
    return resultFrom(host, bucket, code, false, null, version, 0, detail, participants.length);
  }
  if (kind === EntryKind.Add) {
    const value = bare({ key: entry.key, value: entry.value ?? EMPTY });
    return resultFrom(host, bucket, Code.Ok, true, value, version);
  }
  const previous = log.previousOf(entry);
  const found = kind === EntryKind.Delete && previous > 0;
  return resultFrom(host, bucket, Code.Ok, found, null, version, previous);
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
    return resultFrom(host, bucket, Code.Ok, true, sum, version);
  }
  const code = committed ? Code.Ok : Code.Conflict;
  const detail = committed ? '' : 'the commit was aborted';
  return resultFrom(host, bucket, code, found, null, version, previous, detail, participants);
}
