import type { ReplicaState } from './replica-state.js';
import { keepCommitted } from './lineage.js';
import type { Environment } from '../protocol/server-context.js';
import type { LogHostWith } from './replication-context.js';
import type { Ordinal } from '../common/ids.js';
import type { ReplicaMeta, LearnProbe, SnapshotChunk } from '../protocol/messages.js';
import { messageBytes } from '../protocol/message-size.js';
import { wholeOf } from '../protocol/meta-pieces.js';
import { lacks } from '../view/terms.js';
import { hasLeft } from '../view/view.js';

/** Further chunks are ignored. The bounded tables of a log are far smaller. */
const MOST_SNAPSHOT_BYTES = 512 * 2 ** 20;

/**
 * The receiving end of a catch-up. A replica that is not in sync reports what it holds, and then
 * receives log entries through `secondary.ts`. If the primary's log does not reach back that far,
 * it first installs a snapshot of the state beside the records. Its records stay, and `backfill.ts`
 * brings them up to date.
 *
 * A snapshot makes a complete copy a partial one, so a stray chunk must not take effect. A chunk
 * must have the transfer number of the last answer to a probe. Each serves once.
 */
export class CatchUpReceiver {
  /** True until an installed snapshot is durable. Meanwhile no record may change. */
  busy = false;
  /** Number of pages that the backfill has applied. */
  pages = 0;
  /** True if there were no records at the last snapshot, so that none has to be compared. */
  beganEmpty = false;
  private offered = 0;
  /** No snapshot with this transfer number or a lower one is accepted any more. */
  private closed = 0;
  private primary: Ordinal = 0;
  private reportedMs = -Infinity;
  /** Received pieces of the snapshot. See `piecesOf`. */
  private pieces: ReplicaMeta[] = [];
  /** Chunks that have overtaken an earlier one, by index. */
  private readonly ahead = new Map<number, SnapshotChunk>();
  private pieceBytes = 0;

  constructor(private readonly state: ReplicaState) {}

  onProbe(from: Ordinal, message: LearnProbe, transfer: number, host: LogHostWith<'causal'>): void {
    const { state } = this;
    const commitPoint = state.knownCommitted;
    if (message.ballot > state.promised) {
      state.promised = message.ballot;
      state.matched = commitPoint;
    }
    this.offered = transfer;
    this.closed = transfer - 1;
    this.primary = from;
    this.ahead.clear();
    this.pieceBytes = 0;
    this.pieces = [];
    // Without its ballot, a log that has taken another course gets a snapshot.
    const isAstray = lacks(message.terms, state.termsUpTo(commitPoint).at(-1)!);
    host.outbox.sendAfter(from, {
      type: 'learnState',
      log: state.id,
      ballot: message.ballot,
      commitPoint,
      commitBallot: isAstray ? 0 : (state.ballotAt(commitPoint) ?? 0),
      transfer,
      last: state.last,
    });
    this.report(host);
  }

  onChunk(message: SnapshotChunk, host: Environment): void {
    const { log, ballot, transfer } = message;
    const { pieces, ahead } = this;
    let { index } = message;
    if (transfer !== this.offered || transfer === 0) return;
    if (transfer > this.closed) {
      this.pieceBytes += messageBytes(message);
      if (this.pieceBytes > MOST_SNAPSHOT_BYTES) return;
      if (index >= pieces.length) ahead.set(index, message);
      let isWhole = false;
      while (!isWhole && ahead.has(pieces.length)) {
        const { meta, last } = ahead.get(pieces.length)!;
        ahead.delete(pieces.push(meta) - 1);
        isWhole = last;
      }
      index = pieces.length - 1;
      if (index < 0 || (isWhole && !this.install(transfer, host))) return;
    }
    host.outbox.sendAfter(this.primary, { type: 'snapshotAck', log, ballot, transfer, index });
  }

  /** Call when the snapshot with this number is durable. */
  onInstalled(transfer: number): void {
    if (transfer === this.state.life) this.busy = false;
  }

  /** Call at each tick while the replica is a learner. */
  tick(host: LogHostWith<'causal'>): void {
    if (host.now - this.reportedMs < host.settings.resendMs) return;
    // The successor of a removed primary may need many seconds until its first probe (M1).
    const primary = host.view.members.get(this.primary);
    if (primary !== undefined && !hasLeft(primary)) this.report(host);
  }

  /** Sends the progress of the copy to the primary, once it is durable. */
  report(host: LogHostWith<'causal'>): void {
    const { id, buckets, promised, isPartial, received, empty } = this.state;
    if (this.offered === 0 || empty) return;
    this.reportedMs = host.now;
    host.outbox.sendAfter(this.primary, {
      type: 'copyProgress',
      log: id,
      ballot: promised,
      transfer: this.closed,
      isPartial,
      isNew: !buckets.every((bucket) => host.causal.isWhole(bucket)),
      pages: this.pages,
      ...received,
    });
  }

  /** Call when the replica is no learner any more. */
  end(): void {
    this.offered = 0;
    this.ahead.clear();
    this.pieces = [];
  }

  /** Replaces the state by that of the snapshot. Returns false if the snapshot is malformed. */
  private install(transfer: number, host: Environment): boolean {
    const { state } = this;
    const { id: log, buckets, received } = state;
    const whole = wholeOf(this.pieces);
    if (whole === null || whole.sequence === 0) return false;
    if (whole.intents.some(({ sequence }) => sequence > whole.sequence)) return false;
    if (!state.empty) {
      keepCommitted(state, state.knownCommitted, host.outbox);
      host.outbox.persist({ type: 'dropped', log, buckets: [] });
    }
    const backfill = { cursor: '', received };
    const meta = { ...whole, buckets, life: transfer, backfill };
    state.load(meta);
    state.clock.hear(host.now);
    this.busy = true;
    this.beganEmpty = state.counts(host.store).records === 0;
    if (this.beganEmpty) host.store.beginCopy(buckets);
    this.closed = transfer;
    this.pieces = [];
    host.outbox.persist({ type: 'installed', log, meta });
    host.outbox.sendAfter(host.self, { type: 'installed', log, transfer });
    return true;
  }
}
