import type { NextView } from '../next-view.js';
import type { Epoch, Ordinal } from '../../common/ids.js';
import type { Heartbeat, Reconfigure, TransferCount } from '../../protocol/messages.js';
import { learns } from '../../view/replica-set-changes.js';
import { awaitedLearners, isHeldBack, isMoveTo } from '../../view/slow-members.js';
import {
  ChangePhase,
  learnersOf,
  type LogRow,
  NO_CHANGE,
  onlyMoves,
  type ViewChange,
} from '../../view/view.js';

/** Records that one server has sent and received, since this process counts. */
export interface HandedOver {
  recordsSent: number;
  bytesSent: number;
  recordsTaken: number;
}

/** The figures of a view change that has finished. */
export interface FinishedMove {
  readonly replicasMoved: number;
  readonly replicasLeast: number;
  readonly recordsMoved: number;
  readonly elapsedMs: number;
}

const NO_MOVE: FinishedMove = { replicasMoved: 0, replicasLeast: 0, recordsMoved: 0, elapsedMs: 0 };

/** A learner's admission with `buckets` new buckets, which `epoch` is to publish. */
interface Admission {
  readonly epoch: Epoch;
  readonly donor: Ordinal;
  readonly request: Reconfigure;
  readonly buckets: number;
}

/**
 * The counted view change (V4). A plan *primes* the servers: each counts what it will send to each
 * other server, its row of the message vectors. Their sums *start* the change, and nothing that is
 * only to be moved leaves before. Each hand-over reports what its donor sent and what its receiver
 * holds, which must be equal. It is *done* when nothing is missing and the counts match.
 *
 * All this is in the view, so the change continues after a crash of any process.
 */
export class RebalanceProgress {
  private readonly handedOver = new Map<Ordinal, HandedOver>();
  /** The last `TransferCount.pages` of each log and learner. */
  private readonly pages = new Map<string, number>();
  private readonly unpublished = new Set<Admission>();
  private formerMove: FinishedMove | undefined;
  /** What earlier changes have moved for the same plan. A slow learner finishes a change early. */
  private earlier = NO_MOVE;
  /** False while the view has only a change from before the start of this view leader. */
  private hasRun = false;
  private hasAdvanced = true;
  private advancedMs = 0;
  private tickedMs = Infinity;
  /** Time for which the running change was paused or had no learner that was up. */
  waitedMs = 0;

  constructor(private readonly draft: NextView) {}

  get runs(): boolean {
    const { phase } = this.draft.change;
    return phase === ChangePhase.Prime || phase === ChangePhase.Move;
  }

  /** The change with the hand-overs that are not published yet, which `vectors` leaves out. */
  get counts(): ViewChange {
    return this.draft.change;
  }

  /**
   * The last change that placed replicas under this view leader. A server that only catches up
   * places none.
   */
  get lastMove(): FinishedMove | undefined {
    if (!this.hasRun) return undefined;
    return this.runs || this.draft.change.replicasMoved === 0 ? this.formerMove : this.total;
  }

  private get total(): FinishedMove {
    const { earlier } = this;
    const { replicasMoved, replicasLeast, recordsSent, beganAtMs, endedAtMs } = this.draft.change;
    return {
      replicasMoved: earlier.replicasMoved + replicasMoved,
      replicasLeast: earlier.replicasMoved + replicasLeast,
      recordsMoved: earlier.recordsMoved + recordsSent,
      elapsedMs: earlier.elapsedMs + Math.max(0, Math.round(endedAtMs - beganAtMs)),
    };
  }

  onTransfers(transfers: readonly TransferCount[]): void {
    for (const { log, to, pages } of transfers.filter(this.isOpen)) {
      if (pages === 0 || pages === this.pages.get(`${log} ${to}`)) continue;
      this.pages.set(`${log} ${to}`, pages);
      this.hasAdvanced = true;
    }
  }

  tick(now: number): void {
    const isDue = this.runs && this.draft.rows().some((row) => this.shouldAdvance(row));
    if (this.hasAdvanced || !isDue) this.advancedMs = now;
    if (!isDue) this.waitedMs = this.runs ? this.waitedMs + Math.max(0, now - this.tickedMs) : 0;
    this.tickedMs = now;
    if (!this.runs) this.pages.clear();
    this.hasAdvanced = false;
  }

  /** A server that is down has a warning of its own. During a pause, only repairs continue. */
  private shouldAdvance(row: LogRow): boolean {
    const { membership, parameters, isUp } = this.draft;
    const waits = (one: Ordinal): boolean =>
      isMoveTo(membership, row, one) || isHeldBack(membership, row, one);
    return learnersOf(row).some((one) => isUp(one) && !(parameters.rebalancePaused && waits(one)));
  }

  /** Time for which the running change has neither copied a page nor admitted a learner. */
  stalledMs(now: number): number {
    return this.runs && !this.hasAdvanced ? Math.round(now - this.advancedMs) : 0;
  }

  /** False once the learner is admitted, because the view has its counts then. */
  private readonly isOpen = ({ log, to }: TransferCount): boolean => {
    const row = this.draft.row(log);
    return row !== undefined && learns(row, to);
  };

  /** Records that `server` has sent and taken in this change, as far as this process saw it. */
  of(server: Ordinal): HandedOver {
    return this.handedOver.getOrInsertComputed(server, () => ({
      recordsSent: 0,
      bytesSent: 0,
      recordsTaken: 0,
    }));
  }

  /** Takes a new plan into the running change, or starts a change with it. */
  plan(): void {
    this.extend(ChangePhase.Prime, false);
  }

  /** Takes the change back: rows have their former targets again. Moves back are counted, too. */
  cancel(): void {
    this.discountUndone();
    const { change } = this.draft;
    if (!this.runs) return;
    const cancelled = { ...change, cancelled: true, replicasPlanned: change.replicasMoved };
    this.draft.setChange(cancelled);
    this.extend(ChangePhase.Prime, true);
  }

  /** Counts missing replicas that no plan moves: servers that come back catch up. */
  repair(): void {
    this.discountUndone();
    if (!this.runs) this.extend(ChangePhase.Move, false);
    else if (
      this.moves().planned >
      this.draft.change.replicasPlanned - this.draft.change.replicasMoved
    ) {
      this.extend(this.draft.change.phase, this.draft.change.cancelled);
    }
  }

  /** Starts the change, once every primary with data to send has counted under the newest plan. */
  start(reports: ReadonlyMap<Ordinal, Heartbeat>): void {
    const { draft } = this;
    const { change } = draft;
    if (change.phase !== ChangePhase.Prime || this.uncounted(reports).size > 0) return;
    const counts = Array.from(this.vectors(reports).values()).flat();
    const sum = (of: (count: TransferCount) => number): number =>
      counts.reduce((all, count) => all + of(count), 0);
    const recordsExpected = change.recordsSent + sum(({ recordsPlanned }) => recordsPlanned);
    const bytesExpected = change.bytesSent + sum(({ bytesPlanned }) => bytesPlanned);
    draft.setChange({ ...change, phase: ChangePhase.Move, recordsExpected, bytesExpected });
    // A repair starts before its records are counted.
    draft.because({ kind: 'move-started', number: change.number, records: recordsExpected });
  }

  /**
   * Returns what each server still has to send. The last report of a server that is down does not
   * count, because the new primaries of its buckets report the same records.
   */
  vectors(reports: ReadonlyMap<Ordinal, Heartbeat>): Map<Ordinal, readonly TransferCount[]> {
    const current = Array.from(reports).filter(([server]) => this.draft.isUp(server));
    return new Map(
      current.map(([server, { transfers }]) => [server, transfers.filter(this.isOpen)]),
    );
  }

  /** Servers whose count is missing. */
  uncounted(reports: ReadonlyMap<Ordinal, Heartbeat>): Set<Ordinal> {
    const { draft } = this;
    const { planned } = draft.change;
    const missing = new Set<Ordinal>();
    for (const row of draft.rows()) {
      const [primary] = row.replicas;
      if (primary === undefined || !draft.isUp(primary)) continue;
      if (!onlyMoves(row) || learnersOf(row).length === 0) continue;
      // A log has no learners to count before it has begun.
      if (row.ending || (reports.get(primary)?.epoch ?? 0) < planned) missing.add(primary);
    }
    return missing;
  }

  /** Counts a learner's admission with `buckets` new buckets (V4). */
  moved(donor: Ordinal, request: Reconfigure, buckets: number, dueMs: number): void {
    if (!this.runs) this.extend(ChangePhase.Move, false);
    const admission = { epoch: this.draft.nextEpoch, donor, request, buckets };
    this.unpublished.add(admission);
    this.count(admission, 1, dueMs);
  }

  /**
   * Call before an epoch is published. A learner may have left again within the epoch that admits
   * it. Its primary then sees no admission, and reports the same copy again.
   */
  discountUndone(): void {
    const { draft, unpublished } = this;
    for (const admission of unpublished) {
      const { log, admit } = admission.request;
      if (admission.epoch === draft.nextEpoch) {
        if (draft.row(log)?.replicas.includes(admit) !== false) continue;
        this.count(admission, -1, -Infinity);
      }
      unpublished.delete(admission);
    }
  }

  private count({ donor, request, buckets }: Admission, sign: 1 | -1, dueMs: number): void {
    const { draft } = this;
    const { change } = draft;
    const { admit, recordsSent, recordsTaken, bytesSent } = request;
    draft.setChange(
      {
        ...change,
        replicasMoved: change.replicasMoved + sign * buckets,
        recordsSent: change.recordsSent + sign * recordsSent,
        recordsTaken: change.recordsTaken + sign * recordsTaken,
        bytesSent: change.bytesSent + sign * bytesSent,
      },
      dueMs,
    );
    this.hasAdvanced = true;
    this.of(donor).recordsSent += sign * recordsSent;
    this.of(donor).bytesSent += sign * bytesSent;
    this.of(admit).recordsTaken += sign * recordsTaken;
  }

  /** Finishes the change when no replica is missing, and deletes the tables from before it. */
  finish(): void {
    const { draft } = this;
    const { change } = draft;
    const { recordsSent, recordsTaken } = change;
    if (this.missing() > 0 || recordsSent !== recordsTaken) return;
    for (const row of draft.rows()) {
      if (row.before.length > 0) draft.setRow(row, { ...row, sets: false, before: [] });
    }
    if (!this.runs) return;
    this.hasRun = true;
    draft.setChange({ ...change, phase: ChangePhase.Done });
    // The status shows the change as running until the former copies are dropped, too.
    const kind = change.cancelled ? 'move-cancelled' : 'move-finished';
    draft.because({ kind, number: change.number, records: recordsSent });
  }

  /** Number of replicas that are wanted and not there. */
  missing(): number {
    return this.draft.rows().reduce((sum, row) => {
      return sum + awaitedLearners(this.draft.membership, row).length * row.buckets.length;
    }, 0);
  }

  private extend(phase: ChangePhase, cancelled: boolean): void {
    this.discountUndone();
    const { draft, runs } = this;
    if (this.missing() === 0) return;
    const { planned, least } = this.moves();
    this.hasAdvanced ||= phase === ChangePhase.Prime;
    if (!runs) {
      this.formerMove = this.lastMove;
      const isOpen = draft.change.replicasMoved < draft.change.replicasPlanned;
      this.earlier = isOpen && phase === ChangePhase.Move ? this.total : NO_MOVE;
      this.handedOver.clear();
      this.unpublished.clear();
    }
    const before: ViewChange = runs ? draft.change : { ...NO_CHANGE, number: draft.nextEpoch };
    draft.setChange({
      ...before,
      planned: phase === ChangePhase.Prime ? draft.nextEpoch : before.planned,
      phase,
      cancelled,
      replicasPlanned: before.replicasMoved + planned,
      replicasLeast: before.replicasMoved + least,
    });
  }

  /**
   * Returns the new copies of buckets that are still to be made, and the fewest that any plan with
   * these counts per server needs. A server that only catches up makes none.
   */
  private moves(): { planned: number; least: number } {
    const lacking = new Map<Ordinal, number>();
    const count = (server: Ordinal, by: number): void => {
      lacking.set(server, (lacking.get(server) ?? 0) + by);
    };
    let planned = 0;
    for (const row of this.draft.rows()) {
      for (const one of row.replicas)
        if (!row.target.includes(one)) count(one, -row.buckets.length);
      for (const learner of learnersOf(row)) {
        const buckets = this.draft.newBuckets(row, learner);
        count(learner, buckets);
        planned += buckets;
      }
    }
    // A server that changes its shard keeps its number of replicas, but must exchange them all.
    if (this.draft.parameters.policy === 'shards') return { planned, least: planned };
    const least = Array.from(lacking.values()).reduce((sum, lack) => sum + Math.max(0, lack), 0);
    return { planned, least };
  }
}
