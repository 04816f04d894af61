import type {
  FinishedMove,
  GetStatusResponse,
  MemberStatus,
  ViewChangeStatus,
} from '../../wire/gen/kvs/v1/leader.js';
import { CommandError, Exit, failureOf } from '../exit-code.js';
import { count, plural, size } from '../output.js';
import { Progress } from './progress.js';
import type { Session } from './session.js';

const LOOK_EVERY_MS = 200;
/** A view leader that is silent for this time is reported. */
const SILENT_MS = 30_000;
/** Width of a full bar, in columns. */
const BAR = 20;

/** True if the counts in a status are those of the former change, because no other is planned. */
export function isOver({ phase }: ViewChangeStatus): boolean {
  return phase === 'idle' || phase === 'waiting';
}

/** Returns the status without the counts of a former change. */
export function presentOf(change: ViewChangeStatus): ViewChangeStatus {
  const replicas = { replicasPlanned: 0, replicasMoved: 0, replicasLeast: 0 };
  const data = { recordsPlanned: 0, recordsMoved: 0, bytesPlanned: 0, bytesMoved: 0 };
  const none = { ...replicas, ...data, elapsedMs: 0, cancelled: false };
  return isOver(change) ? { ...change, ...none } : change;
}

export function changeFields(change: ViewChangeStatus): Record<string, unknown> {
  return {
    phase: change.phase,
    replicas_planned: change.replicasPlanned,
    replicas_moved: change.replicasMoved,
    records_planned: change.recordsPlanned,
    records_moved: change.recordsMoved,
    bytes_moved: change.bytesMoved,
    replicas_least: change.replicasLeast,
    seconds: change.elapsedMs / 1000,
    from_epoch: change.number,
    cancelled: change.cancelled,
    bytes_planned: change.bytesPlanned,
    records_checked: change.recordsChecked,
    records_to_check: change.recordsToCheck,
    eta: change.secondsLeft < 0 ? null : change.secondsLeft,
    waits_for: change.waitsFor,
    paused: change.paused,
    rate_bytes: change.rateBytes,
  };
}

/** Describes the progress of a view change. */
export function changeLine(change: ViewChangeStatus): string {
  const { phase, paused, cancelled, secondsLeft, waitsFor } = change;
  if (phase === 'idle') return paused ? 'none; rebalancing is paused' : 'none';
  const waits = waitsFor === '' ? '' : `; waits: ${waitsFor}`;
  if (phase === 'blocked') return `waits: ${waitsFor || 'servers are down'}`;
  // The counts are still those of the former change.
  if (phase === 'waiting') return `planning${waits}`;
  if (phase === 'dropping' && change.recordsToCheck > 0) return checkLine(change);
  const { replicasPlanned, replicasMoved, recordsPlanned, recordsMoved } = change;
  const records = `${count(recordsMoved)} of ${plural(recordsPlanned, 'record')}`;
  // A server that returns has its replicas, and needs only what it has missed.
  if (replicasPlanned === 0) {
    if (phase === 'dropping') return `finishing${waits}`;
    return `catching up${recordsPlanned > 0 ? `, ${records}` : ''}${waits}`;
  }
  // Replicas are handed over at the end, so the records show the progress until then.
  const hasRecords = recordsPlanned > 0;
  const share = hasRecords ? recordsMoved / recordsPlanned : replicasMoved / replicasPlanned;
  const percent = ` (${Math.floor(share * 100)} %)`;
  const replicas = `${count(replicasMoved)} of ${plural(replicasPlanned, 'replica')} handed over`;
  return [
    `${cancelled ? 'going back' : phase} ${bar(share)} `,
    hasRecords
      ? `${records} sent${percent}, ${size(change.bytesMoved)}, ${replicas}`
      : replicas + percent,
    `, ${(change.elapsedMs / 1000).toFixed(1)} s`,
    secondsLeft < 0 ? '' : `, ${secondsLeft.toFixed(0)} s left`,
    waits,
  ].join('');
}

/** Describes the read of the remaining copies, which precedes the deletion of the former ones. */
function checkLine({ recordsChecked, recordsToCheck }: ViewChangeStatus): string {
  const share = recordsChecked / recordsToCheck;
  const records = `${count(recordsChecked)} of ${plural(recordsToCheck, 'record')}`;
  const why = 'before former copies are deleted';
  return `checking ${bar(share)} ${records} read (${Math.floor(share * 100)} %) ${why}`;
}

export function movedFields(done: FinishedMove): Record<string, unknown> {
  return {
    moved: done.replicasMoved,
    least_possible: done.replicasLeast,
    records: done.recordsMoved,
    seconds: done.elapsedMs / 1000,
  };
}

/**
 * Describes a view change that has finished. The least possible move counts only the replicas that
 * servers gain in number. It is omitted if it is 0, and with shards, because a server that changes
 * its shard must exchange all its replicas.
 */
export function movedLine(done: FinishedMove, members: readonly MemberStatus[] = []): string {
  const { replicasMoved, replicasLeast, recordsMoved, elapsedMs } = done;
  const records = `${plural(recordsMoved, 'record')}, in ${(elapsedMs / 1000).toFixed(1)} s`;
  const hasShards = members.some(({ member }) => (member?.shard ?? 0) > 0);
  const least = replicasLeast === 0 || hasShards ? '' : ` (least possible ${count(replicasLeast)})`;
  return `moved ${plural(replicasMoved, 'replica')}${least}, ${records}`;
}

/** Draws a share between 0 and 1 as a bar. */
export function bar(share: number): string {
  return '█'.repeat(Math.round(share * BAR)).padEnd(BAR, '·');
}

/**
 * Shows the text that `look` returns for the status, until it returns null or after Ctrl-C. Fails
 * if another cluster answers meanwhile (I1).
 */
export async function follow(
  session: Session,
  label: string,
  look: (answer: GetStatusResponse) => string | null,
): Promise<void> {
  const { surroundings, target } = session;
  const progress = new Progress(surroundings.stderr, label);
  let answeredMs = performance.now();
  let clusterId: string | undefined;
  const ask = async (): Promise<string | null> => {
    let answer: GetStatusResponse;
    try {
      answer = await surroundings.status(target);
    } catch (error) {
      const { code, message } = failureOf(error);
      if (performance.now() - answeredMs < SILENT_MS) return `${message}; still trying`;
      const hint =
        'only the waiting has failed, and the change continues; ' +
        '`kvs-client status` shows its progress';
      // The command has taken effect, so no exit code that means "nothing changed" fits.
      throw new CommandError(code, message, hint, Exit.Unknown);
    }
    answeredMs = performance.now();
    clusterId ??= answer.clusterId;
    if (answer.clusterId !== clusterId) {
      const what = `the view leader belongs to cluster ${answer.clusterId} now, not ${clusterId}`;
      const hint =
        'do not stop any server; if the view leader lost its disk, start it with --recover';
      throw new CommandError('WRONG_CLUSTER', what, hint, Exit.Unknown);
    }
    return look(answer);
  };
  for (;;) {
    const text = await ask();
    if (text === null) break;
    progress.update(() => session.advice(text));
    if (surroundings.interrupted.aborted) {
      session.exitCode = Exit.Interrupted;
      break;
    }
    await new Promise((resolve) => setTimeout(resolve, LOOK_EVERY_MS));
  }
  progress.end();
}

/** Returns the error of a command that waited for a move which another command has undone. */
export function takenBack(what: string): CommandError {
  const hint = '`kvs-client members` shows where the data is';
  return new CommandError(
    'CANCELLED',
    `${what} was cancelled by another command`,
    hint,
    Exit.Refused,
  );
}
