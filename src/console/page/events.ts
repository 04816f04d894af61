// Merges the events of epochs into short sentences, such as "servers 1–4 joined".
import { type EpochEvent, isStepOfMove, likenessOf } from '../../core/reports/epoch-event.js';
import { eventSentence, evidenceOf, isKnown, reasonOf } from '../../core/reports/event-texts.js';
import type { Members } from '../../core/reports/words.js';
import type { EpochRow } from '../protocol.js';
import { serversText } from './format.js';

/** Servers that do the same at most this far apart share one event. */
const GROUP_MS = 60_000;

/** One reason of an epoch. */
interface Reason {
  readonly epoch: EpochRow;
  /** Null if only the words of the epoch are known. */
  readonly event: EpochEvent | null;
  /** As the view leader has logged it. */
  readonly logged: string;
  readonly likeness: string;
  readonly server: number | null;
  readonly isStep: boolean;
}

export interface ClusterEvent {
  /** A sentence without its capital and its full stop. */
  readonly text: string;
  /** The server's address and the evidence; '' if the event has several reasons. */
  readonly detail: string;
  /** True if only the placement of data changed. */
  readonly isRoutine: boolean;
  /** At least one, the oldest first. */
  readonly reasons: readonly Pick<Reason, 'epoch' | 'event' | 'logged'>[];
}

/** Returns the events of these epochs in the order of their first epochs, the oldest first. */
export function eventsOf(
  epochs: readonly EpochRow[],
  members: Members = new Map(),
): ClusterEvent[] {
  const groups: Reason[][] = [];
  for (const reason of epochs.flatMap((epoch) => reasonsOf(epoch, members))) {
    // A reason never passes another one of its server, which would reverse "down" and "back".
    const group = groups.findLast((one) => isAlike(one, reason) || separates(one, reason));
    if (group !== undefined && isAlike(group, reason)) group.push(reason);
    else groups.push([reason]);
  }
  return groups.map((reasons) => {
    const { event, logged, server } = reasons[0]!;
    const servers = Array.from(new Set(reasons.flatMap((one) => one.server ?? [])));
    const details = [members.get(server ?? 0)?.address, event && evidenceOf(event)];
    return {
      text: event === null ? logged : eventSentence(event, serversText(servers), servers.length),
      detail: reasons.length === 1 ? details.filter(Boolean).join(', ') : '',
      isRoutine: reasons.every(({ isStep, epoch }) => isStep || epoch.subject === 'data'),
      reasons,
    };
  });
}

function reasonsOf(epoch: EpochRow, members: Members): Reason[] {
  const { events, reason } = epoch;
  if (events.length === 0 || !events.every(isKnown)) {
    return [{ epoch, event: null, logged: reason, likeness: reason, server: null, isStep: false }];
  }
  return events.map((event) => ({
    epoch,
    event,
    logged: reasonOf([event], members),
    likeness: likenessOf(event),
    server: 'server' in event ? event.server : null,
    isStep: isStepOfMove(event),
  }));
}

function isAlike(group: readonly Reason[], { likeness, epoch }: Reason): boolean {
  const last = group.at(-1)!;
  return last.likeness === likeness && epoch.atMs - last.epoch.atMs <= GROUP_MS;
}

/** True if the reason must not join an event that is older than this group. */
function separates(group: readonly Reason[], { server, isStep, epoch }: Reason): boolean {
  const first = group[0]!;
  if (isStep) return first.epoch.viewChange !== epoch.viewChange;
  if (first.isStep) return false;
  return server === null || first.server === null || group.some((one) => one.server === server);
}
