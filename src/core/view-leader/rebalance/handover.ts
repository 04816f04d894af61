import { NOBODY, type Ordinal } from '../../common/ids.js';
import type { Reconfigure } from '../../protocol/messages.js';
import type { EpochEvent } from '../../reports/epoch-event.js';
import { follows } from '../../view/log-layout.js';
import { learns, tidied, withAdmitted } from '../../view/replica-set-changes.js';
import type { LogRow, Member } from '../../view/view.js';
import type { Failover } from '../failures/failover.js';
import type { Liveness } from '../failures/liveness.js';
import type { ReplicaRemoval } from '../failures/replica-removal.js';
import type { NextView } from '../next-view.js';
import type { RebalanceProgress } from './rebalance-progress.js';
import type { Regrouping } from './regrouping.js';

/** Most logs whose primary is changed in one epoch. */
const SWAPS = 64;

/** Carries out a plan: starts the copies, makes learners replicas, and releases former replicas. */
export class Handover {
  /** The value of `draft.revision` when `advanceRebalance` last found nothing to do. */
  settledAt = -1;

  constructor(
    private readonly draft: NextView,
    /** Learners that catch up within this time of each other become replicas in one view, ms. */
    private readonly windowMs: number,
    private readonly progress: RebalanceProgress,
    private readonly regrouping: Regrouping,
    private readonly liveness: Liveness,
    private readonly removal: ReplicaRemoval,
    private readonly failover: Failover,
  ) {}

  /**
   * Splits logs, starts missing copies, and at the end makes the planned
   * servers primary and merges logs.
   */
  advanceRebalance(): void {
    if (this.regrouping.divide() && this.progress.missing() > 0) this.progress.plan();
    const { revision } = this.draft;
    if (revision === this.settledAt) return;
    const isFinished = this.finishMoves();
    if (this.progress.missing() > 0) {
      this.progress.repair();
      if (this.failover.massFailure === null) this.progress.start(this.liveness.reports);
    } else {
      this.progress.finish();
      if (!isFinished || this.progress.runs) return;
      this.regrouping.join();
      this.settledAt = this.draft.revision;
    }
  }

  /** Handles a primary's request to admit a learner that has caught up, or to evict a replica. */
  onReconfigure(from: Ordinal, request: Reconfigure, now: number): void {
    const { log, bucketEpoch, admit } = request;
    const { slow, mayLead } = this.failover;
    // A request about a log proves that the split or merge that created the log is complete. For a
    // log that is being replaced, only a request to evict a replica is accepted.
    this.draft.begin(log);
    const ending = request.evict === NOBODY ? [] : this.draft.rows();
    const row = this.draft.row(log) ?? ending.find((one) => follows(one, log));
    const { isUp, parameters } = this.draft;
    // Requires a heartbeat, because a view leader that just started may list a dead server as up.
    const isHere = (ordinal: Ordinal): boolean =>
      isUp(ordinal) && this.liveness.reports.has(ordinal);
    // The server must be a learner in the published view too, not only in the draft. The primary
    // knows only published views, so otherwise it cannot have sent the data to this server.
    const isLearner = (one: LogRow): boolean =>
      learns(one, admit) && learns(this.draft.view.logs.get(one.log) ?? one, admit);
    const stale =
      row === undefined ||
      row.epoch !== bucketEpoch ||
      this.draft.changesSet(row.log) ||
      (row.replicas[0] !== from && !(request.evict === from && row.replicas.includes(from))) ||
      request.recordsSent !== request.recordsTaken ||
      (admit !== NOBODY && !(isLearner(row) && isHere(admit)));
    // No answer is needed: the sender will receive the view that made the request stale.
    if (stale) return;
    // New replicas are normally collected into one view. If the log has too few healthy replicas,
    // its writes are blocked, so the view is published at once.
    const isUrgent = row.replicas.filter(slow.isFit).length < row.floor;
    const dueMs = isUrgent ? now : now + this.windowMs;
    if (request.evict !== NOBODY) {
      this.removal.evict(row, request);
      return;
    }
    const isVoid = admit === NOBODY;
    const { minInSync } = parameters;
    const locate = (server: Ordinal): Member => this.draft.member(server)!;
    const change = isVoid
      ? { ...row, sets: true }
      : withAdmitted(row, admit, minInSync, mayLead, locate);
    const reason: EpochEvent = isVoid
      ? { kind: 'proposals-voided' }
      : { kind: 'buckets-moved', server: admit };
    this.draft.setRow(row, change, reason, dueMs);
    if (!isVoid) this.progress.moved(from, request, this.draft.newBuckets(row, admit), dueMs);
    if (change.replicas.every(slow.isFit)) return;
    slow.settleRows();
    this.progress.finish();
  }

  /**
   * Finishes moves whose copies are in sync: makes the planned servers primary, and removes surplus
   * replicas. Returns true if there was nothing to do.
   */
  private finishMoves(): boolean {
    let [swaps, waits] = [0, false];
    for (const row of this.draft.rows()) {
      if (swaps >= SWAPS) return false;
      const change = tidied(row, this.failover.mayLead);
      if (change === null) continue;
      const leaving = row.replicas.filter((server) => !change.replicas.includes(server));
      const isNeeded = leaving.some((server) => !this.isReleased(row, server));
      if (isNeeded || row.ending !== null || this.removal.shrunk(row, change) !== change)
        waits = true;
      else {
        this.draft.setRow(row, change, { kind: 'primaries-placed' });
        swaps += 1;
      }
    }
    return swaps === 0 && !waits;
  }

  /**
   * True if a surplus replica may leave the set, because the others have checked that they need
   * none of its records (M2; see `CopyRelease`). A server with a full disk blocks writes, so it
   * leaves at once, but keeps its copy until that check is done.
   */
  private isReleased(row: LogRow, server: Ordinal): boolean {
    const { draft } = this;
    if (draft.isFull(server)) return true;
    const report = this.liveness.reports.get(server);
    if (report === undefined || draft.view.logs.get(row.log) !== row) return false;
    if (report.epoch < draft.epochOf(row.log)) return false;
    // A server that keeps its copy only as a backup for records that are damaged on the other
    // replicas may leave the set, too. Otherwise the move could never finish (M1).
    return !report.unreleased.includes(row.log) || report.keptForDamage.includes(row.log);
  }
}
