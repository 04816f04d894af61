import { useEffect } from 'preact/hooks';

import type { ClusterReport, EpochRow } from '../protocol.js';
import { call, usePolling } from './api.js';
import { capitalized, clockTime, withNumbers } from './format.js';
import { Empty } from './parts.js';

const MOST = 1000;
/** Most events that are named as the cause of a move. */
const CAUSES = 3;
/** Subjects of the epochs that can make data move. */
const CAUSING = ['servers', 'namespaces', 'settings'];

/** Returns the recent epochs, the oldest first. Reads only those that are new. */
export function useEpochs({ epoch }: ClusterReport): readonly EpochRow[] {
  const { data, reload } = usePolling<EpochRow[]>('epochs', 5000, async (signal, former) => {
    const newer = await call('epochs', { after: former?.at(-1)?.epoch ?? 0 }, signal);
    return [...(former ?? []), ...newer].slice(-MOST);
  });
  const isBehind = data !== undefined && (data.at(-1)?.epoch ?? 0) < epoch;
  useEffect(() => void (isBehind && reload()), [epoch, isBehind]);
  return data ?? [];
}

/**
 * Returns the events that led to a view change: the last one before it, with the changes of servers
 * that came directly before that, and those since. Empty if these epochs are not known.
 */
export function causesOf(change: number, epochs: readonly EpochRow[]): EpochRow[] {
  const first = epochs.findLastIndex(({ viewChange }) => viewChange > 0 && viewChange < change) + 1;
  const before = epochs.slice(first).filter(({ epoch }) => epoch <= change);
  const last = before.findLastIndex(({ subject }) => CAUSING.includes(subject));
  let start = last;
  while (isOfServers(before[start]) && isOfServers(before[start - 1])) start -= 1;
  const since = epochs.filter((one) => one.epoch > change && one.viewChange === change);
  return [...before.slice(start, last + 1), ...since.filter(isOfServers)].slice(-CAUSES);
}

function isOfServers(epoch: EpochRow | undefined): boolean {
  return epoch?.subject === 'servers';
}

export function EpochList(props: { cluster: ClusterReport; epochs: readonly EpochRow[] }) {
  if (props.epochs.length === 0) {
    const isCurrent = props.cluster.ageMs === null;
    return (
      <Empty>{isCurrent ? 'No epochs yet.' : 'Only an active view leader has this list.'}</Empty>
    );
  }
  return (
    <ol class="epochs scroll" tabIndex={0} aria-label="Epochs, the newest first">
      {props.epochs.toReversed().map(({ epoch, atMs, reason, subject }) => (
        <li key={epoch} class={subject === 'data' ? 'muted' : ''}>
          <span class="epoch">{epoch}</span>
          <span>{capitalized(withNumbers(reason, props.cluster.servers))}</span>
          <time class="muted">{clockTime(atMs)}</time>
        </li>
      ))}
    </ol>
  );
}
