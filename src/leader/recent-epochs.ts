import { ChangePhase, type View, type ViewDelta } from '../core/view/view.js';
import type { EpochSummary } from '../wire/gen/kvs/v1/leader.js';

const MOST = 1000;

/** The newest epochs of one tenure, with their reasons. */
export class RecentEpochs {
  private readonly epochs: EpochSummary[] = [];

  constructor(first: View) {
    if (first.epoch > 0) this.epochs.push(summaryOf(first, ''));
  }

  add(delta: ViewDelta, view: View): void {
    if (this.epochs.push(summaryOf(view, subjectOf(delta))) > MOST) this.epochs.shift();
  }

  /** Returns the later epochs, the oldest first. */
  after(epoch: number): EpochSummary[] {
    return this.epochs.filter((one) => one.epoch > epoch);
  }
}

function summaryOf({ epoch, atMs, reason, change }: View, subject: string): EpochSummary {
  const isPart = change.phase !== ChangePhase.Done || change.endedAtMs === atMs;
  return { epoch, atMs, reason, subject, viewChange: isPart ? change.number : 0 };
}

function subjectOf({ members, namespaces, parameters, users }: ViewDelta): string {
  if (members.length > 0) return 'servers';
  if (namespaces !== null) return 'namespaces';
  if (parameters !== null) return 'settings';
  return users === null ? 'data' : 'users';
}
