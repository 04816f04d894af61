import type { Epoch } from '../common/ids.js';
import { type EpochEvent, isFault } from '../reports/epoch-event.js';
import { ChangePhase, type View, type ViewDelta } from '../view/view.js';

/** The events are limited too, because an epoch may have one for each of 1,000 servers. */
const MOST = { epochs: 1000, events: 20_000 } as const;

/** See `EpochSummary` in `leader.proto`. */
export interface EpochSummary extends Pick<View, 'epoch' | 'atMs' | 'reason'> {
  readonly events: readonly EpochEvent[];
  readonly subject: string;
  readonly viewChange: Epoch;
}

/** The newest epochs of one tenure, with their events. The last ones may not be durable yet. */
export class RecentEpochs {
  private readonly epochs: EpochSummary[] = [];
  private events = 0;

  constructor(first: View) {
    if (first.epoch > 0) this.epochs.push(summaryOf(first, '', []));
  }

  add(delta: ViewDelta, view: View, events: readonly EpochEvent[]): void {
    const { epochs } = this;
    epochs.push(summaryOf(view, subjectOf(delta), events));
    this.events += events.length;
    while (epochs.length > MOST.epochs || (this.events > MOST.events && epochs.length > 1)) {
      this.events -= epochs.shift()!.events.length;
    }
  }

  /** Returns the epochs after `after` and up to `last`, the oldest first. */
  between(after: Epoch, last: Epoch): EpochSummary[] {
    return this.epochs.filter(({ epoch }) => epoch > after && epoch <= last);
  }

  eventsOf(epoch: Epoch): readonly EpochEvent[] {
    return this.epochs.findLast((one) => one.epoch === epoch)?.events ?? [];
  }

  /** True if this epoch was caused by a failure, and not by a planned change. */
  isFault(epoch: Epoch): boolean {
    return this.eventsOf(epoch).some(isFault);
  }
}

function summaryOf(view: View, subject: string, events: readonly EpochEvent[]): EpochSummary {
  const { epoch, atMs, reason, change } = view;
  const isPart = change.phase !== ChangePhase.Done || change.endedAtMs === atMs;
  return { epoch, atMs, reason, events, subject, viewChange: isPart ? change.number : 0 };
}

function subjectOf({ members, namespaces, parameters, users }: ViewDelta): string {
  if (members.length > 0) return 'servers';
  if (namespaces !== null) return 'namespaces';
  if (parameters !== null) return 'settings';
  return users === null ? 'data' : 'users';
}
