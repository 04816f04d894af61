// Views for tests of server machines.
import type { BucketId, LogId, Ordinal } from '../../src/core/common/ids.js';
import {
  bucketsIn,
  type LogRow,
  MemberState,
  NO_CHANGE,
  tableOf,
  type View,
} from '../../src/core/view/view.js';

const PARAMETERS = {
  replicaCount: 3,
  minInSync: 2,
  policy: 'ring',
  shardCount: 0,
  shardSpread: 'even',
  leaseMs: 700,
  graceMs: 800,
  rebalanceRateBytes: 0,
  rebalancePaused: false,
  slowAfterMs: 0,
};

/** A view with one log, or several. */
export function viewOf(
  epoch: number,
  logs: LogRow | readonly LogRow[],
  members: readonly Ordinal[],
): View {
  const rows = [logs].flat();
  const table = tableOf(rows);
  if (table === null) throw new Error('a bucket has no log');
  return {
    clusterId: 'test',
    epoch,
    parameters: { ...PARAMETERS, bucketCount: bucketsIn(rows) },
    namespaces: new Map(),
    users: new Map(),
    members: new Map(
      members.map((ordinal) => [
        ordinal,
        {
          ordinal,
          id: `id-${ordinal}`,
          address: `host:${ordinal}`,
          zone: '',
          machine: '',
          weight: 1,
          state: MemberState.Up,
          incarnation: 1,
          drained: false,
          shard: 0,
          pinned: false,
          givenUp: 0,
          certificate: '',
        },
      ]),
    ),
    ...table,
    change: NO_CHANGE,
    reason: '',
    atMs: 0,
  };
}

/** Number of the log of bucket 0. It is that of no bucket, so that a confusion of both fails. */
export const LOG: LogId = 1000;

/** A log with bucket 0. */
export function rowOf(
  epoch: number,
  replicas: readonly Ordinal[],
  target: readonly Ordinal[] = replicas,
  floor = Math.min(2, replicas.length),
): LogRow {
  const sets = { replicas, target, floor, before: [] };
  return { log: LOG, buckets: [0], epoch, ...sets, founded: 0, ending: null };
}

/** Gives the row to a log with other buckets, whose number follows from the first of them. */
export function withBuckets(row: LogRow, buckets: readonly BucketId[]): LogRow {
  const [first = 0] = buckets;
  return { ...row, log: LOG + first, buckets };
}

/** Two logs with a bucket each. `a` belongs to bucket 0 on server 1, `b` to bucket 1 on server 2. */
export function viewOfTwo(): View {
  const second = withBuckets(rowOf(1, [2, 3, 1]), [1]);
  return viewOf(1, [rowOf(1, [1, 2, 3]), second], [1, 2, 3]);
}

/** Returns rows of new logs that begin when the former ones have ended. */
export function following(former: readonly LogRow[], rows: readonly LogRow[]): LogRow[] {
  const ending = former.map(({ log, buckets, target }) => ({ log, buckets, target }));
  return rows.map((row) => ({ ...row, ending }));
}
