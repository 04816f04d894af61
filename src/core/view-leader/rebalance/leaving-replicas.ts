import type { LogId, Ordinal } from '../../common/ids.js';
import { withTarget } from '../../view/replica-set-changes.js';
import { ChangePhase, learnersOf, type LogRow } from '../../view/view.js';
import type { NextView } from '../next-view.js';

/**
 * A replica that a move replaces is in no target. After a restart or a pause it would stay out of
 * the set, and the log would lack a copy for the rest of the move. So it is appended to the target
 * until it is in sync again. After a restart of the view leader, the first plan takes it out.
 */
export class LeavingReplicas {
  /** The targets that end with such a server. */
  private readonly extended = new Map<LogId, readonly Ordinal[]>();

  constructor(private readonly draft: NextView) {}

  /** Call at each tick, before logs are split. `parts`: true for a log that is to be split. */
  settle(parts: (row: LogRow) => boolean): void {
    const { draft, extended } = this;
    this.restore((row, server) => !this.isUseful(row, server) || parts(row));
    if (draft.change.phase !== ChangePhase.Move || draft.change.cancelled) return;
    for (const row of draft.rows()) {
      if (extended.has(row.log) || row.ending !== null) continue;
      // One that has missed the split of its log has only the records, and compares them.
      const server = row.before.find((one) => {
        if (row.target.includes(one) || !this.isUseful(row, one)) return false;
        return draft.newBuckets(row, one) === 0;
      });
      if (server === undefined || parts(row)) continue;
      const target = [...row.target, server];
      extended.set(row.log, target);
      draft.setRow(row, withTarget(row, target)!, { kind: 'server-stays', server });
    }
  }

  /** Gives logs their planned targets again. Call before a plan. */
  restore(isDue: (planned: LogRow, server: Ordinal) => boolean = () => true): void {
    for (const [log, target] of this.extended) {
      const row = this.draft.row(log);
      if (row?.target.join() === target.join()) {
        const planned = target.slice(0, -1);
        if (!isDue({ ...row, target: planned }, target.at(-1)!)) continue;
        this.draft.setRow(row, withTarget(row, planned)!);
      }
      this.extended.delete(log);
    }
  }

  /** True if the set stays too small without the server, until new copies are complete. */
  private isUseful(row: LogRow, server: Ordinal): boolean {
    const { draft } = this;
    if (!draft.isUp(server) || draft.isFull(server) || row.replicas.includes(server)) return false;
    const returning = learnersOf(row).filter((one) => draft.newBuckets(row, one) === 0);
    return row.replicas.length + returning.length < row.target.length;
  }
}
