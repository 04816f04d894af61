import type { Sequence } from '../common/ids.js';
import type { Operation, Result } from '../common/operation.js';
import type { Entry } from '../protocol/entry.js';
import type { Gates } from '../protocol/verdict.js';
import type { Coordinator } from '../transactions/coordinator.js';
import type { Participant } from '../transactions/participant.js';
import type { ServedLog } from '../transactions/served-log.js';

/** The operations on a replicated log, as its hashed keys use them. */
export interface HashedLog extends ServedLog {
  readonly admission: Gates & ServedLog['admission'];
  readonly participant: Participant;
  readonly coordinator: Coordinator;
  readonly waits: {
    /** Answers when the entry is committed. 'again': routes the operation again. */
    add(sequence: Sequence, request: number, operation: Operation, result: Result | 'again'): void;
  };
  /** Answers the write that logged the entry, and its retries, when that is committed. */
  answerAtCommit(request: number, operation: Operation, entry: Entry): void;
  /** True if a `setr` waits, because the lease of its lock has expired. */
  awaitsLockEnd(request: number, operation: Operation): boolean;
}
