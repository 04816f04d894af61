import type { BucketId, Key, LogId } from '../common/ids.js';
import { hasLeft, type LogRow, tableOf, type View } from './view.js';
import { bucketOf, type Spaces } from './key-location.js';

/**
 * Buckets that the same servers hold share a replicated log: operations that arrive together are
 * one run of entries, one message and one acknowledgement, whatever their buckets. Records stay
 * separate by bucket.
 *
 * The buckets of a log are fixed. Before some of them move to other servers, or when other logs
 * have come to the same servers, the view gives the buckets to new logs
 * (`view-leader/regrouping.ts`). The replicas then close the former logs (`EntryKind.End`) and
 * continue from the same state (`replication/successors.ts`), without the view leader (V3).
 */

/** The rows of logs, by bucket and by log. */
export type LogTable = Pick<View, 'rows' | 'logs'>;

/** Stands for no log. */
export const NO_LOG: LogId = -1;

/** Lower numbers are those of buckets and their causal stores, so that a `PlaceId` is unique. */
export const FIRST_LOG: LogId = 2 ** 16;

/** The log that orders the writes of a bucket; `NO_LOG` when the view has no such bucket. */
export function logOf(bucket: BucketId, { rows }: Pick<View, 'rows'>): LogId {
  return rows[bucket]?.log ?? NO_LOG;
}

/** Servers that hold a log, and that should; undefined when the view has no such log. */
export function rowOf({ logs }: Pick<View, 'logs'>, log: LogId): LogRow | undefined {
  return logs.get(log);
}

/** Returns the logs of the pool that has this bucket. */
export function logsInPool(bucket: BucketId, { logs, parameters }: View): LogRow[] {
  const poolOf = (one: BucketId): number => Math.floor(one / parameters.bucketCount);
  return Array.from(logs.values()).filter(({ buckets }) => poolOf(buckets[0]!) === poolOf(bucket));
}

/** The log that a write of the key goes into. */
export function logFor(key: Key, view: Pick<View, 'rows'> & Spaces): LogId {
  return logOf(bucketOf(key, view), view);
}

/** The first of the former logs of a row, which identifies them all; `NO_LOG` if there are none. */
export function firstEnding({ ending }: LogRow): LogId {
  return ending?.[0]?.log ?? NO_LOG;
}

/** True when `log` is one of the former logs that must log End before the log of the row begins. */
export function follows({ ending }: LogRow, log: LogId): boolean {
  return ending !== null && ending.some((former) => former.log === log);
}

/** Rows that begin together with this one, itself included. Empty if it has no former logs. */
export function groupOf(row: LogRow, rows: Iterable<LogRow>): LogRow[] {
  if (row.ending === null) return [];
  return Array.from(rows).filter((other) => firstEnding(other) === firstEnding(row));
}

/**
 * Returns the logs that a server runs: those of the view, but former logs in the place of new ones
 * that have not begun. A former log has the replicas and the epoch of its successors, and keeps
 * its learners unless they have left.
 */
export function runningLogs(view: View, hasBegun: (group: LogRow[]) => boolean): LogTable {
  const former: LogRow[] = [];
  const seen = new Set([NO_LOG]);
  for (const row of view.logs.values()) {
    if (seen.has(firstEnding(row))) continue;
    seen.add(firstEnding(row));
    const group = groupOf(row, view.logs.values());
    if (hasBegun(group)) continue;
    const floor = Math.max(...group.map((one) => one.floor));
    const founded = Math.max(...group.map((one) => one.founded));
    for (const one of row.ending ?? []) {
      const target = one.target.filter((server) => {
        const member = view.members.get(server);
        return row.replicas.includes(server) || member === undefined || !hasLeft(member);
      });
      former.push({ ...row, ...one, target, floor, founded });
    }
  }
  return former.length === 0 ? view : (tableOf(former, view.rows) ?? view);
}
