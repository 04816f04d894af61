import { Code } from '../common/codes.js';
import type { BucketId, Epoch, Key, LogId, Version } from '../common/ids.js';
import {
  type ConditionalWrite,
  ConditionKind,
  isAdd,
  isCheck,
  KEPT_TTL,
  type Operation,
  type Refusal,
} from '../common/operation.js';
import type { GroupMember } from '../protocol/entry.js';

/** How a transaction uses a key. Members of a group share a key in the same use, except `own`. */
export type Use = 'put' | 'add' | 'check' | 'own';

/**
 * Returns the use of each key of a transaction. Its puts may share keys only if it has no other
 * steps. `logsReplaced`: true if writes of the key log the value that they replace.
 */
export function usesOf(
  steps: readonly ConditionalWrite[],
  logsReplaced: (key: Key) => boolean,
): Use[] {
  const areBlind = steps.every((step) => isBlind(step) && !logsReplaced(step.key));
  return steps.map((step) => {
    if (areBlind) return 'put';
    if (isCheck(step)) return 'check';
    return isAdd(step) && !logsReplaced(step.key) ? 'add' : 'own';
  });
}

/** True if neither the stored value nor the result of the write depends on the former record. */
function isBlind({ value, condition, ttlMs }: ConditionalWrite): boolean {
  return value !== null && condition === ConditionKind.None && ttlMs !== KEPT_TTL;
}

/** The writes of a transaction in one log. */
export interface Part {
  readonly log: LogId;
  /** Bucket of the first key. Messages go to its primary. */
  readonly bucket: BucketId;
  readonly writes: ConditionalWrite[];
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
  keys: readonly Key[] = [];
  /** One for each key. */
  uses: readonly Use[] = [];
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

  /** True if it may share a key with other members. */
  get mayShare(): boolean {
    return this.uses.some((use) => use !== 'own');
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
  /** By the index of a member: the sums of its adds that participants have prepared. */
  readonly sums = new Map<number, Map<Key, number>>();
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

  /** Returns the sums of all adds of a member that commits, in the order of its steps. */
  sumsOf(at: number): number[] | undefined {
    const sums = this.sums.get(at);
    return sums && this.members[at]!.keys.flatMap((key) => sums.get(key) ?? []);
  }

  /** True if the member has neither left nor been refused. */
  readonly mayCommit = (member: Transaction): boolean =>
    member.group === this && member.refusal === null;
}
