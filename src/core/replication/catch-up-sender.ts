import { assert } from '../common/assert.js';
import { addedBytes, type Entry, entryBytes, EntryKind } from '../protocol/entry.js';
import { EntryRun } from '../protocol/entry-run.js';
import { causalCounts, type FollowerProgress, type Transfer } from './follower-progress.js';
import type { LogHostWith } from './replication-context.js';
import { firstOf } from './lineage.js';
import { type Ballot, type Epoch, type Ordinal, type Sequence } from '../common/ids.js';
import type { ReplicaState } from './replica-state.js';
import {
  type CopyProgress,
  type LearnState,
  type SnapshotAck,
  type SnapshotChunk,
  reconfigure,
} from '../protocol/messages.js';
import { piecesOf } from '../protocol/meta-pieces.js';
import type { LogOperations } from './log-operations.js';
import { rowOf } from '../view/log-layout.js';
import { isHeldBack, isMoveTo } from '../view/slow-members.js';
import { isUp, movesWait } from '../view/view.js';

/** Commits start to wait for a learner once it is within this many entries of the log's end. */
const NEAR_ENTRIES = 256;
const LOG_READ_BYTES = 1024 * 1024;
/**
 * The primary reads more log entries from disk for a learner only while fewer than this many sent
 * bytes are unacknowledged.
 */
const LOG_AHEAD_BYTES = 2 * LOG_READ_BYTES;
const CHUNK_ATTEMPTS = 5;
/**
 * A snapshot chunk or a batch of entries is resent after this multiple of `resendMs`. A busy server
 * needs time to process it, and only a broken connection loses it.
 */
const CHUNK_PATIENCE = 4;
const PROBE_DOUBLINGS = 4;
/**
 * The primary asks a learner for its state again after this multiple of `resendMs` without a report
 * of progress.
 */
const PROGRESS_PATIENCE = 16;

/** The parts of `Primary` that the catch-up uses. */
interface FollowerSender {
  readonly state: ReplicaState;
  readonly ballot: Ballot;
  readonly epoch: Epoch;
  readonly ready: boolean;
  readonly isEnding: boolean;
  readonly followers: ReadonlyMap<Ordinal, FollowerProgress>;
  readonly serving: LogOperations;
  /** Sends entries that follow the last ones sent to the follower. */
  sendEntries(follower: FollowerProgress, run: EntryRun | null, settle: boolean): void;
  /**
   * Sends the follower the entries that it has not been sent, as far as its flow-control window
   * allows.
   */
  sendPrepared(follower: FollowerProgress): void;
  /** Commits the entries that are durable on all replicas that commits wait for. */
  tryCommit(): void;
}

/**
 * The primary's side of a learner's catch-up. The primary probes what the learner holds. Then it
 * sends log entries if the log still has them. Otherwise it sends a snapshot of the state without
 * the records, and the log from there on; the learner fetches the records itself (`backfill.ts`).
 *
 * A learner is *counted* (commits wait for it) before it is proposed to the view leader, so that no
 * entry can be committed without a replica that the view leader may already rely on.
 */
export class CatchUpSender {
  /**
   * For each running read of the log from disk: the entries that were committed since the read
   * began, up to `LOG_READ_BYTES`. The learner gets them after the entries that were read.
   */
  private readonly tails = new Set<{ readonly entries: Entry[]; bytes: number }>();

  constructor(
    private readonly primary: FollowerSender,
    private readonly host: LogHostWith<'peers' | 'causal' | 'throttle' | 'lease'>,
  ) {}

  /**
   * Starts a catch-up by asking the learner what it holds. If too many catch-ups are running, a
   * later tick does that.
   */
  probe(follower: FollowerProgress): void {
    const { host, primary } = this;
    assert(follower.learner, 'only a learner is probed');
    this.stop(follower);
    follower.mode = 'probe';
    follower.match = 0;
    follower.isComplete = false;
    follower.sentMs = -Infinity;
    // A learner that is down must not take one of the limited catch-up slots (permits), which
    // others need.
    if (!isUp(host.view, follower.ordinal) || this.snapshotWaits(follower)) return;
    follower.needsSpace &&= host.diskSpace.isClosed(follower.ordinal);
    if (primary.isEnding || follower.needsSpace) return;
    follower.permit = host.throttle.begin();
    // A learner that commits already wait for (`counted`) is caught up even if no slot is free.
    if (!follower.permit && !follower.counted) return;
    follower.needsSnapshot = false;
    follower.probes += 1;
    follower.sentMs = host.now;
    host.peers.send(follower.ordinal, {
      type: 'learnProbe',
      log: primary.state.id,
      ballot: primary.ballot,
      terms: primary.state.termsUpTo(primary.state.last),
    });
  }

  /**
   * True if the learner's disk has space for the entries; the caller must then send them. Always
   * true for a learner that commits wait for, because the primary refuses writes while such a
   * learner's disk is full.
   */
  fits({ counted, ordinal }: FollowerProgress, run: EntryRun): boolean {
    const { diskSpace } = this.host;
    return (
      counted || !diskSpace.isFull(ordinal) || diskSpace.admits(ordinal, addedBytes(run.entries))
    );
  }

  /** Aborts the catch-up of this follower. */
  stop(follower: FollowerProgress): void {
    follower.transfer = null;
    follower.reading = false;
    this.freePermit(follower);
  }

  onState(from: Ordinal, message: LearnState): void {
    const follower = this.primary.followers.get(from);
    if (follower?.mode !== 'probe' || message.ballot !== this.primary.ballot) return;
    const { state } = this.primary;
    const { commitPoint } = state;
    follower.copyMs = this.host.now;
    // A restarted primary makes commits wait for each learner, because it may have asked the view
    // leader to admit that learner before the restart. A learner that lacks committed entries
    // cannot have been proposed, so commits stop waiting for it. Otherwise they could stall for as
    // long as the view leader is down (V3).
    const isBehind = message.last < commitPoint || message.last === 0;
    if (isBehind && follower.mayBeProposed && follower.proposedMs === -Infinity) {
      follower.mayBeProposed = false;
      follower.counted = false;
      this.primary.tryCommit();
    }
    if (message.transfer === 0) {
      this.freePermit(follower);
      return;
    }
    // The learner's log may diverge: if the replicas were recovered from an old disk, it may have
    // committed entries that they have lost. These changed no data, or it would keep its copy.
    const differs =
      message.commitPoint >= commitPoint &&
      state.ballotAt(message.commitPoint) !== message.commitBallot;
    if (differs || (message.commitPoint === 0 && message.last < commitPoint)) {
      this.beginSnapshot(follower, message.transfer);
      return;
    }
    follower.match = message.commitPoint;
    follower.begin(message.commitPoint + 1);
    follower.previousBallot = message.commitBallot;
    follower.isUnchecked =
      message.commitPoint >= firstOf(state.origins) && message.commitPoint < commitPoint;
    follower.mode = 'log';
    follower.snapshotUnder = message.transfer;
    this.advance(follower);
  }

  /** Continues the catch-up of a follower that still lacks committed entries. */
  advance(follower: FollowerProgress): void {
    const { primary } = this;
    if (follower.mode === 'replicate') {
      if (follower.next > primary.state.commitPoint) return;
      assert(follower.learner, 'a secondary was sent every committed entry');
      // Commits did not wait for this learner and have overtaken it, so it needs entries from the
      // log on disk.
      follower.mode = 'log';
    }
    if (follower.mode !== 'log' || follower.reading) return;
    if (follower.next > primary.state.commitPoint) {
      follower.mode = 'replicate';
      follower.liveFrom = primary.state.last;
      follower.probes = 0;
      this.freePermit(follower);
      primary.sendPrepared(follower);
      // Tries to commit now: if the learner already has all entries, it sends no further
      // acknowledgement that would trigger the commit.
      primary.tryCommit();
      return;
    }
    // Reads ahead without waiting for the acknowledgement, because a log that grows during each
    // round trip would otherwise stay ahead of the learner forever.
    const { windowBytes } = this.host.settings;
    if (follower.unacknowledged < Math.min(LOG_AHEAD_BYTES, windowBytes)) this.readLog(follower);
  }

  /**
   * Call before entries up to `end` are committed and dropped from memory. Keeps them for the disk
   * reads in progress. Otherwise a learner would need another read for what was committed during
   * each read, and would never catch up with a busy log.
   */
  beforeCommit(end: Sequence): void {
    if (this.tails.size === 0) return;
    const { prepared, commitPoint } = this.primary.state;
    for (const tail of this.tails) {
      for (let at = commitPoint + 1; at <= end && tail.bytes < LOG_READ_BYTES; at += 1) {
        tail.entries.push(prepared.get(at)!);
        tail.bytes += entryBytes(prepared.get(at)!);
      }
    }
  }

  onProgress(from: Ordinal, message: CopyProgress): void {
    const follower = this.primary.followers.get(from);
    if (follower?.learner !== true || message.ballot !== this.primary.ballot) return;
    if (message.transfer < follower.lastTransfer) return;
    follower.copy = message;
    follower.copyMs = this.host.now;
    follower.isComplete = !message.isPartial;
    this.propose();
  }

  onChunkAck(from: Ordinal, message: SnapshotAck): void {
    const follower = this.primary.followers.get(from);
    const transfer = follower?.transfer;
    if (follower === undefined || !transfer || message.transfer !== follower.lastTransfer) return;
    // The learner accepts chunks in order, so the earlier ones have arrived, too.
    const place = transfer.sent.findIndex(({ index }) => index === message.index);
    const chunk = transfer.sent.splice(0, place + 1).at(-1);
    if (chunk === undefined) return;
    transfer.attempts = 0;
    follower.probes = 0;
    if (!chunk.last) {
      this.sendChunks(follower, transfer);
      return;
    }
    follower.transfer = null;
    follower.match = chunk.meta.sequence;
    follower.begin(chunk.meta.sequence + 1);
    follower.previousBallot = chunk.meta.ballot;
    follower.mode = 'log';
    this.advance(follower);
  }

  /**
   * Makes commits wait for learners that are nearly caught up, and proposes those that are in sync
   * to the view leader.
   */
  propose(): void {
    const { primary, host } = this;
    const { state } = primary;
    if (!primary.ready || primary.isEnding) return;
    for (const follower of primary.followers.values()) {
      if (!follower.learner || follower.mode !== 'replicate' || !follower.isComplete) continue;
      // Proposes only learners that are up in this view. After a restart, the primary makes commits
      // wait only for those, and commits must wait for every proposed learner.
      if (!isUp(host.view, follower.ordinal)) continue;
      if (!follower.counted) {
        if (this.wouldEndWrites(follower) || this.isOnProbation(follower)) continue;
        if (this.moveWaits(follower.ordinal)) continue;
        // Commits start to wait for a learner when it is near the log's end. With a long round trip
        // it may never get that near, so it is also enough that it has all entries up to
        // `liveFrom`, from where it receives entries as they are logged.
        const hasBacklog = follower.match < follower.liveFrom;
        if (hasBacklog && state.last - follower.match > NEAR_ENTRIES) continue;
        follower.counted = true;
        follower.countedFrom = state.last;
      }
      if (follower.match < follower.countedFrom) continue;
      if (host.now - follower.proposedMs < host.settings.resendMs) continue;
      if (!this.hasCausalStores(follower) || !this.mayPropose()) continue;
      assert(state.proposedIn === primary.epoch, 'a proposal follows a committed Propose entry');
      follower.proposedMs = host.now;
      const { ordinal, causalSent, copy } = follower;
      // `recordsSent` and `recordsTaken` are the same number, because the learner has already
      // checked that each page had as many records as its sender counted.
      const records = copy!.records + causalSent.records;
      const { epoch } = primary;
      host.outbox.toLeader(
        reconfigure({
          log: state.id,
          bucketEpoch: epoch,
          admit: ordinal,
          recordsSent: records,
          recordsTaken: records,
          bytesSent: copy!.bytes + causalSent.bytes,
        }),
      );
    }
  }

  /** True when the learner has the causal records of all buckets. Also updates `causalSent`. */
  private hasCausalStores(follower: FollowerProgress): boolean {
    const { host } = this;
    const { buckets } = this.primary.state;
    if (host.now - follower.lackedCausalMs < host.settings.resendMs) return false;
    const ready = buckets.filter((one) => host.causal.isReady(one, follower.ordinal));
    if (follower.copy!.isNew) follower.causalSent = causalCounts(host.store, ready);
    if (ready.length < buckets.length) follower.lackedCausalMs = host.now;
    return ready.length === buckets.length;
  }

  /**
   * True if the primary may ask the view leader to admit learners in this epoch. A Propose entry
   * must be committed first, and this method logs one if there is none. After a restart, that entry
   * shows the primary that such requests may still be in flight.
   */
  private mayPropose(): boolean {
    const { state, epoch, serving } = this.primary;
    if (state.proposedIn === epoch) return true;
    if (!state.mayPropose(epoch)) serving.note(EntryKind.Propose);
    return false;
  }

  tick(): void {
    if (this.primary.isEnding) return;
    const { now, settings } = this.host;
    for (const follower of this.primary.followers.values()) {
      const quiet = now - follower.sentMs >= settings.resendMs;
      if (follower.mode === 'probe' && quiet) this.probeAgain(follower);
      else if (follower.mode === 'snapshot') this.tickSnapshot(follower, now);
      else if (follower.mode === 'log' && quiet && !follower.reading) this.retryLog(follower);
      else if (follower.mode === 'replicate' && follower.learner) this.watchCopy(follower);
    }
    this.propose();
  }

  /**
   * True if admitting the learner would needlessly stop writes: its disk is full, and the log has
   * enough replicas without it.
   */
  private wouldEndWrites({ ordinal }: FollowerProgress): boolean {
    const { diskSpace, view } = this.host;
    if (!diskSpace.isFull(ordinal)) return false;
    const row = rowOf(view, this.primary.state.id);
    return row !== undefined && row.replicas.length >= view.parameters.minInSync;
  }

  /**
   * True if the learner is marked as slow, and the log has enough other replicas for writes (H2).
   */
  private isOnProbation({ ordinal }: FollowerProgress): boolean {
    const { view } = this.host;
    const row = rowOf(view, this.primary.state.id);
    return row !== undefined && isHeldBack(view, row, ordinal);
  }

  /**
   * Asks a silent learner for its state again. The learner may have dropped its copy, and without
   * new writes the primary would not notice.
   */
  private watchCopy(follower: FollowerProgress): void {
    const { now, settings } = this.host;
    if (now - follower.copyMs >= PROGRESS_PATIENCE * settings.resendMs) this.probe(follower);
  }

  /**
   * True if the learner needs a snapshot, but could not copy the records now, because its disk is
   * full or moves are on hold.
   */
  private snapshotWaits({ needsSnapshot, counted, ordinal }: FollowerProgress): boolean {
    return (
      needsSnapshot && !counted && (this.host.diskSpace.isFull(ordinal) || this.moveWaits(ordinal))
    );
  }

  private moveWaits(learner: Ordinal): boolean {
    const row = rowOf(this.host.view, this.primary.state.id);
    return row !== undefined && movesWait(this.host.view) && isMoveTo(this.host.view, row, learner);
  }

  /**
   * Asks an unresponsive learner for its state again, and frees its catch-up slot meanwhile. Each
   * probe invalidates the answer to the previous one, so at a fixed interval a slow learner would
   * never get its snapshot. The interval therefore doubles, and only progress resets it.
   */
  private probeAgain(follower: FollowerProgress): void {
    this.freePermit(follower);
    const { now, settings } = this.host;
    const pauseMs = settings.resendMs * 2 ** Math.min(follower.probes - 1, PROBE_DOUBLINGS);
    if (now - follower.sentMs >= pauseMs) this.probe(follower);
  }

  private freePermit(follower: FollowerProgress): void {
    if (!follower.permit) return;
    follower.permit = false;
    this.host.throttle.end();
  }

  private retryLog(follower: FollowerProgress): void {
    const { now, settings } = this.host;
    if (follower.match + 1 >= follower.next) this.advance(follower);
    // The acknowledgement is overdue, so the entries may have been lost. Restarting the catch-up is
    // always safe.
    else if (now - follower.sentMs >= CHUNK_PATIENCE * settings.resendMs) this.probe(follower);
  }

  private readLog(follower: FollowerProgress): void {
    const { host, primary } = this;
    const { ballot } = primary;
    follower.reading = true;
    const { next, isUnchecked } = follower;
    const tail = { entries: [] as Entry[], bytes: 0 };
    this.tails.add(tail);
    const token = host.expect((completion) => {
      this.tails.delete(tail);
      if (completion.type !== 'logRead') return;
      if (primary.ballot !== ballot || primary.followers.get(follower.ordinal) !== follower) return;
      // The catch-up may have restarted meanwhile, from another entry.
      if (follower.mode !== 'log' || !follower.reading || follower.next !== next) return;
      follower.reading = false;
      follower.isUnchecked = false;
      const { entries } = completion;
      if (isUnchecked && entries?.[0]?.ballot === follower.previousBallot) {
        this.advance(follower);
        return;
      }
      if (isUnchecked || entries === null) {
        const { snapshotUnder } = follower;
        // The learner needs a snapshot. Each snapshot is sent under a new transfer number that the
        // learner chooses. If we have no unused one, a probe asks for it.
        if (snapshotUnder === 0) this.probe(follower);
        else this.beginSnapshot(follower, snapshotUnder);
        return;
      }
      const { commitPoint } = primary.state;
      const committed = entries.filter((entry) => entry.sequence <= commitPoint);
      if (committed.length === 0 || !this.sendCommitted(follower, committed)) return;
      const at = tail.entries.findIndex(({ sequence }) => sequence === follower.next);
      if (at >= 0) this.sendCommitted(follower, tail.entries.slice(at));
      this.advance(follower);
    });
    if (isUnchecked) host.outbox.readLog(token, primary.state.id, next - 1, 1);
    else host.outbox.readLog(token, primary.state.id, next, LOG_READ_BYTES);
  }

  /**
   * Sends committed entries to a learner. Returns false if its disk has no space for them; the
   * catch-up then waits for free space.
   */
  private sendCommitted(follower: FollowerProgress, entries: Entry[]): boolean {
    const run = EntryRun.of(entries);
    const fits = this.fits(follower, run);
    // Sends at least the commit point, which the learner needs in order to truncate its log.
    this.primary.sendEntries(follower, fits ? run : null, false);
    follower.needsSpace = !fits;
    if (!fits) this.probe(follower);
    return fits;
  }

  private beginSnapshot(follower: FollowerProgress, transfer: number): void {
    const { state, ballot } = this.primary;
    if (mayBeAdmitted(follower)) {
      this.renew(follower);
      return;
    }
    assert(follower.learner, 'only a learner gets a snapshot');
    follower.needsSnapshot = true;
    follower.isComplete = false;
    follower.counted = false;
    this.primary.tryCommit();
    if (this.snapshotWaits(follower)) {
      this.probe(follower);
      return;
    }
    follower.needsSnapshot = false;
    follower.mode = 'snapshot';
    follower.snapshotUnder = 0;
    follower.lastTransfer = Math.max(follower.lastTransfer, transfer);
    follower.match = 0;
    const pieces = piecesOf(state.meta(), this.host.settings.chunkBytes);
    const unsent = pieces.map((meta, index): SnapshotChunk => {
      const last = index === pieces.length - 1;
      return { type: 'snapshotChunk', log: state.id, ballot, transfer, index, last, meta };
    });
    follower.transfer = { sent: [], unsent, attempts: 0, sentMs: -Infinity };
    this.sendChunks(follower, follower.transfer);
  }

  /**
   * Asks the view leader for a new epoch of the log. Call instead of sending a snapshot to a
   * learner whose admission may be pending: the snapshot would discard a copy that may already
   * count as in sync. The new view either admits the learner, or voids all pending requests to
   * admit it.
   */
  private renew(follower: FollowerProgress): void {
    const { host, primary } = this;
    this.stop(follower);
    follower.mode = 'probe';
    follower.sentMs = host.now;
    const { state, epoch } = primary;
    host.outbox.toLeader(reconfigure({ log: state.id, bucketEpoch: epoch }));
  }

  private sendChunks(follower: FollowerProgress, transfer: Transfer): void {
    const { host } = this;
    const { sent, unsent } = transfer;
    for (const chunk of unsent.splice(0, host.settings.transfersAtOnce - sent.length)) {
      sent.push(chunk);
      transfer.sentMs = host.now;
      follower.sentMs = host.now;
      host.peers.send(follower.ordinal, chunk);
    }
  }

  private tickSnapshot(follower: FollowerProgress, now: number): void {
    const { transfer } = follower;
    if (transfer === null) return;
    const pauseMs = follower.resendMs * CHUNK_PATIENCE;
    if (now - follower.sentMs < pauseMs) return;
    transfer.attempts += 1;
    if (transfer.attempts > CHUNK_ATTEMPTS) {
      this.probe(follower);
      return;
    }
    const mayBeLost = this.host.lease.hasPassed(follower.ordinal, transfer.sentMs);
    follower.sentMs = now;
    if (!mayBeLost) return;
    transfer.sentMs = now;
    for (const chunk of transfer.sent) this.host.peers.send(follower.ordinal, chunk);
  }
}

/** True when the view leader may already have admitted this learner. */
function mayBeAdmitted({ proposedMs, mayBeProposed }: FollowerProgress): boolean {
  return proposedMs > -Infinity || mayBeProposed;
}
