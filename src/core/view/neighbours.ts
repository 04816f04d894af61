import type { Ordinal } from '../common/ids.js';
import type { LogRow, View } from './view.js';

const rows = new WeakMap<View['logs'], Map<Ordinal, LogRow[]>>();
const neighbours = new WeakMap<readonly LogRow[], ReadonlySet<Ordinal>>();
const NO_ROWS: readonly LogRow[] = [];

/** Returns the rows that have the server as a replica or in their target. */
export function rowsWith({ logs }: View, server: Ordinal): readonly LogRow[] {
  return rows.getOrInsertComputed(logs, () => byServer(logs)).get(server) ?? NO_ROWS;
}

/**
 * Returns the other servers of these rows. Messages that an idle server repeats go only to them, so
 * that their number does not grow with the cluster.
 */
export function neighboursOf(view: View, server: Ordinal): ReadonlySet<Ordinal> {
  const own = rowsWith(view, server);
  return neighbours.getOrInsertComputed(own, () => {
    const all = own.flatMap(({ replicas, target }) => [...replicas, ...target]);
    return new Set(all.filter((other) => other !== server));
  });
}

function byServer(logs: View['logs']): Map<Ordinal, LogRow[]> {
  const all = new Map<Ordinal, LogRow[]>();
  for (const row of logs.values()) {
    for (const server of new Set([...row.replicas, ...row.target])) {
      all.getOrInsert(server, []).push(row);
    }
  }
  return all;
}
