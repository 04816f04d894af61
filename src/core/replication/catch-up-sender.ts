import { assert } from '../common/assert.js';
import { EntryKind } from '../protocol/entry.js';
import { EntryRun } from '../protocol/entry-run.js';
import { causalCounts, type FollowerProgress, type Transfer } from './follower-progress.js';
import type { ReplicationContext } from './replication-context.js';
import { type Ballot, type Epoch, type Ordinal } from '../common/ids.js';
import type { ReplicaState } from './replica-state.js';
import {
  type LearnState,
  type SnapshotAck,
  type SnapshotChunk,
  reconfigure,
} from '../protocol/messages.js';
import { pieceBytes, piecesOf } from '../protocol/meta-pieces.js';
import { sizeOf, type StoredRecord } from '../common/operation.js';
import type { LogOperations } from './log-operations.js';
import { rowOf } from '../view/log-layout.js';
import { isHeldBack } from '../view/slow-members.js';
import { ChangePhase, isUp, onlyMoves } from '../view/view.js';

/** A learner this close to the end of the log begins to count for commits. */
const NEAR_ENTRIES = 256;
const LOG_READ_BYTES = 512 * 1024;
/** The log is read for a learner only while fewer bytes than this are unacknowledged. */
const LOG_AHEAD_BYTES = LOG_READ_BYTES / 2;
const CHUNK_RECORDS = 2048;
const CHUNK_ATTEMPTS = 5;
/**
 * A chunk is resent after this multiple of `resendMs`. A busy server needs time for a chunk, and
 * only a broken link loses one.
 */
const CHUNK_PATIENCE = 4;
const PROBE_DOUBLINGS = 4;

/** The primary, as far as its catch-up uses it. */
interface FollowerSender {
  readonly state: ReplicaState;
  readonly ballot: Ballot;
  readonly epoch: Epoch;
  readonly ready: boolean;
  readonly followers: ReadonlyMap<Ordinal, FollowerProgress>;
  readonly serving: LogOperations;
  /** Sends entries that follow the last ones sent to the follower. */
  sendEntries(follower: FollowerProgress, run: EntryRun | null, settle: boolean): void;
  /** Sends what the follower has not been sent, as far as its window allows. */
  sendPrepared(follower: FollowerProgress): void;
  /** Commits what every counted replica has made durable. */
  tryCommit(): void;
}

/**
 * The sending end of a catch-up. The primary probes what a learner holds. Then it sends log entries
 * if the log still has them, else a snapshot and the log from the snapshot's base on. The snapshot
 * is fuzzy: records may be newer than its base, and replaying the log from the base makes them
 * right because entries state effects.
 *
 * A learner counts for commits from *before* it is proposed to the view leader, so that no entry
 * can be committed without a replica that the view leader may already rely on.
 */
export class CatchUpSender {
  constructor(
    private readonly primary: FollowerSender,
    private readonly host: ReplicationContext,
  ) {}

  /** Sends a probe to the learner if a transfer permit is free. Otherwise a later tick does. */
  probe(follower: FollowerProgress): void {
    const { host, primary } = this;
    assert(follower.learner, 'only a learner is probed');
    this.stop(follower);
    follower.mode = 'probe';
    follower.match = 0;
    follower.sentMs = -Infinity;
    // A learner that is down would keep a permit from other transfers.
    if (!isUp(host.view, follower.ordinal) || this.held(follower)) return;
    if (this.lacksRoom(follower)) return;
    follower.permit = host.throttle.begin();
    // Commits wait for a counted learner, and paused transfers may hold all permits.
    if (!follower.permit && !follower.counted) return;
    follower.needsSnapshot = false;
    follower.probes += 1;
    follower.sentMs = host.now;
    host.send(follower.ordinal, {
      type: 'learnProbe',
      log: primary.state.id,
      ballot: primary.ballot,
    });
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
    const { commitPoint, last } = this.primary.state;
    // It may have a later commit point than a restarted primary, but our log has all of that.
    if (message.commitPoint > last) return;
    follower.isNew ||= message.commitPoint === 0 || message.taken > 0;
    // A proposed learner has every committed entry. Commits must not wait for any other one,
    // because its snapshot would wait for the view leader (V3).
    if (message.last < commitPoint && follower.mayBeProposed && follower.proposedMs === -Infinity) {
      follower.mayBeProposed = false;
      follower.counted = false;
      this.primary.tryCommit();
    }
    if (message.commitPoint === 0 && message.last < commitPoint) {
      this.beginSnapshot(follower, message.transfer);
      return;
    }
    follower.match = message.commitPoint;
    follower.begin(message.commitPoint + 1);
    follower.previousBallot = message.commitBallot;
    follower.mode = 'log';
    follower.resetCounts();
    // Records that the learner has were checked when it installed them, and are not resent.
    follower.recordsSent = message.taken;
    follower.recordsTaken = message.taken;
    follower.snapshotUnder = message.transfer;
    this.advance(follower);
  }

  /** Continues the catch-up of a follower that is not at the live end of the log. */
  advance(follower: FollowerProgress): void {
    const { primary } = this;
    if (follower.mode === 'replicate') {
      if (follower.next > primary.state.commitPoint) return;
      assert(follower.learner, 'a secondary was sent every committed entry');
      // Entries were committed without this follower, because it was not counted.
      follower.mode = 'log';
    }
    if (follower.mode !== 'log' || follower.reading) return;
    if (follower.next > primary.state.commitPoint) {
      follower.mode = 'replicate';
      follower.liveFrom = primary.state.last;
      follower.probes = 0;
      this.freePermit(follower);
      primary.sendPrepared(follower);
      // A commit may wait only for entries that the follower already has.
      primary.tryCommit();
      return;
    }
    // Reading continues before the acknowledgement, because a log that grows during each round trip
    // would otherwise stay ahead of the learner forever.
    const { windowBytes } = this.host.settings;
    if (follower.unacknowledged < Math.min(LOG_AHEAD_BYTES, windowBytes)) this.readLog(follower);
  }

  onChunkAck(from: Ordinal, message: SnapshotAck): void {
    const follower = this.primary.followers.get(from);
    const transfer = follower?.transfer;
    if (follower === undefined || transfer === null || transfer === undefined) return;
    if (message.transfer !== transfer.transfer) return;
    this.host.throttle.heard(message.delayMs);
    // The learner accepts chunks in order, so the earlier ones have arrived, too.
    const place = transfer.sent.findIndex(({ index }) => index === message.index);
    const chunk = transfer.sent[place];
    if (chunk === undefined) return;
    for (const { records } of transfer.sent.splice(0, place + 1)) {
      follower.recordsSent += records.length;
      follower.bytesSent += sizeOf(records);
    }
    transfer.attempts = 0;
    follower.probes = 0;
    if (!chunk.last) {
      this.readChunk(follower, transfer);
      return;
    }
    if (message.taken !== chunk.total) {
      // Records were lost on the way. The learner's copy is void, and a new transfer begins.
      this.probe(follower);
      return;
    }
    follower.recordsTaken = message.taken;
    follower.transfer = null;
    follower.match = transfer.base;
    follower.begin(transfer.base + 1);
    follower.previousBallot = transfer.baseBallot;
    follower.mode = 'log';
    this.advance(follower);
  }

  /** Counts learners that are close to the end of the log, and proposes those that are in sync. */
  propose(): void {
    const { primary, host } = this;
    const { state } = primary;
    if (!primary.ready) return;
    for (const follower of primary.followers.values()) {
      if (!follower.learner || follower.mode !== 'replicate') continue;
      // Only one that is up in this view: a restarted primary finds the view and counts it again.
      if (!isUp(host.view, follower.ordinal)) continue;
      if (!follower.counted) {
        if (this.wouldEndWrites(follower) || this.isOnProbation(follower)) continue;
        // A learner with a long round trip is never near a busy log, but it has no backlog either.
        const hasBacklog = follower.match < follower.liveFrom;
        if (hasBacklog && state.last - follower.match > NEAR_ENTRIES) continue;
        follower.counted = true;
        follower.countedFrom = state.last;
      }
      if (follower.match < follower.countedFrom) continue;
      if (host.now - follower.proposedMs < host.settings.resendMs) continue;
      if (!this.hasCausalHalves(follower) || !this.mayPropose()) continue;
      assert(state.proposedIn === primary.epoch, 'a proposal follows a committed Propose entry');
      follower.proposedMs = host.now;
      const { ordinal, causalSent } = follower;
      const recordsSent = follower.recordsSent + causalSent.records;
      const recordsTaken = follower.recordsTaken + causalSent.records;
      const bytesSent = follower.bytesSent + causalSent.bytes;
      const { epoch } = primary;
      host.outbox.toLeader(
        reconfigure({
          log: state.id,
          bucketEpoch: epoch,
          admit: ordinal,
          recordsSent,
          recordsTaken,
          bytesSent,
        }),
      );
    }
  }

  /** True when the learner has the causal records of all buckets. Counts those that it has. */
  private hasCausalHalves(follower: FollowerProgress): boolean {
    const { host } = this;
    const { buckets } = this.primary.state;
    const missing = buckets.findIndex((one) => !host.causalReady(one, follower.ordinal));
    const ready = missing < 0 ? buckets : buckets.slice(0, missing);
    if (follower.isNew) follower.causalSent = causalCounts(host.store, ready);
    return missing < 0;
  }

  /** Logs a Propose entry and returns true once it is committed, so a restart knows of it. */
  private mayPropose(): boolean {
    const { state, epoch, serving } = this.primary;
    if (state.proposedIn === epoch) return true;
    if (!state.mayPropose(epoch)) serving.note(EntryKind.Propose);
    return false;
  }

  tick(): void {
    const { now, settings } = this.host;
    for (const follower of this.primary.followers.values()) {
      const quiet = now - follower.sentMs >= settings.resendMs;
      if (follower.mode === 'probe' && quiet) this.probeAgain(follower);
      else if (follower.mode === 'snapshot') this.tickSnapshot(follower, now);
      else if (follower.mode === 'log' && quiet && !follower.reading) this.retryLog(follower);
    }
    this.propose();
  }

  /** True when counting the learner, whose disk is full, would needlessly stop writes. */
  private wouldEndWrites({ ordinal }: FollowerProgress): boolean {
    const { room, view } = this.host;
    if (!room.isFull(ordinal)) return false;
    const row = rowOf(view, this.primary.state.id);
    return row !== undefined && row.replicas.length >= view.parameters.minInSync;
  }

  /** True when the learner is slow, and the log does not need it (H2). */
  private isOnProbation({ ordinal }: FollowerProgress): boolean {
    const { view } = this.host;
    const row = rowOf(view, this.primary.state.id);
    return row !== undefined && isHeldBack(view, row, ordinal);
  }

  /** True when the learner has no room for the snapshot that it needs. */
  private lacksRoom({ needsSnapshot, ordinal }: FollowerProgress): boolean {
    return needsSnapshot && this.host.room.isFull(ordinal);
  }

  /**
   * True while a bucket that is only moved must wait: the view change has not started, or is
   * paused. A counted learner never waits, because commits wait for it.
   */
  private held(follower: FollowerProgress): boolean {
    const { parameters, change } = this.host.view;
    if (follower.counted) return false;
    if (!parameters.rebalancePaused && change.phase !== ChangePhase.Prime) return false;
    return this.moves;
  }

  /** True when no replica is missing. Only moves are rate-limited; lost replicas are not (D2). */
  private get moves(): boolean {
    const row = rowOf(this.host.view, this.primary.state.id);
    return row !== undefined && onlyMoves(row);
  }

  /**
   * Probes a silent learner again, at growing intervals. It holds no permit in between. Only
   * progress resets the interval: each probe voids the transfer number of the former answer, so a
   * learner that answers later than the interval would never accept a snapshot.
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
    follower.sentMs = this.host.now;
    // Sent entries may be lost; probing again is cheap and cannot be wrong.
    if (follower.match + 1 < follower.next) this.probe(follower);
    else this.advance(follower);
  }

  private readLog(follower: FollowerProgress): void {
    const { host, primary } = this;
    const { ballot } = primary;
    follower.reading = true;
    const { next } = follower;
    const token = host.expect((completion) => {
      if (completion.type !== 'logRead') return;
      if (primary.ballot !== ballot || primary.followers.get(follower.ordinal) !== follower) return;
      // The catch-up may have restarted meanwhile, from another entry.
      if (follower.mode !== 'log' || !follower.reading || follower.next !== next) return;
      follower.reading = false;
      if (completion.entries === null) {
        const { snapshotUnder } = follower;
        // Each transfer number serves once, so a new one is needed.
        if (snapshotUnder === 0) this.probe(follower);
        else this.beginSnapshot(follower, snapshotUnder);
        return;
      }
      const { commitPoint } = primary.state;
      const committed = completion.entries.filter((entry) => entry.sequence <= commitPoint);
      if (committed.length === 0) return;
      primary.sendEntries(follower, EntryRun.of(committed), false);
      this.advance(follower);
    });
    host.outbox.readLog(token, primary.state.id, next, LOG_READ_BYTES);
  }

  private beginSnapshot(follower: FollowerProgress, transfer: number): void {
    const { state } = this.primary;
    if (mayBeAdmitted(follower)) {
      this.renew(follower);
      return;
    }
    follower.needsSnapshot = true;
    if (this.lacksRoom(follower)) {
      this.probe(follower);
      return;
    }
    assert(follower.learner, 'only a learner gets a snapshot');
    follower.mode = 'snapshot';
    follower.snapshotUnder = 0;
    follower.match = 0;
    follower.resetCounts();
    follower.transfer = {
      transfer,
      base: state.commitPoint,
      baseBallot: state.commitBallot,
      pieces: piecesOf(state.meta(), this.host.settings.chunkBytes),
      sent: [],
      reading: false,
      index: 0,
      total: 0,
      start: '',
      isRead: false,
      isWhole: false,
      attempts: 0,
      waiting: false,
    };
    this.readChunk(follower, follower.transfer);
  }

  /**
   * Requests a new bucket epoch before a snapshot voids a copy that the view leader may rely on.
   * Either the learner turns out to be admitted, or every proposal is void.
   */
  private renew(follower: FollowerProgress): void {
    const { host, primary } = this;
    this.stop(follower);
    follower.mode = 'probe';
    follower.sentMs = host.now;
    const { state, epoch } = primary;
    host.outbox.toLeader(reconfigure({ log: state.id, bucketEpoch: epoch }));
  }

  /** Reads and sends the next chunk, unless `roomOf` chunks are under way. */
  private readChunk(follower: FollowerProgress, transfer: Transfer): void {
    const { host, moves } = this;
    if (transfer.reading || transfer.isWhole || transfer.sent.length >= this.roomOf(transfer))
      return;
    if (this.lacksRoom(follower)) {
      this.probe(follower);
      return;
    }
    if ((moves && host.throttle.left < 0) || this.held(follower)) {
      transfer.waiting = true;
      return;
    }
    transfer.waiting = false;
    if (transfer.isRead) {
      this.sendChunk(follower, transfer, [], false);
      return;
    }
    transfer.reading = true;
    const chunkBytes = moves
      ? host.throttle.chunkBytes(host.view.parameters)
      : host.settings.chunkBytes;
    // Charge before reading, because many transfers read at the same time from one budget.
    const charge = (bytes: number): void => {
      if (moves) host.throttle.charge(bytes);
    };
    charge(chunkBytes);
    const token = host.expect((completion) => {
      charge((completion.type === 'scanned' ? sizeOf(completion.records) : 0) - chunkBytes);
      if (follower.transfer !== transfer) return;
      transfer.reading = false;
      if (completion.type === 'damaged') {
        // Another replica becomes the primary. If there is none, the transfer is tried again.
        this.stop(follower);
        follower.mode = 'probe';
        follower.sentMs = host.now;
      }
      if (completion.type !== 'scanned') return;
      const { records, more } = completion;
      this.sendChunk(follower, transfer, records, more);
    });
    const { buckets } = this.primary.state;
    const { start } = transfer;
    host.outbox.scan(token, { buckets, start, end: '', records: CHUNK_RECORDS, bytes: chunkBytes });
  }

  /** Sends the records as a chunk, and reads the next one. */
  private sendChunk(
    follower: FollowerProgress,
    transfer: Transfer,
    records: readonly StoredRecord[],
    more: boolean,
  ): void {
    const { host } = this;
    const chunk = this.nextChunk(transfer, records, more);
    if (chunk.meta !== null && this.moves) host.throttle.charge(pieceBytes(chunk.meta));
    transfer.sent.push(chunk);
    follower.sentMs = host.now;
    host.send(follower.ordinal, chunk);
    this.readChunk(follower, transfer);
  }

  /**
   * Number of chunks that may be under way. The first one travels alone, because the learner may
   * have to void its copy before it accepts the second.
   */
  private roomOf({ index, sent }: Transfer): number {
    const isFirst = index === 0 || sent[0]?.index === 0;
    return isFirst ? 1 : this.host.settings.transfersAtOnce;
  }

  /** Makes a chunk and advances the transfer. `more`: the log has more records. */
  private nextChunk(
    transfer: Transfer,
    records: readonly StoredRecord[],
    more: boolean,
  ): SnapshotChunk {
    const { state, ballot } = this.primary;
    const { index, transfer: number } = transfer;
    const meta = transfer.pieces.shift() ?? null;
    transfer.isRead ||= !more;
    transfer.isWhole = transfer.isRead && transfer.pieces.length === 0;
    if (more) transfer.start = `${records.at(-1)!.key}\0`;
    transfer.index += 1;
    transfer.total += records.length;
    const { isWhole, total } = transfer;
    return {
      type: 'snapshotChunk',
      log: state.id,
      ballot,
      transfer: number,
      index,
      last: isWhole,
      records,
      meta,
      total,
    };
  }

  private tickSnapshot(follower: FollowerProgress, now: number): void {
    const { transfer } = follower;
    if (transfer === null) return;
    if (transfer.waiting) this.readChunk(follower, transfer);
    const pauseMs = follower.resendMs * CHUNK_PATIENCE;
    if (transfer.sent.length === 0 || now - follower.sentMs < pauseMs) return;
    transfer.attempts += 1;
    if (transfer.attempts > CHUNK_ATTEMPTS) {
      this.probe(follower);
      return;
    }
    follower.sentMs = now;
    for (const chunk of transfer.sent) this.host.send(follower.ordinal, chunk);
  }
}

/** True when the view leader may already have admitted this learner. */
function mayBeAdmitted({ proposedMs, mayBeProposed }: FollowerProgress): boolean {
  return proposedMs > -Infinity || mayBeProposed;
}
