// What a heartbeat reports about the replicas of a server. These functions change nothing.
import type { LogId } from '../common/ids.js';
import type { HeldCopy } from '../protocol/messages.js';
import type { Environment } from '../protocol/server-context.js';
import { isOutdated } from '../replication/log-check.js';
import { groupOf, rowOf } from '../view/log-layout.js';
import type { Term } from '../view/terms.js';
import type { LogRow, View } from '../view/view.js';
import { isComplete } from './copy-remover.js';
import { type Replicas, roleIn } from './replicas.js';

/**
 * The logs that this server does not serve although it is an in-sync replica: after a restart it
 * is still checking them against the other replicas, or it has closed them for a clean stop. For
 * a log that is being split or merged, the new logs are listed.
 */
export function unverifiedLogs(replicas: Replicas, { view, self }: Environment): LogId[] {
  return logsIn(replicas, view, (row) => {
    // While a log's leftover records are being deleted, it has no `Replica` here. It then counts
    // as not yet checked against the other replicas.
    const role = replicas.get(row.log)?.role ?? roleIn(row, self, false);
    return role === 'checking' || role === 'sealed';
  });
}

/** The unverified logs that this server cannot serve as long as it lacks their marks. */
export function outdatedLogs(replicas: Replicas, { view, self }: Environment): LogId[] {
  return logsIn(replicas, view, (row) => {
    const state = replicas.get(row.log)?.state;
    if (!row.replicas.includes(self) || state?.verified === true) return false;
    // A log that has begun proves the ends of the former ones, although it has no mark yet.
    const hasBegun = row.ending !== null && view.logs.has(row.log);
    return (hasBegun && state === undefined) || isOutdated(state, row);
  });
}

/** Returns the last applied entry of each copy that is a witness: see `LogMarks`. */
export function marksOf({ all, running }: Replicas, { isKnown }: Environment): Term[] {
  if (!isKnown) return [];
  return Array.from(all.values()).flatMap(({ role, state }) => {
    if (role === 'idle' || state.commitPoint === 0) return [];
    return isOutdated(state, rowOf(running, state.id)!) ? [] : state.terms.last;
  });
}

/**
 * Lists this server's copies for the view leader, except those that are in sync and were compared
 * with other replicas since the start. If a log has records here but no complete state, it is
 * listed with `last: 0`.
 */
export function heldCopies(replicas: Replicas, { view, self, store }: Environment): HeldCopy[] {
  const copies: HeldCopy[] = [];
  for (const state of replicas.states) {
    const { id } = state;
    const isReplica = rowOf(replicas.running, id)?.replicas.includes(self) ?? true;
    if (!isComplete(state) || (isReplica && state.verified)) continue;
    const { newestBallot: ballot, last, commitPoint, exact } = state;
    const { records } = state.counts(store);
    copies.push({ log: id, ballot, last, commitPoint, records, exact });
  }
  for (const row of view.logs.values()) {
    const { log, buckets } = row;
    if (isComplete(replicas.get(log)?.state)) continue;
    const records = buckets.reduce((sum, bucket) => sum + store.counts(bucket).records, 0);
    if (records === 0 || replicas.isBlocked(row)) continue;
    copies.push({ log, ballot: 0, last: 0, commitPoint: 0, records, exact: false });
  }
  return copies;
}

/** Returns the logs of the view that stand for the running logs that are wanted. */
function logsIn({ running }: Replicas, view: View, isWanted: (row: LogRow) => boolean): LogId[] {
  const logs = Array.from(running.logs.values()).flatMap((row) => {
    if (!isWanted(row)) return [];
    return row.ending === null ? row.log : groupOf(row, view.logs.values()).map(({ log }) => log);
  });
  return Array.from(new Set(logs));
}
