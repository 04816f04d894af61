import { type LogId, NOBODY, type Ordinal } from '../../common/ids.js';
import { type Heartbeat, isUnfinished, type Reconfigure } from '../../protocol/messages.js';
import {
  ABSENT_MS,
  type RowChange,
  withoutDown,
  withoutEvicted,
  withVerified,
} from '../../view/replica-set-changes.js';
import { learnersOf, type LogRow } from '../../view/view.js';
import type { NextView } from '../next-view.js';
import type { Liveness } from './liveness.js';
import { LogMarks } from './log-marks.js';
import { SealedLogs } from './sealed-logs.js';

/** Takes failed replicas out of their sets, provided that the rest has every committed entry. */
export class ReplicaRemoval {
  readonly marks: LogMarks;
  readonly seals: SealedLogs;
  /**
   * True while a cleanly stopping replica is kept in a replica set, so that it can still receive
   * the log's last entries.
   */
  private isSettling = false;

  constructor(
    private readonly draft: NextView,
    private readonly liveness: Liveness,
    /** Starts the copies that replace missing replicas. */
    private readonly progress: { missing(): number; repair(): void },
  ) {
    this.marks = new LogMarks(draft, liveness.reports);
    this.seals = new SealedLogs(draft, liveness);
  }

  /** `before`: the previous heartbeat of the server. */
  onHeartbeat(from: Ordinal, beat: Heartbeat, before: Heartbeat | undefined, now: number): void {
    // Down replicas are not removed while the only live replica is still verifying its log after a
    // restart. This heartbeat may report that the check is done, so try the removal again.
    const isNews = before?.epoch !== beat.epoch;
    if (this.isSettling) this.takeOutDown();
    else if (isNews || checksOf(before) !== checksOf(beat)) this.takeOutDown(from);
    if (this.seals.onHeartbeat(from, beat)) this.settleRows();
    for (const log of beat.unverified) this.recoverWithLearner(log, from, now);
  }

  /**
   * Removes down servers from the replica sets, cancels pending requests to make down learners
   * replicas, and starts to replace missing replicas.
   */
  settleRows(): void {
    this.takeOutDown();
    this.draft.voidProposals((learner) => !this.draft.isUp(learner));
    if (this.progress.missing() > 0) this.progress.repair();
  }

  /** Removes servers that are down from all replica sets, or only from those with `replica`. */
  private takeOutDown(replica = NOBODY): void {
    this.isSettling = false;
    for (const row of this.draft.rows()) {
      if (replica !== NOBODY && !row.replicas.includes(replica)) continue;
      const change = this.shrunk(row, withoutDown(row, this.draft.isUp));
      if (change === null) continue;
      if (this.seals.isSettling(row, change, this.draft.flushed.now)) this.isSettling = true;
      else this.draft.setRow(row, change);
    }
  }

  /** Takes out a replica that lacks entries, as its primary or the replica itself requests. */
  evict(row: LogRow, { evict, admit }: Reconfigure): void {
    const change = withoutEvicted(row, evict, admit);
    const mayServe = (one: Ordinal): boolean =>
      this.draft.isUp(one) && this.marks.reaches(one, row);
    if (change === null || !change.replicas.some(mayServe)) return;
    this.draft.setRow(row, change, { kind: 'server-evicted', server: evict });
    this.progress.repair();
  }

  /**
   * Lets a log shrink to one replica only if that server surely has every committed entry. If the
   * server has restarted, it must have compared its log with the other replicas, as its disk may be
   * an old copy. It must also have confirmed the view that marks the others as down, which proves
   * that it did not crash with them. A set of any size needs such a survivor if one of its replicas
   * may be outdated.
   */
  shrunk(row: LogRow, change: RowChange | null): RowChange | null {
    const { draft } = this;
    const { reports } = this.liveness;
    const { log } = row;
    const left = change?.replicas ?? [];
    const sound = left.filter((one) => this.marks.reaches(one, row));
    const epoch = Math.max(draft.epochOf(log), draft.epochWithout(row.replicas));
    const hasSurvived = (one: Ordinal): boolean =>
      draft.isUp(one) && reports.get(one)!.epoch >= epoch;
    const isSound = sound.length === left.length || sound.some(hasSurvived);
    if (!isSound && left.length !== row.replicas.length) return null;
    return withVerified(row, change, (ordinal) => {
      return draft.isUp(ordinal) && reports.get(ordinal)?.hasCompared(log, epoch) === true;
    });
  }

  /**
   * Makes a restarted server the only replica of a log whose other replicas stay down. The server
   * must check that it lacks no entries, and cannot ask those replicas. So this requires a live
   * learner that followed the same primary, to check against instead: see `LogCheck`.
   */
  private recoverWithLearner(log: LogId, server: Ordinal, now: number): void {
    const { draft } = this;
    const { reports } = this.liveness;
    const row = draft.row(log);
    if (row === undefined || row.replicas.length < 2 || !this.liveness.isLive(server)) return;
    if (!this.marks.reaches(server, row)) return;
    const isAway = (one: Ordinal): boolean =>
      !draft.isUp(one) && this.liveness.absentMs(one, now) >= ABSENT_MS;
    if (row.replicas.filter((one) => !isAway(one)).join() !== String(server)) return;
    const ballotAt = (one: Ordinal): number | undefined =>
      reports.get(one)?.copies.find((copy) => copy.log === log && !isUnfinished(copy))?.ballot;
    const isWitness = (one: Ordinal): boolean =>
      this.liveness.isLive(one) && ballotAt(one) === (ballotAt(server) ?? Infinity);
    if (!learnersOf(row).some(isWitness)) return;
    const reason = { kind: 'server-compares', server } as const;
    draft.setRow(row, { ...row, replicas: [server], sets: true }, reason);
  }
}

/** Changes when a server has compared a log, or has found that it lacks a mark. */
function checksOf({ unverified, outdated }: Heartbeat): string {
  return `${unverified.length} ${outdated.length}`;
}
