import type { CausalMessage } from './causal-messages.js';
import type { CausalRecord } from './causal-record.js';
import type { CommitStall } from './commit-stall.js';
import type { DiskUse } from './disk-use.js';
import type { Entry, GroupMember } from './entry.js';
import type { EntryRun } from './entry-run.js';
import type {
  Ballot,
  BucketId,
  ClientId,
  Epoch,
  Key,
  LogId,
  Ordinal,
  Sequence,
  Version,
} from '../common/ids.js';
import type { ConditionalWrite, Refusal, StoredRecord } from '../common/operation.js';
import type { Usage } from '../common/shares.js';
import type { Term, Terms } from '../view/terms.js';
import type { Seal, View, ViewDelta } from '../view/view.js';

/** Server to server: entries of one log, in order, after (`previousSequence`, its ballot). */
export class Prepare {
  readonly type = 'prepare';
  constructor(
    readonly log: LogId,
    readonly ballot: Ballot,
    readonly previousSequence: Sequence,
    readonly previousBallot: Ballot,
    readonly commitPoint: Sequence,
    /** The sender's log ends with these entries, so the receiver truncates what follows them. */
    readonly settle: boolean,
    /** Null: there are no entries, only a new commit point. */
    readonly run: EntryRun | null,
  ) {}
}

/** Every entry up to `upTo` is durable at the sender and equal to the primary's. */
export class PrepareAck {
  readonly type = 'prepareAck';
  constructor(
    readonly log: LogId,
    readonly ballot: Ballot,
    readonly upTo: Sequence,
    /** How far the sender has applied the log. */
    readonly commitPoint: Sequence,
  ) {}
}

export const RefusedBecause = { Stale: 1, Behind: 2, Gap: 3, Ended: 4 } as const;
export type RefusedBecause = (typeof RefusedBecause)[keyof typeof RefusedBecause];

/**
 * Stale: the sender's ballot is old. Behind: the view of the refusing server is old. Gap: entries
 * after `have` are missing; up to there the logs are equal. Ended: the End entries of this log and
 * of the others in its `LogRow.ending` are committed.
 */
export interface PrepareRefused {
  readonly type: 'prepareRefused';
  readonly log: LogId;
  readonly ballot: Ballot;
  readonly bucketEpoch: Epoch;
  readonly have: Sequence;
  readonly reason: RefusedBecause;
}

/**
 * From a server that has restarted to the other replicas of a log: requests the end of their logs.
 * See `replication/log-check.ts`.
 */
export interface TailRequest {
  readonly type: 'tailRequest';
  readonly log: LogId;
  /** Ballot of the sender as a primary. From a secondary, only the bucket epoch in it counts. */
  readonly ballot: Ballot;
  /** Entries after this one are wanted, if the sender lacks any. */
  readonly after: Sequence;
  /** Ballot of the entry `after` if the sender has applied it; otherwise 0. */
  readonly appliedBallot: Ballot;
  /** The last entry of the sender's log, and its ballot. */
  readonly last: Sequence;
  readonly lastBallot: Ballot;
}

/** Answer to a `TailRequest`. */
export interface Tail {
  readonly type: 'tail';
  readonly log: LogId;
  /** Ballot of the request. */
  readonly ballot: Ballot;
  /** The last entry that the receiver must have, and its ballot. */
  readonly last: Sequence;
  readonly lastBallot: Ballot;
  /** The highest ballot that the sender had accepted before. */
  readonly promised: Ballot;
  /** The sender's log no longer has the wanted entries, or differs before them. */
  readonly isTruncated: boolean;
  /** Some of the entries that are wanted, from the first one on. */
  readonly run: EntryRun | null;
  /** Clock of the log at the sender, ms. */
  readonly clockMs: number;
}

/** Requests the terms of the log that has this bucket: see `server/kept-copies.ts`. */
export interface TermsRequest {
  readonly type: 'termsRequest';
  readonly bucket: BucketId;
  /** Only an in-sync replica that has adopted this epoch answers. */
  readonly epoch: Epoch;
}

export interface TermsAnswer {
  readonly type: 'termsAnswer';
  readonly bucket: BucketId;
  /** That of the request. */
  readonly epoch: Epoch;
  /** They include the entries that the sender has not applied. */
  readonly terms: Terms;
  /** See `ReplicaState.verified`. */
  readonly isVerified: boolean;
}

/** Primary to secondary: requests a renewal of the lease; see `replication/primary-lease.ts`. */
export interface Beacon {
  readonly type: 'beacon';
  readonly epoch: Epoch;
  /** Sender's monotonic clock, ms. */
  readonly sentMs: number;
  /** See `CommitLatency.isLate`. */
  readonly isLate: boolean;
  /** Only tests the link between two secondaries (M3). It gets no answer, and asks for no lease. */
  readonly isProbe: boolean;
}

export interface BeaconAnswer {
  readonly type: 'beaconAnswer';
  /** That of the beacon. */
  readonly sentMs: number;
  readonly epoch: Epoch;
  /** The sender's disk has no space for more data. */
  readonly isFull: boolean;
  /** See `FullDisks.isShort`. */
  readonly isShort: boolean;
  /** See `FullDisks.note`. */
  readonly freeReservePercent: number;
  /** The sender's own wall clock, ms since 1970; 0: unknown. See `WallClock`. */
  readonly wallMs: number;
}

/** Measures how long a commit waits for the receiver; see `replication/pace-monitor.ts`. */
export interface Pulse {
  readonly type: 'pulse';
  /** Sender's monotonic clock, ms. */
  readonly sentMs: number;
}

/** Sent when all that the sender had logged before the pulse is durable. */
export interface PulseAnswer {
  readonly type: 'pulseAnswer';
  readonly sentMs: number;
  /** CPU time of the sender since its start, plus the time that it has waited for a CPU. */
  readonly loadMs: number;
}

/** Primary to learner: requests a `LearnState`. */
export interface LearnProbe {
  readonly type: 'learnProbe';
  readonly log: LogId;
  readonly ballot: Ballot;
  /** Those of the primary's whole log. A learner with writes that they lack keeps its copy. */
  readonly terms: Terms;
}

export interface LearnState {
  readonly type: 'learnState';
  readonly log: LogId;
  readonly ballot: Ballot;
  readonly commitPoint: Sequence;
  readonly commitBallot: Ballot;
  /** Number under which the learner will take one snapshot; 0 if it keeps its copy instead. */
  readonly transfer: number;
  /** Its last entry, committed or not. */
  readonly last: Sequence;
}

export interface DedupResult {
  readonly version: Version;
  /** Version that was replaced. */
  readonly previous: Version;
  /** See `Entry`. */
  readonly revision: number;
  /** True when a delete or expire found its key. */
  readonly found: boolean;
  /** False for an aborted transaction. */
  readonly committed: boolean;
  readonly participants: number;
  /** Bucket of the request's first key, to which a retry goes. */
  readonly bucket: BucketId;
  /** Set for a two-phase commit: see `fingerprintOf`. */
  readonly fingerprint?: number;
  /** See `Entry`. */
  readonly deleted?: number;
  /** The answer to an add. */
  readonly sum?: number;
  /** The answer to the adds of a `setr`. */
  readonly sums?: readonly number[];
}

/** One client's row of the deduplication table, as it is stored and sent. */
export interface DedupRow {
  readonly client: ClientId;
  /** Requests below this number are resolved. */
  readonly floor: number;
  readonly atMs: number;
  readonly results: readonly (readonly [clientSequence: number, result: DedupResult])[];
}

/** State of a bucket's causal store beside its records. */
export interface CausalMeta {
  readonly known: readonly (readonly [Ordinal, number])[];
  readonly marked: readonly (readonly [Ordinal, number])[];
  readonly former: readonly Ordinal[];
  /** Writes that the store did not have yet. */
  readonly unsafe: readonly CausalRecord[];
  /** Number and clock of the last causal write that the server had accepted, in any bucket. */
  readonly number: number;
  readonly clock: number;
  /** See `CausalBucket`. */
  readonly horizon: number;
  readonly whole: boolean;
}

/** The part of a split or merged log that has the earlier history of some buckets. */
export interface Origin {
  readonly log: LogId;
  readonly first: Sequence;
  /** Its End entry. */
  readonly last: Sequence;
  readonly buckets: readonly BucketId[];
}

/** State of a log beside its records: the rest of a checkpoint or snapshot. */
export interface ReplicaMeta {
  /** Buckets whose writes the log orders. Not sent: both ends have them in their view. */
  readonly buckets: readonly BucketId[];
  /** Last applied entry. */
  readonly sequence: Sequence;
  readonly ballot: Ballot;
  readonly version: Version;
  /** Set once a value of `default` had a time to live. Until then no sweep reads its records. */
  readonly expiresInDefault?: true;
  /** The log's clock at the commit point. */
  readonly clockMs: number;
  /** The transfer by which the replica was copied; 0: it began empty. Not sent. */
  readonly life: number;
  /** See `ReplicaState`. Absent once the replica is in sync. Not sent. */
  readonly backfill?: {
    readonly cursor: Key | null;
    readonly received: { readonly records: number; readonly bytes: number };
  };
  readonly dedup: readonly DedupRow[];
  readonly intents: readonly Entry[];
  readonly decisions: readonly Entry[];
  /** Logs from which this one continues, for watches: see `replication/lineage.ts`. */
  readonly origins: readonly Origin[];
  /** Absent if a build without terms has written the state. */
  readonly terms?: Terms;
  /** Set for a causal store, which has nothing else; otherwise null. */
  readonly causal: CausalMeta | null;
}

export interface SnapshotChunk {
  readonly type: 'snapshotChunk';
  readonly log: LogId;
  readonly ballot: Ballot;
  /** Number that the learner offered in its `LearnState`. */
  readonly transfer: number;
  readonly index: number;
  readonly last: boolean;
  /** A piece of the state beside the records. See `piecesOf`. */
  readonly meta: ReplicaMeta;
}

export interface SnapshotAck {
  readonly type: 'snapshotAck';
  readonly log: LogId;
  readonly ballot: Ballot;
  readonly transfer: number;
  readonly index: number;
}

/** Learner to primary, at intervals. */
export interface CopyProgress {
  readonly type: 'copyProgress';
  readonly log: LogId;
  readonly ballot: Ballot;
  /** Every snapshot up to this transfer number was installed before, or never will be. */
  readonly transfer: number;
  /** See `ReplicaState.isPartial`. */
  readonly isPartial: boolean;
  /** True unless the learner has kept the causal records from its time as an in-sync replica. */
  readonly isNew: boolean;
  /** Pages that were applied, and the records and bytes that they have brought. */
  readonly pages: number;
  readonly records: number;
  readonly bytes: number;
}

/** The last entry that a learner has applied of a log, and `LogRow.founded` in its view. */
export interface CopyPosition {
  readonly log: LogId;
  readonly founded: Epoch;
  readonly sequence: Sequence;
  readonly ballot: Ballot;
}

/** Requests the first pages of a range from a donor: see `backfill.ts`, `integrity/repair.ts`. */
export interface CopyRequest {
  readonly type: 'copyRequest';
  readonly id: number;
  readonly positions: readonly CopyPosition[];
  readonly start: Key;
  /** Not included; '' is after all keys. */
  readonly end: Key;
  /** See `PageRequest.bytes`. */
  readonly bytes: number;
  /** Further pages follow as far as they fit into this size. Each counts as at least `bytes`. */
  readonly totalBytes: number;
  /** `recordHash` of each record that the learner has in the range. */
  readonly seed: number;
  readonly hashes: readonly number[];
  /** The bucket of a repair. Empty for a backfill, which reads all buckets of the logs. */
  readonly buckets: readonly BucketId[];
  /** Ascending keys of that bucket, which are read instead of the range, unless it is empty. */
  readonly keys: readonly Key[];
  /** `StateStore.fingerprint` of each key, for a donor that does not follow the log. */
  readonly fingerprints: readonly number[];
  /** True if the pages may have `rows`. Only without `hashes` and `buckets`. */
  readonly takesRows: boolean;
}

export interface CopyPage {
  readonly type: 'copyPage';
  readonly id: number;
  /** Start of the part of the range that the page covers. */
  readonly start: Key;
  /** True if the next page follows without another request. */
  readonly hasNext: boolean;
  /** True if the sender cannot serve the request now. */
  readonly isRefused: boolean;
  /** End of that part. */
  readonly end: Key;
  /** The records in that part that the learner lacks. */
  readonly records: readonly StoredRecord[];
  /** Further such records, as the sender has stored them: see `ScanPage.rows`. */
  readonly rows: Uint8Array;
  /** For each hash of the request: 1 if the sender has that record in the part, else 0. */
  readonly matches: Uint8Array;
  /** Number of the sender's records in the part, without the `damaged` ones (V4). */
  readonly total: number;
  /** A `damageMark` for each of its damaged records in the part. */
  readonly damaged: readonly StoredRecord[];
  /** The page has no effect of an entry of the first log after this one. */
  readonly sequence: Sequence;
}

/** From a server that is to give up its copy to those of the target: see `CopyRelease`. */
export interface ReleaseRequest {
  readonly type: 'releaseRequest';
  /** An epoch with the present target. Only a receiver that has adopted it answers. */
  readonly since: Epoch;
  /** Buckets and causal stores. */
  readonly buckets: readonly BucketId[];
}

/** Answers a `ReleaseRequest` for the buckets of which the sender needs no record. */
export interface Release extends Omit<ReleaseRequest, 'type'> {
  readonly type: 'release';
  /** Buckets that stay, because the sender has lost records in them. */
  readonly damaged: readonly BucketId[];
}

/** Replica to primary: digest of the sender's records at that entry. */
export interface DigestReport {
  readonly type: 'digestReport';
  readonly bucket: BucketId;
  readonly sequence: Sequence;
  /** The digests of the group's buckets, with spaces between them; '' if there are none. */
  readonly digest: string;
  /** End of the part of the entry's range that the sender has read. */
  readonly end: Key;
}

/** Identity of a transaction: the client and its request number. */
export interface TransactionId {
  readonly client: ClientId;
  readonly clientSequence: number;
}

/** Names a group of transactions, and one of its participants. */
export interface GroupPart {
  readonly group: string;
  readonly coordinatorBucket: BucketId;
  readonly bucket: BucketId;
}

/** Coordinator to a participant's primary: requests a vote on the writes of each member. */
export interface VoteRequest extends GroupPart {
  readonly type: 'voteRequest';
  /** The log that has the keys. If its buckets got other logs meanwhile, the answer is no. */
  readonly log: LogId;
  readonly participants: readonly BucketId[];
  readonly members: readonly GroupMember[];
  readonly writes: readonly ConditionalWrite[];
  /** Age of the oldest member, ms. The oldest group gets a key first. */
  readonly waitedMs: number;
  /** True if another log is asked as soon as this one has locked its keys. */
  readonly hasNext: boolean;
  /** True: the group waits for all its keys. False: a member that would have to wait leaves it. */
  readonly mayWait: boolean;
}

/** Coordinator to a participant whose vote or confirmation is late: requests its state. */
export interface GroupProbe extends GroupPart {
  readonly type: 'groupProbe';
  readonly isDecided: boolean;
}

/** Participant to coordinator, before its vote or confirmation. */
export interface VoteProgress extends GroupPart {
  readonly type: 'voteProgress';
  /** True: the keys are locked, and the intent is being logged. False: the request waits. */
  readonly isLocked: boolean;
  /** True if it waits for other transactions, and not for the log. */
  readonly isQueued: boolean;
  /** Answer to a probe: the participant lacks the request or the decision. */
  readonly isMissing: boolean;
}

export interface MemberRefusal extends Refusal {
  /** Index in the group. */
  readonly member: number;
}

/** A member that is neither prepared nor refused leaves the group. */
export interface Vote extends GroupPart {
  readonly type: 'vote';
  /** Least version that a member may get. */
  readonly version: Version;
  /** Indexes of the members that get a yes, ascending. */
  readonly prepared: readonly number[];
  /** For each of these, the number of existing keys that it deletes. */
  readonly deleted: readonly number[];
  readonly refusals: readonly MemberRefusal[];
  /** The sums of the adds of the prepared members, in their order. Absent if they have none. */
  readonly sums?: readonly number[];
}

export interface Decide extends GroupPart {
  readonly type: 'decide';
  /** See `GroupBody.versions`. */
  readonly versions: readonly Version[];
}

export interface DecideAck extends GroupPart {
  readonly type: 'decideAck';
}

/** Participant with an unresolved intent to the coordinator's bucket: requests the decision. */
export interface DecisionQuery extends GroupPart {
  readonly type: 'decisionQuery';
  readonly participants: readonly BucketId[];
  readonly members: readonly GroupMember[];
}

/** A view, whole or as a delta; from the view leader, or from a peer that is ahead. */
export interface ViewUpdate {
  readonly type: 'viewUpdate';
  readonly view: View | null;
  readonly delta: ViewDelta | null;
}

/** Size of a namespace in one log, as its primary counts: see `StateStore.countsIn`. */
export interface LogSize {
  readonly log: LogId;
  readonly namespace: number;
  readonly records: number;
  readonly bytes: number;
}

/** Primary to all servers: sizes of namespaces that have a quota; see `server/quotas.ts`. */
export interface SizeReport {
  readonly type: 'sizeReport';
  readonly sizes: readonly LogSize[];
  /** Epoch of the sender if the report has all its sizes and requests a `SizeAck`; otherwise 0. */
  readonly epoch: Epoch;
  readonly sentMs: number;
  /** True until the receiver has acknowledged a report of this process, which needs its sizes. */
  readonly isFirst: boolean;
}

/** Acknowledges the `SizeReport` with that time, so that its sender stops repeating it. */
export interface SizeAck {
  readonly type: 'sizeAck';
  readonly sentMs: number;
}

export type PeerMessage =
  | Prepare
  | PrepareAck
  | PrepareRefused
  | TailRequest
  | Tail
  | TermsRequest
  | TermsAnswer
  | Beacon
  | BeaconAnswer
  | Pulse
  | PulseAnswer
  | LearnProbe
  | LearnState
  | SnapshotChunk
  | SnapshotAck
  | CopyProgress
  | CopyRequest
  | CopyPage
  | VoteRequest
  | GroupProbe
  | VoteProgress
  | Vote
  | Decide
  | DecideAck
  | DecisionQuery
  | DigestReport
  | ReleaseRequest
  | Release
  | SizeReport
  | SizeAck
  | CausalMessage
  | ViewUpdate;

/** One element of the message vector: what a learner of this primary needs, and has received. */
export interface TransferCount {
  readonly log: LogId;
  readonly to: Ordinal;
  /** See `CopyProgress`. */
  readonly pages: number;
  readonly recordsPlanned: number;
  readonly recordsSent: number;
  readonly bytesPlanned: number;
  readonly bytesSent: number;
}

/** Size of a bucket, as its primary counts. */
export interface BucketCount {
  readonly bucket: BucketId;
  readonly records: number;
  /** Bytes of keys and values. */
  readonly bytes: number;
}

/** A replica that held other records than its primary at the entry with that sequence. */
export interface Difference {
  readonly bucket: BucketId;
  readonly sequence: Sequence;
  readonly server: Ordinal;
}

/** Copy of a log that is not in sync, or was not compared with others since the server started. */
export interface HeldCopy {
  /** The bucket, or the log that buckets share. */
  readonly log: LogId;
  /** Ballot and sequence of its last entry: copies for which both are equal are equal (D6). */
  readonly ballot: Ballot;
  readonly last: Sequence;
  readonly commitPoint: Sequence;
  readonly records: number;
  /** See `ReplicaState.exact`. */
  readonly exact: boolean;
}

/** True for a copy whose records may be missing or older. No log continues from it (D6). */
export function isUnfinished({ last }: HeldCopy): boolean {
  return last === 0;
}

/** Server to view leader, every heartbeat interval. */
export class Heartbeat {
  readonly type = 'heartbeat';
  readonly ordinal: Ordinal;
  readonly incarnation: number;
  /** The newest epoch held durably. */
  readonly epoch: Epoch;
  readonly records: number = 0;
  readonly bytes: number = 0;
  readonly primaryRecords: number = 0;
  readonly transfers: readonly TransferCount[] = [];
  /** The server is about to stop: take it out of the write path now. */
  readonly leaving: boolean = false;
  /** Servers that it replicates with, and that sent it no beacon or answer for two leases. */
  readonly unheard: readonly Ordinal[] = [];
  /** Buckets with records that failed their checksum here (D7). */
  readonly damaged: readonly BucketId[] = [];
  /** See `StorageServer.isRepairing`. */
  readonly isRepairing: boolean = false;
  /** See `CopyRelease.unreleased`. */
  readonly unreleased: readonly LogId[] = [];
  /** See `CopyCheck.progress`. */
  readonly recordsChecked: number = 0;
  readonly recordsToCheck: number = 0;
  /** See `CausalServer.handsOverTo`. */
  readonly handsOverTo: readonly Ordinal[] = [];
  /** See `CausalServer.lastWrite`. */
  readonly lastCausalWrite: number = 0;
  /** All its causal buckets have absorbed the servers removed up to this epoch. */
  readonly absorbedEpoch: Epoch = 0;
  /** See `CopyRelease.keptForDamage`. */
  readonly keptForDamage: readonly LogId[] = [];
  /** Differences in buckets whose primary the server is. */
  readonly differences: readonly Difference[] = [];
  /** Sizes of the same buckets; empty in most heartbeats. */
  readonly census: readonly BucketCount[] = [];
  /** Sizes of the namespaces in the same buckets; empty in most heartbeats. */
  readonly sizes: readonly LogSize[] = [];
  /**
   * Logs whose primary the server is, and whose former logs have logged End: see `LogRow.ending`.
   */
  readonly begun: readonly LogId[] = [];
  /** Logs that the server has not compared with other replicas since it started. */
  readonly unverified: readonly LogId[] = [];
  /** Those of `unverified` in which it lacks the mark. */
  readonly outdated: readonly LogId[] = [];
  /** The last applied entry of each copy that has the mark of its log. */
  readonly marks: readonly Term[] = [];
  /** See `KeptCopies.evidence`. */
  readonly keptBuckets: number = 0;
  /** Logs that it leads, and that are to fall below their floor: see `Primary.isSettling`. */
  readonly settling: readonly LogId[] = [];
  /** The logs that this process has sealed, because it stops. */
  readonly seals: readonly Seal[] = [];
  /** See `heldCopies`. */
  readonly copies: readonly HeldCopy[] = [];
  /** Servers that sent it a beacon, a probe or an answer within two leases. */
  readonly heard: readonly Ordinal[] = [];
  /** Its disk has no space for more data. */
  readonly isFull: boolean = false;
  /** Its disk has no space for new copies: see `isTight` in `disk-use.ts`. */
  readonly isTight: boolean = false;
  /** It has no processor time left. */
  readonly isBusy: boolean = false;
  /** Shares of its resources that users have nearly used up. */
  readonly usages: readonly Usage[] = [];
  /** Null unless logs that it leads make no progress. Only `status` uses it. */
  readonly stall: CommitStall | null = null;
  /** Time by which its own CPU or disk delayed this heartbeat, ms. */
  readonly lateMs: number = 0;
  /** Share of the time since the last heartbeat in which the server used or awaited a CPU. */
  readonly loadPercent: number = 0;
  /** Highest version in the logs that it holds. */
  readonly highestVersion: Version = 0;
  /** Its wall clock, ms since 1970; 0: unknown. */
  readonly wallMs: number = 0;
  /** See `WallClock.isWrong`. */
  readonly isClockWrong: boolean = false;
  /** Null until it is measured. */
  readonly disk: DiskUse | null = null;

  private constructor(ordinal: Ordinal, incarnation: number, epoch: Epoch) {
    this.ordinal = ordinal;
    this.incarnation = incarnation;
    this.epoch = epoch;
  }

  /** Fields that are left out are empty. */
  static of(
    fields: Pick<Heartbeat, 'ordinal' | 'incarnation' | 'epoch'> & Partial<Heartbeat>,
  ): Heartbeat {
    return Object.assign(new Heartbeat(fields.ordinal, fields.incarnation, fields.epoch), fields);
  }

  /**
   * True when the server has compared the log with other replicas since it started. With a view
   * older than `epoch`, it may not know yet that it has to.
   */
  hasCompared(log: LogId, epoch: Epoch): boolean {
    return this.epoch >= epoch && !this.unverified.includes(log);
  }
}

/** Primary to view leader: compare-and-set on the bucket's epoch; `admit` has caught up. */
export interface Reconfigure {
  readonly type: 'reconfigure';
  readonly log: LogId;
  readonly bucketEpoch: Epoch;
  readonly admit: Ordinal;
  /** Counts of this server, and of the learner. */
  readonly recordsSent: number;
  readonly recordsTaken: number;
  readonly bytesSent: number;
  /** A replica that lost entries of the log and cannot get them back: it leaves the set. */
  readonly evict: Ordinal;
}

/** Creates a proposal. The counts that are not given are 0, and so are `admit` and `evict`. */
export function reconfigure(
  fields: Pick<Reconfigure, 'log' | 'bucketEpoch'> & Partial<Reconfigure>,
): Reconfigure {
  const counts = { recordsSent: 0, recordsTaken: 0, bytesSent: 0 };
  return { type: 'reconfigure', admit: 0, evict: 0, ...counts, ...fields };
}

/** Server to view leader: `server` lags behind the other replicas, or keeps up on probation. */
export interface PaceReport {
  readonly type: 'paceReport';
  readonly server: Ordinal;
  /** Epoch of the sender's view. */
  readonly epoch: Epoch;
  /** Time that the sender waited for the server, and for the others; 0: it keeps up. */
  readonly lagMs: number;
  readonly othersMs: number;
  /** Time since the server last lagged. */
  readonly keptUpMs: number;
}

export type LeaderMessage = Heartbeat | Reconfigure | PaceReport;
