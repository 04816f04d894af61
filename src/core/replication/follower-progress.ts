import { causalStore } from '../protocol/causal-record.js';
import type { RecordCounts, StateStore } from '../protocol/outbox.js';
import type { Ballot, BucketId, Ordinal, Sequence } from '../common/ids.js';
import type { CopyProgress, SnapshotChunk } from '../protocol/messages.js';

/**
 * The primary's record of one other replica, like Raft's progress (etcd-io raft, tracker). Entries
 * up to `match` are equal and durable there; `next` is the first one to send.
 */
export class FollowerProgress {
  /**
   * replicate: gets every new entry · probe: must report what it holds · log: entries are read back
   * from the log · snapshot: chunks are under way
   */
  mode: 'replicate' | 'probe' | 'log' | 'snapshot' = 'replicate';
  match: Sequence = 0;
  next: Sequence;
  /** Unacknowledged runs, oldest first (Inflights). */
  private inFlight: { readonly last: Sequence; readonly bytes: number }[] = [];
  unacknowledged = 0;
  /** Last entry ever sent to this process of the follower, which may hold it. */
  sentUpTo: Sequence;
  /** Ballot of entry `next - 1` where that is committed and no longer in memory. */
  previousBallot: Ballot = 0;
  /** True until the log has confirmed the `previousBallot` that a learner has reported. */
  isUnchecked = false;
  /** True when commits wait for it: a secondary, or a learner shortly before its proposal. */
  counted: boolean;
  /** End of the log when the learner began to count. It is in sync once `match` reaches this. */
  countedFrom: Sequence = 0;
  /** End of the log when the learner last began to get every new entry. */
  liveFrom: Sequence = 0;
  /** Commit point sent last, or -1 if none was sent under this ballot. */
  sentCommit: Sequence = -1;
  /** Last entry that the follower reported as applied. */
  applied: Sequence = 0;
  sentMs = -Infinity;
  proposedMs = -Infinity;
  /** Time of the last rewind after a reported gap. */
  rewoundMs = -Infinity;
  resendMs: number;
  /** True when a former incarnation of the primary may have proposed this learner. */
  mayBeProposed = false;
  /** True while it holds a transfer permit, from the probe until it gets every new entry. */
  permit = false;
  /** Probes since the learner last acknowledged a chunk, or reached the end of the log. */
  probes = 0;
  /** True while entries are being read from the log. */
  reading = false;
  /** True when the log no longer has the entries that the follower lacks. */
  needsSnapshot = false;
  /** True when the learner's disk is too full for its next entries. */
  needsSpace = false;
  /** Transfer number under which the learner accepts a snapshot, or 0. */
  snapshotUnder = 0;
  transfer: Transfer | null = null;
  /** Transfer number of the last snapshot that was sent. It outdates earlier reports. */
  lastTransfer = 0;
  /** The learner's last report, and the time of that or of the last probe. */
  copy: CopyProgress | null = null;
  copyMs = -Infinity;
  /** True when a report since the last probe and snapshot shows that it has all records. */
  isComplete = false;
  /** Causal records of the buckets that a new learner has received. */
  causalSent: RecordCounts = { records: 0, bytes: 0 };
  /** When it last lacked causal records. That check passes all buckets, so a pause follows. */
  lackedCausalMs = -Infinity;

  /** Records that a run was sent. */
  sent(last: Sequence, bytes: number): void {
    this.next = last + 1;
    this.sentUpTo = Math.max(this.sentUpTo, last);
    this.inFlight.push({ last, bytes });
    this.unacknowledged += bytes;
  }

  /** Records an acknowledgement, which may go beyond what was resent if an answer was late. */
  acknowledged(upTo: Sequence): void {
    this.match = upTo;
    if (upTo >= this.next) this.sendFrom(upTo + 1);
    while (this.inFlight.length > 0 && this.inFlight[0]!.last <= upTo) {
      this.unacknowledged -= this.inFlight.shift()!.bytes;
    }
  }

  /** Rewinds to `next`, because entries from there on may be lost or were never sent. */
  sendFrom(next: Sequence): void {
    this.next = next;
    this.inFlight = [];
    this.unacknowledged = 0;
  }

  /** Rewinds to `next` and forgets that later entries were ever sent. */
  begin(next: Sequence): void {
    this.sendFrom(next);
    this.sentUpTo = next - 1;
  }

  /** Resets the progress after a restart of the server, which voids its acknowledgements. */
  restart(commitPoint: Sequence, resendMs: number): void {
    this.match = 0;
    this.applied = 0;
    this.begin(commitPoint + 1);
    this.reading = false;
    this.sentCommit = -1;
    this.resendMs = resendMs;
  }

  constructor(
    readonly ordinal: Ordinal,
    readonly learner: boolean,
    commitPoint: Sequence,
    resendMs: number,
  ) {
    this.next = commitPoint + 1;
    this.sentUpTo = commitPoint;
    this.counted = !learner;
    this.resendMs = resendMs;
    if (learner) this.mode = 'probe';
  }
}

/** A snapshot that is being sent. */
export interface Transfer {
  /** Unacknowledged chunks, and those that are not sent yet. */
  readonly sent: SnapshotChunk[];
  readonly unsent: SnapshotChunk[];
  attempts: number;
  /** When a chunk was last sent. */
  sentMs: number;
}

/** Counts the causal records of the buckets, including tombstones. */
export function causalCounts(store: StateStore, buckets: readonly BucketId[]): RecordCounts {
  const sum = { records: 0, bytes: 0 };
  for (const bucket of buckets) {
    const { records, bytes } = store.counts(causalStore(bucket));
    sum.records += records;
    sum.bytes += bytes;
  }
  return sum;
}
