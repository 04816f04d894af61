import { ballotEpoch, type Epoch, type LogId, type Ordinal } from '../../common/ids.js';
import type { Heartbeat } from '../../protocol/messages.js';
import { follows } from '../../view/log-layout.js';
import { isLater, type Term } from '../../view/terms.js';
import type { LogRow } from '../../view/view.js';
import type { NextView } from '../next-view.js';

const RECORDED = { kind: 'marks-stored' } as const;

/**
 * Keeps the *mark* of each log: the latest committed entry that a server has reported. A copy that
 * lacks it is outdated (D2).
 *
 * Marks rise with every heartbeat, so they reach the view only when it matters: with each change of
 * their row, when a holder stops or starts, and with the first ballot after such a start. The last
 * one exposes every disk from before that start, also to a later view leader.
 */
export class LogMarks {
  /** The first epoch with the marks by which each server must judge its copies. */
  private readonly judgedFrom = new Map<Ordinal, Epoch>();
  /** Logs whose mark is stored with their next ballot. */
  private readonly restarted = new Set<LogId>();

  constructor(
    private readonly draft: NextView,
    private readonly reports: ReadonlyMap<Ordinal, Heartbeat>,
  ) {}

  /** True if the server has judged its copy of the log by the mark, and it is not outdated. */
  reaches(server: Ordinal, { log }: LogRow): boolean {
    const report = this.reports.get(server);
    if (report === undefined || report.epoch < (this.judgedFrom.get(server) ?? 0)) return false;
    return !report.outdated.includes(log);
  }

  /** Call when a new process registers. Its disk may be an old copy. */
  onStarted(server: Ordinal, mayRepeatBallots: boolean): void {
    const { draft, restarted } = this;
    for (const log of restarted) if (draft.row(log) === undefined) restarted.delete(log);
    for (const row of draft.rows().filter(({ replicas }) => replicas.includes(server))) {
      restarted.add(row.log);
      if (mayRepeatBallots) draft.setRow(row, { ...row, sets: true });
    }
    this.store(server);
    this.judgedFrom.set(server, draft.changesRows ? draft.nextEpoch : draft.view.epoch);
  }

  /** Puts the marks into the next view: those of a server's logs, or by default all. */
  store(server?: Ordinal): void {
    const isHeld = ({ replicas, target }: LogRow): boolean =>
      server === undefined || replicas.includes(server) || target.includes(server);
    for (const row of this.draft.rows().filter(isHeld)) {
      this.draft.storeMark(row, server === undefined ? RECORDED : undefined);
    }
  }

  onHeartbeat(from: Ordinal, { marks, unverified }: Heartbeat): void {
    const { draft } = this;
    for (const mark of marks) {
      const row = this.rowOf(mark);
      if (row === undefined || !isLater(mark, draft.marks.get(mark.log))) continue;
      const serves = row.replicas.includes(from) && !unverified.includes(row.log);
      // Once the replicas serve, a copy with entries that they lack is kept: see `KeptCopies`.
      if (!serves && row.replicas.some((one) => this.serves(one, row))) continue;
      draft.marks.set(mark.log, mark);
      const isNewBallot = mark.ballot > (row.mark?.ballot ?? 0);
      if (!serves || (isNewBallot && this.restarted.delete(row.log))) {
        draft.storeMark(row, RECORDED);
      }
    }
  }

  forgetServers(): void {
    for (const server of this.judgedFrom.keys()) {
      if (this.draft.member(server) === undefined) this.judgedFrom.delete(server);
    }
  }

  /** Returns the row that stores the mark; undefined if its log is gone, not begun, or lost. */
  private rowOf({ log, ballot }: Term): LogRow | undefined {
    const own = this.draft.row(log);
    if (own !== undefined && own.ending !== null) return undefined;
    const row = own ?? this.draft.rows().find((one) => follows(one, log));
    return row !== undefined && ballotEpoch(ballot) >= row.founded ? row : undefined;
  }

  private serves(server: Ordinal, row: LogRow): boolean {
    const report = this.reports.get(server);
    return this.draft.isUp(server) && report?.unverified.includes(row.log) === false;
  }
}
