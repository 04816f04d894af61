import { Code } from '../common/codes.js';
import type { BucketId, Epoch, Key, LogId, Version } from '../common/ids.js';
import {
  type ConditionalWrite,
  ConditionKind,
  KEPT_TTL,
  type Operation,
} from '../common/operation.js';
import type { GroupMember } from '../protocol/entry.js';

/** True if neither the stored value nor the result of the write depends on the former record. */
export function isBlind({ value, condition, ttlMs }: ConditionalWrite): boolean {
  return value !== null && condition === ConditionKind.None && ttlMs !== KEPT_TTL;
}

/** The writes of a transaction in one log. */
export interface Part {
  readonly log: LogId;
  /** Bucket of the first key. Messages go to its primary. */
  readonly bucket: BucketId;
  readonly writes: ConditionalWrite[];
}

export interface Refusal {
  readonly code: Code;
  readonly detail: string;
}

/** A `setr` at its coordinator, until its outcome is committed. */
export class Transaction {
  readonly requests: { request: number; operation: Operation }[] = [];
  /** The only group that may decide it (D4); null while it waits for one. */
  group: Group | null = null;
  refusal: Refusal | null = null;
  /** Number of existing keys that it deletes, by the votes for its group. */
  deleted = 0;
  /** Number of groups that it has left. */
  departures = 0;
  /** True once it has waited at the coordinator for a group that has one of its keys. */
  hasFollowed = false;
  /** True if it has got locks or waited for others since the client last learned that. */
  isAlive = false;
  /** True if it may share keys with other members: see `isBlind`. */
  isBlind = false;
  keys: readonly Key[] = [];
  /** Position in the order of arrival. */
  number = 0;
  beganMs = 0;
  /** When the last of `requests` times out. */
  deadlineMs = 0;

  constructor(
    readonly name: string,
    readonly operation: Operation,
    /** Bucket of the first key, to which retries are routed. */
    readonly home: BucketId,
    /** By ascending log. */
    readonly parts: readonly Part[],
  ) {}

  get code(): Code {
    return this.refusal?.code ?? Code.Ok;
  }

  asMember(writes: number, deleted = 0): GroupMember {
    const { client, clientSequence, resolvedBelow } = this.operation;
    return { client, clientSequence, resolvedBelow, home: this.home, writes, deleted };
  }
}

/** Transactions between the same logs that share one two-phase commit, at their coordinator. */
export class Group {
  /** voting · deciding: the decision is being logged · decided: it is being sent to participants */
  phase: 'voting' | 'deciding' | 'decided' = 'voting';
  /** See `VoteRequest.mayWait`. */
  mayWait = false;
  /** Number of participants that were asked. All but the last of them have locked their keys. */
  asked = 0;
  /** True while the last of them reports that it waits. */
  isWaiting = false;
  /** Number of reports of the others that they wait again. */
  relapses = 0;
  /** Participants that have voted, or after the decision, that have confirmed it. */
  readonly answered = new Set<BucketId>();
  /** Participants that were probed since they were last sent the request or the decision. */
  readonly probed = new Set<BucketId>();
  /** Messages that participants have lacked in this epoch. Each makes probes less frequent. */
  misses = 0;
  /** Least version that the votes allow. */
  version: Version = 0;
  /** See `GroupBody.versions`. */
  versions: readonly Version[] = [];
  /** Time and epoch of the last message. A newer view may have other primaries. */
  sentMs = 0;
  sentEpoch: Epoch = 0;
  /** When a participant last reported progress. */
  heardMs = 0;

  constructor(
    /** No other group of the cluster ever has this name. */
    readonly name: string,
    /** Bucket by which participants find the coordinator. */
    readonly home: BucketId,
    /** One bucket of each log that takes part, by ascending log. */
    public participants: readonly BucketId[],
    /**
     * Oldest first. Those that have left keep their index. Empty once it is decided, because a
     * participant may not confirm that for a long time.
     */
    public members: readonly Transaction[],
  ) {}

  /** True if the member has neither left nor been refused. */
  readonly mayCommit = (member: Transaction): boolean =>
    member.group === this && member.refusal === null;
}
