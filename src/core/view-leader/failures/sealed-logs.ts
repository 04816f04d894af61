import type { Liveness } from './liveness.js';
import type { StandIns } from '../../reports/problem.js';
import type { Ordinal } from '../../common/ids.js';
import type { Heartbeat, HeldCopy } from '../../protocol/messages.js';
import type { RowChange } from '../../view/replica-set-changes.js';
import { entriesToSeal, mayResume, needsSeal, standIns } from '../../view/seals.js';
import { bucketsIn, type LogRow, type Seal } from '../../view/view.js';
import type { NextView } from '../next-view.js';

/** What the view leader has observed of its servers. */
/** Stores the seals of logs, and gives a sealed log to a complete copy: see `view/seals.ts`. */
export class SealedLogs {
  private sealed = { epoch: -1, rows: [] as readonly LogRow[] };

  constructor(
    private readonly draft: NextView,
    private readonly liveness: Liveness,
  ) {}

  /** True if a replica that stops cleanly should stay in the set until it has every entry. */
  isSettling(row: LogRow, { replicas }: RowChange, now: number): boolean {
    const { draft, liveness } = this;
    const leaves = (one: Ordinal): boolean =>
      !replicas.includes(one) && liveness.isStopping(one, now);
    if (replicas.length >= row.floor || !row.replicas.some(leaves)) return false;
    const primary = row.replicas[0]!;
    if (!liveness.isLive(primary) && !leaves(primary)) return false;
    const { epoch = 0, settling = [] } = liveness.reports.get(primary) ?? {};
    return epoch < draft.epochWithout(row.replicas) || settling.includes(row.log);
  }

  /**
   * Removes the seals of the logs that can serve again with this server. A single replica serves
   * only after the answer to its registration, so no other server resumes its log meanwhile (V2).
   * It resumes the log itself, because the seal spares it the comparison with absent learners.
   */
  onRegistered(server: Ordinal): void {
    const { draft } = this;
    for (const row of draft.rows()) {
      if (row.seal?.resumed !== false || !row.replicas.includes(server)) continue;
      if (row.replicas.length === 1) draft.setSeal(row, { ...row.seal, resumed: true });
      else if (row.replicas.every((one) => one === server || draft.isUp(one))) this.unseal(row);
    }
  }

  /** Returns true if a log was resumed. */
  onHeartbeat(from: Ordinal, beat: Heartbeat): boolean {
    for (const seal of beat.seals) this.store(from, beat, seal);
    if (beat.leaving) return false;
    let isResumed = false;
    for (const row of this.sealedRows()) {
      // A change of the row may make the server cut its log, so the report must be of this one.
      if (this.draft.row(row.log) !== row) continue;
      if (beat.epoch < this.draft.epochOf(row.log)) continue;
      const copy = beat.copies.find(({ log }) => log === row.log);
      if (row.replicas.includes(from) && beat.hasCompared(row.log, row.epoch)) this.unseal(row);
      else if (copy !== undefined && this.isEligible(row, from, copy)) {
        this.resume(row, from);
        isResumed = true;
      }
    }
    return isResumed;
  }

  /** Each heartbeat needs them, so they are collected once for each view. */
  private sealedRows(): readonly LogRow[] {
    const { epoch, logs } = this.draft.view;
    if (this.sealed.epoch !== epoch) {
      this.sealed = { epoch, rows: Array.from(logs.values()).filter(({ seal }) => seal) };
    }
    return this.sealed.rows;
  }

  private store(from: Ordinal, beat: Heartbeat, seal: Seal): void {
    const { draft } = this;
    const row = draft.row(seal.log);
    if (row?.replicas[0] !== from || !needsSeal(row, draft.isUp)) return;
    if (beat.epoch < row.epoch || draft.changesSet(row.log)) return;
    // With the new bucket epoch, no late message of that primary changes a copy.
    draft.setRow(row, { ...row, sets: true });
    draft.setSeal(row, { ...seal, resumed: false }, { kind: 'server-seals', server: from });
  }

  private isEligible(row: LogRow, server: Ordinal, copy: HeldCopy): boolean {
    const { draft, liveness } = this;
    if (!mayResume(row).includes(server) || !liveness.isLive(server)) return false;
    if (row.replicas.some((one) => one !== server && draft.isUp(one))) return false;
    return entriesToSeal(row.seal!, copy.last, copy.ballot) !== null;
  }

  private resume(row: LogRow, server: Ordinal): void {
    const { draft } = this;
    draft.setRow(row, { ...row, replicas: [server], sets: true });
    draft.setSeal(row, { ...row.seal!, resumed: true }, { kind: 'server-resumes', server });
  }

  private unseal(row: LogRow): void {
    this.draft.setSeal(row, null, { kind: 'logs-unsealed' });
  }
}

/** Returns the stopped servers that could resume some of these logs. */
export function standInsOf(rows: readonly LogRow[], isUp: (server: Ordinal) => boolean): StandIns {
  const awayIn = (row: LogRow): Ordinal[] => standIns(row).filter((server) => !isUp(server));
  const sealed = rows.filter((row) => awayIn(row).length > 0);
  return {
    sealedBuckets: bucketsIn(sealed),
    standIns: Array.from(new Set(sealed.flatMap(awayIn))),
  };
}
