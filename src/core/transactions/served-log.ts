import { Code } from '../common/codes.js';
import type { Current } from '../common/condition.js';
import type { ClientId, Key, Version } from '../common/ids.js';
import type { ConditionalWrite, Operation, Refusal, StoredRecord } from '../common/operation.js';
import type {
  Entry,
  EntryDetails,
  EntryKind,
  EntryWrite,
  TransactionBody,
} from '../protocol/entry.js';
import type { LogOperations } from '../replication/log-operations.js';
import type { NeededRow } from '../protocol/outbox.js';

/** The coordinator of a log, as its participant uses it. */
interface OwnVotes {
  isVoting(group: string): boolean;
}

/** The participant of a log, as its coordinator uses it. */
interface OwnClaims {
  /** Returns what the log stores for a member that has adds or checks here; else undefined. */
  claimedBy(group: string, member: number): readonly EntryWrite[] | undefined;
}

/** The records that the adds of earlier members of a group leave, by key. */
export type Counters = ReadonlyMap<Key, StoredRecord>;

/** The operations on a log, as its transactions use them. */
export interface ServedLog extends LogOperations {
  readonly coordinator: OwnVotes;
  readonly participant: OwnClaims;
  readonly replaced: {
    /** True if writes of the key log the value that they replace. */
    logs(key: Key): boolean;
    /** Returns why the values that the writes replace do not fit into an entry, or ''. */
    excessOf(writes: readonly EntryWrite[]): string;
  };
  readonly newClients: {
    /** Returns why the client may not write here, or ''. */
    objection(client: ClientId, now: number): string;
  };
  log(
    kind: EntryKind,
    version: Version,
    details: EntryDetails | null,
    request: { client: ClientId; clientSequence: number; resolvedBelow: number },
    key: Key,
    value: Uint8Array | null,
    transaction: TransactionBody | null,
  ): Entry;
  /** True when the operation names a lock that its client does not hold any more. */
  hasLost(operation: Operation): boolean;
  readonly admission: { isPaused(key: Key): boolean };
  readonly records: {
    /** State of the key once all logged entries are committed. */
    current(key: Key): Current;
    /** Returns why a step cannot be done, or null. */
    unmet(step: ConditionalWrite, counters?: Counters): Refusal | null;
    /** Returns what the log stores for the writes. */
    stored(writes: readonly ConditionalWrite[], counters?: Counters): readonly EntryWrite[];
    /** Returns the sums of the adds among the writes; undefined if there are none. */
    sumsIn(
      writes: readonly ConditionalWrite[],
      stored: readonly EntryWrite[],
    ): number[] | undefined;
    /** Returns the number of existing keys that the writes delete. */
    deletedBy(writes: readonly ConditionalWrite[]): number;
    coldForWrites(writes: readonly ConditionalWrite[]): NeededRow[];
    /** Logs deletes for those of the keys whose values have expired. */
    endWhatIsDue(keys: readonly Key[]): void;
  };
}

/** Why a transaction is aborted whose writes were grouped by other logs than those that run. */
export const REGROUPED = {
  code: Code.Conflict,
  detail: 'the transaction was aborted, because the servers reorganized its keys while it ran',
};
export const TOO_FEW = {
  code: Code.NotEnoughReplicas,
  detail: 'the transaction was aborted, because some of its keys have too few in-sync replicas',
};
