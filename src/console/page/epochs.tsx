import { useEffect, useMemo, useState } from 'preact/hooks';

import { count } from '../../runtime/units.js';
import type { ClusterReport, EpochRow } from '../protocol.js';
import { call, usePolling } from './api.js';
import { type ClusterEvent, eventsOf } from './events.js';
import { capitalized, clockTime } from './format.js';
import { Empty, Note } from './parts.js';

const MOST = 1000;
/** Most events that are named as the cause of a move. */
const CAUSES = 3;
/** Subjects of the epochs that can make data move. */
const CAUSING = ['servers', 'namespaces', 'settings'];

/** Returns the recent epochs and their events, the oldest first. Reads only new epochs. */
export function useEpochs({ epoch, servers }: ClusterReport) {
  const { data, reload } = usePolling<EpochRow[]>('epochs', 5000, async (signal, former) => {
    const newer = await call('epochs', { after: former?.at(-1)?.epoch ?? 0 }, signal);
    return [...(former ?? []), ...newer].slice(-MOST);
  });
  const isBehind = data !== undefined && (data.at(-1)?.epoch ?? 0) < epoch;
  useEffect(() => void (isBehind && reload()), [epoch, isBehind]);
  const epochs = data ?? [];
  const members = new Map(servers.map((server) => [server.ordinal, server]));
  return { epochs, events: useMemo(() => eventsOf(epochs, members), [epochs.at(-1)]) };
}

/**
 * Returns the events that led to a view change: the last one before it, with the changes of servers
 * that came directly before that, and those since. Empty if these epochs are not known.
 */
export function causesOf(change: number, epochs: readonly EpochRow[]): ClusterEvent[] {
  const first = epochs.findLastIndex(({ viewChange }) => viewChange > 0 && viewChange < change) + 1;
  const before = epochs.slice(first).filter(({ epoch }) => epoch <= change);
  const last = before.findLastIndex(({ subject }) => CAUSING.includes(subject));
  let start = last;
  while (isOfServers(before[start]) && isOfServers(before[start - 1])) start -= 1;
  const since = epochs.filter((one) => one.epoch > change && one.viewChange === change);
  const events = eventsOf([...before.slice(start, last + 1), ...since.filter(isOfServers)]);
  return events.filter(({ isRoutine }) => !isRoutine).slice(-CAUSES);
}

function isOfServers(epoch: EpochRow | undefined): boolean {
  return epoch?.subject === 'servers';
}

/** `isWhole`: the list has all events that are known. */
export function EventList(props: {
  cluster: ClusterReport;
  events: readonly ClusterEvent[];
  isWhole?: boolean;
}) {
  if (props.events.length === 0) {
    const isCurrent = props.cluster.ageMs === null;
    return (
      <Empty>{isCurrent ? 'No events yet.' : 'Only an active view leader has this list.'}</Empty>
    );
  }
  const { epoch, atMs } = props.events[0]!.reasons[0]!.epoch;
  return (
    <>
      <ol class="epochs scroll" tabIndex={0} aria-label="Events, the newest first">
        {props.events.toReversed().map((event) => (
          <EventRow
            key={`${event.reasons[0]!.epoch.epoch} ${event.reasons[0]!.logged}`}
            {...event}
          />
        ))}
      </ol>
      {props.isWhole && epoch > 1 && (
        <Note>
          <span data-first-epoch={epoch}>
            This list begins with epoch {epoch}, at {clockTime(atMs)}.
          </span>{' '}
          A view leader keeps at most {count(MOST)} epochs in memory. Earlier ones are in the logs
          of the view leaders.
        </Note>
      )}
    </>
  );
}

/** An event with several reasons opens to show them as they were logged. */
function EventRow({ text, detail, isRoutine, reasons }: ClusterEvent) {
  const [isOpen, setOpen] = useState(false);
  const [first, last] = [reasons[0]!.epoch, reasons.at(-1)!.epoch];
  const sentence = <span class="sentence">{capitalized(text)}</span>;
  return (
    <li class={isRoutine ? 'muted' : ''}>
      <span class="epoch" title="Epoch">
        {first === last ? first.epoch : `${first.epoch}–${last.epoch}`}
      </span>
      {reasons.length === 1 ? (
        <span>
          {sentence} {detail !== '' && <span class="note">{detail}</span>}
        </span>
      ) : (
        <details onToggle={(event) => setOpen(event.currentTarget.open)}>
          <summary>{sentence}</summary>
          {isOpen &&
            reasons.map(({ epoch, logged }) => (
              <Note>
                Epoch {epoch.epoch}, {clockTime(epoch.atMs)}: {logged}
              </Note>
            ))}
        </details>
      )}
      <time class="muted">{clockTime(first.atMs)}</time>
    </li>
  );
}
